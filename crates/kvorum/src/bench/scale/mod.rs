//! `kvorum bench scale`: how much clusters of several sizes do, all on this machine.
//!
//! For each size a new cluster is started, one shard for each node, so that each is primary of one. Then all
//! connections read, and after that all write; each belongs to one node and asks for keys that it serves.
//! So there are as many connections as were asked for, at every size.
//!
//! On one machine more nodes share the same processors, and do not do more. What can be seen so is what a
//! request costs. With a slice for each node ([`slices`]) every node has as much as it would have at any
//! other size, as on machines of their own: that shows how a cluster grows. A node with a tenth of a
//! processor is ten times slower in everything, so its election timeout is ten times as long.

pub(super) mod chart;
pub(super) mod result;
mod slices;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{Args, value_parser};
use kvorum_server::control::client::get;
use kvorum_server::control::status::{NodeStatus, ProcessStatus};

use self::result::{Point, ScaleResult, Settings};
use self::slices::{Slice, Slices};
use super::keys::Distribution;
use super::run::measure;
use super::tally::Totals;
use super::{RunOptions, write};
use crate::shards::REPLICAS_DEFAULT;
use crate::up::{self, Cluster};

/// The shortest election timeout of a node with a whole processor, in milliseconds.
const ELECTION_MS: u64 = 500;
/// The longest that a node takes.
const ELECTION_MS_MAX: u64 = 60_000;
/// Connections of a node that are not this program's load.
const OTHER_CLIENTS: u32 = 100;
/// How long all clients are at work before it counts: thousands of connections are taken first.
const WARM_UP: Duration = Duration::from_secs(3);
/// How long primaries may take to be spread over the nodes.
const HOME_PATIENCE: Duration = Duration::from_secs(90);
const LOOK: Duration = Duration::from_millis(100);
/// How often a node is asked what it has counted. Under load it may be slow to answer.
const ASKED_MAX: u32 = 10;

#[derive(Args, Clone)]
pub(crate) struct ScaleOptions {
    /// Cluster sizes to measure, in nodes
    #[arg(
        long, value_name = "N,...", value_delimiter = ',', default_value = "1,3,5,10",
        value_parser = value_parser!(u16).range(1..=49)
    )]
    nodes: Vec<u16>,
    /// Number of concurrent clients
    #[arg(
        long,
        value_name = "N",
        default_value_t = 5000,
        value_parser = value_parser!(u32).range(1..=50_000)
    )]
    clients: u32,
    /// Number of requests that a client sends before it waits for replies
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u32).range(1..=10_000))]
    pipeline: u32,
    /// Duration of the read phase and of the write phase at each size, in seconds
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(u32).range(1..))]
    seconds: u32,
    /// Number of distinct keys
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = value_parser!(u64).range(1000..))]
    keys: u64,
    /// Size of a value, in bytes
    #[arg(
        long,
        value_name = "SIZE",
        default_value_t = 100,
        value_parser = super::size::<1, 1_048_576>
    )]
    value_size: u32,
    /// Limit each node to this share of a processor, at most 1. Uses a control group and needs root
    #[arg(long, value_name = "PART", value_parser = part)]
    cpu_per_node: Option<f64>,
    /// Directory for the result file, the chart and the nodes' temporary data
    #[arg(long, value_name = "DIR", default_value = "./kvorum-bench")]
    out: PathBuf,
    /// Node i (from 1) uses the ports PORT + i, + 50 + i, + 100 + i and + 200 + i
    #[arg(long, value_name = "PORT", default_value_t = 17000)]
    port: u16,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

fn part(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(part) if (0.01..=1.0).contains(&part) => Ok(part),
        _ => Err("give a share of one processor, from 0.01 to 1".into()),
    }
}

/// Measures all sizes; prints and writes the result.
pub(super) fn run(options: &ScaleOptions) -> Result<(), String> {
    let mut notes = Vec::new();
    let slice = permitted_slice(options).unwrap_or_else(|refusal| {
        notes.push(format!(
            "The benchmark cannot limit each node's processor time, so the nodes share the \
             machine: {refusal}"
        ));
        None
    });
    notes.extend(overbooked(options, slice));
    for note in &notes {
        eprintln!("{note}");
    }
    let settings = Settings {
        clients: options.clients,
        pipeline: options.pipeline,
        seconds: options.seconds,
        keys: options.keys,
        key_bytes: 16,
        value_bytes: options.value_size,
        election_ms: election_ms(slice),
        slice,
    };
    let mut points = Vec::new();
    for nodes in &options.nodes {
        points.push(measure_size(options, &settings, *nodes)?);
    }
    let result = ScaleResult::new(settings, notes, points);
    let json = result.to_json()?;
    let path = options
        .out
        .join(format!("scale-{}.json", result.measured_at));
    write(&path, &format!("{json}\n"))?;
    let image = path.with_extension("svg");
    write(&image, &chart::draw(&result))?;
    if options.json {
        println!("{json}");
    } else {
        table(&result);
        println!("{}\n{}", path.display(), image.display());
    }
    Ok(())
}

