//! Writes a batch for each interval. The shard manager's primary runs this, beside its scheduled backups.
//!
//! A producer has no state of its own: the last header names the views from which the next one continues.
//! A backup borrows a mark, and so becomes a base, while the batches go on.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::sleep;
use std::time::{Duration, Instant};

use kvorum_base::containment::contained_job;
use kvorum_client::Runtime;
use kvorum_kv::catalog::STANDBY_WRITER;
use serde::{Deserialize, Serialize};

use super::archive::{Archive, sound};
use super::batch::{BatchId, Definitions, FORMAT, Header};
use super::frames::Spool;
use super::history;
use super::tracker::{Mark, RETRY_PAUSE, Tracker};
use crate::backup::location::{Location, make_dir};
use crate::backup::record::for_all_to_read;
use crate::backup::{Audit, Backup, Folder};
use crate::dump::unwritten;
use crate::error::{Error, Result, failed};
use crate::moment::View;
use crate::moment::nodes::Nodes;
use crate::topology::Connector;
use crate::units::now_ms;

/// While the journal's writer waits, it checks at this interval whether another node has replaced it.
const POLL: Duration = Duration::from_millis(50);
/// The interval between journal batches during a switchover. It is short, since clients are shut out
/// meanwhile.
const CLOSED_EVERY: Duration = Duration::from_millis(500);
/// How long the shards keep the journal's last snapshots if its writer dies, so that a new writer can resume.
const LAST_MARK_LIFE: Duration = Duration::from_secs(600);
/// How long a failover or a slot migration may delay a batch.
const SLACK_MS: u64 = 10_000;
/// A failure that lasts is logged again after this time.
const LOG_PAUSE: Duration = Duration::from_secs(60);
/// If the backup location refuses to overwrite the heartbeat file `idle`, the writer tries again only after
/// this long. Meanwhile it writes empty batches as heartbeats.
const IDLE_RETRY: Duration = Duration::from_secs(600);

/// How often a timestamp for detecting rollbacks is written to the cluster's metadata while the data changes.
/// Each such write is sent to all nodes.
const STAMP_EVERY_MS: u64 = 30_000;

const CANNOT_WRITE: &str = "cannot write the journal";
const CANNOT_MARK: &str = "the journal gets no mark";
const CANNOT_RUN: &str = "the journal has stopped";

#[derive(Debug)]
pub struct Producer {
    location: PathBuf,
    scratch: PathBuf,
    every: Duration,
    log: fn(&str),
    shared: Mutex<ProducerState>,
}

/// Whether this node should currently write the cluster's journal of changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Duty {
    /// Another node writes the journal, or none does.
    Rest,
    /// This node writes the journal.
    Produce {
        /// The value of the metadata entry that closes the cluster to clients for a planned switchover. When
        /// that value changes, the journal writes a batch at once, since the clients are waiting.
        closed: Option<String>,
        /// Identifies the cluster's last forced recovery from a lost majority; 0 if there was none.
        recovery: u32,
        /// The SHA-256 of the node's password in hexadecimal digits, or empty without one.
        password_hash: String,
    },
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    pub every_ms: u64,
    /// The latest restorable time in the journal, as far as this node knows, in Unix milliseconds.
    pub moment_ms: Option<u64>,
    /// If the cluster was closed to clients at `moment_ms`, the value of the metadata entry that closed it.
    pub closed: Option<String>,
    /// True if the current chain of batches has no full backup to build on yet, and so cannot be restored.
    pub lacks_base: bool,
    /// Why the last attempt to write the journal has failed, if it has.
    pub failure: Option<String>,
}

#[derive(Default, Debug)]
struct ProducerState {
    status: Status,
    /// The number of the first batch after the journal's last gap. `base` is the number of the batch whose
    /// snapshot the last full backup shares.
    span_start: u64,
    base: u64,
    /// The number of the last batch that this node wrote. `bodies` lists those batches since the last full
    /// backup that keep their commands in a separate file.
    last: u64,
    bodies: Vec<BatchId>,
    /// When the latest cluster snapshot for the journal was taken here, or reported by another node.
    marked: Option<Instant>,
    /// The kind of the failure that was logged last, and when; `None` after a success.
    logged: Option<(&'static str, Instant)>,
    /// The channel to a full backup that waits to be taken from the journal's next cluster snapshot. Later
    /// batches of the journal can then be replayed on top of that backup.
    borrower: Option<Sender<(BatchId, Arc<Mark>)>>,
}

/// One uninterrupted run of the journal's writer, until it fails or another node takes over.
struct Term<'a> {
    producer: &'a Producer,
    duty: &'a dyn Fn() -> Duty,
    archive: Archive,
    tracker: Tracker<'a>,
    cluster: (&'a Runtime, &'a Connector),
    /// The last timestamp that this run has written to the cluster for detecting rollbacks, or 0.
    stamp_ms: u64,
    /// The header of the last durable batch. If it lists no shard snapshots, the journal has a gap after it.
    last: Header,
    definitions: Option<Definitions>,
    /// When the backup location last refused to overwrite the journal's heartbeat file `idle`.
    idle_refused: Option<Instant>,
}

