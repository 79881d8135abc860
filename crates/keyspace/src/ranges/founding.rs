//! Makes an empty database ordered, in one atomic step over all shards.
//!
//! The step locks all keys of every shard and asks whether the database has any. If none has, it gives each
//! shard its first ranges, which come with the return of the loan. So no shard writes a key between its
//! answer and the change, no slot moves, and a crash leaves all shards ordered or none.
//!
//! An answer has three varints: the database's keys, the slots without a range, and the highest version of a
//! slot. A founding has the database (1), the first version (varint), and then bounds to the end.
//!
//! Sessions' stored replies stay in their slots, since a reply does not record its database.

use std::sync::Arc;

use kvorum_base::cursor::put_varint;
use kvorum_base::name::DATABASES;
use kvorum_base::{Malformed, Reader, SlotSet};

use super::{Bounds, Range, Ranges, ServedRanges};
use crate::limits::REMOVAL_PARTS;
use crate::position::Locator;
use crate::storage::{Directory, Entry, Slots, VERSION_MAX};

/// The most ranges that a shard starts with: one of uppercase letters and one of lowercase letters.
pub(crate) const RANGES_EACH: u64 = 2;

/// One shard's initial key ranges for a database that switches from hash slots to key ranges.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Founding {
    database: u8,
    /// The ranges' initial version. It exceeds every version that a client may have WATCHed in any shard.
    version: u64,
    ranges: Vec<Bounds>,
}

/// Why a database cannot be switched from hash slots to sorted key ranges.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NotOrdered {
    /// The database has this many keys.
    HasKeys(u64),
    /// No shard has enough free slots for the initial key ranges.
    NoSlots,
}

impl Founding {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.push(self.database);
        put_varint(out, self.version);
        self.ranges.iter().for_each(|bounds| bounds.put(out));
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut founding = Self {
            database: reader.u8("database")? % DATABASES,
            version: reader.varint("first version")?.min(VERSION_MAX),
            ranges: Vec::new(),
        };
        while !reader.is_empty() {
            founding.ranges.push(Bounds::read(reader)?);
        }
        Ok(founding)
    }

    pub(crate) fn database(&self) -> u8 {
        self.database
    }

    /// Plans each shard's initial key ranges from the shards' `answers`. Fails if the database already has
    /// keys. Only the keys of the shards whose index `is_heard` accepts are counted.
    pub(crate) fn plan(
        database: u8,
        answers: &[&[u8]],
        is_heard: impl Fn(usize) -> bool,
    ) -> Result<Vec<Self>, NotOrdered> {
        let answers: Vec<_> = answers.iter().copied().map(numbers_of).collect();
        let heard = (0..answers.len()).filter(|at| is_heard(*at));
        let keys = heard.map(|at| answers[at][0]).sum();
        if keys > 0 {
            return Err(NotOrdered::HasKeys(keys));
        }
        let has_room = |at: &usize| answers[*at][1] >= RANGES_EACH;
        let holders: Vec<usize> = (0..answers.len()).filter(has_room).collect();
        if holders.is_empty() {
            return Err(NotOrdered::NoSlots);
        }
        let version = answers.iter().map(|[.., version]| version + 1).max();
        let empty = Self {
            database,
            version: version.unwrap_or(0),
            ranges: Vec::new(),
        };
        let mut foundings = vec![empty; answers.len()];
        for (holder, bounds) in first_ranges(database, holders.len()) {
            foundings[holders[holder]].ranges.push(bounds);
        }
        Ok(foundings)
    }
}

impl Ranges {
    /// Marks a database as sharded by key range, and puts this shard's first ranges into free slots.
    pub(crate) fn found(
        &mut self,
        founding: Founding,
        locator: &Locator,
        keys: &Directory<Entry>,
        slots: &mut Slots,
        served: &SlotSet,
    ) {
        Arc::make_mut(&mut self.table).ordered |= 1 << founding.database;
        for bounds in founding.ranges {
            let seed = [&[founding.database], &bounds.from[..]].concat();
            // This cannot fail: the shard had free slots at planning time, and has been locked ever since.
            let Some(slot) = self.free_slots(locator.draw(&seed), served).next() else {
                break;
            };
            let state = slots.get_mut(slot);
            state.version = state.version.max(founding.version);
            let range = Range {
                bounds,
                is_fixed: true,
                goal: None,
                removals: Arc::new([state.version; REMOVAL_PARTS]),
            };
            self.insert(slot, range, keys);
        }
        self.served = ServedRanges::of(&self.table, served);
    }
}

/// Returns a database's initial key ranges, each with the index of its shard among `shards`. Keys are divided
/// by their first letter, upper or lower case: three shards get `a-h`, `i-p` and `q-z`.
fn first_ranges(database: u8, shards: usize) -> impl Iterator<Item = (usize, Bounds)> {
    let shards = shards.min(26);
    let cases: &[u8] = if shards == 1 { b"A" } else { b"Aa" };
    let letter = move |case: u8, shard: usize| vec![case + (shard * (26 / shards)) as u8];
    let each = (cases.iter()).flat_map(|case| (0..shards).map(|shard| letter(*case, shard)));
    let mut ends: Vec<Vec<u8>> = each.chain([Vec::new()]).collect();
    ends[0].clear();
    (1..ends.len()).filter_map(move |at| {
        let bounds = Bounds::new(database, &ends[at - 1], &ends[at])?;
        Some(((at - 1) % shards, bounds))
    })
}

/// Decodes a shard's key count, free slots and version. Malformed numbers become 1, as if it held a key.
fn numbers_of(answer: &[u8]) -> [u64; 3] {
    let mut reader = Reader::new(answer);
    [(); 3].map(|()| reader.varint("answer").unwrap_or(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(shards: usize) -> String {
        let ranges = first_ranges(0, shards).map(|(shard, Bounds { from, to, .. })| {
            format!("{shard}:{}-{}", from.escape_ascii(), to.escape_ascii())
        });
        ranges.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn shards_share_the_alphabet() {
        assert_eq!(told(1), "0:-");
        assert_eq!(told(2), "0:-N 1:N-a 0:a-n 1:n-");
        assert_eq!(told(3), "0:-I 1:I-Q 2:Q-a 0:a-i 1:i-q 2:q-");
        assert!(told(40).ends_with(" 24:y-z 25:z-"));
    }
}
