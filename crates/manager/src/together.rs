//! Slots that are used together are kept on one shard, as a *bundle*.
//!
//! `co_access.rs` chooses the slots. This file has the replicated state, which keeps slots from moving back
//! and forth: bundles only grow and merge, and each is assigned to one shard. So every
//! [`Command::BringTogether`] reduces the number of separate sets, whatever the shards report. Only an
//! operator dissolves a bundle.
//!
//! A slot that an operator placed stays until the next rebalancing; other slots may join it. A rebalancing
//! keeps bundles whole, and evens the shards out with the other slots.
//!
//! Until [`Command::BeginTogether`] nothing is recorded, so a log from before bundles replays unchanged.
//!
//! [`Command::BringTogether`]: crate::Command::BringTogether
//! [`Command::BeginTogether`]: crate::Command::BeginTogether

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{GroupId, Slot};

use crate::limits::{BUNDLE_SLOTS_MAX, BUNDLED_SHARE_DIVISOR, BUNDLED_SLOTS_MAX};
use crate::rebalance::Kept;
use crate::reply::{Refusal, Reply};
use crate::runs::SlotRuns;
use crate::state::State;

/// The reason to keep slots on one shard. A greater value is more urgent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Reason {
    /// Many requests have used the slots together.
    Often {
        /// The number of requests per second that use the slots together.
        per_second: u32,
    },
    /// Requests that use these slots together had to copy large values between shards, or were too large to.
    Large,
}

/// A set of slots that requests use together, and that the shard manager keeps on one shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bundle {
    /// The slots that are kept together, at least two.
    pub slots: SlotRuns,
    /// The most urgent of the reasons for which these slots were brought together.
    pub reason: Reason,
}

/// Whether the shard manager moves co-accessed slots to one shard.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Mode {
    /// Not enabled yet, because a node may still run a version that cannot colocate slots.
    #[default]
    NotBegun,
    /// The shard manager moves slots that requests use together to one shard.
    On,
    /// An operator has turned colocation off. Slots that are already on one shard stay there.
    Off,
}

/// The replicated state of slot colocation: the bundles of co-accessed slots, and the operator's placements.
///
/// Invariants: no slot is in two bundles; a bundle's slots are assigned to one shard; the limits hold.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Together {
    /// Whether the shard manager brings further co-accessed slots together.
    pub mode: Mode,
    /// The slots that operators have placed since the last rebalancing.
    pub placed: SlotRuns,
    /// The sets of slots that are kept on one shard, ordered by when they last grew, oldest first.
    pub bundles: Vec<Bundle>,
}

impl Together {
    /// Returns the total number of slots that are kept together with co-accessed ones.
    #[must_use]
    pub fn bundled(&self) -> u32 {
        self.bundles.iter().map(|bundle| bundle.slots.len()).sum()
    }

    /// Returns all slots that are kept together with co-accessed ones, as one set.
    pub(crate) fn bundled_slots(&self) -> SlotRuns {
        SlotRuns::of_slots(self.bundles.iter().flat_map(|bundle| bundle.slots.slots()))
    }

    /// Returns whether two slots are in the same bundle, and so kept on one shard.
    #[must_use]
    pub fn unites(&self, one: Slot, other: Slot) -> bool {
        let mut bundles = self.bundles.iter();
        bundles.any(|bundle| bundle.slots.contains(one) && bundle.slots.contains(other))
    }
}

impl State {
    /// Returns the bundles of co-accessed slots, and whether more are created.
    #[must_use]
    pub fn together(&self) -> &Together {
        &self.together
    }

    /// Returns the shard to which the newest config assigns a slot.
    #[must_use]
    pub fn wanted(&self, slot: Slot) -> Option<GroupId> {
        self.newest().slots.get(slot).copied().flatten()
    }

    /// Returns the shard that should own a bundle (a set of co-accessed slots that are kept together).
    #[must_use]
    pub fn shard_of(&self, bundle: &Bundle) -> Option<GroupId> {
        self.wanted(bundle.slots.last()?)
    }

    /// Returns whether each of these slots is owned by the shard to which the newest config assigns it.
    #[must_use]
    pub fn have_arrived(&self, slots: &SlotRuns) -> bool {
        let mut slots = slots.slots();
        slots.all(|slot| self.owner(slot) == self.wanted(slot))
    }

    /// Returns the number of a shard's assigned slots that are kept together with co-accessed ones.
    pub(crate) fn bundled_on(&self, shard: GroupId) -> u32 {
        let bundles = self.together.bundles.iter();
        let here = bundles.filter(|bundle| self.shard_of(bundle) == Some(shard));
        here.map(|bundle| bundle.slots.len()).sum()
    }

