//! The nodes' side of a *handover*, by which a router moves its subscriptions away from a node that shuts
//! down.
//!
//! 1. The old node tells the router to move. It goes on delivering.
//! 2. The router opens a link to a new node, sends STANDBY, and subscribes. That node keeps the messages.
//! 3. Once the new node has confirmed, every later message reaches it. The router sends the old node
//!    HANDOVER.
//! 4. Earlier messages may still be on their way to the old node alone. So it asks every node to answer
//!    through its stream, and waits for the answers.
//! 5. The old node ends the subscriptions, and tells the router how far it has delivered each node's
//!    messages.
//! 6. The router sends these positions to the new node with RESUME, which delivers only what lies behind
//!    them.
//!
//! So the subscribers get each message once, and in order. If a step fails, the old link ends without
//! positions, and the router closes its subscribers.

use std::collections::BTreeMap;

use kvorum_base::{ConnId, Reader};

use super::format::{Item, put_numbers, put_rows, read_numbers, read_rows};
use super::{FLUSH, FLUSHED, PubSub, audience};
use crate::backend::remote::wire;
use crate::bugs;
use crate::context::Context;
use crate::limits::{HANDOVER_MS_MAX, LISTENER_BYTES_MAX};

/// A router's link to its new node.
#[derive(Debug)]
enum Arrival {
    /// The messages that wait for RESUME, each with the pattern that it matches, and their bytes.
    Standby(Vec<(Item, Option<Vec<u8>>)>, usize),
    /// For each incarnation of a node, the number up to which the old node has delivered its messages.
    Resumed(BTreeMap<u64, u64>),
}

#[derive(Default, Debug)]
pub(super) struct Handovers {
    arrivals: BTreeMap<ConnId, Arrival>,
    /// The links that have sent HANDOVER, each with the number of its flush.
    departures: BTreeMap<ConnId, u64>,
    flush: u64,
    /// For each incarnation of another node, the last flush that it has answered.
    flushed: BTreeMap<u64, u64>,
    /// When this node began to shut down.
    stop_tick: Option<u64>,
}

impl Handovers {
    pub(super) fn is_stopping(&self) -> bool {
        self.stop_tick.is_some()
    }

    pub(super) fn has_arrivals(&self) -> bool {
        !self.arrivals.is_empty()
    }

    /// Returns true if a message goes to this subscriber now. Keeps it if the subscriber is on standby.
    pub(super) fn passes(&mut self, conn: ConnId, item: &Item, pattern: Option<&[u8]>) -> bool {
        match self.arrivals.get_mut(&conn) {
            None => true,
            Some(Arrival::Resumed(delivered)) => {
                (delivered.get(&item.origin)).is_none_or(|number| *number < item.number)
            }
            Some(Arrival::Standby(kept, bytes)) => {
                *bytes += item.memory_bytes();
                kept.push((item.clone(), pattern.map(<[u8]>::to_vec)));
                false
            }
        }
    }

    pub(super) fn forget(&mut self, conn: ConnId) {
        self.arrivals.remove(&conn);
        self.departures.remove(&conn);
    }
}

impl PubSub {
    /// Begins a node's shutdown: tells the routers to move, and closes the other subscribers.
    pub(crate) fn shut_down(&mut self, cx: &mut Context) {
        if cx.env.is_router() || !self.streams.member.confirms || self.handovers.is_stopping() {
            return;
        }
        self.handovers.stop_tick = Some(cx.env.now_tick);
        for conn in Vec::from_iter(self.listeners.conns()) {
            if cx.clients.is_link(conn) {
                (cx.clients).push_on_link(conn, wire::MOVE, |replies| replies.bulk(b""));
            } else if !super::is_of_sentinel(cx, conn) {
                self.close(cx, conn);
            }
        }
    }

