//! Commands on [remote keys](kvorum_keyspace::loans::RemoteTrial), whose values stay at their lenders.
//!
//! A lender tries only commands of one key. A command that touches little of several keys is split into such
//! commands here. For any other, such as RENAME or ZUNIONSTORE, the values are transferred.

use std::collections::BTreeMap;

use kvorum_keyspace::Rule;
use kvorum_keyspace::loans::Name;
use kvorum_resp::answer::Elements;
use kvorum_resp::{Args, ArgsBuf, Replies, replay};

use super::transaction::takes_memory;
use crate::command::reach::{each_plain, finds_keys};
use crate::command::scripting::script::Access;
use crate::command::{Command, cost, find, keys_of_applied, read, resolve, run};
use crate::encode::Encoder;
use crate::limits::{COMMAND_UNITS, VALUE_BYTES_MAX};
use crate::refusal::OUT_OF_MEMORY;
use crate::spec::{Group, Keys, Merge, Spec, Split};
use crate::state::Keyspace;
use crate::types::streams;

/// The encoded reply of a pop or a stream read that finds nothing: a null array.
const NOTHING: &[u8] = b"*-1\r\n";

/// How a command runs if a value stays at another shard, so that the command must be sent there.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Plan<'a> {
    /// The command has one key, and is sent to that key's shard unchanged.
    Whole,
    /// The command runs separately for each key, and the integer replies are summed.
    Sum,
    /// The command is a pop that tries its keys in order, until one of them has an element.
    FirstFound,
    /// XREAD, or XREADGROUP with this group, runs separately for each stream; the replies are merged.
    Streams(Option<&'a [u8]>),
    ListMove,
    SetMove,
}

/// Returns how to run a command at the shards that own its keys; `None` if it needs the values fetched here.
fn plan_of<'a>(spec: &Spec, args: Args<'a>) -> Option<Plan<'a>> {
    // Scripts and KVORUM commands nest other commands, or read key versions, which locks do not freeze.
    if spec.group == Group::Kvorum || finds_keys(spec) {
        return None;
    }
    let mut keys = keys_of_applied(spec, args);
    let first = keys.next()?;
    match spec.split {
        _ if keys.all(|key| key == first) => Some(Plan::Whole),
        Some(Split::Each(Merge::Sum)) => Some(Plan::Sum),
        Some(Split::FirstFound) => Some(Plan::FirstFound),
        Some(Split::Streams) if spec.reads_as_group() => {
            streams::group_reading_apart(args).map(|group| Plan::Streams(Some(group)))
        }
        Some(Split::Streams) => streams::reads_apart(args.skip(1)).then_some(Plan::Streams(None)),
        Some(Split::ListMove) => Some(Plan::ListMove),
        Some(Split::SetMove) => Some(Plan::SetMove),
        Some(Split::Each(_)) | None => None,
    }
}

/// Encodes a command for the log. `args` must already be in the form in which they are applied.
fn encoded(spec: &Spec, args: Args<'_>) -> Vec<u8> {
    let mut out = Vec::with_capacity(4 + 2 * args.len() + args.payload_bytes());
    (Encoder::new(&mut out).begin(spec.operation, args.len())).arguments(args, 0);
    out
}

/// Each key of a command, with the arguments of the same command for that key alone.
pub(super) fn by_key<'a>(spec: &Spec, args: Args<'a>) -> impl Iterator<Item = (&'a [u8], ArgsBuf)> {
    let keys = keys_of_applied(spec, args);
    let count = keys.clone().count();
    let is_counted = matches!(spec.keys, Keys::Counted { .. });
    let has_ids = spec.group == Group::Stream;
    let first = match has_ids {
        true => args.len() - 2 * count,
        false => usize::from(spec.is_read() || is_counted),
    };
    keys.enumerate().map(move |(at, key)| {
        let head = (args.iter().take(first)).map(|arg| if is_counted { &b"1"[..] } else { arg });
        let rest = match has_ids {
            true => first + count + at..first + count + at + 1,
            false => first + count..args.len(),
        };
        (
            key,
            head.chain([key])
                .chain(rest.map(|at| args.get(at)))
                .collect(),
        )
    })
}

/// Answers a command with the reply from its key's shard, if the value was not fetched. True if it did so.
#[inline(never)]
pub(crate) fn maybe_run(
    mut access: Access<'_>,
    spec: &Spec,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) -> bool {
    let keyspace = access.keyspace();
    if spec.keys == Keys::Burst && keyspace.follows(Rule::BurstsStayHome) {
        return false;
    }
    let Some(plan) = plan_of(spec, args) else {
        return false;
    };
    let Some(name) =
        keys_of_applied(spec, args).find(|name| keyspace.current_step().is_remote(name))
    else {
        return false;
    };
    keyspace.meter().add(COMMAND_UNITS);
    if !keyspace.affords(0) {
        cost::void(replies);
    } else if keyspace.is_full() && takes_memory(keyspace, spec, args) {
        OUT_OF_MEMORY.reply(replies);
    } else {
        let reply = run_plan(&mut access, plan, spec, args, name);
        access.keyspace().meter().on_bytes(reply.len());
        replay(&reply, replies);
        access.keyspace().check_reply(replies);
    }
    true
}

