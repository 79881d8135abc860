//! `kvorum ctl backup`: its flags and its output.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use kvorum_base::words::counted;
use kvorum_kv::limits::VIEW_LIFE_MS_MAX;
use kvorum_server::control::discovery::survey::Survey;
use kvorum_transfer::backup::record::is_late;
use kvorum_transfer::backup::restore::advice_after_drop;
use kvorum_transfer::backup::{
    self, Backup, BackupRequest, Folder, Retention, name_of_moment, time_of, until_of,
};
use kvorum_transfer::journal::{self, Span};
use kvorum_transfer::units::{amount, now_ms, time};
use serde_json::json;

use super::survey::facts;
use super::transfer::connector_of;
use crate::login::LoginFlags;

const POLL: Duration = Duration::from_millis(200);
/// How long `backup base` waits for its request to appear in the status of the shard manager's primary.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(super) struct Options {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    write: Writing,
}

#[derive(Args)]
struct Writing {
    /// Backup folder, on this machine or as s3://BUCKET/FOLDER. The command creates a missing
    /// folder
    #[arg(long, value_name = "FOLDER|URL", required = true)]
    to: Option<PathBuf>,
    /// Write all keys, even if a differential backup is possible
    #[arg(long)]
    full: bool,
    /// How long the cluster keeps this backup's snapshot in memory, so that the next backup can be
    /// differential. A key that changes in this time uses twice its memory. At most 1h; 0 keeps no snapshot
    #[arg(long, value_name = "TIME", default_value = "20m", value_parser = up_to_an_hour)]
    hold: Duration,
    /// How long to wait for a shard without a primary. After this time the command writes a partial
    /// backup of the other shards
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = up_to_an_hour)]
    wait: Duration,
    /// After the backup, remove this cluster's backups except the last N and the backups that they
    /// depend on [default: remove none]
    #[arg(long, value_name = "N")]
    keep: Option<NonZeroUsize>,
    /// Like --keep, and in addition to it: keep the last backup of each of the last N hours
    #[arg(long, value_name = "N")]
    keep_hourly: Option<NonZeroUsize>,
    /// Like --keep, and in addition to it: keep the last backup of each of the last N days
    #[arg(long, value_name = "N")]
    keep_daily: Option<NonZeroUsize>,
    /// Like --keep, and in addition to it: keep the last backup of each of the last N weeks
    #[arg(long, value_name = "N")]
    keep_weekly: Option<NonZeroUsize>,
    /// Write to a folder that holds another cluster's backups or journal. Use this only if that
    /// cluster is gone for good: a restore from the folder then gives this cluster's data
    #[arg(long)]
    take_over: bool,
    #[command(flatten)]
    login: LoginFlags,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

fn up_to_an_hour(text: &str) -> Result<Duration, &'static str> {
    let time = humantime::parse_duration(text)
        .ok()
        .or((text == "0").then_some(Duration::ZERO));
    time.filter(|time| *time <= Duration::from_millis(VIEW_LIFE_MS_MAX))
        .ok_or("give a time of up to an hour, such as 90s, 20m or 1h")
}

