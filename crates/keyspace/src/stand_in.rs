//! What a node looks at while another thread has a keyspace.
//!
//! A stand-in has the same counts, slots, ranges and pinned views, an outline of the loans, and no index of
//! deadlines. No command may run on it. It copies no key, but one that shows the keys is a view: each write
//! to the true keyspace then copies what it changes.

use std::sync::Arc;

use crate::keyspace::Keyspace;

impl Keyspace {
    /// Whether it holds pinned views, or views that it has yet to free.
    #[must_use]
    pub fn has_views(&self) -> bool {
        self.pinned().next().is_some() || self.has_garbage()
    }

    /// A stand-in. Unless it `shows_keys`, it knows how many keys there are and finds none.
    #[must_use]
    pub fn stand_in(&self, shows_keys: bool) -> Self {
        let stand_in = Self {
            locator: self.locator.clone(),
            keys: if shows_keys {
                self.keys.share()
            } else {
                self.keys.count_only()
            },
            sessions: self.sessions.count_only(),
            deadlines: self.deadlines.count_only(),
            slots: self.slots.clone(),
            served: Arc::clone(&self.served),
            counts: self.counts.clone(),
            loans: self.loans.outline(),
            clock: self.clock.clone(),
            level: self.level,
            views: self.views.share(),
            catalog: Arc::clone(&self.catalog),
            ranges: self.ranges.clone(),
            planted: self.planted,
            ..Self::new([0; 16])
        };
        stand_in.reset_lookups(self.lookups());
        stand_in
    }
}
