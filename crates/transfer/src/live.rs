//! Copies a running Redis or Valkey once, or only compares it with the cluster, database by database.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Instant;

use kvorum_base::name::DATABASES;
use kvorum_client::Runtime;
use kvorum_kv::catalog::IMPORTER;
use kvorum_tls::Tls;

use crate::address::Address;
use crate::error::{Result, failed};
use crate::extra;
use crate::file::known_database;
use crate::file::load::Loader;
use crate::import::{Import, Options};
use crate::indexes::Indexes;
use crate::libraries::Libraries;
use crate::progress::Progress;
use crate::report::Report;
use crate::setup::Setup;
use crate::source::Source;
use crate::store::Cluster;
use crate::target::Target;

/// The report's message for skipped databases. It is printed after their number.
const HIGH_DATABASES: &str = "databases have keys, but kvorum has no database above 15";

/// A database of the source, and the database of the cluster that gets its keys.
#[derive(Clone, Copy)]
struct Pair {
    from: u32,
    to: u8,
}

struct Live<'a> {
    runtime: &'a Runtime,
    options: &'a Options,
    /// The server, or the primaries of a Redis Cluster.
    sources: Vec<Source>,
    /// The databases with keys to copy.
    pairs: Vec<Pair>,
    /// The databases of the cluster that the import covers.
    databases: Range<u8>,
    libraries: Libraries,
    indexes: Indexes,
    import: Import,
}

/// Copies the keys of a running server, and compares them. Then copies its users and settings.
pub fn import(from: &Address, tls: &Tls, options: &Options) -> Result<Report> {
    let runtime = &Runtime::new()?;
    let mut live = runtime.block_on(Live::connect(runtime, from, tls, options))?;
    if options.prune {
        live.check_prune()?;
    }
    // A user that is limited to one application may be unable to tell.
    let was_empty = Loader::new(runtime, &mut live.import)
        .is_target_empty()
        .unwrap_or(false);
    runtime.block_on(live.copy())?;
    if options.replace {
        live.find_extra(options.prune)?;
    }
    let Import { target, report, .. } = &mut live.import;
    if let Some(source) = live.sources.first_mut() {
        let setup = runtime.block_on(Setup::read(source, report))?;
        // A failed import is repeated, and an eviction policy would then drop keys that it has copied.
        let is_whole = report.complaint(true, true).is_none();
        runtime.block_on(setup.copy(target, was_empty && is_whole, report))?;
    }
    Ok(live.import.report)
}

/// Compares a running server's keys, libraries and indexes with the cluster's. Writes nothing.
pub fn compare(from: &Address, tls: &Tls, options: &Options) -> Result<Report> {
    let runtime = &Runtime::new()?;
    let mut live = runtime.block_on(Live::connect(runtime, from, tls, options))?;
    live.import.report.is_comparison = true;
    runtime.block_on(live.import.compare_libraries(&live.libraries))?;
    runtime.block_on(live.import.compare_indexes(&live.indexes))?;
    for pair in live.pairs.clone() {
        runtime.block_on(live.compare(pair))?;
    }
    live.find_extra(false)?;
    Ok(live.import.report)
}

impl<'a> Live<'a> {
    async fn connect(
        runtime: &'a Runtime,
        from: &Address,
        tls: &Tls,
        options: &'a Options,
    ) -> Result<Self> {
        if let (true, Some(named @ 1..)) = (options.all_databases, from.database) {
            return Err(failed!(
                "--all-databases copies all databases: remove /{named} from the URL"
            ));
        }
        let mut sources = Source::all(from, tls).await?;
        let mut target = Target::connect(&options.to, &options.login).await?;
        let is_whole =
            options.all_databases || from.database.is_none() && options.to_database.is_none();
        if is_whole && options.prune && options.pattern.is_none() {
            // Making the cluster equal to the source is how an operator repairs a `--follow`.
            target.call(IMPORTER);
        }
        let (first, to) = (from.database.unwrap_or(0), options.to_database.unwrap_or(0));
        let has_definitions = options.pattern.is_none() && options.to_database.is_none();
        let (mut report, mut libraries, mut others) =
            (Report::default(), Libraries::default(), BTreeSet::new());
        let mut indexes = Indexes::default();
        for source in &mut sources {
            others.extend(source.facts().await?.other_databases);
            if has_definitions {
                source.add_libraries(&mut libraries, &mut report).await?;
            }
            if has_definitions && first == 0 {
                indexes.add(source, &mut report).await?;
            }
        }
        let mut pairs = vec![Pair { from: first, to }];
        for other in others {
            match known_database(other.into()) {
                _ if !is_whole => drop(report.other_databases.insert(other)),
                Some(to) => pairs.push(Pair { from: other, to }),
                None => report.leave_out(HIGH_DATABASES, other.to_string()),
            }
        }
        for source in &mut sources {
            for pair in &pairs {
                source.select(pair.from).await?;
                (source.add_blessed(options.pattern.as_deref(), &mut report)).await?;
            }
        }
        let import = Import::new(target, options.replace, report, None);
        Ok(Self {
            runtime,
            options,
            sources,
            pairs,
            databases: if is_whole { 0..DATABASES } else { to..to + 1 },
            libraries,
            indexes,
            import,
        })
    }

