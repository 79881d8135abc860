//! The index of one definition at one shard.
//!
//! Each document has a dense id and a record. A dictionary maps terms to the ids that have them, and words
//! to their positions too. Each SORTABLE field has a column, and each vector field a store. A write changes
//! only the terms by which the old and the new record differ. A freed id is used again, so rewriting keys
//! never grows the index.

mod block;
mod chunks;
mod columns;
mod compact;
mod dictionary;
mod filter;
mod fuzzy;
mod lookup;
mod occurrences;
mod postings;
mod records;
mod term;
mod tombstones;
mod union;
mod walk;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use kvorum_base::{Slot, SlotSet, UnixMillis};
use kvorum_vectors::VectorIndex;
use roaring::RoaringBitmap;

use crate::definition::{Definition, FieldId};
use crate::document::{Document, Extracted};
use crate::lexicon::Synonyms;
use crate::stored::{Content, Stored};
pub(crate) use columns::Column;
use columns::{Codes, Columns};
use dictionary::{Dictionary, Sizes};
pub(crate) use lookup::{CANDIDATE_UNITS, Lookup, Planner};
pub(crate) use occurrences::{Cursor, Impact};
use occurrences::{Edit, Occurrences};
use postings::Postings;
pub(crate) use records::Records;
pub(crate) use term::Class;
use term::{Term, terms_of, words_of};
pub(crate) use union::Ids;
pub(crate) use walk::Expansion;

/// The cost of finding or changing a term of the inverted index, in work units of about a nanosecond.
pub(crate) const TERM_UNITS: u64 = 1000;
/// The cost of listing and comparing one term of a document, in work units of about a nanosecond.
const COMPARE_UNITS: u64 = 150;
/// The cost of freeing a B-tree node or a chunk of documents, in work units of about a nanosecond.
const FREE_UNITS: u64 = 10_000;

/// One shard's part of a search index.
pub struct Index {
    current: Snapshot,
    vectors: BTreeMap<FieldId, VectorIndex>,
    codes: Codes,
    /// The hash slots in which the index has at least one key.
    slots: SlotSet,
    /// The ids of deleted documents whose data is still in the index; see [`Self::bury`].
    tombstones: RoaringBitmap,
    /// All ids below `ids_end` that no document has, for reuse.
    free_ids: RoaringBitmap,
    ids_end: u32,
}

/// The index's documents and terms at one moment. A clone takes constant time.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    definition: Arc<Definition>,
    dictionary: Dictionary,
    records: Records,
    columns: Columns,
    /// A reference count of the index's snapshots, which shows whether any search still reads it.
    readers: Arc<()>,
}

/// The memory of a dropped [`Index`], which is freed in steps.
pub struct Garbage {
    chunks: Box<dyn Iterator<Item = ()> + Send>,
    vectors: Vec<kvorum_vectors::Garbage>,
    readers: Arc<()>,
}

impl Index {
    /// Creates an empty index. The same seed and the same calls give the same HNSW graphs.
    pub fn new(definition: Arc<Definition>, seed: u64) -> Self {
        let vectors = definition
            .fields()
            .iter()
            .enumerate()
            .filter_map(|(id, field)| {
                let options = field.vector()?;
                Some((id, VectorIndex::new(options.space, options.algorithm, seed)))
            });
        Self {
            vectors: vectors.collect(),
            codes: Codes::default(),
            current: Snapshot {
                columns: Columns::new(&definition),
                definition,
                dictionary: Dictionary::default(),
                records: Records::default(),
                readers: Arc::default(),
            },
            slots: SlotSet::none(),
            tombstones: RoaringBitmap::new(),
            free_ids: RoaringBitmap::new(),
            ids_end: 0,
        }
    }

    pub fn definition(&self) -> &Arc<Definition> {
        &self.current.definition
    }

    pub fn set_synonyms(&mut self, synonyms: Synonyms) {
        let definition = Definition::clone(self.definition());
        self.current.definition = definition.with_synonyms(synonyms).into();
    }

    /// Indexes a key, or removes it from the index if it no longer qualifies. Returns the work units spent.
    ///
    /// No later search may have an earlier clock, since what has expired by `clock` is left out.
    pub fn put(&mut self, stored: Stored<'_>, clock: UnixMillis) -> u64 {
        self.forget_tombstone(stored.key);
        let Some(content) = Content::open(stored, self.definition(), clock) else {
            return self.remove(stored.key);
        };
        if content.stays_left_out() {
            return content.spent_units() + self.remove(stored.key);
        }
        let extracted = Extracted::new(&content, self.definition());
        let id = self
            .current
            .id_of(stored.key)
            .unwrap_or_else(|| self.allocate_id());
        for (field, store) in &mut self.vectors {
            store.set(id, extracted.vectors(*field));
        }
        extracted.units + self.set_record(id, Some(extracted.document))
    }

    /// Removes a key's document, if there is one. Returns the work units spent.
    pub fn remove(&mut self, key: &[u8]) -> u64 {
        self.forget_tombstone(key);
        let Some(id) = self.current.id_of(key) else {
            return TERM_UNITS;
        };
        self.vectors.values_mut().for_each(|store| store.remove(id));
        self.free_ids.insert(id);
        self.set_record(id, None)
    }

