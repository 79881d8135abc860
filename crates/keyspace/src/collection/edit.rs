//! Changing a collection.
//!
//! Every change is a splice of the elements. Only this module keeps the index in sync with them.
//!
//! The counted work decides where a script is stopped. So it follows from the encoded elements alone, never
//! from how they are stored.

use kvorum_base::UnixMillis;

use super::encoding::{EXPIRY_BYTES, Records, encoded_len};
use super::stream::packing;
use super::tree::{Elements, Form, Node, Tools};
use super::{Collection, CollectionRef, Element, Finder, HASH_BYTES, Kind, Rank, Word};
use super::{SMALL_ELEMENTS_MAX, fields, members, score};
use crate::limits::{LISTED_BYTES_MAX, LOOKUP_UNITS, PASSED_UNITS, SPLICE_UNITS};
use crate::position::Locator;

/// The number of new elements that are unpacked at a time: one splice may insert millions.
const ELEMENTS_AT_ONCE: usize = 4096;

/// Removing more than `1 / REBUILD_PART` of a sorted set at once rebuilds its member-to-score index, since
/// inserting the remaining members is then quicker than removing the others.
const REBUILD_PART: u64 = 2;

/// The expiry that a key or a hash field has after a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lifetime {
    /// The key or field never expires.
    Endless,
    /// The key or field expires at this time.
    Until(UnixMillis),
    /// Keeps the previous expiry time, like KEEPTTL.
    AsBefore,
}

impl Lifetime {
    #[inline]
    pub(crate) fn expiry(self, previous: Option<UnixMillis>) -> Option<UnixMillis> {
        match self {
            Self::Endless => None,
            Self::Until(expiry) => Some(expiry),
            Self::AsBefore => previous,
        }
    }
}

#[derive(Debug)]
pub struct Edit<'a> {
    collection: Collection,
    tools: Tools<'a>,
    /// True if a small hash or set keeps its members in insertion order.
    keeps_order: bool,
    /// Fields that have expired at this time count as absent.
    clock: UnixMillis,
    finder: Finder,
    is_changed: bool,
    /// The work of the changes, in units of about a nanosecond.
    spent: u64,
}

impl<'a> Edit<'a> {
    pub(crate) fn new(collection: Collection, locator: &'a Locator) -> Self {
        Self {
            collection,
            tools: Tools::new(locator),
            keeps_order: false,
            clock: UnixMillis::ZERO,
            finder: Finder::default(),
            is_changed: false,
            spent: 0,
        }
    }

    /// Sets whether small hashes and sets keep insertion order, and the clock by which fields expire.
    pub(crate) fn of_command(self, keeps_order: bool, clock: UnixMillis) -> Self {
        Self {
            keeps_order,
            clock,
            ..self
        }
    }

    pub(crate) fn spent(&self) -> u64 {
        self.spent
    }

    pub fn count(&mut self, units: u64) {
        self.spent += units;
    }

