//! Dispatches a permitted request to the part of the front end that runs it.
//!
//! A one-Redis client's commands for shards join its pipeline. Those of a cluster client or a link go
//! straight to the groups, borrowed from the socket's bytes: their sender has chosen the node, and follows
//! redirects itself.

use kvorum_base::SlotSet;
use kvorum_base::name::name_of;
use kvorum_base::slot::slot_of;
use kvorum_kv::NodeCommand::{ClientPause, ClientUnpause};
use kvorum_kv::limits::VALUE_BYTES_MAX;
use kvorum_kv::spec::AllKeys;
use kvorum_kv::{
    CrossSlot, Keys, ListenCommand, NodeCommand, Operation, Poll, Run, SearchCommand, Spec,
    keys_of, slot_of_keys,
};
use kvorum_resp::{Args, SHARED_BYTES_MIN};

use super::Front;
use crate::admin::changes::{changes_indexes, flushes_indexes};
use crate::backend::local::{Admission, Groups};
use crate::bugs;
use crate::dispatch::table::{Owner, SubRequest};
use crate::event::PortMode;
use crate::fanout::gather::Goal;
use crate::limits::{MESSAGE_BYTES_MAX, REQUEST_BYTES_MAX};
use crate::merge::merge_of;
use crate::outcome::RequestRefusal;
use crate::pipeline::queue::Member;
use crate::pipeline::tentative::tries_all_keys;
use crate::pubsub::listeners::Kind;
use crate::request::{Call, Cause, Origin, Ran, ReplyTo};

const OF_NODES: &str =
    "ERR slots and views are an affair of the nodes: ask at a node's --listen port";
pub(super) const TOO_LONG: &str = "ERR a message and its channel have at most 33554432 bytes";
const _: () = assert!(MESSAGE_BYTES_MAX == 33_554_432, "the text says so");

impl Front {
    #[inline]
    pub(super) fn run_or_hold(&mut self, call: &Call<'_>, groups: &mut dyn Groups) {
        if let Err(cause) = self.run(call, groups) {
            self.cx.clients.hold_call(call, cause);
        }
    }

    /// Fails if a request must wait for `CLIENT PAUSE` to end, or for earlier requests of its connection.
    #[inline]
    fn check_turn(&self, call: &Call<'_>) -> Ran {
        let (request_id, spec) = (call.request_id, call.spec);
        let clients = &self.cx.clients;
        if clients.pause.holds(spec, self.cx.env.now_tick) && !clients.is_link(request_id.conn) {
            return Err(Cause::Pause);
        }
        if self.cx.is_level_unknown() && is_atomic_by_level(spec) {
            return Err(Cause::Group(0));
        }
        if self.pubsub.withholds_for(&self.cx, request_id.conn) {
            // While the client's SUBSCRIBE is unconfirmed, only its subscription commands may run. Otherwise
            // another client could see the effect of a later command, conclude that the subscription is
            // active, and publish a message that this client would miss.
            Kind::of(spec.name.as_bytes()).ok_or(Cause::Earlier)?;
        } else if !(spec.is_of_shards() || spec.is_message() || may_overtake(spec))
            && (call.mode == PortMode::Redis || clients[request_id.conn].is_routed)
        {
            clients.after_earlier(request_id)?;
        }
        Ok(())
    }

