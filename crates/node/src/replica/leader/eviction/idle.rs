//! Idle times for `OBJECT IDLETIME` while no policy evicts.
//!
//! A table has a cell of 8 bytes for each key that was used since the replica got its slots. All keys count
//! as used at that moment. That is the safe side: clients delete keys that have been idle for long.
//!
//! The table is not told of deletions. Once it has far more cells than the shard has keys, a *collection*
//! marks the cells of the existing keys, a few at a time, and then drops the others.
//!
//! Every replica sees the writes. It reports a read to the others only if the key was idle for half a second.

use std::sync::Arc;

use kvorum_base::SlotSet;
use kvorum_kv::{KeyHash, Position, Table};

use crate::format::eviction::UsageCell;

/// The number of parts of the table. Each part grows by itself, so the event loop never stalls.
const PARTS: usize = 256;
/// A collection begins once the table has this many cells more than one and a half for each key.
const SPARE_CELLS: u64 = 4096;
/// The keys that a collection marks in one step. It purges four times as many cells, which is less work.
const KEYS_PER_STEP: usize = 4096;
/// A collection takes a step in each tick, and one for this many uses of keys, so that it keeps up with them.
const USES_PER_STEP: usize = KEYS_PER_STEP / 4;
/// A read this soon after the key's last use is not recorded, as `OBJECT IDLETIME` has whole seconds only.
const RESOLUTION_TICKS: u32 = 50;
/// The interval at which a replica tells the others which keys were read. Batching saves messages.
const REPORT_TICKS: u64 = 20;
/// In each reporting interval, this many reads are reported to the other replicas without delay, since the
/// client may send `OBJECT IDLETIME` next.
const PROMPT_READS_MAX: usize = 8;

/// When a key was last used. The tick wraps after 497 days, which can only make idle times look shorter.
#[derive(Clone, Copy, Default, Debug)]
struct Cell {
    /// 32 bits of the key's hash; 0 in a free cell.
    tag: u32,
    /// The tick, with the mark of the collection in place of its lowest bit.
    stamp: u32,
}

/// A hash table with linear probing. It grows by a quarter, since doubling would waste up to half of it.
#[derive(Default, Debug)]
struct Part {
    /// At least one in eight is free.
    cells: Box<[Cell]>,
    len: usize,
}

impl Part {
    #[inline]
    fn home_of(&self, tag: u32) -> usize {
        ((u64::from(tag) * self.cells.len() as u64) >> u32::BITS) as usize
    }

    /// Returns the index of the tag's cell, or else of the free cell that it would get.
    #[inline]
    fn find(&self, tag: u32) -> usize {
        let mut at = self.home_of(tag);
        while self
            .cells
            .get(at)
            .is_some_and(|cell| cell.tag != tag && cell.tag != 0)
        {
            at = if at + 1 == self.cells.len() {
                0
            } else {
                at + 1
            };
        }
        at
    }

    #[inline]
    fn get(&self, tag: u32) -> Option<u32> {
        let cell = self.cells.get(self.find(tag))?;
        (cell.tag == tag).then_some(cell.stamp)
    }

    /// Returns a tag's cell. A new cell has the tag 0, and the caller must fill it.
    #[inline]
    fn entry(&mut self, tag: u32) -> &mut Cell {
        if 8 * self.len >= 7 * self.cells.len() {
            self.rebuild(|_| true);
        }
        let cell = &mut self.cells[self.find(tag)];
        self.len += usize::from(cell.tag == 0);
        cell
    }

    /// Resizes the part to fit the cells that it `keeps`.
    #[cold]
    fn rebuild(&mut self, keeps: impl Fn(&Cell) -> bool) {
        let old = std::mem::take(&mut self.cells);
        let kept = || old.iter().filter(|cell| cell.tag != 0 && keeps(cell));
        self.len = kept().count();
        self.cells = vec![Cell::default(); self.len * 10 / 7 + 8].into();
        kept().for_each(|cell| self.cells[self.find(cell.tag)] = *cell);
    }
}

#[derive(Clone, Copy, Debug)]
enum Collection {
    /// The cells of the keys before this position are marked.
    Marking(Position),
    /// The parts before this one have only marked cells.
    Purging(usize),
}

