//! The node: a front end and the store behind it. Dispatch, and the end of a turn.
//!
//! Life of a turn: the shell hands in everything that is ready, event by event; Raft and the front end
//! process it. Then comes the end of the turn: each group proposes, persists, sends and applies as far as it
//! gets without new events; the log becomes one batch, the messages one frame for each peer and link, the
//! replies one output for each connection.
//!
//! A turn is bounded. An entry of a few kilobytes may ask for minutes of work, such as unions of large sets.
//! So commands count their work in units of about a nanosecond, and a turn applies and reads a fixed amount
//! for all groups together. An entry continues in the next turn, between two commands. Until the entry is
//! fully applied, the node does not compare, store or send the state under an index (`Shard::whole`). A
//! single command that takes longer leaves the event loop (`replica/executor`), and with several threads so
//! does every costly entry.
//!
//! A turn that has both a batch to send and entries to apply sends first. It ends with the write and the
//! frames of the next batch, and asks to be stepped `Again`. Then it applies the last batch while the disk
//! and the peers work. Otherwise the disk and the CPU would wait for each other.

use std::sync::Arc;

use kvorum_front::{self as front, Front};
use kvorum_kv::LEVEL_FLOOR;

use crate::background::{Chore, Foreground, WINDOW_TICKS};
use crate::clients::{Clients, NoPrimary};
use crate::compactor::Compactions;
use crate::effect::{Discarded, Effect, StopReason};
use crate::event::{Control, Event};
use crate::limits::{FAREWELL_TICKS, PASSES_PER_TURN};
use crate::log::Log;
use crate::long_step::LongStep;
use crate::meter::Activity;
use crate::replica::Replica;
use crate::status::Status;
use crate::store::Store;
use crate::store::backend::cluster_commands::EncodedMaps;
use crate::store::backend::questions::leaderships;
use crate::store::backend::reach::expected_level;
use crate::topology::voter_nodes;

/// The deterministic state machine of one server: all its Raft groups and client connections.
#[derive(Debug)]
pub struct Node {
    pub(crate) store: Store,
    clients: Clients,
    /// During a shutdown, the tick since which the node has stayed up only to redirect connected clients.
    farewell_since: Option<u64>,
    /// True if the last event-loop turn sent its log writes and messages early, and has yet to apply entries.
    owes_apply: bool,
    /// The index of the group that is served first in the next event-loop turn.
    first_group: usize,
    /// How many socket reads have delivered bytes to the front end (the layer that serves clients).
    socket_reads: u64,
}

impl Node {
    pub(crate) fn new(mut store: Store) -> Self {
        let mut clients = Clients::new(&store.env.config);
        store.follow_policies(&clients.front);
        store.follow_hold(&clients.front);
        announce_level(&store, &mut clients.front);
        clients.front.set_led(Vec::new());
        Self {
            store,
            clients,
            farewell_since: None,
            owes_apply: false,
            first_group: 0,
            socket_reads: 0,
        }
    }

    /// Handles one event and appends the resulting I/O requests to `effects`. Deterministic: the same events
    /// give the same effects.
    pub fn step(&mut self, event: Event<'_>, effects: &mut Vec<Effect>) {
        let (store, front) = (&mut self.store, &mut self.clients.front);
        match event {
            Event::Front(event) => {
                self.socket_reads += u64::from(matches!(event, front::Event::Bytes { .. }));
                front.step(event, store);
                store.env.now_us = front.now_us();
            }
            Event::Peer { from, frame } => store.peer_frame(from, &frame, front),
            Event::PeerReset { node } => {
                store.peer_reset(node);
                front.peer_reset(node);
            }
            Event::Synced { upto } => store.synced(upto, effects),
            Event::NoRoom { batch } => store.shared.log.no_room_for(batch),
            Event::DiskSpace(bytes) => store.env.disk_space.free_bytes = Some(bytes),
            Event::MemoryExhausted(is_so) => store.set_memory_exhausted(is_so, effects),
            Event::Compact => {
                (store.shared.compactor).begin(store.groups.iter().map(|group| group.id));
            }
            Event::MemoryOverhead(bytes) => store.shared.headrooms.overhead_bytes = bytes,
            Event::Cpu(time) => {
                let activity = self.activity();
                self.store.measure(time, activity);
            }
            Event::SegmentReady { segment } => store.shared.log.segment_ready(segment),
            Event::SegmentRefused { segment } => store.shared.log.segment_refused(segment),
            Event::SnapshotStored {
                group,
                number,
                result,
            } => store.snapshot_stored(group, number, result, effects),
            Event::ChunkStored { group, number } => store.chunk_stored(group, number),
            Event::LogRead(read) => store.log_read(*read),
            Event::Scrubbed(scrub) => store.scrubbed(scrub),
            Event::GraphsLoaded(loaded) => store.indexes.graphs_loaded(*loaded),
            Event::StateLoaded { group, result } => store.state_loaded(group, *result, effects),
            Event::LongStepEnded(step) => match *step {
                LongStep::Shard(step) => {
                    effects.extend(store.end_long_step(step).map(Effect::Discard));
                    front.keys_are_back();
                }
                LongStep::Speculation(run) => front.end_long_speculation(*run, store),
            },
            Event::Tick => self.tick(effects),
            Event::Clocks(now_us, wall) => {
                front.step(front::Event::Clocks(now_us, wall), store);
                store.set_clocks(front.clocks_us(), wall);
            }
            Event::Control(control) => {
                if control == Control::Shutdown {
                    front.step(front::Event::Shutdown, store);
                }
                store.control(&control);
            }
            Event::EndOfTurn => self.end_of_turn(effects),
        }
        self.hand_over_notices();
    }

