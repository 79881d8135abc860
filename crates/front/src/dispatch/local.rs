//! Commands that the front end answers by itself.

use kvorum_base::ConnId;
use kvorum_kv::NodeCommand as Is;
use kvorum_resp::{Args, Replies, replay};

use crate::backend::local::{Groups, NO_CLUSTER};
use crate::connection::held::Pause;
use crate::connection::{command, handshake};
use crate::event::PortMode;
use crate::front::Front;
use crate::outcome::SYNTAX;
use crate::pipeline::keeps_order;
use crate::request::{Asked, Call};
use crate::router::table::Owner;
use crate::settings::PIPELINE_ORDERS;

impl Front {
    /// Runs such a command. Those named here change how the connection is answered, or have long replies.
    pub(super) fn run_local(&mut self, call: &Call<'_>, command: Is, groups: &mut dyn Groups) {
        let (asked, mode, args) = (call.asked, call.mode, call.args);
        let Asked { conn, seq, .. } = asked;
        let client = &mut self.cx.clients[conn];
        match command {
            Is::Ping if args.len() == 1 && !client.profile.only_listens() => {
                self.cx
                    .clients
                    .reply(asked, |replies| replies.simple("PONG"));
            }
            Is::Hello => match self.acl.hello(&mut self.cx, asked, args) {
                Ok(()) => {
                    let profile = &self.cx.clients[conn].profile;
                    let told = (profile.serial, profile.protocol);
                    self.cx
                        .clients
                        .reply(asked, |replies| handshake::welcome(mode, told, replies));
                }
                Err(text) => self.cx.clients.reply_error(asked, text),
            },
            Is::Auth => {
                let result = self.acl.auth(&mut self.cx, conn, args);
                self.cx.clients.reply_ok(asked, result);
            }
            Is::Quit => {
                client.connection.close_after(seq);
                self.cx.clients.reply_ok(asked, Ok(()));
            }
            Is::Reset => {
                handshake::reset(client, seq, self.acl.users());
                self.monitors.end(conn);
                self.cx.clients.end_tracking(conn);
                self.pubsub.stop_listening(&mut self.cx, conn);
                self.cx
                    .clients
                    .reply(asked, |replies| replies.simple("RESET"));
            }
            Is::ClientReply => {
                let mode = command::reply_mode(args).ok_or(SYNTAX);
                let result = mode.map(|mode| client.connection.set_reply_mode(seq, mode));
                self.cx.clients.reply_ok(asked, result);
            }
            Is::ClusterSlots | Is::ClusterNodes | Is::ViewRead if mode != PortMode::Redis => {
                self.cx
                    .clients
                    .reply(asked, |replies| groups.answer(mode, command, args, replies));
            }
            _ => {
                let mut stored = Vec::new();
                self.answer_local(call, command, groups, &mut Replies::stored(&mut stored));
                if !self
                    .pubsub
                    .spread_scripts(&mut self.cx, call, &stored, Owner::Client)
                {
                    self.cx
                        .clients
                        .reply(asked, |replies| replay(&stored, replies));
                }
            }
        }
    }

