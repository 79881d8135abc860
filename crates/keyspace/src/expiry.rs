//! Which keys and fields end when: derived from the keys, never part of a snapshot.

use std::collections::BTreeMap;
use std::ops::Range;

use kvorum_base::UnixMillis;
use kvorum_base::name::{DATABASES, database_of};

use crate::position::Position;

/// When something of a key ends.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Due {
    /// The key's own deadline.
    pub(crate) key: Option<UnixMillis>,
    /// That of the first field of a hash.
    pub(crate) first_field: Option<UnixMillis>,
    /// That of its last field, if all have one.
    pub(crate) last_field: Option<UnixMillis>,
}

/// Moments in order; for each and each position, how many keys (two only if hashes collide).
type Moments = BTreeMap<(UnixMillis, Position), u32>;

/// The index.
#[derive(Default, PartialEq, Eq, Debug)]
pub(crate) struct Deadlines {
    /// When keys end: [`Due::end`].
    at: Moments,
    /// When the first fields of hashes end.
    fields: Moments,
    /// How many keys have a deadline of their own.
    pub(crate) by_database: [u64; DATABASES as usize],
}

impl Due {
    /// When the key is gone: at its deadline, or with its last field.
    #[inline]
    pub(crate) fn end(self) -> Option<UnixMillis> {
        match (self.key, self.last_field) {
            (Some(key), Some(field)) => Some(key.min(field)),
            (key, field) => key.or(field),
        }
    }

    /// Whether the key or any of its fields may have its deadline in this span.
    pub(crate) fn may_end_in(self, span: Range<UnixMillis>) -> bool {
        self.key.is_some_and(|key| span.contains(&key))
            || self.first_field.is_some_and(|first| first < span.end)
    }
}

impl Deadlines {
    /// How many keys have a deadline of their own.
    pub(crate) fn len(&self) -> u64 {
        self.by_database.iter().sum()
    }

    /// One with the same counts and no moments, for a stand-in.
    pub(crate) fn count_only(&self) -> Self {
        Self {
            by_database: self.by_database,
            ..Self::default()
        }
    }

    pub(crate) fn first_field(&self) -> Option<(UnixMillis, Position)> {
        self.fields.first_key_value().map(|(&first, _)| first)
    }

    pub(crate) fn first(&self) -> Option<(UnixMillis, Position)> {
        self.at.first_key_value().map(|(&first, _)| first)
    }

    /// The first deadline of any key from a moment on, and the first of any field.
    pub(crate) fn next_from(&self, moment: UnixMillis) -> Due {
        let next = self.at.range((moment, Position(0))..).next();
        Due {
            key: next.map(|((deadline, _), _)| *deadline),
            first_field: self.first_field().map(|(deadline, _)| deadline),
            last_field: None,
        }
    }

    /// How many deadlines a clock has passed. O(passed), which bounded removal keeps small but after
    /// a moment at which very many keys end.
    pub(crate) fn passed(&self, clock: UnixMillis) -> u64 {
        self.at
            .range(..(clock, Position(0)))
            .map(|(_, &count)| u64::from(count))
            .sum()
    }

    /// How many of them are of keys at such positions.
    pub(crate) fn passed_where(&self, clock: UnixMillis, is_in: impl Fn(Position) -> bool) -> u64 {
        self.at
            .range(..(clock, Position(0)))
            .filter(|((_, at), _)| is_in(*at))
            .map(|(_, &count)| u64::from(count))
            .sum()
    }

    pub(crate) fn change(&mut self, at: Position, name: &[u8], old: Due, new: Due) {
        shift(&mut self.at, at, old.end(), new.end());
        shift(&mut self.fields, at, old.first_field, new.first_field);
        let len = &mut self.by_database[usize::from(database_of(name))];
        *len = *len + u64::from(new.key.is_some()) - u64::from(old.key.is_some());
    }

    /// Takes some out without order or meaning, to free them in bounded steps.
    pub(crate) fn discard(&mut self, limit: usize) {
        for _ in 0..limit {
            if self.at.pop_first().is_none() && self.fields.pop_first().is_none() {
                break;
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.at.is_empty() && self.fields.is_empty()
    }
}

fn shift(moments: &mut Moments, at: Position, old: Option<UnixMillis>, new: Option<UnixMillis>) {
    if old == new {
        return;
    }
    if let Some(deadline) = old {
        let count = moments.get_mut(&(deadline, at)).unwrap_or_else(|| {
            panic!("the deadline {deadline} at {at:?} is not in the index");
        });
        *count -= 1;
        if *count == 0 {
            moments.remove(&(deadline, at));
        }
    }
    if let Some(deadline) = new {
        *moments.entry((deadline, at)).or_insert(0) += 1;
    }
}
