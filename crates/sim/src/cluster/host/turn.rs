//! One event-loop iteration (*turn*) of a node: it handles the queued events, and its effects are executed.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_base::{GroupId, NodeId, UnixMillis};
use kvorum_node::format::evidence::Evidence;
use kvorum_node::format::peer::{self, PeerMessage};
use kvorum_node::{Effect, Event, SegmentId, StopReason};

use super::{End, Host, Incoming, Process, State};
use crate::checkers::time::true_time;
use crate::cluster::Cluster;
use crate::cluster::coverage::Mark;
use crate::cluster::options::{Danger, node_id};
use crate::cluster::sockets::Arrival;
use crate::disk::{Disk, FileName};
use crate::world::{Time, ms};

impl Host {
    pub(super) fn schedule_turn(self: &Rc<Self>, state: &mut State) {
        let cluster = self.cluster();
        let State { process, prng, .. } = state;
        let Some(process) = process else { return };
        if process.is_paused || process.is_turn_due {
            return;
        }
        process.is_turn_due = true;
        let life = process.life;
        let delay = prng.below(cluster.options.turn_delay_max.as_micros() as u64 + 1);
        let delay = delay.max(process.usage.busy_us(cluster.world.now()));
        let host = Rc::clone(self);
        cluster
            .world
            .after(Duration::from_micros(delay), move || host.turn(life));
    }

    /// Runs one event-loop iteration: passes the queued events to the node, and executes its effects.
    fn turn(self: &Rc<Self>, life: u64) {
        let cluster = self.cluster();
        let mut state = self.state.borrow_mut();
        let wall = self.wall(&state, cluster.world.now());
        let now_us = cluster.world.now().0 - state.suspended_us;
        let cpu = state.cpu;
        let State { process, disk, .. } = &mut *state;
        let Some(process) = process.as_mut().filter(|process| process.life == life) else {
            return;
        };
        process.is_turn_due = false;
        if process.is_paused {
            return;
        }
        let mut effects = Vec::new();
        process.report_time(now_us as u32, wall, &mut effects);
        process.run_threads(now_us as u32, wall, &cluster);
        process.work(cpu, cluster.world.now(), &mut effects);
        let reads_before = process.counted.reads;
        let counters = *process.node.counters();
        cluster.count(&process.counted, &counters);
        if counters.snapshots_unreadable + counters.moves_broken > 0 {
            // A node has received an unreadable snapshot or slot move. The simulated network never corrupts
            // messages, so the node must have mixed the chunks of two transfers.
            let text = format!("node {} was sent a mixture", node_id(self.index));
            cluster.fail("snapshot-transfer", text);
        }
        let has_installed = counters.snapshots_installed > process.counted.snapshots_installed;
        process.counted = counters;
        let at_front = *process.node.front().counters();
        cluster.count_at_front(&process.counted_at_front, &at_front);
        process.counted_at_front = at_front;
        let mut judge = cluster.judge.borrow_mut();
        let seen = judge.observe(
            self.index,
            &process.node,
            counters.reads > reads_before,
            cluster.world.now(),
        );
        drop(judge);
        cluster.saw(seen);
        self.remember(process, &cluster);
        self.note_repair(process, disk, &cluster);
        if has_installed && cluster.options.has(Danger::Kill) && state.prng.chance(1, 3) {
            // Kill the process while it replaces its log by the snapshot that it has just installed.
            state.ambush = Some(End::Killed);
        }
        self.check_suspension(&mut state);
        let is_over = self.carry_out(&mut state, effects, &cluster);
        let now = cluster.world.now();
        if (state.process.iter()).any(|process| process.sockets.threads.have_work(now)) {
            self.schedule_turn(&mut state);
        }
        drop(state);
        if is_over {
            self.end(End::Killed);
            cluster.rise_later(self);
        }
    }

