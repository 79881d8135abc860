//! The source side of a slot move: the primary of the owning group streams the slots to the target.
//!
//! The first pass sends all data, and each later pass the changes since the previous one. Once a pass is so
//! small that the rest needs only a short pause, the slots are *sealed* (the source stops serving them) and a
//! last pass sends the remaining changes. Changes are the difference between two copy-on-write views, so
//! apply records nothing.
//!
//! A writer can be faster than the stream. After a few passes that do not get smaller, writes to these slots
//! wait at admission until they are sealed; nothing else waits.

use std::collections::VecDeque;

use bytes::Bytes;
use kvorum_base::cursor::put_block;
use kvorum_base::{GroupId, MoveId, NodeId, Slot, SlotSet};
use kvorum_kv::{Delta, Frozen, LEVEL_FIRST};
use kvorum_manager::{Action, Cause, SlotRuns, State};
use kvorum_shard::Summary;
use kvorum_shard::moves::{Outgoing, Sealed};

use super::{MoveDriver, Mover};
use crate::background::{BALANCING_FACTOR, Background, Chore, work_of};
use crate::bugs;
use crate::env::Env;
use crate::format::delta::put_change;
use crate::format::moves::{Chunk, MoveEntry, MoveNote, Progress, StreamSummary, put_chunk};
use crate::limits::{
    MOVE_CHUNK_BYTES, MOVE_CONTACT_TICKS, MOVE_NOTICE_EPOCHS, MOVE_NOTICE_TICKS_MAX,
    MOVE_PASSES_FREE, MOVE_QUERY_TICKS, MOVE_RETRY_TICKS, MOVE_SEAL_BYTES, MOVE_SEAL_TICKS,
    MOVE_SHRINKING, MOVE_WINDOW, PART_TIMEOUT_TICKS, STALL_NOTICE_TICKS, VALUE_BYTES_MAX,
};
use crate::moves::Moving;
use crate::replica::executor::Executor;
use crate::replica::leader::loans::PassedEpochs;
use crate::status::MoveStatus;

#[derive(Default, Debug)]
pub(crate) struct OutgoingStream {
    attempt: u32,
    slots: SlotSet,
    /// The data being sent now: at first all keys, then in each later pass the changes since the last.
    pass: Option<Delta>,
    /// True if the changes being sent are the last, taken after the source stopped serving the slots.
    pass_is_last: bool,
    pass_bytes: usize,
    pass_tick: u64,
    /// The bytes of all chunks sent since `since_tick`, without retransmissions.
    sent_bytes: u64,
    since_tick: u64,
    /// The encoded changes. The bytes from offset `cut` on have not been put into a chunk yet.
    stream: Vec<u8>,
    cut: usize,
    scratch: Vec<u8>,
    /// The CPU cost of encoding the keys so far that is not yet charged to the background work budget.
    unpaid_work: u64,
    /// The copy-on-write snapshot of the slots that was sent last; the next changes are computed against it.
    /// It alone keeps the data removed since then alive, so it must be freed in small steps.
    streamed: Option<Frozen>,
    /// The previous value of `streamed`, a copy-on-write snapshot that now waits to be freed.
    outdated: Option<Frozen>,
    passes: u32,
    /// True once all chunks of the move, including the final changes, have been produced.
    is_made: bool,
    /// The source shard's feature level (format version), and the number of the first chunk encoded at it.
    level: u32,
    level_from: u64,
    /// The sequence number of the next chunk.
    next: u64,
    /// The chunks that the target has not acknowledged, from number `next - unconfirmed.len()` on.
    unconfirmed: VecDeque<Bytes>,
    /// When the target last answered, and when it last acknowledged a chunk.
    contact_tick: u64,
    progress_tick: u64,
    requested_tick: u64,
    sealed_tick: Option<u64>,
    /// How many epochs the shard had seen when the front ends were told to avoid the slots, and that tick.
    announced: Option<(u64, u64)>,
    /// True if the slots may hold a huge element, whose encoding blocks the event loop.
    may_stall: bool,
}

impl OutgoingStream {
    pub(crate) fn new(attempt: u32, slots: SlotSet, now_tick: u64) -> Self {
        Self {
            attempt,
            slots,
            pass_tick: now_tick,
            since_tick: now_tick,
            level: LEVEL_FIRST,
            progress_tick: now_tick,
            requested_tick: now_tick,
            ..Self::default()
        }
    }

