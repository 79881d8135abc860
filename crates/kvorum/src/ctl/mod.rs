//! `kvorum ctl`: the operator's side.

mod cluster;
mod headline;
mod import;
pub(crate) mod init;
mod nodes;
pub(crate) mod picture;
mod recover;
mod secret;
mod status;
pub(crate) mod survey;
mod together;
mod wal;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use kvorum_secret::Secret;
use kvorum_server::control::ports::http_address;
use kvorum_server::credentials;
use kvorum_server::identity::Shape;
use kvorum_server::secrets::Secrets;

pub(crate) use self::import::backup::on_schedule as back_up_on_schedule;
use self::survey::entrances;
use crate::up::{REPLICAS_DEFAULT, SHARDS_DEFAULT};

/// The group of the shard manager.
pub(crate) const MANAGER: u64 = 0;

#[derive(Args)]
pub(crate) struct Options {
    /// Client or HTTP addresses of some nodes or routers of a running cluster: the other nodes are found
    /// through them [default: 127.0.0.1:7201,127.0.0.1:7202,127.0.0.1:7203]
    #[arg(
        long,
        global = true,
        env = "KVORUM_CLUSTER",
        value_name = "ADDR,...",
        value_delimiter = ','
    )]
    cluster: Vec<String>,
    #[command(flatten)]
    tls: kvorum_tls::Flags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Make one cluster of fresh nodes; once
    ///
    /// All nodes must be running. Either all of them become one cluster, or nothing happens. After a
    /// crash in the middle the same command goes on where it was.
    Init(InitOptions),
    /// Say how the cluster and each of its nodes do
    Status(StatusOptions),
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
    /// List, cancel and limit moves of slots
    Moves {
        #[command(subcommand)]
        command: cluster::Moves,
        #[command(flatten)]
        access: cluster::Access,
    },
    /// List the slots that were brought together because they are used together; switch that off or on
    Together {
        #[command(subcommand)]
        command: together::Together,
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
    /// Hand primaries over
    Primary {
        #[command(subcommand)]
        command: cluster::Primary,
        #[command(flatten)]
        access: cluster::Access,
    },
    /// Show which shard should have which slots, now or in an earlier config
    Config {
        #[command(subcommand)]
        command: cluster::Config,
        #[command(flatten)]
        access: cluster::Access,
    },
    /// Go on with one replica where a majority is lost for good
    ///
    /// A shard, or the shard manager, serves only while a majority of its voters answers. If the others will
    /// never come back, one that is left can go on alone: it keeps all that it has, and what only the lost
    /// ones had is gone, acknowledged or not. Without --i-accept-loss nothing is done; it is shown which
    /// replicas are left and how far each of them is. Without --shard everything without a majority is
    /// recovered, the shard manager first. What is let go never counts again, even if it comes back.
    Recover(recover::Options),
    /// Copy a running Redis or Valkey, or its RDB or AOF files, into the cluster
    ///
    /// Strings, hashes, lists, sets, sorted sets and streams with their deadlines; the source is only read.
    /// Then every key is compared. Types of modules are not copied: they are named at the end. Keys that
    /// kvorum has already are a reason not to begin, unless --replace or --skip says what to do with them.
    /// After an interruption the same command with --replace goes on: it writes only what differs.
    Import(Box<import::Options>),
    /// Write the keys of the cluster into an RDB file
    ///
    /// All databases with their deadlines, as RDB version 10: Redis 7.0, Valkey and their successors load it.
    /// The file is of one moment if this machine reaches the nodes. If not, each key is read at another time.
    Export(import::export::Options),
    /// Write a backup of one moment into a folder or an object store; list and verify backups
    ///
    /// A backup has the keys of all databases, the functions, the users and the settings of CONFIG SET.
    /// Writes stand still for a moment at its beginning. If the cluster still holds the views of the last
    /// backup in the folder, only what differs is written. An interrupted backup harms no other.
    Backup(import::backup::Options),
    /// Fill an empty cluster from a backup, or add some of its keys to a cluster in use
    ///
    /// The cluster may have any number of shards. Its clients are told LOADING until the restore has ended.
    /// After an interruption the same command goes on, and --give-up leaves the cluster empty. With --match
    /// the cluster stays in use, and gets only keys.
    Restore(import::backup::restore::Options),
    /// Look into a node's log
    #[command(subcommand)]
    Wal(WalCommand),
}

