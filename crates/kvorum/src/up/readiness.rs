//! When the nodes of `kvorum up` count as ready.
//!
//! The operator may have changed the cluster since it was created. A node that is drained, removed or damaged
//! never serves, and is not waited for. A node that joined later is not started here, and matters only if a
//! shard has no primary without it. Nor is a loading replica waited for while its shard has a primary.

use kvorum_server::control::overview::EMPTIED;

use crate::ctl::MANAGER;
use crate::ctl::survey::Survey;

pub(crate) struct Ready {
    /// The HTTP address of a node that is a working member.
    pub(super) http: String,
    pub(super) client: String,
    /// A line for each node that does not serve, or still loads.
    pub(super) notes: Vec<String>,
}

/// Checks the nodes at these HTTP addresses, node 1 first. An error says what the cluster is waiting for.
pub(super) fn check(own: &[String]) -> Result<Ready, String> {
    let survey = Survey::take(own);
    let later = survey.members.range(own.len() as u64 + 1..);
    let later = later.filter(|(_, member)| !own.contains(&member.http));
    let absent = later.filter(|(_, member)| member.status.is_none());
    let absent: Vec<String> = absent
        .map(|(node, _)| {
            format!("node {node} joined later and is not running: start it with `kvorum node`")
        })
        .collect();
    let waiting = |reason: String| [&[reason], &absent[..]].concat().join("; ");
    if survey.layout.is_none() {
        return Err(waiting(
            "no node knows the shard manager's state".to_owned(),
        ));
    }
    let mut notes = Vec::new();
    for (number, http) in (1..).zip(own) {
        // A node that has replaced another has a higher id.
        let here = (survey.members.iter()).filter(|(_, member)| member.http == *http);
        let running = here.max_by_key(|(_, member)| member.status.is_some());
        let node = running.map_or(number, |(node, _)| *node);
        notes.extend(
            note_on(&survey, node)
                .map_err(|reason| waiting(format!("node {node} is not ready: {reason}")))?,
        );
    }
    let mut groups = survey.needed_groups().into_iter();
    let unled = groups.find(|(id, group)| *id != MANAGER && group.primary().is_none());
    // Wait for a shard's primary only while some nodes are absent. With all nodes up, a shard without one
    // needs `kvorum ctl recover`. That command requires a running cluster, so startup must succeed.
    if let Some((shard, _)) = unled.filter(|_| !absent.is_empty()) {
        return Err(waiting(format!("shard {shard} has no primary")));
    }
    let best = survey.running().min_by_key(|status| !status.ready);
    let best = best.ok_or_else(|| waiting("no node answers".to_owned()))?;
    notes.extend(absent);
    Ok(Ready {
        http: best.addresses.http.clone(),
        client: best.addresses.client.clone(),
        notes,
    })
}

/// Checks a node. Returns `None` if it is ready, and an error if it must be waited for. Returns a note if it
/// is only loading or will never serve.
fn note_on(survey: &Survey, node: u64) -> Result<Option<String>, String> {
    let Some(member) = survey.member(node) else {
        return Ok(Some(format!("node {node} was removed from the cluster")));
    };
    if member.error.as_deref() == Some(EMPTIED) {
        return Ok(Some(format!(
            "node {node} has lost its directory, and joins as a new node"
        )));
    }
    let Some(status) = &member.status else {
        return Err(member.error.clone().unwrap_or_default());
    };
    if let Some(reason) = status
        .status
        .as_ref()
        .and_then(|status| status.lost.as_ref())
    {
        return Ok(Some(format!("node {node} is out of service: {reason}")));
    }
    let own = status.status.as_ref().filter(|_| !status.removed);
    if own.is_some_and(|own| own.serves().is_ok() && own.ready().is_err()) {
        return Ok(Some(format!(
            "node {node} serves clients, and still loads its replicas of other nodes' shards"
        )));
    }
    match (survey.is_spare(node), survey.is_drained(node)) {
        (true, true) => Ok(Some(format!("node {node} is drained and holds no data"))),
        (true, false) => Ok(Some(format!("node {node} holds no data"))),
        (false, _) => status.reason.clone().map_or(Ok(None), Err),
    }
}