    /// Runs one whose reply is not tied to its place in the connection: in a transaction too.
    pub(super) fn answer_local(
        &mut self,
        call: &Call<'_>,
        command: Is,
        groups: &mut dyn Groups,
        replies: &mut Replies<'_>,
    ) {
        let (conn, mode, args) = (call.asked.conn, call.mode, call.args);
        let client = &mut self.cx.clients[conn];
        let profile = &mut client.profile;
        match command {
            Is::Ping => ping(profile.only_listens(), args, replies),
            Is::Select => command::select(&mut profile.database, args, replies),
            Is::Readonly | Is::Readwrite => {
                client.is_readonly = command == Is::Readonly;
                replies.ok();
            }
            Is::Routed => {
                // Tools send it, and they load keys in bulk.
                (client.is_routed, client.orders_by_key) = (true, Some(true));
                replies.integer(self.cx.env.ranges.ordered().into());
            }
            Is::Order => self.answer_order(conn, args, replies),
            Is::Monitor => {
                self.monitors.begin(conn);
                replies.ok();
            }
            Is::ClientId => replies.integer(profile.serial as i64),
            Is::ClientGetname if profile.name.is_empty() => replies.null(),
            Is::ClientGetname => replies.bulk(&profile.name),
            Is::ClientSetname => command::setname(profile, args, replies),
            Is::ClientSetinfo => command::setinfo(profile, args, replies),
            Is::ClientInfo => replies.verbatim("txt", &(client.line(self.cx.env.now_tick) + "\n")),
            Is::ClientNoEvict | Is::ClientNoTouch => command::on_or_off(args, replies),
            Is::ClientList
            | Is::ClientKill
            | Is::ClientUnblock
            | Is::Listen(_)
            | Is::Slow(_)
            | Is::HotKeys => {
                self.answer_about_clients(call, replies);
            }
            Is::ClientCaching
            | Is::ClientGetredir
            | Is::ClientTracking
            | Is::ClientTrackinginfo => self.answer_about_tracking(call, command, replies),
            Is::ClientPause => self.pause_clients(args, replies),
            Is::ClientUnpause => {
                (self.cx.clients.pause, self.cx.clients.retries_held) = (Pause::default(), true);
                replies.ok();
            }
            Is::Latency(command) => self.cx.clients.statistics.answer(command, args, replies),
            Is::Script(command) => {
                let findings = self.fanout.findings(conn);
                let elsewhere = |hash: &[u8]| findings.is_some_and(|found| found.has_script(hash));
                self.scripts.answer(command, args, elsewhere, replies);
            }
            Is::Info => replies.verbatim("txt", &self.info(call, groups)),
            Is::ConfigGet => self.config_get(call, groups, replies),
            Is::ConfigSet => self.config_set_queued(args, replies),
            Is::Acl(command) => self.acl.answer_acl(&self.cx, call, command, replies),
            Is::ConfigResetstat => self.reset_statistics(groups, replies),
            Is::Unwatch => replies.ok(),
            Is::Time => tell_time(self.cx.env.wall.get(), replies),
            Is::MemoryStats => self.memory_stats(mode, groups, replies),
            _ if mode == PortMode::Redis => self.answer_as_one_redis(command, replies),
            _ => groups.answer(mode, command, args, replies),
        }
    }

    fn pause_clients(&mut self, args: Args<'_>, replies: &mut Replies<'_>) {
        match command::pause(args) {
            Ok((ms, holds_reads)) => {
                let ticks = ms.div_ceil(self.cx.env.config.tick_ms);
                self.cx
                    .clients
                    .pause
                    .extend(self.cx.env.now_tick, ticks, holds_reads);
                replies.ok();
            }
            Err(text) => replies.error(text),
        }
    }

    fn answer_as_one_redis(&self, command: Is, replies: &mut Replies<'_>) {
        match command {
            // A Sentinel client checks the role when it connects, and then asks for another master.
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
            // Every write that was acknowledged until now is on disks.
            Is::Lastsave => replies.integer((self.cx.env.wall.get() / 1000) as i64),
            Is::Link | Is::Await => {
                replies.error("ERR this port takes no links: use a node's --listen port");
            }
            Is::ViewRead => replies.error("ERR views are an affair of the nodes: ask one of them"),
            _ => replies.error(NO_CLUSTER),
        }
    }

    /// KVORUM.ORDER.
    fn answer_order(&mut self, conn: ConnId, args: Args<'_>, replies: &mut Replies<'_>) {
        match (args.len(), args.keyword(1).as_deref()) {
            (1, _) => {
                replies.bulk(
                    PIPELINE_ORDERS
                        [usize::from(!keeps_order(&self.cx.env, &self.cx.clients[conn]))]
                    .as_bytes(),
                );
            }
            (2, Some(order @ (b"connection" | b"key"))) => {
                self.cx.clients[conn].orders_by_key = Some(order == b"key");
                replies.ok();
            }
            _ => replies.error(SYNTAX),
        }
    }
}

fn ping(only_listens: bool, args: Args<'_>, replies: &mut Replies<'_>) {
    match args.len() {
        3.. => replies.error("ERR wrong number of arguments for 'ping' command"),
        // The reply looks like a message.
        _ if only_listens => {
            replies.array(2);
            replies.bulk(b"pong");
            replies.bulk(args.iter().nth(1).unwrap_or_default());
        }
        2 => replies.bulk(args.get(1)),
        _ => replies.simple("PONG"),
    }
}

fn tell_time(now_ms: u64, replies: &mut Replies<'_>) {
    replies.array(2);
    replies.bulk((now_ms / 1000).to_string().as_bytes());
    replies.bulk((now_ms % 1000 * 1000).to_string().as_bytes());
}
