//! The read set of a speculative run, and its validation.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use kvorum_base::{GroupId, Slot, SlotSet, UnixMillis};
use kvorum_resp::{Args, ArgsBuf, Version};

use super::Replica;
use crate::bugs;
use crate::command::compound::burst::Answers;
use crate::command::keys_of;
use crate::spec::Spec;
use crate::state::Keyspace;

/// Everything that the replies of an optimistic read-only run depend on, for validating them afterwards.
#[derive(Default, Debug)]
pub struct ReadSet {
    /// The reads at each replica in this process.
    pub local: Vec<LocalReads>,
    /// The reads that no replica in this process could answer, and that must go to other nodes.
    pub remote: BTreeSet<Fetch>,
    /// How many commands in `remote` have no reply from their node yet. If there are any, the requests must
    /// run again once those replies are fetched.
    pub misses: u64,
    /// The requests to other nodes whose replies were used.
    pub(super) fetches: BTreeSet<u32>,
    /// The keys of the write command at which this read-only attempt had to stop.
    pub(super) written: ArgsBuf,
    pub(super) times: Times,
    /// The time that TIME has returned, if it was called.
    pub(super) returned_time: Option<UnixMillis>,
    /// True if a command on all keys, such as SCAN, has met a key that is locked for another shard.
    pub(super) has_met_lock: bool,
}

/// The reads of an optimistic run at one replica in this process.
#[derive(Debug)]
pub struct LocalReads {
    pub group: GroupId,
    /// Any one slot of the replica's shard, by which the shard is found again to validate the reads.
    pub slot: Slot,
    names: ArgsBuf,
    versions: Vec<u64>,
    /// The slots whose keys were listed or counted, and the sum of their versions, which any write raises.
    slots: Option<(Box<SlotSet>, u64)>,
    /// The cluster's feature level and metadata version at the time of these reads.
    rules: (u32, u64),
    /// The run's keyspace hits and misses. They are counted only if its replies are used.
    pub(super) lookups: (u64, u64),
}

/// The clocks of the shards that were read, and the earliest expiry time among the live keys that were read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    logged: UnixMillis,
    estimated: UnixMillis,
    expiry: UnixMillis,
}

/// A read that an optimistic run of a request must fetch from another node.
#[derive(Clone, Debug)]
pub struct Fetch {
    pub version: Version,
    pub spec: &'static Spec,
    /// The command's arguments, with full names (database and key) in place of keys.
    pub args: ArgsBuf,
}

/// The replies that an optimistic read-only run has fetched from other nodes, in one parallel round.
#[derive(Default, Debug)]
pub struct Fetched {
    replies: BTreeMap<Fetch, FetchedReply>,
    /// For each request to another node: its shard's clocks, and the earliest expiry time of the keys read.
    times: Vec<Times>,
}

#[derive(Debug)]
struct FetchedReply {
    request: u32,
    reply: Vec<u8>,
    versions: Vec<u8>,
}

impl ReadSet {
    /// Returns the number of independent shard states (local replicas and fetches) that the run has read.
    #[must_use]
    pub fn sources(&self) -> usize {
        self.local.len() + self.fetches.len()
    }

    /// Returns true if the reads met no locked key, and the shards' clocks agree on which keys have expired.
    #[must_use]
    pub fn is_coherent(&self) -> bool {
        !self.has_met_lock
            && self.times.expiry >= self.times.estimated
            && self
                .returned_time
                .is_none_or(|told| told >= self.times.logged)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &[u8]> {
        let local = (self.local.iter()).flat_map(|reads| reads.names.as_args().iter());
        let remote = self.remote.iter().flat_map(Fetch::names);
        self.written.as_args().iter().chain(local).chain(remote)
    }

    /// Returns the record of what the run has read at a replica, and creates it on first use.
    pub(super) fn at(
        &mut self,
        replica: Replica<'_>,
        slot: Slot,
        blank: &Keyspace,
    ) -> &mut LocalReads {
        let known = (self.local.iter()).position(|reads| reads.group == replica.group);
        let index = known.unwrap_or_else(|| {
            self.times.add(Times::until(replica.keyspace, None));
            self.local.push(LocalReads {
                group: replica.group,
                slot,
                names: ArgsBuf::with_capacity(4, 128),
                versions: Vec::new(),
                slots: None,
                rules: (blank.level(), blank.catalog().version()),
                lookups: (0, 0),
            });
            self.local.len() - 1
        });
        &mut self.local[index]
    }

    /// Records the version and expiry time of a key that the run reads at a replica.
    pub(super) fn note_key(
        &mut self,
        replica: Replica<'_>,
        slot: Slot,
        name: &[u8],
        blank: &Keyspace,
    ) {
        let (keyspace, local) = (replica.keyspace, self.at(replica, slot, blank));
        let (version, expiry) = keyspace.version_and_expiry(keyspace.locate(name));
        if !keyspace.has_planted(bugs::MISSING_KEY_UNNOTED) || keyspace.is_stored(name) {
            local.names.push(name);
            local.versions.push(version);
        }
        self.times.add(Times::until(keyspace, expiry));
    }

    /// Returns the reply to a command that was fetched from another node, and records that the run used it.
    pub(super) fn use_fetched<'a>(
        &mut self,
        fetched: &'a Fetched,
        fetch: &Fetch,
    ) -> Option<&'a [u8]> {
        let FetchedReply { request, reply, .. } = fetched.replies.get(fetch)?;
        if self.fetches.insert(*request) {
            self.times.add(fetched.times[*request as usize]);
        }
        Some(reply)
    }
}

