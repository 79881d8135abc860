//! `kvorum bench scale`: the throughput of clusters of several sizes, all on this machine.
//!
//! For each size a new cluster is started, by default with one shard for each node, so that each is primary
//! of one. Then the clients send each load in turn: by default GET, and after that SET. Each client belongs
//! to one node. At a cluster port it asks only for keys that its node serves, at a one-Redis port for any.
//!
//! On one machine, more nodes share the same CPUs and gain no throughput; such a run shows only the cost of a
//! request. With a fixed CPU share for each node ([`slices`]), a node has the same capacity at every size, as
//! on a machine of its own: that shows how a cluster scales. A node with a tenth of a CPU is ten times slower
//! in everything, so its election timeout is ten times as long.

pub(super) mod chart;
mod loads;
mod options;
pub(super) mod result;
mod slices;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use kvorum_server::config::REDIS_PORT_OFFSET;
use kvorum_server::control::client::get;
use kvorum_server::control::status::{NodeStatus, ProcessStatus};

use self::loads::{Comparison, distinct};
pub(crate) use self::options::ScaleOptions;
use self::options::Size;
use self::result::{LoadPoint, Point, ScaleResult, Settings};
use self::slices::{Slice, Slices};
use super::keys::Distribution;
use super::load::Load;
use super::run::measure;
use super::tally::{Class, Totals};
use super::{RunOptions, write};
use crate::shards::REPLICAS_DEFAULT;
use crate::up::{self, Cluster};

/// The minimum election timeout of a node with a whole CPU, in milliseconds.
const ELECTION_MS: u64 = 500;
/// The longest election timeout that a node accepts.
const ELECTION_MS_MAX: u64 = 60_000;
/// The connections that a node allows beyond the benchmark's clients.
const OTHER_CLIENTS: u32 = 100;
/// The warm-up time before a measurement, in which the nodes accept thousands of connections.
const WARM_UP: Duration = Duration::from_secs(3);
/// How long primaries may take to be spread over the nodes.
const HOME_TIMEOUT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(100);
/// The maximum number of attempts to fetch a node's counters. Under load it may be slow to answer.
const QUERIES_MAX: u32 = 10;

