//! Whole states on their way: to a file, to a follower, from a leader.
//!
//! All three read or write one format (`format::chunk`). A snapshot is a view of the state at one
//! applied index: taking it costs microseconds, and writes go on under it.
//!
//! Where an entry is just being applied in parts there is no such state. Then no other entry is begun until
//! the next tick, which takes the view: under load there would never be a moment for it.
//!
//! - *Storing.* A file is begun when enough log has come since the last one. Its number goes into the
//!   log only when the file is durable and was read back, and the log itself is durable as far; the old
//!   file goes only when that record is durable. So at every moment the log names a file that exists,
//!   and never one that is ahead of its entries.
//! - *Sending.* A follower that needs entries which are not in memory any more gets a view, piece by
//!   piece. Pieces are named by snapshot, and pieces of different snapshots never mix.
//! - *Installing.* The pieces build a new state beside the old one. When it is whole it is written to
//!   a file of its own; when that is durable, consensus replaces the log by it in one log record. Until
//!   then the old log is what this replica votes and acknowledges by.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{Bug, GroupId, Index, ReplicaId, Term};
use kvorum_raft::{Entry, Membership, SnapshotId};

use super::Group;
use super::apply::{State, Whole};
pub use super::snapshot_files::SnapshotWriter;
use super::snapshot_files::{Files, Form};
use super::snapshot_timing::Timing;
use crate::background::Chore;
use crate::config::Config;
use crate::effect::{Discarded, Effect, Level};
use crate::format::chunk::{ChunkReader, ChunkWriter, Loaded, SnapshotHeader};
use crate::format::wal::SnapshotRef;
use crate::limits::{CARRY_BYTES_MAX, SNAPSHOT_CACHE_FACTOR, SNAPSHOT_RETRY_TICKS};
use crate::log::Log;
use crate::peers::Peers;
use crate::shared::Shared;
use crate::status::Counters;
use crate::turn::Outbox;

/// A file being written.
#[derive(Debug)]
struct Storing {
    number: u64,
    index: Index,
    term: Term,
    membership: Arc<Membership>,
    form: Form,
    /// Set when the file is a state received from the leader.
    install: Option<Install>,
    /// The size of the file once it is durable; it then waits for the own log to get as far.
    bytes: Option<u64>,
}

/// A whole received state, waiting for its file.
#[derive(Debug)]
struct Install {
    id: SnapshotId,
    state: State,
}

/// A view on its way to a follower.
#[derive(Debug)]
pub(super) struct Sending {
    id: SnapshotId,
    chunks: ChunkWriter,
    /// Pieces made and perhaps wanted again; the first has number `first`.
    made: VecDeque<(Bytes, bool)>,
    first: u64,
    /// The piece that consensus waits for.
    wanted: Option<u64>,
    /// The bytes of the entries that came since the view was taken.
    piled_bytes: u64,
}

/// A state coming from the leader.
#[derive(Debug)]
struct Staging {
    id: SnapshotId,
    next: u64,
    reader: ChunkReader,
}

/// A group's snapshots.
///
/// Invariant: at most one file is being written, or waits.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    storing: Option<Storing>,
    files: Files,
    sending: BTreeMap<ReplicaId, Sending>,
    /// Who is to be sent one as soon as the state is that of an index.
    asked: BTreeSet<ReplicaId>,
    staging: Option<Staging>,
    /// The file of the state that consensus is installing in this very call.
    installing: Option<u64>,
    /// The last one failed; not before this tick is another begun.
    retry_tick: u64,
}

impl Snapshots {
    pub(crate) fn is_storing(&self) -> bool {
        self.storing.is_some()
    }

    pub(super) fn stored_bytes(&self) -> u64 {
        self.files.bytes
    }

    pub(crate) fn stored_index(&self) -> Index {
        self.files.index
    }

    /// The file of the snapshot that consensus is installing; asked once.
    pub(super) fn take_installing(&mut self) -> u64 {
        self.installing
            .take()
            .expect("a log is replaced only by a stored snapshot")
    }

