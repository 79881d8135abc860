//! Decides which commands may be costly, and so run under a guard ([`kvorum_keyspace::KeyAccess::affords`]).
//!
//! A guard costs an undo log and a copy of the reply, so requests that are surely small have none. That is
//! judged from the command and the state alone: all replicas must agree on it.
//!
//! A burst never becomes a long step. It is refused and its members run alone, since one client's limit must
//! not undo another's command.

use kvorum_keyspace::{Feature, Pace, Rule};
use kvorum_resp::{Args, Replies};

use crate::command::admin::flush::is_cluster_flush;
use crate::command::compound::{burst, session, transaction};
use crate::command::reach::finds_keys;
use crate::command::scripting::functions::is_switching;
use crate::command::{Command, keys_of_applied};
use crate::limits::{COMMAND_UNITS, UNGUARDED_ARGS_MAX, UNGUARDED_BYTES_MAX};
use crate::refusal::STOPPED;
use crate::spec::{Cost, Flags, Group, Keys, Run, Spec};
use crate::state::Keyspace;
use Group::{Bitmap, Generic, Geo, Hyperloglog, Kvorum, Scripting, Server, String};

/// How many times faster copying a value into a reply is than processing it.
const COPIED_BYTES_PER_BYTE: u64 = 16;

fn cost_of(spec: &Spec, args: Args<'_>) -> Cost {
    let is_fast = spec.flags.has(Flags::FAST);
    match spec.cost {
        Some(cost) => cost(args),
        None if spec.group == Group::Kvorum => Cost::Nothing,
        None if finds_keys(spec) => Cost::Anything,
        None if spec.is_read() && (is_fast || spec.keys == Keys::None) => Cost::Reply,
        None if is_fast => Cost::Nothing,
        None => Cost::Values,
    }
}

fn cost_at(keyspace: &Keyspace, spec: &Spec, args: Args<'_>) -> Cost {
    match cost_of(spec, args) {
        Cost::Copy if !keyspace.follows(Rule::ScratchMemory) => Cost::Nothing,
        Cost::Payload if !keyspace.follows(Rule::LargeValues) => Cost::Reply,
        Cost::Repeats if !keyspace.follows(Rule::Headroom) => match spec.is_read() {
            true => Cost::Reply,
            false => Cost::Nothing,
        },
        Cost::References { is_fast } if !keyspace.has_feature(Feature::WholeStreamReads) => {
            match is_fast {
                true => Cost::Nothing,
                false => Cost::Values,
            }
        }
        cost => cost,
    }
}

/// Returns true if a read may copy a whole collection into its reply. Unlisted groups are assumed to.
fn copies_elements(spec: &Spec) -> bool {
    !spec.flags.has(Flags::FAST)
        && !matches!(
            spec.group,
            Generic | String | Bitmap | Hyperloglog | Geo | Server | Scripting | Kvorum
        )
}

/// Returns true if a read has several keys and its reply may contain their values.
fn names_several(spec: &Spec, args: Args<'_>) -> bool {
    spec.group != Generic && keys_of_applied(spec, args).nth(1).is_some()
}

/// Returns the total size of a command's keys and values. A key of another shard counts as infinite.
fn bytes_of(keyspace: &Keyspace, spec: &Spec, args: Args<'_>) -> u64 {
    let bytes = |name| keyspace.bytes_of(name).unwrap_or(0);
    keys_of_applied(spec, args)
        .map(|name| {
            if keyspace.serves(name) {
                bytes(name)
            } else {
                u64::MAX
            }
        })
        .fold(0, u64::saturating_add)
}

