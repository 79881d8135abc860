//! Finds the *stale* keys: those whose copy may be wrong even though the whole stream is applied.
//!
//! A replica of Redis expires no key by itself, but the cluster does:
//!
//! 1. A key expires at 12:00:05.
//! 2. At 12:00:04 a client of the source extends its TTL.
//! 3. The importer lags by two seconds. The command finds no key in the cluster, and the value is lost.
//!
//! So the importer knows every expiry time. A command *exposes* its keys if it builds on a value that has
//! one. They are stale if that time had passed when the transaction committed. A key stays stale until a
//! command overwrites it, and infects the keys that it shares a command with.
//!
//! The fields of a hash expire too early in the same way. A hash that loses its last field also loses its own
//! expiry time, so even a write to another field can build on an expired one.
//!
//! A set in the cluster lists the stale and the exposed keys, for the importer that comes after a kill. Keys
//! are known by their [names](kvorum_base::name), which include the database.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::field_expiry::FieldExpiries;
use crate::file::outline::digest_of;

/// How far a shard's clock may be ahead of the clock of the node that the importer asks for the time.
const CLOCK_MARGIN_MS: i64 = 1000;
/// How long after an importer is killed the cluster may still commit a transaction that it had sent.
const HORIZON_MS: i64 = 120_000;
/// An expiry time that is always in the past. It forces a key to be copied from the source again.
const ALWAYS: i64 = i64::MIN;

#[derive(Default)]
pub(super) struct Tracker {
    /// The expiry time of each key, by the digest of its name.
    expiries: HashMap<u64, i64>,
    /// The earliest and latest expiry time of each hash's fields, by the digest of its key. This range only
    /// widens, until the key is overwritten.
    field_expiries: HashMap<u64, FieldExpiries>,
    /// True if any hash field has had a TTL since the initial snapshot, even before this importer started.
    has_seen_field_expiries: bool,
    /// After a restart: the digests of the keys whose expiry times are known. Any other key may have expired
    /// while no importer ran.
    pub(super) known: Option<HashSet<u64>>,
    stale: BTreeSet<Vec<u8>>,
    /// The keys whose old values the uncommitted transaction reads, each with its earliest relevant expiry
    /// time. A key whose time passes before the commit must be copied from the source again.
    exposed: BTreeMap<Vec<u8>, i64>,
    /// The keys to copy again from the source, as saved in the cluster for the next importer process.
    stored: HashSet<Vec<u8>>,
    /// The keys that the next commit may have to add to or remove from the `stored` list.
    changed: BTreeSet<Vec<u8>>,
}

impl Tracker {
    /// Creates the tracker after a restart. `stored` lists the keys still to be copied from the source again.
    pub(super) fn resume(stored: Vec<Vec<u8>>, has_seen_field_expiries: bool) -> Self {
        Self {
            has_seen_field_expiries,
            stale: stored.iter().cloned().collect(),
            stored: stored.into_iter().collect(),
            ..Self::default()
        }
    }

    pub(super) fn stale(&self) -> &BTreeSet<Vec<u8>> {
        &self.stale
    }

    pub(super) fn expiry(&self, name: &[u8]) -> Option<i64> {
        self.expiries.get(&digest_of(name)).copied()
    }

    pub(super) fn set_expiry(&mut self, name: &[u8], expiry: Option<i64>) {
        let digest = digest_of(name);
        match expiry {
            Some(expiry) => self.expiries.insert(digest, expiry),
            None => self.expiries.remove(&digest),
        };
        if let Some(known) = &mut self.known {
            known.insert(digest);
        }
    }

    pub(super) fn has_seen_field_expiries(&self) -> bool {
        self.has_seen_field_expiries
    }

    pub(super) fn field_expiries(&self, name: &[u8]) -> Option<FieldExpiries> {
        self.field_expiries.get(&digest_of(name)).copied()
    }

