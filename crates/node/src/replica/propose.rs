//! A primary's proposals: batches of writes, and empty entries that advance the logged clock.
//!
//! A batch with a large value goes into the log in parts ([`crate::format::entry`]), a few at a time. As one
//! entry it would fit no log segment, and would block the entries of all other shards on a slow link or disk
//! for seconds. The batch takes effect only with its last part, and later batches wait behind it.

use std::collections::BTreeSet;

use kvorum_base::Index;
use kvorum_base::texts::SentTexts;
use kvorum_front::{Front, ReceiptId, ReplyTo};
use kvorum_kv::{ChannelForecast, Feature, Subscribers};
use kvorum_raft::ProposeRefused;
use kvorum_shard::Summary;
use kvorum_shard::format::loans::command_in;
use kvorum_shard::format::short::seal_short;
use kvorum_shard::format::subscribers::put_subscriber_counts;

use super::Replica;
use super::leader::loans::primary::Primary;
use super::leader::moves::Mover;
use super::requests::batch::{OpenBatch, PendingBatch};
use crate::bugs;
use crate::clients::NoPrimary;
use crate::config::{LEVEL_FLOOR, batch_bytes, command_bytes_max};
use crate::env::Env;
use crate::format::entry::EntryBuilder;
use crate::limits::{
    LOAN_CHECK_TICKS, LOGGED_SUBSCRIPTIONS_BYTES_MAX, PARTS_IN_FLIGHT, UNCOMMITTED_BYTES_MAX,
    WRITE_GROWTH_MAX,
};
use crate::shared::Shared;

/// Adds all subscribed channels to `channels`, and returns all subscribed patterns with their subscribers.
/// `None` if they are too many to be logged.
fn list_subscriptions<'a>(
    front: &'a Front,
    channels: &mut BTreeSet<Vec<u8>>,
) -> Option<Vec<(&'a [u8], Subscribers)>> {
    let mut lens = front.subscriptions().map(|(name, _)| name.len() + 4);
    lens.try_fold(LOGGED_SUBSCRIPTIONS_BYTES_MAX, usize::checked_sub)?;
    let mut patterns = Vec::new();
    for (name, of_pattern) in front.subscriptions() {
        match of_pattern {
            Some(reached) => patterns.push((
                name,
                Subscribers {
                    reached,
                    ..Subscribers::default()
                },
            )),
            None => _ = channels.insert(name.to_vec()),
        }
    }
    Some(patterns)
}

impl Replica {
    /// Proposes every batch that is due, or refuses them all if this replica does not lead.
    pub(crate) fn propose_due(&mut self, front: &Front, env: &Env, shared: &mut Shared) {
        if !self.leading() {
            // While no primary is known, the batches wait for one or for their deadline.
            if self.raft.primary().is_some() {
                let out = &mut shared.out;
                (self.requests).refuse_unproposed(&self.raft, NoPrimary::ComeBack, env, out);
            }
            return;
        }
        let turn = shared.out.counters.turns;
        // Another thread is applying an entry and one more is queued. Proposing the next batch now would not
        // get it applied sooner, so let it collect more commands.
        let is_applying =
            self.executor.is_away() && self.raft.commit() > self.raft.applied().next();
        // Batches also wait during a leadership transfer, which ends soon, and at a primary that removes
        // itself, which would never learn the outcome of later entries.
        while !self.raft.transferring()
            && self.raft.level() >= LEVEL_FLOOR
            && self.raft.membership().is_voter(self.replica)
            && (self.raft.uncommitted_bytes() as u64) < UNCOMMITTED_BYTES_MAX
            && !self.is_throttled(env)
            && !self.write_pause.holds_writes(env.now_tick)
            && let Some(mut batch) =
                self.requests
                    .batches
                    .take_due(self.raft.commit(), turn, env.now(), is_applying)
        {
            self.count_subscribers(&mut batch, front, &mut shared.forecast);
            let (commands, bytes) = (batch.clients, batch.builder.bytes());
            let headroom = shared.headrooms.of_entry(self.raft.nodes(), &batch.replies);
            batch.builder.headroom = Some(headroom);
            let is_long = bytes > batch_bytes(&env.config) + command_bytes_max(&env.config);
            let proposed = if !is_long {
                self.propose_commands(batch.builder, env, shared)
            } else if let Some(proposed) = self.propose_parts(&mut batch, env, shared).transpose() {
                proposed
            } else {
                self.requests.batches.put_back(batch);
                break;
            };
            match proposed {
                Ok(index) => {
                    shared.out.batches.commands.note(commands as u64, 1);
                    shared.out.batches.bytes.note(bytes as u64, 1);
                    let logged = self.raft.entry(index).filter(|_| !is_long);
                    let saved = logged.map_or(0, |entry| bytes.saturating_sub(entry.data.len()));
                    let pending = PendingBatch {
                        index,
                        term: self.raft.term(),
                        replies: batch.replies,
                        clients: batch.clients,
                        number: batch.number,
                        proposed_tick: env.now().tick,
                        saved_bytes: saved,
                    };
                    self.requests.batches.proposed(pending, env.now());
                }
                Err(_) => {
                    self.raft
                        .redirect(&batch.replies, NoPrimary::ComeBack, env, &mut shared.out);
                }
            }
        }
        shared.out.more_to_do |= self.requests.batches.waits_in(turn);
    }

