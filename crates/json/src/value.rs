//! Reads a stored document: its values, their children, and their text.
//!
//! A document counts the work of its readers. The count follows from the blocks alone, so every replica
//! refuses the same paths.

use std::borrow::Cow;
use std::cell::Cell;

use kvorum_keyspace::Locator;
use kvorum_keyspace::collection::{CollectionRef, Kind, Rank, Row};
use kvorum_keyspace::limits::LOOKUP_UNITS;

use crate::error::Error;
use crate::layout::{Header, Id, REFERENCE, bucket_entries, read_root, run_with};
use crate::limits::{OUTPUT_BYTES_MAX, VISIT_UNITS, WORK_UNITS_MIN, WORK_UNITS_PER_BYTE};
use crate::number::Number;
use crate::parse::Text;
use crate::text::{Child, children, inside, item_len, unescape};

/// A borrowed document, for the reads of one command.
#[derive(Debug)]
pub struct Document<'a> {
    top: &'a [u8],
    text_len: u64,
    pub(crate) row: Row<'a>,
    /// The keyed hasher for looking up the members of large objects.
    locator: Option<&'a Locator>,
    spent: Cell<u64>,
    units_max: u64,
    /// The bytes that a command uses for its selected values, pending changes and reply.
    held_bytes: Cell<u64>,
    held_bytes_max: u64,
}

/// A value inside a document or a [`Text`].
#[derive(Clone, Copy, Debug)]
pub struct Value<'a> {
    pub(crate) item: &'a [u8],
    pub(crate) document: Option<&'a Document<'a>>,
}

/// The types that JSON.TYPE distinguishes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Type {
    Null,
    Boolean,
    Integer,
    Double,
    String,
    Array,
    Object,
}

/// One step of a location: from a value to one of its children.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Step<N> {
    /// A member's name as JSON text, with its quotes and escapes.
    Name(N),
    /// The index of an array item.
    Index(u64),
}

/// A large value that is stored in blocks of its own.
#[derive(Clone, Copy)]
pub(crate) struct Node<'a> {
    pub(crate) id: Id,
    /// The index of the value's header block among the document's blocks.
    pub(crate) index: u64,
    pub(crate) header: Header,
    pub(crate) tail: &'a [u8],
    document: &'a Document<'a>,
}

/// A member of a large object, with the block of members (run) that holds it.
pub(crate) struct Member<'a> {
    pub(crate) child: Child<'a>,
    pub(crate) run: &'a [u8],
    pub(crate) run_number: u64,
    pub(crate) run_index: u64,
}

impl Type {
    #[must_use]
    pub fn name(self) -> &'static str {
        [
            "null", "boolean", "integer", "number", "string", "array", "object",
        ][self as usize]
    }
}

impl<'a> Document<'a> {
    /// Opens a stored JSON document, given as the collection of its blocks; `None` if that is empty.
    #[must_use]
    pub fn new(collection: CollectionRef<'a>, locator: &'a Locator) -> Option<Self> {
        Some(Self {
            locator: Some(locator),
            ..Self::unindexed(collection)?
        })
    }

    /// Returns the compact JSON text of the document whose stored blocks are in `collection`.
    #[must_use]
    pub fn text_of(collection: CollectionRef<'a>) -> Vec<u8> {
        Self::unindexed(collection)
            .map_or_else(Vec::new, |document| document.root().text().into_owned())
    }

    fn unindexed(collection: CollectionRef<'a>) -> Option<Self> {
        let row = collection.row();
        Some(Self {
            row,
            ..Self::of_text(row.get(0)?.value.text())
        })
    }

    /// Opens a document that is given as compact JSON text, instead of as stored blocks.
    #[must_use]
    pub fn of_text(text: &'a [u8]) -> Self {
        let (top, text_len) = read_root(text);
        let units_max = WORK_UNITS_MIN + WORK_UNITS_PER_BYTE * text_len;
        let row = CollectionRef::empty(Kind::Json).row();
        Self {
            top,
            text_len,
            row,
            locator: None,
            spent: Cell::new(0),
            units_max,
            held_bytes: Cell::new(0),
            held_bytes_max: u64::MAX,
        }
    }

