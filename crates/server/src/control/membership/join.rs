//! A new node joins a running cluster: `kvorum node --join ADDR,...`.
//!
//! ```text
//! new node: draws a number for its directory, keeps it in a file
//!   ── join ──► any node ── RegisterNode ──► shard manager: an id, the same for the same directory
//!   ◄── id, plan ──
//! new node: writes its manifest, and takes part
//! ```
//!
//! The number is durable before it is sent. So a node that crashes midway retries with the same number and
//! gets the same id, and an empty directory is always a new node, whatever its flags. Once there is a
//! manifest, `--join` only checks that the directory belongs to the cluster of the named nodes.
//!
//! All nodes may have the same flags, as the pods of a StatefulSet do. The first ones then ask each other in
//! vain, until `kvorum ctl init` makes a cluster of them.

use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::path::Path;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use kvorum_base::{NodeId, Planted};
use kvorum_manager::{Command, Reply};
use kvorum_secret::random_id;
use serde::{Deserialize, Serialize};

use super::announce::capacity;
use super::init::{Commit, InitState, Prepare};
use super::marker::Record;
use super::replace::Replaced;
use crate::config::{Advertised, Settings};
use crate::control::cluster::{Failure, unexpected};
use crate::control::discovery::ports;
use crate::control::http::auth::unix_ms;
use crate::control::{ControlState, Phase, client, lock};
use crate::disk::replace_file;
use crate::identity::{Manifest, Plan, PlannedNode};

/// The file that holds the data directory's random id until the node has joined and written its manifest.
pub(crate) const NUMBER_FILE: &str = "JOINING";
/// The advice for a node without an identity, which cannot know whether it once had one.
pub const NEW_NODE: &str = "to add a node to a cluster, or after the loss of its directory, start it with \
    --join. Only if there is no cluster, make one with `kvorum ctl init`";
/// The beginning of the reason why a node with `--join` is not ready.
pub const CANNOT_JOIN: &str = "this node cannot join yet";
/// What a node says of a node that is as new as itself.
const NO_CLUSTER: &str = "belongs to no cluster yet";
/// The pause between attempts to join.
const RETRY: Duration = Duration::from_secs(1);
/// How long a restarting node waits to learn which cluster the `--join` nodes are in. They may all be down.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Join {
    /// The random number that identifies the node's data directory.
    pub directory: u64,
    pub addresses: Advertised,
    /// The node's data limit in bytes; 0 for no limit.
    pub memory: u64,
    /// True if the node has no secret yet, and wants the cluster's.
    pub needs_secret: bool,
    /// True if the node would serve clients that have not logged in.
    #[serde(default)]
    pub is_open: bool,
    /// The highest level (feature version) that the node's binary can apply.
    #[serde(default)]
    pub level_max: u32,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Joined {
    pub node: u64,
    /// The plan with which the cluster was created, updated with its current nodes.
    pub plan: Plan,
    /// The cluster's secret, for a node of the same machine that has none.
    pub secret: Option<String>,
    /// The member whose address the new node has taken.
    #[serde(default)]
    pub displaces: Option<u64>,
}

impl ControlState {
    /// Registers a new node with the cluster.
    ///
    /// # Errors
    /// If the node is refused, or the outcome is unknown.
    pub async fn take_in(&self, from: IpAddr, join: &Join) -> Result<Joined, Failure> {
        let Phase::Started(manifest) = self.phase() else {
            let reason = "this node belongs to no cluster yet".to_owned();
            return Err(reason.into());
        };
        if join.needs_secret && !from.to_canonical().is_loopback() {
            let reason =
                "the secret never leaves this machine: start the new node with --secret-file";
            return Err(reason.to_owned().into());
        }
        if join.is_open && !is_open() {
            let reason = "this cluster has a password, and the new node would serve its keys without one: \
                start the new node with the cluster's KVORUM_PASSWORD or --aclfile";
            return Err(reason.to_owned().into());
        }
        let is_too_old = join.level_max < manifest.plan.level_min()
            || self.published().is_some_and(|(_, status)| {
                let mut groups = status.groups.iter().chain(&status.manager);
                groups.any(|group| group.level > join.level_max)
            });
        if is_too_old {
            let reason =
                "the new node cannot read this cluster's data: start it with the cluster's version";
            return Err(reason.to_owned().into());
        }
        let command = Command::RegisterNode {
            cluster: manifest.cluster(),
            directory: join.directory,
            addresses: join.addresses.to_cluster()?,
            capacity: capacity(join.memory),
        };
        let node = match self.manage(command).await? {
            Reply::Node(node) => node,
            Reply::Refused(refusal) => return Err(format!("refused: {refusal}").into()),
            other => return Err(unexpected(&other)),
        };
        let (mut plan, mut displaces) = (manifest.plan.clone(), None);
        if let Some(state) = self.cluster() {
            for (id, known) in state.nodes() {
                let addresses = Advertised::from_cluster(&known.addresses);
                if *id != node && !known.draining && addresses.peer == join.addresses.peer {
                    displaces = Some(id.get());
                }
                add(&mut plan, *id, known.directory, addresses);
            }
        }
        add(&mut plan, node, join.directory, join.addresses.clone());
        Ok(Joined {
            node: node.get(),
            plan,
            displaces,
            secret: self
                .secrets()
                .filter(|_| join.needs_secret)
                .map(|secrets| secrets.current.to_hex()),
        })
    }

