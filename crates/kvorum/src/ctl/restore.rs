//! `kvorum ctl restore`: its flags and its output.

use std::path::PathBuf;

use clap::builder::RangedI64ValueParser;
use clap::{Args, ValueEnum};
use kvorum_base::name::DATABASES;
use kvorum_base::words::counted;
use kvorum_transfer::backup::restore::{self, Restored};
use kvorum_transfer::backup::until_of;

use super::transfer::connector_of;
use crate::login::LoginFlags;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Expiries {
    /// Keys keep their expiry times; the restore skips and counts expired keys
    Keep,
    /// Keys get the time to live that they had at the moment of the backup
    RunOn,
}

#[derive(Args)]
pub(super) struct Options {
    /// Backup folder, on this machine or as s3://BUCKET/FOLDER
    #[arg(long, value_name = "FOLDER|URL", required_unless_present = "give_up")]
    from: Option<PathBuf>,
    /// Restore the backup with this name, or the latest state up to this time from the backups and the
    /// journal [default: the latest state]. To restore a partial backup, give its name
    #[arg(long, value_name = "TIME", value_parser = until_of)]
    at: Option<u64>,
    /// Restore only from this cluster, if the folder has the backups of several; `backup list`
    /// names them
    #[arg(long, value_name = "ID")]
    of_cluster: Option<String>,
    /// Restore only keys that match this SCAN pattern. The cluster keeps serving clients. With '*',
    /// missing search indexes are restored too
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<String>,
    /// With --match: restore only keys of this database [default: all databases]
    #[arg(long, value_name = "N", requires = "pattern", value_parser = databases())]
    database: Option<u8>,
    /// With --match: overwrite existing keys [default: keep them]
    #[arg(long, requires = "pattern")]
    replace: bool,
    /// How to restore the expiry times of keys and fields
    #[arg(long, value_enum, default_value_t = Expiries::Keep)]
    deadlines: Expiries,
    /// Finish the restore even if the cluster has evicted some of the restored keys, as a full cache does
    #[arg(long, conflicts_with = "pattern")]
    allow_eviction: bool,
    /// Abort an interrupted restore: remove the restored keys and serve clients again
    #[arg(long, conflicts_with_all = ["from", "at", "of_cluster", "pattern"])]
    give_up: bool,
    #[command(flatten)]
    login: LoginFlags,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

fn databases() -> RangedI64ValueParser<u8> {
    RangedI64ValueParser::new().range(0..i64::from(DATABASES))
}

pub(super) fn run(cluster: &[String], options: &Options) -> Result<(), String> {
    let connector = connector_of(cluster, &options.login);
    let Some(from) = options.from.clone() else {
        let (name, keys) = restore::give_up(&connector)?;
        let left = match keys {
            0 => "no keys".to_owned(),
            _ => format!(
                "the {} that its clients wrote before the restore",
                counted(keys, "keys")
            ),
        };
        println!("abandoned the restore of backup {name}: the cluster has {left}");
        return Ok(());
    };
    let order = restore::Options {
        from,
        at: options.at,
        of_cluster: options.of_cluster.clone(),
        pattern: options.pattern.clone(),
        database: options.database,
        replace: options.replace,
        shifts_expiries: options.deadlines == Expiries::RunOn,
        allows_eviction: options.allow_eviction,
    };
    print_outcome(&restore::run(&connector, &order)?, options);
    Ok(())
}

fn print_outcome(restored: &Restored, options: &Options) {
    let Restored {
        backup,
        report,
        indexes,
    } = restored;
    if backup.is_partial() {
        eprintln!("the backup is partial: {}", backup.flaws());
    }
    if options.json {
        return println!(
            "{}",
            serde_json::json!({
                "backup": backup.name(),
                "cluster": backup.cluster,
                "report": report,
                "indexes": indexes,
            })
        );
    }
    let of_cluster =
        (backup.cluster.as_ref()).map_or(String::new(), |id| format!(" of cluster {id}"));
    println!("restored backup {}{of_cluster}", backup.name());
    print!("{report}");
    if !indexes.is_empty() {
        println!(
            "defined the search indexes and aliases {}",
            indexes.join(", ")
        );
    }
    if report.ended > 0 && options.deadlines == Expiries::Keep {
        println!("--deadlines run-on gives keys the TTL that they had at the backup");
    }
}
