//! Reads one value in any of its encodings.

use std::io::BufRead;

use crate::input::Input;
use crate::module::Module;
use crate::packed::{Packed, Packing};
use crate::part::Visit;
use crate::{Error, Kind, Part, code, stream};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Encoding {
    kind: Option<Kind>,
    layout: Layout,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Layout {
    String,
    /// A count, followed by that many elements of this kind.
    Row(Element),
    Packed(Packing),
    /// A listpack of fields, values and expiry times, optionally preceded by the earliest expiry time.
    PackedExpiries {
        has_earliest: bool,
    },
    /// A stream with this type byte. Each newer stream type adds fields to the previous one.
    Stream(u8),
    Module(Module),
    Array,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Element {
    Text,
    Ziplist,
    ListpackOrText,
    Scored { is_binary: bool },
    Field(ExpiryLayout),
}

/// The position of a hash field's expiry time in the encoding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ExpiryLayout {
    Nowhere,
    /// The expiry time precedes the field; 0 for none.
    Before,
    /// The expiry time precedes the field, as 1 plus its distance from the hash's earliest one; 0 for none.
    FromEarliest,
    /// The expiry time follows the field's value; -1 for none.
    Behind,
}

impl Encoding {
    /// Returns the encoding that a type byte means in this RDB version; `None` if it is unknown.
    pub(crate) fn of(code: u8, version: u16) -> Option<Self> {
        let is_valkey = version == code::VERSION_VALKEY;
        let fields = |expiries| (Kind::Hash, Layout::Row(Element::Field(expiries)));
        let scored = |is_binary| (Kind::SortedSet, Layout::Row(Element::Scored { is_binary }));
        let packed_expiries = |has_earliest| (Kind::Hash, Layout::PackedExpiries { has_earliest });
        let foreign = |layout| Some(Self { kind: None, layout });
        let (kind, layout) = match code {
            code::HASH_EXPIRIES if is_valkey => fields(ExpiryLayout::Behind),
            code::HASH_EXPIRIES.. if is_valkey => return None,
            code::STRING => (Kind::String, Layout::String),
            code::LIST => (Kind::List, Layout::Row(Element::Text)),
            code::LIST_ZIPLIST => (Kind::List, Layout::Packed(Packing::Ziplist)),
            code::LIST_ZIPLISTS => (Kind::List, Layout::Row(Element::Ziplist)),
            code::LIST_LISTPACKS => (Kind::List, Layout::Row(Element::ListpackOrText)),
            code::SET => (Kind::Set, Layout::Row(Element::Text)),
            code::SET_INTSET => (Kind::Set, Layout::Packed(Packing::Intset)),
            code::SET_LISTPACK => (Kind::Set, Layout::Packed(Packing::Listpack)),
            code::SORTED_TEXT => scored(false),
            code::SORTED => scored(true),
            code::SORTED_ZIPLIST => (Kind::SortedSet, Layout::Packed(Packing::Ziplist)),
            code::SORTED_LISTPACK => (Kind::SortedSet, Layout::Packed(Packing::Listpack)),
            code::HASH => fields(ExpiryLayout::Nowhere),
            code::HASH_EXPIRIES => fields(ExpiryLayout::Before),
            code::HASH_EARLIEST => fields(ExpiryLayout::FromEarliest),
            code::HASH_ZIPMAP => (Kind::Hash, Layout::Packed(Packing::Zipmap)),
            code::HASH_ZIPLIST => (Kind::Hash, Layout::Packed(Packing::Ziplist)),
            code::HASH_LISTPACK => (Kind::Hash, Layout::Packed(Packing::Listpack)),
            code::HASH_LISTPACK_EXPIRIES => packed_expiries(false),
            code::HASH_LISTPACK_EARLIEST => packed_expiries(true),
            code::STREAM
            | code::STREAM_COUNTED
            | code::STREAM_ACTIVE
            | code::STREAM_PRODUCERS
            | code::STREAM_RELEASED => (Kind::Stream, Layout::Stream(code)),
            code::MODULE => return foreign(Layout::Module(Module::UNREAD)),
            code::ARRAY => return foreign(Layout::Array),
            _ => return None,
        };
        Some(Self {
            kind: Some(kind),
            layout,
        })
    }

    /// For a module's value, reads the type id that follows the key. Other encodings are unchanged.
    pub(crate) fn completed(self, input: &mut Input<impl BufRead>) -> Result<Self, Error> {
        let Layout::Module(_) = self.layout else {
            return Ok(self);
        };
        let module = Module(input.number()?);
        Ok(Self {
            kind: module.kind(),
            layout: Layout::Module(module),
        })
    }

    /// Returns the type of the value; `None` if its only part is [`Part::Foreign`].
    #[must_use]
    pub fn kind(self) -> Option<Kind> {
        self.kind
    }

    pub(crate) fn read<E: From<Error>>(
        self,
        input: &mut Input<impl BufRead>,
        visit: Visit<'_, E>,
    ) -> Result<(), E> {
        match self.layout {
            Layout::String => visit(
                input
                    .string()?
                    .as_deref()
                    .map_or(Part::TooLarge, Part::Text),
            ),
            Layout::Row(element) => self.row(input, element, visit),
            Layout::Packed(packing) => self.packed(input, packing, visit),
            Layout::PackedExpiries { has_earliest } => {
                if has_earliest {
                    input.time()?;
                }
                self.packed(input, Packing::Listpack, visit)
            }
            Layout::Stream(code) => stream::read(input, code, visit),
            Layout::Module(module) => module.read(input, visit),
            Layout::Array => {
                skip_array(input)?;
                visit(Part::Foreign("array"))
            }
        }
    }

    fn row<E: From<Error>>(
        self,
        input: &mut Input<impl BufRead>,
        element: Element,
        visit: Visit<'_, E>,
    ) -> Result<(), E> {
        let zero_ms = match element {
            Element::Field(ExpiryLayout::FromEarliest) => input.time()?.saturating_sub(1),
            _ => 0,
        };
        for _ in 0..input.number()? {
            match element {
                Element::Text => text(input, visit)?,
                Element::Ziplist => self.packed(input, Packing::Ziplist, visit)?,
                Element::ListpackOrText => match input.number()? {
                    1 => text(input, visit)?,
                    2 => self.packed(input, Packing::Listpack, visit)?,
                    _ => return Err(input.damaged("a list is malformed").into()),
                },
                Element::Scored { is_binary } => {
                    let (member, score) = (input.string()?, score(input, is_binary)?);
                    visit(
                        member
                            .as_ref()
                            .map_or(Part::TooLarge, |member| Part::Scored(member, score)),
                    )?;
                }
                Element::Field(expiries) => {
                    let before = match expiries {
                        ExpiryLayout::Before | ExpiryLayout::FromEarliest => input.number()?,
                        ExpiryLayout::Nowhere | ExpiryLayout::Behind => 0,
                    };
                    let pair = input.string()?.zip(input.string()?);
                    let end = match expiries {
                        ExpiryLayout::Behind => Some(input.time()?).filter(|end| *end != -1),
                        _ => (before != 0).then(|| zero_ms.saturating_add_unsigned(before)),
                    };
                    visit(pair.as_ref().map_or(Part::TooLarge, |(field, value)| {
                        Part::Field(field, value, end)
                    }))?;
                }
            }
        }
        Ok(())
    }

    fn packed<E: From<Error>>(
        self,
        input: &mut Input<impl BufRead>,
        packing: Packing,
        visit: Visit<'_, E>,
    ) -> Result<(), E> {
        let Some(bytes) = input.string()? else {
            return visit(Part::TooLarge);
        };
        let mut packed = Packed::new(packing, &bytes, input.offset)?;
        while packed.has_more()? {
            let name = packed.text()?;
            match self.kind {
                Some(Kind::Hash) => {
                    let value = packed.text()?;
                    let end = match self.layout {
                        Layout::PackedExpiries { .. } => {
                            Some(packed.integer()?).filter(|end| *end != 0)
                        }
                        _ => None,
                    };
                    visit(Part::Field(&name, &value, end))?;
                }
                Some(Kind::SortedSet) => {
                    let score = score_of(&packed.text()?).ok_or(packed.malformed())?;
                    visit(Part::Scored(&name, score))?;
                }
                _ => visit(Part::Text(&name))?,
            }
        }
        Ok(())
    }
}

/// Reads the value at the beginning of `from`, and hands its parts to `visit`.
///
/// # Errors
/// If the value is damaged, or `visit` fails.
pub fn read_value<E: From<Error>>(
    from: impl BufRead,
    encoding: Encoding,
    mut visit: impl FnMut(Part<'_>) -> Result<(), E>,
) -> Result<(), E> {
    encoding.read(&mut Input::new(from), &mut visit)
}

fn text<E: From<Error>>(input: &mut Input<impl BufRead>, visit: Visit<'_, E>) -> Result<(), E> {
    visit(
        input
            .string()?
            .as_deref()
            .map_or(Part::TooLarge, Part::Text),
    )
}

fn score(input: &mut Input<impl BufRead>, is_binary: bool) -> Result<f64, Error> {
    let score = match is_binary {
        true => Some(f64::from_le_bytes(input.array()?)).filter(|score| !score.is_nan()),
        false => match input.byte()? {
            253 => None,
            254 => Some(f64::INFINITY),
            255 => Some(f64::NEG_INFINITY),
            len => input.bytes(len.into())?.as_deref().and_then(score_of),
        },
    };
    score.ok_or(input.damaged("a score is no number"))
}

fn score_of(text: &[u8]) -> Option<f64> {
    let score: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    (!score.is_nan()).then_some(score)
}

fn skip_array(input: &mut Input<impl BufRead>) -> Result<(), Error> {
    let (count, has_cursor) = (input.number()?, input.number()? != 0);
    input.skip_numbers(has_cursor.into())?;
    for _ in 0..count {
        let (_index, tag) = (input.number()?, input.number()?);
        match tag {
            0 | 3 => drop(input.string()?),
            1 | 2 => input.skip(8)?,
            _ => return Err(input.damaged("an array is malformed")),
        }
    }
    Ok(())
}
