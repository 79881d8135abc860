//! A cursor whose rows are in the order of their keys fetches them in batches, so it may have any number.
//!
//! Each batch is a search of its own: the client's arguments, and RESUME with a [`Batch`]. It begins after
//! the last key that the client has received. So no key comes twice, even across moves and failovers.

use crate::error::Result;
use crate::limits::{BATCH_BYTES, BATCH_ROWS_MAX};
use crate::syntax::{ArgCursor, Grammar};

pub(crate) const RESUME: &str = "_RESUME";

/// The next batch of rows that a cursor fetches from the shards: the key after which it begins, and its size.
#[derive(Clone, Default, Debug)]
pub(crate) struct Batch {
    pub(crate) last_key: Vec<u8>,
    /// The number of rows that the client has received, which count against its LIMIT.
    pub(crate) delivered: usize,
    pub(crate) rows: usize,
}

impl Batch {
    pub(crate) fn parse(words: &mut ArgCursor<'_>) -> Result<Self> {
        Ok(Self {
            last_key: words.value_of(RESUME)?.to_vec(),
            delivered: words.integer_of(RESUME)?,
            rows: words.integer_of(RESUME)?,
        })
    }

    /// Returns how many rows a cursor should fetch next, if its last `rows` rows took `bytes`. The number
    /// grows at most fourfold, since a few rows are a poor sample.
    pub(crate) fn rows_after(rows: usize, bytes: usize) -> usize {
        (rows * BATCH_BYTES / bytes.max(1))
            .min(4 * rows)
            .min(BATCH_ROWS_MAX)
    }

    /// Returns the search arguments that fetch this batch from the shards. `count` is the cursor's page size.
    pub(crate) fn args(&self, count: usize) -> Vec<Vec<u8>> {
        let number = |number: usize| number.to_string().into_bytes();
        vec![
            RESUME.into(),
            self.last_key.clone(),
            number(self.delivered),
            number(self.rows),
            "COUNT".into(),
            number(count),
        ]
    }
}
