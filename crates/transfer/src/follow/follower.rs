//! The loop that applies the streams: fill a transaction, commit it, and query the source's offset.

use std::collections::HashSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use kvorum_base::name::name_of;
use kvorum_client::Request;
use kvorum_resp::answer::Elements;

use super::batch::Batch;
use super::commit::Committer;
use super::feed::Feed;
use super::field_expiry::FieldExpiries;
use super::position::Ledger;
use super::scope::Scope;
use super::stale::Tracker;
use super::{FollowOptions, Status, stopped};
use crate::error::{Error, Result};
use crate::progress::Progress;
use crate::report::Report;
use crate::setup::Setup;
use crate::source::NO_KEY;
use crate::store::{Cluster, Store, each_page};
use crate::units::now_ms;

/// The interval between transactions that are not full, which keeps them below ten a second. At that rate the
/// cluster would move all slots that they touch into one shard, to avoid cross-shard transactions.
const STEP_INTERVAL: Duration = Duration::from_millis(125);
/// How far the cluster's clock may be ahead of the source's.
const CLOCK_MARGIN: Duration = Duration::from_secs(5);
/// The interval at which the importer drops long-passed expiry times from its table of keys' expiry times.
const TIDY: Duration = Duration::from_secs(60);

/// For which of the cluster's keys the importer knows the expiry times.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Knowledge {
    /// The importer knows no key's expiry time, because it has just restarted.
    None,
    /// The importer knows the expiry time of every key that still existed in the cluster at this instant.
    Since(Instant),
    All,
}

pub(super) struct Follower<'a, 'c> {
    cluster: &'a mut Cluster<'c>,
    committer: Committer<'a>,
    feeds: Vec<Feed>,
    batch: Batch,
    knowledge: Knowledge,
    next_step: Instant,
    tidied: Instant,
    commands: u64,
    /// The number of applied commands that were certainly client writes, and not caused by expiry.
    pub(super) writes: u64,
}

impl<'a, 'c> Follower<'a, 'c> {
    pub(super) fn new(
        cluster: &'a mut Cluster<'c>,
        ledger: &'a mut Ledger,
        order: &'a FollowOptions,
        feeds: Vec<Feed>,
        tracker: Tracker,
        knowledge: Knowledge,
    ) -> Self {
        let (batch, now) = (
            Batch::new(Scope::of(order), tracker, order.ignore_unsupported),
            Instant::now(),
        );
        Self {
            cluster,
            committer: Committer::new(ledger, order.source()),
            feeds,
            batch,
            knowledge,
            next_step: now,
            tidied: now,
            commands: 0,
            writes: 0,
        }
    }

    /// Applies one transaction's worth of the received stream.
    pub(super) fn step(&mut self) -> Result<Status> {
        sleep(self.next_step.saturating_duration_since(Instant::now()));
        let began = Instant::now();
        while self.take_units()? {}
        if !self.batch.transaction.is_full() {
            self.next_step = began + STEP_INTERVAL;
        }
        let positions = &Vec::from_iter(self.feeds.iter().map(Feed::position));
        self.committer
            .commit(self.cluster, &mut self.batch, positions)?;
        for feed in &mut self.feeds {
            self.cluster.runtime.block_on(feed.poll(&mut self.batch))?;
        }
        if !self.batch.unrepaired.is_empty() {
            // Store these keys as stale. The commit of a failed repair has taken its key off that list.
            self.committer
                .commit(self.cluster, &mut self.batch, positions)?;
            let keys = self.batch.unrepaired.listed("keys cannot be copied again");
            return Err(stopped(&keys.to_string()));
        }
        self.tidy();
        let lags: Option<Vec<_>> = self.feeds.iter().map(Feed::lag).collect();
        Ok(Status {
            commands: self.commands,
            lag_bytes: lags.as_ref().map(|lags| lags.iter().map(|lag| lag.0).sum()),
            lag_ms: lags
                .iter()
                .flatten()
                .map(|lag| lag.1.as_millis() as u64)
                .max(),
            stale_keys: self.batch.tracker.stale().len(),
        })
    }

    /// Returns an instant such that every write that the source ran before it is applied to the cluster.
    pub(super) fn applied_until(&self) -> Option<Instant> {
        self.feeds
            .iter()
            .map(|feed| feed.applied_until)
            .min()
            .flatten()
    }

    pub(super) fn read_setup(&self, report: &mut Report) -> Result<Setup> {
        let runtime = self.cluster.runtime;
        let mut source = runtime.block_on(self.feeds[0].upstream.source())?;
        runtime.block_on(Setup::read(&mut source, report))
    }

