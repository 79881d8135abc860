//! What a follower asks its primary, so that it may answer reads itself.
//!
//! A follower does not know what is committed just now. It asks the primary for its commit index, once for
//! all reads that have gathered, and reads when it has applied that much. Of three voters the two are a
//! majority, so the primary answers at once. Otherwise it first has a round of its own confirm that it leads.
//!
//! So with three voters a one-Redis client's read takes one round trip at any node with a replica. Such a
//! client has not asked for a follower, and must not wait for one that lags: its reads then go to the primary
//! for a while.
//!
//! A question names the life of the node and a number in it. If an answer of an earlier life counted:
//!
//! 1. B follows, asks with number 1; the answer "index 50" is long on its way. B restarts.
//! 2. A write is committed at 60 by the others and acknowledged.
//! 3. A client reads at B, which asks with number 1 again. The old answer arrives.
//! 4. B has applied 50 and reads: the write is missing.
//!
//! A change of the primary voids every question; the reads go back to admission and are asked anew. An
//! answer that gets lost is asked for again, under the same number: it is never true for less than when
//! the reads came.

use kvorum_base::{Bug, Index, NodeId, Term};
use kvorum_front::ReplyTo;
use kvorum_kv::Rule;

use super::Group;
use super::reads::By;
use crate::format::peer::{Ask, Wish};
use crate::limits::LAGGING_PAUSE_TICKS;
use crate::shared::Shared;

/// A follower's questions.
#[derive(Debug, Default)]
pub(super) struct Asking {
    /// The number of the last one; the next is higher.
    number: u64,
    /// When it was last sent.
    sent_tick: u64,
    /// The last read index that was told, and its term. It may come before its entry, on the other link.
    told: Option<(Index, Term)>,
    /// Reads had to wait for this replica, so the front end sends it none before this tick.
    lags_until_tick: u64,
}

impl Group {
    /// Whether this replica, on that node, follows a primary elsewhere and has a state to be read.
    pub(crate) fn follows(&self, own: NodeId) -> bool {
        let has_primary = self.primary().is_some_and(|primary| primary != own);
        has_primary && !self.raft.is_leader() && self.executor.has_state()
    }

    /// Whether this replica follows, and answers a read in one round trip.
    pub(crate) fn follows_closely(&self, shared: &Shared) -> bool {
        self.follows(shared.config.node)
            && shared.config.announces_replicas
            && self.names_term()
            && shared.now_tick >= self.asking.lags_until_tick
            && self
                .raft
                .leader()
                .is_some_and(|primary| self.raft.is_quorum_with(primary))
    }

    /// Whether the primary is known to read a question with a term.
    fn names_term(&self) -> bool {
        self.summary()
            .is_some_and(|state| state.follows(Rule::AsksInTerm))
    }

    /// Gives the reads of one-Redis clients back if their index does not come, or the state does not reach
    /// it.
    pub(super) fn maybe_give_reads_back(&mut self, shared: &mut Shared) {
        if self.raft.is_leader() || self.reads.is_idle() {
            return;
        }
        let applied = if self.executor.is_away_long() {
            Index::ZERO
        } else {
            self.raft.applied()
        };
        let is_running = |to: ReplyTo| self.executor.has_read(to.key());
        self.reads
            .take_lagging((applied, shared.now()), is_running, |to, spec, args| {
                self.asking.lags_until_tick = shared.now_tick + LAGGING_PAUSE_TICKS;
                shared.notices.give_back(to, spec, args, shared.now_tick);
            });
    }

    /// Commits up to the last read index, once its entry is here.
    pub(super) fn commit_told(&mut self) {
        if let Some((index, term)) = self
            .asking
            .told
            .take_if(|(index, _)| *index <= self.raft.last_index())
        {
            self.raft.learn_commit(index, term);
        }
    }

    /// Asks the primary about the gathered reads.
    pub(super) fn ask_for_read_index(&mut self, shared: &mut Shared) {
        self.asking.number += 1;
        let number = self.asking.number;
        self.reads.asked(By::Primary, number, shared.now());
        if shared.config.planted.has(Bug::FollowerReadsUnasked) {
            let nobody = |_, _| {};
            return (self.reads).confirmed(
                (By::Primary, number),
                Index::ZERO,
                shared.now(),
                nobody,
            );
        }
        self.ask(Wish::ReadIndex, shared);
    }

    /// Asks once more if the question or its answer may be lost.
    pub(super) fn ask_again(&mut self, shared: &mut Shared) {
        let due_tick = self.asking.sent_tick + u64::from(shared.config.heartbeat_ticks);
        if self.reads.awaits_primary() && shared.now_tick >= due_tick {
            self.ask(Wish::ReadIndex, shared);
        }
    }

    /// Asks the primary to hand its leadership over to this replica; it does if it can.
    pub(crate) fn ask_to_lead(&mut self, shared: &mut Shared) {
        self.ask(Wish::Leadership, shared);
    }

    /// The same, if nothing speaks against it there: this is where the primary should be.
    pub(super) fn ask_home(&mut self, shared: &mut Shared) {
        self.ask(Wish::Home, shared);
    }

    /// Sends the primary a question, under the number of the last one.
    fn ask(&mut self, wish: Wish, shared: &mut Shared) {
        let Some(primary) = self.primary() else {
            return;
        };
        self.asking.sent_tick = shared.now_tick;
        let ask = Ask {
            group: self.id,
            replica: self.replica,
            incarnation: shared.log.incarnation(),
            number: self.asking.number,
            term: (wish == Wish::ReadIndex && self.names_term()).then(|| self.raft.term()),
        };
        shared.peers.ask(primary, ask, wish);
    }

    /// A member asks. Who does not lead says nothing: the asker hears of the new primary, and asks that.
    pub(crate) fn asked_by_follower(
        &mut self,
        from: NodeId,
        ask: Ask,
        wish: Wish,
        shared: &mut Shared,
    ) {
        if !self.leading() {
            if matches!(wish, Wish::Home) {
                self.pass_on(Some(ask.replica));
            }
            return;
        }
        match wish {
            Wish::ReadIndex => match ask.term {
                // The asker would take the index for that of an entry of its own term.
                Some(term) if term != self.raft.term() => {}
                Some(term) if let Some(index) = self.raft.read_index_for(ask.replica, term) => {
                    shared.peers.tell_read_index(from, ask, index);
                }
                _ => self.reads.push_ask(from, ask, shared.now_tick),
            },
            Wish::Home => self.asked_home(ask.replica, &shared.config),
            Wish::Leadership => {
                // A refusal changes nothing; whether it worked shows in the status.
                let _ = self.raft.transfer(Some(ask.replica));
            }
        }
    }

    /// The primary has answered.
    pub(crate) fn read_index_told(&mut self, ask: &Ask, index: Index, shared: &Shared) {
        let is_own = ask.replica == self.replica && ask.incarnation == shared.log.incarnation();
        if is_own {
            let nobody = |_, _| {};
            (self.reads).confirmed((By::Primary, ask.number), index, shared.now(), nobody);
            self.commit_told();
            self.asking.told = ask.term.map(|term| (index, term));
        }
    }
}
