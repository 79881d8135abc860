//! `kvorum ctl standby`: its flags and its output.

use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Subcommand;
use kvorum_client::printable;
use kvorum_server::control::discovery::survey::Survey;
use kvorum_server::control::health::Facts;
use kvorum_server::control::journal::Journal;
use kvorum_server::control::standby::Standby;
use kvorum_transfer::backup::time_of;
use kvorum_transfer::standby::{self, Promoted};
use serde_json::json;

use super::headline::facts;
use super::transfer::connector_of;
use crate::login::LoginFlags;

const POLL: Duration = Duration::from_millis(100);
/// How long a command waits for the nodes to do their part.
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Subcommand)]
pub(super) enum Command {
    /// Make this cluster a standby. It then follows by itself, and refuses clients
    Follow {
        /// The source's backup folder, which all nodes must share, or s3://BUCKET/FOLDER
        #[arg(long, value_name = "FOLDER|URL")]
        from: PathBuf,
        /// Delete the keys that this cluster has
        #[arg(long)]
        replace: bool,
        /// Return only when the standby has a whole copy
        #[arg(long)]
        wait: bool,
        #[command(flatten)]
        login: LoginFlags,
    },
    /// Show the lag of a standby, or the journal of a source
    Status {
        #[command(flatten)]
        login: LoginFlags,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
    /// Open a standby to clients, with the last mark that it can reach. The source may be gone
    Promote {
        /// Refuse unless the source is closed and the standby has all its writes
        #[arg(long)]
        planned: bool,
        #[command(flatten)]
        login: LoginFlags,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
    /// At the source, for a planned switch: refuse clients, and write the last mark
    Close(LoginFlags),
    /// Open a closed source again, or empty and open a standby that has no whole copy
    Cancel(LoginFlags),
}

pub(super) fn run(cluster: &[String], command: &Command) -> Result<(), String> {
    match command {
        Command::Follow {
            from,
            replace,
            wait,
            login,
        } => {
            let order = standby::follow(&connector_of(cluster, login), from, *replace)?;
            await_follower(cluster, order, *wait)?;
        }
        Command::Status { login, json } => {
            login.use_for_http();
            status(cluster, *json)?;
        }
        Command::Promote {
            planned,
            login,
            json,
        } => {
            let follower = || look(cluster, |facts| Some(facts.standby()?.follower.clone()));
            match standby::promote(&connector_of(cluster, login), *planned, &follower)? {
                promoted if *json => println!("{}", json!(promoted)),
                Some(promoted) => tell(&promoted),
                None => println!("promoted: the cluster serves clients"),
            }
        }
        Command::Close(login) => {
            await_last_mark(cluster, &standby::close(&connector_of(cluster, login))?)?;
        }
        Command::Cancel(login) => {
            standby::cancel(&connector_of(cluster, login))?;
            println!("the cluster serves clients");
        }
    }
    Ok(())
}

fn look<T>(cluster: &[String], read: impl Fn(&Facts<'_>) -> T) -> T {
    read(&facts(&Survey::take(cluster), &[]))
}

/// Waits until the nodes can read the journal too, or until they have a whole copy.
fn await_follower(cluster: &[String], order: u32, is_copy_needed: bool) -> Result<(), String> {
    let (mut sound_at, mut told) = (Instant::now(), Instant::now());
    loop {
        sleep(5 * POLL);
        let standby = look(cluster, |facts| facts.standby().cloned()).unwrap_or_default();
        let Standby { follower, lag_ms } = &standby;
        if follower.order == order
            && follower.failure.is_none()
            && (lag_ms.is_some() || follower.base.is_some())
        {
            sound_at = Instant::now();
            if lag_ms.is_some() || !is_copy_needed {
                println!("{}", line_of(&standby));
                return Ok(());
            } else if told.elapsed() > 50 * POLL {
                eprintln!("{} {} parts are done.", line_of(&standby), follower.steps);
                told = Instant::now();
            }
        } else if sound_at.elapsed() > PATIENCE {
            return Err(format!(
                "the cluster is a standby and keeps trying, but does not follow yet: {}",
                follower
                    .failure
                    .as_deref()
                    .unwrap_or("the shard manager's primary does not report")
            ));
        }
    }
}

fn await_last_mark(cluster: &[String], row: &str) -> Result<(), String> {
    let began = Instant::now();
    // A survey that no node answers must not pass for a cluster without a journal.
    let journal_of = |facts: &Facts<'_>| {
        (facts.journal().cloned()).or((!facts.is_closed()).then(Journal::default))
    };
    while let Some(Journal { producer, .. }) = look(cluster, journal_of) {
        if producer.closed.as_deref() == Some(row) {
            println!(
                "closed: the journal has all writes. Run 'kvorum ctl standby promote --planned' at the standby"
            );
            return Ok(());
        } else if began.elapsed() > PATIENCE {
            return Err(format!(
                "the cluster is closed, but the journal lacks its last mark: {}. Run the command again, or \
                 'kvorum ctl standby cancel' to serve clients",
                producer
                    .failure
                    .as_deref()
                    .unwrap_or("it is still being written")
            ));
        }
        sleep(POLL);
    }
    println!(
        "closed: clients get LOADING errors until 'kvorum ctl standby cancel'. The cluster has no journal"
    );
    Ok(())
}

fn status(cluster: &[String], as_json: bool) -> Result<(), String> {
    let survey = Survey::take(cluster);
    survey.entrances()?;
    let facts = facts(&survey, &[]);
    let (standby, journal, closed) = (facts.standby(), facts.journal(), facts.is_closed());
    if as_json {
        println!(
            "{}",
            json!({ "standby": standby, "journal": journal, "closed": closed })
        );
        return Ok(());
    } else if standby.is_none() {
        println!("This cluster is no standby.");
    }
    lines(&facts).iter().for_each(|line| println!("{line}"));
    let follower = standby.map(|standby| &standby.follower);
    for why in follower
        .iter()
        .flat_map(|one| [&one.failure, &one.flaw])
        .flatten()
    {
        println!("FAILED: {}", printable(why));
    }
    Ok(())
}

/// What `ctl status` says of the journal and the standby.
pub(super) fn lines(facts: &Facts<'_>) -> Vec<String> {
    let closed = facts.is_closed().then(|| {
        "CLOSED to clients for a switch; 'kvorum ctl standby cancel' opens the cluster again."
            .to_owned()
    });
    let journal = facts.journal().map(|journal| match journal.age_ms {
        Some(_) if journal.producer.lacks_base => {
            "Journal: waits for a backup to build on.".to_owned()
        }
        Some(age_ms) => format!("Journal: last mark {} ago.", seconds(age_ms)),
        None => "Journal: no mark yet.".to_owned(),
    });
    facts
        .standby()
        .map(line_of)
        .or(closed)
        .into_iter()
        .chain(journal)
        .collect()
}

fn line_of(Standby { follower, lag_ms }: &Standby) -> String {
    let mut line = match lag_ms.zip(follower.moment_ms) {
        Some((lag_ms, ms)) => format!(
            "Standby of {}: {} behind, at {}.",
            follower.from,
            seconds(lag_ms),
            time_of(ms)
        ),
        None if follower.from.is_empty() => "Standby: no node follows at the moment.".to_owned(),
        None => format!("Standby of {}: no whole copy yet.", follower.from),
    };
    line.extend(
        follower
            .base
            .as_ref()
            .map(|name| format!(" Copying backup {name}.")),
    );
    line.extend(
        follower
            .is_source_closed
            .then_some(" The source is closed."),
    );
    printable(line)
}

fn seconds(ms: u64) -> String {
    format!("{:.1} s", ms as f64 / 1000.0)
}

fn tell(promoted: &Promoted) {
    println!(
        "promoted: the cluster serves clients, with the source's data of {}",
        time_of(promoted.moment_ms)
    );
    match promoted.is_complete {
        true => println!("the source was closed, so no write is lost"),
        false => println!(
            "any later writes to the source are not here: keep all clients away from the source"
        ),
    }
    if let Some(why) = &promoted.flaw {
        eprintln!(
            "warning: the data may differ, since a command of the journal failed: {}",
            printable(why)
        );
    }
}