    /// Runs a router's request: a step of a handover, or else the report of a gap.
    pub(crate) fn serve_link(&mut self, cx: &mut Context, conn: ConnId, step: &[u8], arg: &[u8]) {
        match step {
            b"standby" => {
                _ = (self.handovers.arrivals).insert(conn, Arrival::Standby(Vec::new(), 0));
            }
            b"handover" => self.hand_over(cx, conn),
            b"resume" => self.resume(cx, conn, arg),
            _ => self.spread_gap(cx, arg),
        }
    }

    fn hand_over(&mut self, cx: &mut Context, conn: ConnId) {
        self.handovers.flush += 1;
        self.handovers.departures.insert(conn, self.handovers.flush);
        let mut text = Vec::new();
        put_numbers(&mut text, [cx.env.config.incarnation, self.handovers.flush]);
        self.send_control(cx, FLUSH, &text);
    }

    /// Handles a node's request for an answer through the stream, or such an answer.
    pub(super) fn receive_flush(&mut self, cx: &mut Context, item: &Item) {
        let (own, text) = (cx.env.config.incarnation, &item.message.text);
        match read_numbers(&mut Reader::new(text)) {
            Ok([asker, _]) if item.message.channel == FLUSH && asker != own => {
                self.send_control(cx, FLUSHED, text);
            }
            Ok([asker, flush]) if asker == own => {
                self.handovers.flushed.insert(item.origin, flush);
            }
            _ => {}
        }
    }

    fn resume(&mut self, cx: &mut Context, conn: ConnId, positions: &[u8]) {
        let rows = read_rows(&mut Reader::new(positions));
        let (Ok(mut rows), Some(Arrival::Standby(kept, _))) =
            (rows, self.handovers.arrivals.remove(&conn))
        else {
            return self.close(cx, conn);
        };
        if cx.env.config.planted.has(bugs::HANDOVER_REPEATS) {
            rows.clear();
        }
        let delivered = rows.into_iter().map(|[origin, number]| (origin, number));
        (self.handovers.arrivals).insert(conn, Arrival::Resumed(delivered.collect()));
        for (item, pattern) in kept {
            if self.handovers.passes(conn, &item, None) {
                let one = [conn].into_iter();
                audience::notify(cx, &item.message, pattern.as_deref(), one, || 1);
            }
        }
    }

    /// Completes the handovers whose flush is answered, and breaks off those that take too long or too much.
    pub(super) fn advance_handovers(&mut self, cx: &mut Context) {
        let is_full = |arrival: &Arrival| match arrival {
            Arrival::Standby(_, bytes) => *bytes > LISTENER_BYTES_MAX,
            Arrival::Resumed(_) => false,
        };
        let full = (self.handovers.arrivals.iter()).filter(|(_, arrival)| is_full(arrival));
        let mut failed = Vec::from_iter(full.map(|(conn, _)| *conn));
        let is_hopeless = |tick| cx.env.ms_since(tick) > HANDOVER_MS_MAX || self.streams.is_alone();
        if self.handovers.stop_tick.is_some_and(is_hopeless) {
            failed.extend((self.listeners.conns()).filter(|conn| cx.clients.is_link(*conn)));
        }
        for conn in failed {
            self.handovers.forget(conn);
            self.close(cx, conn);
        }
        if self.handovers.departures.is_empty()
            || self.backlog.has_own()
            || self.terms.has_possible_gaps()
        {
            return;
        }
        let flushed = |origin| self.handovers.flushed.get(&origin).copied().unwrap_or(0);
        let answered = self.streams.senders(&cx.env).map(flushed).min();
        let is_done = |_: &ConnId, flush: &mut u64| answered.is_none_or(|least| least >= *flush);
        for (conn, _) in Vec::from_iter(self.handovers.departures.extract_if(.., is_done)) {
            let own = (cx.env.config.incarnation, self.last_number);
            let all = Vec::from_iter(self.streams.inbox.all_delivered().chain([own]));
            let mut positions = Vec::new();
            put_rows(&mut positions, all.into_iter().map(<[u64; 2]>::from));
            self.stop_listening(cx, conn);
            (cx.clients).push_on_link(conn, wire::MOVED, |replies| replies.bulk(&positions));
        }
    }
}
