//! A node announces its changed addresses to the cluster.
//!
//! After a restart with other addresses, or another memory limit, the links may lead nowhere: nodes with
//! lower ids dial this one at its old address. So it asks the other nodes over HTTP, whose addresses it
//! remembers, to have the shard manager record the new ones. From there every node learns them, and dials
//! again. That needs a majority of the manager's replicas at their recorded addresses, so nodes move one
//! after the other, or all together by [`crate::addresses`].

use std::sync::Arc;
use std::time::Duration;

use kvorum_base::NodeId;
use kvorum_manager::{Addresses, Capacity, Command, Refusal, Reply};
use serde::{Deserialize, Serialize};

use super::standing::Standing;
use crate::config::Advertised;
use crate::control::cluster::{Failure, unexpected};
use crate::control::{ControlState, client};
use crate::identity::Manifest;

pub(crate) const PATH: &str = "/api/v1/admin/announce";
/// The interval between checks of the cluster's record of this node.
const POLL: Duration = Duration::from_secs(1);

/// A node's addresses and memory limit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Announcement {
    /// The cluster's name. It is all that distinguishes a cluster from a copy of it, which has the same
    /// secret and node ids.
    pub cluster: String,
    pub node: u64,
    /// The random number that identifies the node's data directory.
    pub directory: u64,
    pub addresses: Advertised,
    /// The node's data limit in bytes; 0 for no limit.
    pub memory: u64,
}

/// The shard manager's final answer to an announcement.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Announced {
    /// The reason, if the announcement was refused.
    pub refused: Option<String>,
}

impl ControlState {
    /// Has the shard manager record the addresses and memory limit that a node has reported.
    ///
    /// # Errors
    /// If the outcome is unknown.
    pub async fn note_announced(&self, said: &Announcement) -> Result<Announced, Failure> {
        let own = self.init_state().plan.map(|plan| plan.cluster_name());
        if own.as_ref() != Some(&said.cluster) {
            return Err("this node belongs to another cluster".to_owned().into());
        }
        let command = Command::UpdateNode {
            node: NodeId(said.node),
            directory: said.directory,
            addresses: said.addresses.to_cluster()?,
            capacity: capacity(said.memory),
        };
        match self.manage(command).await? {
            Reply::Done => Ok(Announced { refused: None }),
            Reply::Refused(refusal @ (Refusal::NodeGone(_) | Refusal::NoSuchNode(_))) => {
                let refused = Some(refusal.to_string());
                Ok(Announced { refused })
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Starts a thread that keeps the cluster's record of this node current until the process ends.
    pub fn announce_itself(self: &Arc<Self>, manifest: &Manifest) -> Result<(), String> {
        let Some(member) = manifest.plan.member(manifest.node) else {
            return Ok(());
        };
        let said = Announcement {
            cluster: manifest.plan.cluster_name(),
            node: manifest.node,
            directory: member.directory,
            addresses: self.settings.advertised.clone(),
            memory: self.settings.max_memory.unwrap_or(0),
        };
        let addresses = said.addresses.to_cluster()?;
        let (shared, manifest) = (Arc::clone(self), manifest.clone());
        crate::threads::spawn("kvorum-announce", move || {
            shared.keep_announcing(&manifest, &said, &addresses);
        })
        .map_err(|error| format!("cannot start a thread: {error}"))
    }

    fn keep_announcing(&self, manifest: &Manifest, said: &Announcement, addresses: &Addresses) {
        let node = NodeId(said.node);
        let mut complaint = String::new();
        loop {
            std::thread::sleep(POLL);
            if let Err(error) = self.forget_recorded(manifest) {
                tracing::warn!("{error}");
            }
            let state = self.cluster();
            match self.standing(state.as_deref(), manifest) {
                Standing::Member => {}
                Standing::Removed => return,
                // Another process runs as this node. Announce nothing, or both would overwrite the addresses
                // for ever.
                Standing::Duplicate(text) => {
                    if text != complaint {
                        tracing::error!("{text}");
                        complaint = text;
                    }
                    continue;
                }
            }
            let Some(state) = state else { continue };
            let is_known = state.nodes().get(&node).is_none_or(|known| {
                known.addresses == *addresses && known.capacity == capacity(said.memory)
            });
            if is_known && !self.is_unrecorded(said.node) {
                continue;
            }
            let others = state.nodes().iter().filter(|(id, _)| **id != node);
            let others = others.map(|(_, known)| known.addresses.http.to_string());
            // Send the announcement to this node's own HTTP port first, and then to the other nodes.
            let asked: Vec<String> = [said.addresses.http.clone()]
                .into_iter()
                .chain(others)
                .collect();
            let secrets = self.secrets();
            let secret = secrets.as_ref().map(|secrets| &secrets.current);
            let ask = |node: &str| client::post(node, PATH, said, secret);
            match client::query_any(&asked, ask).map_err(String::from) {
                Ok(Announced { refused: None }) => {
                    complaint.clear();
                    tracing::info!("the cluster has recorded this node's current addresses");
                }
                Ok(Announced {
                    refused: Some(reason),
                }) => {
                    return tracing::error!("the cluster refuses to take this node back: {reason}");
                }
                Err(error) if error != complaint => {
                    tracing::warn!(
                        "cannot send this node's addresses to the cluster, retrying: {error}. If most \
                         nodes have new addresses, stop them all and run `kvorum ctl readdress`"
                    );
                    complaint = error;
                }
                Err(_) => {}
            }
        }
    }
}

/// Converts a node's memory limit for data (0 for no limit) to the shard manager's format.
pub(crate) fn capacity(memory_bytes: u64) -> Capacity {
    Capacity {
        memory_bytes,
        disk_bytes: 0,
    }
}
