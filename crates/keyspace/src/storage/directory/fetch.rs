//! Batched lookups, whose cache misses overlap ([`crate::keyspace::prefetch`]).
//!
//! The CPU runs only a few hundred instructions ahead, and discards them at a mispredicted branch. So one
//! loop computes where each lookup reads next, and another one does nothing but read there.

use std::hint::black_box;

use super::{Child, Directory, NODE_BITS};
use crate::position::Position;

/// How many keys are prefetched together: more than a CPU fetches at a time, and few enough to stay in its
/// caches until they are used.
pub const WARM_KEYS_MAX: usize = 32;

/// The distance from an item within which the interpolation search's second guess usually lands.
const NEAR_DISTANCE: usize = 2;

/// Prefetches each item by reading from it and discarding the result.
#[inline]
pub(crate) fn fetch<T>(all: &[Option<T>], read: impl Fn(&T) -> u64) {
    black_box(all.iter().flatten().fold(0, |seen, one| seen ^ read(one)));
}

impl<T: Clone> Directory<T> {
    /// Looks up the first item at each of up to [`WARM_KEYS_MAX`] positions together, so that the cache
    /// misses overlap. Writes each item's index within its bucket to `indexes`.
    pub(crate) fn find_all(
        &self,
        positions: &[Position],
        indexes: &mut [usize; WARM_KEYS_MAX],
    ) -> [Option<&T>; WARM_KEYS_MAX] {
        let len = positions.len();
        let mut nodes = [Some(&*self.root); WARM_KEYS_MAX];
        let mut buckets = [None; WARM_KEYS_MAX];
        let mut shift = u64::BITS;
        while nodes[..len].iter().any(Option::is_some) {
            shift -= NODE_BITS;
            let mut children = [None; WARM_KEYS_MAX];
            for (n, at) in positions.iter().enumerate() {
                children[n] = nodes[n]
                    .take()
                    .map(|node| &node.children[node.child_at(*at, shift)]);
            }
            fetch(&children[..len], |child| {
                matches!(child, Child::Node(_)).into()
            });
            for (n, child) in children[..len].iter().enumerate() {
                match child {
                    Some(Child::Node(next)) => nodes[n] = Some(next),
                    Some(Child::Bucket(depth, bucket)) => buckets[n] = Some((&**bucket, *depth)),
                    None => {}
                }
            }
        }
        fetch(&buckets[..len], |(bucket, _)| bucket.len() as u64);
        let lookups = || buckets.iter().flatten().zip(positions).enumerate();

        let mut guessed = [None; WARM_KEYS_MAX];
        for (n, ((bucket, depth), at)) in lookups() {
            indexes[n] = bucket.interpolated(*depth, *at);
            guessed[n] = bucket.get(indexes[n]);
        }
        fetch(&guessed[..len], |item| item.position.0);

        let mut near = [[None; 3]; WARM_KEYS_MAX];
        for (n, ((bucket, depth), at)) in lookups() {
            let index = bucket.corrected(*depth, *at, indexes[n]);
            let last = (index + NEAR_DISTANCE).min(bucket.len().saturating_sub(1));
            near[n] = [
                bucket.get(index.saturating_sub(NEAR_DISTANCE)),
                bucket.get(index),
                bucket.get(last),
            ];
            indexes[n] = index;
        }
        fetch(near[..len].as_flattened(), |item| item.position.0);

        let mut found = [None; WARM_KEYS_MAX];
        for (n, ((bucket, _), at)) in lookups() {
            indexes[n] = bucket.step_to(*at, indexes[n]);
            found[n] = bucket
                .get(indexes[n])
                .filter(|item| item.position == *at)
                .map(|item| &item.value);
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use kvorum_base::Prng;

    use super::*;

    #[test]
    fn lookups_of_any_depth_find_what_is_there() {
        let (mut directory, mut prng) = (Directory::default(), Prng::new(1));
        let indexes = &mut [0; WARM_KEYS_MAX];
        assert_eq!(directory.find_all(&[Position(7)], indexes)[0], None);
        // A third are spread evenly, and the others crowd as under one hash tag.
        let positions: Vec<_> = (0..9000)
            .map(|n| Position(prng.next_u64() >> (n % 3 * 14)))
            .collect();
        for at in positions.iter().filter(|at| at.0 % 2 == 0) {
            directory.insert(*at, at.0, |other| other.cmp(&at.0));
        }
        for some in positions.chunks(WARM_KEYS_MAX) {
            for (found, at) in directory.find_all(some, indexes).into_iter().zip(some) {
                assert_eq!(found, (at.0 % 2 == 0).then_some(&at.0));
            }
        }
    }
}