#[derive(Default, Debug)]
pub(crate) struct IdleTimes {
    /// Empty until a key is used.
    parts: Vec<Part>,
    collection: Option<Collection>,
    /// The lowest bit of the stamp in a marked cell. Outside a collection, all cells are marked.
    mark: u32,
    /// The tick of the last call of [`Self::collect`], and the uses since then that no step has paid for.
    collected_tick: u64,
    uses: usize,
    /// The replica's hash slots, which it has had since `since_tick`. A different pointer means a change.
    slots: Option<Arc<SlotSet>>,
    since_tick: u32,
    unreported: Vec<UsageCell>,
    /// The tick at which reads are next reported to the other replicas, and the number already reported since
    /// the last such tick.
    next_report_tick: u64,
    reported_count: usize,
}

/// Returns the part and the tag of a key.
#[inline]
fn locate(hash: KeyHash) -> (usize, u32) {
    (hash as usize % PARTS, ((hash / PARTS as u64) as u32).max(1))
}

impl IdleTimes {
    pub(super) fn follow_slots(&mut self, slots: &Arc<SlotSet>, now_tick: u64) {
        if !self
            .slots
            .as_ref()
            .is_some_and(|known| Arc::ptr_eq(known, slots))
        {
            (self.slots, self.since_tick) = (Some(Arc::clone(slots)), now_tick as u32);
        }
    }

    /// Records a use of each of these keys. `is_news` gets each key that was idle for a while.
    #[inline]
    fn touch_all(&mut self, hashes: &[KeyHash], now_tick: u64, mut is_news: impl FnMut(KeyHash)) {
        if self.parts.is_empty() && !hashes.is_empty() {
            self.parts.resize_with(PARTS, Part::default);
        }
        self.uses += hashes.len();
        let (now, stamp) = (now_tick as u32, now_tick as u32 & !1 | self.mark);
        for some in hashes.chunks(kvorum_kv::WARM_KEYS_MAX) {
            // Load the cells first, so that their cache misses overlap.
            let homes = some
                .iter()
                .map(|hash| locate(*hash))
                .filter_map(|(at, tag)| {
                    Some(self.parts[at].cells.get(self.parts[at].home_of(tag))?.tag)
                });
            std::hint::black_box(homes.fold(0, u32::wrapping_add));
            for &hash in some {
                let (at, tag) = locate(hash);
                let cell = self.parts[at].entry(tag);
                if cell.tag == 0 || now.wrapping_sub(cell.stamp & !1) >= RESOLUTION_TICKS {
                    *cell = Cell { tag, stamp };
                    is_news(hash);
                } else {
                    cell.stamp = cell.stamp & !1 | self.mark;
                }
            }
        }
    }

    /// Records uses that the other replicas know of.
    #[inline]
    pub(super) fn touch(&mut self, hashes: &[KeyHash], now_tick: u64) {
        self.touch_all(hashes, now_tick, drop);
    }

    /// Records reads that this replica has served. Returns the reads to report to the other replicas now.
    pub(super) fn note_reads(&mut self, hashes: &[KeyHash], now_tick: u64) -> Vec<UsageCell> {
        let mut unreported = std::mem::take(&mut self.unreported);
        self.touch_all(hashes, now_tick, |hash| unreported.push((hash, 0, 1)));
        if now_tick >= self.next_report_tick {
            (self.next_report_tick, self.reported_count) = (now_tick + REPORT_TICKS, 0);
        } else if self.reported_count >= PROMPT_READS_MAX {
            self.unreported = unreported;
            return Vec::new();
        }
        self.reported_count += unreported.len();
        unreported
    }

    pub(super) fn idle_ticks(&self, hash: KeyHash, now_tick: u64) -> u32 {
        let ((at, tag), age) = (locate(hash), |tick| (now_tick as u32).wrapping_sub(tick));
        let stamp = self.parts.get(at).and_then(|part| part.get(tag));
        age(self.since_tick).min(stamp.map_or(u32::MAX, |stamp| age(stamp & !1)))
    }

