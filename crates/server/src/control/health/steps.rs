//! The shell commands with which an operator starts, adds or replaces a node, or gets data back.
//!
//! A node does not know the directory or the flags of another node. `kvorum up` does, and passes the commands
//! of all its processes to each node. For other nodes, the command has a placeholder.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use super::{Facts, Fault, Kind};
use crate::control::overview::EMPTIED;

/// The variable in which `kvorum up` passes a JSON object with a start command for each HTTP address.
pub const START_COMMANDS: &str = "KVORUM_START_COMMANDS";

/// One step of a fault's remedy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Step {
    /// The purpose of the command.
    pub text: String,
    pub command: String,
}

/// Returns the commands in this process's variable [`START_COMMANDS`].
pub(crate) fn start_commands() -> BTreeMap<String, String> {
    static COMMANDS: LazyLock<Option<BTreeMap<String, String>>> =
        LazyLock::new(|| serde_json::from_str(&std::env::var(START_COMMANDS).ok()?).ok());
    COMMANDS.clone().unwrap_or_default()
}

impl Facts<'_> {
    pub(super) fn steps(&self, fault: &Fault) -> Vec<Step> {
        let nodes = &fault.nodes;
        match fault.kind {
            Kind::NodeDown => {
                let (gone, emptied): (Vec<u64>, Vec<u64>) = (nodes.iter())
                    .filter(|node| !self.has_successor(**node))
                    .partition(|node| self.may_return(**node));
                let starts = gone.iter().filter_map(|node| self.start_node(*node));
                let joins = emptied.iter().filter_map(|node| self.rejoin(*node));
                let removals = nodes.iter().filter_map(|node| self.remove_displaced(*node));
                let mounts = nodes.iter().filter_map(|node| self.bring_back(*node));
                (starts.chain(mounts).chain(joins).chain(removals))
                    .chain(self.retire(&gone))
                    .collect()
            }
            Kind::NodeDamaged | Kind::FilesMissing => {
                let orders = nodes
                    .iter()
                    .filter_map(|node| self.replace(*node, fault.kind));
                orders.collect()
            }
            Kind::NoPrimary => Vec::from_iter(self.last_resort()),
            Kind::TooFewReplicas => Vec::from_iter(self.join("Add a node", &[])),
            Kind::RouterNotReady => {
                let silent = self.routers.iter().filter(|router| router.port == 0);
                let starts = silent.filter_map(|router| self.start("the router", &router.http));
                starts.collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the step that starts the process with this HTTP address, if a node knows its command.
    fn start(&self, name: &str, http: &str) -> Option<Step> {
        let mut processes = self.members.values().flatten();
        Some(Step {
            text: format!("Start {name}"),
            command: processes
                .find_map(|process| process.start_commands.get(http))?
                .clone(),
        })
    }

    fn start_node(&self, node: u64) -> Option<Step> {
        let known = self.layout?.node(node)?;
        let step = self.start(&format!("node {node}"), &known.http);
        Some(step.unwrap_or_else(|| Step {
            text: format!(
                "Start node {node} on its machine, with its former directory and settings"
            ),
            command: format!("kvorum node --listen {} --dir DIR", known.client),
        }))
    }

    /// Returns the HTTP address of a node that answers, and is not one of `faulty`. Prefers one in service.
    fn entrance(&self, faulty: &[u64]) -> Option<&str> {
        let others = self.members.keys().filter(|node| !faulty.contains(node));
        let answering = others.filter_map(|node| Some((*node, self.process(*node)?)));
        let (_, process) = answering.min_by_key(|(node, _)| self.is_out(*node))?;
        Some(&process.addresses.http)
    }

    fn join(&self, text: &str, faulty: &[u64]) -> Option<Step> {
        let http = self.entrance(faulty)?;
        Some(Step {
            text: text.to_owned(),
            command: format!("kvorum node --listen HOST:PORT --dir NEW_DIR --join {http}"),
        })
    }

    /// Returns true if another member answers at the node's address.
    fn has_successor(&self, node: u64) -> bool {
        let known = self.layout.and_then(|layout| layout.node(node));
        let mut processes = self.members.values().flatten();
        known.is_some_and(|known| processes.any(|other| other.addresses.http == known.http))
    }

    /// Returns true if the node is down, and may come back with its directory.
    #[must_use]
    pub fn may_return(&self, node: u64) -> bool {
        let why = self.members.get(&node).and_then(|member| member.err());
        why.is_some_and(|why| why != EMPTIED) && !self.has_successor(node)
    }

    /// Returns true if the node's replicas take no part in their groups.
    fn is_out(&self, node: u64) -> bool {
        self.process(node).is_none() || (self.status(node)).is_some_and(|it| it.lost.is_some())
    }

    fn rejoin(&self, node: u64) -> Option<Step> {
        let (known, http) = (self.layout?.node(node)?, self.entrance(&[node])?);
        Some(Step {
            text: format!(
                "Mount the directory of node {node}. If it is lost, the empty node needs --join"
            ),
            command: format!(
                "kvorum node --listen {} --dir DIR --join {http}",
                known.client
            ),
        })
    }

    /// Returns the start of a displaced node whose disk may only be unmounted, if a majority is missing.
    fn bring_back(&self, node: u64) -> Option<Step> {
        self.without_majority(|node| self.is_out(node))?;
        Some(Step {
            text: format!(
                "If the directory of node {node} still exists, stop the new node at its address, and start it"
            ),
            ..self.start_node(node).filter(|_| self.has_successor(node))?
        })
    }

    /// Returns the removal of an empty node that has a successor, if the shard manager may leave that to the
    /// operator.
    fn remove_displaced(&self, node: u64) -> Option<Step> {
        let (layout, http) = (self.layout?, self.entrance(&[node])?);
        let known = layout.node(node).filter(|known| known.replicas == 0)?;
        let stays = known.draining || !layout.recoveries.is_empty();
        (stays && self.has_successor(node)).then(|| Step {
            text: format!(
                "Remove node {node}, if its files are not needed and will never run again"
            ),
            command: format!("kvorum ctl --cluster {http} nodes remove {node}"),
        })
    }

    /// Returns the order to replace a node, if it waits for one and all groups can do without it.
    fn replace(&self, node: u64, kind: Kind) -> Option<Step> {
        let waiting = self.status(node)?.waiting.as_ref();
        let needs_order =
            kind == Kind::FilesMissing || waiting.is_some_and(|waiting| waiting.needs_order);
        let is_unsafe = |other| {
            self.is_out(other)
                || self
                    .status(other)
                    .is_some_and(|it| it.missing_file.is_some())
        };
        let http = self.entrance(&[node])?;
        (needs_order && self.without_majority(is_unsafe).is_none()).then(|| Step {
            text: format!("Replace node {node}"),
            command: format!("kvorum ctl --cluster {http} nodes replace {node}"),
        })
    }

    /// Returns the recovery or the restore, if a majority is lost and no node can bring it back.
    fn last_resort(&self) -> Option<Step> {
        let is_final = |node: &u64| {
            !self.may_return(*node)
                && (self.process(*node)).is_none_or(|process| process.status.is_some())
        };
        let groups = self.without_majority(|node| self.is_out(node));
        let lost = self.groups_where(|_, replicas| replicas.is_empty());
        let http = self
            .entrance(&[])
            .filter(|_| self.members.keys().all(is_final))?;
        Some(match lost {
            Some(lost) => Step {
                text: format!(
                    "No node can read a replica of {lost}. Keep all directories, make a new cluster with \
                     new ones, and restore a backup there"
                ),
                command: "kvorum ctl --cluster NEW_CLUSTER restore --from BACKUPS".to_owned(),
            },
            None => Step {
                text: format!(
                    "Too few replicas of {} are left. See what a recovery keeps",
                    groups?
                ),
                command: format!("kvorum ctl --cluster {http} recover"),
            },
        })
    }

    /// Returns the steps that replace nodes that are down. There are none without a majority.
    fn retire(&self, nodes: &[u64]) -> Vec<Step> {
        let has_majority = self.without_majority(|node| self.is_out(node)).is_none();
        let Some(http) = self
            .entrance(nodes)
            .filter(|_| has_majority && !nodes.is_empty())
        else {
            return Vec::new();
        };
        let ctl = |verb: &str, text: &str| {
            let lines = nodes
                .iter()
                .map(|node| format!("kvorum ctl --cluster {http} nodes {verb} {node}"));
            Step {
                text: text.to_owned(),
                command: Vec::from_iter(lines).join("\n"),
            }
        };
        let join = self.join("To replace a node, add a new one", nodes);
        let retire = [
            ctl("drain", "Then drain the old one"),
            ctl("remove", "Remove it once its replicas have moved"),
        ];
        join.into_iter().chain(retire).collect()
    }
}
