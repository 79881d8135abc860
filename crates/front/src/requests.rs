//! From bytes to requests: is the command known, may this client send it, and who runs it?

use kvorum_base::{ConnId, Slot};
use kvorum_kv::command::spec::{Flags, Group};
use kvorum_kv::{Keys, NodeCommand, Run, Spec};
use kvorum_resp::{Args, ArgsBuf, Request};

use crate::client::Asked;
use crate::held::{Cause, Ran};
use crate::limits::INPUT_LIMITS;
use crate::link::serve::proves_secret;
use crate::pipeline::may_overtake;
use crate::settings::{LOADING, RESTORER};
use crate::{Door, Front, Groups, Stamp, listeners};

/// A request that its client may send, with names in the places of its keys.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call<'a> {
    pub(crate) asked: Asked,
    pub(crate) door: Door,
    pub(crate) spec: &'static Spec,
    pub(crate) args: Args<'a>,
    pub(crate) deadline_tick: u64,
    pub(crate) was_held: bool,
    /// See [`crate::Request::home`].
    pub(crate) home: Option<Slot>,
}

impl Call<'_> {
    /// The same request with another command in its place.
    pub(crate) fn with<'a>(&self, spec: &'static Spec, args: &'a ArgsBuf) -> Call<'a> {
        let args = args.as_args();
        Call {
            spec,
            args,
            ..*self
        }
    }
}

/// Whether a request is a line of HTTP that a web page can make a browser send, with commands behind
/// it. As in Redis, such a connection ends without a word.
fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}

/// Whether a request is the first line of an HTTP request for the API.
fn asks_for_api(args: Args<'_>) -> bool {
    args.len() == 3 && args.get(1).starts_with(b"/api/") && args.get(2) == b"HTTP/1.1"
}

impl Front {
    /// Takes what one read of a socket delivered.
    pub(crate) fn take_input(&mut self, conn: ConnId, data: &[u8], groups: &mut dyn Groups) {
        let Some(client) = self.clients.touch(conn) else {
            return;
        };
        client.profile.active_tick = self.now_tick;
        let rest = match client.backlog.is_empty() {
            true => self.run_requests(conn, data, groups),
            false => data,
        };
        self.clients[conn].backlog.push(rest);
    }

    /// Runs as much of a client's backlog as there is room for.
    pub(crate) fn run_backlog(&mut self, conn: ConnId, groups: &mut dyn Groups) {
        while let Some(client) = self.clients.get_mut(conn)
            && !(client.must_wait() || client.is_busy())
            && let Some(data) = client.backlog.peek()
        {
            client.profile.active_tick = self.now_tick;
            let rest = self.run_requests(conn, &data, groups);
            self.clients[conn].backlog.advance(data.len() - rest.len());
        }
    }