    /// Entries of so many bytes were appended.
    pub(super) fn pile_up(&mut self, bytes: u64) {
        for sending in self.sending.values_mut() {
            sending.piled_bytes += bytes;
        }
    }

    /// A snapshot has arrived: gives what was kept of it.
    pub(super) fn sent(&mut self, to: ReplicaId, snapshot: SnapshotId) -> Option<Sending> {
        let sending = self.sending.get(&to);
        sending.filter(|sending| sending.id == snapshot)?;
        self.sending.remove(&to)
    }

    /// Forgets a file that is durable and waits for the own log.
    fn take_waiting(&mut self) -> Option<u64> {
        let waiting = self.storing.take_if(|storing| storing.bytes.is_some());
        waiting.map(|storing| storing.number)
    }
}

impl Group {
    /// Names the file that the restart found and read, its base, and how long both are.
    pub(crate) fn snapshot_found(
        &mut self,
        number: u64,
        index: Index,
        (bytes, base): (u64, Option<u64>),
    ) {
        let files = &mut self.snapshots.files;
        files.found(number, base);
        if self.state.is_some() {
            (files.index, files.bytes) = (index, bytes);
        }
    }

    /// The log refers durably to this file: older ones can go.
    pub(crate) fn snapshot_referred(&mut self, number: u64, effects: &mut Vec<Effect>) {
        for old in self.snapshots.files.take_outdated(number) {
            effects.push(Effect::DropSnapshot {
                group: self.id,
                number: old,
            });
        }
    }

    /// Begins a snapshot file if it is time.
    pub(super) fn maybe_store_snapshot(&mut self, shared: &mut Shared, effects: &mut Vec<Effect>) {
        if self.snapshots.is_storing() {
            return self.claim_turn(shared);
        }
        let has_news = self
            .state
            .as_ref()
            .is_some_and(|state| state.applied > self.snapshots.stored_index());
        if !has_news || shared.now_tick < self.snapshots.retry_tick || !self.is_snapshot_due(shared)
        {
            return;
        }
        let Some(state) = self.state.as_ref().and_then(State::whole) else {
            self.awaits_whole = true;
            return;
        };
        self.timing = Timing::default();
        let number = shared.new_snapshot_number();
        let mut header = header_of(self.id, state);
        if shared.config.planted.has(Bug::StagingNotInSnapshot) {
            Arc::make_mut(&mut header.moves).incoming.clear();
        }
        if shared.config.planted.has(Bug::ManagerNotInSnapshot) {
            header.manager = None;
        }
        if shared.config.planted.has(Bug::SnapshotMissesLast) {
            header.index = header.index.next();
        }
        let (index, term, membership) = (header.index, header.term, Arc::clone(&header.membership));
        let is_small = self.is_small(shared);
        let (form, writer) =
            self.snapshots
                .files
                .begin(header, &state.keyspace, is_small, &shared.config);
        self.snapshots.storing = Some(Storing {
            number,
            index,
            term,
            membership,
            form,
            install: None,
            bytes: None,
        });
        effects.push(Effect::StoreSnapshot {
            group: self.id,
            number,
            writer: Box::new(writer),
            is_awaited: false,
        });
        self.claim_turn(shared);
    }

    /// A snapshot file is durable, or could not be made.
    pub(crate) fn snapshot_stored(
        &mut self,
        number: u64,
        result: Result<u64, String>,
        shared: &mut Shared,
        effects: &mut Vec<Effect>,
    ) {
        let Some(mut storing) = self
            .snapshots
            .storing
            .take_if(|storing| storing.number == number)
        else {
            // Its group went on without it.
            effects.push(Effect::DropSnapshot {
                group: self.id,
                number,
            });
            return;
        };
        let bytes = match result {
            Ok(bytes) => bytes,
            Err(reason) => {
                let text = format!("cannot write the snapshot at {}: {reason}", storing.index);
                shared.outbox.note(Level::Warn, Some(self.id), text);
                self.snapshots.files.forget_base();
                self.snapshots.retry_tick = shared.now_tick + SNAPSHOT_RETRY_TICKS;
                if let Some(install) = storing.install {
                    self.raft.install_failed(install.id);
                }
                return;
            }
        };
        shared.counters.snapshots_stored += 1;
        if let Some(install) = storing.install {
            return self.install(number, bytes, install, shared, effects);
        }
        storing.bytes = Some(bytes);
        self.snapshots.storing = Some(storing);
        self.maybe_count_snapshot(&mut shared.log, effects);
    }