/// Returns true if a journal or a standby is further behind than a failover explains.
#[must_use]
pub fn is_late(age_ms: u64, every_ms: u64) -> bool {
    age_ms > every_ms.saturating_mul(2).saturating_add(SLACK_MS)
}

impl Producer {
    /// Creates an idle journal writer. Large batches pass through the folder `scratch`; `log` gets warnings.
    #[must_use]
    pub fn new(location: &Path, every: Duration, scratch: &Path, log: fn(&str)) -> Self {
        Self {
            location: location.to_owned(),
            scratch: scratch.to_owned(),
            every,
            log,
            shared: Mutex::default(),
        }
    }

    #[must_use]
    pub fn status(&self) -> Status {
        let shared = self.shared();
        Status {
            every_ms: self.every.as_millis() as u64,
            lacks_base: shared.base < shared.span_start,
            ..shared.status.clone()
        }
    }

    /// Returns the age of the newest state that the journal can restore. The result is at least the time
    /// since this node learned of that state, in case a clock was set back.
    #[must_use]
    pub fn age_ms(&self) -> Option<u64> {
        let shared = self.shared();
        let by_clock = (now_ms() as u64).saturating_sub(shared.status.moment_ms?);
        Some(by_clock.max(shared.marked?.elapsed().as_millis() as u64))
    }

    /// Writes the journal for as long as `duty` says so.
    pub fn run(&self, connector: &Connector, duty: &dyn Fn() -> Duty) {
        let mut pause = RETRY_PAUSE;
        while duty() != Duty::Rest {
            let term = || Term::begin(self, &Runtime::new()?, connector, duty)?.run();
            if let Err(error) = contained_job(term) {
                self.fail(CANNOT_RUN, &error, pause);
                // Back off, since each restart reads the manifests of all backups.
                pause = (2 * pause).min(20 * RETRY_PAUSE);
            }
        }
        let mut shared = self.shared();
        (shared.status.failure, shared.span_start, shared.borrower) = (None, 0, None);
        (shared.last, shared.bodies, shared.logged) = (0, Vec::new(), None);
    }

    /// Waits for the journal's next cluster snapshot, and returns it with its batch id, so that a backup can
    /// read the same state. The shards keep that snapshot as long as the caller holds it and renews its TTL.
    pub(crate) fn lend_mark(&self, timeout: Duration) -> Option<(BatchId, Arc<Mark>)> {
        let (sender, marks) = channel();
        self.shared().borrower = Some(sender);
        marks.recv_timeout(timeout).ok()
    }

    pub(crate) fn note_base(&self, batch: BatchId) {
        let mut shared = self.shared();
        shared.base = batch.number;
        shared.bodies.retain(|id| id.number >= batch.number);
    }

    /// Records that the journal since the last full backup is broken, so a new full backup is needed.
    pub fn forget_base(&self) {
        self.shared().base = 0;
    }

    /// Checks that all batches from the backup `base` to the end of the journal exist.
    pub(crate) fn audit(
        &self,
        location: &Location,
        base: &Backup,
        audit: &mut Audit,
    ) -> Result<()> {
        let Some(first) = base.journal else {
            return Ok(());
        };
        let shared = self.shared();
        let (last, bodies) = (shared.last.max(first.number), shared.bodies.clone());
        drop(shared);
        Archive::new(location.clone(), base.cluster.as_deref()).audit(
            first.number..=last,
            &bodies,
            audit,
        )
    }

    fn fail(&self, kind: &'static str, error: &Error, pause: Duration) {
        let why = for_all_to_read(&error.to_string());
        // Every failover and slot migration makes some snapshots fail, which is not worth logging.
        let every_ms = self.every.as_millis() as u64;
        let is_usual =
            kind == CANNOT_MARK && !self.age_ms().is_some_and(|ms| is_late(ms, every_ms));
        let mut shared = self.shared();
        let is_known =
            (shared.logged).is_some_and(|(last, at)| last == kind && at.elapsed() < LOG_PAUSE);
        shared.status.failure = Some(why.clone());
        if is_usual || is_known {
            drop(shared);
        } else {
            shared.logged = Some((kind, Instant::now()));
            drop(shared);
            (self.log)(&format!("{kind}: {why}"));
        }
        sleep(pause);
    }

