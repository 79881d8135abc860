//! For tests only: directories that clean up after themselves.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use kvorum_secret::Secret;

use crate::config::Advertised;
use crate::identity::{Manifest, Plan, Shape};

#[derive(Debug)]
pub(crate) struct TempDir(PathBuf);

static NEXT: AtomicU32 = AtomicU32::new(0);

impl TempDir {
    pub(crate) fn new(name: &str) -> Self {
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path =
            std::env::temp_dir().join(format!("kvorum-{name}-{}-{number}", std::process::id()));
        crate::disk::make_dir(&path).expect("a temporary directory");
        Self(path)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

pub(crate) fn addresses(port: u16) -> Advertised {
    Advertised {
        client: format!("127.0.0.1:{port}"),
        replica: format!("127.0.0.1:{}", port + 50),
        peer: format!("127.0.0.1:{}", port + 100),
        http: format!("127.0.0.1:{}", port + 200),
        zone: None,
        host: None,
    }
}

pub(crate) fn manifest() -> Manifest {
    let shape = Shape {
        shards: 3,
        replicas: 2,
        grows: false,
    };
    let plan = Plan::draw(vec![addresses(7001), addresses(7002)], shape);
    Manifest::prepared(2, plan, &Secret::new([7; 32]))
}