    /// Begins a batch with the numbers of subscribers that its scripts need, or probably will.
    fn count_subscribers(
        &self,
        batch: &mut OpenBatch,
        front: &Front,
        forecast: &mut ChannelForecast,
    ) {
        let follows = |state: &Summary| Feature::SubscriberCounts.is_on_at(state.level());
        // A batch that is proposed in parts comes here again, and must not change.
        if std::mem::replace(&mut batch.is_counted, true) || !self.summary().is_some_and(follows) {
            return;
        }
        let mut channels = self.loans.requests.channels_of(batch.number);
        // A retried script may compute another channel this time, as from a counter. So list them all.
        let patterns = (!channels.is_empty()).then(|| list_subscriptions(front, &mut channels));
        for logged in batch.builder.commands() {
            if let Some(command) = command_in(ReceiptId::split(logged).1) {
                forecast.add(command, front.catalog(), &mut channels);
            }
        }
        if channels.is_empty() {
            return;
        }
        let mut prepend = |are_patterns, counts: Vec<(&[u8], Subscribers)>| {
            let mut command = Vec::new();
            put_subscriber_counts(&mut command, are_patterns, counts.into_iter());
            batch.builder.prepend_command(&command);
            batch.replies.insert(0, ReplyTo::nobody());
        };
        if let Some(patterns) = patterns.flatten() {
            prepend(true, patterns);
        }
        let counts = (channels.iter()).map(|name| (&name[..], front.subscribers(name)));
        prepend(false, counts.collect());
    }

    pub(crate) fn propose(
        &mut self,
        builder: EntryBuilder,
        env: &Env,
        shared: &Shared,
    ) -> Result<Index, ProposeRefused> {
        let ceiling = self.ceiling(builder.bytes() as u64, env, shared);
        let seal = |term, index, clock| builder.seal(term, index, clock, ceiling);
        self.raft.propose_entry(seal, &self.executor, env)
    }

    /// Proposes a batch, and replaces the text of each script already logged in this term by a reference.
    fn propose_commands(
        &mut self,
        builder: EntryBuilder,
        env: &Env,
        shared: &Shared,
    ) -> Result<Index, ProposeRefused> {
        let bytes = builder.bytes();
        if bytes + bytes / 4 > batch_bytes(&env.config) + command_bytes_max(&env.config) {
            return self.propose(builder, env, shared);
        }
        let ceiling = self.ceiling(bytes as u64, env, shared);
        let (term, mut sent) = std::mem::take(&mut self.requests.batches.texts);
        if term != self.raft.term() && !env.config.planted.has(bugs::TEXTS_OUTLIVE_TERM) {
            sent = SentTexts::default();
        }
        let seal = |term, index, clock| seal_short(builder, &mut sent, term, index, clock, ceiling);
        let index = self.raft.propose_entry(seal, &self.executor, env)?;
        self.requests.batches.texts = (self.raft.term(), sent);
        Ok(index)
    }

    /// Proposes more parts of a batch too large for one entry. Returns the final part's index once proposed.
    fn propose_parts(
        &mut self,
        batch: &mut OpenBatch,
        env: &Env,
        shared: &Shared,
    ) -> Result<Option<Index>, ProposeRefused> {
        let (part_bytes, all) = (batch_bytes(&env.config), batch.builder.commands_bytes());
        if batch.parts.0 != self.raft.term() {
            batch.parts = (self.raft.term(), 0);
        }
        while self.raft.uncommitted_bytes() < PARTS_IN_FLIGHT * part_bytes
            && shared.log.takes(part_bytes)
        {
            let range = batch.parts.1..all.min(batch.parts.1 + part_bytes);
            batch.parts.1 = range.end;
            let part = batch
                .builder
                .part(range, self.ceiling(all as u64, env, shared));
            let seal = |term, index, clock| part.seal(term, index, clock);
            let index = self.raft.propose_entry(seal, &self.executor, env)?;
            if part.is_last {
                return Ok(Some(index));
            }
        }
        Ok(None)
    }

