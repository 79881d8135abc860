//! The flags of `kvorum bench scale`.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, value_parser};

use super::loads::distinct;
use crate::bench::keys::Distribution;
use crate::bench::load::Load;
use crate::shards::{Shards, shape};

/// The maximum number of nodes; the ports of more would overlap.
const NODES_MAX: u16 = 49;

#[derive(Args, Clone)]
pub(crate) struct ScaleOptions {
    /// Cluster sizes to measure, each as NODES or NODES:SHARDS. By default there is one shard per node
    #[arg(
        long,
        value_name = "N[:SHARDS],...",
        value_delimiter = ',',
        default_value = "1,3,5,10"
    )]
    pub(super) nodes: Vec<Size>,
    /// Loads to measure at each size: get, set, mget-N or mset-N with N keys, or script, which copies
    /// one key to another. Append -pN for pipelines of N requests. `all` stands for
    /// get,set,get-p16,set-p16,mget-10,mset-10,script [default: get,set]
    #[arg(long, value_name = "LOAD,...", value_delimiter = ',', value_parser = load_group)]
    loads: Vec<LoadGroup>,
    /// How the clients choose keys. Each load runs once with each distribution
    #[arg(
        long,
        value_name = "NAME,...",
        value_enum,
        value_delimiter = ',',
        default_value = "uniform"
    )]
    pub(super) distribution: Vec<Distribution>,
    /// Connect the clients to the ports that serve the cluster as a single Redis, not to the cluster ports
    #[arg(long)]
    pub(super) one_redis: bool,
    /// Number of concurrent clients
    #[arg(
        long,
        value_name = "N",
        default_value_t = 5000,
        value_parser = value_parser!(u32).range(1..=50_000)
    )]
    clients: u32,
    /// Number of concurrent clients at each node, so that larger clusters have more clients
    #[arg(
        long, value_name = "N", conflicts_with = "clients",
        value_parser = value_parser!(u32).range(1..=1000)
    )]
    pub(super) clients_per_node: Option<u32>,
    /// Number of requests that a client sends before it waits for replies
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u32).range(1..=10_000))]
    pub(super) pipeline: u32,
    /// Duration of each load at each size, in seconds
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(u32).range(1..))]
    pub(super) seconds: u32,
    /// Number of distinct keys
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = value_parser!(u64).range(1000..))]
    pub(super) keys: u64,
    /// Size of a value, in bytes
    #[arg(
        long,
        value_name = "SIZE",
        default_value_t = 100,
        value_parser = crate::bench::size::<1, 1_048_576>
    )]
    pub(super) value_size: u32,
    /// Limit each node to this share of one CPU, at most 1. Uses a control group (cgroup) and needs root
    #[arg(long, value_name = "PART", value_parser = part)]
    pub(super) cpu_per_node: Option<f64>,
    /// Scheduling period for --cpu-per-node, in milliseconds. It grows if a node's share of it is below 1 ms
    #[arg(
        long, value_name = "MS", default_value_t = 5, requires = "cpu_per_node",
        value_parser = value_parser!(u32).range(1..=1000)
    )]
    pub(super) cpu_period_ms: u32,
    /// Start the nodes from this kvorum binary [default: the running one]
    #[arg(long, value_name = "FILE")]
    pub(super) kvorum: Option<PathBuf>,
    /// Directory for the result file, the chart and the nodes' temporary data
    #[arg(long, value_name = "DIR", default_value = "./kvorum-bench")]
    pub(super) out: PathBuf,
    /// Node i (from 1) uses the ports PORT + i, + 50 + i, + 100 + i and + 200 + i
    #[arg(long, value_name = "PORT", default_value_t = 17000)]
    pub(super) port: u16,
    /// Print the result as JSON
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Size {
    pub(super) nodes: u16,
    pub(super) shards: u16,
}

impl FromStr for Size {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (nodes, shards) = text.split_once(':').unwrap_or((text, text));
        match (nodes.parse(), shards.parse()) {
            (Ok(nodes @ 1..=NODES_MAX), Ok(shards @ 1..)) => Ok(Self { nodes, shards }),
            _ => Err(format!(
                "give 1 to {NODES_MAX} nodes, or nodes:shards such as 3:1"
            )),
        }
    }
}

impl fmt::Display for Size {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.nodes, self.shards)
    }
}

/// The loads that one name in `--loads` stands for.
#[derive(Clone)]
struct LoadGroup(Vec<Load>);

fn load_group(text: &str) -> Result<LoadGroup, String> {
    Ok(LoadGroup(match text {
        "all" => Load::ALL.to_vec(),
        _ => vec![text.parse()?],
    }))
}

impl ScaleOptions {
    pub(super) fn loads(&self) -> Vec<Load> {
        match self.loads.is_empty() {
            true => vec![Load::GET, Load::SET],
            false => distinct(self.loads.iter().flat_map(|group| group.0.clone())),
        }
    }

    /// Returns true if more than the default GET and SET runs are wanted. Results are then listed per
    /// workload.
    pub(super) fn compares_loads(&self) -> bool {
        !self.loads.is_empty()
            || self.distribution != [Distribution::Uniform]
            || self.nodes.iter().any(|size| size.shards != size.nodes)
    }

    pub(super) fn nodes_max(&self) -> u16 {
        self.nodes.iter().map(|size| size.nodes).max().unwrap_or(1)
    }

    pub(super) fn clients_at(&self, nodes: u16) -> u32 {
        (self.clients_per_node).map_or(self.clients, |count| count * u32::from(nodes))
    }

    /// Validates the options for all cluster sizes up front, so that a mistake cannot abort a long benchmark.
    pub(super) fn check(&self) -> Result<(), String> {
        for load in self.loads().into_iter().filter(|_| !self.one_redis) {
            load.check_for_cluster_client("add --one-redis")?;
        }
        self.nodes.iter().try_for_each(|size| {
            let shards = Some(Shards::Count(size.shards));
            shape(shards, None, size.nodes).check(size.nodes.into())
        })
    }
}

fn part(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(part) if (0.01..=1.0).contains(&part) => Ok(part),
        _ => Err("give a share of one CPU, from 0.01 to 1".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_has_a_shard_for_each_node_unless_it_says_otherwise() {
        let size = |nodes, shards| Ok(Size { nodes, shards });
        assert_eq!("5".parse(), size(5, 5));
        assert_eq!("3:1".parse(), size(3, 1));
        for wrong in ["0", "50", "3:0", "3:", "3:auto"] {
            assert!(wrong.parse::<Size>().is_err(), "{wrong}");
        }
    }
}
