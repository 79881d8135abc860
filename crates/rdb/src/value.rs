//! Reads one value in any of its encodings.

use std::io::BufRead;
use std::sync::Arc;

use crate::input::Input;
use crate::module::Module;
use crate::packed::{Packed, Packing};
use crate::part::Visit;
use crate::template::{self, Templates};
use crate::{EXPIRING_SET, Error, Kind, Part, code, stream};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Encoding {
    kind: Option<Kind>,
    layout: Layout,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Layout {
    String,
    /// A count, followed by that many elements of this kind.
    Row(Element),
    Packed(Packing),
    /// A listpack with an expiry time behind each field or member, optionally preceded by the earliest one.
    PackedExpiries {
        has_earliest: bool,
    },
    /// The values of a hash. Its fields are among its file's templates or, without those, come first.
    Template {
        shared: Option<Arc<Templates>>,
        is_packed: bool,
    },
    /// A stream with this type byte. Each newer stream type adds fields to the previous one.
    Stream(u8),
    Module(Module),
    Array,
    Bitmap,
    PathHash,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Element {
    Text,
    Ziplist,
    ListpackOrText,
    Scored {
        is_binary: bool,
    },
    Field(ExpiryLayout),
    /// A member of a set, preceded by a number that is 0 unless it expires.
    TimedMember,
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
    /// Returns the encoding that a type byte means in this RDB version; `None` if it is unknown. A file has
    /// `templates`, and a payload has none.
    pub(crate) fn of(code: u8, version: u16, templates: Option<&Arc<Templates>>) -> Option<Self> {
        let is_valkey = version >= code::VERSION_VALKEY;
        let template = |shared, is_packed| (Kind::Hash, Layout::Template { shared, is_packed });
        let fields = |expiries| (Kind::Hash, Layout::Row(Element::Field(expiries)));
        let scored = |is_binary| (Kind::SortedSet, Layout::Row(Element::Scored { is_binary }));
        let packed_expiries = |has_earliest| (Kind::Hash, Layout::PackedExpiries { has_earliest });
        let foreign = |layout| Some(Self { kind: None, layout });
        let (kind, layout) = match code {
            code::HASH_EXPIRIES if is_valkey => fields(ExpiryLayout::Behind),
            code::PATH_HASH if version > code::VERSION_VALKEY => return foreign(Layout::PathHash),
            code::HASH_EXPIRIES.. if is_valkey => return None,
            code::HASH_OWN_TEMPLATE_LISTPACK.. if version < code::VERSION_REDIS_810 => return None,
            code::BITMAP.. if version == code::VERSION_REDIS_810 => return None,
            code::STRING => (Kind::String, Layout::String),
            code::LIST => (Kind::List, Layout::Row(Element::Text)),
            code::LIST_ZIPLIST => (Kind::List, Layout::Packed(Packing::Ziplist)),
            code::LIST_ZIPLISTS => (Kind::List, Layout::Row(Element::Ziplist)),
            code::LIST_LISTPACKS => (Kind::List, Layout::Row(Element::ListpackOrText)),
            code::SET => (Kind::Set, Layout::Row(Element::Text)),
            code::SET_INTSET => (Kind::Set, Layout::Packed(Packing::Intset)),
            code::SET_LISTPACK => (Kind::Set, Layout::Packed(Packing::Listpack)),
            code::SET_EARLIEST => (Kind::Set, Layout::Row(Element::TimedMember)),
            code::SET_LISTPACK_EARLIEST => {
                (Kind::Set, Layout::PackedExpiries { has_earliest: true })
            }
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
            code::HASH_OWN_TEMPLATE => template(None, false),
            code::HASH_OWN_TEMPLATE_LISTPACK => template(None, true),
            code::HASH_TEMPLATE => template(Some(templates?.clone()), false),
            code::HASH_TEMPLATE_LISTPACK => template(Some(templates?.clone()), true),
            code::STREAM
            | code::STREAM_COUNTED
            | code::STREAM_ACTIVE
            | code::STREAM_PRODUCERS
            | code::STREAM_RELEASED => (Kind::Stream, Layout::Stream(code)),
            code::MODULE => return foreign(Layout::Module(Module::UNREAD)),
            code::ARRAY => return foreign(Layout::Array),
            code::BITMAP => return foreign(Layout::Bitmap),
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
    pub fn kind(&self) -> Option<Kind> {
        self.kind
    }

    pub(crate) fn read<E: From<Error>>(
        &self,
        input: &mut Input<impl BufRead>,
        visit: Visit<'_, E>,
    ) -> Result<(), E> {
        match self.layout {
            Layout::String => text(input, visit),
            Layout::Row(element) => self.row(input, element, visit),
            Layout::Packed(packing) => self.packed(input, packing, visit),
            Layout::PackedExpiries { has_earliest } => {
                if has_earliest {
                    input.time()?;
                }
                self.packed(input, Packing::Listpack, visit)
            }
            Layout::Template {
                ref shared,
                is_packed,
            } => template::read(input, shared.as_deref(), is_packed, visit),
            Layout::Stream(code) => stream::read(input, code, visit),
            Layout::Module(module) => module.read(input, visit),
            Layout::Array => {
                skip_array(input)?;
                visit(Part::Foreign("array"))
            }
            Layout::Bitmap => {
                let (_len, _bits) = (input.number()?, input.string()?);
                visit(Part::Foreign("bitmap"))
            }
            Layout::PathHash => {
                skip_path_hash(input)?;
                visit(Part::Foreign("pathhash"))
            }
        }
    }

    fn row<E: From<Error>>(
        &self,
        input: &mut Input<impl BufRead>,
        element: Element,
        visit: Visit<'_, E>,
    ) -> Result<(), E> {
        let zero_ms = match element {
            Element::Field(ExpiryLayout::FromEarliest) | Element::TimedMember => {
                input.time()?.saturating_sub(1)
            }
            _ => 0,
        };
        for _ in 0..input.number()? {
            match element {
                Element::Text => text(input, visit)?,
                Element::TimedMember => match input.number()? {
                    0 => text(input, visit)?,
                    _ => text(input, &mut |_| visit(Part::Foreign(EXPIRING_SET)))?,
                },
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
        &self,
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
            let end = |packed: &mut Packed<'_>| match self.layout {
                Layout::PackedExpiries { .. } => {
                    packed.integer().map(|end| (end != 0).then_some(end))
                }
                _ => Ok(None),
            };
            match self.kind {
                Some(Kind::Hash) => {
                    let value = packed.text()?;
                    visit(Part::Field(&name, &value, end(&mut packed)?))?;
                }
                Some(Kind::SortedSet) => {
                    let score = score_of(&packed.text()?).ok_or(packed.malformed())?;
                    visit(Part::Scored(&name, score))?;
                }
                _ if end(&mut packed)?.is_some() => visit(Part::Foreign(EXPIRING_SET))?,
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
    encoding: &Encoding,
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

fn skip_path_hash(input: &mut Input<impl BufRead>) -> Result<(), Error> {
    for _ in 0..input.number()? {
        let _path = input.string()?;
        for _ in 0..input.number()? {
            let (_field, _value) = (input.string()?, input.string()?);
        }
    }
    Ok(())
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
