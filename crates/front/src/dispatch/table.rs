//! The table of unfinished sub-requests.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Index, IndexMut};

use kvorum_base::{GroupId, Slot, Term};
use kvorum_kv::{Keys, Spec};
use kvorum_resp::{ArgsBuf, Version};

use crate::backend::remote::map::NodeAt;
use crate::backend::{Ticket, Via};
use crate::event::PortMode;
use crate::limits::BACK_OFF_TICKS_MAX;
use crate::outcome::RequestRefusal;
use crate::receipt::{Leadership, Question, ReceiptId};
use crate::request::{Call, RequestId, pop_due};

/// A sub-request's index in the table. It is reused after the sub-request ends.
pub(super) type Id = u32;

/// How to recover a sub-request that was sent and whose answer is lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Class {
    /// A read is sent again, since it is idempotent.
    Read,
    /// A write with a client session and sequence number is sent again, since the shard detects duplicates.
    /// So is a pub/sub message with an id.
    Once,
    /// For any other write, the shard is asked for its stored reply. Without one, the outcome is unknown.
    Write,
    /// A pub/sub message without an id is not sent again, since it must be delivered at most once.
    Message,
}

/// Which replica of its shard gets a sub-request. Reads are linearizable at any of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Replica {
    Primary,
    /// The follower in this process, which saves sending the request to the primary's node.
    Local,
    /// Any follower, which takes load off the primary.
    Follower,
}

/// The component or client that gets a sub-request's outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Owner {
    Client,
    /// A client's PUBLISH, with its number among this router's messages.
    Message(u64),
    Watch,
    /// A client's request that was split into one sub-request per slot. Holds this sub-request's index.
    Part(u32),
    Sweep,
    /// A client's FLUSHALL or FLUSHDB, as one transaction.
    Flush,
    Search(u64),
    /// A subscription to the changes of a shard.
    Feed,
    /// A client's WAIT or WAITAOF, which asks each shard how many replicas have its writes.
    Copies,
    /// A client's KVORUM.RANGE, which reads keys in key order, one shard after another.
    InOrder,
    /// A change of cluster metadata, with the node that was last named as the metadata group's primary.
    Manager(Option<NodeAt>),
    /// A step of copying the changed catalog to the shards.
    Install,
    /// A query to all nodes; this sub-request goes to the given node.
    Broadcast(NodeAt),
    /// An attempt to run the blocking command (such as BLPOP) of the waiting client with this id.
    Wait(u64),
    /// Checks whether a blocked client's keys in one shard have an element. Holds the client's waiter id.
    Probe(u64),
    /// The blocked clients whose commands are retried in the batch with this number.
    Tries(u64),
    /// A batch of writes for one shard, by its number.
    Batch(u64),
    /// The ReadIndex round of a batch of reads at a replica in this process, by the batch's number.
    ReadBatch(u64),
    /// A burst of pipelined commands, by its number. The outcome goes to the clients that sent them.
    Burst(u64),
    /// A batch of reads that is split by shard: the batch's number, and the index of this shard's part.
    Reads(u64, u32),
    /// A request of a script that runs outside the Raft log: the run's number, and the request's index.
    Speculation(u64, u32),
    Nobody,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    Due,
    /// Assigned to `via`: a local Raft group or a node's connection. Only queued until `is_handed` is set.
    Sent {
        via: Via,
        is_handed: bool,
    },
    /// Refused, and backing off until this tick.
    Parked(u64),
}

