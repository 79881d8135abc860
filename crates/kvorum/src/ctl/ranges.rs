//! `kvorum ctl ranges`: ordered databases, and manual changes to their key ranges.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use kvorum_base::name::DATABASES;
use kvorum_base::words::counted;
use kvorum_client::Runtime;
use kvorum_client::credentials::login_of_operator;
use kvorum_secret::to_hex;
use kvorum_server::control::cluster::OperatorCommand;
use kvorum_server::control::status::ranges::{RangeInfo, text_of};
use kvorum_transfer::Nodes;

use super::cluster::{Access, give, print_json};
use super::summary::amount;
use super::survey::{Survey, connector};

/// How long to wait for a new cluster to become ready, or for a range split or join to finish.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(100);
/// The maximum number of a shard's ranges that `kvorum ctl status` names.
const LABELS_MAX: usize = 8;
const UNKNOWN_RANGE: &str = "the nodes do not know the range of this key, since a shard has not reported its \
    ranges: see 'kvorum ctl status', then run this command again";
const NEEDS_LOGIN: &str = "the nodes show the bounds of ranges only after a login: set KVORUM_PASSWORD \
    (with KVORUM_USER for another user who may call INFO), or give --secret-file";

/// How a database spreads its keys over the shards.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Keys {
    /// By the hash of each key, as in Redis Cluster
    Hashed,
    /// In sorted key ranges, so that KVORUM.RANGE reads keys in order; cluster clients cannot use such a
    /// database
    Ordered,
}

#[derive(Args)]
pub(super) struct Options {
    /// Number of the database [default: 0; all for list]
    #[arg(long, global = true, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u8).range(..i64::from(DATABASES)))]
    database: Option<u8>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List the ranges with their shards, sizes and loads
    List,
    /// Make an empty database keep its keys in sorted ranges; you cannot undo this
    Order,
    /// Split a range at a key; the cluster never removes this boundary by itself
    Split {
        /// First key of the new range
        key: OsString,
    },
    /// Join the two ranges that meet at a key; both must be in one shard
    Join {
        /// First key of the upper range
        key: OsString,
    },
    /// Move a range to a shard
    Move {
        /// Any key of the range
        key: OsString,
        /// Name or number of the shard
        shard: String,
    },
}

pub(super) fn run(named: &[String], options: &Options, access: &Access) -> Result<(), String> {
    let database = options.database.unwrap_or(0);
    match &options.command {
        Command::List => return list(named, options.database, access),
        Command::Order => order(named, database)?,
        Command::Split { key } => change(named, database, key.as_bytes(), "SPLIT")?,
        Command::Join { key } => change(named, database, key.as_bytes(), "JOIN")?,
        Command::Move { key, shard } => {
            let (survey, key) = (Survey::take(named), to_hex(key.as_bytes()));
            let entrances = survey.entrances()?;
            require_bounds(&survey)?;
            of(&survey, database)
                .next()
                .ok_or_else(|| not_ordered(database))?;
            let slot = range_with(&survey, database, &key)
                .ok_or(UNKNOWN_RANGE)?
                .slot;
            let (slots, shard) = (vec![(slot, slot)], shard.clone());
            return Ok(give(
                &entrances,
                &OperatorCommand::MoveSlots { slots, shard },
                access,
            )?);
        }
    }
    list(named, Some(database), access)
}

fn require_bounds(survey: &Survey) -> Result<(), &'static str> {
    match survey.ranges().iter().any(|range| range.redacted) {
        true => Err(NEEDS_LOGIN),
        false => Ok(()),
    }
}

fn not_ordered(database: u8) -> String {
    format!(
        "database {database} is not ordered: 'kvorum ctl ranges order --database {database}' orders an empty one"
    )
}

pub(crate) fn of(survey: &Survey, database: u8) -> impl DoubleEndedIterator<Item = &RangeInfo> {
    survey
        .ranges()
        .iter()
        .filter(move |range| range.database == database)
}

/// Returns the key range that contains the hex-encoded key, or `None` if that range may be unknown. After a
/// restart, a node learns a shard's ranges only once that shard has a primary.
fn range_with<'a>(survey: &'a Survey, database: u8, hex: &str) -> Option<&'a RangeInfo> {
    let next = of(survey, database).find(|range| *range.from_hex > *hex);
    let found = of(survey, database).rfind(|range| *range.from_hex <= *hex);
    found.filter(|range| range.to == next.map_or("", |next| &next.from))
}

/// Switches a database to sharding by key range, and waits until the nodes know all of its ranges.
pub(crate) fn order(named: &[String], database: u8) -> Result<(), String> {
    query(named, &[b"ORDER", database.to_string().as_bytes()])?;
    wait(named, "the nodes do not know the ranges yet", |survey| {
        let ranges: Vec<_> = of(survey, database).collect();
        let ends = std::iter::once("").chain(ranges.iter().map(|range| &range.to[..]));
        !ranges.is_empty() && ends.eq(ranges.iter().map(|range| &range.from[..]).chain([""]))
    })
}

