//! Reads the structure of an RDB file: everything around the values.
//!
//! ```text
//! "REDIS0012" or "VALKEY080", (code, what it announces)..., 0xff, CRC64 or zero
//! ```

use std::io::BufRead;
use std::sync::Arc;

use crate::code;
use crate::input::Input;
use crate::module::{Module, skip_tagged};
use crate::template::Templates;
use crate::{Encoding, Error, Part};

const HEADER_BYTES: usize = 9;
/// The first version with a checksum.
const VERSION_CHECKED: u16 = 5;
pub(crate) const WRONG_CHECKSUM: &str = "the checksum does not match";

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Item {
    /// A key. [`Reader::value`] reads its value.
    Key(Key),
    /// The source of a library of functions.
    Functions(Vec<u8>),
    /// A module's data outside any key, with the name of the module's type.
    ModuleData(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Key {
    pub database: u64,
    /// The key's name; `None` if it exceeds the [limits](crate::limits).
    pub name: Option<Vec<u8>>,
    /// The key's expiry time, in milliseconds since 1970.
    pub end: Option<i64>,
    /// True if modules had metadata for the key, which was skipped.
    pub has_notes: bool,
    /// True if BLESS has protected the key from eviction.
    pub is_blessed: bool,
    pub encoding: Encoding,
}

/// Reads an RDB file from its first byte to its checksum, and nothing after that.
pub struct Reader<R> {
    input: Input<R>,
    version: u16,
    database: u64,
    stream_database: u64,
    templates: Arc<Templates>,
    /// The encoding of the last key's value, until that value is read.
    unread: Option<Encoding>,
}

#[must_use]
pub fn is_rdb(beginning: &[u8]) -> bool {
    digits_of(beginning).is_some()
}

fn digits_of(header: &[u8]) -> Option<&[u8]> {
    header
        .strip_prefix(b"REDIS")
        .or(header.strip_prefix(b"VALKEY"))
}

impl<R: BufRead> Reader<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// If this is no RDB file.
    pub fn new(from: R) -> Result<Self, Error> {
        let (mut input, mut header) = (Input::new(from), Vec::new());
        while header.len() < HEADER_BYTES && (is_rdb(&header) || !input.is_at_end()?) {
            header.push(input.byte()?);
        }
        let version =
            digits_of(&header).and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
        let version =
            (version.filter(|version| *version > 0)).ok_or(Error::of_beginning(&header))?;
        Ok(Self {
            input,
            version,
            database: 0,
            stream_database: 0,
            templates: Arc::default(),
            unread: None,
        })
    }

    /// Returns the number of bytes read. Directly after a key, that is the offset of its value.
    pub fn offset(&self) -> u64 {
        self.input.offset
    }

    /// Returns the database that is selected in the replication stream after this snapshot. Known after the
    /// first call of [`Self::item`].
    pub fn stream_database(&self) -> u64 {
        self.stream_database
    }

    /// Reads the next item; `None` at the end, if the checksum is right. An unread value is still checked.
    ///
    /// # Errors
    /// If the file is damaged.
    pub fn item(&mut self) -> Result<Option<Item>, Error> {
        self.value(|_| Ok::<(), Error>(()))?;
        let (input, is_valkey) = (&mut self.input, self.version >= code::VERSION_VALKEY);
        let (mut end, mut has_notes, mut is_blessed) = (None, false, false);
        loop {
            match input.byte()? {
                code::LAST => return self.check().map(|()| None),
                code::DATABASE => self.database = input.number()?,
                code::END_SECONDS => {
                    end = Some(i64::from(u32::from_le_bytes(input.array()?)) * 1000);
                }
                code::END_MS => end = Some(input.time()?),
                code::SIZES => input.skip_numbers(2)?,
                code::SLOT_SIZES => input.skip_numbers(3)?,
                code::PROPERTY => {
                    let (name, value) = (input.string()?, input.string()?.unwrap_or_default());
                    if name.as_deref() == Some(b"repl-stream-db") {
                        self.stream_database = String::from_utf8_lossy(&value).parse().unwrap_or(0);
                    }
                }
                code::FREQUENCY => input.skip(1)?,
                code::IDLE => input.skip_numbers(1)?,
                code::MODULE_DATA => {
                    let module = Module(input.number()?);
                    if skip_tagged(input)? || !module.is_of_redis() {
                        return Ok(Some(Item::ModuleData(module.name())));
                    }
                }
                code::FUNCTIONS => {
                    return Ok(Some(Item::Functions(input.string()?.unwrap_or_default())));
                }
                code::BLESSED if !is_valkey => is_blessed = true,
                code::TEMPLATE if !is_valkey => Arc::make_mut(&mut self.templates).add(input)?,
                code::NOTES if is_valkey => return Err(Error::SlotsMoving),
                code::NOTES => {
                    has_notes = true;
                    for _ in 0..input.number()? {
                        input.skip(4)?;
                        skip_tagged(input)?;
                    }
                }
                code @ ..=code::TYPE_MAX => {
                    let (name, encoding) = self.head(code)?;
                    return Ok(Some(Item::Key(Key {
                        database: self.database,
                        name,
                        end,
                        has_notes,
                        is_blessed,
                        encoding,
                    })));
                }
                code => return Err(Error::UnknownType(input.offset, code)),
            }
        }
    }

    /// Reads the name of a key with this type byte, and finds the encoding of its value.
    fn head(&mut self, code: u8) -> Result<(Option<Vec<u8>>, Encoding), Error> {
        // kvorum's temporary files mix Redis 8.8's stream type with Valkey's types.
        let version = match (code, self.version) {
            (code::STREAM_RELEASED, code::VERSION_VALKEY) => code::VERSION_REDIS_88,
            _ => self.version,
        };
        let name = self.input.string()?;
        let Some(encoding) = Encoding::of(code, version, Some(&self.templates)) else {
            return Err(Error::UnknownKey(
                name.unwrap_or_default(),
                self.database,
                code,
            ));
        };
        let encoding = self.unread.insert(encoding.completed(&mut self.input)?);
        Ok((name, encoding.clone()))
    }

    /// Hands the parts of the last key's value to `visit`.
    ///
    /// # Errors
    /// If the value is damaged, or `visit` fails.
    pub fn value<E: From<Error>>(
        &mut self,
        mut visit: impl FnMut(Part<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let unread = self.unread.take();
        unread.map_or(Ok(()), |encoding| {
            encoding.read(&mut self.input, &mut visit)
        })
    }

    fn check(&mut self) -> Result<(), Error> {
        // A server with `rdbchecksum no` writes zero.
        let right = [0, self.input.checksum()];
        match self.version < VERSION_CHECKED
            || right.contains(&u64::from_le_bytes(self.input.array()?))
        {
            true => Ok(()),
            false => Err(self.input.damaged(WRONG_CHECKSUM)),
        }
    }
}
