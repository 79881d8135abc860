//! Small collections that lie in one string. Sizes and integers are little-endian.
//!
//! ```text
//! listpack  bytes 4, count 2, (head, data, length of both)..., 0xff
//! ziplist   bytes 4, tail 4, count 2, (length of the one before, head, data)..., 0xff
//! zipmap    count 1, (length, field, length, spare 1, value, spare bytes)..., 0xff
//! intset    width 4, count 4, integers
//! ```

use std::borrow::Cow;

use crate::Error;

const END: u8 = 0xff;
const MALFORMED: &str = "a packed collection is malformed";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Packing {
    Listpack,
    Ziplist,
    Zipmap,
    Intset,
}

enum Element<'a> {
    Text(&'a [u8]),
    Integer(i64),
}

/// A reader over the remaining elements of a packed collection.
pub(crate) struct Packed<'a> {
    packing: Packing,
    rest: &'a [u8],
    /// Bytes of each integer of an intset.
    width: usize,
    /// The number of elements according to the header, if it has one.
    count: Option<usize>,
    taken: usize,
    /// The offset in the file, for errors.
    offset: u64,
}

impl<'a> Packed<'a> {
    pub(crate) fn new(packing: Packing, bytes: &'a [u8], offset: u64) -> Result<Self, Error> {
        let mut packed = Self {
            packing,
            rest: bytes,
            width: 0,
            count: None,
            taken: 0,
            offset,
        };
        packed.header().ok_or(packed.malformed())?;
        Ok(packed)
    }

    fn header(&mut self) -> Option<()> {
        let len = self.rest.len();
        if self.packing == Packing::Intset {
            self.width = self.size(4).filter(|width| matches!(width, 2 | 4 | 8))?;
            self.count = Some(self.size(4)?);
            return Some(());
        }
        self.rest = self.rest.strip_suffix(&[END])?;
        if self.packing == Packing::Zipmap {
            return self.take(1).map(drop);
        }
        self.size(4).filter(|bytes| *bytes == len)?;
        if self.packing == Packing::Ziplist {
            self.take(4)?;
        }
        self.count = Some(self.size(2)?).filter(|count| *count < usize::from(u16::MAX));
        Some(())
    }

    pub(crate) fn malformed(&self) -> Error {
        Error::Damaged(self.offset, MALFORMED)
    }

    pub(crate) fn has_more(&self) -> Result<bool, Error> {
        match self.rest.is_empty() {
            true if self.count.is_some_and(|count| count != self.taken) => Err(self.malformed()),
            is_empty => Ok(!is_empty),
        }
    }

    pub(crate) fn text(&mut self) -> Result<Cow<'a, [u8]>, Error> {
        Ok(match self.element().ok_or(self.malformed())? {
            Element::Text(text) => Cow::Borrowed(text),
            Element::Integer(integer) => Cow::Owned(integer.to_string().into_bytes()),
        })
    }

    pub(crate) fn integer(&mut self) -> Result<i64, Error> {
        match self.element() {
            Some(Element::Integer(integer)) => Ok(integer),
            _ => Err(self.malformed()),
        }
    }

    fn element(&mut self) -> Option<Element<'a>> {
        self.taken += 1;
        match self.packing {
            Packing::Listpack => self.of_listpack(),
            Packing::Ziplist => self.of_ziplist(),
            Packing::Zipmap => self.of_zipmap(),
            Packing::Intset => self.signed(self.width),
        }
    }

    fn of_listpack(&mut self) -> Option<Element<'a>> {
        let before = self.rest.len();
        let element = match self.size(1)? {
            head @ 0..0x80 => Element::Integer(head as i64),
            head @ 0x80..0xc0 => self.string(head & 0x3f)?,
            head @ 0xc0..0xe0 => Element::Integer(((head << 8 | self.size(1)?) as i64) << 51 >> 51),
            head @ 0xe0..0xf0 => self
                .size(1)
                .and_then(|low| self.string((head & 0xf) << 8 | low))?,
            0xf0 => self.size(4).and_then(|len| self.string(len))?,
            head @ 0xf1..=0xf3 => self.signed(head - 0xef)?,
            0xf4 => self.signed(8)?,
            _ => return None,
        };
        // Skip the element's back-length. Some servers put a zero byte before it: see `Dialect`.
        let groups = (before - self.rest.len()).ilog2() as usize / 7 + 1;
        self.take(groups + usize::from(self.rest.first() == Some(&0)))?;
        Some(element)
    }

    fn of_ziplist(&mut self) -> Option<Element<'a>> {
        self.short_size()?;
        let len = match self.size(1)? {
            head @ 0..0x40 => head,
            head @ 0x40..0x80 => (head & 0x3f) << 8 | self.size(1)?,
            0x80 => (self.size(4)? as u32).swap_bytes() as usize,
            0xc0 => return self.signed(2),
            0xd0 => return self.signed(4),
            0xe0 => return self.signed(8),
            0xf0 => return self.signed(3),
            0xfe => return self.signed(1),
            head @ 0xf1..=0xfd => return Some(Element::Integer(head as i64 - 0xf1)),
            _ => return None,
        };
        self.string(len)
    }

    fn of_zipmap(&mut self) -> Option<Element<'a>> {
        let len = self.short_size()?;
        let is_value = self.taken.is_multiple_of(2);
        let spare = if is_value { self.size(1)? } else { 0 };
        let element = self.string(len)?;
        self.take(spare).map(|_| element)
    }

    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..len)
    }

    fn string(&mut self, len: usize) -> Option<Element<'a>> {
        self.take(len).map(Element::Text)
    }

    fn size(&mut self, width: usize) -> Option<usize> {
        let bytes = self.take(width)?.iter();
        Some(bytes.rfold(0, |size, byte| size << 8 | usize::from(*byte)))
    }

    fn short_size(&mut self) -> Option<usize> {
        match self.size(1)? {
            0xfe => self.size(4),
            0xff => None,
            size => Some(size),
        }
    }

    fn signed(&mut self, width: usize) -> Option<Element<'a>> {
        let mut bytes = [0; 8];
        bytes[8 - width..].copy_from_slice(self.take(width)?);
        Some(Element::Integer(
            i64::from_le_bytes(bytes) >> (64 - 8 * width),
        ))
    }
}

