//! The result file of `bench scale`: what was measured, where and how. The dashboard and `bench chart` read
//! it.

use std::fs;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::options::Size;
use super::slices::Slice;
use crate::bench::keys::Distribution;
use crate::bench::tally::Quantiles;

/// The tag that identifies a result file.
const KIND: &str = "kvorum-scale";
const VERSION: u32 = 1;
const TITLE: &str = "Key-Value Store Performance";

#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub(crate) struct ScaleResult {
    kind: String,
    version: u32,
    pub(crate) title: String,
    /// The time of the measurement, in Unix seconds.
    pub(crate) measured_at: u64,
    kvorum: String,
    pub(crate) machine: Machine,
    pub(crate) settings: Settings,
    /// The line below the chart.
    pub(crate) caption: String,
    /// Caveats that a reader needs to judge the figures.
    pub(crate) notes: Vec<String>,
    pub(crate) points: Vec<Point>,
    pub(crate) reference: Reference,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub(crate) struct Machine {
    pub(crate) processors: usize,
    pub(crate) model: String,
    memory_bytes: u64,
    kernel: String,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub(crate) struct Settings {
    /// The number of benchmark clients that run against the largest cluster.
    pub(crate) clients: u32,
    /// The clients per node; if `None`, every size has the same number of clients.
    #[serde(default)]
    pub(crate) clients_per_node: Option<u32>,
    /// Whether the clients use the ports that present the cluster as a single Redis, not the cluster ports.
    #[serde(default)]
    pub(crate) one_redis: bool,
    pub(crate) pipeline: u32,
    pub(crate) seconds: u32,
    pub(crate) keys: u64,
    pub(crate) key_bytes: u32,
    pub(crate) value_bytes: u32,
    /// Each node's CPU share; `None` if the nodes were not limited.
    pub(crate) slice: Option<Slice>,
    /// The shortest election timeout, in milliseconds; the longest is twice that.
    pub(crate) election_ms: u64,
}

/// The results for one cluster size. The figures of reads and writes are those of the workloads `get` and
/// `set` with the first key distribution, or zero if that workload was not measured.
#[derive(Serialize, Deserialize, Clone, Default, PartialEq, Debug)]
pub(crate) struct Point {
    pub(crate) nodes: u16,
    pub(crate) shards: u16,
    pub(crate) replicas: u16,
    pub(crate) reads_per_second: f64,
    pub(crate) writes_per_second: f64,
    /// Writes applied by replicas that are not primary; each copy counts.
    pub(crate) replicated_per_second: f64,
    pub(crate) read_latency: Quantiles,
    pub(crate) write_latency: Quantiles,
    /// CPU time of all nodes together for one read, in microseconds.
    pub(crate) cpu_per_read_us: f64,
    /// CPU time of all nodes together for one write, in microseconds.
    pub(crate) cpu_per_write_us: f64,
    /// The clients' share of the CPU time of clients and nodes together.
    pub(crate) clients_cpu_share: f64,
    pub(crate) errors: u64,
    /// The results of each workload. Empty for the default: GET and SET of uniform keys, one shard per node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) loads: Vec<LoadPoint>,
}

impl Point {
    pub(super) fn size(&self) -> Size {
        Size {
            nodes: self.nodes,
            shards: self.shards,
        }
    }
}

/// The results of one workload at one cluster size. A request is one command, however many keys it has.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub(crate) struct LoadPoint {
    pub(crate) load: String,
    pub(crate) distribution: Distribution,
    pub(crate) requests_per_second: f64,
    pub(crate) latency: Quantiles,
    /// CPU time of all nodes together for one request, in microseconds.
    pub(crate) cpu_per_request_us: f64,
    /// The part of `cpu_per_request_us` that the busiest node spent.
    pub(crate) busiest_node_cpu_per_request_us: f64,
    /// Error replies, and reads that found nothing.
    pub(crate) errors: u64,
}

/// Reference figures that were not measured here, shown for comparison.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub(crate) struct Reference {
    pub(crate) name: String,
    pub(crate) points: Vec<ReferencePoint>,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub(crate) struct ReferencePoint {
    pub(crate) nodes: u16,
    pub(crate) reads_per_second: f64,
    pub(crate) writes_per_second: f64,
    pub(crate) replicated_per_second: f64,
}

