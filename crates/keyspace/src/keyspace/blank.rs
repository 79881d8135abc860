//! Keyspaces without keys of their own, in which a read over several shards runs. They are not replicated.

use std::sync::Arc;

use super::Keyspace;
use crate::access::KeyAccess;
use crate::fences::FenceTable;
use crate::views::Views;

impl<D: Default> Keyspace<D> {
    /// An empty keyspace with the secret and the rules of this one. It serves all slots.
    #[must_use]
    pub fn blank(&self) -> Self {
        let access = KeyAccess::new(self.table().blank());
        let mut blank = Self::of(access, Views::default(), FenceTable::default());
        blank.take_rules_of(self);
        blank
    }

    /// Gives a [blank](Self::blank) keyspace the level, the catalog and the working memory of a shard.
    pub fn take_rules_of(&mut self, shard: &Self) {
        (self.access.level, self.access.catalog) = (shard.level(), Arc::clone(shard.catalog()));
        self.set_ceiling(shard.guard().blank_ceiling(shard.table()));
        self.set_own_headroom(shard.own_headroom());
    }

    /// Gives a [blank](Self::blank) keyspace a shard's key, unless that has expired. A large value is shared.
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
