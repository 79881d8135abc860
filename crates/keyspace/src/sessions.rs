//! The session table: opens sessions, and keeps the [rows](row) that make a command run at most once.

mod row;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{SessionId, Slot, SlotSet, UnixMillis};

use crate::budget::Meter;
use crate::catalog::Catalog;
use crate::hash::Weight;
use crate::limits::{SESSION_COUNT_BITS, SESSION_LIFE_MS_MAX, SESSION_ROWS_MAX, SESSIONS_MAX};
use crate::position::{Locator, Position};
use crate::storage::{Directory, SlotState, Slots};

pub use row::{Recorded, SessionRow, Token};

/// Session expiry times are rounded up to a multiple of this, so that counting sessions by expiry is cheap.
const END_STEP_MS: u64 = 1000;

/// The assumed upper bound on how far one shard's logged clock lags behind another's.
const CLOCK_LAG_MS_MAX: u64 = SESSION_LIFE_MS_MAX;

/// Why a command in a client session was not run under its sequence number.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NotRun {
    /// The command ran before, with this reply.
    Answered(Bytes),
    /// A different command has already run under this sequence number of the session.
    OtherCommand,
    /// The sequence number is so far below the session's newest that its reply is no longer stored.
    Forgotten,
    /// The session has expired.
    Expired,
    /// The session predates a restore from backup, which does not restore stored replies.
    BeforeRestore,
    /// No shard issued this token.
    WrongToken,
    /// The keyspace has reached its limit of (slot, session) records.
    TooManyRows,
}

/// The identity of a command within its session, used to deduplicate retries.
#[derive(Clone, Copy, Debug)]
pub struct Once {
    /// The slot of the command's keys, in which the reply is stored for retries.
    pub slot: Slot,
    pub token: Token,
    pub sequence: u64,
    /// Distinguishes a retry from a different command with the same sequence number.
    pub command_hash: u64,
}

/// A shard's client sessions, which deduplicate retries. Changing one also updates its slot's totals.
#[derive(Debug)]
pub(crate) struct Sessions {
    locator: Locator,
    rows: Directory<Arc<SessionRow>>,
    next_id: SessionId,
    /// The number of sessions by expiry time, in whole seconds. It may still have entries for past times.
    open: BTreeMap<UnixMillis, u64>,
    expiries: BTreeSet<(UnixMillis, Position, SessionId)>,
    bytes: u64,
}

impl Sessions {
    pub(crate) fn new(
        locator: Locator,
        next_id: SessionId,
        open: BTreeMap<UnixMillis, u64>,
    ) -> Self {
        Self {
            locator,
            rows: Directory::default(),
            next_id,
            open,
            expiries: BTreeSet::new(),
            bytes: 0,
        }
    }

    /// Returns a copy that reports the same number and size of session records, but holds none.
    pub(crate) fn count_only(&self) -> Self {
        Self {
            rows: self.rows.count_only(),
            bytes: self.bytes,
            ..Self::new(self.locator.clone(), SessionId(1), BTreeMap::new())
        }
    }

    /// Returns the next session id and the open sessions, which snapshots carry besides the stored replies.
    /// `Self` is destructured in full, so that a new field cannot be left out of snapshots by accident.
    pub(crate) fn meta(&self) -> (SessionId, &BTreeMap<UnixMillis, u64>) {
        let Self {
            next_id,
            open,
            locator: _,
            rows: _,
            expiries: _,
            bytes: _,
        } = self;
        (*next_id, open)
    }

    pub(crate) fn rows(&self) -> &Directory<Arc<SessionRow>> {
        &self.rows
    }

    #[inline]
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn next_end(&self) -> Option<UnixMillis> {
        self.expiries.first().map(|&(end, _, _)| end)
    }

    pub(crate) fn row(&self, slot: Slot, session: SessionId) -> Option<&SessionRow> {
        let at = self.position(slot, session);
        Some(self.rows.find(at, |row| row.session.cmp(&session))?)
    }

