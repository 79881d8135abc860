//! Requests on their way: pieces, and the queues that keep their order.
//!
//! A piece is what one shard can answer: a burst, a request, or the part of one whose keys lie in one slot.
//! It has a copy of its words, since it may have to be sent again. Pieces of one client and slot stand in one
//! queue, in the order in which the client sent them. A queue is why nothing overtakes:
//!
//! 1. A client pipelines `SET k 1` and `SET k 2`. The first is refused by a primary that just lost its
//!    office, and waits.
//! 2. The second must not go to the new primary meanwhile: the first would come after it, and 1 would stay.
//!
//! So a write is sent when nothing stands before it. A quick read may follow quick reads to the same back
//! end, which answers each when it runs it. If a read is refused, or is answered before an earlier one, the
//! reads from there on are recalled: their answers are dropped, and they are sent again. A long read goes
//! alone, since its answer comes later than the moment that it shows.
//!
//! Each write of a queue takes a commit of its own, so a long queue takes longer than a request may. Waiting
//! behind pieces that are being answered is therefore not a piece's own time: its deadline counts from the
//! last answer in its queue. A queue that stands still is given up whole, after one deadline.
//!
//! The slot of a queue is always that of the key's hash, also in an ordered database. There a key changes the
//! slot that it lies in, and its second write would stand in another queue than its first.
//!
//! Invariant: the pieces of a queue that are sent are its first ones; if there are several, all are quick
//! reads at one back end.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Index, IndexMut};

use kvorum_base::{ConnId, Slot};
use kvorum_kv::{Keys, Spec};
use kvorum_resp::{ArgsBuf, Version};

use crate::client::Asked;
use crate::limits::BACK_OFF_TICKS_MAX;
use crate::link::map::NodeAt;
use crate::link::{Numbered, Way};
use crate::requests::Call;
use crate::{Door, LinkId};

/// A piece's place in the table; used again after its end.
pub(crate) type PieceId = u32;

/// A piece at one of its attempts. An answer to an earlier attempt is not heard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ticket {
    pub(crate) id: PieceId,
    attempt: u64,
}

/// What may be done with a piece that was handed over and has no answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Class {
    /// Send it again: a second time changes nothing.
    Read,
    /// Send it again: the shard knows whether it happened.
    Once,
    /// Only say so: it may have happened.
    Write,
}

/// Who gets the answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Owner {
    Client,
    /// The client, whose message it is; so many clients of this router hear it.
    Message {
        heard: u64,
    },
    Watch,
    /// A request that was split, as its part of this number.
    Part(u32),
    Sweep,
    /// A request for keys in order.
    InOrder,
    /// A change of the catalog, and the node that was named as the shard manager's primary.
    Manager(Option<NodeAt>),
    /// A question to all nodes, as its part for this one.
    Survey(NodeAt),
    /// The client that waits for keys under this number.
    Wait(u64),
    /// Its post of this number at a key of another slot.
    Post(u64),
    /// A request over several slots that went as a whole, and is split if it cannot be one step.
    Whole,
    /// The pipelines whose members are in the burst of this number.
    Burst(u64),
    /// The reads of a pipeline, as their part of this number.
    Reads(u32),
    Nobody,
}

/// A back end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Via {
    Groups,
    Link(LinkId),
}

/// How far a piece is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stage {
    /// Behind others of its queue, or about to be sent.
    Queued,
    /// At a back end: handed over, or in the backlog of its link.
    Sent { via: Via, is_handed: bool },
    /// Refused, and to be sent again at this tick.
    Parked(u64),
}

#[derive(Debug)]
pub(crate) struct Piece {
    pub(crate) asked: Asked,
    pub(crate) door: Door,
    pub(crate) slot: Slot,
    /// Where it is sent instead: see [`crate::TRY_AT`].
    pub(crate) home: Option<Slot>,
    /// The slot of its key's range, by the table at its last sending.
    pub(crate) range: Option<Slot>,
    pub(crate) owner: Owner,
    pub(crate) spec: &'static Spec,
    pub(crate) args: ArgsBuf,
    pub(crate) version: Version,
    pub(crate) class: Class,
    /// A replica may answer it, and has not failed to.
    pub(crate) at_replica: bool,
    pub(crate) deadline_tick: u64,
    pub(crate) stage: Stage,
    /// Its neighbours in its queue.
    pub(crate) before: Option<PieceId>,
    pub(crate) behind: Option<PieceId>,
    attempt: u64,
    /// How often it was sent elsewhere since it last had to wait, and how often it had to.
    pub(crate) redirects: u32,
    waits: u32,
    /// An earlier attempt may have happened.
    pub(crate) is_in_doubt: bool,
    /// Why it was refused last.
    pub(crate) refusal: Option<Vec<u8>>,
}

/// Names a queue: a client, and a slot or the node that is surveyed.
type QueueKey = (ConnId, u32);

