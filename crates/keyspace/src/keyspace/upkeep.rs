//! Work that changes no state and can wait: freeing garbage, flattening layers, making the index of keys.

use crate::keyspace::Keyspace;
use crate::limits::{BUCKET_COPY_UNITS, GARBAGE_BUCKETS_AT_ONCE};

/// What it takes to free, flatten or sort one bucket, in units of about a nanosecond.
const BUCKET_UNITS: u64 = BUCKET_COPY_UNITS / 2;
/// Buckets that one step looks at to find those without an index.
const LOOKS_AT_ONCE: usize = 256;

impl Keyspace {
    /// Does a fraction of a millisecond of it. Says how many units that was; 0 if nothing could be done.
    pub fn keep_up(&mut self) -> u64 {
        let most = GARBAGE_BUCKETS_AT_ONCE;
        let flattened = self.keys.flatten_some(most) + self.rows.flatten_some(most);
        let freed = if self.has_garbage() { most } else { 0 };
        self.free_garbage();
        (flattened + freed + self.index_some(most)) as u64 * BUCKET_UNITS
    }

    fn index_some(&self, most: usize) -> usize {
        let mut made = 0;
        for _ in 0..LOOKS_AT_ONCE {
            let Some(at) = self.unindexed.get().filter(|_| made < most) else {
                return made;
            };
            let (bucket, next) = self.keys.bucket_at(at);
            if bucket.lacks_index() {
                bucket.make_index();
                made += 1;
            }
            self.unindexed.set(next);
        }
        made + 1
    }
}
