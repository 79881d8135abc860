//! Applies a committed entry.
//!
//! Apply is deterministic and cannot fail: it sees only the entry and the state, and a refusal is a reply
//! like any other. It depends on the shard's logged level and never on the binary's version, so replicas that
//! run two versions keep one state.
//!
//! # Expiry
//!
//! Expired keys, fields and session rows are invisible, but count as memory until they are removed. If each
//! entry removed a fixed number, a client could add them faster than that. So from [`Rule::ExpiryKeepsPace`]
//! on:
//!
//! 1. An entry first removes a number that grows with its size. Usually no more have expired.
//! 2. After its commands it removes more, until the shard is no larger than before them. So a shard does not
//!    grow while it holds expired data. This may take several turns.
//! 3. If some is still left, the primary appends empty entries, one after the other. Meanwhile no key is
//!    evicted, and writes wait where they would get `OOM`.

use std::sync::Arc;

use kvorum_kv::{Keyspace, Rule};
use kvorum_manager::{Command, MANAGER, Reply, Request};
use kvorum_raft::{Entry, Membership, Payload};

use super::{Shard, Whole};
use crate::bugs;
use crate::executed::Executed;
use crate::execution::{Runner, each_logged};
use crate::format::entry::{self, Commands, Content, Part};
use crate::format::moves::MoveEntry;
use crate::format::short;
use crate::limits::{
    ENTRY_BYTES_PER_EXPIRED, ENTRY_BYTES_TARGET, ENTRY_UNITS, ENTRY_UNITS_PER_BYTE, EXPIRED_FIRST,
    EXPIRED_PER_ENTRY, EXPIRED_UNITS, RECORDING_UNITS,
};
use crate::orders::{Taken, members_of};
use crate::precautions::{CarefulEntry, Precautions};
use crate::rope::Rope;
use crate::summary::Summary;

/// Receives each result while an entry is applied, so that a reply goes straight into its client's output.
pub trait Host {
    /// Runs one or more commands with a [`Runner`], removes them from the front of `commands`, and deducts
    /// their cost (estimated in ns) from `budget`. The runner has no work limit until the host sets one.
    fn run(
        &mut self,
        keyspace: &mut Keyspace,
        runner: Runner<'_>,
        commands: &mut Commands<'_>,
        budget: &mut u64,
    );

    /// Called after expiry has removed `keys` keys, so that the host can collect their keyspace
    /// notifications.
    fn expired(&mut self, keyspace: &mut Keyspace, keys: u64);

    /// Reports an applied step of a slot move. If `fits` is false, the step was stale and had no effect.
    fn moved(&mut self, state: &mut Summary, step: &MoveEntry<'_>, fits: bool);
}

/// The result of a whole entry, beside the replies to its commands.
#[derive(Debug)]
pub enum Decision {
    /// The entry was a new primary's no-op, or a membership change.
    Nothing,
    /// Commands or a step of a slot move have run, or the shard's feature level has risen.
    Changed,
    /// An operator has recovered the group from one replica.
    Recovered,
    /// The hash of the state at a checkpoint.
    Checkpoint(u64),
    /// The group has accepted or refused the shard manager's order to change its members.
    Order(Taken),
    /// The shard manager's reply to a request.
    Managed(Reply),
}

/// A [`Host`] that discards all results, for replaying an entry for which no client waits.
struct Unobserved;

impl Shard {
    /// Applies the next entry within a budget of work units. If it returns `None`, the entry is unfinished:
    /// call it again with the same entry.
    pub fn apply(
        &mut self,
        entry: &Entry,
        budget: &mut u64,
        host: &mut impl Host,
        precautions: &Precautions,
    ) -> Option<Decision> {
        assert_eq!(
            entry.index,
            self.applied().next(),
            "entries are applied in order"
        );
        let careful = precautions.for_entry(self.header.group, entry);
        if let Some(careful) = &careful {
            careful.begin(0, &[]);
        }
        self.keyspace.begin_entry(entry.index);
        self.keyspace.advance_clock(entry::clock(entry));
        let mut content = entry::content(entry);
        if self.begun == 0 {
            self.prepare_for(entry, budget, host);
            self.collect_part(entry, &content);
        }
        let joined = self.joined.clone();
        let expanded = joined
            .as_ref()
            .filter(|_| matches!(content, Content::Short(_)));
        let bytes = expanded.unwrap_or(entry).data.len();
        if let Some(joined) = &joined {
            content = entry::content(joined);
        }
        if let Content::Commands(commands) = &mut content {
            let state = &mut self.state;
            state.keyspace.set_ceiling(commands.ceiling());
            state.keyspace.set_logged_headroom(commands.headroom());
            commands.skip_to(self.begun);
            match &careful {
                None => {
                    let (keyspace, runner) = self.runner_for(entry);
                    host.run(keyspace, runner, commands, budget);
                }
                Some(careful) => self.run_singly(entry, careful, commands, budget, host),
            }
            self.begun = commands.offset();
            if !commands.rest().is_empty() {
                return None;
            }
            assert!(self.batch.is_none(), "an open batch in {}", entry.index);
            while self.logical_bytes() > self.bytes_before && self.has_expiry_backlog() {
                if *budget == 0 {
                    return None;
                }
                self.remove_expired(EXPIRED_PER_ENTRY, budget, host);
            }
        }
        (self.header.index, self.header.term, self.begun) = (entry.index, entry.term, 0);
        self.joined = None;
        let decision = self.decide(content, &entry.payload, host);
        self.remove_expired(EXPIRED_PER_ENTRY, budget, host);
        self.state.keyspace.end_entry(self.state.header.point());
        let units = ENTRY_UNITS + bytes as u64 * ENTRY_UNITS_PER_BYTE;
        *budget = budget.saturating_sub(units);
        Some(decision)
    }