    /// Returns whether writes to `slot` must wait so that its move can finish. Never if the target is down.
    pub(super) fn holds_back(&self, slot: Slot, now_tick: u64) -> bool {
        let is_late = self.passes >= MOVE_PASSES_FREE && !self.is_made;
        is_late && self.is_reachable(now_tick) && self.slots.contains(slot)
    }

    /// Returns whether the slot move's next chunk is rate-limited. The first pass, which sends all data,
    /// always is. The second, which sends the changes made meanwhile, is limited while it is far smaller than
    /// the first, to avoid a load spike. Later passes are never limited, or the backlog would not shrink.
    fn yields(&self) -> bool {
        let before = self.sent_bytes.saturating_sub(self.pass_bytes as u64);
        let has_time = MOVE_SEAL_BYTES as u64..before / MOVE_SHRINKING;
        let is_second = self.passes == 1 && self.pass.is_some();
        self.passes == 0 || is_second && has_time.contains(&(self.pass_bytes as u64))
    }

    fn fits(&self, background: &Background) -> bool {
        !self.yields() || background.has_room(Chore::Move)
    }

    /// Charges a slot move's chunk to the background work budget, times `factor`. An unthrottled chunk has no
    /// `factor`, and is charged only its bytes: its full cost would overdraw the budget and delay the next
    /// move.
    fn pay(&mut self, bytes: usize, factor: Option<u64>, background: &mut Background) {
        let work = bytes as u64 + std::mem::take(&mut self.unpaid_work);
        background.spend(
            Chore::Move,
            factor.map_or(bytes as u64, |factor| work * factor),
        );
    }

    fn is_reachable(&self, now_tick: u64) -> bool {
        now_tick.saturating_sub(self.contact_tick) <= MOVE_CONTACT_TICKS
    }

    fn is_pass_over(&self) -> bool {
        self.pass.is_none() && self.cut == self.stream.len()
    }

    fn is_confirmed(&self) -> bool {
        self.unconfirmed.is_empty() && self.next > 0
    }

    /// Returns whether the source has stopped serving the slots, or will in a moment. If that fails to
    /// happen, the slots are in ordinary use again.
    fn is_about_to_leave(&self, now_tick: u64) -> bool {
        let is_recent = |(_, tick)| now_tick < tick + 2 * MOVE_NOTICE_TICKS_MAX;
        self.sealed_tick.is_some() || self.announced.is_some_and(is_recent)
    }

    /// Announces the seal. Returns whether the bursts that were formed before have probably run. Sealing
    /// earlier would dissolve their epochs.
    fn have_epochs_passed(&mut self, epochs: PassedEpochs, now_tick: u64) -> bool {
        let (count, tick) = *self.announced.get_or_insert((epochs.count, now_tick));
        epochs.count >= count + MOVE_NOTICE_EPOCHS
            || epochs.have_ceased(now_tick)
            || now_tick >= tick + MOVE_NOTICE_TICKS_MAX
    }

    /// Returns whether the final phase may begin: the remaining changes are few, and the target is ready.
    fn may_seal(&self, now_tick: u64) -> bool {
        let is_small = self.pass_bytes <= MOVE_SEAL_BYTES
            && self.unconfirmed.len() * MOVE_CHUNK_BYTES <= MOVE_SEAL_BYTES;
        // The last pass over changed keys must be recent, or many more changes may have accumulated since.
        let is_fresh = now_tick - self.pass_tick <= MOVE_CONTACT_TICKS;
        // The target must have acknowledged a chunk in the current format (feature level). A target that has
        // not enabled that format answers messages, but stores no chunks.
        let is_staging = self.next - self.unconfirmed.len() as u64 > self.level_from;
        let is_there = is_staging && self.is_reachable(now_tick);
        self.passes > 0 && self.is_pass_over() && is_small && is_fresh && is_there
    }

