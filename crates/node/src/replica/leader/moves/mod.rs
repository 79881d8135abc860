//! A primary's part in slot moves (resharding): [`source`] streams the slots, and [`target`] logs the chunks.
//!
//! The driver never decides anything: it proposes entries and sends messages, with retries, until the state
//! says that the move is over. A new primary starts with nothing but the state and the orders.
//!
//! Apply checks the ownership of each command's slot again: a command that passed admission before the *seal*
//! (the entry after which the source stops serving the slots) would otherwise be lost. The target refuses a
//! move if the source requests that first, or if it lacks memory.
//!
//! If the target was retired before the source received its decision, the source goes by the shard manager's
//! state. The manager retires no group with open moves, and closes a move only on the target's report.

mod source;
mod target;

use std::collections::BTreeMap;

use kvorum_base::{GroupId, MoveId, NodeId, Slot};
use kvorum_shard::moves::{Ended, Moves};

use super::loans::LoanDriver;
use crate::background::Background;
use crate::bugs;
use crate::effect::Link;
use crate::env::Env;
use crate::format::entry::encode_move;
use crate::format::moves::{MoveEntry, MoveMessage, MoveNote, Progress};
use crate::format::peer::PeerMessage;
use crate::limits::MOVE_PROPOSE_TICKS;
use crate::log::Log;
use crate::moves::Moving;
use crate::pace::Pace;
use crate::peers::Peers;
use crate::replica::consensus::Consensus;
use crate::replica::executor::Executor;
use crate::turn::Outbox;
use source::OutgoingStream;
use target::IncomingStream;

/// A primary's progress on its slot moves. Reset when the leadership changes.
#[derive(Debug, Default)]
pub(crate) struct MoveDriver {
    sources: BTreeMap<MoveId, OutgoingStream>,
    targets: BTreeMap<MoveId, IncomingStream>,
    /// Limits how often each step of a move is retried.
    paced: Pace<(MoveId, u8)>,
}

/// The parts of a replica and its node that a primary needs to advance its slot moves.
pub(crate) struct Mover<'a> {
    pub(crate) driver: &'a mut MoveDriver,
    pub(crate) loans: &'a mut LoanDriver,
    pub(crate) raft: &'a mut Consensus,
    pub(crate) executor: &'a mut Executor,
    pub(crate) env: &'a Env,
    pub(crate) log: &'a Log,
    pub(crate) peers: &'a mut Peers,
    pub(crate) moving: &'a mut Moving,
    pub(crate) background: &'a mut Background,
    pub(crate) out: &'a mut Outbox,
}

impl MoveDriver {
    /// Checks that no data stream outlives its slot move: it would keep the slots' old data in memory.
    ///
    /// # Panics
    /// If one does.
    pub(crate) fn check(&self, moves: &Moves) {
        for id in self.sources.keys() {
            assert!(
                moves.outgoing.contains_key(id),
                "a stream of {id:?}, which is over"
            );
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.sources.is_empty() && self.targets.is_empty()
    }

    /// Returns whether writes to a moving slot must wait, because the move's stream cannot keep up with them.
    pub(crate) fn holds_back(&self, slot: Slot, now_tick: u64) -> bool {
        let mut sources = self.sources.values();
        sources.any(|source| source.holds_back(slot, now_tick))
    }

    /// Returns whether a move's action, identified by `what`, may be retried now. If so, restarts its timer.
    fn is_due(&mut self, id: MoveId, what: u8, now_tick: u64) -> bool {
        self.paced.is_due((id, what), now_tick, MOVE_PROPOSE_TICKS)
    }

    /// Drops all streams of slot moves, since the leadership has changed.
    pub(crate) fn reset(&mut self, executor: &mut Executor) {
        let streams: Vec<MoveId> = self.sources.keys().copied().collect();
        for id in streams {
            self.end_stream(id, executor.summary_mut());
        }
        *self = Self::default();
    }
}

impl Mover<'_> {
    pub(crate) fn moves(&self) -> &Moves {
        self.executor
            .summary()
            .expect("a primary has a state")
            .moves()
    }

