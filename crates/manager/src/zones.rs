//! Failure domains: the nodes of one zone may fail together, and so may the nodes of one host.
//!
//! Both are labels of a node's addresses. Apply reads
//! neither, so all versions reach the same state.
//!
//! Without a label, a node's host is that of its peer address. A node without a zone shares its zone with no
//! other. Otherwise, while an operator labels the nodes one by one, the first would get a replica of every
//! group.

use std::collections::BTreeSet;

use crate::limits::NAME_BYTES_MAX;
use crate::nodes::Addresses;
use crate::shards::Stage;
use crate::state::State;

const ZONE_LABEL: &str = "zone=";
const HOST_LABEL: &str = "host=";

/// The longest name of a host that fits into a label.
pub const HOST_BYTES_MAX: usize = NAME_BYTES_MAX - HOST_LABEL.len();

/// The number of a group's other replicas that share a node's zone, and that share its host. Lower is better,
/// and the zone counts first.
pub(crate) type Crowding = (usize, usize);

impl Addresses {
    #[must_use]
    pub fn zone(&self) -> Option<&str> {
        self.label(ZONE_LABEL)
    }

    #[must_use]
    pub fn host_name(&self) -> Option<&str> {
        self.label(HOST_LABEL)
    }

    /// Returns the node's host label, or else the host of its peer address.
    #[must_use]
    pub fn host(&self) -> &str {
        self.host_name().unwrap_or(&self.peer.host)
    }

    /// Returns whether two nodes are on one host: by label if both have one, otherwise by peer address.
    #[must_use]
    pub fn shares_host(&self, other: &Self) -> bool {
        match self.host_name().zip(other.host_name()) {
            Some((own, other)) => own == other,
            None => self.peer.host == other.peer.host,
        }
    }

    fn shares_zone(&self, other: &Self) -> bool {
        self.zone().is_some() && self.zone() == other.zone()
    }

    #[must_use]
    pub fn in_zone(self, zone: Option<&str>) -> Self {
        self.with_label(ZONE_LABEL, zone)
    }

    #[must_use]
    pub fn on_host(self, name: Option<&str>) -> Self {
        self.with_label(HOST_LABEL, name)
    }

    fn label(&self, prefix: &str) -> Option<&str> {
        self.labels
            .iter()
            .find_map(|label| label.strip_prefix(prefix))
    }

    fn with_label(mut self, prefix: &str, value: Option<&str>) -> Self {
        self.labels.retain(|label| !label.starts_with(prefix));
        self.labels
            .extend(value.map(|value| format!("{prefix}{value}")));
        self
    }

    pub(crate) fn crowding<'a>(&self, others: impl Iterator<Item = &'a Self>) -> Crowding {
        others.fold((0, 0), |(in_zone, on_host), other| {
            (
                in_zone + usize::from(self.shares_zone(other)),
                on_host + usize::from(self.shares_host(other)),
            )
        })
    }
}

/// Chooses `count` nodes, spread over as many zones and hosts as possible. Ties go to the earlier node.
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

/// Counts the zones and hosts whose single failure would cost a group with these voters its majority.
#[must_use]
pub fn count_vital_domains(voters: &[&Addresses]) -> usize {
    vital_zones(voters).len() + vital_hosts(voters).len()
}

fn vital_zones<'a>(voters: &[&'a Addresses]) -> BTreeSet<&'a str> {
    with_half(voters, Addresses::shares_zone)
        .filter_map(Addresses::zone)
        .collect()
}

fn vital_hosts<'a>(voters: &[&'a Addresses]) -> BTreeSet<&'a str> {
    let name_of = |voter: &'a Addresses| {
        let mut neighbours = voters.iter().filter(|other| voter.shares_host(other));
        (voter.host_name())
            .or_else(|| neighbours.find_map(|other| other.host_name()))
            .unwrap_or(voter.host())
    };
    with_half(voters, Addresses::shares_host)
        .map(name_of)
        .collect()
}

/// Returns the voters whose zone (or host) holds at least half of all `voters`. `shares` tells whether two
/// voters are in the same zone (or host).
fn with_half<'a>(
    voters: &[&'a Addresses],
    shares: fn(&Addresses, &Addresses) -> bool,
) -> impl Iterator<Item = &'a Addresses> {
    voters.iter().copied().filter(move |one| {
        2 * voters.iter().filter(|other| shares(one, other)).count() >= voters.len()
    })
}

impl State {
    /// Returns each zone whose failure alone would cost some group its majority.
    #[must_use]
    pub fn vital_zones(&self) -> BTreeSet<&str> {
        self.vital(vital_zones)
    }

    /// Returns each host whose failure alone would cost some group its majority.
    #[must_use]
    pub fn vital_hosts(&self) -> BTreeSet<&str> {
        self.vital(vital_hosts)
    }

    fn vital<'a>(
        &'a self,
        of_group: fn(&[&'a Addresses]) -> BTreeSet<&'a str>,
    ) -> BTreeSet<&'a str> {
        let mut vital = BTreeSet::new();
        for shard in self
            .shards()
            .values()
            .filter(|shard| shard.stage != Stage::Retired)
        {
            let voters = shard
                .voters()
                .filter_map(|(_, node)| self.nodes().get(&node));
            vital.extend(of_group(&Vec::from_iter(
                voters.map(|node| &node.addresses),
            )));
        }
        vital
    }
}