    pub(super) fn add_field_expiries(&mut self, name: &[u8], added: Option<FieldExpiries>) {
        if let Some(added) = added {
            let all = self.field_expiries.entry(digest_of(name)).or_insert(added);
            *all = all.union(added);
            self.has_seen_field_expiries = true;
        }
    }

    pub(super) fn forget_field_expiries(&mut self, name: &[u8]) {
        self.field_expiries.remove(&digest_of(name));
    }

    /// Records that a command overwrites or deletes a key, so that it need not be copied from the source
    /// again.
    pub(super) fn overwrite(&mut self, name: &[u8], expiry: Option<i64>) {
        self.set_expiry(name, expiry);
        self.forget_field_expiries(name);
        self.exposed.remove(name);
        if self.stale.remove(name) {
            self.changed.insert(name.to_vec());
        }
    }

    /// Records that a command depends on these keys, and so goes wrong if the cluster expires one too early.
    pub(super) fn expose(&mut self, names: &[Vec<u8>], depends_on_fields: bool) {
        let fields = names
            .iter()
            .filter(|_| depends_on_fields)
            .filter_map(|name| Some(self.field_expiries(name)?.earliest));
        if let Some(earliest) = names
            .iter()
            .filter_map(|name| self.in_doubt_from(name))
            .chain(fields)
            .min()
        {
            self.exposed
                .extend(names.iter().map(|name| (name.clone(), earliest)));
        }
    }

    pub(super) fn mark_stale(&mut self, name: &[u8]) {
        self.stale.insert(name.to_vec());
        self.changed.insert(name.to_vec());
    }

    /// Records that a flush of database 0 has deleted the cluster's set of keys that must be copied again.
    pub(super) fn forget_stored(&mut self) {
        self.changed.extend(self.stored.drain());
    }

    /// The cluster stores a list of the keys that must be copied again from the source (`stored`). Returns
    /// the keys that the open transaction must add to that list, and those that it must remove.
    pub(super) fn changes(&mut self, now_ms: i64) -> [Vec<Vec<u8>>; 2] {
        let soon = self
            .exposed
            .iter()
            .filter(|(_, expiry)| **expiry <= now_ms + HORIZON_MS);
        self.changed.extend(soon.map(|(name, _)| name.clone()));
        let (mut add, mut remove) = (Vec::new(), Vec::new());
        for name in &self.changed {
            match self.stale.contains(name) || self.exposed.contains_key(name) {
                true if self.stored.insert(name.clone()) => add.push(name.clone()),
                false if self.stored.remove(name) => remove.push(name.clone()),
                _ => {}
            }
        }
        self.changed.retain(|name| self.exposed.contains_key(name));
        [add, remove]
    }

    /// Call after a commit. If a key that the transaction read may have expired in the cluster by `now_ms`,
    /// marks it to be copied from the source again.
    pub(super) fn settle(&mut self, now_ms: i64) {
        for (name, expiry) in std::mem::take(&mut self.exposed) {
            if expiry <= now_ms + CLOCK_MARGIN_MS {
                self.mark_stale(&name);
            }
        }
    }

    /// Forgets expiry times long before `stream_ms`, the time that replication has reached. Otherwise the
    /// entries for collections that were emptied would leak. Forgetting is safe, as the source sends a DEL
    /// before it reuses an expired key.
    pub(super) fn forget_before(&mut self, stream_ms: i64) {
        self.expiries
            .retain(|_, expiry| *expiry > stream_ms - HORIZON_MS);
        self.field_expiries
            .retain(|_, fields| fields.latest > stream_ms - HORIZON_MS);
    }

    fn in_doubt_from(&self, name: &[u8]) -> Option<i64> {
        let is_unknown = self
            .known
            .as_ref()
            .is_some_and(|known| !known.contains(&digest_of(name)));
        match is_unknown || self.stale.contains(name) {
            true => Some(ALWAYS),
            false => self
                .exposed
                .get(name)
                .copied()
                .into_iter()
                .chain(self.expiry(name))
                .min(),
        }
    }
}
