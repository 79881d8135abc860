//! Which events a command causes (keyspace notifications).
//!
//! An event follows from what a key was and is, and from the name of the command; so a new command needs
//! nothing here unless Redis has another word for it. A command notes by itself only what cannot be seen
//! from outside ([`Keyspace::note_besides`]).

use std::collections::BTreeSet;

use kvorum_base::UnixMillis;
use kvorum_keyspace::Keyspace;
use kvorum_resp::Args;
use kvorum_resp::number::parse_integer;

use crate::command::keys::renaming;
use crate::command::keys_of_applied;
use crate::spec::{Group, Keys, Spec};
use crate::types::sorted_sets;

/// What a key is before or after a command: its version and when it ends.
type Look = Option<(u64, Option<UnixMillis>)>;

/// Commands whose events do not follow from a change of the key. Of consumer groups Redis tells only new
/// consumers, and XSETID is told even if it changes nothing. The others have several events, or none for some
/// changes.
const UNTOLD: &[&str] = &[
    "xreadgroup",
    "xack",
    "xclaim",
    "xautoclaim",
    "xgroup|createconsumer",
    "xsetid",
    "xdelex",
    "xackdel",
    "msetex",
    "hexpire",
    "hpexpire",
    "hexpireat",
    "hpexpireat",
    "hpersist",
    "hgetex",
    "hgetdel",
    "hsetex",
];

/// Commands that change a key as often as they name it.
const TOLD_EACH_TIME: &[&str] = &["lmove", "mset", "msetnx"];

/// The word of Redis for what a logged command does to its key of this number, where that is not the
/// command's name.
fn word_for(spec: &Spec, args: Args<'_>, at: usize) -> String {
    let end = |at: usize| args.get(2)[at] == 1;
    let word = match (spec.name, at) {
        ("rename", _) => renaming::word_for(args, at),
        ("mset" | "msetnx" | "bitop", _) => "set",
        ("bitfield", _) => "setbit",
        ("pfmerge", _) => "pfadd",
        ("hmset" | "hsetnx", _) => "hset",
        ("lpushx", _) => "lpush",
        ("rpushx", _) => "rpush",
        ("lmove", 0) => ["lpop", "rpop"][usize::from(end(0))],
        ("lmove", _) => ["lpush", "rpush"][usize::from(end(1))],
        ("blpop", _) => "lpop",
        ("brpop", _) => "rpop",
        ("lmpop", _) if takes(args, b"right") => "rpop",
        ("lmpop", _) => "lpop",
        ("bzpopmin", _) => "zpopmin",
        ("bzpopmax", _) => "zpopmax",
        ("zmpop", _) if takes(args, b"max") => "zpopmax",
        ("zmpop", _) => "zpopmin",
        ("zadd", _) if sorted_sets::is_increment(args) => "zincr",
        ("smove", 0) => "srem",
        ("smove", _) => "sadd",
        ("sort", _) => "sortstore",
        ("georadius" | "georadiusbymember", _) => "georadiusstore",
        (name, _) => return name.replace('|', "-"),
    };
    word.to_owned()
}

/// Whether the word behind counted keys is this one.
fn takes(args: Args<'_>, end: &[u8]) -> bool {
    let keys = parse_integer(args.get(0)).and_then(|keys| usize::try_from(keys).ok());
    let word = keys.and_then(|keys| args.iter().nth(keys + 1));
    word.is_some_and(|word| word.eq_ignore_ascii_case(end))
}

/// Whether a command puts a result under its key, and removes the key where there is none: of that Redis
/// tells nothing else.
fn stores(spec: &Spec) -> bool {
    let is_by_name = matches!(
        spec.name,
        "bitop" | "sort" | "georadius" | "georadiusbymember"
    );
    is_by_name || spec.name.ends_with("store")
}

fn look_at(keyspace: &Keyspace, name: &[u8]) -> Look {
    let found = keyspace.found(keyspace.locate(name))?;
    Some((found.version, found.deadline))
}

/// What the keys of a command are before it is applied, if somebody wants to know what it does. Those
/// that consist of others are none: each of these is asked about.
pub(crate) fn look_before(keyspace: &Keyspace, spec: &Spec, args: Args<'_>) -> Option<Vec<Look>> {
    let is_whole = || {
        !matches!(
            spec.keys,
            Keys::Wrapped { .. } | Keys::Transaction | Keys::Burst
        ) && spec.group != Group::Scripting
    };
    let is_told = keyspace.notes_events() && spec.is_write() && is_whole();
    let looks = || keys_of_applied(spec, args).map(|name| look_at(keyspace, name));
    is_told.then(|| looks().collect())
}

/// Notes what a command has done to its keys.
pub(crate) fn note_changes(keyspace: &mut Keyspace, spec: &Spec, args: Args<'_>, before: &[Look]) {
    let keys = keys_of_applied(spec, args).zip(before).enumerate();
    let mut keys: Vec<(usize, (&[u8], &Look))> = keys.collect();
    if spec.name == "lmove" {
        // An element is told to be there before it is told to be gone.
        keys.reverse();
    }
    if UNTOLD.contains(&spec.name) {
        keys.clear();
    }
    let mut told = BTreeSet::new();
    for (at, (name, before)) in keys {
        let after = look_at(keyspace, name);
        if *before != after && (TOLD_EACH_TIME.contains(&spec.name) || told.insert(name)) {
            note_change(keyspace, spec, args, (at, name), after);
        }
    }
    keyspace.end_command_events();
}

fn note_change(
    keyspace: &mut Keyspace,
    spec: &Spec,
    args: Args<'_>,
    (at, name): (usize, &[u8]),
    after: Look,
) {
    let is_deadline = matches!(spec.name, "expire" | "pexpire" | "pexpireat" | "getex");
    let is_removal = matches!(spec.name, "del" | "getdel" | "delex" | "delifeq");
    match after {
        None if is_deadline || is_removal || stores(spec) => {
            keyspace.note_event("del".to_owned(), name);
        }
        None => {
            keyspace.note_event(word_for(spec, args, at), name);
            if spec.name != "rename" {
                keyspace.note_event("del".to_owned(), name);
            }
        }
        Some((_, None)) if is_deadline => keyspace.note_event("persist".to_owned(), name),
        Some(_) if is_deadline => keyspace.note_event("expire".to_owned(), name),
        Some(_) => keyspace.note_event(word_for(spec, args, at), name),
    }
}
