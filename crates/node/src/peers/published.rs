//! Carries the messages of pub/sub between front ends, which decide who gets them.

use kvorum_base::NodeId;
use kvorum_front::limits::CONFIRMATION_MS_MAX;
use kvorum_front::listeners::Message;
use kvorum_front::{self as front, Delivery, Front};

use super::{Peer, Peers, frame_count};
use crate::effect::Effect;
use crate::format::peer::{self, PeerMessage};
use crate::store::Store;

impl Peers {
    fn deliver(&mut self, delivery: Delivery) {
        let messages: Vec<_> = delivery
            .messages
            .into_iter()
            .map(PeerMessage::Published)
            .collect();
        if delivery.may_be_dropped {
            return self.published.push((delivery.to, messages));
        }
        for node in delivery.to {
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.bulk.extend_from_slice(&messages);
            }
        }
    }

    /// Makes the frames of the droppable messages, once for all their receivers.
    pub(super) fn flush_published(&mut self, effects: &mut Vec<Effect>) {
        for (receivers, messages) in self.published.drain(..) {
            let mut rest = messages.as_slice();
            while !rest.is_empty() {
                let (frame, behind) = rest.split_at(frame_count(rest));
                let frame = peer::encode(&self.header, frame);
                for &to in &receivers {
                    self.frames_sent += 1;
                    let frame = frame.clone();
                    effects.push(Effect::Tell { to, frame });
                }
                rest = behind;
            }
        }
    }
}

impl Store {
    /// Queues the front end's messages for the other nodes.
    pub(crate) fn forward_published(&mut self, front: &mut Front) {
        self.shared.counters.published += front.take_published_count();
        let peers = self.shared.peers.peers.iter();
        for delivery in front.take_deliveries(peers.map(|(node, peer)| self.describe(*node, peer)))
        {
            self.shared.peers.deliver(delivery);
        }
    }

    pub(super) fn hear_published(&self, from: NodeId, message: &Message, front: &mut Front) {
        let stranger = Peer::default();
        let peer = self.shared.peers.peers.get(&from).unwrap_or(&stranger);
        front.told_by_peer(self.describe(from, peer), message);
    }

    /// A node that does not serve ignores all messages, so it can neither hold a lease nor give one.
    fn describe(&self, node: NodeId, peer: &Peer) -> front::Peer {
        let shared = &self.shared;
        let is_alive = peer.heard_tick.is_some_and(|tick| {
            (shared.now_tick - tick) * shared.config.tick_ms < CONFIRMATION_MS_MAX
        });
        front::Peer {
            node,
            is_current: is_alive
                && !peer.lost
                && self.serving()
                && shared.peers.shares_level_4(node),
        }
    }
}
