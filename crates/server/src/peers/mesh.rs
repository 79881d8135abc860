//! The set of peers, and the tasks that maintain the links which this node dials.

use std::collections::BTreeMap;
use std::rc::Rc;

use kvorum_base::NodeId;
use kvorum_node::Link;
use tokio::task::AbortHandle;

use super::dial::{PeerAddress, dial_for_ever};
use super::handshake::Identity;
use crate::event_loop::EventLoop;

/// A peer that this node dials, with the tasks that keep its two connections (urgent and bulk) open.
#[derive(Debug)]
struct Dialled {
    address: String,
    tasks: [AbortHandle; 2],
}

/// The other nodes of the cluster, and the tasks that dial them.
#[derive(Debug)]
pub(crate) struct Mesh {
    pub(crate) identity: Rc<Identity>,
    /// The address of each other node's peer port.
    known: BTreeMap<NodeId, String>,
    dialled: BTreeMap<NodeId, Dialled>,
}

impl Mesh {
    pub(crate) fn new(identity: Rc<Identity>) -> Self {
        Self {
            identity,
            known: BTreeMap::new(),
            dialled: BTreeMap::new(),
        }
    }

    pub(crate) fn knows(&self, node: NodeId) -> bool {
        self.known.contains_key(&node)
    }

    pub(crate) fn address_of(&self, node: NodeId) -> Option<&str> {
        self.known.get(&node).map(String::as_str)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Replaces the set of peers, and returns those that are gone. Connects to new peers, and to peers whose
    /// address has changed. Only one side of each pair dials.
    pub(crate) fn follow(
        &mut self,
        event_loop: &Rc<EventLoop>,
        peers: Vec<PeerAddress>,
    ) -> Vec<NodeId> {
        let now = BTreeMap::from_iter(peers.iter().map(|peer| (peer.node, peer.address.clone())));
        let gone = Vec::from_iter(
            self.known
                .keys()
                .copied()
                .filter(|node| !now.contains_key(node)),
        );
        for node in &gone {
            self.stop_dialling(*node);
        }
        self.known = now;
        for peer in peers {
            let dialled = self.dialled.get(&peer.node);
            let is_same = dialled.is_some_and(|dialled| dialled.address == peer.address);
            if peer.node <= self.identity.node || is_same {
                continue;
            }
            self.stop_dialling(peer.node);
            let dial = |link| {
                let dialling = dial_for_ever(Rc::clone(event_loop), peer.clone(), link);
                tokio::task::spawn_local(dialling).abort_handle()
            };
            let tasks = [dial(Link::Urgent), dial(Link::Bulk)];
            let address = peer.address.clone();
            self.dialled.insert(peer.node, Dialled { address, tasks });
        }
        gone
    }

    fn stop_dialling(&mut self, node: NodeId) {
        if let Some(dialled) = self.dialled.remove(&node) {
            dialled.tasks.iter().for_each(AbortHandle::abort);
        }
    }
}