    /// Copies the source's users and settings into the cluster, and ends the import.
    pub(super) fn end(self, setup: &Setup, report: &mut Report) -> Result<()> {
        let was_empty = self.batch.scope.is_whole();
        (self.cluster.runtime).block_on(setup.copy(self.cluster.target, was_empty, report))?;
        self.committer.end(self.cluster)
    }

    /// Takes one command or MULTI block from each source server's stream. Returns true if any had one.
    fn take_units(&mut self) -> Result<bool> {
        let mut has_taken = false;
        for at in 0..self.feeds.len() {
            let Some(unit) = self.feeds[at].next(&mut self.batch)? else {
                continue;
            };
            has_taken = true;
            for (database, command) in unit {
                let command = Vec::from_iter(command.iter().map(Vec::as_slice));
                let is_of_client = !matches!(command[0], b"DEL" | b"UNLINK" | b"HDEL" | b"PFCOUNT");
                if is_of_client {
                    self.maybe_read_expiries()?;
                }
                if (self.batch).add(database, &command, self.feeds[at].upstream.is_of_cluster())? {
                    self.writes += u64::from(is_of_client);
                    self.commands += 1;
                }
            }
            self.batch
                .allow_cut(Some((at, self.feeds[at].feed_position())));
        }
        Ok(has_taken)
    }

    /// Loads the expiry times of all followed keys, unless that was done already. It is deferred until
    /// the first replicated write, since a run that only ends the migration may see none, and need not pay
    /// for this scan.
    fn maybe_read_expiries(&mut self) -> Result<()> {
        if self.knowledge != Knowledge::None {
            return Ok(());
        }
        let (tracker, mut progress) = (
            &mut self.batch.tracker,
            Progress::new("read the TTLs of", None),
        );
        tracker.known = Some(HashSet::new());
        for database in self.batch.scope.databases() {
            self.cluster.target.select(database);
            if self.cluster.count()? == 0 {
                continue;
            }
            each_page(self.cluster, self.batch.scope.pattern(), |cluster, keys| {
                let requests = Vec::from_iter(
                    keys.iter()
                        .map(|key| Request::new(key, &[b"PEXPIRETIME", key])),
                );
                for (key, reply) in keys.iter().zip(cluster.exchange(&requests)?) {
                    let end = Elements::new(&reply)
                        .integer()
                        .ok_or_else(|| Error::of_reply(&reply))?;
                    if end != NO_KEY {
                        // Prefer an expiry time that is already tracked: it is newer, as it was just read
                        // from the source.
                        let name = name_of(database, key);
                        tracker
                            .set_expiry(&name, tracker.expiry(&name).or((end >= 0).then_some(end)));
                    }
                }
                if tracker.has_seen_field_expiries() {
                    distrust_fields(cluster, tracker, database, &keys)?;
                }
                progress.add(keys.len() as u64, 0);
                Ok(())
            })?;
        }
        progress.end();
        self.knowledge = Knowledge::Since(Instant::now());
        Ok(())
    }

    fn tidy(&mut self) {
        let Some(applied) = self.applied_until() else {
            return;
        };
        // The importer read the cluster's expiry times at startup, and has now applied the source's writes up
        // to then. So any key that expired before is deleted at the source too, or marked to be copied again.
        if matches!(self.knowledge, Knowledge::Since(read) if applied > read + CLOCK_MARGIN) {
            (self.knowledge, self.batch.tracker.known) = (Knowledge::All, None);
        }
        if self.tidied.elapsed() > TIDY {
            self.tidied = Instant::now();
            self.batch
                .tracker
                .forget_before(now_ms() - applied.elapsed().as_millis() as i64);
        }
    }
}

/// Marks the field TTLs of the hashes in `keys` as unknown: any may have expired while no importer ran.
fn distrust_fields(
    cluster: &mut Cluster<'_>,
    tracker: &mut Tracker,
    database: u8,
    keys: &[Vec<u8>],
) -> Result<()> {
    let requests = Vec::from_iter(keys.iter().map(|key| Request::new(key, &[b"TYPE", key])));
    for (key, reply) in keys.iter().zip(cluster.exchange(&requests)?) {
        match &reply[..] {
            // Include missing keys: one may be a hash whose last field has only just expired.
            b"+hash\r\n" | b"+none\r\n" => {
                tracker.add_field_expiries(&name_of(database, key), Some(FieldExpiries::UNKNOWN));
            }
            [b'+', ..] => {}
            _ => return Err(Error::of_reply(&reply)),
        }
    }
    Ok(())
}