/// Estimates how many bytes a logged command may process, apart from its arguments.
fn weight_of(keyspace: &Keyspace, spec: &Spec, args: Args<'_>, is_queued: bool) -> u64 {
    let (mut sum, mut count) = (0u64, 0);
    match spec.keys {
        _ if args.len() > UNGUARDED_ARGS_MAX
            && (spec.group != Group::Kvorum || spec.keys == Keys::Transaction) =>
        {
            u64::MAX
        }
        Keys::Wrapped { .. } => weight_of(keyspace, session::wrapped(args).1, args.skip(1), true),
        // A pipelined batch can stop between commands, so only its largest command counts.
        Keys::Burst => {
            burst::each_logged(args, |spec, args| {
                sum = sum.max(weight_of(keyspace, spec, args, false));
            });
            sum
        }
        Keys::Transaction => {
            transaction::each_logged(args, |spec, args| {
                sum = sum.saturating_add(weight_of(keyspace, spec, args, true));
                if cost_at(keyspace, spec, args) != Cost::Nothing {
                    count += keys_of_applied(spec, args).count() as u64;
                }
            });
            // Worst case: every key that a command uses holds all bytes that earlier commands wrote or
            // copied.
            sum.saturating_add(args.payload_bytes() as u64)
                .saturating_mul(count.max(1))
        }
        Keys::None => {
            // FUNCTION LIST and the like need a guard to wait for a change of the libraries.
            if is_queued
                || is_cluster_flush(spec)
                || spec.group == Scripting && is_switching(keyspace)
            {
                u64::MAX
            } else {
                0
            }
        }
        _ => match cost_at(keyspace, spec, args) {
            Cost::Nothing => 0,
            Cost::Repeats => {
                let bytes = bytes_of(keyspace, spec, args);
                let replied = bytes.saturating_mul(args.len() as u64) / COPIED_BYTES_PER_BYTE;
                replied.max(if is_queued { bytes } else { 0 })
            }
            // Even a plain read can have a huge reply, since it may name one key many times.
            Cost::Reply
                if !is_queued && keyspace.follows(Rule::Headroom) && names_several(spec, args) =>
            {
                bytes_of(keyspace, spec, args) / COPIED_BYTES_PER_BYTE
            }
            Cost::Reply
                if !is_queued
                    && (!copies_elements(spec)
                        || keyspace.logical_bytes()
                            < COPIED_BYTES_PER_BYTE * UNGUARDED_BYTES_MAX) =>
            {
                0
            }
            Cost::Reply if !is_queued => bytes_of(keyspace, spec, args) / COPIED_BYTES_PER_BYTE,
            Cost::Reply if matches!(spec.run, Run::Long(_)) => u64::MAX,
            Cost::Reply | Cost::Values | Cost::Search | Cost::Copy | Cost::Payload => {
                bytes_of(keyspace, spec, args)
            }
            Cost::References { .. } | Cost::Anything => u64::MAX,
        },
    }
}

/// Returns the time limit for a command, or `None` if it is cheap. After `timeout` units of work on the event
/// loop, a command moves to another thread. A pipelined batch never moves, since its commands can be run one
/// by one instead.
#[must_use]
pub fn pace_of(keyspace: &Keyspace, spec: &Spec, args: Args<'_>, timeout: u64) -> Option<Pace> {
    let is_large =
        |spec: &Spec, args: Args<'_>| weight_of(keyspace, spec, args, false) > UNGUARDED_BYTES_MAX;
    match spec.keys {
        _ if !keyspace.follows(Rule::WholeSteps) => None,
        Keys::Burst if spec.is_read() => {
            let mut reads = burst::members(args).filter(|member| member.spec.is_read());
            (burst::has_long_reads(args) && reads.any(|read| is_large(read.spec, read.args())))
                .then_some(Pace::Brief)
        }
        _ if !is_large(spec, args) => None,
        Keys::Burst => Some(Pace::Brief),
        _ if timeout == u64::MAX => Some(Pace::Long),
        _ => Some(Pace::Inline(timeout)),
    }
}

/// Returns true if a read may be long enough to need a work limit, judging by its arguments alone.
#[must_use]
pub fn may_be_long(spec: &Spec, args: Args<'_>) -> bool {
    !spec.flags.has(Flags::FAST)
        && (copies_elements(spec)
            || !matches!(
                cost_of(spec, args),
                Cost::Nothing | Cost::Reply | Cost::Repeats
            ))
}

impl Command<'_> {
    #[must_use]
    pub fn pace(&self, keyspace: &Keyspace, timeout: u64) -> Option<Pace> {
        pace_of(keyspace, self.spec, self.decoded.args(), timeout)
    }
}

/// Returns true if the running request has enough work left under its limit to start this command.
pub(super) fn may_begin(keyspace: &Keyspace, spec: &Spec, args: Args<'_>) -> bool {
    let searched = match cost_of(spec, args) {
        Cost::Search => keys_of_applied(spec, args)
            .filter_map(|name| keyspace.bytes_of(name))
            .sum(),
        _ => 0,
    };
    keyspace.affords(0) && keyspace.has_time_for(args.len() as u64 * COMMAND_UNITS + searched / 2)
}

/// Writes a placeholder reply for a request that was aborted at a limit. No client sees it.
pub(crate) fn void(replies: &mut Replies<'_>) {
    STOPPED.reply(replies);
}
