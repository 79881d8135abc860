//! What a primary appends, and when: batches of writes, and advances of the clock.

use bytes::Bytes;
use kvorum_base::{Index, Term, UnixMillis};
use kvorum_cluster::Request;
use kvorum_front::ReplyTo;
use kvorum_raft::ProposeRefused;

use super::Group;
use crate::backend::Notices;
use crate::backend::cluster_commands;
use crate::clock::Clocks;
use crate::config::Config;
use crate::format::entry::{EntryBuilder, encode_request};
use crate::limits::UNCOMMITTED_BYTES_MAX;
use crate::log::Log;

use crate::shared::Shared;
use crate::status::Counters;

impl Group {
    /// Proposes every batch that is due, or refuses them all if this replica does not lead.
    pub(super) fn propose_due(&mut self, shared: &mut Shared) {
        if !self.leading() {
            // With the next primary unknown the batch waits for it, or for the deadline.
            if self.primary().is_some() {
                self.refuse_unproposed(&shared.config, &mut shared.notices, &mut shared.counters);
            }
            return;
        }
        let turn = shared.counters.turns;
        // An entry waits behind the one that another thread applies, so a further one would only be smaller.
        let is_applying =
            self.executor.is_away() && self.raft.commit() > self.raft.applied().next();
        // While the leadership is handed over they wait as well: soon it is clear who leads.
        // So they do at a primary that removes itself: it would never hear what became of later entries.
        while !self.raft.transferring()
            && self.raft.membership().is_voter(self.replica)
            && (self.raft.uncommitted_bytes() as u64) < UNCOMMITTED_BYTES_MAX
            && !self.is_throttled(shared)
            && let Some(batch) =
                self.batches
                    .take_due(self.raft.commit(), (turn, shared.now()), is_applying)
        {
            let number = batch.number;
            let (commands, bytes) = (batch.replies.len(), batch.builder.bytes());
            match self.propose(batch.builder, shared) {
                Ok(index) => {
                    shared.batches.commands.note(commands as u64, 1);
                    shared.batches.bytes.note(bytes as u64, 1);
                    let term = self.raft.term();
                    self.batches
                        .proposed(number, index, term, batch.replies, shared.now());
                }
                Err(_) => self.refuse(
                    &batch.replies,
                    &shared.config,
                    &mut shared.notices,
                    &mut shared.counters,
                ),
            }
        }
        shared.budget.more_to_do |= self.batches.waits_in(turn);
    }

    fn propose(&mut self, builder: EntryBuilder, shared: &Shared) -> Result<Index, ProposeRefused> {
        let ceiling = self.ceiling(shared, builder.bytes() as u64);
        self.propose_entry(shared.now_tick, &shared.clocks, |term, index, clock| {
            builder.seal(term, index, clock, ceiling)
        })
    }

    /// How many logical bytes the keyspace may have for what is proposed now, so that every node with a
    /// replica can hold it; `None` for any number.
    ///
    /// What a node has free is there for all of its replicas, and clients may ask for all of it in each of
    /// them before one has told. So each gets its part, and the next entry gets a part of what is left
    /// then. Admission refuses what comes when nothing is ([`crate::backend`]). While expired data is being
    /// removed it holds such writes, and those that it has let in get room.
    fn ceiling(&self, shared: &Shared, entry_bytes: u64) -> Option<u64> {
        let Shared {
            peers, topology, ..
        } = shared;
        let held = self.executor.summary()?.logical_bytes();
        if self.must_not_grow(shared) {
            // Admission cannot tell whether a script adds data.
            return Some(held);
        }
        if let Some(room) = self.evicting.room {
            return Some(held + room.growth_max(self, entry_bytes));
        }
        let nodes = self.raft.membership().nodes.values();
        let parts =
            nodes.filter_map(|node| Some(peers.room_at(*node)? / topology.replicas_on(*node)));
        let awaits_expiry = shared.eviction.awaits_expiry(self);
        Some(held + parts.min()? + u64::from(awaits_expiry) * self.admitted_growth(entry_bytes))
    }

    /// Appends the entry that is made for the next place in the log, with the time of now.
    pub(crate) fn propose_entry(
        &mut self,
        now_tick: u64,
        clocks: &Clocks,
        encode: impl FnOnce(Term, Index, UnixMillis) -> Bytes,
    ) -> Result<Index, ProposeRefused> {
        // Not before what a read was told, or the time to live that a transaction reads would grow.
        let now = self.entry_clock(now_tick, clocks);
        let clock = self
            .executor
            .summary()
            .map_or(now, |state| state.steadied(now));
        let data = encode(self.raft.term(), self.raft.next_index(), clock);
        self.raft.propose(data)
    }

    /// Proposes a request to the shard manager; `None` if it was not taken, and never will be.
    pub(crate) fn propose_request(
        &mut self,
        request: &Request,
        now_tick: u64,
        log: &Log,
        clocks: &Clocks,
    ) -> Option<Index> {
        if !log.writable() {
            return None;
        }
        let entry = |term, index, clock| encode_request(term, index, clock, request);
        self.propose_entry(now_tick, clocks, entry).ok()
    }

    /// The clock of the next entry: the median of the voters' clocks; zero, which moves nothing,
    /// while too few are known. That it never steps back is seen to at apply.
    pub(super) fn entry_clock(&self, now_tick: u64, clocks: &Clocks) -> UnixMillis {
        let membership = self.raft.membership();
        let voters = membership
            .voters
            .iter()
            .filter_map(|voter| membership.nodes.get(voter));
        clocks.median(voters.copied(), now_tick).unwrap_or_default()
    }

    /// Logs the time while keys are due: expired is what the logged clock has passed, so on an idle
    /// shard somebody has to say that time goes on.
    pub(super) fn propose_clock(&mut self, shared: &Shared) {
        if !self.leading() || !self.unlogged() || !shared.log.writable() {
            return;
        }
        let Some(state) = self.executor.summary() else {
            return;
        };
        let due = state.next_known_deadline();
        if due.is_some_and(|deadline| deadline <= self.entry_clock(shared.now_tick, &shared.clocks))
        {
            // A refusal means that others are being appended: they carry the time as well.
            let _ = self.propose(EntryBuilder::new(), shared);
        }
    }

    /// Whether nothing is on its way through the log.
    fn unlogged(&self) -> bool {
        self.batches.is_idle() && self.raft.commit() == self.raft.last_index()
    }

    /// Refuses everything that was never proposed.
    pub(crate) fn refuse_unproposed(
        &mut self,
        config: &Config,
        notices: &mut Notices,
        counters: &mut Counters,
    ) {
        while let Some(batch) = self.batches.take_unproposed() {
            self.refuse(&batch.replies, config, notices, counters);
            self.batches.recycle(batch.replies);
        }
    }

    /// Tells these clients that their commands certainly did not happen, and where to go.
    pub(crate) fn refuse(
        &self,
        refused: &[ReplyTo],
        config: &Config,
        notices: &mut Notices,
        counters: &mut Counters,
    ) {
        let primary = self.primary();
        for write in refused.iter().filter(|to| to.is_awaited()) {
            counters.redirects += 1;
            notices.refuse(
                *write,
                cluster_commands::redirect(config, write.slot, primary),
            );
        }
    }
}
