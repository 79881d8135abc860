//! Splits canonical text into the [blocks](crate::layout) of new nodes.

use std::borrow::Cow;
use std::collections::VecDeque;

use kvorum_keyspace::Locator;
use kvorum_keyspace::collection::put;

use crate::layout::{Header, Id, put_bucket_entry, root_of};
use crate::limits::{INLINE_BYTES_MAX, ROOT_BYTES_MAX, RUN_BYTES, RUN_ITEMS_MAX, RUN_MEMBERS_MAX};
use crate::parse::Text;
use crate::text::{children, inside, offset_in};

/// Encodes a document as the named blocks under which it is stored, in the format of a collection.
#[must_use]
pub fn elements_of(text: &Text<'_>, locator: &Locator) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.bytes().len() + 8);
    put_document(text.bytes(), locator, &mut out);
    out
}

/// Appends all stored blocks of a document. Returns the cost, in work units of about a nanosecond.
pub(crate) fn put_document(text: &[u8], locator: &Locator, out: &mut Vec<u8>) -> u64 {
    let mut builder = Builder::behind(Id::ROOT);
    match text.len() {
        ..=ROOT_BYTES_MAX => put(out, &[], text),
        len => put(
            out,
            &[],
            &root_of(&builder.item(text, Id::ROOT), len as u64),
        ),
    }
    builder.finish(locator, out)
}

/// Gives each large array, object or string an id, and writes it as blocks of its own (a node), in id order.
pub(crate) struct Builder<'t> {
    last: Id,
    /// The id, the parent and the text of each node that is not written yet.
    waiting: VecDeque<(Id, Id, &'t [u8])>,
}

impl<'t> Builder<'t> {
    pub(crate) fn behind(last: Id) -> Self {
        Self {
            last,
            waiting: VecDeque::new(),
        }
    }

    /// Returns what a value's parent stores for it: the text itself if short, else a reference to new blocks.
    pub(crate) fn item(&mut self, text: &'t [u8], parent: Id) -> Cow<'t, [u8]> {
        if text.len() <= INLINE_BYTES_MAX {
            return text.into();
        }
        self.last = self.last.next();
        self.waiting.push_back((self.last, parent, text));
        self.last.reference().into()
    }

    /// Appends the blocks of all queued large values. Returns the cost, in work units of about a nanosecond.
    pub(crate) fn finish(mut self, locator: &Locator, out: &mut Vec<u8>) -> u64 {
        let mut units = 0;
        while let Some((id, parent, text)) = self.waiting.pop_front() {
            units += text.len() as u64;
            let mut header = Header {
                opening: text[0],
                parent,
                children: 0,
                runs: 0,
                bucket_bits: 0,
            };
            if header.opening == b'"' {
                put(out, &id.header(), &header.encode(text));
                continue;
            }
            let is_array = header.opening == b'[';
            let mut runs = Runs::new(if is_array {
                RUN_ITEMS_MAX
            } else {
                RUN_MEMBERS_MAX
            });
            for child in children(inside(text)) {
                let label = &child.whole[..offset_in(child.whole, child.item)];
                runs.push(label, &self.item(child.item, id));
                header.children += 1;
            }
            header.runs = runs.counts.len() as u64;
            if is_array {
                put(out, &id.header(), &header.encode(&runs.counts));
                runs.bodies
                    .iter()
                    .for_each(|run| put(out, &id.array_run(), run));
            } else {
                header.bucket_bits = header.wanted_bucket_bits();
                put(out, &id.header(), &header.encode(&[]));
                let numbered = || (0..).zip(runs.bodies.iter().map(Vec::as_slice));
                numbered().for_each(|(number, run)| put(out, &id.object_run(number), run));
                put_buckets(id, header, numbered(), locator, out);
            }
        }
        units
    }
}

/// Appends a large object's hash index, which maps each member name to the block (run) that holds it.
pub(crate) fn put_buckets<'a>(
    id: Id,
    header: Header,
    runs: impl Iterator<Item = (u64, &'a [u8])>,
    locator: &Locator,
    out: &mut Vec<u8>,
) {
    let mut buckets = vec![Vec::new(); 1 << header.bucket_bits];
    for (number, run) in runs {
        for member in children(run) {
            let (bucket, fingerprint) = header.hash(locator, member.name);
            put_bucket_entry(&mut buckets[bucket as usize], fingerprint, number);
        }
    }
    for (number, bucket) in (0..).zip(&buckets) {
        put(out, &id.bucket(number), bucket);
    }
}

/// The children of a large array or object, while they are grouped into runs: blocks of about a kilobyte.
pub(crate) struct Runs {
    pub(crate) bodies: Vec<Vec<u8>>,
    pub(crate) counts: Vec<u8>,
    count_max: usize,
}

impl Runs {
    pub(crate) fn new(count_max: usize) -> Self {
        Self {
            bodies: Vec::new(),
            counts: Vec::new(),
            count_max,
        }
    }

    /// Appends a child to the last block, or starts a new one. `label` is a member's name with its colon.
    pub(crate) fn push(&mut self, label: &[u8], item: &[u8]) {
        match self.bodies.last_mut().zip(self.counts.last_mut()) {
            Some((body, count))
                if usize::from(*count) < self.count_max
                    && body.len() + label.len() + item.len() < RUN_BYTES =>
            {
                body.reserve(RUN_BYTES - body.len());
                [b",", label, item]
                    .iter()
                    .for_each(|part| body.extend_from_slice(part));
                *count += 1;
            }
            _ => {
                self.bodies.push([label, item].concat());
                self.counts.push(1);
            }
        }
    }
}
