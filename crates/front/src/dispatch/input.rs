//! From bytes to requests: is the command known, may this client send it, and can it go on now?

use kvorum_base::ConnId;
use kvorum_kv::catalog::{RESTORER, STANDBY_WRITER};
use kvorum_kv::ranges::{self, is_among};
use kvorum_kv::spec::{AllKeys, Flags, Group};
use kvorum_kv::{Keys, NodeCommand, Run, Spec, standby};
use kvorum_resp::{Args, ArgsBuf, Request, is_before};

use super::local_reads::warm_next;
use crate::backend::local::Groups;
use crate::connection::held::Held;
use crate::event::PortMode;
use crate::front::Front;
use crate::limits::{INPUT_LIMITS, LARGE_REQUEST_BYTES};
use crate::outcome::Rejection;
use crate::pubsub::listeners;
use crate::ranges::not_for_cluster_clients;
use crate::receipt::ReceiptId;
use crate::request::{Asked, Call, Cause, Ran};
use crate::sentinel::commands::is_common;
use crate::settings::LOADING;
use crate::statistics::Stamp;

const NO_SUBSCRIPTION_LINK: &str = "CLUSTERDOWN no node of the cluster has confirmed that it sends \
     messages to this router; try again";

/// Whether a request is a line of HTTP that a web page can make a browser send, with commands behind
/// it. As in Redis, such a connection ends without a word.
fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}

/// Whether a request is the first line of an HTTP request for the API.
fn asks_for_api(args: Args<'_>) -> bool {
    args.len() == 3 && args.get(1).starts_with(b"/api/") && args.get(2) == b"HTTP/1.1"
}

/// Whether a request is a step of proving the secret, which any connection may try.
fn proves_secret(spec: &Spec, args: Args<'_>) -> bool {
    spec.is(NodeCommand::Link)
        && matches!(
            args.keyword(1).as_deref(),
            Some(b"challenge" | b"ordered" | b"numbered" | b"tool")
        )
}

impl Front {
    /// Takes what one read of a socket delivered.
    pub(crate) fn take_input(&mut self, conn: ConnId, data: &[u8], groups: &mut dyn Groups) {
        let Some(client) = self.cx.clients.touch(conn) else {
            return;
        };
        client.profile.active_tick = self.cx.env.now_tick;
        let rest = match client.backlog.is_empty() {
            true => self.run_requests(conn, data, groups),
            false => data,
        };
        self.cx.clients[conn].backlog.push(rest);
    }

    /// Runs as much of a client's backlog as there is room for.
    fn run_backlog(&mut self, conn: ConnId, groups: &mut dyn Groups) {
        while let Some(client) = self.cx.clients.get_mut(conn)
            && !(client.must_wait() || client.is_busy())
            && let Some(data) = client.backlog.peek()
        {
            client.profile.active_tick = self.cx.env.now_tick;
            let rest = self.run_requests(conn, &data, groups);
            self.cx.clients[conn]
                .backlog
                .advance(data.len() - rest.len());
        }
    }

