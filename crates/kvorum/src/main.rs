//! The kvorum binary: nodes, routers, the operator's tools, and a whole cluster on one machine.

mod arguments;
mod bench;
mod ctl;
mod directory;
mod environment;
mod login;
mod mr;
mod shards;
mod up;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use kvorum_client::printable;
use kvorum_features as _;
use kvorum_secret::without_credentials;
use kvorum_server::config::NodeOptions;
use kvorum_server::router::RouterOptions;

/// Every request and reply allocates and frees small blocks on one thread. mimalloc does that twice as fast
/// as the system allocator, and needs the same memory per key.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

// Deliberate bugs exist only to test the simulator. A release build with them must not compile.
const _: () = assert!(!kvorum_node::PLANTED || cfg!(debug_assertions));

/// A sharded, replicated, linearizable key-value store that speaks the Redis protocol.
///
/// `kvorum up` starts a whole cluster on this machine; `redis-cli -p 7379` talks to it.
#[derive(Parser)]
#[command(name = "kvorum", version, about, long_about)]
#[command(after_help = concat!("Build: ", env!("BUILD_NAME")))]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start a cluster on this machine, with one process per node
    Up(up::Options),
    /// Run one node
    #[command(
        long_about = "Run one node.\n\nA node with an empty directory joins through --join, or waits for \
             `kvorum ctl init`. You can also give each setting in the environment variable shown, or in the \
             configuration file under the name of the flag without its leading dashes."
    )]
    Node(Box<NodeOptions>),
    /// Run a router, which presents the cluster to clients as a single Redis server
    #[command(
        long_about = "Run a router, which presents the cluster to clients as a single Redis \
             server.\n\nAny Redis client can use a router. The router finds the node for each key, \
             accepts commands, transactions and scripts over the keys of any shards, and waits \
             through failovers. A router keeps no data and needs no directory: run as many as you \
             like, next to the clients or behind a load balancer."
    )]
    Router(Box<RouterOptions>),
    /// Create, inspect and change a cluster
    Ctl(ctl::Options),
    /// Measure a node, a router, a cluster or any Redis
    Bench(bench::Options),
    /// Run MapReduce jobs over files
    Mr(mr::Options),
    /// Print the completions for a shell
    Completions { shell: clap_complete::Shell },
    /// Write a manual page for each command into a folder
    Manual { folder: PathBuf },
}

fn runtime() -> Result<tokio::runtime::Runtime, String> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build();
    runtime.map_err(|error| format!("cannot start: {error}"))
}

fn main() -> ExitCode {
    let command = arguments::parse::<Arguments>().command;
    let warnings = environment::warnings(&Arguments::command());
    // Nodes and routers write the warnings into their logs instead, which may be JSON.
    if !matches!(command, Command::Node(_) | Command::Router(_)) && !environment::is_local_worker()
    {
        for warning in &warnings {
            eprintln!("kvorum: warning: {}", printable(warning));
        }
    }
    let result = match command {
        Command::Node(options) => {
            return kvorum_server::process::run_node(*options, &warnings, mr::pages);
        }
        Command::Router(options) => return kvorum_server::router::run_router(*options, &warnings),
        Command::Up(options) => up::run(options),
        Command::Ctl(options) => {
            end_with_the_reader();
            ctl::run(options)
        }
        Command::Bench(options) => bench::run(options),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Arguments::command(), "kvorum", &mut script);
            end_with_the_reader();
            print!("{}", String::from_utf8_lossy(&script));
            Ok(())
        }
        Command::Manual { folder } => std::fs::create_dir_all(&folder)
            .and_then(|()| clap_mangen::generate_to(Arguments::command(), &folder))
            .map_err(|error| format!("cannot write to {}: {error}", folder.display())),
        Command::Mr(options) => match mr::run(options) {
            Ok(code) => return code,
            Err(error) => Err(error.to_string()),
        },
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("kvorum: {}", printable(without_credentials(&error)));
            ExitCode::FAILURE
        }
    }
}

/// The exit code when the reader of the output exits, as in `kvorum ctl ... | head`: that of SIGPIPE.
const BROKEN_PIPE: i32 = 128 + 13;

/// Makes this process exit quietly when its output has no reader any more. The standard library panics then,
/// since Rust programs ignore SIGPIPE.
fn end_with_the_reader() {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let text = panic.payload().downcast_ref::<String>();
        if text.is_some_and(|text| text.starts_with("failed printing to stdout")) {
            std::process::exit(BROKEN_PIPE);
        }
        usual(panic);
    }));
}
