//! Whether this process still is the node that its directory says.
//!
//! It is not if the operator has removed the node, or if another process runs from a copy of the directory.
//! The peer links reveal neither: the other nodes close their links to a removed node, and dial only one
//! address for each id. So a node that lacks most of its links queries the others over HTTP. Their answers
//! affect only this node's messages to the operator, never what a replica does.

use kvorum_base::NodeId;
use kvorum_manager::{NodeState, State};

use super::copies::already_runs;
use crate::control::cluster::ClusterLayout;
use crate::control::discovery::ports::STATUS_PATH;
use crate::control::status::ProcessStatus;
use crate::control::{ControlState, client};
use crate::identity::Manifest;

/// This process's membership status.
pub(crate) enum Standing {
    /// As far as this process knows, its node is a member of the cluster, and no other process runs as it.
    Member,
    /// The node was removed from the cluster.
    Removed,
    /// Another process runs as the same node; the text is for the operator.
    Duplicate(String),
}

impl ControlState {
    /// Fails once this node has learned of its removal from the cluster. The error lists the other nodes.
    pub(crate) fn check_member(&self) -> Result<(), String> {
        self.removal.get().cloned().map_or(Ok(()), Err)
    }

    /// Determines whether this process still is a member. `state` is its newest shard manager state.
    pub(crate) fn standing(&self, state: Option<&State>, manifest: &Manifest) -> Standing {
        let Some(state) = state else {
            return self.standing_of_newcomer(manifest);
        };
        let known_at = match state.node_state(NodeId(manifest.node)) {
            None => return self.standing_of_newcomer(manifest),
            Some(NodeState::Gone) => return self.removed(&ClusterLayout::from(state), manifest),
            Some(_) => match self.maybe_query_others(state, manifest) {
                None => http_of(state, manifest),
                Some(newer) => match newer.node(manifest.node) {
                    Some(own) => Some(own.http.clone()),
                    None => return self.removed(&newer, manifest),
                },
            },
        };
        let duplicate = known_at.and_then(|http| self.duplicate_at(&http, manifest));
        duplicate.map_or(Standing::Member, Standing::Duplicate)
    }

    /// Determines whether this node is a cluster member, when it has seen no shard manager state that lists
    /// it. That may mean that the node has just joined, or that it was removed. It counts as removed only if
    /// the shard manager's primary has applied its whole log and still does not list the node.
    fn standing_of_newcomer(&self, manifest: &Manifest) -> Standing {
        if self.metrics.peer_links.get() > 0 {
            return Standing::Member;
        }
        let current = manifest.plan.members.iter().find_map(|member| {
            let http = &member.addresses.http;
            let manager = process_at(http, manifest)?.status?.manager?;
            let is_current = manager.role == "leader" && manager.applied == manager.last;
            is_current.then(|| layout_at(http))?
        });
        match current {
            Some(layout) if layout.node(manifest.node).is_none() => self.removed(&layout, manifest),
            _ => Standing::Member,
        }
    }

    /// Fetches a newer cluster state from another node over HTTP, if fewer than half of the other nodes are
    /// connected to this one.
    fn maybe_query_others(&self, state: &State, manifest: &Manifest) -> Option<ClusterLayout> {
        let nodes = state.nodes().iter();
        let mut others = nodes.filter(|(node, _)| node.get() != manifest.node);
        // Skip the query if at least half of the peers are connected. `peer_links` counts each peer twice.
        if self.metrics.peer_links.get() >= others.clone().count() as u64 {
            return None;
        }
        let own = ClusterLayout::from(state).newness();
        others.find_map(|(_, node)| {
            let http = node.addresses.http.to_string();
            let layout = layout_at(&http)?;
            (layout.newness() > own && process_at(&http, manifest).is_some()).then_some(layout)
        })
    }

    fn removed(&self, layout: &ClusterLayout, manifest: &Manifest) -> Standing {
        let others: Vec<&str> = layout.nodes.iter().map(|node| &*node.http).collect();
        let text = self.removal.get_or_init(|| {
            format!(
                "node {} was removed from its cluster. Stop it, and use the other nodes: {}",
                manifest.node,
                others.join(",")
            )
        });
        tracing::error!("{text}");
        Standing::Removed
    }

    /// Returns the message for the operator, if another process answers as this node at `http`.
    fn duplicate_at(&self, http: &str, manifest: &Manifest) -> Option<String> {
        let own = &self.settings.advertised;
        if http == own.http {
            return None;
        }
        let other = process_at(http, manifest)?;
        // The node's old address may lead to this very process, which is no duplicate.
        (other.node() == Some(manifest.node) && other.addresses != *own)
            .then(|| already_runs(manifest, &other))
    }
}

fn http_of(state: &State, manifest: &Manifest) -> Option<String> {
    let own = state.nodes().get(&NodeId(manifest.node))?;
    Some(own.addresses.http.to_string())
}

fn layout_at(http: &str) -> Option<ClusterLayout> {
    client::get_soon(http, "/api/v1/cluster").ok()
}

/// Returns the process at an address, if it belongs to this cluster.
pub(super) fn process_at(http: &str, manifest: &Manifest) -> Option<ProcessStatus> {
    let status: ProcessStatus = client::get_soon(http, STATUS_PATH).ok()?;
    (status.cluster == Some(manifest.plan.cluster_name())).then_some(status)
}
