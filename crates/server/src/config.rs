//! The resolved settings of one node.
//!
//! [`NodeOptions`] holds the operator's input. [`NodeOptions::settle`] fills in the defaults and validates
//! everything once. The rest of the server trusts the result, [`Settings`].
//!
//! A client that reaches an open port can read and write everything. So a node that listens beyond
//! loopback needs a password for its clients and a secret for its peers, and does not start without.

mod file;
mod options;
mod sentinel;
mod values;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use serde::Deserialize;

use crate::control::backups::Schedule;
use crate::identity::split_address;
use crate::sockets::access::Access;
use kvorum_secret::Secret;
use kvorum_tls::Tls;
pub use options::NodeOptions;
pub use sentinel::SentinelPort;
pub use values::{Interval, Listen, LogFormat, LogLevel, RedisListen, Size, SyncMode};

/// The default offset of a node's port for replica reads from its client port.
pub const REPLICA_PORT_OFFSET: u16 = 50;
/// The default offset of a node's peer port from its client port.
pub const PEER_PORT_OFFSET: u16 = 100;
pub use kvorum_front::limits::REDIS_PORT_OFFSET;
/// The default offset of a node's HTTP port from its client port.
pub const HTTP_PORT_OFFSET: u16 = 200;
/// The default offset of a node's Sentinel port from its client port.
pub const SENTINEL_PORT_OFFSET: u16 = 250;
/// The default master name for Sentinel clients.
pub const SENTINEL_NAME: &str = "mymaster";
/// The default of `--max-clients`, for nodes and routers.
pub(crate) const CLIENTS_MAX_DEFAULT: u32 = 10_000;

/// The refusal of an address that [`has_credentials`], after the name of its flag.
pub const NO_CREDENTIALS: &str =
    "takes HOST:PORT, without a login or options: put the password into KVORUM_PASSWORD";

/// Returns true if an address seems to include a password. It must be refused before any message repeats it.
#[must_use]
pub fn has_credentials(address: &str) -> bool {
    address.contains(['@', '?']) || address.to_ascii_lowercase().contains("password=")
}

/// The settings of one node, complete and checked.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The data directory.
    pub dir: PathBuf,
    /// The listen address for cluster clients.
    pub listen: SocketAddr,
    /// The listen address for clients that read from replicas.
    pub replica_listen: SocketAddr,
    /// The listen address of the one-Redis port, which serves the whole cluster as a single Redis.
    pub redis_listen: RedisListen,
    /// The port for clients in Sentinel mode, if it is enabled.
    pub sentinel: Option<SentinelPort>,
    pub peer_listen: SocketAddr,
    pub http: SocketAddr,
    /// The addresses at which clients and other nodes reach this node.
    pub advertised: Advertised,
    /// True if the addresses of replicas are not announced to clients.
    pub hide_replicas: bool,
    /// True if the node builds no search indexes, so that searches scan all keys.
    pub no_indexes: bool,
    /// True if the cluster keeps its level (its feature version) until the operator finishes the upgrade.
    pub hold_upgrade: bool,
    /// The password that clients must send, if any.
    pub password: Option<String>,
    /// The secret of the cluster, if the operator chose it.
    pub secret: Option<Secret>,
    /// True if routers must authenticate with the cluster's secret, and the password is not enough.
    pub links_need_secret: bool,
    /// The file from which the cluster's secret was read.
    pub secret_file: Option<PathBuf>,
    /// The file that ACL LOAD reads and ACL SAVE writes.
    pub aclfile: Option<PathBuf>,
    /// Whether HTTP requests that only read, such as the dashboard's, need a login.
    pub http_login: bool,
    /// How connections are encrypted.
    pub tls: Tls,
    /// The maximum number of client connections; at least 1.
    pub max_clients: u32,
    /// The number of cores that the node uses; at least 1.
    pub threads: u16,
    /// True if the operator gave no `--threads`. Front threads then work only under load.
    pub threads_on_demand: bool,
    /// The memory limit for data, in bytes; `None` for no limit.
    pub max_memory: Option<u64>,
    /// The eviction policies, which decide which keys are evicted when `max_memory` is reached.
    pub policies: kvorum_front::policy::Policies,
    /// For each database with local reads, how stale those reads may be.
    pub staleness: kvorum_front::Staleness,
    /// How many nodes share this machine's memory and disk.
    pub nodes_here: u32,
    /// Shortest election timeout, in milliseconds.
    pub election_ms: u64,
    /// The addresses at which a new node asks to join. If empty, it waits for `kvorum ctl init`.
    pub join: Vec<String>,
    /// After how many milliseconds without contact a node is declared dead.
    pub node_dead_ms: u64,
    /// Which thread syncs the log.
    pub sync: SyncMode,
    /// The maximum bytes per second for writing snapshots.
    pub snapshot_bandwidth: u64,
    /// The maximum bytes per second for moving slots away from this node.
    pub move_bandwidth: Option<u64>,
    /// The bytes per second that background work gets even while it delays clients.
    pub background_bandwidth_min: u64,
    /// Where and how often backups are made, if they are.
    pub backups: Option<Schedule>,
    /// The lowest level that is logged.
    pub log_level: LogLevel,
    pub log_format: LogFormat,
    /// Whether the node stops when its standard input is closed.
    pub stop_with_stdin: bool,
}

