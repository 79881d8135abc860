//! Speculation: runs multi-shard requests optimistically, outside the log, as long as they only read.
//!
//! The request runs in a [blank](Keyspace::blank) keyspace, which has its interpreter and its guard. Each
//! command goes to the [`Replica`] in this process that serves its keys, or gets a reply that was [`Fetched`]
//! from another node. Replicas may lag, so a [`Run`] proves nothing by itself: it lists what it has read, and
//! the front end validates that (`crates/front/src/pipeline/speculation/mod.rs`).
//!
//! - [`reader`]: where each command runs; [`all_keys`]: SCAN, KEYS, DBSIZE and RANDOMKEY;
//! - [`spanning`]: commands with keys of several shards;
//! - [`read_set`]: the keys and versions that a run has read, and their validation.

mod all_keys;
mod read_set;
mod reader;
mod spanning;

use std::collections::BTreeSet;

use kvorum_base::{GroupId, Index, Slot, UnixMillis};
use kvorum_keyspace::{Pace, Rule, TakenBack, Terms};
use kvorum_resp::answer::Elements;
use kvorum_resp::{Args, ArgsBuf, OutBuf, Replies, Version, replay};

use crate::command::compound::transaction::{Part, Transaction};
use crate::command::keys::object::queries_usage;
use crate::command::keys_of;
use crate::command::operation::Operation;
use crate::command::reach::finds_keys;
use crate::command::scripting::{functions, scripts};
use crate::limits::{
    BURST_REPLY_BYTES, LEARNT_BYTES_MAX, SPECULATED_REPLY_COPIES, TRANSACTION_COMMANDS_MAX,
    WORK_UNITS_PER_TURN,
};
use crate::spec::{Flags, Group, Keys, NodeCommand, Script, Spec, Traits};
use crate::state::Keyspace;

pub(crate) use read_set::Times;
pub use read_set::{Fetch, Fetched, LocalReads, ReadSet};
pub(crate) use reader::Reader;

/// A linearizable no-op read. It proves a replica up to date, so optimistic reads can be validated there.
pub static CONFIRM: Spec =
    Spec::read(0, "kvorum.confirm", 1, |_, _, replies| replies.null()).flags(Flags::FAST);

/// A replica in this process, whose state may lag.
#[derive(Clone, Copy, Debug)]
pub struct Replica<'a> {
    pub group: GroupId,
    /// The replica's state. While `is_away` is set, only its feature level, settings and slots are valid.
    pub keyspace: &'a Keyspace,
    /// The index of the last log entry that the replica has applied.
    pub applied: Index,
    /// True for a primary. Only a primary may report the time, or a client could see it go backwards.
    pub is_primary: bool,
    /// True while another thread is applying a long command to the replica's keys.
    pub is_away: bool,
    /// The earliest expiry time of any key. Set if `keyspace` is a snapshot, which has no expiry index.
    pub expiry_of_view: Option<UnixMillis>,
}

/// The replicas in this process that an optimistic read-only run of a request may read.
pub trait Replicas {
    /// Returns the slot of a key, to the best of this process's knowledge.
    fn slot_of(&self, name: &[u8]) -> Slot;

    /// Returns the replica that serves a slot.
    fn at(&self, slot: Slot) -> Option<Replica<'_>>;

    /// Returns true if two slots are known to lie in one shard.
    fn share_shard(&self, one: Slot, other: Slot) -> bool {
        one == other
    }
}

/// One client's requests that run together optimistically, outside the log, as long as they only read.
#[derive(Clone, Default, Debug)]
pub struct Requests {
    /// The requests: plain reads ([`is_plain_read`]), and requests that might only read ([`is_candidate`]).
    pub all: Vec<(&'static Spec, ArgsBuf)>,
    pub version: Version,
    /// True if the requests come from a cluster client, and may use only the shard of the first key.
    pub has_one_shard: bool,
    /// True if the requests may still be forwarded to the primary of the first key.
    pub may_move: bool,
    /// The seed of the requests' random numbers, which differs from that of all other requests.
    pub seed: u64,
    /// The free memory for replies, if it is limited.
    pub reply_room: Option<usize>,
    /// True if no shard in this process is refusing commands that add data.
    pub may_grow: bool,
}

/// Why an optimistic read-only run has no reply to a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stop {
    /// The request writes or publishes, or needs something else that only the log offers.
    NeedsLog,
    /// The request must run at the primary of its first key.
    NeedsPrimary,
    /// The request is too long for the event loop.
    Long,
}

