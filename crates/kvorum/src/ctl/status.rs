//! `kvorum ctl status`: what all nodes say, as one picture, or side by side.

use kvorum_server::control::backups::{Backups, Record, is_late};
use kvorum_server::control::status::GroupStatus;

use super::cluster::print_json;
use super::survey::Survey;
use super::{headline, picture};

/// Asks the named nodes, and all that they know of, and prints what they say.
pub(crate) fn run(named: &[String], replicas: bool, json: bool) -> Result<(), String> {
    let survey = Survey::take(named);
    if json {
        // Scripts find a node that answers in the first place.
        let mut answers: Vec<_> = survey.all().collect();
        answers.sort_by_key(|answer| answer.status.is_none());
        print_json(&answers)?;
    } else {
        println!("{}", headline::lines(&survey).join("\n"));
        match replicas {
            true => print_replicas(&survey),
            false => picture::print(&survey),
        }
        print_stuck_loans(&survey);
        print_backups(&survey);
        for outsider in &survey.outsiders {
            println!("  {}", picture::outsider_line(&survey, outsider));
        }
    }
    match survey.all().any(|answer| answer.status.is_some()) {
        true => Ok(()),
        false => Err("no node answers".to_owned()),
    }
}

/// A healthy shard refuses the keys that it has lent to one without a primary.
fn print_stuck_loans(survey: &Survey) {
    let groups = survey
        .running()
        .flat_map(|process| &process.status)
        .flat_map(|status| &status.groups);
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

fn print_backups(survey: &Survey) {
    let all = || {
        survey
            .running()
            .filter_map(|process| process.status.as_ref()?.backups.as_ref())
    };
    let newness = |backups: &&Backups| {
        let Record { last, failure } = &backups.record;
        (last.as_ref().map(|last| last.moment_ms))
            .max(failure.as_ref().map(|failure| failure.at_ms))
    };
    let Some(backups) = all().max_by_key(newness) else {
        return;
    };
    let every_ms = all().find_map(|backups| backups.every_ms);
    let schedule = every_ms.map_or(String::new(), |ms| {
        let gap = if backups.age_ms.is_some_and(|age_ms| is_late(age_ms, ms)) {
            " There is a GAP."
        } else {
            ""
        };
        format!(" One is due every {}.{gap}", picture::time(ms))
    });
    match backups.record.last.as_ref().zip(backups.age_ms) {
        Some((last, age_ms)) => {
            let (age, name, place) = (picture::time(age_ms), &last.name, &last.place);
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
        println!("  {}", picture::member_line(survey, *node, member));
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
        if group.loading {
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
            "      replica on node {}  {lag} entries behind{silent}",
            follower.node
        );
    }
}