/// How a listpack encodes an element's trailing length when that is exactly 2^14-1, 2^21-1 or 2^28-1. Servers
/// differ in this within one RDB version, and many read only their own form. This crate reads both.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum Dialect {
    /// The trailing length field starts with an extra zero byte.
    #[default]
    Padded,
    /// Without a leading zero byte. Every Valkey since 9.1 reads this. So does every Redis since 8.8, but the
    /// later ones only under the RDB versions 14 and 15.
    Tight,
}

impl Dialect {
    /// Returns whether a listpack element with this text is encoded differently in the two [`Dialect`]s.
    pub(crate) fn matters_for(text: &[u8]) -> bool {
        matches!(text.len() + 5, 0x3fff | 0x1f_ffff | 0xfff_ffff)
    }
}

pub(crate) struct Listpack {
    dialect: Dialect,
    pub(crate) bytes: Vec<u8>,
    count: usize,
}

impl Listpack {
    pub(crate) fn new(dialect: Dialect) -> Self {
        Self {
            dialect,
            bytes: Vec::new(),
            count: 0,
        }
    }

    pub(crate) fn integer(&mut self, integer: i64) {
        match integer {
            0..0x80 => self.close(&[integer as u8], &[]),
            -0x8000..0x8000 => self.close(&[0xf1], &integer.to_le_bytes()[..2]),
            _ => self.close(&[0xf4], &integer.to_le_bytes()),
        }
    }

    pub(crate) fn text(&mut self, text: &[u8]) {
        let len = (text.len() as u32).to_le_bytes();
        match text.len() {
            0..0x40 => self.close(&[0x80 | len[0]], text),
            0x40..0x1000 => self.close(&[0xe0 | len[1], len[0]], text),
            _ => self.close(&[0xf0, len[0], len[1], len[2], len[3]], text),
        }
    }

    /// Appends an element, followed by its length in 7-bit groups, which lets readers walk backwards.
    fn close(&mut self, head: &[u8], data: &[u8]) {
        self.bytes.extend_from_slice(head);
        self.bytes.extend_from_slice(data);
        let len = head.len() + data.len();
        let is_padded = self.dialect == Dialect::Padded && Dialect::matters_for(data);
        let highest = len.ilog2() / 7 + u32::from(is_padded);
        self.bytes.push((len >> (7 * highest)) as u8);
        self.bytes.extend(
            (0..highest)
                .rev()
                .map(|group| (len >> (7 * group)) as u8 | 0x80),
        );
        self.count += 1;
    }

    /// Returns the complete listpack of these elements followed by those of `more`.
    pub(crate) fn joined(&self, more: &Self) -> Vec<u8> {
        let len = (self.bytes.len() + more.bytes.len() + 7) as u32;
        let count = u16::try_from(self.count + more.count).unwrap_or(u16::MAX);
        [
            &len.to_le_bytes()[..],
            &count.to_le_bytes(),
            &self.bytes,
            &more.bytes,
            &[END],
        ]
        .concat()
    }
}
