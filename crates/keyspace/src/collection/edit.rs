//! Changing a collection.
//!
//! All changes are splices of its row of elements. The second tree follows here, and nowhere else.

use std::collections::BTreeMap;

use kvorum_base::UnixMillis;

use super::{Collection, CollectionRef, Finder, Kind, SMALL_ELEMENTS_MAX, fields, order, score};
use crate::collection::tree::{Element, Elements, Node, Tree, put};
use crate::limits::{PASSED_UNITS, PLACE_UNITS, SPLICE_UNITS};
use crate::position::Locator;

/// If more than one of so many members of a sorted set goes at once, its second tree is made anew: to put a
/// member in takes about as long as to take it out.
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
    /// Whether a listed collection takes new members in the order in which they come.
    keeps_order: bool,
    /// Fields whose deadlines this has passed are not there.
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

    /// For a command: whether a listed collection takes new members in the order in which they come, and the
    /// clock by which fields end.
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

    /// Counts it as changed whatever comes of it, where Redis does.
    pub fn touch(&mut self) {
        self.is_changed = true;
    }

    /// Takes out some elements from a place on and puts others there, as they lie in a leaf. Whoever
    /// changes an ordered collection keeps the order.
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
        // Taken out of the other tree one by one a million members would take seconds. It is derived:
        // without it one is made of what is left.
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
            // By the elements alone: whether there was another tree is not the same on every replica.
            if !after.is_small() {
                let added = after.len() + removed - len;
                let is_new = was_small || is_much;
                let indexed = if is_new { after.len() } else { removed + added };
                self.spent += indexed * SPLICE_UNITS;
            }
        }
    }

    /// Takes out the elements at these places, the last one first. Neighbours go together.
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

    /// Gives a sorted set its second tree once it is not small, and takes it away long after.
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

    /// Puts in a member of a set, or gives a field of a hash its value; says whether it is new.
    /// The field loses its deadline.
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

    /// Takes out a member of a set or a field of a hash; says whether it was there.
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

    /// A field of a hash, unless it is absent or has ended.
    pub fn field(&mut self, field: &[u8]) -> Option<Element<'_>> {
        self.count_places(1);
        let place = self.place_of(&self.locator.member(field))?;
        self.living(place)
    }

    /// Sets or takes away the deadline of a field that is there.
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

    /// The deadline of a field that is about to be written. One that has ended is taken out, so that it comes
    /// anew however far removal is.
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

    /// Puts a list's elements at a place, the first one first.
    pub fn insert<'e>(&mut self, place: u64, elements: impl IntoIterator<Item = &'e [u8]>) {
        let mut fresh = Vec::new();
        for element in elements {
            put(&mut fresh, b"", element);
        }
        self.splice(place, 0, &fresh);
    }

    /// Puts another element in the place of one of a list.
    pub fn replace(&mut self, place: u64, element: &[u8]) {
        let mut fresh = Vec::with_capacity(element.len() + 8);
        put(&mut fresh, b"", element);
        self.splice(place, 1, &fresh);
    }

    /// The score of a member of a sorted set.
    pub fn score_of(&self, member: &[u8]) -> Option<f64> {
        self.view().score_of(self.locator, member)
    }

    /// Takes out a member of a sorted set; says whether it was there.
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
