//! Writes the keys and the libraries of a cluster into an RDB file.
//!
//! It reads point-in-time views ([`crate::moment`]). If it cannot get those, it fails, unless the operator
//! allows it to read one key after another.
//!
//! The file gets its name only when it is complete and on the disk, so an earlier export stays until then.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use kvorum_base::name::DATABASES;
use kvorum_client::Runtime;
use kvorum_kv::catalog::{Catalog, LIBRARY_ROW, rows_of};
use kvorum_rdb::{Dialect, Version};
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};

use crate::Connector;
pub use crate::dump::Server;
use crate::dump::{Dump, temporary, unwritten};
use crate::error::{Error, Result, failed};
use crate::indexes;
use crate::libraries::Libraries;
use crate::modules::Modules;
use crate::moment::Moment;
use crate::moment::nodes::Nodes;
use crate::moment::pages::Pages;
use crate::progress::Progress;
use crate::report::Named;
use crate::store::Cluster;
use crate::target::Target;

pub struct Options {
    /// Client addresses of routers or nodes.
    pub from: Vec<String>,
    pub to: PathBuf,
    /// Only keys that match this SCAN pattern are written, and no libraries.
    pub pattern: Option<String>,
    /// The server that will load the file.
    pub server: Server,
    /// The modules, such as RedisJSON, of the server that will load the file.
    pub modules: Modules,
    /// True to read one key after another if no point-in-time snapshot can be taken.
    pub allows_inconsistent: bool,
    /// True to drop the parts of values that the server cannot hold.
    pub accepts_loss: bool,
}

#[derive(Serialize)]
pub struct Report {
    pub keys: u64,
    pub libraries: usize,
    pub bytes: u64,
    pub seconds: f64,
    /// The reason why the file is not a point-in-time snapshot; `None` if it is one.
    pub no_moment: Option<String>,
    /// Keys that were read in parts while clients changed them.
    pub changed: Named,
    /// Hashes that are written without the expiry times of their fields.
    pub endless: Named,
    /// Streams that are written without the state of XNACK and XADD IDMP.
    pub simplified: Named,
    /// Keys whose type needs a module that the loading server may lack. Skipped keys are included.
    pub module_keys: Named,
    /// A second output file, with the commands that create the cluster's search indexes, if it has any.
    pub search_file: Option<PathBuf>,
    /// True if search indexes were not exported. An earlier export's second file then stays as it is.
    pub skips_indexes: bool,
}

/// The text that follows the number of [`Report::endless`].
pub const ENDLESS: &str =
    "hashes lose the expiry times of their fields, which need --for redis-7.4 or valkey-9";
/// The text that follows the number of [`Report::simplified`].
pub const SIMPLIFIED: &str =
    "streams lose the state of XADD IDMP and XNACK, which needs --for redis-8.8";

impl Report {
    /// Fails if the file lacks parts of values.
    fn refuse_losses(&self) -> Result<()> {
        match self.endless.is_empty() && self.simplified.is_empty() {
            true => Ok(()),
            false => Err(failed!(
                "no file was written, since data would be lost:\n{}{}Name such a server, or add \
                 --i-accept-loss",
                self.endless.listed(ENDLESS),
                self.simplified.listed(SIMPLIFIED)
            )),
        }
    }
}

/// Writes the file. SIGINT and SIGTERM remove the unfinished file, and end the process.
pub fn run(connector: &Connector, options: &Options) -> Result<Report> {
    // Resolve a symbolic link, so that it keeps pointing to the new file.
    let path = options
        .to
        .canonicalize()
        .unwrap_or_else(|_| options.to.clone());
    let runtime = &Runtime::new()?;
    let target = &mut runtime.block_on(Target::connect(&options.from, &connector.login))?;
    let (file, unfinished) = temporary(&path)?;
    for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
        runtime.spawn(remove_at(kind, unfinished.clone()));
    }
    let complete = |(report, catalog): (Report, Option<Arc<Catalog>>)| {
        if !options.accepts_loss {
            report.refuse_losses()?;
        }
        let catalog = catalog.filter(|_| options.pattern.is_none());
        publish(&file, &unfinished, &path).map_err(unwritten(&path))?;
        let search_file = catalog
            .as_ref()
            .map(|catalog| write_search(catalog, &options.to));
        Ok(Report {
            search_file: search_file.transpose()?.flatten(),
            skips_indexes: catalog.is_none(),
            ..report
        })
    };
    write(&mut Cluster { runtime, target }, connector, &file, options)
        .and_then(complete)
        // Report the first failure, not that of the cleanup.
        .inspect_err(|_| drop(fs::remove_file(&unfinished)))
}

/// Parses a server's name and version, such as `redis-7.4`, into the features that this server supports.
pub fn server_of(server: &str) -> Result<Server, &'static str> {
    const FORM: &str =
        "name Redis or Valkey with a version from 7 on, such as redis-7.4 or valkey-9.1";
    let (name, number) = server.split_once('-').ok_or(FORM)?;
    let number: Result<Vec<u32>, _> = number.split('.').map(str::parse).collect();
    let number = number.ok().filter(|number| number[0] >= 7).ok_or(FORM)?;
    let (version, dialect) = match name {
        "redis" if number >= vec![8, 8] => (Version::Redis88, Dialect::Tight),
        "redis" if number >= vec![7, 4] => (Version::Redis74, Dialect::Padded),
        "valkey" if number >= vec![9, 1] => (Version::Valkey9, Dialect::Tight),
        "valkey" if number >= vec![9] => (Version::Valkey9, Dialect::Padded),
        "redis" | "valkey" => (Version::Common, Dialect::Padded),
        _ => return Err(FORM),
    };
    Ok(Server {
        dialect,
        version: Some(version),
        has_extended_streams: version == Version::Redis88,
    })
}

