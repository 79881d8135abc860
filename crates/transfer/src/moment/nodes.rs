//! A client of a cluster's nodes, for requests about slots and views, which no router accepts.

use std::time::Duration;

use kvorum_base::SlotSet;
use kvorum_client::mark::{self, Failure, Mark};
use kvorum_client::{Cluster, Login, Purpose, Runtime, reply_text};
use kvorum_kv::Catalog;
use kvorum_resp::answer::Elements;
use kvorum_resp::covered::{Covered, slot_args};
use kvorum_resp::request::put_args;

use super::View;
use super::keeper::Keeper;
use crate::error::{Error, Result};
use crate::streams::{Argv, args_from};
use crate::target::TIMEOUT;
use crate::topology::{Connector, Topology};

/// How long a request about a shard snapshot is retried. Giving up is safe, since snapshots expire anyway.
const BRIEFLY: Duration = Duration::from_secs(5);

const CATALOG_CHANGED: &str = "functions, indexes, users or settings have changed meanwhile";

/// One shard's reply to a cluster-wide command: the slots covered, its primary's address, and the result.
pub(crate) struct ShardReply {
    pub(crate) slots: SlotSet,
    pub(crate) address: String,
    pub(crate) result: Vec<u8>,
}

/// The nodes' client addresses, with a connection to each that has been used.
pub struct Nodes<'a> {
    runtime: &'a Runtime,
    login: Login,
    pub(crate) addresses: Vec<String>,
    cluster: Cluster,
    /// True if the catalog changed during the last attempt at a snapshot.
    pub(crate) is_catalog_changing: bool,
}

impl<'a> Nodes<'a> {
    /// Finds the running nodes of a cluster, and returns them with the topology that they report.
    pub fn find(runtime: &'a Runtime, connector: &Connector) -> Result<(Self, Topology)> {
        let topology = connector.topology()?;
        let addresses = || topology.nodes.iter().map(|node| node.client.clone());
        let mut nodes = Self::new(runtime, addresses().collect(), &connector.login);
        let mut pings = addresses().map(|address| nodes.query(&address, &[b"PING"]));
        let first = pings.next().ok_or("no node answers")?;
        if let Err(why) = first
            && !pings.any(|ping| ping.is_ok())
        {
            return Err(why);
        }
        Ok((nodes, topology))
    }

    pub(super) fn new(runtime: &'a Runtime, addresses: Vec<String>, login: &Login) -> Self {
        Self {
            runtime,
            login: login.clone(),
            cluster: Cluster::new(&addresses, login.clone(), Purpose::Shards),
            addresses,
            is_catalog_changing: false,
        }
    }

    /// Sets the client name of new connections. A cluster closed to clients admits kvorum's tools by name.
    pub fn call(&mut self, name: &'static str) {
        self.cluster.set_name(name);
    }

    /// Sends one node a command, and returns its reply, even an error reply. Fails if there is none.
    pub(crate) fn query(&mut self, address: &str, args: &[&[u8]]) -> Result<Vec<u8>> {
        Ok(self
            .runtime
            .block_on(self.cluster.query_at(address, args))?)
    }

    pub(crate) fn shorten_timeout(&mut self) {
        self.cluster.reply_timeout = BRIEFLY;
    }

    /// Tries once to take a consistent snapshot of these shards: see [`mark::try_once`]. Also returns the
    /// catalog of that moment.
    ///
    /// The catalog may be large, so an attempt reads it before and after the pause of writes, and fails if it
    /// has changed. The next attempt reads it during the pause, or steady changes would spoil them all.
    pub(super) fn mark(
        &mut self,
        shards: &[mark::Shard],
        hold_ms: u64,
        is_forced: bool,
    ) -> Result<(Mark, Catalog), Failure> {
        let failure = |error| match error {
            Error::Reply(text) => Failure::Refused(text),
            error => Failure::Spoiled(error.to_string()),
        };
        let request = kvorum_kv::putting(&[]);
        let read = Vec::from_iter(request.as_args().iter());
        let (manager, before) = self.query_primary(&read, TIMEOUT).map_err(failure)?;
        let errand = self
            .is_catalog_changing
            .then_some((&manager[..], &read[..]));
        let marked = mark::try_once(&mut self.cluster, shards, hold_ms, is_forced, errand);
        let mut mark = self.runtime.block_on(marked)?;
        let reply = match mark.reply.take() {
            Some(reply) => reply,
            None => self.query_primary(&read, TIMEOUT).map_err(failure)?.1,
        };
        self.is_catalog_changing = reply != before;
        if self.is_catalog_changing && errand.is_none() {
            return Err(Failure::Spoiled(CATALOG_CHANGED.to_owned()));
        }
        let catalog = catalog_in(&reply).map_err(|_| Failure::Spoiled(reply_text(&reply)))?;
        Ok((mark, catalog))
    }

