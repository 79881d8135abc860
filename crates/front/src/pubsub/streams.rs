//! Reliable streams of messages between nodes, from [`kvorum_kv::Feature::ConfirmedMessages`] on.
//!
//! The rule: *a subscriber whose connection stays open gets every acknowledged message, once.* A node numbers
//! its messages, and repeats them ([`super::outbox`]) until the receiver has written them to its subscribers
//! ([`super::inbox`]). Only then is the publisher answered ([`super::rounds`]). So the crash of a publisher's
//! node loses nothing that was acknowledged, and closes nobody.
//!
//! A node that is silent or makes no progress is given up, or it would stop all publishers. It must then
//! close its subscribers, so it must learn of the *loss*. The sender alone cannot ensure that:
//!
//! 1. Node A cannot reach node B. It gives up a message for B, and answers the publisher.
//! 2. A crashes. To B that looks like any crash, so its subscriber stays, and never gets the message.
//!
//! Therefore A answers only after a majority has heard of the loss, and these *witnesses* pass it on to B. A
//! node that hears from half of the nodes hears from a witness. One that hears from fewer closes its
//! subscribers. A witness that has just crashed and restarted has forgotten, so it does not count either. The
//! nodes that count are those with replicas.
//!
//! A restarted node is told of the losses during its absence. It confirms no SUBSCRIBE before the live nodes
//! have answered it, so those losses close nobody.
//!
//! A process that has yet to learn of a new node is a *stranger* to it. It sends that node nothing, and may
//! crash before it can record the loss. So each status names the newest node that its sender knows, no
//! message is acknowledged before a majority has heard a status, and these witnesses warn the newer nodes.

use std::collections::BTreeMap;

use kvorum_base::NodeId;

use super::delivery::{Delivery, Member, Peer, Transport};
use super::format::{self, Item, Loss, Marker, Status};
use super::gaps::Gap;
use super::inbox::Inbox;
use super::listeners::Message;
use super::outbox::{Batch, Outbox};
use super::rounds::{Reply, Rounds};
use super::{BATCH, STATUS};
use crate::bugs;
use crate::connection::pause::PauseNotice;
use crate::env::Env;
use crate::limits::{
    CONFIRMATION_MS_MAX, MESSAGE_BATCH_BYTES, MESSAGE_OUTBOX_BYTES_MAX, MESSAGE_STALL_MS,
    SILENCE_SPREAD_MS, STATUS_PROBE_TICKS, STRANGER_FORGET_MS,
};

/// Both directions between this node and another.
#[derive(Default, Debug)]
struct Stream {
    outbox: Outbox,
    /// The peer's last status, without its lists.
    status: Status,
    /// The serial of this process's last status that the peer has heard, and that it heard while in service.
    heard: u64,
    witnessed: u64,
    /// The peer's markers that wait for the delivery of its message with this number.
    markers: Option<(u64, Vec<Marker>)>,
    /// False until the peer is known as a member of the cluster. It gets no messages before.
    is_member: bool,
    has_streams: bool,
    is_voter: bool,
    silent_since: Option<u64>,
    /// When the peer was found to have restarted without an orderly shutdown.
    crash_tick: Option<u64>,
    /// If the peer was given up for lack of progress: the serial that it must hear to get messages again.
    stall_serial: u64,
    owes_status: bool,
    owes_markers: bool,
    wants_answer: bool,
    status_tick: u64,
}

impl Stream {
    fn is_reachable(&self) -> bool {
        self.silent_since.is_none() && !self.status.has_left && !self.status.is_deaf
    }
}

/// What a node says about itself in its statuses.
pub(super) struct Own {
    pub(super) wants_key_events: bool,
    pub(super) notifications: u16,
    pub(super) pause: PauseNotice,
    /// `None` while some of the messages that they cover are not yet assigned to nodes.
    pub(super) markers: Option<Vec<Marker>>,
}

#[derive(Default, Debug)]
pub(super) struct Streams {
    pub(super) member: Member,
    pub(super) inbox: Inbox,
    pub(super) rounds: Rounds,
    peers: BTreeMap<NodeId, Stream>,
    /// The losses that their nodes have not heard of, each with the serial of the first status that has it.
    losses: BTreeMap<(NodeId, u64), (Loss, u64)>,
    /// False until this process has got the list of the other nodes.
    knows_peers: bool,
    /// The highest id of a node that gets this process's messages. Nodes get their ids in ascending order.
    newest_node: NodeId,
    /// By node and incarnation: the newest other node that a process knows, and the tick of its last status.
    horizons: BTreeMap<(NodeId, u64), (NodeId, u64)>,
    /// The serial of the last statuses, and the id of the last batch.
    serial: u64,
    batch_id: u64,
    /// The number of the last published message that has been assigned to nodes.
    pub(super) last_routed: u64,
    /// Once this node has said that it leaves: the serial of the status with its last markers.
    farewell_serial: Option<u64>,
    /// True if the end of the turn has something to send or to answer.
    pub(super) is_due: bool,
}