    pub(crate) fn open(
        &mut self,
        clock: UnixMillis,
        life_ms: u64,
        catalog: &Catalog,
        meter: &Meter,
    ) -> Option<Token> {
        self.open = self.open.split_off(&clock);
        meter.add(10 * self.open.len() as u64);
        if self.open.values().sum::<u64>() >= SESSIONS_MAX {
            return None;
        }
        let end = UnixMillis((clock + life_ms).get().next_multiple_of(END_STEP_MS));
        *self.open.entry(end).or_insert(0) += 1;
        let session = SessionId(self.next_id.get() + lead_of_restore(catalog, self.next_id));
        self.next_id = SessionId(session.get() + 1);
        Some(Token { session, end })
    }

    /// Decides whether a command is new or a retry. `clock` is the request's time, which for a rerun request
    /// may be earlier than the log's latest timestamp, `logged_clock`.
    pub(crate) fn judge(
        &self,
        once: Once,
        clock: UnixMillis,
        logged_clock: UnixMillis,
        catalog: &Catalog,
    ) -> Result<(), NotRun> {
        // Refuse a forged expiry time, which would keep the session's record forever. The margin allows for a
        // real token from another shard, whose clock is ahead of this one's.
        if once.token.end > clock + (SESSION_LIFE_MS_MAX + END_STEP_MS + CLOCK_LAG_MS_MAX) {
            return Err(NotRun::WrongToken);
        }
        if once.token.end < logged_clock {
            return Err(NotRun::Expired);
        }
        if lead_of_restore(catalog, once.token.session) > 0 {
            return Err(NotRun::BeforeRestore);
        }
        match self.row(once.slot, once.token.session) {
            None if self.rows.len() < SESSION_ROWS_MAX => Ok(()),
            None => Err(NotRun::TooManyRows),
            Some(row) if row.end != once.token.end => Err(NotRun::WrongToken),
            Some(row) => row.judge(once.sequence, once.command_hash),
        }
    }

    pub(crate) fn record(&mut self, once: Once, reply: Bytes, slots: &mut Slots, served: &SlotSet) {
        let recorded = Recorded {
            sequence: once.sequence,
            command_hash: once.command_hash,
            reply,
        };
        let (slot, session) = (once.slot, once.token.session);
        let Some(row) = self.row_mut(slot, session).map(Arc::make_mut) else {
            let mut row = SessionRow::new(once.token);
            row.record(recorded);
            return self.insert(slot, row, slots, served);
        };
        let (mut before, added) = (row.head_weight(slot), row.reply_weight(slot, &recorded));
        for forgotten in row.record(recorded) {
            before = before.plus(row.reply_weight(slot, &forgotten));
        }
        let after = added.plus(row.head_weight(slot));
        self.weigh(slots.get_mut(slot), before, after);
    }

    pub(crate) fn insert(
        &mut self,
        slot: Slot,
        row: SessionRow,
        slots: &mut Slots,
        served: &SlotSet,
    ) {
        let (session, at) = (row.session, self.position(slot, row.session));
        self.weigh(slots.get_mut(slot), Weight::default(), row.weight(slot));
        slots.get_mut(slot).rows += 1;
        if served.contains(slot) {
            self.expiries.insert((row.end, at, session));
        }
        let is_new = (self.rows).insert(at, Arc::new(row), |other| other.session.cmp(&session));
        assert!(is_new, "session {session} has a row in slot {slot} already");
    }

    /// Inserts or replaces a session's stored replies in a slot that is migrating here.
    pub(crate) fn stage(
        &mut self,
        slot: Slot,
        row: SessionRow,
        slots: &mut Slots,
        served: &SlotSet,
    ) {
        let Some(old) = self.row_mut(slot, row.session) else {
            return self.insert(slot, row, slots, served);
        };
        let (before, after) = (old.weight(slot), row.weight(slot));
        *old = Arc::new(row);
        self.weigh(slots.get_mut(slot), before, after);
    }

    /// Copies the replies stored in slot `from` to `to`. Their sequence numbers are unique across slots.
    pub(crate) fn copy_replies(
        &mut self,
        from: Slot,
        to: Slot,
        slots: &mut Slots,
        served: &SlotSet,
    ) {
        let merged = |theirs: &SessionRow| match self.row(to, theirs.session) {
            Some(ours) => ours.with_replies_of(theirs),
            None => Some(theirs.clone()),
        };
        let changed = (self.rows.in_slot(from)).filter_map(|item| merged(&item.value));
        for row in changed.collect::<Vec<_>>() {
            self.remove(to, row.session, slots);
            self.insert(to, row, slots, served);
        }
    }

