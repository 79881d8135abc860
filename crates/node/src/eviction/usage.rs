//! When and how often keys were used: one table for all replicas of a node, by the hash of the key.
//!
//! It has two to three cells for each key, and forgets its coldest cell first. So it also remembers keys that
//! were evicted, and one that keeps coming back earns its cell. A key without a cell counts as the coldest.
//!
//! The table is no part of the replicated state: a read must change nothing that replicas compare or views
//! share.

use kvorum_base::Prng;
use kvorum_kv::KeyHash;

/// The number of parts of the table. It is resized one part at a time, so the event loop never stalls.
const PARTS: usize = 256;
const BUCKETS_MIN: usize = 16;
const RESIZED_BUCKETS_PER_TICK: usize = 8192;
/// The number of keys whose access statistics fit in one hash-table bucket, which is one cache line.
const WAYS: usize = 7;
/// LFU counts are exact up to this value, then probabilistic: a count of 255 takes 300,000 accesses.
const EXACT_COUNT_MAX: u8 = 16;
/// A key's access count (for LFU) falls by one for each minute without an access.
const DECAY_TICKS: u32 = 6000;
/// For eviction, a key's idle time is divided by its access count. This is the cap on that divisor.
const COUNT_WEIGHT_MAX: u8 = 8;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Use {
    pub(crate) idle_ticks: u32,
    pub(crate) count: u8,
}

impl Use {
    pub(crate) const NONE: Self = Self {
        idle_ticks: u32::MAX,
        count: 0,
    };

    /// Returns the idle time, scaled down if the key was used often. So a scan that reads many keys once does
    /// not get such a key evicted.
    #[inline]
    pub(crate) fn staleness(self) -> u64 {
        (u64::from(self.idle_ticks) + 1)
            * u64::from(u8::MAX / self.count.clamp(1, COUNT_WEIGHT_MAX))
    }
}

/// A hash-table bucket: a cache line with the access statistics of up to `WAYS` keys. A cell whose access
/// count is 0 is free. Ticks wrap after 497 days.
#[derive(Clone, Copy, Default, Debug)]
#[repr(align(64))]
struct Bucket {
    tags: [u32; WAYS],
    ticks: [u32; WAYS],
    counts: [u8; WAYS],
}

impl Bucket {
    #[inline]
    fn find(&self, tag: u32) -> Option<usize> {
        self.tags.iter().position(|own| *own == tag)
    }

    #[inline]
    fn get(&self, way: usize, now: u32) -> Use {
        let idle_ticks = now.wrapping_sub(self.ticks[way]);
        Use {
            idle_ticks,
            count: u32::from(self.counts[way]).saturating_sub(idle_ticks / DECAY_TICKS) as u8,
        }
    }

    fn coldest(&self, now: u32) -> usize {
        let free = self.counts.iter().position(|count| *count == 0);
        free.or_else(|| (0..WAYS).max_by_key(|way| self.get(*way, now).staleness()))
            .unwrap_or(0)
    }

    fn set(&mut self, way: usize, cell: (u32, u32, u8)) {
        (self.tags[way], self.ticks[way], self.counts[way]) = cell;
    }
}

#[derive(Debug)]
pub(crate) struct Usage {
    parts: Vec<Vec<Bucket>>,
    /// Ticks since the table was made.
    now: u32,
    prng: Prng,
}

#[inline]
fn bucket_of(tag: u32, buckets: usize) -> usize {
    ((u64::from(tag) * buckets as u64) >> u32::BITS) as usize
}

impl Usage {
    pub(crate) fn new() -> Self {
        Self {
            parts: vec![vec![Bucket::default(); BUCKETS_MIN]; PARTS],
            now: 0,
            prng: Prng::new(0),
        }
    }

    #[inline]
    fn index(&self, hash: KeyHash) -> (usize, usize, u32) {
        let (part, tag) = (hash as usize % PARTS, (hash / PARTS as u64) as u32);
        (part, bucket_of(tag, self.parts[part].len()), tag)
    }