impl Streams {
    /// Adopts the list of the other nodes, and whether each is silent.
    pub(super) fn follow(&mut self, env: &Env, peers: &[Peer]) {
        let is_member = |node: &NodeId| peers.binary_search_by_key(node, |peer| peer.node).is_ok();
        self.peers.retain(|node, _| is_member(node));
        self.losses.retain(|(node, _), _| is_member(node));
        for peer in peers {
            let stream = self.peers.entry(peer.node).or_default();
            let is_late = !std::mem::replace(&mut stream.is_member, true) && self.last_routed > 0;
            let is_stalled = || env.pause.of_nodes().contains_key(&peer.node);
            let since = stream.silent_since.unwrap_or(env.now_tick);
            let was_silent = stream.silent_since.is_some();
            stream.silent_since = (peer.is_silent && !is_stalled()).then_some(since);
            stream.owes_status |= self.member.confirms && was_silent && !peer.is_silent;
            (stream.is_voter, stream.has_streams) = (peer.is_voter, peer.has_streams);
            if is_late && self.member.confirms {
                // A node that has just joined may have had subscribers before this one knew of it.
                (stream.outbox.last, stream.outbox.settled) = (self.last_routed, self.last_routed);
                self.record(Loss {
                    node: peer.node,
                    origin: env.config.incarnation,
                    messages: self.last_routed,
                    events: 0,
                });
            }
        }
        let newest = peers.last().map(|peer| peer.node).unwrap_or_default();
        if std::mem::replace(&mut self.newest_node, newest) < newest {
            self.send_markers_to_all();
        }
        (self.knows_peers, self.is_due) = (true, true);
    }

    pub(super) fn heartbeat(&mut self, env: &Env) {
        self.send_markers_to_all();
        let peers = &self.peers;
        let is_running = |origin| peers.values().any(|peer| peer.status.sender == origin);
        self.inbox.forget(env, is_running);
        (self.horizons).retain(|_, (_, tick)| env.ms_since(*tick) < STRANGER_FORGET_MS);
    }

    pub(super) fn send_markers_to_all(&mut self) {
        for stream in self.peers.values_mut().filter(|_| self.member.confirms) {
            (stream.owes_status, stream.owes_markers, self.is_due) = (true, true, true);
        }
    }

    /// Schedules a status for a node, with this node's markers if `with_markers`.
    pub(super) fn answer(&mut self, node: NodeId, with_markers: bool) {
        let stream = self.peers.entry(node).or_default();
        (stream.owes_status, self.is_due) = (true, true);
        stream.owes_markers |= with_markers;
    }

    /// Queues messages for these nodes.
    pub(super) fn send(&mut self, env: &Env, to: &[NodeId], mut items: &[&Item]) {
        while !items.is_empty() {
            let mut bytes = 0;
            let fitting = items.iter().take_while(|item| {
                let has_room = bytes < MESSAGE_BATCH_BYTES;
                bytes += usize::from(has_room) * item.memory_bytes();
                has_room
            });
            let (first, rest) = items.split_at(fitting.count());
            let last_of = |node: &NodeId| (*node, self.peers.entry(*node).or_default().outbox.last);
            let previous = Vec::from_iter(to.iter().map(last_of));
            self.batch_id += 1;
            let batch = Batch {
                id: self.batch_id,
                number: first[first.len() - 1].number,
                encoded: Message {
                    text: format::encode_batch(env.config.incarnation, &previous, first),
                    ..Message::new(BATCH, b"")
                },
                bytes,
            };
            for node in to {
                self.rounds.await_node(*node, batch.number);
                let outbox = &mut self.peers.entry(*node).or_default().outbox;
                outbox.push(batch.clone(), env.now_tick);
            }
            (items, self.is_due) = (rest, true);
        }
    }

    /// Records that keyspace events may have been lost for the nodes that `is_affected` selects.
    pub(super) fn lose_events(&mut self, env: &Env, is_affected: impl Fn(NodeId) -> bool) {
        let affected = self.peers.keys().copied().filter(|node| is_affected(*node));
        for node in Vec::from_iter(affected) {
            self.record(Loss {
                node,
                origin: env.config.incarnation,
                messages: 0,
                events: self.serial + 1,
            });
        }
    }

