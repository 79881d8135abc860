//! Bursts: many pipelined commands sent to a shard as one request.
//!
//! The *members* of a burst run in their order, at one moment. Unlike a transaction, a burst is not
//! all-or-nothing: it ends early when it has done enough for one step, and the front end sends the rest
//! again.
//!
//! ```text
//! KVORUM.LINK BURST home member ... scripts     one command in the log
//! KVORUM.LINK READS home member ... mode        one read
//! KVORUM.LINK TRY home member ... scripts       a [speculation](super::speculation) at the node that gets it
//! reply: one element per member, the number that have run, and for reads what the mode asks for
//! ```
//!
//! `home` is a key of the shard that runs the burst. A member has the arguments of its request, encoded like
//! a logged command. Its operation number saves looking the name up, and may be 0. `scripts` has each
//! script's text once, as a block, and a member has the offset of its block (8 bytes) in place of the text.
//!
//! - [`reads`]: a burst of reads, and its *mode* (what to reply); [`apply`]: the burst in the log;
//! - [`plan`]: which members of a burst over several shards run at their keys' shards;
//! - [`epoch`]: bursts that a front end has split by shard.

mod apply;
pub mod epoch;
mod plan;
mod reads;

use std::ops::Range;

use kvorum_base::Reader;
use kvorum_base::cursor::put_block;
use kvorum_keyspace::Rule;
use kvorum_resp::answer::Elements;
use kvorum_resp::{Args, ArgsBuf, Replies};

use crate::command::admin::fence::Fence;
use crate::command::compound::speculation;
use crate::command::compound::transaction::Transaction;
use crate::command::keys::object::queries_usage;
use crate::command::permissions::carried::without_permissions;
use crate::command::reach::{self, calls_only_named_keys, finds_keys};
use crate::command::scripting::data::has_overlong_data;
use crate::command::{find, keys_of, table};
use crate::encode::{Decoded, Encoder};
use crate::limits::{BURST_REPLY_BYTES, BURST_UNITS, SCRIPT_TEXT_BYTES_MAX};
use crate::spec::{Clock, Cost, Group, Keys, Run, Script, Spec};
use crate::state::Keyspace;

pub(crate) use apply::{each_logged, keys_of_logged, logged_members, run_trial};
pub use plan::Plan;
pub(crate) use reads::has_long_reads;
pub use reads::{Flag, ReadMode, is_available, is_shared, may_return_time, runs_members};

const OPERATION: u16 = 164;

/// The argument index of the key that selects the shard that runs the batch. The commands follow it.
const HOME: usize = 2;

/// The number of earlier scripts of a batch that are searched for a duplicate text.
const SCRIPTS_COMPARED: usize = 16;

/// The initial capacity of a [`Builder`]: its number of commands, and the bytes of each.
const MEMBERS_FEW: usize = 16;
const MEMBER_BYTES_FEW: usize = 32;
/// A transaction with at most this many commands counts as short: see [`Role::Transaction`].
const COMMANDS_FEW: usize = 4;

/// The spec of a batch of pipelined commands that goes through the log. Clients cannot send it by name.
pub static LOGGED: Spec =
    Spec::shard_write(OPERATION, "kvorum.burst", -5, apply::resolve, apply::apply)
        .keys(Keys::Burst, &[])
        .clock(Clock::Unused)
        .needs(Rule::Bursts);

/// The spec of a batch of pipelined reads that are all for one shard.
pub static READS: Spec = Spec::shard_read(0, "kvorum.reads", -5, reads::read)
    .keys(Keys::Burst, &[])
    .cost(|_| Cost::Reply);

/// The spec of a batch that may turn out to only read. It runs optimistically, and is never logged.
pub static TRIED: Spec = Spec::shard_read(0, "kvorum.try", -5, |_, _, replies| {
    reply_answers(&[], &[], replies);
})
.keys(Keys::Burst, &[])
.cost(|_| Cost::Reply);

/// How a command in a pipelined batch uses its keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// The command only reads, and only the keys that it names.
    Read,
    /// The command may write, but only the keys that it names.
    Write,
    /// A transaction of reads and writes that name their keys.
    Transaction {
        /// True to send each command to the shard that owns its keys. False for a short transaction on
        /// strings. Its shard fetches the values, so it commits only once, and can keep a hot key for the
        /// next transaction.
        splits: bool,
    },
    /// May use keys that it does not name, as a script does.
    Finding,
}