/// The slice that every node gets, if that was asked for; an error if the system does not permit it.
fn permitted_slice(options: &ScaleOptions) -> Result<Option<Slice>, String> {
    let Some(part) = options.cpu_per_node else {
        return Ok(None);
    };
    let slice = Slice::of(part);
    Slices::new()?.make("kvorum-bench-trial", slice)?;
    Ok(Some(slice))
}

/// A warning, if the machine cannot give all slices and the clients theirs.
fn overbooked(options: &ScaleOptions, slice: Option<Slice>) -> Option<String> {
    let most = options.nodes.iter().max()?;
    let wanted = f64::from(*most) * slice?.processors;
    let processors = std::thread::available_parallelism().map_or(0, usize::from);
    (wanted + 1.0 > processors as f64).then(|| {
        format!(
            "{most} nodes may use {wanted:.1} processors and the clients need one more, but the \
             machine has {processors}: nodes of the largest clusters get less than their share"
        )
    })
}

fn election_ms(slice: Option<Slice>) -> u64 {
    let processors = slice.map_or(1.0, |slice| slice.processors);
    ((ELECTION_MS as f64 / processors) as u64).min(ELECTION_MS_MAX)
}

/// One size: a new cluster, which is gone afterwards.
fn measure_size(options: &ScaleOptions, settings: &Settings, nodes: u16) -> Result<Point, String> {
    eprintln!("nodes: {nodes}");
    let runtime = crate::runtime()?;
    let dir = options
        .out
        .join(format!("data-{}-{nodes}", std::process::id()));
    let clients = settings.clients + OTHER_CLIENTS;
    let arguments = [
        ("--election-ms", settings.election_ms.to_string()),
        // It must be at least ten of those.
        ("--node-dead-ms", (settings.election_ms * 100).to_string()),
        ("--max-clients", clients.to_string()),
    ];
    let arguments = arguments
        .into_iter()
        .flat_map(|(name, value)| [name.to_owned(), value]);
    let cluster = up::Options::measured(nodes, dir.clone(), options.port, arguments.collect());
    up::check(&cluster)?;
    let mut cluster = Cluster::new(cluster)?;
    // They can only be removed when the nodes have ended.
    let mut slices = settings.slice.map(|_| Slices::new()).transpose()?;
    let point = runtime
        .block_on(cluster.begin())
        .and_then(|_| load(settings, &cluster, slices.as_mut()));
    runtime.block_on(cluster.stop());
    drop(slices);
    let _ = std::fs::remove_dir_all(&dir);
    point
}

/// Fills, reads and writes.
fn load(
    settings: &Settings,
    cluster: &Cluster,
    slices: Option<&mut Slices>,
) -> Result<Point, String> {
    let nodes = cluster.running();
    let http: Vec<&str> = nodes.iter().map(|(_, _, http)| &**http).collect();
    wait_for_home(&http);
    let run = RunOptions {
        address: nodes.iter().map(|(_, client, _)| client.clone()).collect(),
        cluster: true,
        keeps_to_one: true,
        clients: 1,
        pipeline: 1,
        seconds: 1,
        rate: None,
        reads: 100,
        keys: settings.keys,
        key_size: settings.key_bytes,
        value_size: settings.value_bytes,
        distribution: Distribution::Uniform,
        slots: None,
        fill: true,
        login: crate::login::LoginFlags::default(),
        tls: kvorum_tls::Flags::default(),
        seed: 1,
        json: false,
        out: None,
        warm_up: Duration::ZERO,
        servers: nodes.iter().map(|(process, _, _)| *process).collect(),
    };
    measure(&run)?;
    if let (Some(slices), Some(slice)) = (slices, settings.slice) {
        for process in &run.servers {
            slices.put(*process, slice)?;
        }
    }
    let reads = RunOptions {
        clients: settings.clients,
        pipeline: settings.pipeline,
        seconds: settings.seconds,
        warm_up: WARM_UP,
        fill: false,
        ..run
    };
    let read = measure(&reads)?;
    let before = counted(&http, status)?;
    let wrote = measure(&RunOptions { reads: 0, ..reads })?;
    let after = counted(&http, status)?;
    let copies = copies(before, after)?;
    Ok(point(http.len() as u16, &read, &wrote, copies))
}

fn point(nodes: u16, read: &Totals, wrote: &Totals, copies: f64) -> Point {
    let per = |seconds: f64, count: u64| seconds * 1e6 / count.max(1) as f64;
    let (clients, servers) = (
        read.spent.own + wrote.spent.own,
        read.spent.servers + wrote.spent.servers,
    );
    let errors = |totals: &Totals| totals.errors.values().sum::<u64>() + totals.misses;
    Point {
        nodes,
        shards: nodes,
        replicas: nodes.min(REPLICAS_DEFAULT),
        reads_per_second: read.reads.per_second,
        writes_per_second: wrote.writes.per_second,
        replicated_per_second: copies * wrote.writes.per_second,
        read_latency: read.reads.latency.clone(),
        write_latency: wrote.writes.latency.clone(),
        cpu_per_read_us: per(read.spent.servers, read.reads.requests),
        cpu_per_write_us: per(wrote.spent.servers, wrote.writes.requests),
        clients_cpu_share: clients / (clients + servers).max(1e-9),
        errors: errors(read) + errors(wrote),
    }
}

