//! Applies checked changes to the [blocks](crate::layout) of a document.
//!
//! A change inside a small value rewrites that value's text, and replaces it in the nearest node above. A
//! value becomes a node when it outgrows its run, and stays one until it is replaced.

use std::borrow::Cow;
use std::ops::Range;

use kvorum_keyspace::collection::{Edit, Rank, put};

use crate::builder::{Builder, Runs, put_buckets, put_document};
use crate::layout::{Header, Id, bucket_entries, put_bucket_entry, root_of, run_with};
use crate::limits::{ROOT_BYTES_MAX, RUN_BYTES, RUN_ITEMS_MAX, RUN_MEMBERS_MAX};
use crate::text::{children, inside, replaced};
use crate::value::{Document, Step, Value};

/// A change of an array or an object.
#[derive(Clone)]
pub(crate) enum Change<'t> {
    /// Sets a member, or removes it.
    Member(&'t [u8], Option<&'t [u8]>),
    /// Replaces a range of array items with those in a body (comma-separated items).
    Items(Range<u64>, &'t [u8]),
}

impl<'t> Change<'t> {
    /// Returns the change that replaces one child with `text`, or removes it for `None`.
    pub(crate) fn of_child(step: Step<&'t [u8]>, text: Option<&'t [u8]>) -> Self {
        match step {
            Step::Name(name) => Self::Member(name, text),
            Step::Index(index) => Self::Items(index..index + 1, text.unwrap_or_default()),
        }
    }

    /// Applies this change to the JSON `text` of an array or object; `None` if the change does not fit it.
    fn applied_to(&self, text: &[u8]) -> Option<Vec<u8>> {
        let body = match (self, text[0]) {
            (Self::Member(name, item), b'{') => with_member(inside(text), name, *item),
            (Self::Items(range, fresh), b'[') => {
                let mut items = Vec::from_iter(children(inside(text)).map(|child| child.item));
                let range = range.start as usize..range.end as usize;
                items.get(range.clone())?;
                items.splice(range, Some(*fresh).filter(|fresh| !fresh.is_empty()));
                items.join(&b',')
            }
            _ => return None,
        };
        Some(replaced(text, inside(text), &body))
    }
}

/// Returns the body of an object with a member set or removed.
fn with_member(body: &[u8], name: &[u8], item: Option<&[u8]>) -> Vec<u8> {
    let Some(item) = item else {
        let others = children(body).filter(|member| member.name != name);
        return Vec::from_iter(others.map(|member| member.whole)).join(&b',');
    };
    match children(body).find(|member| member.name == name) {
        Some(old) => replaced(body, old.item, item),
        None if body.is_empty() => [name, b":", item].concat(),
        None => [body, b",", name, b":", item].concat(),
    }
}

/// The effect that changing one large array or object has on the rest of the document.
#[derive(Default)]
struct Effect {
    /// The growth of the document's text, in bytes.
    bytes: i64,
    /// The ids of the separately stored values that nothing refers to any more.
    orphans: Vec<Id>,
}

impl Effect {
    fn drop_item(&mut self, value: Value<'_>) {
        self.bytes -= value.text_len() as i64;
        self.orphans.extend(Id::of_item(value.item));
    }

    fn count_commas(&mut self, old: Header, new: Header) {
        self.bytes += new.children.max(1) as i64 - old.children.max(1) as i64;
    }
}

pub(crate) struct Editor<'a, 'e>(pub(crate) &'a mut Edit<'e>);

