//! `kvorum ctl nodes replace`.

use std::time::Duration;

use kvorum_node::replacement::CHOOSE_A_SIDE;
use kvorum_server::control::client::{self, Error};
use kvorum_server::control::cluster::Carried;
use kvorum_server::control::membership::replace::{PATH, Replace};

use super::cluster::{Access, print_json};
use super::survey::Survey;

/// How long the node may take to restart and to join.
const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(250);

/// Orders a node to replace itself, and waits until the new node has joined.
pub(super) fn run(
    survey: &Survey,
    node: u64,
    accepts_loss: bool,
    access: &Access,
) -> Result<(), String> {
    let member = survey.member(node);
    let member = member.ok_or_else(|| format!("the cluster has no node {node}"))?;
    let process = member.status.as_ref().ok_or_else(|| {
        format!(
            "node {node} does not answer. To replace it, start a node with an empty directory and --join \
             at its address"
        )
    })?;
    let lost = process.status.as_ref().and_then(|own| own.lost.as_ref());
    if let Some(why) = lost.filter(|why| why.ends_with(CHOOSE_A_SIDE) && !accepts_loss) {
        return Err(format!(
            "nothing was done. Node {node} is damaged: {why}. To lose its side, add --i-accept-loss"
        ));
    }
    let secret = access.secret()?;
    match client::post::<Carried>(&member.http, PATH, &Replace { node }, secret.as_ref()) {
        // The node may restart before its answer has left.
        Ok(_) | Err(Error::Io(..)) => {}
        Err(error) => return Err(error.into()),
    }
    let successor = |now: &Survey| {
        let mut running = now.running();
        let new = running.find(|other| other.addresses.http == process.addresses.http)?;
        Some(new.status.as_ref()?.node).filter(|new| *new != node)
    };
    let new = Survey::poll(&survey.entrances()?, TIMEOUT, PAUSE, successor)
        .ok_or_else(|| format!("no new node has joined for node {node} yet: read its log"))?;
    let text = format!("node {new} has replaced node {node}");
    if access.json {
        return print_json(&Carried { text });
    }
    println!("{text}");
    Ok(())
}
