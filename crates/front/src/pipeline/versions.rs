//! Reads over shards while some node may not know [points](kvorum_kv::Rule::Points).
//!
//! 1. The front end notes the versions of the keys. A node takes them from its own replicas, however old
//!    those are. Without such replicas it asks the shards first.
//! 2. Each shard then reads, and returns the versions too.
//! 3. A key whose version is the same held its value all the time, and so at the end of step 1.

use kvorum_kv::burst::Flag;

use super::split::Split;
use crate::backend::local::Groups;

const VERSION_BYTES: usize = size_of::<u64>();

/// Returns the current versions of a batch's keys, by shard; `None` unless each shard has a replica here.
pub(super) fn of_local_replicas<'a>(
    split: &Split,
    keys: impl Iterator<Item = &'a [u8]>,
    groups: &dyn Groups,
) -> Option<Vec<Vec<u8>>> {
    let mut names = vec![Vec::new(); split.parts.len()];
    for (name, placement) in keys.zip(
        split
            .placements(0..split.len())
            .iter()
            .filter(|placement| !placement.is_keyless),
    ) {
        names[placement.part as usize].push(name);
    }
    let parts = split.parts.iter().zip(names);
    (parts.map(|(part, names)| groups.versions(part.slot, &names))).collect()
}

/// Compares the keys' versions before and after a shard's reads, and returns a change flag for each read.
pub(super) fn compare(split: &Split, part: usize, before: &[u8], after: &[u8]) -> Vec<u8> {
    let mut flags = vec![Flag::Unchanged as u8; split.parts[part].len as usize];
    let (mut before, mut after) = (before.chunks(VERSION_BYTES), after.chunks(VERSION_BYTES));
    for placement in split.placements(0..split.len()) {
        if placement.part as usize == part && !placement.is_keyless {
            let (before, after) = (before.next(), after.next());
            if before.is_none() || before != after {
                flags[placement.fragment as usize] = Flag::Changed as u8;
            }
        }
    }
    flags
}
