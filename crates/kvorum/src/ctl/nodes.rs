//! `kvorum ctl nodes`: list, drain, replace and remove nodes, and ask whether one can stop.

use clap::{Args, Subcommand};
use kvorum_base::words::counted;
use kvorum_server::control::cluster::OperatorCommand;

use super::cluster::{Access, give, print_json};
use super::survey::Survey;
use super::{can_stop, draining, hosts, replace};

#[derive(Subcommand)]
pub(super) enum Nodes {
    /// List the nodes
    List,
    /// Check whether a node or host can stop safely. Exit with 0 only if all shards and the shard manager
    /// keep an up-to-date majority without it
    CanStop(can_stop::Options),
    /// Move the replicas of a node or host to other nodes, and place no new replicas there
    Drain {
        #[command(flatten)]
        target: Target,
        /// Wait until the replicas have moved. Fail at once if no other node can take them
        #[arg(long)]
        wait: bool,
    },
    /// Allow replicas on a drained node or host again
    Undrain(Target),
    /// Make a damaged node that waits for an operator move its files aside, and join as a new node
    Replace {
        /// Number of the node
        node: u64,
        /// Go on even if the node may have acknowledged writes that the other nodes lack
        #[arg(long)]
        i_accept_loss: bool,
    },
    /// Remove a drained, dead or damaged node that has no replicas left
    Remove {
        /// Number of the node
        node: u64,
    },
}

#[derive(Args)]
#[group(required = true, multiple = false)]
pub(super) struct Target {
    /// Number of the node
    node: Option<u64>,
    /// Apply to all nodes of this host, instead of one node
    #[arg(long, value_name = "NAME")]
    host: Option<String>,
}

pub(super) fn run(named: &[String], command: &Nodes, access: &Access) -> Result<(), String> {
    let poll = || {
        let survey = Survey::take(named);
        survey.entrances().map(|entrances| (survey, entrances))
    };
    match *command {
        Nodes::List => list(&poll()?.0, access),
        Nodes::CanStop(ref options) => can_stop::run(named, options, access.json),
        Nodes::Drain { ref target, wait } => {
            let survey = poll()?.0;
            let nodes = target.nodes(&survey)?;
            if wait {
                draining::check(&survey, &nodes)?;
            }
            set_draining(&survey, target, true, access)?;
            if wait {
                draining::wait(named, &nodes)
            } else {
                Ok(())
            }
        }
        Nodes::Undrain(ref target) => set_draining(&poll()?.0, target, false, access),
        Nodes::Replace {
            node,
            i_accept_loss,
        } => replace::run(&poll()?.0, node, i_accept_loss, access),
        Nodes::Remove { node } => {
            let (survey, entrances) = poll()?;
            remove(&survey, entrances, node, access)
        }
    }
}

impl Target {
    fn nodes(&self, survey: &Survey) -> Result<Vec<u64>, String> {
        match &self.host {
            Some(host) => hosts::nodes_on(survey, host),
            None => Ok(Vec::from_iter(self.node)),
        }
    }
}

fn set_draining(
    survey: &Survey,
    target: &Target,
    draining: bool,
    access: &Access,
) -> Result<(), String> {
    if let Some(host) = &target.host {
        return hosts::drain(survey, host, draining, access);
    }
    let node = target.node.expect("clap requires a node or a host");
    note_shared_address(survey, node);
    let order = OperatorCommand::DrainNode { node, draining };
    Ok(give(&survey.entrances()?, &order, access)?)
}

fn list(survey: &Survey, access: &Access) -> Result<(), String> {
    let layout = survey
        .layout
        .as_ref()
        .ok_or("no node knows the shard manager's state yet: try again")?;
    if access.json {
        return print_json(layout);
    }
    for node in &layout.nodes {
        let down = survey
            .member(node.node)
            .and_then(|member| survey.down(member));
        let down = down.map_or_else(String::new, |down| format!("  {down}"));
        println!(
            "  node {}  {}  {}  clients {}  http {}{}{down}",
            node.node,
            node.state,
            counted(node.replicas, "replicas"),
            node.client,
            node.http,
            super::summary::labels_of(survey, node.node)
        );
    }
    Ok(())
}

fn remove(
    survey: &Survey,
    mut entrances: Vec<String>,
    node: u64,
    access: &Access,
) -> Result<(), String> {
    note_shared_address(survey, node);
    let running = survey.member(node).filter(|member| member.status.is_some());
    // Do not send the request through the node that is being removed: it would never receive the reply.
    if let Some(running) = running.filter(|_| entrances.len() > 1) {
        entrances.retain(|http| *http != running.http);
    }
    give(&entrances, &OperatorCommand::RemoveNode { node }, access)?;
    if let Some(status) = running.and_then(|running| running.status.as_ref()) {
        eprintln!(
            "Node {node} still runs at {} (pid {}). Stop it.",
            status.addresses.client, status.pid
        );
    }
    Ok(())
}

/// If `node` and another node have had the same address, prints which is down and which runs there now.
fn note_shared_address(survey: &Survey, node: u64) {
    let Some(meant) = survey.known(node) else {
        return;
    };
    let all = survey.layout.iter().flat_map(|layout| &layout.nodes);
    let here = all.filter(|known| known.http == meant.http);
    let (running, down): (Vec<u64>, Vec<u64>) = here
        .map(|known| known.node)
        .partition(|node| survey.answers(*node));
    if let Some(new) = running.first() {
        for old in down {
            eprintln!(
                "Node {old} is down. The process at its address {} is node {new}.",
                meant.client
            );
        }
    }
}
