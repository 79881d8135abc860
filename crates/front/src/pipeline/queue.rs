//! The commands that each connection has sent and no shard has answered. A pipeline outlives its client.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Index, IndexMut};

use kvorum_base::ConnId;
use kvorum_kv::burst::{Role, has_text};
use kvorum_kv::{Spec, keys_of};
use kvorum_resp::{Args, ArgsBuf, Reason, Version};

use crate::Door;
use crate::client::Asked;
use crate::limits::{BURST_GROWTH, BURST_MEMBERS_MAX, WORD_COST};
use crate::requests::Call;

/// Tells the shards of keys apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Shard {
    /// By the place of its replica in this process.
    Here(usize),
    /// By the first slot of a run in the map, if that has one. A shard may have several runs.
    Elsewhere(Option<u16>),
}

/// A command in a pipeline.
#[derive(Debug)]
pub(crate) struct Member {
    pub(super) asked: Asked,
    pub(crate) spec: &'static Spec,
    pub(crate) args: ArgsBuf,
    /// `None` for a message. It is sent when it is the first, and bursts pass it.
    pub(super) role: Option<Role>,
    /// It is a transaction whose messages leave with its reply.
    pub(super) has_messages: bool,
    pub(super) deadline_tick: u64,
}

/// What a request adds to a burst, in bytes. The text of a script is sent once for all.
pub(super) fn cost_of(spec: &Spec, args: Args<'_>) -> usize {
    let text_bytes = if has_text(spec) { args.get(1).len() } else { 0 };
    args.payload_bytes() - text_bytes + args.len() * WORD_COST
}

impl Member {
    pub(super) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        keys_of(self.spec, self.args.as_args())
    }

    /// A script without keys runs where the empty key is: in the first slot.
    pub(super) fn first_key(&self) -> &[u8] {
        self.keys().next().unwrap_or_default()
    }

    pub(super) fn cost(&self) -> usize {
        cost_of(self.spec, self.args.as_args())
    }

    pub(super) fn call(&self) -> Call<'_> {
        Call {
            asked: self.asked,
            door: Door::Redis,
            spec: self.spec,
            args: self.args.as_args(),
            deadline_tick: self.deadline_tick,
            was_held: false,
            home: None,
        }
    }
}

/// What is under way for a pipeline.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Flight {
    None,
    /// One request, which has left the queue.
    Alone {
        seq: u32,
        shard: Shard,
        deadline_tick: u64,
    },
    /// So many members at the front of the queue.
    Burst(usize),
}

#[derive(Debug)]
pub(crate) struct Pipeline {
    pub(super) members: VecDeque<Member>,
    pub(super) version: Version,
    pub(super) flight: Flight,
    /// How many members the next burst may have. With 0 the first one goes alone.
    pub(super) window: usize,
    /// How many reads over shards in a row have met a write.
    pub(super) conflicts: u8,
    /// Waiting behind commands that are being answered does not count towards a deadline.
    until_tick: u64,
    /// How many flights in a row have met their deadline, and what the last one needed and was told.
    stalls: u32,
    stall: Option<(Shard, Reason)>,
}

impl Pipeline {
    /// That of the first member.
    pub(super) fn deadline_tick(&self) -> u64 {
        self.members[0].deadline_tick.max(self.until_tick)
    }

    /// How many members at the front are in a burst, or passed by it.
    pub(super) fn in_flight(&self) -> usize {
        match self.flight {
            Flight::Burst(count) => count,
            Flight::None | Flight::Alone { .. } => 0,
        }
    }

    /// The members of its burst.
    pub(super) fn burst(&self) -> impl Iterator<Item = &Member> + Clone {
        self.members
            .range(..self.in_flight())
            .filter(|member| member.role.is_some())
    }

    pub(super) fn take_waiting(&mut self) -> VecDeque<Member> {
        self.members.split_off(self.in_flight())
    }

    /// After a burst that was cut short the next is not much longer than what ran: the rest is sent in vain.
    pub(super) fn progress(&mut self, until_tick: Option<u64>, cut: Option<usize>) {
        (self.until_tick, self.stalls) = (until_tick.unwrap_or(self.until_tick), 0);
        self.window = (cut.unwrap_or(self.window).max(1) * BURST_GROWTH).min(BURST_MEMBERS_MAX);
    }

