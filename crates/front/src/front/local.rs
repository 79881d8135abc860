//! Commands that the front end answers by itself.

use kvorum_base::ConnId;
use kvorum_base::UnixMillis;
use kvorum_kv::NodeCommand as Is;
use kvorum_resp::{Replies, store};

use super::Front;
use crate::admin::changes::config_set_queued;
use crate::admin::clients::ClientCommands;
use crate::admin::config;
use crate::admin::info::{self, Nodes};
use crate::backend::local::{Groups, NO_CLUSTER};
use crate::connection::{command, handshake};
use crate::dispatch::table::Owner;
use crate::event::PortMode;
use crate::info::sections;
use crate::limits::TIME_WAVER_MS_MAX;
use crate::outcome::SYNTAX;
use crate::pipeline::answer_order;
use crate::request::{Call, RequestId};

impl Front {
    /// Runs a command that needs no shard. This function itself handles the commands that change the protocol
    /// state or have long replies, since it can write straight into the connection.
    pub(super) fn run_local(&mut self, call: &Call<'_>, command: Is, groups: &mut dyn Groups) {
        let (request_id, mode, args) = (call.request_id, call.mode, call.args);
        let RequestId { conn, seq, .. } = request_id;
        let cx = &mut self.cx;
        let client = &mut cx.clients[conn];
        match command {
            Is::Ping if args.len() == 1 && !client.profile.only_listens() => {
                cx.clients
                    .reply(request_id, |replies| replies.simple("PONG"));
            }
            Is::Hello => match self.acl.hello(cx, request_id, args) {
                Ok(()) => {
                    let profile = &cx.clients[conn].profile;
                    let (serial, protocol) = (profile.serial, profile.protocol);
                    cx.clients.reply(request_id, |replies| {
                        handshake::welcome(mode, serial, protocol, replies);
                    });
                }
                Err(text) => cx.clients.reply_error(request_id, text),
            },
            Is::Auth => {
                let result = self.acl.auth(cx, conn, args);
                cx.clients.reply_ok(request_id, result);
            }
            Is::Quit => {
                client.connection.close_after(seq);
                cx.clients.reply_ok(request_id, Ok(()));
            }
            Is::Reset => {
                handshake::reset(client, seq, self.acl.users());
                self.monitors.end(conn);
                cx.clients.end_tracking(conn);
                self.pubsub.stop_listening(cx, conn);
                cx.clients
                    .reply(request_id, |replies| replies.simple("RESET"));
            }
            Is::ClientReply => {
                let mode = command::reply_mode(args).ok_or(SYNTAX);
                let result = mode.map(|mode| client.connection.set_reply_mode(seq, mode));
                cx.clients.reply_ok(request_id, result);
            }
            Is::ClusterSlots | Is::ClusterNodes | Is::ViewRead if mode != PortMode::Redis => {
                client.after_map = (command == Is::ClusterNodes).then(|| seq.wrapping_add(1));
                cx.clients.reply(request_id, |replies| {
                    groups.answer(mode, command, args, replies);
                });
            }
            _ => {
                let stored = store(|replies| self.answer_local(call, command, groups, replies));
                let cx = &mut self.cx;
                if !self.pubsub.spread_scripts(cx, call, &stored, Owner::Client) {
                    cx.clients.reply_stored(request_id, &stored);
                }
            }
        }
    }

    /// Runs a command that needs no shard. It writes to `replies`, so it also works in a transaction.
    pub(super) fn answer_local(
        &mut self,
        call: &Call<'_>,
        command: Is,
        groups: &mut dyn Groups,
        replies: &mut Replies<'_>,
    ) {
        let (conn, mode, args) = (call.request_id.conn, call.mode, call.args);
        let (env, clients) = (&self.cx.env, &mut self.cx.clients);
        let client = &mut clients[conn];
        let profile = &mut client.profile;
        match command {
            Is::Ping => command::ping(profile.only_listens(), args, replies),
            Is::Select => command::select(&mut profile.database, args, replies),
            Is::Readonly | Is::Readwrite => {
                client.is_readonly = command == Is::Readonly;
                replies.ok();
            }
            Is::Routed => {
                // Only bulk loaders send KVORUM.ROUTED. Their commands on different keys may run in any
                // order.
                (client.is_routed, client.orders_by_key) = (true, Some(true));
                replies.integer(env.ranges.ordered().into());
            }
            Is::Order => answer_order(env, client, args, replies),
            Is::Monitor | Is::Acl(_) | Is::ConfigResetstat => {
                self.answer_relayed(call, command, groups, replies);
            }
            Is::ClientId => replies.integer(profile.serial as i64),
            Is::ClientGetname if profile.name.is_empty() => replies.null(),
            Is::ClientGetname => replies.bulk(&profile.name),
            Is::ClientSetname => replies.ok_or_error(command::setname(profile, args)),
            Is::ClientSetinfo => replies.ok_or_error(command::setinfo(profile, args)),
            Is::ClientInfo => replies.verbatim("txt", &(client.line(env.now_tick) + "\n")),
            Is::ClientNoEvict | Is::ClientNoTouch => command::on_or_off(args, replies),
            Is::ClientList
            | Is::ClientKill
            | Is::ClientUnblock
            | Is::Listen(_)
            | Is::Slow(_)
            | Is::HotKeys => self.client_commands().answer_client(call, replies),
            Is::ClientCaching
            | Is::ClientGetredir
            | Is::ClientTracking
            | Is::ClientTrackinginfo => clients.answer_about_tracking(call, command, replies),
            Is::Latency(command) => clients.statistics.answer(command, args, replies),
            Is::Script(command) => self.scripts.answer(command, args, replies),
            Is::Info => replies.verbatim("txt", &self.info(call, groups)),
            Is::ConfigGet => config::get(&self.cx, &self.nodes(conn, groups), call, replies),
            Is::ConfigSet => config_set_queued(&mut self.cx, &self.acl, args, replies),
            Is::Unwatch => replies.ok(),
            Is::Time => command::reply_time(self.time(groups).get(), replies),
            Is::MemoryStats => info::memory_stats(&self.cx, mode, groups, replies),
            _ if mode == PortMode::Redis => self.answer_as_one_redis(command, replies),
            _ => groups.answer(mode, command, args, replies),
        }
    }

