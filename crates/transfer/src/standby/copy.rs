//! Writes frames of commands into a standby. Every transaction replaces the checkpoint, so a writer that was
//! taken over changes nothing.

use kvorum_base::name::DATABASES;
use kvorum_client::{Request, Runtime};
use kvorum_kv::catalog::STANDBY_WRITER;
use kvorum_kv::standby::OWN_PREFIX;
use kvorum_resp::answer::Elements;

use super::checkpoint::{Checkpoint, DEFINITIONS_KEY, POSITION_KEY, Position, Work, staged_key};
use crate::backup::restore::count_keys;
use crate::error::{Error, Result};
use crate::journal::batch::{Definitions, databases_in};
use crate::journal::frames::{Frame, each_command, pack, unpack};
use crate::ledger::Ledger;
use crate::moment::nodes::Nodes;
use crate::store::{Cluster, Store};
use crate::target::{TIMEOUT, Target};
use crate::topology::{Connector, Topology};
use crate::transaction::Transaction;

/// A callback for each new checkpoint. Its error stops the work.
pub(super) type Observer<'a> = &'a dyn Fn(&Checkpoint) -> Result<()>;

/// The connections to a cluster that may be closed to clients.
pub(super) struct Access<'a> {
    runtime: &'a Runtime,
    pub(super) nodes: Nodes<'a>,
    pub(super) topology: Topology,
    target: Target,
}

/// A writer of a standby's data and checkpoint.
pub(super) struct DataCopy<'a, 'r> {
    pub(super) cluster: Cluster<'a>,
    pub(super) nodes: &'a mut Nodes<'r>,
    pub(super) ledger: Ledger<Checkpoint>,
    observer: Observer<'a>,
}

impl<'r> Access<'r> {
    pub(super) fn connect(runtime: &'r Runtime, connector: &Connector) -> Result<Self> {
        let (mut nodes, topology) = Nodes::find(runtime, connector)?;
        let mut target = runtime.block_on(Target::connect(&nodes.addresses, &connector.login))?;
        nodes.call(STANDBY_WRITER);
        target.call(STANDBY_WRITER);
        target.is_node = false;
        Ok(Self {
            runtime,
            nodes,
            topology,
            target,
        })
    }

    pub(super) fn open<'a>(
        &'a mut self,
        database: u8,
        observer: Observer<'a>,
    ) -> Result<DataCopy<'a, 'r>> {
        let mut cluster = Cluster {
            runtime: self.runtime,
            target: &mut self.target,
        };
        let ledger = Ledger::read(&mut cluster, database, POSITION_KEY)?;
        Ok(DataCopy {
            cluster,
            nodes: &mut self.nodes,
            ledger,
            observer,
        })
    }
}

impl DataCopy<'_, '_> {
    pub(super) fn checkpoint(&self) -> Checkpoint {
        self.ledger.current.clone().unwrap_or_default()
    }

    pub(super) fn update(&mut self, change: impl FnOnce(&mut Checkpoint)) -> Result<()> {
        self.commit(&Transaction::default(), change)
    }

    /// Runs blocks of commands as one transaction. Returns false if that exceeds a limit of the cluster.
    pub(super) fn try_apply(&mut self, frames: &[Vec<u8>], leads_to: Position) -> Result<bool> {
        let mut transaction = Transaction::default();
        for plain in frames {
            each_command(plain, |command| {
                transaction.add(command.database, command.args);
                Ok(())
            })?;
        }
        match self.commit(&transaction, |next| next.applied = Some(leads_to)) {
            Err(error) if error.is_reply("ERR ") => Ok(false),
            committed => committed.map(|()| true),
        }
    }

