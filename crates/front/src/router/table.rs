//! The sub-requests that are on their way.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Index, IndexMut};

use kvorum_base::{GroupId, Slot, Term};
use kvorum_kv::{Keys, Spec};
use kvorum_resp::{ArgsBuf, Version};

use crate::backend::remote::map::NodeAt;
use crate::backend::{Ticket, Via};
use crate::event::PortMode;
use crate::limits::BACK_OFF_TICKS_MAX;
use crate::outcome::Rejection;
use crate::receipt::{Leadership, Question, ReceiptId};
use crate::request::{Asked, Call, pop_due};

/// A sub-request's place in the table; used again after its end.
pub(super) type Id = u32;

/// What may be done with a sub-request that was handed over and has no answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Class {
    /// Send it again: a second time changes nothing.
    Read,
    /// Send it again: the shard knows whether it happened.
    Once,
    /// Ask its shard for the receipt. Without one, only say that it may have happened.
    Write,
    /// Take it for lost: a message is delivered at most once.
    Message,
}

/// Which replica of its shard gets a sub-request. A read is linearizable at each.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Replica {
    Primary,
    /// The follower in this process, which saves the way to the primary's node and back.
    Local,
    /// Any follower, which takes load off the primary.
    Follower,
}

/// The receiver of a sub-request's outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Owner {
    Client,
    /// The client, whose message it is; `heard` counts the receivers at this router.
    Message {
        heard: u64,
    },
    Watch,
    /// A request that was split, as its part of this number.
    Part(u32),
    Sweep,
    /// The search of this number.
    Search(u64),
    /// A subscription to the changes of a shard.
    Feed,
    /// WAIT or WAITAOF.
    Copies,
    /// A request for keys in order.
    InOrder,
    /// A change of the catalog, and the node that was named as the shard manager's primary.
    Manager(Option<NodeAt>),
    /// A question to all nodes, as its part for this one.
    Broadcast(NodeAt),
    /// The client that waits for keys under this number.
    Wait(u64),
    /// A blocked client's registration with this number, at a key outside the slot of its first key.
    Registration(u64),
    /// The look of this number, at the keys that a client waits for in one shard.
    Look(u64),
    /// The blocked clients whose tries are in the burst of this number.
    Tries(u64),
    /// A request over several slots that went as a whole, and is split if it cannot be one step.
    Whole,
    /// The pipelines whose members are in the burst of this number.
    Burst(u64),
    /// The burst of reads of this number, as one of its parts.
    Reads(u64, u32),
    /// The speculation of this number, as one of the sub-requests of its round.
    Speculation(u64, u32),
    Nobody,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    /// About to be sent.
    Due,
    /// At a back end: handed over, or in the backlog of its link.
    Sent { via: Via, is_handed: bool },
    /// Rejected, and to be sent again at this tick.
    Parked(u64),
}

/// What one shard can answer: a burst, a request, or a part of one. It has a copy of its words, since it may
/// have to be sent again.
#[derive(Debug)]
pub(crate) struct SubRequest {
    pub(crate) asked: Asked,
    pub(crate) mode: PortMode,
    pub(crate) slot: Slot,
    /// Where it is sent instead: see [`crate::Reason::RunAt`].
    pub(crate) home: Option<Slot>,
    /// The slot of its key's range, by the table at its last sending.
    pub(super) range: Option<Slot>,
    pub(crate) owner: Owner,
    pub(crate) spec: &'static Spec,
    pub(crate) args: ArgsBuf,
    pub(crate) version: Version,
    pub(crate) class: Class,
    /// Who is asked at its first attempt. Later ones go to the primary.
    pub(crate) replica: Replica,
    /// It is the request of one tracking client.
    pub(crate) is_tracked: bool,
    /// Its last attempt reads only one replica in this process. Known only while there are local reads.
    pub(crate) is_read_here: bool,
    pub(crate) deadline_tick: u64,
    pub(super) stage: Stage,
    attempt: u64,
    /// How often it was sent elsewhere since it last had to wait, and how often it had to.
    pub(super) redirects: u32,
    pub(crate) waits: u32,
    /// An earlier attempt may have happened.
    pub(super) is_in_doubt: bool,
    /// How to ask for the outcome of a write's last attempt.
    pub(super) question: Option<Question>,
    /// The group and term that its present attempt went to, if known.
    pub(super) sent_to: Option<(GroupId, Term)>,
    /// That group had a higher term at the last look.
    pub(super) is_outdated: bool,
    /// What a node has told it to use at its next attempt: see [`crate::Reason::Misaddressed`].
    pub(super) correction: Option<Box<Leadership>>,
    /// Until when a write's outcome is waited for, if that is later than its deadline.
    pub(super) patient_until_tick: u64,
    /// The error for its client at the deadline.
    pub(super) rejection: Option<Box<Rejection>>,
}

impl SubRequest {
    /// A sub-request of this request, with these words.
    pub(crate) fn new(call: &Call<'_>, args: ArgsBuf, slot: Slot, owner: Owner) -> Self {
        let class = match call.spec.keys {
            Keys::Wrapped { .. } => Class::Once,
            _ if matches!(owner, Owner::Registration(_) | Owner::Look(_))
                || kvorum_kv::is_repeatable(call.spec) =>
            {
                Class::Read
            }
            _ if call.spec.is_message() => Class::Message,
            _ if call.spec.is_write() => Class::Write,
            _ => Class::Read,
        };
        Self {
            asked: call.asked,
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
            patient_until_tick: 0,
            rejection: None,
        }
    }

