//! The home's side of loans: the borrowed keys, and their changes until the lender has them.

use std::collections::BTreeMap;

use kvorum_base::{GroupId, Term, UnixMillis};

use super::{ByName, LentKey, LoanId, LockedAt, Parcel, ParcelChunk, ParcelTools, shrink};
use crate::garbage::Garbage;
use crate::limits::{BORROWED_BYTES_MAX, LOAN_BYTES_MAX, LOANS_AT_ONCE, overdraft_of};
use crate::ranges::Founding;
use crate::storage::Entry;

/// The state of borrowed keys at the shard that has borrowed them for a cross-shard request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// Only some chunks of the keys have arrived.
    Arriving,
    /// Commands may use the keys.
    Open,
    /// No command will use the keys again. Their changes are kept until the shard that owns them has them.
    Closed,
}

/// Keys that this shard has borrowed from one other shard (a loan), with their changes.
#[derive(Debug)]
pub struct Borrowed {
    /// The shard that owns the keys.
    pub lender: GroupId,
    /// The entry in the owning shard's log that locked the keys.
    pub since: LockedAt,
    pub phase: Phase,
    pub(crate) parcel: Parcel,
}

/// Where a borrowed key is stored: the id of its loan, and its index among that loan's keys.
type KeyIndex = (LoanId, usize);

/// All keys that a shard has borrowed from other shards. Invariant: a key is in at most one usable loan.
#[derive(Default, Debug)]
pub(crate) struct Borrows {
    by_id: BTreeMap<LoanId, Borrowed>,
    /// The borrowed keys that commands may use. Derived from `by_id`.
    by_name: ByName<KeyIndex>,
}

/// Why borrowed keys may not grow: the shard that owns them lacks memory, they exceed the size limit for lent
/// keys, or the nodes lack the free memory to send them back.
pub(crate) enum Overgrown {
    NoRoom,
    TooLarge,
    NoHeadroom,
}

/// How far a request may grow the keys that it has borrowed from other shards.
#[derive(Clone, Copy)]
pub(crate) struct Overdraft {
    /// True if the keys may grow beyond the free memory that the shard which owns them has reported.
    pub(crate) is_allowed: bool,
    /// The size limit for the sum of the request's borrowed keys, since all go back to their shards at once.
    pub(crate) bytes_max: u64,
}

impl Borrowed {
    /// Returns the progress of the incoming keys: the sender's term, and the number of bytes received.
    pub fn received(&self) -> (Term, u64) {
        self.parcel.received
    }

    pub fn bytes(&self) -> u64 {
        self.parcel.bytes()
    }
}

impl Borrows {
    #[inline]
    pub(super) fn all(&self) -> &BTreeMap<LoanId, Borrowed> {
        &self.by_id
    }

    /// Returns the keys borrowed from other shards that commands may use, in an order that varies by replica.
    pub(crate) fn names(&self) -> &ByName<KeyIndex> {
        &self.by_name
    }

    pub(crate) fn key(&self, name: &[u8]) -> Option<&LentKey> {
        let (id, index) = self.by_name.get(name)?;
        Some(&self.by_id[id].parcel.keys[*index])
    }

    pub(super) fn bytes(&self) -> u64 {
        self.by_id.values().map(Borrowed::bytes).sum()
    }

    /// Returns the other shards' answers to a query about all keys, each with the loan that carried it.
    pub(crate) fn answers(&self, question: &[u8]) -> Vec<(LoanId, &Borrowed, &[u8])> {
        let open = (self.by_id.iter()).filter(|(_, loan)| loan.phase == Phase::Open);
        open.filter_map(|(id, loan)| Some((*id, loan, &loan.parcel.answers.get(question)?[..])))
            .collect()
    }

