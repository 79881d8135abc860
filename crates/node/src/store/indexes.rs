//! Gives the search indexes of all replicas their time and their memory.
//!
//! They get a short slice of each turn, within the [background](crate::background) budget, and a part of what
//! a busy turn has applied. A full node stops building them: its searches then scan the remaining slots.
//!
//! Each long read adds a slice outside the budget. Otherwise scans would crowd out the build that ends them.

use kvorum_kv::search::{Upkeep, do_upkeep, restore_graphs};

use super::Store;
use crate::background::Chore;
use crate::effect::Effect;
use crate::graph_files::GraphFiles;
use crate::limits::{INDEX_OVERDRAFT_DIVISOR, INDEX_UNITS_PER_IDLE_TURN, INDEX_UNITS_PER_TURN};

impl Store {
    /// Runs at the end of a turn, before any shard leaves for another thread.
    pub(crate) fn keep_up_indexes(&mut self, long_reads: usize, effects: &mut Vec<Effect>) {
        let (count, mut upkeep, mut jobs) = (self.groups.len(), None, Vec::new());
        self.loaded_graphs
            .retain(|loaded| self.groups.iter().any(|group| group.id == loaded.group));
        let first = self.first_to_index();
        for at in (0..count).map(|at| (at + first) % count) {
            let (group, here) = (self.groups[at].id, self.groups[at].executor.here());
            if !here.is_some_and(|(shard, _)| {
                shard.keyspace().has_indexes() || !self.loaded_graphs.is_empty()
            }) {
                continue;
            }
            let upkeep = upkeep.get_or_insert_with(|| self.upkeep_of_turn(long_reads));
            let Some((shard, _)) = self.groups[at].executor.here() else {
                continue;
            };
            for loaded in self
                .loaded_graphs
                .extract_if(.., |loaded| loaded.group == group)
            {
                restore_graphs(shard.keyspace(), loaded.index, loaded.files);
            }
            if let spent @ 1.. = do_upkeep(shard.keyspace(), *upkeep, &mut jobs) {
                // Work beyond the budget is that of writers and readers, and must not starve other upkeep.
                let charged = spent.min(2 * self.budgeted_units().min(upkeep.units));
                self.shared.background.spend(Chore::Upkeep, charged);
                self.shared.out.more_to_do |= spent >= upkeep.units / 2;
                upkeep.units = upkeep.units.saturating_sub(spent);
            }
            for job in jobs.drain(..) {
                let hosted = self.groups.iter().map(|group| group.id).collect();
                effects.push(Effect::GraphFiles(GraphFiles { group, job, hosted }.into()));
            }
        }
    }

    /// Searches go to primaries, so one that builds comes first in three of four ticks.
    fn first_to_index(&self) -> usize {
        let tick = self.env.now_tick as usize;
        let building = self
            .groups
            .iter()
            .position(|group| group.raft.is_leader() && group.lacks_indexes());
        building
            .filter(|_| !tick.is_multiple_of(4))
            .unwrap_or(tick / 4)
    }

    fn budgeted_units(&self) -> u64 {
        let background = &self.shared.background;
        let applied_units = self
            .env
            .config
            .turn_units
            .saturating_sub(self.shared.budget.apply_units);
        match background.rate_of(Chore::Upkeep) {
            None => INDEX_UNITS_PER_IDLE_TURN,
            Some(_) if background.has_room(Chore::Upkeep) => {
                INDEX_UNITS_PER_TURN + applied_units / 2
            }
            Some(_) => 0,
        }
    }

    fn upkeep_of_turn(&self, long_reads: usize) -> Upkeep {
        let (units, limit) = (self.budgeted_units(), self.env.config.memory_bytes_max);
        Upkeep {
            units: units
                .max(INDEX_UNITS_PER_IDLE_TURN.min(long_reads as u64 * INDEX_UNITS_PER_TURN)),
            is_off: !self.env.config.builds_indexes,
            may_grow: !self.env.is_memory_exhausted
                && limit.is_none_or(|limit| {
                    self.memory_bytes() < limit.saturating_add(limit / INDEX_OVERDRAFT_DIVISOR)
                }),
        }
    }
}
