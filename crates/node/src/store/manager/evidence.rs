//! Reports *evidence* to the shard manager: the outcomes of its orders and moves, from the groups' logs.
//!
//! A group's primary reports evidence once it has applied it, and repeats it until the manager's state
//! reflects it. A duplicate is refused, which is harmless.

use kvorum_base::{MoveId, Planted};
use kvorum_manager::{Command, Evidence, OrderNumber};
use kvorum_shard::moves::Ended;

use crate::bugs;
use crate::env::Env;
use crate::limits::EVIDENCE_TICKS;
use crate::pace::Pace;
use crate::replica::Replica;
use crate::store::orders::hosting::Hosting;
use crate::store::orders::recovery::recoveries;
use crate::store::replicas::Replicas;

/// Rate limits for reporting the outcome of each move and order to the shard manager.
#[derive(Debug, Default)]
pub(super) struct Evidences {
    moves: Pace<MoveId>,
    orders: Pace<OrderNumber>,
    /// The earliest tick for the next report of forced recoveries from quorum loss.
    recoveries_tick: u64,
}

impl Evidences {
    /// Returns the commands, due now, that report finished orders, moves and recoveries to the shard manager.
    pub(super) fn take_due(
        &mut self,
        hosting: &Hosting,
        groups: &Replicas,
        env: &Env,
    ) -> Vec<Command> {
        let (now, planted, mut commands) = (env.now_tick, env.config.planted, Vec::new());
        let outcomes = hosting.evidence(groups, env);
        (self.orders).retain(|order| outcomes.iter().any(|(known, _)| known == order));
        for (order, outcome) in outcomes {
            if self.orders.is_due(order, now, EVIDENCE_TICKS) {
                commands.push(Command::CloseOrder { order, outcome });
            }
        }
        if let Some(cluster) = env.cluster() {
            self.moves.retain(|id| cluster.moves().contains_key(id));
            for (&id, open) in cluster.moves() {
                let target = (groups.by_id(open.to))
                    .and_then(|group| evidence_as_target(group, id, planted));
                let source = open.from.and_then(|from| groups.by_id(from));
                let source = source.and_then(|group| evidence_as_source(group, id));
                if let Some(evidence) = target.or(source)
                    && self.moves.is_due(id, now, EVIDENCE_TICKS)
                {
                    commands.push(Command::CloseMove { id, evidence });
                }
            }
        }
        if now >= self.recoveries_tick {
            self.recoveries_tick = now + EVIDENCE_TICKS;
            commands.extend(recoveries(groups, env));
        }
        commands
    }
}

/// Returns a report for the shard manager, if this group's log has accepted or refused incoming move `id`.
fn evidence_as_target(group: &Replica, id: MoveId, planted: Planted) -> Option<Evidence> {
    let (by, at) = (group.id, group.may_drive().then(|| group.raft.applied())?);
    let moves = group.summary()?.moves();
    let mut ended = moves.ended.get(&id);
    if planted.has(bugs::MOVE_CLOSED_TOO_EARLY) && moves.incoming.contains_key(&id) {
        ended = Some(&Ended::Received);
    }
    match ended? {
        Ended::Received => Some(Evidence::Received { by, at }),
        Ended::Refused => Some(Evidence::Refused { by, at }),
        Ended::Cancelled | Ended::Dropped | Ended::Returned => None,
    }
}

/// Returns a report for the shard manager, if this group cancelled move `id` before it gave up the slots.
fn evidence_as_source(group: &Replica, id: MoveId) -> Option<Evidence> {
    let (by, at) = (group.id, group.may_drive().then(|| group.raft.applied())?);
    let cancelled = group.summary()?.moves().ended.get(&id) == Some(&Ended::Cancelled);
    cancelled.then_some(Evidence::Cancelled { by, at })
}