pub(super) fn run(options: &ScaleOptions) -> Result<(), String> {
    options.check()?;
    let binary = options.kvorum.iter().map(|path| path.display());
    let mut notes: Vec<_> = binary
        .map(|path| format!("The nodes run {path}."))
        .collect();
    let slice = permitted_slice(options).unwrap_or_else(|refusal| {
        notes.push(format!(
            "The benchmark cannot limit each node's CPU time, so the nodes share the \
             machine: {refusal}"
        ));
        None
    });
    notes.extend(overbooked(options, slice));
    for note in &notes {
        eprintln!("{note}");
    }
    let settings = Settings {
        clients: options.clients_at(options.nodes_max()),
        clients_per_node: options.clients_per_node,
        one_redis: options.one_redis,
        pipeline: options.pipeline,
        seconds: options.seconds,
        keys: options.keys,
        key_bytes: 16,
        value_bytes: options.value_size,
        election_ms: election_ms(slice),
        slice,
    };
    let mut points = Vec::new();
    for size in &options.nodes {
        points.push(measure_size(options, &settings, *size)?);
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

/// Returns each node's CPU share, if `--cpu-per-node` is set. Fails if the system does not permit it.
fn permitted_slice(options: &ScaleOptions) -> Result<Option<Slice>, String> {
    let Some(part) = options.cpu_per_node else {
        return Ok(None);
    };
    let slice = Slice::of(part, options.cpu_period_ms * 1000);
    Slices::new()?.make("kvorum-bench-trial", slice)?;
    Ok(Some(slice))
}

/// Returns a warning if the machine has too few CPUs for all nodes' shares plus the clients.
fn overbooked(options: &ScaleOptions, slice: Option<Slice>) -> Option<String> {
    let most = options.nodes_max();
    let wanted = f64::from(most) * slice?.processors;
    let cpus = std::thread::available_parallelism().map_or(0, usize::from);
    (wanted + 1.0 > cpus as f64).then(|| {
        format!(
            "{most} nodes may use {wanted:.1} CPUs and the clients need one more, but the \
             machine has {cpus}: nodes of the largest clusters get less than their share"
        )
    })
}

fn election_ms(slice: Option<Slice>) -> u64 {
    let cpus = slice.map_or(1.0, |slice| slice.processors);
    ((ELECTION_MS as f64 / cpus) as u64).min(ELECTION_MS_MAX)
}

/// Measures one cluster size on a new cluster, and removes that cluster afterwards.
fn measure_size(options: &ScaleOptions, settings: &Settings, size: Size) -> Result<Point, String> {
    let Size { nodes, shards } = size;
    eprintln!("nodes: {nodes}, shards: {shards}");
    let runtime = crate::runtime()?;
    let dir = options
        .out
        .join(format!("data-{}-{nodes}", std::process::id()));
    let clients = settings.clients + OTHER_CLIENTS;
    let arguments = [
        ("--election-ms", settings.election_ms.to_string()),
        // A node requires `--node-dead-ms` to be at least ten election timeouts.
        ("--node-dead-ms", (settings.election_ms * 100).to_string()),
        ("--max-clients", clients.to_string()),
    ];
    let arguments = arguments
        .into_iter()
        .flat_map(|(name, value)| [name.to_owned(), value]);
    let cluster = up::Options::measured(
        nodes,
        shards,
        dir.clone(),
        options.port,
        options.kvorum.clone(),
        arguments.collect(),
    );
    up::check(&cluster)?;
    let mut cluster = Cluster::new(cluster)?;
    // `slices` holds the nodes' cgroups, which can be removed only after the nodes have exited.
    let mut slices = settings.slice.map(|_| Slices::new()).transpose()?;
    let point = runtime
        .block_on(cluster.begin())
        .and_then(|_| prepare(settings, size, &cluster, slices.as_mut()))
        .and_then(|filled| measure_loads(options, size, &cluster, filled));
    runtime.block_on(cluster.stop());
    drop(slices);
    let _ = std::fs::remove_dir_all(&dir);
    point
}

/// Preloads all keys, then limits the nodes' CPU time. Returns benchmark options for cluster-mode clients.
fn prepare(
    settings: &Settings,
    size: Size,
    cluster: &Cluster,
    slices: Option<&mut Slices>,
) -> Result<RunOptions, String> {
    let nodes = cluster.running();
    let http: Vec<&str> = nodes.iter().map(|(_, _, http)| &**http).collect();
    wait_for_home(&http, size);
    let run = RunOptions {
        address: nodes.iter().map(|(_, client, _)| client.clone()).collect(),
        cluster: true,
        // Tie each client to one node only if every node leads a shard, and so has keys to serve.
        keeps_to_one: size.shards >= size.nodes,
        clients: 1,
        pipeline: 1,
        seconds: 1,
        rate: None,
        reads: 100,
        load: None,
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
    Ok(run)
}

fn measure_loads(
    options: &ScaleOptions,
    size: Size,
    cluster: &Cluster,
    filled: RunOptions,
) -> Result<Point, String> {
    let nodes = cluster.running();
    let http: Vec<&str> = nodes.iter().map(|(_, _, http)| &**http).collect();
    let mut run = RunOptions {
        clients: options.clients_at(size.nodes),
        pipeline: options.pipeline,
        seconds: options.seconds,
        warm_up: WARM_UP,
        fill: false,
        ..filled
    };
    if options.one_redis {
        let address = |node| format!("127.0.0.1:{}", options.port + REDIS_PORT_OFFSET + node);
        run.address = (1..=size.nodes).map(address).collect();
        (run.cluster, run.keeps_to_one) = (false, false);
    }
    let mut point = Point {
        nodes: size.nodes,
        shards: size.shards,
        replicas: size.nodes.min(REPLICAS_DEFAULT),
        ..Point::default()
    };
    let (mut clients_seconds, mut nodes_seconds) = (0.0, 0.0);
    for distribution in distinct(options.distribution.iter().copied()) {
        let is_first = distribution == options.distribution[0];
        for load in options.loads() {
            eprintln!("{size}, {load}, {distribution} keys");
            (run.load, run.distribution) = (Some(load), distribution);
            let before = (is_first && load == Load::SET).then(|| counted(&http, status));
            let before = before.transpose()?;
            let totals = measure(&run)?;
            let measured = load_point(load, distribution, &totals);
            if let Some(before) = before {
                let copies = copies(before, counted(&http, status)?)?;
                point.writes_per_second = measured.requests_per_second;
                point.replicated_per_second = copies * measured.requests_per_second;
                point.write_latency = measured.latency.clone();
                point.cpu_per_write_us = measured.cpu_per_request_us;
            } else if is_first && load == Load::GET {
                point.reads_per_second = measured.requests_per_second;
                point.read_latency = measured.latency.clone();
                point.cpu_per_read_us = measured.cpu_per_request_us;
            }
            clients_seconds += totals.spent.own;
            nodes_seconds += totals.spent.servers.iter().sum::<f64>();
            point.errors += measured.errors;
            (point.loads).extend(options.compares_loads().then_some(measured));
        }
    }
    point.clients_cpu_share = clients_seconds / (clients_seconds + nodes_seconds).max(1e-9);
    Ok(point)
}

fn load_point(load: Load, distribution: Distribution, totals: &Totals) -> LoadPoint {
    let count = match load.request.class() {
        Class::Read => &totals.reads,
        Class::Write => &totals.writes,
    };
    let per_request_us = |seconds: f64| seconds * 1e6 / count.requests.max(1) as f64;
    let seconds = totals.spent.servers.iter().copied();
    LoadPoint {
        load: load.to_string(),
        distribution,
        requests_per_second: count.per_second,
        latency: count.latency.clone(),
        cpu_per_request_us: per_request_us(seconds.clone().sum()),
        busiest_node_cpu_per_request_us: per_request_us(seconds.fold(0.0, f64::max)),
        errors: totals.errors.values().sum::<u64>() + totals.misses,
    }
}

fn status(http: &str) -> Option<NodeStatus> {
    get::<ProcessStatus>(http, "/api/v1/status").ok()?.status
}

/// Waits until the primaries are spread evenly over the nodes, or until a timeout.
fn wait_for_home(http: &[&str], size: Size) {
    let begin = Instant::now();
    let (nodes, shards) = (usize::from(size.nodes), usize::from(size.shards));
    let even = shards / nodes..=shards.div_ceil(nodes);
    let primaries = |http: &&str| {
        let groups = status(http).map(|status| status.groups).unwrap_or_default();
        groups.iter().filter(|group| group.role == "leader").count()
    };
    loop {
        let counts: Vec<usize> = http.iter().map(primaries).collect();
        if counts.iter().sum::<usize>() == shards && counts.iter().all(|n| even.contains(n)) {
            return;
        }
        if begin.elapsed() > HOME_TIMEOUT {
            eprintln!("  the primaries are not spread evenly over the nodes");
            return;
        }
        std::thread::sleep(POLL);
    }
}

/// The counters of all nodes, summed.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct Counted {
    replicated: u64,
    writes: u64,
}

/// Sums the counters of all nodes. Retries each node, since the sum is useless if one is missing.
fn counted(http: &[&str], ask: impl Fn(&str) -> Option<NodeStatus>) -> Result<Counted, String> {
    let mut all = Counted::default();
    for http in http {
        let status = (0..QUERIES_MAX).find_map(|time| {
            if time > 0 {
                std::thread::sleep(POLL);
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

/// Returns how often each write was applied by a follower, on average, between the two readings.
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
    match Comparison::of(&result.points) {
        Some(comparison) => table_by_load(result, &comparison),
        None => table_by_nodes(result),
    }
    for note in &result.notes {
        println!("{note}");
    }
}

fn table_by_load(result: &ScaleResult, comparison: &Comparison<'_>) {
    print!("{}", comparison.tables());
    for point in &result.points {
        for run in point.loads.iter().filter(|run| run.errors > 0) {
            println!(
                "{}, {}, {} keys: {} errors, or reads that found nothing",
                point.size(),
                run.load,
                run.distribution,
                run.errors
            );
        }
    }
}

fn table_by_nodes(result: &ScaleResult) {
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
        // The second node fails to answer its first query.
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
