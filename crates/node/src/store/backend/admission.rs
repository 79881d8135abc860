//! Admission: which group owns a request's slot, and whether the request can proceed on this node.
//!
//! The ownership check only saves work: a group checks again when it applies. A request that is refused here
//! was never proposed, so errors on which clients retry are safe.

use kvorum_base::name::database_of;
use kvorum_base::{GroupId, MoveId, NodeId, Slot};
use kvorum_front::{Admission, Order, Origin, PortMode, Reason, Rejection, ReplyTo, Request};
use kvorum_kv::ranges::NOT_IN_RANGES;
use kvorum_kv::{Blocked, Keys, Operation, asks_for_usage, burst, standby};
use kvorum_shard::moves::Whereabouts;

use super::questions::refusal_of_id;
use super::reach::{Way, must_go_alone};
use crate::bugs;
use crate::clients::{encode, redirect};
use crate::format::loans::{LoanStep, put_step};
use crate::limits::BLOCKED_TRY_TICKS;
use crate::replica::Replica;
use crate::replica::leader::loans::bursts::patience_ticks;
use crate::replica::requests::Requests;
use crate::replica::requests::batch::BatchNumber;
use crate::store::Store;

pub(super) const NO_PRIMARY_YET: Admission = Admission::Later(
    "TRYAGAIN no primary of this shard is known here; nothing was done",
    0,
);

/// The location of a slot that no local group serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Elsewhere {
    /// The node to redirect to.
    At(NodeId),
    /// The slot is moving, or its primary is not known yet.
    Unknown,
    /// No shard owns the slot.
    Nowhere,
}

/// The last batch of a group that a connection wrote to; 0 for none.
pub(super) fn last_write(order: Option<&Order>, group: GroupId) -> BatchNumber {
    let found = order.and_then(|order| order.writes.iter().find(|(to, _)| *to == group));
    found.map_or(0, |(_, batch)| *batch)
}

impl Store {
    #[inline]
    pub(super) fn admit(&mut self, request: &Request<'_>, order: Option<&mut Order>) -> Admission {
        if let Some(reason) = &self.lost {
            return Admission::Refused(Rejection::new(
                Reason::Unavailable,
                format!("CLUSTERDOWN this node is out of service: {reason}"),
            ));
        }
        if !self.serving() {
            return NO_PRIMARY_YET;
        }
        let mut slots = request.operation.names().map(|name| self.slot_of_key(name));
        let first = slots.next();
        let has_many_slots = slots.any(|slot| Some(slot) != first);
        let (slot, has_many_slots) = match (request.home, first) {
            (Some(home), _) => (home, true),
            (None, None) => return self.admit_keyless(request, order),
            _ if !request.is_routed
                && let Some(refusal) = self.refusal_by_order(request) =>
            {
                return refusal;
            }
            _ if has_many_slots && !request.is_routed => {
                return Admission::Refused(Rejection::CROSS_SLOT);
            }
            (None, Some(slot)) => (slot, has_many_slots),
        };
        self.admit_to_slot(request, order, (slot, has_many_slots))
    }

    pub(super) fn admit_to_slot(
        &mut self,
        request: &Request<'_>,
        order: Option<&mut Order>,
        (slot, has_many_slots): (Slot, bool),
    ) -> Admission {
        if let Some(at) = self.slot_table.group_of(slot) {
            return self.admit_to_group(request, order, at, (slot, has_many_slots));
        }
        match self.elsewhere(slot) {
            Elsewhere::At(node) => Admission::Refused(self.redirect(slot, node)),
            Elsewhere::Unknown => NO_PRIMARY_YET,
            Elsewhere::Nowhere => {
                Admission::Refused(Rejection::unavailable("CLUSTERDOWN Hash slot not served"))
            }
        }
    }