    /// Encodes the next chunk of a slot move's data, if there is anything to send.
    fn next_chunk(
        &mut self,
        id: MoveId,
        out: &Outgoing,
        from: GroupId,
        bytes_max: usize,
    ) -> Option<Bytes> {
        // Delay dropping the sent bytes until few remain to shift: one value can fill thousands of chunks.
        if self.stream.len() - self.cut < bytes_max {
            self.stream.drain(..std::mem::take(&mut self.cut));
        }
        let before = self.stream.len();
        while self.stream.len() < bytes_max
            && let Some(pass) = &mut self.pass
        {
            match pass.next_change() {
                Some(change) => {
                    self.unpaid_work += work_of(&change);
                    self.scratch.clear();
                    put_change(&mut self.scratch, &change);
                    put_block(&mut self.stream, &self.scratch);
                }
                None => {
                    self.passes += 1;
                    self.outdated = self.streamed.take();
                    self.streamed = self.pass.take().map(Delta::into_new);
                }
            }
        }
        self.pass_bytes += self.stream.len() - before;
        let bytes = &self.stream[self.cut..self.stream.len().min(self.cut + bytes_max)];
        self.cut += bytes.len();
        self.is_made = self.pass_is_last && self.is_pass_over();
        // Skip an empty chunk, unless no chunk has been sent yet in the current format (feature level).
        if bytes.is_empty() && self.next > self.level_from {
            return None;
        }
        let chunk = Chunk {
            level: self.level,
            id,
            attempt: self.attempt,
            number: self.next,
            from,
            slots: (self.next == 0).then(|| out.slots.clone()),
            bytes,
        };
        let mut encoded = Vec::with_capacity(bytes.len() + 64);
        put_chunk(&mut encoded, &chunk);
        self.next += 1;
        Some(Bytes::from(encoded))
    }

    /// Returns the chunks to retransmit, if the target has not acknowledged them in time.
    fn overdue(&mut self, somebody_waits: bool, now_tick: u64, moving: &mut Moving) -> Vec<Bytes> {
        let bandwidth = &mut moving.bandwidth;
        if self.unconfirmed.is_empty() {
            self.progress_tick = now_tick;
        }
        let bytes = self.unconfirmed.iter().map(Bytes::len).sum();
        let waited_ticks = now_tick - self.progress_tick;
        let may_send = somebody_waits || bandwidth.may_repeat(bytes, waited_ticks);
        if waited_ticks <= MOVE_RETRY_TICKS || !may_send {
            return Vec::new();
        }
        self.progress_tick = now_tick;
        // Charge retransmissions only while bandwidth is left. Otherwise a target that is down for an hour
        // would leave a debt that stops all later moves.
        if bandwidth.has_room() {
            bandwidth.spend(bytes);
        }
        self.unconfirmed.iter().cloned().collect()
    }

    fn into_views(self) -> impl Iterator<Item = Frozen> {
        let unfinished = self.pass.map(Delta::into_new);
        [self.outdated, self.streamed, unfinished]
            .into_iter()
            .flatten()
    }

    fn confirmed(&mut self, next: u64, now_tick: u64) {
        let first = self.next - self.unconfirmed.len() as u64;
        if next > first && next <= self.next {
            self.unconfirmed.drain(..(next - first) as usize);
            self.progress_tick = now_tick;
        }
    }
}

impl MoveDriver {
    /// Returns the runs of slots that this shard will soon stop serving, or has just stopped serving.
    pub(crate) fn slots_about_to_leave(&self, now_tick: u64) -> Vec<(u16, u16)> {
        let late = (self.sources.values()).filter(|source| source.is_about_to_leave(now_tick));
        late.flat_map(|source| source.slots.runs()).collect()
    }

    /// Starts or restarts sending a slot move's data. Call it once the move's `Sending` log entry is applied.
    pub(crate) fn begin_stream(&mut self, id: MoveId, state: &mut Summary, now_tick: u64) {
        self.end_stream(id, Some(state));
        if let Some(out) = state.moves().outgoing.get(&id) {
            let source = OutgoingStream::new(out.attempt, out.slots.clone(), now_tick);
            self.sources.insert(id, source);
        }
    }

    /// Stops sending a slot move's data. Its in-memory snapshots may be huge, so they are freed in steps.
    pub(crate) fn end_stream(&mut self, id: MoveId, state: Option<&mut Summary>) {
        if let Some(source) = self.sources.remove(&id)
            && let Some(state) = state
        {
            let views = source.into_views();
            views.for_each(|view| state.let_go(view));
        }
    }

    /// Returns whether encoding a huge value for a slot move may block this node's event loop. Peers should
    /// then delay elections, since a new leader would stall in the same way.
    pub(crate) fn may_stall(&self, now_tick: u64) -> bool {
        self.sources.values().any(|source| {
            source.may_stall
                && now_tick < source.contact_tick.max(source.since_tick) + PART_TIMEOUT_TICKS
        })
    }

