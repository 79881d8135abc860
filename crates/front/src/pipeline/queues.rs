//! The queues of all connections.
//!
//! A connection has either its main queue or queues by key. Among those a slot keeps its queue until all are
//! empty, wherever the slot goes. Otherwise:
//!
//! 1. A client pipelines `SET k 1` and `SET k 2`. The first is refused, since its slot is moving, and waits.
//! 2. The second joins the queue of the slot's new shard, and is done. Then the first is, and 1 stays.
//!
//! That slot is the key's hash slot, even in an ordered database, where keys move from slot to slot.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Index, IndexMut};

use kvorum_base::{ConnId, Slot};
use kvorum_resp::{Args, ArgsBuf, Version};

use super::lone::Share;
use super::queue::{Flight, Member, Queue};
use super::speculation::Eligibility;
use super::tentative::is_tentative;
use super::window::Window;
use crate::backend::Shard;
use crate::context::Context;
use crate::limits::{
    SPARE_BUFFER_BYTES_MAX, SPARE_BUFFERS_MAX, SPARE_MEMBERS_MAX, SPARE_QUEUES_MAX,
};
use crate::request::RequestId;

/// Which of its connection's commands a queue holds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Scope {
    /// All commands: the main queue.
    Main,
    Shard(Shard),
    Slot(Slot),
}

pub(super) type QueueId = (ConnId, Scope);

/// Tracks which queue each slot uses, on a connection whose commands need only be ordered per key.
#[derive(Default, Debug)]
struct ByKey {
    of_slot: BTreeMap<Slot, Scope>,
    /// The queue that each unbatched request in flight came from, by the request's sequence number.
    of_request: BTreeMap<u32, Scope>,
}

/// All queues of pipelined commands. Each has commands in flight, or has some to send and is listed in `due`.
#[derive(Default, Debug)]
pub(super) struct Queues {
    /// The queues, in a vector by connection index for fast lookup. Indexes are reused, so an entry may also
    /// hold the queues of closed connections.
    places: Vec<Place>,
    by_key: BTreeMap<ConnId, ByKey>,
    due: VecDeque<QueueId>,
    bytes: usize,
    /// The shares of flights that have ended, until their windows have taken them back.
    pub(super) ended_shares: Vec<Share>,
    /// Emptied queues and the buffers of answered commands. Most requests need one of each, and reused memory
    /// is still in the processor's cache.
    #[expect(clippy::vec_box, reason = "the allocation is what is kept")]
    spare_queues: Vec<Box<Queue>>,
    spare_args: Vec<ArgsBuf>,
}

/// The queues of the connections with one index.
#[derive(Default, Debug)]
struct Place {
    /// Mostly the only one.
    first: Option<(QueueId, Box<Queue>)>,
    others: BTreeMap<QueueId, Box<Queue>>,
}

impl Place {
    #[inline]
    fn get(&self, id: QueueId) -> Option<&Queue> {
        match &self.first {
            Some((own, queue)) if *own == id => Some(queue),
            _ => self.others.get(&id).map(Box::as_ref),
        }
    }

    #[inline]
    fn get_mut(&mut self, id: QueueId) -> Option<&mut Queue> {
        match &mut self.first {
            Some((own, queue)) if *own == id => Some(queue),
            _ => self.others.get_mut(&id).map(Box::as_mut),
        }
    }

    fn insert(&mut self, id: QueueId, queue: Box<Queue>) {
        match self.first {
            None => self.first = Some((id, queue)),
            Some(_) => _ = self.others.insert(id, queue),
        }
    }

    fn remove(&mut self, id: QueueId) -> Option<Box<Queue>> {
        let first = self.first.take_if(|(own, _)| *own == id);
        (first.map(|(_, queue)| queue)).or_else(|| self.others.remove(&id))
    }

    fn ids(&self) -> impl Iterator<Item = QueueId> {
        let first = self.first.iter().map(|(id, _)| id);
        first.chain(self.others.keys()).copied()
    }
}

fn index_of(conn: ConnId) -> usize {
    conn.index as usize
}

impl Queues {
    pub(super) fn has_by_key(&self, conn: ConnId) -> bool {
        self.by_key.contains_key(&conn)
    }

    /// Returns the queue that a connection uses for `slot`. If it has none yet, assigns it the queue `first`.
    pub(super) fn assign(&mut self, conn: ConnId, slot: Slot, first: Scope) -> Scope {
        *self
            .by_key
            .entry(conn)
            .or_default()
            .of_slot
            .entry(slot)
            .or_insert(first)
    }

    pub(super) fn push(&mut self, scope: Scope, member: Member, version: Version) {
        let id = (member.request_id.conn, scope);
        self.bytes += member.memory_bytes();
        if self.places.len() <= index_of(id.0) {
            self.places.resize_with(index_of(id.0) + 1, Place::default);
        }
        if self.get(id).is_none() {
            let mut queue = (self.spare_queues.pop()).unwrap_or_else(|| Queue::new(version).into());
            queue.reset(version);
            self.places[index_of(id.0)].insert(id, queue);
            self.due.push_back(id);
        }
        let queue = &mut self[id];
        queue.has_candidates |=
            !matches!(member.eligibility, Eligibility::None | Eligibility::Read);
        queue.has_tentative |= is_tentative(member.spec);
        queue.members.push_back(member);
    }

    pub(super) fn release(&mut self, member: &Member) {
        self.bytes -= member.memory_bytes();
    }

