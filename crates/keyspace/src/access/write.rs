//! The write operations of commands. Each saves its key for undo, changes the table, and reports the change.

use std::ops::Range;

use bytes::BytesMut;
use kvorum_base::UnixMillis;

use super::{Found, KeyAccess};
use crate::bugs;
use crate::collection::{Collection, Edit, Kind, Lifetime};
use crate::hash::BLOCK_BYTES;
use crate::level::Rule;
use crate::limits::VALUE_BYTES_MAX;
use crate::position::Located;
use crate::storage::Entry;
use crate::table::Edited;
use crate::value::chunks::Chunks;
use crate::value::{Fresh, Value};

impl KeyAccess {
    /// Looks up a key that is about to be written. An expired key is removed first, so that the write finds
    /// it absent on every replica.
    pub fn settled(&mut self, at: Located<'_>) -> Option<Found<'_>> {
        let any_expired = self.table.expiries().any_expired(self.expiry_clock());
        // The expiry index omits keys borrowed from other shards, so `any_expired` can miss such a key.
        if (any_expired || self.step.reach().is_some())
            && self.entry(at).is_some_and(|entry| self.is_expired(entry))
        {
            self.expire(at);
        }
        self.found(at)
    }

    /// Replaces a key's whole value. To keep the TTL ([`Lifetime::AsBefore`]), first call [`Self::settled`],
    /// which removes the key if it has expired.
    pub fn put(&mut self, at: Located<'_>, fresh: Fresh<'_>, lifetime: Lifetime) {
        self.begin_write(at);
        self.table.put(at, fresh, lifetime);
    }

    /// Copies the value and the expiry time of an existing key to another key.
    pub fn put_copy(&mut self, from: Located<'_>, to: Located<'_>) {
        self.begin_write(to);
        // Drop the old value without recording a removal, so that WATCH sees the copy as one change.
        self.table.take_out(to);
        let version = self.table.slot_version(to.slot()) + 1;
        self.table.set_slot_version(to.slot(), version);
        let Some(entry) = self.entry(from) else {
            panic!("the key to copy at {:?} is not there", from.position);
        };
        let entry = entry.under(to.key, version);
        let is_new = self.table.put_new(to, entry);
        assert!(is_new, "a key at {:?} is put in twice", to.position);
    }

    pub fn set_expiry(&mut self, at: Located<'_>, expiry: Option<UnixMillis>) {
        self.begin_write(at);
        self.table.set_expiry(at, expiry);
    }

    /// Removes a key. Returns true if it was stored, even if it had expired.
    pub fn remove(&mut self, at: Located<'_>) -> bool {
        self.save(at);
        let was_there = self.table.remove(at);
        if was_there {
            self.trace_change(at);
        }
        was_there
    }

    /// Edits a key's collection. Call [`Self::settled`] first; the key must be absent or hold `kind`. The TTL
    /// is kept. The version rises only if something changes. An emptied collection deletes its key, as in
    /// Redis.
    pub fn edit_collection<R>(
        &mut self,
        at: Located<'_>,
        kind: Kind,
        change: impl FnOnce(&mut Edit<'_>) -> R,
    ) -> R {
        self.save(at);
        let (keeps_order, clock) = (self.follows(Rule::MembersInOrder), self.expiry_clock());
        let (result, edited) = self
            .table
            .edit_collection(at, kind, keeps_order, clock, change);
        match edited {
            Edited::Unchanged => {}
            Edited::Changed => self.trace_write(at),
            Edited::Emptied => drop(self.remove(at)),
        }
        result
    }

    /// Replaces the value of a key with encoded elements. Removes the key if there are none.
    pub fn put_elements(&mut self, at: Located<'_>, kind: Kind, elements: &[u8]) {
        if elements.is_empty() {
            self.remove(at);
            return;
        }
        let mut edit = Edit::new(Collection::new(kind), self.locator());
        edit.splice(0, 0, elements);
        self.meter().add(edit.spent());
        let (collection, _, _) = edit.finish();
        let nodes = collection.inner_nodes();
        self.begin_write(at);
        self.table.take_out(at);
        self.table.garbage_mut().free_nodes(nodes);
        self.table.put_collection(at, collection);
    }

    /// Writes `bytes` into a key's string at `offset`, padding any gap with zeros and keeping the TTL. The
    /// key may be absent. Call [`Self::settled`] first.
    pub fn write(&mut self, at: Located<'_>, offset: usize, bytes: &[u8]) {
        let old_len = self.entry(at).and_then(Entry::string_len);
        let end = offset + bytes.len();
        match old_len {
            _ if end.max(old_len.unwrap_or(0)) > VALUE_BYTES_MAX => {
                self.write_chunks(at, old_len, offset, bytes);
            }
            Some(old_len) => self.edit(at, offset.min(old_len)..end, |text| {
                text.resize(old_len.max(end), 0);
                text[offset..end].copy_from_slice(bytes);
            }),
            None => {
                let mut text = vec![0; end];
                text[offset..].copy_from_slice(bytes);
                let value = Value::String(text.into());
                self.put(at, Fresh::Value(&value), Lifetime::Endless);
            }
        }
    }

    fn write_chunks(
        &mut self,
        at: Located<'_>,
        old_len: Option<usize>,
        offset: usize,
        bytes: &[u8],
    ) {
        let converted = old_len.filter(|len| *len <= VALUE_BYTES_MAX).unwrap_or(0);
        self.meter()
            .on_bytes(converted + bytes.len() + 4 * BLOCK_BYTES);
        self.meter()
            .on_elements((offset.saturating_sub(old_len.unwrap_or(0)) / BLOCK_BYTES) as u64);
        if old_len.is_none() {
            let value = Value::Chunked(Box::new(Chunks::of(offset, bytes)));
            return self.put(at, Fresh::Value(&value), Lifetime::Endless);
        }
        self.begin_write(at);
        self.table
            .change(at, |entry| entry.write_chunks(offset, bytes));
    }

    /// Changes the byte range `changed` of a string that is stored contiguously, not in chunks.
    pub(super) fn edit(
        &mut self,
        at: Located<'_>,
        changed: Range<usize>,
        edit: impl FnOnce(&mut BytesMut),
    ) {
        self.save_bytes(at, changed.clone());
        self.meter().on_bytes(changed.len());
        self.trace_write(at);
        let copied = self.table.change(at, |entry| entry.edit(changed, edit));
        self.meter().on_own_copy(copied);
    }

    #[inline(always)]
    fn begin_write(&mut self, at: Located<'_>) {
        self.save(at);
        self.trace_write(at);
    }

    #[inline]
    fn trace_write(&mut self, at: Located<'_>) {
        self.effects.trace_use(at, self.table.served());
        self.trace_change(at);
    }

    #[inline]
    fn trace_change(&mut self, at: Located<'_>) {
        let is_untold = self.has_planted(bugs::BORROWED_CHANGE_UNTOLD)
            && !self.table.served().contains(at.slot());
        if !is_untold {
            self.effects.trace_change(at);
        }
    }
}
