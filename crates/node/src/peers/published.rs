//! Carries the messages of pub/sub between front ends, which decide who gets them.

use kvorum_base::NodeId;
use kvorum_front::{self as front, Delivery, Front};

use super::{Peers, frame_count};
use crate::effect::Effect;
use crate::format::peer::{self, PeerMessage};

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

    /// Encodes the droppable pub/sub messages into frames, once for all their receivers.
    pub(super) fn flush_published(&mut self, effects: &mut Vec<Effect>) {
        for (receivers, messages) in self.published.drain(..) {
            let mut rest = messages.as_slice();
            while !rest.is_empty() {
                let (frame, behind) = rest.split_at(frame_count(rest));
                let frame = peer::encode(&self.header, frame);
                for &to in &receivers {
                    self.frames_sent += 1;
                    let frame = frame.clone();
                    effects.push(Effect::Notify { to, frame });
                }
                rest = behind;
            }
        }
    }

    /// Queues pub/sub messages for peers. A peer counts as up if `is_recent` accepts its last frame's tick.
    pub(crate) fn forward_published(&mut self, front: &mut Front, is_recent: impl Fn(u64) -> bool) {
        let nodes = (self.peers.keys()).map(|node| self.describe(*node, &is_recent));
        for delivery in front.take_deliveries(nodes) {
            self.deliver(delivery);
        }
    }

    pub(crate) fn describe(&self, node: NodeId, is_recent: impl Fn(u64) -> bool) -> front::Peer {
        let peer = self.peers.get(&node).filter(|peer| !peer.lost);
        let is_alive = peer
            .and_then(|peer| peer.contact_tick)
            .is_some_and(is_recent);
        let is_current = is_alive && self.shares_level(node, super::LEVEL_SCALED);
        front::Peer { node, is_current }
    }
}