    /// Runs all requests that these bytes complete, and gives the bytes behind one that must wait.
    fn run_requests<'a>(
        &mut self,
        conn: ConnId,
        mut data: &'a [u8],
        groups: &mut dyn Groups,
    ) -> &'a [u8] {
        let bytes = self.cx.router.bytes() + self.pipelines.bytes();
        self.cx.clients[conn].is_rationed = self
            .cx
            .env
            .config
            .buffer_bytes
            .is_some_and(|most| bytes > most);
        let (mut scratch, mut warm_requests) = (std::mem::take(&mut self.scratch), 0usize);
        while !data.is_empty() {
            let client = &mut self.cx.clients[conn];
            if client.must_wait() {
                break;
            }
            let request =
                (client.connection).next_request_or_reply(&INPUT_LIMITS, &mut data, &mut scratch);
            let Some(request) = request.filter(|_| !client.is_overfull()) else {
                data = &[];
                break;
            };
            self.cx.env.counters.commands += 1;
            let args = request.args;
            if client.profile.mode == PortMode::Sentinel
                && !is_common(args)
                && !is_http(args.get(0))
            {
                self.answer_as_sentinel(conn, &request);
            } else {
                self.permit(conn, &request, groups);
            }
            self.settle();
            warm_requests = warm_requests.saturating_sub(1);
            if std::mem::take(&mut self.has_read_locally) && warm_requests == 0 && !data.is_empty()
            {
                warm_requests = warm_next(data, self.cx.clients[conn].database(), groups);
            }
        }
        self.scratch = scratch;
        let (connection, env) = (&mut self.cx.clients[conn].connection, &mut self.cx.env);
        let bytes =
            connection.input_bytes() + connection.transaction().map_or(0, |queue| queue.bytes());
        if bytes > LARGE_REQUEST_BYTES
            && !env.is_router()
            && !env.is_upgrading
            && env.pause.expect_large()
        {
            self.pubsub.tell_of_pause(env.pause.own());
        }
        data
    }

    /// Refuses a request that is wrong or not allowed, and passes any other on.
    #[inline]
    fn permit(&mut self, conn: ConnId, request: &Request<'_>, groups: &mut dyn Groups) {
        let Request { seq, mut args } = *request;
        let (receipt, _) = ReceiptId::split(args.get(0));
        if receipt.is_some() && args.len() > 1 && self.cx.clients.is_link(conn) {
            args = args.skip(1);
        }
        let spec = match kvorum_kv::find(args) {
            Ok(spec) => spec,
            Err(refusal) => return self.reject_unknown(conn, request, refusal.text()),
        };
        let stamp = self.cx.clients.statistics.stamp(spec);
        let asked = Asked { conn, seq, stamp };
        let client = &mut self.cx.clients[conn];
        let is_for_all = || spec.flags.has(Flags::NO_AUTH) || proves_secret(spec, args);
        if !client.connection.is_authenticated() && !is_for_all() {
            let reply = client.login_needed(self.acl.users().default_user());
            return self.cx.clients.reject(asked, args, reply.as_bytes());
        }
        if client.profile.only_listens() && !listeners::may_send(spec) {
            return self
                .cx
                .clients
                .reject(asked, args, listeners::only_listens(spec).as_bytes());
        }
        client.profile.last_command = spec.name;
        // A link carries names already.
        let named = match client.is_link() {
            true => Ok(None),
            false => kvorum_kv::named(spec, args, client.database()),
        };
        if client.restricted.is_some() && !is_for_all() && !client.is_exempt(spec) {
            let named = named.as_ref().ok().and_then(Option::as_ref);
            if let Err(text) = self.acl.check_rights(
                &mut self.cx,
                conn,
                spec,
                named.map_or(args, ArgsBuf::as_args),
            ) {
                return self.cx.clients.reject(asked, args, &text);
            }
        }
        if self.cx.env.is_loading
            && let Some(text) = self.refusal_while_loading(conn, spec)
        {
            return self.cx.clients.reject(asked, args, text);
        }
        let mode = self.mode_for(conn, spec);
        if mode != PortMode::Redis
            && self.cx.env.ranges.ordered() != 0
            && let Some(text) = self.refusal_by_order(conn, spec)
        {
            return self.cx.clients.reject(asked, args, text.as_bytes());
        }
        self.monitors.show_request(&mut self.cx, conn, spec, args);
        let named = match named {
            Ok(named) => named,
            Err(refusal) => return self.cx.clients.reject(asked, args, refusal.text()),
        };
        let named = named.as_ref().map_or(args, ArgsBuf::as_args);
        self.cx.clients.observe(asked, spec, args, named);
        let mut call = Call::new(asked, mode, (spec, named), self.cx.env.deadline_tick());
        call.receipt = receipt;
        if let Err(cause) = self.prepare(&call, groups) {
            self.cx.clients.hold_call(&call, cause);
        }
    }

    /// Programs must not work on half of the data. What a link carries was let in at its other end.
    #[cold]
    fn refusal_while_loading(&self, conn: ConnId, spec: &Spec) -> Option<&'static [u8]> {
        let (client, catalog) = (&self.cx.clients[conn], &self.cx.env.catalog);
        let is_of_keys = spec.is_of_shards()
            || matches!(
                spec.run,
                Run::Node(NodeCommand::Range | NodeCommand::Search(_))
            );
        let is_named = |name: &str| client.profile.name == name.as_bytes();
        if !is_of_keys || client.is_link() || is_named(RESTORER) || is_named(STANDBY_WRITER) {
            return None;
        } else if !catalog.is_closed() {
            return Some(LOADING);
        }
        // The data of a closed source is whole, so backups and exports go on.
        let is_refused =
            catalog.is_standby() || spec.group == Group::Search || standby::is_refused(spec, None);
        is_refused.then_some(standby::CLOSED.as_bytes())
    }

    #[cold]
    fn reject_unknown(&mut self, conn: ConnId, request: &Request<'_>, text: &[u8]) {
        let Request { seq, args } = *request;
        let stamp = Stamp::default();
        let asked = Asked { conn, seq, stamp };
        if is_http(args.get(0)) {
            // Everything before it is answered; it and what is behind it are not.
            self.cx.clients[conn].connection.close_before(seq);
        } else if asks_for_api(args) && !self.cx.env.is_router() {
            // `kvorum ctl` and `--join` read the port from the end of this text.
            let port = self.cx.env.config.http_port;
            let text = format!("ERR this port is for Redis clients; HTTP is on port {port}");
            return self.cx.clients.reject(asked, args, text.as_bytes());
        }
        self.cx.clients.reject(asked, args, text);
    }

    /// Finds the script that a request calls by its hash, then queues or runs the request.
    #[inline]
    fn prepare(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> Ran {
        if call.mode == PortMode::Redis {
            self.fanout.broadcast(&mut self.cx, call, &self.scripts)?;
        }
        let spelled_out = self.scripts.spelled_out(call.spec, call.args);
        let spelled_out = spelled_out.as_ref();
        let spelled_out = spelled_out.map(|(spec, args)| call.with(spec, args));
        let call = spelled_out.as_ref().unwrap_or(call);
        let (client, spec) = (&mut self.cx.clients[call.asked.conn], call.spec);
        let is_run_at_once = matches!(spec.run, Run::Node(command) if command.ends_queueing());
        if client.connection.transaction().is_some() && !is_run_at_once {
            self.queue(call, groups);
            return Ok(());
        }
        let may_publish =
            || spec.is_message() || matches!(spec.group, Group::Scripting | Group::Transactions);
        if client.profile.is_listening() && may_publish() {
            // As in Redis, a client gets the reply before the message that it sent to itself.
            (client.awaits, client.late) = (Some(call.asked.seq), Some(Box::default()));
        }
        let with_rights = client.with_rights(spec, call.args);
        if client.tracker.is_some() {
            self.track(call);
        }
        match with_rights {
            Some(args) => self.run_or_hold(&call.with(spec, &args), groups),
            None => self.run_or_hold(call, groups),
        }
        Ok(())
    }

    /// The port mode by which a client's command is served. A tool at a node may have asked for one Redis.
    #[inline]
    fn mode_for(&self, conn: ConnId, spec: &Spec) -> PortMode {
        let client = &self.cx.clients[conn];
        let is_of_keys = || {
            let is_of_transactions =
                matches!(spec.run, Run::Node(command) if command.is_of_transactions());
            spec.keys != Keys::None || spec.all_keys.is_some() || is_of_transactions
        };
        let needs_routing = || {
            self.cx.env.ranges.ordered() != 0 || client.profile.name == STANDBY_WRITER.as_bytes()
        };
        match client.profile.mode {
            mode if client.is_link() => mode,
            _ if ranges::is_routed(spec) || matches!(spec.run, Run::Node(NodeCommand::Waitaof)) => {
                PortMode::Redis
            }
            _ if client.is_routed && needs_routing() && is_of_keys() => PortMode::Redis,
            mode => mode,
        }
    }

    /// What a cluster client is told that would look for the keys of an ordered database by their slots.
    #[cold]
    fn refusal_by_order(&self, conn: ConnId, spec: &Spec) -> Option<String> {
        let client = &self.cx.clients[conn];
        let database = client.database();
        let goes_by_slots = spec.is_of_shards()
            && (spec.keys != Keys::None || spec.all_keys == Some(AllKeys::Scan))
            || matches!(spec.run, Run::Node(NodeCommand::Watch));
        (goes_by_slots && !client.is_link() && is_among(self.cx.env.ranges.ordered(), database))
            .then(|| not_for_cluster_clients(database, self.cx.env.config.port))
    }

    /// Goes on with a client's held requests, then with its input. Unless `all` is set, only requests are
    /// tried that a reply can have freed.
    pub(crate) fn resume(&mut self, conn: ConnId, all: bool, groups: &mut dyn Groups) {
        let is_due = |cause| all || matches!(cause, Cause::Earlier | Cause::Broadcast);
        while let Some(client) = self.cx.clients.touch(conn)
            && let Some(&Held { asked, cause, .. }) = client.held.front()
        {
            if !is_due(cause) || client.awaits.is_some_and(|seq| is_before(seq, asked.seq)) {
                return self.cx.clients.holding.extend([conn]);
            }
            let held = client.held.pop_front().expect("the first");
            if let Some(held) = self.try_held(held, groups) {
                return self.cx.clients.hold(held);
            }
            self.settle();
        }
        self.run_backlog(conn, groups);
    }

    /// Runs a held request, or refuses it at its deadline; gives it back if it waits on.
    fn try_held(&mut self, mut held: Held, groups: &mut dyn Groups) -> Option<Held> {
        let deadline_ticks = self.cx.env.config.deadline_ticks;
        if matches!(
            held.cause,
            Cause::Pause | Cause::Earlier | Cause::Broadcast | Cause::Keys | Cause::Messages
        ) {
            // What it has waited for so far was not its own time.
            held.deadline_tick = self.cx.env.now_tick + deadline_ticks;
        }
        let call = Call {
            asked: held.asked,
            mode: self.mode_for(held.asked.conn, held.spec),
            spec: held.spec,
            args: held.args.as_args(),
            deadline_tick: held.deadline_tick,
            was_held: true,
            at_follower: false,
            home: None,
            receipt: self.cx.clients[held.asked.conn]
                .tries
                .get(&held.asked.seq)
                .copied(),
        };
        held.cause = match held.cause {
            // CLIENT KILL has dropped the transaction that it may belong to.
            Cause::Broadcast if self.cx.clients[held.asked.conn].connection.is_closing() => {
                self.cx
                    .clients
                    .reply_error(held.asked, "ERR the connection is being closed");
                return None;
            }
            Cause::Broadcast => self.prepare(&call, groups).err()?,
            _ => self.run(&call, groups).err()?,
        };
        let refusal = match held.cause {
            Cause::Group(tick) => {
                // It waits for as long as the group gets on. One that stands still is as good as down.
                held.deadline_tick = held.deadline_tick.max(tick + deadline_ticks);
                Rejection::NO_PRIMARY
            }
            Cause::SubscriptionLink => Rejection::unavailable(NO_SUBSCRIPTION_LINK),
            Cause::Pause
            | Cause::Earlier
            | Cause::Broadcast
            | Cause::Users
            | Cause::Feeds
            | Cause::Messages
            | Cause::Keys => {
                return Some(held);
            }
        };
        if !self.cx.env.has_passed(held.deadline_tick) {
            return Some(held);
        }
        self.cx.clients.conclude(held.asked, &refusal.into());
        None
    }
}
