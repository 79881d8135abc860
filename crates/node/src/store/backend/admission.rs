//! Admission: which group owns a request's slot, and whether the request can proceed on this node.
//!
//! The ownership check only saves work: a group checks again when it applies. A request that is refused here
//! was never proposed, so errors on which clients retry are safe.

use kvorum_base::name::database_of;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{GroupId, NodeId, Slot};
use kvorum_front::{
    Admission, Origin, PendingRequests, PortMode, Question, Reason, ReplyTo, Request,
    RequestRefusal,
};
use kvorum_kv::burst::epoch;
use kvorum_kv::ranges::NOT_IN_RANGES;
use kvorum_kv::{Blocked, Keys, Operation, Poll, burst, keys_of, queries_usage, standby};

use super::large::{CommandLimits, check_memory_for_keys};
use super::questions::{log_question, refusal_of_id};
use super::reach::{
    JUST_STARTING, Way, may_count_subscribers, must_go_alone, refusal_by_order, refuse_for_level,
    way_of,
};
use crate::bugs;
use crate::clients::{number_at, redirect};
use crate::format::loans::{LoanStep, put_step};
use crate::limits::BLOCKED_TRY_TICKS;
use crate::replica::Replica;
use crate::replica::leader::loans::bursts::timeout_ticks;
use crate::replica::leader::loans::epochs::Burst;
use crate::replica::requests::Requests;
use crate::replica::requests::batch::BatchNumber;
use crate::store::Store;
use crate::store::replicas::Elsewhere;

pub(super) const NO_PRIMARY_YET: Admission = Admission::Later(
    "TRYAGAIN no primary of this shard is known here; nothing was done",
    0,
);

#[derive(Clone, Copy)]
struct Route {
    /// The position of the group among this node's replicas.
    at: usize,
    slot: Slot,
    way: Way,
    /// True if an earlier write of the request's connection is still pending in the same group.
    is_behind_write: bool,
}

/// Returns the number of the write batch that holds a connection's last write to `group`; 0 for none.
pub(super) fn last_write(order: Option<&PendingRequests>, group: GroupId) -> BatchNumber {
    let found = order.and_then(|order| order.writes.iter().find(|(to, _)| *to == group));
    found.map_or(0, |(_, batch)| *batch)
}

/// Returns whether a write such as `RPOP` would find nothing now, so that it can be served like a read,
/// without a log entry. False for a retried write, whose first attempt may have popped an element.
#[inline]
fn finds_nothing(group: &Replica, request: &Request<'_>, way: Way) -> bool {
    let Operation { spec, args, .. } = *request.operation;
    if request.waits {
        let keys = group.keys().filter(|_| way != Way::Gathering);
        return keys.is_some_and(|keys| Blocked { spec, args }.finds_nothing(keys));
    }
    Poll::at_primary(spec, args).is_some_and(|poll| {
        request.operation.session.is_none()
            && request.home.is_none()
            && !request.was_held
            && group.requests.reads.has_room()
            && group.keys().is_some_and(|keys| poll.finds_nothing(keys))
    })
}

/// Turns a request away if its replica is not open yet or is closed to clients, or if its id is outdated.
#[inline]
fn refusal_by_state(group: &Replica, request: &Request<'_>) -> Option<Admission> {
    if !group.is_open() {
        return Some(JUST_STARTING);
    }
    if let Some(refusal) = request.receipt.and_then(|id| refusal_of_id(group, id)) {
        return Some(Admission::Refused(refusal));
    }
    let is_closed = group.summary()?.is_closed()
        && standby::is_refused(request.operation.spec, request.operation.names().next());
    is_closed.then(|| Admission::error(standby::CLOSED))
}