    /// Fails if `--prune` would empty the cluster, or one of its databases that the operator may not mean.
    fn check_prune(&mut self) -> Result<()> {
        let runtime = self.runtime;
        let is_first_empty = runtime.block_on(self.is_first_empty())?;
        let target = &mut self.import.target;
        let cluster = &mut Cluster { runtime, target };
        let with_keys = &self.pairs[usize::from(is_first_empty)..];
        if with_keys.is_empty() {
            return extra::refuse_any(cluster, self.databases.clone());
        }
        for database in self
            .databases
            .clone()
            .filter(|_| !self.options.all_databases)
        {
            cluster.target.select(database);
            if with_keys.iter().all(|pair| pair.to != database) && cluster.count()? > 0 {
                return Err(failed!(
                    "the source has no keys in database {database}, so --prune would empty it in the cluster. \
                     Nothing was changed. Add --all-databases to allow that, or name one database in the URL"
                ));
            }
        }
        Ok(())
    }

    /// Returns true if the source's first database has no keys. The other pairs all have some.
    async fn is_first_empty(&mut self) -> Result<bool> {
        let mut keys = 0;
        for source in &mut self.sources {
            source.select(self.pairs[0].from).await?;
            keys += source.keys().await?;
        }
        Ok(keys == 0)
    }

    /// Selects a database on both sides, to copy or compare its keys. `done` labels the progress line.
    async fn begin(&mut self, pair: Pair, done: &'static str) -> Result<()> {
        let mut total = 0;
        self.import.target.select(pair.to);
        for source in &mut self.sources {
            source.select(pair.from).await?;
            total += source.keys().await?;
        }
        // With a pattern, the total is unknown until all keys have been seen.
        self.import.progress = Progress::new(done, self.options.pattern.is_none().then_some(total));
        Ok(())
    }

    async fn copy(&mut self) -> Result<()> {
        let (options, pattern) = (self.options, self.options.pattern.as_deref());
        for pair in self.pairs.clone() {
            self.begin(pair, "looked for").await?;
            match self.import.target.is_empty().await? {
                true => {}
                false if options.replace || options.skip => self.import.compares_first = true,
                false => {
                    self.import
                        .refuse_what_is_there(&mut self.sources, pattern)
                        .await?;
                }
            }
        }
        self.import
            .complete_indexes(&mut self.indexes, &options.ef_runtime)
            .await?;
        self.import
            .copy_libraries(&self.libraries, options.skip)
            .await?;
        self.import
            .copy_indexes(&self.indexes, options.skip)
            .await?;
        for pair in self.pairs.clone() {
            let began = Instant::now();
            self.begin(pair, "copied").await?;
            for source in &mut self.sources {
                self.import.report.hashes_with_ends += source.facts().await?.hashes_with_ends;
                let copied = self.import.copy(source, pattern).await;
                self.import.progress.end();
                copied.map_err(|error| self.import.interrupted(&error))?;
            }
            self.import.report.seconds += began.elapsed().as_secs_f64();
            if !options.no_verify {
                self.compare(pair).await?;
            }
            self.import.excused.clear();
        }
        Ok(())
    }

    async fn compare(&mut self, pair: Pair) -> Result<()> {
        self.begin(pair, "compared").await?;
        for source in &mut self.sources {
            self.import
                .compare(source, self.options.pattern.as_deref())
                .await?;
        }
        self.import.progress.end();
        *self.import.report.compared.get_or_insert(0) += self.import.progress.keys;
        Ok(())
    }

    fn find_extra(&mut self, prunes: bool) -> Result<()> {
        let Self {
            runtime,
            options,
            sources,
            pairs,
            databases,
            import,
            ..
        } = self;
        let cluster = &mut Cluster {
            runtime,
            target: &mut import.target,
        };
        let pattern = options.pattern.as_deref();
        extra::find(
            cluster,
            databases.clone(),
            pattern,
            prunes,
            &mut import.report,
            |database, keys| {
                let Some(Pair { from, .. }) = pairs.iter().find(|pair| pair.to == database) else {
                    return Ok(keys);
                };
                let mut absent = Vec::new();
                for source in sources.iter_mut() {
                    runtime.block_on(source.select(*from))?;
                    absent.extend(runtime.block_on(source.absent(&keys))?);
                }
                Ok(absent)
            },
        )
    }
}
