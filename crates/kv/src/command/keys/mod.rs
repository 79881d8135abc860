//! The commands that work on keys of any type.

pub(super) mod dump;
pub(crate) mod everywhere;
pub(super) mod expiry;
pub(super) mod listing;
pub(crate) mod object;
pub(super) mod renaming;
pub(crate) mod scan;
pub(crate) mod sort;

use kvorum_base::name::by_sign;
use kvorum_resp::{Args, Replies};

use crate::encode::{Encoder, as_it_is};
use crate::limits::{LOOKUP_UNITS, REMOVED_AT_ONCE};
use crate::refusal::{Refusal, SYNTAX};
use crate::spec::{
    ALL_KEYS, AllKeys, Categories, Clock, Cost, Flags, Group, Merge, ONE_KEY, Spec, Split, Traits,
};
use crate::state::Keyspace;

const DEL: u16 = 96;
const EXISTS: u16 = 97;
const TYPE: u16 = 98;
const TOUCH: u16 = 99;
const DBSIZE: u16 = 100;
const FLUSHALL: u16 = 101;

const SUM: &[&str] = &["request_policy:multi_shard", "response_policy:agg_sum"];
const EVERYWHERE: &[&str] = &["request_policy:all_shards", "response_policy:all_succeeded"];

pub(super) const SPECS: &[Spec] = &[
    Spec::shard_verbatim::<DEL>("del", -2, apply_del)
        .categories(Categories::KEYSPACE)
        .keys(ALL_KEYS, &["RM", "delete"])
        .tips(SUM)
        .clock(Clock::Unused)
        .cost(|_| Cost::Nothing)
        .reads_values(|_| false)
        .split(Split::Each(Merge::Sum))
        .traits(Traits::ONLY_DEL_EVENT)
        .traits(Traits::POLLS)
        .docs(Group::Generic, "1.0.0")
        .summary("Removes keys.")
        .complexity("O(N) in the number of keys"),
    Spec::shard_write(0, "unlink", -2, as_it_is::<DEL>, apply_del)
        .categories(Categories::KEYSPACE)
        .flags(Flags::FAST)
        .keys(ALL_KEYS, &["RM", "delete"])
        .tips(SUM)
        .split(Split::Each(Merge::Sum))
        .traits(Traits::POLLS)
        .docs(Group::Generic, "4.0.0")
        .summary("Removes keys, as DEL does.")
        .complexity("O(N) in the number of keys"),
    Spec::shard_read(EXISTS, "exists", -2, exists)
        .categories(Categories::KEYSPACE)
        .flags(Flags::FAST)
        .keys(ALL_KEYS, &["RO"])
        .tips(SUM)
        .clock(Clock::Unused)
        .cost(|_| Cost::Nothing)
        .reads_values(|_| false)
        .split(Split::Each(Merge::Sum))
        .traits(Traits::NO_TOUCH)
        .docs(Group::Generic, "1.0.0")
        .summary("Counts how many of the given keys exist.")
        .complexity("O(N) in the number of keys"),
    Spec::shard_read(TOUCH, "touch", -2, exists)
        .categories(Categories::KEYSPACE)
        .flags(Flags::FAST)
        .keys(ALL_KEYS, &["RO"])
        .tips(SUM)
        .clock(Clock::Unused)
        .reads_values(|_| false)
        .split(Split::Each(Merge::Sum))
        .docs(Group::Generic, "3.2.1")
        .summary("Counts how many of the given keys exist.")
        .complexity("O(N) in the number of keys"),
    Spec::shard_read(TYPE, "type", 2, type_of)
        .categories(Categories::KEYSPACE)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RO"])
        .clock(Clock::Unused)
        .traits(Traits::NO_TOUCH)
        .docs(Group::Generic, "1.0.0")
        .summary("Returns the type of a key's value."),
    Spec::shard_read(DBSIZE, "dbsize", 1, dbsize)
        .categories(Categories::KEYSPACE)
        .flags(Flags::FAST)
        .tips(&["request_policy:all_shards", "response_policy:agg_sum"])
        .clock(Clock::Unused)
        .all_keys(AllKeys::Count)
        .docs(Group::Server, "1.0.0")
        .summary("Counts the keys of the database."),
    flush(Spec::shard_write(
        FLUSHALL,
        "flushall",
        -1,
        resolve_flushall,
        apply_flushall,
    ))
    .clock(Clock::Unused)
    .all_keys(AllKeys::FlushAll)
    .docs(Group::Server, "1.0.0")
    .summary("Removes all keys of all databases."),
    flush(Spec::shard_write(
        0,
        "flushdb",
        -1,
        resolve_flushdb,
        apply_flushall,
    ))
    .all_keys(AllKeys::FlushDatabase)
    .docs(Group::Server, "1.0.0")
    .summary("Removes all keys of the database."),
];