impl Reference {
    /// Returns the built-in reference figures.
    fn known() -> Self {
        const FIGURES: [(u16, f64, f64, f64); 4] = [
            (1, 15_000.0, 8_000.0, 6_500.0),
            (3, 42_000.0, 23_000.0, 19_000.0),
            (5, 68_000.0, 34_000.0, 28_000.0),
            (10, 120_000.0, 65_000.0, 48_000.0),
        ];
        let point = |(nodes, reads, writes, replicated)| ReferencePoint {
            nodes,
            reads_per_second: reads,
            writes_per_second: writes,
            replicated_per_second: replicated,
        };
        Self {
            name: "reference, not measured here: ten machines with 8 processors each".to_owned(),
            points: FIGURES.map(point).to_vec(),
        }
    }
}

impl Machine {
    fn this() -> Self {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let (cpu, memory) = (read("/proc/cpuinfo"), read("/proc/meminfo"));
        let value = |text: &str, name: &str| {
            let line = text.lines().find(|line| line.starts_with(name))?;
            Some(line.split_once(':')?.1.trim().to_owned())
        };
        let kib =
            value(&memory, "MemTotal").and_then(|line| line.split(' ').next()?.parse::<u64>().ok());
        Self {
            processors: std::thread::available_parallelism().map_or(0, usize::from),
            model: value(&cpu, "model name").unwrap_or_else(|| "unknown".to_owned()),
            memory_bytes: kib.unwrap_or(0) * 1024,
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
        }
    }
}

impl ScaleResult {
    pub(crate) fn new(settings: Settings, mut notes: Vec<String>, points: Vec<Point>) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let machine = Machine::this();
        if points.iter().all(|point| point.loads.is_empty()) {
            notes.extend(findings(&points));
        }
        Self {
            kind: KIND.to_owned(),
            version: VERSION,
            title: TITLE.to_owned(),
            measured_at: now.unwrap_or_default().as_secs(),
            kvorum: env!("CARGO_PKG_VERSION").to_owned(),
            caption: caption(&machine, &settings, &points),
            machine,
            settings,
            notes,
            points,
            reference: Reference::known(),
        }
    }

    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let text = fs::read_to_string(path)
            .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        let wrong = |error: &dyn std::fmt::Display| {
            let path = path.display();
            format!("{path} is not a result file of `kvorum bench scale`: {error}")
        };
        let result: Self = serde_json::from_str(&text).map_err(|error| wrong(&error))?;
        match (&*result.kind, result.version) {
            (KIND, VERSION) => Ok(result),
            (kind, version) => Err(wrong(&format!(
                "the file has kind {kind} and version {version}"
            ))),
        }
    }

    pub(crate) fn to_json(&self) -> Result<String, String> {
        serde_json::to_string_pretty(self).map_err(|error| error.to_string())
    }
}

fn caption(machine: &Machine, settings: &Settings, points: &[Point]) -> String {
    let mut loads = points.iter().flat_map(|point| &point.loads);
    let names_pipelines = loads.any(|run| run.load.contains("-p"));
    let slice = match settings.slice {
        None => "nodes and clients share them".to_owned(),
        Some(slice) => format!("each node has {} of one", slice.processors),
    };
    let pipeline = match settings.pipeline {
        1 if names_pipelines => "one request at a time, or N in a load with -pN".to_owned(),
        1 => "one request at a time".to_owned(),
        count => format!("{count} requests at a time"),
    };
    let clients = match settings.clients_per_node {
        None => format!("{} connections", settings.clients),
        Some(count) => format!("{count} connections per node"),
    };
    let port = match settings.one_redis {
        true => " to one-Redis ports",
        false => "",
    };
    format!(
        "One machine, {} processors ({}), {slice}; {clients}{port}, {pipeline}; values of {} bytes",
        machine.processors, machine.model, settings.value_bytes
    )
}

