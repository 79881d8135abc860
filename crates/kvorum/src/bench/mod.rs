//! `kvorum bench`: a load generator for any server that speaks the Redis protocol.
//!
//! Closed loop: each client sends its next requests when the last ones are answered, which measures
//! throughput. Open loop (`--rate`): requests are due on a fixed schedule, whatever the server does, which
//! measures latency at that load. A latency is counted from the moment the request was due, so a server that
//! stalls for a second is charged for all requests of that second, not for one (the "coordinated omission" of
//! closed loops).
//!
//! `bench scale` measures clusters of several sizes, which it starts itself.
//!
//! One thread generates the load. On a machine that also runs the server, the two compete for CPU time.

mod client;
mod cpu;
mod keys;
mod load;
mod report;
mod run;
mod scale;
mod tally;

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand, value_parser};
use kvorum_server::control::discovery::ports::client_address;

use self::keys::Distribution;
use self::load::Load;
use self::tally::Class;
use crate::login::LoginFlags;

#[derive(Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Send reads and writes to a node, a router, a cluster or any Redis, and measure the result
    Run(Box<RunOptions>),
    /// Start clusters of several sizes on this machine and measure each one
    ///
    /// At each size, all connections first read and then write, or send each of --loads in turn. The command
    /// writes a file for the dashboard, a chart and a table. The nodes share the machine with each other and
    /// with the clients. With --cpu-per-node, each node gets the same share of a CPU at every size, which
    /// shows how a cluster scales.
    Scale(scale::ScaleOptions),
    /// Redraw the chart of a `bench scale` result, and print its table
    Chart(scale::ChartOptions),
}

/// The load to send, and the servers to send it to.
#[derive(Args, Clone)]
pub(crate) struct RunOptions {
    /// Server addresses; the clients spread over them. With --cluster, name any nodes of the
    /// cluster
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        default_value = "127.0.0.1:7379"
    )]
    address: Vec<String>,
    /// Send each request to the owner of its slot and follow redirects, as a cluster client does
    #[arg(long)]
    cluster: bool,
    /// With --cluster: each client connects to one node only and requests only that node's keys
    #[arg(long = "one-node-each", requires = "cluster")]
    keeps_to_one: bool,
    /// Number of concurrent clients
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = value_parser!(u32).range(1..=100_000))]
    clients: u32,
    /// Number of requests that a client sends before it waits for replies
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u32).range(1..=10_000))]
    pipeline: u32,
    /// Duration of the measurement, in seconds
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(u32).range(1..))]
    seconds: u32,
    /// Run an open loop: all clients together send this many requests per second, on a fixed
    /// schedule
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Percentage of requests that are reads (GET); the rest are writes (SET)
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = value_parser!(u32).range(0..=100))]
    reads: u32,
    /// Send only one kind of request: get, set, mget-N or mset-N with N keys, or script, which
    /// copies one key to another. Append -pN for pipelines of N requests, as in get-p16
    #[arg(long, value_name = "LOAD", conflicts_with = "reads")]
    load: Option<Load>,
    /// Number of distinct keys
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = value_parser!(u64).range(1..))]
    keys: u64,
    /// Size of a key, in bytes
    #[arg(long, value_name = "SIZE", default_value_t = 16, value_parser = size::<13, 1024>)]
    key_size: u32,
    /// Size of a value, in bytes
    #[arg(long, value_name = "SIZE", default_value_t = 100, value_parser = size::<1, 33_554_432>)]
    value_size: u32,
    /// How the clients choose keys: uniformly, or by a Zipf distribution with exponent 0.99
    #[arg(long, value_enum, default_value_t = Distribution::Uniform)]
    distribution: Distribution,
    /// Use only keys in these slots, such as 0-999
    #[arg(long, value_name = "A-B", value_parser = slots)]
    slots: Option<RangeInclusive<u16>>,
    /// Write every key once before the measurement, so that no read misses
    #[arg(long)]
    fill: bool,
    #[command(flatten)]
    login: LoginFlags,
    /// Random seed; the same seed requests the same keys
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    /// Also write the result as JSON to this file
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    tls: kvorum_tls::Flags,
    /// The warm-up time, in which requests are not counted
    #[arg(skip)]
    warm_up: Duration,
    /// The ids of server processes whose CPU time is also measured
    #[arg(skip)]
    servers: Vec<u32>,
}

impl RunOptions {
    fn depth(&self) -> u32 {
        (self.load.and_then(|load| load.pipeline)).unwrap_or(self.pipeline)
    }

    fn reads_percent(&self) -> u32 {
        match self.load.map(|load| load.request.class()) {
            None => self.reads,
            Some(Class::Read) => 100,
            Some(Class::Write) => 0,
        }
    }
}

fn slots(text: &str) -> Result<RangeInclusive<u16>, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse::<u16>(), last.parse::<u16>()) {
        (Ok(first), Ok(last)) if first <= last && last < 16384 => Ok(first..=last),
        _ => Err("give one slot or a range within 0-16383, such as 0-999".into()),
    }
}

pub(crate) fn run(options: Options) -> Result<(), String> {
    match options.command {
        Command::Run(mut options) => {
            if let Some(load) = options.load.filter(|_| options.cluster) {
                load.check_for_cluster_client("leave out --cluster, and name one-Redis ports")?;
            }
            options.tls.install(kvorum_tls::Role::Tool, None)?;
            for address in &mut options.address {
                *address = client_address(address)?;
            }
            run::run(&options)
        }
        Command::Scale(options) => scale::run(&options),
        Command::Chart(options) => scale::redraw(&options),
    }
}

/// Parses a size between `LEAST` and `MOST` bytes.
fn size<const LEAST: u32, const MOST: u32>(text: &str) -> Result<u32, String> {
    kvorum_base::size::parse_size(text, LEAST.into()..=MOST.into()).map(|bytes| bytes as u32)
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    std::fs::write(path, text).map_err(|error| format!("cannot write {}: {error}", path.display()))
}