    /// Returns the time for TIME: the cluster's time, so that a wrong local clock does not show.
    fn time(&mut self, groups: &dyn Groups) -> UnixMillis {
        let (env, bounds) = (&mut self.cx.env, &self.cx.dispatcher.remote.time);
        let now = groups.cluster_time().unwrap_or_else(|| bounds.clamp(env));
        if !(1..=TIME_WAVER_MS_MAX).contains(&(env.reported_time - now)) {
            env.reported_time = now;
        }
        env.reported_time
    }

    fn answer_as_one_redis(&self, command: Is, replies: &mut Replies<'_>) {
        match command {
            // Claim to be a replica while cut off, so that a Sentinel client asks for another master.
            Is::Role if self.is_cut_off() => {
                replies.array(5);
                replies.texts(&["slave", "?"]);
                replies.integer(0);
                replies.bulk(b"connect");
                replies.integer(-1);
            }
            Is::Role => {
                replies.array(3);
                replies.bulk(b"master");
                replies.integer(0);
                replies.array(0);
            }
            // Every acknowledged write is already on disk.
            Is::Lastsave => replies.integer((self.cx.env.wall.get() / 1000) as i64),
            Is::Link | Is::Await => {
                replies.error("ERR this port takes no links: use a node's --listen port");
            }
            Is::ViewRead => replies.error("ERR views are an affair of the nodes: ask one of them"),
            _ => replies.error(NO_CLUSTER),
        }
    }

    fn info(&self, call: &Call<'_>, groups: &dyn Groups) -> String {
        let (cx, mode, conn) = (&self.cx, call.mode, call.request_id.conn);
        let (client, nodes) = (&cx.clients[conn], self.nodes(conn, groups));
        let shown = sections(call.args).filter(|section| nodes.shows(section, mode));
        let texts = shown.map(|section| {
            let mut text = format!("# {section}\r\n");
            nodes.put(section, mode, &mut text);
            match section {
                "Clients" => info::put_clients(cx, &self.blocking, mode, &mut text),
                "Memory" => info::put_memory(cx, &self.scripts, &mut text),
                "Stats" => info::put_stats(cx, &self.pubsub, &self.acl, &mut text),
                "Router" => info::put_router(cx, &self.pipelines, &mut text),
                _ => info::put_process(cx, section, client, &mut text),
            }
            // Another front end gets the raw totals, since it keeps its own baseline for CONFIG RESETSTAT.
            match section == "Stats" && !client.is_link() {
                true => cx.clients.statistics.since_reset(&text, mode),
                false => text,
            }
        });
        texts.collect::<Vec<_>>().join("\r\n")
    }

    pub(super) fn reset_statistics(&mut self, conn: ConnId, groups: &dyn Groups) {
        self.fanout.reset_totals();
        let texts = [PortMode::Primary, PortMode::Redis].map(|mode| {
            let mut text = String::new();
            self.nodes(conn, groups).put("Stats", mode, &mut text);
            info::put_stats(&self.cx, &self.pubsub, &self.acl, &mut text);
            text
        });
        self.cx.clients.statistics.reset(texts);
        self.cx.env.rates.memory_bytes_peak = self.cx.env.process.memory_bytes;
    }

    fn nodes<'a>(&'a self, conn: ConnId, groups: &'a dyn Groups) -> Nodes<'a> {
        Nodes {
            env: &self.cx.env,
            fanout: &self.fanout,
            conn,
            groups,
        }
    }

    pub(super) fn client_commands(&mut self) -> ClientCommands<'_> {
        ClientCommands {
            cx: &mut self.cx,
            blocking: &mut self.blocking,
            fanout: &self.fanout,
            listeners: self.pubsub.listeners(),
            users: self.acl.users(),
        }
    }
}