    /// Takes the due steps in dropping the cells of deleted keys.
    #[inline]
    pub(super) fn collect(&mut self, keys: &Table, now_tick: u64) {
        let is_new_tick = std::mem::replace(&mut self.collected_tick, now_tick) != now_tick;
        for _ in 0..self.uses / USES_PER_STEP + usize::from(is_new_tick) {
            self.step(keys);
            if self.collection.is_none() {
                break;
            }
        }
        self.uses %= USES_PER_STEP;
    }

    fn step(&mut self, keys: &Table) {
        self.collection = match self.collection {
            None => {
                let cells: usize = self.parts.iter().map(|part| part.len).sum();
                let is_due = cells as u64 > keys.stored_len() * 3 / 2 + SPARE_CELLS;
                self.mark ^= u32::from(is_due);
                is_due.then_some(Collection::Marking(Position::default()))
            }
            Some(Collection::Marking(from)) => {
                // The iterator wraps around after the last key.
                let positions = keys.residents_from(from).map(|key| key.position);
                let mut positions = positions.take_while(|position| *position >= from);
                for position in positions.by_ref().take(KEYS_PER_STEP) {
                    let (at, tag) = locate(position.key_hash());
                    let part = &mut self.parts[at];
                    if let Some(cell) = part.cells.get_mut(part.find(tag)) {
                        cell.stamp = cell.stamp & !1 | self.mark;
                    }
                }
                Some(
                    positions
                        .next()
                        .map_or(Collection::Purging(0), Collection::Marking),
                )
            }
            Some(Collection::Purging(mut at)) => {
                let mut work = 0;
                while at < PARTS && work < 4 * KEYS_PER_STEP {
                    work += self.parts[at].cells.len();
                    self.parts[at].rebuild(|cell| cell.stamp & 1 == self.mark);
                    at += 1;
                }
                (at < PARTS).then_some(Collection::Purging(at))
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use kvorum_base::Prng;
    use kvorum_kv::Keyspace;
    use kvorum_resp::{ArgsBuf, Replies};

    use super::*;

    fn bytes_of(times: &IdleTimes) -> usize {
        times
            .parts
            .iter()
            .map(|part| size_of_val(&*part.cells))
            .sum()
    }

    #[test]
    fn each_key_has_its_own_idle_time_for_under_twelve_bytes() {
        let (mut times, mut prng) = (IdleTimes::default(), Prng::new(1));
        let mut draw = |count| Vec::from_iter((0..count).map(|_| prng.next_u64() >> 14));
        let (idle, busy, unused) = (draw(1000), draw(120_000), draw(1000));
        times.touch(&idle, 100);
        assert_eq!(times.note_reads(&busy, 1000).len(), busy.len());
        assert_eq!(times.note_reads(&busy, 1030), []);
        for (hashes, ticks) in [(idle, 1200), (busy, 300), (unused, 1300)] {
            assert!(
                hashes
                    .iter()
                    .all(|hash| times.idle_ticks(*hash, 1300) == ticks)
            );
        }
        assert!(bytes_of(&times) < 12 * 121_000, "{}", bytes_of(&times));
    }

    #[test]
    fn the_cells_of_deleted_keys_are_dropped_and_no_others() {
        let (mut keyspace, mut times, mut prng) =
            (Keyspace::new([1; 16]), IdleTimes::default(), Prng::new(1));
        for number in 0..10_000 {
            let (args, mut command): (ArgsBuf, _) = (
                ["SET", &number.to_string(), "v"].iter().collect(),
                Vec::new(),
            );
            let spec = kvorum_kv::find(args.as_args()).unwrap();
            kvorum_kv::resolve(spec, args.as_args(), &mut command).unwrap();
            kvorum_kv::apply(&mut keyspace, &command, &mut Replies::nobody());
        }
        let keys = keyspace.table().residents_from(Position::default());
        let stored = Vec::from_iter(keys.map(|key| key.position.key_hash()));
        times.touch(&stored, 100);
        for tick in 101..400 {
            times.touch(
                &Vec::from_iter((0..1000).map(|_| prng.next_u64() >> 14)),
                tick,
            );
            times.collect(keyspace.table(), tick);
            assert!(bytes_of(&times) < 12 * 30_000, "{}", bytes_of(&times));
        }
        assert!(
            stored
                .iter()
                .all(|hash| times.idle_ticks(*hash, 400) == 300)
        );
    }
}