    fn record(&mut self, loss: Loss) {
        let entry = self.losses.entry((loss.node, loss.origin));
        let (known, serial) = entry.or_insert((loss, self.serial + 1));
        if loss.messages > known.messages || loss.events > known.events {
            known.messages = known.messages.max(loss.messages);
            (known.events, *serial) = (known.events.max(loss.events), self.serial + 1);
        }
    }

    /// Handles a status. Returns the gaps that its losses leave at this node.
    pub(super) fn receive_status(
        &mut self,
        env: &Env,
        from: NodeId,
        mut status: Status,
    ) -> Vec<Gap> {
        let stream = self.peers.entry(from).or_default();
        if stream.status.sender != status.sender {
            let has_crashed = stream.status.serial > 0 && !stream.status.has_left;
            stream.crash_tick = has_crashed.then_some(env.now_tick);
            (stream.heard, stream.stall_serial, stream.markers) = (0, 0, None);
            (stream.owes_status, stream.owes_markers) = (true, true);
        } else if status.serial <= stream.status.serial {
            return Vec::new();
        }
        if stream.is_member && status.newest_node != NodeId::default() {
            (self.horizons).insert((from, status.sender), (status.newest_node, env.now_tick));
        }
        if status.receiver == env.config.incarnation {
            stream.outbox.acknowledge(&status, env.now_tick);
            stream.heard = status.heard;
            if !status.has_left {
                stream.witnessed = status.heard;
            }
        } else {
            // That was said of a former process of this node.
            status.is_deaf = false;
        }
        let (losses, markers) = (
            std::mem::take(&mut status.losses),
            std::mem::take(&mut status.markers),
        );
        // Keep older markers that still wait: with a steady backlog, the newest would never hold.
        if !markers.is_empty() && (stream.markers.is_none() || status.has_left) {
            stream.markers = Some((status.last, markers));
        }
        stream.owes_status |= status.wants_answer || stream.silent_since.is_some();
        let (heard, sender, settled) = (stream.heard, status.sender, status.settled);
        let mut gaps = Vec::from_iter(status.has_stranger.then(Gap::all));
        (stream.status, stream.silent_since) = (status, None);
        (stream.has_streams, self.is_due) = (true, true);
        (self.losses).retain(|(node, _), (_, serial)| *node != from || *serial > heard);
        for loss in losses {
            if loss.node == self.member.node {
                gaps.extend(self.inbox.gap_of(env, &loss));
            } else if !env.config.planted.has(bugs::LOSS_UNTOLD) {
                self.record(loss);
            }
        }
        self.inbox.skip_to(env, sender, settled);
        gaps
    }

    /// Takes the markers of other nodes whose messages are all delivered here.
    pub(super) fn take_markers(&mut self) -> Vec<Marker> {
        let inbox = &self.inbox;
        let due = self.peers.values_mut().filter_map(|stream| {
            let delivered = || inbox.position(stream.status.sender).delivered();
            stream.markers.take_if(|(last, _)| *last <= delivered())
        });
        due.flat_map(|(_, markers)| markers).collect()
    }

    /// Schedules the acknowledgement of a message that has left the backlog.
    pub(super) fn note_delivered(&mut self, item: &Item) {
        self.inbox.deliver(item);
        let mut streams = self.peers.values_mut();
        if let Some(stream) = streams.find(|stream| stream.status.sender == item.origin) {
            (stream.owes_status, self.is_due) = (true, true);
        }
    }

    /// Ends a turn: appends the batches and statuses to send, and returns the replies that are due.
    pub(super) fn end_turn(
        &mut self,
        env: &Env,
        own: impl FnOnce() -> Own,
        out: &mut Vec<Delivery>,
    ) -> Vec<(Reply, bool)> {
        self.is_due = false;
        self.give_up_unreachable(env);
        let mut batches: BTreeMap<u64, Delivery> = BTreeMap::new();
        for (node, stream) in (self.peers.iter_mut()).filter(|(_, peer)| peer.has_streams) {
            while let Some(batch) = stream.outbox.next_to_send(self.serial + 1) {
                let delivery = batches.entry(batch.id).or_insert_with(|| Delivery {
                    to: Vec::new(),
                    messages: vec![batch.encoded.clone()],
                    transport: Transport::Windowed,
                });
                delivery.to.push(*node);
            }
        }
        out.extend(batches.into_values());
        self.send_statuses(env, own, out);
        if self.rounds.is_empty() {
            return Vec::new();
        }
        // A node that has just started takes the cluster for upgraded until it hears otherwise.
        let is_early = !self.member.confirms || env.config.planted.has(bugs::MESSAGE_UNCONFIRMED);
        let witnessed = self.witnessed().max(is_early.into());
        let (peers, witnessed) = (&self.peers, (witnessed, self.may_publish()));
        let is_settled = |node, number| {
            is_early || (peers.get(&node)).is_none_or(|peer| peer.outbox.settled >= number)
        };
        self.rounds.take_due(env, witnessed, is_settled)
    }