    pub(crate) fn status(&self, executor: &Executor, env: &Env) -> Vec<MoveStatus> {
        let (now_tick, tick_ms) = (env.now_tick, env.config.tick_ms);
        let Some(state) = executor.summary() else {
            return Vec::new();
        };
        let status = |(id, out): (&MoveId, &Outgoing)| {
            let source = self.sources.get(id);
            let since = source.map_or(now_tick, |source| source.since_tick);
            let phase = out.sealed.as_ref().map_or("sending", |_| "sealed");
            MoveStatus {
                id: id.get(),
                from: state.header().group.get(),
                to: out.to.get(),
                slots: out.slots.len(),
                attempt: out.attempt,
                phase: phase.to_owned(),
                sent_bytes: source.map_or(0, |source| source.sent_bytes),
                bytes: state.slots_bytes(&out.slots),
                since_ms: (now_tick - since) * tick_ms,
            }
        };
        state.moves().outgoing.iter().map(status).collect()
    }
}

impl Mover<'_> {
    pub(crate) fn drive_source(&mut self, id: MoveId) {
        let out = self.moves().outgoing[&id].clone();
        let source = self.driver.sources.get(&id);
        if source.is_some_and(|source| source.attempt != out.attempt) {
            self.driver.end_stream(id, self.executor.summary_mut());
        }
        let Some(mut source) = self.driver.sources.remove(&id) else {
            return self.restart_stream(id, &out);
        };
        let target = self.peers.primary_of(out.to);
        if let Some(node) = target {
            self.stream(id, &out, &mut source, node);
        }
        let now_tick = self.env.now_tick;
        if let Some(node) = target
            && now_tick - source.requested_tick >= MOVE_QUERY_TICKS
        {
            source.requested_tick = now_tick;
            let sealed_ticks = source.sealed_tick.map_or(0, |since| now_tick - since);
            let cancel = self.moving.orders.get(id).is_some_and(|order| order.cancel);
            let refuse = out.sealed.is_some() && (cancel || sealed_ticks >= MOVE_SEAL_TICKS);
            self.send_note(node, out.to, MoveNote::Query { id, refuse });
        }
        match &out.sealed {
            None if source.may_seal(now_tick)
                && source.have_epochs_passed(self.loans.passed_epochs, now_tick)
                && self
                    .loans
                    .clear_for_seal(&out.slots, now_tick, self.executor)
                && self.driver.is_due(id, 4, now_tick) =>
            {
                let attempt = out.attempt;
                self.propose_move(&MoveEntry::Sealed { id, attempt });
            }
            None => {}
            Some(sealed) => {
                source.sealed_tick.get_or_insert(now_tick);
                self.end_without_target(id, &out);
                if let Some(node) = target {
                    self.finish(id, &out, sealed, &source, node);
                }
            }
        }
        self.driver.sources.insert(id, source);
    }

    /// Restarts a slot move's transfer as a new attempt: one by an earlier primary cannot be resumed.
    fn restart_stream(&mut self, id: MoveId, out: &Outgoing) {
        if self.driver.is_due(id, 5, self.env.now_tick) {
            let entry = MoveEntry::Sending {
                id,
                attempt: out.attempt + 1,
                to: out.to,
                slots: out.slots.clone(),
            };
            self.propose_move(&entry);
        }
    }

    /// Sends new chunks until the window is full, and resends chunks that are not acknowledged in time.
    fn stream(&mut self, id: MoveId, out: &Outgoing, source: &mut OutgoingStream, node: NodeId) {
        let (shard, _) = self.executor.here().expect("moves wait for the shard");
        let keyspace = shard.keyspace_mut();
        let (mut room, level) = (0, keyspace.level());
        for (slot, bytes) in keyspace.memory_by_slot(&out.slots) {
            room += bytes;
            // Guess that the slot has a huge value if its mean size per key is large, or the move restarted.
            source.may_stall |= bytes > VALUE_BYTES_MAX as u64
                && (out.attempt > 1
                    || bytes / keyspace.table().slot_len(slot).max(1) > VALUE_BYTES_MAX as u64 / 8);
        }
        if source.may_stall && self.env.now_tick < source.since_tick + STALL_NOTICE_TICKS {
            return;
        }
        if level != source.level {
            (source.level, source.level_from) = (level, source.next);
        }
        if !self.peers.can_apply(node, level) {
            return;
        }
        let is_last = out.sealed.is_some();
        // Never rate-limit the move while writers wait for it.
        let somebody_waits = is_last || source.passes >= MOVE_PASSES_FREE;
        let bytes_max = match somebody_waits {
            true => MOVE_CHUNK_BYTES,
            false => self.moving.bandwidth.chunk_bytes_max(),
        };
        // Leave space in the entry for the chunk's header, which in the first chunk has the slot set.
        let bytes_max = bytes_max.min(self.env.config.log.entry_bytes_max as usize / 2);
        let mut chunks = source.overdue(somebody_waits, self.env.now_tick, self.moving);
        while source.unconfirmed.len() < MOVE_WINDOW
            && !source.is_made
            && (somebody_waits || self.moving.bandwidth.has_room() && source.fits(self.background))
        {
            if source.is_pass_over() {
                // Start another pass over the changed keys only if the previous pass is acknowledged and the
                // move is not yet ready for its final handover.
                let has_arrived =
                    source.unconfirmed.is_empty() && source.is_reachable(self.env.now_tick);
                let is_worth_it = has_arrived && !source.may_seal(self.env.now_tick);
                if !is_last && source.passes > 0 && !is_worth_it {
                    break;
                }
                let frozen = keyspace.freeze(&out.slots);
                source.pass = Some(Delta::new(source.streamed.clone(), frozen));
                (source.pass_is_last, source.pass_bytes) = (is_last, 0);
                source.pass_tick = self.env.now_tick;
            }
            let yields = source.yields();
            let chunk = source.next_chunk(id, out, self.raft.group(), bytes_max);
            if let Some(outdated) = source.outdated.take() {
                keyspace.let_go(outdated);
            }
            if let Some(bytes) = chunk {
                source.sent_bytes += bytes.len() as u64;
                self.moving.bandwidth.spend(bytes.len());
                let factor = yields.then(|| factor_of(out, self.env.cluster()));
                source.pay(bytes.len(), factor, self.background);
                source.unconfirmed.push_back(bytes.clone());
                chunks.push(bytes);
            }
        }
        // Label all chunks with the current feature level (format version), even resent ones that were
        // encoded at an older level. Their encoding stays valid.
        for bytes in chunks {
            self.out.counters.move_bytes += bytes.len() as u64;
            self.send_note(node, out.to, MoveNote::Chunk { level, room, bytes });
        }
    }

    /// Requests the target's decision to accept or refuse the slots, once it has acknowledged all chunks.
    pub(crate) fn finish(
        &mut self,
        id: MoveId,
        out: &Outgoing,
        sealed: &Sealed,
        source: &OutgoingStream,
        node: NodeId,
    ) {
        let is_there =
            source.is_confirmed() || self.env.config.planted.has(bugs::RECEIVED_UNCHECKED);
        if source.is_made && is_there && self.driver.is_due(id, 6, self.env.now_tick) {
            let finish = MoveNote::Finish(StreamSummary {
                id,
                attempt: out.attempt,
                chunks: source.next,
                hash: sealed.hash,
                clock: sealed.clock,
            });
            self.send_note(node, out.to, finish);
        }
    }

    /// Ends a slot move from A to B, where A has stopped serving the slots but B was removed and cannot
    /// answer:
    ///
    /// 1. B refuses and reports that to the shard manager, which closes the move. A, sealed, has no primary.
    /// 2. B has no slots and is removed, and its replicas are deleted.
    /// 3. A has a primary again, and would query the deleted group for ever.
    ///
    /// The manager retired B after closing the move, and closed it on B's own report. So the slots belong to
    /// B, to a group that B gave them to, or still to A. They cannot have returned to A meanwhile, since A's
    /// log accepts no slots that it has not released.
    fn end_without_target(&mut self, id: MoveId, out: &Outgoing) {
        let Some(cluster) = self.env.cluster() else {
            return;
        };
        if !self.moving.orders.is_over(id) || !cluster.is_retired(out.to) {
            return;
        }
        let mine = Some(self.raft.group());
        let owned = out.slots.iter().filter(|slot| cluster.owner(*slot) == mine);
        let entry = match owned.count() {
            0 => MoveEntry::Dropped { id },
            count if count == out.slots.len() as usize => MoveEntry::Returned { id },
            _ => return,
        };
        if self.driver.is_due(id, 9, self.env.now_tick) {
            self.propose_move(&entry);
        }
    }

    pub(crate) fn target_said(&mut self, id: MoveId, progress: Progress) {
        let Some(out) = self.moves().outgoing.get(&id) else {
            return;
        };
        let (attempt, is_sealed) = (out.attempt, out.sealed.is_some());
        let now_tick = self.env.now_tick;
        let driver = &mut self.driver;
        let (may_drop, may_return) = match progress {
            Progress::Received => (is_sealed && driver.is_due(id, 7, now_tick), false),
            Progress::Refused => (false, driver.is_due(id, 8, now_tick)),
            _ => (false, false),
        };
        let Some(source) = driver.sources.get_mut(&id) else {
            return;
        };
        source.contact_tick = now_tick;
        match progress {
            Progress::Received if may_drop => {
                self.propose_move(&MoveEntry::Dropped { id });
            }
            Progress::Refused if may_return => {
                self.propose_move(&MoveEntry::Returned { id });
            }
            Progress::Staging { attempt: of, next } if of == attempt => {
                source.confirmed(next, now_tick);
            }
            Progress::Broken { attempt: of } if of == attempt => {
                self.out.counters.moves_broken += 1;
                self.driver.end_stream(id, self.executor.summary_mut());
            }
            _ => {}
        }
    }
}