    /// Runs a block of commands from index `done` on. If the cluster refuses a transaction, retries with half
    /// as many commands. Records the progress in the checkpoint.
    pub(super) fn apply(&mut self, plain: &[u8], mut done: usize) -> Result<()> {
        let mut all = Transaction::default();
        let mut ends = vec![all.end()];
        each_command(plain, |command| {
            all.add(command.database, command.args);
            ends.push(all.end());
            Ok(())
        })?;
        let (count, mut at_once) = (ends.len() - 1, ends.len());
        while done < count {
            let to = count.min(done + at_once);
            let mut part = all.part(ends[done], ends[to]);
            if let Some(work) = self.checkpoint().work.filter(|_| to == count) {
                part.add(self.ledger.database, &[b"DEL", &staged_key(work.next.0)]);
            }
            let committed = self.commit(&part, |checkpoint| {
                if let Some(Work { next, .. }) = &mut checkpoint.work {
                    *next = if to == count {
                        (next.0 + 1, 0)
                    } else {
                        (next.0, to)
                    };
                }
            });
            match committed {
                Ok(()) => (done, at_once) = (to, at_once + at_once / 8 + 1),
                Err(error) if error.is_reply("ERR ") && to - done > 1 => {
                    at_once = (to - done).div_ceil(2);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Stores the next block of commands in a key, without running it.
    pub(super) fn stage(&mut self, plain: &[u8]) -> Result<()> {
        let (mut transaction, key) = (Transaction::default(), staged_key(self.checkpoint().staged));
        transaction.add(self.ledger.database, &[b"SET", &key, &pack(plain)]);
        let staged = self.commit(&transaction, |next| next.staged += 1);
        if staged.as_ref().is_err_and(|error| error.is_reply("OOM")) {
            // Free the blocks saved so far, or a promotion would lack the memory to write its checkpoint.
            let removal = self.unstaging();
            self.ledger.run(&mut self.cluster, &removal)?;
        }
        staged
    }

    /// Applies the pending update saved in temporary keys, or discards it if it was not saved completely.
    pub(super) fn finish(&mut self) -> Result<()> {
        while let Checkpoint {
            work: Some(work),
            staged,
            ..
        } = self.checkpoint()
        {
            if work.must_wipe {
                self.wipe()?;
                self.update(|next| {
                    next.work = Some(Work {
                        must_wipe: false,
                        ..work
                    });
                })?;
            }
            if work.next == (work.delete_frames, 0) {
                self.order(work.leads_to.ordered)?;
            }
            if work.next.0 == staged {
                self.update(|next| {
                    (next.applied, next.work, next.staged) = (Some(work.leads_to), None, 0);
                })?;
            } else {
                let packed = self
                    .get(&staged_key(work.next.0))?
                    .ok_or(Error::TakenOver)?;
                self.apply(
                    &unpack(&mut &packed[..]).map_err(|_| Error::Protocol)?,
                    work.next.1,
                )?;
            }
        }
        match self.checkpoint().staged {
            0 => Ok(()),
            _ => self.commit(&self.unstaging(), |next| next.staged = 0),
        }
    }

    /// Deletes all keys but the standby's own bookkeeping keys. FLUSHALL would delete those too, and a
    /// delayed FLUSHALL could wipe later writes.
    pub(super) fn wipe(&mut self) -> Result<()> {
        for database in 0..DATABASES {
            self.cluster.target.select(database);
            let mut cursor = (self.cluster.count()? > 0).then_some(0);
            let mut deletes = Transaction::default();
            while let Some(at) = cursor {
                self.cluster.target.select(database);
                let (next, keys) = self.cluster.scan(at, b"*")?;
                for key in keys
                    .iter()
                    .filter(|key| !key.starts_with(OWN_PREFIX.as_bytes()))
                {
                    deletes.add(database, &[b"DEL", key]);
                    if deletes.is_full() {
                        self.commit(&std::mem::take(&mut deletes), |_| {})?;
                    }
                }
                cursor = (next != 0).then_some(next);
            }
            if !deletes.is_empty() {
                self.commit(&deletes, |_| {})?;
            }
        }
        self.update(|next| next.flaw = None)
    }

    /// Makes the databases in this bit mask range-partitioned. Each must be empty, or already be so.
    pub(super) fn order(&mut self, databases: u16) -> Result<()> {
        for database in databases_in(databases & !self.cluster.target.ordered) {
            let number = database.to_string();
            self.nodes
                .query_primary(&[b"KVORUM.RANGES", b"ORDER", number.as_bytes()], TIMEOUT)?;
            self.cluster.target.ordered |= 1 << database;
        }
        Ok(())
    }

    pub(super) fn count_keys(&mut self) -> Result<u64> {
        let own = u64::from(self.ledger.current.is_some())
            + u64::from(self.get(DEFINITIONS_KEY)?.is_some());
        Ok(count_keys(self.nodes)?.saturating_sub(own + self.checkpoint().staged))
    }

    pub(super) fn definitions(&mut self) -> Result<Definitions> {
        let stored = self
            .get(DEFINITIONS_KEY)?
            .map(|json| serde_json::from_slice(&json));
        Ok(stored
            .transpose()
            .map_err(|_| Error::Protocol)?
            .unwrap_or_default())
    }

    /// Builds the block of commands that stores the source's function libraries, users and settings in a key.
    pub(super) fn frame_of(&self, definitions: &Definitions) -> Option<Vec<u8>> {
        let (mut frame, json) = (Frame::default(), serde_json::json!(definitions).to_string());
        let full = frame.add(
            self.ledger.database,
            &[b"SET", DEFINITIONS_KEY, json.as_bytes()],
        );
        full.or(frame.finish())
    }

    pub(super) fn end(mut self) -> Result<()> {
        let mut transaction = self.unstaging();
        transaction.add(self.ledger.database, &[b"DEL", DEFINITIONS_KEY]);
        self.ledger
            .commit(&mut self.cluster, &transaction, None)
            .map(drop)
    }

    fn commit(
        &mut self,
        commands: &Transaction,
        change: impl FnOnce(&mut Checkpoint),
    ) -> Result<()> {
        let mut next = self.checkpoint();
        next.stamp = kvorum_secret::random_id();
        change(&mut next);
        let failures = self
            .ledger
            .commit(&mut self.cluster, commands, Some(&next))?;
        match failures.into_iter().next().filter(|_| next.flaw.is_none()) {
            Some((_, why)) => self.note_flaw(why),
            None => (self.observer)(&next),
        }
    }

    fn note_flaw(&mut self, why: String) -> Result<()> {
        self.update(|next| next.flaw = Some(why))
    }

    fn unstaging(&self) -> Transaction {
        let mut transaction = Transaction::default();
        for frame in 0..self.checkpoint().staged {
            transaction.add(self.ledger.database, &[b"DEL", &staged_key(frame)]);
        }
        transaction
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.cluster.target.select(self.ledger.database);
        let reply = self.cluster.query(Request::new(key, &[b"GET", key]))?;
        Ok(Elements::new(&reply).text().map(<[u8]>::to_vec))
    }
}
