//! Applies batch after batch to the standby. Where the journal breaks off, it continues from a newer base.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::sleep;
use std::time::{Duration, Instant};

use kvorum_base::containment::contained_job;
use kvorum_client::Runtime;
use kvorum_kv::catalog::STANDBY_ROW;
use kvorum_kv::ranges::is_among;

use super::checkpoint::{Checkpoint, Position, Work, own_database};
use super::copy::{Access, DataCopy};
use super::losses::{Loss, Side, choices};
use super::source::{FORCE_BASE, why_outdated};
use super::{Status, password};
use crate::backup::Folder;
use crate::backup::location::Location;
use crate::backup::record::{for_all_to_read, reply_for_all_to_read};
use crate::error::{Error, Result, failed};
use crate::journal::archive::Archive;
use crate::journal::batch::{Batch, Definitions, Header};
use crate::journal::frames::Frame;
use crate::journal::replay::break_before;
use crate::journal::{base, is_late};
use crate::topology::Connector;

/// The interval at which a standby polls for the next batch of the source's journal.
const POLL: Duration = Duration::from_millis(200);
/// After this time without a batch, a standby lists the journal to find out whether one is missing.
const LISTING_AFTER: Duration = Duration::from_secs(3);
/// The interval at which the standby lists the backups, to find out why the journal has stopped growing.
const EXPLANATION_PAUSE: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The pause after an OOM error. It is long: each retry fills the memory, which hinders a promotion.
const FULL_PAUSE: Duration = Duration::from_secs(60);
/// A journal batch of up to this many blocks of commands is tried as one transaction. A larger one is first
/// saved in temporary keys, and applied from there.
const DIRECT_FRAMES_MAX: u64 = 8;

/// The part of a node that applies the source's journal to a standby.
#[derive(Default, Debug)]
pub struct Follower(Mutex<Option<Report>>);

#[derive(Debug)]
struct Report {
    status: Status,
    /// When the standby last advanced to a newer point in the source's journal.
    marked: Instant,
}

/// One run of the thread that applies the source's journal to the standby, between two failures.
struct Term<'a, 'r> {
    follower: &'a Follower,
    copy: DataCopy<'a, 'r>,
    archive: Archive,
    password_hash: &'a str,
    /// When the standby last found the next batch, or confirmed by a listing that no batch is missing.
    checked: Option<Instant>,
    explained: Option<Instant>,
}

impl Follower {
    #[must_use]
    pub fn status(&self) -> Option<Status> {
        self.lock().as_ref().map(|report| report.status.clone())
    }

    /// Returns how long the standby has not advanced in the journal, measured without any wall clock.
    #[must_use]
    pub fn unchanged_ms(&self) -> u64 {
        (self.lock().as_ref()).map_or(0, |report| report.marked.elapsed().as_millis() as u64)
    }

    /// Applies the source's journal while `is_duty` returns true. `password_hash` is the hash of this node's
    /// password.
    pub fn run(&self, connector: &Connector, password_hash: &str, is_duty: &dyn Fn() -> bool) {
        while is_duty() {
            match contained_job(|| self.follow(connector, password_hash, is_duty)) {
                Ok(()) | Err(Error::TakenOver) => sleep(POLL),
                Err(error) => {
                    self.update_status(|status| {
                        status.failure = Some(for_all_to_read(&error.to_string()));
                    });
                    self.update_status(|status| status.failures += 1);
                    sleep(if error.is_reply("OOM") {
                        FULL_PAUSE
                    } else {
                        RETRY_PAUSE
                    });
                }
            }
        }
        *self.lock() = None;
    }

    fn follow(
        &self,
        connector: &Connector,
        password_hash: &str,
        is_duty: &dyn Fn() -> bool,
    ) -> Result<()> {
        let runtime = Runtime::new()?;
        let mut access = Access::connect(&runtime, connector)?;
        let database = own_database(&access.nodes.put_rows(&[])?).ok_or(Error::TakenOver)?;
        let observer = |checkpoint: &Checkpoint| {
            self.show(checkpoint);
            self.update_status(|status| (status.steps, status.failure) = (status.steps + 1, None));
            is_duty().then_some(()).ok_or(Error::TakenOver)
        };
        let mut copy = access.open(database, &observer)?;
        let checkpoint = copy.checkpoint();
        self.show(&checkpoint);
        if copy.ledger.current.is_none() {
            return Err(
                "'kvorum ctl standby follow' has not ended: if it was interrupted, run it again"
                    .into(),
            );
        } else if checkpoint.is_paused {
            self.update_status(|status| status.failure = None);
            while is_duty() {
                sleep(POLL);
                copy.ledger.check(&mut copy.cluster)?;
            }
            return Ok(());
        } else if checkpoint.is_resting {
            return Err(
                "'kvorum ctl standby promote', 'follow' or 'cancel' has not ended: if it was interrupted, \
                 run it again"
                    .into(),
            );
        }
        copy.finish()?;
        let archive = Archive::new(
            Location::new(Path::new(&checkpoint.from))?,
            checkpoint.source.as_deref(),
        );
        let mut term = Term {
            follower: self,
            copy,
            archive,
            password_hash,
            checked: None,
            explained: None,
        };
        while is_duty() {
            match term
                .copy
                .checkpoint()
                .applied
                .map(|applied| term.advance(applied))
            {
                None => term.load_base("the standby has no data yet")?,
                Some(Err(Error::BrokenJournal(why))) => term.load_base(&why)?,
                Some(advanced) => advanced?,
            }
        }
        Ok(())
    }