impl Settings {
    /// Reads the users that the node starts with.
    pub(crate) fn access(&self) -> Result<Access, String> {
        Access::read(&self.dir, self.password.as_deref(), self.aclfile.as_deref())
    }

    fn check(&self) -> Result<(), String> {
        for (name, address) in [
            ("listen", Some(self.listen)),
            ("replica-listen", Some(self.replica_listen)),
            ("redis-listen", self.redis_listen.chosen()),
            ("sentinel-listen", self.sentinel_listen()),
        ] {
            if let Some(address) = address.filter(|address| !address.ip().is_loopback())
                && self.password.is_none()
                && self.access()?.users.is_default_open()
            {
                return Err(format!(
                    "refusing to listen on {address} (--{name}) without authentication: any \
                     client that reaches this address could read and change all data. Set a \
                     password (KVORUM_PASSWORD, or password = \"...\" in the configuration \
                     file), or listen on 127.0.0.1"
                ));
            }
        }
        if self.join.iter().any(|address| has_credentials(address)) {
            return Err(format!("--join {NO_CREDENTIALS}"));
        }
        self.advertised.check_labels()?;
        if !(50..=60_000).contains(&self.election_ms) {
            return Err(format!(
                "--election-ms {} is out of range: 50 to 60000",
                self.election_ms
            ));
        }
        if self.node_dead_ms < 10 * self.election_ms {
            return Err(format!(
                "--node-dead-ms {} is too short: give at least ten election timeouts, {}",
                self.node_dead_ms,
                10 * self.election_ms
            ));
        }
        if self.snapshot_bandwidth < 1 << 20 {
            return Err("--snapshot-bandwidth must be at least 1mb".to_owned());
        }
        if self.background_bandwidth_min < 1 << 20 {
            return Err("--background-bandwidth-min must be at least 1mb".to_owned());
        }
        if self.move_bandwidth.is_some_and(|bytes| bytes < 64 << 10) {
            return Err("--move-bandwidth must be at least 64kb".to_owned());
        }
        let mut ports: Vec<_> = self.addresses().collect();
        ports.sort();
        if let Some(pair) = ports
            .windows(2)
            .find(|pair| pair[0] == pair[1] && pair[0].port() != 0)
        {
            return Err(format!(
                "{} is used twice: give each kind of traffic its own port",
                pair[0]
            ));
        }
        Ok(())
    }

