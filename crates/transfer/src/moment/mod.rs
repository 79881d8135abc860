//! Views of all shards that show one moment: finds the shards, and has [`kvorum_client::mark`] pin the views.

pub(crate) mod keeper;
pub(crate) mod nodes;
pub(crate) mod pages;

use std::sync::Arc;

use kvorum_base::SlotSet;
use kvorum_client::mark::{self, Backoff, Failure};
use kvorum_kv::Catalog;
use kvorum_secret::{random, to_hex};
use serde::{Deserialize, Serialize};

use self::nodes::{Nodes, ShardReply};
use crate::error::{Error, Result, failed};
use crate::store::number;
use crate::target::TIMEOUT;
use crate::topology::{Connector, Shard};

/// A handle to a named snapshot that all replicas of one shard keep, limited to the given `slots`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct View {
    pub(crate) name: String,
    pub(crate) slots: Vec<(u16, u16)>,
    /// The shard's primary when the snapshot was taken. The snapshot is preferably read from another replica.
    #[serde(skip)]
    pub(crate) primary: String,
}

impl View {
    /// Creates a handle of a shard snapshot from its name alone, which suffices to renew or drop it.
    pub(crate) fn named(name: String) -> Self {
        Self {
            name,
            slots: Vec::new(),
            primary: String::new(),
        }
    }

    pub(crate) fn slots(&self) -> SlotSet {
        SlotSet::of_runs(self.slots.iter().copied())
    }

    pub(crate) fn of(&self, slots: &SlotSet) -> Self {
        Self {
            slots: slots.runs().collect(),
            ..self.clone()
        }
    }
}

/// A consistent cluster snapshot: snapshots of all shards that show one moment.
#[derive(Clone)]
pub(crate) struct Moment {
    pub(crate) views: Vec<View>,
    /// The latest clock of any shard at its snapshot, in milliseconds since 1970.
    pub(crate) clock_ms: u64,
    /// About how many keys the shard snapshots have together.
    pub(crate) keys: u64,
    /// The slots that a cross-shard transaction was using. The snapshot may have only some of its writes.
    pub(crate) uncertain: SlotSet,
    /// The functions, search indexes, users and settings of that moment.
    pub(crate) catalog: Arc<Catalog>,
}

impl Moment {
    /// Takes a consistent snapshot of all slots, at a moment when no cross-shard transaction holds a key.
    pub(crate) fn take(nodes: &mut Nodes<'_>) -> Result<Self> {
        Self::take_of(nodes, false, |nodes| {
            let shard = |part: ShardReply| Shard {
                keys: number(&part.result).unwrap_or_default(),
                slots: part.slots,
                primary: part.address,
            };
            Ok(nodes
                .cover(&[b"KVORUM.SLOTS", b"COUNT"])?
                .into_iter()
                .map(shard)
                .collect())
        })
    }

    /// Snapshots only the shards that have a primary, without waiting for cross-shard transactions to end.
    pub(crate) fn force(nodes: &mut Nodes<'_>, connector: &Connector) -> Result<Self> {
        Self::take_of(nodes, true, |_| {
            let shards = connector.topology()?.shards;
            (!shards.is_empty())
                .then_some(shards)
                .ok_or_else(|| "no shard has a primary".into())
        })
    }

    fn take_of(
        nodes: &mut Nodes<'_>,
        is_forced: bool,
        find: impl Fn(&mut Nodes<'_>) -> Result<Vec<Shard>>,
    ) -> Result<Self> {
        let mut backoff = Backoff::new(TIMEOUT);
        loop {
            let shards = find(nodes)?;
            match Self::attempt(nodes, &shards, backoff.hold_ms, is_forced) {
                Ok(moment) => return Ok(moment),
                Err(failure) => backoff.pause_after(failure)?,
            }
        }
    }

    /// Tries once to take a consistent snapshot of these shards. Writes are paused for at most `hold_ms`.
    pub(crate) fn try_once(nodes: &mut Nodes<'_>, shards: &[Shard], hold_ms: u64) -> Result<Self> {
        match SlotSet::of_runs(shards.iter().flat_map(|shard| shard.slots.runs())) == SlotSet::all()
        {
            true => Ok(Self::attempt(nodes, shards, hold_ms, false)?),
            false => Err("some slots have no primary".into()),
        }
    }

    fn attempt(
        nodes: &mut Nodes<'_>,
        shards: &[Shard],
        hold_ms: u64,
        is_forced: bool,
    ) -> Result<Self, Failure> {
        let tag = to_hex(&random::<8>());
        let view = |(at, shard): (usize, &Shard)| View {
            name: format!("mark:{tag}:{at}"),
            slots: shard.slots.runs().collect(),
            primary: shard.primary.clone(),
        };
        let views: Vec<View> = shards.iter().enumerate().map(view).collect();
        let shard = |view: &View| mark::Shard {
            view: view.name.clone(),
            primary: view.primary.clone(),
            slots: view.slots(),
        };
        let marked = nodes.mark(&Vec::from_iter(views.iter().map(shard)), hold_ms, is_forced);
        let (mark, catalog) = marked.inspect_err(|_| nodes.let_go(&views))?;
        Ok(Self {
            views,
            clock_ms: mark.clock_ms,
            keys: shards.iter().map(|shard| shard.keys).sum(),
            uncertain: mark.lent,
            catalog: Arc::new(catalog),
        })
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let why = match failure {
            Failure::Refused(text) => return Self::Reply(text),
            Failure::Spoiled(why) => why,
            Failure::Late(ms) => {
                format!("a shard resumed writes before all shards had answered within {ms} ms")
            }
        };
        failed!("cannot pause all shards at the same moment: {why}")
    }
}