    /// Returns how many slots in bundles (co-accessed slots kept together) one of `shards` shards may hold.
    /// This is at most an even share of all slots, so that an even distribution stays possible.
    fn bundled_on_one_max(&self, shards: usize) -> u32 {
        let share = u32::from(self.slots.slot_count()) / shards.max(1) as u32;
        (share / BUNDLED_SHARE_DIVISOR)
            .max(BUNDLE_SLOTS_MAX)
            .min(share)
    }

    pub(crate) fn begin_together(&mut self) -> Reply {
        if self.together.mode == Mode::NotBegun {
            self.together.mode = Mode::On;
            self.together.placed = self.configs.assigned();
        }
        Reply::Done
    }

    pub(crate) fn set_together(&mut self, is_on: bool) -> Result<Reply, Refusal> {
        if self.together.mode == Mode::NotBegun {
            return Err(Refusal::NotBringing);
        }
        self.together.mode = if is_on { Mode::On } else { Mode::Off };
        Ok(Reply::Done)
    }

    /// Checks that these slots may become one bundle (a set of slots kept together) on the shard `to`.
    pub(crate) fn may_bring(&self, slots: &SlotRuns, to: GroupId) -> Result<(), Refusal> {
        if self.together.mode != Mode::On {
            return Err(Refusal::NotBringing);
        }
        self.slots_exist(slots)?;
        if !self.is_member(to) {
            return Err(Refusal::NoSuchShard);
        }
        let moves = |slot: &Slot| self.wanted(*slot) != Some(to);
        if !(2..=BUNDLE_SLOTS_MAX).contains(&slots.len()) || !slots.slots().any(|slot| moves(&slot))
        {
            return Err(Refusal::BadSlots);
        }
        let mut moving = slots.slots().filter(moves);
        if let Some(slot) = moving.find(|slot| self.together.placed.contains(*slot)) {
            return Err(Refusal::Placed(slot));
        }
        let (mut all, mut there) = (slots.len(), slots.len());
        for bundle in &self.together.bundles {
            let inside = bundle.slots.slots().filter(|slot| slots.contains(*slot));
            match inside.count() as u32 {
                0 => {
                    all += bundle.slots.len();
                    there += bundle.slots.len() * u32::from(self.shard_of(bundle) == Some(to));
                }
                count if count == bundle.slots.len() => {}
                _ => return Err(Refusal::BadSlots),
            }
        }
        if all > BUNDLED_SLOTS_MAX || there > self.bundled_on_one_max(self.newest().shards.len()) {
            return Err(Refusal::TooMany);
        }
        Ok(())
    }

    pub(crate) fn bring_together(
        &mut self,
        slots: &SlotRuns,
        to: GroupId,
        reason: Reason,
    ) -> Result<Reply, Refusal> {
        self.may_bring(slots, to)?;
        let is_part = |bundle: &mut Bundle| bundle.slots.slots().any(|slot| slots.contains(slot));
        let parts = self.together.bundles.extract_if(.., is_part);
        let reason = parts.fold(reason, |greatest, part| greatest.max(part.reason));
        let slots = slots.clone();
        self.configs.assign(&slots, to);
        self.together.bundles.push(Bundle { slots, reason });
        Ok(Reply::Config(self.newest().number))
    }

    /// Stops keeping slots on one shard for being used together. Such a slot is reassigned to the shard of
    /// its neighbours in the slot map, if it lies elsewhere, so that the map has long ranges again.
    pub(crate) fn forget_together(&mut self) -> Reply {
        let bundles = std::mem::take(&mut self.together.bundles);
        let slots = bundles.iter().flat_map(|bundle| bundle.slots.slots());
        let free = SlotRuns::of_slots(slots.filter(|slot| !self.together.placed.contains(*slot)));
        let mut back = Kept::new();
        for (first, last) in free.runs() {
            let beside = [first.checked_sub(1), Some(last + 1)];
            let beside = beside.map(|slot| self.wanted(Slot(slot?)));
            let strays = (*first..=*last).map(Slot);
            let strays = strays.filter(|slot| !beside.contains(&self.wanted(*slot)));
            back.extend(strays.filter_map(|slot| Some((slot, beside[0].or(beside[1])?))));
        }
        self.configs.assign_each(&back);
        Reply::Config(self.newest().number)
    }

