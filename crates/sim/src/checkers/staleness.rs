//! Checks the staleness bound of reads that a node serves locally, on counters that only rise.
//!
//! A read shows every increment that was acknowledged more than the bound before it was sent. It also shows
//! every value that a client of the same node or router had received by then. A linearizable read shows all
//! of them.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::world::Time;

/// The name under which this checker's failures are reported.
pub const CHECKER: &str = "staleness";

/// The values of some shared counters that clients have received so far.
#[derive(Default, Debug)]
pub struct Counters {
    /// For each counter: each new highest acknowledged value, with the time of its reply.
    acknowledged: BTreeMap<usize, Vec<(Time, i64)>>,
    /// The highest value that clients have received, by counter and by the node or router that sent it.
    told: BTreeMap<(usize, usize), i64>,
}

impl Counters {
    /// Records that the node or router `front` has answered an increment of `counter` with `value`.
    pub fn acknowledge(&mut self, counter: usize, front: usize, value: i64, now: Time) {
        let values = self.acknowledged.entry(counter).or_default();
        values.extend((values.last().is_none_or(|last| last.1 < value)).then_some((now, value)));
        self.tell((counter, front), value);
    }

    /// Records a counter value that a client has seen, by a read or by pub/sub. `at` has the index of the
    /// counter, and that of the node or router that sent the value.
    pub fn tell(&mut self, at: (usize, usize), value: i64) {
        let highest = self.told.entry(at).or_default();
        *highest = value.max(*highest);
    }

    /// Returns the lowest value of `counter` that a read sent `now` to the node or router `front` may return.
    /// `bound` is the staleness that the read allows; `None` for a linearizable read.
    #[must_use]
    pub fn floor(&self, counter: usize, front: usize, bound: Option<Duration>, now: Time) -> i64 {
        let Some(bound) = bound else {
            let everywhere = self.told.range((counter, 0)..(counter + 1, 0));
            return everywhere.map(|(_, value)| *value).max().unwrap_or(0);
        };
        let mut values = self.acknowledged.get(&counter).into_iter().flatten().rev();
        let old = values
            .find(|(at, _)| *at + bound < now)
            .map_or(0, |(_, value)| *value);
        old.max(self.told.get(&(counter, front)).copied().unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::ms;

    #[test]
    fn only_recent_writes_of_other_front_ends_may_be_missed() {
        let (mut counters, at) = (Counters::default(), |time| Time(0) + ms(time));
        counters.acknowledge(0, 1, 1, at(0));
        counters.acknowledge(0, 1, 2, at(50));
        counters.tell((0, 2), 3);
        let floor = |front, bound| counters.floor(0, front, bound, at(120));
        assert_eq!(
            [0, 1, 2].map(|front| floor(front, Some(ms(100)))),
            [1, 2, 3]
        );
        assert_eq!(floor(0, None), 3);
    }
}
