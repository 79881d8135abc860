//! From bytes to requests: is the command known, may this client send it, and can it go on now?

use kvorum_base::ConnId;
use kvorum_kv::limits::VALUE_BYTES_MAX;
use kvorum_kv::spec::{Flags, Group};
use kvorum_kv::{Keys, Run, Spec};
use kvorum_resp::{Args, ArgsBuf, Request, is_before};

use super::{Front, following};
use crate::admin::audited;
use crate::backend::local::Groups;
use crate::backend::remote::texts::{self, SHORT};
use crate::connection::client::Client;
use crate::connection::held::Held;
use crate::connection::permission::{is_http, proves_secret};
use crate::env::Env;
use crate::event::PortMode;
use crate::limits::{LARGE_REQUEST_BYTES, RATIONED_BYTES_MAX, RATIONED_READ_BYTES_MIN};
use crate::local_reads::prefetch_next;
use crate::pubsub::listeners;
use crate::receipt::ReceiptId;
use crate::request::{Call, Cause, Ran, RequestId};
use crate::sentinel::commands::is_common;

const CLOSING: &str = "ERR the connection is being closed";

impl Front {
    /// Runs the requests in one read from a client's socket, and buffers the bytes that must wait.
    pub(super) fn take_input(&mut self, conn: ConnId, data: &[u8], groups: &mut dyn Groups) {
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

    /// Runs a client's buffered input until backpressure stops it.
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

    /// Returns each client's quota for its unanswered requests, and again for its unparsed input, if those of
    /// all clients together exceed [`crate::Config::buffer_bytes`].
    #[inline]
    fn ration_bytes(&self) -> Option<usize> {
        let clients = &self.cx.clients;
        let bytes = self.pipelines.all_bytes(&self.cx)
            + clients.backlog_bytes
            + clients.elsewhere.request_bytes;
        let most = self
            .cx
            .env
            .config
            .buffer_bytes
            .filter(|most| bytes > *most)?;
        let count = clients.count + clients.elsewhere.clients;
        Some((most / count.max(1) as usize).clamp(1, RATIONED_BYTES_MAX))
    }

    /// Returns the most bytes that the next read from a client's socket should bring.
    #[must_use]
    #[inline]
    pub fn read_bytes_max(&self, conn: ConnId) -> usize {
        let is_plain = |_: &usize| self.cx.clients.get(conn).is_some_and(Client::is_one_redis);
        (self.ration_bytes().filter(is_plain))
            .map_or(usize::MAX, |bytes| bytes.max(RATIONED_READ_BYTES_MIN))
    }

    /// Runs all requests that these bytes complete. Returns the bytes after a request that must wait.
    fn run_requests<'a>(
        &mut self,
        conn: ConnId,
        mut data: &'a [u8],
        groups: &mut dyn Groups,
    ) -> &'a [u8] {
        self.cx.clients[conn].ration_bytes = self.ration_bytes();
        let limits = self.cx.clients[conn].input_limits(&self.cx.env);
        let (mut scratch, mut prefetched) = (std::mem::take(&mut self.scratch), 0usize);
        while !data.is_empty() {
            let client = &mut self.cx.clients[conn];
            if client.must_wait() {
                break;
            }
            let request =
                (client.connection).next_request_or_reply(&limits, &mut data, &mut scratch);
            let Some(request) = request.filter(|_| !client.is_overfull()) else {
                data = &[];
                break;
            };
            let counters = &mut self.cx.env.counters;
            let is_plain = client.is_one_redis() || client.router_http.is_some();
            counters.commands += 1;
            counters.client_commands += u64::from(is_plain || !client.is_link());
            counters.plain_commands += u64::from(is_plain);
            counters.pipelined_commands += u64::from(is_plain && !data.is_empty());
            self.is_last_input = data.is_empty();
            let args = request.args;
            if client.profile.mode == PortMode::Sentinel
                && !is_common(args)
                && !is_http(args.get(0))
            {
                let sentinel = self.sentinel.as_ref().expect("opened before its port");
                client.answer_as_sentinel(sentinel, self.acl.users(), &request);
            } else if client.is_link() && args.len() == 2 && args.get(0) == SHORT {
                self.expand(conn, &request, groups);
            } else {
                self.permit(conn, &request, groups);
            }
            self.settle();
            prefetched = prefetched.saturating_sub(1);
            if self.local_reads.take_answered() && prefetched == 0 && !data.is_empty() {
                prefetched = prefetch_next(data, self.cx.clients[conn].database(), groups);
            }
        }
        self.scratch = scratch;
        let bytes = self.cx.clients[conn].unfinished_bytes();
        if bytes > LARGE_REQUEST_BYTES {
            self.expect_large(conn, bytes);
        }
        data
    }

    /// Restores the script texts that another front end has omitted from a request, and runs the request.
    fn expand(&mut self, conn: ConnId, request: &Request<'_>, groups: &mut dyn Groups) {
        let (client, seq) = (&mut self.cx.clients[conn], request.seq);
        match texts::expand(request.args.get(1), client.texts.get_or_insert_default()) {
            Ok(argv) => {
                let args = argv.as_args();
                self.permit(conn, &Request { seq, args }, groups);
            }
            Err(_) => client.connection.close_before(seq),
        }
    }

    /// Prepares for a large request, of which `bytes` have arrived: asks for permission to buffer the rest,
    /// and postpones all request deadlines.
    #[cold]
    fn expect_large(&mut self, conn: ConnId, bytes: usize) {
        self.cx.clients[conn].settling.note(false);
        if self.cx.env.is_thread() {
            return self.send_back(conn);
        }
        let (env, clients) = (&mut self.cx.env, &mut self.cx.clients);
        if bytes > VALUE_BYTES_MAX {
            match clients.is_link(conn) {
                // The large request comes from another front end. Report this node as busy, so that the
                // sender's deadline does not pass during a slow transfer.
                true => env.pause.note_busy(),
                false => clients.request_permit(env, conn),
            }
        }
        self.expect_stall();
    }

    /// Tells the other nodes that a large value is about to stall this node, so that they start no election.
    pub fn expect_stall(&mut self) {
        let env = &mut self.cx.env;
        if !env.is_router() && env.pause.expect_large() {
            self.pubsub.announce_pause(env.pause.own());
        }
    }

    /// Refuses a request that is malformed or not allowed, and passes any other on to run.
    #[inline]
    fn permit(&mut self, conn: ConnId, request: &Request<'_>, groups: &mut dyn Groups) {
        let Request { seq, mut args } = *request;
        let (receipt, _) = ReceiptId::split(args.get(0));
        if receipt.is_some() && args.len() > 1 && self.cx.clients.is_link(conn) {
            args = args.skip(1);
        }
        let spec = match kvorum_kv::find(args) {
            Ok(spec) => spec,
            Err(refusal) => {
                let (env, clients) = (&self.cx.env, &mut self.cx.clients);
                return clients.refuse_unknown(env, conn, request, refusal.text());
            }
        };
        let stamp = self.cx.clients.statistics.stamp(spec);
        let request_id = RequestId { conn, seq, stamp };
        let client = &mut self.cx.clients[conn];
        let is_for_all = || spec.flags.has(Flags::NO_AUTH) || proves_secret(spec, args);
        if !client.connection.is_authenticated() && !is_for_all() {
            let reply = client.login_needed(self.acl.users().default_user());
            audited::begin(&mut self.cx, request_id, spec, args);
            return self.cx.clients.refuse(request_id, args, reply.as_bytes());
        }
        if client.profile.only_listens() && !listeners::may_send(spec) {
            let text = listeners::only_listens(spec);
            return self.cx.clients.refuse(request_id, args, text.as_bytes());
        }
        client.profile.last_command = spec.name;
        client.note_if_write(seq, spec);
        // Keys that come from another front end are already qualified with their database.
        let named = match client.is_link() {
            true => Ok(None),
            false => kvorum_kv::named(spec, args, client.database()),
        };
        let qualified = (named.as_ref().ok()).map(|it| it.as_ref().map_or(args, ArgsBuf::as_args));
        if (self.threads.are_open || client.is_on_thread())
            && self.needs_loop(conn, spec, qualified)
        {
            let call = Call::new(request_id, PortMode::Redis, spec, args, 0);
            self.cx.clients.hold_call(&call, Cause::Loop);
            return self.send_back(conn);
        }
        let qualified = qualified.unwrap_or(args);
        audited::begin(&mut self.cx, request_id, spec, qualified);
        let client = &self.cx.clients[conn];
        if client.restricted.is_some()
            && !(is_for_all() || client.is_exempt(spec))
            && let Err(text) = (self.acl).check_permissions(&mut self.cx, conn, spec, qualified)
        {
            return self.cx.clients.refuse(request_id, args, &text);
        }
        let (env, client) = (&self.cx.env, &self.cx.clients[conn]);
        let mode = client.mode_for(env, spec);
        let is_routed =
            mode == PortMode::Redis && (!client.is_on_thread() || client.is_one_redis());
        if let Some(text) = refusal_by_state(env, client, spec, qualified, mode) {
            return self.cx.clients.refuse(request_id, args, &text);
        }
        self.monitors.show_request(&mut self.cx, conn, spec, args);
        if let Err(refusal) = &named {
            return self.cx.clients.refuse(request_id, args, refusal.text());
        }
        self.cx.clients.observe(request_id, spec, args, qualified);
        self.cx.env.counters.routed_writes += u64::from(is_routed && spec.is_write());
        let deadline_tick = self.cx.env.deadline_tick();
        let mut call = Call::new(request_id, mode, spec, qualified, deadline_tick);
        call.receipt = receipt;
        if let Err(cause) = self.prepare(&call, groups) {
            self.cx.clients.hold_call(&call, cause);
        }
    }

    /// Resolves the script of an EVALSHA, and then runs the request or queues it in MULTI.
    #[inline]
    fn prepare(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> Ran {
        if call.mode == PortMode::Redis && !self.cx.env.is_thread() {
            if self.pipelines.keeps_back(call.request_id.conn, call.spec) {
                (self.cx.clients.after_earlier(call.request_id)).map_err(|_| Cause::Tentative)?;
            }
            self.fanout.broadcast(&mut self.cx, call, &self.scripts)?;
        }
        let spelled_out = self.scripts.spelled_out(call.spec, call.args);
        let spelled_out = spelled_out.as_ref();
        let spelled_out = spelled_out.map(|(spec, args)| call.with(spec, args));
        let call = spelled_out.as_ref().unwrap_or(call);
        if self.scripts.has_flushing
            && (call.spec.script.is_some() || matches!(call.spec.keys, Keys::Wrapped { .. }))
            || call.spec.keys == Keys::Transaction
                && !self.cx.clients[call.request_id.conn].is_link()
        {
            audited::begin_scripts(&mut self.cx, call);
        }
        let (client, spec) = (&mut self.cx.clients[call.request_id.conn], call.spec);
        let is_run_at_once = matches!(spec.run, Run::Node(command) if command.ends_queueing());
        if client.connection.transaction().is_some() && !is_run_at_once {
            (self.cx.clients).queue(&self.cx.env, &mut self.scripts, call, groups);
            return Ok(());
        }
        let may_publish =
            || spec.is_message() || matches!(spec.group, Group::Scripting | Group::Transactions);
        if client.profile.is_listening() && may_publish() {
            // As in Redis, a subscriber that publishes gets its reply before its own message.
            (client.awaits, client.late) = (Some(call.request_id.seq), Some(Box::default()));
        }
        if client.tracker.is_some() {
            self.cx.clients.track_request(&self.cx.env.config, call);
        }
        match (self.cx.clients).with_script_prefix(call.request_id, spec, call.args) {
            Some(args) => self.run_or_hold(&call.with(spec, &args), groups),
            None => self.run_or_hold(call, groups),
        }
        Ok(())
    }

    /// Retries a client's held requests, and then runs its buffered input. Unless `all` is set, it retries
    /// only those that waited for the client's earlier requests or for answers from other nodes.
    pub(super) fn resume(&mut self, conn: ConnId, all: bool, groups: &mut dyn Groups) {
        let is_thread = self.cx.env.is_thread();
        let is_due = |cause| match cause {
            Cause::Earlier | Cause::Broadcast | Cause::Tentative => true,
            Cause::Loop => !is_thread,
            _ => all,
        };
        while let Some(client) = self.cx.clients.touch(conn)
            && let Some(&Held {
                request_id, cause, ..
            }) = client.held.front()
        {
            if !is_due(cause)
                || client
                    .awaits
                    .is_some_and(|seq| is_before(seq, request_id.seq))
            {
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

    /// Refuses a request that has waited behind a blocking pop, if its client is killed. It may also have
    /// been in a batch while its permissions changed.
    fn check_again(&mut self, call: &Call<'_>) -> Result<(), Vec<u8>> {
        let (conn, spec) = (call.request_id.conn, call.spec);
        let (env, client) = (&self.cx.env, &self.cx.clients[conn]);
        if client.is_killed {
            Err(CLOSING.into())
        } else if following::refuses(env, client, spec, call.args) {
            Err(following::READONLY.into())
        } else if client.restricted.is_some() && spec.is_of_shards() && !client.is_exempt(spec) {
            (self.acl).check_permissions(&mut self.cx, conn, spec, call.args)
        } else {
            Ok(())
        }
    }

    /// Retries a waiting request, or refuses it at its deadline. Returns the request if it must wait longer.
    fn try_held(&mut self, mut held: Held, groups: &mut dyn Groups) -> Option<Held> {
        let is_closing = self.cx.clients[held.request_id.conn]
            .connection
            .is_closing();
        // CLIENT KILL may have discarded the MULTI that the request belongs to while it waited, and it must
        // not run outside that transaction.
        if is_closing && matches!(held.cause, Cause::Broadcast | Cause::Loop) {
            self.cx.clients.reply_error(held.request_id, CLOSING);
            return None;
        }
        if held.cause == Cause::Loop {
            let (RequestId { conn, seq, .. }, args) = (held.request_id, held.args.as_args());
            self.maybe_share_script(held.spec, args);
            self.is_last_input = self.cx.clients[conn].backlog.is_empty();
            self.permit(conn, &Request { seq, args }, groups);
            return None;
        }
        let (env, client) = (&self.cx.env, &self.cx.clients[held.request_id.conn]);
        held.renew_deadline(env);
        if held.cause == Cause::Tentative {
            held.request_id.stamp = self.cx.clients.statistics.stamp(held.spec);
        }
        let mode = client.mode_for(env, held.spec);
        let args = held.args.as_args();
        let call = Call {
            was_held: true,
            receipt: client.tries.get(&held.request_id.seq).copied(),
            ..Call::new(held.request_id, mode, held.spec, args, held.deadline_tick)
        };
        held.cause = match held.cause {
            Cause::Tentative if let Err(text) = self.check_again(&call) => {
                self.cx.clients.reply_error(held.request_id, text);
                return None;
            }
            Cause::Broadcast | Cause::Tentative => self.prepare(&call, groups).err()?,
            _ => self.run(&call, groups).err()?,
        };
        let Some(refusal) = held.refusal_if_overdue(&self.cx.env) else {
            return Some(held);
        };
        self.cx.clients.conclude(held.request_id, &refusal.into());
        None
    }
}

/// Returns the error for a request that the cluster's present state forbids to this client.
#[inline]
fn refusal_by_state(
    env: &Env,
    client: &Client,
    spec: &'static Spec,
    args: Args<'_>,
    mode: PortMode,
) -> Option<Vec<u8>> {
    if env.is_loading
        && let Some(text) = client.refusal_while_loading(env, spec)
    {
        Some(text.to_vec())
    } else if following::refuses(env, client, spec, args) {
        Some(following::READONLY.into())
    } else if mode != PortMode::Redis && env.ranges.ordered() != 0 {
        client.refusal_by_order(env, spec).map(String::into_bytes)
    } else {
        None
    }
}