    /// Sends a short request to the primary of each shard snapshot in `views`, and only then waits for the
    /// replies. `request` gets the snapshot with its index.
    pub(crate) fn query_primaries(
        &mut self,
        views: &[View],
        request: impl Fn(usize, &View) -> Argv,
    ) -> Result<Vec<Vec<u8>>> {
        let requests = Vec::from_iter(views.iter().enumerate().map(|(at, view)| {
            let (args, mut bytes) = (request(at, view), Vec::new());
            put_args(&mut bytes, &Vec::from_iter(args.iter().map(Vec::as_slice)));
            (view.primary.as_str(), bytes)
        }));
        Ok(self
            .runtime
            .block_on(self.cluster.query_together(&requests))?)
    }

    /// Sends an idempotent request, and follows redirects. Returns the answering primary's address and reply.
    pub fn query_primary(
        &mut self,
        args: &[&[u8]],
        timeout: Duration,
    ) -> Result<(String, Vec<u8>)> {
        for first in &self.addresses {
            match self
                .runtime
                .block_on(self.cluster.query_from(first, args, timeout))?
            {
                // Try the next node: only one with a replica of the snapshot's shard knows its primary.
                (_, reply) if reply.starts_with(b"-NOVIEW ") => {}
                (_, reply) if reply.starts_with(b"-") => return Err(Error::of_reply(&reply)),
                answer => return Ok(answer),
            }
        }
        Err(Error::ViewLost)
    }

    /// Runs the command `args` on every shard. Each request lists the slots that no reply has covered yet.
    pub(crate) fn cover(&mut self, args: &[&[u8]]) -> Result<Vec<ShardReply>> {
        let (mut left, mut parts) = (SlotSet::all(), Vec::new());
        while !left.is_empty() {
            let ends = Vec::from_iter(slot_args(&left));
            let args: Vec<&[u8]> = args
                .iter()
                .copied()
                .chain(ends.iter().map(Vec::as_slice))
                .collect();
            let (address, reply) = self.query_primary(&args, TIMEOUT)?;
            // Ignore the reply's checksum, which would reveal that keys changed slots while the shards were
            // asked. Snapshots check for that in their own way, and during a restore no client writes.
            let Covered { slots, result, .. } = Covered::read(&reply)
                .filter(|covered| !covered.slots.is_empty())
                .ok_or(Error::Protocol)?;
            left.remove_all(&slots);
            parts.push(ShardReply {
                slots,
                address,
                result: result.rest().to_vec(),
            });
        }
        Ok(parts)
    }

    /// Changes entries of the cluster's metadata by compare-and-swap. Each row is a name, an old value and a
    /// new value. Returns all the resulting metadata, so a call without rows just reads it.
    pub fn put_rows(&mut self, rows: &[[Vec<u8>; 3]]) -> Result<Catalog> {
        self.put_rows_within(rows, TIMEOUT)
    }

    /// Updates one row of the system catalog, retrying on conflicts. `change` computes the new value.
    pub fn change_row(
        &mut self,
        name: &[u8],
        change: impl Fn(&Catalog) -> Vec<u8>,
    ) -> Result<Catalog> {
        let mut catalog = self.put_rows_within(&[], BRIEFLY)?;
        loop {
            let before = catalog
                .rows()
                .get(name)
                .map_or(Vec::new(), |row| row.to_vec());
            let after = change(&catalog);
            catalog = self.put_rows_within(&[[name.to_vec(), before, after.clone()]], BRIEFLY)?;
            if catalog.rows().get(name).is_some_and(|row| *row == after) {
                return Ok(catalog);
            }
        }
    }

