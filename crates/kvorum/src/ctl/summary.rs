//! The cluster on one screen: the shard manager, the shards, the nodes.

use kvorum_base::words::counted;
use kvorum_server::control::cluster::ClusterLayout;
use kvorum_server::control::health::SILENT_MS;
use kvorum_server::control::membership::join::CANNOT_JOIN;
use kvorum_server::control::status::catch_up::{describe, progress};
use kvorum_server::control::status::{FollowerStatus, GroupStatus, ProcessStatus};
pub(super) use kvorum_transfer::units::{amount, time};

use super::MANAGER;
use super::survey::{Answer, Group, Survey};
use super::{balance, ranges, together};

pub(super) fn print(survey: &Survey) {
    for (id, group) in &survey.groups() {
        println!("  {}", line_of(*id, group, survey.layout.as_ref()));
        let transfers = group
            .primary()
            .into_iter()
            .flat_map(|primary| transfers(survey, primary));
        for line in transfers.chain(ranges::summary(survey, *id)) {
            println!("    {line}");
        }
    }
    if let Some(line) = survey.layout.as_ref().and_then(together::summary) {
        println!("  {line}");
    }
    for (node, member) in &survey.members {
        println!("  {}", member_line(survey, *node, member));
    }
    for line in balance::summary(survey) {
        println!("  {line}");
    }
    if let Some(line) = one_redis_line(survey.running()) {
        println!("  {line}");
    }
    let survival = survey.layout.as_ref().and_then(survival_note);
    for line in damage_notes(survey)
        .chain(replacement_notes(survey))
        .chain(survival)
    {
        println!("  {line}");
    }
}

/// Returns a line for each replica that a primary is catching up, and for each slot move that it sends.
fn transfers(survey: &Survey, primary: &GroupStatus) -> impl Iterator<Item = String> {
    let running = primary
        .followers
        .iter()
        .filter(|follower| survey.answers(follower.node));
    let catch_ups = running.filter_map(|follower| {
        Some(format!(
            "the replica on node {} {}",
            follower.node,
            describe(follower.catch_up?)
        ))
    });
    let moves = survey
        .statuses()
        .filter(|status| Some(status.node) == primary.primary)
        .flat_map(|status| &status.moves)
        .filter(|moving| moving.from == primary.group);
    catch_ups.chain(moves.map(|moving| {
        let sent = progress(moving.sent_bytes, moving.bytes, moving.rate());
        let left = moving
            .left_s()
            .map(|left| format!(", {} left", time(left * 1000)));
        format!(
            "{} to shard {}: {sent}{}",
            counted(moving.slots, "slots move"),
            moving.to,
            left.unwrap_or_default()
        )
    }))
}

/// Names the nodes that have found damaged files. It is no fault once they are repaired.
fn damage_notes(survey: &Survey) -> impl Iterator<Item = String> {
    survey.members.iter().filter_map(|(node, member)| {
        let status = member.status.as_ref()?.status.as_ref()?;
        let last = status.last_damage.as_ref()?;
        let files = counted(
            status.counters.get("damaged_files").copied()?,
            "damaged files",
        );
        Some(format!(
            "Note: check the disk of node {node}, which has found {files}. The last: {last}."
        ))
    })
}

/// Names the nodes that have taken the place of a damaged or emptied one.
fn replacement_notes(survey: &Survey) -> impl Iterator<Item = String> {
    survey.statuses().filter_map(|status| {
        let old = status.replaced.as_ref()?;
        Some(format!(
            "Note: check the disk of node {}, which has replaced node {}: {}.",
            status.node, old.node, old.reason
        ))
    })
}

/// Names each zone or host whose loss the cluster would not survive. It is no fault: the operator may have
/// accepted that risk.
fn survival_note(layout: &ClusterLayout) -> Option<String> {
    let zones = layout.vital_zones.iter().map(|zone| format!("zone {zone}"));
    let all: Vec<_> = zones
        .chain(layout.vital_hosts.iter().map(|host| format!("host {host}")))
        .collect();
    (!all.is_empty()).then(|| {
        format!(
            "Note: the cluster would not survive the loss of {}.",
            all.join(" or ")
        )
    })
}

/// Formats a node's host name and zone, where known, for the end of its line in the status.
pub(super) fn labels_of(survey: &Survey, node: u64) -> String {
    let place = survey.place_of(node).unwrap_or_default();
    let labels = [("host", place.host_name()), ("zone", place.zone())];
    let shown = labels
        .map(|(label, name)| name.map_or_else(String::new, |name| format!("  {label} {name}")));
    shown.concat()
}