    /// Returns the listen addresses that the node must be able to bind in order to start.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        let always = [
            self.listen,
            self.replica_listen,
            self.peer_listen,
            self.http,
        ];
        always
            .into_iter()
            .chain(self.redis_listen.chosen())
            .chain(self.sentinel_listen())
    }

    pub(crate) fn sentinel_listen(&self) -> Option<SocketAddr> {
        self.sentinel.as_ref().map(|port| port.listen)
    }

    /// Returns the address to announce to clients for the listener at `bound`. That listener is either the
    /// Sentinel port, or the port that serves the whole cluster as a single Redis.
    pub(crate) fn address_of(&self, bound: SocketAddr) -> String {
        let is_beside = bound.ip() == self.listen.ip() || bound.ip().is_unspecified();
        match self.advertised.client.rsplit_once(':') {
            Some((host, _)) if is_beside => format!("{host}:{}", bound.port()),
            _ => bound.to_string(),
        }
    }

    /// Returns true if the peer or HTTP port can be reached from other machines.
    #[must_use]
    pub fn beyond_loopback(&self) -> bool {
        !(self.peer_listen.ip().is_loopback() && self.http.ip().is_loopback())
    }
}

/// Warns of a password that was copied from an example. This is no error, since the cluster's other nodes may
/// already use that password.
pub(crate) fn warn_of_placeholder(password: Option<&str>) {
    let word = password.unwrap_or_default().to_lowercase();
    let word = word.replace([' ', '-', '_', '<', '>'], "");
    if ["changeme", "password", "..."].contains(&word.as_str()) {
        tracing::warn!(
            "the password is a placeholder from an example and protects nothing: give all nodes \
             and routers your own password (make one: openssl rand -hex 16)"
        );
    }
}

/// The addresses at which others reach a node, each as `host:port`; the host may be a name.
#[derive(Clone, PartialEq, Eq, Debug, serde::Serialize, Deserialize)]
pub struct Advertised {
    pub client: String,
    pub replica: String,
    pub peer: String,
    pub http: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The name of the node's host, if the operator gave one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

impl Advertised {
    #[must_use]
    pub fn all(&self) -> [&str; 4] {
        [&self.client, &self.replica, &self.peer, &self.http]
    }

    fn check_labels(&self) -> Result<(), String> {
        let is_plain = |letter: char| letter.is_alphanumeric() || "-_.:/".contains(letter);
        for (flag, name, bytes_max) in [
            ("zone", &self.zone, 63),
            ("host", &self.host, kvorum_manager::HOST_BYTES_MAX),
        ] {
            if let Some(name) = name
                && (name.len() > bytes_max || !name.chars().all(is_plain))
            {
                return Err(format!(
                    "--{flag} {name:?} is no name: use up to {bytes_max} letters, digits and -_.:/"
                ));
            }
        }
        // Reject `--host 0.0.0.0`, a likely mistake: in many servers that flag sets the listen address. Here
        // it names the machine, so all nodes with that value would silently count as one host.
        match self.host.as_deref().map(str::parse::<IpAddr>) {
            Some(Ok(ip)) if ip.is_unspecified() => Err(format!(
                "--host {ip} is no name of a machine: give the address to listen on with --listen"
            )),
            _ => Ok(()),
        }
    }

    /// Converts the addresses to the shard manager's format.
    ///
    /// # Errors
    /// If an address is not HOST:PORT.
    pub fn to_cluster(&self) -> Result<kvorum_manager::Addresses, String> {
        let address = |text: &str| {
            let (host, port) = split_address(text)?;
            Ok::<_, String>(kvorum_manager::Address {
                host: host.to_owned(),
                port,
            })
        };
        Ok(kvorum_manager::Addresses {
            client: address(&self.client)?,
            replica: address(&self.replica)?,
            peer: address(&self.peer)?,
            http: address(&self.http)?,
            labels: Vec::new(),
        }
        .in_zone(self.zone.as_deref())
        .on_host(self.host.as_deref()))
    }

    #[must_use]
    pub fn from_cluster(addresses: &kvorum_manager::Addresses) -> Self {
        Self {
            client: addresses.client.to_string(),
            replica: addresses.replica.to_string(),
            peer: addresses.peer.to_string(),
            http: addresses.http.to_string(),
            zone: addresses.zone().map(str::to_owned),
            host: addresses.host_name().map(str::to_owned),
        }
    }
}
