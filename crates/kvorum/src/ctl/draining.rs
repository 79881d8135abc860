//! `kvorum ctl nodes drain --wait`.

use std::thread::sleep;
use std::time::Duration;

use kvorum_base::words::counted;
use kvorum_server::control::health::named;

use super::MANAGER;
use super::survey::{Survey, facts};

const PAUSE: Duration = Duration::from_millis(500);

/// Fails if the other nodes cannot take all replicas of `nodes`, so that a wait would never end.
pub(super) fn check(survey: &Survey, nodes: &[u64]) -> Result<(), String> {
    let known = survey.layout.iter().flat_map(|layout| &layout.nodes);
    let left = known.filter(|known| known.state == "in" && !nodes.contains(&known.node));
    let (left, groups) = (left.count(), survey.groups());
    let manager = groups.get(&MANAGER).and_then(|group| group.newest());
    let voters = manager.map_or(&[][..], |manager| &manager.voters);
    // While a voter is being replaced there is one more, and so an even number.
    let count = voters.len().saturating_sub(1) | 1;
    let stays = left < count && voters.iter().any(|voter| nodes.contains(voter));
    let why = facts(survey, &[]).obstacle_to_draining(nodes).or_else(|| {
        stays.then_some(format!(
            "the shard manager needs {count} nodes, but only {left} would be left"
        ))
    });
    why.map_or(Ok(()), |why| {
        Err(format!(
            "{} cannot be emptied: {why}. Add a node first; nothing was changed",
            named("node", nodes)
        ))
    })
}

/// Returns once `nodes` hold no replicas, and prints the progress meanwhile.
pub(super) fn wait(addresses: &[String], nodes: &[u64]) -> Result<(), String> {
    let (mut told, mut has_begun) = (None, false);
    loop {
        let survey = Survey::take(addresses);
        survey.entrances()?;
        let known = || nodes.iter().filter_map(|node| survey.known(*node));
        let groups = survey.groups();
        let manager = groups.get(&MANAGER).and_then(|group| group.newest());
        let votes = |node: &&u64| manager.is_none_or(|manager| manager.voters.contains(node));
        let shards: u64 = known().map(|known| known.replicas as u64).sum();
        let left = shards + nodes.iter().filter(votes).count() as u64;
        let is_undrained = known().any(|known| known.state == "in");
        if survey.layout.is_some() && left == 0 {
            return Ok(());
        } else if is_undrained && has_begun {
            return Err("someone has ended the drain with 'kvorum ctl nodes undrain'".to_owned());
        } else if survey.layout.is_some() && told.replace(left) != Some(left) {
            eprintln!("waiting: {} to go", counted(left, "replicas"));
        }
        has_begun |= survey.layout.is_some() && !is_undrained;
        sleep(PAUSE);
    }
}
