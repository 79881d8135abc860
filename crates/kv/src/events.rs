//! What becomes of keys, for those who listen to that (keyspace notifications).
//!
//! Nobody keeps it and no replica needs it: the host of a keyspace has it noted while somebody listens, and
//! takes it after each entry. What happened is told by what a key was and is, and by the name of the
//! command; so a new command needs nothing here unless Redis has another word for it. A command notes by
//! itself only what cannot be seen from outside ([`Keyspace::note_besides`]).

use std::collections::BTreeSet;

use kvorum_base::UnixMillis;
use kvorum_resp::Args;
use kvorum_resp::number::parse_integer;

use crate::command::spec::{Group, Keys, Spec};
use crate::command::{keys_of_applied, renaming, sorted};
use crate::keyspace::Keyspace;

/// Something has become of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyEvent {
    /// What, in Redis' word.
    pub event: String,
    /// The name of the key.
    pub name: Vec<u8>,
}

/// The events that were noted.
#[derive(Default, Debug)]
pub(crate) struct Events {
    noted: Vec<KeyEvent>,
    /// Those that follow the events of the running command.
    besides: Vec<KeyEvent>,
}

/// What a key is before or after a command: its version and when it ends.
type Look = Option<(u64, Option<UnixMillis>)>;

/// Commands whose events do not follow from a change of the key. Of consumer groups Redis tells only new
/// consumers, and XSETID is told even if it changes nothing.
const UNTOLD: &[&str] = &[
    "xreadgroup",
    "xack",
    "xclaim",
    "xautoclaim",
    "xgroup|createconsumer",
    "xsetid",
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
        ("zadd", _) if sorted::is_increment(args) => "zincr",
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

impl Keyspace {
    /// Has events noted from now on, or not any more.
    pub fn note_events(&mut self, is_wanted: bool) {
        if self.events.is_some() != is_wanted {
            self.events = is_wanted.then(Events::default);
        }
    }

    /// What was noted since it was last asked.
    pub fn take_events(&mut self) -> Vec<KeyEvent> {
        let events = self.events.as_mut();
        events.map_or_else(Vec::new, |events| std::mem::take(&mut events.noted))
    }

    /// A key has come to its end.
    pub(crate) fn note_expired(&mut self, name: &[u8]) {
        self.note("expired".to_owned(), name);
    }

    /// The running command does something besides its main change, or without any change.
    pub(crate) fn note_besides(&mut self, event: &str, name: &[u8]) {
        if let Some(events) = &mut self.events {
            let (event, name) = (event.to_owned(), name.to_vec());
            events.besides.push(KeyEvent { event, name });
        }
    }

    fn note(&mut self, event: String, name: &[u8]) {
        if let Some(events) = &mut self.events {
            let name = name.to_vec();
            events.noted.push(KeyEvent { event, name });
        }
    }

    fn look_at(&self, name: &[u8]) -> Look {
        let found = self.found(self.locate(name))?;
        Some((found.version, found.deadline))
    }

    /// What the keys of a command are before it is applied, if somebody wants to know what it does. Those
    /// that consist of others are none: each of these is asked about.
    pub(crate) fn before_events(&self, spec: &Spec, args: Args<'_>) -> Option<Vec<Look>> {
        let is_whole = !matches!(spec.keys, Keys::Wrapped { .. } | Keys::Transaction)
            && spec.group != Group::Scripting;
        let is_told = self.events.is_some() && spec.is_write() && is_whole;
        let looks = || keys_of_applied(spec, args).map(|name| self.look_at(name));
        is_told.then(|| looks().collect())
    }

    /// Notes what a command has done to its keys.
    pub(crate) fn note_changes(&mut self, spec: &Spec, args: Args<'_>, before: &[Look]) {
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
            let after = self.look_at(name);
            if *before != after && (TOLD_EACH_TIME.contains(&spec.name) || told.insert(name)) {
                self.note_change(spec, args, (at, name), after);
            }
        }
        if let Some(Events { noted, besides }) = &mut self.events {
            noted.append(besides);
        }
    }

    fn note_change(
        &mut self,
        spec: &Spec,
        args: Args<'_>,
        (at, name): (usize, &[u8]),
        after: Look,
    ) {
        let is_deadline = matches!(spec.name, "expire" | "pexpire" | "pexpireat" | "getex");
        match after {
            None if is_deadline || matches!(spec.name, "del" | "getdel") || stores(spec) => {
                self.note("del".to_owned(), name);
            }
            None => {
                self.note(word_for(spec, args, at), name);
                if spec.name != "rename" {
                    self.note("del".to_owned(), name);
                }
            }
            Some((_, None)) if is_deadline => self.note("persist".to_owned(), name),
            Some(_) if is_deadline => self.note("expire".to_owned(), name),
            Some(_) => self.note(word_for(spec, args, at), name),
        }
    }
}
