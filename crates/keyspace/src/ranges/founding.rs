//! An empty database becomes ordered, in one step over all shards.
//!
//! The step locks all keys of every shard and asks whether the database has any. If none has, it gives each
//! shard its first ranges, which come with the return of the loan. So no shard writes a key between its
//! answer and the change, no slot moves, and a crash leaves all shards ordered or none.
//!
//! An answer has three varints: the database's keys, the slots without a range, and the highest version of a
//! slot. A founding has the database (1), the first version (varint), and then bounds to the end.
//!
//! Replies of sessions stay where they are, since nothing says which database a reply was for.

use std::sync::Arc;

use kvorum_base::cursor::put_varint;
use kvorum_base::name::DATABASES;
use kvorum_base::{Bug, GroupId, Malformed, Reader};

use super::{Bounds, Range};
use crate::keyspace::Keyspace;
use crate::limits::REMOVAL_PARTS;
use crate::loans::Phase;
use crate::storage::entry::VERSION_MAX;

/// How many ranges a shard begins with at most: one of capital letters and one of small ones.
const RANGES_EACH: u64 = 2;

/// What one shard gets of a database that becomes ordered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Founding {
    database: u8,
    /// Above every version that a key of the database had, in any shard: a client may still watch one.
    version: u64,
    ranges: Vec<Bounds>,
}

/// Why a database is not ordered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NotOrdered {
    /// It has so many keys.
    HasKeys(u64),
    /// No shard has slots for its ranges.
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
}

/// The first ranges of a database, each with the place of its shard among so many. Every shard gets a part of
/// the alphabet, in both cases; three get `a-h`, `i-p` and `q-z`.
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

impl Keyspace {
    /// What this shard answers a step that wants to order a database.
    #[must_use]
    pub fn answer_for_order(&self, database: u8) -> Vec<u8> {
        let free = self.free_slots(&[]).take(RANGES_EACH as usize).count();
        let versions = self.slots.touched_from(0).map(|(_, state)| state.version);
        let (keys, version) = (self.len_of(database, &self.served), versions.max());
        let mut out = Vec::new();
        for number in [keys, free as u64, version.unwrap_or(0)] {
            put_varint(&mut out, number);
        }
        out
    }

    /// Orders a database. Only in a step that may reach all shards; the other shards are asked `question`. A
    /// step that lacks their answers is taken back, whatever this gives.
    pub fn order_database(&mut self, database: u8, question: &[u8]) -> Result<(), NotOrdered> {
        if self.is_ordered(database) {
            return Ok(());
        }
        self.need_all_here();
        if self.reaches_others() {
            self.ask_others(database, question);
        }
        if self.has_wants() {
            return Ok(());
        }
        let own = self.answer_for_order(database);
        let (mut home, mut shards) = (GroupId::default(), Vec::new());
        for (id, loan) in self
            .loans
            .borrowed
            .iter()
            .filter(|(_, loan)| loan.phase == Phase::Open)
        {
            if let Some(answer) = loan.parcel.answers.get(question) {
                shards.push((loan.lender, Some(*id), numbers_of(answer)));
                home = id.home;
            }
        }
        shards.push((home, None, numbers_of(&own)));
        shards.sort_unstable();
        let is_heard = |is_lender: bool| !(is_lender && self.planted.has(Bug::OrdersWithKeys));
        let heard = shards
            .iter()
            .filter(|(_, loan, _)| is_heard(loan.is_some()));
        let keys = heard.map(|(.., [keys, ..])| keys).sum();
        if keys > 0 {
            return Err(NotOrdered::HasKeys(keys));
        }
        let has_room = |at: &usize| shards[*at].2[1] >= RANGES_EACH;
        let holders: Vec<usize> = (0..shards.len()).filter(has_room).collect();
        if holders.is_empty() {
            return Err(NotOrdered::NoSlots);
        }
        let version = shards.iter().map(|(.., [.., version])| version + 1).max();
        for (at, (_, loan, _)) in shards.iter().enumerate() {
            let ranges = first_ranges(database, holders.len());
            let ranges = ranges.filter(|(holder, _)| holders[*holder] == at);
            let founding = Founding {
                database,
                version: version.unwrap_or(0),
                ranges: ranges.map(|(_, bounds)| bounds).collect(),
            };
            match loan.and_then(|id| self.loans.borrowed.get_mut(&id)) {
                Some(loan) => loan.parcel.foundings.push(founding),
                None => self.found_ranges(founding),
            }
        }
        Ok(())
    }

    /// Takes in this shard's part. What the database still holds here has expired.
    pub(crate) fn found_ranges(&mut self, founding: Founding) {
        let Founding {
            database,
            version,
            ranges,
        } = founding;
        let served = Arc::clone(&self.served);
        self.remove_database(database, &served);
        Arc::make_mut(&mut self.ranges).ordered |= 1 << database;
        for bounds in ranges {
            let seed = [&[database], &bounds.from[..]].concat();
            // The shard had the slots when it answered, and no slot of a locked shard is taken.
            let Some(slot) = self.free_slots(&seed).next() else {
                break;
            };
            let state = self.slots.get_mut(slot);
            state.version = state.version.max(version);
            let range = Range {
                bounds,
                is_fixed: true,
                goal: None,
                removals: Arc::new([state.version; REMOVAL_PARTS]),
            };
            self.put_range(slot, range);
        }
        self.find_served_ranges();
        // Clients that wait for its keys are to go to their ranges.
        self.aftermath.removed_unnamed = true;
    }
}

/// An answer that does not read says that there is a key.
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