    pub fn slots(&self) -> &SlotSet {
        &self.slots
    }

    /// Returns the index's keys in a slot, including those that have expired or could not be indexed.
    pub fn keys_in(&self, slot: Slot) -> impl Iterator<Item = &[u8]> {
        let ids = self
            .current
            .dictionary
            .get(&Term::of_slot(slot))
            .into_iter()
            .flat_map(Postings::iter);
        ids.filter_map(|id| self.current.document(id))
            .map(Document::key)
    }

    pub fn key_count(&self) -> u64 {
        u64::from(self.ids_end) - self.free_ids.len()
    }

    /// Whether [`Self::maintain`] has work. Searches are right without it, but slower.
    pub fn has_upkeep(&self) -> bool {
        self.vector_backlog() > 0
    }

    /// Inserts into and repairs the HNSW graphs for about `units` nanoseconds. Returns the units spent.
    pub fn maintain(&mut self, units: u64) -> u64 {
        let furthest_behind = self
            .vectors
            .values_mut()
            .max_by_key(|store| store.backlog());
        furthest_behind.map_or(0, |store| store.maintain(units))
    }

    /// Returns the vector index of each vector field, in schema order, to save or restore its HNSW graph.
    pub fn vector_indexes(&mut self) -> impl Iterator<Item = &mut VectorIndex> {
        self.vectors.values_mut()
    }

    /// The allocated memory, without old versions that only running searches hold.
    pub fn memory_bytes(&self) -> usize {
        self.sizes().memory_bytes + self.record_bytes() + self.vector_bytes()
    }

    /// The part of [`Self::memory_bytes`] that removed vectors have freed for reuse.
    pub fn reusable_bytes(&self) -> usize {
        self.vectors.values().map(VectorIndex::reusable_bytes).sum()
    }

    /// Drops the index, and leaves its memory to be freed in steps.
    pub fn into_garbage(self) -> Garbage {
        let Snapshot {
            dictionary,
            records,
            columns,
            readers,
            ..
        } = self.current;
        let chunks = (dictionary.into_garbage().chain(records.into_garbage()))
            .chain(columns.into_garbage())
            .chain(self.codes.into_garbage());
        Garbage {
            chunks: Box::new(chunks),
            vectors: self
                .vectors
                .into_values()
                .map(VectorIndex::into_garbage)
                .collect(),
            readers,
        }
    }

    /// Panics if an invariant is broken. It reads the whole index, so it is for tests.
    pub fn check(&self) {
        self.current.dictionary.check();
        self.vectors.values().for_each(VectorIndex::check);
        let (mut slots, mut postings, mut length) = (SlotSet::none(), 0, 0);
        for id in 0..self.ids_end {
            let document = self.current.document(id);
            assert_eq!(document.is_none(), self.free_ids.contains(id), "id {id}");
            let Some(document) = document else { continue };
            assert_eq!(self.current.id_of(document.key()), Some(id));
            slots.insert(document.slot());
            length += document.length();
            for term in terms_of(document, self.definition()) {
                let listed = self.current.dictionary.get(&term);
                assert!(
                    listed.is_some_and(|ids| ids.contains(id)),
                    "{term:?} lacks {id}"
                );
                postings += 1;
            }
            assert_eq!(
                u64::from(self.current.records.length_of(id)),
                document.length()
            );
            for run in runs(&words_of(document, self.definition())) {
                let listed = self.current.dictionary.get(&run[0].0);
                let mut cursor = listed.and_then(Postings::as_word).expect("a word").cursor();
                assert_eq!(cursor.seek(id), Some(id), "{:?}", run[0].0);
                let positions = cursor.positions();
                assert!(positions.iter().eq(run.iter().map(|(_, at)| at)), "{run:?}");
                postings += 1;
            }
        }
        let terms = self.current.dictionary.terms_from(&Class::Valid.term(&[]));
        (terms.filter_map(|(_, postings)| postings.as_word()))
            .for_each(|list| list.check(&self.current.records));
        assert_eq!(slots, self.slots);
        assert_eq!(postings, self.sizes().postings);
        assert_eq!(length, self.current.length());
    }

    pub(crate) fn snapshot(&self) -> &Snapshot {
        &self.current
    }

    pub(crate) fn vectors(&self, field: FieldId) -> &VectorIndex {
        &self.vectors[&field]
    }

    pub(crate) fn sizes(&self) -> Sizes {
        self.current.dictionary.sizes()
    }

    pub(crate) fn record_bytes(&self) -> usize {
        self.current.records.memory_bytes()
            + self.current.columns.memory_bytes()
            + self.codes.memory_bytes()
    }

    pub(crate) fn vector_bytes(&self) -> usize {
        self.vectors.values().map(VectorIndex::memory_bytes).sum()
    }

    /// Returns the number of vectors that await insertion into an HNSW graph.
    pub fn vector_backlog(&self) -> usize {
        self.vectors.values().map(VectorIndex::backlog).sum()
    }

