//! The nodes of a cluster, for requests about slots and views, which no router takes.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread::{Builder, scope};
use std::time::Duration;

use kvorum_base::SlotSet;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_client::{Cluster, Login, Purpose, Runtime};
use kvorum_kv::Catalog;
use kvorum_kv::limits::MARK_LIFE_MS;
use kvorum_resp::answer::Elements;

use super::View;
use crate::error::{Error, Result};
use crate::target::PATIENCE;
use crate::topology::{Connector, Topology};

/// How long a word about a view is repeated. A view that hears nothing ends by itself.
const BRIEFLY: Duration = Duration::from_secs(5);

/// Some slots, the node whose primary answered for them, and its result.
pub(crate) struct Covered {
    pub(crate) slots: SlotSet,
    pub(crate) address: String,
    pub(crate) result: Vec<u8>,
}

/// Client ports of nodes, with a connection to those that were asked.
pub struct Nodes<'a> {
    runtime: &'a Runtime,
    login: Login,
    pub(crate) addresses: Vec<String>,
    cluster: Cluster,
}

impl<'a> Nodes<'a> {
    /// The running nodes of a cluster, and what they say of themselves.
    pub fn find(runtime: &'a Runtime, connector: &Connector) -> Result<(Self, Topology)> {
        let topology = connector.topology()?;
        let addresses = || topology.nodes.iter().map(|node| node.client.clone());
        let mut nodes = Self::new(runtime, addresses().collect(), &connector.login);
        let mut pings = addresses().map(|address| nodes.ask(&address, &[b"PING"]));
        let first = pings.next().ok_or("no node answers")?;
        if let Err(why) = first
            && !pings.any(|ping| ping.is_ok())
        {
            return Err(why);
        }
        Ok((nodes, topology))
    }

    fn new(runtime: &'a Runtime, addresses: Vec<String>, login: &Login) -> Self {
        Self {
            runtime,
            login: login.clone(),
            cluster: Cluster::new(&addresses, login.clone(), Purpose::Shards),
            addresses,
        }
    }

    /// Sends all further requests over connections of this name.
    pub(crate) fn call(&mut self, name: &'static str) {
        self.cluster.set_name(name);
    }

    /// One node's reply, also if that is an error. `Err` if it gives none.
    pub(crate) fn ask(&mut self, address: &str, words: &[&[u8]]) -> Result<Vec<u8>> {
        Ok(self.runtime.block_on(self.cluster.ask_at(address, words))?)
    }

    /// Sends short requests to their nodes, and only then waits for the replies.
    pub(super) fn ask_together(&mut self, requests: &[(&str, Vec<u8>)]) -> Result<Vec<Vec<u8>>> {
        Ok(self.runtime.block_on(self.cluster.ask_together(requests))?)
    }

    /// Follows redirects until a primary answers. Gives its address and its reply. The request must be
    /// idempotent.
    pub fn ask_primary(
        &mut self,
        words: &[&[u8]],
        patience: Duration,
    ) -> Result<(String, Vec<u8>)> {
        for first in &self.addresses {
            match self
                .runtime
                .block_on(self.cluster.ask_from(first, words, patience))?
            {
                // Only a node with a replica of the view's shard knows where its primary is.
                (_, reply) if reply.starts_with(b"-NOVIEW ") => {}
                (_, reply) if reply.starts_with(b"-") => return Err(Error::of_reply(&reply)),
                answer => return Ok(answer),
            }
        }
        Err(Error::ViewLost)
    }

    /// Sends a command that names slots behind these words, until each slot is covered once.
    pub(crate) fn cover(&mut self, words: &[&[u8]]) -> Result<Vec<Covered>> {
        let (mut left, mut parts) = (SlotSet::all(), Vec::new());
        while !left.is_empty() {
            let ends = ends_of(&left);
            let words: Vec<&[u8]> = words
                .iter()
                .copied()
                .chain(ends.iter().map(Vec::as_slice))
                .collect();
            let (address, reply) = self.ask_primary(&words, PATIENCE)?;
            let (slots, result) = covered(&reply)
                .filter(|(slots, _)| !slots.is_empty())
                .ok_or(Error::Protocol)?;
            left.remove_all(&slots);
            parts.push(Covered {
                slots,
                address,
                result: result.to_vec(),
            });
        }
        Ok(parts)
    }

