//! What a node looks at while another thread has a keyspace.
//!
//! A stand-in has the same counts, slots, ranges and pinned views, an outline of the loans, and no index of
//! deadlines. No command may run on it. It copies no key, but one that shows the keys is a view: each write
//! to the true keyspace then copies what it changes.

use std::sync::Arc;

use crate::keyspace::Keyspace;
use crate::storage::directory::Directory;
use crate::views::Pinned;

impl Keyspace {
    /// Whether it holds pinned views, or views that it has yet to free.
    #[must_use]
    pub fn has_views(&self) -> bool {
        !self.pinned.is_empty() || self.has_garbage()
    }

    /// A stand-in. Unless it `shows_keys`, it knows how many keys there are and finds none.
    #[must_use]
    pub fn stand_in(&self, shows_keys: bool) -> Self {
        let shared = |pinned: &Pinned| Pinned {
            item: pinned.item.clone(),
            content: pinned.content.as_ref().map(Directory::share),
        };
        Self {
            locator: self.locator.clone(),
            keys: if shows_keys {
                self.keys.share()
            } else {
                self.keys.count_only()
            },
            rows: self.rows.count_only(),
            deadlines: self.deadlines.count_only(),
            slots: self.slots.clone(),
            served: Arc::clone(&self.served),
            databases: self.databases.clone(),
            hidden_keys: self.hidden_keys,
            loans: self.loans.outline(),
            clock: self.clock,
            since_clock: self.since_clock,
            level: self.level,
            pinned: self
                .pinned
                .iter()
                .map(|(name, pinned)| (name.clone(), shared(pinned)))
                .collect(),
            catalog: Arc::clone(&self.catalog),
            ranges: Arc::clone(&self.ranges),
            served_ranges: self.served_ranges.clone(),
            sorted: self.sorted.clone(),
            key_bytes: self.key_bytes,
            row_bytes: self.row_bytes,
            lookups: self.lookups.clone(),
            planted: self.planted,
            ..Self::new([0; 16])
        }
    }
}