    pub(super) fn stall(&mut self, shard: Shard, reason: Reason) {
        (self.stalls, self.stall) = (self.stalls + 1, Some((shard, reason)));
    }

    /// If the last flight has met its deadline: the shard to give up, or `None` for all, and the error.
    pub(super) fn take_stall(&mut self) -> Option<(Option<Shard>, Reason)> {
        let (shard, reason) = self.stall.take()?;
        Some(((self.stalls == 1).then_some(shard), reason))
    }
}

/// Invariant: a pipeline without a flight has members, and is due.
#[derive(Default, Debug)]
pub(crate) struct Pipelines {
    all: BTreeMap<ConnId, Box<Pipeline>>,
    due: VecDeque<ConnId>,
    /// Of the members.
    bytes: usize,
}

impl Pipelines {
    pub(super) fn push(&mut self, member: Member, version: Version) {
        let conn = member.asked.conn;
        self.bytes += member.args.memory_bytes();
        let pipeline = self.all.entry(conn).or_insert_with(|| {
            self.due.push_back(conn);
            Box::new(Pipeline {
                members: VecDeque::new(),
                version,
                flight: Flight::None,
                window: BURST_MEMBERS_MAX,
                conflicts: 0,
                until_tick: 0,
                stalls: 0,
                stall: None,
            })
        });
        pipeline.members.push_back(member);
    }

    pub(super) fn release(&mut self, member: &Member) {
        self.bytes -= member.args.memory_bytes();
    }

    pub(super) fn get(&self, conn: ConnId) -> Option<&Pipeline> {
        self.all.get(&conn).map(Box::as_ref)
    }

    pub(super) fn get_mut(&mut self, conn: ConnId) -> Option<&mut Pipeline> {
        self.all.get_mut(&conn).map(Box::as_mut)
    }

    pub(crate) fn has(&self, conn: ConnId) -> bool {
        self.all.contains_key(&conn)
    }

    pub(crate) fn conns(&self) -> Vec<ConnId> {
        self.all.keys().copied().collect()
    }

    /// How many members there are. A burst counts as a piece, in place of its first one.
    pub(crate) fn waiting(&self) -> usize {
        self.all
            .values()
            .map(|one| one.members.len() - one.in_flight().min(1))
            .sum()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(crate) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub(super) fn next_due(&mut self) -> Option<ConnId> {
        let is_due = |conn: &ConnId| {
            self.all
                .get(conn)
                .is_some_and(|one| one.flight == Flight::None)
        };
        std::iter::from_fn(|| self.due.pop_front()).find(is_due)
    }

    pub(super) fn end_flight(&mut self, conn: ConnId) {
        let pipeline = &mut self[conn];
        pipeline.flight = Flight::None;
        match pipeline.members.is_empty() {
            true => drop(self.all.remove(&conn)),
            false => self.due.push_back(conn),
        }
    }

    pub(super) fn maybe_remove(&mut self, conn: ConnId) {
        if self[conn].members.is_empty() && self[conn].flight == Flight::None {
            self.all.remove(&conn);
        }
    }

    pub(crate) fn check(&self) {
        for (conn, pipeline) in self
            .all
            .iter()
            .filter(|(_, one)| one.flight == Flight::None)
        {
            assert!(!pipeline.members.is_empty(), "{conn} has an empty pipeline");
            assert!(
                self.due.contains(conn),
                "the pipeline of {conn} is forgotten"
            );
        }
        assert!(
            !self.is_empty() || self.bytes == 0,
            "{} bytes of no member",
            self.bytes
        );
    }
}

impl Index<ConnId> for Pipelines {
    type Output = Pipeline;

    fn index(&self, conn: ConnId) -> &Pipeline {
        self.get(conn).expect("a pipeline")
    }
}

impl IndexMut<ConnId> for Pipelines {
    fn index_mut(&mut self, conn: ConnId) -> &mut Pipeline {
        self.get_mut(conn).expect("a pipeline")
    }
}
