//! OBJECT and MEMORY: how values are stored.
//!
//! OBJECT ENCODING names a value's internal form. kvorum has forms of its own, but tools expect Redis's
//! names, so they get the encoding that Redis would choose for a value that was set as a whole.

use kvorum_keyspace::{KeyAccess, Rule, ValueRef};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use crate::command::server::introspect::help;
use crate::refusal::{NOT_AN_INTEGER, SYNTAX};
use crate::spec::{
    Categories, Clock, Cost, Flags, Group, NodeCommand, PER_SHARD, SECOND_KEY, Spec, Traits,
};
use crate::types::CollectionType;

const ENCODING: u16 = 76;
const FREQ: u16 = 77;
const IDLETIME: u16 = 78;
const REFCOUNT: u16 = 79;
const USAGE: u16 = 80;

/// The reply to OBJECT FREQ without an LFU policy, with Redis's text.
pub const NO_LFU: &str = "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please \
    note that when switching between policies at runtime LRU and LFU data will take some time to adjust.";
const ONLY_ALONE: &str =
    "ERR each node knows the use of keys by itself: ask outside of MULTI and scripts";

/// The longest string for which Redis uses the `embstr` encoding, in bytes.
const EMBEDDED_BYTES_MAX: usize = 44;

pub(crate) const SPECS: &[Spec] = &[
    Spec::container("object", OBJECT)
        .docs(Group::Generic, "2.2.3")
        .summary("Commands that inspect how values are stored."),
    Spec::container("memory", MEMORY)
        .docs(Group::Server, "4.0.0")
        .summary("Commands about memory."),
];

const OBJECT: &[Spec] = &[
    object(Spec::read(ENCODING, "object|encoding", 3, encoding))
        .docs(Group::Generic, "2.2.3")
        .summary("Returns the encoding that Redis would use for a value."),
    object(Spec::read(FREQ, "object|freq", 3, freq))
        .docs(Group::Generic, "4.0.0")
        .summary("Returns a key's access frequency, under an LFU policy."),
    Spec::pure("object|help", 2, help)
        .flags(Flags::LOADING.with(Flags::STALE))
        .categories(Categories::KEYSPACE)
        .docs(Group::Generic, "6.2.0")
        .summary("Lists the subcommands."),
    object(Spec::read(IDLETIME, "object|idletime", 3, idletime))
        .docs(Group::Generic, "2.2.3")
        .summary("Returns the seconds since a key was last used, unless the policy is LFU."),
    object(Spec::read(REFCOUNT, "object|refcount", 3, refcount))
        .docs(Group::Generic, "2.2.3")
        .summary("Returns a value's reference count, which is always 1."),
];

const fn object(spec: Spec) -> Spec {
    spec.categories(Categories::KEYSPACE)
        .keys(SECOND_KEY, &["RO"])
        .tips(&["nondeterministic_output"])
        .clock(Clock::Unused)
        .cost(|_| Cost::Reply)
        .traits(Traits::NO_TOUCH)
}

const MEMORY: &[Spec] = &[
    Spec::pure("memory|doctor", 2, doctor)
        .tips(PER_SHARD)
        .docs(Group::Server, "4.0.0")
        .summary("Points to where memory problems can be diagnosed."),
    Spec::pure("memory|help", 2, help)
        .flags(Flags::LOADING.with(Flags::STALE))
        .docs(Group::Server, "4.0.0")
        .summary("Lists the subcommands."),
    Spec::pure("memory|malloc-stats", 2, malloc_stats)
        .tips(PER_SHARD)
        .docs(Group::Server, "4.0.0")
        .summary("Replies that the allocator has no statistics."),
    Spec::pure("memory|purge", 2, |_, replies| replies.ok())
        .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
        .docs(Group::Server, "4.0.0")
        .summary("Does nothing: the allocator releases memory by itself."),
    Spec::node("memory|stats", 2, NodeCommand::MemoryStats)
        .tips(PER_SHARD)
        .docs(Group::Server, "4.0.0")
        .summary("Returns a breakdown of memory use."),
    Spec::read(USAGE, "memory|usage", -3, usage)
        .keys(SECOND_KEY, &["RO"])
        .clock(Clock::Unused)
        .cost(|_| Cost::Reply)
        .traits(Traits::NO_TOUCH)
        .docs(Group::Server, "4.0.0")
        .summary("Returns the bytes that a key and its value count for."),
];

fn encoding(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let Some(found) = keyspace.get(args.get(2)) else {
        return replies.null();
    };
    let text = match found.value {
        ValueRef::String(text) => text.chunk_at(0),
        ValueRef::Collection(collection) => {
            let encoding = CollectionType::of(collection).encoding;
            return replies.bulk(encoding(collection).as_bytes());
        }
    };
    replies.bulk(if parse_integer(text).is_some() {
        b"int"
    } else if text.len() <= EMBEDDED_BYTES_MAX {
        b"embstr"
    } else {
        b"raw"
    });
}

fn refcount(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    match keyspace.get(args.get(2)) {
        Some(_) => replies.integer(1),
        None => replies.null(),
    }
}

#[must_use]
pub fn queries_frequency(spec: &Spec) -> bool {
    spec.operation == FREQ
}

/// Returns true if the command is OBJECT FREQ or IDLETIME. Access statistics are not replicated state, so the
/// node answers these itself, and only outside the log.
#[must_use]
#[inline]
pub fn queries_usage(spec: &Spec) -> bool {
    matches!(spec.operation, FREQ | IDLETIME)
}

fn freq(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    match keyspace.get(args.get(2)) {
        None => replies.null(),
        Some(_) => replies.error(NO_LFU),
    }
}

fn idletime(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let before_eviction =
        "ERR idle times are not tracked: kvorum evicts no keys, and a read changes nothing";
    match keyspace.get(args.get(2)) {
        None => replies.null(),
        Some(_) if keyspace.follows(Rule::Eviction) => replies.error(ONLY_ALONE),
        Some(_) => replies.error(before_eviction),
    }
}

fn usage(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    match args.len() {
        3 => {}
        5 if args.get(3).eq_ignore_ascii_case(b"samples") => match parse_integer(args.get(4)) {
            None => return NOT_AN_INTEGER.reply(replies),
            Some(..0) => return SYNTAX.reply(replies),
            Some(_) => {}
        },
        _ => return SYNTAX.reply(replies),
    }
    match keyspace.bytes_of(args.get(2)) {
        Some(bytes) => replies.integer(bytes as i64),
        None => replies.null(),
    }
}

fn doctor(_: Args<'_>, replies: &mut Replies<'_>) {
    replies.verbatim(
        "txt",
        "kvorum counts logical bytes, the same on every replica: see MEMORY USAGE, MEMORY STATS and INFO \
         memory. At the limit (maxmemory) maxmemory-policy refuses writes or evicts keys.",
    );
}

fn malloc_stats(_: Args<'_>, replies: &mut Replies<'_>) {
    replies.bulk(b"Stats not supported for the current allocator");
}
