//! The properties by which routing, loans, guards and notifications distinguish commands.
//!
//! Most have a default that is correct for any command, if slower. [`Clock`], [`AllKeys`] and [`Script`] have
//! none: the command table does not compile while a command lacks one that it needs.

use kvorum_resp::Args;

use super::{Categories, Flags, Group, Keys, Run, Spec, Traits};

/// The largest SETRANGE or SETBIT byte offset that counts as cheap. Beyond it, zero padding may turn a short
/// request into a huge value.
const GAP_BYTES_MAX: u64 = 4096;

/// How a command depends on the shard's clock, apart from the expiry of its keys.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Clock {
    Unused,
    /// The command may store or report a time. All such commands in a transaction use the same shard's clock.
    Used,
    /// The command stores or reports a time only if this function returns true for its logged arguments.
    UsedIf(fn(Args<'_>) -> bool),
    /// The reply is relative to the current time, such as a TTL or an idle time. Only a primary may answer.
    UsedWithTime,
}

/// What a command's work grows with, besides the size of its arguments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cost {
    Nothing,
    /// The work is proportional to the reply, which is at most as large as the stored values that are read.
    Reply,
    /// The work grows with the size of the keys' values. The command checks the work limit itself, once it
    /// has looked them up.
    Values,
    /// The work is proportional to the keys' values, which the command may search from end to end.
    Search,
    /// The command copies a stored value. The cost is the value's size from feature level 5 on, else nothing.
    Copy,
    /// The command serializes a value, like DUMP. Counts as `Values`, or as `Reply` before feature level 5.
    Payload,
    /// The reply may repeat a stored value once per argument. Before feature level 6 that is ignored: a read
    /// then costs `Reply`, and a write `Nothing`.
    Repeats,
    /// The command trims a stream, and checks each pending entry against all groups. Before feature level 7
    /// it stops early instead, and costs `Nothing` if it `is_fast`, or else `Values`.
    References {
        is_fast: bool,
    },
    Anything,
}

impl Cost {
    /// Returns the cost of a pop, which may have a count after its key.
    pub(crate) fn of_pop(args: Args<'_>) -> Self {
        match args.len() {
            ..=1 => Self::Nothing,
            _ => Self::Values,
        }
    }

    /// Returns the cost of drawing random members. With a count, members may repeat.
    pub(crate) fn of_draw(args: Args<'_>) -> Self {
        match args.len() {
            ..=2 => Self::Reply,
            _ => Self::Anything,
        }
    }

    /// Returns the cost of writing at byte `offset` of a string: a far offset may need much zero padding.
    pub(crate) fn of_offset(offset: u64) -> Self {
        match offset {
            ..=GAP_BYTES_MAX => Self::Values,
            _ => Self::Anything,
        }
    }
}

/// How a command with several keys splits into commands of one key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Split {
    /// The command runs for each key independently.
    Each(Merge),
    /// The command is a pop that tries its keys in order, until one of them has an element.
    FirstFound,
    /// The command runs for each stream with its id, and the replies are concatenated.
    Streams,
    /// The command splits into a pop from the first list and a push to the second, as LMOVE does.
    ListMove,
    /// The command splits into a removal from the first set and an addition to the second, as SMOVE does.
    SetMove,
}

/// How the replies to the parts of a split command are merged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Merge {
    /// The replies form one array, in the order of the keys, as for MGET.
    Values,
    /// The replies become a single OK, as for MSET.
    Ok,
    /// The integer replies are summed, as for DEL.
    Sum,
}

/// The operation of a client's command that covers all keys, and so must be sent to every shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AllKeys {
    Count,
    List,
    Random,
    Scan,
    FlushDatabase,
    FlushAll,
}

/// How the first argument of a command names the Lua code to run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Script {
    Text,
    Digest,
    Function,
}

/// The keyspace notification for a key that a write has changed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Event {
    CommandName,
    Named(&'static str),
    /// The function computes the event name from the logged arguments and the key's index among the keys.
    Chosen(fn(Args<'_>, usize) -> &'static str),
    /// The event is `expire`, `persist` or `del`, depending on the key's state after the write.
    Expiry,
    /// The command emits its notifications itself, since Redis does not tie them to changes of the key.
    /// XREADGROUP notifies only if it creates a consumer, and XSETID notifies even if nothing changes.
    Own,
}

impl Spec {
    /// Returns true if this spec needs `script`, `all_keys` or `clock` but leaves it unset. Only commands
    /// that run on shards need them. kvorum's own commands do not, since the client's node handles them case
    /// by case. Nor does SORT with its key patterns, since it runs entirely on a primary.
    pub(crate) const fn is_incomplete(&self) -> bool {
        let has_keys = !matches!(self.keys, Keys::None);
        match self.group {
            _ if !self.is_of_shards() || self.has(Traits::KEY_PATTERNS) => false,
            Group::Kvorum => false,
            Group::Scripting => has_keys && self.script.is_none(),
            _ if !has_keys && self.all_keys.is_none() => true,
            // A write with operation number 0 is logged as another command, whose `clock` applies.
            _ => self.clock.is_none() && (self.operation != 0 || self.is_read()),
        }
    }

    /// Returns true if the reply may contain a TTL or an idle time.
    #[must_use]
    pub const fn returns_time(&self) -> bool {
        matches!(self.clock, Some(Clock::UsedWithTime))
    }

    /// Returns true if the setting `local-reads` applies: the command only reads the values of its named
    /// keys.
    #[must_use]
    #[inline]
    pub fn may_read_locally(&self) -> bool {
        let is_of_values = match self.group {
            Group::Generic => self.flags.has(Flags::FAST),
            group => group.category() != Categories::NONE,
        };
        matches!((&self.run, self.clock), (Run::Read(_), Some(Clock::Unused)))
            && is_of_values
            && !matches!(self.keys, Keys::None)
            && self.waits.is_none()
    }

    /// Returns true if a logged command may store or report a time that it takes from the clock.
    pub(crate) fn uses_clock(&self, args: Args<'_>) -> bool {
        self.clock.is_some_and(|clock| match clock {
            Clock::Unused => false,
            Clock::UsedIf(holds) => holds(args),
            Clock::Used | Clock::UsedWithTime => true,
        })
    }
}
