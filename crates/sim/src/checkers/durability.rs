//! Durability: every acknowledged write is present at the end, and no refused write is.
//!
//! Clients write each of these keys only once, so a final read decides without any search: an acknowledged
//! key must hold its value, a refused one must not exist, and one with an unknown outcome may do either.

use std::collections::BTreeMap;
use std::rc::Rc;

/// The outcome of a write, as its client saw it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    Written,
    Refused,
    Unknown,
}

/// The value and outcome of every write to a key that is written only once.
#[derive(Default, Debug)]
pub struct Ledger {
    writes: BTreeMap<Vec<u8>, (Vec<u8>, Fate)>,
}

impl Ledger {
    /// Records the only write to `key`, and its outcome.
    pub fn wrote(&mut self, key: &[u8], value: &[u8], fate: Fate) {
        let before = self.writes.insert(key.to_vec(), (value.to_vec(), fate));
        assert_eq!(before, None, "a key of the ledger is written once");
    }

    /// Returns all recorded keys, to be read at the end of the run.
    #[must_use]
    pub fn keys(&self) -> Vec<Vec<u8>> {
        self.writes.keys().cloned().collect()
    }

    /// Returns the keys that start with `prefix` and whose write was acknowledged.
    pub fn written<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a Vec<u8>> {
        let from = self.writes.range(prefix.to_vec()..);
        from.take_while(move |(key, _)| key.starts_with(prefix))
            .filter(|(_, (_, fate))| *fate == Fate::Written)
            .map(|(key, _)| key)
    }

    /// Checks the value that a final read of `key` found against the recorded write.
    ///
    /// # Errors
    /// If an acknowledged write is missing, a refused one is present, or the value differs.
    pub fn check(&self, key: &[u8], found: Option<&Rc<[u8]>>) -> Result<(), String> {
        let name = String::from_utf8_lossy(key);
        let (value, fate) = &self.writes[key];
        match (fate, found) {
            (Fate::Written, None) => Err(format!("{name} was acknowledged and is gone")),
            (Fate::Refused, Some(_)) => Err(format!("{name} was refused and is there")),
            (_, Some(found)) if **found != **value => {
                Err(format!("{name} holds what nobody wrote: {found:?}"))
            }
            _ => Ok(()),
        }
    }
}
