//! Commits a batch: as one transaction, or in parts if the whole is beyond a limit of the cluster.
//!
//! The importer cannot know that beforehand. A short command may take long, or send a large value between two
//! shards.

use kvorum_client::Request;

use super::batch::Batch;
use super::position::{Checkpoint, Ledger, Position, STALE_KEY};
use crate::error::{Error, Result};
use crate::progress::notice;
use crate::store::{Cluster, Store, parsed};
use crate::streams::{Argv, texts};
use crate::transaction::{Boundary, Transaction};
use crate::units::now_ms;

pub(super) struct Committer<'a> {
    ledger: &'a mut Ledger,
    source: String,
    /// The most source commands or MULTI blocks in one transaction. It is halved when the cluster refuses a
    /// transaction, and grows by an eighth after each batch.
    units_max: usize,
}

impl<'a> Committer<'a> {
    pub(super) fn new(ledger: &'a mut Ledger, source: String) -> Self {
        Self {
            ledger,
            source,
            units_max: usize::MAX,
        }
    }

    /// Commits and empties `batch`. `positions` are the replication offsets that it brings the cluster to.
    pub(super) fn commit(
        &mut self,
        cluster: &mut Cluster<'_>,
        batch: &mut Batch,
        positions: &[Position],
    ) -> Result<()> {
        let changes = batch.tracker.changes(now_ms());
        if batch.transaction.is_empty()
            && changes.iter().all(Vec::is_empty)
            && positions == self.stored()
        {
            return with_retries(|| self.ledger.check(cluster));
        }
        for command in std::mem::take(&mut batch.definitions) {
            let request = Request::new(b"", &Vec::from_iter(command.iter().map(Vec::as_slice)));
            with_retries(|| self.ledger.check(cluster))?;
            cluster.target.select(0);
            match with_retries(|| cluster.query(request.clone())) {
                Err(error)
                    if error.is_reply("Unknown index") || error.is_reply("Unknown Index") => {}
                Err(Error::Reply(why)) => {
                    notice(&format!(
                        "warning: the cluster refuses a {} command: {why}",
                        command[0].escape_ascii()
                    ));
                }
                done => drop(done?),
            }
        }
        let failures = self.commit_parts(cluster, batch, &changes, positions)?;
        self.units_max = self.units_max.saturating_add(self.units_max / 8 + 1);
        let time = texts(&with_retries(|| {
            cluster.query(Request::new(b"", &[b"TIME"]))
        })?);
        let part = |at: usize| {
            time.get(at)
                .and_then(|part| parsed::<i64>(part))
                .ok_or(Error::Protocol)
        };
        batch.settle(failures, part(0)? * 1000 + part(1)? / 1000);
        Ok(())
    }

    pub(super) fn end(self, cluster: &mut Cluster<'_>) -> Result<()> {
        let mut last = Transaction::default();
        last.add(self.ledger.database, &[b"DEL", STALE_KEY]);
        self.ledger.commit(cluster, &last, None).map(drop)
    }

    /// Commits a batch in one or more parts. Returns the index and the error of each command that failed.
    fn commit_parts(
        &mut self,
        cluster: &mut Cluster<'_>,
        batch: &Batch,
        [stale, fresh]: &[Argv; 2],
        last: &[Position],
    ) -> Result<Vec<(usize, String)>> {
        let (mut from, mut left, mut failures) = (Boundary::default(), &batch.cuts[..], Vec::new());
        loop {
            let (cuts, rest) = left.split_at(left.len().min(self.units_max));
            let to = cuts.last().map_or(from, |cut| cut.0);
            let mut part = batch.transaction.part(from, to);
            // Save the list of keys to copy again in the same transaction, so that a crash loses none.
            self.change_set(&mut part, b"SADD", stale);
            let mut next = Checkpoint::new(
                &self.source,
                self.stored(),
                batch.tracker.has_seen_field_expiries(),
            );
            for (feed, (offset, database)) in cuts.iter().filter_map(|cut| cut.1) {
                let position = &mut next.positions[feed];
                (position.offset, position.database) = (offset, database);
            }
            for (position, last) in next.positions.iter_mut().zip(last) {
                position.id.clone_from(&last.id);
            }
            if rest.is_empty() {
                self.change_set(&mut part, b"SREM", fresh);
            }
            match with_retries(|| self.ledger.commit(cluster, &part, Some(&next))) {
                Ok(failed) => {
                    failures.extend(failed.into_iter().map(|(at, why)| (from.index_of(at), why)));
                    (from, left) = (to, rest);
                }
                Err(error) if !error.is_reply("ERR ") => return Err(error),
                Err(_) if cuts.len() > 1 => self.units_max = cuts.len() / 2,
                Err(error) => {
                    return Err(Error::NeedsSnapshot(format!(
                        "the cluster refuses a transaction ({error})"
                    )));
                }
            }
            if left.is_empty() {
                return Ok(failures);
            }
        }
    }

    fn stored(&self) -> Vec<Position> {
        self.ledger
            .current
            .as_ref()
            .map_or(Vec::new(), |stored| stored.positions.clone())
    }

    fn change_set(&self, transaction: &mut Transaction, command: &[u8], names: &[Vec<u8>]) {
        if !names.is_empty() {
            let args = [command, STALE_KEY]
                .into_iter()
                .chain(names.iter().map(Vec::as_slice));
            transaction.add(self.ledger.database, &Vec::from_iter(args));
        }
    }
}

/// Retries a request while the cluster is down or full. Failing would lose the buffered replication data.
fn with_retries<T>(mut request: impl FnMut() -> Result<T>) -> Result<T> {
    loop {
        match request() {
            Err(error) if error.is_transient() || error.is_reply("OOM") => {
                notice(&format!("{error}; trying again"));
            }
            done => return done,
        }
    }
}
