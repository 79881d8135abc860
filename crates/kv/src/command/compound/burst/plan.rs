//! Sends the commands of a burst to their keys: each lender gets those whose keys are all its own, as one
//! trial. MSET, DEL and the like are split by key for that, and a transaction without WATCH by command.
//!
//! A key's commands either run at its lender, or the key is sent to the home shard, never both. Otherwise:
//!
//! 1. A burst has `SET b 1`, `COPY b a` and `INCR b`. The lender of `b` tries the first and the last.
//! 2. The COPY runs at the home, and reads the `b` from before the burst.
//!
//! A trial runs at the lender's clock, a moment before the home's part. A member that is split must not
//! reveal that. So its trials are valid only until the first expiry time of its keys, and a transaction that
//! uses the clock for several keys is not split.
//!
//! A burst with scripts has trials only for remote keys. A script may reach any key, and would see it from
//! before the trial.

use std::collections::BTreeSet;

use kvorum_base::GroupId;
use kvorum_base::cursor::put_block;
use kvorum_keyspace::loans::Wants;
use kvorum_resp::{Args, ArgsBuf};

use super::OPERATION;
use super::apply::{Marker, keys_of_member, logged_members, overwrites};
use crate::command::Command;
use crate::command::compound::transaction::{Logged, commands_of, put_answer};
use crate::encode::{Encoder, number};
use crate::spec::{Group, Keys, Merge, Spec, Split};

/// How a batch of pipelined commands runs over several shards.
#[derive(Debug)]
pub struct Plan {
    /// The batch as the coordinating shard logs it.
    pub at_home: Vec<u8>,
    /// The commands for each other shard to run tentatively, in the order in which `at_home` numbers them.
    pub trials: Vec<(GroupId, Wants)>,
}

/// A pipelined batch, split into single commands and the markers that reassemble their replies.
#[derive(Default)]
struct Parts {
    all: ArgsBuf,
    /// For each item of `all`, whether it belongs to a command that was split by key.
    are_shared: Vec<bool>,
    next: Vec<u8>,
}

impl Parts {
    /// Splits a logged batch into single commands, whose replies together form the batch's whole reply.
    fn of(burst: Args<'_>) -> Self {
        let (mut parts, count) = (Self::default(), logged_members(burst).len());
        parts.push(|out| Marker::List.put(count + 2, out));
        parts.are_shared.push(false);
        for member in logged_members(burst) {
            parts.add(member);
            let count = parts.all.as_args().len();
            let is_split = count > parts.are_shared.len() + 1;
            parts.are_shared.resize(
                count,
                is_split && are_several(keys_of_member(&Logged::of(member))),
            );
        }
        parts.push(|out| put_answer(format!(":{count}\r\n").as_bytes(), &[], out));
        parts.push(|out| put_answer(b"$0\r\n\r\n", &[], out));
        parts
    }

    fn push(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        self.next.clear();
        write(&mut self.next);
        self.all.push(&self.next);
    }

    fn add(&mut self, member: &[u8]) {
        let Logged::Command(spec, decoded) = Logged::of(member) else {
            return self.all.push(member);
        };
        let args = decoded.args();
        match spec.split {
            _ if spec.keys == Keys::Transaction && may_split(args) => {
                self.push(|out| Marker::List.put(commands_of(args).len(), out));
                commands_of(args)
                    .iter()
                    .for_each(|command| self.add(command));
            }
            // Do not split KVORUM commands: they read key versions, which can change even under a lock.
            _ if spec.group == Group::Kvorum => self.all.push(member),
            Some(Split::Each(Merge::Ok)) => self.split(spec, args, Marker::Ok, 2),
            Some(Split::Each(Merge::Sum)) => self.split(spec, args, Marker::Sum, 1),
            Some(Split::Each(Merge::Values)) => self.split(spec, args, Marker::Elements, 1),
            _ => self.all.push(member),
        }
    }

    /// Splits a multi-key command into one command per key. Each key takes `args_each` arguments.
    fn split(&mut self, spec: &Spec, args: Args<'_>, marker: Marker, args_each: usize) {
        let head = usize::from(spec.is_read());
        self.push(|out| marker.put((args.len() - head) / args_each, out));
        for first in (head..args.len()).step_by(args_each) {
            self.push(|out| {
                let mut encoder = Encoder::new(out);
                encoder.begin(spec.operation, head + args_each);
                for at in (0..head).chain(first..first + args_each) {
                    encoder.argument(args.get(at));
                }
            });
        }
    }
}

