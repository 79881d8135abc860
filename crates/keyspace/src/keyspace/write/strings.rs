//! Writes into a part of a string.

use std::ops::Range;

use bytes::BytesMut;

use crate::collection::Lifetime;
use crate::hash::BLOCK_BYTES;
use crate::keyspace::Keyspace;
use crate::limits::{STRING_BYTES_MAX, VALUE_BYTES_MAX};
use crate::position::Located;
use crate::value::chunks::Chunks;
use crate::value::{Fresh, Value, ValueRef};

impl Keyspace {
    fn string_len(&self, at: Located<'_>) -> Option<usize> {
        match self.entry(at)?.value() {
            ValueRef::String(text) => Some(text.len()),
            ValueRef::Collection(_) => None,
        }
    }

    /// Writes bytes into the string of a key that is settled, and may be absent. A gap before them is filled
    /// with zeros. The deadline stays.
    pub fn write(&mut self, at: Located<'_>, offset: usize, bytes: &[u8]) {
        let (old_len, end) = (self.string_len(at), offset + bytes.len());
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
        self.meter
            .on_bytes(converted + bytes.len() + 4 * BLOCK_BYTES);
        self.meter
            .on_elements((offset.saturating_sub(old_len.unwrap_or(0)) / BLOCK_BYTES) as u64);
        if old_len.is_none() {
            let value = Value::Chunked(Box::new(Chunks::of(offset, bytes)));
            return self.put(at, Fresh::Value(&value), Lifetime::Endless);
        }
        self.save(at);
        self.change(at, |entry| entry.write_chunks(offset, bytes));
    }

    /// Changes a part of a string in one piece.
    pub(crate) fn edit(
        &mut self,
        at: Located<'_>,
        changed: Range<usize>,
        edit: impl FnOnce(&mut BytesMut),
    ) {
        self.save_bytes(at, changed.clone());
        self.meter.on_bytes(changed.len());
        let copied = self.change(at, |entry| entry.edit(changed, edit));
        self.meter.on_own_copy(copied);
    }

    /// Takes in a chunk of a view or a move, without counting it as a change. Says whether it fits: the last
    /// one comes first, so the string is long from then on.
    pub(crate) fn put_chunk(&mut self, at: Located<'_>, offset: u64, bytes: &[u8]) -> bool {
        let end = (offset as usize).saturating_add(bytes.len());
        let fits = self
            .string_len(at)
            .is_some_and(|len| (VALUE_BYTES_MAX + 1..=STRING_BYTES_MAX).contains(&len.max(end)));
        self.change_as_is(at, |entry, _| {
            if fits {
                entry.write_chunks(offset as usize, bytes);
            }
        });
        fits
    }
}