    fn show(&self, checkpoint: &Checkpoint) {
        let position = checkpoint.reachable();
        self.update_status(|status| {
            if status.order != checkpoint.order {
                // A new `ctl standby follow` or `resume` command polls the status, so hide the old results.
                *status = Status {
                    order: checkpoint.order,
                    ..Status::default()
                };
            }
            status.is_paused = checkpoint.is_paused;
            status.is_source_recovered = checkpoint.new_recovery.is_some();
            status.loss.clone_from(&checkpoint.loss);
            status.from = for_all_to_read(&checkpoint.from);
            // Never move the status's time back. While the source is idle, its heartbeats advance that time
            // beyond the checkpoint's.
            status.moment_ms = position.map(|at| at.moment_ms.max(status.moment_ms.unwrap_or(0)));
            status.every_ms = position.map_or(0, |at| at.every_ms);
            status.is_source_closed = position.is_some_and(|at| at.is_closed);
            status.flaw = checkpoint.flaw.as_deref().map(reply_for_all_to_read);
        });
    }

    fn update_status(&self, change: impl FnOnce(&mut Status)) {
        let mut report = self.lock();
        let report = report.get_or_insert_with(|| Report {
            status: Status::default(),
            marked: Instant::now(),
        });
        let before_ms = report.status.moment_ms;
        change(&mut report.status);
        if report.status.moment_ms != before_ms {
            (report.marked, report.status.silence) = (Instant::now(), None);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Report>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Term<'_, '_> {
    /// Applies the next batch, or waits a moment for it.
    fn advance(&mut self, applied: Position) -> Result<()> {
        let number = applied.batch.number;
        if let Some(batch) = self.archive.try_batch(number + 1)? {
            self.checked = Some(Instant::now());
            return self.apply(&batch, applied);
        }
        let idle = self.archive.idle()?.filter(|idle| idle.id == applied.batch);
        let idle_ms = idle.map(|idle| idle.moment_ms);
        self.follower.update_status(|status| {
            (status.moment_ms, status.waits) = (status.moment_ms.max(idle_ms), status.waits + 1);
        });
        // List the journal more often while the source is closed: clients wait for the promotion.
        let trust = if applied.is_closed {
            POLL
        } else {
            LISTING_AFTER
        };
        if self
            .checked
            .is_none_or(|checked| checked.elapsed() >= trust)
        {
            self.copy.ledger.check(&mut self.copy.cluster)?;
            match self.archive.last_number()?.cmp(&Some(number)) {
                Ordering::Less => return self.archive.batch(number).map(drop),
                Ordering::Greater => return self.archive.batch(number + 1).map(drop),
                Ordering::Equal => self.checked = Some(Instant::now()),
            }
            self.follower.update_status(|status| {
                (status.ends_reached, status.failure) = (status.ends_reached + 1, None);
            });
            self.explain_silence(applied)?;
        }
        sleep(POLL);
        Ok(())
    }

    fn apply(&mut self, batch: &Batch, applied: Position) -> Result<()> {
        let (header, leads_to) = (&batch.header, Position::of(&batch.header));
        let continues = header.parent == Some(applied.batch);
        self.check_recovery(header, continues)?;
        if !continues {
            return Err(break_before(&self.archive, header));
        }
        let definitions = self.prepare(header)?;
        if header.frames <= DIRECT_FRAMES_MAX && header.ordered == applied.ordered {
            let mut frames = Vec::from_iter(definitions.clone());
            batch.each_frame(|plain| {
                frames.push(plain);
                Ok(())
            })?;
            if self.copy.try_apply(&frames, leads_to)? {
                return Ok(());
            }
        } else {
            // Verify the batch first, or a damaged one would be copied into the cluster again and again.
            batch.each_frame(|_| {
                self.follower.update_status(|status| status.steps += 1);
                Ok(())
            })?;
        }
        batch.each_frame(|plain| self.copy.stage(&plain))?;
        definitions.map_or(Ok(()), |plain| self.copy.stage(&plain))?;
        let work = Work {
            leads_to,
            must_wipe: false,
            delete_frames: header.delete_frames,
            next: (0, 0),
        };
        self.copy.update(|next| next.work = Some(work))?;
        self.copy.finish()
    }

    /// Reloads the standby from the source's newest full backup, if newer. `why` is the reason, for errors.
    fn load_base(&mut self, why: &str) -> Result<()> {
        let checkpoint = self.copy.checkpoint();
        let (folder, applied) = (
            Folder::read(Path::new(&checkpoint.from))?,
            checkpoint.applied,
        );
        let newest = folder
            .bases()
            .find(|(base, _)| base.cluster == checkpoint.source);
        let is_newer = |ms, id| applied.is_none_or(|at| at.moment_ms < ms && at.batch != id);
        let (base, id) = newest
            .filter(|(base, id)| is_newer(base.moment_ms, *id))
            .ok_or_else(|| failed!("{why}. The standby waits for a new base: {FORCE_BASE}"))?;
        if applied.is_none()
            && let Some(why) =
                why_outdated(&self.archive, base, self.archive.last_mark()?.as_ref())?
        {
            return Err(why.into());
        }
        let header = self.archive.batch(id.number)?.header;
        if header.id != id {
            return Err(break_before(&self.archive, &header));
        }
        self.check_recovery(&header, false)?;
        self.check_base(&header)?;
        self.follower
            .update_status(|status| status.base = Some(base.name()));
        let step = || self.follower.update_status(|status| status.steps += 1);
        let check = |rdb_file| crate::backup::check(&folder, base, rdb_file, |_, _| step());
        let loaded = base.files.iter().try_for_each(check).and_then(|()| {
            self.replace(&header, |put| {
                let mut frame = Frame::default();
                base::each_command(
                    &folder,
                    base,
                    |_| true,
                    |one| put(frame.add(one.database, one.args)),
                )?;
                put(frame.finish())
            })
        });
        self.follower.update_status(|status| status.base = None);
        loaded
    }

    /// Replaces all keys by running the commands that `read` yields. If the standby already has a copy of the
    /// source, the commands are first saved in temporary keys, so that an interrupted run can be finished.
    fn replace(
        &mut self,
        header: &Header,
        read: impl FnOnce(&mut dyn FnMut(Option<Vec<u8>>) -> Result<()>) -> Result<()>,
    ) -> Result<()> {
        self.copy.finish()?;
        let (definitions, leads_to) = (self.prepare(header)?, Position::of(header));
        let is_first = self.copy.checkpoint().applied.is_none();
        if is_first {
            self.copy.update(|next| next.has_old_keys = false)?;
            self.copy.wipe()?;
            self.copy.order(header.ordered)?;
        }
        let mut put = |frame: Option<Vec<u8>>| match frame {
            Some(plain) if is_first => self.copy.apply(&plain, 0),
            Some(plain) => self.copy.stage(&plain),
            None => Ok(()),
        };
        read(&mut put)?;
        put(definitions)?;
        let work = Work {
            leads_to,
            must_wipe: !is_first,
            delete_frames: 0,
            next: (0, 0),
        };
        self.copy.update(|next| next.work = Some(work))?;
        self.copy.finish()
    }

    /// Pauses the standby if this batch shows a new forced quorum recovery of the source, which may have lost
    /// writes. An old checkpoint has no record of earlier recoveries. Its standby does not pause if the
    /// batch directly follows the last one applied (`continues`).
    fn check_recovery(&mut self, header: &Header, continues: bool) -> Result<()> {
        let checkpoint = self.copy.checkpoint();
        let is_new = |recovery: &u32| !checkpoint.recoveries.contains(recovery);
        let Some(recovery) = header.recovery.filter(is_new) else {
            return Ok(());
        };
        if checkpoint.applied.is_none()
            || checkpoint.recoveries.is_empty() && (continues || recovery == 0)
        {
            return self.copy.update(|next| next.recoveries.push(recovery));
        }
        self.pause_for(Loss::Recovered, header)
    }

    /// Pauses the standby if the source's full backup is empty, or lacks writes already applied here.
    fn check_base(&mut self, header: &Header) -> Result<()> {
        let checkpoint = self.copy.checkpoint();
        let Some(applied) = (checkpoint.applied).filter(|at| Some(at.batch) != checkpoint.given_up)
        else {
            return Ok(());
        };
        if header.history().has_lost(applied.stamp_ms) {
            return self.pause_for(Loss::PutBack, header);
        }
        let last = self.archive.last_mark()?;
        match last.as_ref().unwrap_or(header).keys == 0 && self.copy.count_keys()? > 0 {
            true => self.pause_for(Loss::Empty, header),
            false => Ok(()),
        }
    }

    fn pause_for(&mut self, loss: Loss, header: &Header) -> Result<()> {
        let checkpoint = self.copy.checkpoint();
        let cluster = checkpoint.source.as_deref();
        let here = Side {
            cluster,
            moment_ms: checkpoint.applied.map_or(0, |at| at.moment_ms),
            keys: self.copy.count_keys()?,
        };
        let text = choices(&loss.between(&here, &Side::of(cluster, header)), "promote");
        self.copy.update(|next| next.pause_before(header, text))?;
        Err(Error::TakenOver)
    }

    /// Explains in the status why the journal has stopped growing, as far as its backup location shows.
    fn explain_silence(&mut self, applied: Position) -> Result<()> {
        let (checkpoint, mut moment_ms) = (self.copy.checkpoint(), applied.moment_ms);
        self.follower
            .update_status(|status| moment_ms = status.moment_ms.unwrap_or(moment_ms));
        if !is_late(self.follower.unchanged_ms(), applied.every_ms)
            || self
                .explained
                .is_some_and(|at| at.elapsed() < EXPLANATION_PAUSE)
        {
            return Ok(());
        }
        self.explained = Some(Instant::now());
        let here = Side {
            cluster: checkpoint.source.as_deref(),
            moment_ms,
            keys: self.copy.count_keys()?,
        };
        let folder = Folder::read(Path::new(&checkpoint.from))?;
        let newest = folder.backups.values().next_back();
        let text = match newest.filter(|newest| newest.cluster != checkpoint.source) {
            Some(other) => {
                let (cluster, moment_ms, keys) =
                    (other.cluster.as_deref(), other.moment_ms, other.keys);
                format!(
                    "another cluster has taken over the backup location. The standby has {here}, and the \
                     location has {}. To keep the keys here, run 'kvorum ctl standby promote'. To discard \
                     them, run 'kvorum ctl standby follow --replace'",
                    Side {
                        cluster,
                        moment_ms,
                        keys
                    }
                )
            }
            None => format!(
                "it has read the whole journal, which ends with {here}. That cluster is down, writes no \
                 journal, or was replaced by a new one"
            ),
        };
        self.follower
            .update_status(|status| status.silence = Some(text));
        Ok(())
    }

    /// Checks that the standby can apply a batch, and applies the batch's ACL users and settings. If the
    /// users, settings or function libraries have changed, returns the commands that save a copy of all
    /// three.
    fn prepare(&mut self, header: &Header) -> Result<Option<Vec<u8>>> {
        let own = self.copy.ledger.database;
        if is_among(header.ordered & !self.copy.cluster.target.ordered, own) {
            return Err(failed!(
                "the source has ordered database {own}, in which the standby keeps its position. Run 'kvorum \
                 ctl standby follow --replace'"
            ));
        }
        let Some(mut new) = header.definitions.clone() else {
            return Ok(None);
        };
        let old = self.copy.definitions()?;
        // Keep the old password hash if the batch is so old that it records none.
        new.password_hash = new.password_hash.or(old.password_hash.clone());
        password::add_to_rows(&mut new, self.password_hash);
        if old.rows != new.rows {
            self.follow_rows(&old, &new)?;
        }
        Ok(self.copy.frame_of(&new).filter(|_| old != new))
    }

    /// Applies to the standby only those users and settings that differ between `old` and `new`.
    fn follow_rows(&mut self, old: &Definitions, new: &Definitions) -> Result<()> {
        let mut wanted = BTreeMap::from_iter(old.rows.iter().map(|(name, _)| (&name[..], &[][..])));
        for row @ (name, value) in &new.rows {
            match old.rows.binary_search(row) {
                Ok(_) => wanted.remove(&name[..]),
                Err(_) => wanted.insert(name, value),
            };
        }
        let nodes = &mut *self.copy.nodes;
        let before = nodes.put_rows(&[])?;
        self.copy.ledger.check(&mut self.copy.cluster)?;
        // Include the standby marker unchanged, so that this compare-and-swap fails after a promotion.
        wanted.insert(
            STANDBY_ROW,
            before.rows().get(STANDBY_ROW).ok_or(Error::TakenOver)?,
        );
        nodes.set_rows(&before, &Vec::from_iter(wanted))
    }
}