fn are_several<'a>(mut keys: impl Iterator<Item = &'a [u8]>) -> bool {
    let first = keys.next();
    keys.any(|key| Some(key) != first)
}

fn may_split(transaction: Args<'_>) -> bool {
    let timed: Vec<_> = commands_of(transaction)
        .iter()
        .map(Logged::of)
        .filter(|part| matches!(part, Logged::Command(spec, decoded) if spec.uses_clock(decoded.args())))
        .collect();
    number(transaction.get(0)) == 0 && !are_several(timed.iter().flat_map(keys_of_member))
}

/// Returns the other shard that runs each command, or `None` for one that the coordinating shard runs.
fn lenders(
    parts: &[Logged<'_>],
    lender_of: &dyn Fn(&[u8]) -> Option<GroupId>,
) -> Vec<Option<GroupId>> {
    let (mut lenders, mut travelling) = (Vec::with_capacity(parts.len()), BTreeSet::new());
    for part in parts {
        let mut owners = keys_of_member(part).map(lender_of);
        let first = owners.next().flatten();
        // Run KVORUM commands at this shard: they read key versions, which can change even under a lock.
        let is_plain = matches!(part, Logged::Command(spec, _) if spec.group != Group::Kvorum);
        let has_one_owner = is_plain && owners.all(|owner| owner == first);
        if !has_one_owner {
            travelling.extend(keys_of_member(part));
        }
        lenders.push(first.filter(|_| has_one_owner));
    }
    if travelling.is_empty() {
        return lenders;
    }
    // A command on a key that is fetched to this shard must run here, so its other keys are fetched too. That
    // can cascade. To avoid quadratic time, once it starts, all multi-key commands run here.
    let several = parts.iter().zip(&lenders);
    let several =
        several.filter(|(part, lender)| lender.is_some() && keys_of_member(part).nth(1).is_some());
    let linked: Vec<&[u8]> = several.flat_map(|(part, _)| keys_of_member(part)).collect();
    if linked.iter().any(|key| travelling.contains(key)) {
        travelling.extend(linked);
    }
    for (part, lender) in parts.iter().zip(&mut lenders) {
        lender.take_if(|_| keys_of_member(part).any(|key| travelling.contains(key)));
    }
    lenders
}

impl Command<'_> {
    /// Decides which shard runs each command of a batch. Returns `None` if all run at this shard. `lender_of`
    /// returns the shard that owns a key, or `None` if the key is here or will be fetched.
    #[must_use]
    pub fn plan(&self, lender_of: &dyn Fn(&[u8]) -> Option<GroupId>) -> Option<Plan> {
        let Parts {
            all: encoded,
            are_shared,
            ..
        } = Parts::of(self.decoded.args());
        let parts: Vec<Logged<'_>> = encoded.as_args().iter().map(Logged::of).collect();
        let (mut at_home, mut trials, mut marker) = (Vec::new(), Vec::new(), Vec::new());
        let mut encoder = Encoder::new(&mut at_home);
        encoder.begin(OPERATION, parts.len() + 1);
        let all = encoded.as_args().iter().zip(&parts).enumerate();
        for ((number, (bytes, part)), lender) in all.zip(lenders(&parts, lender_of)) {
            let Some(lender) = lender else {
                encoder.argument(bytes);
                continue;
            };
            let known = trials.iter().position(|(group, _)| *group == lender);
            let at = known.unwrap_or_else(|| {
                trials.push((lender, Wants::for_burst()));
                trials.len() - 1
            });
            let (_, wants) = &mut trials[at];
            if are_shared[number] && !overwrites(part) {
                Marker::put_expiries(&mut wants.trial);
            }
            put_block(&mut wants.trial, bytes);
            keys_of_member(part).for_each(|name| wants.add(name, false));
            marker.clear();
            Marker::Tried.put(at, &mut marker);
            encoder.argument(&marker);
        }
        encoder.argument(b"");
        (!trials.is_empty()).then_some(Plan { at_home, trials })
    }
}
