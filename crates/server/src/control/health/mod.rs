//! The health of a cluster. [`Facts::faults`] decides it for `kvorum ctl status`, the dashboard and the
//! metrics, from the statuses of the nodes.
//!
//! - `kinds`: the table of faults; `steps`: the commands of their remedies;
//! - `service`: groups and processes that do not serve;
//! - `lag`: replicas that stay behind;
//! - `symptoms`: nodes that answer, but have a wrong clock, a slow disk, an unreachable port or a bug;
//! - `stopping`, `draining`: whether nodes can stop, and whether the others have room for their replicas;
//! - `resources`: memory, disks, moves, backups and certificates.
//! - `journal`, `standby`: the journal and the standby.

mod draining;
mod journal;
mod kinds;
mod lag;
#[cfg(test)]
mod replica_tests;
mod resources;
mod service;
mod standby;
mod steps;
mod stopping;
mod symptoms;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::kinds::{Kind, Severity};
pub(crate) use self::lag::MilestoneHistory;
pub use self::lag::{LAG_MAX, Milestones};
pub use self::service::SILENT_MS;
pub(crate) use self::steps::start_commands;
pub use self::steps::{START_COMMANDS, Step};
use super::cluster::ClusterLayout;
use super::overview::RouterView;
use super::status::{NodeStatus, ProcessStatus};
use crate::metrics::{self, Page};

/// The maximum number of nodes or shards that a summary names.
const NAMED_MAX: usize = 8;

/// The observed state of a cluster at one moment.
#[derive(Default, Debug)]
pub struct Facts<'a> {
    /// The time of the observation, in Unix milliseconds.
    pub now_ms: u64,
    /// The shard manager's state, if a node knows it.
    pub layout: Option<&'a ClusterLayout>,
    /// Each node's status, or why it gives none.
    pub members: BTreeMap<u64, Result<&'a ProcessStatus, &'a str>>,
    /// The node ids that two different processes both claim.
    pub running_twice: Vec<u64>,
    /// The routers that are connected to any node, or were recently.
    pub routers: &'a [RouterView],
    /// The log indexes that followers must have applied: their primaries had, at least [`LAG_MAX`] ago.
    pub due: Milestones,
}

/// One kind of fault in the cluster, with all of its occurrences.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fault {
    pub kind: Kind,
    pub severity: Severity,
    /// A few words, such as "nodes 2, 3 are DOWN".
    pub summary: String,
    /// One sentence for each occurrence of the fault, such as each affected node.
    pub details: Vec<String>,
    /// The nodes that the summary is about.
    pub nodes: Vec<u64>,
    /// What the operator can do.
    pub remedy: String,
    /// The shell commands of the remedy, if it starts or replaces processes.
    #[serde(default)]
    pub steps: Vec<Step>,
}

impl Fault {
    /// Creates a fault with these details. Returns `None` if there are no details.
    fn of(kind: Kind, summary: &str, details: impl IntoIterator<Item = String>) -> Option<Self> {
        let details = Vec::from_iter(details);
        (!details.is_empty()).then(|| Self {
            kind,
            severity: kind.severity(),
            summary: summary.to_owned(),
            details,
            nodes: Vec::new(),
            remedy: kind.remedy().to_owned(),
            steps: Vec::new(),
        })
    }
}

impl Facts<'_> {
    /// Returns all faults that need the operator, the worst first.
    #[must_use]
    pub fn faults(&self) -> Vec<Fault> {
        let pairs = [
            self.memory(),
            self.disks(),
            self.moves(),
            self.backups(),
            [self.late_journal(), self.late_standby()],
            self.unfit_standby(),
            self.certificates(),
        ];
        let mut faults: Vec<Fault> = pairs
            .into_iter()
            .flatten()
            .chain(self.service())
            .chain(self.symptoms())
            .chain([self.behind()])
            .flatten()
            .collect();
        faults.sort_by_key(|fault| fault.kind);
        for fault in &mut faults {
            fault.steps = self.steps(fault);
        }
        faults
    }

    /// Returns a text such as "nodes 2, 3 are DOWN" for the members that match `is_meant`; `None` if none
    /// does.
    pub fn nodes_are(&self, what: &str, is_meant: impl Fn(u64) -> bool) -> Option<String> {
        let nodes: Vec<u64> = self
            .members
            .keys()
            .copied()
            .filter(|node| is_meant(*node))
            .collect();
        let verb = if nodes.len() == 1 { "is" } else { "are" };
        (!nodes.is_empty()).then(|| format!("{} {verb} {what}", named("node", &nodes)))
    }

    /// Returns a fault that covers the nodes for which `reason` returns a text.
    fn of_nodes(
        &self,
        kind: Kind,
        what: &str,
        reason: impl Fn(u64) -> Option<String>,
    ) -> Option<Fault> {
        let summary = self.nodes_are(what, |node| reason(node).is_some())?;
        let what = what.to_lowercase();
        let sentence = |node: &u64| Some(format!("Node {node} is {what}: {}.", reason(*node)?));
        let cases = self
            .members
            .keys()
            .filter_map(|node| Some((*node, sentence(node)?)));
        let (nodes, details): (_, Vec<_>) = cases.unzip();
        Fault::of(kind, &summary, details).map(|fault| Fault { nodes, ..fault })
    }

    fn process(&self, node: u64) -> Option<&ProcessStatus> {
        self.members.get(&node)?.ok()
    }

    /// Returns the status of a node that answers and has started.
    #[must_use]
    pub fn status(&self, node: u64) -> Option<&NodeStatus> {
        self.process(node)?.status.as_ref()
    }

    fn statuses(&self) -> impl Iterator<Item = &NodeStatus> {
        self.members.keys().filter_map(|node| self.status(*node))
    }
}

/// Writes a metric for every kind of fault, even an absent one, so that alerts see when a fault ends.
pub(crate) fn write_metrics(faults: &[Fault], page: &mut Page) {
    const NAME: &str = "kvorum_fault";
    page.family(
        NAME,
        "1 while this node sees the fault anywhere in the cluster.",
        metrics::Kind::Gauge,
    );
    for kind in Kind::ALL {
        let labels = [("fault", kind.name()), ("severity", kind.severity().name())];
        page.sample(
            NAME,
            &labels,
            u8::from(faults.iter().any(|fault| fault.kind == *kind)),
        );
    }
}

/// Returns a group's name for messages: "shard 1", or "the shard manager".
#[must_use]
pub fn group_name(id: u64) -> String {
    match id {
        crate::control::discovery::survey::MANAGER => "the shard manager".to_owned(),
        shard => named("shard", &[shard]),
    }
}

/// Formats a noun with a list of numbers: "shard 1", or "shards 1, 2".
#[must_use]
pub fn named(noun: &str, numbers: &[u64]) -> String {
    let shown: Vec<String> = numbers.iter().take(NAMED_MAX).map(u64::to_string).collect();
    let shown = shown.join(", ");
    match numbers.len() {
        1 => format!("{noun} {shown}"),
        ..=NAMED_MAX => format!("{noun}s {shown}"),
        all => format!("{noun}s {shown} and {} more", all - NAMED_MAX),
    }
}
