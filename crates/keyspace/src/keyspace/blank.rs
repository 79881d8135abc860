//! Scratch keyspaces, into which a multi-shard read copies its keys before it runs. They are not replicated.

use std::sync::Arc;

use super::Keyspace;
use crate::access::KeyAccess;
use crate::fences::FenceTable;
use crate::views::Views;

impl<D: Default> Keyspace<D> {
    /// Creates an empty keyspace for all slots, with this one's hash secret, feature level and settings.
    #[must_use]
    pub fn blank(&self) -> Self {
        let access = KeyAccess::new(self.table().blank());
        let mut blank = Self::of(access, Views::default(), FenceTable::default());
        blank.take_rules_of(self);
        blank
    }

    /// Copies a shard's feature level, cluster metadata and memory limits into this scratch keyspace.
    pub fn take_rules_of(&mut self, shard: &Self) {
        (self.access.level, self.access.catalog) = (shard.level(), Arc::clone(shard.catalog()));
        self.set_ceiling(shard.guard().blank_ceiling(shard.table()));
        self.set_own_headroom(shard.own_headroom());
    }

    /// Copies an unexpired key of a shard into this scratch keyspace. A large value is shared.
    pub fn copy_key_of(&mut self, shard: &Self, name: &[u8]) {
        let entry = shard
            .get(name)
            .and_then(|_| shard.entry(shard.locate(name)));
        if let Some(entry) = entry {
            self.access.guard.memory.raise_ceiling(entry.weight().bytes);
            let at = self.locate(name);
            self.access.table.put_new(at, entry.clone());
        }
    }
}
