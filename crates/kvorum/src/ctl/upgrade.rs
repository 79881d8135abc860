//! `kvorum ctl upgrade`: holds the cluster's level, so that an upgrade can be rolled back, and ends the hold.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Subcommand;
use kvorum_client::Runtime;
use kvorum_client::credentials::login_of_operator;
use kvorum_kv::catalog::STANDBY_WRITER;
use kvorum_node::LEVEL_FLOOR;
use kvorum_node::upgrade::{ROW, UpgradeDecision};
use kvorum_transfer::Nodes;
use serde::Serialize;

use super::cluster::{Access, print_json};
use super::survey::{Group, Survey, connector};

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);

#[derive(Subcommand)]
pub(super) enum Command {
    /// Do not enable a new version's features until `finish`, so that all nodes can still be rolled back
    ///
    /// Run this before the last node is upgraded. The nodes may still run the old release.
    Hold,
    /// Show each node's version, the cluster's feature level, and whether you can still roll back
    Status,
    /// End the hold, and wait until all shards have enabled the new features. After that you cannot roll back
    Finish,
}

#[derive(Serialize)]
struct Report {
    /// Whether an admin request or a node's flag keeps the cluster's feature level from rising.
    held: bool,
    /// The highest feature level of any Raft group; 0 if no loaded replica answers.
    level: u32,
    /// The oldest release that can still run the cluster.
    oldest_release: String,
    /// True if all nodes answer, and every group has the highest feature level that their binaries support.
    finished: bool,
    /// The shards paused by a crashing command. They are upgraded later, and do not count for `finished`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    paused: Vec<u64>,
    nodes: Vec<NodeReport>,
}

/// One node's upgrade status. A node that does not answer has only its id.
#[derive(Serialize)]
struct NodeReport {
    node: u64,
    version: Option<String>,
    level_max: Option<u32>,
    holds: bool,
}

pub(super) fn run(named: &[String], command: &Command, access: &Access) -> Result<(), String> {
    let survey = Survey::take_answered(named)?;
    let mut report = Report::of(&survey);
    if report.level == 0 {
        return Err(
            "no node that answers has loaded a replica: see `kvorum ctl status`".to_owned(),
        );
    }
    if report.newest() < LEVEL_FLOOR {
        return Err(format!(
            "the nodes are older than 0.{LEVEL_FLOOR}.0: upgrade them to it first, with its `kvorum ctl`"
        ));
    }
    match command {
        Command::Hold => report = hold(named, &report)?,
        Command::Finish => report = finish(named, &report)?,
        Command::Status => {}
    }
    if access.json {
        return print_json(&report);
    }
    println!("{}", report.headline());
    for shard in &report.paused {
        println!(
            "  shard {shard}  gets the level when its pause has ended: see `kvorum ctl paused list`"
        );
    }
    for node in &report.nodes {
        match node.version.as_ref().zip(node.level_max) {
            Some((version, level)) => {
                println!(
                    "  node {}  version {version}  knows level {level}",
                    node.node
                );
            }
            None => println!("  node {}  does not answer", node.node),
        }
    }
    Ok(())
}

/// Returns true if the feature level is held below that of some node's binary, which allows a rollback.
pub(super) fn keeps_way_back(survey: &Survey) -> bool {
    let report = Report::of(survey);
    report.held && report.level < report.newest()
}

fn hold(named: &[String], before: &Report) -> Result<Report, String> {
    store(named, UpgradeDecision::Hold)?;
    // Wait until all nodes know of the hold. Then `report` shows whether the feature level rose before it.
    let report = wait(
        named,
        "the hold is stored, but not all nodes know it",
        |report| (report.nodes.iter()).all(|node| node.holds || node.version.is_none()),
    )?;
    if report.level > before.level {
        return Err(format!(
            "too late: the cluster has just risen to level {}, so there is no way back. The hold is stored \
             for the next upgrade; `kvorum ctl upgrade finish` removes it",
            report.level
        ));
    }
    Ok(Report {
        held: true,
        ..report
    })
}