/// Returns the multiplier for a slot move's cost in the background work budget. It is above 1 for moves that
/// only even out load or size, to slow them. Urgent moves (for a full node or a growing key range) get 1.
fn factor_of(out: &Outgoing, cluster: Option<&State>) -> u64 {
    let has_first = |slots: &SlotRuns| out.slots.iter().take(1).any(|slot| slots.contains(slot));
    let target = cluster.and_then(|cluster| cluster.shards().get(&out.to));
    let step = cluster.and_then(|cluster| cluster.balancing().steps.last());
    let step = step.filter(|step| matches!(step.cause, Cause::Load { .. } | Cause::Size { .. }));
    let is_of_step = step.is_some_and(|step| match &step.action {
        Action::MoveSlots { slots, to, .. } => *to == out.to && has_first(slots),
        Action::AddShards { shards } => shards.iter().any(|(new, slots)| {
            has_first(slots) && target.is_some_and(|target| target.founding.name == new.name)
        }),
        Action::HandOver { .. } | Action::MoveReplica { .. } => false,
    });
    if is_of_step { BALANCING_FACTOR } else { 1 }
}

#[cfg(test)]
mod tests {
    use kvorum_kv::Keyspace;

    use super::*;
    use crate::background::Foreground;

    #[test]
    fn small_keys_cost_more_than_their_bytes() {
        let work_per_byte = |value_bytes: usize| {
            let mut keyspace = Keyspace::new([0; 16]);
            for key in 0..1000 {
                let args = ["SET".to_owned(), key.to_string(), "x".repeat(value_bytes)];
                let (args, mut logged) = (kvorum_resp::ArgsBuf::from_iter(args), Vec::new());
                let spec = kvorum_kv::find(args.as_args()).unwrap();
                kvorum_kv::resolve(spec, args.as_args(), &mut logged).unwrap();
                kvorum_kv::apply(&mut keyspace, &logged, &mut kvorum_resp::Replies::nobody());
            }
            let out = Outgoing {
                slots: SlotSet::all(),
                to: GroupId(2),
                attempt: 1,
                sealed: None,
            };
            let mut source = OutgoingStream::new(1, SlotSet::all(), 0);
            source.pass = Some(Delta::new(None, keyspace.freeze(&out.slots)));
            while (source.next_chunk(MoveId(1), &out, GroupId(1), MOVE_CHUNK_BYTES)).is_some() {}
            1 + source.unpaid_work / source.pass_bytes as u64
        };
        assert!(work_per_byte(10) >= 8, "{}", work_per_byte(10));
        assert_eq!(work_per_byte(10_000), 1);
    }

    #[test]
    fn a_later_pass_yields_only_while_passes_shrink() {
        let mut spent = Background::new(1 << 20);
        spent.follow(Foreground {
            requests: 100,
            took_us: 100_000,
            applied: 0,
        });
        spent.spend(Chore::Move, 1);
        let hurries = |passes, pass_bytes: usize| {
            let mut source = OutgoingStream::new(1, SlotSet::all(), 0);
            source.pass = Some(Delta::new(
                None,
                Keyspace::new([0; 16]).freeze(&SlotSet::all()),
            ));
            (source.passes, source.pass_bytes) = (passes, pass_bytes);
            source.sent_bytes = (80 << 20) + pass_bytes as u64;
            source.fits(&spent)
        };
        assert!(!hurries(0, 0));
        assert!(hurries(1, 1000), "it may be small enough to seal");
        assert!(!hurries(1, 1 << 20));
        assert!(hurries(1, 10 << 20), "writers would outrun it");
        assert!(hurries(2, 1 << 20));
    }
}
