//! For tests only: directories that clean up after themselves.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use kvorum_secret::Secret;

use crate::config::Advertised;
use crate::identity::{Manifest, Plan, Shape};

/// A directory that only its owner can enter, like a data directory.
#[derive(Debug)]
pub(crate) struct TempDir(tempfile::TempDir);

impl TempDir {
    pub(crate) fn new(name: &str) -> Self {
        let dir = tempfile::Builder::new()
            .prefix(&format!("kvorum-{name}-"))
            .permissions(Permissions::from_mode(0o700))
            .tempdir();
        Self(dir.expect("a temporary directory"))
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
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
    let plan = Plan {
        level: kvorum_kv::LEVEL_FLOOR,
        ..Plan::draw(vec![addresses(7001), addresses(7002)], shape)
    };
    Manifest::prepared(2, plan, &Secret::new([7; 32]))
}
