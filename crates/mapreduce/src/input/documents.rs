//! The JSON documents of a file: one in each line, or the elements of one array.
//!
//! An array is read element by element, so it may be larger than memory. Only its brackets, commas and
//! strings are scanned here. The parser checks each element later, and so a wrong one is a bad record.

use std::io;

use crate::error::{Error, Result};
use crate::input::decode::peek;
use crate::input::format::Cutter;
use crate::input::read::{EachRecord, RecordOrigin, clean, lines, open, window};
use crate::input::source::failure;
use crate::input::split::{Chunk, Packing};
use crate::input::window::Window;

/// Returns true if a file with these first bytes is one array of objects, and not an array in each line.
pub(crate) fn is_array(head: &[u8]) -> bool {
    let [b'[', rest @ ..] = clean(head).trim_ascii_start() else {
        return false;
    };
    let (first, others) = rest.split_at(memchr::memchr(b'\n', rest).unwrap_or(rest.len()));
    let has_more_arrays =
        first.trim_ascii_end().ends_with(b"]") && others.trim_ascii().starts_with(b"[");
    matches!(rest.trim_ascii(), [b'{', ..] | [b']']) && !has_more_arrays
}

/// Calls `each` for every document in a chunk. Returns how many bytes were read.
pub(crate) fn read(
    chunk: &Chunk,
    memory_bytes: usize,
    cutter: &mut Cutter,
    each: &mut EachRecord<'_>,
) -> Result<u64> {
    let (source, reader) = (&chunk.name(), open(chunk, &cutter.dialect)?);
    if chunk.packing == Packing::Plain {
        return lines(chunk, reader, memory_bytes, cutter, each);
    }
    let (is_array, reader) = peek(reader, is_array).map_err(|error| failure(source, 0, error))?;
    if !is_array {
        return lines(chunk, Box::new(reader), memory_bytes, cutter, each);
    }
    let mut window = window(chunk, Box::new(reader), memory_bytes);
    let (mut line, mut text, mut is_open) = (1, Vec::new(), false);
    let lines_in = |bytes: &[u8]| memchr::memchr_iter(b'\n', bytes).count() as u64;
    loop {
        let offset = window.offset();
        let len =
            delimiter(&mut window, is_open).map_err(|error| failure(source, offset, error))?;
        let (element, rest) = window.unread().split_at(len);
        let blank = &element[..len - element.trim_ascii_start().len()];
        text.clear();
        let in_one_line = |byte: &u8| if b"\r\n".contains(byte) { b' ' } else { *byte };
        text.extend(element.trim_ascii().iter().map(in_one_line));
        let at = RecordOrigin {
            source,
            offset: offset + blank.len() as u64,
            line: Some(line + lines_in(blank)),
            text: &text,
            is_last: rest
                .strip_prefix(b",")
                .unwrap_or(rest)
                .trim_ascii_start()
                .starts_with(b"]"),
        };
        let fail = |problem: &str| Err(Error::Lasting(format!("{at}: {problem}")));
        match (is_open, rest.first()) {
            (false, next)
                if !clean(&text).trim_ascii().is_empty() || next.is_some() && offset > 0 =>
            {
                return fail(
                    "text follows the JSON array: give a file one array, or read an array in each line with \
                     --format lines",
                );
            }
            (false, None) => return Ok(offset + len as u64),
            (true, None) if window.is_at_end() => return fail("the JSON array is not closed"),
            (true, None) => {
                return fail("an element exceeds a quarter of --memory");
            }
            (true, _) if !text.is_empty() => cutter.pass(&at, false, each)?,
            _ => {}
        }
        (line, is_open) = (line + lines_in(element), rest.first() != Some(&b']'));
        window.consume(len + 1);
    }
}

/// Returns the position in the window of the comma or bracket that ends an element, or of the bracket that
/// begins an array unless `is_open`. Returns the window's length if there is none.
fn delimiter(window: &mut Window, is_open: bool) -> io::Result<usize> {
    let (mut at, mut depth, mut in_string) = (0, 0u32, false);
    loop {
        while let Some(byte) = window.unread().get(at) {
            match byte {
                b'\\' if in_string => at += 1,
                b'"' => in_string = !in_string,
                _ if in_string => {}
                b'[' if !is_open => return Ok(at),
                b',' | b']' if is_open && depth == 0 => return Ok(at),
                b'[' | b'{' => depth += 1,
                b']' | b'}' => depth = depth.saturating_sub(1),
                _ => {}
            }
            at += 1;
        }
        if window.is_at_end() || window.is_full() {
            return Ok(window.unread().len());
        }
        window.read_ahead()?;
    }
}