fn status(http: &str) -> Option<NodeStatus> {
    get::<ProcessStatus>(http, "/api/v1/status").ok()?.status
}

/// Waits until every node is primary of one shard. After some time it is measured as it is.
fn wait_for_home(http: &[&str]) {
    let begin = Instant::now();
    let leads_one = |http: &&str| {
        let groups = status(http).map(|status| status.groups).unwrap_or_default();
        groups.iter().filter(|group| group.role == "leader").count() == 1
    };
    while !http.iter().all(leads_one) {
        if begin.elapsed() > HOME_PATIENCE {
            eprintln!("  some nodes are primary of several shards, others of none");
            return;
        }
        std::thread::sleep(LOOK);
    }
}

/// What all nodes together have counted.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct Counted {
    replicated: u64,
    writes: u64,
}

/// Asks every node, each again until it answers: with one left out the sum would say nothing.
fn counted(http: &[&str], ask: impl Fn(&str) -> Option<NodeStatus>) -> Result<Counted, String> {
    let mut all = Counted::default();
    for http in http {
        let status = (0..ASKED_MAX).find_map(|time| {
            if time > 0 {
                std::thread::sleep(LOOK);
            }
            ask(http)
        });
        let status = status.ok_or_else(|| format!("{http} does not report its counters"))?;
        let counter = |name: &str| status.counters.get(name).copied().unwrap_or(0);
        all.replicated += counter("replicated");
        all.writes += counter("writes");
    }
    Ok(all)
}

/// How many copies were made of each write. What was written before the measurement and behind it counts too.
fn copies(before: Counted, after: Counted) -> Result<f64, String> {
    let replicated = after.replicated.checked_sub(before.replicated);
    let writes = after.writes.checked_sub(before.writes);
    match (replicated, writes) {
        (Some(replicated), Some(writes)) => Ok(replicated as f64 / writes.max(1) as f64),
        _ => Err("a node restarted during the measurement".to_owned()),
    }
}

fn table(result: &ScaleResult) {
    println!("{}\n{}\n", result.title, result.caption);
    println!(
        "nodes copies      reads/s     writes/s replicated/s  read p99 ms write p99 ms  us/read us/write \
         clients' part"
    );
    for point in &result.points {
        println!(
            "{:5} {:6} {:12.0} {:12.0} {:12.0} {:12.1} {:12.1} {:8.1} {:8.1} {:12.0} %",
            point.nodes,
            point.replicas,
            point.reads_per_second,
            point.writes_per_second,
            point.replicated_per_second,
            point.read_latency.p99_ms,
            point.write_latency.p99_ms,
            point.cpu_per_read_us,
            point.cpu_per_write_us,
            point.clients_cpu_share * 100.0
        );
        if point.errors > 0 {
            println!("      {} errors, or reads that found nothing", point.errors);
        }
    }
    println!("\n{}:", result.reference.name);
    for point in &result.reference.points {
        println!(
            "{:5} {:6} {:12.0} {:12.0} {:12.0}",
            point.nodes,
            "",
            point.reads_per_second,
            point.writes_per_second,
            point.replicated_per_second
        );
    }
    println!();
    for note in &result.notes {
        println!("{note}");
    }
}

/// `kvorum bench chart`.
#[derive(Args, Clone)]
pub(crate) struct ChartOptions {
    /// A result file of `kvorum bench scale`
    #[arg(value_name = "FILE")]
    result: PathBuf,
    /// File for the chart [default: next to the result file]
    #[arg(long, value_name = "FILE.svg")]
    out: Option<PathBuf>,
}

/// Draws the chart of an earlier result, and prints its table.
pub(super) fn redraw(options: &ChartOptions) -> Result<(), String> {
    let result = ScaleResult::read(&options.result)?;
    let beside = || options.result.with_extension("svg");
    let path = options.out.clone().unwrap_or_else(beside);
    write(&path, &chart::draw(&result))?;
    table(&result);
    println!("{}", path.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn a_node_that_does_not_answer_at_once_is_not_left_out() {
        let status = NodeStatus {
            counters: [("replicated".to_owned(), 20), ("writes".to_owned(), 10)].into(),
            ..NodeStatus::default()
        };
        let asked = Cell::new(0);
        // The second node has no answer to the first question.
        let ask = |_: &str| {
            asked.set(asked.get() + 1);
            (asked.get() != 2).then(|| status.clone())
        };
        let all = counted(&["a", "b"], ask).expect("both answer");
        assert_eq!((all.replicated, all.writes), (40, 20));
        assert!(counted(&["a"], |_| None).is_err());
    }

    #[test]
    fn counters_that_have_fallen_are_no_result() {
        let at = |replicated, writes| Counted { replicated, writes };
        assert_eq!(copies(at(10, 5), at(30, 15)), Ok(2.0));
        assert!(copies(at(10, 5), at(9, 15)).is_err());
    }
}
