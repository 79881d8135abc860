//! The other nodes: two links to each, one for votes and heartbeats, one for everything that can be
//! large.
//!
//! Of two nodes the one with the lower id dials, so that a pair never has two links of a kind. A link carries
//! frames both ways. It is unreliable: a frame is dropped if there is no link or its queue is full, and the
//! core resends as needed. A link does report its own end, since a killed process resets its connections
//! immediately, long before its silence would be noticed.

pub mod dial;
pub(crate) mod frames;
pub mod handshake;
mod journal;
pub mod link;
pub(crate) mod mesh;

use std::collections::BTreeMap;

use kvorum_base::NodeId;
use kvorum_node::Link;

use handshake::link_number;
use journal::Journal;
use link::LinkOut;

#[derive(Debug)]
pub(crate) struct Peers {
    links: BTreeMap<(NodeId, u8), LinkOut>,
    /// The serial number of the next link, which distinguishes it from the one that it replaces.
    next_serial: u64,
    journal: Journal,
}

impl Peers {
    pub(crate) fn new() -> Self {
        Self {
            links: BTreeMap::new(),
            next_serial: 1,
            journal: Journal::default(),
        }
    }

    pub(crate) fn get(&mut self, node: NodeId, link: Link) -> Option<&mut LinkOut> {
        self.links.get_mut(&(node, link_number(link)))
    }

    /// Returns how many links there are, and how many bytes wait on them.
    pub(crate) fn links_and_bytes(&self) -> (u64, u64) {
        let waiting = self.links.values().map(|out| out.waiting_bytes() as u64);
        (self.links.len() as u64, waiting.sum())
    }

    fn next_serial(&mut self) -> u64 {
        self.next_serial += 1;
        self.next_serial
    }
}
