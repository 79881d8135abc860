//! `kvorum ctl status`: the statuses of all nodes, as one summary or side by side.

use std::time::{Duration, Instant};

use kvorum_base::words::counted;
use kvorum_server::control::backups::is_late;
use kvorum_server::control::client::get_soon;
use kvorum_server::control::discovery::ports::STATUS_PATH;
use kvorum_server::control::health::{Facts, Fault, Kind, LAG_MAX, Severity};
use kvorum_server::control::overview::{Overview, RouterView};
use kvorum_server::control::status::{GroupStatus, ProcessStatus};

use super::cluster::print_json;
use super::survey::{Survey, at_once, facts};
use super::{headline, summary};

/// The pause between two polls of a node whose replicas have not caught up with their primaries.
const PAUSE: Duration = Duration::from_millis(100);

/// Queries the named nodes and all that they know of, and prints their statuses.
pub(crate) fn run(named: &[String], replicas: bool, json: bool) -> Result<(), String> {
    let survey = Survey::take(named);
    if json {
        // Sort nodes that answered to the front, since scripts read the first element of the array.
        let mut answers: Vec<_> = survey.all().collect();
        answers.sort_by_key(|answer| answer.status.is_none());
        print_json(&answers)?;
    } else {
        let routers = routers(&survey);
        let facts = facts_with_lag(&survey, &routers);
        println!("{}", headline::lines(&survey, &facts).join("\n"));
        let faults = facts.faults();
        faults
            .iter()
            .filter(|fault| !has_own_lines(fault.kind))
            .for_each(print_fault);
        match replicas {
            true => print_replicas(&survey),
            false => summary::print(&survey),
        }
        print_stuck_loans(&survey);
        print_backups(&facts);
        for line in super::standby::lines(&facts) {
            println!("  {line}");
        }
        for outsider in &survey.outsiders {
            println!("  {}", summary::outsider_line(&survey, outsider));
        }
        for step in faults.iter().flat_map(|fault| &fault.steps) {
            println!("  {}:", step.text);
            for line in step.command.lines() {
                println!("    {}", kvorum_client::printable(line));
            }
        }
    }
    match survey.all().any(|answer| answer.status.is_some()) {
        true => Ok(()),
        false => Err("no node answers".to_owned()),
    }
}

/// Prints the health as a monitoring plug-in does (`--check`), and returns the exit code. `prepared` says
/// whether this process could read its own certificates.
pub(super) fn check(named: &[String], prepared: Result<(), String>) -> i32 {
    if let Err(reason) = prepared {
        println!("UNKNOWN: {reason}");
        return 3;
    }
    let survey = Survey::take(named);
    let routers = routers(&survey);
    let facts = facts_with_lag(&survey, &routers);
    let faults = facts.faults();
    let (code, word) = match faults.iter().map(|fault| fault.severity).max() {
        _ if survey.all().all(|answer| answer.status.is_none()) => (2, "CRITICAL"),
        Some(Severity::Critical) => (2, "CRITICAL"),
        _ if survey.layout.is_none() => (3, "UNKNOWN"),
        Some(Severity::Warning) => (1, "WARNING"),
        None => (0, "OK"),
    };
    println!("{word}: {}", headline::lines(&survey, &facts).join("\n"));
    faults.iter().for_each(print_fault);
    for outsider in &survey.outsiders {
        println!("  {}", summary::outsider_line(&survey, outsider));
    }
    code
}

/// Returns the health facts, after giving lagging replicas up to `LAG_MAX` to catch up.
fn facts_with_lag<'a>(survey: &'a Survey, routers: &'a [RouterView]) -> Facts<'a> {
    let facts = facts(survey, routers);
    let (began, mut due) = (Instant::now(), facts.milestones());
    while !due.nodes().is_empty() && began.elapsed() < LAG_MAX {
        std::thread::sleep(PAUSE);
        let statuses = at_once(&Vec::from_iter(due.nodes()), |node| {
            get_soon::<ProcessStatus>(&survey.member(*node)?.http, STATUS_PATH)
                .ok()?
                .status
        });
        statuses
            .iter()
            .flatten()
            .for_each(|status| due.remove_reached(status));
    }
    Facts { due, ..facts }
}