    /// Lowers the limit on a command's work on this document to at most `units`, each about a nanosecond.
    #[must_use]
    pub fn within(self, units: u64) -> Self {
        Self {
            units_max: self.units_max.min(units),
            ..self
        }
    }

    /// Limits the memory that a command may use for its selected values, pending changes and reply.
    #[must_use]
    pub fn holding_at_most(self, bytes: u64) -> Self {
        Self {
            held_bytes_max: bytes,
            ..self
        }
    }

    /// Returns the memory counted for matches, changes and output. It depends only on document and command.
    #[must_use]
    pub fn held_bytes(&self) -> u64 {
        self.held_bytes.get()
    }

    /// Charges `bytes` to the command's memory limit before they are allocated. Fails beyond that limit.
    pub(crate) fn hold(&self, bytes: u64) -> Result<(), Error> {
        self.held_bytes.update(|held| held + bytes);
        match self.held_bytes() <= self.held_bytes_max {
            true => Ok(()),
            false => Err(Error::TooMuchMemory),
        }
    }

    #[must_use]
    pub fn root(&self) -> Value<'_> {
        self.value(self.top)
    }

    #[must_use]
    pub fn text_len(&self) -> u64 {
        self.text_len
    }

    /// Returns the work so far, in units of about a nanosecond.
    #[must_use]
    pub fn spent(&self) -> u64 {
        self.spent.get()
    }

    /// Adds `units`, each about a nanosecond of CPU time, to the command's work on this document.
    ///
    /// # Errors
    /// If the command has exceeded its work limit.
    #[inline]
    pub fn spend(&self, units: u64) -> Result<(), Error> {
        self.count(units);
        if self.spent() <= self.units_max {
            Ok(())
        } else {
            Err(Error::TooMuchWork)
        }
    }

    #[inline]
    fn count(&self, units: u64) {
        self.spent.update(|spent| spent + units);
    }

    pub(crate) fn value<'b>(&'b self, item: &'b [u8]) -> Value<'b> {
        Value {
            item,
            document: Some(self),
        }
    }

    /// Looks up one of the document's stored blocks. Returns its position among them, and its bytes.
    fn block(&self, name: &[u8]) -> Option<(u64, &'a [u8])> {
        self.count(LOOKUP_UNITS);
        let (index, block) = self.row.seek(Rank::None, name).ok()?;
        Some((index, block.value.text()))
    }

    pub(crate) fn maybe_node(&self, id: Id) -> Option<Node<'_>> {
        let (index, block) = self.block(&id.header())?;
        let (header, tail) = Header::decode(block);
        Some(Node {
            id,
            index,
            header,
            tail,
            document: self,
        })
    }

    pub(crate) fn node(&self, id: Id) -> Node<'_> {
        self.maybe_node(id).expect("a reference has its node")
    }
}

impl<'a> Node<'a> {
    /// Returns the names and contents of the blocks that hold this value's children, from block `first` on.
    pub(crate) fn runs(self, first: u64) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let (row, start) = (self.document.row, self.index + 1);
        let runs = row.range(start + first, start + self.header.runs);
        runs.map(|run| (run.name.text(), run.value.text()))
    }

    /// Returns the block index and the bytes of bucket `number` in this JSON object's hash table of names.
    pub(crate) fn bucket(self, number: u64) -> (u64, &'a [u8]) {
        let index = self.index + 1 + self.header.runs + number;
        let bucket = self.document.row.get(index);
        (
            index,
            bucket.expect("an object has all its buckets").value.text(),
        )
    }

    pub(crate) fn member(self, name: &[u8]) -> Option<Member<'a>> {
        let (number, wanted) = self.header.hash(self.document.locator?, name);
        let (_, bucket) = self.bucket(number);
        self.document.count((name.len() + bucket.len()) as u64);
        let mut entries = bucket_entries(bucket).filter(|(fingerprint, _)| *fingerprint == wanted);
        entries.find_map(|(_, run_number)| {
            let (run_index, run) = self.document.block(&self.id.object_run(run_number))?;
            self.document.count(run.len() as u64);
            let child = children(run).find(|child| child.name == name)?;
            Some(Member {
                child,
                run,
                run_number,
                run_index,
            })
        })
    }
}