    /// Changes rows of the catalog, each from a value to another, if they have these values. Gives the
    /// catalog as it is then.
    pub(crate) fn put_rows(&mut self, rows: &[[Vec<u8>; 3]]) -> Result<Catalog> {
        self.put_rows_within(rows, PATIENCE)
    }

    /// Changes one row, whatever its value is, without waiting for long. `change` gives its next value.
    pub(crate) fn change_row(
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

    fn put_rows_within(&mut self, rows: &[[Vec<u8>; 3]], patience: Duration) -> Result<Catalog> {
        let words = kvorum_kv::putting(rows);
        let (_, reply) = self.ask_primary(&words.as_args().iter().collect::<Vec<_>>(), patience)?;
        let mut elements = Elements::new(&reply);
        elements.array().ok_or(Error::Protocol)?;
        elements.integer().ok_or(Error::Protocol)?;
        let catalog = elements.text().ok_or(Error::Protocol)?;
        Ok(Catalog::decode(catalog).unwrap_or_default())
    }

    /// Has views last for so long from now, as far as their shards answer.
    pub(crate) fn keep(&mut self, views: &[View], life: Duration) {
        let seconds = life.as_secs().to_string();
        for view in views {
            let words = [
                &b"KVORUM.VIEW"[..],
                b"KEEP",
                view.name.as_bytes(),
                seconds.as_bytes(),
            ];
            drop(self.ask_primary(&words, BRIEFLY));
        }
    }

    /// Frees views, as far as their shards answer.
    pub(crate) fn let_go(&mut self, views: &[View]) {
        for view in views {
            drop(self.ask_primary(&[b"KVORUM.VIEW", b"DROP", view.name.as_bytes()], BRIEFLY));
        }
    }

    /// Keeps views for as long as some work takes.
    pub(crate) fn keeping<T>(&mut self, views: &[View], work: impl FnOnce(&mut Self) -> T) -> T {
        let (addresses, login) = (self.addresses.clone(), self.login.clone());
        let life = Duration::from_millis(MARK_LIFE_MS);
        scope(|threads| {
            let (_is_working, ended) = channel::<()>();
            // Without this thread the views end, and the work says so.
            let _ = Builder::new().spawn_scoped(threads, move || {
                let Ok(runtime) = Runtime::new() else {
                    return;
                };
                let mut nodes = Nodes::new(&runtime, addresses, &login);
                loop {
                    nodes.keep(views, life);
                    if ended.recv_timeout(life / 4) != Err(RecvTimeoutError::Timeout) {
                        return;
                    }
                }
            });
            work(self)
        })
    }
}

/// The words that name slots.
pub(super) fn ends_of(slots: &SlotSet) -> Vec<Vec<u8>> {
    let ends = slots.runs().flat_map(<[u16; 2]>::from);
    ends.map(|slot| slot.to_string().into_bytes()).collect()
}

/// The slots that a reply covers, and its result.
pub(super) fn covered(reply: &[u8]) -> Option<(SlotSet, &[u8])> {
    let (mut elements, mut slots) = (Elements::new(reply), SlotSet::none());
    let has_seam = elements.array()? == 3;
    for _ in 0..elements.array()? {
        elements.array()?;
        let mut slot = || {
            u16::try_from(elements.integer()?)
                .ok()
                .filter(|slot| *slot < SLOT_COUNT)
        };
        slots.insert_run(slot()?, slot()?);
    }
    if has_seam {
        // Marks have their own proof, and a restore counts and empties a cluster that no client uses.
        elements.integer()?;
    }
    Some((slots, elements.rest()))
}
