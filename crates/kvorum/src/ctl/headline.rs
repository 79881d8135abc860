//! The first lines of `kvorum ctl status`: the worst thing that is true, and what the operator can do.

use kvorum_server::control::cluster::Picture;
use kvorum_server::control::status::{NodeStatus, last_heard};

use super::MANAGER;
use super::survey::{Group, Survey};

/// A replica that its primary has not heard for so long is not in step.
pub(super) const SILENT_MS: u64 = 1000;
/// A recovery loses data, so it is mentioned only when a majority has been silent for so many seconds.
const LOST_S: u64 = 10;
/// A node that has just started has no room in its log until its first segment is made.
const START_MS: u64 = 2000;
/// Most nodes or shards that a line names.
const NAMED_MAX: usize = 8;

/// The first line, and the lines of advice below it.
pub(super) fn lines(survey: &Survey) -> Vec<String> {
    let advice = [majority_advice(survey), upgrade(survey)];
    let advice = advice.into_iter().flatten().map(|line| format!("  {line}"));
    [headline(survey)].into_iter().chain(advice).collect()
}

fn headline(survey: &Survey) -> String {
    let is_new = survey.cluster.is_none() && survey.all().any(|answer| answer.status.is_some());
    if is_new {
        return "no cluster yet: make one with `kvorum ctl init`".to_owned();
    }
    let (Some(cluster), Some(_)) = (&survey.cluster, survey.running().next()) else {
        return "NO NODE ANSWERS: the cluster is stopped, or runs elsewhere (--cluster)".to_owned();
    };
    let faults = [outage(survey), node_fault(survey)];
    let faults = faults
        .into_iter()
        .flatten()
        .reduce(|worse, bad| format!("{worse}; {bad}"));
    let Some(picture) = &survey.picture else {
        let faults = faults.map_or_else(String::new, |faults| format!("{faults}; "));
        return format!("cluster {cluster}: {faults}no node knows the shard manager's state");
    };
    format!(
        "cluster {cluster}: {} nodes, {} shards, config {}, {}",
        picture.nodes.len(),
        picture.shards.len(),
        picture.config,
        faults
            .or_else(|| lesser_fault(survey))
            .unwrap_or_else(|| work(survey, picture))
    )
}

/// The groups that do not serve. A primary that has just lost its majority does not know it yet.
fn outage(survey: &Survey) -> Option<String> {
    let unled = groups_where(survey, |_, group| group.primary().is_none());
    unled
        .map(|groups| format!("NO PRIMARY for {groups}"))
        .or_else(|| {
            let groups = without_majority(survey, |node| !survey.answers(node))?;
            Some(format!("NO MAJORITY answers for {groups}"))
        })
}

/// The faults of nodes that need the operator, the worst first.
fn node_fault(survey: &Survey) -> Option<String> {
    let runs_twice = |node| {
        let mut outsiders = survey.outsiders.iter();
        outsiders.any(|other| survey.is_own(other) && other.node == Some(node))
    };
    let is_full = |node| {
        status_of(survey, node).is_some_and(|status| {
            status.disk_full && status.lost.is_none() && status.uptime_ms >= START_MS
        })
    };
    let is_down = |node| !survey.answers(node) && !survey.is_drained(node);
    let faults = [
        nodes_are(survey, "RUNNING TWICE", runs_twice),
        nodes_are(survey, "OUT OF DISK SPACE", is_full),
        nodes_are(survey, "DAMAGED", |node| is_damaged(survey, node)),
        nodes_are(survey, "DOWN", is_down),
    ];
    let faults: Vec<String> = faults.into_iter().flatten().collect();
    (!faults.is_empty()).then(|| faults.join("; "))
}

/// Nodes that answer, but do not take part.
fn lesser_fault(survey: &Survey) -> Option<String> {
    let groups = survey.needed_groups();
    let is_unheard = |node| {
        let primaries = groups.values().filter_map(Group::primary);
        let mut followers = primaries.flat_map(|primary| &primary.followers);
        followers.any(|follower| follower.node == node && follower.silent_ms >= SILENT_MS)
    };
    let is_unready = |node| {
        let status = survey
            .member(node)
            .and_then(|member| member.status.as_ref());
        status.is_some_and(|status| !status.ready) && !survey.is_spare(node)
    };
    nodes_are(survey, "not ready", is_unready)
        .or_else(|| nodes_are(survey, "not heard by a primary", is_unheard))
}

