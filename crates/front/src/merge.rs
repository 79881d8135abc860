//! Commands that can be split by key, and how the replies to their parts become one.

use kvorum_kv::Spec;
use kvorum_kv::spec::{Merge, Split};
use kvorum_resp::Replies;
use kvorum_resp::answer::Elements;

/// Returns how to merge the replies of a command that is split by key; `None` if it cannot be split.
pub(crate) fn merge_of(spec: &Spec) -> Option<Merge> {
    match spec.split? {
        Split::Each(how) => Some(how),
        _ => None,
    }
}

/// Returns a parser for each RESP array, positioned at its first element.
fn opened<'a>(lists: &[&'a [u8]]) -> Vec<Elements<'a>> {
    let mut lists: Vec<_> = lists.iter().map(|list| Elements::new(list)).collect();
    lists.iter_mut().for_each(|list| _ = list.array());
    lists
}

/// Merges the replies to the parts of a split command into one reply.
pub(crate) fn merge(
    how: Merge,
    parts: &[&[u8]],
    part_of_key: impl ExactSizeIterator<Item = u32>,
    replies: &mut Replies<'_>,
) {
    match how {
        Merge::Ok => replies.ok(),
        Merge::Sum => {
            let counts = parts.iter().map(|reply| Elements::new(reply).integer());
            replies.integer(counts.flatten().sum());
        }
        Merge::Values => {
            let mut parts = opened(parts);
            replies.array(part_of_key.len());
            for part in part_of_key {
                match parts[part as usize].raw() {
                    Some(value) => replies.encoded(value),
                    None => replies.null(),
                }
            }
        }
    }
}