    /// Returns the lending shard's answer to `question`. Returns `None` if the keys borrowed as `id` are not
    /// usable, or if one of them has changed since.
    pub(crate) fn trial_answer(&self, id: LoanId, question: &[u8]) -> Option<&[u8]> {
        let loan = (self.by_id.get(&id)).filter(|loan| loan.phase == Phase::Open)?;
        let is_untouched = loan.parcel.keys.values().all(|key| !key.is_changed);
        Some(loan.parcel.answers.get(question).filter(|_| is_untouched)?)
    }

    /// Registers the keys that shard `lender` is lending, which it locked at log entry `since`. Returns true
    /// if their chunks are still arriving, and any earlier registration of `id` had the same `since`.
    pub(crate) fn admit(&mut self, id: LoanId, lender: GroupId, since: LockedAt) -> bool {
        let loan = self.by_id.entry(id).or_insert_with(|| Borrowed {
            lender,
            since,
            phase: Phase::Arriving,
            parcel: Parcel::default(),
        });
        loan.phase == Phase::Arriving && loan.since == since
    }

    /// Adds a chunk of the keys that another shard lends. After the last one, returns that shard's clock.
    pub(crate) fn receive(
        &mut self,
        id: LoanId,
        chunk: &ParcelChunk,
        tools: ParcelTools<'_>,
        garbage: &mut Garbage,
    ) -> Option<UnixMillis> {
        let loan = self.by_id.get_mut(&id)?;
        if !loan.parcel.receive(chunk, tools, |_| None) {
            return None;
        }
        // Refuse a key that is already borrowed. Its shard lends it twice only after a quorum loss.
        if !index_keys(&mut self.by_name, id, &loan.parcel) {
            self.close(id, garbage);
            return None;
        }
        loan.phase = Phase::Open;
        Some(loan.parcel.clock)
    }

    /// Adds borrowed keys from a snapshot. Returns false if `id` or one of the keys is already there.
    pub(crate) fn load(&mut self, id: LoanId, loan: Borrowed) -> bool {
        (loan.phase != Phase::Open || index_keys(&mut self.by_name, id, &loan.parcel))
            && self.by_id.insert(id, loan).is_none()
    }

    /// Commits a request's writes to borrowed keys, if the owning shards have enough memory. Some values were
    /// not sent here but are changed at their own shard: `growths` says by how many bytes those grow.
    pub(crate) fn commit(
        &mut self,
        changes: Vec<(KeyIndex, Option<Entry>, u64)>,
        mut growths: BTreeMap<LoanId, i64>,
        overdraft: Overdraft,
        garbage: &mut Garbage,
    ) -> Result<(), Overgrown> {
        for ((id, index), entry, _) in &changes {
            let before = self.by_id[id].parcel.keys[*index].bytes();
            let after = entry.as_ref().map_or(0, |entry| entry.weight().bytes);
            *growths.entry(*id).or_default() += after.wrapping_sub(before) as i64;
        }
        self.check_growth(&growths, overdraft)?;
        for (id, growth) in growths {
            let parcel = self.parcel_mut(id);
            parcel.growth = parcel.growth.saturating_add_signed(growth);
        }
        for ((id, index), entry, version) in changes {
            let key = &mut self.parcel_mut(id).keys[index];
            match std::mem::replace(&mut key.entry, entry) {
                // Keep the original value, unless it is a placeholder, so that only a diff is sent back.
                Some(before) if !key.is_changed && !key.is_hollow => key.as_lent = Some(before),
                before => garbage.add_entries(before),
            }
            (key.version, key.is_changed, key.is_hollow) = (version, true, false);
        }
        Ok(())
    }

