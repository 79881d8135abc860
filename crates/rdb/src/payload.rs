//! Payloads of DUMP and of FUNCTION DUMP.
//!
//! ```text
//! of a key      code, value, version 2, CRC64 or zero
//! of libraries  (0xf5, source)..., version 2, CRC64 or zero
//! ```
//!
//! A compressed string can expand 88 times. So the caller that reads a client's payload passes an
//! *allowance*: how many bytes all compressed strings may expand to. The reader subtracts what it uses.

use std::io::{self, Cursor};

use crate::code::{self, CHECKSUM};
use crate::input::Input;
use crate::output::Output;
use crate::reader::WRONG_CHECKSUM;
use crate::{Dialect, Encoding, Error, Kind, Part, ValueWriter, Version};

/// Verifies a payload's checksum, and returns its version and its content.
fn unsealed(payload: &[u8]) -> Result<(u16, &[u8]), Error> {
    let len = payload.len() as u64;
    let Some((checked @ [content @ .., low, high], checksum)) = payload.split_last_chunk() else {
        return Err(Error::Truncated(len));
    };
    // Redis writes zero into the payloads that it logs for itself.
    let checksum = u64::from_le_bytes(*checksum);
    if checksum != 0 && checksum != CHECKSUM.checksum(checked) {
        return Err(Error::Damaged(len, WRONG_CHECKSUM));
    }
    match u16::from_le_bytes([*low, *high]) {
        0 => Err(Error::Damaged(len, "the version is 0")),
        version => Ok((version, content)),
    }
}

/// Appends the RDB version and the checksum that end a DUMP payload.
#[must_use]
pub fn seal_payload(mut content: Vec<u8>, version: Version) -> Vec<u8> {
    let number = match version {
        Version::Common => 10,
        Version::Redis74 => 12,
        Version::Redis88 => code::VERSION_REDIS_88,
        Version::Valkey9 => code::VERSION_VALKEY,
    };
    content.extend_from_slice(&number.to_le_bytes());
    content.extend_from_slice(&CHECKSUM.checksum(&content).to_le_bytes());
    content
}

/// Returns whether the bytes end with a version, and with a correct checksum or zero.
#[must_use]
pub fn is_payload(payload: &[u8]) -> bool {
    unsealed(payload).is_ok()
}

/// Like [`is_payload`], but only up to the versions of Redis 8.8 and Valkey 9.1, and not without a checksum.
/// The newer encodings are unknown in those versions.
#[must_use]
pub fn is_early_payload(payload: &[u8]) -> bool {
    let Some((checked @ [.., low, high], checksum)) = payload.split_last_chunk() else {
        return false;
    };
    let version = u16::from_le_bytes([*low, *high]);
    matches!(version, 1..=code::VERSION_REDIS_88 | code::VERSION_VALKEY)
        && CHECKSUM.checksum(checked) == u64::from_le_bytes(*checksum)
}

/// Returns the value in a payload of DUMP, for [`read_value`](crate::read_value) or [`read_value_within`].
///
/// # Errors
/// If the payload is damaged, or its type is not known.
pub fn open_payload(payload: &[u8]) -> Result<(Encoding, &[u8]), Error> {
    let (version, content) = unsealed(payload)?;
    let (code, value) = content.split_first().ok_or(Error::Truncated(0))?;
    let encoding = Encoding::of(*code, version, None).ok_or(Error::UnknownType(1, *code))?;
    let mut input = Input::new(value);
    Ok((
        encoding.completed(&mut input)?,
        &value[input.offset as usize..],
    ))
}

/// Like [`read_value`](crate::read_value), but strings may decompress to at most `allowance` bytes.
///
/// # Errors
/// If the value is damaged or exceeds the allowance, or `visit` fails.
pub fn read_value_within<E: From<Error>>(
    value: &[u8],
    encoding: &Encoding,
    allowance: &mut u64,
    mut visit: impl FnMut(Part<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let mut input = Input::new(value);
    input.allowance = Some(*allowance);
    let read = encoding.read(&mut input, &mut visit);
    *allowance = input.allowance.unwrap_or(0);
    read
}

/// Builds the DUMP payload of the value that `fill` writes. Only hashes and streams depend on `version`.
///
/// # Errors
/// If `fill` fails.
pub fn payload_of_value(
    kind: Kind,
    version: Version,
    fill: impl FnOnce(&mut ValueWriter<'_, Cursor<Vec<u8>>>) -> io::Result<()>,
) -> io::Result<Vec<u8>> {
    let dialect = match version {
        Version::Redis88 => Dialect::Tight,
        _ => Dialect::default(),
    };
    let mut out = Output::new(Cursor::new(Vec::new()), dialect);
    let mut value = ValueWriter::new(&mut out, kind, version, None);
    fill(&mut value)?;
    value.finish()?;
    Ok(seal_payload(out.finish()?.into_inner(), version))
}

/// Returns the sources of the libraries in a payload of FUNCTION DUMP.
///
/// # Errors
/// If the payload is damaged, holds something else, or exceeds the allowance.
pub fn libraries_in(payload: &[u8], allowance: u64) -> Result<Vec<Vec<u8>>, Error> {
    let (mut input, mut sources) = (Input::new(unsealed(payload)?.1), Vec::new());
    input.allowance = Some(allowance);
    while !input.is_at_end()? {
        match input.byte()? {
            code::FUNCTIONS => sources.push(input.string()?.ok_or(Error::TooLarge)?),
            code => return Err(Error::UnknownType(input.offset, code)),
        }
    }
    Ok(sources)
}

/// Builds the payload of FUNCTION DUMP for libraries with these sources.
#[must_use]
pub fn payload_of_libraries<'a>(sources: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut out = Output::new(Cursor::new(Vec::new()), Dialect::default());
    sources.for_each(|source| out.library(source));
    let content = out.finish().expect("a vector takes every write");
    seal_payload(content.into_inner(), Version::Common)
}