impl Editor<'_, '_> {
    fn document(&self) -> Document<'_> {
        Document::new(self.0.view(), self.0.locator()).expect("the document exists")
    }

    /// Replaces or removes the whole document.
    pub(crate) fn set_root(&mut self, text: Option<&[u8]>) {
        let (len, mut blocks) = (self.0.view().len(), Vec::new());
        match text {
            Some(text) if text.len() <= ROOT_BYTES_MAX => {
                return self.0.put_block(0, len, &[], text);
            }
            Some(text) => self
                .0
                .count(put_document(text, self.0.locator(), &mut blocks)),
            None => {}
        }
        self.0.splice(0, len, &blocks);
    }

    /// Changes the array or object at a location. Returns `None`, and does nothing, if there is none.
    pub(crate) fn change<'t>(
        &mut self,
        location: impl Iterator<Item = Step<&'t [u8]>>,
        change: &Change<'_>,
    ) -> Option<()> {
        let document = self.document();
        // Large arrays and objects are stored in blocks of their own. `holder` becomes the innermost one that
        // encloses `location`. `held` becomes its child on the way to `location`.
        let (mut holder, mut held, mut value) = (None, document.root(), document.root());
        for step in location {
            let child = value.child(step)?;
            if let Some(id) = Id::of_item(value.item) {
                (holder, held) = (Some((id, step)), child);
            }
            value = child;
        }
        let units = document.spent();
        if let Some(id) = Id::of_item(value.item) {
            self.change_node(id, change)?;
        } else {
            let text = replaced(held.item, value.item, &change.applied_to(value.item)?);
            match holder {
                Some((id, step)) => self.change_node(id, &Change::of_child(step, Some(&text)))?,
                None => self.set_root(Some(&text)),
            }
        }
        self.0.count(units);
        Some(())
    }

    fn change_node(&mut self, id: Id, change: &Change<'_>) -> Option<()> {
        let row = self.0.view().row();
        let mut builder = Builder::behind(Id::of_block(row.get(row.len() - 1)?.name.text()));
        let mut effect = Effect::default();
        let mut store = |text| {
            effect.bytes += <[u8]>::len(text) as i64;
            builder.item(text, id)
        };
        match change {
            Change::Member(name, text) => {
                self.set_member(id, name, text.map(store).as_deref(), &mut effect)?;
            }
            Change::Items(range, body) => {
                let fresh = Vec::from_iter(children(body).map(|child| store(child.item)));
                self.splice_items(id, range, &fresh, &mut effect)?;
            }
        }
        let mut blocks = Vec::new();
        self.0.count(builder.finish(self.0.locator(), &mut blocks));
        self.0.splice(self.0.view().len(), 0, &blocks);
        self.remove_nodes(effect.orphans);
        if effect.bytes != 0 {
            let document = self.document();
            let root = root_of(
                document.root().item,
                document.text_len().strict_add_signed(effect.bytes),
            );
            self.0.put_block(0, 1, &[], &root);
        }
        Some(())
    }

    fn remove_nodes(&mut self, mut ids: Vec<Id>) {
        while let Some(id) = ids.pop() {
            let document = self.document();
            let node = document.node(id);
            ids.extend(node.runs(0).flat_map(|(_, run)| Id::all_in(run)));
            let (start, end) = (
                node.index,
                document.row.lower_bound(Rank::None, &id.next().header()),
            );
            self.0.splice(start, end - start, &[]);
        }
    }

    fn splice_items(
        &mut self,
        id: Id,
        range: &Range<u64>,
        fresh: &[Cow<'_, [u8]>],
        effect: &mut Effect,
    ) -> Option<()> {
        let document = self.document();
        let node = document.node(id);
        let (position, mut header) = (node.index, node.header);
        if header.opening != b'[' || range.end > header.children {
            return None;
        }
        let (first, before) = run_with(node.tail, range.start);
        let last = run_with(node.tail, range.start.max(range.end.saturating_sub(1))).0;
        let touched = first..(last + 1).min(node.tail.len());
        let old = node
            .runs(first as u64)
            .take(touched.len())
            .flat_map(|(_, run)| children(run));
        let mut items = Vec::new();
        for (index, child) in (before..).zip(old) {
            match range.contains(&index) {
                true => effect.drop_item(document.value(child.item)),
                false => items.push(child.item),
            }
        }
        let at = (range.start - before) as usize;
        items.splice(at..at, fresh.iter().map(|item| &item[..]));
        let runs = cut_runs(&items, range.start == header.children);
        header.children = header.children + fresh.len() as u64 - (range.end - range.start);
        header.runs = header.runs + runs.counts.len() as u64 - touched.len() as u64;
        effect.count_commas(node.header, header);
        if runs.counts != node.tail[touched.clone()] {
            let counts = replaced(node.tail, &node.tail[touched.clone()], &runs.counts);
            self.0
                .put_block(position, 1, &id.header(), &header.encode(&counts));
        }
        let mut blocks = Vec::new();
        runs.bodies
            .iter()
            .for_each(|run| put(&mut blocks, &id.array_run(), run));
        self.0
            .splice(position + 1 + first as u64, touched.len() as u64, &blocks);
        Some(())
    }

    fn set_member(
        &mut self,
        id: Id,
        name: &[u8],
        item: Option<&[u8]>,
        effect: &mut Effect,
    ) -> Option<()> {
        let document = self.document();
        let node = Some(document.node(id)).filter(|node| node.header.opening == b'{')?;
        let (index, old, mut header) = (node.index, node.header, node.header);
        let (run_index, number, run) = if let Some(member) = node.member(name) {
            effect.drop_item(document.value(member.child.item));
            header.children -= u64::from(item.is_none());
            (member.run_index, member.run_number, member.run)
        } else {
            let (bytes, end) = (name.len() + item?.len(), index + 1 + header.runs);
            let has_room = |run: &[u8]| {
                run.len() + bytes < RUN_BYTES && children(run).count() < RUN_MEMBERS_MAX
            };
            header.children += 1;
            match node.runs(header.runs.saturating_sub(1)).next() {
                Some((block, run)) if has_room(run) => (end - 1, id.run_number(block), run),
                last => (
                    end,
                    last.map_or(0, |(block, _)| id.run_number(block) + 1),
                    &[][..],
                ),
            }
        };
        let (removed, run) = (u64::from(!run.is_empty()), with_member(run, name, item));
        header.runs = header.runs + u64::from(!run.is_empty()) - removed;
        match run.is_empty() {
            true => self.0.splice(run_index, removed, &[]),
            false => self
                .0
                .put_block(run_index, removed, &id.object_run(number), &run),
        }
        if header != old {
            effect.count_commas(old, header);
            effect.bytes += (name.len() as i64 + 1) * if item.is_some() { 1 } else { -1 };
            header.bucket_bits = header.bucket_bits.max(header.wanted_bucket_bits());
            self.0
                .put_block(index, 1, &id.header(), &header.encode(&[]));
            match header.bucket_bits == old.bucket_bits {
                true => self.index_member(id, name, number, item.is_some()),
                false => self.rebuild_index(id, 1 << old.bucket_bits),
            }
        }
        Some(())
    }

    fn index_member(&mut self, id: Id, name: &[u8], run: u64, is_added: bool) {
        let document = self.document();
        let node = document.node(id);
        let (number, fingerprint) = node.header.hash(self.0.locator(), name);
        let ((index, old), mut bucket) = (node.bucket(number), Vec::new());
        if is_added {
            bucket.extend_from_slice(old);
            put_bucket_entry(&mut bucket, fingerprint, run);
        } else {
            // Two members may have equal entries in the object's hash index, so remove only one.
            let mut gone = Some((fingerprint, run));
            let kept =
                bucket_entries(old).filter(|entry| gone.take_if(|gone| gone == entry).is_none());
            kept.for_each(|(fingerprint, run)| put_bucket_entry(&mut bucket, fingerprint, run));
        }
        self.0.put_block(index, 1, &id.bucket(number), &bucket);
    }

    fn rebuild_index(&mut self, id: Id, old_buckets: u64) {
        let (document, mut blocks) = (self.document(), Vec::new());
        let node = document.node(id);
        let runs = node.runs(0).map(|(block, run)| (id.run_number(block), run));
        put_buckets(id, node.header, runs, self.0.locator(), &mut blocks);
        let index = node.index + 1 + node.header.runs;
        self.0.splice(index, old_buckets, &blocks);
    }
}

/// Groups an array's `items` into storage blocks. After an append, blocks are filled to the limit. After any
/// other insertion an overfull block is halved, or each later insertion would spill a one-item block.
fn cut_runs(items: &[&[u8]], is_appended: bool) -> Runs {
    let bytes: usize = items.iter().map(|item| item.len() + 1).sum();
    let mut runs = match is_appended || items.len() <= RUN_ITEMS_MAX && bytes <= RUN_BYTES {
        true => Runs::new(RUN_ITEMS_MAX),
        false => Runs::new(items.len().div_ceil(2).min(RUN_ITEMS_MAX)),
    };
    items.iter().for_each(|item| runs.push(&[], item));
    runs
}
