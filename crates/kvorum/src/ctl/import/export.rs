//! `kvorum ctl export`: writes the keys and the libraries of a cluster into an RDB file.
//!
//! It reads views of one moment ([`super::moment`]). Where it cannot have those, it reads key after key.
//!
//! The file gets its name only when it is complete and on the disk, so an earlier export stays until then.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use kvorum_base::name::DATABASES;
use kvorum_rdb::{Dialect, Version};
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};

use super::dump::{Dump, Server, temporary, unwritten};
use super::libraries::Libraries;
use super::moment::nodes::Nodes;
use super::moment::pages::{NOT_SHOWN, Pages};
use super::moment::{Moment, View};
use super::report::{Named, Progress};
use super::store::Cluster;
use super::target::Target;
use crate::ctl::picture::amount;
use crate::link::Login;

#[derive(Args)]
pub(in crate::ctl) struct Options {
    /// RDB file to write. The command replaces an existing file only when the new one is complete
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    /// Routers or nodes to read from [default: the nodes found through --cluster]
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    from: Vec<String>,
    #[command(flatten)]
    login: Login,
    /// Export only keys that match this SCAN pattern, and no function libraries
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<String>,
    /// Server that will load the file, such as redis-8.8 or valkey-9.1. Servers differ in how they
    /// store expiring hash fields and some streams
    #[arg(long = "for", value_name = "SERVER", value_parser = server_of)]
    server: Option<Server>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Report {
    keys: u64,
    /// Libraries of functions.
    libraries: usize,
    /// The length of the file.
    bytes: u64,
    seconds: f64,
    /// Why the file is not of one moment, if it is not.
    no_moment: Option<String>,
    /// Keys that were read in parts while clients changed them.
    changed: Named,
    /// Streams for which `--for` matters.
    unportable: Named,
    /// Hashes that are written without the deadlines of their fields.
    endless: Named,
}

pub(in crate::ctl) fn run(cluster: &[String], options: &Options) -> Result<(), String> {
    // A link keeps pointing to the file.
    let path = options
        .to
        .canonicalize()
        .unwrap_or_else(|_| options.to.clone());
    let text = options.to.to_string_lossy();
    if text == "-"
        || text.contains("://")
        || text.ends_with('/')
        || path.exists() && !path.is_file()
    {
        return Err("--to must name a regular file, such as dump.rdb".into());
    }
    if options.from.iter().any(|address| address.contains("://")) {
        return Err("--from takes HOST:PORT of a router or a node, not a URL".into());
    }
    let from = super::addresses(cluster, &options.from, "--from")?;
    let runtime = &super::runtime()?;
    let target = &mut runtime.block_on(Target::connect(&from, &options.login))?;
    let (file, unfinished) = temporary(&path)?;
    for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
        runtime.spawn(remove_at(kind, unfinished.clone()));
    }
    let named = if options.from.is_empty() {
        cluster
    } else {
        &options.from
    };
    let report =
        write(&mut Cluster { runtime, target }, named, &file, options).and_then(|report| {
            publish(&file, &unfinished, &path).map_err(unwritten(&path))?;
            Ok(report)
        });
    // The first failure is the one to tell.
    let report = report.inspect_err(|_| drop(fs::remove_file(&unfinished)))?;
    if options.json {
        println!("{}", serde_json::json!(report));
        return Ok(());
    }
    let (keys, bytes, seconds) = (report.keys, amount(report.bytes), report.seconds);
    println!("wrote {keys} keys, {bytes}, to {text} in {seconds:.1} s");
    if let Some(why) = &report.no_moment {
        println!(
            "the file is not a point-in-time snapshot if clients wrote during the export: {why}"
        );
    }
    if report.libraries > 0 {
        println!("wrote {} libraries of functions", report.libraries);
    }
    report
        .changed
        .print("keys were changed while they were read in parts");
    (report.endless)
        .print("hashes lose the deadlines of their fields, which came with Redis 7.4 and Valkey 9");
    report
        .unportable
        .print(match options.server.unwrap_or_default().dialect {
            Dialect::Padded => {
                "streams need --for if Redis 8.8, Valkey 9.1 or a later server loads the file"
            }
            Dialect::Tight => "streams cannot be read by servers before Redis 8.8 and Valkey 9.1",
        });
    Ok(())
}

fn server_of(server: &str) -> Result<Server, &'static str> {
    const FORM: &str =
        "name Redis or Valkey with a version from 7 on, such as redis-7.4 or valkey-9.1";
    let (tight_since, (timed_since, timed), number) = match server.split_once('-') {
        Some(("redis", number)) => (vec![8, 8], (vec![7, 4], Version::Redis74), number),
        Some(("valkey", number)) => (vec![9, 1], (vec![9], Version::Valkey9), number),
        _ => return Err(FORM),
    };
    let number: Result<Vec<u32>, _> = number.split('.').map(str::parse).collect();
    let number = number.ok().filter(|number| number[0] >= 7).ok_or(FORM)?;
    Ok(Server {
        dialect: if number >= tight_since {
            Dialect::Tight
        } else {
            Dialect::Padded
        },
        version: Some(if number >= timed_since {
            timed
        } else {
            Version::Common
        }),
    })
}

