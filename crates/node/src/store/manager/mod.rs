//! The shard manager's group, as every node of a cluster sees it.
//!
//! Group 0 has a log, elections and snapshots like any other group. Beside a keyspace, which holds only the
//! catalog, it replicates one value: the `cluster` crate's `State`. This module connects it to the nodes:
//!
//! ```text
//! operator ─► any node ─ ask ─►  primary of group 0  ─► its log ─► State at each replica
//!                  ▲               │  ▲   plans: what follows from the state is proposed
//!                  └─── answer ────┘  │
//!                                     │ report: who leads, who is silent; evidence: what logs have decided
//! every node  ◄────── state ──────────┘
//! ```
//!
//! - [`ask`]: forwards requests to the primary, and returns its answers;
//! - [`watch`]: distributes the newest state from the primary to every node;
//! - [`catalog`]: the same for users and settings;
//! - [`evidence`]: reports the decisions of local groups until the state reflects them;
//! - [`balance`]: which range moves to which shard;
//! - [`plan`]: the commands that the primary proposes by itself.
//!
//! No guarantee to clients depends on this module. A node that cannot reach the manager keeps serving.
//!
//! A node that hears no primary asks all other nodes, since the primary may have joined while the node was
//! down. Only this state says which slots a group begins with. An operator's order has an issuer that the
//! manager knows: a repeated order gets its first answer and changes nothing. So `kvorum ctl` asks again
//! when an answer is lost.

pub(crate) mod ask;
mod balance;
mod catalog;
mod evidence;
mod plan;
mod watch;

use std::collections::BTreeMap;

use kvorum_base::{Index, NodeId};
use kvorum_cluster::MANAGER;

use crate::format::manager::{ManagerMessage, Report};
use crate::limits::{MANAGER_LOOK_TICKS, REPORT_TICKS};
use crate::store::Store;
use ask::Asks;
use catalog::Catalogs;
use evidence::Evidences;
use plan::Planner;
use watch::Watchers;

/// A node's state for talking to the shard manager. It is not persisted.
#[derive(Debug, Default)]
pub(crate) struct Manager {
    pub(crate) asks: Asks,
    catalogs: Catalogs,
    evidences: Evidences,
    planner: Planner,
    watchers: Watchers,
    /// Each node's last report to this node as the current or a former primary, and its tick.
    reports: BTreeMap<NodeId, (Report, u64)>,
    /// The newness of the state that this node last reported as held.
    reported: Index,
}

impl Store {
    /// Runs the periodic work: evidence, planning, state distribution, reports and timeouts.
    pub(crate) fn tick_manager(&mut self) {
        let now = self.env.now_tick;
        if now.is_multiple_of(MANAGER_LOOK_TICKS) {
            self.tell_evidence();
            self.plan();
            self.push_state();
            self.ask_held();
        }
        let held = self.cluster().map(kvorum_cluster::State::newness);
        // A node with a replica of the manager is not sent states, so it need not acknowledge them.
        let watches = self.group(MANAGER).is_none();
        let is_news = watches && held.unwrap_or_default() != self.manager.reported;
        if now.is_multiple_of(REPORT_TICKS) || is_news {
            self.report();
        }
        if now.is_multiple_of(2 * REPORT_TICKS) {
            self.maybe_seek_state();
        }
        (self.shared.co_access).tick(&self.env, &mut self.shared.peers);
        self.give_up_asks();
    }

    /// Adopts the state applied in this turn, and delivers answers.
    pub(crate) fn manager_end_of_turn(&mut self) {
        self.learn_from_own_replica();
        for (index, term, reply) in self.shared.out.manager_replies.drain(..) {
            self.manager.asks.applied(index, term, reply);
        }
        self.deliver_answers();
    }

    pub(crate) fn manager_message(&mut self, from: NodeId, message: ManagerMessage) {
        let now = self.env.now_tick;
        match message {
            ManagerMessage::Ask { number, request } => self.asked(from, number, request),
            ManagerMessage::Answer { number, answer } => {
                self.manager.asks.answered(from, number, answer);
            }
            ManagerMessage::Report(report) => {
                for node in &report.lost {
                    self.peer_lost(*node);
                }
                self.maybe_pass_state_on(from, report.held);
                self.manager.reports.insert(from, (report, now));
            }
            ManagerMessage::Meetings(meetings) => {
                self.shared.co_access.hear(from, meetings, now);
            }
            ManagerMessage::HasCatalog(version) => self.peer_has_catalog(from, version),
            ManagerMessage::WantsCatalog => self.peer_wants_catalog(from),
            ManagerMessage::Catalog(encoded) => self.peer_sent_catalog(&encoded),
            ManagerMessage::Ranges(report) => self.hear_ranges(&report),
            ManagerMessage::StateChanges { old, new, changes } => {
                self.hear_state_changes(from, (old, new), &changes);
            }
            ManagerMessage::WantsState => self.manager.watchers.forget(from),
            ManagerMessage::State(bytes) => {
                // If the format is too new for this program, keep the old state.
                if let Ok(state) = kvorum_cluster::State::decode(&bytes) {
                    self.shared.learn(&state.into(), &mut self.env);
                }
            }
        }
    }

    /// The index in `groups` of the manager's replica, if it leads and has applied an entry of its term.
    fn manager_seat(&self) -> Option<usize> {
        let at = self.groups.iter().position(|group| group.id == MANAGER)?;
        self.groups[at].may_drive().then_some(at)
    }
}
