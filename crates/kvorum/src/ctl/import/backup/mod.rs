//! `kvorum ctl backup`: backups of one moment, in a [`folder`].
//!
//! [`mod@write`] makes one, and [`restore`] is the way back. This module lists and verifies them.

mod folder;
pub(in crate::ctl) mod restore;
mod times;
mod write;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use kvorum_rdb::Item;
use serde_json::json;

use self::folder::{Backup, Folder, Piece};
use self::times::until_of;
use super::report::Progress;
use super::source::now_ms;
use crate::ctl::picture::amount;

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(in crate::ctl) struct Options {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    write: write::Writing,
}

#[derive(Subcommand)]
enum Command {
    /// List the backups in a folder, the oldest first
    List(Looking),
    /// Read and check all files of the backups in a folder; needs no cluster
    Verify {
        #[command(flatten)]
        looking: Looking,
        /// Only the last backup up to this time or of this name, with those that it rests on
        #[arg(long, value_name = "TIME", value_parser = until_of)]
        at: Option<u64>,
    },
}

#[derive(Args)]
struct Looking {
    /// The folder of the backups
    #[arg(long, visible_alias = "to", value_name = "FOLDER")]
    from: PathBuf,
    /// Answer in JSON
    #[arg(long)]
    json: bool,
}

pub(in crate::ctl) fn run(cluster: &[String], options: &Options) -> Result<(), String> {
    match &options.command {
        None => write::run(cluster, &options.write),
        Some(Command::List(looking)) => list(&Folder::read(&looking.from)?, looking.json),
        Some(Command::Verify { looking, at }) => {
            verify(&Folder::read(&looking.from)?, *at, looking.json)
        }
    }
}

fn list(folder: &Folder, as_json: bool) -> Result<(), String> {
    let mut rows = Vec::new();
    for name in folder.names() {
        let (row, line) = match folder.chain(name) {
            Ok(chain) => (summary(chain[0]), line_of(chain[0])),
            Err(why) => (
                json!({ "name": name, "error": why }),
                format!("cannot be restored: {why}"),
            ),
        };
        rows.push(row);
        if !as_json {
            println!("{name}  {line}");
        }
    }
    match as_json {
        true => println!("{}", json!(rows)),
        false => drop(folder.last(None)?),
    }
    Ok(())
}

fn summary(backup: &Backup) -> serde_json::Value {
    json!({
        "name": backup.name(),
        "moment_ms": backup.moment_ms,
        "parent": backup.parent,
        "keys": backup.keys,
        "keys_written": backup.files.iter().map(|piece| piece.keys).sum::<u64>(),
        "bytes": backup.bytes(),
    })
}

fn line_of(backup: &Backup) -> String {
    let kind = if backup.parent.is_some() {
        "differences"
    } else {
        "full"
    };
    let seconds = (now_ms() as u64).saturating_sub(backup.moment_ms) / 1000;
    let age = Duration::from_secs(if seconds < 60 {
        seconds
    } else {
        seconds / 60 * 60
    });
    let (keys, bytes, age) = (
        backup.keys,
        amount(backup.bytes()),
        humantime::format_duration(age),
    );
    format!("{kind:11}  {keys} keys  {bytes}  {age} ago")
}

fn verify(folder: &Folder, until_ms: Option<u64>, as_json: bool) -> Result<(), String> {
    let last = folder.last(until_ms)?;
    let names: Vec<String> = match until_ms {
        Some(_) => folder
            .chain(last)?
            .into_iter()
            .rev()
            .map(Backup::name)
            .collect(),
        None => folder.names().into_iter().map(str::to_owned).collect(),
    };
    let (mut progress, mut wrong, mut rows) =
        (Progress::new("checked", None), Vec::new(), Vec::new());
    for name in &names {
        let checked = folder.chain(name).and_then(|chain| match &chain[0].parent {
            Some(parent) if wrong.contains(&parent) => Err(format!("it rests on {parent}")),
            _ => chain[0]
                .pieces()
                .try_for_each(|piece| check(folder, chain[0], piece, &mut progress)),
        });
        progress.end();
        match &checked {
            _ if as_json => rows.push(json!({ "name": name, "error": checked.as_ref().err() })),
            Ok(()) => println!("{name}  is whole"),
            Err(why) => println!("{name}  cannot be restored: {why}"),
        }
        wrong.extend(checked.is_err().then_some(name));
    }
    if as_json {
        println!("{}", json!(rows));
    }
    match wrong.len() {
        0 => Ok(()),
        count => Err(format!(
            "{count} of {} backups cannot be restored: 'kvorum ctl backup --full' makes one that rests \
             on none",
            names.len()
        )),
    }
}

/// Reads a file with all its values to its checksum.
fn check(
    folder: &Folder,
    backup: &Backup,
    piece: &Piece,
    progress: &mut Progress,
) -> Result<(), String> {
    let file = folder.open(backup, piece)?;
    let mut read = || {
        let (mut reader, mut offset) = (file.reader()?, 0);
        while let Some(item) = reader.item()? {
            progress.add(
                matches!(item, Item::Key(_)).into(),
                reader.offset() - offset,
            );
            offset = reader.offset();
        }
        Ok(())
    };
    read().map_err(|error| file.wrong(&error))
}
