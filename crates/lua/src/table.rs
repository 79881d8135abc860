//! Lua tables: an array part (the *list*) for the keys 1, 2, 3 and so on, and a hash map for the rest.
//!
//! The map iterates in insertion order. C Lua's order depends on memory addresses, so two machines could
//! iterate over one table in different orders.

use std::cell::Cell;
use std::hash::{BuildHasher, Hash};

use indexmap::{Equivalent, IndexMap};
use siphasher::sip::SipHasher13;

use crate::value::{ClosureId, CoroutineId, Native, TableId, Text, Value};

/// The most keys among which comparing finds a string sooner than hashing it.
const UNHASHED_KEYS_MAX: usize = 8;

/// The key of the tables' hash function, so that no client can craft colliding keys.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Secret(pub(crate) [u8; 16]);

impl BuildHasher for Secret {
    type Hasher = SipHasher13;

    fn build_hasher(&self) -> SipHasher13 {
        SipHasher13::new_with_key(&self.0)
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Key {
    Text(Text),
    /// A number, by its bits. Negative zero is stored as zero.
    Number(u64),
    Boolean(bool),
    Null,
    Table(TableId),
    Closure(ClosureId),
    Native(Native),
    Coroutine(CoroutineId),
}

/// A borrowed string that hashes and compares like `Key::Text`.
struct TextKey<'a>(&'a [u8]);

impl Hash for TextKey<'_> {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        // Must match the derived hash of `Key::Text`.
        std::mem::discriminant(&Key::Text(Text::default())).hash(state);
        self.0.hash(state);
    }
}

impl Equivalent<Key> for TextKey<'_> {
    fn equivalent(&self, key: &Key) -> bool {
        matches!(key, Key::Text(text) if **text == *self.0)
    }
}

impl Key {
    /// Converts a value to a table key. Returns `None` for nil and NaN, which cannot be keys.
    fn of(value: &Value) -> Option<Self> {
        Some(match value {
            Value::Text(text) => Key::Text(Text::clone(text)),
            Value::Number(number) if number.is_nan() => return None,
            Value::Number(number) => Key::Number((number + 0.0).to_bits()),
            Value::Boolean(value) => Key::Boolean(*value),
            Value::Null => Key::Null,
            Value::Table(id) => Key::Table(*id),
            Value::Closure(id) => Key::Closure(*id),
            Value::Native(native) => Key::Native(*native),
            Value::Coroutine(id) => Key::Coroutine(*id),
            Value::Nil | Value::Shared(_) => return None,
        })
    }

    fn value(&self) -> Value {
        match self {
            Key::Text(text) => Value::Text(Text::clone(text)),
            Key::Number(bits) => Value::Number(f64::from_bits(*bits)),
            Key::Boolean(value) => Value::Boolean(*value),
            Key::Null => Value::Null,
            Key::Table(id) => Value::Table(*id),
            Key::Closure(id) => Value::Closure(*id),
            Key::Native(native) => Value::Native(*native),
            Key::Coroutine(id) => Value::Coroutine(*id),
        }
    }
}

/// A Lua table, with an array part `list` and a hash part `map`.
///
/// Invariants: the last value of `list` is not nil; no key of `map` is an index of `list`, or the index just
/// after its end.
#[derive(Clone, Debug)]
pub struct Table {
    list: Vec<Value>,
    /// The hash part. A nil value is a tombstone of a removed key, which an ongoing iteration may still pass.
    map: IndexMap<Key, Value, Secret>,
    /// The number of tombstones in `map`.
    gone: usize,
    /// A cache of the positions of string keys in `map`, indexed by a key's length and first byte. A correct
    /// entry spares a lookup the SipHash computation, and a wrong entry changes no result.
    hints: [Cell<u8>; 16],
    pub(crate) metatable: Option<TableId>,
    /// True if the table is read-only to scripts.
    pub(crate) is_fixed: bool,
}

/// Converts a Lua number to a 0-based index into a table's array part, if it is a positive integer.
fn index(number: f64) -> Option<usize> {
    let index = number as usize;
    (index as f64 == number && index > 0).then(|| index - 1)
}

impl Table {
    pub(crate) fn new(secret: Secret) -> Self {
        Self {
            list: Vec::new(),
            map: IndexMap::with_hasher(secret),
            gone: 0,
            hints: Default::default(),
            metatable: None,
            is_fixed: false,
        }
    }

    #[must_use]
    pub fn get(&self, key: &Value) -> Value {
        match key {
            Value::Text(text) => self.get_text(text),
            Value::Number(number) => self.get_number(*number),
            _ => {
                let found = Key::of(key).and_then(|key| self.map.get(&key));
                found.cloned().unwrap_or_default()
            }
        }
    }

    /// As [`Self::get`], for a string key.
    #[must_use]
    pub fn get_text(&self, key: &[u8]) -> Value {
        (self.index_of_text(key)).map_or(Value::Nil, |at| self.map[at].clone())
    }

