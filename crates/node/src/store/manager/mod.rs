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
//! | part | job |
//! |---|---|
//! | [`requests`] | forwards requests to the primary, and returns its answers |
//! | [`reports`] | sends this node's report; on the primary, turns all reports into the planner's input |
//! | [`plan`] | on the primary, chooses the commands that it proposes by itself |
//! | [`evidence`] | reports the decisions of local groups until the state reflects them |
//! | [`watch`] | distributes the newest state from the primary to every node |
//! | [`catalog`] | distributes the newest users and settings |
//!
//! No guarantee to clients depends on this module. A node that cannot reach the manager keeps serving.
//!
//! A node that cannot reach the primary queries all other nodes, since the primary may have joined while the
//! node was down. Only the manager's state says which slots a group begins with. An operator's orders are
//! idempotent: the manager knows their issuer, and a repeated order gets its first answer. So `kvorum ctl`
//! retries when an answer is lost.

mod catalog;
mod evidence;
mod plan;
mod reports;
pub(crate) mod requests;
mod watch;

use std::sync::Arc;

use kvorum_base::NodeId;
use kvorum_manager::{MANAGER, State};

use super::orders::hosting::Hosting;
use super::replicas::Replicas;
use crate::effect::Effect;
use crate::env::Env;
use crate::format::manager::ManagerMessage;
use crate::limits::MANAGER_CHECK_TICKS;
use crate::replica::Replica;
use crate::shared::Shared;
use catalog::Catalogs;
use evidence::Evidences;
use plan::Planner;
use reports::Reports;
use requests::{ManagerRequests, Who};
use watch::{Watchers, maybe_pass_state_on, receive_state_changes};

/// A node's state for talking to the shard manager. It is not persisted.
#[derive(Debug, Default)]
pub(crate) struct Manager {
    pub(super) requests: ManagerRequests,
    pub(super) reports: Reports,
    pub(super) planner: Planner,
    evidences: Evidences,
    watchers: Watchers,
    pub(super) catalogs: Catalogs,
}

impl Manager {
    pub(super) fn tick(
        &mut self,
        hosting: &Hosting,
        groups: &mut Replicas,
        env: &Env,
        shared: &mut Shared,
    ) {
        let (asks, reports) = (&mut self.requests, &mut self.reports);
        let has_indexes = self.catalogs.has_indexes();
        if env.now_tick.is_multiple_of(MANAGER_CHECK_TICKS) {
            for command in self.evidences.take_due(hosting, groups, env) {
                asks.submit(command.into(), Who::Nobody, groups, env, shared);
            }
            let plan = (self.planner).plan(
                primary(groups).is_some(),
                asks,
                reports,
                has_indexes,
                env,
                shared,
            );
            for command in plan.unwrap_or_default() {
                asks.submit(command.into(), Who::Planner, groups, env, shared);
            }
            (self.watchers).push_state(primary(groups), reports, env.now_tick, &mut shared.peers);
            asks.retry_held(groups, env, shared);
        }
        reports.tick(groups, has_indexes, env, shared);
        shared.co_access.tick(env, &mut shared.peers);
        asks.time_out(env);
    }

    /// Publishes the shard manager's newly applied state to this node, and delivers answers to its requests.
    pub(crate) fn end_of_turn(&mut self, groups: &Replicas, env: &mut Env, shared: &mut Shared) {
        let state = groups.by_id(MANAGER).and_then(Replica::summary);
        if let Some(manager) = state.and_then(|state| state.header().manager.as_ref()) {
            shared.learn(manager, env);
        }
        for (index, term, reply) in shared.out.manager_replies.drain(..) {
            self.requests.applied(index, term, reply);
        }
        for (who, answer) in self.requests.take_answers() {
            match who {
                Who::Nobody => {}
                Who::Planner => self.planner.answered(&answer),
                Who::Operator(token) => shared.out.later(Effect::Managed {
                    token,
                    answer: Box::new(answer),
                }),
                Who::Peer(node, number) => {
                    (shared.peers).send_manager(node, ManagerMessage::Answer { number, answer });
                }
            }
        }
    }

    pub(super) fn receive(
        &mut self,
        from: NodeId,
        message: ManagerMessage,
        groups: &mut Replicas,
        env: &mut Env,
        shared: &mut Shared,
    ) {
        let now = env.now_tick;
        match message {
            ManagerMessage::Request { number, request } => {
                if self.requests.is_new(from, number) {
                    (self.requests).submit(request, Who::Peer(from, number), groups, env, shared);
                }
            }
            ManagerMessage::Answer { number, answer } => {
                self.requests.answered(from, number, answer);
            }
            ManagerMessage::Report(report) => {
                for node in &report.lost {
                    shared.peer_lost(*node);
                }
                maybe_pass_state_on(from, report.held, env, &mut shared.peers);
                self.reports.receive(from, report, now);
            }
            ManagerMessage::Load(load) => self.reports.receive_load(from, *load, now),
            ManagerMessage::Meetings(meetings) => shared.co_access.receive(from, meetings, now),
            ManagerMessage::HasCatalog(version) => {
                (self.catalogs).receive_version(from, version, now, &mut shared.peers);
            }
            ManagerMessage::WantsCatalog => self.catalogs.send(from, &mut shared.peers),
            ManagerMessage::Catalog(encoded) => self.catalogs.receive(&encoded),
            ManagerMessage::Ranges(report) => Arc::make_mut(&mut env.ranges).learn(&report),
            ManagerMessage::StateChanges { old, new, changes } => {
                receive_state_changes(from, old, new, &changes, env, shared);
            }
            ManagerMessage::WantsState => self.watchers.forget(from),
            ManagerMessage::State(bytes) => {
                // If the format is too new for this binary, keep the old state.
                if let Ok(state) = State::decode(&bytes) {
                    shared.learn(&state.into(), env);
                }
            }
        }
    }
}

/// Returns the manager's local replica, if it leads and has applied an entry of its term.
fn primary(groups: &Replicas) -> Option<&Replica> {
    groups.by_id(MANAGER).filter(|group| group.may_drive())
}