    /// Does what precedes an entry's commands: closes an earlier term's loans, and removes expired keys.
    fn prepare_for(&mut self, entry: &Entry, budget: &mut u64, host: &mut impl Host) {
        if entry.term != self.header.term {
            self.keyspace.close_loans();
        }
        if self.has_expiry_backlog() {
            let by_size = entry.data.len().min(ENTRY_BYTES_TARGET) / ENTRY_BYTES_PER_EXPIRED;
            self.remove_expired(EXPIRED_FIRST + by_size, budget, host);
        }
        self.bytes_before = self.logical_bytes();
    }

    /// Collects the parts of a batch that spans several entries, and joins them at the last one. Also
    /// restores the script texts that an entry refers to by number.
    ///
    /// A primary proposes the parts in order, within its term, with no commands between them. So another
    /// term, other commands or another first part mean that it abandoned the batch, which then never runs.
    #[inline]
    fn collect_part(&mut self, entry: &Entry, content: &Content<'_>) {
        let header = &mut self.state.header;
        let is_given_up = entry.term != header.term
            || matches!(
                content,
                Content::Commands(_) | Content::Short(_) | Content::Part(Part { offset: 0, .. })
            );
        if is_given_up && !header.parts.is_empty() {
            header.parts = Rope::default();
        }
        if let Content::Part(part) = content {
            assert_eq!(
                part.offset as usize,
                header.parts.len(),
                "the offset of the part {}",
                entry.index
            );
            header.parts.push(entry.data.slice_ref(part.bytes));
            if part.is_last {
                self.joined = Some(entry::join(&std::mem::take(&mut header.parts), entry, part));
            }
        } else if let Content::Short(form) = content {
            self.joined = Some(short::expand(entry, *form, &mut header.texts));
        }
    }

    /// Runs commands one at a time, and records each one's log position before decoding it. Otherwise later
    /// commands would be decoded ahead, and a crash could be blamed on the wrong command.
    #[cold]
    fn run_singly(
        &mut self,
        entry: &Entry,
        careful: &CarefulEntry<'_>,
        commands: &mut Commands<'_>,
        budget: &mut u64,
        host: &mut impl Host,
    ) {
        while let Some((logged, mut one)) = commands.only_next() {
            if !careful.skips(one.offset()) {
                careful.begin(one.offset(), logged);
                let (keyspace, runner) = self.runner_for(entry);
                host.run(keyspace, runner, &mut one, budget);
                if !one.rest().is_empty() {
                    return;
                }
            } else if let Some(batch) = &mut self.batch {
                batch.stop(&self.state.keyspace);
            }
            commands.next();
            *budget = budget.saturating_sub(RECORDING_UNITS);
            if *budget == 0 && !commands.rest().is_empty() {
                return;
            }
        }
        careful.begin(usize::MAX, &[]);
    }

    /// Returns the keyspace, and a runner without a work limit for the commands of `entry`.
    pub fn runner_for(&mut self, entry: &Entry) -> (&mut Keyspace, Runner<'_>) {
        let runner = Runner {
            at: (entry.term, entry.index),
            moves: &self.state.header.moves,
            timeout_units: u64::MAX,
            batch: &mut self.batch,
        };
        (&mut self.state.keyspace, runner)
    }