    fn index_of_text(&self, text: &[u8]) -> Option<usize> {
        let first = usize::from(text.first().copied().unwrap_or(0));
        let (key, hint) = (
            TextKey(text),
            &self.hints[(first + text.len()) % self.hints.len()],
        );
        let hinted = usize::from(hint.get());
        if (self.map.get_index(hinted)).is_some_and(|(known, _)| key.equivalent(known)) {
            return Some(hinted);
        }
        let at = match self.map.len() {
            ..=UNHASHED_KEYS_MAX => self.map.keys().position(|known| key.equivalent(known))?,
            _ => self.map.get_index_of(&key)?,
        };
        hint.set(at as u8);
        Some(at)
    }

    fn get_number(&self, number: f64) -> Value {
        if let Some(index) = index(number)
            && let Some(value) = self.list.get(index)
        {
            return value.clone();
        }
        if self.map.is_empty() || number.is_nan() {
            return Value::Nil;
        }
        let key = Key::Number((number + 0.0).to_bits());
        self.map.get(&key).cloned().unwrap_or_default()
    }

    /// Sets the value of a key. Returns false for an invalid key (nil or NaN).
    pub fn set(&mut self, key: &Value, value: Value) -> bool {
        if let Value::Number(number) = key
            && let Some(index) = index(*number)
        {
            if let Some(there) = self.list.get_mut(index) {
                *there = value;
                self.trim();
                return true;
            }
            if index == self.list.len() {
                if value != Value::Nil {
                    self.push(value);
                }
                return true;
            }
        }
        let Some(key) = Key::of(key) else {
            return false;
        };
        let found = match &key {
            Key::Text(text) => self.index_of_text(text),
            _ => self.map.get_index_of(&key),
        };
        if let Some(at) = found {
            self.replace(at, value);
        } else if value != Value::Nil {
            if self.gone > 8 && self.gone > self.map.len() / 2 {
                self.map.retain(|_, value| *value != Value::Nil);
                self.gone = 0;
            }
            self.map.insert(key, value);
        }
        true
    }

    pub(crate) fn set_text(&mut self, key: &str, value: Value) {
        match self.index_of_text(key.as_bytes()) {
            Some(at) => self.replace(at, value),
            None => _ = self.set(&key.into(), value),
        }
    }

    fn replace(&mut self, at: usize, value: Value) {
        self.gone += usize::from(value == Value::Nil);
        self.gone -= usize::from(std::mem::replace(&mut self.map[at], value) == Value::Nil);
    }

    pub fn push(&mut self, value: Value) {
        self.list.push(value);
        self.adopt();
    }

    /// Moves integer keys that continue the array part from the hash part into the array part. Their hash
    /// entries are removed outright: with a tombstone, `next` would resume from the key's old position.
    fn adopt(&mut self) {
        while self.map.len() > self.gone {
            let next = Key::Number(((self.list.len() + 1) as f64).to_bits());
            match self.map.get(&next) {
                Some(value) if *value != Value::Nil => {}
                _ => return,
            }
            self.list.extend(self.map.swap_remove(&next));
        }
    }

    /// Removes trailing nils from the table's array part.
    fn trim(&mut self) {
        while let Some(Value::Nil) = self.list.last() {
            self.list.pop();
        }
    }

    /// Returns the length that Lua's `#` reports: that of the array part, whose last value is never nil.
    #[must_use]
    pub fn len(&self) -> usize {
        self.list.len()
    }