impl Role {
    /// Returns how a request uses its keys, or `None` if it cannot be batched. That excludes requests with a
    /// session or fencing token, which must run at their key's shard, and reads that span event-loop
    /// iterations.
    #[must_use]
    pub fn of(spec: &Spec, args: Args<'_>) -> Option<Self> {
        match (spec.keys, spec.run) {
            (Keys::None | Keys::Wrapped { .. } | Keys::Burst, _) => None,
            (Keys::Transaction, _) => Self::of_transaction(&Transaction::parse(args).ok()?),
            _ if Fence::guards(spec) || queries_usage(spec) => None,
            // A node of the previous release would take a batch with overlong data for malformed.
            _ if has_overlong_data(spec, args) => None,
            _ if finds_keys(spec) => {
                (args.get(1).len() <= SCRIPT_TEXT_BYTES_MAX).then_some(Self::Finding)
            }
            (_, Run::Read(_)) => Some(Self::Read),
            (_, Run::Write { .. }) => Some(Self::Write),
            _ => None,
        }
    }

    fn of_transaction(transaction: &Transaction<'_>) -> Option<Self> {
        let (mut finds, mut is_large) = (false, transaction.parts.len() > COMMANDS_FEW);
        for args in transaction.commands() {
            let spec = find(args).ok().filter(|spec| spec.may_be_queued())?;
            finds |= Self::of(spec, args)? == Self::Finding;
            is_large |= !matches!(spec.group, Group::String | Group::Generic);
        }
        let splits = is_large && transaction.versions.is_empty();
        Some(if finds {
            Self::Finding
        } else {
            Self::Transaction { splits }
        })
    }
}

/// Builds the request for a burst: a batch of pipelined commands.
#[derive(Clone, Debug)]
pub struct Builder {
    args: ArgsBuf,
    scripts: Vec<u8>,
    /// For each script in `scripts`: the offset of its length-prefixed entry, and the byte range of its text.
    known: Vec<(u64, Range<usize>)>,
    member: Vec<u8>,
    flags: u8,
}

impl Builder {
    /// Starts a batch for the shard that owns the key `home`. `spec` is its kind: [`LOGGED`] (through the
    /// Raft log), [`READS`] (only reads) or [`TRIED`] (run optimistically, in case it only reads).
    #[must_use]
    pub fn new(spec: &Spec, home: &[u8]) -> Self {
        let kind: &[u8] = match spec.is_write() {
            true => b"BURST",
            false if std::ptr::eq(spec, &raw const TRIED) => b"TRY",
            false => b"READS",
        };
        let mut args = ArgsBuf::with_capacity(MEMBERS_FEW, MEMBERS_FEW * MEMBER_BYTES_FEW);
        for arg in [b"KVORUM.LINK", kind, home] {
            args.push(arg);
        }
        Self {
            args,
            scripts: Vec::new(),
            known: Vec::new(),
            member: Vec::with_capacity(MEMBER_BYTES_FEW),
            flags: 0,
        }
    }

    pub fn push(&mut self, spec: &Spec, args: Args<'_>) {
        let offset = has_text(spec).then(|| self.offset_of(args.get(1)));
        self.member.clear();
        let mut encoder = Encoder::new(&mut self.member);
        (encoder.begin(spec.operation, args.len())).argument(args.get(0));
        match offset {
            Some(offset) => encoder.argument(&offset.to_le_bytes()).arguments(args, 2),
            None => encoder.arguments(args, 1),
        }
        self.args.push(&self.member);
        self.flags |= reads::flags_of(spec, args);
    }

    fn offset_of(&mut self, text: &[u8]) -> u64 {
        let mut recent = self.known.iter().rev().take(SCRIPTS_COMPARED);
        if let Some((offset, _)) = recent.find(|(_, range)| self.scripts[range.clone()] == *text) {
            return *offset;
        }
        let offset = self.scripts.len() as u64;
        put_block(&mut self.scripts, text);
        self.known
            .push((offset, self.scripts.len() - text.len()..self.scripts.len()));
        offset
    }