/// Formats the line with the addresses at which nodes serve the cluster as a single Redis; `None` if none do.
pub(crate) fn one_redis_line<'a>(nodes: impl Iterator<Item = &'a ProcessStatus>) -> Option<String> {
    let members = nodes.filter(|node| !node.removed);
    let addresses: Vec<_> = members.filter_map(|node| node.redis.as_deref()).collect();
    (!addresses.is_empty()).then(|| format!("one Redis at each of {}", addresses.join(", ")))
}

/// Formats the line of a group: its data, and the nodes of its replicas.
fn line_of(id: u64, group: &Group<'_>, manager: Option<&ClusterLayout>) -> String {
    let (leader, newest) = (group.primary(), group.newest());
    let shard = manager.and_then(|manager| manager.shards.iter().find(|shard| shard.shard == id));
    let mut line = match (id, shard) {
        (MANAGER, _) => "shard manager".to_owned(),
        (_, Some(shard)) if shard.state == "serving" => format!("shard {id} {}", shard.name),
        (_, Some(shard)) => format!("shard {id} {} ({})", shard.name, shard.state),
        (_, None) => format!("shard {id}"),
    };
    if id != MANAGER {
        let slots = shard.map_or(0, |shard| shard.slots);
        line.push_str(&format!("  {}", counted(slots, "slots")));
        if let Some(newest) = newest {
            line.push_str(&format!(
                "  {}  {}",
                counted(newest.keys, "keys"),
                amount(newest.logical_bytes)
            ));
        }
    }
    match leader {
        None => line.push_str("  NO PRIMARY"),
        Some(leader) => {
            let primary = leader
                .primary
                .map_or_else(String::new, |node| format!(" on node {node}"));
            line.push_str(&format!("  primary{primary}"));
            if !leader.followers.is_empty() {
                let followers: Vec<String> = leader
                    .followers
                    .iter()
                    .map(|follower| follower_of(leader, follower))
                    .collect();
                line.push_str(&format!(", replicas on {}", followers.join(", ")));
            }
        }
    }
    if newest.is_some_and(|newest| newest.recovered) {
        line.push_str("  once recovered without its majority");
    }
    line
}

fn follower_of(leader: &GroupStatus, follower: &FollowerStatus) -> String {
    let lag = leader.last.saturating_sub(follower.matched);
    let how = match (follower.silent_ms, lag) {
        (SILENT_MS.., _) => format!(" (silent for {} s)", follower.silent_ms / 1000),
        (_, 0) => String::new(),
        (_, lag) => format!(" ({} behind)", counted(lag, "entries")),
    };
    format!("{}{how}", follower.node)
}

pub(super) fn member_line(survey: &Survey, node: u64, member: &Answer) -> String {
    let state = match survey.known(node) {
        _ if survey.is_drained(node) => "  drained".to_owned(),
        Some(known) if known.state != "in" => format!("  {}", known.state),
        _ => String::new(),
    };
    let state = labels_of(survey, node) + &state;
    let Some(status) = &member.status else {
        let down = survey.down(member).unwrap_or_default();
        return format!("node {node}  http {}{state}  {down}", member.http);
    };
    let health = match &status.reason {
        _ if survey.is_spare(node) => "holds no data".to_owned(),
        None => "ready".to_owned(),
        Some(reason) => format!("not ready: {reason}"),
    };
    let (client, http) = (&status.addresses.client, &status.addresses.http);
    let votes =
        || (survey.groups().get(&MANAGER)?.newest()).map(|manager| manager.voters.contains(&node));
    let duty = match survey.is_drained(node) && votes() == Some(true) {
        true => ", but still votes in the shard manager",
        false => "",
    };
    format!(
        "node {node}  {client}  http {http}  version {}  pid {}{state}  {health}{duty}",
        status.version, status.pid
    )
}

fn is_joining(process: &ProcessStatus) -> bool {
    (process.reason.as_ref()).is_some_and(|reason| reason.starts_with(CANNOT_JOIN))
}

/// Formats the status line for an address that the user gave, but at which no cluster member runs.
pub(super) fn outsider_line(survey: &Survey, outsider: &Answer) -> String {
    let Some(status) = &outsider.status else {
        return outsider.error.clone().unwrap_or_default();
    };
    let what = match (outsider.cluster(), outsider.node) {
        (Some(other), _) if !survey.is_own(outsider) => {
            format!("belongs to another cluster, {other}")
        }
        (Some(_), Some(node)) if survey.answers(node) => {
            format!("is a second process of node {node}. Stop the one whose directory is a copy.")
        }
        (Some(_), Some(node)) => format!("was node {node}, which is removed. Stop it."),
        (None, _) if survey.cluster.is_some() && !is_joining(status) => {
            "has an empty directory. To add it to this cluster, start it with --join.".to_owned()
        }
        _ => format!(
            "not ready: {}",
            status.reason.as_deref().unwrap_or_default()
        ),
    };
    format!("{}  pid {}  {what}", outsider.http, status.pid)
}
