//! One server that is followed: a single Redis, or whichever primary has some slots of a Redis Cluster.

use kvorum_base::SlotSet;
use kvorum_client::Link;
use kvorum_tls::Tls;

use crate::address::Address;
use crate::error::{Error, Result};
use crate::source::Source;

#[derive(Clone)]
pub(super) struct Upstream {
    address: Address,
    tls: Tls,
    /// Other nodes of the source's Redis Cluster to ask for its current primaries; empty for a single server.
    seeds: Vec<String>,
    pub(super) slots: SlotSet,
}

impl Upstream {
    /// Finds the server at this address, or the primaries of its cluster in the order of their slots.
    pub(super) async fn all(address: &Address, tls: &Tls) -> Result<Vec<Self>> {
        let named = Self {
            address: address.clone(),
            tls: tls.clone(),
            seeds: Vec::new(),
            slots: SlotSet::all(),
        };
        named.all_now().await
    }

    /// Rediscovers the servers of the source that this one belongs to.
    pub(super) async fn all_now(&self) -> Result<Vec<Self>> {
        let new = |seeds, slots| Self {
            seeds,
            slots,
            ..self.clone()
        };
        let Some(mut primaries) = self.any_node().await?.primaries().await? else {
            return Ok(vec![new(Vec::new(), SlotSet::all())]);
        };
        if primaries.is_empty() {
            return Err("the source is a Redis Cluster in which no node has slots".into());
        }
        primaries.sort_by_key(|(_, slots)| slots.runs().next());
        let seeds = Vec::from_iter(primaries.iter().map(|(server, _)| server.clone()));
        Ok(primaries
            .into_iter()
            .map(|(_, slots)| new(seeds.clone(), slots))
            .collect())
    }

    pub(super) fn is_of_cluster(&self) -> bool {
        !self.seeds.is_empty()
    }

    pub(super) async fn source(&self) -> Result<Source> {
        Source::connect(&self.locate().await?, &self.address, &self.tls).await
    }

    pub(super) async fn link(&self) -> Result<Link> {
        let link = Link::connect_with(&self.tls, &self.locate().await?, &self.address.login).await;
        link.map_err(Error::Source)
    }

    /// Asks `node`, a member of the source's Redis Cluster, which primary now serves this server's slots.
    /// Fails if any slots have moved.
    ///
    /// A key that moves is written in one stream and deleted in another, and nothing orders the two. So only
    /// a new snapshot is right after slots have moved.
    pub(super) async fn primary_by(&self, node: &mut Source) -> Result<String> {
        let mut primaries = node.primaries().await?.into_iter().flatten();
        let found = primaries.find(|(_, slots)| *slots == self.slots);
        found.map(|(server, _)| server).ok_or_else(slots_moved)
    }

    async fn locate(&self) -> Result<String> {
        match self.is_of_cluster() {
            true => self.primary_by(&mut self.any_node().await?).await,
            false => Ok(self.address.server.clone()),
        }
    }

    async fn any_node(&self) -> Result<Source> {
        let mut node = Source::connect(&self.address.server, &self.address, &self.tls).await;
        for seed in &self.seeds {
            if node.is_err() {
                node = Source::connect(seed, &self.address, &self.tls).await;
            }
        }
        node
    }
}

pub(super) fn slots_moved() -> Error {
    Error::NeedsSnapshot("slots of the source have moved".into())
}
