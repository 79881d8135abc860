//! A checkpoint in a key of the cluster, written by the same transaction as the commands that it counts.
//!
//! Each transaction watches that key. So one that is sent twice, or arrives late from a writer that was
//! killed or replaced, does nothing. For that, no two checkpoints may be equal.

use kvorum_client::Request;
use kvorum_resp::answer::{Element, Elements};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{Error, Result, failed};
use crate::store::{Cluster, Store};
use crate::streams::texts;
use crate::transaction::Transaction;

/// A writer's handle on a checkpoint, which is stored as JSON in a key.
pub(crate) struct Ledger<T> {
    pub(crate) database: u8,
    key: &'static [u8],
    /// The checkpoint as this writer has last read or written it.
    pub(crate) current: Option<T>,
}

impl<T: Clone + PartialEq + Serialize + DeserializeOwned> Ledger<T> {
    pub(crate) fn read(
        cluster: &mut Cluster<'_>,
        database: u8,
        key: &'static [u8],
    ) -> Result<Self> {
        let mut ledger = Self {
            database,
            key,
            current: None,
        };
        ledger.current = ledger.stored(cluster)?;
        Ok(ledger)
    }

    /// Fails if another writer has taken over.
    pub(crate) fn check(&self, cluster: &mut Cluster<'_>) -> Result<()> {
        (self.stored(cluster)? == self.current)
            .then_some(())
            .ok_or(Error::TakenOver)
    }

    /// Runs idempotent commands and leaves the checkpoint unchanged. Fails if another writer has taken over.
    pub(crate) fn run(&self, cluster: &mut Cluster<'_>, commands: &Transaction) -> Result<()> {
        let version = self.version(cluster)?;
        self.check(cluster)?;
        cluster
            .query(commands.request(self.key, &version))
            .map(drop)
    }

    /// Runs the commands and stores the checkpoint `next` (`None` removes it), in one transaction. Repeating
    /// the call has no effect. Returns each failed command's index and error, or none if the reply was lost.
    pub(crate) fn commit(
        &mut self,
        cluster: &mut Cluster<'_>,
        commands: &Transaction,
        next: Option<&T>,
    ) -> Result<Vec<(usize, String)>> {
        let mut transaction = commands.clone();
        match next.map(|next| serde_json::json!(next).to_string()) {
            Some(text) => transaction.add(self.database, &[b"SET", self.key, text.as_bytes()]),
            None => transaction.add(self.database, &[b"DEL", self.key]),
        };
        let failures = loop {
            // Read the key's version before its value, so that the conditional write catches any later
            // change.
            let version = self.version(cluster)?;
            match self.stored(cluster)? {
                found if found.as_ref() == next => break Vec::new(),
                found if found != self.current => return Err(Error::TakenOver),
                _ => {}
            }
            if let Some(failures) =
                failures_in(&cluster.query(transaction.request(self.key, &version))?)
            {
                break failures;
            }
        };
        self.current = next.cloned();
        Ok(failures)
    }

    fn version(&self, cluster: &mut Cluster<'_>) -> Result<Vec<u8>> {
        texts(&self.query(cluster, b"KVORUM.VERSIONS")?)
            .pop()
            .ok_or(Error::Protocol)
    }

    fn stored(&self, cluster: &mut Cluster<'_>) -> Result<Option<T>> {
        let reply = self.query(cluster, b"GET")?;
        let checkpoint = Elements::new(&reply)
            .text()
            .map(serde_json::from_slice)
            .transpose();
        checkpoint.map_err(|error| {
            failed!(
                "the key {} is damaged, so delete it: {error}",
                self.key.escape_ascii()
            )
        })
    }

    fn query(&self, cluster: &mut Cluster<'_>, command: &[u8]) -> Result<Vec<u8>> {
        cluster.target.select(self.database);
        cluster.query(Request::new(self.key, &[command, self.key]))
    }
}

/// Parses EXEC's reply into the index and error of each failed command; `None` if WATCH aborted it.
fn failures_in(reply: &[u8]) -> Option<Vec<(usize, String)>> {
    let mut replies = Elements::new(reply);
    let failures =
        (0..replies.array()?).filter_map(|at| match Elements::new(replies.raw()?).element()? {
            Element::Error(text) => Some((at, String::from_utf8_lossy(text).into_owned())),
            _ => None,
        });
    Some(failures.collect())
}
