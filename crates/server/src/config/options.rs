//! The options of one node, from flags, the environment and a TOML file, under the same names.
//!
//! One struct, [`NodeOptions`], is both the command line and the file, so that the two cannot drift apart:
//! `--peer-listen`, `KVORUM_PEER_LISTEN` and `peer-listen = ...` are one field. A flag beats the environment,
//! which beats the file. A router takes the flags that it shares from here.

use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use kvorum_front::policy::Policies;
use kvorum_secret::Secret;
use kvorum_tls::Mode;
use kvorum_transfer::backup::Retention;
use serde::Deserialize;

use super::values::{Interval, Listen, LogFormat, LogLevel, RedisListen, Size, SyncMode};
use super::{
    Advertised, CLIENTS_MAX_DEFAULT, HTTP_PORT_OFFSET, PEER_PORT_OFFSET, REPLICA_PORT_OFFSET,
    SentinelPort, Settings,
};
use crate::control::backups::Schedule;
use crate::memory;
use crate::sockets::access::Access;

/// The options of a node, from flags, the environment or a file. All are optional.
#[derive(clap::Args, Deserialize, Clone, Default, Debug)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct NodeOptions {
    /// TOML file with settings. Its keys are the names of these flags without the leading dashes
    #[arg(long, env = "KVORUM_CONFIG", value_name = "FILE")]
    #[serde(skip)]
    pub config: Option<PathBuf>,

    /// Data directory. If the directory is empty or missing, the node starts as a new node
    /// [default: ./kvorum-data/node]
    #[arg(long, env = "KVORUM_DIR", value_name = "DIR")]
    pub dir: Option<PathBuf>,

    /// Address for cluster clients, routers, and requests that other nodes forward [default:
    /// 127.0.0.1:7001]
    #[arg(long, env = "KVORUM_LISTEN", value_name = "HOST:PORT")]
    pub listen: Option<Listen>,

    /// Address for clients that read from replicas. These connections are read-only [default:
    /// --listen with port + 50]
    #[arg(long, env = "KVORUM_REPLICA_LISTEN", value_name = "HOST:PORT")]
    pub replica_listen: Option<Listen>,

    /// Address that serves the whole cluster as a single Redis server, for any client and any key;
    /// or `off` [default: --listen with port + 150, if that port is free]
    #[arg(long, env = "KVORUM_REDIS_LISTEN", value_name = "HOST:PORT")]
    pub redis_listen: Option<RedisListen>,

    /// Open a port for clients in Redis Sentinel mode. It directs them to the --redis-listen address of a
    /// healthy node
    #[arg(long, env = "KVORUM_SENTINEL")]
    pub sentinel: bool,

    /// Address of the Sentinel port; implies --sentinel [default: --listen with port + 250]
    #[arg(long, env = "KVORUM_SENTINEL_LISTEN", value_name = "HOST:PORT")]
    pub sentinel_listen: Option<Listen>,

    /// Master name that Sentinel clients ask for; implies --sentinel [default: mymaster]
    #[arg(long, env = "KVORUM_SENTINEL_NAME", value_name = "NAME")]
    pub sentinel_name: Option<String>,

    /// Address for the other nodes [default: --listen with port + 100]
    #[arg(long, env = "KVORUM_PEER_LISTEN", value_name = "HOST:PORT")]
    pub peer_listen: Option<Listen>,

    /// Address for HTTP: health, metrics, status, administration [default: --listen with port + 200]
    #[arg(long, env = "KVORUM_HTTP", value_name = "HOST:PORT")]
    pub http: Option<Listen>,

    /// Host (or host:port) that clients use to reach this node. The host is also the default for
    /// the other --advertise flags [default: the address that the node listens on]
    #[arg(long, env = "KVORUM_ADVERTISE", value_name = "HOST[:PORT]")]
    pub advertise: Option<String>,

    /// Host (or host:port) that clients use to read from this node's replicas
    #[arg(long, env = "KVORUM_ADVERTISE_REPLICA", value_name = "HOST[:PORT]")]
    pub advertise_replica: Option<String>,

    /// Host (or host:port) that other nodes use to reach this node
    #[arg(long, env = "KVORUM_ADVERTISE_PEER", value_name = "HOST[:PORT]")]
    pub advertise_peer: Option<String>,

    /// Host (or host:port) that tools and other nodes use to reach this node's HTTP port
    #[arg(long, env = "KVORUM_ADVERTISE_HTTP", value_name = "HOST[:PORT]")]
    pub advertise_http: Option<String>,

    /// Zone or rack of this node. The cluster spreads each shard's replicas over zones, and then over hosts
    #[arg(long, env = "KVORUM_ZONE", value_name = "NAME")]
    pub zone: Option<String>,

    /// Name of the machine that this node runs on. Nodes with the same name count as one host, whatever
    /// their addresses [default: the host of --advertise-peer]
    #[arg(long, env = "KVORUM_HOST", value_name = "NAME")]
    pub host: Option<String>,

    /// Do not announce replicas to clients. All reads go to the primaries, unless a client connects
    /// to --replica-listen directly
    #[arg(long, env = "KVORUM_HIDE_REPLICAS")]
    pub hide_replicas: bool,

    /// Build no search indexes on this node. Use this if building them crashes the node. Searches still
    /// return correct results, but scan all keys
    #[arg(long, env = "KVORUM_NO_INDEXES")]
    pub no_indexes: bool,

    /// Do not enable a new version's features until `kvorum ctl upgrade finish`, so that all nodes can still
    /// be rolled back to the old version
    #[arg(long, env = "KVORUM_HOLD_UPGRADE")]
    pub hold_upgrade: bool,

    /// Password that clients must send. To listen beyond loopback, a node needs a password or ACL users.
    /// Prefer the configuration file or the environment, because other users of this machine can read flags
    #[arg(
        long,
        env = "KVORUM_PASSWORD",
        value_name = "TEXT",
        hide_env_values = true
    )]
    pub password: Option<String>,

    /// File with the cluster's secret: 64 hexadecimal digits, the same on all nodes; required to
    /// listen beyond loopback (create one with `umask 077; openssl rand -hex 32`)
    #[arg(long, env = "KVORUM_SECRET_FILE", value_name = "FILE")]
    pub secret_file: Option<PathBuf>,

    /// Refuse routers that authenticate only with the password. Each router then needs --secret-file
    #[arg(long, env = "KVORUM_LINKS_NEED_SECRET")]
    pub links_need_secret: bool,

    /// ACL file in the Redis format, for ACL LOAD and ACL SAVE. A cluster without users loads its
    /// first users from this file, once
    #[arg(long, env = "KVORUM_ACLFILE", value_name = "FILE")]
    pub aclfile: Option<PathBuf>,

    /// Show the dashboard, the API and the metrics only to users who may call INFO; health checks stay open
    #[arg(long, env = "KVORUM_HTTP_LOGIN")]
    pub http_login: bool,

    /// File with the TLS certificate for all ports (PEM), followed by any intermediate
    /// certificates. The process reloads the TLS files when they change
    #[arg(long, env = "KVORUM_TLS_CERT", value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,

    /// File with the private key of --tls-cert (PEM)
    #[arg(long, env = "KVORUM_TLS_KEY", value_name = "FILE")]
    pub tls_key: Option<PathBuf>,

    /// File with the certificate authorities that sign node and client certificates (PEM) [default:
    /// the system's authorities, and no client certificates]
    #[arg(long, env = "KVORUM_TLS_CA", value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,

    /// Which connections use TLS. To turn TLS on in a running cluster, step through allow, prefer
    /// and require [default: require]
    #[arg(long, env = "KVORUM_TLS_MODE", value_name = "MODE")]
    pub tls_mode: Option<Mode>,

    /// Maximum number of client connections [default: 10000]
    #[arg(long, env = "KVORUM_MAX_CLIENTS", value_name = "N")]
    pub max_clients: Option<u32>,

    /// Number of cores to use. Above 1, front threads serve the clients, and shards apply costly writes in
    /// parallel. Without this flag, clients move to front threads only under load [default: the cores that
    /// the process may use]
    #[arg(long, env = "KVORUM_THREADS", value_name = "N")]
    pub threads: Option<u16>,

    /// Memory limit for data. Above the limit, the node refuses writes that need more memory. 0
    /// means no limit: clients can then use all memory, until the system kills the process
    /// [default: half of the machine's memory or of the control group's limit; less under 1.25 GiB]
    #[arg(long, env = "KVORUM_MAX_MEMORY", value_name = "SIZE")]
    pub max_memory: Option<Size>,

    /// Which keys are evicted at the memory limit: noeviction, allkeys-lru, allkeys-lfu, allkeys-random,
    /// volatile-lru, volatile-lfu, volatile-random or volatile-ttl. Give all nodes the same value [default:
    /// noeviction]
    #[arg(long, env = "KVORUM_MAXMEMORY_POLICY", value_name = "POLICY")]
    pub maxmemory_policy: Option<String>,

    /// Eviction policies for individual databases, such as 1=noeviction,2=allkeys-lfu. Give all nodes the
    /// same value
    #[arg(long, env = "KVORUM_MAXMEMORY_DB_POLICIES", value_name = "LIST")]
    pub maxmemory_db_policies: Option<String>,

    /// Databases whose reads may be stale, each with its maximum staleness in milliseconds, such as 0=100.
    /// Such reads need no round trip to other nodes
    #[arg(long, env = "KVORUM_LOCAL_READS", value_name = "LIST")]
    pub local_reads: Option<String>,

    /// Number of nodes on this machine. Each takes only its share of the memory, the cores and the free disk
    /// space. --max-memory and --threads remain per node [default: 1]
    #[arg(long, env = "KVORUM_NODES_HERE", value_name = "N")]
    pub nodes_here: Option<u32>,

    /// Minimum election timeout in milliseconds; the maximum is twice this value [default: 500]
    #[arg(long, env = "KVORUM_ELECTION_MS", value_name = "MS")]
    pub election_ms: Option<u64>,

    /// Client or HTTP addresses of nodes of a running cluster. A new node keeps asking these nodes
    /// to add it, until one does or `kvorum ctl init` makes the node part of a new cluster
    #[arg(
        long,
        env = "KVORUM_JOIN",
        value_name = "ADDR,...",
        value_delimiter = ','
    )]
    pub join: Vec<String>,

    /// Milliseconds of silence after which the cluster declares a node dead and rebuilds its
    /// replicas on other nodes [default: 300000]
    #[arg(long, env = "KVORUM_NODE_DEAD_MS", value_name = "MS")]
    pub node_dead_ms: Option<u64>,

    /// Which thread calls fsync on the log: helper (a separate thread), inline (the main thread), or auto
    /// (the node chooses by its load) [default: auto]
    #[arg(long, env = "KVORUM_SYNC", value_name = "MODE")]
    pub sync: Option<SyncMode>,

    /// Maximum bandwidth for writing snapshots, in bytes per second. The node uses less if client requests
    /// are being delayed [default: 200mb]
    #[arg(long, env = "KVORUM_SNAPSHOT_BANDWIDTH", value_name = "SIZE")]
    pub snapshot_bandwidth: Option<Size>,

    /// Maximum bandwidth for moving slots away from this node, in bytes per second, averaged over
    /// ten seconds [default: the bandwidth that clients leave unused]
    #[arg(long, env = "KVORUM_MOVE_BANDWIDTH", value_name = "SIZE")]
    pub move_bandwidth: Option<Size>,

    /// Minimum bandwidth for moving slots, in bytes per second, even if that delays clients; a quarter of it
    /// while a replica catches up. Other background work gets a proportional minimum [default: 16mb]
    #[arg(long, env = "KVORUM_BACKGROUND_BANDWIDTH_MIN", value_name = "SIZE")]
    pub background_bandwidth_min: Option<Size>,

    /// Write scheduled backups to this folder, which all nodes must share, or to
    /// s3://BUCKET/FOLDER. Give all nodes the same value
    #[arg(long, env = "KVORUM_BACKUP_TO", value_name = "FOLDER|URL")]
    pub backup_to: Option<String>,

    /// Time between two backups, such as 10m, 6h or 1d [default: 1h]
    #[arg(long, env = "KVORUM_BACKUP_EVERY", value_name = "TIME")]
    pub backup_every: Option<Interval>,

    /// Keep the last N backups and the backups that they depend on [default: all]
    #[arg(long, env = "KVORUM_BACKUP_KEEP", value_name = "N")]
    pub backup_keep: Option<NonZeroUsize>,

    /// Like --backup-keep, and in addition to it: keep the last backup of each of the last N hours
    #[arg(long, env = "KVORUM_BACKUP_KEEP_HOURLY", value_name = "N")]
    pub backup_keep_hourly: Option<NonZeroUsize>,

    /// Like --backup-keep, and in addition to it: keep the last backup of each of the last N days
    #[arg(long, env = "KVORUM_BACKUP_KEEP_DAILY", value_name = "N")]
    pub backup_keep_daily: Option<NonZeroUsize>,

    /// Like --backup-keep, and in addition to it: keep the last backup of each of the last N weeks
    #[arg(long, env = "KVORUM_BACKUP_KEEP_WEEKLY", value_name = "N")]
    pub backup_keep_weekly: Option<NonZeroUsize>,

    /// Keep a journal of all changes beside the backups, written at this interval, such as 1s. Point-in-time
    /// restores, standby clusters and `kvorum ctl changes` need it [default: no journal]
    #[arg(long, env = "KVORUM_JOURNAL_EVERY", value_name = "TIME")]
    pub journal_every: Option<Interval>,

    /// Lowest level to log: error, warn, info, debug [default: info]
    #[arg(long, env = "KVORUM_LOG_LEVEL", value_name = "LEVEL")]
    pub log_level: Option<LogLevel>,

    /// Log format: text or json [default: text]
    #[arg(long, env = "KVORUM_LOG_FORMAT", value_name = "FORMAT")]
    pub log_format: Option<LogFormat>,

    /// Stop, as on SIGTERM, when standard input is closed, so that the node does not outlive its parent
    /// process
    #[arg(long, hide = true)]
    #[serde(skip)]
    pub stop_with_stdin: bool,
}

