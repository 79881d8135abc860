//! Runs the checkers during the simulation: on every replica, after every event-loop iteration.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use kvorum_base::{GroupId, Index, MoveId, NodeId, ReplicaId};
use kvorum_manager::{Command, Evidence, MANAGER, Outcome, Reply};
use kvorum_node::Node;
use kvorum_node::format::peer::PeerMessage;
use kvorum_node::inspect::Inspection;
use kvorum_raft::Membership;
use kvorum_shard::moves::Ended;

use super::coverage::Mark;
use super::options::{Options, node_id};
use crate::checkers::durability::Ledger;
use crate::checkers::election_safety::ElectionSafety;
use crate::checkers::expiry::LoggedClock;
use crate::checkers::leader_completeness;
use crate::checkers::loans::Loans;
use crate::checkers::log_matching::LogMatching;
use crate::checkers::managers::{Decided, Managers, OrderName};
use crate::checkers::members::Members;
use crate::checkers::owners::Owners;
use crate::checkers::promises::Promises;
use crate::checkers::replicas::Replicas;
use crate::checkers::state_machine::StateMachine;
use crate::checkers::time::ClockLead;
use crate::checkers::versions::Versions;
use crate::world::Time;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    pub checker: &'static str,
    pub text: String,
}

/// The results of checking one node.
#[derive(Default)]
pub struct Seen {
    /// The coverage events that happened.
    pub marks: Vec<Mark>,
    pub failure: Option<Failure>,
    /// The requests that the shard manager has newly committed.
    pub decided: Vec<Decided>,
}