impl Store {
    #[inline]
    pub(super) fn admit(
        &mut self,
        request: &Request<'_>,
        order: Option<&mut PendingRequests>,
    ) -> Admission {
        if let Some(reason) = (self.lost.as_deref()).or(self.shared.peers.witness.suspension()) {
            return Admission::Refused(RequestRefusal::new(
                Reason::Unavailable,
                format!("CLUSTERDOWN this node is out of service: {reason}"),
            ));
        }
        if !self.serving() {
            return NO_PRIMARY_YET;
        }
        // A batch of pipelined commands names the shard that runs it, so its keys need not be decoded.
        if request.operation.is_burst() {
            let of_home = || self.slot_of_key(burst::home_of(request.operation.args));
            let slot = request.home.unwrap_or_else(of_home);
            return self.admit_to_slot(request, order, slot, true);
        }
        if let Some(header) = request.operation.batch() {
            return self.admit_to_slot(request, order, header.slot, true);
        }
        if epoch::is_epoch(request.operation.spec) {
            let slot = epoch::home_of(request.operation.args);
            return self.admit_to_slot(request, order, slot, true);
        }
        let mut slots = request.operation.names().map(|name| self.slot_of_key(name));
        let first = slots.next();
        let has_many_slots = slots.any(|slot| Some(slot) != first);
        let (slot, has_many_slots) = match (request.home, first) {
            (Some(home), _) => (home, true),
            (None, None) => return self.admit_keyless(request, order),
            _ if !request.is_routed
                && let Some(refusal) = refusal_by_order(request, &self.env) =>
            {
                return refusal;
            }
            _ if has_many_slots && !request.is_routed => {
                return Admission::Refused(RequestRefusal::CROSS_SLOT);
            }
            (None, Some(slot)) => (slot, has_many_slots),
        };
        self.admit_to_slot(request, order, slot, has_many_slots)
    }

    /// Accepts the internal queries `KVORUM.LINK RECEIPT` (did a write run?), `COPIES` (for `WAIT`) and
    /// `FEED` (for client tracking). The last two go through ReadIndex, so that no deposed primary answers.
    pub(super) fn admit_question(&mut self, request: &Request<'_>) -> Admission {
        let args = request.operation.args;
        match args.len() {
            _ if !self.serving() => NO_PRIMARY_YET,
            3 if let Some(question) = Question::decode(args.get(2)) => log_question(
                &mut self.groups,
                request.to,
                &question,
                &self.env,
                &self.shared.log,
            ),
            3 | 5
                if let Some(slot) = number_at(args, 2).filter(|slot| *slot < SLOT_COUNT.into()) =>
            {
                self.admit_to_slot(request, None, Slot(slot as u16), false)
            }
            _ => Admission::error("ERR this is no valid question"),
        }
    }

    /// Admits a ReadIndex request for a script that ran without a log entry, to confirm it read current data.
    pub(super) fn admit_round(&mut self, request: &Request<'_>) -> Admission {
        let (slot, env) = (request.home.unwrap_or_default(), &self.env);
        let at = self.groups.position_of(slot).filter(|_| self.serving());
        let Some(at) = at.filter(|at| self.groups[*at].as_readable(env).is_some()) else {
            return NO_PRIMARY_YET;
        };
        let Operation { spec, args, .. } = *request.operation;
        let since_tick = (request.deadline_tick).saturating_sub(env.config.deadline_ticks);
        let to = ReplyTo { slot, ..request.to };
        (self.groups[at].requests.reads).push(to, spec, args, since_tick, env.now_tick);
        Admission::Taken
    }

    pub(super) fn admit_to_slot(
        &mut self,
        request: &Request<'_>,
        order: Option<&mut PendingRequests>,
        slot: Slot,
        has_many_slots: bool,
    ) -> Admission {
        if let Some(at) = self.groups.position_of(slot) {
            return self.admit_to_group(request, order, at, slot, has_many_slots);
        }
        match self.groups.elsewhere(slot, &self.env, &self.shared.peers) {
            Elsewhere::At(node) => Admission::Refused(self.redirect(slot, node)),
            Elsewhere::Unknown => NO_PRIMARY_YET,
            Elsewhere::Nowhere => Admission::Refused(RequestRefusal::unavailable(
                "CLUSTERDOWN Hash slot not served",
            )),
        }
    }

