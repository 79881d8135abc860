//! Reads whole documents from a mark, where a replica could misread a patch.
//!
//! RedisJSON 2.8 takes the escapes in a path literally, and later versions do not. No path names a member
//! with a backslash for both.

use kvorum_base::name::name_of;
use kvorum_base::slot::slot_of_key;
use kvorum_kv::ranges::is_among;
use kvorum_rdb::Part;

use crate::error::{Error, Result};
use crate::journal::tracker::Mark;
use crate::moment::View;
use crate::moment::nodes::Nodes;
use crate::moment::pages::Pages;

/// How many leading bytes of a key go into the glob pattern that finds it. Patterns have a length limit.
const PREFIX_BYTES: usize = 64;

/// Returns true if a RedisJSON command's path has a backslash, which RedisJSON's versions parse differently.
pub(super) fn is_ambiguous(args: &[&[u8]]) -> bool {
    args.get(2).is_some_and(|path| path.contains(&b'\\'))
}

/// Returns the text of a JSON document as of the cluster snapshot `mark`.
pub(super) fn text_at(
    nodes: &mut Nodes<'_>,
    mark: &Mark,
    database: u8,
    key: &[u8],
) -> Result<Vec<u8>> {
    let prefix = key.iter().take(PREFIX_BYTES);
    let pattern = Vec::from_iter(prefix.flat_map(|byte| [b'\\', *byte]).chain(*b"*"));
    let (name, slot) = (name_of(database, key), slot_of_key(key).get());
    for view in &mark.moment.views {
        let mut view = View::clone(view);
        if !is_among(mark.ordered, database) {
            view.slots
                .retain(|(first, last)| (*first..=*last).contains(&slot));
            view.slots.fill((slot, slot));
        }
        let mut pages = Pages::new(nodes, &view, None, &pattern);
        while let Some(head) = pages.key()? {
            if head.name[..] == name[..] {
                let mut text = Vec::new();
                pages.value(|part| {
                    if let Part::Text(whole) = part {
                        whole.clone_into(&mut text);
                    }
                    Ok(())
                })?;
                return Ok(text);
            }
        }
    }
    Err(Error::Protocol)
}
