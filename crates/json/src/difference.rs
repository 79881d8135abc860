//! The changes between two versions of a document, as patches that Redis's commands can make.
//!
//! Two versions share the memory of the blocks that were not written. Shared runs align the children of a
//! node, and only those between them are compared. A node is *dirty* if it or a node below it has a block
//! that may differ; no other node is opened.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_keyspace::collection::splices_within;

use crate::layout::Id;
use crate::limits::{DOCUMENT_BYTES_MAX, PATH_BYTES_MAX};
use crate::text::{Child, children, inside, unescape};
use crate::value::{Document, Node};

/// The bytes counted for each command of a diff between two documents, beyond its path and its values.
const PATCH_BYTES: usize = 48;
/// The most array items that one command of a diff between two documents inserts or deletes.
const ITEMS_AT_ONCE: usize = 512;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Patch {
    /// Replaces the value at the patch's path, or adds the value as the last member of its object.
    Set(Vec<u8>),
    /// Removes the values that the patch's path selects.
    Delete,
    /// Inserts these items at this index of the array at the patch's path.
    Insert(u64, Vec<Vec<u8>>),
    /// Appends to a string.
    Append(Vec<u8>),
}

/// Returns the patches, each with its JSON path, that turn the document `old` into `new`. Returns `None` if
/// the caller should send the whole text of `new` instead.
#[must_use]
pub fn difference(old: &Document<'_>, new: &Document<'_>) -> Option<Vec<(Vec<u8>, Patch)>> {
    Id::of_item(new.root().item)?;
    let mut comparison = Comparison {
        old,
        new,
        dirty: dirty_nodes(old, new),
        path: b"$".to_vec(),
        patches: Vec::new(),
        // Limit the patches' total size, so that applying them never takes the document over its limit.
        bytes_left: new
            .text_len()
            .min(DOCUMENT_BYTES_MAX.saturating_sub(old.text_len())) as usize,
    };
    comparison.items(old.root().item, new.root().item)?;
    Some(comparison.patches)
}

fn dirty_nodes(old: &Document<'_>, new: &Document<'_>) -> BTreeSet<Id> {
    let (mut dirty, mut removed, mut added) = (BTreeSet::new(), 0, 0);
    for splice in splices_within(old.row, new.row, usize::MAX) {
        let old_index = splice.index + removed - added;
        let gone = old.row.range(old_index, old_index + splice.removed);
        for block in gone.chain(new.row.range(splice.index, splice.index + splice.added)) {
            let mut id = Id::of_block(block.name.text());
            while dirty.insert(id)
                && let Some(node) = new.maybe_node(id)
            {
                id = node.header.parent;
            }
        }
        (removed, added) = (removed + splice.removed, added + splice.added);
    }
    dirty
}

struct Comparison<'a> {
    old: &'a Document<'a>,
    new: &'a Document<'a>,
    dirty: BTreeSet<Id>,
    /// The path of the values that are being compared.
    path: Vec<u8>,
    patches: Vec<(Vec<u8>, Patch)>,
    bytes_left: usize,
}

