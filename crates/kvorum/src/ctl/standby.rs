//! `kvorum ctl standby`: its flags and its output.

use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Subcommand;
use kvorum_base::words::counted;
use kvorum_client::printable;
use kvorum_server::control::discovery::survey::Survey;
use kvorum_server::control::health::Facts;
use kvorum_server::control::journal::Journal;
use kvorum_server::control::standby::Standby;
use kvorum_transfer::backup::time_of;
use kvorum_transfer::standby::{self, Options, Ordered, Promoted, Promotion};
use serde_json::json;

use super::survey::facts;
use super::transfer::connector_of;
use crate::login::LoginFlags;

const POLL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Subcommand)]
pub(super) enum Command {
    /// Make this cluster a standby: it keeps applying another cluster's journal, and refuses clients
    Follow {
        /// The source's backup folder, which all nodes must share, or s3://BUCKET/FOLDER
        #[arg(long, value_name = "FOLDER|URL")]
        from: PathBuf,
        /// Follow this cluster, if the folder has several; `backup list` names them
        #[arg(long, value_name = "ID")]
        of_cluster: Option<String>,
        /// Delete this cluster's keys, after checking that the source's journal is intact and still being
        /// written
        #[arg(long)]
        replace: bool,
        /// With --replace: accept a journal that is no longer written, because its source is stopped or lost
        #[arg(long, requires = "replace")]
        even_if_stopped: bool,
        /// With --replace: accept a journal that is older than this cluster's keys, or empty
        #[arg(long, requires = "replace")]
        i_accept_loss: bool,
        /// Return only when the standby has caught up with the journal's current end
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
    /// Stop applying the journal, and keep the standby's data as it is
    Pause(LoginFlags),
    /// Let a paused standby follow again
    Resume {
        /// If the standby has paused by itself: discard the keys and writes that the source does not have
        #[arg(long)]
        i_accept_loss: bool,
        #[command(flatten)]
        login: LoginFlags,
    },
    /// Open a standby to clients, with the latest state that the journal gives it. The source must be
    /// closed or gone
    Promote {
        /// Promote only if nothing is lost: the source must be closed, and the standby must have all its
        /// writes and enough memory for them
        #[arg(long)]
        planned: bool,
        /// Promote even if the source's journal still advances. Both clusters then take writes
        #[arg(long, conflicts_with = "planned")]
        allow_split_brain: bool,
        #[command(flatten)]
        login: LoginFlags,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
    /// Run at the source for a planned switchover: refuse clients, and write the last changes to the journal
    Close(LoginFlags),
    /// Reopen a closed source, or a standby whose first copy is incomplete. The incomplete copy is deleted
    Cancel {
        /// At a closed source: a node of a standby, to check that it was not promoted. Repeat the flag for
        /// each standby
        #[arg(long, value_name = "HOST:PORT")]
        standby: Vec<String>,
        /// Reopen without that check. If a standby was promoted, both clusters then take writes
        #[arg(long, conflicts_with = "standby")]
        allow_split_brain: bool,
        #[command(flatten)]
        login: LoginFlags,
    },
}

pub(super) fn run(cluster: &[String], command: &Command) -> Result<(), String> {
    match command {
        Command::Follow {
            from,
            of_cluster,
            replace,
            even_if_stopped,
            i_accept_loss,
            wait,
            login,
        } => {
            let options = Options {
                from,
                of_cluster: of_cluster.as_deref(),
                replaces: *replace,
                allows_stopped: *even_if_stopped,
                accepts_loss: *i_accept_loss,
            };
            let ordered = standby::follow(&connector_of(cluster, login), &options)?;
            await_follower(cluster, &ordered, *wait)?;
        }
        Command::Pause(login) => match standby::pause(&connector_of(cluster, login))? {
            Some(ms) => println!(
                "paused: the standby keeps the source's data of {}",
                time_of(ms)
            ),
            None => println!("paused: the standby has no whole copy yet"),
        },
        Command::Resume {
            i_accept_loss,
            login,
        } => {
            let ordered = standby::resume(&connector_of(cluster, login), *i_accept_loss)?;
            await_follower(cluster, &ordered, false)?;
        }
        Command::Status { login, json } => {
            login.use_for_http();
            status(cluster, *json)?;
        }
        Command::Promote {
            planned,
            allow_split_brain,
            login,
            json,
        } => {
            let promotion = match (planned, allow_split_brain) {
                (true, _) => Promotion::Planned,
                (_, true) => Promotion::Forced,
                _ => Promotion::Unplanned,
            };
            promote(cluster, login, promotion, *json)?;
        }
        Command::Close(login) => {
            await_last_mark(cluster, &standby::close(&connector_of(cluster, login))?)?;
        }
        Command::Cancel {
            standby,
            allow_split_brain,
            login,
        } => cancel(cluster, login, standby, *allow_split_brain)?,
    }
    Ok(())
}

fn promote(
    cluster: &[String],
    login: &LoginFlags,
    promotion: Promotion,
    as_json: bool,
) -> Result<(), String> {
    let follower = || poll(cluster, |facts| Some(facts.standby()?.follower.clone()));
    let (connector, shortage) = (connector_of(cluster, login), || find_shortage(cluster));
    let promoted = standby::promote(&connector, promotion, &follower, &shortage)?;
    match &promoted {
        _ if as_json => println!("{}", json!(promoted)),
        Some(promoted) => print_outcome(promoted),
        None => println!("promoted: the cluster serves clients"),
    }
    match promoted.and_then(|promoted| promoted.flaw) {
        Some(why) => Err(format!(
            "the cluster is promoted, but its data may differ, since a command of the journal failed: {}",
            printable(why)
        )),
        None => Ok(()),
    }
}

fn cancel(
    cluster: &[String],
    login: &LoginFlags,
    standbys: &[String],
    is_forced: bool,
) -> Result<(), String> {
    let standbys = Vec::from_iter(standbys.chunks(1).map(|node| connector_of(node, login)));
    match standby::cancel(&connector_of(cluster, login), &standbys, is_forced)? {
        true => println!("the cluster serves clients, with the keys that it had"),
        false => println!("the cluster serves clients, and has no keys"),
    }
    Ok(())
}

fn poll<T>(cluster: &[String], read: impl Fn(&Facts<'_>) -> T) -> T {
    read(&facts(&Survey::take(cluster), &[]))
}

/// Names the nodes with too little memory to serve once this standby is promoted. Warns of unknown limits.
fn find_shortage(cluster: &[String]) -> Result<Option<String>, String> {
    let survey = Survey::take_answered(cluster)?;
    let facts = facts(&survey, &[]);
    let is_unknown = |node| (facts.status(node)).is_none_or(|status| status.standby.is_none());
    if let Some(unknown) = facts.nodes_are("down", is_unknown) {
        eprintln!("warning: {unknown}, so it is not checked that the data fits there");
    }
    Ok(facts.memory_shortage())
}

/// Waits until the standby can read its source's change log; with `is_copy_needed`, until it has caught up.
fn await_follower(
    cluster: &[String],
    ordered: &Ordered,
    is_copy_needed: bool,
) -> Result<(), String> {
    if let Some(why) = &ordered.pause {
        println!("PAUSED: {}", printable(why));
        return Ok(());
    }
    let (mut sound_at, mut told) = (Instant::now(), Instant::now());
    loop {
        sleep(5 * POLL);
        let standby = poll(cluster, |facts| facts.standby().cloned()).unwrap_or_default();
        let (follower, obeys) = (&standby.follower, standby.follower.order == ordered.order);
        if let Some(why) = follower.why_paused().filter(|_| obeys) {
            return Err(format!("the standby has paused: {}", printable(why)));
        } else if obeys && follower.is_paused {
            return Err("the standby is paused: run 'kvorum ctl standby resume'".to_owned());
        } else if obeys
            && follower.failure.is_none()
            && (follower.steps > 0 || follower.ends_reached > 0 || follower.base.is_some())
        {
            sound_at = Instant::now();
            if follower.moment_ms >= ordered.moment_ms.or(Some(0)) || !is_copy_needed {
                println!("{}", line_of(&standby));
                return Ok(());
            } else if told.elapsed() > 50 * POLL {
                eprintln!(
                    "{} {} done.",
                    line_of(&standby),
                    counted(follower.steps, "parts are")
                );
                told = Instant::now();
            }
        } else if sound_at.elapsed() > TIMEOUT {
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
    // If no node answers, use an empty journal state, so that the loop retries instead of ending.
    let journal_of = |facts: &Facts<'_>| {
        (facts.journal().cloned()).or((!facts.is_closed()).then(Journal::default))
    };
    while let Some(Journal { producer, .. }) = poll(cluster, journal_of) {
        if producer.closed.as_deref() == Some(row) && !producer.lacks_base {
            println!(
                "closed: the journal has all writes. Run 'kvorum ctl standby promote --planned' at the \
                 standby"
            );
            return Ok(());
        } else if began.elapsed() > TIMEOUT {
            return Err(format!(
                "the cluster is closed, but the journal lacks its last mark or its base: {}. Run the \
                 command again, or 'kvorum ctl standby cancel' to serve clients",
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
    let survey = Survey::take_answered(cluster)?;
    let facts = facts(&survey, &[]);
    let (standby, journal, closed) = (facts.standby(), facts.journal(), facts.is_closed());
    let faults = facts.unfit_standby().into_iter().flatten();
    let warnings = Vec::from_iter(faults.flat_map(|fault| fault.details));
    if as_json {
        println!(
            "{}",
            json!({ "standby": standby, "journal": journal, "closed": closed, "warnings": warnings })
        );
        return Ok(());
    } else if standby.is_none() {
        println!("This cluster is not a standby.");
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
    if let Some(why) = follower.and_then(standby::Status::why_paused) {
        println!("PAUSED: {}", printable(why));
    }
    if let Some(why) = follower.and_then(|follower| follower.silence.as_ref()) {
        println!("LATE: {}", printable(why));
    }
    for warning in warnings {
        println!("WARNING: {}", printable(warning));
    }
    Ok(())
}

/// Returns the lines of `ctl status` about the journal (the backup change log) and a standby's replication.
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

fn line_of(standby: &Standby) -> String {
    let (follower, lag_ms) = (&standby.follower, standby.lag_ms);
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
    line.extend(follower.is_paused.then_some(" It is paused."));
    printable(line)
}

fn seconds(ms: u64) -> String {
    format!("{:.1} s", ms as f64 / 1000.0)
}

fn print_outcome(promoted: &Promoted) {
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
    if let Some(shortage) = &promoted.memory_shortage {
        eprintln!(
            "warning: the cluster now evicts keys or refuses writes: {shortage}. Raise the limit with \
             CONFIG SET maxmemory"
        );
    }
}