    pub(super) fn admit_to_group(
        &mut self,
        request: &Request<'_>,
        order: Option<&mut Order>,
        at: usize,
        (slot, has_many_slots): (Slot, bool),
    ) -> Admission {
        let (group, own) = (&self.groups[at], self.env.config.node);
        let is_write = request.operation.is_write();
        let is_behind_write = !request.is_alone
            && last_write(order.as_deref(), group.id) > group.requests.batches.resolved();
        let way = self.way_of(group, request, has_many_slots);
        let is_logged = is_write || matches!(way, Ok(Way::Gathering));
        let is_wrong_port = is_logged && request.mode == PortMode::Replica;
        // A follower does not know the outcome of a pending write, and only the primary has wait queues.
        let may_follow =
            request.reads_at_replicas && !is_logged && !request.waits && !is_behind_write;
        if is_wrong_port || !(group.leading() || may_follow && group.follows(own)) {
            return match group
                .raft
                .primary()
                .filter(|node| *node != own || is_wrong_port)
            {
                Some(primary) => Admission::Refused(self.redirect(slot, primary)),
                None => NO_PRIMARY_YET,
            };
        }
        if let Some(rejection) = request.receipt.and_then(|id| refusal_of_id(group, id)) {
            return Admission::Refused(rejection);
        }
        if group.summary().is_some_and(|state| state.is_closed())
            && standby::is_refused(request.operation.spec, request.operation.names().next())
        {
            return Admission::error(standby::CLOSED);
        }
        let way = match way {
            Ok(way) => way,
            Err(Admission::Refused(rejection)) if request.is_routed => {
                return self.refuse_for_level(at, ReplyTo { slot, ..request.to }, &rejection);
            }
            Err(admission) => return admission,
        };
        let is_leaving = || group.raft.transferring() || self.stopping.is_some();
        if is_write && (is_leaving() || group.moves.holds_back(slot, self.env.now_tick)) {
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
        let group = &self.groups[at];
        let has_reads = order
            .as_ref()
            .is_some_and(|order| order.reads.contains(&group.id));
        if (is_write || is_behind_write || asks_for_usage(request.operation.spec))
            && must_go_alone(group, request, has_reads)
        {
            return Admission::Alone;
        }
        self.take(request, order, (at, slot), (way, is_behind_write))
    }

    /// Counts a request for the range of its first key, or delays it if the group lacks that range.
    fn count_in_range(&mut self, request: &Request<'_>, at: usize) -> Option<Admission> {
        let (group, peers) = (&mut self.groups[at], &mut self.shared.peers);
        let (state, name) = (group.summary()?, request.operation.names().next()?);
        if request.home.is_some() || !state.is_ordered(database_of(name)) {
            return None;
        }
        // The range table predates a walk and a move. The next report corrects it.
        if !state.serves(name) {
            return Some(Admission::Later(NOT_IN_RANGES, 0));
        }
        (group.ranges).count_request(name, &group.raft, &group.executor, &self.env, peers);
        None
    }

    /// Gives an admitted request to its group.
    #[inline]
    fn take(
        &mut self,
        request: &Request<'_>,
        order: Option<&mut Order>,
        (at, slot): (usize, Slot),
        (way, is_behind_write): (Way, bool),
    ) -> Admission {
        let is_write = request.operation.is_write();
        let Operation { spec, args, .. } = *request.operation;
        // A cluster client's sweep was counted when it was spread.
        if request.operation.is_burst() {
            self.count_members(at, request.operation);
        } else if request.is_routed
            || request.to.origin == Origin::Client
            || spec.keys != Keys::None
        {
            self.shared.out.counters.count_request(is_write);
        }
        let group = &self.groups[at];
        // Many blocking commands find nothing. A majority confirms that as for a read, so they need no entry.
        let waits_in = group.keys().filter(|_| request.waits && is_write);
        let only_looks = waits_in.is_some_and(|keys| Blocked { spec, args }.finds_nothing(keys));
        let may_overtake = self.env.config.planted.has(bugs::READ_OVERTAKES_WRITE);
        let to = ReplyTo { slot, ..request.to };
        if way == Way::Gathering {
            let mut command = Vec::with_capacity(2 * args.len() + args.payload_bytes());
            if let Err(rejection) = encode(request.operation, &mut command, self.command_bytes_max)
            {
                return Admission::Refused(rejection);
            }
            let patience = match request.operation.is_burst() {
                true if burst::members(args).all(|member| member.spec.waits.is_some()) => {
                    Some(BLOCKED_TRY_TICKS.min(patience_ticks(&self.env.config)))
                }
                true => Some(patience_ticks(&self.env.config)),
                false => request.waits.then_some(BLOCKED_TRY_TICKS),
            };
            let until_tick = patience.map_or(u64::MAX, |ticks| self.env.now_tick + ticks);
            let deadline_tick = request.deadline_tick.min(until_tick);
            let group = &mut self.groups[at];
            group.loans.begin(
                to,
                command,
                &Request {
                    deadline_tick,
                    ..*request
                },
                &group.raft,
            );
            return Admission::Taken;
        }
        if is_write && !only_looks || is_behind_write && !may_overtake {
            return self.log((request, way), to, order, at);
        }
        if let Some(order) = order.filter(|order| !order.reads.contains(&group.id)) {
            order.reads.push(group.id);
        }
        let since_tick = request
            .deadline_tick
            .saturating_sub(self.env.config.deadline_ticks);
        (self.groups[at].requests.reads).push(to, spec, args, (since_tick, self.env.now_tick));
        Admission::Taken
    }

    /// Adds a command to the open batch of a group. Unanswered reads of its connection must not see it, so
    /// they take their places before it in the log.
    fn log(
        &mut self,
        (request, way): (&Request<'_>, Way),
        to: ReplyTo,
        mut order: Option<&mut Order>,
        at: usize,
    ) -> Admission {
        let Replica { requests, id, .. } = &mut self.groups[at];
        let Requests { reads, batches, .. } = requests;
        let has_reads = order
            .as_mut()
            .is_some_and(|order| order.reads.extract_if(.., |group| group == id).count() > 0);
        let (now_tick, bytes_max) = (self.env.now_tick, self.command_bytes_max);
        let mut add = |operation: &Operation<'_>, to: ReplyTo| {
            let builder = batches.open(now_tick);
            builder.push_command(|out| {
                request.receipt.iter().for_each(|id| id.put(out));
                if way == Way::Finding {
                    put_step(out, &LoanStep::Run(None, Vec::new(), b""));
                }
                encode(operation, out, bytes_max)
            })?;
            let is_read = !operation.is_write();
            let batch = batches.added(ReplyTo { is_read, ..to });
            if let Some(order) = &mut order
                && order.writes.last() != Some(&(*id, batch))
            {
                order.writes.retain(|(group, _)| group != id);
                order.writes.push((*id, batch));
            }
            Ok::<(), Rejection>(())
        };
        if has_reads {
            reads.take_of(to.conn, |read, spec, args| {
                if let Err(rejection) = add(&Operation::plain(spec, args), read) {
                    self.shared.out.refuse(read, rejection);
                }
            });
        }
        add(request.operation, to).map_or_else(Admission::Refused, |()| Admission::Taken)
    }

    /// Locates a slot that no local group serves.
    pub(super) fn elsewhere(&self, slot: Slot) -> Elsewhere {
        let states = self.summaries();
        let known = states.filter_map(|state| state.moves().whereabouts(slot));
        // The local logs do not know where later owners have moved the slot.
        let cluster = self.cluster();
        let told = cluster.map_or(MoveId::ZERO, |cluster| cluster.brought_by(slot));
        let newest = known.max().filter(|(id, _)| *id >= told);
        let own = self.env.config.node;
        let primary_of = |group| self.shared.peers.primary_of(group);
        let mut others = self.shards_elsewhere();
        let node = match newest.map(|(_, whose)| whose) {
            Some(Whereabouts::Moving) => None,
            // If the new owner's primary is local, it has not applied the move yet, but soon will.
            Some(Whereabouts::At(group)) => primary_of(group).filter(|node| *node != own),
            None => match others.find(|(_, shard)| shard.slots.contains(slot)) {
                Some((group, _)) => self.node_to_ask(*group),
                None => return Elsewhere::Nowhere,
            },
        };
        node.map_or(Elsewhere::Unknown, Elsewhere::At)
    }

    pub(super) fn redirect(&mut self, slot: Slot, primary: NodeId) -> Rejection {
        self.shared.out.counters.redirects += 1;
        redirect(&self.env.config, slot, Some(primary))
    }
}
