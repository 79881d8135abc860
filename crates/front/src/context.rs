//! The state that all parts of the front end share, to send sub-requests to shards and answer clients.

use std::sync::Arc;

use kvorum_base::Slot;
use kvorum_kv::burst::epoch;
use kvorum_kv::command::table;
use kvorum_kv::{Keys, Spec, keys_of, names_all_keys};
use kvorum_resp::{Args, ArgsBuf};

use crate::bugs;
use crate::connection::Clients;
use crate::dispatch::Dispatcher;
use crate::dispatch::table::{Class, Owner, Replica, SubRequest};
use crate::division::Division;
use crate::env::Env;
use crate::event::PortMode;
use crate::mail::{LOOP, Letter, Outboxes, large_bytes};
use crate::outcome::Outcome;
use crate::request::{Call, Cause, RequestId};

#[derive(Default, Debug)]
pub(crate) struct Context {
    pub(crate) env: Env,
    pub(crate) clients: Clients,
    pub(crate) dispatcher: Dispatcher,
    pub(crate) division: Division,
    pub(crate) outboxes: Outboxes,
}

impl Context {
    /// Returns true while this process has started too recently to know the cluster's feature level.
    #[inline]
    pub(crate) fn is_level_unknown(&self) -> bool {
        self.env.is_level_guessed || !self.dispatcher.remote.was_reached && self.env.is_router()
    }

    pub(crate) fn send(&mut self, call: &Call<'_>, slot: Slot, owner: Owner) {
        self.send_args(call, call.args.into(), slot, owner);
    }

    /// Sends a request to the owner of `slot`, with `args` in place of its own arguments.
    pub(crate) fn send_args(&mut self, call: &Call<'_>, args: ArgsBuf, slot: Slot, owner: Owner) {
        self.send_request(SubRequest::new(call, args, slot, owner));
    }

    /// Sends a command that the front end has generated on behalf of a client's request.
    pub(crate) fn send_generated(
        &mut self,
        call: &Call<'_>,
        args: &ArgsBuf,
        slot: Slot,
        owner: Owner,
    ) {
        self.send(&call.with(spec_of(args), args), slot, owner);
    }

    /// Queues a request to be run again from the start, with a new deadline.
    pub(crate) fn run_again(&mut self, call: &Call<'_>) {
        let call = call.until(self.env.deadline_tick());
        self.clients.hold_call(&call, Cause::Group(0));
        self.clients.retries_held = true;
    }

    /// Sends a change of users, settings or indexes to the shard manager (the Raft group for metadata).
    pub(crate) fn send_to_manager(
        &mut self,
        request_id: RequestId,
        args: &ArgsBuf,
        deadline_tick: u64,
    ) {
        let call = own_call(request_id, args, deadline_tick);
        self.send(&call, Slot::default(), Owner::Manager(None));
    }

    /// Queues a request for routing to its shard. A read goes to the local replica if possible. If its client
    /// has sent READONLY, any follower may serve it.
    pub(crate) fn send_request(&mut self, mut request: SubRequest) {
        let SubRequest {
            request_id, owner, ..
        } = request;

        if let Some(client) = self.clients.get_mut(request_id.conn) {
            client.request_bytes += request.args.memory_bytes();
            if matches!(owner, Owner::Speculation(..)) {
                return self.dispatch(request);
            }
            // The front end parses the replies to these kinds of sub-requests itself, so they stay in RESP2.
            if !matches!(
                owner,
                Owner::Sweep
                    | Owner::Search(_)
                    | Owner::InOrder
                    | Owner::Broadcast(_)
                    | Owner::Install
            ) {
                request.version = client.connection.version(request_id.seq);
            }
            request.is_tracked = client.tracker.is_some()
                && matches!(owner, Owner::Client | Owner::Flush | Owner::Wait(_));
            let is_passed_on = matches!(owner, Owner::Client | Owner::Part(_) | Owner::Reads(..));
            request.replica = match request.class {
                Class::Read if is_passed_on && client.is_readonly => Replica::Follower,
                Class::Read
                    if (is_passed_on || owner == Owner::Watch)
                        && request.mode == PortMode::Redis
                        && request.spec.is_read()
                        && request.spec.keys != Keys::None =>
                {
                    Replica::Local
                }
                _ => Replica::Primary,
            };
        }
        self.dispatch(request);
    }