    /// Counts the repair of a damaged snapshot, once its file has been replaced.
    fn note_repair(&self, process: &Process, disk: &Disk, cluster: &Cluster) {
        let node = &process.node;
        let has_state = |group| {
            let replica = node.inspect(GroupId(group));
            replica.is_none_or(|replica| replica.summary.is_some())
        };
        let is_flipped_there = |flipped: &FileName| match flipped {
            FileName::Snapshot { group, .. } => !has_state(*group) || disk.read(flipped).is_some(),
            _ => false,
        };
        if self
            .awaits_repair
            .borrow_mut()
            .take_if(|flipped| !is_flipped_there(flipped))
            .is_some()
        {
            cluster.hit(Mark::Repairs);
        }
    }

    /// Writes the node's copy of the shard manager's state to disk after a delay, if it has changed.
    fn remember(self: &Rc<Self>, process: &mut Process, cluster: &Cluster) {
        let known = process.node.cluster().filter(|_| cluster.options.seats());
        let Some(known) = known.filter(|known| known.epoch() > process.written) else {
            return;
        };
        process.written = known.epoch();
        let (host, life, known) = (Rc::clone(self), process.life, Arc::clone(known));
        let delay = ms(1 + cluster.world.below(100));
        cluster.world.after(delay, move || {
            if host.is_in_life(life) {
                host.state.borrow_mut().remembered = Some(known);
            }
        });
    }

    fn wall(&self, state: &State, now: Time) -> UnixMillis {
        UnixMillis(true_time(now).saturating_add_signed(state.wall_offset_ms))
    }

    /// Sends the process regular ticks until it ends.
    pub(super) fn keep_time(self: &Rc<Self>, life: u64) {
        let cluster = self.cluster();
        let tick = ms(cluster.options.tick_ms);
        let world = cluster.world.clone();
        let host = Rc::clone(self);
        drop(cluster.world.spawn(async move {
            loop {
                world.sleep(tick).await;
                if !host.is_in_life(life) {
                    return;
                }
                host.deliver(life, Incoming::Tick);
            }
        }));
    }

    pub(super) fn is_in_life(&self, life: u64) -> bool {
        let state = self.state.borrow();
        state
            .process
            .as_ref()
            .is_some_and(|process| process.life == life)
    }

    /// Executes the node's effects in order. Returns true if the node asks to stop.
    pub(super) fn carry_out(
        self: &Rc<Self>,
        state: &mut State,
        effects: Vec<Effect>,
        cluster: &Rc<Cluster>,
    ) -> bool {
        for effect in effects {
            match effect {
                Effect::Append {
                    segment,
                    offset,
                    upto,
                    frame,
                } => self.append(state, upto, segment, offset as usize, &frame),
                Effect::KeepEvidence(bytes) => {
                    state.evidence = Evidence::decode(&bytes).expect("a node's own file");
                }
                Effect::PrepareSegment { segment } => self.prepare_later(state, segment),
                Effect::FreeSegment { segment } => state.free_segment(segment, cluster),
                Effect::Notify { .. } if state.is_congested => {}
                Effect::Send { to, frame, .. } | Effect::Notify { to, frame } => {
                    self.send(state, to, &frame);
                }
                Effect::Front(effect) => self.carry_out_at_sockets(state, effect, cluster),
                Effect::StoreSnapshot {
                    group,
                    number,
                    writer,
                } => self.store_snapshot(state, group, number, writer),
                Effect::StoreChunk {
                    group,
                    number,
                    chunk,
                    is_last,
                } => {
                    self.store_chunk(state, (group, number), &chunk, is_last);
                }
                Effect::AbandonSnapshot { group, number } => state.abandon(group, number),
                Effect::ReadLog(read) => self.read_log(state, read),
                Effect::Scrub(scrub) => self.scrub(state.lives, scrub),
                Effect::LoadState(reload) => {
                    cluster.hit(Mark::Reloads);
                    let (config, recovered) = reload.unpack();
                    self.load_after_a_while(state, config, recovered);
                }
                Effect::RunLongStep(step) => self.run_later(state, step),
                Effect::Discard(discarded) => drop(discarded),
                Effect::DropSnapshot { group, number } => {
                    let group = group.get();
                    state.disk.remove(&FileName::Snapshot { group, number });
                }
                // Ignore peers' addresses, which the simulated network does not need, and the graph files of
                // vector indexes, without which vector searches stay exact.
                Effect::Peers(_) | Effect::GraphFiles(_) => {}
                Effect::RaiseLevel(level) => self.raise_level(state, level, cluster),
                Effect::Again | Effect::Continue => self.schedule_turn(state),
                Effect::Managed { token, answer } => cluster.managed(token, *answer),
                Effect::Note(note) => {
                    cluster.trace(|| format!("node {}: {}", node_id(self.index), note.text));
                }
                Effect::Stop(reason) => {
                    self.note_stop(&reason);
                    return true;
                }
            }
        }
        false
    }

