//! Reports decisions in the logs of local groups that the shard manager does not know yet.
//!
//! A group's primary reports evidence once it has applied it, and repeats it until the manager's state
//! reflects it. A duplicate is refused, which is harmless.

use kvorum_base::{MoveId, Planted};
use kvorum_cluster::{Command, Evidence, OrderNumber};
use kvorum_shard::moves::Ended;

use super::ask::Who;
use crate::bugs;
use crate::limits::EVIDENCE_TICKS;
use crate::pace::Pace;
use crate::replica::Replica;
use crate::store::Store;

/// Limits how often each piece of evidence is reported.
#[derive(Debug, Default)]
pub(super) struct Evidences {
    moves: Pace<MoveId>,
    orders: Pace<OrderNumber>,
    /// Earliest tick for the next report of recoveries.
    recoveries: u64,
}

impl Store {
    /// Reports the known outcomes of orders, open moves and recoveries.
    pub(super) fn tell_evidence(&mut self) {
        self.tell_evidence_of_orders();
        self.tell_evidence_of_moves();
        self.tell_recoveries();
    }

    fn tell_recoveries(&mut self) {
        let now = self.env.now_tick;
        let told = &mut self.manager.evidences.recoveries;
        if now < *told {
            return;
        }
        *told = now + EVIDENCE_TICKS;
        for command in self.recoveries() {
            self.manage(command.into(), Who::Nobody);
        }
    }

    fn tell_evidence_of_orders(&mut self) {
        let now = self.env.now_tick;
        let evidence = self.evidence();
        let told = &mut self.manager.evidences.orders;
        told.retain(|order| evidence.iter().any(|(known, _)| known == order));
        for (order, outcome) in evidence {
            let told = &mut self.manager.evidences.orders;
            if told.is_due(order, now, EVIDENCE_TICKS) {
                self.manage(Command::CloseOrder { order, outcome }.into(), Who::Nobody);
            }
        }
    }

    fn tell_evidence_of_moves(&mut self) {
        let Some(cluster) = self.env.topology.cluster.clone() else {
            return;
        };
        let now = self.env.now_tick;
        let told = &mut self.manager.evidences.moves;
        told.retain(|id| cluster.moves().contains_key(id));
        for (id, open) in cluster.moves() {
            let of = |group| self.groups.iter().find(|own| own.id == group);
            let planted = self.env.config.planted;
            let target = of(open.to).and_then(|group| evidence_as_target(group, *id, planted));
            let source = open.from.and_then(of);
            let source = source.and_then(|group| evidence_as_source(group, *id));
            let told = &mut self.manager.evidences.moves;
            if let Some(evidence) = target.or(source)
                && told.is_due(*id, now, EVIDENCE_TICKS)
            {
                let close = Command::CloseMove { id: *id, evidence };
                self.manage(close.into(), Who::Nobody);
            }
        }
    }
}

/// How a move to this group ended, if its log has decided.
fn evidence_as_target(group: &Replica, id: MoveId, planted: Planted) -> Option<Evidence> {
    let (by, at) = (group.id, group.may_drive().then(|| group.raft.applied())?);
    let is_staged = group.summary()?.moves().incoming.contains_key(&id);
    if is_staged && planted.has(bugs::MOVE_CLOSED_TOO_EARLY) {
        return Some(Evidence::Received { by, at });
    }
    match group.summary()?.moves().ended.get(&id)? {
        Ended::Received => Some(Evidence::Received { by, at }),
        Ended::Refused => Some(Evidence::Refused { by, at }),
        Ended::Cancelled | Ended::Dropped | Ended::Returned => None,
    }
}

/// Evidence that a move from this group was cancelled before it was sealed.
fn evidence_as_source(group: &Replica, id: MoveId) -> Option<Evidence> {
    let (by, at) = (group.id, group.may_drive().then(|| group.raft.applied())?);
    let cancelled = group.summary()?.moves().ended.get(&id) == Some(&Ended::Cancelled);
    cancelled.then_some(Evidence::Cancelled { by, at })
}
