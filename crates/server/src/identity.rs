//! A node's identity: the file `MANIFEST` in its directory.
//!
//! An identity is made once, by `kvorum ctl init`, and is never given to another directory: a node that
//! came back with an empty memory would vote again in terms it has voted in. So a directory without a
//! manifest is always a new node, and one that has lost its log beside an intact manifest gives up
//! its identity (`crates/node/src/replacement.rs`).
//!
//! The file is text, for people to read in an emergency:
//!
//! ```text
//! kvorum manifest 5              the format; a newer one is refused
//! crc32c 1a2b3c4d                over all bytes after this line
//! { "state": "started", ... }    JSON: Manifest
//! ```
//!
//! Formats from 3 on differ only in the level of the directory's data, from 1 on (see `kvorum_kv::level`). An
//! older binary would take the log of a higher level for damaged, so it must not start on it. Until the level
//! is raised the file keeps the format that the older binary knows, and an upgrade can be rolled back.
//!
//! A node is *prepared* before it is *started*. Between the two lies the decision that every named node
//! is prepared; only a started node ever takes part in anything.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_base::crc::crc32c;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::words::counted;
use kvorum_base::{ClusterId, GroupId, NodeId, ReplicaId, SlotSet};
use kvorum_manager as founding;
use kvorum_manager::MANAGER;
use kvorum_node::{GroupSpec, LEVEL_FIRST, LEVEL_FLOOR, LEVEL_MAX};
use serde::{Deserialize, Serialize};

use crate::config::Advertised;
use crate::control::membership::marker::MARKER_FILE;
use crate::disk::replace_file;
use kvorum_secret::{Secret, from_hex, random, random_id, to_hex};

pub const MANIFEST_FILE: &str = "MANIFEST";
/// The newest manifest format that this binary reads.
const FORMAT: u32 = format_of(LEVEL_MAX as u32);
/// The oldest manifest format, for directories whose data has the first feature level.
const FORMAT_FIRST: u32 = 3;
const TITLE: &str = "kvorum manifest ";
const CHECKSUM: &str = "crc32c ";

/// Returns the manifest format for a directory whose data has this feature level.
const fn format_of(level: u32) -> u32 {
    FORMAT_FIRST + level - LEVEL_FIRST
}

/// The founding plan of a cluster: its id, nodes and shards. All its nodes have the same plan.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Plan {
    /// The cluster's id. It is random, so it also identifies the attempt to create the cluster.
    pub cluster: u64,
    /// If this cluster was split off as a copy of another: its new id, which peers and operators see. Its
    /// logs keep the original's id, `cluster`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<u64>,
    /// The secret key of the hash function for the keyspace's hash tables, in hexadecimal digits.
    pub hash_key: String,
    pub members: Vec<PlannedNode>,
    pub manager: Vec<PlannedReplica>,
    /// The cluster's initial shards. Each is one Raft group.
    pub shards: Vec<PlannedShard>,
    /// True if the cluster was created with `--shards auto`. The shard manager has the current setting.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub grows: bool,
    /// True if, at the cluster's creation, the limits on concurrent slot moves and new replicas applied to
    /// each node instead of the whole cluster. Replaying the shard manager's log needs this initial setting.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub limits_per_node: bool,
    /// True if load balancing is on from the cluster's creation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub balances: bool,
    /// The feature level with which the cluster began to serve. Plans of older releases name none.
    #[serde(default = "level_first", skip_serializing_if = "is_level_first")]
    pub level: u32,
}

/// One node in the plan for a new cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PlannedNode {
    pub node: u64,
    /// The random id of the node's data directory. A process with another directory is never this node.
    pub directory: u64,
    pub addresses: Advertised,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PlannedShard {
    /// The group's id, from 1.
    pub group: u64,
    pub replicas: Vec<PlannedReplica>,
    /// The preferred node for the shard's primary, if there is one.
    pub preferred: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PlannedReplica {
    /// The replica's id, which is unique in the cluster.
    pub replica: u64,
    pub node: u64,
}

/// The number of shards of a new cluster, and of replicas per shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Shape {
    pub shards: u16,
    /// The number of replicas of each shard, on different nodes.
    pub replicas: u16,
    /// See [`Plan::grows`].
    pub grows: bool,
}

impl Shape {
    /// The most shards of a new cluster.
    pub const SHARDS_MAX: u16 = 1024;

