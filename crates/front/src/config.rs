//! What a front end is told at its start.

use std::fmt;

use kvorum_base::Planted;
use kvorum_kv::limits::HEADROOM_BYTES_MIN;

use crate::limits::{
    FULL_HEADROOM_BYTES_MAX, HEADROOM_STEP_BYTES, SUBSCRIPTION_BYTES_MIN,
    SUBSCRIPTION_MEMORY_DIVISOR,
};
use crate::staleness::Staleness;

/// The settings of a front end.
#[derive(Clone, Default, Debug)]
pub struct Config {
    /// Where to look for the cluster first: `host:port` of nodes.
    pub seeds: Vec<String>,
    /// In a node, the address under which the cluster knows it; `None` in a router.
    pub own_address: Option<String>,
    /// The password of `default` until an ACL command changes that user; `None` for none.
    pub password: Option<String>,
    /// Who may open a link.
    pub links: LinkKeys,
    /// How long a tick is, in milliseconds.
    pub tick_ms: u64,
    /// How long a request may take before it is refused or its outcome is called unknown.
    pub deadline_ticks: u64,
    /// The port that clients reach it on; of a node, the port for cluster clients.
    pub port: u16,
    /// The port of its HTTP interface. A router tells it to the nodes, so that they can show the router.
    pub http_port: u16,
    /// Its name for INFO: 40 hexadecimal digits.
    pub run_id: String,
    /// Tells this start of the process from all other front ends, past and present: a random number.
    pub incarnation: u64,
    /// The ids of its clients begin above this number, far from those of other processes.
    pub client_ids_above: u64,
    /// While unanswered requests have more bytes, each client may have only a few; `None` for any number.
    pub buffer_bytes: Option<usize>,
    /// The memory of the whole process, which bounds the size of a request; `None` if it is not known.
    pub memory_bytes: Option<u64>,
    /// The flag `--local-reads`.
    pub staleness: Staleness,
    /// Its bug, in a build for tests.
    pub planted: Planted,
}

impl Config {
    /// The memory that the process has free for a request while it uses `used` bytes; `None` for no limit.
    #[must_use]
    pub fn headroom(memory_bytes: Option<u64>, used: u64) -> Option<u64> {
        let free = memory_bytes?.saturating_sub(used);
        let free = free - free.saturating_sub(FULL_HEADROOM_BYTES_MAX) / 4;
        Some((free - free % HEADROOM_STEP_BYTES).max(HEADROOM_BYTES_MIN))
    }

    /// The most memory for the subscriptions of one client.
    pub(crate) fn subscription_limit(&self) -> usize {
        let share = self.memory_bytes.unwrap_or(u64::MAX) / SUBSCRIPTION_MEMORY_DIVISOR;
        usize::try_from(share).map_or(usize::MAX, |share| share.max(SUBSCRIPTION_BYTES_MIN))
    }

    /// The limit of one buffer: `bytes_max`, or [`Self::buffer_bytes`] if that is less.
    pub(crate) fn buffer_limit(&self, bytes_max: usize) -> usize {
        self.buffer_bytes.unwrap_or(usize::MAX).min(bytes_max)
    }
}

/// What a front end needs to prove the cluster's secret, and to check the proofs of others.
#[derive(Clone, Copy, Default)]
pub struct LinkKeys {
    /// Derived from the cluster's secret; `None` in a router that has only the password.
    pub key: Option<[u8; 32]>,
    /// While the secret is changed: derived from the other one, which is accepted too.
    pub other: Option<[u8; 32]>,
    /// Drawn at each start of a node, so that no challenge can be foreseen or comes twice.
    pub salt: [u8; 32],
    /// Whether a node refuses links that have only the password.
    pub need_secret: bool,
}

impl fmt::Debug for LinkKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LinkKeys(..)")
    }
}

/// `host:port`, of an IPv6 host in brackets.
#[must_use]
pub fn address(host: &str, port: u16) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}