impl LocalReads {
    /// Records that the run has listed or counted the replica's keys in a range of slots.
    pub(super) fn note_slots(&mut self, keyspace: &Keyspace, range: RangeInclusive<u16>) {
        let (first, last) = range.into_inner();
        let (slots, sum) = self.slots.get_or_insert_default();
        if slots.covers(first, last) {
            return;
        }
        keyspace.meter().on_elements(u64::from(last - first));
        for slot in (first..=last).map(Slot) {
            if keyspace.served().contains(slot) && slots.insert(slot) {
                *sum = sum.wrapping_add(keyspace.table().slot_version(slot));
            }
        }
    }

    /// Returns true if the shard still owns all keys and slots that were read, and none of them has changed.
    #[must_use]
    pub fn is_unchanged_in(&self, keyspace: &Keyspace) -> bool {
        let ignores_owner = keyspace.has_planted(bugs::SPECULATION_IGNORES_OWNER);
        let is_same = |(name, version): (&[u8], &u64)| {
            let at = keyspace.locate(name);
            match keyspace.served().contains(at.slot()) {
                true => keyspace.version_and_expiry(at).0 == *version,
                false => ignores_owner,
            }
        };
        let has_same_slots = |(slots, sum): &(Box<SlotSet>, u64)| {
            let versions = slots.iter().map(|slot| keyspace.table().slot_version(slot));
            slots.common(keyspace.served()) == **slots
                && versions.fold(0, u64::wrapping_add) == *sum
                || keyspace.has_planted(bugs::LISTED_SLOTS_UNCHECKED)
        };
        let mut keys = self.names.as_args().iter().zip(&self.versions);
        keys.all(is_same) && self.slots.as_ref().is_none_or(has_same_slots)
    }

    /// Returns true if these reads would give the same results in `keyspace`, the shard's current state.
    #[must_use]
    pub fn holds_in(&self, keyspace: &Keyspace) -> bool {
        let mut names = self.names.as_args().iter();
        let has_lock = !keyspace.loans().locks().is_empty()
            && (self.lists_locked_key(keyspace) || names.any(|name| is_locked(keyspace, name)));
        !has_lock && self.has_rules_of(keyspace) && self.is_unchanged_in(keyspace)
    }

    /// Returns true if the shard is open to clients, and neither its feature level nor its metadata has
    /// changed since these reads.
    #[must_use]
    pub fn has_rules_of(&self, keyspace: &Keyspace) -> bool {
        keyspace.level() <= self.rules.0
            && keyspace.catalog().version() <= self.rules.1
            && !keyspace.is_closed()
    }

    pub(super) fn lists_locked_key(&self, keyspace: &Keyspace) -> bool {
        let (loans, slots) = (keyspace.loans(), self.slots.as_ref());
        slots.is_some_and(|(slots, _)| {
            keyspace
                .meter()
                .on_elements(loans.locked_names().count() as u64);
            loans.locks().values().any(|lock| lock.wants.is_all())
                || (loans.locked_names()).any(|name| slots.contains(keyspace.slot_of(name)))
        })
    }

    /// Adds the key hits and misses of these reads to the replica's statistics for INFO.
    pub fn count_lookups(&self, keyspace: &Keyspace) {
        let (hits, misses) = keyspace.effects().lookups();
        (keyspace.effects()).reset_lookups((hits + self.lookups.0, misses + self.lookups.1));
    }
}

pub(super) fn is_locked(keyspace: &Keyspace, name: &[u8]) -> bool {
    keyspace.loans().lock_on(name).is_some() && !keyspace.has_planted(bugs::SPECULATION_PASSES_LOCK)
}

