//! A cache of the most recently computed HyperLogLog estimates.
//!
//! Redis caches an estimate in the string, but a read here must not change the state. A cached estimate is
//! used only for exactly the same bytes. Versions would not do, since a rolled-back step's versions are
//! reused for other values.

use std::cell::RefCell;

use kvorum_base::crc::crc32c;

use crate::limits::{KEPT_ESTIMATE_BYTES_MAX, KEPT_ESTIMATES};

/// Cached HyperLogLog strings with their estimates. A key's checksum selects the cache entry.
#[derive(Default)]
pub(crate) struct Estimates(RefCell<[(Vec<u8>, i64); KEPT_ESTIMATES]>);

impl Estimates {
    /// Returns the estimate of the HyperLogLog `text` at `key`, calling `count` on a cache miss.
    pub(crate) fn of<E>(
        &self,
        key: &[u8],
        text: &[u8],
        count: impl FnOnce() -> Result<i64, E>,
    ) -> Result<i64, E> {
        if text.is_empty() || text.len() > KEPT_ESTIMATE_BYTES_MAX {
            return count();
        }
        let (kept, estimate) = &mut self.0.borrow_mut()[crc32c(key) as usize % KEPT_ESTIMATES];
        if kept != text {
            *estimate = count()?;
            text.clone_into(kept);
        }
        Ok(*estimate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimate_is_kept_for_the_same_bytes_only() {
        let estimates = Estimates::default();
        let of = |text: &[u8], counted: Result<i64, ()>| estimates.of(b"key", text, || counted);
        assert_eq!(of(b"one", Ok(1)), Ok(1));
        assert_eq!(of(b"one", Err(())), Ok(1));
        assert_eq!(of(b"two", Err(())), Err(()));
        assert_eq!(of(b"two", Ok(2)), Ok(2));
        assert_eq!(of(b"one", Ok(3)), Ok(3));
    }
}
