//! The values of modules: an id for the type and its version, then tagged numbers and strings, then 0.
//!
//! | type | version | contents |
//! |---|---|---|
//! | `ReJSON-RL` | 3 | one string of JSON. This version is written |
//! | `ReJSON-RL` | 4 | one string of [CBOR](crate::cbor) |
//! | `MBbloom--` | 4 | see [`bloom`] |

use std::io::BufRead;

use crate::input::Input;
use crate::part::Visit;
use crate::{Error, Kind, Part, bloom, cbor};

pub(crate) const END: u64 = 0;
const SIGNED: u64 = 1;
pub(crate) const UNSIGNED: u64 = 2;
const FLOAT: u64 = 3;
pub(crate) const DOUBLE: u64 = 4;
pub(crate) const STRING: u64 = 5;

const MALFORMED: &str = "the data of a module is malformed";

/// The id of a module's type: nine letters of six bits each, and a version of ten bits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Module(pub(crate) u64);

impl Module {
    pub(crate) const UNREAD: Self = Self(0);
    pub(crate) const JSON_TEXT: Self = Self(0x45e2_5238_df91_2c03);
    const JSON_CBOR: Self = Self(Self::JSON_TEXT.0 + 1);
    pub(crate) const BLOOM: Self = Self(0x3016_e5a2_89be_f804);

    pub(crate) fn name(self) -> String {
        const LETTERS: &[u8; 64] =
            b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        let letter = |at| char::from(LETTERS[(self.0 >> (58 - 6 * at)) as usize & 0x3f]);
        (0..9_u32).map(letter).collect()
    }

    /// Returns true for the types that Redis's search module writes into every file, even without any index.
    pub(crate) fn is_of_redis(self) -> bool {
        matches!(&self.name()[..], "ft_index0" | "scdtype00")
    }

    pub(crate) fn kind(self) -> Option<Kind> {
        match self {
            Self::JSON_TEXT | Self::JSON_CBOR => Some(Kind::Json),
            Self::BLOOM => Some(Kind::Bloom),
            _ => None,
        }
    }

    pub(crate) fn read<E: From<Error>>(
        self,
        input: &mut Input<impl BufRead>,
        visit: Visit<'_, E>,
    ) -> Result<(), E> {
        match self.kind() {
            Some(Kind::Bloom) => bloom::read(input, visit)?,
            Some(_) => {
                let text = match input.tag(STRING)?.string()? {
                    Some(bytes) if self == Self::JSON_CBOR => match cbor::to_json(&bytes) {
                        Err(cbor::Failure::Malformed) => {
                            return Err(input.damaged(MALFORMED).into());
                        }
                        text => text.ok(),
                    },
                    text => text,
                };
                visit(text.as_deref().map_or(Part::TooLarge, Part::Text))?;
            }
            None => visit(Part::Foreign(&self.name()))?,
        }
        skip_tagged(input)?;
        Ok(())
    }
}

impl<R: BufRead> Input<R> {
    /// Reads the next type tag, and fails unless it is `tag`.
    pub(crate) fn tag(&mut self, tag: u64) -> Result<&mut Self, Error> {
        match self.number()? == tag {
            true => Ok(self),
            false => Err(self.damaged(MALFORMED)),
        }
    }
}

/// Skips a module's tagged numbers and strings up to the end tag. Returns whether there was a string.
pub(crate) fn skip_tagged(input: &mut Input<impl BufRead>) -> Result<bool, Error> {
    let mut has_string = false;
    loop {
        match input.number()? {
            END => return Ok(has_string),
            SIGNED | UNSIGNED => input.skip_numbers(1)?,
            FLOAT => input.skip(4)?,
            DOUBLE => input.skip(8)?,
            STRING => has_string = input.string().map(|_| true)?,
            _ => return Err(input.damaged(MALFORMED)),
        }
    }
}