    /// Applies an old entry to completion, and discards its results.
    pub fn replay(&mut self, entry: &Entry, precautions: &Precautions) {
        let (mut budget, mut host) = (u64::MAX, Unobserved);
        let is_whole = self
            .apply(entry, &mut budget, &mut host, precautions)
            .is_some();
        assert!(is_whole, "entry {} without a limit", entry.index);
    }

    /// Returns whether expired data is left for further entries to remove.
    pub fn has_expiry_backlog(&self) -> bool {
        self.follows(Rule::ExpiryKeepsPace) && self.keyspace.has_expired()
    }

    fn remove_expired(&mut self, limit: usize, budget: &mut u64, host: &mut impl Host) {
        let spent = self.keyspace.spent();
        let removed = self.keyspace.remove_expired(limit) as u64;
        host.expired(&mut self.keyspace, removed);
        *budget = budget.saturating_sub(removed * EXPIRED_UNITS + (self.keyspace.spent() - spent));
    }

    fn decide(
        &mut self,
        content: Content<'_>,
        payload: &Payload,
        host: &mut impl Host,
    ) -> Decision {
        let (header, keyspace) = (&mut self.state.header, &mut self.state.keyspace);
        match (content, payload) {
            (Content::Membership, Payload::Membership(members)) => self.apply_members(members),
            (Content::Empty | Content::Membership, _) => Decision::Nothing,
            (Content::Commands(_) | Content::Short(_) | Content::Part(_), _) => Decision::Changed,
            (Content::Checkpoint, _) => Decision::Checkpoint(Whole(self).hash()),
            (Content::Level(level), _) => {
                keyspace.raise_level(u32::from(level));
                Decision::Changed
            }
            (Content::Move(step), _) => {
                if !matches!(step, MoveEntry::Stage(_)) {
                    keyspace.leave_mark();
                }
                let moves = Arc::make_mut(&mut header.moves);
                let fits = moves.apply(keyspace, step.clone(), self.planted);
                host.moved(self, &step, fits);
                Decision::Changed
            }
            (Content::Order(taken), _) => {
                header.taken.apply(taken);
                Decision::Order(taken)
            }
            (Content::Request(request), _) => {
                (self.apply_request(&request)).map_or(Decision::Changed, Decision::Managed)
            }
        }
    }

    /// Applies a membership change. If it is a forced recovery of the shard manager's own group, the same
    /// entry also records the recovery in the manager's state, so that the manager cannot issue an id or a
    /// task before it knows of the recovery.
    fn apply_members(&mut self, membership: &Arc<Membership>) -> Decision {
        let header = &mut self.header;
        let old = std::mem::replace(&mut header.membership, Arc::clone(membership));
        if membership.floor <= old.floor {
            return Decision::Nothing;
        }
        if let Some(manager) = &mut header.manager {
            let record = Command::RecordRecovery {
                group: MANAGER,
                members: members_of(membership),
                floor: membership.floor,
            };
            Arc::make_mut(manager).apply(header.index, &record.into());
        }
        Decision::Recovered
    }

    fn apply_request(&mut self, request: &Request) -> Option<Reply> {
        let header = &mut self.state.header;
        let manager = Arc::make_mut(header.manager.as_mut()?);
        if !self.planted.has(bugs::ORDER_REPEATED) {
            return Some(manager.apply(header.index, request));
        }
        Some(manager.apply(header.index, &request.command.clone().into()))
    }
}

impl Host for Unobserved {
    fn run(
        &mut self,
        keyspace: &mut Keyspace,
        mut runner: Runner<'_>,
        commands: &mut Commands<'_>,
        _: &mut u64,
    ) {
        let lookups = keyspace.effects().lookups();
        each_logged(commands.clone(), keyspace, |keyspace, logged| {
            let executed = runner.execute_to_draft(keyspace, logged, false);
            !matches!(executed, Executed::Long) && commands.next().is_some()
        });
        keyspace.effects_mut().take_side_effects();
        keyspace.effects().reset_lookups(lookups);
    }

    fn expired(&mut self, keyspace: &mut Keyspace, _: u64) {
        keyspace.effects_mut().take_side_effects();
    }

    fn moved(&mut self, _: &mut Summary, _: &MoveEntry<'_>, _: bool) {}
}