/// A unit of work for one shard: a batch of commands, a request, or a part of one. It owns a copy of its
/// arguments, since it may have to be sent again.
#[derive(Debug)]
pub(crate) struct SubRequest {
    pub(crate) request_id: RequestId,
    pub(crate) mode: PortMode,
    pub(crate) slot: Slot,
    /// The slot whose shard must run the request, if a node has redirected it away from `slot`.
    pub(crate) home: Option<Slot>,
    /// If the database is sharded by key range: the slot of the key's range, as of the last attempt.
    pub(super) range: Option<Slot>,
    pub(crate) owner: Owner,
    pub(crate) spec: &'static Spec,
    pub(crate) args: ArgsBuf,
    pub(crate) version: Version,
    pub(crate) class: Class,
    /// The replica that gets the first attempt. Retries go to the primary.
    pub(crate) replica: Replica,
    /// True for the request of a single client that has CLIENT TRACKING on.
    pub(crate) is_tracked: bool,
    /// True if the last attempt reads only one local replica. Computed only while `local-reads` is on.
    pub(crate) is_read_here: bool,
    /// For a front thread's reads: how stale they may be under `local-reads`.
    pub(crate) age_ms_max: u32,
    /// At the event loop: the index of the front thread that has the request's owner.
    pub(crate) thread: Option<u8>,
    pub(crate) deadline_tick: u64,
    pub(super) stage: Stage,
    attempt: u64,
    /// `redirects` counts the immediate retries since the last backoff. `waits` counts the backoffs.
    pub(super) redirects: u32,
    pub(crate) waits: u32,
    /// True if an earlier attempt may have run.
    pub(super) is_in_doubt: bool,
    /// The query that fetches the outcome of a write's last attempt, should its reply be lost.
    pub(super) question: Option<Question>,
    /// The group and term that the current attempt went to, if known.
    pub(super) sent_to: Option<(GroupId, Term)>,
    /// True if the last periodic check found that the primary named in `sent_to` has been replaced.
    pub(super) is_outdated: bool,
    /// The Raft group and term for the next attempt, as reported by a node that refused the last one.
    pub(super) correction: Option<Box<Leadership>>,
    /// An extended deadline that applies while a write may have run and its outcome is awaited.
    pub(super) extended_deadline_tick: u64,
    /// The last refusal, which the client gets if the deadline passes.
    pub(super) refusal: Option<Box<RequestRefusal>>,
}

impl SubRequest {
    pub(crate) fn new(call: &Call<'_>, args: ArgsBuf, slot: Slot, owner: Owner) -> Self {
        let class = match call.spec.keys {
            Keys::Wrapped { .. } => Class::Once,
            _ if matches!(owner, Owner::Probe(_)) || kvorum_kv::is_repeatable(call.spec) => {
                Class::Read
            }
            _ if call.spec.is_message() => Class::Message,
            _ if call.spec.is_write() => Class::Write,
            _ => Class::Read,
        };
        Self {
            request_id: call.request_id,
            mode: call.mode,
            slot,
            owner,
            spec: call.spec,
            args,
            version: Version::Resp2,
            class,
            home: None,
            range: None,
            replica: Replica::Primary,
            is_tracked: false,
            is_read_here: false,
            age_ms_max: 0,
            thread: None,
            deadline_tick: call.deadline_tick,
            stage: Stage::Due,

            attempt: 0,
            redirects: 0,
            waits: 0,
            is_in_doubt: false,
            question: None,
            sent_to: None,
            is_outdated: false,
            correction: None,
            extended_deadline_tick: 0,
            refusal: None,
        }
    }