    /// Has the log refer to a durable file as soon as the own disk holds what it covers.
    pub(super) fn maybe_count_snapshot(&mut self, log: &mut Log, effects: &mut Vec<Effect>) {
        let raft = &self.raft;
        let may_count = |storing: &mut Storing| {
            storing.bytes.is_some() && raft.may_count_snapshot(storing.index)
        };
        let Some(Storing {
            number,
            index,
            term,
            membership,
            form,
            bytes: Some(bytes),
            install: _,
        }) = self.snapshots.storing.take_if(may_count)
        else {
            return;
        };
        let snapshot = SnapshotRef {
            number,
            index,
            term,
        };
        if log.snapshot_stored(self.id, snapshot, membership) {
            self.snapshots.files.add(number, form, index, bytes);
        } else {
            effects.push(Effect::DropSnapshot {
                group: self.id,
                number,
            });
        }
    }

    /// Replaces log and state by a received snapshot whose file is durable.
    fn install(
        &mut self,
        number: u64,
        bytes: u64,
        install: Install,
        shared: &mut Shared,
        effects: &mut Vec<Effect>,
    ) {
        let Install { id, state } = install;
        let membership = Arc::clone(&state.membership);
        if !self.raft.install(id, Arc::clone(&membership)) {
            // The log has got there by itself meanwhile.
            effects.push(Effect::DropSnapshot {
                group: self.id,
                number,
            });
            return;
        }
        while let Some(jumped) = self.batches.take_jumped(id.index) {
            self.answer_unknown(&jumped.replies, &mut shared.notices, &mut shared.counters);
        }
        let old = self.state.replace(state);
        self.loading = None;
        shared.outbox.later(Effect::Discard(Discarded::new(old)));
        self.forget_unapplied();
        self.state_wanted_tick = None;
        self.update_can_campaign();
        self.checkpoints.clear();
        shared.counters.snapshots_installed += 1;
        self.snapshots.installing = Some(number);
        self.drain_raft(shared, effects);
        if self.snapshots.installing.take().is_some() {
            // The log was right all the time and stays; it only refers to the new file from now on.
            let snapshot = SnapshotRef {
                number,
                index: id.index,
                term: id.term,
            };
            shared.log.snapshot_stored(self.id, snapshot, membership);
        }
        self.snapshots
            .files
            .add(number, Form::Whole(None), id.index, bytes);
        let text = format!("installed a snapshot of {bytes} bytes at {}", id.index);
        shared.outbox.note(Level::Info, Some(self.id), text);
    }

    /// A follower needs entries that are gone: takes a view for it.
    pub(super) fn begin_sending(&mut self, to: ReplicaId, shared: &mut Shared) {
        let Some(state) = &self.state else {
            return self.raft.snapshot_refused(to);
        };
        let Some(state) = state.whole() else {
            self.snapshots.asked.insert(to);
            self.awaits_whole = true;
            return;
        };
        let mut header = header_of(self.id, state);
        if shared.config.planted.has(Bug::SnapshotNewestMembership) {
            header.membership = Arc::clone(self.raft.membership());
        }
        // File numbers are never used twice, so one of them makes the id unique over restarts too.
        let number = shared.new_snapshot_number();
        let (index, term) = (header.index, header.term);
        let id = SnapshotId {
            index,
            term,
            sender: self.replica,
            number,
        };
        let membership = Arc::clone(&header.membership);
        let chunks = ChunkWriter::new(header, state.keyspace.view(), shared.config.chunk_bytes);
        let sending = Sending {
            id,
            chunks,
            made: VecDeque::new(),
            first: 0,
            wanted: None,
            piled_bytes: 0,
        };
        self.snapshots.sending.insert(to, sending);
        self.raft.snapshot_ready(to, id, membership);
    }