/// Ends the program at a signal, without leaving the unfinished file behind.
async fn remove_at(kind: SignalKind, unfinished: PathBuf) {
    if let Ok(mut signals) = signal(kind)
        && signals.recv().await.is_some()
    {
        drop(fs::remove_file(unfinished));
        std::process::exit(128 + kind.as_raw_value());
    }
}

/// Writes one moment, or else key after key.
fn write(
    cluster: &mut Cluster<'_>,
    named: &[String],
    file: &File,
    options: &Options,
) -> Result<Report, String> {
    let began = Instant::now();
    let moment = Nodes::find(cluster.runtime, named, &options.login)
        .and_then(|(mut nodes, _)| Ok((Moment::take(&mut nodes)?.views, nodes)));
    let why = match moment {
        Ok((views, mut nodes)) => {
            let written = nodes.keeping(&views, |nodes| {
                write_from(cluster, Some((nodes, &views)), file, (options, began))
            });
            nodes.let_go(&views);
            match written {
                Err(why) if why == NOT_SHOWN => why,
                written => return written,
            }
        }
        Err(why) => why,
    };
    let report = write_from(cluster, None, file, (options, began))?;
    Ok(Report {
        no_moment: Some(why),
        ..report
    })
}

/// Writes the file from its beginning.
fn write_from(
    cluster: &mut Cluster<'_>,
    views: Option<(&mut Nodes<'_>, &[View])>,
    file: &File,
    (options, began): (&Options, Instant),
) -> Result<Report, String> {
    let mut counts = Vec::new();
    for database in 0..DATABASES {
        cluster.target.select(database);
        counts.push(cluster.count()?);
    }
    let total = options.pattern.is_none().then(|| counts.iter().sum());
    let pattern = options.pattern.as_deref().unwrap_or("*").as_bytes();
    let mut progress = Progress::new("wrote", total);
    let mut dump = Dump::new(
        file,
        &options.to,
        options.server.unwrap_or_default(),
        &mut progress,
    );
    let libraries = match options.pattern {
        None => cluster
            .runtime
            .block_on(Libraries::of_cluster(cluster.target))?,
        Some(_) => Libraries::default(),
    };
    for source in libraries.sources() {
        dump.add_library(source);
    }
    let added = match views {
        Some((nodes, views)) => {
            let add = |view| dump.add_pages(Pages::new(nodes, view, None, pattern));
            views.iter().try_for_each(add)
        }
        None => {
            let mut used = (0..DATABASES).filter(|database| counts[usize::from(*database)] > 0);
            used.try_for_each(|database| {
                cluster.target.select(database);
                dump.add(cluster, database.into(), pattern)
            })
        }
    };
    added.inspect_err(|_| dump.progress.end())?;
    Ok(Report {
        keys: dump.progress.keys,
        libraries: libraries.sources().count(),
        no_moment: None,
        changed: std::mem::take(&mut dump.changed),
        unportable: std::mem::take(&mut dump.unportable),
        endless: std::mem::take(&mut dump.endless),
        bytes: dump.finish()?,
        seconds: began.elapsed().as_secs_f64(),
    })
}

fn publish(file: &File, unfinished: &Path, path: &Path) -> std::io::Result<()> {
    if let Ok(old) = path.metadata() {
        file.set_permissions(old.permissions())?;
    }
    file.sync_all()?;
    fs::rename(unfinished, path)?;
    let folder = path
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty());
    File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        let version_of = |server| server_of(server).map(|server| server.version);
        assert_eq!(version_of("redis-7.2"), Ok(Some(Version::Common)));
        assert_eq!(version_of("redis-7.4"), Ok(Some(Version::Redis74)));
        assert_eq!(version_of("valkey-8.1"), Ok(Some(Version::Common)));
        assert_eq!(version_of("valkey-9"), Ok(Some(Version::Valkey9)));
        let dialect_of = |server| server_of(server).map(|server| server.dialect);
        assert_eq!(dialect_of("redis-8.6.2"), Ok(Dialect::Padded));
        assert_eq!(dialect_of("redis-8.10"), Ok(Dialect::Tight));
        assert_eq!(dialect_of("valkey-9"), Ok(Dialect::Padded));
        assert_eq!(dialect_of("valkey-9.1"), Ok(Dialect::Tight));
        assert!(dialect_of("redis-6.2").is_err());
    }
}