    pub(crate) fn call<'a>(&self, args: &'a ArgsBuf) -> Call<'a> {
        Call {
            request_id: self.request_id,
            mode: self.mode,
            spec: self.spec,
            args: args.as_args(),
            deadline_tick: self.deadline_tick,
            was_held: self.waits > 0,
            at_follower: self.replica == Replica::Local,
            home: self.home,
            receipt: None,
        }
    }

    /// Returns the slot to whose owner the sub-request is sent.
    pub(crate) fn target(&self) -> Slot {
        self.home.or(self.range).unwrap_or(self.slot)
    }

    /// Returns true if the sub-request reads no data, and only makes a local replica confirm a ReadIndex.
    pub(crate) fn is_for_round(&self) -> bool {
        std::ptr::eq(self.spec, &raw const kvorum_kv::speculation::CONFIRM)
    }

    /// Returns the query that asks a shard whether this write has run. It is sent in place of the write if an
    /// earlier attempt may have run; otherwise this returns `None`.
    #[inline]
    pub(crate) fn open_question(&self) -> Option<&Question> {
        self.question.as_ref().filter(|_| self.is_in_doubt)
    }

    /// Returns true if the last attempt cannot change data: it is a read, or a write that was sent with the
    /// invalid Raft term 0, which every primary refuses.
    pub(super) fn is_harmless(&self) -> bool {
        self.class == Class::Read
            || self
                .question
                .is_some_and(|question| question.id.term == Term::ZERO)
    }

    /// Returns true for a PUBLISH, or a transaction that contains one.
    pub(super) fn publishes(&self) -> bool {
        self.spec.is_message() || self.has_queued(Spec::is_message)
    }

    /// Returns true for a transaction that contains a write.
    pub(super) fn has_write(&self) -> bool {
        self.has_queued(Spec::is_write)
    }

    fn has_queued(&self, is_meant: fn(&Spec) -> bool) -> bool {
        self.spec.keys == Keys::Transaction
            && kvorum_kv::Transaction::parse(self.args.as_args()).is_ok_and(|transaction| {
                (transaction.commands()).any(|args| kvorum_kv::find(args).is_ok_and(is_meant))
            })
    }

    pub(super) fn last_tick(&self) -> u64 {
        match self.is_in_doubt || self.is_handed() {
            true => self.deadline_tick.max(self.extended_deadline_tick),
            false => self.deadline_tick,
        }
    }

    pub(super) fn is_handed(&self) -> bool {
        matches!(self.stage, Stage::Sent { is_handed, .. } if is_handed)
    }

    pub(crate) fn via(&self) -> Option<Via> {
        match self.stage {
            Stage::Sent { via, .. } => Some(via),
            Stage::Due | Stage::Parked(_) => None,
        }
    }
}

/// For each write from sequence number `oldest` on, whether its outcome may still have to be queried.
#[derive(Debug, Default)]
struct OpenNumbers {
    oldest: u64,
    are_open: VecDeque<bool>,
}

/// All unfinished sub-requests. Invariant: each is ready to send, backing off, or sent.
#[derive(Debug, Default)]
pub(super) struct Table {
    entries: Vec<Option<SubRequest>>,
    free: Vec<Id>,
    due: VecDeque<Id>,
    parked: BTreeSet<(u64, Id)>,
    attempts: u64,
    /// For each Raft group, the sequence numbers of the writes whose outcome may still have to be queried.
    receipts: BTreeMap<GroupId, OpenNumbers>,
    bytes: usize,
}

impl Table {
    pub(super) fn push(&mut self, request: SubRequest) -> Id {
        let id = self.free.pop().unwrap_or_else(|| {
            self.entries.push(None);
            self.entries.len() as Id - 1
        });
        self.bytes += request.args.memory_bytes();
        self.entries[id as usize] = Some(request);
        self.due.push_back(id);
        id
    }

    pub(super) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub(super) fn next_due(&mut self) -> Option<Id> {
        let is_due =
            |id: &Id| matches!(&self.entries[*id as usize], Some(one) if one.stage == Stage::Due);
        std::iter::from_fn(|| self.due.pop_front()).find(is_due)
    }

    /// Marks a sub-request as sent, and returns the ticket that identifies this new attempt.
    pub(super) fn attempt(&mut self, id: Id, via: Via) -> Ticket {
        self.attempts += 1;
        let (attempt, is_handed) = (self.attempts, via == Via::Groups);
        (self[id].attempt, self[id].stage) = (attempt, Stage::Sent { via, is_handed });
        Ticket { id, attempt }
    }

