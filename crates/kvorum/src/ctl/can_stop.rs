//! `kvorum ctl nodes can-stop`: whether the cluster keeps serving without a node.

use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Args;
use kvorum_server::control::client::get_soon;
use kvorum_server::control::discovery::ports::{STATUS_PATH, http_address};
use kvorum_server::control::status::ProcessStatus;

use super::cluster::print_json;
use super::headline::facts;
use super::survey::Survey;

/// How long replicas may take to apply what was committed at the first look.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two looks at the cluster.
const PAUSE: Duration = Duration::from_millis(250);

#[derive(Args)]
pub(super) struct Options {
    /// Number of the node, or its client or HTTP address
    node: String,
    /// Ask again until the node can stop, for at most this time, such as 10m
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = humantime::parse_duration)]
    wait: Duration,
}

pub(super) fn run(named: &[String], options: &Options, json: bool) -> Result<(), String> {
    let (began, node, mut told) = (Instant::now(), &options.node, String::new());
    let reasons = loop {
        let reasons = obstacles(named, node).unwrap_or_else(|why| vec![why]);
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
            "node {node} must not stop now:\n  {}",
            reasons.join("\n  ")
        ));
    }
    if !json {
        println!("node {node} can stop");
    }
    Ok(())
}

fn obstacles(named: &[String], node: &str) -> Result<Vec<String>, String> {
    let first = Survey::take_answered(named)?;
    let began = Instant::now();
    let node = member_of(&first, node)
        .ok_or_else(|| format!("The cluster has no node {node}: see `kvorum ctl nodes list`."))?;
    loop {
        sleep(PAUSE);
        let now = Survey::take(named);
        let obstacles = facts(&now, &[]).obstacles_to_stopping(node, &facts(&first, &[]));
        if obstacles.is_empty() || began.elapsed() >= APPLY_TIMEOUT {
            return Ok(obstacles);
        }
    }
}

/// The member with this number or address. Of several members at one address, only the newest can run.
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