impl NodeOptions {
    fn policies(&self) -> Result<Policies, String> {
        let default = self
            .maxmemory_policy
            .as_deref()
            .unwrap_or("noeviction")
            .parse();
        let databases = self
            .maxmemory_db_policies
            .as_deref()
            .unwrap_or_default()
            .parse();
        Ok(Policies {
            default: default.map_err(|why| format!("--maxmemory-policy: {why}"))?,
            databases: databases.map_err(|why| format!("--maxmemory-db-policies: {why}"))?,
        })
    }

    /// Adds the options of the configuration file, if there is one.
    ///
    /// # Errors
    /// With a sentence for the operator, if the file cannot be read or understood.
    pub fn with_file(self) -> Result<Self, String> {
        match &self.config {
            Some(path) => super::file::read(path).map(|file| self.over(file)),
            None => Ok(self),
        }
    }

    /// Returns true if a node with these options and the data directory `dir` would serve clients that have
    /// not logged in. Its password may be an option, in its ACL file, or among its stored users.
    ///
    /// # Errors
    /// With a sentence for the operator, if the ACL file cannot be read or understood.
    pub fn is_open(&self, dir: &Path) -> Result<bool, String> {
        let password = self.password.as_deref().filter(|text| !text.is_empty());
        let access = Access::read(dir, password, self.aclfile.as_deref())?;
        Ok(access.users.is_default_open())
    }