    /// Prefetches the access statistics of these keys, so that their CPU cache misses overlap.
    #[inline]
    pub(crate) fn warm(&self, hashes: impl Iterator<Item = KeyHash>) {
        let first_tags = hashes
            .map(|hash| self.index(hash))
            .map(|(part, at, _)| self.parts[part][at].tags[0]);
        std::hint::black_box(first_tags.fold(0, u32::wrapping_add));
    }

    #[inline]
    pub(crate) fn of(&self, hash: KeyHash) -> Option<Use> {
        let (part, at, tag) = self.index(hash);
        let bucket = &self.parts[part][at];
        Some(bucket.get(bucket.find(tag)?, self.now))
    }

    /// Returns the access statistics that clients see for a key that the table does not track.
    pub(crate) fn unused(&self) -> Use {
        Use {
            idle_ticks: self.now,
            count: 0,
        }
    }

    /// Records an access `ago_ticks` in the past. `count` computes the key's new count from its old one.
    #[inline]
    fn update(&mut self, hash: KeyHash, ago_ticks: u32, count: impl FnOnce(u8, &mut Prng) -> u8) {
        let ((part, at, tag), now) = (self.index(hash), self.now);
        let bucket = &mut self.parts[part][at];
        let (way, old) = bucket.find(tag).map_or_else(
            || (bucket.coldest(now), Use::NONE),
            |way| (way, bucket.get(way, now)),
        );
        bucket.set(
            way,
            (
                tag,
                now.wrapping_sub(ago_ticks.min(old.idle_ticks)),
                count(old.count, &mut self.prng),
            ),
        );
    }

    /// Records one access to each of these keys, `ago_ticks` in the past.
    pub(crate) fn touch(&mut self, hashes: &[KeyHash], ago_ticks: u32) {
        for some in hashes.chunks(kvorum_kv::WARM_KEYS_MAX) {
            self.warm(some.iter().copied());
            for hash in some {
                self.update(*hash, ago_ticks, |count, prng| {
                    let counts = count <= EXACT_COUNT_MAX
                        || prng.chance(1, 10 * u64::from(count - EXACT_COUNT_MAX));
                    count.saturating_add(counts.into())
                });
            }
        }
    }

    /// Merges another node's access statistics for a key into this table.
    pub(crate) fn learn(&mut self, hash: KeyHash, known: Use) {
        self.update(hash, known.idle_ticks, |count, _| {
            count.max(known.count).max(1)
        });
    }

    /// Advances the table's clock by a tick, and gradually resizes the table to fit `keys` keys.
    pub(crate) fn tick(&mut self, keys: u64) {
        self.now = self.now.wrapping_add(1);
        let buckets = |cells_per_key: usize| {
            (keys as usize * cells_per_key / (WAYS * PARTS)).max(BUCKETS_MIN)
        };
        let unfit = self
            .parts
            .iter_mut()
            .filter(|part| !(buckets(2)..=buckets(12)).contains(&part.len()));
        let mut work = 0;
        for part in unfit {
            let old = std::mem::replace(part, vec![Bucket::default(); buckets(3)]);
            for from in &old {
                for way in (0..WAYS).filter(|way| from.counts[*way] > 0) {
                    let to = &mut part[bucket_of(from.tags[way], buckets(3))];
                    to.set(
                        to.coldest(self.now),
                        (from.tags[way], from.ticks[way], from.counts[way]),
                    );
                }
            }
            work += old.len() + part.len();
            if work > RESIZED_BUCKETS_PER_TICK {
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_in_use_keeps_its_cell_while_the_table_grows_and_overflows() {
        let (mut usage, mut prng, hot) = (Usage::new(), Prng::new(1), 0x1234_5678_9abc);
        for step in 0..100 {
            if step % 10 == 0 {
                usage.touch(&[hot], 0);
            }
            usage.touch(&Vec::from_iter((0..2000).map(|_| prng.next_u64())), 0);
            usage.tick(step * 400);
        }
        assert_eq!(
            usage.of(hot),
            Some(Use {
                idle_ticks: 10,
                count: 10
            })
        );
        assert_eq!(usage.of(hot << 1), None);
        usage.now += 3 * DECAY_TICKS;
        assert_eq!(usage.of(hot).unwrap().count, 7);
    }
}
