//! The replies that wait until other nodes have confirmed their requests' messages.
//!
//! The messages of one turn form a *round*. It waits only for the nodes that got any of them, so a slow node
//! does not delay later rounds that have nothing for it.

use std::collections::BTreeMap;

use kvorum_base::NodeId;

use crate::env::Env;
use crate::request::RequestId;

#[derive(Debug)]
pub(super) enum Reply {
    /// The number of subscribers, for PUBLISH.
    Count(RequestId, i64),
    /// The encoded reply of a transaction.
    Transaction(RequestId, Vec<u8>),
    /// The reply of a script, which the node keeps under this ticket.
    Script(u64),
}

#[derive(Default, Debug)]
struct Round {
    replies: Vec<Reply>,
    /// The nodes that have yet to confirm, each with the number of its last message.
    awaited: BTreeMap<NodeId, u64>,
    /// The serial of a status that a majority must hear: the one with the loss if a node was given up, or
    /// else the first.
    loss_serial: u64,
    deadline_tick: u64,
}

#[derive(Default, Debug)]
pub(super) struct Rounds {
    open: Round,
    closed: Vec<Round>,
}

impl Rounds {
    pub(super) fn is_empty(&self) -> bool {
        self.closed.is_empty() && self.open.replies.is_empty()
    }

    pub(super) fn hold(&mut self, reply: Reply) {
        self.open.replies.push(reply);
    }

    pub(super) fn await_node(&mut self, node: NodeId, number: u64) {
        self.open.awaited.insert(node, number);
    }

    /// Ends the open round, once all messages are assigned to nodes.
    pub(super) fn close(&mut self, env: &Env) {
        let mut round = std::mem::take(&mut self.open);
        (round.loss_serial, round.deadline_tick) = (round.loss_serial.max(1), env.deadline_tick());
        if !round.replies.is_empty() {
            self.closed.push(round);
        }
    }

    /// Stops waiting for a node's messages after number `settled`, whose loss the status `serial` reports.
    pub(super) fn give_up(&mut self, node: NodeId, settled: u64, serial: u64) {
        for round in self.closed.iter_mut().chain([&mut self.open]) {
            if round.awaited.remove(&node) > Some(settled) {
                round.loss_serial = serial;
            }
        }
    }

    /// Takes the replies that are due, each with whether its messages are confirmed. A majority has heard
    /// the status `witnessed`; without `has_majority`, waiting for a later one is pointless.
    pub(super) fn take_due(
        &mut self,
        env: &Env,
        (witnessed, has_majority): (u64, bool),
        is_settled: impl Fn(NodeId, u64) -> bool,
    ) -> Vec<(Reply, bool)> {
        let ended = self.closed.extract_if(.., |round| {
            (round.awaited).retain(|node, number| !is_settled(*node, *number));
            round.awaited.is_empty()
                && (round.loss_serial <= witnessed
                    || !has_majority
                    || env.has_passed(round.deadline_tick))
        });
        let replies = ended.flat_map(|round| {
            let is_confirmed = round.loss_serial <= witnessed;
            (round.replies.into_iter()).map(move |reply| (reply, is_confirmed))
        });
        replies.collect()
    }

    pub(super) fn take_all(&mut self) -> Vec<Reply> {
        let Self { open, closed } = std::mem::take(self);
        let rounds = closed.into_iter().chain([open]);
        rounds.flat_map(|round| round.replies).collect()
    }
}