    /// Validates the options and fills in the defaults. Reads the configuration file, the secret and the TLS
    /// files.
    ///
    /// # Errors
    /// With a sentence for the operator, if a file cannot be read or understood, or if the settings
    /// contradict each other.
    pub fn settle(self) -> Result<Settings, String> {
        let options = self.with_file()?;
        let listen = options
            .listen
            .clone()
            .unwrap_or_else(|| SocketAddr::from(([127, 0, 0, 1], 7001)).into());
        let beside = |given: &Option<Listen>, offset: u16, flag: &str| {
            given
                .clone()
                .map_or_else(|| listen.beside(offset, flag), Ok)
        };
        let replica_listen = beside(
            &options.replica_listen,
            REPLICA_PORT_OFFSET,
            "replica-listen",
        )?;
        let peer_listen = beside(&options.peer_listen, PEER_PORT_OFFSET, "peer-listen")?;
        let http = beside(&options.http, HTTP_PORT_OFFSET, "http")?;
        let secret = options.secret_file.as_deref().map(Secret::read);
        let advertised = options.advertised([&listen, &replica_listen, &peer_listen, &http])?;
        let (backups, policies) = (options.schedule()?, options.policies()?);
        let staleness = options.local_reads.as_deref().unwrap_or_default().parse();
        let staleness = staleness.map_err(|why| format!("--local-reads: {why}"))?;
        let sentinel = SentinelPort::of(&options, &listen)?;
        let files = [options.tls_ca, options.tls_cert, options.tls_key];
        let tls = kvorum_tls::settings::for_server(files, options.tls_mode)?;
        for address in advertised.all() {
            tls.serve_at(address)?;
        }
        let settings = Settings {
            dir: options
                .dir
                .unwrap_or_else(|| PathBuf::from("kvorum-data/node")),
            listen: listen.address,
            replica_listen: replica_listen.address,
            redis_listen: options.redis_listen.unwrap_or_default(),
            sentinel,
            peer_listen: peer_listen.address,
            http: http.address,
            advertised,
            hide_replicas: options.hide_replicas,
            no_indexes: options.no_indexes,
            hold_upgrade: options.hold_upgrade,
            password: options.password.filter(|password| !password.is_empty()),
            secret: secret.transpose()?,
            secret_file: options.secret_file,
            aclfile: options.aclfile,
            http_login: options.http_login,
            links_need_secret: options.links_need_secret,
            tls,
            max_clients: options.max_clients.unwrap_or(CLIENTS_MAX_DEFAULT).max(1),
            threads: crate::threads::settle(options.threads, options.nodes_here.unwrap_or(1))?,
            max_memory: match options.max_memory {
                Some(Size(0)) => None,
                Some(Size(bytes)) => Some(bytes),
                None => memory::share(options.nodes_here.unwrap_or(1)),
            },
            policies,
            staleness,
            threads_on_demand: options.threads.is_none(),
            nodes_here: options.nodes_here.unwrap_or(1).max(1),
            election_ms: options.election_ms.unwrap_or(500),
            join: options.join,
            node_dead_ms: options.node_dead_ms.unwrap_or(300_000),
            sync: options.sync.unwrap_or(SyncMode::Auto),
            snapshot_bandwidth: options.snapshot_bandwidth.map_or(200 << 20, |size| size.0),
            background_bandwidth_min: (options.background_bandwidth_min)
                .map_or(kvorum_node::limits::BACKGROUND_BYTES_MIN, |size| size.0),
            move_bandwidth: options.move_bandwidth.map(|size| size.0),
            backups,
            log_level: options.log_level.unwrap_or(LogLevel::Info),
            log_format: options.log_format.unwrap_or(LogFormat::Text),
            stop_with_stdin: options.stop_with_stdin,
        };
        settings.check()?;
        Ok(settings)
    }