    fn give_up_unreachable(&mut self, env: &Env) {
        let (mut losses, serial) = (Vec::new(), self.serial + 1);
        let stall_ms = MESSAGE_STALL_MS + env.pause.ticks() * env.config.tick_ms;
        for (node, stream) in (self.peers.iter_mut()).filter(|(_, peer)| !peer.outbox.is_empty()) {
            if env.ms_since(stream.outbox.progress_tick) > stall_ms {
                stream.stall_serial = serial;
            }
            if !stream.is_reachable() || stream.heard < stream.stall_serial {
                self.rounds.give_up(*node, stream.outbox.settled, serial);
                stream.outbox.give_up();
                losses.push(Loss {
                    node: *node,
                    origin: env.config.incarnation,
                    messages: stream.outbox.last,
                    events: 0,
                });
            }
        }
        if !losses.is_empty() {
            for stream in self.peers.values_mut().filter(|peer| peer.is_reachable()) {
                (stream.owes_status, stream.wants_answer) = (true, true);
            }
        }
        losses.into_iter().for_each(|loss| self.record(loss));
    }

    /// Sends the statuses that are owed, and repeats those whose answer is missing.
    fn send_statuses(&mut self, env: &Env, own: impl FnOnce() -> Own, out: &mut Vec<Delivery>) {
        let (own, sender) = (std::cell::LazyCell::new(own), env.config.incarnation);
        self.serial += 1;
        for (node, stream) in (self.peers.iter_mut()).filter(|(_, peer)| peer.has_streams) {
            let losses = (self.losses.values())
                .filter(|(loss, _)| loss.node == *node || loss.origin == sender);
            let is_unheard = |serial: u64| serial > stream.heard;
            let is_waiting = stream.heard == 0 && self.member.confirms
                || !stream.outbox.is_empty()
                || self.farewell_serial.is_some_and(is_unheard)
                || losses.clone().any(|(_, serial)| is_unheard(*serial));
            let is_probe = is_waiting
                && stream.is_reachable()
                && env.now_tick >= stream.status_tick + STATUS_PROBE_TICKS;
            // A witness passes a loss on at once, so that it arrives before the end of a handover.
            let is_news = |(loss, serial): &(Loss, u64)| {
                loss.origin != sender && *serial == self.serial && stream.is_reachable()
            };
            if !(stream.owes_status || is_probe || losses.clone().any(is_news)) {
                continue;
            }
            let wants_answer = std::mem::take(&mut stream.wants_answer) || is_probe;
            if wants_answer || stream.outbox.is_empty() && !is_waiting {
                stream.status_tick = env.now_tick;
            }
            let has_markers = stream.owes_markers || self.farewell_serial.is_some();
            let markers = own.markers.as_ref().filter(|_| has_markers);
            (stream.owes_status, stream.owes_markers) = (false, has_markers && markers.is_none());
            let position = self.inbox.position(stream.status.sender);
            let status = Status {
                sender,
                serial: self.serial,
                wants_answer,
                has_left: self.farewell_serial.is_some(),
                is_deaf: stream.silent_since.is_some() || self.member.is_deaf,
                wants_key_events: own.wants_key_events,
                has_stranger: (self.horizons.iter())
                    .any(|((of, _), (newest, _))| of != node && newest < node),
                notifications: own.notifications,
                settled: stream.outbox.settled,
                last: stream.outbox.last,
                receiver: stream.status.sender,
                heard: stream.status.serial,
                received: position.received,
                delivered: position.delivered(),
                newest_node: self.newest_node,
                pause: own.pause,
                losses: losses.map(|(loss, _)| *loss).collect(),
                markers: markers.cloned().unwrap_or_default(),
            };
            out.push(Delivery::brief(*node, STATUS, &status.encode()));
        }
    }

    /// Returns the serial of the last status that a majority has heard.
    fn witnessed(&self) -> u64 {
        let voters = self.peers.values().filter(|peer| peer.is_voter);
        let mut serials = Vec::from_iter(voters.map(|peer| peer.witnessed));
        serials.extend(self.member.is_voter.then_some(u64::MAX));
        serials.sort_unstable_by(|one, other| other.cmp(one));
        serials.get(serials.len() / 2).copied().unwrap_or(u64::MAX)
    }

