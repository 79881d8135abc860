//! Documents whose keys are gone, but whose terms are still in the index.
//!
//! Removing a document takes many times the work of deleting its key. So a mass deletion leaves *tombstones*,
//! which searches exclude. They are purged later, or never if the index is dropped.

use roaring::RoaringBitmap;

use super::{Index, TERM_UNITS};

impl Index {
    /// Like [`Self::remove`], but only marks the document as deleted. [`Self::purge`] frees it later.
    pub fn bury(&mut self, key: &[u8]) -> u64 {
        self.tombstones.extend(self.current.id_of(key));
        TERM_UNITS
    }

    pub fn has_tombstones(&self) -> bool {
        !self.tombstones.is_empty()
    }

    /// Frees documents that are marked as deleted, for about `units` nanoseconds. Returns the units spent.
    pub fn purge(&mut self, units: u64) -> u64 {
        let mut spent = 0;
        while spent < units
            && let Some(id) = self.tombstones.min()
        {
            let document = self.current.document(id).expect("a buried record");
            let key = document.key().to_vec();
            spent += self.remove(&key);
        }
        spent
    }

    pub(crate) fn tombstones(&self) -> &RoaringBitmap {
        &self.tombstones
    }

    /// Clears a key's deletion mark, before its document is replaced or removed.
    pub(super) fn forget_tombstone(&mut self, key: &[u8]) {
        if self.has_tombstones()
            && let Some(id) = self.current.id_of(key)
        {
            self.tombstones.remove(id);
        }
    }
}
