//! The nodes of one host, and `kvorum ctl nodes drain --host`.
//!
//! The shard manager drains nodes, not hosts. So a node that joins the host later is not drained, and one
//! that restarts on another host stays drained.

use std::collections::BTreeSet;

use kvorum_server::control::cluster::OperatorCommand;
use kvorum_server::control::health::named;

use super::MANAGER;
use super::cluster::{Access, print_json, submit};
use super::survey::{Survey, facts};

/// Most hosts that an error lists.
const LISTED_MAX: usize = 20;

/// Returns the nodes on a host. Nodes are matched by host name, or by IP address where a name is missing.
/// Fails if there are none.
pub(super) fn nodes_on(survey: &Survey, host: &str) -> Result<Vec<u64>, String> {
    let places = survey
        .members
        .keys()
        .filter_map(|node| survey.place_of(*node));
    let there = Vec::from_iter(places.filter(|place| place.host() == host));
    let is_here = |node: &u64| {
        (survey.place_of(*node))
            .is_some_and(|place| there.iter().any(|one| one.shares_host(&place)))
    };
    let nodes = Vec::from_iter(survey.members.keys().copied().filter(is_here));
    if !nodes.is_empty() {
        return Ok(nodes);
    }
    let hosts = hosts_of(survey, survey.members.keys().copied());
    let more = if hosts.len() > LISTED_MAX {
        " and more"
    } else {
        ""
    };
    Err(format!(
        "The cluster has no host {host:?}. Its hosts are {}{more}.",
        Vec::from_iter(hosts.into_iter().take(LISTED_MAX)).join(", ")
    ))
}

fn hosts_of(survey: &Survey, nodes: impl Iterator<Item = u64>) -> BTreeSet<String> {
    let places = nodes.filter_map(|node| survey.place_of(node));
    places.map(|place| place.host().to_owned()).collect()
}

/// Drains all nodes of a host, or lets them have replicas again.
pub(super) fn drain(
    survey: &Survey,
    host: &str,
    draining: bool,
    access: &Access,
) -> Result<(), String> {
    let (nodes, entrances) = (nodes_on(survey, host)?, survey.entrances()?);
    if draining && let Some(why) = facts(survey, &[]).obstacle_to_draining(&nodes) {
        return Err(format!(
            "host {host} cannot be drained: {why}. Add nodes on other hosts first. For a short absence, \
             `kvorum ctl nodes can-stop --host {host}` is enough"
        ));
    }
    for (done, &node) in nodes.iter().enumerate() {
        submit(
            &entrances,
            &OperatorCommand::DrainNode { node, draining },
            access,
        )
        .map_err(|why| match done {
            0 => why.to_string(),
            _ => format!(
                "{why}. The order holds for {} so far: repeat the command",
                named("node", &nodes[..done])
            ),
        })?;
    }
    match access.json {
        true => print_json(&serde_json::json!({ "text": "done", "nodes": nodes }))?,
        false => println!("done: {}", named("node", &nodes)),
    }
    if draining {
        print_outlook(survey, &nodes);
    }
    Ok(())
}

/// Prints what remains to be done for these drained nodes, and what the cluster will lack without them.
fn print_outlook(survey: &Survey, nodes: &[u64]) {
    eprintln!(
        "Only the order is recorded. Keep the nodes and their directories until 'kvorum ctl status' shows \
         them as drained."
    );
    let known = survey.layout.iter().flat_map(|layout| &layout.nodes);
    let left = known.filter(|known| known.state == "in" && !nodes.contains(&known.node));
    let left = Vec::from_iter(left.map(|known| known.node));
    if hosts_of(survey, left.iter().copied()).len() < 3 {
        eprintln!(
            "WARNING: with fewer than three hosts left, the cluster may not survive the loss of another."
        );
    }
    let groups = survey.groups();
    let manager = groups.get(&MANAGER).and_then(|group| group.newest());
    let voters = manager.map_or(0, |manager| manager.voters.len());
    if left.len() < voters {
        eprintln!(
            "The shard manager has {voters} replicas, but only {} nodes are left, so some stay on this host. To \
             remove its nodes, first add others or lower the number with 'kvorum ctl shards replicas 0 N'.",
            left.len()
        );
    }
}