    /// Checks that these numbers of shards and replicas are possible in a cluster of `nodes` nodes.
    ///
    /// # Errors
    /// If not, with the reason.
    pub fn check(self, nodes: usize) -> Result<(), String> {
        if self.shards == 0 || self.shards > Self::SHARDS_MAX {
            return Err(format!(
                "{} shards: a new cluster has 1 to {}",
                self.shards,
                Self::SHARDS_MAX
            ));
        }
        if self.replicas == 0 || usize::from(self.replicas) > nodes {
            return Err(format!(
                "cannot place {} replicas of each shard on {}: each replica of a shard needs its own node",
                self.replicas,
                counted(nodes, "nodes")
            ));
        }
        Ok(())
    }

    /// Places the shard manager's replicas. There are five if there are enough nodes, to survive two
    /// failures. But there are only three if that avoids putting a majority into a single zone or host.
    fn manager(self, ring: &Ring<'_>) -> Vec<PlannedReplica> {
        let vital = |count| {
            let chosen = founding::far_apart(ring.to_vec(), count);
            founding::count_vital_domains(&Vec::from_iter(chosen.iter().map(|node| node.1)))
        };
        let count = if ring.len() < 5 || vital(3) < vital(5) {
            3
        } else {
            5
        };
        replicas_from(
            ring,
            0,
            count,
            u64::from(self.shards) * u64::from(self.replicas) + 1,
        )
    }

    /// Places the shards' replicas and primaries as evenly as possible.
    fn shards(self, ring: &Ring<'_>) -> Vec<PlannedShard> {
        let of_shard = |shard: u16| {
            let first_id = u64::from(shard) * u64::from(self.replicas) + 1;
            let replicas = replicas_from(ring, shard.into(), self.replicas.into(), first_id);
            let preferred = replicas
                .first()
                .filter(|_| self.shards > 1)
                .map(|first| first.node);
            PlannedShard {
                group: u64::from(shard) + 1,
                replicas,
                preferred,
            }
        };
        (0..self.shards).map(of_shard).collect()
    }
}

/// The nodes of a new cluster, in an order in which neighbours have different zones and hosts.
type Ring<'a> = [(u64, &'a founding::Addresses)];

/// Places `count` replicas on the nodes in `ring`, starting at index `place`. Their ids begin at `first_id`.
fn replicas_from(
    ring: &Ring<'_>,
    place: usize,
    count: usize,
    first_id: u64,
) -> Vec<PlannedReplica> {
    let nodes = ring
        .iter()
        .cycle()
        .skip(place)
        .take(ring.len())
        .copied()
        .collect();
    let chosen = founding::far_apart(nodes, count)
        .into_iter()
        .zip(first_id..);
    chosen
        .map(|((node, _), replica)| PlannedReplica { replica, node })
        .collect()
}

impl Plan {
    /// Plans a new cluster of these nodes, with random ids.
    #[must_use]
    pub fn draw(nodes: Vec<Advertised>, shape: Shape) -> Self {
        let places: Vec<_> = nodes
            .iter()
            .map(|node| node.to_cluster().unwrap_or_default())
            .collect();
        let ring = founding::far_apart((1..).zip(&places).collect(), places.len());
        Self {
            cluster: random_id(),
            copy: None,
            grows: shape.grows,
            limits_per_node: true,
            balances: true,
            level: LEVEL_MAX.into(),
            hash_key: to_hex(&random::<16>()),
            manager: shape.manager(&ring),
            shards: shape.shards(&ring),
            members: (1..)
                .zip(nodes)
                .map(|(node, addresses)| PlannedNode {
                    node,
                    directory: random_id(),
                    addresses,
                })
                .collect(),
        }
    }

