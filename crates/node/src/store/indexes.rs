//! Budgets the CPU time and memory for building the search indexes of all replicas.
//!
//! Indexing gets a short slice of each turn, within the [background](crate::background) budget, plus a share
//! of the turn's apply work. A node that is out of memory stops indexing: its searches then scan the
//! remaining slots.
//!
//! Each long read adds a slice outside the budget. Otherwise scans would crowd out the build that ends them.

use kvorum_kv::search::{Memory, Upkeep, do_upkeep, restore_graphs};

use super::replicas::Replicas;
use crate::background::Chore;
use crate::effect::Effect;
use crate::env::Env;
use crate::graph_files::{GraphFiles, LoadedGraphs};
use crate::limits::{
    INDEX_OVERDRAFT_DIVISOR, INDEX_RESERVE_DIVISOR, INDEX_UNITS_PER_IDLE_TURN, INDEX_UNITS_PER_TURN,
};
use crate::replica::Replica;
use crate::shared::Shared;

#[derive(Default, Debug)]
pub(crate) struct Indexes {
    /// Loaded HNSW cache files. Each waits here while a worker thread is using its shard.
    graphs: Vec<LoadedGraphs>,
}

impl Indexes {
    pub(crate) fn graphs_loaded(&mut self, loaded: LoadedGraphs) {
        self.graphs.push(loaded);
    }

    /// Updates the search indexes, once per event-loop iteration, before any shard moves to a worker thread.
    pub(crate) fn keep_up(
        &mut self,
        long_reads: usize,
        groups: &mut Replicas,
        effects: &mut Vec<Effect>,
        env: &Env,
        shared: &mut Shared,
    ) {
        let (count, mut upkeep, mut jobs) = (groups.len(), None, Vec::new());
        self.graphs
            .retain(|loaded| groups.by_id(loaded.group).is_some());
        let first = first_to_index(groups, env.now_tick);
        for at in (0..count).map(|at| (at + first) % count) {
            let (group, here) = (groups[at].id, groups[at].executor.here());
            let has_graphs = !self.graphs.is_empty();
            if !here.is_some_and(|(shard, _)| {
                kvorum_kv::search::has_indexes(shard.keyspace()) || has_graphs
            }) {
                continue;
            }
            let upkeep =
                upkeep.get_or_insert_with(|| upkeep_of_turn(long_reads, groups, env, shared));
            let Some((shard, _)) = groups[at].executor.here() else {
                continue;
            };
            for loaded in self.graphs.extract_if(.., |loaded| loaded.group == group) {
                restore_graphs(shard.keyspace(), loaded.index, loaded.files);
            }
            if let spent @ 1.. = do_upkeep(shard.keyspace(), *upkeep, &mut jobs) {
                // Charge only part of the indexing to the background budget, or a flood of writes would
                // starve the other background tasks.
                let charged = spent.min(2 * budgeted_units(env, shared).min(upkeep.units));
                shared.background.spend(Chore::Upkeep, charged);
                shared.out.more_to_do |= spent >= upkeep.units / 2;
                upkeep.units = upkeep.units.saturating_sub(spent);
            }
            for job in jobs.drain(..) {
                let hosted = groups.iter().map(|group| group.id).collect();
                effects.push(Effect::GraphFiles(GraphFiles { group, job, hosted }.into()));
            }
        }
    }
}

/// Returns the position of the replica whose search indexes to update first. Searches go to primaries, so a
/// primary that is still building its indexes gets priority in three out of four ticks.
fn first_to_index(groups: &Replicas, now_tick: u64) -> usize {
    let is_building = |group: &Replica| group.raft.is_leader() && group.lacks_indexes();
    match groups.iter().position(is_building) {
        Some(at) if !now_tick.is_multiple_of(4) => at,
        _ => now_tick as usize / 4,
    }
}

fn budgeted_units(env: &Env, shared: &Shared) -> u64 {
    let background = &shared.background;
    let applied_units = env.turn_units.saturating_sub(shared.budget.apply_units);
    match background.rate_of(Chore::Upkeep) {
        None => INDEX_UNITS_PER_IDLE_TURN,
        Some(_) if background.has_room(Chore::Upkeep) => INDEX_UNITS_PER_TURN + applied_units / 2,
        Some(_) => 0,
    }
}

fn upkeep_of_turn(long_reads: usize, groups: &Replicas, env: &Env, shared: &Shared) -> Upkeep {
    let units = budgeted_units(env, shared);
    let used = groups.memory_bytes(&env.config);
    let memory = match env.config.memory_bytes_max {
        _ if env.is_memory_exhausted => Memory::Full,
        Some(limit) if used >= limit.saturating_add(limit / INDEX_OVERDRAFT_DIVISOR) => {
            Memory::Full
        }
        Some(limit) if used >= limit - limit / INDEX_RESERVE_DIVISOR => Memory::Scarce,
        _ => Memory::Ample,
    };
    Upkeep {
        units: units.max(INDEX_UNITS_PER_IDLE_TURN.min(long_reads as u64 * INDEX_UNITS_PER_TURN)),
        is_off: !env.config.builds_indexes,
        memory,
    }
}
