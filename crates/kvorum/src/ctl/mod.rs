//! `kvorum ctl`: the operator's command-line tool.

#[macro_use]
mod print;

mod backup;
mod balance;
mod can_stop;
mod changes;
mod cluster;
mod draining;
mod export;
mod headline;
mod hosts;
mod import;
pub(crate) mod init;
mod nodes;
mod paused;
pub(crate) mod ranges;
mod readdress;
mod recover;
mod replace;
mod restore;
mod secret;
mod standby;
mod status;
pub(crate) mod summary;
mod together;
mod top;
mod transfer;
pub(crate) mod upgrade;
mod wal;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use kvorum_base::words::counted;
use kvorum_secret::Secret;
use kvorum_server::control::discovery::ports::http_address;
pub(crate) use kvorum_server::control::discovery::survey::{self, MANAGER};
use kvorum_server::credentials;

use kvorum_server::secrets::Secrets;

use self::survey::entrances;
use crate::directory::{LocalCluster, cluster_in};
use crate::login::LoginFlags;
use crate::shards::{Shards, shape};

#[derive(Args)]
pub(crate) struct Options {
    /// Client or HTTP addresses of some nodes or routers of a running cluster. The command finds
    /// the other nodes through them [default: 127.0.0.1:7201,127.0.0.1:7202,127.0.0.1:7203]
    #[arg(
        long,
        global = true,
        env = "KVORUM_CLUSTER",
        value_name = "ADDR,...",
        value_delimiter = ','
    )]
    cluster: Vec<String>,
    /// Directory of `kvorum up` or of a node. It supplies the default of --cluster, and the secret that
    /// changes of the cluster need [default: ./kvorum-data, if it belongs to the cluster]
    #[arg(long = "dir", global = true, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    tls: kvorum_tls::Flags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create a cluster from new nodes
    ///
    /// Run this command once, while all nodes are running. Either all nodes form one cluster, or
    /// nothing changes. If the command is interrupted, run it again to resume.
    Init(InitOptions),
    /// Show the state of the cluster and of each node
    Status(StatusOptions),
    /// Show the hottest keys, the largest keys, and the memory by key prefix
    ///
    /// The figures cover the whole cluster and come from samples. Where a password is set, the command
    /// needs a login or the cluster's secret.
    Top(top::Options),
    /// List, add, remove and rebalance shards
    Shards {
        #[command(subcommand)]
        command: cluster::Shards,
        #[command(flatten)]
        access: cluster::Access,
    },
    /// List, drain and remove nodes
    Nodes {
        #[command(subcommand)]
        command: nodes::Nodes,
        #[command(flatten)]
        access: cluster::Access,
    },
    /// List, cancel and limit slot moves
    Moves {
        #[command(subcommand)]
        command: cluster::Moves,
        #[command(flatten)]
        access: cluster::Access,
    },
    /// Show the load of the nodes and the balancer's last steps, or turn balancing on or off
    Balance {
        #[command(subcommand)]
        command: balance::Command,
        #[command(flatten)]
        access: cluster::Access,
    },
    /// List the slots that the cluster keeps on one shard because requests use them together, or
    /// turn this feature on or off
    Together {
        #[command(subcommand)]
        command: together::Together,
        #[command(flatten)]
        access: cluster::Access,
    },
    /// Make a database keep its keys in sorted order; list, split, join and move its key ranges
    Ranges {
        #[command(flatten)]
        options: ranges::Options,
        #[command(flatten)]
        access: cluster::Access,
    },
    /// Change the cluster's secret
    Secret {
        #[command(subcommand)]
        command: secret::Command,
        #[command(flatten)]
        access: cluster::Access,
    },
    /// Transfer a shard's primary to another node
    Primary {
        #[command(subcommand)]
        command: cluster::Primary,
        #[command(flatten)]
        access: cluster::Access,
    },
    /// Show the assignment of slots to shards, in the current config or an earlier one
    Config {
        #[command(subcommand)]
        command: cluster::Config,
        #[command(flatten)]
        access: cluster::Access,
    },
    /// Recover from one replica after the permanent loss of a majority
    ///
    /// A shard, or the shard manager, serves only while a majority of its voting replicas answers. If that
    /// majority will never return, one surviving replica can continue alone. The survivor keeps all its data.
    /// Writes that only the lost replicas had are lost, even acknowledged writes. Without --i-accept-loss,
    /// the command changes nothing and shows the surviving replicas and their log positions. Without --shard,
    /// the command recovers everything that has no majority: first the shard manager, then the shards. The
    /// lost replicas never count again, even if their nodes return.
    Recover(recover::Options),
    /// List, retry and skip commands that have paused a shard because they crash the nodes that apply them
    Paused {
        #[command(subcommand)]
        command: paused::Command,
        #[command(flatten)]
        access: cluster::Access,
    },
    /// Hold an upgrade so that it can be rolled back, show its state, or finish it
    Upgrade {
        #[command(subcommand)]
        command: upgrade::Command,
        #[command(flatten)]
        access: cluster::Access,
    },
    /// Copy a running Redis or Valkey, or its RDB or AOF files, into the cluster
    ///
    /// The import copies strings, hashes, lists, sets, sorted sets, streams, JSON documents and Bloom filters
    /// with their expiry times, and then compares every key. It only reads from the source. It skips
    /// other types and lists them at the end. If kvorum already has some of the keys, the import
    /// starts only with --replace or --skip. To resume an interrupted import, run the same command
    /// with --replace, which writes only the keys that differ. With --follow, the import keeps
    /// applying the writes of a running server until you switch over.
    Import(Box<import::Options>),
    /// Write the keys of the cluster into an RDB file
    ///
    /// The export writes all databases with their expiry times as RDB version 10, which Redis 7.0,
    /// Valkey and their successors load. The file is a point-in-time snapshot, for which this machine
    /// must reach the nodes.
    ///
    /// With --serve, a Redis or Valkey attaches as a replica instead, and gets the changes of each second.
    Export(export::Options),
    /// Write a point-in-time backup to a folder or an object store; list and verify backups
    ///
    /// A backup contains the keys of all databases, the functions, the users and the CONFIG SET settings. The
    /// cluster pauses writes briefly when a backup starts. If the cluster still has the snapshot of the
    /// folder's last backup in memory (see --hold), the new backup is differential. An interrupted backup
    /// does not harm other backups.
    Backup(backup::Options),
    /// Restore a backup into an empty cluster, or restore selected keys into a cluster in use
    ///
    /// The cluster may have any number of shards. Clients get LOADING errors until the restore
    /// ends. After an interruption, run the same command to resume, with --at if the folder has newer data
    /// by now. Or use --give-up to leave the cluster empty. With --match, the cluster keeps serving clients
    /// and the command restores only keys.
    Restore(restore::Options),
    /// Keep this cluster a copy of another by following that cluster's journal, and fail over to the copy
    #[command(subcommand)]
    Standby(standby::Command),
    /// Print the changes in a journal as JSON Lines. This command needs no cluster
    Changes(changes::Options),
    /// Give all nodes new addresses, or turn a copy of the data directories into a separate cluster
    ///
    /// This command works on the directories of stopped nodes. Run it with the same --to on every
    /// directory, and then start the nodes at their new addresses. Without --to, it shows the addresses
    /// that a directory knows.
    Readdress(readdress::Options),
    /// Inspect a node's write-ahead log
    #[command(subcommand)]
    Wal(WalCommand),
}

