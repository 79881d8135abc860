//! The version of a key never falls, and rises with every change, whether or not the key exists.

use std::collections::BTreeMap;

use crate::world::Time;

#[derive(Clone, Copy, Default, Debug)]
struct Key {
    /// The highest version that a finished read returned.
    highest: u64,
    /// True if a write was acknowledged since the last read, so the next read must see a higher version.
    is_changed: bool,
}

/// Checks the version numbers of keys that only one client writes and reads.
#[derive(Default, Debug)]
pub struct Versions {
    keys: BTreeMap<Vec<u8>, Key>,
}

impl Versions {
    /// Records that a write to the key was acknowledged.
    pub fn changed(&mut self, key: &[u8]) {
        self.keys.entry(key.to_vec()).or_default().is_changed = true;
    }

    /// Checks the version that a read of `key` has returned.
    ///
    /// # Errors
    /// If the version has fallen, or is unchanged although the key was written.
    pub fn read(&mut self, key: &[u8], version: u64, now: Time) -> Result<(), String> {
        let known = self.keys.entry(key.to_vec()).or_default();
        let before = *known;
        *known = Key {
            highest: version,
            is_changed: false,
        };
        if version < before.highest || (before.is_changed && version == before.highest) {
            return Err(format!(
                "at {now} the version of {} is {version} after {before:?}",
                String::from_utf8_lossy(key)
            ));
        }
        Ok(())
    }
}