    /// Finishes a [`LOGGED`] or [`TRIED`] batch, and returns its arguments.
    #[must_use]
    pub fn into_logged(mut self) -> ArgsBuf {
        self.args.push(&self.scripts);
        self.args
    }

    /// Finishes a batch of reads, and returns its arguments.
    #[must_use]
    pub fn into_reads(mut self, mode: ReadMode) -> ArgsBuf {
        self.args.push(&mode.encode(self.flags));
        self.args
    }

    /// Finishes a batch of reads that an optimistic run needs from another node, and returns its arguments.
    #[must_use]
    pub fn into_fetch(mut self) -> ArgsBuf {
        self.flags |= reads::WANTS_TIMES;
        self.into_reads(ReadMode::Both)
    }
}

/// The parsed reply to a batch of pipelined commands.
#[derive(Default, Debug)]
pub struct Answers<'a> {
    /// The replies of the commands that have run. A batch may stop early, so these can be only a prefix.
    pub replies: Vec<&'a [u8]>,
    /// What the request asked for besides replies: the versions of the keys, or whether they have changed.
    pub versions: &'a [u8],
}

impl<'a> Answers<'a> {
    /// Parses the reply to a batch. Returns `None` if it is an error.
    #[must_use]
    pub fn parse(reply: &'a [u8]) -> Option<Self> {
        let mut elements = Elements::new(reply);
        let places = elements.array()?;
        let mut replies = Vec::with_capacity(places.min(reply.len()));
        for _ in 2..places {
            replies.push(elements.raw()?);
        }
        replies.truncate(usize::try_from(elements.integer()?).ok()?);
        let versions = elements.text()?;
        Some(Self { replies, versions })
    }
}

/// Writes the reply that [`Answers::parse`] reads. `answered` is already in the receiver's RESP version.
pub fn reply_answers(answered: &[Vec<u8>], versions: &[u8], replies: &mut Replies<'_>) {
    replies.array(answered.len() + 2);
    for reply in answered {
        replies.encoded(reply);
    }
    end_reply(replies, answered.len(), answered.len(), versions);
}

/// Ends the reply to a batch in which `ran` of `places` commands have run, with nulls for the others.
fn end_reply(replies: &mut Replies<'_>, ran: usize, places: usize, versions: &[u8]) {
    (ran..places).for_each(|_| replies.null());
    replies.integer(ran as i64);
    replies.bulk(versions);
}

/// Returns true for any batch of pipelined commands. It is never retried; its reply contains the errors.
#[must_use]
pub fn is_any(spec: &Spec) -> bool {
    spec.keys == Keys::Burst || epoch::is_epoch(spec) || super::batch::is_batch(spec)
}

/// Returns true if the second argument of a command is the text of a script.
#[must_use]
pub fn has_text(spec: &Spec) -> bool {
    spec.script == Some(Script::Text)
}

/// Returns the script text at `offset` in a batch, which stores each text only once.
pub(crate) fn text_at<'a>(args: Args<'a>, offset: &[u8]) -> Option<&'a [u8]> {
    let offset = usize::try_from(u64::from_le_bytes(offset.try_into().ok()?)).ok()?;
    Reader::new(args.get(args.len() - 1).get(offset..)?)
        .block("script")
        .ok()
}

/// Validates a batch from another node, and returns its spec. All other functions assume this check.
#[must_use]
pub fn checked(args: Args<'_>) -> Option<&'static Spec> {
    let burst = match args.iter().nth(1).filter(|_| LOGGED.takes(args.len()))? {
        b"BURST" => &LOGGED,
        b"READS" => &READS,
        b"TRY" => &TRIED,
        _ => return None,
    };
    for member in encoded_members(args) {
        let decoded = Decoded::new(member).ok()?;
        let argv = Some(decoded.args()).filter(|argv| !argv.is_empty())?;
        let spec = find(argv).ok()?;
        let fits = match std::ptr::eq(burst, &raw const TRIED) {
            true => speculation::is_candidate(spec, argv) || speculation::is_plain_read(spec),
            false => {
                Role::of(spec, argv).is_some_and(|role| burst.is_write() || role == Role::Read)
            }
        };
        fits.then_some(())?;
        if has_text(spec) {
            text_at(args, argv.get(1)).filter(|text| text.len() <= SCRIPT_TEXT_BYTES_MAX)?;
        }
        (decoded.operation == 0 || decoded.operation == spec.operation).then_some(())?;
    }
    Some(burst)
}

fn encoded_members(args: Args<'_>) -> impl ExactSizeIterator<Item = &[u8]> {
    args.skip(HOME + 1).iter().take(args.len() - HOME - 2)
}

/// One request in a batch of pipelined commands.
#[derive(Debug)]
pub struct Member<'a> {
    pub spec: &'static Spec,
    decoded: Decoded<'a>,
}