    /// Validates a plan that came from a request or a file.
    pub fn check(&self) -> Result<(), String> {
        if self.cluster == 0 || from_hex::<16>(&self.hash_key).is_none() {
            return Err("the plan has no valid cluster id or hash key".to_owned());
        }
        let nodes = self.members.iter().map(|member| member.node);
        let groups = self.shards.iter().map(|shard| shard.group);
        let replicas = self.shards.iter().flat_map(|shard| &shard.replicas);
        let replicas = replicas.chain(&self.manager);
        let directories = self.members.iter().map(|member| member.directory);
        let replicas = replicas.map(|replica| replica.replica);
        let unique = are_ids(nodes) && are_ids(groups) && are_ids(replicas) && are_ids(directories);
        if !unique {
            return Err("the plan has no nodes, no shards, or an id twice".to_owned());
        }
        for shard in &self.shards {
            let places = shard.replicas.iter().map(|replica| replica.node);
            let known = |node| self.member(node).is_some();
            if !are_ids(places.clone()) || !places.chain(shard.preferred).all(known) {
                return Err(format!(
                    "the plan places shard {} on an invalid set of nodes",
                    shard.group
                ));
            }
        }
        let places = self.manager.iter().map(|replica| replica.node);
        if !are_ids(places.clone()) || !places.into_iter().all(|node| self.member(node).is_some()) {
            return Err("the plan places the shard manager on an invalid set of nodes".to_owned());
        }
        for member in &self.members {
            for address in member.addresses.all() {
                split_address(address)?;
            }
        }
        let state = founding::State::initial(&self.founding()?);
        state.map_err(|refusal| format!("the plan is invalid: {refusal}"))?;
        Ok(())
    }

    /// Converts the plan to the shard manager's initial configuration.
    ///
    /// # Errors
    /// If an address cannot be read.
    pub fn founding(&self) -> Result<founding::Plan, String> {
        let wanted = |replicas: &[PlannedReplica]| replicas.len() as u8;
        let shard_of = |shard: &PlannedShard| {
            let home = |replica: &&PlannedReplica| Some(replica.node) == shard.preferred;
            let preferred = shard.replicas.iter().find(home);
            let planned = founding::PlannedGroup {
                name: format!("shard-{}", shard.group),
                replicas: replicas_of(&shard.replicas),
                preferred: preferred.map(|replica| ReplicaId(replica.replica)),
                wanted: wanted(&shard.replicas),
            };
            (GroupId(shard.group), planned)
        };
        let node_of = |member: &PlannedNode| {
            let planned = founding::PlannedNode {
                directory: member.directory,
                addresses: member.addresses.to_cluster()?,
                capacity: founding::Capacity::default(),
            };
            Ok((NodeId(member.node), planned))
        };
        let nodes: Result<_, String> = self.members.iter().map(node_of).collect();
        Ok(founding::Plan {
            cluster: ClusterId(self.cluster),
            slot_count: SLOT_COUNT,
            last_shard_may_leave: false,
            settings: match self.limits_per_node {
                true => founding::Settings::PER_NODE,
                false => founding::Settings::default(),
            },
            nodes: nodes?,
            manager: founding::PlannedGroup {
                name: String::new(),
                replicas: replicas_of(&self.manager),
                preferred: None,
                wanted: wanted(&self.manager),
            },
            shards: self.shards.iter().map(shard_of).collect(),
        })
    }

    /// Returns the lowest feature level at which the cluster serves.
    #[must_use]
    pub fn level_min(&self) -> u32 {
        self.level.max(LEVEL_FLOOR)
    }

    #[must_use]
    pub fn member(&self, node: u64) -> Option<&PlannedNode> {
        self.members.iter().find(|member| member.node == node)
    }

    /// Returns the cluster's id in the form that operators see.
    #[must_use]
    pub fn cluster_name(&self) -> String {
        format!("{:016x}", self.outward_id().get())
    }

    /// Returns the cluster id that peers and operators see. A copy of a cluster has a new one.
    #[must_use]
    pub fn outward_id(&self) -> ClusterId {
        ClusterId(self.copy.unwrap_or(self.cluster))
    }
}

fn replicas_of(planned: &[PlannedReplica]) -> BTreeMap<ReplicaId, NodeId> {
    let place = |replica: &PlannedReplica| (ReplicaId(replica.replica), NodeId(replica.node));
    planned.iter().map(place).collect()
}

/// Returns true if `ids` is not empty, and has no 0 and no duplicate.
fn are_ids(ids: impl Iterator<Item = u64>) -> bool {
    let mut ids: Vec<u64> = ids.collect();
    let count = ids.len();
    ids.sort_unstable();
    ids.dedup();
    ids.len() == count && ids.first().is_some_and(|first| *first > 0)
}

