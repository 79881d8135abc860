//! The candidates for a later [batch](crate::batch) of a cursor.
//!
//! Looking all matches up again for each batch would make a cursor's work quadratic. So a batch walks over
//! the keys in their order, from where the last one ended, until it has its rows. All batches together then
//! pass over the index about once.

use std::iter;

use crate::index::Snapshot;
use crate::pipeline::Stage;

/// The number of document ids that are read from the index at a time.
const STRIDE: usize = 256;

pub(super) struct BatchWalk {
    pub(super) ids: Box<dyn Iterator<Item = u32> + Send>,
    /// The number of matches at which the cursor's batch of rows is full, so that the scan of keys can stop.
    pub(super) count_max: u64,
}

impl BatchWalk {
    /// Starts a scan in key order for a cursor's next batch of rows. Returns `None` for the first batch, or
    /// if visiting all `matches` is cheaper than the scan.
    pub(super) fn new(stage: &Stage, snapshot: &Snapshot, matches: u64, keys: u64) -> Option<Self> {
        let (last_key, rows) = stage.later_batch()?;
        // The scan costs about `rows * keys / matches`, and visiting all matches costs `matches`.
        if matches.saturating_mul(matches) <= keys.saturating_mul(rows as u64) {
            return None;
        }
        let (snapshot, mut last_key) = (snapshot.clone(), last_key.to_vec());
        let strides = iter::from_fn(move || {
            let ids = Vec::from_iter(snapshot.ids_by_key(Some(&last_key)).take(STRIDE));
            last_key = snapshot.document(*ids.last()?)?.key().to_vec();
            Some(ids)
        });
        Some(Self {
            ids: Box::new(strides.flatten()),
            count_max: stage.count().saturating_add(rows as u64),
        })
    }
}
