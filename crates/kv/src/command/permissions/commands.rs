//! Sets of commands, for ACL permissions.
//!
//! Log entries carry such sets, so the number of a command that scripts can call never changes: it is its
//! operation number, or is derived from its index in [`UNLOGGED`]. Other numbers are stable only within a
//! process.

use crate::command::table;
use crate::spec::Spec;

/// The commands that scripts can call but that have no operation number. Append new names at the end.
const UNLOGGED: &[&str] = &[
    "ping",
    "echo",
    "time",
    "select",
    "wait",
    "publish",
    "spublish",
    "unlink",
    "flushdb",
    "setex",
    "psetex",
    "setnx",
    "getset",
    "incr",
    "decr",
    "decrby",
    "pexpire",
    "expireat",
    "pexpireat",
    "renamenx",
    "copy",
    "move",
    "rpoplpush",
    "blmove",
    "brpoplpush",
    "blmpop",
    "zincrby",
    "bzmpop",
    "geoadd",
    "pubsub|numsub",
    "pubsub|shardnumsub",
];

const FIRST_UNLOGGED: usize = table::OPERATIONS;
/// Command numbers below this are the same in every release. The permissions in log entries use only those.
const LASTING: usize = FIRST_UNLOGGED + 128;
const _: () = assert!(FIRST_UNLOGGED + UNLOGGED.len() <= LASTING);

pub(super) const LASTING_BYTES: usize = LASTING / 8;
const BYTES: usize = (LASTING + table::NUMBERS).div_ceil(8);

pub(super) fn number_of(spec: &Spec) -> u16 {
    if spec.operation != 0 {
        return spec.operation;
    }
    let lasting = UNLOGGED.iter().position(|name| *name == spec.name);
    let passing = || LASTING + usize::from(table::number(spec));
    lasting.map_or_else(passing, |at| FIRST_UNLOGGED + at) as u16
}

/// A set of commands: one bit per command number.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Commands([u8; BYTES]);

impl Commands {
    pub(super) const NONE: Self = Self([0; BYTES]);
    pub(super) const ALL: Self = Self([u8::MAX; BYTES]);

    pub(super) fn has(&self, number: u16) -> bool {
        self.0[usize::from(number / 8)] >> (number % 8) & 1 == 1
    }

    pub(super) fn set(&mut self, number: u16, is_in: bool) {
        let (byte, bit) = (&mut self.0[usize::from(number / 8)], 1 << (number % 8));
        *byte = if is_in { *byte | bit } else { *byte & !bit };
    }

    /// Returns the part of the bit set that is the same in every release. It covers all that scripts can
    /// call.
    pub(super) fn lasting(&self) -> &[u8] {
        &self.0[..LASTING_BYTES]
    }

    pub(super) fn of_lasting(bits: &[u8]) -> Self {
        let mut commands = Self::NONE;
        commands.0[..bits.len()].copy_from_slice(bits);
        commands
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whatever_a_script_can_call_has_a_lasting_number() {
        let passing: Vec<&str> = table::with_subcommands()
            .filter(|spec| {
                crate::command::scripting::script::may_call(spec, kvorum_keyspace::LEVEL_MAX)
            })
            .filter(|spec| usize::from(number_of(spec)) >= LASTING)
            .map(|spec| spec.name)
            .collect();
        assert!(passing.is_empty(), "add to UNLOGGED: {passing:?}");
        for name in UNLOGGED {
            let spec = table::with_subcommands()
                .find(|spec| spec.name == *name)
                .expect(name);
            assert_eq!(spec.operation, 0, "{name}");
        }
    }
}