    fn put_rows_within(&mut self, rows: &[[Vec<u8>; 3]], timeout: Duration) -> Result<Catalog> {
        let args = kvorum_kv::putting(rows);
        let (_, reply) = self.query_primary(&args.as_args().iter().collect::<Vec<_>>(), timeout)?;
        catalog_in(&reply)
    }

    /// Keeps these shard snapshots alive for `life` from now. Ignores shards that do not answer.
    pub(crate) fn keep(&mut self, views: &[View], life: Duration) {
        let seconds = life.as_secs().to_string();
        for view in views {
            let args = [
                &b"KVORUM.VIEW"[..],
                b"KEEP",
                view.name.as_bytes(),
                seconds.as_bytes(),
            ];
            drop(self.query_primary(&args, BRIEFLY));
        }
    }

    /// Releases these shard snapshots. Ignores shards that do not answer.
    pub(crate) fn let_go(&mut self, views: &[View]) {
        for view in views {
            drop(self.query_primary(&[b"KVORUM.VIEW", b"DROP", view.name.as_bytes()], BRIEFLY));
        }
    }

    /// Releases the shard snapshots `dropped` and renews `kept`, normally with one Raft commit per shard.
    pub(crate) fn replace_views(&mut self, dropped: &[View], kept: &[View], life: Duration) {
        let seconds = life.as_secs().to_string();
        let replies = self.query_primaries(&[dropped, kept].concat(), |at, view| {
            match at < dropped.len() {
                true => args_from(&[b"KVORUM.VIEW", b"DROP", view.name.as_bytes()]),
                false => args_from(&[
                    b"KVORUM.VIEW",
                    b"KEEP",
                    view.name.as_bytes(),
                    seconds.as_bytes(),
                ]),
            }
        });
        if !replies.is_ok_and(|replies| replies.iter().all(|reply| reply.starts_with(b"+"))) {
            self.keep(kept, life);
            self.let_go(dropped);
        }
    }

    /// Runs `work`, and keeps the shard snapshots `views` from expiring meanwhile.
    pub(crate) fn keeping<T>(&mut self, views: &[View], work: impl FnOnce(&mut Self) -> T) -> T {
        let keeper = Keeper::start(self.login.clone());
        keeper.keep(&self.addresses, views.to_vec());
        work(self)
    }

    /// Sets entries of the cluster's metadata catalog, and sends the result to all shards. Fails if the
    /// entries have changed since `before` was read.
    pub(crate) fn set_rows(&mut self, before: &Catalog, rows: &[(&[u8], &[u8])]) -> Result<()> {
        let value_in = |catalog: &Catalog, name: &[u8]| {
            catalog
                .rows()
                .get(name)
                .map_or(Vec::new(), |row| row.to_vec())
        };
        let changes = rows
            .iter()
            .map(|(name, value)| [name.to_vec(), value_in(before, name), value.to_vec()]);
        let after = self.put_rows(&Vec::from_iter(changes))?;
        match rows
            .iter()
            .all(|(name, value)| value_in(&after, name) == *value)
        {
            true => self.install(&after),
            false => Err("another command has changed the cluster meanwhile: try again".into()),
        }
    }

    /// Has every shard replace its copy of the system catalog by this one.
    pub(crate) fn install(&mut self, catalog: &Catalog) -> Result<()> {
        self.cover(&kvorum_kv::installing(catalog.encoded()))
            .map(drop)
    }
}

/// Parses a reply to `KVORUM.CATALOG PUT`.
fn catalog_in(reply: &[u8]) -> Result<Catalog> {
    let mut elements = Elements::new(reply);
    elements.array().ok_or(Error::Protocol)?;
    elements.integer().ok_or(Error::Protocol)?;
    let catalog = elements.text().ok_or(Error::Protocol)?;
    Ok(Catalog::decode(catalog).unwrap_or_default())
}