    fn shared(&self) -> MutexGuard<'_, ProducerState> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<'a> Term<'a> {
    fn begin(
        producer: &'a Producer,
        runtime: &'a Runtime,
        connector: &'a Connector,
        duty: &'a dyn Fn() -> Duty,
    ) -> Result<Self> {
        if let Location::Disk(path) = Location::new(&producer.location)? {
            make_dir(&path).map_err(unwritten(&path))?;
        }
        let (folder, cluster) = (
            Folder::read(&producer.location)?,
            connector.topology()?.cluster,
        );
        let newest = folder.backups.values().next_back();
        if let Some(other) = newest.filter(|newest| newest.cluster != cluster) {
            return Err(failed!(
                "the last backup in {} belongs to another cluster, {}",
                folder.location,
                other.cluster_name()
            ));
        }
        let base = folder.bases().find(|(base, _)| base.cluster == cluster);
        let base = base.map(|(_, batch)| batch).unwrap_or_default();
        producer.note_base(base);
        let archive = Archive::new(folder.location.clone(), cluster.as_deref());
        let number = archive.last_number()?.unwrap_or(0).max(base.number);
        let last = match sound(archive.batch(number))? {
            Some(batch) => archive.with_idle(batch.header)?,
            None => Header {
                id: BatchId { number, nonce: 0 },
                ..Header::default()
            },
        };
        let mut tracker = Tracker::new(runtime, connector, &producer.scratch);
        tracker.life = LAST_MARK_LIFE;
        tracker.adopt(last.retired.iter().cloned().map(View::named).collect());
        tracker.adopt(last.views.clone());
        let mut shared = producer.shared();
        if Some(last.moment_ms).filter(|ms| *ms > 0) > shared.status.moment_ms {
            (shared.status.moment_ms, shared.marked) = (Some(last.moment_ms), Some(Instant::now()));
        }
        drop(shared);
        Ok(Self {
            producer,
            duty,
            archive,
            tracker,
            cluster: (runtime, connector),
            stamp_ms: 0,
            last,
            definitions: None,
            idle_refused: None,
        })
    }

    fn run(mut self) -> Result<()> {
        let mut due = Instant::now();
        while let Duty::Produce { closed, .. } = (self.duty)() {
            let (began, is_for_base) = (Instant::now(), self.producer.shared().borrower.is_some());
            if began < due {
                let is_urgent = is_for_base || closed != self.last.closed;
                sleep((due - began).min(if is_urgent { RETRY_PAUSE } else { POLL }));
                due = if is_urgent { began } else { due };
                continue;
            }
            match self.tracker.next() {
                Ok((mark, spools)) => {
                    self.publish(mark, spools, is_for_base)?;
                    let every = self.producer.every;
                    due = began + closed.map_or(every, |_| every.min(CLOSED_EVERY));
                }
                Err(Error::ViewLost) => {
                    // The previous shard snapshots are gone, so the changes since them are unknown: a gap.
                    // But if another writer has recorded newer snapshots meanwhile, start over from those.
                    if self.archive.with_idle(self.last.clone())?.moment_ms > self.last.moment_ms {
                        return Ok(());
                    }
                    (self.producer.log)(
                        "the journal has a gap: no node has its last mark any more",
                    );
                    self.tracker.accept(None);
                    self.last.views.clear();
                }
                Err(error) => self.producer.fail(CANNOT_MARK, &error, RETRY_PAUSE),
            }
        }
        self.tracker.end()
    }

