//! The guarantees of `CLIENT TRACKING`, checked on the client-side cache of one connection.
//!
//! - A cached value (*copy*) is *stale* once a read that began after it arrived has found another value. It
//!   must then be invalidated within [`STALE_TICKS_MAX`] ticks of its node or router, despite any faults.
//! - A client's own write invalidates the keys that it names before the next reply.

use std::collections::BTreeMap;

use kvorum_history::strings::Value;

use crate::world::{Time, ms};

/// A stale cached value must be invalidated within this many ticks. A node or router detects a broken source
/// of invalidations after 120 ticks of silence. The other 30 allow for messages in flight.
pub const STALE_TICKS_MAX: u64 = 150;

#[derive(Debug)]
struct Cached {
    value: Option<Value>,
    arrived: Time,
    next_audit: Time,
}

/// The client-side cache of one `CLIENT TRACKING` connection. The absence of a key is cached too.
#[derive(Default, Debug)]
pub struct Cache {
    copies: BTreeMap<String, Cached>,
    /// The keys whose cached value is stale, each with the ticks since that was noticed.
    stale: BTreeMap<String, u64>,
    /// The keys that this client's last request wrote. They must be invalidated before its next reply.
    written: Vec<String>,
}

impl Cache {
    /// Caches a read's result, unless the key is already cached: a real client would not have read it again.
    pub fn insert(&mut self, key: String, value: Option<Value>, now: Time) {
        self.copies.entry(key).or_insert(Cached {
            value,
            arrived: now,
            next_audit: now + ms(100),
        });
    }

    /// Removes a key from the cache. Returns whether it was cached.
    pub fn remove(&mut self, key: &str) -> bool {
        self.stale.remove(key);
        self.copies.remove(key).is_some()
    }

    /// Records that a reply has acknowledged this client's writes to the keys `written`.
    ///
    /// # Errors
    /// If a key whose write the previous reply acknowledged is still cached.
    pub fn replied(&mut self, written: Vec<String>) -> Result<(), String> {
        let before = std::mem::replace(&mut self.written, written);
        match before.iter().find(|key| self.copies.contains_key(*key)) {
            Some(key) => Err(format!(
                "its own write has not invalidated {key} before the next reply"
            )),
            None => Ok(()),
        }
    }

    /// Returns the cached keys that are due, by the time `by`, to be compared with the cluster's value. A key
    /// is due again whenever its time in the cache has doubled.
    pub fn due(&self, by: Time) -> impl Iterator<Item = &String> {
        self.copies
            .iter()
            .filter(move |(_, copy)| copy.next_audit <= by)
            .map(|(key, _)| key)
    }

    /// Compares a cached value with the result of a read that began at `begun`. Returns whether they match.
    pub fn audit(&mut self, key: &str, found: Option<&Value>, begun: Time) -> bool {
        let Some(copy) = self.copies.get_mut(key).filter(|copy| copy.arrived < begun) else {
            return false;
        };
        copy.next_audit = begun + (begun - copy.arrived);
        let is_equal = copy.value.as_ref() == found;
        if !is_equal {
            self.stale.entry(key.to_owned()).or_default();
        }
        is_equal
    }

    /// Counts one tick in which the connection's node or router was running.
    ///
    /// # Errors
    /// If a cached value has been stale for too long.
    pub fn tick(&mut self) -> Result<(), String> {
        for (key, ticks) in &mut self.stale {
            *ticks += 1;
            if *ticks > STALE_TICKS_MAX {
                let Cached { value, arrived, .. } = &self.copies[key];
                let value = value.as_deref().map(String::from_utf8_lossy);
                return Err(format!(
                    "{key} has changed, and is still cached as {value:?} of {arrived}"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_read_shows_that_a_copy_is_stale() {
        for (begun, is_stale) in [(Time(4), false), (Time(6), true)] {
            let mut cache = Cache::default();
            cache.insert("k".into(), Some(b"old"[..].into()), Time(5));
            cache.audit("k", None, begun);
            assert!((0..STALE_TICKS_MAX).all(|_| cache.tick().is_ok()));
            assert_eq!(cache.tick().is_err(), is_stale);
        }
    }

    #[test]
    fn a_copy_must_not_outlive_the_reply_after_an_own_write() {
        let mut cache = Cache::default();
        cache.insert("k".into(), None, Time(5));
        assert_eq!(cache.replied(vec!["k".into()]), Ok(()));
        assert!(cache.replied(Vec::new()).is_err());
    }
}
