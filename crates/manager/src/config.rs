//! Numbered configs: which shard should own which slot, now and in the past.
//!
//! Config 0 is the first, and each change of the shards or of the assignment makes the next. A config is the
//! desired state: it holds immediately, and data follows it slot by slot (`maps.rs`).
//!
//! - Shards that join or leave rebalance: as even as can be, with the fewest slots moved
//!   (`rebalance.rs`).
//! - A rebalancing keeps bundles whole (`together.rs`).
//! - An explicit assignment does not rebalance, and holds until shards join or leave or an operator requests
//!   a rebalancing.
//!
//! The newest and the oldest config are stored in full, and those between as deltas. Since a change moves few
//! slots, thousands of configs cost little. Beyond the limits the oldest are dropped, and a query for one of
//! them gets an error.
//!
//! The number of slots is a parameter: 16384 in production, 10 in the course's scenarios.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use kvorum_base::{GroupId, NodeId};

use crate::limits::{CONFIG_ITEMS_KEPT_MAX, CONFIGS_KEPT_MAX};
use crate::numbers::ConfigNumber;
use crate::rebalance::{Kept, rebalance, rebalance_around};
use crate::runs::{SlotRuns, SlotTable};

/// A shard's name and the nodes of its first replicas. Neither ever changes.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Founding {
    /// The shard's name for operators. It may be reused once the shard has left.
    pub name: String,
    /// The nodes of the shard's first replicas, in the requested order.
    pub nodes: Vec<NodeId>,
}

/// One numbered version of the desired assignment of slots to shards.
///
/// Invariants: a slot's shard is one of `shards`; with shards, every slot has one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Config {
    pub number: ConfigNumber,
    pub shards: BTreeMap<GroupId, Founding>,
    /// The shard that should own each slot.
    pub slots: SlotTable<Option<GroupId>>,
}

/// The delta between a config and the previous one.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct ConfigChange {
    pub(crate) joined: BTreeMap<GroupId, Founding>,
    pub(crate) left: BTreeSet<GroupId>,
    /// The slot ranges whose shard has changed, in order: first slot, last slot, new shard.
    pub(crate) slots: Vec<(u16, u16, Option<GroupId>)>,
}

impl ConfigChange {
    /// Returns the delta's size, as counted against `CONFIG_ITEMS_KEPT_MAX`.
    fn items(&self) -> usize {
        self.slots.len() + self.joined.len() + self.left.len()
    }
}

/// The reason why a requested config is not available.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoConfig {
    /// The config was dropped from the history. Holds the number of the oldest one kept.
    Forgotten(ConfigNumber),
    /// The config does not exist yet. Holds the number of the newest one.
    Future(ConfigNumber),
}

impl fmt::Display for NoConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Forgotten(oldest) => write!(f, "forgotten; the oldest config known is {oldest}"),
            Self::Future(newest) => write!(f, "not made yet; the newest config is {newest}"),
        }
    }
}

/// The history of configs, as far as it is kept.
///
/// Invariants: `newest` is `oldest` with all of `changes` made in order, and its number is that of
/// `oldest` plus their count; the limits hold unless one change alone breaks them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Configs {
    pub(crate) oldest: Config,
    pub(crate) changes: VecDeque<ConfigChange>,
    /// The total number of slot ranges and shards in `changes`.
    changed_items: usize,
    newest: Config,
}

impl Config {
    fn change(&mut self, change: &ConfigChange) {
        self.number = self.number.next();
        for group in &change.left {
            self.shards.remove(group);
        }
        self.shards.extend(change.joined.clone());
        for (first, last, shard) in &change.slots {
            self.slots.cells_mut(*first, *last).fill(*shard);
        }
    }

    #[must_use]
    pub fn slots_of(&self, shard: GroupId) -> SlotRuns {
        self.slots.slots_where(|owner| *owner == Some(shard))
    }
}

impl Configs {
    /// Creates a history with only config 0, which has no shards and assigns no slots.
    #[must_use]
    pub fn new(slot_count: u16) -> Self {
        Self::starting_with(Config {
            number: ConfigNumber::default(),
            shards: BTreeMap::new(),
            slots: SlotTable::filled(slot_count, None),
        })
    }

    pub(crate) fn starting_with(oldest: Config) -> Self {
        Self {
            newest: oldest.clone(),
            oldest,
            changes: VecDeque::new(),
            changed_items: 0,
        }
    }

    #[must_use]
    pub fn newest(&self) -> &Config {
        &self.newest
    }

    #[must_use]
    pub fn oldest_number(&self) -> ConfigNumber {
        self.oldest.number
    }