    fn schedule(&self) -> Result<Option<Schedule>, String> {
        let keep = Retention {
            last: self.backup_keep,
            hourly: self.backup_keep_hourly,
            daily: self.backup_keep_daily,
            weekly: self.backup_keep_weekly,
        };
        let Some(location) = self
            .backup_to
            .as_ref()
            .filter(|location| !location.is_empty())
        else {
            return match self.backup_every.is_some() || keep != Retention::default() {
                true => Err("--backup-every and --backup-keep need --backup-to".to_owned()),
                false if self.journal_every.is_some() => {
                    Err("--journal-every needs --backup-to".to_owned())
                }
                false => Ok(None),
            };
        };
        kvorum_transfer::backup::check_location(location)?;
        Ok(Some(Schedule {
            location: location.clone(),
            every: self.backup_every.unwrap_or(Interval::HOUR).0,
            keep,
            journal_every: self.journal_every.map(|every| every.0),
        }))
    }

    fn advertised(
        &self,
        [listen, replica_listen, peer_listen, http]: [&Listen; 4],
    ) -> Result<Advertised, String> {
        let host = host_of(&self.advertise);
        Ok(Advertised {
            client: advertise(&[&self.advertise], listen, "advertise")?,
            replica: advertise(
                &[&self.advertise_replica, &host],
                replica_listen,
                "advertise-replica",
            )?,
            peer: advertise(
                &[&self.advertise_peer, &host],
                peer_listen,
                "advertise-peer",
            )?,
            http: advertise(&[&self.advertise_http, &host], http, "advertise-http")?,
            zone: self.zone.clone().filter(|zone| !zone.is_empty()),
            host: self.host.clone().filter(|host| !host.is_empty()),
        })
    }

