//! Distributes the newest state of the shard manager (the cluster map) to every node.
//!
//! A node with a replica of the manager uses that replica's applied state. To all other nodes the primary
//! sends it when it has changed, at most ten times a second, and again until they report that they hold it.
//! Of two states the one with more entries in it is newer, unless entries were lost meanwhile
//! ([`kvorum_manager::State::newness`]).
//!
//! A state grows with the cluster, up to hundreds of kilobytes. So a node that was sent
//! the last state gets only the changes ([`crate::format::changes`]). In any doubt it gets the whole state:
//! from a new primary, while its link is broken, when it does not report the state in time, and when it
//! cannot apply the changes, which it reports immediately.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_base::{Index, NodeId};
use kvorum_manager::{MANAGER, State};

use super::reports::Reports;
use crate::env::Env;
use crate::format::changes;
use crate::format::manager::ManagerMessage;
use crate::limits::STATE_RETRY_TICKS;
use crate::peers::Peers;
use crate::replica::Replica;
use crate::shared::Shared;

/// Tracks which version of the shard manager's state was last sent to each node, and when.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    sent: BTreeMap<NodeId, (Index, u64)>,
    /// The version and encoding of the last state sent to any node, as the base for the next delta.
    last: Option<(Index, Bytes)>,
}

impl Watchers {
    /// Sends the shard manager's state to nodes that have none or an old one, if this node is its primary.
    pub(super) fn push_state(
        &mut self,
        primary: Option<&Replica>,
        reports: &Reports,
        now: u64,
        peers: &mut Peers,
    ) {
        let Some(group) = primary else {
            *self = Self::default();
            return;
        };
        let state = group.summary().expect("a primary has a state");
        let Some(manager) = &state.header().manager else {
            return;
        };
        let newness = manager.newness();
        let members = &group.raft.membership().nodes;
        let mut encoded = None;
        for node in manager.nodes().keys() {
            if members.values().any(|member| member == node) {
                continue;
            }
            let sent = self.sent.get(node).copied();
            let is_sent =
                sent.is_some_and(|(sent, tick)| sent == newness && now < tick + STATE_RETRY_TICKS);
            if is_sent || reports.held_by(*node) >= Some(newness) {
                continue;
            }
            let (whole, changes) = encoded.get_or_insert_with(|| self.encode(manager));
            let message = match (changes, sent) {
                (Some((old, changes)), Some((sent, _)))
                    if *old == sent && peers.is_connected(*node) =>
                {
                    ManagerMessage::StateChanges {
                        old: *old,
                        new: newness,
                        changes: changes.clone(),
                    }
                }
                _ => ManagerMessage::State(whole.clone()),
            };
            peers.send_manager(*node, message);
            self.sent.insert(*node, (newness, now));
        }
    }

    /// Forgets which state a node was sent, so that it next gets the full state and not a delta.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.sent.remove(&node);
    }

    /// Records a state that is about to be sent. Returns its full encoding and, if shorter, the delta from
    /// the previous state together with that state's version.
    fn encode(&mut self, state: &State) -> (Bytes, Option<(Index, Bytes)>) {
        let newness = state.newness();
        if let Some((_, whole)) = self.last.as_ref().filter(|(last, _)| *last == newness) {
            return (whole.clone(), None);
        }
        let whole = Bytes::from(state.encode());
        let last = self.last.replace((newness, whole.clone()));
        let changes =
            last.and_then(|(old, bytes)| Some((old, changes::encode(&bytes, &whole)?.into())));
        (whole, changes)
    }
}

/// Applies a delta to the local copy of the manager's state. If that fails, requests the full state.
pub(super) fn receive_state_changes(
    from: NodeId,
    old: Index,
    new: Index,
    changes: &[u8],
    env: &mut Env,
    shared: &mut Shared,
) {
    let held = env.cluster();
    if held.is_some_and(|held| held.newness() >= new) {
        return;
    }
    let changed = held
        .filter(|held| held.newness() == old)
        .and_then(|held| changes::apply(&held.encode(), changes).ok())
        .and_then(|bytes| State::decode(&bytes).ok());
    match changed {
        Some(state) => shared.learn(&state.into(), env),
        None => shared.peers.send_manager(from, ManagerMessage::WantsState),
    }
}

/// Sends the shard manager's state to a node that has an older copy and cannot find the manager's primary.
pub(super) fn maybe_pass_state_on(to: NodeId, held: Index, env: &Env, peers: &mut Peers) {
    let primary = peers.primary_of(MANAGER);
    if primary.is_some_and(|primary| primary != env.config.node)
        && let Some(state) = env.cluster().filter(|state| state.newness() > held)
    {
        peers.send_manager(to, ManagerMessage::State(state.encode().into()));
    }
}
