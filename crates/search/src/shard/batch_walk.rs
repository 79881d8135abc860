//! The candidates for a later [batch](crate::batch) of a cursor.
//!
//! Looking all matches up again for each batch would make a cursor's work quadratic. So a batch walks over
//! the keys in their order, from where the last one ended, until it has its rows. All batches together then
//! pass over the index about once.

use std::iter;

use crate::index::Snapshot;
use crate::pipeline::Stage;

/// The ids that the walk takes from the index at once.
const STRIDE: usize = 256;

pub(super) struct BatchWalk {
    pub(super) ids: Box<dyn Iterator<Item = u32> + Send>,
    /// The count of the stage at which no later key can be in the batch.
    pub(super) count_max: u64,
}

impl BatchWalk {
    /// Returns `None` for a first batch, or if the query has so few `matches` that visiting all is cheaper.
    pub(super) fn new(stage: &Stage, snapshot: &Snapshot, matches: u64, keys: u64) -> Option<Self> {
        let (last_key, rows) = stage.later_batch()?;
        // The walk meets `keys / matches` keys for each row.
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
