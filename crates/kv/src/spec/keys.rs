//! Key specifications: where the keys of a command are among its arguments.
//!
//! Positions count from the command's name. A logged write omits its name, so the parameter `name` is 1 for
//! it, else 0.

use std::ops::Range;

use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Keyword};

use crate::encode::Decoded;

/// Where a command's keys are among its arguments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Keys {
    None,
    /// Evenly spaced keys between two positions; a negative last position counts from the end.
    Range {
        /// The first key's position; the command name is at 0.
        first: i32,
        last: i32,
        step: i32,
    },
    /// The command wraps another one, as KVORUM.ONCE does, and has that command's keys.
    Wrapped {
        /// The position of the wrapped command's name.
        at: usize,
    },
    /// A count of keys, followed by the keys.
    Counted {
        /// The position of the count.
        at: usize,
        /// Whether argument 1 is a destination key.
        has_target: bool,
        step: usize,
    },
    /// Argument 1, and the destination key after the last STORE or STOREDIST option.
    Storing {
        /// The position of the first option.
        from: usize,
        /// The options that have arguments, in lower case, with the number of their arguments. An option
        /// that begins with `store` names the destination.
        options: &'static [(&'static str, usize)],
    },
    /// The watched keys of a transaction, and the keys of its commands.
    Transaction,
    /// The keys of all commands in a pipelined batch.
    Burst,
    /// The first half of the arguments after the keyword STREAMS.
    Streams {
        /// The position from which clients search for STREAMS.
        from: i32,
    },
}

/// The key layout of a command whose argument 1 is the number of keys, which follow it.
pub(crate) const COUNTED_KEYS: Keys = Keys::Counted {
    at: 1,
    has_target: false,
    step: 1,
};
/// The key layout of ZUNIONSTORE and the like: a destination key, a count of keys, and those keys.
pub(crate) const TARGET_AND_COUNTED_KEYS: Keys = Keys::Counted {
    at: 2,
    has_target: true,
    step: 1,
};
pub(crate) const TWO_KEYS: Keys = Keys::range(1, 2, 1);
pub(crate) const ONE_KEY: Keys = Keys::range(1, 1, 1);
/// The key is argument 2, after a subcommand.
pub(crate) const SECOND_KEY: Keys = Keys::range(2, 2, 1);
pub(crate) const ALL_KEYS: Keys = Keys::range(1, -1, 1);
/// The key layout of MSET: keys and values alternate.
pub(crate) const KEYS_AND_VALUES: Keys = Keys::range(1, -1, 2);

impl Keys {
    pub(crate) const fn range(first: i32, last: i32, step: i32) -> Self {
        Self::Range { first, last, step }
    }

    /// Returns the positions of the keys in a request that contains no other command.
    pub(crate) fn positions(self, args: Args<'_>) -> impl Iterator<Item = usize> {
        let (next, end, step) = range_of(self, args.len(), 0);
        let told = variable_positions(self, args.len(), 0, move |at| args.get(at));
        (next..end).step_by(step).chain(told)
    }
}

impl<'a> Decoded<'a> {
    /// Iterates over the command's keys. `name` is 1 if the log omits the command's name, and otherwise 0.
    pub(crate) fn keys(&self, keys: Keys, name: i32) -> impl Iterator<Item = &'a [u8]> {
        let (next, end, step) = range_of(keys, self.args().len(), name);
        let told = variable_positions(keys, self.args().len(), name, |at| self.argument(at));
        let positions = (next.min(end)..end).step_by(step).chain(told);
        positions.map(|at| self.argument(at))
    }
}

/// Returns the fixed key positions among `len` arguments, as start, exclusive end and step.
#[inline]
pub(crate) fn range_of(keys: Keys, len: usize, name: i32) -> (usize, usize, usize) {
    let (first, last, step) = match keys {
        Keys::Range { first, last, step } => (first, last, step),
        Keys::Storing { .. } => (1, 1, 1),
        _ => return (0, 0, 1),
    };
    let len = len as i32;
    let last = if last < 0 { len + last } else { last - name };
    let end = (last + 1).clamp(0, len) as usize;
    ((first - name) as usize, end, step as usize)
}

/// Returns the key positions that depend on argument values, as with `numkeys` or STORE, including a
/// destination key. Invalid arguments give no keys, since the command will refuse them.
pub(crate) fn variable_positions<'a>(
    keys: Keys,
    len: usize,
    name: i32,
    arg: impl Fn(usize) -> &'a [u8],
) -> impl DoubleEndedIterator<Item = usize> {
    let (mut target, mut rest, mut distance) = (0..0, 0..0, 1);
    if let Keys::Streams { .. } = keys {
        rest = keys_at(1 - name as usize, len, &arg);
    }
    if let Keys::Counted {
        at,
        has_target,
        step,
    } = keys
        && let Some(counted) = counted_at(at - name as usize, step, len, &arg)
    {
        let first = 1 - name as usize;
        (target, rest, distance) = (first..first + usize::from(has_target), counted, step);
    }
    if let Some(at) = stored_at(keys, len, name, arg) {
        rest = at..at + 1;
    }
    target.chain(rest.step_by(distance))
}

/// Returns the arguments that the number of keys at position `at` covers; `None` if that number is invalid.
#[inline]
pub(crate) fn counted_at<'a>(
    at: usize,
    step: usize,
    len: usize,
    arg: impl Fn(usize) -> &'a [u8],
) -> Option<std::ops::Range<usize>> {
    let count = usize::try_from((at < len).then(|| parse_integer(arg(at)))??).ok()?;
    (count.saturating_mul(step) < len - at).then(|| at + 1..at + 1 + count * step)
}

/// Returns the position of the key after the last STORE or STOREDIST option, if there is one.
fn stored_at<'a>(
    keys: Keys,
    len: usize,
    name: i32,
    arg: impl Fn(usize) -> &'a [u8],
) -> Option<usize> {
    let Keys::Storing { from, options } = keys else {
        return None;
    };
    let (mut at, mut stored) = (from - name as usize, None);
    while at < len {
        let mut known = options.iter();
        let option = known.find(|(name, _)| arg(at).eq_ignore_ascii_case(name.as_bytes()));
        at += 1;
        if let Some((name, count)) = option {
            if name.starts_with("store") && at < len {
                stored = Some(at);
            }
            at += count;
        }
    }
    stored
}

/// Returns a logged command's destination key, which follows its last STORE or STOREDIST, as in the request.
pub(crate) fn stored_key(keys: Keys, args: Args<'_>) -> Option<&[u8]> {
    stored_at(keys, args.len(), 1, |at| args.get(at)).map(|at| args.get(at))
}

/// Returns the positions of the keys of XREAD or XREADGROUP among `len` arguments. The options begin at `at`.
pub(crate) fn keys_at<'a>(
    mut at: usize,
    len: usize,
    arg: &impl Fn(usize) -> &'a [u8],
) -> Range<usize> {
    while at < len {
        let option = arg(at);
        at += args_of(option);
        if option.eq_ignore_ascii_case(b"streams") {
            return at..at + (len - at) / 2;
        }
    }
    0..0
}

/// Returns how many arguments an XREAD option takes, including its name. CLAIM is deliberately not listed, so
/// that a request's keys are found at the same positions whether or not the feature level supports it.
pub(crate) fn args_of(option: &[u8]) -> usize {
    match &*Keyword::of(option) {
        b"group" => 3,
        b"block" | b"kvorum.block" | b"count" => 2,
        _ => 1,
    }
}