    fn allocate_id(&mut self) -> u32 {
        let id = self.free_ids.min().unwrap_or(self.ids_end);
        if !self.free_ids.remove(id) {
            self.ids_end += 1;
        }
        id
    }

    fn set_record(&mut self, id: u32, new: Option<Document>) -> u64 {
        let Snapshot {
            definition,
            dictionary,
            records,
            columns,
            ..
        } = &mut self.current;
        let old = records.set(id, new, definition);
        let versions = [old.as_ref(), records.get(id)];
        columns.set(id, versions, definition, &mut self.codes);
        let [old_terms, new_terms] = versions.map(|version| {
            version
                .map(|document| terms_of(document, definition))
                .unwrap_or_default()
        });
        let mut units = TERM_UNITS + (old_terms.len() + new_terms.len()) as u64 * COMPARE_UNITS;
        for term in old_terms.symmetric_difference(&new_terms) {
            dictionary.update(term, |postings| Postings::toggle(postings, id));
            units += TERM_UNITS;
        }
        for slot in versions.into_iter().flatten().map(Document::slot) {
            match dictionary.get(&Term::of_slot(slot)) {
                Some(_) => self.slots.insert(slot),
                None => self.slots.remove(slot),
            };
        }
        units + self.current.update_words(id, old.as_ref())
    }
}

impl Snapshot {
    /// Updates the posting lists of words after a document has changed. Returns the work units spent.
    fn update_words(&mut self, id: u32, old: Option<&Document>) -> u64 {
        let [old_words, new_words] = [old, self.records.get(id)].map(|version| {
            version.map_or_else(Vec::new, |document| words_of(document, &self.definition))
        });
        let old_length = old.map_or(0, Document::length) as u32;
        // Posting lists store score bounds that depend on the document's length, so if that has changed, the
        // lists of all its words need an update.
        let has_same_length = old_length == self.records.length_of(id);
        // Count the new words' cost twice: they were also read to find the highest word frequency.
        let mut units = (old_words.len() + 2 * new_words.len()) as u64 * COMPARE_UNITS;
        let (mut old_runs, mut positions) = (runs(&old_words).peekable(), Vec::new());
        let mut set = |term: &Term, run: &[(Term, u32)]| {
            positions.clear();
            positions.extend(run.iter().map(|(_, position)| position));
            let edit = Edit {
                id,
                positions: &positions,
                old_length,
                records: &self.records,
            };
            self.dictionary.update(term, |postings| {
                let list = postings.and_then(Postings::into_word);
                units += list.as_ref().map_or(0, Occurrences::copy_units);
                Occurrences::edit(list, &edit).map(Postings::Word)
            });
            units += TERM_UNITS;
        };
        for run in runs(&new_words) {
            let term = &run[0].0;
            while let Some(gone) = old_runs.next_if(|old| old[0].0 < *term) {
                set(&gone[0].0, &[]);
            }
            if old_runs.next_if(|old| old[0].0 == *term) != Some(run) || !has_same_length {
                set(term, run);
            }
        }
        old_runs.for_each(|gone| set(&gone[0].0, &[]));
        units
    }

    pub(crate) fn records(&self) -> &Records {
        &self.records
    }

    pub(crate) fn definition(&self) -> &Definition {
        &self.definition
    }

    pub(crate) fn document(&self, id: u32) -> Option<&Document> {
        self.records.get(id)
    }

    pub(crate) fn id_of(&self, key: &[u8]) -> Option<u32> {
        self.dictionary.get(&Term::of_key(key))?.iter().next()
    }

    /// Returns the document ids in the order of their keys (shortest first), starting after the key `behind`.
    pub(crate) fn ids_by_key(&self, behind: Option<&[u8]>) -> impl Iterator<Item = u32> {
        let (all, last) = (Class::Key.span(&[], &[]), behind.map(Term::of_key));
        self.dictionary
            .range(last.clone().unwrap_or(all.start)..all.end)
            .skip_while(move |(term, _)| Some(*term) == last.as_ref())
            .flat_map(|(_, postings)| postings.iter())
    }

    /// Returns the total number of words in all documents, weighted by field.
    pub(crate) fn length(&self) -> u64 {
        self.records.length()
    }
}

impl Garbage {
    /// Returns whether a search still reads the dropped index. [`Self::free`] should then wait, or that
    /// search would be left to free all the memory in one step.
    pub fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.readers) > 1
    }

    /// Frees memory for about `units` nanoseconds, and returns whether all is freed.
    pub fn free(&mut self, units: u64) -> bool {
        if self.vectors.is_empty() {
            return (0..=units / FREE_UNITS).any(|_| self.chunks.next().is_none());
        }
        self.vectors.pop_if(|garbage| garbage.free(units));
        false
    }
}

/// Splits sorted occurrences into one run for each word.
fn runs(words: &[(Term, u32)]) -> impl Iterator<Item = &[(Term, u32)]> {
    words.chunk_by(|one, next| one.0 == next.0)
}

impl fmt::Debug for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Index")
            .field("keys", &self.key_count())
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Garbage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Garbage").finish_non_exhaustive()
    }
}