#[derive(Subcommand)]
enum Command {
    /// Have the nodes write a new base backup for their journal now, and wait for it. A standby that is stuck
    /// at a damaged part of the journal continues from that backup
    Base {
        #[command(flatten)]
        login: LoginFlags,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
    /// List the backups in a folder, oldest first, and the times that its journal can restore
    List(Looking),
    /// Read and check all backups and the journal in a folder. This command needs no cluster
    Verify {
        #[command(flatten)]
        looking: Looking,
        /// Verify only the backup with this name, or the last one up to this time, and the backups
        /// that it depends on
        #[arg(long, value_name = "TIME", value_parser = until_of)]
        at: Option<u64>,
    },
}

#[derive(Args)]
struct Looking {
    /// Backup folder, on this machine or as s3://BUCKET/FOLDER
    #[arg(long, visible_alias = "to", value_name = "FOLDER|URL")]
    from: PathBuf,
    /// Use only the backups and the journal of the cluster with this id
    #[arg(long, value_name = "ID")]
    of_cluster: Option<String>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(cluster: &[String], options: &Options) -> Result<(), String> {
    match &options.command {
        None => by_hand(cluster, &options.write),
        Some(Command::Base { login, json }) => base(cluster, login, *json),
        Some(Command::List(looking)) => list(&looking.folder(None)?, looking.json),
        Some(Command::Verify { looking, at }) => verify(&looking.folder(*at)?, *at, looking.json),
    }
}

impl Looking {
    /// Reads the backup folder. With `--of-cluster` or a time, it keeps the backups of only one cluster.
    fn folder(&self, until_ms: Option<u64>) -> Result<Folder, String> {
        let folder = Folder::read(&self.from)?;
        match self.of_cluster.is_some() || until_ms.is_some() {
            true => Ok(folder.choose_cluster(self.of_cluster.as_deref(), until_ms)?),
            false => Ok(folder),
        }
    }
}

fn base(cluster: &[String], login: &LoginFlags, as_json: bool) -> Result<(), String> {
    let connector = connector_of(cluster, login);
    let survey = Survey::take_answered(cluster)?;
    if facts(&survey, &[]).journal().is_none() {
        return Err(
            "this cluster writes no journal: name the source with --cluster. Its nodes need \
                    --backup-to and --journal-every"
                .into(),
        );
    }
    let (request, mut heard) = (backup::request_base(&connector)?, Instant::now());
    let record = loop {
        sleep(POLL);
        let survey = Survey::take(cluster);
        let records = survey
            .statuses()
            .filter(|node| node.journal.is_some())
            .filter(|node| {
                node.manager
                    .as_ref()
                    .is_some_and(|group| group.role == "leader")
            })
            .filter_map(|node| Some(&node.backups.as_ref()?.record));
        match records.max_by_key(|record| record.base_requested) {
            Some(record) if record.base_answered >= request => break record.clone(),
            Some(record) if record.base_requested >= request => heard = Instant::now(),
            _ if heard.elapsed() > TIMEOUT => {
                return Err("no node has taken the request for a base. The shard manager needs a primary \
                            that runs this version and has the journal's settings: see 'kvorum ctl status'"
                    .into());
            }
            _ => {}
        }
    };
    match (record.failure, record.base) {
        (Some(failure), _) => return Err(failure.why),
        (None, None) => return Err("no base was made: run the command again".into()),
        (None, Some(base)) if as_json => println!("{}", json!(base)),
        (None, Some(base)) => println!(
            "backup {} in {} is the journal's new base",
            base.name, base.place
        ),
    }
    Ok(())
}

fn by_hand(cluster: &[String], options: &Writing) -> Result<(), String> {
    let order = BackupRequest {
        to: options.to.clone().ok_or("--to names no folder")?,
        full: options.full,
        hold: options.hold,
        wait: options.wait,
        keep: Retention {
            last: options.keep,
            hourly: options.keep_hourly,
            daily: options.keep_daily,
            weekly: options.keep_weekly,
        },
        scratch: std::env::temp_dir(),
        every_ms: None,
        journal: None,
        needs_base: false,
        request: None,
        takes_over: options.take_over,
    };
    let made = backup::make(&connector_of(cluster, &options.login), &order)?;
    match options.json {
        true => println!("{}", summary(&made.backup)),
        false => println!("{}", made.line()),
    }
    if let Some(warning) = &made.warning {
        eprintln!("warning: {warning}");
    }
    for name in made.removed.iter().flatten() {
        eprintln!("removed {name}");
    }
    made.complaint().map_or(Ok(()), Err)
}

fn list(folder: &Folder, as_json: bool) -> Result<(), String> {
    let (mut rows, mut last_good) = (Vec::new(), None);
    let newest = folder
        .last(None)
        .and_then(|name| Ok(folder.chain(name)?[0]))
        .ok();
    let peaks = Vec::from_iter(newest.iter().flat_map(|newest| folder.peaks_of(newest)));
    let (mut spans, missing) = (journal::spans(folder)?, folder.missing_files());
    spans.retain(|span| !missing.contains_key(&name_of_moment(span.from_ms)));
    for name in folder.names() {
        let chain = folder.chain(name).map_err(String::from).and_then(|chain| {
            let why = chain.iter().find_map(|backup| missing.get(&backup.name()));
            why.map_or(Ok(chain), |why| Err(why.clone()))
        });
        let (mut row, mut line) = match chain {
            Ok(chain) => {
                if !chain[0].is_partial() {
                    print_gap(
                        last_good.replace(chain[0]).filter(|_| !as_json),
                        chain[0].moment_ms,
                    );
                }
                (summary(chain[0]), line_of(chain[0]))
            }
            Err(why) => (
                json!({ "name": name, "error": why }),
                format!("cannot be restored: {why}"),
            ),
        };
        if peaks.iter().any(|peak| peak.name == name) {
            row["before_drop"] = true.into();
            line.push_str("  LAST BEFORE A SHARP DROP IN KEYS");
        }
        rows.push(row);
        if !as_json {
            println!("{name}  {line}");
        }
    }
    if as_json {
        println!("{}", json!(with_spans(rows, &spans)));
        return Ok(());
    }
    print_gap(last_good, now_ms() as u64);
    print_spans(folder, &spans, "can be restored");
    if folder.clusters().len() > 1 {
        println!("SEVERAL CLUSTERS have written here: give a restore --of-cluster to choose one");
    }
    if let Some(advice) = newest.and_then(|newest| advice_after_drop(folder, newest)) {
        println!("{advice}");
    }
    Ok(folder.first().map(drop)?)
}

/// Adds to each backup's JSON object the span of the journal (change log) that starts at that backup.
fn with_spans(mut rows: Vec<serde_json::Value>, spans: &[Span]) -> Vec<serde_json::Value> {
    for span in spans {
        let name = name_of_moment(span.from_ms);
        if let Some(row) = rows.iter_mut().find(|row| row["name"] == name) {
            row["journal"] = json!(span);
        }
    }
    rows
}

/// Prints one line for each unbroken period that the journal (the backup change log) covers.
fn print_spans(folder: &Folder, spans: &[Span], verdict: &str) {
    for run in spans.chunk_by(|span, next| span.next_ms == Some(next.from_ms)) {
        let (from, last) = (time_of(run[0].from_ms), &run[run.len() - 1]);
        let cluster = match &last.cluster {
            Some(cluster) if folder.clusters().len() > 1 => format!("  cluster {cluster}"),
            _ => String::new(),
        };
        println!(
            "journal from {from} to {} {verdict}{cluster}",
            time_of(last.until_ms)
        );
        if let Some(why) = &last.error {
            println!("journal BREAKS OFF there: {why}");
        }
    }
}

/// Prints a warning if the schedule missed a backup between `before` and `moment_ms`.
fn print_gap(before: Option<&Backup>, moment_ms: u64) {
    let gap = before
        .and_then(|before| Some((moment_ms.saturating_sub(before.moment_ms), before.every_ms?)));
    if let Some((gap_ms, every_ms)) = gap.filter(|&(gap_ms, every_ms)| is_late(gap_ms, every_ms)) {
        println!(
            "GAP of {} without a good backup; one was due every {}",
            time(gap_ms),
            time(every_ms)
        );
    }
}

fn summary(backup: &Backup) -> serde_json::Value {
    json!({
        "name": backup.name(),
        "cluster": backup.cluster,
        "moment_ms": backup.moment_ms,
        "parent": backup.parent,
        "keys": backup.keys,
        "keys_written": backup.keys_written(),
        "missing_slots": backup.missing,
        "uncertain_slots": backup.uncertain,
        "bytes": backup.bytes(),
    })
}

fn line_of(backup: &Backup) -> String {
    let kind = if backup.parent.is_some() {
        "differences"
    } else {
        "full"
    };
    let age = time((now_ms() as u64).saturating_sub(backup.moment_ms));
    let line = format!(
        "{kind:11}  {}  {}  {age} ago  cluster {}",
        counted(backup.keys, "keys"),
        amount(backup.bytes()),
        backup.cluster_name()
    );
    match backup.is_partial() {
        true => format!("{line}  PARTIAL: {}", backup.flaws()),
        false => line,
    }
}

fn verify(folder: &Folder, until_ms: Option<u64>, as_json: bool) -> Result<(), String> {
    let (mut rows, mut wrong) = (Vec::new(), 0);
    backup::verify(folder, until_ms, |name, checked| {
        let checked = checked.map_err(String::from);
        rows.push(json!({ "name": name, "error": checked.as_ref().err() }));
        wrong += usize::from(checked.is_err());
        match checked {
            _ if as_json => {}
            Ok(backup) if backup.is_partial() => {
                println!("{name}  is undamaged, but partial: {}", backup.flaws());
            }
            Ok(_) => println!("{name}  is whole"),
            Err(why) => println!("{name}  cannot be restored: {why}"),
        }
    })?;
    let spans = journal::verify(folder, until_ms)?;
    match as_json {
        true => println!("{}", json!(with_spans(rows.clone(), &spans))),
        false => print_spans(folder, &spans, "is whole"),
    }
    let broken = spans
        .iter()
        .find_map(|span| Some((span.error.as_ref()?, time_of(span.until_ms))));
    match wrong {
        0 => broken.map_or(Ok(()), |(why, time)| {
            Err(format!("{why}. The last good time is {time}"))
        }),
        count => Err(format!(
            "{count} of {} cannot be restored: run 'kvorum ctl backup --full' to make a \
             backup that depends on no other",
            counted(rows.len(), "backups")
        )),
    }
}
