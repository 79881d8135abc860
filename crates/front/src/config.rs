//! The start-up configuration of a front end.

use std::fmt;

use kvorum_base::Planted;
use kvorum_kv::limits::HEADROOM_BYTES_MIN;

use crate::limits::{
    FULL_HEADROOM_BYTES_MAX, HEADROOM_STEP_BYTES, SUBSCRIPTION_BYTES_MAX, SUBSCRIPTION_BYTES_MIN,
    SUBSCRIPTION_MEMORY_DIVISOR,
};
use crate::staleness::Staleness;

#[derive(Clone, Default, Debug)]
pub struct Config {
    /// The `host:port` of the nodes to contact first.
    pub seeds: Vec<String>,
    /// In a node, the address under which the cluster knows it; `None` in a router.
    pub own_address: Option<String>,
    /// The password of `default` until an ACL command changes that user; `None` for none.
    pub password: Option<String>,
    /// The keys that authenticate links, the connections from front ends to nodes.
    pub links: LinkKeys,
    pub tick_ms: u64,
    /// The request timeout, in ticks. After it a request is refused, or its outcome is reported as unknown.
    pub deadline_ticks: u64,
    /// The port for clients. On a node, this is the port for cluster clients.
    pub port: u16,
    /// The port of the HTTP interface. A router reports it to the nodes, so that they can list the router.
    pub http_port: u16,
    /// The `run_id` in INFO: 40 hexadecimal digits.
    pub run_id: String,
    /// A random number that distinguishes this run of the process from all other front ends, past or present.
    pub incarnation: u64,
    /// Client ids start above this number, far from the ids of other processes.
    pub client_ids_above: u64,
    /// Once all clients' unanswered requests exceed this many bytes, each client gets only a small quota.
    /// `None` for no limit.
    pub buffer_bytes: Option<usize>,
    /// The memory of the whole process, which bounds the size of a request; `None` if it is not known.
    pub memory_bytes: Option<u64>,
    /// The value of `--local-reads`: how stale a read may be in each database.
    pub staleness: Staleness,
    /// The deliberate bug, if any, that a test build enables to check that the tests catch it.
    pub planted: Planted,
}

impl Config {
    /// Returns a hash of the run id, which tells this process from other nodes and routers.
    pub(crate) fn process_hash(&self) -> u32 {
        kvorum_base::crc::crc32c(self.run_id.as_bytes())
    }

    /// Returns the memory free for a request while the process uses `used` bytes; `None` for no limit.
    #[must_use]
    pub fn headroom(memory_bytes: Option<u64>, used: u64) -> Option<u64> {
        let free = memory_bytes?.saturating_sub(used);
        let free = free - free.saturating_sub(FULL_HEADROOM_BYTES_MAX) / 4;
        Some((free - free % HEADROOM_STEP_BYTES).max(HEADROOM_BYTES_MIN))
    }

    /// The most memory for the subscriptions of one client.
    pub(crate) fn subscription_limit(&self) -> usize {
        let share = self.memory_bytes.unwrap_or(u64::MAX) / SUBSCRIPTION_MEMORY_DIVISOR;
        share.clamp(SUBSCRIPTION_BYTES_MIN, SUBSCRIPTION_BYTES_MAX) as usize
    }

    /// Returns the size limit of one buffer: `bytes_max`, or [`Self::buffer_bytes`] if that is less.
    pub(crate) fn buffer_limit(&self, bytes_max: usize) -> usize {
        self.buffer_bytes.unwrap_or(usize::MAX).min(bytes_max)
    }
}

/// The keys with which a front end proves that it knows the cluster's secret, and checks others' proofs.
#[derive(Clone, Copy, Default)]
pub struct LinkKeys {
    /// The key derived from the cluster's secret; `None` in a router that has only the password.
    pub key: Option<[u8; 32]>,
    /// During a rotation of the secret: the key derived from the second secret, which is accepted too.
    pub other: Option<[u8; 32]>,
    /// Random bytes drawn at each start of a node, so that no challenge can be predicted or repeats.
    pub salt: [u8; 32],
    /// True if a node refuses routers and other nodes that know only the password, not the cluster's secret.
    pub need_secret: bool,
}

impl fmt::Debug for LinkKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LinkKeys(..)")
    }
}

/// Formats `host:port`, with an IPv6 host in brackets.
#[must_use]
pub fn address(host: &str, port: u16) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}
