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

/// How far the clocks of the shards may be ahead of the node whose time the importer reads.
const CLOCK_MARGIN_MS: i64 = 1000;
/// How long after an importer is killed the cluster may still commit a transaction that it had sent.
const HORIZON_MS: i64 = 120_000;
/// A pseudo expiry time that has always passed, for a key that must be copied again in any case.
const ALWAYS: i64 = i64::MIN;

#[derive(Default)]
pub(super) struct Tracker {
    /// The expiry time of each key, by the digest of its name.
    expiries: HashMap<u64, i64>,
    /// The earliest and latest field expiry time of each hash, by name digest. Only an overwrite narrows
    /// them.
    field_expiries: HashMap<u64, FieldExpiries>,
    /// True if any field has had an expiry time since the snapshot, also under an earlier importer.
    has_seen_field_expiries: bool,
    /// After a restart: the digests of the keys whose expiry times are known. Any other key may have expired
    /// while no importer ran.
    pub(super) known: Option<HashSet<u64>>,
    stale: BTreeSet<Vec<u8>>,
    /// The keys that the open transaction builds on, each with its earliest expiry time. They must be copied
    /// again if that time passes before the commit.
    exposed: BTreeMap<Vec<u8>, i64>,
    /// The names in the set of keys to recopy that is stored in the cluster, for the next importer.
    stored: HashSet<Vec<u8>>,
    /// The names that may have to be added to the stored set of keys to recopy, or removed from it.
    changed: BTreeSet<Vec<u8>>,
}

impl Tracker {
    /// Resumes with the set of keys to recopy that an earlier importer has left.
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

    /// Records that a command sets or deletes a key regardless of its old value, so the key needs no new
    /// copy.
    pub(super) fn overwrite(&mut self, name: &[u8], expiry: Option<i64>) {
        self.set_expiry(name, expiry);
        self.forget_field_expiries(name);
        self.exposed.remove(name);
        if self.stale.remove(name) {
            self.changed.insert(name.to_vec());
        }
    }

    /// Records that a command's result depends on these keys, and so is wrong if one has expired too early.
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

    /// Records that a flush of database 0 has removed the stored set of keys to recopy.
    pub(super) fn forget_stored(&mut self) {
        self.changed.extend(self.stored.drain());
    }

    /// Returns the keys that the open transaction must add to the cluster's set of keys to copy again from
    /// the source, and the keys that it may remove from that set.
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

    /// Marks the keys whose old values the committed transaction used to be copied again from the source, if
    /// they may have expired by `now_ms`.
    pub(super) fn settle(&mut self, now_ms: i64) {
        for (name, expiry) in std::mem::take(&mut self.exposed) {
            if expiry <= now_ms + CLOCK_MARGIN_MS {
                self.mark_stale(&name);
            }
        }
    }

    /// Forgets expiry times that passed long before the stream's present time. The source deletes such keys
    /// before it uses them, and the stream does not report collections that became empty.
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
