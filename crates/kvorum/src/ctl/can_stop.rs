//! `kvorum ctl nodes can-stop`: whether the cluster keeps serving without a node, or without a host.

use std::fmt;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Args;
use kvorum_server::control::client::get_soon;
use kvorum_server::control::discovery::ports::{STATUS_PATH, http_address};
use kvorum_server::control::status::ProcessStatus;

use super::cluster::print_json;
use super::hosts;
use super::survey::{Survey, facts};

/// How long replicas may take to apply the entries that were committed at the first poll.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(250);

#[derive(Args)]
pub(super) struct Options {
    /// Number of the node, or its client or HTTP address
    #[arg(required_unless_present = "host")]
    node: Option<String>,
    /// Check all nodes of this host together, instead of one node
    #[arg(long, value_name = "NAME", conflicts_with = "node")]
    host: Option<String>,
    /// Keep checking until it is safe to stop, for at most this time, such as 10m
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = humantime::parse_duration)]
    wait: Duration,
}

/// The node or host that is to be stopped.
#[derive(Clone, Copy)]
enum Target<'a> {
    Node(&'a str),
    Host(&'a str),
}

impl fmt::Display for Target<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => write!(f, "node {node}"),
            Self::Host(host) => write!(f, "host {host}"),
        }
    }
}

pub(super) fn run(named: &[String], options: &Options, json: bool) -> Result<(), String> {
    let target = match (&options.host, &options.node) {
        (Some(host), _) => Target::Host(host),
        (None, node) => Target::Node(node.as_deref().expect("clap requires a node or a host")),
    };
    let (began, mut told) = (Instant::now(), String::new());
    let reasons = loop {
        let reasons = obstacles(named, target).unwrap_or_else(|why| vec![why]);
        if reasons.is_empty() || began.elapsed() >= options.wait {
            break reasons;
        }
        if told != reasons[0] {
            told.clone_from(&reasons[0]);
            eprintln!("waiting: {told}");
        }
        sleep(PAUSE);
    };
    if json {
        print_json(&serde_json::json!({ "can_stop": reasons.is_empty(), "reasons": reasons }))?;
    }
    if !reasons.is_empty() {
        return Err(format!(
            "{target} must not stop now:\n  {}",
            reasons.join("\n  ")
        ));
    }
    if !json {
        println!("{target} can stop");
    }
    Ok(())
}

fn obstacles(named: &[String], target: Target<'_>) -> Result<Vec<String>, String> {
    if matches!(target, Target::Node(address) if is_in_no_cluster(address)) {
        return Ok(Vec::new());
    }
    let first = Survey::take_answered(named)?;
    let began = Instant::now();
    let nodes = match target {
        Target::Host(host) => hosts::nodes_on(&first, host)?,
        Target::Node(node) => vec![member_of(&first, node).ok_or_else(|| {
            format!("The cluster has no node {node}: see `kvorum ctl nodes list`. For a host, give --host.")
        })?],
    };
    loop {
        sleep(PAUSE);
        let now = Survey::take(named);
        let obstacles = facts(&now, &[]).obstacles_to_stopping(&nodes, &facts(&first, &[]));
        if obstacles.is_empty() || began.elapsed() >= APPLY_TIMEOUT {
            return Ok(obstacles);
        }
    }
}

/// Returns true if the process at an address was removed from its cluster, or has none yet.
fn is_in_no_cluster(address: &str) -> bool {
    let ask = || get_soon::<ProcessStatus>(&http_address(address), STATUS_PATH);
    address.parse::<u64>().is_err()
        && ask().is_ok_and(|process| {
            process.removed || matches!(&*process.state, "uninitialised" | "prepared")
        })
}

/// Finds the member with this number or address. If several had the address, takes the newest: only it can
/// run.
fn member_of(survey: &Survey, text: &str) -> Option<u64> {
    let advertising = || {
        let nodes = survey.layout.iter().flat_map(|layout| &layout.nodes);
        let here = nodes.filter(|known| known.http == text || known.client == text);
        here.map(|known| known.node).max()
    };
    let answering = || {
        let process: ProcessStatus = get_soon(&http_address(text), STATUS_PATH).ok()?;
        process.node().filter(|_| process.cluster == survey.cluster)
    };
    let node = text.parse().ok().or_else(advertising).or_else(answering)?;
    survey.member(node).map(|_| node)
}