    /// The request that it is, with these words.
    pub(crate) fn call<'a>(&self, args: &'a ArgsBuf) -> Call<'a> {
        Call {
            asked: self.asked,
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

    /// The slot whose owner gets it.
    pub(crate) fn target(&self) -> Slot {
        self.home.or(self.range).unwrap_or(self.slot)
    }

    /// Whether it only asks a replica in this process for a round of reads.
    pub(crate) fn is_for_round(&self) -> bool {
        std::ptr::eq(self.spec, &raw const kvorum_kv::speculation::CONFIRM)
    }

    /// The question that is sent in its place: it is a write that may have happened.
    #[inline]
    pub(crate) fn open_question(&self) -> Option<&Question> {
        self.question.as_ref().filter(|_| self.is_in_doubt)
    }

    /// Whether its last attempt can change nothing: a read, or a write whose id names no term.
    pub(super) fn is_harmless(&self) -> bool {
        self.class == Class::Read
            || self
                .question
                .is_some_and(|question| question.id.term == Term::ZERO)
    }

    /// The tick at which the sub-request is given up.
    pub(super) fn last_tick(&self) -> u64 {
        match self.is_in_doubt || self.is_handed() {
            true => self.deadline_tick.max(self.patient_until_tick),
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

/// Rising numbers, each open until it is closed.
#[derive(Debug, Default)]
struct OpenNumbers {
    oldest: u64,
    are_open: VecDeque<bool>,
}

/// Invariant: each one is due, parked or at a back end.
#[derive(Debug, Default)]
pub(super) struct Table {
    places: Vec<Option<SubRequest>>,
    free: Vec<Id>,
    due: VecDeque<Id>,
    parked: BTreeSet<(u64, Id)>,
    attempts: u64,
    /// For each group, the numbers of the receipts that may still be asked for.
    receipts: BTreeMap<GroupId, OpenNumbers>,
    bytes: usize,
}

impl Table {
    pub(super) fn push(&mut self, request: SubRequest) -> Id {
        let id = self.free.pop().unwrap_or_else(|| {
            self.places.push(None);
            self.places.len() as Id - 1
        });
        self.bytes += request.args.memory_bytes();
        self.places[id as usize] = Some(request);
        self.due.push_back(id);
        id
    }

    pub(super) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub(super) fn next_due(&mut self) -> Option<Id> {
        let is_due =
            |id: &Id| matches!(&self.places[*id as usize], Some(one) if one.stage == Stage::Due);
        std::iter::from_fn(|| self.due.pop_front()).find(is_due)
    }

    /// Notes that a sub-request goes to a back end.
    pub(super) fn attempt(&mut self, id: Id, via: Via) -> Ticket {
        self.attempts += 1;
        let (attempt, is_handed) = (self.attempts, via == Via::Groups);
        (self[id].attempt, self[id].stage) = (attempt, Stage::Sent { via, is_handed });
        Ticket { id, attempt }
    }

    /// Gives the next attempt of a write a new id.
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

    /// The receipt of its last attempt will not be asked for.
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

    /// The sub-request of a ticket, unless it has ended or was recalled.
    pub(super) fn holder(&mut self, ticket: Ticket) -> Option<&mut SubRequest> {
        let request = self.places[ticket.id as usize].as_mut();
        request.filter(|request| request.attempt == ticket.attempt && request.via().is_some())
    }

    /// Has one sent again, to a primary.
    pub(super) fn recall(&mut self, id: Id) {
        (self[id].stage, self[id].replica) = (Stage::Due, Replica::Primary);
        self.due.push_back(id);
    }

    /// Lets one wait for a while: twice as long each time.
    pub(super) fn park(&mut self, id: Id, now_tick: u64) {
        let request = &mut self[id];
        let until_tick = now_tick + (1 << request.waits.min(10)).min(BACK_OFF_TICKS_MAX);
        request.waits += 1;
        (request.redirects, request.stage) = (0, Stage::Parked(until_tick));
        self.parked.insert((until_tick, id));
    }

    /// Has the sub-requests sent again that were parked until this tick at most.
    pub(super) fn wake(&mut self, tick: u64) {
        while let Some((_, id)) = pop_due(&mut self.parked, tick) {
            self[id].stage = Stage::Due;
            self.due.push_back(id);
        }
    }

    pub(super) fn remove(&mut self, id: Id) -> SubRequest {
        self.close_receipt(id);
        let request = self.places[id as usize].take().expect("a sub-request");
        self.free.push(id);
        self.bytes -= request.args.memory_bytes();
        if let Stage::Parked(until_tick) = request.stage {
            self.parked.remove(&(until_tick, id));
        }
        request
    }

    pub(super) fn select(&self, is_meant: impl Fn(&SubRequest) -> bool) -> Vec<Id> {
        let used = (0..)
            .zip(&self.places)
            .filter_map(|(id, place)| Some((id, place.as_ref()?)));
        used.take(self.len())
            .filter_map(|(id, request)| is_meant(request).then_some(id))
            .collect()
    }

    pub(super) fn len(&self) -> usize {
        self.places.len() - self.free.len()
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
        self.places[id as usize].as_ref().expect("a sub-request")
    }
}

impl IndexMut<Id> for Table {
    fn index_mut(&mut self, id: Id) -> &mut SubRequest {
        self.places[id as usize].as_mut().expect("a sub-request")
    }
}
