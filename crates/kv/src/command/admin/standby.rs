//! Decides which requests a shard refuses while it is closed to clients.
//!
//! A standby is closed, and so is a source cluster that is switching over to its standby. Front ends refuse
//! clients early, but only the check in each shard's log is safe:
//!
//! 1. A router accepts a write, and is then cut off or stalls.
//! 2. The operator closes the source, and promotes the standby after the last batch.
//! 3. The write reaches its shard. If it were acknowledged now, the promoted cluster would lack it.
//!
//! The standby's own writer uses transactions that first WATCH its position key. Only those are accepted.

use kvorum_base::name::key_of;

use super::flush::is_cluster_flush;
use super::sweep;
use crate::spec::{Keys, Spec, Spread};

/// The prefix of the keys in which a standby cluster stores its replication position and pending changes.
pub const OWN_PREFIX: &str = "kvorum-import:{standby";

/// The error with which a standby cluster, or one that is switching to its standby, refuses clients.
pub const CLOSED: &str = "LOADING this cluster is a standby, or was closed for a switch to its standby; \
     see 'kvorum ctl standby status'";

/// Returns true if a shard that is closed to clients, as in a standby cluster, must refuse this command.
#[cold]
pub fn is_refused(spec: &Spec, first_name: Option<&[u8]>) -> bool {
    let Some(name) = first_name else {
        let flushes = spec.is_write() && (spec.spread() == Spread::All || sweep::is_flush(spec));
        return flushes || is_cluster_flush(spec) || spec.keys != Keys::None;
    };
    let is_own = key_of(name).starts_with(OWN_PREFIX.as_bytes());
    !is_own || spec.is_write() && spec.keys != Keys::Transaction
}
