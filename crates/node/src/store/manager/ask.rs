//! Forwards requests to the shard manager's primary, and returns its answers.
//!
//! A request is forwarded once. A forwarded request may have been applied, whatever happens to the link:
//! without an answer its outcome is unknown, and the requester must check before it retries. A request that
//! is held because no primary is known was certainly not applied.

use std::collections::BTreeMap;

use kvorum_base::{Index, NodeId, Term};
use kvorum_cluster::{MANAGER, Refusal, Reply, Request};

use crate::effect::Effect;
use crate::format::manager::{Answer, ManagerMessage};
use crate::store::Store;

/// The recipient of a request's answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Who {
    /// No answer is needed: the request is repeated until the state reflects it.
    Nobody,
    /// This primary's planner.
    Planner,
    /// An operator, through this node's shell.
    Operator(u64),
    /// Another node, with its request number.
    Peer(NodeId, u64),
}

/// A request that is in the manager's log and not applied yet.
#[derive(Debug)]
struct Proposed {
    index: Index,
    term: Term,
    who: Who,
    since_tick: u64,
}

/// A request that waits for a primary to be known, or for its answer.
#[derive(Debug)]
struct WaitingRequest {
    request: Request,
    who: Who,
    since_tick: u64,
}

/// Outstanding requests to the shard manager.
#[derive(Debug, Default)]
pub(crate) struct Asks {
    held: Vec<WaitingRequest>,
    /// Requests forwarded to another node, by number.
    handed: BTreeMap<u64, (NodeId, WaitingRequest)>,
    proposed: Vec<Proposed>,
    /// Answers to be delivered at the end of the turn.
    answers: Vec<(Who, Answer)>,
    /// The highest request number seen from each node, to detect duplicate frames.
    numbers: BTreeMap<NodeId, u64>,
    next_number: u64,
}

impl Asks {
    /// Resolves the proposed requests up to an entry that the manager's local replica has applied.
    pub(crate) fn applied(&mut self, index: Index, term: Term, reply: Reply) {
        let mut reply = Some(reply);
        for own in self.proposed.extract_if(.., |own| own.index <= index) {
            let answer = match (own.index == index, own.term == term) {
                (true, true) => reply.take().map_or(Answer::Unknown, Answer::Replied),
                // Another entry has replaced the request.
                (true, false) => Answer::NotDone,
                // A snapshot has skipped the request's index.
                (false, _) => Answer::Unknown,
            };
            self.answers.push((own.who, answer));
        }
    }

    /// Queues the reply to an operator's request that was handled locally.
    pub(crate) fn answer_operator(&mut self, token: u64, reply: Reply) {
        let answer = Answer::Replied(reply);
        self.answers.push((Who::Operator(token), answer));
    }

    /// Handles another node's answer to a forwarded request.
    pub(super) fn answered(&mut self, from: NodeId, number: u64, answer: Answer) {
        let is_asked = |_: &u64, (asked, _): &mut (NodeId, WaitingRequest)| *asked == from;
        let Some((_, (_, held))) = self.handed.extract_if(number..=number, is_asked).next() else {
            return;
        };
        match answer {
            // That node is no longer the primary. Retry with the next one.
            Answer::NotDone => self.held.push(held),
            answer => self.answers.push((held.who, answer)),
        }
    }

    /// Whether any proposal of the planner is outstanding.
    pub(super) fn plans(&self) -> bool {
        self.proposed.iter().any(|own| own.who == Who::Planner)
    }
}

impl Store {
    /// Proposes a request to the shard manager, or forwards it to the manager's primary.
    pub(crate) fn manage(&mut self, request: Request, who: Who) {
        if !request.reads_back() {
            let refused = Answer::Replied(Reply::Refused(Refusal::Malformed));
            return self.manager.asks.answers.push((who, refused));
        }
        let since_tick = self.env.now_tick;
        self.hand_on(WaitingRequest {
            request,
            who,
            since_tick,
        });
    }

    fn hand_on(&mut self, held: WaitingRequest) {
        let own = self.env.config.node;
        let (groups, shared) = (&mut self.groups, &mut self.shared);
        let here = groups.iter_mut().find(|group| group.id == MANAGER);
        if let Some(group) = here
            && group.leading()
        {
            if let Some(index) =
                group
                    .raft
                    .propose_request(&held.request, &group.executor, &self.env, &shared.log)
            {
                self.manager.asks.proposed.push(Proposed {
                    index,
                    term: group.raft.term(),
                    who: held.who,
                    since_tick: held.since_tick,
                });
                return;
            }
        } else if let Some(node) = shared.peers.primary_of(MANAGER).filter(|node| *node != own)
            && !matches!(held.who, Who::Peer(..))
        {
            let number = shared.log.incarnation() << 32 | self.manager.asks.next_number;
            self.manager.asks.next_number += 1;
            let request = held.request.clone();
            let ask = ManagerMessage::Ask { number, request };
            if held.who != Who::Nobody {
                self.manager.asks.handed.insert(number, (node, held));
            }
            return shared.peers.send_manager(node, ask);
        }
        match held.who {
            Who::Operator(_) => self.manager.asks.held.push(held),
            // The sender may know better by now who is primary.
            who => self.manager.asks.answers.push((who, Answer::NotDone)),
        }
    }