    /// Allocates the id under which replicas will store the reply to the next attempt of a write.
    pub(super) fn open_receipt(&mut self, id: Id, sender: u64, to: Leadership) -> ReceiptId {
        let (group, term, behind) = (to.group, to.term, to.index);
        let OpenNumbers { oldest, are_open } = self.receipts.entry(group).or_default();
        let receipt = ReceiptId {
            sender,
            number: *oldest + are_open.len() as u64,
            oldest: *oldest,
            group,
            term,
        };
        are_open.push_back(true);
        self[id].question = Some(Question {
            id: receipt,
            behind,
        });
        receipt
    }

    /// Releases the id of a write's last attempt, so that replicas may drop the reply stored under it.
    pub(super) fn close_receipt(&mut self, id: Id) {
        if let Some(Question { id: receipt, .. }) = self[id].question.take()
            && let Some(OpenNumbers { oldest, are_open }) = self.receipts.get_mut(&receipt.group)
        {
            are_open[(receipt.number - *oldest) as usize] = false;
            while are_open.pop_front_if(|is_open| !*is_open).is_some() {
                *oldest += 1;
            }
        }
    }

    /// Returns the sub-request whose current attempt `ticket` identifies; `None` if it ended or was resent.
    pub(super) fn holder(&mut self, ticket: Ticket) -> Option<&mut SubRequest> {
        let request = self.entries[ticket.id as usize].as_mut();
        request.filter(|request| request.attempt == ticket.attempt && request.via().is_some())
    }

    /// Schedules a sub-request to be sent again, this time to the primary.
    pub(super) fn recall(&mut self, id: Id) {
        (self[id].stage, self[id].replica) = (Stage::Due, Replica::Primary);
        self.due.push_back(id);
    }

    /// Delays a sub-request's retry with exponential backoff.
    pub(super) fn park(&mut self, id: Id, now_tick: u64) {
        let request = &mut self[id];
        let until_tick = now_tick + (1 << request.waits.min(10)).min(BACK_OFF_TICKS_MAX);
        request.waits += 1;
        (request.redirects, request.stage) = (0, Stage::Parked(until_tick));
        self.parked.insert((until_tick, id));
    }

    /// Schedules the sub-requests whose backoff ends at or before `tick` to be sent again.
    pub(super) fn wake(&mut self, tick: u64) {
        while let Some((_, id)) = pop_due(&mut self.parked, tick) {
            self[id].stage = Stage::Due;
            self.due.push_back(id);
        }
    }

    pub(super) fn remove(&mut self, id: Id) -> SubRequest {
        self.close_receipt(id);
        let request = self.entries[id as usize].take().expect("a sub-request");
        self.free.push(id);
        self.bytes -= request.args.memory_bytes();
        if let Stage::Parked(until_tick) = request.stage {
            self.parked.remove(&(until_tick, id));
        }
        request
    }

    pub(super) fn select(&self, is_meant: impl Fn(&SubRequest) -> bool) -> Vec<Id> {
        let used = (0..)
            .zip(&self.entries)
            .filter_map(|(id, index)| Some((id, index.as_ref()?)));
        used.take(self.len())
            .filter_map(|(id, request)| is_meant(request).then_some(id))
            .collect()
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len() - self.free.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn check(&self) {
        for id in self.select(|request| request.via().is_none()) {
            let is_listed = match self[id].stage {
                Stage::Parked(tick) => self.parked.contains(&(tick, id)),
                _ => self.due.contains(&id),
            };
            assert!(is_listed, "{:?} is forgotten", self[id]);
        }
    }
}

impl Index<Id> for Table {
    type Output = SubRequest;

    fn index(&self, id: Id) -> &SubRequest {
        self.entries[id as usize].as_ref().expect("a sub-request")
    }
}

impl IndexMut<Id> for Table {
    fn index_mut(&mut self, id: Id) -> &mut SubRequest {
        self.entries[id as usize].as_mut().expect("a sub-request")
    }
}