/// A checker's name, and a description of the violation that it found.
type Wrong = (&'static str, String);

/// The checkers and observations for the replicas of one Raft group.
#[derive(Default)]
struct Group {
    elections: ElectionSafety,
    commits: leader_completeness::Commits,
    promises: Promises,
    logs: LogMatching,
    machine: StateMachine,
    replicas: Replicas,
    members: Members,
    /// The replica that was last observed on each machine.
    at: BTreeMap<usize, ReplicaId>,
    /// The newest membership that the replica on each machine knows.
    memberships: BTreeMap<usize, Arc<Membership>>,
    /// The committed memberships, by log index.
    committed: BTreeMap<Index, Arc<Membership>>,
    /// The outcome of each slot move, as this group's log has decided it.
    ended: BTreeMap<MoveId, Ended>,
    repeated: u64,
}

/// Checks the invariants of all replicas while the simulation runs.
pub struct Judge {
    groups: BTreeMap<GroupId, Group>,
    clock: LoggedClock,
    owners: Owners,
    loans: Loans,
    /// The checker of the shard manager, if that runs as a Raft group on the nodes.
    managers: Option<Managers>,
    lead: ClockLead,
    turns: u64,
    now: Time,
    /// The outcomes of the writes to write-once keys, for the durability check at the end.
    pub ledger: Ledger,
    /// The key versions that clients have read.
    pub versions: Versions,
}

impl Judge {
    #[must_use]
    pub fn new(options: &Options) -> Self {
        Self {
            groups: BTreeMap::new(),
            clock: LoggedClock::default(),
            owners: Owners::default(),
            loans: Loans::default(),
            managers: options.seats().then(|| Managers::new(&options.plan())),
            lead: ClockLead::new(options.nodes),
            turns: 0,
            now: Time(0),
            ledger: Ledger::default(),
            versions: Versions::default(),
        }
    }

    /// Records that a node's wall clock was set `offset_ms` ahead of the true time.
    pub fn note_wall_offset(&mut self, offset_ms: i64) {
        self.lead.note_wall_offset(offset_ms);
    }

    /// Returns the bounds recorded so far on the clocks by which the shards expire keys.
    #[must_use]
    pub fn clock(&self) -> Rc<LoggedClock> {
        Rc::new(self.clock.clone())
    }

    pub(super) fn owners(&self) -> &Owners {
        &self.owners
    }

    /// Records that the shard manager has requested a learner's promotion to voter.
    pub(super) fn promoted(&mut self, group: GroupId, replica: ReplicaId) {
        let group = self.groups.entry(group).or_default();
        group.members.promoted(replica, group.machine.last());
    }

    /// Records that the group has refused to promote a learner to voter.
    pub(super) fn not_promoted(&mut self, group: GroupId, replica: ReplicaId) {
        let group = self.groups.entry(group).or_default();
        group.members.not_promoted(replica);
    }

    /// Records that the group has removed a replica, and that its deletion was requested.
    pub(super) fn let_go(&mut self, group: GroupId, replica: ReplicaId) {
        self.groups
            .entry(group)
            .or_default()
            .members
            .let_go(replica);
    }

    /// Records that a replica's deletion was confirmed.
    pub(super) fn deleted(&mut self, group: GroupId, replica: ReplicaId) {
        let group = self.groups.entry(group).or_default();
        group.members.deleted(replica);
        group.at.retain(|_, there| *there != replica);
    }

    /// Returns the sets of voters in each replica's newest membership (two sets during joint consensus), each
    /// with the index of that replica's machine.
    pub(super) fn sets_of_voters(&self) -> Vec<(usize, BTreeSet<NodeId>)> {
        let groups = self.groups.values();
        let known = groups.flat_map(|group| {
            let there = |(machine, _): &(&usize, _)| group.at.contains_key(*machine);
            group.memberships.iter().filter(there)
        });
        let sets = known.flat_map(|(machine, membership)| {
            let sets = places_of(membership).into_iter();
            sets.map(|set| (*machine, set))
        });
        sets.filter(|(_, set)| !set.is_empty()).collect()
    }

    /// Tells all checkers that a node has restarted.
    pub(super) fn restarted(&mut self, node: usize) {
        for group in self.groups.values_mut() {
            let Some(replica) = group.at.get(&node).copied() else {
                continue;
            };
            group.promises.restarted(replica);
            group.logs.restarted(replica);
            group.machine.restarted(replica);
            group.replicas.restarted(replica);
        }
        if let Some(managers) = &mut self.managers {
            let replica = self.groups.get(&MANAGER);
            let replica = replica.and_then(|group| group.at.get(&node).copied());
            managers.restarted(node, replica);
        }
    }

    /// Checks the `reply` that an admin client got. `None` means it was told that its request will never run.
    ///
    /// # Errors
    /// If the shard manager's log contradicts the reply.
    pub(super) fn told(&mut self, order: OrderName, reply: Option<&Reply>) -> Result<(), String> {
        let Some(managers) = &mut self.managers else {
            return Ok(());
        };
        match reply {
            Some(reply) => managers.replied(order, reply),
            None => managers.not_done(order),
        }
    }

    /// Records the terms, votes and acknowledgements in the messages that a node sends.
    pub(super) fn said(&mut self, messages: &[PeerMessage]) {
        for message in messages {
            if let PeerMessage::Raft {
                group,
                from,
                to,
                message,
            } = message
            {
                let known = self.groups.entry(*group).or_default();
                known.promises.said(*from, *to, message);
            }
        }
    }

    /// Runs all checkers on a node's replicas, after one of its event-loop iterations.
    pub(super) fn observe(&mut self, index: usize, node: &Node, has_read: bool, now: Time) -> Seen {
        let mut seen = Seen::default();
        self.now = now;
        self.turns += 1;
        if self.turns.is_multiple_of(CHECK_EVERY) {
            node.check();
        }
        for group in node.hosted() {
            let looked = self.look(index, node, group, has_read, &mut seen.marks);
            let looked = looked.and_then(|()| match group {
                MANAGER => self.check_manager(node, &mut seen),
                _ => Ok(()),
            });
            if let Err((checker, text)) = looked {
                let text = format!("group {group}: {text}");
                seen.failure.get_or_insert(Failure { checker, text });
            }
        }
        if let Some(managers) = &mut self.managers
            && let Some(known) = node.cluster()
            && let own = node.inspect(MANAGER).and_then(|replica| replica.manager)
            && let Err(text) = managers.known_at(index, known, own)
        {
            let checker = "manager-equality";
            seen.failure.get_or_insert(Failure { checker, text });
        }
        seen.marks.append(&mut self.loans.marks);
        seen
    }

    fn look(
        &mut self,
        index: usize,
        node: &Node,
        id: GroupId,
        has_read: bool,
        marks: &mut Vec<Mark>,
    ) -> Result<(), Wrong> {
        let Some(replica) = node.inspect(id) else {
            return Ok(());
        };
        let raft = replica.raft;
        let named = |checker| move |text| (checker, text);
        let group = self.groups.entry(id).or_default();
        group.at.insert(index, raft.id());
        group
            .memberships
            .insert(index, Arc::clone(raft.membership()));
        group
            .members
            .examined(raft, replica.summary.is_some())
            .map_err(named("replica-once"))?;
        group.promises.observe(raft).map_err(named("promises"))?;
        if group.logs.observe(raft).map_err(named("log-matching"))? {
            marks.push(Mark::Truncations);
        }
        let is_elected = group
            .elections
            .observe(raft)
            .map_err(named("election-safety"))?;
        if is_elected {
            marks.push(Mark::Elections);
            if id == MANAGER {
                marks.push(Mark::ManagerElections);
            }
            leader_completeness::check(raft, group.machine.committed())
                .map_err(named("leader-completeness"))?;
        }
        (group.commits.observe(raft)).map_err(named("leader-completeness"))?;
        if has_read && raft.is_leader() && raft.term() < group.elections.newest() {
            marks.push(Mark::DeposedReads);
        }
        group
            .machine
            .observe(raft)
            .map_err(named("state-machine-safety"))?;
        group.machine.keep_open_entries(raft, id == MANAGER);
        for committed in group.machine.take_memberships() {
            group
                .members
                .committed(&committed)
                .map_err(named("members"))?;
            group.committed.insert(committed.id, committed);
        }
        let repeated = group.machine.repeated();
        while group.repeated < repeated {
            group.repeated += 1;
            marks.push(Mark::SessionRetries);
        }
        self.check_state(index, id, &replica)
    }

    fn check_state(
        &mut self,
        index: usize,
        id: GroupId,
        replica: &Inspection<'_>,
    ) -> Result<(), Wrong> {
        let Some(state) = replica.summary else {
            return Ok(());
        };
        // Record finished slot moves even if the replica has applied only part of a log entry, since a busy
        // replica may always be seen in that state. That is safe: an entry's Redis commands cannot finish a
        // move.
        if let Some(moves) = replica.moves.filter(|_| self.managers.is_some())
            && let ended = &mut self.groups.entry(id).or_default().ended
            && moves.ended.len() > ended.len()
        {
            ended.extend(moves.ended.iter().map(|(id, how)| (*id, *how)));
        }
        let Some((applied, keyspace)) = replica.state.filter(|_| replica.is_whole) else {
            // Replicas cannot be compared midway through a log entry. Still check what clients can see then.
            if id != MANAGER {
                self.clock.applied(id, state.clock(), self.now);
                self.loans.observe_unfinished(id, state);
                // Slot ownership can be checked midway through a log entry, since its Redis commands never
                // change it.
                self.owners
                    .observe(id, state)
                    .map_err(|text| ("one-owner", text))?;
            }
            return Ok(());
        };
        let named = |checker| move |text| (checker, text);
        let group = self.groups.entry(id).or_default();
        let is_new = group
            .replicas
            .observe(replica.raft.id(), applied, keyspace)
            .map_err(named("replica-equality"))?;
        if !is_new {
            return Ok(());
        }
        // The shard manager's group has no keys, so its clock does not affect any key's expiry.
        if id != MANAGER {
            self.clock.applied(id, state.clock(), self.now);

            self.owners.observe(id, state).map_err(named("one-owner"))?;
            self.loans
                .observe(id, replica.raft.term(), applied, keyspace)
                .map_err(named("loans"))?;
        }
        (self.lead.check(node_id(index), state.clock(), self.now)).map_err(named("time"))
    }

    /// Checks the shard manager's newly committed requests, and the state of its replica on this node.
    fn check_manager(&mut self, node: &Node, seen: &mut Seen) -> Result<(), Wrong> {
        let Some(managers) = &mut self.managers else {
            return Ok(());
        };
        let group = self.groups.entry(MANAGER).or_default();
        for (index, term, request) in group.machine.take_requests() {
            let decided = managers.committed(index, term, request);
            seen.decided
                .push(decided.map_err(|text| ("issuers", text))?);
        }
        for decided in &seen.decided {
            check_evidence(&self.groups, decided).map_err(|text| ("evidence", text))?;
        }
        if let Some(replica) = node
            .inspect(MANAGER)
            .filter(|replica| replica.summary.is_some())
        {
            let state = replica.manager.map(|state| &**state);
            managers
                .examined(replica.raft.id(), state)
                .map_err(|text| ("manager-equality", text))?;
        }
        Ok(())
    }
}

/// Checks that the shard manager's outcome of a slot move or membership change matches the shard's log.
fn check_evidence(groups: &BTreeMap<GroupId, Group>, decided: &Decided) -> Result<(), String> {
    if decided.reply != Reply::Done {
        return Ok(());
    }
    match &decided.request.command {
        Command::CloseMove { id, evidence } => {
            let (by, how) = match evidence {
                Evidence::Received { by, .. } => (by, Ended::Received),
                Evidence::Refused { by, .. } => (by, Ended::Refused),
                Evidence::Cancelled { by, .. } => (by, Ended::Cancelled),
            };
            let ended = groups.get(by).and_then(|group| group.ended.get(id));
            match ended == Some(&how) {
                true => Ok(()),
                false => Err(format!(
                    "move {id} is closed by {evidence:?}, and in the log of group {by} it is {ended:?}"
                )),
            }
        }
        Command::CloseOrder {
            order,
            outcome: Outcome::Members(members),
        } => {
            let group = decided.before.orders()[order].group;
            let committed = groups.get(&group);
            let committed = committed.and_then(|group| group.committed.get(&members.id));
            let is_so = committed.is_some_and(|committed| {
                (&committed.voters, &committed.learners) == (&members.voters, &members.learners)
            });
            match is_so {
                true => Ok(()),
                false => Err(format!(
                    "order {order} is closed by {members:?}, and group {group} has committed \
                     {committed:?}"
                )),
            }
        }
        _ => Ok(()),
    }
}

/// Returns the nodes of a membership's voters, and those of its old voters during joint consensus.
fn places_of(membership: &Membership) -> [BTreeSet<NodeId>; 2] {
    let places = |voters: &BTreeSet<ReplicaId>| {
        let nodes = voters
            .iter()
            .filter_map(|voter| membership.nodes.get(voter));
        nodes.copied().collect()
    };
    [places(&membership.voters), places(&membership.outgoing)]
}

/// A node's invariants are fully checked once in this many event-loop iterations, since the check is slow.
const CHECK_EVERY: u64 = 8;