#[derive(Args)]
struct InitOptions {
    /// Client or HTTP addresses of all nodes of the new cluster
    #[arg(long, value_name = "ADDR,...", value_delimiter = ',', required = true)]
    nodes: Vec<String>,
    /// Shards of the new cluster
    #[arg(long, value_name = "N", default_value_t = SHARDS_DEFAULT)]
    shards: u16,
    /// Replicas of each shard, each on another node [default: 3, or as many as there are nodes]
    #[arg(long, value_name = "N")]
    replicas: Option<u16>,
    /// File with the secret that all nodes were started with (needed beyond loopback)
    #[arg(long, env = "KVORUM_SECRET_FILE", value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Answer in JSON
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
struct StatusOptions {
    /// Show each replica as its node sees it: terms, indexes, hashes
    #[arg(long)]
    replicas: bool,
    /// Answer in JSON
    #[arg(long)]
    json: bool,
}

#[derive(Subcommand)]
enum WalCommand {
    /// Print every record of a data directory's log; changes nothing
    Dump {
        /// The data directory of a node
        dir: PathBuf,
    },
}

pub(crate) fn run(options: Options) -> Result<(), String> {
    let Options {
        cluster: named,
        tls,
        command,
    } = options;
    tls.install(kvorum_tls::Role::Tool, None)?;
    take_credentials(&command)?;
    match command {
        Command::Init(options) => init(&options),
        Command::Status(options) => status::run(&named, options.replicas, options.json),
        Command::Shards { command, access } => cluster::shards(&named, command, &access),
        Command::Nodes { command, access } => nodes::run(&named, &command, &access),
        Command::Moves { command, access } => {
            cluster::moves(&entrances(&named)?, &command, &access)
        }
        Command::Together { command, access } => {
            together::run(&entrances(&named)?, &command, &access)
        }
        Command::Secret { command, access } => secret::run(&entrances(&named)?, &command, &access),
        Command::Primary { command, access } => {
            cluster::primary(&entrances(&named)?, command, &access)
        }
        Command::Config { command, access } => {
            cluster::config(&entrances(&named)?, &command, &access)
        }
        Command::Recover(options) => recover::run(&entrances(&named)?, &options),
        Command::Import(options) => import::run(&named, &options),
        Command::Export(options) => import::export::run(&named, &options),
        Command::Backup(options) => import::backup::run(&named, &options),
        Command::Restore(options) => import::backup::restore::run(&named, &options),
        Command::Wal(WalCommand::Dump { dir }) => wal::dump(&dir),
    }
}

fn init(options: &InitOptions) -> Result<(), String> {
    let secret = options
        .secret_file
        .as_deref()
        .map(Secret::read)
        .transpose()?;
    let nodes = u16::try_from(options.nodes.len()).unwrap_or(u16::MAX);
    let shape = Shape {
        shards: options.shards,
        replicas: options.replicas.unwrap_or(nodes.min(REPLICAS_DEFAULT)),
    };
    let http: Vec<String> = options
        .nodes
        .iter()
        .map(|node| http_address(node))
        .collect();
    let made = init::make_cluster(&http, shape, secret.as_ref())?;
    if options.json {
        println!(
            "{}",
            serde_json::json!({ "cluster": made.cluster, "made": made.made })
        );
    } else if made.made {
        println!(
            "cluster {} is made of {} nodes",
            made.cluster,
            options.nodes.len()
        );
    } else {
        println!(
            "these nodes already are cluster {}: nothing was done",
            made.cluster
        );
    }
    Ok(())
}

/// What this tool shows where an HTTP port asks for a login.
fn take_credentials(command: &Command) -> Result<(), String> {
    let secret = match command {
        Command::Shards { access, .. }
        | Command::Nodes { access, .. }
        | Command::Moves { access, .. }
        | Command::Together { access, .. }
        | Command::Secret { access, .. }
        | Command::Primary { access, .. }
        | Command::Config { access, .. }
        | Command::Recover(recover::Options { access, .. }) => access.secret().ok().flatten(),
        Command::Init(options) => options
            .secret_file
            .as_deref()
            .map(Secret::read)
            .transpose()?,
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