    /// Handles a request forwarded by another node, unless it is a duplicate.
    pub(super) fn asked(&mut self, from: NodeId, number: u64, request: Request) {
        let last = self.manager.asks.numbers.entry(from).or_default();
        if *last < number {
            *last = number;
            self.manage(request, Who::Peer(from, number));
        }
    }

    /// Retries the requests that wait for a primary.
    pub(super) fn ask_held(&mut self) {
        for held in std::mem::take(&mut self.manager.asks.held) {
            self.hand_on(held);
        }
    }

    /// Answers requests past their deadline: held ones as not done, the others as unknown.
    pub(super) fn give_up_asks(&mut self) {
        let deadline = self.env.config.deadline_ticks;
        let Some(tick) = self.env.now_tick.checked_sub(deadline) else {
            return;
        };
        let asks = &mut self.manager.asks;
        let late = asks.held.extract_if(.., |held| held.since_tick <= tick);
        asks.answers
            .extend(late.map(|held| (held.who, Answer::NotDone)));
        let late = asks
            .handed
            .extract_if(.., |_, (_, held)| held.since_tick <= tick);
        asks.answers
            .extend(late.map(|(_, (_, held))| (held.who, Answer::Unknown)));
        let late = asks.proposed.extract_if(.., |own| own.since_tick <= tick);
        asks.answers
            .extend(late.map(|own| (own.who, Answer::Unknown)));
    }

    pub(super) fn deliver_answers(&mut self) {
        for (who, answer) in std::mem::take(&mut self.manager.asks.answers) {
            match who {
                Who::Nobody => {}
                Who::Planner => self.manager.planner.answered(&answer),
                Who::Operator(token) => self.shared.out.later(Effect::Managed {
                    token,
                    answer: Box::new(answer),
                }),
                Who::Peer(node, number) => {
                    let answer = ManagerMessage::Answer { number, answer };
                    self.shared.peers.send_manager(node, answer);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proposed(entries: &[(u64, u64)]) -> Asks {
        let of = |(token, (index, term)): (u64, &(u64, u64))| Proposed {
            index: Index(*index),
            term: Term(*term),
            who: Who::Operator(token),
            since_tick: 0,
        };
        Asks {
            proposed: (1..).zip(entries).map(of).collect(),
            ..Asks::default()
        }
    }

    #[test]
    fn an_entry_in_its_place_is_answered_and_another_there_is_a_refusal() {
        let mut asks = proposed(&[(5, 2), (6, 2)]);
        asks.applied(Index(4), Term(2), Reply::Done);
        assert!(asks.answers.is_empty());
        asks.applied(Index(5), Term(2), Reply::Done);
        asks.applied(Index(6), Term(3), Reply::Done);
        let answers = [
            (Who::Operator(1), Answer::Replied(Reply::Done)),
            (Who::Operator(2), Answer::NotDone),
        ];
        assert_eq!(asks.answers, answers);
    }

    #[test]
    fn nobody_knows_what_became_of_an_entry_that_a_snapshot_jumped_over() {
        let mut asks = proposed(&[(5, 2), (9, 3)]);
        asks.applied(Index(9), Term(3), Reply::Done);
        let answers = [
            (Who::Operator(1), Answer::Unknown),
            (Who::Operator(2), Answer::Replied(Reply::Done)),
        ];
        assert_eq!(asks.answers, answers);
    }

    #[test]
    fn only_who_was_asked_can_answer_and_a_refusal_goes_on_waiting() {
        let request = Request::from(kvorum_cluster::Command::Rebalance);
        let held = |token| WaitingRequest {
            request: request.clone(),
            who: Who::Operator(token),
            since_tick: 0,
        };
        let mut asks = Asks::default();
        asks.handed.insert(1, (NodeId(2), held(7)));
        asks.handed.insert(2, (NodeId(2), held(8)));
        asks.answered(NodeId(3), 1, Answer::Unknown);
        assert!(asks.answers.is_empty());
        asks.answered(NodeId(2), 1, Answer::NotDone);
        assert!(asks.answers.is_empty());
        assert_eq!(asks.held.len(), 1);
        asks.answered(NodeId(2), 2, Answer::Replied(Reply::Done));
        asks.answered(NodeId(2), 2, Answer::Replied(Reply::Done));
        assert_eq!(asks.answers.len(), 1);
    }
}
