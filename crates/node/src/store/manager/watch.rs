//! Every node holds the newest state of the shard manager that it has heard of.
//!
//! A node with a replica of the manager uses that replica's applied state. To all other nodes the primary
//! sends it when it has changed, at most ten times a second, and again until they report that they hold it.
//! Of two states the one with more entries in it is newer, unless entries were lost meanwhile
//! ([`kvorum_cluster::State::newness`]).
//!
//! A state grows with the cluster, up to hundreds of kilobytes. So a node of level 4 that was sent the last
//! state gets only the changes ([`crate::format::changes`]). In any doubt it gets the whole state: from a new
//! primary, while its link is broken, when it does not report the state in time, and when it cannot apply the
//! changes, which it reports at once.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_base::{Index, NodeId, Slot, SlotSet};
use kvorum_cluster::limits::{MOVE_BYTES_MAX, MOVE_SLOTS_MAX};
use kvorum_cluster::{MANAGER, Mode, State, reported_slot_bytes};

use crate::format::changes;
use crate::format::manager::{Led, ManagerMessage, Report};
use crate::limits::{HEAVY_SLOTS_MAX, LARGE_SLOTS_MAX, REPORT_TICKS, STATE_RETRY_TICKS};
use crate::store::Store;

/// The slot size above which a move reaches its byte limit before its slot limit.
const LARGE: u64 = MOVE_BYTES_MAX / MOVE_SLOTS_MAX as u64;

/// The newness of the state last sent to each watching node, and the tick.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    sent: BTreeMap<NodeId, (Index, u64)>,
    /// The last state that was sent to any node: its newness and its bytes.
    last: Option<(Index, Bytes)>,
}

impl Watchers {
    /// The node will be sent the whole state.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.sent.remove(&node);
    }

    /// Records a state that is about to be sent. Returns its full encoding and, if shorter, its changes since
    /// the previous state together with that state's newness.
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

impl Store {
    /// Adopts the state that the manager's local replica has applied.
    pub(super) fn learn_from_own_replica(&mut self) {
        let group = self.groups.iter().find(|group| group.id == MANAGER);
        let state = group.and_then(|group| group.summary());
        if let Some(manager) = state.and_then(|state| state.header().manager.as_ref()) {
            self.shared.learn(manager, &mut self.env);
        }
    }

    /// As primary: sends the state to the nodes that have none, or an old one.
    pub(super) fn push_state(&mut self) {
        let Some(at) = self.manager_seat() else {
            self.manager.watchers = Watchers::default();
            return;
        };
        let group = &self.groups[at];
        let state = group.summary().expect("a primary has a state");
        let Some(manager) = &state.header().manager else {
            return;
        };
        let (now, newness) = (self.env.now_tick, manager.newness());
        let members = &group.raft.membership().nodes;
        let mut encoded = None;
        for node in manager.nodes().keys() {
            if members.values().any(|member| member == node) {
                continue;
            }
            let shared = &mut self.shared;
            let report = self.manager.reports.get(node);
            let held = report.map_or(Index::ZERO, |(report, _)| report.held);
            let sent = self.manager.watchers.sent.get(node).copied();
            let is_sent =
                sent.is_some_and(|(sent, tick)| sent == newness && now < tick + STATE_RETRY_TICKS);
            if is_sent || (held >= newness && report.is_some()) {
                continue;
            }
            let (whole, changes) =
                encoded.get_or_insert_with(|| self.manager.watchers.encode(manager));
            let message = match (changes, sent) {
                (Some((old, changes)), Some((sent, _)))
                    if *old == sent && shared.peers.shares_level_4(*node) =>
                {
                    ManagerMessage::StateChanges {
                        old: *old,
                        new: newness,
                        changes: changes.clone(),
                    }
                }
                _ => ManagerMessage::State(whole.clone()),
            };
            shared.peers.send_manager(*node, message);
            self.manager.watchers.sent.insert(*node, (newness, now));
        }
    }

    /// Applies changes to the state that is held here, or asks their sender for the whole state.
    pub(super) fn hear_state_changes(
        &mut self,
        from: NodeId,
        (old, new): (Index, Index),
        changes: &[u8],
    ) {
        let held = self.cluster();
        if held.is_some_and(|held| held.newness() >= new) {
            return;
        }
        let changed = held
            .filter(|held| held.newness() == old)
            .and_then(|held| changes::apply(&held.encode(), changes).ok())
            .and_then(|bytes| State::decode(&bytes).ok());
        match changed {
            Some(state) => self.shared.learn(&state.into(), &mut self.env),
            None => self
                .shared
                .peers
                .send_manager(from, ManagerMessage::WantsState),
        }
    }

    /// Sends this node's report to the manager's primary.
    pub(super) fn report(&mut self) {
        let own = self.env.config.node;
        let report = self.own_report();
        let now = self.env.now_tick;
        self.manager.reported = report.held;
        match self.shared.peers.primary_of(MANAGER) {
            Some(node) if node != own => {
                let message = ManagerMessage::Report(report);
                self.shared.peers.send_manager(node, message);
            }
            _ => drop(self.manager.reports.insert(own, (report, now))),
        }
    }