    /// Returns a copy of a command's arguments.
    #[inline]
    pub(super) fn keep(&mut self, args: Args<'_>) -> ArgsBuf {
        let mut kept = self.spare_args.pop().unwrap_or_default();
        kept.refill(args);
        kept
    }

    #[inline]
    pub(super) fn recycle(&mut self, args: ArgsBuf) {
        if self.spare_args.len() < SPARE_BUFFERS_MAX
            && args.memory_bytes() <= SPARE_BUFFER_BYTES_MAX
        {
            self.spare_args.push(args);
        }
    }

    #[inline]
    pub(super) fn get(&self, id: QueueId) -> Option<&Queue> {
        self.places.get(index_of(id.0))?.get(id)
    }

    #[inline]
    fn get_mut(&mut self, id: QueueId) -> Option<&mut Queue> {
        self.places.get_mut(index_of(id.0))?.get_mut(id)
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = QueueId> {
        self.places.iter().flat_map(Place::ids)
    }

    pub(super) fn ids_of(&self, conn: ConnId) -> impl Iterator<Item = QueueId> {
        let place = self.places.get(index_of(conn)).into_iter();
        place.flat_map(Place::ids).filter(move |id| id.0 == conn)
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns how many of these clients fit into one batch, and that batch's cost in bytes.
    pub(super) fn fitting(&self, ids: &[QueueId], cost_max: usize) -> (usize, usize) {
        let (mut count, mut cost) = (0, 0);
        for id in ids {
            let own_cost: usize = self[*id].burst().map(Member::cost).sum();
            if cost + own_cost > cost_max && count > 0 {
                break;
            }
            (count, cost) = (count + 1, cost + own_cost);
        }
        (count, cost)
    }

    /// Renews the deadline of a queue that leaves a window in which others were answered, unless its client
    /// has left.
    #[inline]
    pub(super) fn renew(&mut self, cx: &Context, id: QueueId, window: &Window) {
        if let Some(tick) = cx.clients.get(id.0).and(window.renewed_deadline()) {
            self[id].extend_deadline(tick);
        }
    }

    pub(super) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub(super) fn next_due(&mut self) -> Option<QueueId> {
        loop {
            let id = self.due.pop_front()?;
            if self
                .get(id)
                .is_some_and(|queue| queue.flight == Flight::None)
            {
                return Some(id);
            }
        }
    }

    /// Removes and returns a queue's first command, to be sent unbatched, and marks it as in flight.
    pub(super) fn begin_alone(&mut self, id: QueueId, shard: Shard, deadline_tick: u64) -> Member {
        let queue = &mut self[id];
        let member = queue.members.pop_front().expect("a first member");
        let seq = member.request_id.seq;
        queue.flight = Flight::Alone {
            seq,
            shard,
            deadline_tick,
        };
        if let Some(by_key) = self.by_key.get_mut(&id.0) {
            by_key.of_request.insert(seq, id.1);
        }
        Member {
            deadline_tick,
            ..member
        }
    }

    /// Given a request that was just answered, returns the pipeline queue that may have sent it.
    #[inline]
    pub(super) fn answered(
        &mut self,
        RequestId { conn, seq, .. }: RequestId,
    ) -> Option<(QueueId, &mut Queue)> {
        let id = match self.by_key.get_mut(&conn) {
            Some(by_key) => (conn, by_key.of_request.remove(&seq)?),
            None => (conn, Scope::Main),
        };
        Some((id, self.get_mut(id)?))
    }

    pub(super) fn end_flight(&mut self, id: QueueId) {
        let queue = &mut self[id];
        queue.flight = Flight::None;
        let is_empty = queue.members.is_empty();
        if let Some(share) = queue.share.take() {
            self.ended_shares.push(*share);
        }
        match is_empty {
            true => self.remove(id),
            false => self.due.push_back(id),
        }
    }

    pub(super) fn maybe_remove(&mut self, id: QueueId) {
        if self[id].members.is_empty() && self[id].flight == Flight::None {
            self.end_flight(id);
        }
    }

    fn remove(&mut self, id @ (conn, scope): QueueId) {
        let queue = self.places[index_of(conn)].remove(id);
        let is_small = |queue: &Queue| queue.members.capacity() <= SPARE_MEMBERS_MAX;
        if self.spare_queues.len() < SPARE_QUEUES_MAX {
            self.spare_queues
                .extend(queue.filter(|queue| is_small(queue)));
        }
        if scope != Scope::Main && self.ids_of(conn).next().is_none() {
            self.by_key.remove(&conn);
        }
    }

    pub(super) fn check(&self) {
        for id in self.ids() {
            let queue = &self[id];
            assert_eq!(
                id.1 != Scope::Main,
                self.has_by_key(id.0),
                "{id:?} is of the other kind"
            );
            if queue.flight == Flight::None {
                assert!(!queue.members.is_empty(), "{id:?} is empty");
                assert!(self.due.contains(&id), "{id:?} is forgotten");
            }
        }
        if self.ids().next().is_none() {
            assert_eq!(
                (self.bytes, self.by_key.len()),
                (0, 0),
                "left without a queue"
            );
        }
    }
}

impl Index<QueueId> for Queues {
    type Output = Queue;

    #[inline]
    fn index(&self, id: QueueId) -> &Queue {
        self.get(id).expect("a queue")
    }
}

impl IndexMut<QueueId> for Queues {
    #[inline]
    fn index_mut(&mut self, id: QueueId) -> &mut Queue {
        self.get_mut(id).expect("a queue")
    }
}