/// Runs a command without fetching its key's value from the owning shard, and returns the encoded reply.
fn run_plan(
    access: &mut Access<'_>,
    plan: Plan<'_>,
    spec: &Spec,
    args: Args<'_>,
    name: &[u8],
) -> Vec<u8> {
    match (plan, access) {
        (Plan::Whole, access) => {
            let command = encoded(spec, args);
            let tried = (access.keyspace()).remote_reply(name, command, spec.is_write());
            tried.unwrap_or_else(|| {
                access.keyspace().current_step().set_guessing(true);
                let guess = stored_reply(access, spec, args);
                access.keyspace().current_step().set_guessing(false);
                guess
            })
        }
        (Plan::Sum, access) => {
            let counts = by_key(spec, args).filter_map(|(_, part)| {
                Elements::new(&stored_reply(access, spec, part.as_args())).integer()
            });
            format!(":{}\r\n", counts.sum::<i64>()).into_bytes()
        }
        (Plan::FirstFound, access) => by_key(spec, args)
            .map(|(_, part)| stored_reply(access, spec, part.as_args()))
            .find(|reply| reply != NOTHING)
            .unwrap_or_else(|| NOTHING.to_vec()),
        (Plan::Streams(group), access) => read_streams(access, spec, args, group),
        (Plan::ListMove, Access::Everything(keyspace)) => move_element(keyspace, args),
        (Plan::SetMove, Access::Everything(keyspace)) => move_member(keyspace, args),
        (_, Access::Reads(_)) => unreachable!("'{}' is no read", spec.name),
    }
}

fn stored_reply(access: &mut Access<'_>, spec: &Spec, args: Args<'_>) -> Vec<u8> {
    let mut reply = Vec::new();
    let room = access.keyspace().reply_room(2).unwrap_or(usize::MAX);
    let mut replies = Replies::draft(&mut reply, room);
    match access {
        Access::Everything(keyspace) => run(spec, keyspace, args, &mut replies),
        Access::Reads(keyspace) => read(spec, args, keyspace, &mut replies),
    }
    if replies.is_cut() {
        access.keyspace().lacks_reply_room(2);
    }
    if access.keyspace().guard().is_stopped() {
        reply.clear();
        cost::void(&mut Replies::stored(&mut reply));
    }
    reply
}

/// Encodes, in its logged form, one of the single-key commands into which a valid command was split.
fn part_of(args: &[&[u8]]) -> Vec<u8> {
    let (args, mut logged) = (ArgsBuf::from_iter(args), Vec::new());
    find(args.as_args())
        .and_then(|spec| resolve(spec, args.as_args(), &mut logged))
        .expect("the arguments of a valid command");
    logged
}