const fn flush(spec: Spec) -> Spec {
    spec.categories(Categories::KEYSPACE)
        .categories(Categories::DANGEROUS)
        .tips(EVERYWHERE)
        .complexity("O(N) in the number of slots; memory is freed later")
}

fn apply_del(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let mut removed = 0;
    for key in args.iter() {
        let at = keyspace.locate(key);
        if keyspace.settled(at).is_some() {
            keyspace.remove(at);
            removed += 1;
        }
    }
    replies.integer(removed);
}

fn exists(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let there = args
        .iter()
        .skip(1)
        .filter(|key| keyspace.get(key).is_some())
        .count();
    replies.integer(there as i64);
}

fn type_of(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    replies.simple(match keyspace.get(args.get(1)) {
        None => "none",
        Some(found) => found.value.type_name(),
    });
}

/// Returns the database number that a command such as DBSIZE carries as its last argument, or else 0.
pub(crate) fn database(args: Args<'_>) -> u8 {
    by_sign(args.get(args.len() - 1)).unwrap_or(0)
}

fn dbsize(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let mut len = keyspace.len_of(database(args), keyspace.served());
    if keyspace.reaches_others() {
        len += everywhere::count(keyspace, database(args));
    }
    // Charge for each expired key that is still stored, since counting has to subtract them one by one.
    keyspace
        .meter()
        .on_elements(keyspace.table().expired_len(keyspace.expiry_clock()));
    replies.integer(len as i64);
}

fn resolve_flushall(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let known =
        |arg: &[u8]| arg.eq_ignore_ascii_case(b"sync") || arg.eq_ignore_ascii_case(b"async");
    if args.len() > 2 || args.iter().skip(1).any(|arg| !known(arg)) {
        return Err(SYNTAX);
    }
    out.begin(FLUSHALL, 0);
    Ok(())
}

/// Encodes FLUSHDB for the log, with the database as its only argument.
fn resolve_flushdb(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let signed = usize::from(by_sign(args.get(args.len() - 1)).is_some());
    let argv = args.part(0, args.len() - signed).ok_or(SYNTAX)?;
    resolve_flushall(argv, &mut Encoder::new(&mut Vec::new()))?;
    out.begin(FLUSHALL, 1).argument(&[database(args)]);
    Ok(())
}

fn apply_flushall(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let Some(database) = args.iter().next().map(|database| database[0]) else {
        if keyspace.reaches_others() {
            everywhere::flush(keyspace, None);
        }
        keyspace.clear();
        return replies.ok();
    };
    let served = std::sync::Arc::clone(keyspace.served());
    let is_quick = keyspace.table().removed_at_once(Some(database), &served) == *served;
    if !is_quick && !keyspace.permits(false, keyspace.table().stored_len() * LOOKUP_UNITS)
        || keyspace.reaches_others() && !everywhere::flush(keyspace, Some(database))
    {
        return replies.error(&format!(
            "ERR a shard here has more than {REMOVED_AT_ONCE} keys, and other databases among them: send \
             FLUSHDB to a router, which does it in steps"
        ));
    }
    keyspace.clear_database(database, &served);
    replies.ok();
}
