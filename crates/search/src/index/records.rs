//! The records of documents by id. The two figures by which scorers divide are also kept in arrays of their
//! own, so that ranking reads no record.

use std::num::{NonZeroU32, NonZeroU64};

use super::chunks::Chunks;
use crate::definition::Definition;
use crate::document::Document;
use crate::query::highest_frequency;

#[derive(Clone, Default, Debug)]
pub(crate) struct Records {
    documents: Chunks<Document>,
    lengths: Chunks<NonZeroU32>,
    /// For each document, its highest word frequency as the bits of an `f64`, if that is above 1.
    highest_frequencies: Chunks<NonZeroU64>,
    /// The total number of words in all documents, weighted by field.
    length: u64,
    buffer_bytes: usize,
}

impl Records {
    pub(super) fn get(&self, id: u32) -> Option<&Document> {
        self.documents.get(id)
    }

    #[inline]
    pub(crate) fn length_of(&self, id: u32) -> u32 {
        self.lengths.get(id).map_or(0, |length| length.get())
    }

    #[inline]
    pub(crate) fn highest_frequency_of(&self, id: u32) -> f64 {
        let bits = self.highest_frequencies.get(id);
        bits.map_or(1.0, |bits| f64::from_bits(bits.get()))
    }

    pub(super) fn set(
        &mut self,
        id: u32,
        new: Option<Document>,
        definition: &Definition,
    ) -> Option<Document> {
        let length = new.as_ref().map_or(0, Document::length);
        self.lengths.set(id, NonZeroU32::new(length as u32));
        let highest = (new.as_ref().map(|new| highest_frequency(new, definition)))
            .filter(|highest| *highest > 1.0)
            .and_then(|highest| NonZeroU64::new(highest.to_bits()));
        self.highest_frequencies.set(id, highest);
        self.length += length;
        self.buffer_bytes += new.as_ref().map_or(0, Document::heap_bytes);
        self.documents.set(id, new).inspect(|old| {
            self.length -= old.length();
            self.buffer_bytes -= old.heap_bytes();
        })
    }

    pub(super) fn length(&self) -> u64 {
        self.length
    }

    /// Returns an exclusive upper bound of the documents' ids.
    pub(crate) fn ids_end(&self) -> usize {
        self.documents.ids_end()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.buffer_bytes
            + self.documents.memory_bytes()
            + self.lengths.memory_bytes()
            + self.highest_frequencies.memory_bytes()
    }

    pub(super) fn into_garbage(self) -> impl Iterator<Item = ()> + Send {
        (self.documents.into_garbage())
            .chain(self.lengths.into_garbage())
            .chain(self.highest_frequencies.into_garbage())
    }
}