    /// Runs a request. If it must wait instead, returns the reason, and the request has had no effect.
    pub(super) fn run(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> Ran {
        let (request_id, spec, args) = (call.request_id, call.spec, call.args);
        self.check_turn(call)?;
        match spec.run {
            Run::Read(_) | Run::Long(_) | Run::Write { .. } => {
                return self.run_on_keys(call, groups);
            }
            Run::Pure(run) => self.cx.clients.reply(request_id, |out| run(args, out)),
            Run::Node(NodeCommand::ClusterGetkeysinslot | NodeCommand::Exec)
                if self.cx.clients[request_id.conn].lists_local_keys(call)
                    && !groups.show_keys() =>
            {
                return Err(Cause::Keys);
            }
            Run::Node(command) if command.is_of_transactions() => {
                return self.transact(call, command, groups);
            }
            Run::Node(NodeCommand::ClientTracking)
                if self.feeds.delays_tracking(&mut self.cx, call) =>
            {
                return Err(Cause::Feeds);
            }
            Run::Node(ClientPause | ClientUnpause) => return self.pause(call),
            Run::Node(NodeCommand::ConfigSet | NodeCommand::Function) => {
                return self.changes.begin(&mut self.cx, &self.acl, call);
            }
            Run::Node(NodeCommand::Acl(command)) if command.waits() => {
                return self.changes.run_acl(&mut self.cx, &self.acl, call, command);
            }
            Run::Node(NodeCommand::Auth | NodeCommand::Hello)
                if self.acl.is_too_early(&self.cx, call) =>
            {
                return Err(Cause::Users);
            }
            Run::Node(NodeCommand::Range | NodeCommand::Waitaof | NodeCommand::Search(_))
                if self.cx.clients.is_link(request_id.conn) =>
            {
                let text = format!("ERR a link does not carry {}", spec.name.to_uppercase());
                self.cx.clients.reply_error(request_id, text);
            }
            Run::Node(NodeCommand::Range) => return self.fanout.read_in_order(&mut self.cx, call),
            Run::Node(NodeCommand::Search(command)) => return self.search(call, command),
            Run::Node(NodeCommand::Listen(_)) => return self.listen(call, groups),
            Run::Node(NodeCommand::Link) if call.mode != PortMode::Redis => {
                return self.serve_link(call, groups);
            }
            Run::Node(NodeCommand::Await) if call.mode != PortMode::Redis => {
                self.serve_await(call, groups);
            }
            Run::Node(NodeCommand::Wait) if call.mode != PortMode::Redis => {
                return self.submit(call, groups);
            }
            Run::Node(NodeCommand::Wait | NodeCommand::Waitaof) => {
                return self.fanout.count_copies(&mut self.cx, call);
            }
            Run::Node(command) => self.run_local(call, command, groups),
            Run::Container => unreachable!("{} was found without a subcommand", spec.name),
        }
        Ok(())
    }

    #[inline]
    fn run_on_keys(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> Ran {
        if self.local_reads.maybe_answer(&mut self.cx, call, groups) {
            return Ok(());
        }
        if self.cx.env.catalog.has_search_rows() && flushes_indexes(&self.cx, call) {
            return self.changes.begin(&mut self.cx, &self.acl, call);
        }
        if call.spec.waits.is_some() && !self.cx.clients.is_link(call.request_id.conn) {
            match kvorum_kv::waits_ms(call.spec, call.args) {
                Ok(None) => {}
                Ok(Some(_)) if self.pipelines.tries_pop(&self.cx, call, self.is_last_input) => {}
                Ok(Some(ms)) => return self.blocking.wait_for_keys(&mut self.cx, call, ms),
                Err(_)
                    if call.mode != PortMode::Redis
                        && kvorum_kv::waits_across_slots(call.spec, call.args) =>
                {
                    let outcome = RequestRefusal::CROSS_SLOT.into();
                    self.cx.clients.conclude(call.request_id, &outcome);
                    return Ok(());
                }
                Err(refusal) => {
                    self.cx.clients.reply_error(call.request_id, refusal.text());
                    return Ok(());
                }
            }
        }
        if matches!(call.spec.keys, Keys::Transaction) && self.run_with_messages(call, groups)? {
            return Ok(());
        }
        match call.mode {
            PortMode::Redis => self.route(call, groups),
            PortMode::Primary if self.speculates_for_cluster_client(call, groups) => Ok(()),
            PortMode::Primary | PortMode::Replica => self.submit(call, groups),
            PortMode::Sentinel => unreachable!("a Sentinel port has let {} in", call.spec.name),
        }
    }

    /// Tries to run a cluster client's script outside the Raft log. It does not if the client is pipelining,
    /// since it is faster to put several scripts into one log entry.
    #[inline]
    fn speculates_for_cluster_client(&mut self, call: &Call<'_>, groups: &dyn Groups) -> bool {
        (call.spec.script.is_some() || call.spec.keys == Keys::Transaction)
            && call.spec.is_write()
            && self.is_last_input
            && !call.was_held
            && !self.cx.clients.is_link(call.request_id.conn)
            && (self.pipelines).maybe_speculate_for_cluster_client(&mut self.cx, call, groups)
    }

    fn route(&mut self, call: &Call<'_>, groups: &dyn Groups) -> Ran {
        let (request_id, spec, args) = (call.request_id, call.spec, call.args);
        // Listing a transaction's keys would parse it once more. Its shard refuses a malformed one.
        if spec.keys != Keys::Transaction && keys_of(spec, args).next().is_none() {
            if tries_all_keys(&self.cx, call, groups) {
                let args = self.fanout.with_chance(call);
                return (self.pipelines).join(&mut self.cx, &call.with(spec, &args), false, groups);
            }
            if spec.all_keys.is_some() {
                return self.fanout.sweep(&mut self.cx, call, SlotSet::all());
            }
            if let Err(text) = check_keyless(spec, args) {
                self.cx.clients.reply_error(request_id, text);
                return Ok(());
            }
        }
        let waiting = self.pipelines.all_bytes(&self.cx);
        // Routing copies each request, so refuse a large one if the requests in flight already take half the
        // free memory. With none in flight, the size limits that it has already passed are protection enough.
        let room = self.cx.clients.half_of_headroom();
        let bytes = args.payload_bytes();
        if waiting + bytes > REQUEST_BYTES_MAX || waiting > room && bytes >= SHARED_BYTES_MIN {
            self.cx
                .clients
                .conclude(request_id, &RequestRefusal::FULL.into());
            return Ok(());
        }
        self.pipelines.join(
            &mut self.cx,
            call,
            self.pubsub.has_deferred(request_id),
            groups,
        )
    }

    /// Sends the next commands of every pipeline queue that has nothing in flight.
    pub(super) fn send_pipelines(&mut self, groups: &dyn Groups) {
        while let Some(member) = self.pipelines.send_bursts(&mut self.cx, groups) {
            self.send_alone(member);
        }
        self.settle();
    }

    /// Sends one command unbatched. A multi-slot read is split by slot if possible. Any other multi-slot
    /// command normally goes to the shard of its first key, which locks and fetches the other keys.
    fn send_alone(&mut self, mut member: Member) {
        let call @ Call { spec, args, .. } = member.call();
        if spec.is_message() {
            self.pubsub.send_message(&mut self.cx, &call);
            return self.pipelines.maybe_pass_message(&self.cx, call.request_id);
        }
        if merge_of(spec).is_some() && slot_of_keys(keys_of(spec, args)).is_err() {
            if spec.is_read() {
                return (self.fanout).gather(&mut self.cx, &call, Goal::Moment { tries: 1 });
            }
            if let Err(refusal) = kvorum_kv::resolve(spec, args, &mut Vec::new()) {
                return self.cx.clients.reply_error(call.request_id, refusal.text());
            }
        }
        let slot = slot_of(member.first_key());
        let home = key_of_large_value(spec, args).map(|name| self.cx.env.ranges.slot_of(name));
        let args = std::mem::take(&mut member.args);
        let mut request = SubRequest::new(&member.call(), args, slot, Owner::Client);
        request.home = home;
        self.cx.send_request(request);
    }

    /// Submits the request of a cluster client or another front end to the Raft groups in this process.
    #[inline]
    pub(super) fn submit(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> Ran {
        let origin = self.cx.clients[call.request_id.conn].origin;
        let to = ReplyTo::new(call.request_id, origin);
        // A pop first runs as a read. If it finds an element it is logged as a write, so keep its request id.
        if let Some(id) = call.receipt
            && Poll::at_primary(call.spec, call.args).is_some()
            && !self.cx.env.config.planted.has(bugs::POLL_LOSES_ID)
        {
            self.cx.clients[to.conn].tries.insert(to.seq, id);
        }
        match self
            .cx
            .dispatcher
            .admit(&mut self.cx.clients, to, call, groups)
        {
            Admission::Taken => {}
            Admission::Answered(reply) => self
                .cx
                .clients
                .reply(call.request_id, |replies| replies.encoded(reply)),
            // A node that leads no shard redirects DBSIZE, since its client has an old map, or none. But
            // `redis-cli --cluster` has just read the map here, and asks even primaries without slots.
            Admission::Refused(refusal)
                if call.spec.all_keys == Some(AllKeys::Count)
                    && self.cx.clients[to.conn].after_map == Some(to.seq)
                    && refusal.text().starts_with(b"MOVED ") =>
            {
                (self.cx.clients).reply(call.request_id, |replies| replies.integer(0));
            }
            Admission::Refused(refusal) => self.refuse(to, refusal),
            Admission::Later(_, tick) if origin == Origin::Client => {
                return Err(Cause::Group(tick));
            }
            // The request came from another front end. Refuse it, since waiting would stall all the clients
            // that share that connection. Refusing cannot reorder requests: the sender keeps each client's in
            // order.
            Admission::Later(text, _) => self.refuse(to, RequestRefusal::unavailable(text)),
            Admission::Alone => {
                self.cx.clients.go_alone(call)?;
                let submitted = self.submit(call, groups);
                return submitted.inspect_err(|_| {
                    let client = &mut self.cx.clients[to.conn];
                    client
                        .awaits
                        .take_if(|_| client.database_after_exec.is_none());
                });
            }
            Admission::Spread(slots) => return self.fanout.sweep(&mut self.cx, call, *slots),
        }
        Ok(())
    }

    /// Publishes a message once the earlier commands of its connection are done.
    fn publish_in_order(&mut self, call: &Call<'_>, groups: &dyn Groups) -> Ran {
        if self.pipelines.has_main_queue(call.request_id.conn) {
            self.pubsub.admit_message(&self.cx, call)?;
            return self.pipelines.join(&mut self.cx, call, false, groups);
        }
        self.cx.clients.keep_message_behind(call.request_id)?;
        self.pubsub.admit_message(&self.cx, call)?;
        self.pubsub.send_message(&mut self.cx, call);
        Ok(())
    }

    fn listen(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> Ran {
        let Call {
            request_id, args, ..
        } = *call;
        let cx = &mut self.cx;
        if let Some(refusal) =
            refusal_of_channels(call, cx.clients.is_link(request_id.conn), groups)
        {
            cx.clients.reply_error(request_id, refusal.text());
        } else if let Some((kind, begins)) = Kind::of(args.get(0)) {
            self.pubsub.change_listening(cx, call, kind, begins)?;
        } else if let (Run::Node(command), false) = (call.spec.run, call.spec.is_message()) {
            self.run_local(call, command, groups);
        } else if args.payload_bytes() > MESSAGE_BYTES_MAX {
            cx.clients.reply_error(request_id, TOO_LONG);
        } else if self.pubsub.would_overtake_subscription(args) {
            return Err(Cause::SubscriptionLink);
        } else if cx.env.config.planted.has(bugs::MESSAGE_OVERTAKES) {
            self.pubsub.send_message(cx, call);
        } else if !self.pubsub.refuses_forwarded(cx, request_id) {
            self.publish_in_order(call, groups).inspect_err(|_| {
                // A router's message keeps its id while it waits.
                let id = call.receipt.map(|id| (request_id.seq, id));
                self.cx.clients[request_id.conn].tries.extend(id);
            })?;
        }
        Ok(())
    }

    fn search(&mut self, call: &Call<'_>, command: SearchCommand) -> Ran {
        if changes_indexes(command, call.args) {
            return self.changes.begin(&mut self.cx, &self.acl, call);
        }
        self.cx.clients.go_alone(call)?;
        self.searches.begin(&mut self.cx, call, command);
        Ok(())
    }
}

/// Returns the key with the largest value in a transaction or MSET. The request should run at that key's
/// shard, so that the value need not be sent between shards. Returns `None` if the value is small or is the
/// first key's.
fn key_of_large_value<'a>(spec: &'static Spec, args: Args<'a>) -> Option<&'a [u8]> {
    if spec.keys != Keys::Transaction && merge_of(spec).is_none() {
        return None;
    }
    let large = args.iter().filter(|arg| arg.len() > VALUE_BYTES_MAX);
    let value = large.max_by_key(|arg| arg.len())?;
    let keys = keys_of(spec, args).skip(1);
    keys.filter(|name| name.as_ptr() < value.as_ptr()).last()
}

/// Returns true if a command need not wait for its connection's earlier ones, since it shares no state with
/// them. EXEC qualifies since it only builds a request from the queued commands. That request does wait.
fn may_overtake(spec: &Spec) -> bool {
    use NodeCommand::{
        ClientCaching, ClientReply, Discard, Exec, Multi, Ping, Script, Select, Unwatch,
    };
    matches!(
        spec.run,
        Run::Pure(_)
            | Run::Node(
                ClientCaching
                    | ClientReply
                    | Discard
                    | Exec
                    | Multi
                    | Ping
                    | Script(_)
                    | Select
                    | Unwatch
            )
    )
}

/// Returns true for the commands that are atomic over shards only from some feature level on.
fn is_atomic_by_level(spec: &Spec) -> bool {
    use NodeCommand::{Function, Range, Search};
    spec.all_keys.is_some() || matches!(spec.run, Run::Node(Function | Range | Search(_)))
}

/// Validates a non-cluster client's keyless request, and refuses commands that only nodes may send.
fn check_keyless(spec: &'static Spec, args: Args<'_>) -> Result<(), Vec<u8>> {
    Operation::parse(spec, args)?;
    let names_slots = kvorum_kv::swept_slots(spec, args).is_some()
        || kvorum_kv::is_cluster_flush(spec)
        || kvorum_kv::is_of_manager(spec)
        || kvorum_kv::named_view(spec, args).is_some();
    if names_slots {
        Err(OF_NODES.into())
    } else {
        Ok(())
    }
}

/// Returns the redirect or CROSSSLOT error for a cluster client's shard channels, which hash to slots.
fn refusal_of_channels(
    call: &Call<'_>,
    is_link: bool,
    groups: &mut dyn Groups,
) -> Option<RequestRefusal> {
    let leaves = NodeCommand::Listen(ListenCommand::Sunsubscribe);
    if call.mode == PortMode::Redis || is_link || call.spec.is(leaves) {
        return None;
    }
    let channels = keys_of(call.spec, call.args);
    let names: Vec<_> = channels.map(|channel| name_of(0, channel)).collect();
    match slot_of_keys(names.iter().map(|name| &name[..])) {
        Err(CrossSlot) => Some(RequestRefusal::CROSS_SLOT),
        Ok(slot) => groups.redirection(call.mode, slot?),
    }
}