impl Piece {
    /// A piece of this request, with these words.
    pub(crate) fn new(call: &Call<'_>, args: ArgsBuf, slot: Slot, owner: Owner) -> Self {
        let class = match call.spec.keys {
            Keys::Wrapped { .. } => Class::Once,
            _ if matches!(owner, Owner::Post(_)) || kvorum_kv::is_repeatable(call.spec) => {
                Class::Read
            }
            _ if call.spec.is_write() || call.spec.is_message() => Class::Write,
            _ => Class::Read,
        };
        Self {
            asked: call.asked,
            door: call.door,
            slot,
            owner,
            spec: call.spec,
            args,
            version: Version::Resp2,
            class,
            home: None,
            range: None,
            at_replica: false,
            deadline_tick: call.deadline_tick,
            stage: Stage::Queued,
            before: None,
            behind: None,
            attempt: 0,
            redirects: 0,
            waits: 0,
            is_in_doubt: false,
            refusal: None,
        }
    }

    /// The request that it is, with these words.
    pub(crate) fn call<'a>(&self, args: &'a ArgsBuf) -> Call<'a> {
        Call {
            asked: self.asked,
            door: self.door,
            spec: self.spec,
            args: args.as_args(),
            deadline_tick: self.deadline_tick,
            was_held: self.waits > 0,
            home: self.home,
        }
    }

    /// The slot whose owner gets it.
    pub(crate) fn target(&self) -> Slot {
        self.home.or(self.range).unwrap_or(self.slot)
    }

    fn queue(&self) -> QueueKey {
        match self.owner {
            // Nothing waits behind a post, which may outlive its request.
            Owner::Post(number) => (self.asked.conn, 1 << 31 | number as u32),
            Owner::Survey(node) => (self.asked.conn, 1 << 16 | u32::from(node.0)),
            _ => (self.asked.conn, self.slot.get().into()),
        }
    }

    pub(crate) fn via(&self) -> Option<Via> {
        match self.stage {
            Stage::Sent { via, .. } => Some(via),
            Stage::Queued | Stage::Parked(_) => None,
        }
    }

    pub(crate) fn is_quick_read(&self) -> bool {
        self.spec.is_read()
            && Way::of(self.spec) == Way::Quick
            && !matches!(self.owner, Owner::Wait(_) | Owner::Post(_))
    }
}

/// All pieces and queues of a front end.
#[derive(Debug, Default)]
pub(crate) struct Pieces {
    table: Vec<Option<Piece>>,
    free: Vec<PieceId>,
    /// The last piece of each queue, by the client's place in its table: small maps are quick.
    queues: Vec<BTreeMap<QueueKey, PieceId>>,
    /// Pieces that may be free to go.
    due: VecDeque<PieceId>,
    parked: BTreeSet<(u64, PieceId)>,
    /// The attempts that the groups in this process have.
    pub(crate) at_groups: Numbered<Ticket>,
    attempts: u64,
    bytes: usize,
}

impl Pieces {
    pub(crate) fn push(&mut self, mut piece: Piece) {
        let id = self.free.pop().unwrap_or_else(|| {
            self.table.push(None);
            self.table.len() as PieceId - 1
        });
        self.bytes += piece.args.memory_bytes();
        piece.before = self.queues_of(&piece).insert(piece.queue(), id);
        if let Some(before) = piece.before {
            self[before].behind = Some(id);
        }
        self.table[id as usize] = Some(piece);
        self.due.push_back(id);
    }

    fn queues_of(&mut self, piece: &Piece) -> &mut BTreeMap<QueueKey, PieceId> {
        let at = piece.asked.conn.index as usize;
        if self.queues.len() <= at {
            self.queues.resize(at + 1, BTreeMap::new());
        }
        &mut self.queues[at]
    }

    /// Whether a client has a piece of this slot.
    pub(crate) fn has_queue(&self, conn: ConnId, slot: Slot) -> bool {
        let queues = self.queues.get(conn.index as usize);
        queues.is_some_and(|queues| queues.contains_key(&(conn, slot.get().into())))
    }

    pub(crate) fn get(&self, id: PieceId) -> Option<&Piece> {
        self.table[id as usize].as_ref()
    }

    /// A piece goes to a back end.
    pub(crate) fn attempt(&mut self, id: PieceId, via: Via) -> Ticket {
        self.attempts += 1;
        let (attempt, is_handed) = (self.attempts, via == Via::Groups);
        let ahead_tick = self[id]
            .before
            .map_or(0, |before| self[before].deadline_tick);
        let piece = &mut self[id];
        piece.deadline_tick = piece.deadline_tick.max(ahead_tick);
        (piece.attempt, piece.stage) = (attempt, Stage::Sent { via, is_handed });
        Ticket { id, attempt }
    }