    /// Takes a view for those for whom there was none when consensus asked.
    pub(super) fn send_asked(&mut self, shared: &mut Shared) {
        for to in std::mem::take(&mut self.snapshots.asked) {
            self.begin_sending(to, shared);
        }
    }

    /// Consensus wants one piece: the next, or an earlier one again.
    pub(super) fn chunk_wanted(
        &mut self,
        to: ReplicaId,
        snapshot: SnapshotId,
        seq: u64,
        shared: &mut Shared,
    ) {
        if let Some(sending) = self
            .snapshots
            .sending
            .get_mut(&to)
            .filter(|sending| sending.id == snapshot)
        {
            sending.wanted = Some(seq);
            self.maybe_send_chunk(to, shared);
        }
    }

    /// Goes on with the pieces that waited for the budget.
    pub(super) fn send_chunks(&mut self, shared: &mut Shared) {
        for to in self.snapshots.sending.keys().copied().collect::<Vec<_>>() {
            self.maybe_send_chunk(to, shared);
        }
    }

    fn maybe_send_chunk(&mut self, to: ReplicaId, shared: &mut Shared) {
        let Some(sending) = self.snapshots.sending.get_mut(&to) else {
            return;
        };
        // Once the entries for the receiver pile up, a slow transfer would be given up again and again.
        let is_urgent = sending.piled_bytes > shared.config.log_cache_bytes / 4;
        let may_send = is_urgent || shared.background.has_room(Chore::CatchUp);
        let Some(seq) = sending.wanted.take_if(|_| may_send) else {
            return;
        };
        match sending.piece(seq) {
            Some((piece, last)) => {
                shared.background.spend(
                    Chore::CatchUp,
                    if is_urgent { 0 } else { piece.len() as u64 },
                );
                self.raft.chunk_ready(to, sending.id, seq, last, piece);
            }
            // The follower starts anew and the first pieces are gone: so must the view.
            None => {
                self.snapshots.sending.remove(&to);
                self.raft.snapshot_refused(to);
            }
        }
    }

    /// Keeps a received piece; after the last one the new state goes to a file.
    pub(super) fn stage(
        &mut self,
        id: SnapshotId,
        seq: u64,
        last: bool,
        data: &Bytes,
        shared: &mut Shared,
        effects: &mut Vec<Effect>,
    ) {
        let (outbox, counters) = (&mut shared.outbox, &mut shared.counters);
        if seq == 0 {
            let reader = ChunkReader::new(self.id, shared.config.hash_key);
            self.snapshots.staging = Some(Staging {
                id,
                next: 0,
                reader,
            });
        }
        let Some(mut staging) = self
            .snapshots
            .staging
            .take_if(|staging| staging.id == id && staging.next == seq)
        else {
            return self.staging_failed(
                id,
                "its pieces belong to different snapshots",
                outbox,
                counters,
            );
        };
        if let Err(error) = staging.reader.feed(data) {
            return self.staging_failed(id, &error.to_string(), outbox, counters);
        }
        counters.snapshot_pieces += u64::from(seq > 0);
        if !last {
            staging.next += 1;
            self.snapshots.staging = Some(staging);
            return;
        }
        match staging.reader.finish() {
            Ok(loaded) if (loaded.header.index, loaded.header.term) != (id.index, id.term) => {
                self.staging_failed(
                    id,
                    "its index differs from the index that the primary announced",
                    outbox,
                    counters,
                );
            }
            Ok(loaded) if loaded.keyspace.level() > u32::from(shared.config.level_max) => {
                self.staging_failed(id, "a newer kvorum wrote the snapshot", outbox, counters);
            }
            Ok(loaded) => {
                let mut state = State::from(loaded);
                state.keyspace.set_planted(shared.config.planted);
                self.store_received(id, state, shared, effects);
            }
            Err(error) => self.staging_failed(id, &error.to_string(), outbox, counters),
        }
    }