/// Splits `host:port`, and strips the brackets of an IPv6 address.
///
/// # Errors
/// If it is not of that form.
pub fn split_address(text: &str) -> Result<(&str, u16), String> {
    text.rsplit_once(':')
        .and_then(|(host, port)| Some((host.trim_matches(['[', ']']), port.parse().ok()?)))
        .filter(|(host, _)| !host.is_empty())
        .ok_or_else(|| format!("{text} is not HOST:PORT"))
}

/// A node's progress in the two-phase creation of its cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The node has agreed to the plan for a new cluster, and waits for the commit.
    Prepared,
    /// The node takes part in the cluster.
    Started,
}

/// The record in a data directory of the node's identity, and of the cluster that it belongs to.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Manifest {
    pub state: State,
    /// True once the log exists: if the log is missing later, the node has lost its votes and entries. Set
    /// after the log's first sync and before any vote or acknowledgement.
    pub log_begun: bool,
    /// This node's id in the plan.
    pub node: u64,
    /// A salt for the log's checksums, so that log segments from another data directory fail the check.
    pub log_salt: u64,
    /// The cluster's secret, 64 hexadecimal digits.
    pub secret: String,
    /// The highest feature level of any data in the directory.
    #[serde(default = "level_first", skip_serializing_if = "is_level_first")]
    pub level: u32,
    pub plan: Plan,
}

/// Returns the feature level of a file that names none: its writer predates all later levels.
fn level_first() -> u32 {
    LEVEL_FIRST
}

fn is_level_first(level: &u32) -> bool {
    *level == LEVEL_FIRST
}

/// The manifest of a running node, in which it records facts that later processes must know.
#[derive(Debug)]
pub struct KeptManifest {
    dir: PathBuf,
    manifest: Manifest,
}

impl KeptManifest {
    #[must_use]
    pub fn new(dir: &Path, manifest: Manifest) -> Self {
        Self {
            dir: dir.to_owned(),
            manifest,
        }
    }

    /// Records durably that the log exists. Call it before any vote or acknowledgement relies on the log.
    pub fn log_has_begun(&mut self) -> io::Result<()> {
        if self.manifest.log_begun {
            return Ok(());
        }
        self.change(|manifest| manifest.log_begun = true)
    }

    /// Records durably that the directory may hold data of this feature level. Call it before writing such
    /// data.
    pub fn level_is_raised(&mut self, level: u32) -> io::Result<()> {
        if self.manifest.level >= level {
            return Ok(());
        }
        self.change(|manifest| manifest.level = level)
    }

    pub(crate) fn is_intact(file: &[u8]) -> bool {
        Manifest::parse(file).is_ok()
    }

    pub(crate) fn rewrite(&mut self) -> io::Result<()> {
        self.change(|_| ())
    }

    /// Changes the manifest on disk first, and only then in memory, so that a failed call can be retried.
    fn change(&mut self, change: impl FnOnce(&mut Manifest)) -> io::Result<()> {
        let mut changed = self.manifest.clone();
        change(&mut changed);
        changed.store(&self.dir)?;
        self.manifest = changed;
        Ok(())
    }
}

impl Manifest {
    /// Creates the manifest of a node that has agreed to be `node` in this plan.
    #[must_use]
    pub fn prepared(node: u64, plan: Plan, secret: &Secret) -> Self {
        Self {
            state: State::Prepared,
            log_begun: false,
            node,
            log_salt: random_id(),
            secret: secret.to_hex(),
            level: plan.level_min(),
            plan,
        }
    }