    pub(crate) fn remove(&mut self, slot: Slot, session: SessionId, slots: &mut Slots) -> bool {
        let at = self.position(slot, session);
        let Some(row) = self.rows.remove(at, |row| row.session.cmp(&session)) else {
            return false;
        };
        self.expiries.remove(&(row.end, at, session));
        self.weigh(slots.get_mut(slot), row.weight(slot), Weight::default());
        slots.get_mut(slot).rows -= 1;
        true
    }

    /// Removes up to `limit` records of sessions that expired before `clock`, and returns their number.
    pub(crate) fn expire(&mut self, clock: UnixMillis, limit: usize, slots: &mut Slots) -> usize {
        let mut removed = 0;
        while removed < limit
            && let Some(&(end, at, session)) = self.expiries.first()
            && end < clock
        {
            let was_there = self.remove(at.slot(), session, slots);
            assert!(was_there, "session {session} has no row in {at:?}");
            removed += 1;
        }
        removed
    }

    /// Starts or stops expiring a slot's session records, when this shard gains or loses the slot.
    pub(crate) fn set_served(&mut self, slot: Slot, is_served: bool) {
        for item in self.rows.in_slot(slot) {
            let end = (item.value.end, item.position, item.value.session);
            match is_served {
                true => self.expiries.insert(end),
                false => self.expiries.remove(&end),
            };
        }
    }

    /// Drops the replies stored for retries in a slot that this shard does not own. Keeps its counters.
    pub(crate) fn drop_slot(&mut self, slot: Slot, state: &SlotState) {
        self.bytes -= state.row_bytes;
        drop(self.rows.take_slot(slot));
    }

    pub(crate) fn flatten_some(&mut self, buckets: usize) -> usize {
        self.rows.flatten_some(buckets, &mut [])
    }

    pub(crate) fn free_replaced(&mut self) {
        drop(self.rows.take_replaced());
    }

    /// Verifies the invariants, and adds each session record to its slot's totals in `recounted`.
    pub(crate) fn check(&self, served: &SlotSet, recounted: &mut Slots) {
        self.rows.check();
        let (mut bytes, mut ends) = (0, BTreeSet::new());
        for item in self.rows.range(Position(0)) {
            let (row, slot) = (&item.value, item.position.slot());
            assert!(row.is_valid(), "{row:?}");
            if served.contains(slot) {
                assert!(ends.insert((row.end, item.position, row.session)));
            }
            let (state, weight) = (recounted.get_mut(slot), row.weight(slot));
            bytes += weight.bytes;
            state.rows += 1;
            state.row_bytes += weight.bytes;
            state.rows_hash = state.rows_hash.wrapping_add(weight.hash);
        }
        assert_eq!((bytes, &ends), (self.bytes, &self.expiries));
    }

    fn position(&self, slot: Slot, session: SessionId) -> Position {
        self.locator.within(slot, &session.get().to_le_bytes())
    }

    fn row_mut(&mut self, slot: Slot, session: SessionId) -> Option<&mut Arc<SessionRow>> {
        let at = self.position(slot, session);
        self.rows.find_mut(at, |row| row.session.cmp(&session))
    }

    fn weigh(&mut self, state: &mut SlotState, before: Weight, after: Weight) {
        let change = after.hash.wrapping_sub(before.hash);
        state.rows_hash = state.rows_hash.wrapping_add(change);
        state.row_bytes = state.row_bytes - before.bytes + after.bytes;
        self.bytes = self.bytes - before.bytes + after.bytes;
    }
}

/// Returns 0, unless the session was opened before a restore from backup. Then it returns the distance from
/// the session's number up to the first number issued after the restore.
fn lead_of_restore(catalog: &Catalog, session: SessionId) -> u64 {
    let count = session.get() % (1 << SESSION_COUNT_BITS);
    catalog.first_session().saturating_sub(count)
}
