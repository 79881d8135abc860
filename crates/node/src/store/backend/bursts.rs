//! The admission rules that are specific to bursts.

use kvorum_front::Admission;
use kvorum_kv::{Operation, Rule, burst, keys_of};

use super::reach::{Way, hides_key};
use crate::clients::DISSOLVED;
use crate::replica::Replica;
use crate::store::Store;

impl Store {
    /// Whether the cluster takes bursts, or is about to. In doubt it does: a refused burst costs only time,
    /// and a front end without bursts does not keep a connection's order.
    pub(crate) fn takes_bursts(&self) -> bool {
        let shared = &self.shared;
        let serving = self
            .groups
            .iter()
            .filter(|group| !group.served().is_empty());
        let level = serving.map(|group| group.raft.level()).max();
        if Rule::Bursts.holds_at(shared.peers.level_in_use.max(level.unwrap_or(0))) {
            return true;
        }
        let is_in_doubt = level.is_none() || self.env.has_just_begun();
        let common = self.env.common_level(&Default::default(), &shared.peers);
        let coming = common.or(is_in_doubt.then_some(self.env.config.level_max));
        coming.is_some_and(|level| Rule::Bursts.holds_at(level.into()))
    }

    /// See [`Store::way_of`].
    pub(super) fn way_of_burst(
        &self,
        group: &Replica,
        burst: &Operation<'_>,
        has_moved: bool,
    ) -> Result<Way, Admission> {
        let dissolved = Err(Admission::Later(DISSOLVED, 0));
        let Some(state) = group.summary().filter(|state| state.follows(Rule::Bursts)) else {
            return dissolved;
        };
        let is_here = !has_moved && burst.names().all(|name| state.serves(name));
        if !burst.is_write() {
            return if is_here { Ok(Way::Plain) } else { dissolved };
        }
        let is_held_back = |name| {
            group
                .moves
                .holds_back(state.slot_of(name), self.env.now_tick)
        };
        if !group.moves.is_idle() && burst.names().any(is_held_back) {
            return dissolved;
        }
        let has_ranges = state.ordered() != 0;
        if !is_here
            || has_ranges && burst.has_member(&hides_key)
            || group.loans.requests.guards(burst)
        {
            return Ok(Way::Gathering);
        }
        match burst.finds_keys()
            && (has_ranges || !kvorum_kv::names_all_keys(burst.spec, burst.args))
        {
            true => Ok(Way::Finding),
            false => Ok(Way::Plain),
        }
    }

    /// Counts the members of a burst as requests of a group, and as load of their ranges.
    pub(super) fn count_members(&mut self, at: usize, burst: &Operation<'_>) {
        let (group, shared) = (&mut self.groups[at], &mut self.shared);
        if !burst::runs_members(burst.spec, burst.args) {
            return;
        }
        let has_ranges = group.summary().is_some_and(|state| state.ordered() != 0);
        for member in burst::members(burst.args) {
            shared.out.counters.count_request(member.spec.is_write());
            if has_ranges
                && let Some(name) = keys_of(member.spec, member.args()).next()
                && self.env.ranges.is_ordered(name)
            {
                let peers = &mut shared.peers;
                group
                    .ranges
                    .count_request(name, &group.raft, &group.executor, &self.env, peers);
            }
        }
    }
}
