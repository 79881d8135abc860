//! The node addresses that a data directory knows, and the file `ADDRESSES`, which moves all nodes together.
//!
//! The shard manager records addresses, but it works only if its replicas find each other. So `kvorum ctl
//! readdress` writes the new addresses beside the log, and changes no log or snapshot. A node uses them in
//! place of the recorded ones. Each node then announces itself as after any move (`announce.rs`), and
//! an entry leaves the file once the remembered state of the shard manager agrees with it.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use kvorum_base::NodeId;
use kvorum_manager::{Addresses, State};

use crate::config::Advertised;
use crate::control::membership::remembered::recall;
use crate::disk::replace_file;
use crate::identity::Manifest;

const ADDRESSES_FILE: &str = "ADDRESSES";

/// New addresses that the shard manager has not recorded yet, by node.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Moved(pub BTreeMap<u64, Advertised>);

impl Moved {
    /// Reads the file `ADDRESSES` of a data directory. Returns no addresses if the file is missing.
    ///
    /// # Errors
    /// With a sentence for the operator.
    pub fn load(dir: &Path) -> Result<Self, String> {
        let path = dir.join(ADDRESSES_FILE);
        match std::fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text).map(Self).map_err(|_| {
                format!(
                    "{} is damaged: remove it, and run `kvorum ctl readdress` again",
                    path.display()
                )
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(format!("cannot read {}: {error}", path.display())),
        }
    }

    /// Writes the addresses durably to the file `ADDRESSES`.
    ///
    /// # Errors
    /// With a sentence for the operator.
    pub fn store(&self, dir: &Path) -> Result<(), String> {
        let (path, text) = (dir.join(ADDRESSES_FILE), serde_json::to_vec_pretty(&self.0));
        replace_file(&path, &text.expect("addresses can be written as JSON"))
            .map_err(|error| format!("cannot write {}: {error}", path.display()))
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = (NodeId, Addresses)> {
        self.0
            .iter()
            .filter_map(|(node, new)| Some((NodeId(*node), new.to_cluster().ok()?)))
    }

    /// Returns those of these node addresses that the shard manager's `state` has not recorded yet.
    pub(crate) fn left_by(&self, state: &State) -> Self {
        let left = self
            .addresses()
            .filter(|(node, new)| state.lacks_addresses(*node, new));
        Self(
            left.map(|(node, new)| (node.get(), Advertised::from_cluster(&new)))
                .collect(),
        )
    }
}

/// Returns all nodes that a data directory knows of, with their addresses.
///
/// # Errors
/// With a sentence for the operator.
pub fn known_nodes(dir: &Path, manifest: &Manifest) -> Result<BTreeMap<u64, Advertised>, String> {
    let planned = manifest.plan.members.iter();
    let mut nodes: BTreeMap<_, _> = planned
        .map(|member| (member.node, member.addresses.clone()))
        .collect();
    if let Some(state) = recall(dir, manifest.cluster()) {
        nodes.retain(|node, _| *node == manifest.node || state.node_state(NodeId(*node)).is_none());
        nodes.extend(
            state
                .nodes()
                .iter()
                .map(|(id, node)| (id.get(), Advertised::from_cluster(&node.addresses))),
        );
    }
    nodes.extend(Moved::load(dir)?.0);
    Ok(nodes)
}