    /// Returns the limit on the shard's data size to put into the next log entry; `None` for no limit. It is
    /// chosen so that every node with a replica can hold the data.
    ///
    /// A node's replicas share its free memory, and clients could claim all of it in each replica before any
    /// usage is reported. So each replica gets a share, and the next entry a share of the remainder.
    /// Admission refuses writes when no memory is left (`store/backend/room.rs`). While expired data is being
    /// removed it delays them instead, and admitted writes may exceed the limit.
    fn ceiling(&self, entry_bytes: u64, env: &Env, shared: &Shared) -> Option<u64> {
        let held = self.executor.summary()?.logical_bytes();
        if env.must_not_grow(&self.raft, &shared.peers) {
            // Disk space is short, so allow no growth. A script fails only if running it turns out to add
            // data.
            return Some(held);
        }
        // An upper bound on the data that accepted but unapplied plain writes add, including this entry.
        let admitted = || WRITE_GROWTH_MAX * (self.coming_bytes() + entry_bytes);
        if let Some(room) = self.evictor.room() {
            return Some(held + room.growth_max() + admitted());
        }
        let nodes = self.raft.membership().nodes.values();
        let parts = nodes.filter_map(|node| {
            Some(shared.peers.room_at(*node)? / env.topology.replicas_on(*node))
        });
        let awaits_expiry = shared.backlogs.concern(&self.raft);
        Some(held + parts.min()? + u64::from(awaits_expiry) * admitted())
    }

    #[inline]
    pub(crate) fn coming_bytes(&self) -> u64 {
        let batches = &self.requests.batches;
        let unapplied =
            batches.unproposed_bytes() + batches.saved_bytes() + self.raft.uncommitted_bytes();
        (unapplied + self.loans.requests.bytes() + self.raft.unapplied_bytes()) as u64
    }

    /// Proposes an empty entry when keys are due to expire. Keys expire only by the timestamps of log
    /// entries, and an idle shard logs none. The entry also frees the parts of a split batch that was never
    /// completed.
    pub(crate) fn propose_clock(&mut self, env: &Env, shared: &Shared) {
        let is_quiet =
            self.requests.batches.is_idle() && self.raft.commit() == self.raft.last_index();
        let is_paused = self.write_pause.holds_writes(env.now_tick);
        if !self.leading() || !is_quiet || is_paused || !shared.log.writable() {
            return;
        }
        let due = self.summary().and_then(Summary::next_known_expiry);
        if due.is_some_and(|expiry| expiry <= self.raft.entry_clock(env))
            || self.executor.has_parts() && self.raft.applied() == self.raft.commit()
        {
            // If Raft refuses this entry, others are being appended, and their timestamps expire keys too.
            let _ = self.propose(EntryBuilder::new(), env, shared);
        }
    }

    pub(crate) fn mover<'a>(&'a mut self, env: &'a Env, shared: &'a mut Shared) -> Mover<'a> {
        Mover {
            driver: &mut self.moves,
            loans: &mut self.loans,
            raft: &mut self.raft,
            executor: &mut self.executor,
            env,
            log: &shared.log,
            peers: &mut shared.peers,
            moving: &mut shared.moving,
            background: &mut shared.background,
            out: &mut shared.out,
        }
    }

    /// Returns the context for lending keys between shards, if this replica leads and its data is accessible.
    fn loan_primary<'a>(&'a mut self, env: &'a Env, shared: &'a mut Shared) -> Option<Primary<'a>> {
        let may_act = self.may_drive() && self.loans.term() == self.raft.term();
        let (shard, queue) = self.executor.here().filter(|_| may_act)?;
        Some(Primary {
            group: self.id,
            applied: shard.applied(),
            keyspace: shard.keyspace(),
            queue,
            moves: shard.moves(),
            driver: &self.moves,
            batches: &mut self.requests.batches,
            refusals: &self.requests.refusals,
            work: &mut self.loans,
            env,
            log: &shared.log,
            moving: &shared.moving,
            headrooms: &shared.headrooms,
            peers: &mut shared.peers,
            co_access: &mut shared.co_access,
            large_copy_tick: &mut shared.large_copy_tick,
            out: &mut shared.out,
        })
    }

    /// Adds to the open write batch the next commands that lend, borrow or return keys between shards.
    #[inline]
    pub(crate) fn drive_loans(&mut self, env: &Env, shared: &mut Shared) {
        if !self.loans.is_idle()
            || self.raft.is_leader() && self.summary().is_some_and(Summary::has_loans)
        {
            self.loans
                .follow_role(&self.raft, &self.executor, env, &mut shared.out);
            if let Some(mut primary) = self.loan_primary(env, shared) {
                primary.drive();
            }
        }
        // Requests waiting for locks cannot run while a worker thread has the shard, so retry them later.
        if !self.executor.is_away() {
            self.loans.mark_served();
        }
    }

    /// Asks other shards to return lent keys on which clients are blocked (`BLPOP`), so that those can wake.
    pub(crate) fn recall_awaited(&mut self, front: &Front, env: &Env, shared: &mut Shared) {
        if front.has_waiters()
            && env.now_tick.is_multiple_of(LOAN_CHECK_TICKS)
            && let Some(mut primary) = self.loan_primary(env, shared)
        {
            primary.recall_awaited(|name| front.is_awaited(name));
        }
    }
}