    pub fn front(&mut self) -> &mut Front {
        &mut self.clients.front
    }

    fn tick(&mut self, effects: &mut Vec<Effect>) {
        let (store, front) = (&mut self.store, &mut self.clients.front);
        if store.is_busy() || front.has_long_speculations() {
            front.note_busy();
        }
        if store.moves_long_element() {
            front.expect_stall();
        }
        front.step(front::Event::Tick, store);
        store.env.follow_pauses(front, &store.shared.peers);
        if store.env.now_tick.is_multiple_of(WINDOW_TICKS) {
            pace_background(store, front);
        }
        store.tick(effects);
        store.follow_catalog(front);
        store.follow_hold(front);
        front.take_ranges(&store.env.ranges);
        announce_level(store, front);
        front.set_led(leaderships(
            &store.groups,
            &store.shared.log,
            store.env.now_tick,
        ));
        store.report_health(front);
        store.watch_links(front);
        self.go_on_stopping(effects);
    }

    fn activity(&self) -> Activity {
        let (front, counters) = (
            self.clients.front.counters(),
            &self.store.shared.out.counters,
        );
        Activity {
            socket_reads: self.socket_reads,
            requests: front.commands,
            entering_writes: front.routed_writes,
            of_clients: [
                front.client_commands,
                front.plain_commands,
                front.pipelined_commands,
            ],
            entries: counters.entries_applied,
            heartbeats: counters.heartbeats_received,
            ticks: self.store.env.now_tick,
            upkeep_units: self.store.shared.background.upkeep_units,
        }
    }

    /// Returns the total work in units of about a nanosecond. The simulator derives CPU time from it.
    #[must_use]
    pub fn work_units(&self) -> u64 {
        self.store.shared.meter.work_units(&self.activity())
    }

    #[inline]
    fn hand_over_notices(&mut self) {
        let (shared, front) = (&mut self.store.shared, &mut self.clients.front);
        shared.out.hand_over(front);
        if std::mem::take(&mut shared.out.members_changed) {
            front.readdress(&self.store.env.config.of_front());
            self.store.maps = EncodedMaps::default();
        }
    }

    /// Lets the front end (the layer that serves clients) continue its waiting requests. Returns whether
    /// there were any.
    fn advance_front(&mut self) -> bool {
        self.hand_over_notices();
        let (store, front) = (&mut self.store, &mut self.clients.front);
        let has_work = front.retries_held() || front.has_work();
        if has_work {
            // Refresh the routing table: this node may have gained or lost a slot or a leadership.
            store.groups.update_slots();
            store.check_for_room();
            front.advance(store);
        }
        has_work
    }

    /// Emits log writes and peer messages before applying entries, so that the disk and the peers work
    /// meanwhile. Applying takes as long as an fsync, so without this overlap a busy shard's throughput would
    /// halve. Returns true if this event-loop turn ends here, leaving entries to apply in the next.
    fn hands_out_first(&mut self, effects: &mut Vec<Effect>) -> bool {
        if std::mem::take(&mut self.owes_apply) || !self.store.serving() {
            return false;
        }
        for group in self.store.groups.iter_mut() {
            group.drive_raft(
                &self.clients.front,
                effects,
                &self.store.env,
                &mut self.store.shared,
            );
        }
        if !self.store.groups.iter().any(Replica::has_to_apply) {
            return false;
        }
        let before = effects.len();
        self.store.forward_published(&mut self.clients.front);
        self.store.seal(effects);
        self.owes_apply = effects.len() > before;
        self.owes_apply
    }

