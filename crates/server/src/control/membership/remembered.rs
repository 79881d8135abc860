//! The cluster state that a node keeps across restarts: the newest state of the shard manager, in the file
//! `CLUSTER`, and the newest catalog, with users and settings, in the file `CATALOG`.
//!
//! A manifest lists only the members at the time when the node joined. With only that list:
//!
//! 1. Node 4 joins three nodes; nodes 1 and 2 are drained and removed.
//! 2. Nodes 3 and 4 stop at the same time and restart. Node 3 knows only 1 and 2, and node 4 does not dial
//!    nodes with lower ids: they never meet.
//!
//! Safety does not depend on the file. Its content was true once, like a delayed message, and any newer state
//! replaces it. An unreadable file counts as missing.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use kvorum_base::ClusterId;
use kvorum_base::crc::crc32c;
use kvorum_kv::Catalog;
use kvorum_manager::State;

use crate::disk::replace_file;

/// The file that holds the shard manager's state.
pub const CLUSTER_FILE: &str = "CLUSTER";

const CATALOG_FILE: &str = "CATALOG";

/// Loads the saved catalog (users, settings, functions); `None` if its file is missing or fails its CRC32C.
#[must_use]
pub fn recall_catalog(dir: &Path) -> Option<Arc<Catalog>> {
    let path = dir.join(CATALOG_FILE);
    let bytes = match std::fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        read => read.unwrap_or_default(),
    };
    let whole = bytes
        .split_last_chunk()
        .filter(|(encoded, crc)| crc32c(encoded).to_le_bytes() == **crc);
    let catalog = whole.and_then(|(encoded, _)| Catalog::decode(encoded));
    if catalog.is_none() {
        tracing::warn!(
            "cannot read {}: this process gets the users from the cluster instead",
            path.display()
        );
    }
    catalog.map(Arc::new)
}

/// Loads the persisted state of the shard manager, if it belongs to this cluster.
#[must_use]
pub fn recall(dir: &Path, cluster: ClusterId) -> Option<Arc<State>> {
    let path = dir.join(CLUSTER_FILE);
    let bytes = match std::fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        Err(error) => {
            tracing::warn!("cannot read {}: {error}", path.display());
            return None;
        }
    };
    match State::decode(&bytes) {
        Ok(state) if state.cluster() == cluster => Some(Arc::new(state)),
        Ok(_) => {
            tracing::warn!(
                "ignoring {}: the file belongs to another cluster",
                path.display()
            );
            None
        }
        Err(malformed) => {
            tracing::warn!("ignoring {}: {malformed}", path.display());
            None
        }
    }
}

/// Persists the shard manager's state and the catalog (users, settings) on a background thread.
#[derive(Debug)]
pub(crate) struct Memory {
    /// The topology version of the last shard manager state that was passed to the writer thread.
    epoch: AtomicU64,
    /// The version of the last catalog (users, settings) that was passed to the writer thread.
    version: AtomicU64,
    news: Sender<News>,
}

#[derive(Debug)]
enum News {
    State(Arc<State>),
    Catalog(Arc<Catalog>),
}

impl Memory {
    pub(crate) fn start(dir: &Path) -> io::Result<Self> {
        let (news, next) = channel();
        let dir = dir.to_owned();
        crate::threads::spawn("kvorum-remember", move || write_down(&dir, &next))?;
        let (epoch, version) = (AtomicU64::new(0), AtomicU64::new(0));
        Ok(Self {
            epoch,
            version,
            news,
        })
    }

    /// Persists `state` if its topology version is newer than the last one's.
    pub(crate) fn keep(&self, state: &Arc<State>) {
        let epoch = state.epoch().get();
        if self.epoch.fetch_max(epoch, Ordering::Relaxed) < epoch {
            // Sending fails only while the process exits.
            let _ = self.news.send(News::State(Arc::clone(state)));
        }
    }

    pub(crate) fn keep_catalog(&self, catalog: &Arc<Catalog>) {
        if self.version.fetch_max(catalog.version(), Ordering::Relaxed) < catalog.version() {
            let _ = self.news.send(News::Catalog(Arc::clone(catalog)));
        }
    }
}

fn write_down(dir: &Path, news: &Receiver<News>) {
    while let Ok(first) = news.recv() {
        let (mut state, mut catalog) = (None, None);
        for news in std::iter::once(first).chain(news.try_iter()) {
            match news {
                News::State(newer) => state = Some(newer),
                News::Catalog(newer) => catalog = Some(newer),
            }
        }
        let checked = |encoded: &[u8]| [encoded, &crc32c(encoded).to_le_bytes()].concat();
        let catalog = catalog.map(|catalog| (CATALOG_FILE, checked(catalog.encoded())));
        for (name, bytes) in catalog
            .into_iter()
            .chain(state.map(|state| (CLUSTER_FILE, state.encode())))
        {
            let path = dir.join(name);
            if let Err(error) = replace_file(&path, &bytes) {
                tracing::warn!("cannot write {}: {error}", path.display());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Advertised;
    use crate::identity::{Plan, Shape};
    use crate::testing::TempDir;

    fn state() -> State {
        let at = |port| format!("127.0.0.1:{port}");
        let addresses = Advertised {
            client: at(1),
            replica: at(2),
            peer: at(3),
            http: at(4),
            zone: None,
            host: None,
        };
        let (shards, replicas) = (1, 1);
        let plan = Plan::draw(
            vec![addresses],
            Shape {
                shards,
                replicas,
                grows: false,
            },
        );
        State::initial(&plan.founding().expect("sound")).expect("sound")
    }

    #[test]
    fn what_was_kept_is_recalled_by_its_own_cluster() {
        let dir = TempDir::new("remembered");
        let state = Arc::new(state());
        assert_eq!(recall(dir.path(), state.cluster()), None);
        let (send, next) = channel();
        send.send(News::State(Arc::clone(&state)))
            .expect("received");
        drop(send);
        write_down(dir.path(), &next);
        assert_eq!(recall(dir.path(), state.cluster()), Some(state));
        assert_eq!(recall(dir.path(), ClusterId(1)), None, "another cluster");
        std::fs::write(dir.path().join(CLUSTER_FILE), b"torn").expect("written");
        assert_eq!(recall(dir.path(), ClusterId(1)), None);
    }
}