/// Returns the mean rates and costs for this number of nodes, which may have been measured several times.
pub(super) fn mean_at(points: &[Point], nodes: u16) -> Option<Point> {
    let runs: Vec<_> = points.iter().filter(|point| point.nodes == nodes).collect();
    let mean =
        |of: fn(&Point) -> f64| runs.iter().copied().map(of).sum::<f64>() / runs.len() as f64;
    (!runs.is_empty()).then(|| Point {
        nodes,
        replicated_per_second: mean(|point| point.replicated_per_second),
        reads_per_second: mean(|point| point.reads_per_second),
        writes_per_second: mean(|point| point.writes_per_second),
        cpu_per_read_us: mean(|point| point.cpu_per_read_us),
        cpu_per_write_us: mean(|point| point.cpu_per_write_us),
        ..Point::default()
    })
}

/// Summarises the figures in sentences.
fn findings(points: &[Point]) -> Vec<String> {
    let at = |nodes| mean_at(points, nodes);
    let ratio = |new: f64, old: f64| new / old.max(1e-9);
    let mut findings = Vec::new();
    if let (Some(one), Some(three)) = (at(1), at(3)) {
        findings.push(format!(
            "From one node to three: {:.2} times the reads and {:.2} times the writes. One node keeps one \
             copy, three keep three: a write is worked on and synced three times, a read is confirmed by a \
             second node. All nodes together spend {:.1} us on a write instead of {:.1}, and {:.1} on a read \
             instead of {:.1}.",
            ratio(three.reads_per_second, one.reads_per_second),
            ratio(three.writes_per_second, one.writes_per_second),
            three.cpu_per_write_us,
            one.cpu_per_write_us,
            three.cpu_per_read_us,
            one.cpu_per_read_us,
        ));
    }
    if let (Some(three), Some(ten)) = (at(3), at(10)) {
        findings.push(format!(
            "From three nodes to ten: {:.2} times the reads and {:.2} times the writes.",
            ratio(ten.reads_per_second, three.reads_per_second),
            ratio(ten.writes_per_second, three.writes_per_second),
        ));
    }
    findings
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::bench::scale) fn sample() -> ScaleResult {
        let settings = Settings {
            clients: 5000,
            clients_per_node: None,
            one_redis: false,
            pipeline: 1,
            seconds: 10,
            keys: 1000,
            key_bytes: 16,
            value_bytes: 100,
            slice: Some(Slice::of(0.1, 5000)),
            election_ms: 5000,
        };
        let point = |nodes: u16, reads| Point {
            nodes,
            shards: nodes,
            replicas: nodes.min(3),
            reads_per_second: reads,
            writes_per_second: reads / 2.0,
            replicated_per_second: if nodes > 1 { reads } else { 0.0 },
            ..Point::default()
        };
        let points = vec![point(1, 1000.0), point(3, 2000.0), point(10, 7000.0)];
        ScaleResult::new(settings, vec!["a < b & c".to_owned()], points)
    }

    #[test]
    fn a_file_of_an_earlier_release_opens() {
        let mut old = serde_json::to_value(sample()).expect("JSON");
        let settings = old["settings"].as_object_mut().expect("settings");
        settings.retain(|name, _| name != "clients_per_node" && name != "one_redis");
        assert!(old["points"][0].get("loads").is_none());
        let read: ScaleResult = serde_json::from_value(old).expect("a result");
        assert_eq!(read.points, sample().points);
    }

    #[test]
    fn all_runs_of_a_size_count() {
        let runs = [(3, 1000.0), (10, 2000.0), (3, 3000.0), (10, 10_000.0)];
        let said = findings(&runs.map(|(nodes, rate)| Point {
            nodes,
            reads_per_second: rate,
            writes_per_second: rate + 2000.0,
            ..Point::default()
        }));
        assert!(
            said[0].contains("3.00 times the reads and 2.00 times the writes"),
            "{said:?}"
        );
    }

    #[test]
    fn a_result_says_what_it_means() {
        let result = sample();
        assert!(
            result.caption.contains("each node has 0.1 of one"),
            "{}",
            result.caption
        );
        assert!(result.notes[1].starts_with("From one node to three: 2.00 times the reads"));
        assert!(result.notes[2].contains("3.50 times the reads and 3.50 times the writes"));
        let read: ScaleResult =
            serde_json::from_str(&result.to_json().expect("JSON")).expect("a result");
        assert_eq!(read, result);
    }
}