impl Text<'_> {
    #[must_use]
    pub fn value(&self) -> Value<'_> {
        Value::of_text(self.bytes())
    }
}

impl<'a> Value<'a> {
    pub(crate) fn of_text(item: &'a [u8]) -> Self {
        Self {
            item,
            document: None,
        }
    }

    #[inline]
    pub(crate) fn node(self) -> Option<Node<'a>> {
        Some(self.document?.node(Id::of_item(self.item)?))
    }

    #[inline]
    fn count(self, units: u64) {
        self.document.inspect(|document| document.count(units));
    }

    #[must_use]
    pub fn kind(self) -> Type {
        match self.node().map_or(self.item[0], |node| node.header.opening) {
            b'n' => Type::Null,
            b't' | b'f' => Type::Boolean,
            b'"' => Type::String,
            b'[' => Type::Array,
            b'{' => Type::Object,
            _ if self.item.iter().any(|byte| matches!(byte, b'.' | b'e')) => Type::Double,
            _ => Type::Integer,
        }
    }

    #[must_use]
    pub fn as_bool(self) -> Option<bool> {
        matches!(self.item[0], b't' | b'f').then_some(self.item[0] == b't')
    }

    #[must_use]
    pub fn as_number(self) -> Option<Number> {
        matches!(self.item[0], b'-' | b'0'..=b'9').then(|| Number::parse(self.item))?
    }

    #[must_use]
    pub fn as_string(self) -> Option<Cow<'a, [u8]>> {
        self.quoted().map(unescape)
    }

    /// Returns a string value as JSON text, with its quotes and escapes; `None` for another type.
    pub(crate) fn quoted(self) -> Option<&'a [u8]> {
        let (opening, text) = (self.node()).map_or((self.item[0], self.item), |node| {
            (node.header.opening, node.tail)
        });
        (opening == b'"')
            .then_some(text)
            .inspect(|text| self.count(text.len() as u64))
    }

    #[must_use]
    pub fn child_count(self) -> u64 {
        self.node().map_or_else(
            || self.children().count() as u64,
            |node| node.header.children,
        )
    }

    /// Returns the items of an array or the members of an object, in order. A scalar has none.
    pub fn children(self) -> impl Iterator<Item = (Step<&'a [u8]>, Self)> {
        self.children_from(0)
    }

    /// Returns the children from an index on.
    pub fn children_from(self, index: u64) -> impl Iterator<Item = (Step<&'a [u8]>, Self)> {
        let node = self.node();
        let (run, before) = match node {
            Some(node) if node.header.opening == b'[' => run_with(node.tail, index),
            _ => (0, 0),
        };
        let inline = matches!(self.item[0], b'[' | b'{').then(|| inside(self.item));
        let runs = node.into_iter().flat_map(move |node| node.runs(run as u64));
        let all = (before..).zip(
            inline
                .into_iter()
                .chain(runs.map(|(_, run)| run))
                .flat_map(children),
        );
        all.filter_map(move |(at, Child { name, item, whole })| {
            self.count(VISIT_UNITS + whole.len() as u64);
            let step = if name.is_empty() {
                Step::Index(at)
            } else {
                Step::Name(name)
            };
            (at >= index).then_some((step, Self { item, ..self }))
        })
    }

    #[must_use]
    pub fn child(self, step: Step<&[u8]>) -> Option<Self> {
        let item = match (step, self.node()) {
            (Step::Name(name), Some(node)) if node.header.opening == b'{' => {
                node.member(name)?.child.item
            }
            (Step::Index(index), Some(node)) if node.header.opening == b'[' => {
                let (run, before) = run_with(node.tail, index);
                self.scan(node.runs(run as u64).next()?.1)
                    .nth((index - before) as usize)?
                    .item
            }
            (Step::Name(name), None) if self.item[0] == b'{' => {
                self.scan(inside(self.item))
                    .find(|child| child.name == name)?
                    .item
            }
            (Step::Index(index), None) if self.item[0] == b'[' => {
                self.scan(inside(self.item)).nth(index as usize)?.item
            }
            _ => return None,
        };
        Some(Self { item, ..self })
    }

    fn scan(self, body: &[u8]) -> impl Iterator<Item = Child<'_>> + use<'_> {
        self.count(body.len() as u64);
        children(body)
    }

    /// Compares two values deeply. The order of members does not matter, but 1 differs from 1.0.
    #[must_use]
    pub fn equals(self, other: Value<'_>) -> bool {
        match (self.kind(), other.kind()) {
            // Compare the lengths first, so that a long value is not scanned against many short ones.
            (Type::Array | Type::Object, _) if self.text_len() != other.text_len() => false,
            (Type::Array, Type::Array) => {
                self.child_count() == other.child_count()
                    && self
                        .children()
                        .zip(other.children())
                        .all(|(one, other)| one.1.equals(other.1))
            }
            (Type::Object, Type::Object) => {
                let has = |(name, wanted)| self.child(name).is_some_and(|own| own.equals(wanted));
                self.child_count() == other.child_count() && other.children().all(has)
            }
            (Type::String, Type::String) => self.quoted() == other.quoted(),
            (one, kind) => one == kind && self.item == other.item,
        }
    }

    #[must_use]
    pub fn text(self) -> Cow<'a, [u8]> {
        if Id::of_item(self.item).is_none() {
            return self.item.into();
        }
        let mut out = Vec::new();
        self.each_fragment(&mut |fragment| out.extend_from_slice(fragment));
        out.into()
    }

    #[must_use]
    pub fn text_len(self) -> u64 {
        let mut len = 0;
        self.each_fragment(&mut |fragment| len += fragment.len() as u64);
        len
    }

    /// Appends the value's compact JSON text to `out`.
    ///
    /// # Errors
    /// If the output has grown too long, or has taken too much work.
    pub fn print(self, out: &mut Vec<u8>) -> Result<(), Error> {
        let before = out.len();
        self.each_fragment(&mut |fragment| out.extend_from_slice(fragment));
        self.hold((out.len() - before) as u64)?;
        if out.len() > OUTPUT_BYTES_MAX {
            return Err(Error::TooMuchOutput);
        }
        self.document.map_or(Ok(()), |document| {
            document.spend(self.item.len() as u64 / 2)
        })
    }

    /// Counts memory that a command keeps for this value, against the [limit](Document::holding_at_most).
    pub fn hold(self, bytes: u64) -> Result<(), Error> {
        self.document
            .map_or(Ok(()), |document| document.hold(bytes))
    }

    fn each_fragment(self, take: &mut dyn FnMut(&[u8])) {
        let Some(node) = self.node() else {
            return take(self.item);
        };
        let [opening, closing] = match node.header.opening {
            b'[' => [b"[", b"]"],
            b'{' => [b"{", b"}"],
            _ => return take(self.quoted().unwrap_or_default()),
        };
        take(opening);
        for (number, (_, mut run)) in node.runs(0).enumerate() {
            self.count(VISIT_UNITS + run.len() as u64 / 2);
            if number > 0 {
                take(b",");
            }
            while let Some(at) = memchr::memchr(REFERENCE, run) {
                let (item, rest) = run[at..].split_at(item_len(&run[at..]));
                take(&run[..at]);
                Self { item, ..self }.each_fragment(take);
                run = rest;
            }
            take(run);
        }
        take(closing);
    }
}