    fn dispatch(&mut self, request: SubRequest) {
        match self.env.is_thread() {
            true => self.outboxes.post(LOOP, Letter::Request(Box::new(request))),
            false => self.dispatcher.push(request, self.env.now_tick),
        }
    }

    /// Returns a finished sub-request to the front thread that has made it.
    pub(crate) fn answer_thread(&mut self, request: SubRequest, outcome: &Outcome<'_>) {
        if let Outcome::Done(reply) = outcome {
            self.clients.memory.mailed_bytes += large_bytes(reply);
        }
        (self.outboxes).answer(request, outcome, &self.clients.memory.passing);
    }

    /// Returns a finished sub-request's bytes to its client's quota. Call it before replying to the client.
    #[inline]
    pub(crate) fn release(&mut self, request: &SubRequest) {
        if let Some(client) = self.clients.touch(request.request_id.conn) {
            client.request_bytes -= request.args.memory_bytes();
        }
        if let Owner::Message(number) = request.owner {
            self.dispatcher.open_messages.remove(&number);
        }
        if self.clients.stamps.is_on() && !request.is_read_here {
            self.stamp(request);
        }
    }

    /// Notes the time in each slot of a finished request, since its client may now have seen new data there.
    /// A later read from a local replica then needs a newer ReadIndex round, so it cannot show an older
    /// state.
    fn stamp(&mut self, request: &SubRequest) {
        let (spec, args) = (request.spec, request.args.as_args());
        match request.owner {
            Owner::Message(_) | Owner::Feed | Owner::Copies => {}
            Owner::Manager(_) | Owner::Broadcast(_) => {}
            // Its members are stamped before they are answered.
            Owner::Batch(_) => {}
            _ if request.is_for_round() => {}
            _ if epoch::is_epoch(spec) => {
                for member in epoch::members(args) {
                    self.stamp_keys(member.spec, member.args());
                }
            }
            Owner::Sweep | Owner::InOrder => self.clients.stamps.stamp_all(),
            _ => self.stamp_keys(spec, args),
        }
    }

    pub(crate) fn stamp_keys(&mut self, spec: &'static Spec, args: Args<'_>) {
        let planted = self.env.config.planted;
        if planted.has(bugs::WRITE_UNSTAMPED) && spec.is_write()
            || planted.has(bugs::REMOTE_READ_UNSTAMPED) && !spec.is_write()
        {
            return;
        }
        let mut names = keys_of(spec, args).peekable();
        let lists_all_keys = names.peek().is_some() && names_all_keys(spec, args);
        match lists_all_keys || planted.has(bugs::UNDECLARED_UNSTAMPED) {
            true => self.clients.stamps.stamp(names),
            false => self.clients.stamps.stamp_all(),
        }
    }

    /// Makes reads from local replicas wait for a new ReadIndex round, since a key may have moved to a
    /// replica that lags.
    pub(crate) fn void_rounds(&mut self) {
        if !(self.env.config.planted).has(bugs::ROUND_OUTLIVES_CHANGE) {
            self.clients.stamps.stamp_all();
        }
    }

    /// At a router: updates the table of key ranges from a node's report.
    pub(crate) fn receive_ranges(&mut self, report: &[u8]) {
        let before = self.env.ranges.changes;
        Arc::make_mut(&mut self.env.ranges).learn(report);
        if self.env.ranges.changes != before {
            self.dispatcher.follow_ranges();
        }
    }
}

/// Builds a request that the front end makes itself. It is routed to whichever shard has its keys.
pub(crate) fn own_call(request_id: RequestId, argv: &ArgsBuf, deadline_tick: u64) -> Call<'_> {
    let args = argv.as_args();
    let spec = kvorum_kv::find(args).expect("a command of the table");
    Call::new(request_id, PortMode::Redis, spec, args, deadline_tick)
}

/// Builds the call of a sub-request that belongs to no single client, and gets its arguments separately.
pub(crate) fn own_call_of(spec: &'static Spec, deadline_tick: u64) -> Call<'static> {
    let (request_id, args) = (RequestId::by_nobody(0), Args::default());
    Call::new(request_id, PortMode::Redis, spec, args, deadline_tick)
}

/// Looks up the spec of a command that the front end has generated or already validated.
pub(crate) fn spec_of(args: &ArgsBuf) -> &'static Spec {
    table::of_request(args.as_args()).expect("a command of the table")
}