    /// Merges these options with those of the configuration `file`, which have lower priority.
    fn over(self, file: Self) -> Self {
        Self {
            config: self.config,
            dir: self.dir.or(file.dir),
            listen: self.listen.or(file.listen),
            replica_listen: self.replica_listen.or(file.replica_listen),
            redis_listen: self.redis_listen.or(file.redis_listen),
            sentinel: self.sentinel || file.sentinel,
            sentinel_listen: self.sentinel_listen.or(file.sentinel_listen),
            sentinel_name: self.sentinel_name.or(file.sentinel_name),
            peer_listen: self.peer_listen.or(file.peer_listen),
            http: self.http.or(file.http),
            advertise: self.advertise.or(file.advertise),
            advertise_replica: self.advertise_replica.or(file.advertise_replica),
            advertise_peer: self.advertise_peer.or(file.advertise_peer),
            advertise_http: self.advertise_http.or(file.advertise_http),
            zone: self.zone.or(file.zone),
            host: self.host.or(file.host),
            hide_replicas: self.hide_replicas || file.hide_replicas,
            no_indexes: self.no_indexes || file.no_indexes,
            hold_upgrade: self.hold_upgrade || file.hold_upgrade,
            password: self.password.or(file.password),
            secret_file: self.secret_file.or(file.secret_file),
            links_need_secret: self.links_need_secret || file.links_need_secret,
            aclfile: self.aclfile.or(file.aclfile),
            http_login: self.http_login || file.http_login,
            tls_cert: self.tls_cert.or(file.tls_cert),
            tls_key: self.tls_key.or(file.tls_key),
            tls_ca: self.tls_ca.or(file.tls_ca),
            tls_mode: self.tls_mode.or(file.tls_mode),
            max_clients: self.max_clients.or(file.max_clients),
            threads: self.threads.or(file.threads),
            max_memory: self.max_memory.or(file.max_memory),
            maxmemory_policy: self.maxmemory_policy.or(file.maxmemory_policy),
            local_reads: self.local_reads.or(file.local_reads),
            maxmemory_db_policies: self.maxmemory_db_policies.or(file.maxmemory_db_policies),
            nodes_here: self.nodes_here.or(file.nodes_here),
            election_ms: self.election_ms.or(file.election_ms),
            join: if self.join.is_empty() {
                file.join
            } else {
                self.join
            },
            node_dead_ms: self.node_dead_ms.or(file.node_dead_ms),
            sync: self.sync.or(file.sync),
            snapshot_bandwidth: self.snapshot_bandwidth.or(file.snapshot_bandwidth),
            background_bandwidth_min: self
                .background_bandwidth_min
                .or(file.background_bandwidth_min),
            move_bandwidth: self.move_bandwidth.or(file.move_bandwidth),
            backup_to: self.backup_to.or(file.backup_to),
            backup_every: self.backup_every.or(file.backup_every),
            backup_keep: self.backup_keep.or(file.backup_keep),
            backup_keep_hourly: self.backup_keep_hourly.or(file.backup_keep_hourly),
            backup_keep_daily: self.backup_keep_daily.or(file.backup_keep_daily),
            backup_keep_weekly: self.backup_keep_weekly.or(file.backup_keep_weekly),
            journal_every: self.journal_every.or(file.journal_every),
            log_level: self.log_level.or(file.log_level),
            log_format: self.log_format.or(file.log_format),
            stop_with_stdin: self.stop_with_stdin,
        }
    }
}