    /// Reads the directory's manifest; `None` for a new node.
    ///
    /// # Errors
    /// If there is one that cannot be used, or data without one.
    pub fn load(dir: &Path) -> Result<Option<Self>, String> {
        let path = dir.join(MANIFEST_FILE);
        let text = match std::fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return no_data(dir).map(|()| None);
            }
            Err(error) => return Err(format!("cannot read {}: {error}", path.display())),
        };
        Self::parse(&text)
            .map(Some)
            .map_err(|reason| format!("{}: {reason}", path.display()))
    }

    pub fn store(&self, dir: &Path) -> io::Result<()> {
        replace_file(&dir.join(MANIFEST_FILE), &self.encode())
    }

    #[must_use]
    pub fn secret(&self) -> Secret {
        // The secret was validated when the manifest was read or created.
        Secret::from_hex(&self.secret).expect("a manifest's secret has 64 hexadecimal digits")
    }

    /// Returns the cluster's id as the shard manager records it. A copy of a cluster keeps the original's.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        ClusterId(self.plan.cluster)
    }

    /// Returns the cluster's initial groups with their slots, and the shard manager's initial configuration.
    ///
    /// # Errors
    /// If the plan is invalid.
    pub fn groups(&self) -> Result<(Vec<GroupSpec>, founding::Plan), String> {
        let plan = self.plan.founding()?;
        let state = founding::State::initial(&plan).map_err(|refusal| refusal.to_string())?;
        let shards = self.plan.shards.iter();
        let specs = shards.map(|shard| GroupSpec {
            group: GroupId(shard.group),
            slots: Arc::new(SlotSet::of_runs(
                state.slots_of(GroupId(shard.group)).runs().iter().copied(),
            )),
            replicas: replicas_of(&shard.replicas),
            preferred: shard.preferred.map(NodeId),
        });
        let manager = GroupSpec {
            group: MANAGER,
            slots: Arc::default(),
            replicas: replicas_of(&self.plan.manager),
            preferred: None,
        };
        Ok((specs.chain([manager]).collect(), plan))
    }

    fn encode(&self) -> Vec<u8> {
        let mut body = serde_json::to_vec_pretty(self).expect("a manifest can be written as JSON");
        body.push(b'\n');
        let format = format_of(self.level);
        let mut text = format!("{TITLE}{format}\n{CHECKSUM}{:08x}\n", crc32c(&body)).into_bytes();
        text.extend_from_slice(&body);
        text
    }

    fn parse(text: &[u8]) -> Result<Self, String> {
        let damaged = "the file is damaged: do not edit or remove it. If this node is one of \
             several, move the whole directory aside, keep it, and start the node with --join. If \
             this is the only node, restore a backup";
        let (title, rest) = split_line(text).ok_or(damaged)?;
        let format: u32 = title
            .strip_prefix(TITLE)
            .and_then(|number| number.parse().ok())
            .ok_or(damaged)?;
        if format > FORMAT {
            return Err(format!(
                "a newer kvorum wrote this file (format {format}, this version reads up to \
                 {FORMAT}): start that version again"
            ));
        }
        if format < FORMAT_FIRST {
            return Err(format!(
                "a kvorum before the first release wrote this file (format {format}, this version \
                 reads {FORMAT_FIRST} to {FORMAT}): export the data with the version that wrote it"
            ));
        }
        let (checksum, body) = split_line(rest).ok_or(damaged)?;
        let expected = format!("{CHECKSUM}{:08x}", crc32c(body));
        if checksum != expected {
            return Err(damaged.to_owned());
        }
        let manifest: Self = serde_json::from_slice(body).map_err(|_| damaged)?;
        let whole = format == format_of(manifest.level)
            && manifest.plan.check().is_ok()
            && manifest.plan.member(manifest.node).is_some()
            && Secret::from_hex(&manifest.secret).is_some();
        if whole {
            Ok(manifest)
        } else {
            Err(damaged.to_owned())
        }
    }
}

fn split_line(text: &[u8]) -> Option<(&str, &[u8])> {
    let end = text.iter().position(|byte| *byte == b'\n')?;
    Some((std::str::from_utf8(&text[..end]).ok()?, &text[end + 1..]))
}

