//! The lender's side of loans: the table of locks.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_base::{SlotSet, Term, UnixMillis};
use triomphe::Arc;

use super::{
    ByName, LentKey, LoanId, LockedAt, Parcel, REPLIES, RESULTS, Wants, parcel, remove_all,
    trial_of_burst,
};
use crate::limits::{LENT_UNREQUESTED_BYTES_MAX, PARCEL_UNREQUESTED_BYTES_MAX};
use crate::position::Locator;
use crate::storage::{Entry, own};

/// A lock on keys that this shard has lent to another shard for a cross-shard request.
#[derive(Debug)]
pub struct Lock {
    pub since: LockedAt,
    /// The locked keys. If the other shard has also sent a query about all keys, the whole shard is locked.
    pub wants: Wants,
    /// The number of bytes by which the keys may grow while they are lent.
    pub(super) room: u64,
    /// When this shard tentatively ran commands for the borrowing shard, and the replies that they gave.
    pub(crate) tried: (UnixMillis, Vec<u8>),
    /// The part of the changes to the keys that has come back from the borrowing shard so far.
    pub(crate) returning: Parcel,
    /// Whether any of the locked keys has an expiry time. It is computed from the keys.
    pub(crate) has_expiries: bool,
}

/// The locks on keys that this shard has lent to other shards. Invariants: a key is in one lock at most; a
/// lock on all keys is the only lock; this shard owns every locked key.
#[derive(Default, Debug)]
pub(crate) struct Locks {
    by_id: BTreeMap<LoanId, Lock>,
    /// An index from each locked key to its lock's id. Copied on write, since [`Self::outline`] shares it.
    by_name: Arc<ByName<LoanId>>,
}

impl Lock {
    pub(crate) fn new(
        since: LockedAt,
        wants: Wants,
        room: u64,
        tried: (UnixMillis, Vec<u8>),
    ) -> Self {
        Self {
            since,
            wants,
            room,
            tried,
            returning: Parcel::default(),
            has_expiries: false,
        }
    }

    /// Returns the progress of the returning keys: the sender's term, and the number of bytes received.
    pub fn received(&self) -> (Term, u64) {
        self.returning.received
    }

    /// Encodes the locked keys for the shard that borrows them. `find` returns a key's entry and version.
    pub(crate) fn pack<'a>(
        &self,
        clock: UnixMillis,
        served: &SlotSet,
        locator: &Locator,
        answer: impl Fn(&[u8]) -> Vec<u8>,
        find: impl Fn(&[u8]) -> (Option<&'a Entry>, u64),
    ) -> Bytes {
        let mut out = Vec::new();
        parcel::put_head(&mut out, clock, self.room, 0, 0);
        if self.wants.is_all() {
            parcel::put_slots(&mut out, served);
        }
        if self.wants.has_remote_trial() {
            parcel::put_answer(&mut out, RESULTS, &self.tried.1);
        } else if !self.tried.1.is_empty() {
            parcel::put_answer(&mut out, REPLIES, &self.tried.1);
        }
        for question in &self.wants.questions {
            parcel::put_answer(&mut out, question, &answer(question));
        }
        if trial_of_burst(&self.wants.trial).is_some() {
            return out.into();
        }
        for (name, needs_value) in &self.wants.keys {
            let (entry, version) = find(name);
            let is_hollow = entry.filter(|_| !needs_value).is_some_and(|entry| {
                entry.weight().bytes > LENT_UNREQUESTED_BYTES_MAX
                    || out.len() > PARCEL_UNREQUESTED_BYTES_MAX
            });
            let entry = entry.map(|entry| match is_hollow {
                true => parcel::hollow(entry, locator),
                false => entry.clone(),
            });
            let key = LentKey {
                entry,
                version,
                is_hollow,
                ..LentKey::default()
            };
            parcel::put_key(&mut out, name, &key, None, locator);
        }
        out.into()
    }
}

impl Locks {
    #[inline]
    pub(crate) fn all(&self) -> &BTreeMap<LoanId, Lock> {
        &self.by_id
    }

    /// Returns the keys that are locked individually, not by a lock on the whole shard.
    #[inline]
    pub(crate) fn names(&self) -> &ByName<LoanId> {
        &self.by_name
    }

    #[inline]
    pub(crate) fn holder(&self, name: &[u8]) -> Option<LoanId> {
        match self.by_id.first_key_value()? {
            (id, lock) if lock.wants.is_all() => Some(*id),
            _ => self.by_name.get(name).copied(),
        }
    }

    pub(crate) fn covers_all_keys(&self) -> bool {
        (self.by_id.values().next()).is_some_and(|lock| lock.wants.is_all())
    }

    /// Returns true if no lock has this id, and none covers a key that `wants` asks for.
    pub(crate) fn is_free(&self, id: LoanId, wants: &Wants) -> bool {
        let is_free = match wants.is_all() {
            true => self.by_id.is_empty(),
            false if self.by_id.is_empty() => true,
            false => wants.keys.keys().all(|name| self.holder(name).is_none()),
        };
        is_free && !self.by_id.contains_key(&id)
    }

    pub(crate) fn insert(&mut self, id: LoanId, lock: Lock) {
        own(&mut self.by_name).extend(lock.wants.keys.keys().map(|name| (name.clone(), id)));
        self.by_id.insert(id, lock);
    }

    /// Copies the stored state into a lock recreated from a snapshot. Returns false if there is no lock.
    pub(crate) fn restore(&mut self, id: LoanId, stored: Lock) -> bool {
        let Some(lock) = self.by_id.get_mut(&id) else {
            return false;
        };
        (lock.room, lock.tried, lock.returning) = (stored.room, stored.tried, stored.returning);
        true
    }

    /// Calls `receive` to add a chunk of the changes that another shard has made to the keys it borrowed.
    /// Once all changes have arrived, removes and returns the lock on those keys.
    pub(crate) fn take_back(
        &mut self,
        id: LoanId,
        since: LockedAt,
        receive: impl FnOnce(&mut Parcel) -> bool,
    ) -> Option<Lock> {
        let lock = self.by_id.get_mut(&id).filter(|lock| lock.since == since)?;
        if !receive(&mut lock.returning) {
            return None;
        }
        let (lock, names) = (self.by_id.remove(&id)?, own(&mut self.by_name));
        remove_all(names, &lock.wants);
        Some(lock)
    }

    /// Returns a copy with the locks' ids and key names, but without the changes that have come back.
    pub(crate) fn outline(&self) -> Self {
        let locks = self.by_id.iter().map(|(id, lock)| {
            let wants = Wants {
                all_here: lock.wants.is_all(),
                ..Wants::default()
            };
            let outline = Lock::new(lock.since, wants, lock.room, Default::default());
            (*id, outline)
        });
        Self {
            by_id: locks.collect(),
            by_name: self.by_name.clone(),
        }
    }

    pub(crate) fn check(&self, is_served: impl Fn(&Wants) -> bool) {
        let Self { by_id, by_name } = self;
        for (id, Lock { wants, .. }) in by_id {
            assert!(is_served(wants), "{id:?} locks keys that are not served");
            assert!(!wants.is_all() || by_id.len() == 1, "{id:?} is not alone");
            assert!(wants.keys.keys().all(|name| by_name[name] == *id));
        }
        let counts = by_id.values().map(|lock| lock.wants.keys.len());
        assert_eq!(by_name.len(), counts.sum());
    }
}
