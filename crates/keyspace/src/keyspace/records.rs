//! Commands on the records beside the keys: the [catalog](crate::catalog), sessions, [fences](crate::fences)
//! and [pinned views](crate::views).

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{SlotSet, UnixMillis};

use super::Keyspace;
use crate::access::KeyAccess;
use crate::bugs;
use crate::catalog::{Catalog, Rows};
use crate::fences::{Fenced, Fences};
use crate::level::Rule;
use crate::sessions::{NotRun, Once, Token};
use crate::views::{NotPinned, PinnedItem, PinnedKeys};

impl<D> Keyspace<D> {
    /// Returns this shard's copy of the cluster-wide metadata: settings, users, functions, index definitions.
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.access.catalog
    }

    /// Returns true if the shard refuses clients, because the cluster is a standby or is switching to one.
    #[inline]
    pub fn is_closed(&self) -> bool {
        self.catalog().is_closed() && self.follows(Rule::Standby)
    }

    /// Stores `rows` as the next version of the authoritative cluster metadata. Returns false if too large.
    pub fn revise_catalog(&mut self, rows: &Rows) -> bool {
        self.take_catalog(&self.catalog().encode_next(rows, self.clock()))
    }

    /// Applies a copy of the cluster-wide metadata if it is newer. Returns false if the bytes are malformed.
    pub fn take_catalog(&mut self, encoded: &[u8]) -> bool {
        self.meter().on_bytes(encoded.len());
        let Some(catalog) = Catalog::decode(encoded) else {
            return false;
        };
        if catalog.version() > self.catalog().version() {
            self.access.catalog = Arc::new(catalog);
            // Treat all keys as changed. The new metadata may end standby mode, and keys would then expire
            // without any write.
            let planted = self.table().planted();
            self.access.table.stamps.raise_floor(planted);
        }
        true
    }

    pub fn open_session(&mut self, life_ms: u64) -> Option<Token> {
        let (clock, access) = (self.clock(), &mut self.access);
        access.table.open_session(clock, life_ms, &access.catalog)
    }

    /// Decides whether a session's command is new, not a retry. If so, [`Keyspace::record`] must follow.
    pub fn judge(&self, once: Once) -> Result<(), NotRun> {
        let sessions = self.table().sessions();
        sessions.judge(once, self.clock(), self.logged_clock(), self.catalog())
    }

    pub fn record(&mut self, once: Once, reply: Bytes) {
        self.access.save_row(once.slot, once.token.session);
        self.table_mut().record(once, reply);
    }

    pub fn fences(&self) -> &Arc<Fences> {
        self.fences.rows()
    }

    /// Checks that a write's fencing token is current: the token `name` must exist and equal `number`.
    pub fn passes(&self, end: UnixMillis, name: &[u8], number: u64) -> Result<(), Fenced> {
        let stands = self.fences.number(end, name).ok_or(Fenced::Absent)?;
        let verdict = match end >= self.logged_clock() {
            true if stands == number => Ok(()),
            true => Err(Fenced::At(stands)),
            false => Err(Fenced::Absent),
        };
        if self.has_planted(bugs::FENCE_IGNORED) {
            return Ok(());
        }
        verdict
    }

    /// Applies a command that creates the fencing token `name` or raises it to `number`. It is never lowered.
    pub fn raise_fence(&mut self, end: UnixMillis, name: &[u8], number: u64) -> Result<(), Fenced> {
        let (clock, logged_clock) = (self.clock(), self.logged_clock());
        self.fences.raise(end, name, number, clock, logged_clock)
    }

    /// Returns `None` if no snapshot is named `view`, else whether this replica has that snapshot's keys.
    #[must_use]
    pub fn shows(&self, view: &[u8]) -> Option<bool> {
        self.views.get(view)?;
        Some(self.content_of(view).is_some())
    }

    /// Returns the snapshot named `view` with its keys, if this replica has them.
    pub fn content_of(&self, view: &[u8]) -> Option<(&PinnedItem, PinnedKeys<'_>)> {
        let (item, mut content) = self.views.get(view)?;
        if self.has_planted(bugs::VIEW_TAKEN_ANEW) {
            content.get_or_insert(current_keys(&self.access));
        }
        Some((item, content?))
    }

    /// Applies a command that takes a named snapshot of `slots`, which is kept for `life_ms`.
    pub fn pin(&mut self, name: &[u8], slots: SlotSet, life_ms: u64) -> Result<(), NotPinned> {
        let (keys, clock) = (current_keys(&self.access), self.clock());
        self.views.pin(name, slots, keys, clock, life_ms)
    }

    /// Records that the shard's data no longer equals its last backup snapshot. Called before a command or a
    /// part of a slot migration is applied.
    #[inline]
    pub fn leave_mark(&mut self) {
        if !self.has_planted(bugs::MARK_SURVIVES_WRITES) {
            self.views.unmark();
        }
    }

    /// Applies a command that keeps a named snapshot for at least `life_ms` more. Returns whether it exists.
    pub fn keep_pinned(&mut self, name: &[u8], life_ms: u64) -> bool {
        self.views.extend(name, self.access.clock(), life_ms)
    }

    /// Applies a command that drops a named snapshot, to be freed later. Returns whether it existed.
    pub fn unpin(&mut self, name: &[u8]) -> bool {
        self.views.unpin(name, self.access.table.garbage_mut())
    }
}

fn current_keys(access: &KeyAccess) -> PinnedKeys<'_> {
    PinnedKeys {
        keys: access.table.keys(),
        catalog: &access.catalog,
        ordered: access.table.ranges().ordered(),
    }
}