/// Fetches the routers' statuses through a node, since this machine may not reach the routers.
fn routers(survey: &Survey) -> Vec<RouterView> {
    if survey.statuses().all(|node| node.routers.is_empty()) {
        return Vec::new();
    }
    let overview = |http: &String| get_soon::<Overview>(http, "/api/v1/overview").ok();
    survey
        .entrances()
        .unwrap_or_default()
        .first()
        .and_then(overview)
        .unwrap_or_default()
        .routers
}

/// Returns true if the lines about shards, nodes or backups already explain this kind of fault.
fn has_own_lines(kind: Kind) -> bool {
    use Kind::{BackupFailed, NoMajority, NoPrimary, NodeDown, NodeNotReady, RunningTwice};
    matches!(
        kind,
        NoPrimary | NoMajority | RunningTwice | NodeDown | NodeNotReady | BackupFailed
    )
}

fn print_fault(fault: &Fault) {
    for line in fault.details.iter().chain([&fault.remedy]) {
        println!("  {line}");
    }
}

/// Prints the shards that have keys locked for a cross-shard request whose coordinating shard has no primary.
fn print_stuck_loans(survey: &Survey) {
    let groups = survey.statuses().flat_map(|status| &status.groups);
    for group in groups.filter(|group| group.role == "leader") {
        for (home, loans) in group
            .lent
            .iter()
            .filter(|(home, _)| group.stuck_at.contains(home))
        {
            println!(
                "  Shard {} has lent keys to shard {home}, which has no primary (loans: {loans}). Requests \
                 for these keys wait until it has one.",
                group.group
            );
        }
    }
}

fn print_backups(facts: &Facts<'_>) {
    let Some(backups) = facts.last_backups() else {
        return;
    };
    let schedule = backups.every_ms.map_or(String::new(), |ms| {
        let gap = if backups.age_ms.is_some_and(|age_ms| is_late(age_ms, ms)) {
            " There is a GAP."
        } else {
            ""
        };
        format!(" One is due every {}.{gap}", summary::time(ms))
    });
    match backups.record.last.as_ref().zip(backups.age_ms) {
        Some((last, age_ms)) => {
            let (age, name, place) = (summary::time(age_ms), &last.name, &last.place);
            println!("  Last good backup: {age} ago, {name} in {place}.{schedule}");
        }
        None => println!("  No good backup yet.{schedule}"),
    }
    if let Some(failure) = &backups.record.failure {
        println!("  The last backup FAILED: {}", failure.why);
    }
}

fn print_replicas(survey: &Survey) {
    for (node, member) in &survey.members {
        println!("  {}", summary::member_line(survey, *node, member));
        let status = member.status.iter().flat_map(|process| &process.status);
        status
            .flat_map(|status| &status.groups)
            .for_each(print_group);
    }
}

fn print_group(group: &GroupStatus) {
    let primary = group
        .primary
        .map_or_else(|| "none".to_owned(), |node| node.to_string());
    let recovered = if group.recovered {
        "  recovered without its majority"
    } else {
        ""
    };
    println!(
        "    shard {}  {}  primary {primary}  term {}  applied {}  commit {}  last {}  keys {}  bytes {}  \
         hash {}  level {}{recovered}",
        group.group,
        if group.paused_at.is_some() {
            "paused"
        } else if group.loading {
            "loading"
        } else {
            &group.role
        },
        group.term,
        group.applied,
        group.commit,
        group.last,
        group.keys,
        group.logical_bytes,
        group.state_hash,
        group.level,
    );
    for follower in &group.followers {
        let lag = group.last.saturating_sub(follower.matched);
        let silent = match follower.silent_ms {
            0..1000 => String::new(),
            ms => format!("  silent for {} s", ms / 1000),
        };
        println!(
            "      replica on node {}  {} behind{silent}",
            follower.node,
            counted(lag, "entries")
        );
    }
}