/// The result of running some requests optimistically, outside the log. It has yet to be validated.
#[derive(Debug)]
pub struct Run {
    /// The replies, in request order. The run may end early, but has at least one reply unless `stop` is set.
    pub replies: Vec<Vec<u8>>,
    /// If the first request could not be answered outside the log, the reason.
    pub stop: Option<Stop>,
    /// The reads that the replies and `stop` depend on, for validation.
    pub reads: ReadSet,
    /// The CPU time that the run took, in work units of about a nanosecond.
    pub units: u64,
}

/// Returns true if a request normally needs the log or locks in other shards, but may only read after all.
#[must_use]
#[inline]
pub fn is_candidate(spec: &Spec, args: Args<'_>) -> bool {
    match spec.keys {
        Keys::Transaction => Transaction::parse(args).is_ok_and(|one| may_only_read(&one)),
        _ => {
            matches!(spec.script, Some(Script::Text | Script::Function)) || spec.has(Traits::POLLS)
        }
    }
}

fn may_only_read(transaction: &Transaction<'_>) -> bool {
    let may_read = |args| {
        Transaction::spec_of(args).is_ok_and(|spec| {
            spec.is(NodeCommand::Select)
                || spec.may_be_queued() && (spec.is_read() || is_candidate(spec, args))
        })
    };
    transaction.commands().all(may_read)
        && transaction.answers().is_none()
        && transaction.parts.len() <= TRANSACTION_COMMANDS_MAX
}

/// Returns true if a command only reads the keys that it names, and any replica can answer it.
#[must_use]
pub fn is_plain_read(spec: &Spec) -> bool {
    spec.is_read()
        && spec.keys != Keys::None
        && spec.group != Group::Kvorum
        && !finds_keys(spec)
        && !queries_usage(spec)
}

impl Requests {
    /// The first key of the first request. A request without keys belongs to the shard of the empty key.
    #[must_use]
    pub fn first_key(&self) -> &[u8] {
        let (spec, args) = &self.all[0];
        keys_of(spec, args.as_args()).next().unwrap_or_default()
    }

    /// Runs the first request outside the log, and further ones while there is time. The caller keeps the
    /// empty keyspace `blank` between runs, since its Lua interpreter is costly to create.
    pub fn run(
        &self,
        blank: &mut Option<Box<Keyspace>>,
        replicas: &dyn Replicas,
        fetched: &Fetched,
        pace: Pace,
    ) -> Run {
        let slot = replicas.slot_of(self.first_key());
        let home = match replicas.at(slot) {
            None => return Run::stopped(Stop::NeedsPrimary),
            Some(home) if !self.suit(home.keyspace) => return Run::stopped(Stop::NeedsLog),
            Some(home) => home,
        };
        let blank = blank.get_or_insert_with(|| Box::new(home.keyspace.blank()));
        blank.take_rules_of(home.keyspace);
        let reader = Reader::new(blank, replicas, fetched, (home, slot), self, pace);
        let terms = Terms {
            reach: None,
            pace: Some(pace),
            is_awaited: true,
        };
        let (before, mut replies, mut bytes, mut stop) = (blank.spent(), Vec::new(), 0, None);
        let room = self.reply_room.unwrap_or(usize::MAX) / SPECULATED_REPLY_COPIES;
        for (spec, args) in &self.all {
            let (mut out, mut is_cut) = (OutBuf::new(), false);
            let result = blank.read_step(terms, || {
                let run = |replies: &mut Replies<'_>| {
                    replies.limit(room);
                    reader.answer(spec, args.as_args(), replies);
                    is_cut = replies.is_cut();
                    crate::bugs::maybe_panic_in_read(home.keyspace, args.as_args());
                };
                if !Replies::client(&mut out, self.version).contained(run) {
                    blank.derived().abandon_script();
                }
            });
            stop = match (reader.take_stop(), result) {
                (None, Ok(())) => (is_cut || out.len() > room).then_some(Stop::NeedsLog),
                // Copying keys from other nodes may have hit the limit. Retry via the log, which copies none.
                (None, Err(TakenBack::Limit(_))) if reader.has_copied() => Some(Stop::NeedsLog),
                (None, Err(TakenBack::Limit(limit))) => {
                    out = OutBuf::new();
                    let text = limit.text(blank.catalog().limits());
                    Replies::client(&mut out, self.version).error(&text);
                    None
                }
                (stop, _) => stop.or(Some(Stop::Long)),
            };
            if stop.is_some() {
                break;
            }
            bytes += out.len();
            blank.meter().on_own_copy(out.len());
            replies.push(out.to_vec());
            if blank.spent() - before > WORK_UNITS_PER_TURN || bytes > BURST_REPLY_BYTES {
                break;
            }
        }
        Run {
            stop: stop.filter(|_| replies.is_empty()),
            replies,
            reads: reader.into_reads(),
            units: blank.spent() - before,
        }
    }

    /// Returns true if the shard is open to clients, and its feature level supports the requests.
    fn suit(&self, home: &Keyspace) -> bool {
        let is_known = |(spec, args): &(&'static Spec, ArgsBuf)| {
            let operation = Operation::parse(spec, args.as_args());
            operation.is_ok_and(|operation| operation.is_known_at(home.level()))
        };
        home.follows(Rule::WholeSteps) && !home.is_closed() && self.all.iter().all(is_known)
    }
}

