//! Commands on [pinned views](crate::views) and marks.

use kvorum_base::SlotSet;

use super::Keyspace;
use crate::bugs;
use crate::views::{NotPinned, PinnedItem, PinnedKeys};

impl Keyspace {
    /// The pinned views, by name.
    pub fn pinned(&self) -> impl Iterator<Item = &PinnedItem> {
        self.views.items()
    }

    /// Whether there is a pinned view of this name: `Some(false)` if this replica cannot show it.
    #[must_use]
    pub fn shows(&self, view: &[u8]) -> Option<bool> {
        self.views.get(view)?;
        Some(self.content_of(view).is_some())
    }

    /// A pinned view with its keys, if this replica has them.
    pub fn content_of(&self, view: &[u8]) -> Option<(&PinnedItem, PinnedKeys<'_>)> {
        let (item, content) = self.views.get(view)?;
        let anew = self.planted.has(bugs::VIEW_TAKEN_ANEW).then(|| PinnedKeys {
            keys: &self.keys,
            catalog: &self.catalog,
            ordered: self.ordered(),
        });
        Some((item, content.or(anew)?))
    }

    /// Takes the keys of all views, to be freed. The views stay known by name, as after a snapshot.
    pub fn take_view_contents(&mut self) -> impl Send + use<> {
        self.views.take_contents()
    }

    /// Takes a view of these slots as they are now. Only in apply.
    pub fn pin(&mut self, name: &[u8], slots: SlotSet, life_ms: u64) -> Result<(), NotPinned> {
        let keys = PinnedKeys {
            keys: &self.keys,
            catalog: &self.catalog,
            ordered: self.ordered(),
        };
        self.views.pin(name, slots, keys, self.clock(), life_ms)
    }

    /// Notes that the command being applied has taken this view for a mark. Only in apply.
    pub fn mark(&mut self, view: &[u8]) {
        self.views.set_marked(Some(view));
    }

    /// Another command or a step of a move is about to be applied.
    #[inline]
    pub fn leave_mark(&mut self) {
        if self.views.marked().is_some() && !self.planted.has(bugs::MARK_SURVIVES_WRITES) {
            self.views.set_marked(None);
        }
    }

    /// Whether nothing was applied since a mark pinned this view. False after loading a later snapshot.
    #[must_use]
    pub fn stands_at(&self, view: &[u8]) -> bool {
        self.views.marked() == Some(view)
    }

    /// Keeps a view for at least `life_ms` from now. Returns whether it exists. Only in apply.
    pub fn keep_pinned(&mut self, name: &[u8], life_ms: u64) -> bool {
        self.views.extend(name, self.clock(), life_ms)
    }

    /// Drops a view, whose memory is freed later. Returns whether it existed. Only in apply.
    pub fn unpin(&mut self, name: &[u8]) -> bool {
        self.views.unpin(name, &mut self.garbage)
    }
}
