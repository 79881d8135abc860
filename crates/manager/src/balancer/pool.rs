//! Chooses the slots that carry a given amount of a shard's work.
//!
//! Hot slots and bundles (groups of co-accessed slots) go first, since they move much work with few bytes.
//! The rest comes as runs from the end of the shard, so that the slot map keeps long runs. Cold slots stay.

use kvorum_base::{GroupId, Slot};

use super::model::Model;
use crate::limits::{MAP_RUNS_MAX, NOISE_PERCENT};

/// Slots that move as a unit (one hot slot, or a bundle of co-accessed slots), and their CPU cost.
type Unit = (Vec<Slot>, f64);

/// The slots of one shard that may still move.
pub(super) struct Pool {
    /// The hot slots and the sets of co-accessed slots, those with the highest CPU cost first.
    hot: Vec<Unit>,
    warm: Vec<(Slot, f64)>,
    cold: Vec<Slot>,
}

impl Pool {
    pub(super) fn new(model: &Model<'_>, group: GroupId) -> Self {
        let (state, primary) = (model.state, model.shards[&group].site.primary);
        let hot_key = model.hottest_key(primary).map(|hot| hot.slot);
        let may_move = |slot: Slot| {
            (state.owner(slot), state.wanted(slot)) == (Some(group), Some(group))
                && !state.together().placed.contains(slot)
                && Some(slot) != hot_key
        };
        let unit = |slots: Vec<Slot>| {
            let work = model.cost_of(slots.iter().copied()).total();
            (slots, work)
        };
        let bundles = state.together().bundles.iter().map(|bundle| &bundle.slots);
        let bundles = bundles.filter(|slots| slots.slots().all(may_move));
        let mut hot: Vec<Unit> = bundles.map(|it| unit(it.slots().collect())).collect();
        hot.retain(|(_, work)| *work > 0.0);

        let (bundled, slots) = (state.together().bundled_slots(), state.slots_of(group));
        let loose = (slots.slots()).filter(|slot| may_move(*slot) && !bundled.contains(*slot));
        let mut warm: Vec<_> = (loose.map(|slot| (slot, model.slot_cost(slot).total()))).collect();
        // Moving single slots fragments the slot map. If it has many ranges already, require a hotter slot.
        let hot_percent = match state.owners().count() < MAP_RUNS_MAX {
            true => NOISE_PERCENT,
            false => 5.0 * NOISE_PERCENT,
        };
        let singles = warm.extract_if(.., |(_, it)| model.percent_of(primary, *it) >= hot_percent);
        hot.extend(singles.map(|(slot, work)| (vec![slot], work)));
        hot.sort_by(|one, other| other.1.total_cmp(&one.1));
        let mean = warm.iter().map(|(_, work)| work).sum::<f64>() / warm.len().max(1) as f64;
        let cold = warm.extract_if(.., |(_, work)| *work <= mean / 4.0);
        let cold = cold.map(|(slot, _)| slot).collect();
        Self { hot, warm, cold }
    }

    /// Removes and returns up to `count` nearly idle slots, but at most half of those in the pool.
    pub(super) fn take_cold(&mut self, count: usize) -> Vec<Slot> {
        let len = self.cold.len();
        self.cold.split_off(len - count.min(len / 2))
    }

    /// Removes slots whose total CPU cost is about `wanted`, or less. Returns the slots and their cost.
    pub(super) fn take(&mut self, wanted: f64) -> (Vec<Slot>, f64) {
        let (mut taken, mut lacking) = (Vec::new(), wanted);
        self.hot.retain(|(slots, work)| {
            let fits = *work <= 1.5 * lacking;
            if fits {
                taken.extend(slots);
                lacking -= work;
            }
            !fits
        });
        // Add slots with moderate load only if they supply at least a quarter of the `wanted` CPU time. It
        // may take thousands of them.
        let warm: f64 = self.warm.iter().map(|(_, work)| work).sum();
        if lacking.min(warm) >= wanted / 4.0 {
            while lacking > 0.0
                && let Some((slot, work)) = self.warm.pop()
            {
                taken.push(slot);
                lacking -= work;
            }
        }
        (taken, wanted - lacking)
    }
}
