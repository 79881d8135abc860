//! The target side of a slot move: its primary logs the received chunks and answers the source.
//!
//! A chunk is proposed only if it is next in order and the group's uncommitted backlog is small. The source
//! resends all others. Reports to the source cover *applied* chunks, never merely proposed ones.

use bytes::Bytes;
use kvorum_base::{GroupId, Index, MoveId, NodeId, Reader};
use kvorum_manager::limits::MOVE_OVERDRAFT_DIVISOR;

use super::Mover;
use crate::bugs;
use crate::format::moves::{MoveEntry, MoveNote, Progress, StreamSummary, read_chunk};
use crate::limits::MOVE_UNCOMMITTED_BYTES;

#[derive(Debug)]
pub(crate) struct IncomingStream {
    attempt: u32,
    /// The number of the next chunk to propose. Valid only until the log entry `last` is applied.
    proposed: u64,
    /// The last entry proposed for this move.
    last: Index,
    /// The node that hosts the primary of the slot move's source shard.
    node: NodeId,
    source: GroupId,
    reported: Option<Progress>,
}

impl Mover<'_> {
    pub(crate) fn chunk_arrived(
        &mut self,
        node: NodeId,
        source: GroupId,
        level: u32,
        room: u64,
        bytes: &Bytes,
    ) {
        let Ok(chunk) = read_chunk(&mut Reader::new(bytes), level) else {
            self.out.counters.frames_malformed += 1;
            return;
        };
        let (id, attempt, number) = (chunk.id, chunk.attempt, chunk.number);
        let progress = self.progress_of(id);
        let applied = self.raft.applied();
        let staged = match progress {
            Progress::Staging { attempt: of, next } if of == attempt => next,
            Progress::Staging { attempt: of, .. } | Progress::Broken { attempt: of }
                if of < attempt =>
            {
                0
            }
            Progress::Unknown => 0,
            _ => return self.report_progress(node, source, id),
        };
        let expected = match self.driver.targets.get(&id) {
            Some(target) if target.attempt == attempt && target.last > applied => target.proposed,
            _ => staged,
        };
        if number != expected {
            return self.report_progress(node, source, id);
        }
        if self.raft.uncommitted_bytes() > MOVE_UNCOMMITTED_BYTES {
            return;
        }
        let own_level = self.executor.summary().map(|state| state.level());
        if Some(level) > own_level {
            self.peers.level_in_use = self.peers.level_in_use.max(level);
            // The chunk's format (feature level) is not enabled in this group yet. It soon will be, since all
            // nodes support it. Until then the source resends the chunk.
            return self.report_progress(node, source, id);
        }
        // Applying a logged chunk cannot be refused, since the copy must equal the source's data. So check
        // for free memory before proposing. Do so for every chunk, since the slots grow while they are sent.
        let needed = if number == 0 { room } else { 0 };
        let has_room = self.has_room_for(needed, source);
        let entry = match has_room {
            true => MoveEntry::Stage(chunk),
            false => MoveEntry::Refused { id },
        };
        if !self.propose_move(&entry) {
            return;
        }
        let reported = self
            .driver
            .targets
            .get(&id)
            .and_then(|target| target.reported);
        let target = IncomingStream {
            attempt,
            proposed: number + 1,
            last: self.raft.last_index(),
            node,
            source,
            reported,
        };
        self.driver.targets.insert(id, target);
    }

    /// Returns whether every node of this group has memory for `bytes` more. A node that also hosts the
    /// source may exceed its limit a little, since it frees the source's copy afterwards.
    fn has_room_for(&self, bytes: u64, source: GroupId) -> bool {
        self.raft.membership().nodes.values().all(|node| {
            let mut sources = self.env.topology.nodes_of(source);
            let has_both = sources.any(|other| other == *node);
            let (used, limit) = self.peers.memory_at(*node).unwrap_or_default();
            limit == 0
                || used.saturating_add(bytes)
                    < limit.saturating_add(u64::from(has_both) * (limit / MOVE_OVERDRAFT_DIVISOR))
        })
    }

    pub(crate) fn finish_arrived(&mut self, node: NodeId, source: GroupId, stream: StreamSummary) {
        let whole = Progress::Staging {
            attempt: stream.attempt,
            next: stream.chunks,
        };
        let lacks_chunks = self.progress_of(stream.id) != whole;
        if lacks_chunks && !self.env.config.planted.has(bugs::RECEIVED_UNCHECKED) {
            return self.report_progress(node, source, stream.id);
        }
        let received = MoveEntry::Received(stream);
        if self.driver.is_due(stream.id, 9, self.env.now_tick) && self.propose_move(&received) {
            self.expect(stream.id, node, source);
        }
    }

    /// Reports a slot move's progress to its source. With `refuse`, also rejects the move if it is undecided.
    pub(crate) fn answer_query(&mut self, node: NodeId, source: GroupId, id: MoveId, refuse: bool) {
        let is_open = !matches!(self.progress_of(id), Progress::Received | Progress::Refused);
        if refuse && is_open && self.driver.is_due(id, 10, self.env.now_tick) {
            self.propose_move(&MoveEntry::Refused { id });
            self.expect(id, node, source);
        }
        self.report_progress(node, source, id);
    }

    /// Records the source's address, so that it gets a report as soon as the move progresses.
    pub(crate) fn expect(&mut self, id: MoveId, node: NodeId, source: GroupId) {
        let last = self.raft.last_index();
        let target = self.driver.targets.entry(id).or_insert(IncomingStream {
            attempt: 0,
            proposed: 0,
            last,
            node,
            source,
            reported: None,
        });
        (target.last, target.node, target.source) = (last, node, source);
    }

    fn report_progress(&mut self, node: NodeId, to: GroupId, id: MoveId) {
        let progress = self.progress_of(id);
        self.send_note(node, to, MoveNote::State { id, progress });
    }

    /// Tells the source shard of each incoming slot move about any progress since the last report.
    pub(crate) fn answer_sources(&mut self) {
        let ids: Vec<MoveId> = self.driver.targets.keys().copied().collect();
        for id in ids {
            let progress = self.progress_of(id);
            let Some(target) = self.driver.targets.get_mut(&id) else {
                continue;
            };
            if target.reported != Some(progress) {
                target.reported = Some(progress);
                let (node, source) = (target.node, target.source);
                self.send_note(node, source, MoveNote::State { id, progress });
            }
            if matches!(progress, Progress::Received | Progress::Refused) {
                self.driver.targets.remove(&id);
            }
        }
    }
}