impl Member<'_> {
    /// Returns the command's arguments, with an offset in place of a script's text.
    #[must_use]
    pub fn args(&self) -> Args<'_> {
        self.decoded.args()
    }

    /// Returns the command's arguments as its client sent them.
    #[must_use]
    pub fn spelled_out(&self, burst: Args<'_>) -> ArgsBuf {
        match has_text(self.spec) {
            true => with_text(burst, self.args(), 1),
            false => self.args().into(),
        }
    }
}

/// Returns a command's arguments, with the script offset at index `position` replaced by the script's text.
fn with_text(burst: Args<'_>, member: Args<'_>, position: usize) -> ArgsBuf {
    let text = text_at(burst, member.get(position)).expect("the text of a script");
    let args = member.iter().enumerate();
    args.map(|(at, arg)| if at == position { text } else { arg })
        .collect()
}

/// Returns the commands in a batch of pipelined commands.
///
/// # Panics
/// If the request is neither [`checked`] nor from a [`Builder`].
pub fn members(args: Args<'_>) -> impl ExactSizeIterator<Item = Member<'_>> {
    encoded_members(args).map(|bytes| {
        let decoded = Decoded::new(bytes).expect("a checked member");
        let named = || table::of_request(decoded.args()).expect("a checked command");
        let spec = table::by_operation(decoded.operation).unwrap_or_else(named);
        debug_assert_eq!(spec.name, named().name);
        Member { spec, decoded }
    })
}

/// Returns the key that selects the shard that runs the batch.
#[must_use]
pub fn home_of(args: Args<'_>) -> &[u8] {
    args.get(HOME)
}

/// Returns the spec of each command in a batch. Most need no decoding.
pub fn specs(args: Args<'_>) -> impl Iterator<Item = &'static Spec> {
    encoded_members(args).filter_map(spec_of)
}

fn spec_of(member: &[u8]) -> Option<&'static Spec> {
    table::by_operation(u16::from_le_bytes(*member.first_chunk()?)).or_else(|| {
        let decoded = Decoded::new(member).ok()?;
        table::of_request(Some(decoded.args()).filter(|args| !args.is_empty())?)
    })
}

/// Returns the key that selects the shard that runs a batch, then the keys of all its commands.
pub(crate) fn keys_of_request(args: Args<'_>) -> Vec<&[u8]> {
    let mut keys = Vec::with_capacity(args.len());
    keys.push(home_of(args));
    for Member { spec, decoded } in members(args) {
        keys.extend(keys_of(spec, decoded.args()).map(|key| decoded.lasting(key)));
    }
    keys
}

/// Returns the script texts of a pipelined batch, in a request or in the log.
pub(crate) fn scripts(args: Args<'_>) -> impl Iterator<Item = &[u8]> {
    let mut scripts = Reader::new(args.get(args.len() - 1));
    std::iter::from_fn(move || scripts.block("script").ok())
}

pub(crate) fn names_all_keys(args: Args<'_>) -> bool {
    scripts(args).all(|text| calls_only_named_keys(without_permissions(text)))
        && members(args).all(|member| {
            has_text(member.spec) || reach::names_all_keys(member.spec, member.args())
        })
}

/// Decides when a pipelined batch has done enough work and ends early. Every replica counts the same.
struct Budget {
    units_max: u64,
}

impl Budget {
    fn new(keyspace: &Keyspace) -> Self {
        let units_max = keyspace.meter().certain() + BURST_UNITS;
        Self { units_max }
    }

    fn is_spent(&self, keyspace: &Keyspace, reply_bytes: usize) -> bool {
        keyspace.meter().certain() > self.units_max
            || reply_bytes > BURST_REPLY_BYTES
            || keyspace.guard().is_stopped()
    }
}