    pub(super) fn admit_to_group(
        &mut self,
        request: &Request<'_>,
        order: Option<&mut PendingRequests>,
        at: usize,
        slot: Slot,
        has_many_slots: bool,
    ) -> Admission {
        let (group, env, peers) = (&self.groups[at], &self.env, &self.shared.peers);
        let (own, is_write) = (env.config.node, request.operation.is_write());
        let is_behind_write = !request.is_alone
            && last_write(order.as_deref(), group.id) > group.requests.batches.resolved();
        let way = way_of(group, request, has_many_slots, env, peers);
        let is_logged = is_write || matches!(way, Ok(Way::Gathering));
        let is_wrong_port = is_logged && request.mode == PortMode::Replica;
        // Only the primary can order a read after its connection's pending write, or queue a blocked client.
        let may_follow =
            request.reads_at_replicas && !is_logged && !request.waits && !is_behind_write;
        if is_wrong_port || !(group.leading() || may_follow && group.follows(own)) {
            return match (group.raft.primary()).filter(|node| *node != own || is_wrong_port) {
                Some(primary) => Admission::Refused(self.redirect(slot, primary)),
                None => NO_PRIMARY_YET,
            };
        }
        if let Some(admission) = refusal_by_state(group, request) {
            return admission;
        }
        let way = match way {
            Ok(way) => way,
            Err(Admission::Refused(refusal)) if request.is_routed => {
                let to = ReplyTo { slot, ..request.to };
                return refuse_for_level(&mut self.groups[at], to, &refusal, &self.env);
            }
            Err(admission) => return admission,
        };
        if is_write && self.defers_writes(group, slot) {
            return NO_PRIMARY_YET;
        }
        if let Some(admission) = self.turn_away(group, request, way) {
            return admission;
        }
        if group.summary().is_some_and(|state| state.ordered() != 0)
            && let Some(admission) = self.count_in_range(request, at)
        {
            return admission;
        }
        match way {
            Way::Epoch => return self.take_for_epoch(request, at, slot),
            Way::Batch(header) => return self.take_batch(request, header, at),
            Way::Plain | Way::Finding | Way::Gathering => {}
        }
        let (group, forecast) = (&self.groups[at], &mut self.shared.forecast);
        let has_reads = (order.as_ref()).is_some_and(|order| order.reads.contains(&group.id));
        if (is_write || is_behind_write || queries_usage(request.operation.spec))
            && must_go_alone(group, request, has_reads)
            || may_count_subscribers(group, request, forecast)
        {
            return Admission::Alone;
        }
        let route = Route {
            at,
            slot,
            way,
            is_behind_write,
        };
        self.take(request, order, route)
    }

    /// Returns true if the group's primary or the slot is about to leave this node.
    #[inline]
    fn defers_writes(&self, group: &Replica, slot: Slot) -> bool {
        group.raft.transferring()
            || self.stopping.is_some()
            || group.moves.holds_back(slot, self.env.now_tick)
    }

    /// Counts a request in the load of its first key's range. Delays it if the range has left this shard.
    fn count_in_range(&mut self, request: &Request<'_>, at: usize) -> Option<Admission> {
        let (group, peers) = (&mut self.groups[at], &mut self.shared.peers);
        let (state, name) = (group.summary()?, request.operation.names().next()?);
        if request.home.is_some() || !state.is_ordered(database_of(name)) {
            return None;
        }
        // The key's range has left this shard. Retry once this node has learned of its new shard.
        if !state.serves(name) {
            return Some(Admission::Later(NOT_IN_RANGES, 0));
        }
        (group.ranges).count_request(name, &group.raft, &group.executor, &self.env, peers);
        None
    }

    /// Counts each command of a pipelined batch in the request counters, and in the load of its key range.
    fn count_members(&mut self, at: usize, burst: &Operation<'_>) {
        let (group, shared) = (&mut self.groups[at], &mut self.shared);
        if !burst::runs_members(burst.spec, burst.args) {
            return;
        }
        for spec in burst::specs(burst.args) {
            shared.out.counters.count_request(spec.is_write());
        }
        let has_ranges = group.summary().is_some_and(|state| state.ordered() != 0);
        for member in burst::members(burst.args).take(if has_ranges { usize::MAX } else { 0 }) {
            if let Some(name) = keys_of(member.spec, member.args()).next()
                && self.env.ranges.is_ordered(name)
            {
                let peers = &mut shared.peers;
                (group.ranges).count_request(name, &group.raft, &group.executor, &self.env, peers);
            }
        }
    }

    /// Queues a batch of pipelined writes, to be combined with other clients' into one cross-shard batch.
    fn take_for_epoch(&mut self, request: &Request<'_>, at: usize, slot: Slot) -> Admission {
        for slots in epoch::meetings(request.operation.args) {
            self.shared.co_access.count_slots(slots, None);
        }
        let until_tick = self.env.now_tick + timeout_ticks(&self.env.config);
        self.groups[at].loans.join_epoch(Burst {
            to: ReplyTo { slot, ..request.to },
            id: request.receipt,
            args: request.operation.args.into(),
            deadline_tick: request.deadline_tick.min(until_tick),
        });
        Admission::Taken
    }

