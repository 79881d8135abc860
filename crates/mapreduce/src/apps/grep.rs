//! Lines that match a pattern.

use regex::bytes::Regex;

use crate::error::{Error, Result};
use crate::function::{Emit, Map, Record, Reduce, Setup, Values};

pub(super) struct Matches {
    pattern: Regex,
    location: String,
}

pub(super) fn matches(setup: &Setup) -> Result<Matches> {
    let pattern = Regex::new(setup.param("pattern")?)
        .map_err(|error| Error::new(format!("the pattern: {error}")))?;
    Ok(Matches {
        pattern,
        location: String::new(),
    })
}

/// Returns false if the pattern is ASCII without classes and escapes, so that only ASCII can match it. Such a
/// pattern finds the same lines in a log with stray bytes, and in Latin-1 and its relatives.
pub(super) fn needs_text(setup: &Setup) -> bool {
    let is_plain = |pattern: &str| pattern.is_ascii() && !pattern.contains(['.', '[', '\\']);
    !setup.param("pattern").is_ok_and(is_plain)
}

impl Map for Matches {
    fn map(&mut self, record: &Record<'_>, out: &mut Emit<'_>) -> Result<()> {
        use std::fmt::Write as _;
        if self.pattern.is_match(record.value) {
            self.location.clear();
            // Pad offsets to one width, so that the keys sort in the order of the file.
            let _ = write!(self.location, "{}:{:012}", record.source, record.offset);
            out.pair(self.location.as_bytes(), record.value)?;
        }
        Ok(())
    }
}

/// A reduce that passes all pairs on.
pub(super) struct All;

pub(super) fn all(_: &Setup) -> Result<All> {
    Ok(All)
}

impl Reduce for All {
    fn reduce(&mut self, key: &[u8], values: &mut Values<'_>, out: &mut Emit<'_>) -> Result<()> {
        while let Some(value) = values.next()? {
            out.pair(key, value)?;
        }
        Ok(())
    }
}
