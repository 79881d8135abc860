//! The first lines of `kvorum ctl status`: the cluster's worst fault, and what the operator can do.

use kvorum_base::words::counted;
use kvorum_server::control::cluster::ClusterLayout;
use kvorum_server::control::health::Facts;
use kvorum_server::control::membership::join::{CANNOT_JOIN, NEW_NODE};
use kvorum_server::control::status::last_contact;

use super::survey::{Group, Survey};

/// A recovery loses data, so it is suggested only when a majority has been silent for this many seconds.
const LOST_S: u64 = 10;

/// Returns the headline of `kvorum ctl status`, and the lines of advice below it.
pub(super) fn lines(survey: &Survey, facts: &Facts<'_>) -> Vec<String> {
    let has_pause = |node| {
        facts
            .status(node)
            .is_some_and(|status| status.replicas().any(|one| one.paused_at.is_some()))
    };
    let paused = (survey.members.keys().any(|node| has_pause(*node)))
        .then(|| "A command keeps killing nodes: see `kvorum ctl paused list`.".to_owned());
    let advice = [
        paused,
        majority_advice(survey, facts),
        upgrade(survey, facts),
    ];
    let advice = advice.into_iter().flatten().map(|line| format!("  {line}"));
    [headline(survey, facts)]
        .into_iter()
        .chain(advice)
        .collect()
}

fn headline(survey: &Survey, facts: &Facts<'_>) -> String {
    let is_new = survey.cluster.is_none() && survey.all().any(|answer| answer.status.is_some());
    if is_new {
        let mut reasons = survey
            .all()
            .flat_map(|answer| answer.status.as_ref()?.reason.as_ref());
        return match reasons.find(|reason| reason.starts_with(CANNOT_JOIN)) {
            Some(reason) => format!("no cluster answers: {reason}"),
            None => format!("no cluster yet: {NEW_NODE}"),
        };
    }
    let (Some(cluster), Some(_)) = (&survey.cluster, survey.running().next()) else {
        let stopped = "the cluster is stopped, or runs elsewhere (--cluster)";
        let why = survey.login_demand().map_or(stopped, String::as_str);
        return format!("NO NODE ANSWERS: {why}");
    };
    let faults = facts
        .faults()
        .into_iter()
        .map(|fault| fault.summary)
        .reduce(|worse, bad| format!("{worse}; {bad}"));
    let Some(layout) = &survey.layout else {
        let faults = faults.map_or_else(String::new, |faults| format!("{faults}; "));
        return format!("cluster {cluster}: {faults}no node knows the shard manager's state");
    };
    format!(
        "cluster {cluster}: {}, {}, config {}, {}",
        counted(layout.nodes.len(), "nodes"),
        counted(layout.shards.len(), "shards"),
        layout.config,
        faults.unwrap_or_else(|| work(survey, facts, layout))
    )
}

/// Describes the work in progress of a cluster without faults.
fn work(survey: &Survey, facts: &Facts<'_>, layout: &ClusterLayout) -> String {
    let is_stuck = |node| {
        survey
            .known(node)
            .is_some_and(|known| known.state == "draining" && known.replicas > 0)
    };
    let stopped = facts.nodes_are("drained and stopped", |node| !survey.answers(node));
    let doing = match (layout.moves.len(), layout.orders.len()) {
        (0, 0) if !layout.settled => "some slots or replicas are not in place yet".to_owned(),
        (0, 0) => facts
            .nodes_are("draining, but not empty yet", is_stuck)
            .unwrap_or_else(|| "everything is where it should be".to_owned()),
        (0, orders) => format!("open orders: {orders}"),
        (moves, orders) => format!("open moves: {moves}, other open orders: {orders}"),
    };
    match stopped {
        Some(stopped) => format!("{stopped}; {doing}"),
        None => doing,
    }
}

fn majority_advice(survey: &Survey, facts: &Facts<'_>) -> Option<String> {
    let is_damaged = |node| {
        facts
            .status(node)
            .is_some_and(|status| status.lost.is_some())
    };
    let is_away = |node| !survey.answers(node) || is_damaged(node);
    let is_lost =
        |node| is_damaged(node) || (is_away(node) && survey.silent_s(node) >= Some(LOST_S));
    facts.without_majority(is_away)?;
    // If no node can come back, the steps of the faults name the recovery or the restore.
    facts.members.keys().find(|node| facts.may_return(**node))?;
    let start =
        "Start the nodes that are down: a shard serves only while most of its replicas run.";
    Some(match facts.without_majority(is_lost) {
        Some(_) => format!("{start} If they are lost for good, see `kvorum ctl recover`."),
        None => start.to_owned(),
    })
}

/// Explains why the cluster's level (feature version) is below the highest that some node's binary supports.
fn upgrade(survey: &Survey, facts: &Facts<'_>) -> Option<String> {
    let level_max = |node: u64| match facts.status(node) {
        Some(status) => Some(status.level_max),
        None => last_contact(node, survey.running())?.level_max,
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
    if super::upgrade::keeps_way_back(survey) {
        return Some(format!(
            "The upgrade to level {newest} is held: see `kvorum ctl upgrade status`."
        ));
    }
    let older = facts.nodes_are("still running an older version", is_older);
    let unheard = || {
        facts.nodes_are("not back yet", |node| {
            is_held_back && level_max(node).is_none()
        })
    };
    Some(format!(
        "The upgrade to level {newest} is unfinished: {}.",
        older.or_else(unheard)?
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::super::survey::{Answer, facts};
    use super::*;

    /// Returns the headline for three nodes with one shard. Each node has a healthy status without a level,
    /// with these fields changed; `null` is a node that is down.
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
        let mut layout = ClusterLayout {
            settled: true,
            shards: vec![Default::default()],
            ..ClusterLayout::default()
        };
        (layout.shards[0].shard, layout.shards[0].slots) = (1, 16384);
        let survey = Survey {
            cluster: Some("c".to_owned()),
            layout: Some(layout),
            members: members.collect(),
            ..Survey::default()
        };
        let text = lines(&survey, &facts(&survey, &[])).join("\n");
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
             running an older version."
        );
        assert!(said([new(), new(), Value::Null]).ends_with("node 3 is not back yet."));
        assert!(!said([new(), new(), new()]).contains("upgrade"));
        assert!(!said([old(), old(), Value::Null]).contains("upgrade"));
    }
}
