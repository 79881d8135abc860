//! The cluster's secret in data directories. Whoever can read a directory has the data anyway, so `up` and
//! `ctl` need no other credentials.

use std::path::{Path, PathBuf};

use kvorum_server::addresses::known_nodes;
use kvorum_server::identity::Manifest;
use kvorum_server::secrets::Secrets;

/// A cluster that has nodes in a directory.
pub(crate) struct LocalCluster {
    /// The HTTP addresses of its nodes.
    pub(crate) http: Vec<String>,
    pub(crate) secrets: Secrets,
}

/// Reads a node's data directory, or a directory of `kvorum up`. If `name` is given, other clusters' nodes
/// are ignored.
pub(crate) fn cluster_in(dir: &Path, name: Option<&str>) -> Result<LocalCluster, String> {
    let failed = |error| format!("cannot read {}: {error}", dir.display());
    let entries = dir.read_dir().map_err(failed)?.flatten();
    let dirs = entries.map(|entry| entry.path()).chain([dir.to_owned()]);
    let nodes = dirs.filter_map(|dir| Some((Manifest::load(&dir).ok()??, dir)));
    let mut nodes: Vec<(Manifest, PathBuf)> = nodes.collect();
    nodes.retain(|(manifest, _)| name.is_none_or(|name| manifest.plan.cluster_name() == name));
    let Some((manifest, first)) = nodes.first() else {
        return Err(format!("{} holds no node that you can read", dir.display()));
    };
    let name = manifest.plan.cluster_name();
    if nodes
        .iter()
        .any(|(other, _)| other.plan.cluster_name() != name)
    {
        return Err(format!(
            "{} holds nodes of several clusters: name the directory of one node",
            dir.display()
        ));
    }
    let known = known_nodes(first, manifest)?.into_values();
    Ok(LocalCluster {
        http: known.map(|node| node.http).collect(),
        secrets: newest_secrets(nodes.iter().map(|(_, dir)| &**dir))?,
    })
}

/// Loads the cluster's secrets from the directory of the node that has completed the most rotations.
pub(crate) fn newest_secrets<'a>(
    dirs: impl DoubleEndedIterator<Item = &'a Path>,
) -> Result<Secrets, String> {
    let load = |dir| Secrets::load(dir, &Manifest::load(dir).ok()??).ok();
    let newest = dirs.rev().filter_map(load).max_by_key(Secrets::changes);
    newest.ok_or_else(|| "no node's directory has the cluster's secret".to_owned())
}
