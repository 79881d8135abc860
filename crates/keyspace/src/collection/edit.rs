//! Changing a collection.
//!
//! Every change is a splice of the elements. Only this module keeps the index in step with them.

use std::collections::BTreeMap;

use kvorum_base::UnixMillis;

use super::{Collection, CollectionRef, Finder, Kind, SMALL_ELEMENTS_MAX, fields, order, score};
use crate::collection::tree::{Element, Elements, Node, Tree, put};
use crate::limits::{PASSED_UNITS, PLACE_UNITS, SPLICE_UNITS};
use crate::position::Locator;

/// Removing more than `1 / REBUILD_PART` of a sorted set at once rebuilds its index: inserting a member takes
/// about as long as removing one.
const REBUILD_PART: u64 = 2;

/// The deadline of a key or a field after its value is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lifetime {
    /// No deadline.
    Endless,
    /// This deadline.
    Until(UnixMillis),
    /// The previous deadline.
    AsBefore,
}

impl Lifetime {
    #[inline]
    pub(crate) fn deadline(self, previous: Option<UnixMillis>) -> Option<UnixMillis> {
        match self {
            Self::Endless => None,
            Self::Until(deadline) => Some(deadline),
            Self::AsBefore => previous,
        }
    }
}

/// A collection that a command is changing.
#[derive(Debug)]
pub struct Edit<'a> {
    collection: Collection,
    locator: &'a Locator,
    /// Whether a listed collection keeps insertion order.
    keeps_order: bool,
    /// Fields that have expired at this time count as absent.
    clock: UnixMillis,
    finder: Finder,
    /// Large dropped subtrees.
    garbage: Vec<Node>,
    is_changed: bool,
    /// The work of the changes, in units of about a nanosecond.
    spent: u64,
}

impl<'a> Edit<'a> {
    pub(crate) fn new(collection: Collection, locator: &'a Locator) -> Self {
        Self {
            collection,
            locator,
            keeps_order: false,
            clock: UnixMillis::ZERO,
            finder: Finder::default(),
            garbage: Vec::new(),
            is_changed: false,
            spent: 0,
        }
    }

    /// Sets a command's context: whether listed collections keep insertion order, and the clock for expiry.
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

    /// Counts the work of searching for `count` elements.
    pub(crate) fn count_places(&mut self, count: u64) {
        self.spent += count * PLACE_UNITS;
    }

    /// The collection, its garbage, and whether anything changed.
    pub(crate) fn finish(self) -> (Collection, Vec<Node>, bool) {
        (self.collection, self.garbage, self.is_changed)
    }

