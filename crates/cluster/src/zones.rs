//! Failure domains: the nodes of one zone may fail together, and so may the nodes of one host.
//!
//! A node's host is that of its address for peers. A node without a zone shares its zone with no other.
//! Otherwise, while an operator gives the nodes their zones one by one, the first would get a replica of
//! every group.

use std::collections::BTreeSet;

use crate::nodes::Addresses;
use crate::shards::Stage;
use crate::state::State;

const ZONE_LABEL: &str = "zone=";

/// With how many of a group's other replicas a node shares its zone, and its host. Less is better, and the
/// zone counts first.
pub(crate) type Crowding = (usize, usize);

impl Addresses {
    /// The node's zone.
    #[must_use]
    pub fn zone(&self) -> Option<&str> {
        self.labels
            .iter()
            .find_map(|label| label.strip_prefix(ZONE_LABEL))
    }

    /// The same addresses in a zone.
    #[must_use]
    pub fn in_zone(self, zone: Option<&str>) -> Self {
        Self {
            labels: zone
                .iter()
                .map(|zone| format!("{ZONE_LABEL}{zone}"))
                .collect(),
            ..self
        }
    }

    pub(crate) fn crowding<'a>(&self, others: impl Iterator<Item = &'a Self>) -> Crowding {
        let zone = self.zone();
        others.fold((0, 0), |(in_zone, on_host), other| {
            (
                in_zone + usize::from(zone.is_some() && zone == other.zone()),
                on_host + usize::from(self.peer.host == other.peer.host),
            )
        })
    }
}

/// Chooses so many nodes, as far apart as can be, and otherwise the first ones.
#[must_use]
pub fn far_apart<T>(mut nodes: Vec<(T, &Addresses)>, count: usize) -> Vec<(T, &Addresses)> {
    let mut chosen: Vec<(T, &Addresses)> = Vec::new();
    while chosen.len() < count
        && let Some(best) =
            (0..nodes.len()).min_by_key(|at| nodes[*at].1.crowding(chosen.iter().map(|one| one.1)))
    {
        chosen.push(nodes.remove(best));
    }
    chosen
}

impl State {
    /// The zones without any one of which some group has no majority.
    #[must_use]
    pub fn vital_zones(&self) -> BTreeSet<&str> {
        self.vital(Addresses::zone)
    }

    /// The same for hosts.
    #[must_use]
    pub fn vital_hosts(&self) -> BTreeSet<&str> {
        self.vital(|addresses| Some(&addresses.peer.host))
    }

    fn vital(&self, domain_of: fn(&Addresses) -> Option<&str>) -> BTreeSet<&str> {
        let mut vital = BTreeSet::new();
        for shard in self
            .shards()
            .values()
            .filter(|shard| shard.stage != Stage::Retired)
        {
            let domains: Vec<_> = shard
                .voters()
                .map(|(_, node)| domain_of(&self.nodes().get(&node)?.addresses))
                .collect();
            let has_half = |one: &&Option<&str>| {
                2 * domains.iter().filter(|other| other == one).count() >= domains.len()
            };
            vital.extend(domains.iter().filter(has_half).flatten());
        }
        vital
    }
}