    /// Returns the config with this number.
    ///
    /// # Errors
    /// If the config is no longer kept, or does not exist yet.
    pub fn query(&self, number: ConfigNumber) -> Result<Config, NoConfig> {
        if number > self.newest.number {
            return Err(NoConfig::Future(self.newest.number));
        }
        let Some(steps) = number.get().checked_sub(self.oldest.number.get()) else {
            return Err(NoConfig::Forgotten(self.oldest.number));
        };
        let mut config = self.oldest.clone();
        for change in self.changes.iter().take(steps as usize) {
            config.change(change);
        }
        Ok(config)
    }

    /// Adds shards and rebalances.
    pub(crate) fn join(&mut self, joined: BTreeMap<GroupId, Founding>, kept: &Kept) {
        let mut shards = self.shard_ids();
        shards.extend(joined.keys());
        let change = ConfigChange {
            joined,
            left: BTreeSet::new(),
            slots: self.balanced(&shards, kept),
        };
        self.push(change);
    }

    /// Adds shards without slots.
    pub(crate) fn join_empty(&mut self, joined: BTreeMap<GroupId, Founding>) {
        self.push(ConfigChange {
            joined,
            ..ConfigChange::default()
        });
    }

    /// Removes shards, and rebalances their slots among the others.
    pub(crate) fn leave(&mut self, left: BTreeSet<GroupId>, kept: &Kept) {
        let mut shards = self.shard_ids();
        shards.retain(|shard| !left.contains(shard));
        let change = ConfigChange {
            joined: BTreeMap::new(),
            left,
            slots: self.balanced(&shards, kept),
        };
        self.push(change);
    }

    /// Rebalances the slots among the shards. Returns whether anything changed.
    pub(crate) fn even_out(&mut self, kept: &Kept) -> bool {
        let slots = self.balanced(&self.shard_ids(), kept);
        self.push_slots(slots)
    }

    /// Assigns slots to a shard. Returns whether that changed any slot's assignment.
    ///
    /// # Panics
    /// If there is no such shard or slot.
    pub fn assign(&mut self, slots: &SlotRuns, shard: GroupId) -> bool {
        assert!(self.newest.shards.contains_key(&shard), "no shard {shard}");
        let mut after = self.newest.slots.clone();
        after.set(slots, &Some(shard));
        let changed = differences(self.newest.slots.cells(), after.cells());
        self.push_slots(changed)
    }

    /// Assigns each slot in the map to the shard that the map gives for it.
    pub(crate) fn assign_each(&mut self, slots: &Kept) {
        let before = self.newest.slots.cells();
        let mut after = before.to_vec();
        for (slot, shard) in slots {
            after[usize::from(slot.get())] = Some(*shard);
        }
        self.push_slots(differences(before, &after));
    }

    /// Returns the slots that `Assign` commands have moved since the last rebalancing. It misses moves that
    /// are so old that the history of slot maps has dropped them.
    pub(crate) fn assigned(&self) -> SlotRuns {
        let reshapes = |change: &ConfigChange| !change.joined.is_empty() || !change.left.is_empty();
        let reshaped = self.changes.iter().rposition(reshapes);
        let (mut config, shards, mut runs) = (self.oldest.clone(), self.shard_ids(), Vec::new());
        for (at, change) in self.changes.iter().enumerate() {
            let before = config.slots.cells();
            if Some(at) <= reshaped
                || change.slots == differences(before, &rebalance(before, &shards))
            {
                runs.clear();
            } else {
                runs.extend(change.slots.iter().map(|(first, last, _)| (*first, *last)));
            }
            config.change(change);
        }
        SlotRuns::of_runs(runs)
    }

    fn push_slots(&mut self, slots: Vec<(u16, u16, Option<GroupId>)>) -> bool {
        let changes = !slots.is_empty();
        if changes {
            self.push(ConfigChange {
                slots,
                ..ConfigChange::default()
            });
        }
        changes
    }

    pub(crate) fn shard_ids(&self) -> BTreeSet<GroupId> {
        self.newest.shards.keys().copied().collect()
    }

    fn balanced(
        &self,
        shards: &BTreeSet<GroupId>,
        kept: &Kept,
    ) -> Vec<(u16, u16, Option<GroupId>)> {
        let before = self.newest.slots.cells();
        differences(before, &rebalance_around(before, shards, kept))
    }

    /// Appends the next config, and drops the oldest ones beyond the limits.
    pub(crate) fn push(&mut self, change: ConfigChange) {
        self.newest.change(&change);
        self.changed_items += change.items();
        self.changes.push_back(change);
        while self.changes.len() >= CONFIGS_KEPT_MAX
            || (self.changed_items > CONFIG_ITEMS_KEPT_MAX && self.changes.len() > 1)
        {
            let change = self.changes.pop_front().expect("there is one");
            self.changed_items -= change.items();
            self.oldest.change(&change);
        }
    }

