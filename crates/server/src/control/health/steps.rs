//! The shell commands with which an operator starts, adds or replaces a node.
//!
//! A node does not know the directory or the flags of another node. `kvorum up` does, and passes the commands
//! of all its processes to each node. For other nodes, the command has a placeholder.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use super::{Facts, Fault, Kind};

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
                let starts = nodes.iter().filter_map(|node| self.start_node(*node));
                starts.chain(self.replace(nodes)).collect()
            }
            Kind::NodeDamaged | Kind::FilesMissing => self.replace(nodes),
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

    /// Returns the HTTP address of a node that answers, and is not one of `faulty`.
    fn entrance(&self, faulty: &[u64]) -> Option<&str> {
        let mut sound = self
            .members
            .iter()
            .filter(|(node, _)| !faulty.contains(node));
        sound.find_map(|(_, process)| Some(&*process.ok()?.addresses.http))
    }

    fn join(&self, text: &str, faulty: &[u64]) -> Option<Step> {
        let http = self.entrance(faulty)?;
        Some(Step {
            text: text.to_owned(),
            command: format!("kvorum node --listen HOST:PORT --dir NEW_DIR --join {http}"),
        })
    }

    /// Returns the steps that replace these nodes. There are none without a majority, which they need.
    fn replace(&self, nodes: &[u64]) -> Vec<Step> {
        let has_majority = self
            .without_majority(|node| nodes.contains(&node))
            .is_none();
        let Some(http) = self.entrance(nodes).filter(|_| has_majority) else {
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