    /// Queues an admitted request at its group: as a read, in the open batch, or to wait for borrowed keys.
    #[inline]
    fn take(
        &mut self,
        request: &Request<'_>,
        order: Option<&mut PendingRequests>,
        route: Route,
    ) -> Admission {
        let Route { at, slot, way, .. } = route;
        let is_write = request.operation.is_write();
        let Operation { spec, args, .. } = *request.operation;
        // A cluster client's request on all keys is split by shard. It was counted before the split, so its
        // parts are not counted here.
        if request.operation.is_burst() {
            self.count_members(at, request.operation);
        } else if request.is_routed
            || request.to.origin == Origin::Client
            || spec.keys != Keys::None
        {
            self.shared.out.counters.count_request(is_write);
        }
        let group = &self.groups[at];
        let only_reads = is_write && finds_nothing(group, request, way);
        let to = ReplyTo { slot, ..request.to };
        if way == Way::Gathering && !only_reads {
            let mut command = Vec::with_capacity(2 * args.len() + args.payload_bytes());
            let limits = CommandLimits {
                bytes_max: self.command_bytes_max,
                raft: &group.raft,
                env: &self.env,
                peers: &self.shared.peers,
            };
            let fits = check_memory_for_keys(request.operation, &self.shared.headrooms, &self.env);
            if let Err(refusal) = fits.and_then(|()| limits.encode(request.operation, &mut command))
            {
                return Admission::Refused(refusal);
            }
            let timeout = match request.operation.is_burst() {
                true if burst::members(args).all(|member| member.spec.waits.is_some()) => {
                    Some(BLOCKED_TRY_TICKS.min(timeout_ticks(&self.env.config)))
                }
                true => Some(timeout_ticks(&self.env.config)),
                false => request.waits.then_some(BLOCKED_TRY_TICKS),
            };
            let until_tick = timeout.map_or(u64::MAX, |ticks| self.env.now_tick + ticks);
            let deadline_tick = request.deadline_tick.min(until_tick);
            let group = &mut self.groups[at];
            let request = Request {
                deadline_tick,
                ..*request
            };
            group.loans.begin(to, command, &request, &group.raft);
            return Admission::Taken;
        }
        // A read behind a pending write of its connection goes through the log, to keep their order.
        let mut follows_write = route.is_behind_write;
        follows_write &= !self.env.config.planted.has(bugs::READ_OVERTAKES_WRITE);
        if is_write && !only_reads || follows_write {
            return self.log(request, way, to, order, at);
        }
        if let Some(order) = order.filter(|order| !order.reads.contains(&group.id)) {
            order.reads.push(group.id);
        }
        let since_tick = request
            .deadline_tick
            .saturating_sub(self.env.config.deadline_ticks);
        (self.groups[at].requests.reads).push(to, spec, args, since_tick, self.env.now_tick);
        Admission::Taken
    }

    /// Adds a command to a group's next log entry. Its connection's earlier unanswered reads must not see its
    /// effect, so they are put into the log ahead of it.
    fn log(
        &mut self,
        request: &Request<'_>,
        way: Way,
        to: ReplyTo,
        mut order: Option<&mut PendingRequests>,
        at: usize,
    ) -> Admission {
        let Replica {
            requests, id, raft, ..
        } = &mut self.groups[at];
        let Requests {
            reads,
            batches,
            last_install,
            ..
        } = requests;
        let has_reads = order
            .as_mut()
            .is_some_and(|order| order.reads.extract_if(.., |group| group == id).count() > 0);
        let limits = CommandLimits {
            bytes_max: self.command_bytes_max,
            raft,
            env: &self.env,
            peers: &self.shared.peers,
        };
        let mut add = |operation: &Operation<'_>, to: ReplyTo| {
            let builder = batches.open(limits.env.now_tick);
            builder.push_command(|out| {
                request.receipt.iter().for_each(|id| id.put(out));
                if way == Way::Finding {
                    put_step(out, &LoanStep::Run(None, Vec::new(), b""));
                }
                limits.encode(operation, out)
            })?;
            let is_read = !operation.is_write();
            let batch = batches.added(ReplyTo { is_read, ..to });
            if kvorum_kv::is_repeatable(operation.spec) {
                *last_install = batch;
            }
            if let Some(order) = &mut order
                && order.writes.last() != Some(&(*id, batch))
            {
                order.writes.retain(|(group, _)| group != id);
                order.writes.push((*id, batch));
            }
            Ok::<(), RequestRefusal>(())
        };
        if has_reads {
            reads.take_of(to.conn, |read, spec, args| {
                if let Err(refusal) = add(&Operation::plain(spec, args), read) {
                    self.shared.out.refuse(read, refusal);
                }
            });
        }
        add(request.operation, to).map_or_else(Admission::Refused, |()| Admission::Taken)
    }

    pub(super) fn redirect(&mut self, slot: Slot, primary: NodeId) -> RequestRefusal {
        self.shared.out.counters.redirects += 1;
        redirect(&self.env.config, slot, Some(primary))
    }
}
