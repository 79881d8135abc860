//! Which of a turn's messages go to which nodes.
//!
//! Nodes that get the same messages share one [`Delivery`], so its frames are encoded once.

use std::collections::BTreeMap;

use kvorum_base::NodeId;

use super::format::{Class, Item};
use super::listeners::Message;
use super::subscriber_counts::SubscriberCounts;
use crate::env::Env;
use crate::limits::{MESSAGE_STEPS_PER_TURN, SHARED_MESSAGE_BYTES_MIN};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Peer {
    pub node: NodeId,
    /// True if the peer is connected and in service, so that it can hold a lease.
    pub is_live: bool,
    /// True if no frame has come from the peer for so long that it is taken for down.
    pub is_silent: bool,
    /// True if the peer's version is known to understand batches and statuses.
    pub has_streams: bool,
    /// True if the peer has replicas, and so counts towards a majority.
    pub is_voter: bool,
}

/// This node's own part in the exchange of messages.
#[derive(Clone, Copy, Default, Debug)]
pub struct Member {
    pub node: NodeId,
    pub is_voter: bool,
    /// True while this node is out of service, and ignores the frames of other nodes.
    pub is_deaf: bool,
    /// True if the cluster follows [`kvorum_kv::Feature::ConfirmedMessages`].
    pub confirms: bool,
}

/// Pub/sub messages for some nodes. Each node must be sent its deliveries in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delivery {
    pub to: Vec<NodeId>,
    pub messages: Vec<Message>,
    pub transport: Transport,
}

/// How a delivery shares the connection to a node with log entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Transport {
    /// Nothing limits such messages, so they are dropped if the connection is congested.
    BestEffort,
    /// A [window](super::outbox) limits them, so they queue as log entries do. If they were dropped, a
    /// replica's catch-up could starve them until its node is given up.
    Windowed,
    /// They are only a few bytes long, and follow all others of their turn in a frame with other messages.
    Brief,
}

impl Delivery {
    /// Creates a short internal message for one node, which is never dropped.
    pub(super) fn brief(to: NodeId, channel: &[u8], text: &[u8]) -> Self {
        Self {
            to: vec![to],
            messages: vec![Message::new(channel, text)],
            transport: Transport::Brief,
        }
    }
}

/// Assigns messages to the nodes that need them until a work budget is spent, and calls `send` for each set
/// of nodes that get the same ones. Returns how many messages it handled.
pub(super) fn route(
    env: &Env,
    subscriber_counts: &SubscriberCounts,
    peers: &[Peer],
    messages: &[Item],
    mut send: impl FnMut(Vec<NodeId>, Vec<&Item>),
) -> usize {
    if messages.is_empty() {
        return 0;
    }
    let (steps_max, mut count) = (subscriber_counts.steps() + MESSAGE_STEPS_PER_TURN, 0);
    let (filtered, unfiltered): (Vec<&Peer>, Vec<&Peer>) = peers
        .iter()
        .partition(|peer| peer.is_live && subscriber_counts.may_filter(env, peer.node));
    let is_small = |item: &Item| item.memory_bytes() < SHARED_MESSAGE_BYTES_MIN;
    for run in messages.chunk_by(|one, next| is_small(one) && is_small(next)) {
        // For each node, the indexes of the messages in `run` that it must get.
        let mut wanted: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (at, Item { class, message, .. }) in run
            .iter()
            .enumerate()
            .take_while(|_| subscriber_counts.steps() < steps_max)
        {
            count += 1;
            let mut add = |node: NodeId| {
                let positions = wanted.entry(node).or_default();
                positions.extend((positions.last() != Some(&at)).then_some(at));
            };
            if *class != Class::Published {
                peers.iter().for_each(|peer| add(peer.node));
                continue;
            }
            unfiltered.iter().for_each(|peer| add(peer.node));
            subscriber_counts
                .nodes_for(message)
                .filter(|node| {
                    filtered
                        .binary_search_by_key(node, |peer| peer.node)
                        .is_ok()
                })
                .for_each(add);
        }
        let mut receivers: BTreeMap<Vec<usize>, Vec<NodeId>> = BTreeMap::new();
        for (node, positions) in wanted {
            receivers.entry(positions).or_default().push(node);
        }
        for (positions, to) in receivers {
            send(to, positions.into_iter().map(|at| &run[at]).collect());
        }
    }
    count
}
