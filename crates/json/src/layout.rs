//! The blocks of a document. This is a stored format.
//!
//! A short document is only its root block. In a longer one each large array, object or string is a *node*
//! with an id. Its parent has a *reference* in its place: the byte 1, which no canonical text has, and the id
//! in decimal. The children of a node lie in *runs* of about a kilobyte, with commas between them.
//!
//! | block | name | bytes |
//! |---|---|---|
//! | root | empty | the text; or a reference, a comma, and the length of the text in decimal |
//! | header | id, 0 | first byte of the text; parent, children, runs as varints; bucket bits 1; tail |
//! | run of an array | id, 1 | items |
//! | run of an object | id, 1, run number | members |
//! | bucket of an object | id, 2, bucket number | for each member: fingerprint 1, run number as varint |
//!
//! A number in a name is its length and its big-endian bytes, so the blocks of a node are adjacent and in
//! this order. The tail of a string is its text. That of an array has one byte for each run, the number of
//! its items: so an insertion renames no run. Buckets are a hash index from names to runs.

use std::ops::Deref;

use kvorum_base::Reader;
use kvorum_base::cursor::put_varint;
use kvorum_keyspace::Locator;

use crate::limits::{BUCKET_BITS_MAX, BUCKET_MEMBERS};

pub(crate) const REFERENCE: u8 = 1;

/// The id of a node: a large array, object or string that is stored in blocks of its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Id(u64);

impl Id {
    /// The pseudo id that stands for the parent of the document's top-level value.
    pub(crate) const ROOT: Self = Self(0);

    pub(crate) fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// Returns the id of the large value that the block with this name belongs to.
    pub(crate) fn of_block(mut name: &[u8]) -> Self {
        Self(take_number(&mut name))
    }

    /// Returns the id of the separately stored value that `item` refers to; `None` if `item` is JSON text.
    #[inline]
    pub(crate) fn of_item(item: &[u8]) -> Option<Self> {
        (item[0] == REFERENCE).then(|| Self(decimal(&item[1..])))
    }

    /// Returns the ids that stand in for large, separately stored values in the JSON text `run`.
    pub(crate) fn all_in(run: &[u8]) -> impl Iterator<Item = Self> {
        memchr::memchr_iter(REFERENCE, run).filter_map(|at| Self::of_item(&run[at..]))
    }

    pub(crate) fn reference(self) -> Vec<u8> {
        format!("{}{}", char::from(REFERENCE), self.0).into_bytes()
    }

    pub(crate) fn header(self) -> Name {
        Name::default().number(self.0).byte(0)
    }

    pub(crate) fn array_run(self) -> Name {
        Name::default().number(self.0).byte(1)
    }

    pub(crate) fn object_run(self, number: u64) -> Name {
        self.array_run().number(number)
    }

    pub(crate) fn run_number(self, name: &[u8]) -> u64 {
        take_number(&mut &name[self.array_run().len()..])
    }

    pub(crate) fn bucket(self, number: u64) -> Name {
        Name::default().number(self.0).byte(2).number(number)
    }
}

/// The key under which one block of a document is stored.
#[derive(Clone, Copy, Default)]
pub(crate) struct Name {
    bytes: [u8; 19],
    len: usize,
}

impl Name {
    fn byte(mut self, byte: u8) -> Self {
        self.bytes[self.len] = byte;
        self.len += 1;
        self
    }

    fn number(self, number: u64) -> Self {
        let bytes = &number.to_be_bytes()[number.leading_zeros() as usize / 8..];
        bytes
            .iter()
            .copied()
            .fold(self.byte(bytes.len() as u8), Self::byte)
    }
}

