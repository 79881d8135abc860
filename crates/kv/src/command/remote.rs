//! Commands on [remote keys](kvorum_keyspace::loans::RemoteTrial), whose values stay at their lenders.
//!
//! A lender tries only commands of one key. A command that touches little of several keys is split into such
//! commands here. For any other, such as RENAME or ZUNIONSTORE, the values travel.

use std::collections::BTreeMap;

use kvorum_keyspace::Keyspace;
use kvorum_keyspace::loans::Name;
use kvorum_resp::answer::Elements;
use kvorum_resp::{Args, ArgsBuf, Replies, replay};

use super::burst::uses_clock;
use super::encode::Encoder;
use super::reach::{each_plain, reads_values};
use super::refusal::OUT_OF_MEMORY;
use super::spec::{Group, Spec};
use super::transaction::takes_memory;
use super::{Command, cost, find, finds_keys, keys_of_applied, read, resolve_at, run};
use crate::limits::COMMAND_UNITS;
use crate::script::Access;

/// How a command runs if a key of it is remote.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Split {
    /// It has one key, and goes there as it is.
    Whole,
    /// It runs for each key, and the replies are added.
    Sum,
    /// It runs for one key after the other, until one has an element.
    FirstFound,
    ListMove,
    SetMove,
}

/// `None` for a command that runs only at the home.
fn split_of(spec: &Spec, args: Args<'_>) -> Option<Split> {
    // These consist of other commands, or use state that does not stand still under a lock.
    if spec.group == Group::Kvorum || finds_keys(spec) {
        return None;
    }
    let mut keys = keys_of_applied(spec, args);
    let first = keys.next()?;
    match spec.name {
        _ if keys.all(|key| key == first) => Some(Split::Whole),
        "del" | "exists" | "touch" => Some(Split::Sum),
        "blpop" | "brpop" | "lmpop" | "bzpopmin" | "bzpopmax" | "zmpop" => Some(Split::FirstFound),
        "lmove" => Some(Split::ListMove),
        "smove" => Some(Split::SetMove),
        _ => None,
    }
}

/// The logged form of a command, from its arguments as they are applied.
fn encoded(spec: &Spec, args: Args<'_>) -> Vec<u8> {
    let mut out = Vec::with_capacity(4 + 2 * args.len() + args.payload_bytes());
    (Encoder::new(&mut out).begin(spec.operation, args.len())).arguments(args, 0);
    out
}

/// Each key of a command, with the arguments of the same command for that key alone.
fn by_key<'a>(spec: &Spec, args: Args<'a>) -> impl Iterator<Item = (&'a [u8], ArgsBuf)> {
    // The number of keys, or the name of a read, which nothing looks at.
    let head = (spec.is_read() || spec.name.ends_with("mpop")).then_some(&b"1"[..]);
    let keys = keys_of_applied(spec, args);
    let options = args.skip(head.iter().len() + keys.clone().count());
    keys.map(move |key| {
        let words = head.into_iter().chain([key]).chain(options.iter());
        (key, words.collect())
    })
}

/// Runs a command if it has a remote key and can do without the value. Returns whether it did.
#[inline(never)]
pub(super) fn maybe_run(
    mut access: Access<'_>,
    spec: &Spec,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) -> bool {
    let keyspace = access.keyspace();
    let Some(split) = split_of(spec, args) else {
        return false;
    };
    let Some(name) = keys_of_applied(spec, args).find(|name| keyspace.is_remote(name)) else {
        return false;
    };
    keyspace.meter().add(COMMAND_UNITS);
    if !keyspace.affords(0) {
        cost::void(replies);
    } else if keyspace.is_full() && takes_memory(keyspace, spec, args) {
        OUT_OF_MEMORY.reply(replies);
    } else {
        let reply = run_split(&mut access, split, (spec, args), name);
        access.keyspace().meter().on_bytes(reply.len());
        replay(&reply, replies);
        cost::check_reply(access.keyspace(), replies);
    }
    true
}

