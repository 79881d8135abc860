//! Keys expire by the *logged clock*, the time that a shard's log entries carry, and by nothing else.
//!
//! The clock that counts is the one in the state of the replica that answers. Clients do not know it, but the
//! simulator knows bounds for it: an operation sees a state that holds every entry committed when it was
//! called, and none that no replica had applied when it returned. So a key with a TTL of 100 ms may expire
//! when some replica's clock has advanced by 100 ms, and must have expired once such an entry is committed.
//! [`LoggedClock`] records these two bounds over time; the model of a key does the rest.
//!
//! [`super::time`] checks that this clock stays close to the true time.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kvorum_base::{GroupId, UnixMillis};
use kvorum_history::Operation;
use kvorum_history::linearizable::Model;
use kvorum_history::strings::{Input, Output, State, Strings};

use crate::world::Time;

/// Lower and upper bounds, over simulated time, on the replicated clocks by which shards expire keys. Queries
/// combine all shards, since keys move and a client does not know which shard answered.
#[derive(Clone, Default, Debug)]
pub struct LoggedClock {
    groups: BTreeMap<GroupId, Bounds>,
}

/// The history of lower and upper bounds on one shard's clock. The clock is in Unix milliseconds.
#[derive(Clone, Default, Debug)]
struct Bounds {
    /// Lower bounds on the shard's clock, as (time, clock). Requests sent after `time` see at least `clock`.
    committed: Vec<(Time, u64)>,
    /// Upper bounds on the shard's clock, as (time, highest clock that any replica had applied by then).
    applied: Vec<(Time, u64)>,
}

impl LoggedClock {
    /// Records that a replica has applied a committed entry that sets the shard's clock to `clock`.
    pub fn applied(&mut self, group: GroupId, clock: UnixMillis, now: Time) {
        let bounds = self.groups.entry(group).or_default();
        rise(&mut bounds.applied, clock.get(), now);
        rise(&mut bounds.committed, clock.get(), now);
    }

    /// Returns the lowest shard clock that an operation sent at `called` can have seen.
    #[must_use]
    pub fn lowest(&self, called: Time) -> u64 {
        // Ignore a log entry that was applied exactly at `called`: the operation may have run before it.
        let lowest = |bounds: &Bounds| {
            let known = bounds.committed.partition_point(|(at, _)| *at < called);
            known.checked_sub(1).map(|at| bounds.committed[at].1)
        };
        // Skip shards created after `called`: they inherit the clock of the shard that gave them slots.
        self.groups.values().filter_map(lowest).min().unwrap_or(0)
    }

    /// Returns the highest shard clock that an operation that completed at `returned` can have seen.
    #[must_use]
    pub fn highest(&self, returned: Time) -> u64 {
        if returned == Time::NEVER {
            return u64::MAX;
        }
        let highest = |bounds: &Bounds| {
            let known = bounds.applied.partition_point(|(at, _)| *at <= returned);
            known.checked_sub(1).map_or(0, |at| bounds.applied[at].1)
        };
        self.groups.values().map(highest).max().unwrap_or(0)
    }
}

fn rise(clocks: &mut Vec<(Time, u64)>, clock: u64, now: Time) {
    if clocks.last().is_none_or(|(_, last)| *last < clock) {
        clocks.push((now, clock));
    }
}

/// The model of a string key for the linearizability check, with TTLs measured by the shards' clocks.
#[derive(Clone, Debug)]
pub struct LoggedStrings {
    clock: Rc<LoggedClock>,
    strings: Strings,
}

impl LoggedStrings {
    #[must_use]
    pub fn new(clock: Rc<LoggedClock>) -> Self {
        let strings = Strings {
            early: Duration::ZERO,
            late: Duration::ZERO,
        };
        Self { clock, strings }
    }

    fn logged(&self, operation: &Operation<Input, Output>) -> Operation<Input, Output> {
        let returned = match self.clock.highest(operation.returned) {
            u64::MAX => Time::NEVER,
            millis => Time::from_millis(millis),
        };
        Operation {
            called: Time::from_millis(self.clock.lowest(operation.called)),
            returned,
            ..operation.clone()
        }
    }
}

impl Model for LoggedStrings {
    type Input = Input;
    type Output = Output;
    type State = State;

    fn initial(&self) -> State {
        self.strings.initial()
    }

    fn step(&self, state: &State, operation: &Operation<Input, Output>, next: &mut Vec<State>) {
        self.strings.step(state, &self.logged(operation), next);
    }

    fn is_read(&self, operation: &Operation<Input, Output>) -> bool {
        self.strings.is_read(operation)
    }

    fn within_reach<'a>(
        &self,
        state: &State,
        read: &Operation<Input, Output>,
        others: impl Iterator<Item = &'a Operation<Input, Output>> + Clone,
    ) -> bool {
        self.strings.within_reach(state, read, others)
    }
}
