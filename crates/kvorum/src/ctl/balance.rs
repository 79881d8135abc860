//! `kvorum ctl balance`: the load of the nodes, and what the shard manager does about it.

use clap::Subcommand;
use kvorum_server::control::client::{self, Error};
use kvorum_server::control::cluster::OperatorCommand;
use kvorum_server::control::cluster::balancing::Mode;
use kvorum_server::control::data::balance::{Balance, HotKey, NodeLoad, PATH};
use kvorum_server::control::health::group_name;

use super::cluster::{Access, give, print_json};
use super::survey::Survey;

/// The maximum number of shards, hot slots or balancer actions in each list. `--json` has all.
const SHOWN_MAX: usize = 5;
/// Most characters of a hot key that a line shows.
const KEY_CHARS_MAX: usize = 100;

#[derive(Subcommand)]
pub(super) enum Command {
    /// Show how busy the nodes are, the hot keys, and the balancer's last steps with their reasons
    Status,
    /// Move primaries, slots and replicas away from busy nodes (the default of new clusters)
    On,
    /// Stop balancing by load. A move that has begun finishes, and nothing moves back
    Off,
}

pub(super) fn run(nodes: &[String], command: &Command, access: &Access) -> Result<(), String> {
    match command {
        Command::Status if access.json => print_json(&fetch(nodes)?),
        Command::Status => {
            println!("{}", status_lines(&fetch(nodes)?).join("\n"));
            Ok(())
        }
        Command::On => Ok(give(
            nodes,
            &OperatorCommand::SetBalance { on: true },
            access,
        )?),
        Command::Off => Ok(give(
            nodes,
            &OperatorCommand::SetBalance { on: false },
            access,
        )?),
    }
}

fn fetch(nodes: &[String]) -> Result<Balance, Error> {
    client::query_any(nodes, |node| client::get_soon(node, PATH))
}

/// Returns the lines for `kvorum ctl status`: a note if balancing is off, and the hot keys.
pub(super) fn summary(survey: &Survey) -> Vec<String> {
    let note = match survey.layout.as_ref().map(|layout| layout.balancing.mode) {
        Some(Mode::Undecided) => Some(
            "Note: this upgraded cluster does not balance by load. Decide with 'kvorum ctl balance on' or 'off'.",
        ),
        Some(Mode::Off) => Some("balancing by load is off (see 'kvorum ctl balance status')"),
        Some(Mode::On | Mode::Unavailable) | None => None,
    };
    let mut lines = Vec::from_iter(note.map(str::to_owned));
    let mut loads = survey.statuses().flat_map(|status| &status.load);
    if loads.any(|load| !load.hot_keys.is_empty())
        && let Ok(balance) = survey.entrances().and_then(|nodes| Ok(fetch(&nodes)?))
    {
        lines.extend(balance.hot_keys.iter().map(hot_key_line));
    }
    lines
}

fn status_lines(balance: &Balance) -> Vec<String> {
    let balancing = &balance.balancing;
    let mut lines = vec![match balancing.mode {
        Mode::Unavailable => {
            "unavailable until the upgrade is finished (see 'kvorum ctl upgrade status')".to_owned()
        }
        Mode::Undecided => {
            "off since the upgrade: turn it on with 'kvorum ctl balance on'".to_owned()
        }
        Mode::Off => "off: nothing moves for load".to_owned(),
        Mode::On => match &balance.verdict {
            Some(verdict) => format!("on: {verdict}"),
            None => "on, but no primary of the shard manager answers".to_owned(),
        },
    }];
    if balancing.mode != Mode::Unavailable {
        let auto = if balancing.auto_shards { "on" } else { "off" };
        lines.push(format!("  shards auto: {auto}"));
    }
    let nodes = balance.nodes.iter().map(node_line);
    let hot_keys = balance.hot_keys.iter().map(hot_key_line);
    lines.extend(nodes.chain(hot_keys).map(|line| format!("  {line}")));
    let hot_slots = balance.hot_slots.iter().take(SHOWN_MAX);
    let hot_slots = hot_slots.map(|hot| (format!("slot {}", hot.slot), hot.work_us));
    if let Some(shares) = shares(hot_slots, 1_000_000) {
        lines.push(format!("  hottest, in percent of a core: {shares}"));
    }
    for shard in &balancing.placed_primaries {
        lines.push(format!(
            "  the primary of {} stays where an operator has placed it",
            group_name(*shard)
        ));
    }
    for step in balancing.steps.iter().rev().take(SHOWN_MAX) {
        lines.push(format!(
            "  step {}: {}. Reason: {}",
            step.number, step.action, step.reason
        ));
    }
    lines
}