    /// The collection with the changes so far.
    #[inline]
    pub fn view(&self) -> CollectionRef<'_> {
        self.collection.view()
    }

    /// Marks the collection as changed, for commands that Redis counts as changes even without an effect.
    pub fn touch(&mut self) {
        self.is_changed = true;
    }

    /// Replaces `removed` elements at `place` by the leaf-encoded `fresh`. In an ordered collection the
    /// caller must keep the order.
    pub fn splice(&mut self, place: u64, removed: u64, fresh: &[u8]) {
        if removed == 0 && fresh.is_empty() {
            return;
        }
        self.is_changed = true;
        self.finder = Finder::default();
        if self.collection.kind == Kind::Hash {
            let Collection {
                elements, index, ..
            } = &mut self.collection;
            let gone = elements.row().range(place, place + removed);
            let indexed = fields::follow(index, gone, fresh, &mut self.garbage);
            elements.splice(place, removed, fresh, &mut self.garbage);
            self.spent += (1 + indexed) * SPLICE_UNITS + fresh.len() as u64;
            return;
        }
        let before = self.view();
        let (len, was_small) = (before.len(), before.is_small());
        // Removing a million members from the index one by one would take seconds. The index is derived, so
        // drop it and rebuild it from the remaining members.
        let is_much = removed > SMALL_ELEMENTS_MAX && removed > len / REBUILD_PART;
        if is_much && let Some(members) = self.collection.index.take() {
            members.into_garbage(&mut self.garbage);
        }
        if let Some(members) = &mut self.collection.index {
            let row = self.collection.elements.row();
            for element in row.range(place, place + removed) {
                let member = self.locator.member(score::member_of(element));
                if let Ok(at) = members.row().search(&member) {
                    members.splice(at, 1, &[], &mut self.garbage);
                }
            }
            for element in Elements::new(fresh) {
                let member = self.locator.member(score::member_of(element));
                let mut indexed = Vec::new();
                put(&mut indexed, &member, score::indexed(element));
                let (Ok(at) | Err(at)) = members.row().search(&member);
                members.splice(at, 0, &indexed, &mut self.garbage);
            }
        }
        let elements = &mut self.collection.elements;
        elements.splice(place, removed, fresh, &mut self.garbage);
        self.spent += SPLICE_UNITS + fresh.len() as u64;
        if self.collection.kind == Kind::SortedSet {
            self.maybe_index();
            let after = self.view();
            // Charge by the elements alone: replicas may differ in whether they had an index.
            if !after.is_small() {
                let added = after.len() + removed - len;
                let is_new = was_small || is_much;
                let indexed = if is_new { after.len() } else { removed + added };
                self.spent += indexed * SPLICE_UNITS;
            }
        }
    }

    /// Removes the elements at these descending indexes. Adjacent elements share one splice.
    pub fn take_places(&mut self, falling: impl Iterator<Item = u64>) {
        let (mut first, mut count) = (0, 0);
        for place in falling {
            if count > 0 && place + 1 == first {
                count += 1;
            } else {
                self.splice(first, count, &[]);
                count = 1;
            }
            first = place;
        }
        self.splice(first, count, &[]);
    }

    /// Builds a sorted set's index once the set is not small, and drops it only well below that size.
    fn maybe_index(&mut self) {
        let view = self.collection.view();
        match (view.is_small(), view.members()) {
            (false, None) => {
                let pairs: BTreeMap<Vec<u8>, &[u8]> = (view.row().iter())
                    .map(|element| {
                        let member = self.locator.member(score::member_of(element));
                        (member, score::indexed(element))
                    })
                    .collect();
                let mut indexed = Vec::new();
                for (member, score) in pairs {
                    put(&mut indexed, &member, score);
                }
                let mut members = Tree::new();
                members.splice(0, 0, &indexed, &mut self.garbage);
                self.collection.index = Some(members);
            }
            (true, Some(_)) if view.len() <= SMALL_ELEMENTS_MAX / 2 => {
                self.collection.index = None;
            }
            _ => {}
        }
    }

    /// Adds a set member, or sets a hash field and clears its deadline. Returns whether it is new.
    pub fn put(&mut self, member: &[u8], value: &[u8]) -> bool {
        self.put_field(member, value, Lifetime::Endless)
    }

    /// As [`Self::put`], with a choice of the field's deadline.
    pub fn put_field(&mut self, member: &[u8], value: &[u8], lifetime: Lifetime) -> bool {
        let key = self.locator.member(member);
        let old = self.view().has_deadlines().then(|| self.settled(&key));
        let deadline = lifetime.deadline(old.flatten());
        let is_listed = self.keeps_order && self.view().is_listed();
        let place = match is_listed {
            true => (self.place_of(&key)).ok_or_else(|| self.view().place_for(&key)),
            false => self.view().row().search(&key),
        };
        if place.is_ok() && self.collection.kind == Kind::Set {
            return false;
        }
        let mut fresh = Vec::with_capacity(key.len() + value.len() + 8);
        let key = &key[..];
        Element {
            key,
            value,
            deadline,
        }
        .put(&mut fresh);
        match place {
            Ok(place) => {
                // All members stay in their places.
                let finder = std::mem::take(&mut self.finder);
                self.splice(place, 1, &fresh);
                self.finder = finder;
            }
            Err(place) => self.splice(place, 0, &fresh),
        }
        if is_listed && !self.view().is_listed() {
            self.sort();
        }
        place.is_err()
    }

    /// Removes a set member or hash field. Returns whether it existed.
    pub fn take_out(&mut self, member: &[u8]) -> bool {
        let Some(place) = self.place_of(&self.locator.member(member)) else {
            return false;
        };
        if self.view().has_deadlines() && self.living(place).is_none() {
            return false;
        }
        self.splice(place, 1, &[]);
        true
    }

    /// A field of a hash, unless it is absent or expired.
    pub fn field(&mut self, field: &[u8]) -> Option<Element<'_>> {
        self.count_places(1);
        let place = self.place_of(&self.locator.member(field))?;
        self.living(place)
    }

    /// Sets or clears the deadline of an existing field.
    pub fn set_deadline(&mut self, field: &[u8], deadline: Option<UnixMillis>) {
        let Some(found) = self.field(field) else {
            return;
        };
        // One request can name a long field a million times.
        if found.deadline == deadline {
            return self.touch();
        }
        let value = found.value.to_vec();
        let lifetime = deadline.map_or(Lifetime::Endless, Lifetime::Until);
        self.put_field(field, &value, lifetime);
    }

    /// Removes up to `limit` expired fields, the earliest first, and returns their number.
    pub(crate) fn take_ended(&mut self, limit: usize) -> usize {
        let ended = self.view().fields(self.clock).ended_keys().take(limit);
        let ended: Vec<Vec<u8>> = ended.map(<[u8]>::to_vec).collect();
        for key in &ended {
            let place = self.place_of(key).expect("a field of the index");
            self.splice(place, 1, &[]);
        }
        ended.len()
    }

    fn living(&self, place: u64) -> Option<Element<'_>> {
        let found = self.view().row().get(place);
        found.filter(|field| !field.has_ended(self.clock))
    }

    /// The deadline of a field that is about to be written. An expired field is removed first, so that the
    /// write creates it anew regardless of the progress of background removal.
    fn settled(&mut self, key: &[u8]) -> Option<UnixMillis> {
        let place = self.place_of(key)?;
        let found = self.living(place).map(|field| field.deadline);
        if found.is_none() {
            self.splice(place, 1, &[]);
        }
        found.flatten()
    }

    fn place_of(&mut self, key: &[u8]) -> Option<u64> {
        if self.keeps_order && self.view().is_listed() {
            self.spent += self.view().len() * PASSED_UNITS;
        }
        self.finder.place(self.view(), key)
    }

    /// Sorts a hash or set that has just outgrown the listed form.
    fn sort(&mut self) {
        let (row, len) = (self.view().row(), self.view().len());
        if !row.iter().is_sorted_by_key(|element| element.key) {
            let sorted = order::arranged(self.collection.kind, row.iter().collect(), false);
            self.splice(0, len, &sorted);
        }
        self.count_places(len);
    }

    /// Inserts list elements at `place`, in the given order.
    pub fn insert<'e>(&mut self, place: u64, elements: impl IntoIterator<Item = &'e [u8]>) {
        let mut fresh = Vec::new();
        for element in elements {
            put(&mut fresh, b"", element);
        }
        self.splice(place, 0, &fresh);
    }

    /// Replaces the list element at `place`.
    pub fn replace(&mut self, place: u64, element: &[u8]) {
        let mut fresh = Vec::with_capacity(element.len() + 8);
        put(&mut fresh, b"", element);
        self.splice(place, 1, &fresh);
    }

    /// The score of a member of a sorted set.
    pub fn score_of(&self, member: &[u8]) -> Option<f64> {
        self.view().score_of(self.locator, member)
    }

    /// Removes a member of a sorted set. Returns whether it existed.
    pub fn take_scored(&mut self, member: &[u8]) -> bool {
        let Some(score) = self.score_of(member) else {
            return false;
        };
        let place = self.view().row().search(&score::key(score, member));
        self.splice(place.expect("a member has an element of its score"), 1, &[]);
        true
    }

    /// Gives a member of a sorted set its score.
    pub fn set_score(&mut self, member: &[u8], new: f64) {
        self.take_scored(member);
        let key = score::key(new, member);
        let (Ok(place) | Err(place)) = self.view().row().search(&key);
        let mut fresh = Vec::with_capacity(key.len() + 8);
        put(&mut fresh, &key, b"");
        self.splice(place, 0, &fresh);
    }
}

impl CollectionRef<'_> {
    /// The score of a member of a sorted set.
    pub fn score_of(self, locator: &Locator, member: &[u8]) -> Option<f64> {
        if let Some(members) = self.index {
            let found = members.find(&locator.member(member))?;
            return Some(score::score_in(found.value));
        }
        let mut elements = self.elements.iter();
        let found = elements.find(|element| score::member_of(*element) == member)?;
        Some(score::score_of(found))
    }
}
