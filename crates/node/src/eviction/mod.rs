//! The eviction policies and key access statistics of a node. `replica/leader/eviction` does the evicting.

pub(crate) mod backlog;
pub(crate) mod usage;

use kvorum_base::name::{DATABASES, database_of};
use kvorum_front::Front;
use kvorum_front::policy::{Policies, Policy, Ranking};
use kvorum_kv::{KeyHash, Resident};
use kvorum_shard::Summary;

use crate::config::Config;
use usage::Usage;

#[derive(Default, Debug)]
pub(crate) struct Eviction {
    pub(crate) policies: Policies,
    by_database: [Policy; DATABASES as usize],
    /// The version of the catalog (the cluster-wide settings) from which the policies were read.
    catalog_version: u64,
    /// The access statistics of keys; `None` while no policy evicts.
    usage: Option<Usage>,
}

impl Eviction {
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.usage.is_some()
    }

    pub(crate) fn touch(&mut self, hashes: &[KeyHash], ago_ticks: u32) {
        self.usage
            .iter_mut()
            .for_each(|usage| usage.touch(hashes, ago_ticks));
    }

    /// Returns how the key's policy ranks it for eviction; `None` if the policy never evicts it.
    #[inline]
    pub(crate) fn ranking_of(&self, key: Resident<'_>) -> Option<Ranking> {
        let policy = self.by_database[usize::from(key.database())];
        policy
            .ranking()
            .filter(|_| !policy.is_volatile() || key.expiry().is_some())
    }

    #[inline]
    pub(crate) fn usage(&self) -> Option<&Usage> {
        self.usage.as_ref()
    }

    pub(crate) fn usage_mut(&mut self) -> Option<&mut Usage> {
        self.usage.as_mut()
    }

    pub(crate) fn catalog_version(&self) -> u64 {
        self.catalog_version
    }

    pub(crate) fn is_lfu(&self, name: &[u8]) -> bool {
        self.by_database[usize::from(database_of(name))].ranking() == Some(Ranking::Lfu)
    }

    /// Reloads the eviction policies from the cluster-wide settings. Returns whether they have changed.
    pub(crate) fn follow(&mut self, front: &Front, config: &Config) -> bool {
        self.catalog_version = front.catalog().version();
        let policies = front.tuning().policies(config.policies);
        if std::mem::replace(&mut self.policies, policies) == policies {
            return false;
        }
        self.by_database = policies.by_database();
        let is_on = self
            .by_database
            .iter()
            .any(|policy| policy.ranking().is_some());
        self.usage = is_on.then(|| self.usage.take().unwrap_or_else(Usage::new));
        true
    }

    pub(crate) fn evictable_keys(&self, state: &Summary) -> u64 {
        if !self.is_on() {
            return 0;
        }
        let databases = state.residents().into_iter().zip(self.by_database);
        let keys = databases.map(|((all, volatile), policy)| match policy.ranking() {
            None => 0,
            Some(_) if policy.is_volatile() => volatile,
            Some(_) => all,
        });
        keys.sum()
    }
}