    /// Checks that a request may grow borrowed keys by `growths`. All requests that borrow from one shard
    /// must together fit its free memory, since it cannot refuse the keys when they come back.
    fn check_growth(
        &self,
        growths: &BTreeMap<LoanId, i64>,
        overdraft: Overdraft,
    ) -> Result<(), Overgrown> {
        let more = |id: &LoanId| growths.get(id).map_or(0, |bytes| (*bytes).max(0) as u64);
        for id in growths.keys() {
            let Borrowed { lender, parcel, .. } = &self.by_id[id];
            let growth = parcel.growth + more(id);
            if more(id) == 0 || growth <= parcel.room.min(LOAN_BYTES_MAX) / LOANS_AT_ONCE {
                continue;
            }
            let all: u64 = growths.keys().map(more).sum();
            if growth > LOAN_BYTES_MAX || self.bytes() + all > BORROWED_BYTES_MAX {
                return Err(Overgrown::TooLarge);
            }
            if all > overdraft.bytes_max {
                return Err(Overgrown::NoHeadroom);
            }
            let of_lender = self.by_id.iter().filter(|(_, loan)| loan.lender == *lender);
            let (before, added) = of_lender.fold((0, 0), |(before, added), (id, loan)| {
                (before + loan.parcel.growth, added + more(id))
            });
            let overdraft = if overdraft.is_allowed && before < parcel.room {
                overdraft_of(parcel.room)
            } else {
                0
            };
            if before + added > parcel.room.saturating_add(overdraft) {
                return Err(Overgrown::NoRoom);
            }
        }
        Ok(())
    }

    /// Records that each lending shard must flush `databases` (a bit mask) when it gets its keys back.
    pub(crate) fn flush(&mut self, databases: u16) {
        let open = (self.by_id.values_mut()).filter(|loan| loan.phase == Phase::Open);
        open.for_each(|loan| loan.parcel.flushed |= databases);
    }

    pub(crate) fn add_founding(&mut self, id: LoanId, founding: Founding) {
        self.parcel_mut(id).foundings.push(founding);
    }

    /// Sets whether the lending shard commits the commands that it has run tentatively, and how many of them.
    pub(crate) fn confirm(&mut self, id: LoanId, confirmation: Option<Vec<u8>>) {
        if let Some(loan) = self.by_id.get_mut(&id) {
            loan.parcel.confirmation = confirmation;
        }
    }

    pub(crate) fn close(&mut self, id: LoanId, garbage: &mut Garbage) {
        let Some(loan) = self.by_id.get_mut(&id) else {
            return;
        };
        if std::mem::replace(&mut loan.phase, Phase::Closed) == Phase::Open {
            for name in loan.parcel.keys.keys() {
                self.by_name.swap_remove(name);
            }
            shrink(&mut self.by_name);
        }
        loan.parcel.keep_only_changes(garbage);
    }

    pub(crate) fn forget(&mut self, id: LoanId, garbage: &mut Garbage) {
        for (_, loan) in (self.by_id).extract_if(id..=id, |_, loan| loan.phase == Phase::Closed) {
            let keys = loan.parcel.keys.into_values();
            garbage.add_entries(keys.flat_map(LentKey::into_entries));
        }
    }

    /// Returns a copy that records which shards have lent keys, and in what phase, but holds no keys.
    pub(crate) fn outline(&self) -> Self {
        let mut outline = Self::default();
        for (id, loan) in &self.by_id {
            let parcel = Parcel::default();
            outline.by_id.insert(*id, Borrowed { parcel, ..*loan });
        }
        outline
    }

    pub(crate) fn check(&self) {
        let open = self.by_id.values().filter(|loan| loan.phase == Phase::Open);
        let counts = open.map(|loan| loan.parcel.keys.len());
        assert_eq!(self.by_name.len(), counts.sum());
    }

    fn parcel_mut(&mut self, id: LoanId) -> &mut Parcel {
        &mut self.by_id.get_mut(&id).expect("an open loan").parcel
    }
}

/// Adds keys borrowed from a shard to the index. Returns false, and adds none, if one is there already.
fn index_keys(index: &mut ByName<KeyIndex>, id: LoanId, parcel: &Parcel) -> bool {
    let are_new = !parcel.keys.keys().any(|name| index.contains_key(name));
    if are_new {
        let names = parcel.keys.keys().enumerate();
        index.extend(names.map(|(position, name)| (name.clone(), (id, position))));
    }
    are_new
}