    /// Runs all requests that these bytes complete, and gives the bytes behind one that must wait.
    fn run_requests<'a>(
        &mut self,
        conn: ConnId,
        mut data: &'a [u8],
        groups: &mut dyn Groups,
    ) -> &'a [u8] {
        self.clients[conn].order.series = None;
        let mut scratch = std::mem::take(&mut self.scratch);
        while !data.is_empty() {
            let client = &mut self.clients[conn];
            if client.must_wait() {
                break;
            }
            let request =
                (client.connection).next_request_or_reply(&INPUT_LIMITS, &mut data, &mut scratch);
            let Some(request) = request.filter(|_| !client.is_overfull()) else {
                data = &[];
                break;
            };
            self.counters.commands += 1;
            if !self.maybe_continue_series(conn, &request, groups) {
                self.permit(conn, &request, groups);
            }
        }
        self.scratch = scratch;
        data
    }

    /// Refuses a request that is wrong or not allowed, and passes any other on. A check of its words, here or
    /// later, also belongs into `series.rs`.
    #[inline]
    fn permit(&mut self, conn: ConnId, request: &Request<'_>, groups: &mut dyn Groups) {
        let Request { seq, args } = *request;
        let spec = match kvorum_kv::find(args) {
            Ok(spec) => spec,
            Err(refusal) => return self.reject_unknown(conn, request, refusal.text()),
        };
        let stamp = self.statistics.stamp(spec);
        let asked = Asked { conn, seq, stamp };
        let client = &mut self.clients[conn];
        let is_for_all = || spec.flags.has(Flags::NO_AUTH) || proves_secret(spec, args);
        if !client.connection.is_authenticated() && !is_for_all() {
            let reply = client.login_needed(self.users.default_user());
            return self.reject(asked, args, reply.as_bytes());
        }
        if client.profile.only_listens() && !listeners::may_send(spec) {
            return self.reject(asked, args, listeners::only_listens(spec).as_bytes());
        }
        client.profile.last_command = spec.name;
        // A link carries names already.
        let named = match client.is_link() {
            true => Ok(None),
            false => kvorum_kv::named(spec, args, client.profile.database),
        };
        if client.restricted.is_some() && !is_for_all() {
            let named = named.as_ref().ok().and_then(Option::as_ref);
            if let Err(text) = self.check_rights(conn, spec, named.map_or(args, ArgsBuf::as_args)) {
                return self.reject(asked, args, &text);
            }
        }
        if self.is_restoring && self.must_await_restore(conn, spec) {
            return self.reject(asked, args, LOADING);
        }
        let door = self.door_for(conn, spec);
        if door != Door::Redis
            && self.ranges.ordered() != 0
            && let Some(text) = self.refusal_by_order(conn, spec)
        {
            return self.reject(asked, args, text.as_bytes());
        }
        self.show_request(conn, spec, args);
        let named = match named {
            Ok(named) => named,
            Err(refusal) => return self.reject(asked, args, refusal.text()),
        };
        let call = Call {
            asked,
            door,
            spec,
            args: named.as_ref().map_or(args, ArgsBuf::as_args),
            deadline_tick: self.now_tick + self.config.deadline_ticks,
            was_held: false,
            home: None,
        };
        if let Err(cause) = self.prepare(&call, groups) {
            self.hold_call(&call, cause);
        }
    }

    /// Programs must not work on half of the data. What a link carries was let in at its other end.
    #[cold]
    fn must_await_restore(&self, conn: ConnId, spec: &Spec) -> bool {
        let client = &self.clients[conn];
        let is_of_keys = spec.is_of_shards() || matches!(spec.run, Run::Node(NodeCommand::Range));
        is_of_keys && !client.is_link() && client.profile.name != RESTORER.as_bytes()
    }

    #[cold]
    fn reject_unknown(&mut self, conn: ConnId, request: &Request<'_>, text: &[u8]) {
        let Request { seq, args } = *request;
        let stamp = Stamp::default();
        let asked = Asked { conn, seq, stamp };
        if is_http(args.get(0)) {
            // Everything before it is answered; it and what is behind it are not.
            self.clients[conn].connection.close_before(seq);
        } else if asks_for_api(args) && !self.is_router() {
            // `kvorum ctl` and `--join` read the port from the end of this text.
            let port = self.config.http_port;
            let text = format!("ERR this port is for Redis clients; HTTP is on port {port}");
            return self.reject(asked, args, text.as_bytes());
        }
        self.reject(asked, args, text);
    }

    /// Refuses a request before it is run. A transaction that is being queued does not survive that.
    pub(crate) fn reject(&mut self, asked: Asked, args: Args<'_>, text: &[u8]) {
        let client = &mut self.clients[asked.conn];
        let mut text = text.to_vec();
        if args.get(0).eq_ignore_ascii_case(b"exec") {
            client.connection.take_transaction();
            client.watched = Vec::new();
            let why = text.strip_prefix(b"ERR ").unwrap_or(&text);
            text = [b"EXECABORT Transaction discarded because of: ", why].concat();
        } else if let Some(transaction) = client.connection.transaction() {
            transaction.refuse();
        }
        (client.connection).reply(asked.seq, |replies| replies.error_bytes(&text));
        self.statistics.rejected(asked.stamp, args, &text);
    }

    /// Finds the script that a request calls by its hash, then queues or runs the request.
    #[inline]
    pub(crate) fn prepare(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> Ran {
        if call.door == Door::Redis {
            self.survey(call)?;
        }
        let spelled_out = self.scripts.spelled_out(call.spec, call.args);
        let spelled_out = spelled_out.as_ref();
        let spelled_out = spelled_out.map(|(spec, args)| call.with(spec, args));
        let call = spelled_out.as_ref().unwrap_or(call);
        let (client, spec) = (&mut self.clients[call.asked.conn], call.spec);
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
        match self.with_rights(call.asked.conn, spec, call.args) {
            Some(args) => self.run_or_hold(&call.with(spec, &args), groups),
            None => self.run_or_hold(call, groups),
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn run_or_hold(&mut self, call: &Call<'_>, groups: &mut dyn Groups) {
        if let Err(cause) = self.run(call, groups) {
            self.hold_call(call, cause);
        }
    }

    /// Runs a request, or says why it must wait; then nothing of it has happened.
    pub(crate) fn run(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> Ran {
        let (asked, spec, args) = (call.asked, call.spec, call.args);
        if self.pause.holds(spec, self.now_tick) && !self.clients.is_link(asked.conn) {
            return Err(Cause::Pause);
        }
        if !(spec.is_of_shards() || spec.is_message() || may_overtake(spec)) {
            self.after_pipeline(asked)?;
        }
        match spec.run {
            Run::Read(_) | Run::Long(_) | Run::Write { .. } => {
                return self.run_on_keys(call, groups);
            }
            Run::Pure(run) => self.reply(asked, |replies| run(args, replies)),
            Run::Node(command) if command.is_of_transactions() => {
                return self.transact(call, command, groups);
            }
            Run::Node(NodeCommand::Function) => return self.change_libraries(call),
            Run::Node(NodeCommand::ConfigSet) => return self.change_rows(call),
            Run::Node(NodeCommand::Acl(command)) if command.waits() => {
                return self.run_acl(call, command);
            }
            Run::Node(NodeCommand::Auth | NodeCommand::Hello) if self.is_too_early(call) => {
                return Err(Cause::Users);
            }
            Run::Node(NodeCommand::Range) if self.clients.is_link(asked.conn) => {
                self.reply_error(asked, b"ERR a link does not carry KVORUM.RANGE");
            }
            Run::Node(NodeCommand::Range) => return self.read_in_order(call),
            Run::Node(NodeCommand::Listen(_)) => return self.listen(call, groups),
            Run::Node(NodeCommand::Link) if call.door != Door::Redis => {
                return self.serve_link(call, groups);
            }
            Run::Node(NodeCommand::Await) if call.door != Door::Redis => {
                self.serve_await(call, groups);
            }
            Run::Node(NodeCommand::Wait) if call.door != Door::Redis => {
                return self.submit(call, groups);
            }
            Run::Node(command) => self.run_local(call, command, groups),
            Run::Container => unreachable!("{} was found without a subcommand", spec.name),
        }
        Ok(())
    }

    #[inline]
    fn run_on_keys(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> Ran {
        if call.spec.waits.is_some() && !self.clients.is_link(call.asked.conn) {
            match kvorum_kv::waits_ms(call.spec, call.args) {
                Ok(None) => {}
                Ok(Some(ms)) => return self.wait_for_keys(call, ms),
                Err(refusal) => {
                    self.reply_error(call.asked, refusal.text());
                    return Ok(());
                }
            }
        }
        if matches!(call.spec.keys, Keys::Transaction) && self.run_with_messages(call, groups)? {
            return Ok(());
        }
        match call.door {
            Door::Redis => self.route(call),
            Door::Primary | Door::Replica => self.submit(call, groups),
        }
    }
}
