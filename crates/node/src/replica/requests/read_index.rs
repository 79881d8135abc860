//! Follower reads: a follower requests a read index from its primary, and then answers reads itself.
//!
//! A follower does not know the current commit index. It requests the primary's commit index, once for all
//! queued reads, and reads when it has applied that index. With three voters, follower and primary are a
//! quorum, so the primary answers immediately. Otherwise it first confirms its leadership with a round of its
//! own.
//!
//! So with three voters, a read through a one-Redis port takes one round trip at any node with a replica. Its
//! client has not chosen a follower, and must not wait for one that lags: the reads then go to the primary
//! for `LAGGING_PAUSE_TICKS`.
//!
//! A request carries the node's incarnation (restart count) and a number. If an answer to an earlier
//! incarnation counted:
//!
//! 1. B follows, asks with number 1; the answer "index 50" is delayed. B restarts.
//! 2. A write is committed at 60 by the others and acknowledged.
//! 3. A client reads at B, which asks with number 1 again. The old answer arrives.
//! 4. B has applied 50 and reads: the write is missing.
//!
//! A change of primary voids every request, and the reads go back to admission. A request whose answer is
//! lost is resent under the same number: any answer to it reflects a moment after the reads arrived.

use kvorum_base::{Index, Term};
use kvorum_front::ReplyTo;

use super::Requests;
use super::reads::By;
use crate::bugs;
use crate::effect::Link;
use crate::env::Env;
use crate::format::peer::{PeerMessage, ReplicaRequestId, ReplicaRequestKind};
use crate::limits::LAGGING_PAUSE_TICKS;
use crate::peers::Peers;
use crate::replica::consensus::Consensus;
use crate::replica::executor::Executor;
use crate::turn::Outbox;

#[derive(Debug, Default)]
pub(super) struct ReadIndexRequests {
    /// The number of the last ReadIndex request sent to the primary. Numbers only increase.
    number: u64,
    sent_tick: u64,
    /// The last read index received, and its term. The entry at that index may not have arrived yet.
    received: Option<(Index, Term)>,
    /// Until this tick this node sends its clients' reads to the primary, because this follower has lagged.
    lags_until_tick: u64,
}

impl Requests {
    /// Returns whether this replica is an up-to-date follower that can answer a read in one round trip.
    pub(crate) fn follows_closely(&self, raft: &Consensus, executor: &Executor, env: &Env) -> bool {
        raft.follows(env.config.node, executor)
            && env.config.announces_replicas
            && executor.has_reached_floor()
            && env.now_tick >= self.read_index.lags_until_tick
            && raft
                .leader()
                .is_some_and(|primary| raft.is_quorum_with(primary))
    }

    /// Hands reads back to be retried at the primary, if this follower is slow to get or apply their index.
    pub(crate) fn maybe_give_reads_back(
        &mut self,
        raft: &Consensus,
        executor: &Executor,
        env: &Env,
        out: &mut Outbox,
    ) {
        if raft.is_leader() || self.reads.is_idle() {
            return;
        }
        let applied = if executor.is_away_long() {
            Index::ZERO
        } else {
            raft.applied()
        };
        let is_running = |to: ReplyTo| executor.has_read(to.key());
        self.reads
            .take_lagging(applied, env.now(), is_running, |to, spec, args| {
                self.read_index.lags_until_tick = env.now_tick + LAGGING_PAUSE_TICKS;
                out.give_back(to, spec, args, env.now_tick);
            });
    }

    /// Advances the commit index to the last read index from the primary, once the log has that entry.
    pub(crate) fn commit_to_read_index(&mut self, raft: &mut Consensus) {
        if let Some((index, term)) = self
            .read_index
            .received
            .take_if(|(index, _)| *index <= raft.last_index())
        {
            raft.learn_commit(index, term);
        }
    }

    pub(crate) fn request_read_index(&mut self, raft: &Consensus, env: &Env, peers: &mut Peers) {
        self.read_index.number += 1;
        let number = self.read_index.number;
        self.reads.mark_requested(By::Primary, number, env.now());
        if env.config.planted.has(bugs::FOLLOWER_READS_UNASKED) {
            let nobody = |_, _| {};
            return (self.reads).confirmed(By::Primary, number, Index::ZERO, env.now(), nobody);
        }
        self.send_request(ReplicaRequestKind::ReadIndex, raft, env, peers);
    }

    /// Resends the ReadIndex request if the primary has not answered within a heartbeat interval.
    pub(crate) fn request_again(&mut self, raft: &Consensus, env: &Env, peers: &mut Peers) {
        let due_tick = self.read_index.sent_tick + u64::from(env.config.heartbeat_ticks);
        if self.reads.awaits_primary() && env.now_tick >= due_tick {
            self.send_request(ReplicaRequestKind::ReadIndex, raft, env, peers);
        }
    }

    /// Asks the primary for a read index or for the leadership, as `kind` says. Reuses the last request id.
    pub(crate) fn send_request(
        &mut self,
        kind: ReplicaRequestKind,
        raft: &Consensus,
        env: &Env,
        peers: &mut Peers,
    ) {
        let Some(primary) = raft.primary() else {
            return;
        };
        self.read_index.sent_tick = env.now_tick;
        let ask = ReplicaRequestId {
            group: raft.group(),
            replica: raft.id(),
            incarnation: peers.incarnation(),
            number: self.read_index.number,
            term: (kind == ReplicaRequestKind::ReadIndex).then(|| raft.term()),
        };
        peers.push(
            primary,
            Link::Urgent,
            PeerMessage::ReplicaRequest(ask, kind),
        );
    }

    pub(crate) fn receive_read_index(
        &mut self,
        ask: &ReplicaRequestId,
        index: Index,
        raft: &mut Consensus,
        env: &Env,
        peers: &Peers,
    ) {
        let is_own = ask.replica == raft.id() && ask.incarnation == peers.incarnation();
        if is_own {
            let nobody = |_, _| {};
            (self.reads).confirmed(By::Primary, ask.number, index, env.now(), nobody);
            self.commit_to_read_index(raft);
            self.read_index.received = ask.term.map(|term| (index, term));
        }
    }
}