    pub(crate) fn drive_moves(&mut self) -> bool {
        if !self.raft.may_drive(self.executor) || self.executor.is_away() {
            return false;
        }
        let moves = self.moves();
        let quiet = moves.outgoing.is_empty() && moves.incoming.is_empty() && self.driver.is_idle();
        if quiet && self.moving.orders.open.is_empty() {
            return false;
        }
        let before = self.raft.last_index();
        self.follow_orders();
        let outgoing: Vec<MoveId> = self.moves().outgoing.keys().copied().collect();
        for id in outgoing {
            self.drive_source(id);
        }
        self.answer_sources();
        self.raft.last_index() != before
    }

    /// Starts the slot moves that the shard manager has newly ordered, and ends cancelled ones.
    fn follow_orders(&mut self) {
        let (id, now_tick) = (self.raft.group(), self.env.now_tick);
        let mut entries = Vec::new();
        let cancels_sealed = self.env.config.planted.has(bugs::SEALED_CANCELLED);
        let moves = self.moves();
        for order in self
            .moving
            .orders
            .open
            .iter()
            .filter(|order| order.from == id)
        {
            let is_sending = match moves.outgoing.get(&order.id) {
                Some(out) if out.sealed.is_some() && !cancels_sealed => continue,
                Some(_) => true,
                None if moves.ended.contains_key(&order.id) || order.id < moves.floor => continue,
                None => false,
            };
            if order.cancel {
                entries.push(MoveEntry::Cancelled { id: order.id });
            } else if !is_sending {
                entries.push(MoveEntry::Sending {
                    id: order.id,
                    attempt: 1,
                    to: order.to,
                    slots: order.slots.clone(),
                });
            }
        }
        // Discard the data of an incoming slot move that the shard manager has already closed. That means
        // that the source cancelled the move.
        let given_up = moves
            .incoming
            .keys()
            .filter(|id| self.moving.orders.is_over(**id));
        entries.extend(given_up.map(|id| MoveEntry::Refused { id: *id }));
        for entry in entries {
            let (id, what) = match &entry {
                MoveEntry::Cancelled { id } => (*id, 1),
                MoveEntry::Sending { id, .. } => (*id, 2),
                MoveEntry::Refused { id } => (*id, 3),
                _ => continue,
            };
            if self.driver.is_due(id, what, now_tick) {
                self.propose_move(&entry);
            }
        }
    }

    fn propose_move(&mut self, entry: &MoveEntry<'_>) -> bool {
        if !self.log.writable() {
            return false;
        }
        let entry = |term, index, clock| encode_move(term, index, clock, entry);
        self.raft
            .propose_entry(entry, self.executor, self.env)
            .is_ok()
    }

    /// Returns this shard's progress in receiving a slot move, to be reported to the source shard.
    fn progress_of(&self, id: MoveId) -> Progress {
        let moves = self.moves();
        match (moves.ended.get(&id), moves.incoming.get(&id)) {
            (Some(Ended::Received), _) => Progress::Received,
            (Some(_), _) => Progress::Refused,
            (None, Some(into)) if into.broken => Progress::Broken {
                attempt: into.attempt,
            },
            (None, Some(into)) => Progress::Staging {
                attempt: into.attempt,
                next: into.next,
            },
            (None, None) => Progress::Unknown,
        }
    }

    pub(crate) fn move_message(&mut self, from: NodeId, message: &MoveMessage) {
        if !self.raft.may_drive(self.executor) {
            // Only a current leader may answer: the sender would trust a stale answer. It will retry.
            return;
        }
        match &message.note {
            MoveNote::Chunk { level, room, bytes } => {
                self.chunk_arrived(from, message.from, *level, *room, bytes);
            }
            MoveNote::Finish(whole) => self.finish_arrived(from, message.from, *whole),
            MoveNote::Query { id, refuse } => {
                self.answer_query(from, message.from, *id, *refuse);
            }
            MoveNote::State { id, progress } => self.target_said(*id, *progress),
        }
    }

    pub(crate) fn send_note(&mut self, node: NodeId, to: GroupId, note: MoveNote) {
        let message = MoveMessage {
            from: self.raft.group(),
            to,
            note,
        };
        if node == self.env.config.node {
            self.moving.loopback.push(message);
            self.out.more_to_do = true;
        } else {
            self.peers
                .push(node, Link::Bulk, PeerMessage::Move(message));
        }
    }
}
