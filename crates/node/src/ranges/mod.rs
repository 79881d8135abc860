//! The ranges of ordered databases, as a node deals with them.
//!
//! - [`tending`]: a primary splits its large and busy ranges, joins small ones, and has boundaries walk;
//! - [`balance`]: the shard manager's primary moves ranges from shard to shard.
//!
//! Each primary tells all nodes of its ranges, once a second and whenever one changes. That gives every node
//! a [`RangeTable`]: its front end finds shards by it, a home finds lenders, and the balance has sizes and
//! loads. The table does not go through the shard manager. It decides nothing, and requests must find their
//! shards while the manager has no primary.

pub(crate) mod balance;
pub(crate) mod tending;

use std::sync::Arc;

use kvorum_base::slot::slot_of;
use kvorum_base::{GroupId, Slot};
use kvorum_front::RangeTable;
use kvorum_kv::ranges::Place;

use crate::format::manager::ManagerMessage;
use crate::limits::{
    RANGE_BUSY_PER_SECOND, RANGE_BYTES_MAX, RANGE_BYTES_MIN, RANGE_QUIET_SECONDS, RANGE_SAMPLES,
    RANGES_PER_SHARD, WALK_KEYS,
};
use crate::shared::Shared;
use crate::store::Store;

/// When ranges are split and joined.
#[derive(Clone, Copy, Debug)]
pub struct RangeLimits {
    /// See [`RANGE_BYTES_MAX`].
    pub bytes_max: u64,
    /// See [`RANGE_BUSY_PER_SECOND`].
    pub busy_per_second: u64,
    /// See [`RANGE_QUIET_SECONDS`].
    pub quiet_seconds: u32,
    /// See [`WALK_KEYS`].
    pub walk_keys: u64,
}

impl RangeLimits {
    /// A busy range gets all of its samples in a second.
    pub(crate) fn requests_per_sample(&self) -> u64 {
        self.busy_per_second.div_ceil(RANGE_SAMPLES as u64)
    }
}

impl Default for RangeLimits {
    fn default() -> Self {
        Self {
            bytes_max: RANGE_BYTES_MAX,
            busy_per_second: RANGE_BUSY_PER_SECOND,
            quiet_seconds: RANGE_QUIET_SECONDS,
            walk_keys: WALK_KEYS,
        }
    }
}

impl Shared {
    /// Once the cluster has got a further shard, ranges are small enough for each shard to have several. A
    /// few ranges of the full size could not be divided, and the new shard would stay empty.
    pub(crate) fn range_limits(&self) -> RangeLimits {
        let (mut limits, shards) = (self.config.ranges, &self.topology.shards);
        let last_founded = self.config.groups.iter().map(|spec| &spec.group).max();
        if shards.keys().next_back() > last_founded {
            let bytes: u64 = self.ranges.notes().map(|note| note.bytes).sum();
            let share = bytes / (RANGES_PER_SHARD * shards.len() as u64);
            limits.bytes_max = limits.bytes_max.min(share.max(RANGE_BYTES_MIN));
        }
        limits
    }
}

impl Store {
    /// A follower tells of one of its reads.
    pub(crate) fn range_read_elsewhere(&mut self, id: GroupId, name: &[u8]) {
        let limits = self.shared.config.ranges;
        if let Some(group) = self.group_mut(id) {
            group.count_range_load(name, limits.requests_per_sample(), &limits);
        }
    }

    /// A tick: the primaries here see to their ranges, and tell all nodes of them.
    pub(crate) fn tend_ranges(&mut self) {
        let mut report = Vec::new();
        for group in &mut self.groups {
            group.tend_ranges(&self.shared, &mut report);
        }
        if report.is_empty() {
            return;
        }
        self.hear_ranges(&report);
        let (shared, message) = (&mut self.shared, ManagerMessage::Ranges(report.into()));
        for node in shared.config.members.keys() {
            shared.peers.send_manager(*node, message.clone());
        }
    }

    pub(crate) fn hear_ranges(&mut self, report: &[u8]) {
        Arc::make_mut(&mut self.shared.ranges).learn(report);
    }

    /// The slot of the range at a place. A primary here knows better than the table.
    pub(crate) fn slot_at(&self, place: Place<'_>) -> Option<Slot> {
        let led = self.groups.iter().filter(|group| group.leading());
        let mut found = led.filter_map(|group| group.summary()?.range_at(place));
        (found.next().map(|(_, slot)| slot)).or_else(|| self.shared.ranges.slot_at(place))
    }

    /// The slot of a key, as well as this node knows it.
    #[inline]
    pub(crate) fn slot_of_key(&self, name: &[u8]) -> Slot {
        let table: &RangeTable = &self.shared.ranges;
        let in_range = table
            .is_ordered(name)
            .then(|| self.slot_at(Place::of_name(name)));
        in_range.flatten().unwrap_or_else(|| slot_of(name))
    }
}