    /// Returns true if this node asks to join a cluster while it is new.
    pub(crate) fn joins(&self) -> bool {
        !self.settings.join.is_empty() || lock(&self.replacement).joining.is_some()
    }

    /// Returns why a node that belongs to no cluster is not ready.
    pub(crate) fn why_new(&self) -> String {
        match lock(&self.join_failure).as_ref() {
            Some(errors) => format!("{CANNOT_JOIN}: {errors}"),
            None => format!("this node is new: {NEW_NODE}"),
        }
    }

    /// Fails if this directory replaces a node of another cluster than that of `plan`.
    pub(super) fn check_replaced(&self, plan: &Plan) -> Result<(), String> {
        match &lock(&self.replacement).joining {
            Some(Record { marker, .. })
                if !marker.admits(plan.outward_id(), Planted::default()) =>
            {
                Err(format!(
                    "this node replaces one of cluster {:016x}, not of {}",
                    marker.cluster,
                    plan.cluster_name()
                ))
            }
            _ => Ok(()),
        }
    }

    /// Sends join requests until one succeeds, then starts as a member. Stops asking when `kvorum ctl init`
    /// makes this node part of a new cluster.
    ///
    /// # Errors
    /// If the directory cannot be written, or the reply is invalid.
    pub fn join(&self) -> Result<(), String> {
        let (record, mut nodes) = (
            lock(&self.replacement).joining.clone(),
            self.settings.join.clone(),
        );
        nodes.extend(record.iter().flat_map(|record| record.peers.clone()));
        let directory =
            directory_number(&self.dir, record.map(|record| record.marker.directory))
                .map_err(|error| format!("cannot write to {}: {error}", self.dir.display()))?;
        let join = Join {
            directory,
            addresses: self.settings.advertised.clone(),
            memory: self.settings.max_memory.unwrap_or(0),
            needs_secret: self.settings.secret.is_none(),
            is_open: is_open(),
            level_max: kvorum_node::LEVEL_MAX.into(),
        };
        *lock(&self.join_failure) = Some("no node has answered".to_owned());
        let mut said = String::new();
        let joined = loop {
            let ask = |node: &str| self.request_join(node, &join);
            match client::query_any(&each_address(&nodes), ask).map_err(String::from) {
                Ok(Some(joined)) => break joined,
                Ok(None) => {
                    self.forget_number();
                    return Ok(());
                }
                Err(errors) if errors != said => {
                    tracing::warn!("cannot join yet, retrying: {errors}");
                    let are_all_new = errors.split("; ").all(|error| error.ends_with(NO_CLUSTER));
                    *lock(&self.join_failure) = (!are_all_new).then(|| errors.clone());
                    said = errors;
                }
                Err(_) => {}
            }
            std::thread::sleep(RETRY);
        };
        let cluster = joined.plan.cluster;
        lock(&self.replacement).replaced = joined.displaces.map(|node| Replaced {
            node,
            at_ms: unix_ms(),
            reason: "its directory was empty".to_owned(),
        });
        self.prepare(Prepare {
            node: joined.node,
            plan: joined.plan,
            secret: joined.secret,
        })?;
        self.finish_joining(cluster)
    }

    /// Sends a join request to one node. Returns `None` if `kvorum ctl init` has meanwhile made this node a
    /// founder (an initial node) of a cluster.
    ///
    /// A founder that joined as well would be in its cluster twice. The order prevents that:
    /// 1. The other node says that it has started.
    /// 2. No node starts before all founders are prepared.
    /// 3. So a node that is still new after that answer is no founder.
    fn request_join(&self, node: &str, join: &Join) -> Result<Option<Joined>, client::Error> {
        let plan = plan_of(node);
        if !matches!(self.phase(), Phase::Uninitialised) {
            return Ok(None);
        }
        self.check_replaced(&plan?)?;
        let (http, process) = ports::find_node(node)?;
        super::floor::check_peer(&process)?;
        let secret = self.settings.secret.as_ref();
        client::post(&http, "/api/v1/admin/join", join, secret).map(Some)
    }

