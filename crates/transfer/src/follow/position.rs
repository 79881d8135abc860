//! How far the streams are applied. This is a key in the cluster, written by the same transaction as the
//! commands.
//!
//! Each transaction watches that key. So one that is sent twice, or arrives late from an importer that was
//! killed, does nothing.

use kvorum_client::Request;
use kvorum_resp::answer::{Element, Elements};
use serde::{Deserialize, Serialize};

use super::transaction::Transaction;
use crate::error::{Error, Result, failed};
use crate::store::{Cluster, Store};
use crate::streams::texts;

/// Keys of database 0. Backups, exports and comparisons pass over names that begin so.
pub(super) const POSITION_KEY: &[u8] = b"kvorum-import:{follow}:position";
pub(super) const STALE_KEY: &[u8] = b"kvorum-import:{follow}:stale";

/// A place in the stream of one server.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) slots: Vec<(u16, u16)>,
    /// The replication id.
    pub(super) id: String,
    pub(super) offset: u64,
    /// The database that the stream has selected there.
    pub(super) database: u64,
}

/// The value of [`POSITION_KEY`], as JSON.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// A random number of the transaction that wrote it.
    stamp: u64,
    /// The server that `--from` named.
    pub(super) source: String,
    /// Empty while a snapshot is loaded.
    pub(super) positions: Vec<Position>,
    /// No field of a hash has had a deadline up to these positions. Release 0.3.0 does not record that.
    #[serde(default)]
    pub(super) no_field_deadlines: bool,
}

/// An importer's hold on the checkpoint.
pub(super) struct Ledger {
    /// The checkpoint as this importer has last written it.
    pub(super) current: Option<Checkpoint>,
}

impl Checkpoint {
    pub(super) fn new(source: &str, positions: Vec<Position>, has_field_deadlines: bool) -> Self {
        Self {
            stamp: kvorum_secret::random_id(),
            source: source.to_owned(),
            positions,
            no_field_deadlines: !has_field_deadlines,
        }
    }
}

impl Ledger {
    /// Takes over from an earlier importer, which ends if it still runs.
    pub(super) fn open(cluster: &mut Cluster<'_>) -> Result<Self> {
        loop {
            let mut ledger = Self {
                current: read(cluster)?,
            };
            let Some(found) = ledger.current.clone() else {
                return Ok(ledger);
            };
            let next = Checkpoint::new(&found.source, found.positions, !found.no_field_deadlines);
            match ledger.commit(cluster, &Transaction::default(), Some(&next)) {
                Err(Error::TakenOver) => {}
                committed => return committed.map(|_| ledger),
            }
        }
    }

    /// Fails if another importer has taken over.
    pub(super) fn check(&self, cluster: &mut Cluster<'_>) -> Result<()> {
        (read(cluster)? == self.current)
            .then_some(())
            .ok_or(Error::TakenOver)
    }

    /// Runs the commands, and sets or removes the checkpoint. This happens once, however often it is called
    /// with the same `next`. Gives the index and the error of each command that failed, unless the reply was
    /// lost.
    pub(super) fn commit(
        &mut self,
        cluster: &mut Cluster<'_>,
        commands: &Transaction,
        next: Option<&Checkpoint>,
    ) -> Result<Vec<(usize, String)>> {
        let mut transaction = commands.clone();
        match next.map(|next| serde_json::json!(next).to_string()) {
            Some(text) => transaction.add(0, &[b"SET", POSITION_KEY, text.as_bytes()]),
            None => transaction.add(0, &[b"DEL", POSITION_KEY, STALE_KEY]),
        };
        let failures = loop {
            // The version is read first, so the transaction fails unless the value is still the one read.
            let version = texts(&ask(cluster, b"KVORUM.VERSIONS")?)
                .pop()
                .ok_or(Error::Protocol)?;
            match read(cluster)? {
                found if found.as_ref() == next => break Vec::new(),
                found if found != self.current => return Err(Error::TakenOver),
                _ => {}
            }
            if let Some(failures) =
                failures_in(&cluster.ask(transaction.request(POSITION_KEY, &version))?)
            {
                break failures;
            }
        };
        self.current = next.cloned();
        Ok(failures)
    }
}

fn ask(cluster: &mut Cluster<'_>, command: &[u8]) -> Result<Vec<u8>> {
    cluster.target.select(0);
    cluster.ask(Request::new(POSITION_KEY, &[command, POSITION_KEY]))
}

fn read(cluster: &mut Cluster<'_>) -> Result<Option<Checkpoint>> {
    let reply = ask(cluster, b"GET")?;
    let checkpoint = Elements::new(&reply)
        .text()
        .map(serde_json::from_slice)
        .transpose();
    checkpoint.map_err(|error| {
        failed!(
            "the key {} is damaged, so delete it: {error}",
            POSITION_KEY.escape_ascii()
        )
    })
}

/// `None` if the watched key had changed.
fn failures_in(reply: &[u8]) -> Option<Vec<(usize, String)>> {
    let mut replies = Elements::new(reply);
    let failures =
        (0..replies.array()?).filter_map(|at| match Elements::new(replies.raw()?).element()? {
            Element::Error(text) => Some((at, String::from_utf8_lossy(text).into_owned())),
            _ => None,
        });
    Some(failures.collect())
}
