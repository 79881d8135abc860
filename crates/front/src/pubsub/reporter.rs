//! Tells the other nodes how many subscribers this one has, and learns when all of them know.
//!
//! Each node gets its own numbered stream of reports: the changed counts at the end of a turn, and an empty
//! report every [`crate::limits::SUBSCRIBER_COUNTS_HEARTBEAT_MS`]. Reports may be lost. A node that finds a
//! gap asks for the full list, and gets one chunk of it in each tick.
//!
//! Reports to a live node carry a *lease*, under which that node sends only the messages that have
//! a subscriber here ([`super::subscriber_counts`]). So a subscription must be known there before it is
//! confirmed:
//!
//! 1. A client subscribes here, and is told so at once. The report is still on its way.
//! 2. The client tells another client, which publishes at another node.
//! 3. That node knows no subscriber here, and does not send the message.
//!
//! Therefore the subscriptions of a turn form an *epoch*, which every holder of a lease acknowledges. If one
//! does not, the confirmation waits until its lease has expired ([`super::confirmations`]).

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::NodeId;

use super::delivery::{Delivery, Peer, Transport};
use super::listeners::{Listeners, Message, Name};
use super::report::{self, Header, Lease};
use super::{COUNTS, LEASED_COUNTS};
use crate::env::Env;
use crate::limits::SUBSCRIBER_COUNTS_MESSAGE_BYTES;

/// The state of the subscriber reports to one node.
#[derive(Default, Debug)]
struct Stream {
    number: u64,
    listing: Listing,
    /// The number of the last batch of this node's subscriptions that the peer has acknowledged. `None` if
    /// the peer must send this node all messages, whether or not they have a subscriber here.
    acknowledged: Option<u64>,
}

/// The progress of sending a node the full list of subscriber counts.
#[derive(Default, PartialEq, Eq, Debug)]
enum Listing {
    #[default]
    Done,
    Wanted,
    /// The list has been sent up to this channel or pattern. Ordinary reports update the part already sent.
    After(Name),
}

#[derive(Default, Debug)]
pub(super) struct Reporter {
    streams: BTreeMap<NodeId, Stream>,
    /// The channels and patterns whose subscriber counts have changed since the last reports.
    changed: BTreeSet<Name>,
    /// True if this node had any subscriber when it last reported. If not, `changed` lists all subscriptions.
    had_listeners: bool,
    /// The sequence number of the last batch of new subscriptions that this node has reported to its peers.
    epoch: u64,
    /// True if a SUBSCRIBE is waiting for this node to send its next batch of subscriptions to its peers.
    is_epoch_open: bool,
    has_ticked: bool,
    is_heartbeat_due: bool,
}

impl Reporter {
    /// Records that the subscriber counts of these names have changed, for the next reports.
    pub(super) fn note(&mut self, names: Vec<Name>) {
        self.changed.extend(names);
    }

    /// Returns the number of the next batch in which this node will report its subscriptions to the others.
    pub(super) fn open_epoch(&mut self) -> u64 {
        self.is_epoch_open = true;
        self.epoch + 1
    }

    /// Schedules the full list of subscriber counts for a node that has requested it.
    pub(super) fn list_for(&mut self, node: NodeId) {
        if let Some(stream) = self.streams.get_mut(&node) {
            stream.listing = Listing::Wanted;
        }
    }

    pub(super) fn acknowledge(&mut self, node: NodeId, epoch: u64) {
        let stream = self.streams.get_mut(&node);
        if let Some(known) = stream.and_then(|stream| stream.acknowledged.as_mut()) {
            *known = epoch.min(self.epoch).max(*known);
        }
    }

    /// Returns the number of the last batch of this node's subscriptions that all filtering peers have
    /// acknowledged; `None` if no peer filters. A filtering peer sends only messages that have subscribers.
    pub(super) fn acknowledged_epoch(&self) -> Option<u64> {
        let streams = self.streams.values();
        streams.filter_map(|stream| stream.acknowledged).min()
    }

    pub(super) fn tick(&mut self, is_heartbeat_due: bool) {
        self.has_ticked = true;
        self.is_heartbeat_due |= is_heartbeat_due;
    }

    pub(super) fn is_due(&self) -> bool {
        self.has_ticked || !self.changed.is_empty()
    }