fn node_line(node: &NodeLoad) -> String {
    let Some((busy, capacity_us)) = node.busy_percent.zip(node.capacity_us) else {
        return format!("node {}  no figures", node.node);
    };
    let quota = match capacity_us {
        1_000_000.. => String::new(),
        _ => format!(" of {} cores", f64::from(capacity_us / 10_000) / 100.0),
    };
    let shards = node.shards.iter().take(SHOWN_MAX);
    let shards = shards.map(|load| (format!("shard {}", load.shard), load.work_us.into()));
    let shards =
        shares(shards, capacity_us).map_or_else(String::new, |shares| format!("  {shares}"));
    format!("node {}  busy {busy}%{quota}{shards}", node.node)
}

/// Formats shares as in "shard 1 80%, shard 2 5%", omitting those below 1%. `None` if none is left.
fn shares(parts: impl Iterator<Item = (String, u64)>, whole_us: u32) -> Option<String> {
    parts
        .map(|(name, work_us)| (name, work_us * 100 / u64::from(whole_us.max(1))))
        .filter(|(_, percent)| *percent > 0)
        .map(|(name, percent)| format!("{name} {percent}%"))
        .reduce(|all, next| format!("{all}, {next}"))
}

fn hot_key_line(hot: &HotKey) -> String {
    let HotKey {
        node,
        shard,
        slot,
        percent,
        ..
    } = hot;
    let place = format!("(slot {slot}, shard {shard}) takes {percent}% of node {node}");
    let Some(name) = &hot.name else {
        return format!("a hot key {place}. Its name needs KVORUM_PASSWORD or KVORUM_SECRET_FILE");
    };
    let key = match name.key.char_indices().nth(KEY_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &name.key[..end]),
        None => name.key.clone(),
    };
    match name.database {
        0 => format!("hot key \"{key}\" {place}"),
        database => format!("hot key \"{key}\" of database {database} {place}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_says_who_is_busy_and_why() {
        let sample = include_str!("../../../../docs/api/balance.json");
        let mut balance: Balance = serde_json::from_str(sample).expect("the sample");
        assert_eq!(
            status_lines(&balance),
            [
                "on: node 1 is busy with one key, which cannot be split",
                "  shards auto: off",
                "  node 1  busy 95% of 0.5 cores  shard 1 86%",
                "  node 2  busy 4% of 0.5 cores",
                "  node 3  no figures",
                "  hot key \"<b>\\xff\" of database 2 (slot 3300, shard 1) takes 80% of node 1",
                "  hottest, in percent of a core: slot 3300 40%",
                "  step 1: move slot 100 from shard 1 to shard 2. Reason: node 1 was 98% busy, and needs 60% \
                 for the same load afterwards",
            ]
        );
        let hot = &mut balance.hot_keys[0];
        hot.name.as_mut().expect("a name").key = "é".repeat(1000);
        assert!(hot_key_line(hot).starts_with(&format!("hot key \"{}...\" ", "é".repeat(100))));
        hot.name = None;
        assert!(
            hot_key_line(hot).starts_with("a hot key (slot 3300, shard 1) takes 80% of node 1.")
        );
    }
}
