//! Rate limiting of repeated actions, such as retries.

use std::collections::BTreeMap;

/// For each action, the earliest tick at which it may be repeated.
#[derive(Debug)]
pub(crate) struct Pace<K>(BTreeMap<K, u64>);

impl<K> Default for Pace<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> Pace<K> {
    /// Returns whether the action `what` may run now. If so, blocks it for the next `pause_ticks`.
    pub(crate) fn is_due(&mut self, what: K, now_tick: u64, pause_ticks: u64) -> bool {
        let next = self.0.entry(what).or_insert(0);
        let due = *next <= now_tick;
        if due {
            *next = now_tick + pause_ticks;
        }
        due
    }

    pub(crate) fn retain(&mut self, may: impl Fn(&K) -> bool) {
        self.0.retain(|what, _| may(what));
    }
}