/// Returns the address to advertise: the first that is set in `given`, or else the listen host. Its port
/// defaults to the listen port.
fn advertise(given: &[&Option<String>], listen: &Listen, name: &str) -> Result<String, String> {
    let (host, listen) = (listen.name.as_deref(), listen.address);
    let Some(text) = given.iter().find_map(|text| text.as_deref()).or(host) else {
        return if listen.ip().is_unspecified() {
            Err(format!(
                "this node listens on {listen}, which clients and other nodes cannot connect to: \
                 give --{name} HOST"
            ))
        } else {
            Ok(listen.to_string())
        };
    };
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, listen.port()).to_string());
    }
    match text.rsplit_once(':') {
        None if is_host(text) => Ok(format!("{text}:{}", listen.port())),
        Some((host, port))
            if is_host(host.trim_matches(['[', ']'])) && port.parse::<u16>().is_ok() =>
        {
            Ok(text.to_owned())
        }
        _ => Err(format!("--{name} {text} is not HOST or HOST:PORT")),
    }
}

fn is_host(text: &str) -> bool {
    text.parse::<IpAddr>().is_ok()
        || (!text.is_empty()
            && text
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_')))
}

/// Returns only the host of `HOST[:PORT]`, for use with the node's other ports.
fn host_of(text: &Option<String>) -> Option<String> {
    let text = text.as_deref()?;
    if text.parse::<IpAddr>().is_ok() {
        return Some(text.to_owned());
    }
    let host = text.rsplit_once(':').map_or(text, |(host, _)| host);
    Some(host.trim_matches(['[', ']']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(text: &str) -> NodeOptions {
        toml::from_str(text).expect("options")
    }

    #[test]
    fn everything_follows_from_one_address() {
        let settings = options("listen = \"127.0.0.1:7003\"")
            .settle()
            .expect("settings");
        assert_eq!(settings.replica_listen.port(), 7053);
        assert_eq!(settings.peer_listen.port(), 7103);
        assert_eq!(settings.http.port(), 7203);
        assert_eq!(settings.advertised.peer, "127.0.0.1:7103");
        assert!(!settings.beyond_loopback());
    }

    #[test]
    fn a_flag_beats_the_file() {
        let flags = options("max-clients = 5");
        let merged = flags.over(options("max-clients = 9\nmax-memory = \"2gb\""));
        assert_eq!(merged.max_clients, Some(5));
        assert_eq!(merged.max_memory, Some(Size(2 << 30)));
    }

    #[test]
    fn there_is_a_limit_on_memory_unless_somebody_wants_none() {
        let limit = |text| options(text).settle().expect("settings").max_memory;
        assert!(limit("").is_some());
        assert_eq!(limit("max-memory = \"1gb\""), Some(1 << 30));
        assert_eq!(limit("max-memory = 0"), None);
    }

    #[test]
    fn a_host_has_a_name_that_fits_into_a_label() {
        let host = |name: &str| {
            let file = options(&format!("host = '{name}'"));
            let settings = NodeOptions::default().over(file).settle()?;
            let addresses = settings.advertised.to_cluster()?;
            Ok::<_, String>(addresses.host().to_owned())
        };
        let longest = "x".repeat(250);
        assert_eq!(host(&longest).as_ref(), Ok(&longest));
        assert_eq!(host("").as_deref(), Ok("127.0.0.1"));
        for wrong in [&format!("{longest}x"), "a b", "<b>", "0.0.0.0"] {
            assert!(host(wrong).expect_err(wrong).contains("is no name"));
        }
    }

    #[test]
    fn a_misspelt_name_is_an_error() {
        assert!(toml::from_str::<NodeOptions>("max-client = 5").is_err());
    }

    #[test]
    fn the_sample_for_machines_is_right() {
        let mut sample = options(include_str!("../../../../deploy/node.toml"));
        let secret = sample.secret_file.take();
        assert!(secret.is_some(), "without it no other machine is let in");
        let refused = sample
            .clone()
            .settle()
            .expect_err("it comes without a password");
        assert!(refused.contains("Set a password"), "{refused}");
        sample.password = Some("the operator's".to_owned());
        let settings = sample.settle().expect("settings");
        assert_eq!(settings.advertised.peer, "node-1.example:7101");
        assert!(settings.beyond_loopback());
    }

    #[test]
    fn beyond_loopback_a_password_is_needed() {
        let refused = options("listen = \"10.0.0.1:7001\"")
            .settle()
            .expect_err("refused");
        assert!(refused.contains("password"), "{refused}");
        assert!(
            options("listen = \"10.0.0.1:7001\"\npassword = \"x\"")
                .settle()
                .is_ok()
        );
    }

    #[test]
    fn listening_everywhere_needs_an_address_to_announce() {
        let text = "listen = \"0.0.0.0:7001\"\npassword = \"x\"";
        assert!(
            options(text)
                .settle()
                .expect_err("refused")
                .contains("--advertise")
        );
        let text = format!("{text}\nadvertise = \"db1.example:17001\"");
        let advertised = options(&text).settle().expect("settings").advertised;
        assert_eq!(advertised.client, "db1.example:17001");
        assert_eq!(advertised.peer, "db1.example:7101");
        let bad = "advertise = \"db 1:x\"";
        assert!(options(bad).settle().is_err());
    }

    #[test]
    fn a_chosen_one_redis_port_is_checked_like_the_others() {
        let settle = |value| options(&format!("redis-listen = '{value}'")).settle();
        for (value, word) in [("0.0.0.0:6379", "password"), ("127.0.0.1:7101", "twice")] {
            assert!(settle(value).expect_err(value).contains(word));
        }
        assert_eq!(
            settle("off").expect("settings").redis_listen,
            RedisListen::Off
        );
    }

    #[test]
    fn one_port_twice_is_refused() {
        let text = "listen = \"127.0.0.1:7001\"\nhttp = \"127.0.0.1:7001\"";
        assert!(
            options(text)
                .settle()
                .expect_err("refused")
                .contains("twice")
        );
    }

    #[test]
    fn a_name_that_is_listened_on_is_advertised() {
        let mut named = options("password = \"x\"\nhttp = \"localhost:80\"");
        named.listen = Some(Listen {
            address: SocketAddr::from(([10, 0, 0, 1], 7001)),
            name: Some("db1".to_owned()),
        });
        let advertised = named.settle().expect("settings").advertised;
        assert_eq!(advertised.peer, "db1:7101");
        assert_eq!(advertised.http, "127.0.0.1:80");
        for bad in ["localhost", "7001", ":7001", "::1", "localhost:70000"] {
            assert!(bad.parse::<Listen>().expect_err(bad).contains("HOST:PORT"));
        }
    }
}