    /// Reports to all nodes while no primary is heard, so that one with a newer state sends it. Otherwise:
    ///
    /// 1. Node 2 is down while node 4 joins and becomes the manager's primary.
    /// 2. Node 2 returns. Only node 4 would tell it of node 4, over a link that node 2 has to dial.
    pub(super) fn maybe_seek_state(&mut self) {
        let shared = &self.shared;
        let is_heard = |node| shared.peers.silent_ticks(node, self.env.now_tick) < 2 * REPORT_TICKS;
        if self.env.topology.cluster.is_none()
            || shared.peers.primary_of(MANAGER).is_some_and(is_heard)
        {
            return;
        }
        let report = self.own_report();
        for node in self.env.config.members.keys() {
            let message = ManagerMessage::Report(report.clone());
            self.shared.peers.send_manager(*node, message);
        }
    }

    /// Sends the state to a node that holds an older one and reports here although the primary is elsewhere.
    pub(super) fn maybe_pass_state_on(&mut self, to: NodeId, held: Index) {
        let primary = self.shared.peers.primary_of(MANAGER);
        if primary.is_some_and(|primary| primary != self.env.config.node)
            && let Some(state) = self.cluster().filter(|state| state.newness() > held)
        {
            let message = ManagerMessage::State(state.encode().into());
            self.shared.peers.send_manager(to, message);
        }
    }

    fn own_report(&self) -> Report {
        let (shared, tick_ms) = (&self.shared, self.env.config.tick_ms);
        let held = self.cluster().map(State::newness);
        let mut report = Report {
            held: held.unwrap_or_default(),
            ..Report::default()
        };
        let mut silent = BTreeMap::new();
        for group in self.leaders() {
            let state = group.summary().expect("a primary has a state");
            report.led.push(Led {
                group: group.id,
                term: group.raft.term(),
                bytes: state.memory_bytes(),
            });
            for node in group.raft.membership().nodes.values() {
                let ticks = shared.peers.silent_ticks(*node, self.env.now_tick);
                if ticks > 0 {
                    silent.insert(*node, ticks * tick_ms);
                }
            }
        }
        report.silent = silent.into_iter().collect();
        report.slots = self.large_slots();
        report.lost = shared.peers.lost().collect();
        report.is_full = shared.log.is_full() || self.env.disk_space.is_short();
        report.builds_indexes = self.knows_of_indexes()
            && self
                .groups
                .iter()
                .any(|group| group.executor.loads_soon() || group.awaits_indexes(&self.env));
        report
    }

    /// Slots of groups led here that have to move, and are much larger than most; and the heavy ones.
    fn large_slots(&self) -> Vec<(Slot, u64)> {
        let Some(cluster) = &self.env.topology.cluster else {
            return Vec::new();
        };
        let mut large = Vec::new();
        let wanted = &cluster.newest().slots;
        for group in self.leaders() {
            let id = Some(group.id);
            let mut leaving = SlotSet::none();
            for (first, last, _) in wanted.runs().filter(|(_, _, wanted)| **wanted != id) {
                let here = |slot: &Slot| group.served().contains(*slot);
                for slot in (first..=last).map(Slot).filter(here) {
                    leaving.insert(slot);
                }
            }
            if leaving.is_empty() {
                continue;
            }
            let state = group.summary().expect("a primary has a state");
            let sizes = state.memory_by_slot(&leaving);
            let least = reported_slot_bytes(state.memory_bytes(), group.served().len().into());
            large.extend(sizes.filter(|(_, bytes)| *bytes > least));
        }
        large.sort_unstable();
        large.truncate(LARGE_SLOTS_MAX);
        if cluster.together().mode != Mode::NotBegun {
            let heavy = self.heavy_slots().into_iter();
            large.extend(heavy.take(LARGE_SLOTS_MAX - large.len()));
        }
        // Deduplicate and sort by slot.
        BTreeMap::from_iter(large).into_iter().collect()
    }

    /// Large slots with more than twice the usual bytes of their shard, the largest first. When slots are
    /// brought together, the others should go to them. A full node gives them away first.
    fn heavy_slots(&self) -> Vec<(Slot, u64)> {
        let mut heavy = Vec::new();
        for group in self.leaders() {
            let state = group.summary().expect("a primary has a state");
            let (bytes, served) = (state.memory_bytes(), group.served());
            if bytes > LARGE {
                let least = LARGE.max(2 * bytes / served.len().max(1) as u64);
                let sizes = state.memory_by_slot(served);
                heavy.extend(sizes.filter(|(_, bytes)| *bytes > least));
            }
        }
        heavy.sort_unstable_by_key(|(slot, bytes)| (Reverse(*bytes), *slot));
        heavy.truncate(HEAVY_SLOTS_MAX);
        heavy
    }
}