impl Run {
    fn stopped(stop: Stop) -> Self {
        Self {
            replies: Vec::new(),
            stop: Some(stop),
            reads: ReadSet::default(),
            units: 0,
        }
    }

    /// Returns the keys that the run used but its requests do not name, up to `LEARNT_BYTES_MAX`.
    #[must_use]
    pub fn learnt_keys(&self, requests: &Requests) -> ArgsBuf {
        let named = (requests.all.iter()).flat_map(|(spec, args)| keys_of(spec, args.as_args()));
        let (mut known, mut bytes): (BTreeSet<&[u8]>, _) = (named.collect(), 0);
        let names = self.reads.names().take_while(|name| {
            bytes += name.len() + 64;
            bytes <= LEARNT_BYTES_MAX
        });
        names.filter(|name| known.insert(name)).collect()
    }
}

impl Reader<'_> {
    /// Answers a client's request, or a command of its transaction.
    fn answer(&self, spec: &'static Spec, args: Args<'_>, replies: &mut Replies<'_>) {
        match (spec.script, spec.keys) {
            (Some(Script::Text), _) => {
                self.begin_script(spec);
                scripts::eval_outside_log(self.blank(), Some(self), args, replies);
            }
            (Some(Script::Function), _) => {
                self.begin_script(spec);
                functions::call_outside_log(self.blank(), Some(self), args, replies);
            }
            (_, Keys::Transaction) => match Transaction::parse(args) {
                Ok(transaction) => self.answer_transaction(&transaction, replies),
                Err(refusal) => refusal.reply(replies),
            },
            _ if spec.is(NodeCommand::Select) => replies.ok(),
            _ => self.read(spec, args, self.version(), replies),
        }
    }

    fn answer_transaction(&self, transaction: &Transaction<'_>, replies: &mut Replies<'_>) {
        let mut is_untouched = true;
        for (name, version) in &transaction.versions {
            let reply = self.query(&[b"kvorum.versions", name]);
            let mut elements = Elements::new(&reply);
            is_untouched &= elements.array().and_then(|_| elements.integer()) == Some(*version);
        }
        // A mismatch may only mean that a version is not fetched yet. Then go on, to find all remote reads.
        if !is_untouched && self.misses() == 0 {
            return replies.null_array();
        }
        replies.array(transaction.parts.len());
        for part in &transaction.parts {
            match part {
                Part::Answered(reply) => replay(reply, replies),
                Part::Command(_) if self.blank().guard().is_stopped() => replies.null(),
                Part::Command(args) => match Transaction::spec_of(*args) {
                    Ok(spec) => self.answer(spec, *args, replies),
                    Err(refusal) => refusal.reply(replies),
                },
            }
            self.blank().check_reply(replies);
        }
    }
}
