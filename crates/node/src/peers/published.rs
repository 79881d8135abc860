//! Carries the messages of pub/sub between front ends, which decide who gets them.

use kvorum_base::NodeId;
use kvorum_front::limits::{CONFIRMATION_MS_MAX, FIRST_CONTACT_MS_MAX};
use kvorum_front::{self as front, Delivery, Front, Transport};
use kvorum_kv::Feature;

use super::{Peers, frame_count};
use crate::effect::{Effect, Link};
use crate::format::peer::{self, PeerMessage};

fn confirms(level: u16) -> bool {
    Feature::ConfirmedMessages.is_on_at(level.into())
}

impl Peers {
    fn deliver(&mut self, delivery: Delivery) {
        let messages: Vec<_> = delivery
            .messages
            .into_iter()
            .map(PeerMessage::Published)
            .collect();
        if delivery.transport != Transport::Brief {
            return (self.published).push((delivery.to, messages, delivery.transport));
        }
        for node in delivery.to {
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.bulk.extend_from_slice(&messages);
            }
        }
    }

    /// Encodes the pub/sub messages that are not brief into frames, once for all their receivers.
    pub(super) fn flush_published(&mut self, effects: &mut Vec<Effect>) {
        for (receivers, messages, transport) in self.published.drain(..) {
            let mut rest = messages.as_slice();
            while !rest.is_empty() {
                let (frame, behind) = rest.split_at(frame_count(rest));
                let frame = peer::encode(&self.header, frame);
                for &to in &receivers {
                    self.frames_sent += 1;
                    let (link, frame) = (Link::Bulk, frame.clone());
                    effects.push(match transport {
                        Transport::BestEffort => Effect::Notify { to, frame },
                        Transport::Windowed | Transport::Brief => Effect::Send { to, link, frame },
                    });
                }
                rest = behind;
            }
        }
    }

    /// Queues pub/sub messages for peers, whose state `describe` tells.
    pub(crate) fn forward_published(
        &mut self,
        front: &mut Front,
        describe: impl Fn(&Self, NodeId) -> front::Peer,
    ) {
        let nodes = (self.peers.keys()).map(|node| describe(self, *node));
        for delivery in front.take_deliveries(nodes) {
            self.deliver(delivery);
        }
    }

    /// Returns true unless a peer is known to be too old to confirm messages. Once the cluster has that
    /// level, such a peer is dead and cannot rejoin.
    pub(crate) fn may_all_confirm(&self) -> bool {
        Feature::ConfirmedMessages.is_on_at(self.level_in_use)
            || (self.peers.values()).all(|peer| peer.level.is_none_or(confirms))
    }

    pub(crate) fn describe(&self, node: NodeId, silent_ms: u64, is_voter: bool) -> front::Peer {
        let peer = self.peers.get(&node).filter(|peer| !peer.lost);
        let was_heard = peer.is_some_and(|peer| peer.contact_tick.is_some());
        let silent_ms_max = match was_heard {
            true => CONFIRMATION_MS_MAX,
            false => FIRST_CONTACT_MS_MAX,
        };
        let is_silent = peer.is_none() || silent_ms >= silent_ms_max;
        front::Peer {
            node,
            is_live: !is_silent && self.is_connected(node),
            is_silent,
            has_streams: peer.and_then(|peer| peer.level).is_some_and(confirms),
            is_voter,
        }
    }
}