#[derive(Args)]
struct InitOptions {
    /// Client or HTTP addresses of all nodes of the new cluster
    #[arg(long, value_name = "ADDR,...", value_delimiter = ',', required = true)]
    nodes: Vec<String>,
    /// Number of shards of the new cluster, or `auto` to start with one and add more as load or data grows
    /// [default: auto]
    #[arg(long, value_name = "N")]
    shards: Option<Shards>,
    /// Number of replicas of each shard, each on a different node [default: 3, or the number of
    /// nodes if that is smaller]
    #[arg(long, value_name = "N")]
    replicas: Option<u16>,
    /// How database 0 spreads its keys over the shards
    #[arg(long, value_name = "HOW", default_value = "hashed")]
    keys: ranges::Keys,
    /// File with the secret that all nodes were started with (required beyond loopback)
    #[arg(long, env = "KVORUM_SECRET_FILE", value_name = "FILE")]
    secret_file: Option<PathBuf>,
    #[command(flatten)]
    login: LoginFlags,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl InitOptions {
    fn secret(&self) -> Result<Option<Secret>, String> {
        self.secret_file.as_deref().map(Secret::read).transpose()
    }
}

#[derive(Args)]
struct StatusOptions {
    /// Print only the health, and exit like a monitoring plug-in: 0 OK, 1 warning, 2 critical, 3 unknown
    #[arg(long, conflicts_with_all = ["replicas", "json"])]
    check: bool,
    /// Show each replica as its node sees it: Raft terms, log indexes and state hashes
    #[arg(long)]
    replicas: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Subcommand)]
enum WalCommand {
    /// Print every record in the log of a data directory. This command changes nothing
    Dump {
        /// The data directory of a node
        dir: PathBuf,
    },
}