    fn raise_level(&self, state: &mut State, level: u32, cluster: &Cluster) {
        cluster.hit(Mark::LevelsRaised);
        let node = node_id(self.index);
        let binary_level = state.process.as_ref().map(|process| process.binary_level);
        if binary_level.is_some_and(|binary_level| level > binary_level.into()) {
            let text =
                format!("node {node} keeps data of level {level}, {binary_level:?} is known");
            cluster.fail("levels", text);
        }
        state.level = state.level.max(level);
    }

    /// Runs, after a delay, commands that the node has moved to another thread. The delay is mostly under 2
    /// ms, but may outlast an election. It is always short while a test counts the wake-ups of blocked
    /// clients, since a long delay would cause more of them.
    fn run_later(self: &Rc<Self>, state: &mut State, mut step: Box<kvorum_node::LongStep>) {
        let counts_costs = self.cluster().options.has_workers && self.cluster().is_calm.get();
        let may_be_slow = self.cluster().options.has_slow_steps && !counts_costs;
        let most_us = if !step.is_parallel() && state.prng.chance(1, 200) && may_be_slow {
            1_500_000
        } else {
            2_000
        };
        let (host, life, delay) = (
            Rc::clone(self),
            state.lives,
            Duration::from_micros(state.prng.below(most_us)),
        );
        self.cluster().world.after(delay, move || {
            step.run();
            host.deliver(life, Incoming::LongStepEnded(step));
        });
    }

    fn carry_out_at_sockets(
        self: &Rc<Self>,
        state: &mut State,
        effect: kvorum_front::Effect,
        cluster: &Rc<Cluster>,
    ) {
        let process = state.process.as_mut().expect("it runs");
        if let kvorum_front::Effect::Output(conn) = effect
            && state.prng.chance(1, 20)
        {
            // Simulate a socket that accepted only part of the output, and is now writable again.
            process
                .inbox
                .push_back(Incoming::Socket(Arrival::Drained(conn)));
        }
        let next = process
            .sockets
            .carry_out(effect, process.node.front(), cluster);
        if !next.is_empty() {
            process.inbox.extend(next.into_iter().map(Incoming::Socket));
            self.schedule_turn(state);
        }
    }

    fn note_stop(&self, reason: &StopReason) {
        let cluster = self.cluster();
        match reason {
            StopReason::Shutdown => cluster.hit(Mark::Shutdowns),
            StopReason::Broken(text) => cluster.fail(
                "no-broken-node",
                format!("node {} stops: {text}", node_id(self.index)),
            ),
        }
    }

    fn send(&self, state: &State, to: NodeId, chunks: &[Bytes]) {
        let cluster = self.cluster();
        let frame = Bytes::from(chunks.concat());
        let (_, messages) = peer::decode(&frame.slice(peer::PREFIX_BYTES..))
            .expect("a node's own frame can be read");
        cluster.judge.borrow_mut().said(&messages);
        let is_raft = |message: &PeerMessage| matches!(message, PeerMessage::Raft { .. });
        if state.is_suspended && messages.iter().any(is_raft) {
            let text = format!(
                "node {} is suspended, and says {messages:?}",
                node_id(self.index)
            );
            cluster.fail("promises", text);
        }
        if state.is_lost {
            self.check_silence(&messages);
        }
        cluster.send(self.index, to, &frame);
    }

