//! The estimates of the HyperLogLogs that were counted last.
//!
//! Redis keeps an estimate in the string, but a read here changes no state. An estimate is used only for the
//! very bytes that it was made of. Versions would not do, since a step that is taken back frees its versions
//! for other values.

use std::cell::RefCell;

use kvorum_base::crc::crc32c;

use crate::limits::{KEPT_ESTIMATE_BYTES_MAX, KEPT_ESTIMATES};

/// Counters with their estimates. A key's checksum chooses the place.
#[derive(Default)]
pub(crate) struct Estimates(RefCell<[(Vec<u8>, i64); KEPT_ESTIMATES]>);

impl Estimates {
    /// The estimate of the counter `text` at `key`, which `count` makes if it is not kept.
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