/// Waits until a new cluster is ready, and then switches database 0 to sharding by key range.
pub(super) fn order_when_ready(http: &[String]) -> Result<(), String> {
    wait(http, "the cluster is not ready", |survey| {
        let groups = survey.needed_groups();
        !groups.is_empty() && groups.values().all(|group| group.primary().is_some())
    })?;
    order(http, 0)
}

/// Splits or joins ranges at a key, and waits until the change is complete.
fn change(named: &[String], database: u8, key: &[u8], verb: &str) -> Result<(), String> {
    require_bounds(&Survey::take(named))?;
    query(
        named,
        &[verb.as_bytes(), database.to_string().as_bytes(), key],
    )?;
    let (hex, what) = (
        to_hex(key),
        format!("the boundary at {} is still moving", text_of(key)),
    );
    wait(named, &what, |survey| {
        let below = of(survey, database).rfind(|range| range.from_hex < hex);
        let is_boundary = of(survey, database).any(|range| range.from_hex == hex);
        let is_joined = || !is_boundary && range_with(survey, database, &hex).is_some();
        let has_arrived = if verb == "SPLIT" {
            is_boundary
        } else {
            is_joined()
        };
        has_arrived && below.is_none_or(|range| !range.walks)
    })
}

fn query(named: &[String], args: &[&[u8]]) -> Result<(), String> {
    let runtime = Runtime::new()?;
    let (mut nodes, _) = Nodes::find(&runtime, &connector(named, login_of_operator()))?;
    let args = [&[&b"KVORUM.RANGES"[..]], args].concat();
    let asked = nodes
        .query_primary(&args, TIMEOUT)
        .map(drop)
        .map_err(String::from);
    asked.map_err(|text| text.strip_prefix("ERR ").unwrap_or(&text).to_owned())
}

fn wait(named: &[String], what: &str, is_so: impl Fn(&Survey) -> bool) -> Result<(), String> {
    Survey::poll(named, TIMEOUT, POLL, |survey| is_so(survey).then_some(()))
        .ok_or_else(|| format!("{what}: see 'kvorum ctl status', then run this command again"))
}

fn list(named: &[String], database: Option<u8>, access: &Access) -> Result<(), String> {
    let survey = Survey::take_answered(named)?;
    let is_meant = |range: &&RangeInfo| database.is_none_or(|database| range.database == database);
    let ranges: Vec<_> = survey.ranges().iter().filter(is_meant).collect();
    if let Err(advice) = require_bounds(&survey) {
        eprintln!("kvorum: warning: {advice}");
    }
    if access.json {
        return print_json(&ranges);
    }
    if ranges.is_empty() {
        println!("{}", not_ordered(database.unwrap_or(0)));
    }
    for ranges in ranges.chunk_by(|one, next| one.database == next.database) {
        println!("database {}", ranges[0].database);
        for range in ranges {
            let to = if range.to.is_empty() {
                "the end".to_owned()
            } else {
                format!("\"{}\"", range.to)
            };
            println!(
                "  \"{}\" to before {to}  shard {}  slot {}  {}  {}  {}/s{}",
                range.from,
                range.shard,
                range.slot,
                counted(range.keys, "keys"),
                amount(range.bytes),
                counted(range.requests_per_second, "requests"),
                if range.walks {
                    "  being split or joined"
                } else {
                    ""
                }
            );
        }
    }
    Ok(())
}

/// Returns the lines of `kvorum ctl status` below a shard: one for each database of which it has ranges.
pub(super) fn summary(survey: &Survey, shard: u64) -> Vec<String> {
    let ranges: Vec<_> = survey
        .ranges()
        .iter()
        .filter(|range| range.shard == shard)
        .collect();
    let line = |ranges: &[&RangeInfo]| {
        let labels = ranges.iter().take(LABELS_MAX).map(|range| &range.label[..]);
        let more = ranges
            .len()
            .checked_sub(LABELS_MAX + 1)
            .map(|more| format!(" and {} more", more + 1));
        let sum = |of: fn(&RangeInfo) -> u64| ranges.iter().map(|range| of(range)).sum::<u64>();
        format!(
            "ranges of database {}: {}{}  {}  {}/s",
            ranges[0].database,
            labels.collect::<Vec<_>>().join(", "),
            more.unwrap_or_default(),
            amount(sum(|range| range.bytes)),
            counted(sum(|range| range.requests_per_second), "requests")
        )
    };
    ranges
        .chunk_by(|one, next| one.database == next.database)
        .map(line)
        .collect()
}