    fn end_of_turn(&mut self, effects: &mut Vec<Effect>) {
        (self.store.shared.headrooms).exchange(&mut self.clients.front);
        self.advance_front();
        let store = &mut self.store;
        (store.memory).make_room(&mut store.groups, &store.env, &mut store.shared);
        if self.hands_out_first(effects) {
            effects.push(Effect::Again);
            return;
        }
        if self.store.serving() {
            self.store.begin_turn();
            let first = std::mem::take(&mut self.first_group);
            for pass in 1..=PASSES_PER_TURN {
                self.end_turns_of_groups(first, effects);
                if pass == PASSES_PER_TURN || !self.advance_front() {
                    break;
                }
            }
            let (store, long_reads) = (&mut self.store, self.clients.long_reads.running());
            let (groups, env, shared) = (&mut store.groups, &mut store.env, &mut store.shared);
            (store.indexes).keep_up(long_reads, groups, effects, env, shared);
            store.manager.end_of_turn(groups, env, shared);
            groups.update_slots();
            for group in groups.iter_mut() {
                group.maybe_begin_long_step(env, shared);
            }
        }
        self.hand_over_notices();
        let (
            store,
            Clients {
                front, long_reads, ..
            },
        ) = (&mut self.store, &mut self.clients);
        store.shared.out.counters.turns += 1;
        if store.groups.has_newer_policies(&store.shared.eviction) {
            // Adopt new eviction policies now: the client that set them expects them for its next request.
            store.follow_catalog(front);
        }
        (store.memory).measure_room(&mut store.groups, &store.env, &mut store.shared);
        store.waits.answer(front, &store.groups, store.env.now_tick);
        long_reads.go_on(front);
        for run in front.take_long_speculations() {
            let step = LongStep::Speculation(Box::new(run));
            effects.push(Effect::RunLongStep(Box::new(step)));
        }
        for names in front.take_spread_waits() {
            store.shared.co_access.count_wait(names);
        }
        store.forward_published(front);
        store.seal(effects);
        let more_to_do = std::mem::take(&mut store.shared.out.more_to_do);
        self.flush(effects);
        let Clients {
            front, long_reads, ..
        } = &self.clients;
        if more_to_do
            || front.has_work()
            || front.retries_held()
            || front.has_backlog()
            || !long_reads.is_empty()
        {
            effects.push(Effect::Continue);
        }
        self.store.shared.out.take_notes(effects);
    }

    fn flush(&mut self, effects: &mut Vec<Effect>) {
        self.clients.send_confirmed();
        self.clients.front.flush();
        effects.extend(self.clients.front.effects().map(Effect::Front));
    }

    /// Advances each group as far as it can go in this turn. All groups share one time budget, and the group
    /// that uses it up runs last in the next turn.
    fn end_turns_of_groups(&mut self, first: usize, effects: &mut Vec<Effect>) {
        let (groups, shared) = (&mut self.store.groups, &mut self.store.shared);
        let count = groups.len();
        for at in (first..first + count).map(|position| position % count) {
            let had_time = shared.budget.has_time();
            groups[at].end_of_turn(&mut self.clients, effects, &self.store.env, shared);
            if had_time && !shared.budget.has_time() {
                self.first_group = at + 1;
            }
        }
    }

    /// Continues a shutdown. Stops once the node leads no group, no reply is pending and the clients are
    /// redirected, or after a request timeout.
    fn go_on_stopping(&mut self, effects: &mut Vec<Effect>) {
        let Some(since) = self.store.stopping else {
            return;
        };
        // Wait for a leadership transfer only if another voter is alive to take over.
        let election_ticks = u64::from(self.store.env.config.election_ticks_min);
        let heard_since = self.store.env.now_tick.saturating_sub(election_ticks);
        let peers = &self.store.shared.peers;
        let has_heirs =
            |group: &Replica| peers.has_contact_with_any(voter_nodes(&group.raft), heard_since);
        let owes = |group: &Replica| {
            group.raft.is_leader() || group.raft.awaits_successor() || group.may_have_to_publish()
        };
        let mut groups = self.store.groups.iter();
        let busy = groups.any(|group| group.is_busy() || owes(group) && has_heirs(group))
            || !self.clients.long_reads.is_empty();
        let in_time = self.store.env.now_tick - since < self.store.env.config.deadline_ticks;
        // Wait for forwarded requests too: they continue even while this node's own log accepts no writes.
        let forwards = !self.clients.front.is_finished();
        if in_time && (forwards || self.store.serving() && (busy || self.lingers())) {
            return;
        }
        for group in self.store.groups.iter_mut() {
            group.give_up_writes(NoPrimary::Fail, &self.store.env, &mut self.store.shared);
        }
        self.hand_over_notices();
        self.clients.front.give_up_all();
        self.flush(effects);
        effects.extend((self.store.shared.peers.witness.take_file()).map(Effect::KeepEvidence));
        effects.push(Effect::Stop(Box::new(StopReason::Shutdown)));
    }

