//! Assigns each key to a partition, and so to a reduce task.

use serde::{Deserialize, Serialize};

use crate::function::split_pair;

/// How keys are spread over the reduces.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Partitioner {
    /// By a hash value of the key: the partitions are about equally large, but have no order among them.
    Hash(u32),
    /// By ranges: partition *i* has the keys from bound *i - 1* up to, not including, bound *i*; so the
    /// outputs one after the other are in order.
    Ranges(Vec<Vec<u8>>),
    /// For shell commands: a line's first `key` fields are its key; the first `hashed` choose the partition.
    Fields { count: u32, key: u32, hashed: u32 },
    /// For the app `group`: each key starts with a big-endian u32 hash bucket, which picks the partition.
    Buckets(u32),
    /// For a job without a reduce command: partition *i* holds the output lines of map *i*, in their order.
    PerMap(u32),
}

impl Partitioner {
    pub(crate) fn count(&self) -> u32 {
        match self {
            Self::Hash(count)
            | Self::Fields { count, .. }
            | Self::Buckets(count)
            | Self::PerMap(count) => *count,
            Self::Ranges(bounds) => bounds.len() as u32 + 1,
        }
    }

    pub(crate) fn is_per_map(&self) -> bool {
        matches!(self, Self::PerMap(_))
    }

    /// Returns how many partitions the output of one map has.
    pub(crate) fn count_of_map(&self) -> u32 {
        if self.is_per_map() { 1 } else { self.count() }
    }

    /// Splits a line that a map or combiner command has written into its key and its value.
    pub(crate) fn split<'a>(&self, line: &'a [u8]) -> (&'a [u8], &'a [u8]) {
        match self {
            Self::Fields { key, .. } => split_fields(line, *key),
            Self::PerMap(_) => (&[], line),
            _ => split_pair(line),
        }
    }

    pub(crate) fn of(&self, key: &[u8]) -> u32 {
        match self {
            Self::Hash(1) | Self::PerMap(_) => 0,
            Self::Fields { count, hashed, .. } => hash(split_fields(key, *hashed).0) % count,
            Self::Buckets(count) => key
                .first_chunk()
                .map_or(0, |bucket| u32::from_be_bytes(*bucket) % count),
            Self::Hash(count) => hash(key) % count,
            Self::Ranges(bounds) => bounds.partition_point(|bound| bound.as_slice() <= key) as u32,
        }
    }
}

/// Returns the first `count` fields of a line, and the others.
fn split_fields(line: &[u8], count: u32) -> (&[u8], &[u8]) {
    match memchr::memchr_iter(b'\t', line).nth(count as usize - 1) {
        Some(tab) => (&line[..tab], &line[tab + 1..]),
        None => (line, &[]),
    }
}

/// Returns the 32-bit FNV-1a hash without its top bit, as the MapReduce lab of MIT's course 6.824 does.
fn hash(key: &[u8]) -> u32 {
    let hash = key.iter().fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
    });
    hash & 0x7fff_ffff
}

/// Returns at most `count - 1` boundary keys that cut `keys` into partitions of similar size. Duplicate
/// boundaries are dropped, so a very frequent key gets one partition.
pub(crate) fn bounds_of(mut keys: Vec<Vec<u8>>, count: u32) -> Vec<Vec<u8>> {
    keys.sort_unstable();
    let mut bounds: Vec<Vec<u8>> = (1..count as usize)
        .filter_map(|part| keys.get(part * keys.len() / count as usize).cloned())
        .collect();
    bounds.dedup();
    bounds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_fall_where_the_course_says() {
        let partitioner = Partitioner::Hash(10);
        let places: Vec<u32> = (b'a'..=b'j')
            .map(|letter| partitioner.of(&[letter]))
            .collect();
        assert_eq!(places, [2, 9, 0, 5, 6, 3, 4, 3, 4, 1]);
    }

    #[test]
    fn ranges_are_in_order_and_even() {
        let keys: Vec<Vec<u8>> = (0..1000u32)
            .map(|n| format!("{n:04}").into_bytes())
            .collect();
        let partitioner = Partitioner::Ranges(bounds_of(keys.clone(), 4));
        assert_eq!(partitioner.count(), 4);
        let places: Vec<u32> = keys.iter().map(|key| partitioner.of(key)).collect();
        assert!(places.is_sorted());
        assert_eq!(places.iter().filter(|place| **place == 2).count(), 250);
        assert_eq!(bounds_of(vec![vec![7]; 100], 5), [vec![7]]);
        assert!(bounds_of(Vec::new(), 5).is_empty());
    }
}