    /// Returns true if this manifest was written by a join that was interrupted before its last step.
    #[must_use]
    pub fn was_taken_in(&self, manifest: &Manifest) -> bool {
        let number = drawn_number(&self.dir).ok().flatten();
        let member = manifest.plan.member(manifest.node);
        member.is_some_and(|member| Some(member.directory) == number)
    }

    /// Starts as a member of the cluster that has accepted this node.
    ///
    /// # Errors
    /// If the directory cannot be written.
    pub fn finish_joining(&self, cluster: u64) -> Result<(), String> {
        self.commit(&Commit { cluster })?;
        self.forget_number();
        Ok(())
    }

    /// Deletes the file with the data directory's random id, which the manifest now holds.
    fn forget_number(&self) {
        let _ = std::fs::remove_file(self.dir.join(NUMBER_FILE));
    }
}

/// Returns true if this node serves clients that have not logged in.
fn is_open() -> bool {
    crate::credentials::users().is_none_or(|users| users.is_default_open())
}

/// Refuses to start if all `--join` nodes that answer belong to another cluster than this data directory
/// does. Otherwise the node would serve its old data instead of joining them.
pub(crate) fn check_cluster(settings: &Settings, manifest: &Manifest) -> Result<(), String> {
    let (answer, answers) = channel();
    for node in settings.join.iter().cloned() {
        let answer = answer.clone();
        let ask = move || plan_of(&node).map(|plan| answer.send((node, plan.cluster_name())));
        std::thread::Builder::new()
            .spawn(ask)
            .map_err(|error| format!("cannot start a thread: {error}"))?;
    }
    drop(answer);
    let (own, begin) = (manifest.plan.cluster_name(), Instant::now());
    let mut verdict = Ok(());
    while let Ok((node, cluster)) =
        answers.recv_timeout(CHECK_TIMEOUT.saturating_sub(begin.elapsed()))
    {
        if cluster == own {
            return Ok(());
        }
        verdict = Err(format!(
            "{} is node {} of cluster {own}, but --join {node} belongs to another cluster, \
             {cluster}. To join that cluster, give an empty --dir. To stay in the directory's \
             cluster, leave out --join",
            settings.dir.display(),
            manifest.node
        ));
    }
    verdict
}

/// Returns the plan of the cluster in which the node at this HTTP address takes part.
fn plan_of(node: &str) -> Result<Plan, client::Error> {
    let answer: InitState = client::get(&ports::find_node(node)?.0, "/api/v1/init")?;
    match answer.plan {
        Some(plan) if answer.state == "started" => Ok(plan),
        _ => Err(format!("{node} {NO_CLUSTER}").into()),
    }
}

/// Returns `nodes`, plus every IP address of each host name that has several. Dialling the name reaches only
/// the first address that accepts, which may be this node's own every time.
fn each_address(nodes: &[String]) -> Vec<String> {
    let mut all = nodes.to_vec();
    for found in nodes.iter().filter_map(|node| node.to_socket_addrs().ok()) {
        if found.len() > 1 {
            all.extend(found.map(|address| address.to_string()));
        }
    }
    // DNS shuffles its answers. Sort them, or the same join error would look new and be logged again.
    all[nodes.len()..].sort();
    all
}

fn add(plan: &mut Plan, node: NodeId, directory: u64, addresses: Advertised) {
    match plan
        .members
        .iter_mut()
        .find(|member| member.node == node.get())
    {
        Some(member) => member.addresses = addresses,
        None => plan.members.push(PlannedNode {
            node: node.get(),
            directory,
            addresses,
        }),
    }
}

/// Reads the random number that identifies the directory, if one was generated.
fn drawn_number(dir: &Path) -> io::Result<Option<u64>> {
    match std::fs::read_to_string(dir.join(NUMBER_FILE)) {
        Ok(text) => Ok(u64::from_str_radix(text.trim(), 16).ok()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the random number that identifies the directory. Generates and stores it on first use. A
/// replacement has `chosen` its own, since a file that the old node has left would get the old id.
fn directory_number(dir: &Path, chosen: Option<u64>) -> io::Result<u64> {
    if let Some(number) = drawn_number(dir)?.filter(|number| *number != 0 && chosen.is_none()) {
        return Ok(number);
    }
    let number = chosen.unwrap_or_else(random_id);
    replace_file(
        &dir.join(NUMBER_FILE),
        format!("{number:016x}\n").as_bytes(),
    )?;
    Ok(number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TempDir;

    #[test]
    fn a_directory_draws_its_number_once() {
        let (dir, other) = (TempDir::new("join"), TempDir::new("join"));
        let number = directory_number(dir.path(), None).expect("written");
        assert_eq!(directory_number(dir.path(), None).expect("read"), number);
        assert_eq!(directory_number(dir.path(), Some(7)).expect("written"), 7);
        assert_ne!(
            directory_number(other.path(), None).expect("written"),
            number
        );
    }
}
