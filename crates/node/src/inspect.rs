//! A look inside, for the operator's tools and the simulator's checkers. Nothing that serves clients uses it.

use std::sync::Arc;

use kvorum_base::{GroupId, Index};
use kvorum_cluster::{Command, OrderNumber, Outcome};
use kvorum_kv::Keyspace;
use kvorum_raft::Raft;
use kvorum_shard::moves::Moves;
use kvorum_shard::precautions::Place;
use kvorum_shard::{Summary, Taken};

use crate::node::Node;
use crate::status::Counters;
use crate::store::orders::recovery::recoveries;

/// What one replica holds.
#[derive(Clone, Copy, Debug)]
pub struct Inspection<'a> {
    /// Its log, term and role.
    pub raft: &'a Raft,
    /// Its state; absent while it loads or waits for a snapshot.
    pub summary: Option<&'a Summary>,
    /// The last applied entry and the keys; also absent while a parallel step hides them.
    pub state: Option<(Index, &'a Keyspace)>,
    /// Whether nothing of the next entry is in it: only then it can be compared.
    pub is_whole: bool,
    /// What its log has decided about moves.
    pub moves: Option<&'a Moves>,
    /// The order to change its members that it took or refused last.
    pub taken: Option<Taken>,
    /// The shard manager, in its own group.
    pub manager: Option<&'a Arc<kvorum_cluster::State>>,
}

impl Node {
    /// What the replica of a group on this node holds, if there is one.
    #[must_use]
    pub fn inspect(&self, group: GroupId) -> Option<Inspection<'_>> {
        let group = self.store.groups.by_id(group)?;
        let state = group.summary();
        Some(Inspection {
            raft: &group.raft,
            summary: state,
            state: state.and_then(|state| Some((state.applied(), state.keys()?))),
            is_whole: group.executor.whole().is_some(),
            moves: state.map(|state| &**state.moves()),
            taken: state.map(|state| state.header().taken),
            manager: state.and_then(|state| state.header().manager.as_ref()),
        })
    }

    /// Whether [`Self::inspect`] shows the keys of all replicas. If not, it does after a few more turns.
    pub fn show_keys(&mut self) -> bool {
        kvorum_front::Groups::show_keys(&mut self.store)
    }

    /// Whether the replica here waits before this command.
    #[must_use]
    pub fn is_paused_before(&self, place: Place) -> bool {
        (self.store.groups.by_id(place.group))
            .is_some_and(|group| group.executor.pauses.contains(&place))
    }

    /// Whether the replica here has begun this command's entry, or had applied it in an earlier life.
    #[must_use]
    pub fn has_reached(&self, place: Place) -> bool {
        (self.store.groups.by_id(place.group))
            .is_some_and(|group| group.has_reached(place, self.wal()))
    }

    /// Whether the log here has a step of a loan or a move from this command on.
    #[must_use]
    pub fn deals_with_others_from(&self, place: Place) -> bool {
        (self.store.groups.by_id(place.group))
            .is_some_and(|group| group.deals_with_others_from(place))
    }

    /// The groups that have a replica here, in the order of their ids.
    pub fn hosted(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.store.groups.iter().map(|group| group.id)
    }

    /// The open orders of which this node can prove what became of them, with the proof.
    #[must_use]
    pub fn evidence(&self) -> Vec<(OrderNumber, Outcome)> {
        let store = &self.store;
        match store.serving() {
            true => store.hosting.evidence(&store.groups, &store.env),
            false => Vec::new(),
        }
    }

    /// The recoveries that the logs here know and the manager's state does not show.
    #[must_use]
    pub fn recoveries(&self) -> Vec<Command> {
        recoveries(&self.store.groups, &self.store.env)
    }

    /// What only ever grows; cheaper than the whole status.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.store.shared.out.counters
    }

    /// Why this node is out of service for good, if it is.
    #[must_use]
    pub fn lost(&self) -> Option<&str> {
        self.store.lost.as_deref()
    }

    /// Why it takes part in nothing although its log is sound, if so.
    #[must_use]
    pub fn suspension(&self) -> Option<&str> {
        self.store.shared.peers.witness.suspension()
    }
}
