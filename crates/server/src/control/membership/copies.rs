//! Keeps a copy of a data directory out of a cluster that runs from the original.
//!
//! Two processes with one id could vote twice in a term, and an older copy lacks entries that the node has
//! acknowledged. So a node checks over HTTP before it talks to any peer. It starts at a new address only if
//! it is the single node that has moved: the original is silent, the cluster answers, and no node knows a
//! later state. To move all nodes, the operator gives each directory the [new addresses](crate::addresses).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_manager::State;

use super::remembered::recall;
use super::standing::process_at;
use crate::addresses::Moved;
use crate::config::Advertised;
use crate::control::status::ProcessStatus;
use crate::control::{ControlState, lock};
use crate::identity::Manifest;

/// How long a node that starts at a new address waits for any other node to answer. The wait is limited,
/// since all the other nodes may be starting too.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_secs(1);

const READDRESS: &str =
    "To move all nodes, or to run a copy as a cluster of its own, use `kvorum ctl readdress`";

pub(super) fn already_runs(manifest: &Manifest, other: &ProcessStatus) -> String {
    format!(
        "node {} already runs at {} (pid {}): one of the two directories is a copy. Run only the \
         original. To add a node, start it with an empty directory and --join. {READDRESS}",
        manifest.node, other.addresses.client, other.pid
    )
}

impl ControlState {
    /// Checks that this process is not running from a copy of a live node's data directory. `nodes` are the
    /// cluster's nodes according to that directory. If this node's address has changed, returns the statuses
    /// that the other nodes gave when asked.
    pub(crate) fn check_place(
        &self,
        manifest: &Manifest,
        nodes: &BTreeMap<u64, Advertised>,
    ) -> Result<Vec<ProcessStatus>, String> {
        let (own, known) = (&self.settings.advertised, &nodes[&manifest.node]);
        if own.all() != known.all() && self.is_unrecorded(manifest.node) {
            return Err(format!(
                "`kvorum ctl readdress` has put node {} at {}, but its settings say {}. Correct --listen \
                 or --advertise, or run that command again on all directories",
                manifest.node,
                known.all().join("/"),
                own.all().join("/")
            ));
        }
        let refuse_twin = || match process_at(&known.http, manifest) {
            // If the process at the node's old address is this one, still starting, it is not a duplicate.
            Some(other)
                if other.node() == Some(manifest.node)
                    && (other.addresses != *own || other.status.is_some()) =>
            {
                Err(already_runs(manifest, &other))
            }
            _ => Ok(()),
        };
        if manifest.log_begun || own.http != known.http {
            refuse_twin()?;
        }
        if own.peer == known.peer || nodes.len() == 1 {
            return Ok(Vec::new());
        }
        let (begin, others) = (
            Instant::now(),
            nodes.iter().filter(|(node, _)| **node != manifest.node),
        );
        let ask = || {
            others
                .clone()
                .filter_map(|(_, other)| process_at(&other.http, manifest))
        };
        while ask().next().is_none() {
            if begin.elapsed() > CLUSTER_TIMEOUT {
                return Err(format!(
                    "node {} was at {}, and no other node of its cluster answers. To move this one node, \
                     start the others first. {READDRESS}",
                    manifest.node, known.client
                ));
            }
            std::thread::sleep(POLL);
        }
        if begin.elapsed() > POLL {
            // This data directory may be a copy of one whose node is starting too. Give that node time to
            // answer.
            std::thread::sleep(2 * POLL);
        }
        refuse_twin().map(|()| ask().collect())
    }

    pub(crate) fn load_moved(&self) -> Result<(), String> {
        *lock(&self.moved) = Moved::load(&self.dir)?;
        Ok(())
    }

    /// Returns true if the shard manager has yet to record the addresses that the operator gave a node.
    pub(super) fn is_unrecorded(&self, node: u64) -> bool {
        lock(&self.moved).0.contains_key(&node)
    }

    /// Returns `state` with the node addresses replaced by those that `kvorum ctl readdress` has set.
    pub(crate) fn with_moved(&self, state: &Arc<State>) -> Arc<State> {
        let moved = lock(&self.moved);
        match moved.0.is_empty() {
            true => Arc::clone(state),
            false => Arc::new(state.with_addresses(moved.addresses())),
        }
    }

    /// Drops the operator's new node addresses once the persisted shard manager state contains them.
    pub(super) fn forget_recorded(&self, manifest: &Manifest) -> Result<(), String> {
        let moved = lock(&self.moved).clone();
        if !moved.0.is_empty()
            && let Some(left) =
                recall(&self.dir, manifest.cluster()).map(|state| moved.left_by(&state))
            && left != moved
        {
            left.store(&self.dir)?;
            *lock(&self.moved) = left;
        }
        Ok(())
    }
}

/// Refuses to start from an outdated copy of a data directory. It is outdated if the other nodes know of a
/// later start of this node, or of entries that this node has acknowledged and now lacks.
pub(crate) fn check_not_stale(
    own: &kvorum_node::Status,
    others: &[ProcessStatus],
) -> Result<(), String> {
    let others = || others.iter().flat_map(|other| &other.status);
    let lacks_start = others()
        .flat_map(|other| &other.peers)
        .any(|peer| peer.node == own.node.get() && peer.incarnation >= own.incarnation);
    let groups = others().flat_map(|other| other.groups.iter().chain(&other.manager));
    let lacks_entries = groups.flat_map(|group| &group.followers).any(|follower| {
        let mut replicas = own.groups.iter().chain(&own.manager);
        replicas
            .any(|replica| replica.replica == follower.replica && replica.last < follower.matched)
    });
    let has_log = own.lost.is_none() || own.manager.is_some() || !own.groups.is_empty();
    match has_log && (lacks_start || lacks_entries) {
        false => Ok(()),
        true => Err(format!(
            "this directory is an old copy: node {} has run on since it was made. Start the node from its \
             current directory, or replace it. {READDRESS}",
            own.node
        )),
    }
}