    /// Checks the invariants of the config history.
    ///
    /// # Errors
    /// A description of the first broken invariant.
    pub fn check(&self) -> Result<(), String> {
        let rebuilt = self.query(self.newest.number);
        if rebuilt.as_ref() != Ok(&self.newest) {
            return Err("the newest config is not what its changes make".to_owned());
        }
        let without = self.newest.slots.runs().find(|(.., shard)| match shard {
            Some(shard) => !self.newest.shards.contains_key(shard),
            None => !self.newest.shards.is_empty(),
        });
        match without {
            Some((first, last, shard)) => Err(format!("slots {first}-{last} are of {shard:?}")),
            None => Ok(()),
        }
    }
}

/// Returns the slot ranges in which two maps differ, each with its shard in `after`.
fn differences(
    before: &[Option<GroupId>],
    after: &[Option<GroupId>],
) -> Vec<(u16, u16, Option<GroupId>)> {
    let mut runs: Vec<(u16, u16, Option<GroupId>)> = Vec::new();
    for (slot, (old, new)) in before.iter().zip(after).enumerate() {
        if old == new {
            continue;
        }
        let slot = slot as u16;
        match runs.last_mut() {
            Some((_, last, shard)) if *last + 1 == slot && shard == new => *last = slot,
            _ => runs.push((slot, slot, *new)),
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    fn founded(name: &str) -> Founding {
        Founding {
            name: name.to_owned(),
            nodes: vec![NodeId(1)],
        }
    }

    fn joined(ids: &[u64]) -> BTreeMap<GroupId, Founding> {
        ids.iter().map(|id| (GroupId(*id), founded("s"))).collect()
    }

    #[test]
    fn the_past_is_exact() {
        let mut configs = Configs::new(10);
        let mut seen = vec![configs.newest().clone()];
        for step in 1..30 {
            if step % 3 == 0 {
                configs.leave(BTreeSet::from([GroupId(step - 1)]), &Kept::new());
            } else if step % 7 == 0 {
                assert!(configs.assign(&SlotRuns::run(0, 9), GroupId(1)));
            } else {
                configs.join(joined(&[step]), &Kept::new());
            }
            seen.push(configs.newest().clone());
        }
        for config in &seen {
            assert_eq!(configs.query(config.number).as_ref(), Ok(config));
        }
        let newest = ConfigNumber(29);
        assert_eq!(
            configs.query(ConfigNumber(30)),
            Err(NoConfig::Future(newest))
        );
        assert_eq!(configs.check(), Ok(()));
    }

    #[test]
    fn old_configs_are_forgotten_and_say_so() {
        let mut configs = Configs::new(4);
        configs.join(joined(&[1, 2]), &Kept::new());
        for step in 0..CONFIGS_KEPT_MAX as u64 {
            assert!(configs.assign(&SlotRuns::run(0, 3), GroupId(1 + step % 2)));
        }
        let oldest = configs.oldest_number();
        assert_eq!(oldest, ConfigNumber(2));
        assert_eq!(
            configs.query(ConfigNumber(1)),
            Err(NoConfig::Forgotten(oldest))
        );
        assert_eq!(configs.query(oldest).expect("kept").number, oldest);
        assert_eq!(configs.check(), Ok(()));
    }

    #[test]
    fn configs_that_change_everything_push_out_older_ones() {
        let slot_count = 8192;
        let mut configs = Configs::new(slot_count);
        configs.join(joined(&[1, 2]), &Kept::new());
        let every =
            |first: u16| SlotRuns::of_runs((first..slot_count).step_by(2).map(|at| (at, at)));
        assert!(configs.assign(&every(0), GroupId(1)));
        assert!(configs.assign(&every(1), GroupId(2)));
        for step in 0..40 {
            // All even slots move to the other shard, which changes 4096 slot ranges each time.
            assert!(configs.assign(&every(0), GroupId(2 - step % 2)));
        }
        let newest = configs.newest().number.get();
        let kept = newest - configs.oldest_number().get();
        assert_eq!(kept as usize, CONFIG_ITEMS_KEPT_MAX / 4096);
        // The configs alternate between fragmented and a single run, and the newest is fragmented.
        let oldest = configs.query(configs.oldest_number()).expect("kept");
        let as_newest = kept.is_multiple_of(2);
        assert_eq!(oldest.slots.runs().count() > 1, as_newest);
        assert_eq!(configs.check(), Ok(()));
    }

    #[test]
    fn an_assignment_holds_until_shards_come_or_go() {
        let mut configs = Configs::new(10);
        configs.join(joined(&[1, 2]), &Kept::new());
        assert!(configs.assign(&SlotRuns::run(0, 9), GroupId(2)));
        assert!(
            !configs.assign(&SlotRuns::run(3, 5), GroupId(2)),
            "nothing to do"
        );
        assert_eq!(configs.newest().slots_of(GroupId(2)).len(), 10);
        assert_eq!(configs.newest().number, ConfigNumber(2));
        assert!(configs.even_out(&Kept::new()));
        assert!(!configs.even_out(&Kept::new()));
        assert_eq!(configs.newest().slots_of(GroupId(2)).len(), 5);
    }
}
