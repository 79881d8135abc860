//! What an export does with documents and Bloom filters, which Redis and Valkey hold only with a module.
//!
//! A replica does not tell its master which modules it has, so the operator must.

use kvorum_rdb::Kind;

use crate::error::Error;

#[derive(Clone, Debug)]
pub struct Modules {
    /// The types for which the server has a module.
    pub present: Vec<Kind>,
    /// True to skip keys whose type needs a module that is not in `present`.
    pub skips_others: bool,
}

impl Modules {
    /// Returns all modules (JSON and Bloom), for a file that kvorum itself will load, such as a backup.
    pub(crate) fn all() -> Self {
        Self {
            present: vec![Kind::Json, Kind::Bloom],
            skips_others: false,
        }
    }

    /// Returns true if a type needs a module that the server is not known to have.
    pub(crate) fn lacks(&self, kind: Kind) -> bool {
        matches!(kind, Kind::Json | Kind::Bloom) && !self.present.contains(&kind)
    }
}

/// Returns the type whose module has this command; `None` for a command of the server itself.
pub(crate) fn kind_of(command: &[u8]) -> Option<Kind> {
    match command {
        [b'J', b'S', b'O', b'N', b'.', ..] => Some(Kind::Json),
        [b'B', b'F', b'.', ..] => Some(Kind::Bloom),
        _ => None,
    }
}

/// Returns the error for a key whose type needs a module that the Redis replica may lack.
pub(crate) fn needs_module(name: &str) -> Error {
    Error::UnfitReplica(format!(
        "the key {name} is a JSON document or a Bloom filter, which a replica holds only with a module. The \
         replica gets no further writes. Run the command again with --with-modules if the replica has \
         RedisJSON and RedisBloom, or with --skip-module-keys to leave such keys out"
    ))
}