/// Returns the stored reply of a command with this remote key.
fn run_split(
    access: &mut Access<'_>,
    split: Split,
    (spec, args): (&Spec, Args<'_>),
    name: &[u8],
) -> Vec<u8> {
    const NOTHING: &[u8] = b"*-1\r\n";
    match (split, access) {
        (Split::Whole, access) => {
            let command = encoded(spec, args);
            let tried = (access.keyspace()).remote_reply(name, command, spec.is_write());
            tried.unwrap_or_else(|| {
                access.keyspace().set_guessing(true);
                let guess = stored_reply(access, spec, args);
                access.keyspace().set_guessing(false);
                guess
            })
        }
        (Split::Sum, access) => {
            let counts = by_key(spec, args).filter_map(|(_, part)| {
                Elements::new(&stored_reply(access, spec, part.as_args())).integer()
            });
            format!(":{}\r\n", counts.sum::<i64>()).into_bytes()
        }
        (Split::FirstFound, access) => by_key(spec, args)
            .map(|(_, part)| stored_reply(access, spec, part.as_args()))
            .find(|reply| reply != NOTHING)
            .unwrap_or_else(|| NOTHING.to_vec()),
        (Split::ListMove, Access::Everything(keyspace)) => move_element(keyspace, args),
        (Split::SetMove, Access::Everything(keyspace)) => move_member(keyspace, args),
        (_, Access::Reads(_)) => unreachable!("'{}' is no read", spec.name),
    }
}

fn stored_reply(access: &mut Access<'_>, spec: &Spec, args: Args<'_>) -> Vec<u8> {
    let mut reply = Vec::new();
    let room = access.keyspace().reply_room().unwrap_or(usize::MAX);
    let mut replies = Replies::draft(&mut reply, room);
    match access {
        Access::Everything(keyspace) => run(spec, keyspace, args, &mut replies),
        Access::Reads(keyspace) => read(spec, args, keyspace, &mut replies),
    }
    if replies.is_cut() {
        access.keyspace().lacks_reply_room();
    }
    if access.keyspace().is_stopped() {
        reply.clear();
        cost::void(&mut Replies::stored(&mut reply));
    }
    reply
}

/// Runs a part of a command that has passed the check of memory, and returns its stored reply.
fn run_part(keyspace: &mut Keyspace, words: &[&[u8]]) -> Vec<u8> {
    let words: ArgsBuf = words.iter().collect();
    let logged = find(words.as_args())
        .and_then(|spec| resolve_at(keyspace.level(), spec, words.as_args()))
        .expect("the keys and the element of a valid command");
    let (part, mut reply) = (Command::decode(&logged), Vec::new());
    keyspace.as_one(|keyspace| {
        keyspace.admit();
        reply = stored_reply(
            &mut Access::Everything(keyspace),
            part.spec,
            part.decoded.args(),
        );
    });
    reply
}

fn is_error(reply: &[u8]) -> bool {
    reply.starts_with(b"-")
}

/// LMOVE. The push comes first, since it fails for a target of another type.
fn move_element(keyspace: &mut Keyspace, args: Args<'_>) -> Vec<u8> {
    let (source, target, ends) = (args.get(0), args.get(1), args.get(2));
    let (index, pop) = [("0", "lpop"), ("-1", "rpop")][usize::from(ends[0])];
    let push = ["lpush", "rpush"][usize::from(ends[1])];
    let found = run_part(keyspace, &[b"lindex", source, index.as_bytes()]);
    let Some(element) = Elements::new(&found).text().filter(|_| !is_error(&found)) else {
        return found;
    };
    match run_part(keyspace, &[push.as_bytes(), target, element]) {
        error if is_error(&error) => error,
        _ => run_part(keyspace, &[pop.as_bytes(), source]),
    }
}

/// SMOVE. The type of the target matters only if the source exists.
fn move_member(keyspace: &mut Keyspace, args: Args<'_>) -> Vec<u8> {
    let (source, target, member) = (args.get(0), args.get(1), args.get(2));
    let checked = run_part(keyspace, &[b"sismember", target, member]);
    if is_error(&checked) {
        let exists = run_part(keyspace, &[b"exists", source]);
        return if exists == b":0\r\n" { exists } else { checked };
    }
    let removed = run_part(keyspace, &[b"srem", source, member]);
    if removed == b":1\r\n" {
        run_part(keyspace, &[b"sadd", target, member]);
    }
    removed
}

impl Command<'_> {
    /// The commands for the first trial on each of these keys, as far as its words show them. A key whose
    /// value must travel is left out. So are commands that use the clock: the first run fixes the time.
    pub fn first_trial(&self, names: impl Iterator<Item = Name>) -> BTreeMap<Name, Vec<Vec<u8>>> {
        let mut trial: BTreeMap<Name, Vec<Vec<u8>>> =
            names.map(|name| (name, Vec::new())).collect();
        each_plain(self.spec, self.decoded.args(), &mut |spec, args, _| {
            let mut add = |name: &[u8], args: Args<'_>| {
                if let Some(commands) = trial.get_mut(name).filter(|_| !uses_clock(spec, args)) {
                    commands.push(encoded(spec, args));
                }
            };
            let keys = keys_of_applied(spec, args);
            match split_of(spec, args) {
                Some(Split::Whole) => keys.take(1).for_each(|name| add(name, args)),
                Some(Split::Sum | Split::FirstFound) => {
                    by_key(spec, args).for_each(|(name, part)| add(name, part.as_args()));
                }
                None if spec.group != Group::Scripting && reads_values(spec, args) => {
                    keys.for_each(|name| drop(trial.remove(name)));
                }
                _ => {}
            }
        });
        trial
    }
}
