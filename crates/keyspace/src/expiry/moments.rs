//! A sorted multiset of *moments*: expiry times with the positions of their keys.
//!
//! It is a B-tree of sorted vectors (*runs*) with hardly any spare capacity. A standard B-tree alone would
//! take twice the memory for each key with a TTL.

use std::collections::BTreeMap;
use std::ops::Bound;

use kvorum_base::UnixMillis;

use crate::position::Position;

/// An expiry time and a key's position (slot and hash). It is unique unless two keys' hashes collide.
pub(super) type Moment = (UnixMillis, Position);

const RUN_MOMENTS_MAX: usize = 128;

/// The number of items by which one sorted vector of expiry times grows at a time.
const GROWTH_MOMENTS: usize = 8;

/// A sorted set of expiry times, stored as short sorted vectors. Each vector's map key is an upper bound of
/// its items, and is below all items of the next vector. Invariant: no vector is empty.
#[derive(Default, Debug)]
pub(super) struct Moments(BTreeMap<Moment, Vec<Moment>>);

impl Moments {
    #[inline]
    pub(super) fn first(&self) -> Option<Moment> {
        self.0.first_key_value().map(|(_, run)| run[0])
    }

    pub(super) fn first_from(&self, from: Moment) -> Option<Moment> {
        let within = |run: &Vec<Moment>| run.get(run.partition_point(|one| *one < from)).copied();
        self.0.range(from..).find_map(|(_, run)| within(run))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Moment> {
        self.0.values().flatten().copied()
    }

    pub(super) fn insert(&mut self, moment: Moment) {
        let run = match self.0.range_mut(moment..).next() {
            Some((_, run)) => run,
            None => {
                let last = (UnixMillis(u64::MAX), Position(u64::MAX));
                self.0.entry(last).or_default()
            }
        };
        if run.len() == run.capacity() {
            run.reserve_exact(GROWTH_MOMENTS);
        }
        run.insert(run.partition_point(|one| *one < moment), moment);
        if run.len() > RUN_MOMENTS_MAX {
            let bound = run[RUN_MOMENTS_MAX / 2 - 1];
            let cut = run.partition_point(|one| *one <= bound);
            if cut < run.len() {
                let lower = run[..cut].to_vec();
                *run = run[cut..].to_vec();
                self.0.insert(bound, lower);
            }
        }
    }

    /// Removes one occurrence of `moment`. Returns true if there was one.
    pub(super) fn remove(&mut self, moment: Moment) -> bool {
        let Some((&bound, run)) = self.0.range_mut(moment..).next() else {
            return false;
        };
        let Ok(index) = run.binary_search(&moment) else {
            return false;
        };
        run.remove(index);
        let len = run.len();
        if len == 0 {
            self.0.remove(&bound);
        } else if run.capacity() >= 2 * len + GROWTH_MOMENTS {
            *run = run.clone();
            self.maybe_join(bound, len);
        }
        true
    }

    /// Merges the sorted vector of expiry times at map key `bound` with the next vector, if both are short.
    fn maybe_join(&mut self, bound: Moment, len: usize) {
        let later = (Bound::Excluded(bound), Bound::Unbounded);
        let next = self.0.range(later).next();
        if let Some((&next, _)) = next.filter(|(_, run)| len + run.len() <= RUN_MOMENTS_MAX / 2)
            && let Some(lower) = self.0.remove(&bound)
            && let Some(run) = self.0.get_mut(&next)
        {
            *run = [&lower[..], run].concat();
        }
    }

    pub(super) fn discard(&mut self, limit: usize) {
        for _ in 0..limit.div_ceil(RUN_MOMENTS_MAX / 4) {
            self.0.pop_first();
        }
    }
}

impl PartialEq for Moments {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Moments {}

#[cfg(test)]
mod tests {
    use kvorum_base::Prng;

    use super::*;

    #[test]
    fn it_is_a_sorted_vector_with_little_spare_room() {
        let (mut moments, mut twin, mut prng) = (Moments::default(), Vec::new(), Prng::new(1));
        for step in 0..40_000 {
            // One moment is so frequent that it fills runs by itself.
            let spread = if prng.chance(1, 10) { 1 } else { 60 };
            let moment = (UnixMillis(prng.below(spread)), Position(prng.below(spread)));
            let index = twin.partition_point(|one| *one < moment);
            assert_eq!(moments.first_from(moment), twin.get(index).copied());
            if prng.below(10) < [8, 1][step / 10_000 % 2] {
                moments.insert(moment);
                twin.insert(index, moment);
            } else if twin.get(index) == Some(&moment) {
                assert!(moments.remove(twin.remove(index)));
            } else {
                assert!(!moments.remove(moment));
            }
            assert_eq!(moments.first(), twin.first().copied());
            if step == 9999 {
                let room: usize = moments.0.values().map(Vec::capacity).sum();
                assert!(room < twin.len() * 9 / 8, "{room} for {}", twin.len());
            }
        }
        assert!(moments.iter().eq(twin));
    }
}