/// Waits for a signal, removes the unfinished file, and exits the process.
async fn remove_at(kind: SignalKind, unfinished: PathBuf) {
    if let Ok(mut signals) = signal(kind)
        && signals.recv().await.is_some()
    {
        drop(fs::remove_file(unfinished));
        std::process::exit(128 + kind.as_raw_value());
    }
}

/// Writes a point-in-time snapshot if possible, and otherwise, if allowed, one key after another. Also
/// returns the catalog with the search indexes, if it can be read.
fn write(
    cluster: &mut Cluster<'_>,
    connector: &Connector,
    file: &File,
    options: &Options,
) -> Result<(Report, Option<Arc<Catalog>>)> {
    let began = Instant::now();
    let moment = Nodes::find(cluster.runtime, connector)
        .and_then(|(mut nodes, _)| Ok((Moment::take(&mut nodes)?, nodes)));
    let why = match moment {
        Ok((moment, mut nodes)) => {
            let written = nodes.keeping(&moment.views, |nodes| {
                write_from(cluster, Some((nodes, &moment)), file, options, began)
            });
            nodes.let_go(&moment.views);
            match written {
                Err(why @ Error::ViewLost) => why,
                written => return Ok((written?, Some(moment.catalog))),
            }
        }
        Err(why) => why,
    };
    if !options.allows_inconsistent {
        return Err(failed!(
            "no file was written, since no consistent snapshot can be taken: {why}. That needs a connection \
             to each node, as a user with ~* +@all. If no client writes, add --allow-inconsistent to read \
             one key after another, without search indexes"
        ));
    }
    let report = Report {
        no_moment: Some(why.to_string()),
        ..write_from(cluster, None, file, options, began)?
    };
    let found = Nodes::find(cluster.runtime, connector);
    let catalog = found.and_then(|(mut nodes, _)| nodes.put_rows(&[]));
    Ok((report, catalog.ok().map(Arc::new)))
}

/// Writes the whole RDB file, from the snapshot `moment` if given, or else from the live keys.
fn write_from(
    cluster: &mut Cluster<'_>,
    moment: Option<(&mut Nodes<'_>, &Moment)>,
    file: &File,
    options: &Options,
    began: Instant,
) -> Result<Report> {
    let mut counts = Vec::new();
    for database in 0..DATABASES {
        cluster.target.select(database);
        counts.push(cluster.count()?);
    }
    let total = options.pattern.is_none().then(|| counts.iter().sum());
    let pattern = options.pattern.as_deref().unwrap_or("*").as_bytes();
    let mut progress = Progress::new("wrote", total);
    let mut dump = Dump::new(file, &options.to, options.server, &mut progress);
    dump.modules.clone_from(&options.modules);
    let mut libraries = Libraries::default();
    match &moment {
        _ if options.pattern.is_some() => {}
        Some((_, moment)) => rows_of(moment.catalog.rows(), LIBRARY_ROW)
            .for_each(|(_, source)| libraries.add(source.to_vec())),
        None => libraries = (cluster.runtime).block_on(Libraries::of_cluster(cluster.target))?,
    }
    for source in libraries.sources() {
        dump.add_library(source);
    }
    let added = match moment {
        Some((nodes, moment)) => {
            let add = |view| dump.add_pages(Pages::new(nodes, view, None, pattern));
            moment.views.iter().try_for_each(add)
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
        search_file: None,
        skips_indexes: false,
        changed: std::mem::take(&mut dump.changed),
        endless: std::mem::take(&mut dump.endless),
        simplified: std::mem::take(&mut dump.simplified),
        module_keys: std::mem::take(&mut dump.module_keys),
        bytes: dump.finish()?,
        seconds: began.elapsed().as_secs_f64(),
    })
}

/// Writes the commands that create the search indexes to a file beside the RDB file, and returns its path;
/// `None` without indexes. The RDB encoding of indexes changes with each release of Redis.
fn write_search(catalog: &Catalog, rdb: &Path) -> Result<Option<PathBuf>> {
    let commands = indexes::commands_of(catalog);
    let path = rdb.with_added_extension("search");
    if commands.is_empty() {
        // Delete an earlier export's file of index definitions, which would recreate dropped indexes.
        drop(fs::remove_file(&path));
        return Ok(None);
    }
    let (mut file, unfinished) = temporary(&path)?;
    let written = file
        .write_all(&commands)
        .and_then(|()| publish(&file, &unfinished, &path));
    written
        .inspect_err(|_| drop(fs::remove_file(&unfinished)))
        .map_err(unwritten(&path))?;
    Ok(Some(path))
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
        assert_eq!(version_of("redis-8.12"), Ok(Some(Version::Redis88)));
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