    fn publish(&mut self, mut mark: Mark, mut spools: [Spool; 2], is_for_base: bool) -> Result<()> {
        // Read the forced-recovery id only after the snapshot, whose data may stem from a recovery just made.
        let Duty::Produce {
            recovery,
            password_hash,
            ..
        } = (self.duty)()
        else {
            return Ok(());
        };
        mark.definitions.password_hash = Some(password_hash);
        // Keep the times of the snapshots increasing, even if a clock was set back.
        mark.moment.clock_ms = mark.moment.clock_ms.max(self.last.moment_ms + 1);
        let is_unchanged = spools.iter().all(|spool| spool.frames == 0);
        self.maybe_stamp(&mut mark, is_unchanged)?;
        let (mut header, marked) = (self.header_of(&mark, recovery, is_for_base), Instant::now());
        let is_idle = is_unchanged
            && header.parent.is_some()
            && header.definitions.is_none()
            && header.recovery == self.last.recovery
            && (header.ordered, &header.closed) == (self.last.ordered, &self.last.closed);
        if !(is_idle && self.try_idle(&mut header)) {
            self.write_batch(&mut header, &mut spools)?;
        }
        let (mark, mut shared) = (Arc::new(mark), self.producer.shared());
        (shared.span_start, shared.last) = (header.span_start, header.id.number);
        shared.bodies.extend(header.has_body.then_some(header.id));
        shared.marked = Some(marked);
        let had_failed = shared.logged.take().is_some();
        shared.status = Status {
            moment_ms: Some(header.moment_ms),
            closed: header.closed.clone(),
            ..Status::default()
        };
        if let Some(borrower) = shared.borrower.take_if(|_| is_for_base) {
            drop(borrower.send((header.id, Arc::clone(&mark))));
        }
        drop(shared);
        if had_failed {
            (self.producer.log)("the journal continues");
        }
        self.definitions = header.definitions.take().or(self.definitions.take());
        self.last = header;
        self.tracker.accept(Some(mark));
        Ok(())
    }

    /// Writes a timestamp to the cluster's metadata if one is due: after a gap in the journal, before this
    /// writer's first changes, and periodically. If the cluster is later restarted from an old copy of its
    /// disks, the missing timestamps reveal that rollback.
    fn maybe_stamp(&mut self, mark: &mut Mark, is_unchanged: bool) -> Result<()> {
        let (moment_ms, begins_span) = (mark.moment.clock_ms, self.last.views.is_empty());
        if begins_span || !is_unchanged && moment_ms >= self.stamp_ms + STAMP_EVERY_MS {
            let (mut nodes, _) = Nodes::find(self.cluster.0, self.cluster.1)?;
            nodes.call(STANDBY_WRITER);
            let row = history::stamp(&mut nodes, moment_ms, begins_span)?;
            (self.stamp_ms, mark.definitions.history) = (row.stamp_ms, row.history);
        }
        Ok(())
    }

    /// When nothing has changed, tries to just update the heartbeat file `idle` instead of writing a batch.
    fn try_idle(&mut self, header: &mut Header) -> bool {
        if (self.idle_refused).is_some_and(|refused| refused.elapsed() < IDLE_RETRY) {
            return false;
        }
        let idle = Header {
            id: self.last.id,
            ..header.clone()
        };
        let published = self.archive.publish_idle(&idle, &self.producer.scratch);
        if let Err(error) = &published {
            let why = for_all_to_read(&error.to_string());
            (self.producer.log)(&format!(
                "the idle journal writes empty batches for a while: {why}"
            ));
            self.idle_refused = Some(Instant::now());
        } else {
            *header = idle;
        }
        published.is_ok()
    }

    /// Writes a batch. Retries with identical content, since a failed write may have been stored after all.
    /// Meanwhile the shards keep the old and the new snapshot from which the batch was computed.
    fn write_batch(&self, header: &mut Header, spools: &mut [Spool; 2]) -> Result<()> {
        loop {
            match self.archive.publish(header, spools, &self.producer.scratch) {
                Ok(true) => return Ok(()),
                Ok(false) => {
                    return Err("another node has written this batch of the journal".into());
                }
                Err(error) if (self.duty)() == Duty::Rest => return Err(error),
                Err(error) => self.producer.fail(CANNOT_WRITE, &error, RETRY_PAUSE),
            }
        }
    }

    fn header_of(&self, mark: &Mark, recovery: u32, is_for_base: bool) -> Header {
        let (last, number) = (&self.last, self.last.id.number + 1);
        let parent = (!last.views.is_empty()).then_some(last.id);
        let has_definitions = is_for_base || self.definitions.as_ref() != Some(&mark.definitions);
        Header {
            format: FORMAT,
            id: BatchId {
                number,
                nonce: kvorum_secret::random_id() as u32,
            },
            parent,
            span_start: parent.map_or(number, |_| last.span_start),
            previous_ms: last.moment_ms,
            moment_ms: mark.moment.clock_ms,
            every_ms: self.producer.every.as_millis() as u64,
            keys: mark.moment.keys,
            ordered: mark.ordered,
            closed: mark.closed.clone(),
            recovery: Some(recovery),
            stamp_ms: if self.stamp_ms > 0 {
                self.stamp_ms
            } else {
                last.stamp_ms
            },
            definitions: has_definitions.then(|| mark.definitions.clone()),
            views: mark.moment.views.clone(),
            retired: self.tracker.held_names(),
            ..Header::default()
        }
    }
}