/// What a cluster without a fault is doing.
fn work(survey: &Survey, picture: &Picture) -> String {
    let is_stuck = |node| {
        survey
            .known(node)
            .is_some_and(|known| known.state == "draining" && known.replicas > 0)
    };
    let shards = picture.shards.iter();
    let short = shards.filter(|shard| shard.nodes.len() < usize::from(shard.replicas_wanted));
    let short: Vec<u64> = short.map(|shard| shard.shard).collect();
    let stopped = nodes_are(survey, "drained and stopped", |node| !survey.answers(node));
    let doing = match (picture.moves.len(), picture.orders.len()) {
        (0, 0) if !short.is_empty() => format!("too few replicas of {}", named("shard", &short)),
        (0, 0) if !picture.settled => "some slots or replicas are not in place yet".to_owned(),
        (0, 0) => nodes_are(survey, "draining, but not empty yet", is_stuck)
            .unwrap_or_else(|| "everything is where it should be".to_owned()),
        (0, orders) => format!("open orders: {orders}"),
        (moves, orders) => format!("open moves: {moves}, other open orders: {orders}"),
    };
    match stopped {
        Some(stopped) => format!("{stopped}; {doing}"),
        None => doing,
    }
}

fn majority_advice(survey: &Survey) -> Option<String> {
    let is_away = |node| !survey.answers(node) || is_damaged(survey, node);
    let is_lost =
        |node| is_damaged(survey, node) || (is_away(node) && survey.silent_s(node) >= Some(LOST_S));
    without_majority(survey, is_away)?;
    let start =
        "Start the nodes that are down: a shard serves only while most of its replicas run.";
    Some(match without_majority(survey, is_lost) {
        Some(_) => format!("{start} If they are lost for good, see `kvorum ctl recover`."),
        None => start.to_owned(),
    })
}

/// The nodes whose program keeps the cluster at a lower level than another node's program knows.
fn upgrade(survey: &Survey) -> Option<String> {
    let level_max = |node: u64| match status_of(survey, node) {
        Some(status) => Some(status.level_max),
        None => last_heard(node, survey.running())?.level_max,
    };
    let newest = survey
        .members
        .keys()
        .filter_map(|node| level_max(*node))
        .max()?;
    let is_older = |node| level_max(node).is_some_and(|level| level < newest);
    let groups = survey.needed_groups();
    let levels = groups
        .values()
        .filter_map(Group::primary)
        .map(|primary| primary.level);
    let is_held_back = levels.max().is_some_and(|level| level < newest);
    let older = nodes_are(survey, "still running an older program", is_older);
    let unheard = || {
        nodes_are(survey, "not back yet", |node| {
            is_held_back && level_max(node).is_none()
        })
    };
    Some(format!(
        "The upgrade to level {newest} is unfinished: {}.",
        older.or_else(unheard)?
    ))
}

fn status_of(survey: &Survey, node: u64) -> Option<&NodeStatus> {
    survey.member(node)?.status.as_ref()?.status.as_ref()
}

fn is_damaged(survey: &Survey, node: u64) -> bool {
    status_of(survey, node).is_some_and(|status| status.lost.is_some())
}

/// The groups of which half of the voters or more are away.
fn without_majority(survey: &Survey, is_away: impl Fn(u64) -> bool) -> Option<String> {
    groups_where(survey, |id, group| {
        let mut shards = survey.picture.iter().flat_map(|picture| &picture.shards);
        let placed = || {
            shards
                .find(|shard| shard.shard == id)
                .map(|shard| &shard.nodes)
        };
        let voters = group.newest().map(|newest| &newest.voters);
        voters
            .filter(|voters| !voters.is_empty())
            .or_else(placed)
            .is_some_and(|voters| {
                2 * voters.iter().filter(|node| is_away(**node)).count() >= voters.len()
            })
    })
}