fn finish(named: &[String], before: &Report) -> Result<Report, String> {
    let newest = before.newest();
    if let Some(node) = before
        .nodes
        .iter()
        .find(|node| node.level_max != Some(newest))
    {
        return Err(match &node.version {
            Some(version) => format!(
                "node {} still runs {version}: upgrade it first. Nothing was changed",
                node.node
            ),
            None => format!(
                "node {} does not answer: start it, or remove it. Nothing was changed",
                node.node
            ),
        });
    }
    store(named, UpgradeDecision::Finish(newest))?;
    let what = format!("the hold has ended, but not all shards are at level {newest} yet");
    wait(named, &what, |report| report.finished && !report.held)
}

/// Stores the request to hold or finish the upgrade.
fn store(named: &[String], order: UpgradeDecision) -> Result<(), String> {
    let runtime = Runtime::new()?;
    let (mut nodes, _) = Nodes::find(&runtime, &connector(named, login_of_operator()))?;
    // A standby cluster refuses ordinary clients, so use the special client name that it accepts.
    nodes.call(STANDBY_WRITER);
    nodes.change_row(ROW, |_| order.row())?;
    Ok(())
}

/// Polls the cluster's upgrade status until `is_so` holds twice in a row, and returns the last status.
fn wait(named: &[String], what: &str, is_so: impl Fn(&Report) -> bool) -> Result<Report, String> {
    let mut was_so = false;
    let report = Survey::poll(named, TIMEOUT, POLL, |survey| {
        let report = Report::of(survey);
        let is_so = report.level > 0 && is_so(&report);
        (std::mem::replace(&mut was_so, is_so) && is_so).then_some(report)
    });
    report.ok_or_else(|| format!("{what}: see `kvorum ctl status`, then run this command again"))
}

impl Report {
    fn of(survey: &Survey) -> Self {
        let nodes = survey.members.iter().map(|(node, member)| {
            let process = member.status.as_ref();
            let status = process.and_then(|process| process.status.as_ref());
            NodeReport {
                node: *node,
                version: status.and(process).map(|process| process.version.clone()),
                level_max: status.map(|status| status.level_max),
                holds: status.is_some_and(|status| status.holds_upgrade),
            }
        });
        let nodes: Vec<_> = nodes.collect();
        let replicas = survey.statuses().flat_map(|status| status.replicas());
        let loaded = replicas.filter(|replica| !replica.loading && replica.role != "waiting");
        let level = loaded.map(|replica| replica.level).max().unwrap_or(0);
        let mut groups = survey.needed_groups();
        let replicas = || survey.statuses().flat_map(|status| status.replicas());
        let is_paused = |id: u64, group: &mut Group<'_>| {
            group.primary().is_none_or(|primary| primary.level < level)
                && replicas().any(|one| one.group == id && one.paused_at.is_some())
        };
        let paused = groups.extract_if(.., |id, group| is_paused(*id, group));
        let paused = paused.map(|(id, _)| id).collect();
        let primaries = groups.values().map(Group::primary);
        let levels: BTreeSet<_> = primaries
            .map(|primary| Some(primary?.level))
            .chain(nodes.iter().map(|node| node.level_max))
            .collect();
        Self {
            held: nodes.iter().any(|node| node.holds),
            level,
            oldest_release: format!("0.{level}.0"),
            finished: levels == BTreeSet::from([Some(level)]),
            paused,
            nodes,
        }
    }

    /// Returns the highest feature level that the binary of any answering node supports; 0 if none answers.
    fn newest(&self) -> u32 {
        let levels = self.nodes.iter().filter_map(|node| node.level_max);
        levels.max().unwrap_or(0)
    }

    fn headline(&self) -> String {
        let (level, newest, release) = (self.level, self.newest(), &self.oldest_release);
        match (self.held, level < newest) {
            (true, true) => format!(
                "held at level {level}: you can go back to {release}. Once all nodes run the new version, \
                 `kvorum ctl upgrade finish` raises the level to {newest}"
            ),
            (true, false) => format!(
                "held at level {level} for the next upgrade: you can come back to {release}, but to no \
                 earlier release"
            ),
            (false, true) => format!(
                "not held: the level rises from {level} to {newest} once all nodes run the new version. \
                 Until then you can go back to {release}"
            ),
            (false, false) => {
                format!(
                    "at level {level}, not held: no release before {release} can run this cluster"
                )
            }
        }
    }
}
