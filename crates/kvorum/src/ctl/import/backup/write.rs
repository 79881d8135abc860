//! Writes a backup: one file for each shard's view.
//!
//! The views stay in the cluster for a while. If the next backup finds them, it writes only what differs;
//! slots that have moved meanwhile are written whole.

use std::fs::{self, File};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use kvorum_kv::limits::VIEW_LIFE_MS_MAX;
use kvorum_rdb::Version;

use super::folder::{Backup, FORMAT, Folder, Piece, checksum_of};
use super::summary;
use crate::ctl::import::dump::{Dump, Server, unwritten};
use crate::ctl::import::libraries::Libraries;
use crate::ctl::import::moment::nodes::Nodes;
use crate::ctl::import::moment::pages::{NOT_SHOWN, Pages};
use crate::ctl::import::moment::{Moment, View};
use crate::ctl::import::report::Progress;
use crate::ctl::import::runtime;
use crate::ctl::import::target::Target;
use crate::ctl::picture::amount;
use crate::link::Login;

/// So many backups at most rest on one full backup.
const DIFFERENCES_MAX: usize = 100;

#[derive(Args)]
pub(super) struct Writing {
    /// The folder of the backups, on this machine; it is made if it is not there
    #[arg(long, value_name = "FOLDER", required = true)]
    to: Option<PathBuf>,
    /// Write all keys, even if differences would do
    #[arg(long)]
    full: bool,
    /// For how long the cluster holds this backup's views, so that the next one can write only differences;
    /// every key that changes meanwhile takes its memory twice. At most 1h; 0 for not at all
    #[arg(long, value_name = "TIME", default_value = "20m", value_parser = hold_of)]
    hold: Duration,
    /// Afterwards remove all backups but the last N and those that they rest on [default: remove none]
    #[arg(long, value_name = "N")]
    keep: Option<NonZeroUsize>,
    #[command(flatten)]
    login: Login,
    /// Answer in JSON
    #[arg(long)]
    json: bool,
}

fn hold_of(text: &str) -> Result<Duration, &'static str> {
    let hold = humantime::parse_duration(text)
        .ok()
        .or((text == "0").then_some(Duration::ZERO));
    hold.filter(|hold| *hold <= Duration::from_millis(VIEW_LIFE_MS_MAX))
        .ok_or("give a time of up to an hour, such as 90s, 20m or 1h")
}

pub(super) fn run(cluster: &[String], options: &Writing) -> Result<(), String> {
    let (began, runtime) = (Instant::now(), &runtime()?);
    let (mut nodes, survey) = Nodes::find(runtime, cluster, &options.login)?;
    let mut folder = Folder::for_writing(options.to.as_deref().ok_or("--to names no folder")?)?;
    let moment = Moment::take(&mut nodes).map_err(|why| format!("no backup was made: {why}"))?;
    let groups = survey.groups();
    let sizes = groups
        .values()
        .filter_map(|group| Some(group.newest()?.logical_bytes));
    let mut backup = Backup {
        format: FORMAT,
        // The names keep their order even if a clock was set back.
        moment_ms: (folder.backups.values().map(|last| last.moment_ms + 1))
            .fold(moment.clock_ms, u64::max),
        parent: None,
        keys: moment.keys,
        memory_bytes: sizes.sum(),
        views: moment.views,
        functions: Piece::default(),
        files: Vec::new(),
        rows: Vec::new(),
    };
    let last = folder.backups.values().next_back().cloned();
    let parent = last
        .as_ref()
        .filter(|last| !options.full && is_fit_parent(&folder, last));
    let held: Vec<View> = backup
        .views
        .iter()
        .chain(parent.iter().flat_map(|parent| &parent.views))
        .cloned()
        .collect();
    let written = nodes.keeping(&held, |nodes| {
        let path = folder.begin(&backup.name())?;
        let target = &mut runtime.block_on(Target::connect(&nodes.addresses, &options.login))?;
        let libraries = runtime.block_on(Libraries::of_cluster(target))?;
        let filled = fill(&mut backup, (nodes, &libraries), &path, parent);
        // The first failure is the one to tell.
        filled.inspect_err(|_| drop(fs::remove_dir_all(&path)))?;
        folder.publish(backup.clone())
    });
    if written.is_err() || options.hold.as_secs() == 0 {
        nodes.let_go(&backup.views);
    } else {
        nodes.keep(&backup.views, options.hold);
    }
    written.map_err(|why| {
        format!("no backup was made, and the earlier ones are as they were: {why}")
    })?;
    nodes.let_go(last.as_ref().map_or(&[], |last| &last.views));
    tell(&backup, options, began.elapsed());
    for name in options
        .keep
        .map_or(Ok(Vec::new()), |keep| folder.thin(keep.get()))?
    {
        eprintln!("removed {name}");
    }
    Ok(())
}