    #[must_use]
    pub fn locator(&self) -> &'a Locator {
        self.tools.locator
    }

    pub(crate) fn count_lookups(&mut self, count: u64) {
        self.spent += count * LOOKUP_UNITS;
    }

    /// Ends the edit. Returns the collection, the tree nodes to be freed, and whether anything changed.
    pub(crate) fn finish(self) -> (Collection, Vec<Node>, bool) {
        (self.collection, self.tools.garbage, self.is_changed)
    }

    #[inline]
    pub fn view(&self) -> CollectionRef<'_> {
        self.collection.view()
    }

    /// Marks the collection as changed, for commands that Redis counts as changes even without an effect.
    pub fn touch(&mut self) {
        self.is_changed = true;
    }

    /// Replaces `removed` elements at index `index` with [encoded](super::encoding) ones. In an ordered
    /// collection the caller must keep the order.
    pub fn splice(&mut self, index: u64, removed: u64, fresh: &[u8]) {
        let (form, bytes) = (self.collection.elements.form(), fresh.len() as u64);
        if fresh.is_empty() {
            self.splice_elements(index, removed, &[], 0);
        } else if form == Form::Stream {
            let packed = packing::packed(fresh);
            self.splice_many(index, removed, Elements::new(form, &packed), bytes);
        } else {
            let elements = Records::new(fresh).map(|record| form.decode(record));
            self.splice_many(index, removed, elements, bytes);
        }
    }

    /// Replaces `removed` blocks of a JSON document or a Bloom filter with one new block.
    pub fn put_block(&mut self, index: u64, removed: u64, name: &[u8], bytes: &[u8]) {
        let block = Element::new(Rank::None, Word::Text(name), Word::Text(bytes));
        let encoded_bytes = encoded_len(name.len(), bytes.len());
        self.splice_elements(index, removed, &[block], encoded_bytes);
    }

    /// Replaces `removed` elements at `index` with `fresh`, whose encoded size is `bytes`.
    pub(super) fn splice_elements(
        &mut self,
        index: u64,
        removed: u64,
        fresh: &[Element<'_>],
        bytes: u64,
    ) {
        if removed > 0 || !fresh.is_empty() {
            let (len, is_index_new) = self.begin(removed);
            self.apply(index, removed, fresh);
            self.end(len, is_index_new, removed, bytes);
        }
    }

    fn splice_many<'e>(
        &mut self,
        index: u64,
        removed: u64,
        mut fresh: impl Iterator<Item = Element<'e>>,
        bytes: u64,
    ) {
        let (len, is_index_new) = self.begin(removed);
        let (mut some, mut at) = (Vec::with_capacity(SMALL_ELEMENTS_MAX as usize), index);
        loop {
            some.clear();
            some.extend(fresh.by_ref().take(ELEMENTS_AT_ONCE));
            self.apply(at, if at == index { removed } else { 0 }, &some);
            at += some.len() as u64;
            if some.len() < ELEMENTS_AT_ONCE {
                return self.end(len, is_index_new, removed, bytes);
            }
        }
    }

    /// Prepares to remove `removed` elements. Returns the old length and a flag. If the flag is set, the edit
    /// is charged for building a sorted set's member index from scratch, not for updating it.
    #[inline]
    fn begin(&mut self, removed: u64) -> (u64, bool) {
        self.is_changed = true;
        self.finder = Finder::default();
        let (len, was_small) = (self.view().len(), self.view().is_small());
        // Removing a million members from the index one by one would take seconds. The index is derived, so
        // drop it and rebuild it from the remaining members.
        let is_much = removed > SMALL_ELEMENTS_MAX && removed > len / REBUILD_PART;
        if is_much
            && self.collection.kind == Kind::SortedSet
            && let Some(members) = self.collection.index.take()
        {
            members.into_garbage(&mut self.tools.garbage);
        }
        (len, was_small || is_much)
    }

    fn apply(&mut self, position: u64, removed: u64, fresh: &[Element<'_>]) {
        let Collection {
            kind,
            elements,
            index,
        } = &mut self.collection;
        let gone = elements.row().range(position, position + removed);
        if *kind == Kind::Hash {
            self.spent += fields::follow(index, gone, fresh, &mut self.tools) * SPLICE_UNITS;
        } else if let Some(index) = index {
            members::follow(index, gone, fresh, &mut self.tools);
        }
        elements.splice(position, removed, fresh, &mut self.tools);
        if matches!(kind, Kind::Hash | Kind::Set) {
            self.maybe_repack();
        }
    }

    /// Stores member hashes once a hash or set outgrows insertion order. Drops them when it is far smaller.
    fn maybe_repack(&mut self) {
        let (row, form) = (self.view().row(), self.collection.elements.form());
        let is_short = row.len() <= SMALL_ELEMENTS_MAX && row.bytes() <= LISTED_BYTES_MAX / 2;
        let needs_hashes = !self.view().is_listed() || form.has_hashes() && !is_short;
        if needs_hashes != form.has_hashes() {
            (self.collection.elements).repack(form.with_hashes(needs_hashes), &mut self.tools);
        }
    }

    #[inline]
    fn end(&mut self, len: u64, is_index_new: bool, removed: u64, bytes: u64) {
        self.spent += SPLICE_UNITS + bytes;
        if self.collection.kind != Kind::SortedSet {
            return;
        }
        let (after, is_small) = (self.view().len(), self.view().is_small());
        // The member index is built when the sorted set grows large, and dropped only well below that size.
        if !is_small && self.collection.index.is_none() {
            let row = self.collection.elements.row();
            self.collection.index = Some(members::index_of(row, &mut self.tools));
        } else if is_small && after <= SMALL_ELEMENTS_MAX / 2 {
            self.collection.index = None;
        }
        // All replicas must count the same work, so ignore whether this one already had the member index.
        if !is_small {
            let added = after + removed - len;
            let indexed = if is_index_new { after } else { removed + added };
            self.spent += indexed * SPLICE_UNITS;
        }
    }

    /// Removes the elements at these descending indexes. Each run of adjacent indexes is removed in one edit.
    pub fn take_indexes(&mut self, falling: impl Iterator<Item = u64>) {
        let (mut first, mut count) = (0, 0);
        for index in falling {
            if count > 0 && index + 1 == first {
                count += 1;
            } else {
                self.splice(first, count, &[]);
                count = 1;
            }
            first = index;
        }
        self.splice(first, count, &[]);
    }

    /// Adds a set member, or sets a hash field and clears its TTL. Returns true if it is new.
    pub fn put(&mut self, member: &[u8], value: &[u8]) -> bool {
        self.put_field(member, value, Lifetime::Endless)
    }

    /// As [`Self::put`], but `lifetime` sets the field's expiry.
    pub fn put_field(&mut self, member: &[u8], value: &[u8], lifetime: Lifetime) -> bool {
        let (hash, name) = (self.tools.locator.member_hash(member), Word::of(member));
        let old = (self.view().has_expiries()).then(|| self.settled(member, hash));
        let expiry = lifetime.expiry(old.flatten());
        let is_listed = self.keeps_order && self.view().is_listed();
        let index = match is_listed {
            true => {
                let index = self.seek(member, hash).map(|(index, _)| index);
                index.ok_or_else(|| self.view().index_for(name))
            }
            false => (self.view()).search_by_hash(self.tools.locator, hash, member),
        };
        if index.is_ok() && self.collection.kind == Kind::Set {
            return false;
        }
        let fresh = [Element {
            expiry,
            ..Element::new(Rank::Hash(hash), name, Word::of(value))
        }];
        let bytes = encoded_len(HASH_BYTES + member.len(), value.len())
            + expiry.map_or(0, |_| EXPIRY_BYTES as u64);
        match index {
            Ok(index) => {
                // No member changes its index, so the finder's cache stays valid.
                let finder = std::mem::take(&mut self.finder);
                self.splice_elements(index, 1, &fresh, bytes);
                self.finder = finder;
            }
            Err(index) => self.splice_elements(index, 0, &fresh, bytes),
        }
        if is_listed && !self.view().is_listed() {
            self.sort();
        }
        index.is_err()
    }

    /// Removes a set member or hash field. Returns whether it existed.
    pub fn take_out(&mut self, member: &[u8]) -> bool {
        let (hash, clock) = (self.tools.locator.member_hash(member), self.clock);
        let found = self.seek(member, hash);
        let Some((index, _)) = found.filter(|(_, field)| !field.has_expired(clock)) else {
            return false;
        };
        self.splice(index, 1, &[]);
        true
    }

    /// Looks up a hash field. Returns `None` if it is absent or expired.
    pub fn field(&mut self, field: &[u8]) -> Option<Element<'_>> {
        self.count_lookups(1);
        let (hash, clock) = (self.tools.locator.member_hash(field), self.clock);
        let (_, found) = self.seek(field, hash)?;
        (!found.has_expired(clock)).then_some(found)
    }

    pub fn set_expiry(&mut self, field: &[u8], expiry: Option<UnixMillis>) {
        let Some(found) = self.field(field) else {
            return;
        };
        // Skip an unchanged TTL: setting it copies the field, and one request can do so a million times.
        if found.expiry == expiry {
            return self.touch();
        }
        let value = found.value.bytes().to_vec();
        let lifetime = expiry.map_or(Lifetime::Endless, Lifetime::Until);
        self.put_field(field, &value, lifetime);
    }

    /// Removes up to `limit` expired fields, the earliest first, and returns their number.
    pub(crate) fn take_expired(&mut self, limit: usize) -> usize {
        let expired = self.view().fields(self.clock).expired().take(limit);
        let expired = Vec::from_iter(expired.map(|(hash, field)| (hash, field.to_vec())));
        for (hash, field) in &expired {
            let (index, _) = self.seek(field, *hash).expect("a field of the index");
            self.splice(index, 1, &[]);
        }
        expired.len()
    }

    /// Returns the expiry time of a field that is about to be written. An expired field is removed first, so
    /// that the write behaves the same whether or not background expiry has already removed it.
    fn settled(&mut self, field: &[u8], hash: u32) -> Option<UnixMillis> {
        let clock = self.clock;
        let (index, found) = self.seek(field, hash)?;
        if !found.has_expired(clock) {
            return found.expiry;
        }
        self.splice(index, 1, &[]);
        None
    }

    fn seek(&mut self, member: &[u8], hash: u32) -> Option<(u64, Element<'_>)> {
        if self.keeps_order && self.view().is_listed() {
            self.spent += self.view().len() * PASSED_UNITS;
        }
        self.finder.seek(self.view(), member, || hash)
    }

    /// Sorts a hash or set by member hash, once it has grown too large to keep insertion order.
    fn sort(&mut self) {
        let unsorted = self.collection.elements.clone();
        let (row, mut all) = (unsorted.row(), Vec::from_iter(unsorted.row().iter()));
        if !all.is_sorted_by_key(|element| (element.rank, element.member())) {
            all.sort_unstable_by_key(|element| (element.rank, element.member()));
            self.splice_elements(0, row.len(), &all, row.bytes());
        }
        self.count_lookups(row.len());
    }

    pub fn insert<'e>(&mut self, index: u64, values: impl IntoIterator<Item = &'e [u8]>) {
        let mut values = values.into_iter().peekable();
        let Some(first) = values.next() else {
            return;
        };
        let bytes = encoded_len(0, first.len());
        if values.peek().is_none() {
            return self.splice_elements(index, 0, &[item(first)], bytes);
        }
        let mut more = 0;
        let values = values.inspect(|value| more += encoded_len(0, value.len()));
        self.splice_many(index, 0, [first].into_iter().chain(values).map(item), bytes);
        self.spent += more;
    }

    pub fn replace(&mut self, index: u64, value: &[u8]) {
        self.splice_elements(index, 1, &[item(value)], encoded_len(0, value.len()));
    }

    pub fn score_of(&self, member: &[u8]) -> Option<f64> {
        self.view().score_of(self.tools.locator, member)
    }

    pub fn take_scored(&mut self, member: &[u8]) -> bool {
        let score = self.score_of(member);
        if let Some(score) = score {
            self.splice(self.index_of_scored(score, member), 1, &[]);
        }
        score.is_some()
    }

    /// Sets the score of a sorted-set member. `old` must be the result of [`Self::score_of`].
    pub fn set_score(&mut self, member: &[u8], old: Option<f64>, new: f64) {
        let rank = Rank::Score(score::rank(new));
        let fresh = [Element::new(rank, Word::of(member), Word::EMPTY)];
        let bytes = encoded_len(score::SCORE_BYTES + member.len(), 0);
        let old_index = old.map(|old| self.index_of_scored(old, member));
        let Collection {
            elements, index, ..
        } = &mut self.collection;
        if let (Some(position), Some(index)) = (old_index, index)
            && elements.row().len() > SMALL_ELEMENTS_MAX + 1
        {
            // Update the member index in place, but charge as much work as for a removal and an insertion.
            members::put(index, &fresh[0], &mut self.tools);
            elements.splice(position, 1, &[], &mut self.tools);
            let position = elements.row().lower_bound(rank, member);
            elements.splice(position, 0, &fresh, &mut self.tools);
            self.spent += 4 * SPLICE_UNITS + bytes;
            return self.touch();
        }
        if let Some(position) = old_index {
            self.splice(position, 1, &[]);
        }
        let position = self.view().row().lower_bound(rank, member);
        self.splice_elements(position, 0, &fresh, bytes);
    }

    fn index_of_scored(&self, score: f64, member: &[u8]) -> u64 {
        let index = (self.view().row()).search(Rank::Score(score::rank(score)), member);
        index.expect("a member has an element of its score")
    }
}

#[inline]
fn item(value: &[u8]) -> Element<'_> {
    Element::new(Rank::None, Word::EMPTY, Word::of(value))
}