    fn staging_failed(
        &mut self,
        id: SnapshotId,
        reason: &str,
        outbox: &mut Outbox,
        counters: &mut Counters,
    ) {
        let text = format!(
            "a received snapshot at {} cannot be read: {reason}",
            id.index
        );
        outbox.note(Level::Error, Some(self.id), text);
        counters.snapshots_unreadable += 1;
        self.raft.install_failed(id);
    }

    fn store_received(
        &mut self,
        id: SnapshotId,
        state: State,
        shared: &mut Shared,
        effects: &mut Vec<Effect>,
    ) {
        let number = shared.new_snapshot_number();
        let whole = state.whole().expect("a state that was received is whole");
        let header = header_of(self.id, whole);
        self.raise_level(state.keyspace.level(), effects);
        let writer = Box::new(SnapshotWriter::whole(header, &state.keyspace));
        effects.push(Effect::StoreSnapshot {
            group: self.id,
            number,
            writer,
            is_awaited: true,
        });
        // A snapshot of the old state is of no use any more. One that is still being written is dropped
        // when it is reported.
        if let Some(old) = self.snapshots.take_waiting() {
            effects.push(Effect::DropSnapshot {
                group: self.id,
                number: old,
            });
        }
        self.snapshots.storing = Some(Storing {
            number,
            index: state.applied,
            term: state.applied_term,
            membership: Arc::clone(&state.membership),
            form: Form::Whole(None),
            install: Some(Install { id, state }),
            bytes: None,
        });
    }
}

impl Sending {
    /// The piece with this number, if it is the next or not yet forgotten.
    fn piece(&mut self, seq: u64) -> Option<(Bytes, bool)> {
        /// More than are ever on the way at once.
        const KEPT: usize = 16;
        while seq >= self.first + self.made.len() as u64 {
            let bytes = Bytes::from(self.chunks.next_piece()?);
            self.made.push_back((bytes, self.chunks.is_done()));
            if self.made.len() > KEPT {
                self.made.pop_front();
                self.first += 1;
            }
        }
        self.made
            .get(usize::try_from(seq.checked_sub(self.first)?).ok()?)
            .cloned()
    }
}

impl From<Loaded> for State {
    fn from(loaded: Loaded) -> Self {
        let SnapshotHeader {
            group: _,
            index,
            term,
            membership,
            taken,
            moves,
            manager,
        } = loaded.header;
        Self {
            keyspace: loaded.keyspace,
            applied: index,
            applied_term: term,
            membership,
            taken,
            moves,
            manager,
            begun: 0,
        }
    }
}

pub(crate) fn header_of(group: GroupId, state: Whole<'_>) -> SnapshotHeader {
    SnapshotHeader {
        group,
        index: state.applied,
        term: state.applied_term,
        membership: Arc::clone(&state.membership),
        taken: state.taken,
        moves: Arc::clone(&state.moves),
        manager: state.manager.clone(),
    }
}

impl Group {
    /// A replica without a state asks the primary for one, now and then; also while pieces come, since
    /// the primary that sends them may fall, or give up, and nobody says so.
    pub(super) fn maybe_ask_for_state(
        &mut self,
        now_tick: u64,
        config: &Config,
        peers: &mut Peers,
    ) {
        let asked = self.state_wanted_tick;
        let pause = u64::from(config.election_ticks_max);
        let has_one = self.state.is_some() || self.loading.is_some();
        if has_one || asked.is_some_and(|tick| now_tick < tick + pause) {
            return;
        }
        if let Some(primary) = self.primary()
            && !self.raft.is_installing()
        {
            self.state_wanted_tick = Some(now_tick);
            peers.want_state(primary, self.id, self.replica);
        }
    }

    /// A replica without a state asks this one, which leads, for a snapshot.
    pub(crate) fn state_asked(&mut self, by: ReplicaId) {
        if self.leading() && self.raft.membership().nodes.contains_key(&by) {
            self.raft.send_snapshot(by);
        }
    }