    /// Returns the number of slots, including tombstones: the cost of a full iteration.
    pub(crate) fn size(&self) -> usize {
        self.list.len() + self.map.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Implements `next`: returns the key and value after `key` (the first for nil), and the number of empty
    /// slots skipped. Returns `Err` if `key` is not in the table.
    pub(crate) fn next(&self, key: &Value) -> Result<Option<(Value, Value, usize)>, ()> {
        let listed = match key {
            Value::Nil => Some(0),
            Value::Number(number) => index(*number).map(|index| index + 1),
            _ => None,
        };
        let (in_list, mut in_map) = match listed.filter(|behind| *behind <= self.list.len()) {
            Some(behind) => (behind, 0),
            None => {
                let at = Key::of(key).and_then(|key| self.map.get_index_of(&key));
                let behind = match at {
                    Some(at) => at + 1,
                    // `key` was at the end of the array part, but was removed. Continue with the hash part.
                    None if listed.is_some() => 0,
                    None => return Err(()),
                };
                (self.list.len(), behind)
            }
        };
        let mut passed = 0;
        for (index, value) in self.list.iter().enumerate().skip(in_list) {
            if *value != Value::Nil {
                return Ok(Some(((index + 1).into(), value.clone(), passed)));
            }
            passed += 1;
        }
        while let Some((key, value)) = self.map.get_index(in_map) {
            if *value != Value::Nil {
                return Ok(Some((key.value(), value.clone(), passed)));
            }
            (in_map, passed) = (in_map + 1, passed + 1);
        }
        Ok(None)
    }

    pub fn pairs(&self) -> impl Iterator<Item = (Value, &Value)> {
        let listed = self.list.iter().enumerate();
        let listed = listed.map(|(index, value)| ((index + 1).into(), value));
        let mapped = self.map.iter().map(|(key, value)| (key.value(), value));
        listed
            .chain(mapped)
            .filter(|(_, value)| **value != Value::Nil)
    }

    /// Inserts a value at `index` of the table's array part, shifting later values up.
    pub(crate) fn insert(&mut self, index: usize, value: Value) {
        self.list.insert(index, value);
        self.trim();
        self.adopt();
    }

    /// Removes the value at `index` of the table's array part, shifting later values down.
    pub(crate) fn remove(&mut self, index: usize) -> Value {
        let value = self.list.remove(index);
        self.trim();
        value
    }

    /// Calls `each` for every value that the table references, including the keys of tombstones.
    pub(crate) fn each_held(&self, mut each: impl FnMut(&Value)) {
        self.list.iter().for_each(&mut each);
        for (key, value) in &self.map {
            each(&key.value());
            each(value);
        }
        self.metatable
            .into_iter()
            .for_each(|id| each(&Value::Table(id)));
    }

    pub(crate) fn shrink(&mut self) {
        self.list.shrink_to(2 * self.list.len() + 4);
        self.map.shrink_to(2 * self.map.len() + 4);
    }

    pub(crate) fn list(&self) -> &[Value] {
        &self.list
    }

    /// Sets the keys 1, 2, 3 and so on to `values`, overwriting existing values.
    pub(crate) fn fill(&mut self, values: impl IntoIterator<Item = Value>) {
        for (index, value) in values.into_iter().enumerate() {
            match self.list.get_mut(index) {
                Some(there) => *there = value,
                None => {
                    self.list.push(value);
                    self.adopt();
                }
            }
        }
        self.trim();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(table: &Table) -> Vec<(f64, f64)> {
        let pairs = table
            .pairs()
            .map(|(key, value)| (key.to_number(), value.to_number()));
        pairs
            .map(|(key, value)| (key.unwrap(), value.unwrap()))
            .collect()
    }

    #[test]
    fn numbers_go_into_the_list_once_those_before_them_are_there() {
        let mut table = Table::new(Secret([0; 16]));
        for key in [3.0, 2.0, 5.0] {
            assert!(table.set(&key.into(), key.into()));
            assert_eq!(table.len(), 0);
        }
        table.set(&1.0.into(), 1.0.into());
        assert_eq!(table.len(), 3);
        assert_eq!(
            numbers(&table),
            [(1.0, 1.0), (2.0, 2.0), (3.0, 3.0), (5.0, 5.0)]
        );
        table.insert(0, 0.5.into());
        assert_eq!(
            table.len(),
            5,
            "the fourth place has joined what stood under 5"
        );
        assert_eq!(table.remove(0), 0.5.into());
        assert_eq!(table.len(), 4);
    }

    #[test]
    fn what_is_passed_may_be_taken_out() {
        let mut table = Table::new(Secret([0; 16]));
        table.fill((0..20).map(|number| Value::from(f64::from(number))));
        for name in ["a", "b", "c", "d"] {
            table.set(&name.into(), 1.0.into());
        }
        let (mut key, mut seen) = (Value::Nil, 0);
        while let Some((next, ..)) = table.next(&key).unwrap() {
            table.set(&next, Value::Nil);
            (key, seen) = (next, seen + 1);
        }
        assert_eq!(seen, 24);
        assert!(table.is_empty());
        assert_eq!(table.pairs().count(), 0);
        assert_eq!(table.next(&"nothing".into()), Err(()));
    }

    #[test]
    fn what_went_into_the_list_has_no_place_behind_others() {
        let mut table = Table::new(Secret([0; 16]));
        for key in [Value::from("a"), 2.0.into(), 1.0.into()] {
            table.set(&key, true.into());
        }
        let mut key = Value::Nil;
        while let Some((next, ..)) = table.next(&key).unwrap() {
            table.set(&next, Value::Nil);
            key = next;
        }
        assert_eq!(table.pairs().count(), 0);
    }

    #[test]
    fn strings_that_share_a_hint_keep_their_values() {
        let mut table = Table::new(Secret([0; 16]));
        // More keys than a one-byte hint can index. Removals compact the map, and so invalidate the hints.
        for round in 0..3 {
            let name = |number: u32| format!("k{:04}", 600 * round + number);
            (0..600).for_each(|number| table.set_text(&name(number), f64::from(number).into()));
            for number in (0..600).rev() {
                assert_eq!(
                    table.get_text(name(number).as_bytes()),
                    f64::from(number).into()
                );
                table.set_text(&name(number), Value::Nil);
                assert_eq!(table.get_text(name(number).as_bytes()), Value::Nil);
            }
            assert_eq!(table.size(), 600);
        }
    }

    #[test]
    fn zero_is_one_key_whatever_its_sign() {
        let mut table = Table::new(Secret([0; 16]));
        table.set(&(-0.0).into(), true.into());
        assert_eq!(table.get(&0.0.into()), true.into());
        assert!(!table.set(&f64::NAN.into(), true.into()));
        assert!(!table.set(&Value::Nil, true.into()));
    }
}
