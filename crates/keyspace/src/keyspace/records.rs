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
    /// Returns the catalog, or this shard's copy.
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.access.catalog
    }

    /// Returns true if the shard is closed to clients, by a row of the catalog.
    #[inline]
    pub fn is_closed(&self) -> bool {
        self.catalog().is_closed() && self.follows(Rule::Standby)
    }

    /// Installs `rows` as the next version of the original catalog; false if too large. Only in apply.
    pub fn revise_catalog(&mut self, rows: &Rows) -> bool {
        self.take_catalog(&self.catalog().encode_next(rows, self.clock()))
    }

    /// Installs a catalog if it is newer. Returns false if the bytes are malformed. Only in apply.
    pub fn take_catalog(&mut self, encoded: &[u8]) -> bool {
        self.meter().on_bytes(encoded.len());
        let Some(catalog) = Catalog::decode(encoded) else {
            return false;
        };
        if catalog.version() > self.catalog().version() {
            self.access.catalog = Arc::new(catalog);
            // Promoting a standby lets keys expire.
            let planted = self.table().planted();
            self.access.table.stamps.raise_floor(planted);
        }
        true
    }

    /// Opens a session. Returns `None` if too many are open.
    pub fn open_session(&mut self, life_ms: u64) -> Option<Token> {
        let (clock, access) = (self.clock(), &mut self.access);
        access.table.open_session(clock, life_ms, &access.catalog)
    }

    /// Decides whether a session's command is new, not a retry. If so, [`Keyspace::record`] must follow.
    pub fn judge(&self, once: Once) -> Result<(), NotRun> {
        let sessions = self.table().sessions();
        sessions.judge(once, self.clock(), self.logged_clock(), self.catalog())
    }

    /// Records the reply of a command that was run.
    pub fn record(&mut self, once: Once, reply: Bytes) {
        self.access.save_row(once.slot, once.token.session);
        self.table_mut().record(once, reply);
    }

    pub fn fences(&self) -> &Arc<Fences> {
        self.fences.rows()
    }

    /// Checks a write's fencing token `number` against the fence. Only in apply.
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

    /// Creates a fence, or raises it to `number`. A fence is never lowered. Only in apply.
    pub fn raise_fence(&mut self, end: UnixMillis, name: &[u8], number: u64) -> Result<(), Fenced> {
        let (clock, logged_clock) = (self.clock(), self.logged_clock());
        self.fences.raise(end, name, number, clock, logged_clock)
    }

    /// Returns `None` if no such view is pinned, else whether this replica has the view's keys.
    #[must_use]
    pub fn shows(&self, view: &[u8]) -> Option<bool> {
        self.views.get(view)?;
        Some(self.content_of(view).is_some())
    }

    /// Returns a pinned view with its keys, if this replica has them.
    pub fn content_of(&self, view: &[u8]) -> Option<(&PinnedItem, PinnedKeys<'_>)> {
        let (item, mut content) = self.views.get(view)?;
        if self.has_planted(bugs::VIEW_TAKEN_ANEW) {
            content.get_or_insert(current_keys(&self.access));
        }
        Some((item, content?))
    }

    /// Pins a named view of the current state of `slots`. Only in apply.
    pub fn pin(&mut self, name: &[u8], slots: SlotSet, life_ms: u64) -> Result<(), NotPinned> {
        let (keys, clock) = (current_keys(&self.access), self.clock());
        self.views.pin(name, slots, keys, clock, life_ms)
    }

    /// Records that the shard has left its backup mark. Called before a command or a move step is applied.
    #[inline]
    pub fn leave_mark(&mut self) {
        if !self.has_planted(bugs::MARK_SURVIVES_WRITES) {
            self.views.unmark();
        }
    }

    /// Keeps a view for at least `life_ms` from now. Returns whether it exists. Only in apply.
    pub fn keep_pinned(&mut self, name: &[u8], life_ms: u64) -> bool {
        self.views.extend(name, self.access.clock(), life_ms)
    }

    /// Drops a view, whose memory is freed later. Returns whether it existed. Only in apply.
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