    /// Compares twice the number of voters that `counts` selects, this one included, with that of all voters.
    fn share(&self, counts: impl Fn(&Stream) -> bool) -> std::cmp::Ordering {
        let voters = || self.peers.values().filter(|peer| peer.is_voter);
        let own = usize::from(self.member.is_voter);
        let others = voters().filter(|peer| !self.member.is_deaf && counts(peer));
        match own + voters().count() {
            0 => std::cmp::Ordering::Greater,
            all => (2 * (own + others.count())).cmp(&all),
        }
    }

    /// Returns true if a majority could witness a loss. Without one, a message could not be acknowledged.
    pub(super) fn may_publish(&self) -> bool {
        !self.member.confirms || self.share(Stream::is_reachable).is_gt()
    }

    /// Returns true if this node hears from so few nodes that it may not learn of a loss.
    pub(super) fn is_cut_off(&self) -> bool {
        self.member.confirms && self.share(|peer| peer.silent_since.is_none()).is_lt()
    }

    /// Returns the gap of which this node may not have learned, since witnesses have crashed.
    pub(super) fn forgotten_gap(&self, env: &Env) -> Option<Gap> {
        let crashes = self.peers.values().filter_map(|peer| peer.crash_tick);
        let age_ms = env.ms_since(crashes.max()?);
        let remembers = |peer: &Stream| {
            let is_old = |tick| env.ms_since(tick) > CONFIRMATION_MS_MAX;
            peer.silent_since.is_none() && peer.crash_tick.is_none_or(is_old)
        };
        self.share(remembers).is_lt().then(|| Gap {
            age_ms,
            ..Gap::all()
        })
    }

    /// Returns true while a live node has yet to answer this process for the first time, or warns of a
    /// stranger.
    pub(super) fn awaits_first_answers(&self) -> bool {
        let is_awaited =
            |peer: &Stream| (peer.heard == 0 || peer.status.has_stranger) && peer.is_reachable();
        self.member.confirms && (!self.knows_peers || self.peers.values().any(is_awaited))
    }

    /// Returns the incarnations of the nodes that may still have messages on their way to this one. A node
    /// that was told of its silence gives them up at once.
    pub(super) fn senders(&self, env: &Env) -> impl Iterator<Item = u64> {
        let is_told = |since| env.ms_since(since) > SILENCE_SPREAD_MS;
        let senders = (self.peers.values())
            .filter(move |peer| !peer.status.has_left && !peer.silent_since.is_some_and(is_told));
        senders.map(|peer| peer.status.sender)
    }

    /// Returns true if so much waits for some node that the sources of messages must pause.
    pub(super) fn is_full(&self, env: &Env) -> bool {
        let bytes_max = env.config.buffer_limit(MESSAGE_OUTBOX_BYTES_MAX);
        (self.peers.values()).any(|peer| peer.outbox.bytes() > bytes_max)
    }

    /// Yields the other nodes that are in service, and of a version that sends statuses.
    pub(super) fn live_nodes(&self) -> impl Iterator<Item = NodeId> {
        let is_live = |peer: &Stream| {
            peer.has_streams && peer.silent_since.is_none() && !peer.status.has_left
        };
        let live = self
            .peers
            .iter()
            .filter(move |(_, peer)| peer.is_member && is_live(peer));
        live.map(|(node, _)| *node)
    }

    pub(super) fn is_alone(&self) -> bool {
        !self.peers.values().any(Stream::is_reachable)
    }

    pub(super) fn is_drained(&self) -> bool {
        self.rounds.is_empty() && self.peers.values().all(|peer| peer.outbox.is_empty())
    }

    /// Tells the other nodes that this one needs no more messages. Call it again when its markers change.
    pub(super) fn leave(&mut self) {
        self.farewell_serial = Some(self.serial + 1);
        for stream in self.peers.values_mut() {
            (stream.owes_status, stream.wants_answer, self.is_due) = (true, true, true);
        }
    }

    pub(super) fn has_left(&self) -> bool {
        self.farewell_serial.is_some()
    }

    /// Returns true if the live nodes have heard that this one leaves.
    pub(super) fn is_farewell_heard(&self) -> bool {
        let mut live = self.peers.values().filter(|peer| peer.is_reachable());
        (self.farewell_serial).is_some_and(|serial| live.all(|peer| peer.heard >= serial))
    }
}