/// "shards 1, 2 and the shard manager", if there are such groups.
fn groups_where(survey: &Survey, is_meant: impl Fn(u64, &Group<'_>) -> bool) -> Option<String> {
    let groups = survey.needed_groups().into_iter();
    let meant: Vec<u64> = groups
        .filter(|(id, group)| is_meant(*id, group))
        .map(|(id, _)| id)
        .collect();
    match meant.as_slice() {
        [] => None,
        [MANAGER] => Some("the shard manager".to_owned()),
        [MANAGER, shards @ ..] => Some(format!("{} and the shard manager", named("shard", shards))),
        shards => Some(named("shard", shards)),
    }
}

/// "nodes 2, 3 are DOWN", if there are such members.
fn nodes_are(survey: &Survey, what: &str, is_meant: impl Fn(u64) -> bool) -> Option<String> {
    let nodes: Vec<u64> = survey
        .members
        .keys()
        .copied()
        .filter(|node| is_meant(*node))
        .collect();
    let verb = if nodes.len() == 1 { "is" } else { "are" };
    (!nodes.is_empty()).then(|| format!("{} {verb} {what}", named("node", &nodes)))
}

fn named(noun: &str, numbers: &[u64]) -> String {
    let shown: Vec<String> = numbers.iter().take(NAMED_MAX).map(u64::to_string).collect();
    let shown = shown.join(", ");
    match numbers.len() {
        1 => format!("{noun} {shown}"),
        ..=NAMED_MAX => format!("{noun}s {shown}"),
        all => format!("{noun}s {shown} and {} more", all - NAMED_MAX),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::super::survey::Answer;
    use super::*;

    /// The lines for a settled cluster of three nodes with one shard. A node's status is a sound one of a
    /// program without levels, with these fields changed; `null` is a node that is down.
    fn said(changes: [Value; 3]) -> String {
        let members = (1..).zip(changes).map(|(node, changes): (u64, Value)| {
            let role = if node == 1 { "leader" } else { "follower" };
            let group = |id: u64| json!({"group": id, "role": role, "voters": [1, 2, 3]});
            let status = changes.as_object().map(|changes| {
                let mut status = json!({"node": node, "manager": group(0), "groups": [group(1)]});
                status
                    .as_object_mut()
                    .expect("fields")
                    .extend(changes.clone());
                let process = json!({
                    "state": "started", "version": "", "pid": 1, "members": [], "ready": true,
                    "status": status,
                    "addresses": {"client": "", "replica": "", "peer": "", "http": ""},
                });
                from_value(process).expect("a status")
            });
            (
                node,
                Answer {
                    http: String::new(),
                    node: Some(node),
                    status,
                    error: None,
                },
            )
        });
        let mut picture = Picture {
            settled: true,
            shards: vec![Default::default()],
            ..Picture::default()
        };
        (picture.shards[0].shard, picture.shards[0].slots) = (1, 16384);
        let survey = Survey {
            cluster: Some("c".to_owned()),
            picture: Some(picture),
            members: members.collect(),
            ..Survey::default()
        };
        let text = lines(&survey).join("\n");
        text.split_once("config 0, ")
            .expect("a headline")
            .1
            .to_owned()
    }

    #[test]
    fn the_worst_thing_stands_first() {
        let (sound, down) = (|| json!({}), || Value::Null);
        assert_eq!(
            said([sound(), sound(), sound()]),
            "everything is where it should be"
        );
        assert_eq!(said([sound(), down(), sound()]), "node 2 is DOWN");
        assert_eq!(
            said([json!({"groups": []}), sound(), sound()]),
            "NO PRIMARY for shard 1"
        );
        assert_eq!(
            said([down(), sound(), sound()]),
            "NO PRIMARY for shard 1 and the shard manager; node 1 is DOWN"
        );
        assert_eq!(
            said([
                sound(),
                down(),
                json!({"disk_full": true, "uptime_ms": 9000})
            ]),
            "node 3 is OUT OF DISK SPACE; node 2 is DOWN"
        );
        assert_eq!(
            said([sound(), sound(), json!({"lost": "a segment"})]),
            "node 3 is DAMAGED"
        );
    }

    #[test]
    fn a_recovery_is_mentioned_only_when_a_majority_is_long_gone() {
        let after = |ms: u64| {
            let peers = json!([{"node": 2, "silent_ms": 3_600_000}, {"node": 3, "silent_ms": ms}]);
            said([json!({"peers": peers}), Value::Null, Value::Null])
        };
        assert!(after(500).starts_with("NO MAJORITY"), "{}", after(500));
        assert!(!after(500).contains("recover"), "{}", after(500));
        assert!(after(10_000).contains("kvorum ctl recover"));
    }

    #[test]
    fn an_upgrade_is_mentioned_only_while_it_is_unfinished() {
        let (old, new) = (|| json!({}), || json!({"level_max": 2}));
        assert_eq!(
            said([old(), new(), old()]),
            "everything is where it should be\n  The upgrade to level 2 is unfinished: nodes 1, 3 are still \
             running an older program."
        );
        assert!(said([new(), new(), Value::Null]).ends_with("node 3 is not back yet."));
        assert!(!said([new(), new(), new()]).contains("upgrade"));
        assert!(!said([old(), old(), Value::Null]).contains("upgrade"));
    }
}
