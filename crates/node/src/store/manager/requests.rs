//! Forwards requests to the shard manager's primary, and returns its answers.
//!
//! A request is forwarded once. A forwarded request may have been applied, whatever happens to the link:
//! without an answer its outcome is unknown, and the requester must check before it retries. A request that
//! is held because no primary is known was certainly not applied.

use std::collections::BTreeMap;

use kvorum_base::{Index, NodeId, Term};
use kvorum_manager::{MANAGER, Refusal, Reply, Request};

use crate::env::Env;
use crate::format::manager::{Answer, ManagerMessage};
use crate::shared::Shared;
use crate::store::replicas::Replicas;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Who {
    /// Nobody awaits an answer: the request is repeated until the shard manager's state shows its effect.
    Nobody,
    /// The shard manager's own planner on this node, which decides on moves and repairs.
    Planner,
    /// An operator on this node, with the token that identifies the request.
    Operator(u64),
    /// Another node, with the number under which it forwarded the request.
    Peer(NodeId, u64),
}

#[derive(Debug)]
struct Proposed {
    index: Index,
    term: Term,
    who: Who,
    since_tick: u64,
}

#[derive(Debug)]
struct WaitingRequest {
    request: Request,
    who: Who,
    since_tick: u64,
}

#[derive(Debug, Default)]
pub(crate) struct ManagerRequests {
    held: Vec<WaitingRequest>,
    /// The requests to the shard manager that were forwarded to its primary's node, by request number.
    forwarded: BTreeMap<u64, (NodeId, WaitingRequest)>,
    proposed: Vec<Proposed>,
    answers: Vec<(Who, Answer)>,
    /// The highest request number seen from each node, to detect duplicate frames.
    numbers: BTreeMap<NodeId, u64>,
    next_number: u64,
}

impl ManagerRequests {
    /// Answers the requests proposed up to `index`, now that the shard manager's replica has applied that
    /// entry.
    pub(super) fn applied(&mut self, index: Index, term: Term, reply: Reply) {
        let mut reply = Some(reply);
        for own in self.proposed.extract_if(.., |own| own.index <= index) {
            let answer = match (own.index == index, own.term == term) {
                (true, true) => reply.take().map_or(Answer::Unknown, Answer::Replied),
                // Another entry has replaced the request.
                (true, false) => Answer::NotDone,
                // A snapshot has skipped the request's index, so it may or may not have been applied.
                (false, _) => Answer::Unknown,
            };
            self.answers.push((own.who, answer));
        }
    }

    pub(crate) fn answer_operator(&mut self, token: u64, reply: Reply) {
        let answer = Answer::Replied(reply);
        self.answers.push((Who::Operator(token), answer));
    }

    pub(super) fn answered(&mut self, from: NodeId, number: u64, answer: Answer) {
        let is_asked = |_: &u64, (asked, _): &mut (NodeId, WaitingRequest)| *asked == from;
        let Some((_, (_, held))) = self.forwarded.extract_if(number..=number, is_asked).next()
        else {
            return;
        };
        match answer {
            // That node is no longer the primary. Retry with the next one.
            Answer::NotDone => self.held.push(held),
            answer => self.answers.push((held.who, answer)),
        }
    }

    pub(super) fn has_open_plan(&self) -> bool {
        self.proposed.iter().any(|own| own.who == Who::Planner)
    }

    pub(crate) fn submit(
        &mut self,
        request: Request,
        who: Who,
        groups: &mut Replicas,
        env: &Env,
        shared: &mut Shared,
    ) {
        if !request.reads_back() {
            let refused = Answer::Replied(Reply::Refused(Refusal::Malformed));
            return self.answers.push((who, refused));
        }
        let waiting = WaitingRequest {
            request,
            who,
            since_tick: env.now_tick,
        };
        self.route(waiting, groups, env, shared);
    }

    fn route(
        &mut self,
        held: WaitingRequest,
        groups: &mut Replicas,
        env: &Env,
        shared: &mut Shared,
    ) {
        let own = env.config.node;
        if let Some(group) = groups.by_id_mut(MANAGER).filter(|group| group.leading()) {
            let (raft, executor) = (&mut group.raft, &group.executor);
            if let Some(index) = raft.propose_request(&held.request, executor, env, &shared.log) {
                self.proposed.push(Proposed {
                    index,
                    term: raft.term(),
                    who: held.who,
                    since_tick: held.since_tick,
                });
                return;
            }
        } else if let Some(node) = shared.peers.primary_of(MANAGER).filter(|node| *node != own)
            && !matches!(held.who, Who::Peer(..))
        {
            let number = shared.peers.first_number() + self.next_number;
            self.next_number += 1;
            let request = held.request.clone();
            let ask = ManagerMessage::Request { number, request };
            if held.who != Who::Nobody {
                self.forwarded.insert(number, (node, held));
            }
            return shared.peers.send_manager(node, ask);
        }
        match held.who {
            Who::Operator(_) => self.held.push(held),
            // No primary is known. Do not queue another node's request: that node retries it.
            who => self.answers.push((who, Answer::NotDone)),
        }
    }

    /// Records the number of a request that another node has forwarded. Returns false for a duplicate.
    pub(super) fn is_new(&mut self, from: NodeId, number: u64) -> bool {
        let last = self.numbers.entry(from).or_default();
        let is_new = *last < number;
        *last = number.max(*last);
        is_new
    }

    pub(super) fn retry_held(&mut self, groups: &mut Replicas, env: &Env, shared: &mut Shared) {
        for held in std::mem::take(&mut self.held) {
            self.route(held, groups, env, shared);
        }
    }

    /// Answers requests past their deadline: those never sent as not done, the others as unknown.
    pub(super) fn time_out(&mut self, env: &Env) {
        let Some(tick) = env.now_tick.checked_sub(env.config.deadline_ticks) else {
            return;
        };
        let answers = &mut self.answers;
        let late = self.held.extract_if(.., |held| held.since_tick <= tick);
        answers.extend(late.map(|held| (held.who, Answer::NotDone)));
        let late = (self.forwarded).extract_if(.., |_, (_, held)| held.since_tick <= tick);
        answers.extend(late.map(|(_, (_, held))| (held.who, Answer::Unknown)));
        let late = self.proposed.extract_if(.., |own| own.since_tick <= tick);
        answers.extend(late.map(|own| (own.who, Answer::Unknown)));
    }

    pub(super) fn take_answers(&mut self) -> Vec<(Who, Answer)> {
        std::mem::take(&mut self.answers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proposed(entries: &[(u64, u64)]) -> ManagerRequests {
        let of = |(token, (index, term)): (u64, &(u64, u64))| Proposed {
            index: Index(*index),
            term: Term(*term),
            who: Who::Operator(token),
            since_tick: 0,
        };
        ManagerRequests {
            proposed: (1..).zip(entries).map(of).collect(),
            ..ManagerRequests::default()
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
        let request = Request::from(kvorum_manager::Command::Rebalance);
        let held = |token| WaitingRequest {
            request: request.clone(),
            who: Who::Operator(token),
            since_tick: 0,
        };
        let mut asks = ManagerRequests::default();
        asks.forwarded.insert(1, (NodeId(2), held(7)));
        asks.forwarded.insert(2, (NodeId(2), held(8)));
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