impl Deref for Name {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

fn take_number(name: &mut &[u8]) -> u64 {
    let len = name.split_off_first().map_or(0, |len| usize::from(*len));
    name[..len]
        .iter()
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn decimal(text: &[u8]) -> u64 {
    let digits = text.iter().take_while(|byte| byte.is_ascii_digit());
    digits.fold(0, |number, digit| number * 10 + u64::from(digit - b'0'))
}

/// Encodes the root block of a large document: a reference to its top-level value, and its text length.
pub(crate) fn root_of(reference: &[u8], text_len: u64) -> Vec<u8> {
    [reference, b",", text_len.to_string().as_bytes()].concat()
}

/// Decodes a root block into the top-level value (text or reference) and the length of the document's text.
#[inline]
pub(crate) fn read_root(root: &[u8]) -> (&[u8], u64) {
    match Id::of_item(root).and_then(|_| memchr::memchr(b',', root)) {
        Some(comma) => (&root[..comma], decimal(&root[comma + 1..])),
        None => (root, root.len() as u64),
    }
}

/// The metadata of a node: a large array, object or string that is stored in blocks of its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Header {
    /// The first byte of the node's text: `[`, `{` or `"`.
    pub(crate) opening: u8,
    pub(crate) parent: Id,
    pub(crate) children: u64,
    pub(crate) runs: u64,
    pub(crate) bucket_bits: u8,
}

impl Header {
    pub(crate) fn encode(self, tail: &[u8]) -> Vec<u8> {
        let mut out = vec![self.opening];
        for number in [self.parent.0, self.children, self.runs] {
            put_varint(&mut out, number);
        }
        out.push(self.bucket_bits);
        out.extend_from_slice(tail);
        out
    }

    /// Decodes a header block. Also returns the bytes after it: a string's text, or an array's block sizes.
    pub(crate) fn decode(block: &[u8]) -> (Self, &[u8]) {
        let mut reader = Reader::new(block);
        let mut number = || reader.varint("header").expect("the header of a node");
        let header = Self {
            opening: number() as u8,
            parent: Id(number()),
            children: number(),
            runs: number(),
            bucket_bits: number() as u8,
        };
        (header, reader.rest())
    }

    /// Returns log2 of the number of buckets that this JSON object's hash table of member names should have.
    /// The table grows fourfold at a time.
    pub(crate) fn wanted_bucket_bits(self) -> u8 {
        let bits = self
            .children
            .div_ceil(BUCKET_MEMBERS)
            .next_power_of_two()
            .ilog2();
        (bits.next_multiple_of(2) as u8).min(BUCKET_BITS_MAX)
    }

    /// Hashes a member's name. Returns its bucket in the object's hash table, and a one-byte fingerprint.
    pub(crate) fn hash(self, locator: &Locator, name: &[u8]) -> (u64, u8) {
        let hash = u64::from(locator.member_hash(name));
        (hash >> (32 - self.bucket_bits), hash as u8)
    }
}

pub(crate) fn put_bucket_entry(bucket: &mut Vec<u8>, fingerprint: u8, run: u64) {
    bucket.push(fingerprint);
    put_varint(bucket, run);
}

/// Returns the entries in a bucket of an object's hash index: a name's fingerprint, and its block number.
pub(crate) fn bucket_entries(bucket: &[u8]) -> impl Iterator<Item = (u8, u64)> {
    let mut reader = Reader::new(bucket);
    std::iter::from_fn(move || Some((reader.u8("fingerprint").ok()?, reader.varint("run").ok()?)))
}

/// Returns the number of the block that holds an array's item `index` (or of the last block), and the number
/// of items before that block. `counts` has each block's number of items.
pub(crate) fn run_with(counts: &[u8], index: u64) -> (usize, u64) {
    let (mut run, mut before) = (0, 0);
    for stride in [64, 1] {
        while run + stride < counts.len() {
            let items: u32 = counts[run..run + stride]
                .iter()
                .map(|count| u32::from(*count))
                .sum();
            if before + u64::from(items) > index {
                break;
            }
            (run, before) = (run + stride, before + u64::from(items));
        }
    }
    (run, before)
}