    /// Returns whether a stopping node that has handed over its shards must stay up for messages or clients.
    fn lingers(&mut self) -> bool {
        let has_left = self.clients.front.leave();
        self.says_farewell() || !has_left
    }

    /// Returns whether a stopping node should stay up to redirect its remaining clients. It also stays up
    /// while it holds requests that wait for a new leader to be known.
    fn says_farewell(&mut self) -> bool {
        let alone = |group: &Replica| group.raft.membership().voters.len() == 1;
        if self.clients.front.connections() == 0 || self.store.groups.iter().any(alone) {
            return false;
        }
        let now_tick = self.store.env.now_tick;
        let since = *self.farewell_since.get_or_insert(now_tick);
        self.clients.front.held() > 0 || now_tick - since < FAREWELL_TICKS
    }

    /// Takes all shards' data out of the stopped node, so that shutdown need not spend seconds freeing it.
    pub fn take_states(&mut self) -> Discarded {
        let groups = self.store.groups.iter_mut();
        Discarded::new(
            groups
                .map(|group| group.replace_state(None))
                .collect::<Vec<_>>(),
        )
    }

    #[must_use]
    pub fn cluster(&self) -> Option<&Arc<kvorum_manager::State>> {
        self.store.env.topology.cluster.as_ref()
    }

    /// Returns the newest known catalog of functions, users, settings and indexes.
    #[must_use]
    pub fn catalog(&self) -> &Arc<kvorum_kv::Catalog> {
        self.clients.front.catalog()
    }

    /// Returns the bytes per second that snapshot writes may use under the client load; `None` for unlimited.
    #[must_use]
    pub fn snapshot_rate(&self) -> Option<u64> {
        self.store.shared.background.rate_of(Chore::Snapshot)
    }

    /// Returns the results of the memory compactions that [`Event::Compact`] has started.
    #[must_use]
    pub fn compactions(&self) -> Compactions {
        self.store.shared.compactor.done()
    }

    /// Returns whether any replica has applied only a part of an entry. Its state cannot be hashed then.
    #[must_use]
    pub fn is_within_entry(&self) -> bool {
        let mut executors = self.store.groups.iter().map(|group| &group.executor);
        executors.any(|executor| executor.has_state() && executor.whole().is_none())
    }

    #[must_use]
    pub fn wal(&self) -> &Log {
        &self.store.shared.log
    }

    /// Checks every invariant. For tests and the simulator.
    ///
    /// # Panics
    /// If one does not hold.
    pub fn check(&self) {
        self.clients.front.check();
        for group in self.store.groups.iter() {
            group.raft.check();
            if let Some(state) = group.summary() {
                state.check();
                group.moves.check(state.moves());
            }
        }
    }

    #[must_use]
    pub fn status(&self) -> Status {
        self.store.status(self.clients.front.status())
    }
}

/// Feeds the client latency since the last call into the budget for background work.
fn pace_background(store: &mut Store, front: &mut front::Front) {
    let (requests, took_us) = front.take_latency();
    let applied = store.shared.out.counters.commands_applied;
    store.shared.background.follow(Foreground {
        requests,
        took_us,
        applied,
    });
}

/// Passes the cluster's feature level, and the features that it enables, to the front end.
fn announce_level(store: &Store, front: &mut Front) {
    let is_upgraded = expected_level(&store.groups, &store.env, &store.shared.peers) > LEVEL_FLOOR;
    let node = store.env.config.node;
    front.set_member(front::Member {
        node,
        is_voter: store.env.topology.has_replicas_on(node),
        is_deaf: !store.serving() || store.shared.peers.witness.is_suspended(),
        confirms: is_upgraded && store.shared.peers.may_all_confirm(),
    });
    let (peers, config) = (&store.shared.peers, &store.env.config);
    let newest = u32::from(config.level_max);
    let is_expected = peers.level_in_use < newest
        && is_upgraded
        && (config.members.keys()).all(|node| peers.can_apply(*node, newest));
    let is_guess = is_expected
        && store.env.has_just_begun()
        && store.env.common_level(&Default::default(), peers).is_none();
    front.set_level(
        peers.level_in_use,
        if is_expected {
            newest
        } else {
            peers.level_in_use
        },
        is_guess,
    );
}