/// Checks that a directory without a manifest holds no log and no snapshots, unless a replacement is about
/// to move them aside.
fn no_data(dir: &Path) -> Result<(), String> {
    if dir.join(MARKER_FILE).exists() {
        return Ok(());
    }
    let entries = std::fs::read_dir(dir)
        .map_err(|error| format!("cannot read {}: {error}", dir.display()))?;
    for entry in entries.flatten() {
        let name = entry.file_name();
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("lane-") || name == "snapshots")
        {
            return Err(format!(
                "{} holds a node's data but no {MANIFEST_FILE}, so the node has lost its identity. \
                 Move the directory aside, keep it, and start the node with --join. If the node was \
                 the whole cluster, restore a backup",
                dir.display()
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{TempDir, addresses, manifest};

    #[test]
    fn a_manifest_comes_back() {
        let dir = TempDir::new("identity");
        assert_eq!(Manifest::load(dir.path()), Ok(None));
        let manifest = manifest();
        manifest.store(dir.path()).expect("stored");
        assert_eq!(Manifest::load(dir.path()), Ok(Some(manifest)));
    }

    #[test]
    fn any_changed_byte_is_damage_and_says_what_to_do() {
        let text = manifest().encode();
        for place in 0..text.len() {
            let mut changed = text.clone();
            changed[place] ^= 1;
            Manifest::parse(&changed).expect_err("changed");
        }
        let refused = Manifest::parse(&text[..text.len() - 1]).expect_err("cut");
        assert!(refused.contains("aside"), "{refused}");
    }

    #[test]
    fn another_format_is_refused_by_name() {
        let text = String::from_utf8(manifest().encode()).expect("text");
        for (other, word) in [(FORMAT + 1, "newer"), (FORMAT_FIRST - 1, "before")] {
            let other = text.replacen(
                &format!("manifest {}", FORMAT - 1),
                &format!("manifest {other}"),
                1,
            );
            let refused = Manifest::parse(other.as_bytes()).expect_err("refused");
            assert!(refused.contains(word), "{refused}");
        }
    }

    #[test]
    fn data_without_a_manifest_is_no_new_node() {
        let dir = TempDir::new("identity");
        std::fs::create_dir(dir.path().join("lane-0")).expect("made");
        let refused = Manifest::load(dir.path()).expect_err("refused");
        assert!(refused.contains("has lost its identity"), "{refused}");
    }

    #[test]
    fn a_new_cluster_is_even() {
        for (nodes, shards, replicas) in [(1, 1, 1), (3, 1, 3), (3, 3, 3), (5, 7, 3), (4, 1024, 2)]
        {
            let addresses = (0..nodes).map(|node| addresses(7001 + node)).collect();
            let shape = Shape {
                shards,
                replicas,
                grows: false,
            };
            shape.check(usize::from(nodes)).expect("fits");
            let plan = Plan::draw(addresses, shape);
            plan.check().expect("good");
            let manifest = Manifest::prepared(1, plan.clone(), &Secret::new([7; 32]));
            let (groups, _) = manifest.groups().expect("good");
            let slots: Vec<u32> = groups.iter().map(|group| group.slots.len()).collect();
            let (manager, slots) = slots.split_last().expect("the manager is the last");
            assert_eq!(*manager, 0);
            assert_eq!(slots.iter().sum::<u32>(), u32::from(SLOT_COUNT));
            assert!(slots.iter().max() <= slots.iter().min().map(|least| least + 1).as_ref());
            for node in 1..=u64::from(nodes) {
                let primaries = plan
                    .shards
                    .iter()
                    .filter(|shard| shard.preferred == Some(node));
                let share = usize::from(shards / nodes);
                assert!((share..=share + 1).contains(&primaries.count()) || shards == 1);
            }
        }
        let none = Shape {
            shards: 0,
            replicas: 1,
            grows: false,
        };
        none.check(3).expect_err("refused");
        let many = Shape {
            shards: 1,
            replicas: 4,
            grows: false,
        };
        many.check(3).expect_err("refused");
    }

    #[test]
    fn a_new_cluster_survives_the_loss_of_any_of_three_hosts() {
        // Each letter is a node's host; a dash is a node without a host name. Each host has its own address.
        for (hosts, managers) in [("xxyyzz", 5), ("xxxyz", 3), ("xxxxyy-", 5)] {
            let node = |(port, host): (u16, char)| Advertised {
                host: (host != '-').then(|| host.to_string()),
                peer: format!("10.0.0.{}:{}", host as u8, port + 100),
                ..addresses(port)
            };
            let nodes = Vec::from_iter((7001..).zip(hosts.chars()).map(node));
            let shape = Shape {
                shards: 7,
                replicas: 3,
                grows: false,
            };
            let plan = Plan::draw(nodes, shape);
            assert_eq!(plan.manager.len(), managers, "{hosts}");
            let state = founding::State::initial(&plan.founding().expect("sound")).expect("sound");
            assert!(state.vital_hosts().is_empty(), "{hosts}");
        }
    }

    #[test]
    fn a_plan_with_an_id_twice_is_refused() {
        let mut plan = manifest().plan;
        plan.check().expect("good");
        plan.members[1].node = 1;
        plan.check().expect_err("refused");
        plan.members[1].node = 2;
        plan.shards[0].replicas[1].node = 1;
        plan.check().expect_err("refused");
        plan.members.clear();
        plan.check().expect_err("refused");
    }
}