    /// Appends the reports that are due. `peers` are all other nodes, in the order of their ids.
    pub(super) fn report(
        &mut self,
        env: &Env,
        listeners: &Listeners,
        peers: &[Peer],
        out: &mut Vec<Delivery>,
    ) {
        self.follow_peers(peers);
        self.epoch += u64::from(std::mem::take(&mut self.is_epoch_open));
        let changes = encode_changes(std::mem::take(&mut self.changed), listeners);
        let had_listeners = std::mem::replace(&mut self.had_listeners, !listeners.is_empty());
        let has_ticked = std::mem::take(&mut self.has_ticked);
        let is_heartbeat_due = std::mem::take(&mut self.is_heartbeat_due);
        for (peer, stream) in peers.iter().zip(self.streams.values_mut()) {
            let is_first = !had_listeners || has_ticked && stream.listing == Listing::Wanted;
            let listed = has_ticked
                .then(|| stream.continue_list(listeners))
                .flatten();
            let mut bodies: Vec<&[u8]> = listed.iter().chain(&changes).map(Vec::as_slice).collect();
            // Send an empty report as a heartbeat.
            if bodies.is_empty() && is_heartbeat_due {
                bodies.push(&[]);
            }
            let messages = stream.number_reports(env, &bodies, is_first, self.epoch);
            if !messages.is_empty() {
                out.push(Delivery {
                    to: vec![peer.node],
                    messages,
                    transport: match bodies.iter().all(|counts| counts.is_empty()) {
                        true => Transport::Brief,
                        false => Transport::BestEffort,
                    },
                });
            }
        }
    }

    /// Updates the per-peer state to match `peers`. A peer may withhold the messages that have no subscriber
    /// here only while it is up.
    fn follow_peers(&mut self, peers: &[Peer]) {
        if !self.streams.keys().eq(peers.iter().map(|peer| &peer.node)) {
            let stream = |peer: &Peer| {
                (
                    peer.node,
                    self.streams.remove(&peer.node).unwrap_or_default(),
                )
            };
            self.streams = peers.iter().map(stream).collect();
        }
        for (peer, stream) in peers.iter().zip(self.streams.values_mut()) {
            // A peer may have only now become able to filter messages. It needs no acknowledgement of earlier
            // subscriptions: it either got their reports, or noticed the loss and forwards every message.
            let acknowledged = stream.acknowledged.unwrap_or(self.epoch);
            stream.acknowledged = peer.is_live.then_some(acknowledged);
        }
    }
}

impl Stream {
    /// Encodes the next chunk of the full list of subscriber counts, if one is being sent.
    fn continue_list(&mut self, listeners: &Listeners) -> Option<Vec<u8>> {
        let after = match std::mem::take(&mut self.listing) {
            Listing::Done => return None,
            Listing::Wanted => None,
            Listing::After(name) => Some(name),
        };
        let mut counts = Vec::new();
        for (kind, name, count) in listeners.counts_after(after.as_ref()) {
            report::put_count(&mut counts, kind, name, count);
            if counts.len() > SUBSCRIBER_COUNTS_MESSAGE_BYTES {
                self.listing = Listing::After((kind, name.to_vec()));
                break;
            }
        }
        Some(counts)
    }

    /// Builds one numbered report for a peer from each chunk of subscriber counts in `bodies`. The last
    /// report asks the peer to acknowledge subscription batch number `epoch`, if it has not done so yet.
    fn number_reports(
        &mut self,
        env: &Env,
        bodies: &[&[u8]],
        is_first: bool,
        epoch: u64,
    ) -> Vec<Message> {
        let numbered = bodies.iter().enumerate().map(|(at, counts)| {
            let is_last = at + 1 == bodies.len();
            let lease = self.acknowledged.map(|acknowledged| Lease {
                is_unfinished: !is_last || self.listing != Listing::Done,
                epoch: if is_last && acknowledged < epoch {
                    epoch
                } else {
                    0
                },
                sent_us: env.now_us,
            });
            self.number += 1;
            let header = Header {
                incarnation: env.config.incarnation,
                number: self.number,
                is_first: is_first && at == 0,
                lease,
            };
            Message::new(
                lease.map_or(COUNTS, |_| LEASED_COUNTS),
                &report::encode(header, counts),
            )
        });
        numbered.collect()
    }
}

/// Encodes the current subscriber counts of these names, split into the bodies of reports.
fn encode_changes(names: BTreeSet<Name>, listeners: &Listeners) -> Vec<Vec<u8>> {
    let mut bodies: Vec<Vec<u8>> = Vec::new();
    for (kind, name) in names {
        if bodies
            .last()
            .is_none_or(|body| body.len() > SUBSCRIBER_COUNTS_MESSAGE_BYTES)
        {
            bodies.push(Vec::new());
        }
        let body = bodies.last_mut().expect("one was just added");
        report::put_count(body, kind, &name, listeners.count(kind, &name));
    }
    bodies
}