pub(crate) fn run(options: Options) -> Result<(), String> {
    let Options {
        cluster: mut named,
        data_dir,
        tls,
        command,
    } = options;
    let prepared = tls
        .install(kvorum_tls::Role::Tool, None)
        .and_then(|()| take_credentials(&command))
        .and_then(|()| use_directory(data_dir.as_deref(), &command, &mut named));
    if let Command::Status(StatusOptions { check: true, .. }) = command {
        std::process::exit(status::check(&named, prepared));
    }
    prepared?;
    transfer::show_progress();
    match command {
        Command::Init(options) => init(&options),
        Command::Status(options) => status::run(&named, options.replicas, options.json),
        Command::Top(options) => top::run(&entrances(&named)?, &options),
        Command::Shards { command, access } => cluster::shards(&named, command, &access),
        Command::Nodes { command, access } => nodes::run(&named, &command, &access),
        Command::Moves { command, access } => {
            cluster::moves(&entrances(&named)?, &command, &access)
        }
        Command::Balance { command, access } => {
            balance::run(&entrances(&named)?, &command, &access)
        }
        Command::Together { command, access } => {
            together::run(&entrances(&named)?, &command, &access)
        }
        Command::Ranges { options, access } => ranges::run(&named, &options, &access),
        Command::Secret { command, access } => secret::run(&entrances(&named)?, &command, &access),
        Command::Primary { command, access } => {
            cluster::primary(&entrances(&named)?, command, &access)
        }
        Command::Config { command, access } => {
            cluster::config(&entrances(&named)?, &command, &access)
        }
        Command::Recover(options) => recover::run(&entrances(&named)?, &options),
        Command::Paused { command, access } => paused::run(&named, &command, &access),
        Command::Upgrade { command, access } => upgrade::run(&named, &command, &access),
        Command::Import(options) => import::run(&named, &options),
        Command::Readdress(options) => readdress::run(&options),
        Command::Export(options) => export::run(&named, &options),
        Command::Backup(options) => backup::run(&named, &options),
        Command::Restore(options) => restore::run(&named, &options),
        Command::Standby(command) => standby::run(&named, &command),
        Command::Changes(options) => changes::run(options),
        Command::Wal(WalCommand::Dump { dir }) => wal::dump(&dir),
    }
}

fn init(options: &InitOptions) -> Result<(), String> {
    let secret = options.secret()?;
    let nodes = u16::try_from(options.nodes.len()).unwrap_or(u16::MAX);
    let shape = shape(options.shards, options.replicas, nodes);
    let http: Vec<String> = options
        .nodes
        .iter()
        .map(|node| http_address(node))
        .collect();
    let made = init::make_cluster(&http, shape, secret.as_ref())?;
    if options.keys == ranges::Keys::Ordered {
        ranges::order_when_ready(&http)?;
    }
    if options.json {
        println!(
            "{}",
            serde_json::json!({ "cluster": made.cluster, "made": made.made })
        );
    } else if made.made {
        println!(
            "cluster {} is made of {}",
            made.cluster,
            counted(options.nodes.len(), "nodes")
        );
    } else {
        println!(
            "these nodes already are cluster {}: nothing was done",
            made.cluster
        );
    }
    Ok(())
}

impl Command {
    /// Returns the credential flags of a command that sends admin requests.
    fn access(&self) -> Option<&cluster::Access> {
        match self {
            Self::Shards { access, .. }
            | Self::Nodes { access, .. }
            | Self::Moves { access, .. }
            | Self::Balance { access, .. }
            | Self::Together { access, .. }
            | Self::Ranges { access, .. }
            | Self::Secret { access, .. }
            | Self::Primary { access, .. }
            | Self::Config { access, .. }
            | Self::Paused { access, .. }
            | Self::Upgrade { access, .. }
            | Self::Top(top::Options { access, .. })
            | Self::Recover(recover::Options { access, .. }) => Some(access),
            _ => None,
        }
    }
}

/// Sets the credentials that this tool sends when an HTTP port asks for a login.
fn take_credentials(command: &Command) -> Result<(), String> {
    let secret = match (command, command.access()) {
        (_, Some(access)) => {
            access.login.use_for_http();
            access.secret()?
        }
        (Command::Init(options), _) => {
            options.login.use_for_http();
            options.secret()?
        }
        _ => {
            std::env::var_os("KVORUM_SECRET_FILE").and_then(|file| Secret::read(file.as_ref()).ok())
        }
    };
    if let Some(secret) = secret {
        credentials::set_secrets(Secrets::new(secret, None));
    }
    if let Ok(password) = std::env::var("KVORUM_PASSWORD") {
        credentials::set_login(&std::env::var("KVORUM_USER").unwrap_or_default(), &password);
    }
    Ok(())
}

/// Takes the addresses and the secret that the flags have not given from a data directory. The default
/// directory only supplies the secret, and only to its own cluster.
fn use_directory(
    dir: Option<&Path>,
    command: &Command,
    named: &mut Vec<String>,
) -> Result<(), String> {
    let (default, lacks_secret) = (Path::new("kvorum-data"), credentials::secrets().is_none());
    let found = match dir {
        Some(dir) => Some(cluster_in(dir, None)?),
        None if lacks_secret && command.access().is_some() && default.is_dir() => {
            survey::cluster_at(named).and_then(|name| cluster_in(default, Some(&name)).ok())
        }
        None => None,
    };
    let Some(LocalCluster { http, secrets }) = found else {
        return Ok(());
    };
    if lacks_secret {
        credentials::set_secrets(secrets);
    }
    if dir.is_some() && named.is_empty() {
        *named = http;
    }
    Ok(())
}