    /// The primary found this replica's state to differ from the majority's.
    pub(crate) fn diverged(&mut self, index: Index, hash: u64, outbox: &mut Outbox) {
        // A state that was replaced since has noted no hash there.
        let noted = self.checkpoints.hash_of(index, self.replica);
        if self.leading() || self.state.is_none() || noted != Some(hash) {
            return;
        }
        let text = format!(
            "this replica's state differs at checkpoint {index}: the replica drops its state and \
             gets the primary's"
        );
        outbox.note(Level::Error, Some(self.id), text);
        self.drop_state(outbox);
    }

    /// Lets the state go; log and votes are fine. Until a snapshot comes nothing is applied or led.
    ///
    /// Its files go too: a snapshot that the log names and that cannot be read is what a lost state
    /// looks like after a restart. One that is being written is dropped when it is reported.
    pub(super) fn drop_state(&mut self, outbox: &mut Outbox) {
        outbox.later(Effect::Discard(Discarded::new(self.state.take())));
        self.forget_unapplied();
        self.state_wanted_tick = None;
        self.raft.state_lost();
        self.update_can_campaign();
        self.checkpoints.clear();
        self.snapshots.sending.clear();
        let files = self.take_files();
        self.snapshots.storing = None;
        for number in files {
            outbox.later(Effect::DropSnapshot {
                group: self.id,
                number,
            });
        }
    }

    /// The numbers of all files that it leaves behind, once it is deleted. One that is being written is
    /// dropped when it is reported.
    pub(crate) fn take_files(&mut self) -> Vec<u64> {
        let waiting = self.snapshots.take_waiting();
        let mut files = self.snapshots.files.take_all();
        files.extend(waiting);
        files
    }

    /// The entries of a range, if all are in memory and small enough to be carried.
    pub(crate) fn live_entries(&self, first: Index, last: Index) -> Option<Vec<Entry>> {
        let entries: Vec<Entry> = self.raft.entries(first..=last).cloned().collect();
        let bytes: u64 = entries.iter().map(|entry| entry.data.len() as u64).sum();
        let whole = entries.len() as u64 == last - first + 1;
        (whole && bytes <= CARRY_BYTES_MAX).then_some(entries)
    }

    /// Lets old entries go from memory once there are more than the configured bytes.
    pub(super) fn trim_log(&mut self, config: &Config, outbox: &mut Outbox) {
        let limit = config.log_cache_bytes;
        let may_trim = self.cached_bytes > self.trim_above || self.applied_bytes > limit / 8;
        if self.cached_bytes <= limit || !may_trim {
            return;
        }
        self.applied_bytes = 0;
        let (base, applied) = (self.raft.base_index(), self.raft.applied());
        let durable = applied.min(self.raft.persisted_index());
        let all = self.raft.entries(base.next()..=self.raft.last_index());
        let mut bytes: u64 = all.map(|entry| entry.data.len() as u64).sum();
        // A quarter less than allowed, so that this is not done for every entry.
        let wanted = limit / 4 * 3;
        let mut upto = base;
        let floor = self.raft.snapshot_floor().unwrap_or(applied);
        for entry in self.raft.entries(base.next()..=durable.min(floor)) {
            if bytes <= wanted {
                break;
            }
            bytes -= entry.data.len() as u64;
            upto = entry.index;
        }
        self.cached_bytes = bytes;
        if bytes > limit * SNAPSHOT_CACHE_FACTOR {
            // What is kept for the receivers of snapshots is too much by now.
            let sending = std::mem::take(&mut self.snapshots.sending);
            for to in sending.keys() {
                self.raft.snapshot_refused(*to);
            }
            outbox.later(Effect::Discard(Discarded::new(sending)));
        }
        // Where little could go there is no use in counting all over at each entry.
        self.trim_above = bytes + limit / 8;
        if upto > base {
            self.raft.compact(upto);
        }
    }
}