    /// Checks that a node that has lost its Raft log sends only pub/sub messages and notices of that loss.
    fn check_silence(&self, messages: &[PeerMessage]) {
        let is_harmless = |message: &PeerMessage| {
            matches!(
                message,
                PeerMessage::Lost | PeerMessage::Gone { .. } | PeerMessage::Published(_)
            )
        };
        if let Some(message) = messages.iter().find(|message| !is_harmless(message)) {
            self.cluster().fail(
                "silence",
                format!(
                    "node {} lost its promises and says {message:?}",
                    node_id(self.index)
                ),
            );
        }
    }
}

impl State {
    fn abandon(&mut self, group: GroupId, number: u64) {
        if let Some(process) = &mut self.process {
            process.arriving.remove(&(group, number));
        }
    }

    fn free_segment(&mut self, segment: SegmentId, cluster: &Cluster) {
        cluster.hit(Mark::Recycled);
        self.disk.free_segment(segment.0);
        self.flipped.take_if(|flipped| *flipped == segment);
        self.synced.retain(|frame| frame.segment != segment);
    }
}

impl Process {
    fn report_time(&mut self, now_us: u32, wall: UnixMillis, effects: &mut Vec<Effect>) {
        let moment = kvorum_front::Event::Moment(now_us);
        self.node.step(Event::Front(moment), effects);
        self.node.step(Event::Clocks(now_us, wall), effects);
    }

    fn run_threads(&mut self, now_us: u32, wall: UnixMillis, cluster: &Rc<Cluster>) {
        use kvorum_front::Event::{Clocks, Moment};
        let time = [Moment(now_us), Clocks(now_us, wall)];
        let waiting = self.sockets.run_threads(self.node.front(), time, cluster);
        for arrival in waiting.into_iter().rev() {
            self.inbox.push_front(Incoming::Socket(arrival));
        }
    }

    /// Passes all queued events to the node, ends its event-loop iteration, and charges the CPU time.
    fn work(&mut self, cpu: Option<super::Cpu>, now: Time, effects: &mut Vec<Effect>) {
        for incoming in std::mem::take(&mut self.inbox) {
            self.take_in(incoming, effects);
        }
        self.node.step(Event::EndOfTurn, effects);
        if let Some(time) = self.usage.count(self.node.work_units(), cpu, now) {
            self.node.step(Event::Cpu(time), effects);
        }
    }

    fn take_in(&mut self, incoming: Incoming, effects: &mut Vec<Effect>) {
        let event = match incoming {
            Incoming::Socket(arrival) => {
                let own = self.sockets.threads.divert(arrival);
                if let Some(event) = own.as_ref().and_then(|arrival| self.sockets.event(arrival)) {
                    self.node.step(Event::Front(event), effects);
                }
                return;
            }
            Incoming::Peer { from, frame } => Event::Peer { from, frame },
            Incoming::PeerReset(node) => Event::PeerReset { node },
            Incoming::Synced(upto) => Event::Synced { upto },
            Incoming::DiskSpace(bytes) => Event::DiskSpace(bytes),
            Incoming::NoRoom(batch) => Event::NoRoom { batch },
            Incoming::SegmentReady(segment) => Event::SegmentReady { segment },
            Incoming::SegmentRefused(segment) => Event::SegmentRefused { segment },
            Incoming::SnapshotStored(group, number, result) => Event::SnapshotStored {
                group,
                number,
                result,
            },
            Incoming::ChunkStored(group, number) => Event::ChunkStored { group, number },
            Incoming::LogRead(read) => Event::LogRead(read),
            Incoming::Scrubbed(scrub) => Event::Scrubbed(scrub),
            Incoming::StateLoaded(group, result) => Event::StateLoaded { group, result },
            Incoming::LongStepEnded(step) => Event::LongStepEnded(step),
            Incoming::Tick => Event::Tick,
            Incoming::Control(control) => Event::Control(control),
        };
        self.node.step(event, effects);
    }
}