/// Runs one of the single-key commands into which a command was split. It is exempt from the memory limit.
fn run_part(keyspace: &mut Keyspace, logged: &[u8]) -> Vec<u8> {
    let (part, mut reply) = (Command::decode(logged), Vec::new());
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

/// Returns the two commands that LMOVE runs on its source: an LINDEX to read the element, and the pop.
fn parts_at_source(args: Args<'_>) -> [Vec<u8>; 2] {
    let (index, pop) = [("0", "lpop"), ("-1", "rpop")][usize::from(args.get(2)[0])];
    [
        part_of(&[b"lindex", args.get(0), index.as_bytes()]),
        part_of(&[pop.as_bytes(), args.get(0)]),
    ]
}

/// Runs LMOVE as one-key commands. It pushes before it pops, since the push may fail on a wrong type.
fn move_element(keyspace: &mut Keyspace, args: Args<'_>) -> Vec<u8> {
    let [look, pop] = parts_at_source(args);
    let push = ["lpush", "rpush"][usize::from(args.get(2)[1])];
    let found = run_part(keyspace, &look);
    let Some(element) = Elements::new(&found).text().filter(|_| !is_error(&found)) else {
        return found;
    };
    match run_part(keyspace, &part_of(&[push.as_bytes(), args.get(1), element])) {
        error if is_error(&error) => error,
        _ => run_part(keyspace, &pop),
    }
}

/// Returns the parts of SMOVE, with their keys: a check of the target's type, the removal, and the addition.
fn parts_of_smove(args: Args<'_>) -> [(&[u8], Vec<u8>); 3] {
    [("sismember", 1), ("srem", 0), ("sadd", 1)].map(|(name, at)| {
        (
            args.get(at),
            part_of(&[name.as_bytes(), args.get(at), args.get(2)]),
        )
    })
}

/// Runs SMOVE as one-key commands. A target of the wrong type is an error only if the source exists.
fn move_member(keyspace: &mut Keyspace, args: Args<'_>) -> Vec<u8> {
    let [(_, check), (source, remove), (_, add)] = parts_of_smove(args);
    let checked = run_part(keyspace, &check);
    if is_error(&checked) {
        let exists = run_part(keyspace, &part_of(&[b"exists", source]));
        return if exists == b":0\r\n" { exists } else { checked };
    }
    let removed = run_part(keyspace, &remove);
    if removed == b":1\r\n" {
        run_part(keyspace, &add);
    }
    removed
}

/// Returns an XPENDING that fails exactly if XREADGROUP would, to test for the group without side effects.
fn group_check(stream: &[u8], group: &[u8]) -> Vec<u8> {
    part_of(&[b"xpending", stream, group, b"-", b"+", b"0"])
}

/// Runs XREAD or XREADGROUP stream by stream. XREADGROUP delivers nothing if any stream lacks the group.
fn read_streams(
    access: &mut Access<'_>,
    spec: &Spec,
    args: Args<'_>,
    group: Option<&[u8]>,
) -> Vec<u8> {
    let mut parts = Vec::from_iter(by_key(spec, args));
    if let (Access::Everything(keyspace), Some(group)) = (&mut *access, group) {
        let checks = Vec::from_iter(
            parts
                .iter()
                .map(|(key, _)| run_part(keyspace, &group_check(key, group))),
        );
        if let Some(failing) = checks.iter().position(|reply| is_error(reply)) {
            parts = vec![parts.swap_remove(failing)];
        }
    }
    let (mut replies, mut bytes) = (Vec::new(), 0);
    for (_, part) in &parts {
        let reply = match access {
            Access::Everything(keyspace) => run_part(keyspace, &encoded(spec, part.as_args())),
            Access::Reads(_) => stored_reply(access, spec, part.as_args()),
        };
        bytes += reply.len();
        replies.push(reply);
        // At the reply size limit, skip the remaining streams, as an XREAD within one shard does.
        if bytes >= VALUE_BYTES_MAX {
            break;
        }
    }
    if let Some(error) = replies.iter().find(|reply| is_error(reply)) {
        return error.clone();
    }
    let header = |rows| {
        let mut out = Vec::new();
        Replies::stored(&mut out).table(rows);
        out
    };
    let one = header(1);
    let rows = Vec::from_iter(
        replies
            .iter()
            .filter_map(|reply| reply.strip_prefix(&one[..])),
    );
    match rows.len() {
        0 => NOTHING.to_vec(),
        count => [header(count), rows.concat()].concat(),
    }
}

impl Command<'_> {
    /// Predicts which commands the request will run on each key in `names`, to send them to the key's shard
    /// in advance. Omits keys whose values must be fetched. Also omits commands that use the clock, since the
    /// request gets its timestamp only when it first runs.
    pub fn first_trial(&self, names: impl Iterator<Item = Name>) -> BTreeMap<Name, Vec<Vec<u8>>> {
        let mut trial: BTreeMap<Name, Vec<Vec<u8>>> =
            names.map(|name| (name, Vec::new())).collect();
        each_plain(self.spec, self.decoded.args(), &mut |spec, args, _| {
            let mut add = |name: &[u8], command: Vec<u8>| {
                if let Some(commands) = trial.get_mut(name) {
                    commands.push(command);
                }
            };
            let keys = keys_of_applied(spec, args);
            match plan_of(spec, args) {
                Some(Plan::Whole) if !spec.uses_clock(args) => {
                    keys.take(1).for_each(|name| add(name, encoded(spec, args)));
                }
                Some(Plan::Sum | Plan::FirstFound | Plan::Streams(None)) => {
                    by_key(spec, args)
                        .for_each(|(name, part)| add(name, encoded(spec, part.as_args())));
                }
                Some(Plan::Streams(Some(group))) => {
                    keys.for_each(|name| add(name, group_check(name, group)));
                }
                Some(Plan::ListMove) => parts_at_source(args)
                    .into_iter()
                    .for_each(|part| add(args.get(0), part)),
                Some(Plan::SetMove) => parts_of_smove(args)
                    .into_iter()
                    .for_each(|(name, part)| add(name, part)),
                None if spec.group != Group::Scripting && (spec.reads_values)(args) => {
                    keys.for_each(|name| drop(trial.remove(name)));
                }
                _ => {}
            }
        });
        trial
    }
}