    /// Assigns slots to a shard for an operator, and pins them. This may separate co-accessed slots.
    pub(crate) fn place(&mut self, slots: &SlotRuns, shard: GroupId) {
        self.configs.assign(slots, shard);
        if self.together.mode == Mode::NotBegun {
            return;
        }
        self.together.placed = self.together.placed.with(slots);
        self.balancing.slots = self.balancing.slots.without(slots);
        let mut bundles = std::mem::take(&mut self.together.bundles);
        bundles.retain_mut(|bundle| {
            let staying = bundle.slots.slots().find(|slot| !slots.contains(*slot));
            let there = staying.map_or(Some(shard), |slot| self.wanted(slot));
            let rest = bundle.slots.slots();
            bundle.slots = SlotRuns::of_slots(rest.filter(|slot| self.wanted(*slot) == there));
            bundle.slots.len() > 1
        });
        self.together.bundles = bundles;
    }

    /// Prepares a rebalancing over `shards`: unpins the slots that operators have placed, and chooses a shard
    /// for each bundle (set of co-accessed slots). Returns the slots that the rebalancing must not assign
    /// itself: those of the bundles, and those that the balancer moved for load.
    ///
    /// A bundle moves if its shard leaves, or if that spreads the bundles more evenly: they are the busy
    /// slots, and a new shard should take its part of them. A bundle that fits nowhere is dissolved.
    pub(crate) fn seat_bundles(&mut self, shards: &BTreeSet<GroupId>) -> Kept {
        self.together.placed = SlotRuns::none();
        let most = self.bundled_on_one_max(shards.len());
        let mut loads: BTreeMap<GroupId, u32> = shards.iter().map(|shard| (*shard, 0)).collect();
        let mut seated = Vec::new();
        for bundle in std::mem::take(&mut self.together.bundles) {
            let len = bundle.slots.len();
            let fits = |shard: &GroupId| loads.get(shard).is_some_and(|load| load + len <= most);
            let seat = self.shard_of(&bundle).filter(fits);
            if let Some(shard) = seat {
                *loads.entry(shard).or_default() += len;
            }
            seated.push((bundle, seat));
        }
        while reseat(&mut seated, &mut loads, most) {}
        let mut kept = Kept::new();
        for (bundle, seat) in seated {
            if let Some(shard) = seat {
                kept.extend(bundle.slots.slots().map(|slot| (slot, shard)));
                self.together.bundles.push(bundle);
            }
        }
        self.keep_loaded_slots(shards, &mut kept);
        kept
    }

    pub(crate) fn check_together(&self) -> Result<(), String> {
        let Together {
            placed, bundles, ..
        } = &self.together;
        if !placed.is_empty() && self.slots_exist(placed).is_err() {
            return Err(format!("slots {placed} are placed, and some are not there"));
        }
        let mut seen = BTreeSet::new();
        for bundle in bundles {
            let (shard, slots) = (self.shard_of(bundle), &bundle.slots);
            if shard.is_none() || !(2..=BUNDLE_SLOTS_MAX).contains(&slots.len()) {
                return Err(format!("a bundle of slots {slots} on {shard:?}"));
            }
            let mut each = slots.slots();
            if !each.all(|slot| self.wanted(slot) == shard && seen.insert(slot)) {
                return Err(format!("bundle {slots} is apart, or part of another"));
            }
        }
        if self.together.bundled() > BUNDLED_SLOTS_MAX {
            return Err("more slots in bundles than may be".to_owned());
        }
        Ok(())
    }
}

/// Moves bundles (sets of slots that are kept together) to the shard with the fewest slots in bundles. A
/// bundle moves if it has no shard yet, or if that evens out `loads`. Returns whether any moved. Repeated
/// calls terminate, since each move either places a new bundle or lowers the sum of the squares of `loads`.
fn reseat(
    seated: &mut [(Bundle, Option<GroupId>)],
    loads: &mut BTreeMap<GroupId, u32>,
    most: u32,
) -> bool {
    let mut has_changed = false;
    for (bundle, seat) in seated {
        let len = bundle.slots.len();
        let emptiest = loads.iter().map(|(shard, load)| (load + len, *shard)).min();
        let Some((after, to)) = emptiest.filter(|(after, _)| *after <= most) else {
            continue;
        };
        if seat.is_none_or(|from| after < loads[&from]) {
            if let Some(from) = seat.replace(to) {
                *loads.entry(from).or_default() -= len;
            }
            loads.insert(to, after);
            has_changed = true;
        }
    }
    has_changed
}