    /// The piece of a ticket, unless it has ended or was recalled.
    pub(crate) fn holder(&mut self, ticket: Ticket) -> Option<&mut Piece> {
        let piece = self.table[ticket.id as usize].as_mut();
        piece.filter(|piece| piece.attempt == ticket.attempt && piece.via().is_some())
    }

    /// Has a piece sent again, to a primary. What was sent behind it is recalled.
    pub(crate) fn recall(&mut self, id: PieceId) {
        let mut next = Some(id);
        while let Some(piece) = next.map(|id| &mut self[id])
            && piece.via().is_some()
        {
            (piece.stage, piece.at_replica) = (Stage::Queued, false);
            next = piece.behind;
        }
        self.due.push_back(id);
    }

    /// Lets the first piece of a queue wait for a while: twice as long each time.
    pub(crate) fn park(&mut self, id: PieceId, now_tick: u64) {
        let piece = &mut self[id];
        let until_tick = now_tick + (1 << piece.waits.min(10)).min(BACK_OFF_TICKS_MAX);
        piece.waits += 1;
        (piece.redirects, piece.stage) = (0, Stage::Parked(until_tick));
        self.parked.insert((until_tick, id));
    }

    /// Has the pieces sent again that were parked until this tick at most.
    pub(crate) fn wake(&mut self, tick: u64) {
        while let Some((until_tick, id)) = self.parked.first().copied()
            && until_tick <= tick
        {
            self.parked.pop_first();
            self[id].stage = Stage::Queued;
            self.due.push_back(id);
        }
    }

    pub(crate) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub(crate) fn next_due(&mut self) -> Option<PieceId> {
        self.due.pop_front()
    }

    /// A piece ends: those behind it have until this tick at least.
    pub(crate) fn prolong_behind(&mut self, id: PieceId, deadline_tick: u64) {
        if let Some(behind) = self[id].behind {
            let behind = &mut self[behind];
            behind.deadline_tick = behind.deadline_tick.max(deadline_tick);
        }
    }

    /// Takes a piece out, and lets the next one of its queue go.
    pub(crate) fn remove(&mut self, id: PieceId) -> Piece {
        let piece = self.table[id as usize].take().expect("a piece");
        self.free.push(id);
        self.bytes -= piece.args.memory_bytes();
        if let Stage::Parked(until_tick) = piece.stage {
            self.parked.remove(&(until_tick, id));
        }
        if let Some(before) = piece.before {
            self[before].behind = piece.behind;
        }
        match (piece.before, piece.behind) {
            (before, Some(behind)) => {
                self[behind].before = before;
                self.due.push_back(behind);
            }
            (Some(before), None) => drop(self.queues_of(&piece).insert(piece.queue(), before)),
            (None, None) => drop(self.queues_of(&piece).remove(&piece.queue())),
        }
        piece
    }

    /// All pieces, each queue from its end.
    fn ids(&self) -> impl Iterator<Item = PieceId> {
        let queue = |last: &PieceId| std::iter::successors(Some(*last), |id| self[*id].before);
        let lasts = self.queues.iter().flat_map(BTreeMap::values);
        lasts.flat_map(queue)
    }

    /// The pieces whose deadlines have passed, with those of all before them; each queue from its end.
    pub(crate) fn overdue(&self, now_tick: u64) -> Vec<PieceId> {
        let (mut overdue, mut of_other_queues) = (Vec::new(), 0);
        for id in self.ids() {
            let piece = &self[id];
            if piece.behind.is_none() {
                of_other_queues = overdue.len();
            }
            match piece.deadline_tick <= now_tick {
                true => overdue.push(id),
                false => overdue.truncate(of_other_queues),
            }
        }
        overdue
    }

    pub(crate) fn len(&self) -> usize {
        self.table.len() - self.free.len()
    }

    /// The bytes of their requests.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn check(&self) {
        assert_eq!(self.ids().count(), self.len(), "pieces outside of queues");
        for id in self.ids() {
            let (piece, key) = (&self[id], self[id].queue());
            let Some(before) = piece.before.map(|before| &self[before]) else {
                continue;
            };
            assert_eq!((before.queue(), before.behind), (key, Some(id)));
            if piece.stage != Stage::Queued {
                assert!(piece.via().is_some(), "{key:?}: only the first is refused");
                assert_eq!(piece.via(), before.via(), "{key:?}: one has overtaken");
                assert!(
                    piece.is_quick_read() && before.is_quick_read(),
                    "{key:?}: a write is not alone"
                );
            }
        }
    }
}

impl Index<PieceId> for Pieces {
    type Output = Piece;

    fn index(&self, id: PieceId) -> &Piece {
        self.get(id).expect("a piece")
    }
}

impl IndexMut<PieceId> for Pieces {
    fn index_mut(&mut self, id: PieceId) -> &mut Piece {
        self.table[id as usize].as_mut().expect("a piece")
    }
}