/// Each method returns `None` to abandon the diff. The caller then sends the whole new document instead.
impl Comparison<'_> {
    fn is_unchanged(&self, old: &[u8], new: &[u8]) -> bool {
        old == new && Id::of_item(new).is_none_or(|id| !self.dirty.contains(&id))
    }

    fn items(&mut self, old: &[u8], new: &[u8]) -> Option<()> {
        if self.is_unchanged(old, new) {
            return Some(());
        }
        let nodes = self.old.value(old).node().zip(self.new.value(new).node());
        let patch = match nodes.filter(|(old, new)| old.header.opening == new.header.opening) {
            Some((old, new)) if new.header.opening != b'"' => return self.nodes(old, new),
            Some((old, new)) => match inside(new.tail).strip_prefix(inside(old.tail)) {
                Some([]) => return Some(()),
                Some(more) => Patch::Append([b"\"", more, b"\""].concat()),
                None => Patch::Set(new.tail.to_vec()),
            },
            None => Patch::Set(self.text(new)),
        };
        self.patch(b"", patch)
    }

    fn nodes(&mut self, old: Node<'_>, new: Node<'_>) -> Option<()> {
        let [olds, news] = [old, new].map(|node| Vec::from_iter(node.runs(0).map(|(_, run)| run)));
        let addresses = BTreeMap::from_iter(olds.iter().map(|run| run.as_ptr()).zip(0..));
        let is_array = new.header.opening == b'[';
        // Where the comparison continues: a block of `olds`, a block of `news`, and an array index.
        let (mut old_from, mut new_from, mut index) = (0, 0, 0);
        for new_at in 0..=news.len() {
            let old_at = match news.get(new_at).map(|run| addresses.get(&run.as_ptr())) {
                Some(Some(&at)) if at >= old_from => at,
                Some(_) => continue,
                None => olds.len(),
            };
            let is_last = new_at == news.len();
            let has_dirty = !is_last && Id::all_in(news[new_at]).any(|id| self.dirty.contains(&id));
            let [gone, fresh] =
                [(&olds, old_from, old_at), (&news, new_from, new_at)].map(|(runs, from, to)| {
                    Vec::from_iter(
                        runs[from..to + usize::from(has_dirty)]
                            .iter()
                            .flat_map(|run| children(run)),
                    )
                });
            match is_array {
                true => self.stretch_of_array(index, &gone, &fresh)?,
                false => self.stretch_of_object(&gone, &fresh, is_last)?,
            }
            let counts = new.tail.get(new_from..=new_at).unwrap_or_default();
            index += counts
                .iter()
                .map(|count| usize::from(*count))
                .sum::<usize>();
            (old_from, new_from) = (old_at + 1, new_at + 1);
        }
        Some(())
    }

    fn stretch_of_array(
        &mut self,
        first: usize,
        old: &[Child<'_>],
        new: &[Child<'_>],
    ) -> Option<()> {
        let from_the_end = old.iter().rev().zip(new.iter().rev());
        let behind = from_the_end
            .take_while(|(old, new)| old.item == new.item)
            .count();
        let before = old.len().min(new.len()) - behind;
        let at = first + before;
        for gone in old[before..old.len() - behind].chunks(ITEMS_AT_ONCE) {
            self.patch(
                format!("[{at}:{}]", at + gone.len()).as_bytes(),
                Patch::Delete,
            )?;
        }
        for fresh in new[before..new.len() - behind].rchunks(ITEMS_AT_ONCE) {
            let texts = fresh.iter().map(|child| self.text(child.item));
            self.patch(b"", Patch::Insert(at as u64, texts.collect()))?;
        }
        let kept = |len: usize| (0..before).chain(len - behind..len);
        kept(old.len())
            .zip(kept(new.len()))
            .try_for_each(|(old_at, at)| {
                self.child(
                    || format!("[{}]", first + at).into_bytes(),
                    old[old_at],
                    new[at],
                )
            })
    }

    fn stretch_of_object(
        &mut self,
        old: &[Child<'_>],
        new: &[Child<'_>],
        is_last: bool,
    ) -> Option<()> {
        let mut new = new.iter().peekable();
        for old in old {
            match new.next_if(|new| new.name == old.name) {
                Some(new) => self.child(|| selector(new.name), *old, *new)?,
                None => self.patch(&selector(old.name), Patch::Delete)?,
            }
        }
        // The remaining members are new. JSON.SET can only append members, so give up unless these come last.
        new.try_for_each(|new| {
            is_last.then(|| self.patch(&selector(new.name), Patch::Set(self.text(new.item))))?
        })
    }

    fn child(
        &mut self,
        selector: impl FnOnce() -> Vec<u8>,
        old: Child<'_>,
        new: Child<'_>,
    ) -> Option<()> {
        if !self.is_unchanged(old.item, new.item) {
            let len = self.path.len();
            self.path.extend(selector());
            self.items(old.item, new.item)?;
            self.path.truncate(len);
        }
        Some(())
    }

    fn text(&self, item: &[u8]) -> Vec<u8> {
        self.new.value(item).text().into_owned()
    }

    fn patch(&mut self, selector: &[u8], patch: Patch) -> Option<()> {
        let path = [&self.path, selector].concat();
        let bytes = match &patch {
            Patch::Set(text) | Patch::Append(text) => text.len(),
            Patch::Insert(_, items) => items.iter().map(|item| item.len() + 1).sum(),
            Patch::Delete => 0,
        };
        self.bytes_left = self
            .bytes_left
            .checked_sub(PATCH_BYTES + path.len() + bytes)?;
        (path.len() <= PATH_BYTES_MAX).then(|| self.patches.push((path, patch)))
    }
}

/// Returns the JSON path step `["name"]`. It uses only the escapes `\"` and `\\`, which every server accepts.
fn selector(name: &[u8]) -> Vec<u8> {
    let mut out = b"[\"".to_vec();
    for byte in unescape(name).iter() {
        out.extend(matches!(byte, b'"' | b'\\').then_some(b'\\'));
        out.push(*byte);
    }
    out.extend(b"\"]");
    out
}