fn tell(backup: &Backup, options: &Writing, took: Duration) {
    let summary = summary(backup);
    if options.json {
        return println!("{summary}");
    }
    let (keys, bytes) = (&summary["keys_written"], amount(backup.bytes()));
    let what = match &backup.parent {
        Some(parent) => format!("{keys} keys that differ from {parent}"),
        None => format!("{keys} keys"),
    };
    println!(
        "backup {}: {what}, {bytes}, in {:.1} s",
        backup.name(),
        took.as_secs_f64()
    );
}

/// A restore reads the whole chain, and remembers the name of every key in a difference. So the chain ends
/// when those are half as many as all keys.
fn is_fit_parent(folder: &Folder, last: &Backup) -> bool {
    folder.chain(&last.name()).is_ok_and(|chain| {
        let files = chain.iter().flat_map(|backup| &backup.files);
        let differences = files.filter(|piece| piece.is_difference);
        let is_there = |backup: &&Backup| {
            backup
                .pieces()
                .all(|piece| folder.open(backup, piece).is_ok())
        };
        chain.len() <= DIFFERENCES_MAX
            && differences.map(|piece| piece.keys).sum::<u64>() <= last.keys / 2
            && chain.iter().all(is_there)
    })
}

/// Writes the files of a backup, and enters them into its list.
fn fill(
    backup: &mut Backup,
    (nodes, libraries): (&mut Nodes<'_>, &Libraries),
    path: &Path,
    parent: Option<&Backup>,
) -> Result<(), String> {
    let catalog = nodes.put_rows(&[])?;
    let rows = catalog
        .rows()
        .iter()
        .filter(|(name, _)| kvorum_kv::catalog::is_of_front_ends(name));
    backup.rows = rows
        .map(|(name, value)| (name.to_vec(), value.to_vec()))
        .collect();
    let progress = &mut Progress::new("wrote", parent.is_none().then_some(backup.keys));
    backup.functions = write_file(path, "functions.rdb".into(), progress, |dump| {
        libraries
            .sources()
            .for_each(|source| dump.add_library(source));
        Ok(())
    })?;
    for view in &backup.views {
        let mut left = view.slots();
        let earlier = parent.iter().flat_map(|parent| &parent.views).map(Some);
        for earlier in earlier.chain([None]) {
            let slots = earlier.map_or(left.clone(), |earlier| earlier.slots().common(&left));
            if slots.is_empty() {
                continue;
            }
            let (part, name) = (view.of(&slots), format!("{}.rdb", backup.files.len() + 1));
            let earlier = earlier.map(|view| view.name.as_str());
            let written = write_file(path, name, progress, |dump| {
                dump.add_pages(Pages::new(nodes, &part, earlier, b"*"))
            });
            let piece = match written {
                Err(why) if why == NOT_SHOWN && earlier.is_some() => continue,
                written => written.inspect_err(|_| progress.end())?,
            };
            backup.files.push(Piece {
                slots: part.slots,
                is_difference: earlier.is_some(),
                ..piece
            });
            left.remove_all(&slots);
        }
    }
    let has_differences = backup.files.iter().any(|piece| piece.is_difference);
    backup.parent = parent.filter(|_| has_differences).map(Backup::name);
    Ok(())
}

/// Writes and syncs an RDB file, in the first version that has deadlines of fields.
fn write_file(
    folder: &Path,
    name: String,
    progress: &mut Progress,
    add: impl FnOnce(&mut Dump<'_>) -> Result<(), String>,
) -> Result<Piece, String> {
    let (path, keys_before) = (&folder.join(&name), progress.keys);
    let file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(true)
        .open(path);
    let file = &file.map_err(unwritten(path))?;
    let server = Server {
        version: Some(Version::Redis74),
        ..Server::default()
    };
    let mut dump = Dump::new(file, path, server, progress);
    add(&mut dump)?;
    let bytes = dump.finish()?;
    let checksum = file
        .sync_all()
        .and_then(|()| checksum_of(file, bytes))
        .map_err(unwritten(path))?;
    Ok(Piece {
        name,
        keys: progress.keys - keys_before,
        bytes,
        checksum,
        ..Piece::default()
    })
}