impl Default for Times {
    fn default() -> Self {
        Self {
            logged: UnixMillis::ZERO,
            estimated: UnixMillis::ZERO,
            expiry: UnixMillis(u64::MAX),
        }
    }
}

impl Times {
    const BYTES: usize = 3 * size_of::<u64>();

    /// Returns a shard's clocks, with the earliest expiry time among the keys `names`.
    pub(crate) fn of<'a>(keyspace: &Keyspace, names: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let expiries = names
            .into_iter()
            .filter_map(|name| keyspace.next_expiry_of(name));
        Self::until(keyspace, expiries.min())
    }

    /// Returns a shard's clocks, together with `expiry`: the earliest expiry time of the keys that were read.
    /// A standby cluster ignores `expiry`, since keys do not expire there on their own.
    fn until(keyspace: &Keyspace, expiry: Option<UnixMillis>) -> Self {
        let expiry = expiry.filter(|_| {
            !keyspace.is_standby() && !keyspace.has_planted(bugs::SPECULATION_IGNORES_DEADLINES)
        });
        Self {
            logged: keyspace.clock(),
            estimated: keyspace.reading_clock(),
            expiry: expiry.unwrap_or(Self::default().expiry),
        }
    }

    /// Returns a shard's clocks and the earliest expiry time among its keys, which may be in the past.
    pub(super) fn of_all_keys(replica: Replica<'_>) -> Self {
        let (keyspace, none) = (replica.keyspace, Self::of(replica.keyspace, []));
        let expiry = replica.expiry_of_view.or_else(|| keyspace.next_expiry());
        Self {
            expiry: expiry.unwrap_or(none.expiry),
            ..none
        }
    }

    pub(super) fn add_expiry(&mut self, other: Self) {
        self.expiry = self.expiry.min(other.expiry);
    }

    pub(super) fn add(&mut self, other: Self) {
        self.logged = self.logged.max(other.logged);
        self.estimated = self.estimated.max(other.estimated);
        self.add_expiry(other);
    }

    pub(crate) fn put(self, out: &mut Vec<u8>) {
        for time in [self.logged, self.estimated, self.expiry] {
            out.extend_from_slice(&time.get().to_le_bytes());
        }
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let times = bytes.as_chunks().0.iter();
        let mut times = times.map(|time| UnixMillis(u64::from_le_bytes(*time)));
        (bytes.len() == Self::BYTES).then_some(Self {
            logged: times.next()?,
            estimated: times.next()?,
            expiry: times.next()?,
        })
    }
}

impl Fetch {
    pub(super) fn new(version: Version, spec: &'static Spec, args: Args<'_>) -> Self {
        Self {
            version,
            spec,
            args: args.into(),
        }
    }

    pub fn names(&self) -> impl Iterator<Item = &[u8]> {
        keys_of(self.spec, self.args.as_args())
    }
}

impl Ord for Fetch {
    fn cmp(&self, other: &Self) -> Ordering {
        let args = self.args.as_args().iter().cmp(other.args.as_args().iter());
        args.then(self.version.cmp(&other.version))
    }
}

impl PartialOrd for Fetch {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Fetch {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Fetch {}

impl Fetched {
    /// Adds a shard's response to a batch of `fetches`. Returns `None` if the response is missing a reply, a
    /// key version or the shard's clocks. Nodes below cluster feature level 5 never send their clocks.
    pub fn add(&mut self, fetches: Vec<Fetch>, reply: &[u8]) -> Option<()> {
        let Answers {
            replies,
            mut versions,
        } = Answers::parse(reply).filter(|answers| answers.replies.len() == fetches.len())?;
        for (fetch, reply) in fetches.into_iter().zip(replies) {
            let bytes = fetch.names().count() * size_of::<u64>();
            let reply = FetchedReply {
                request: self.times.len() as u32,
                reply: reply.to_vec(),
                versions: versions.split_off(..bytes)?.to_vec(),
            };
            self.replies.insert(fetch, reply);
        }
        self.times.push(Times::read(versions)?);
        Some(())
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.replies.is_empty()
    }

    pub(super) fn has(&self, fetch: &Fetch) -> bool {
        self.replies.contains_key(fetch)
    }

    /// Returns true if all fetched keys had the same versions when they were fetched `earlier`.
    #[must_use]
    pub fn agrees_with(&self, earlier: &Self) -> bool {
        self.replies.iter().all(|(fetch, now)| {
            (earlier.replies.get(fetch)).is_some_and(|then| then.versions == now.versions)
        })
    }
}
