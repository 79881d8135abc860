//! The map and reduce functions that a user writes, and the types that they receive.
//!
//! A job has a [`Map`] and a [`Reduce`]. The map sees one record after another and emits pairs; the reduce
//! sees each key once, with all its values, in the order of keys. A reduce whose output has the form of its
//! input can serve as the combiner too: it then also runs on parts of a key's values, where a map spills and
//! where spills are merged.
//!
//! Functions should be deterministic: a task may run more than once, and any of its attempts may win. Only
//! then is the output the same whatever crashes. Values come in a fixed order: that of the splits, and within
//! a split that in which they were emitted.

use std::collections::BTreeMap;

use crate::counters::Counters;
use crate::error::{Error, Result};

/// One record of the input.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    /// The name of the input file, as the user gave it.
    pub source: &'a str,
    /// The byte offset at which the record starts, counted in the decompressed file.
    pub offset: u64,
    /// By format: the part before the first tab (`kv`), the key field (`json`), or empty for the others.
    pub key: &'a [u8],
    /// Depending on the input format: the line without its line end, the part after the tab (`kv`), the value
    /// field (`json`), or the whole file.
    pub value: &'a [u8],
}

/// A map function, which turns input records into key-value pairs.
pub trait Map {
    /// Maps one record.
    ///
    /// # Errors
    /// [`Error::BadRecord`] for a record that may be skipped, if the user asks for that; any other error
    /// ends the attempt.
    fn map(&mut self, record: &Record<'_>, out: &mut Emit<'_>) -> Result<()>;

    /// Called after the last record of the split.
    ///
    /// # Errors
    /// Any error ends the attempt.
    fn finish(&mut self, out: &mut Emit<'_>) -> Result<()> {
        let _ = out;
        Ok(())
    }
}

/// Turns all values of a key into the output.
pub trait Reduce {
    /// Reduces one key and its values. Values that it does not read are skipped.
    ///
    /// # Errors
    /// Any error ends the attempt.
    fn reduce(&mut self, key: &[u8], values: &mut Values<'_>, out: &mut Emit<'_>) -> Result<()>;

    /// Called after the last key of the partition.
    ///
    /// # Errors
    /// Any error ends the attempt.
    fn finish(&mut self, out: &mut Emit<'_>) -> Result<()> {
        let _ = out;
        Ok(())
    }
}

pub(crate) trait Sink {
    fn pair(&mut self, key: &[u8], value: &[u8]) -> Result<()>;

    /// Emits a number to be added up by key. A sink that cannot add stores it as a pair.
    fn sum(&mut self, key: &[u8], amount: u64) -> Result<()> {
        self.pair(key, decimal(amount, &mut [0; 20]))
    }

    /// Emits a line. A map's line is split into key and value at its first tab. Final output stays whole.
    fn line(&mut self, line: &[u8]) -> Result<()> {
        let (key, value) = split_pair(line);
        self.pair(key, value)
    }
}

/// The handle through which a map or reduce function emits its output.
pub struct Emit<'a> {
    pub(crate) sink: &'a mut dyn Sink,
    pub(crate) counters: &'a mut Counters,
}

impl Emit<'_> {
    /// Emits a pair. In the job's output it is the line key TAB value.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn pair(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.sink.pair(key, value)
    }

    /// Adds to this key's sum. The result is the same as emitting the number with a combiner that sums, but
    /// the sums are kept in a hash table in the map task, so a frequent key costs only a lookup.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn sum(&mut self, key: &[u8], amount: u64) -> Result<()> {
        self.sink.sum(key, amount)
    }

    /// Emits a line of the output unchanged. From a map, it is split into a pair at its first tab.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn line(&mut self, line: &[u8]) -> Result<()> {
        self.sink.line(line)
    }

    pub fn count(&mut self, name: &str, amount: i64) {
        self.counters.add(name, amount);
    }
}

pub(crate) trait ValueSource {
    fn next_value(&mut self) -> Result<Option<&[u8]>>;
}

/// The values of a key, one after another. They stream from the files of the maps: a key may have more of
/// them than fits into memory.
pub struct Values<'a> {
    pub(crate) source: &'a mut dyn ValueSource,
}

impl Values<'_> {
    /// The next value, or `None` after the last.
    ///
    /// # Errors
    /// If the values cannot be read.
    #[allow(
        clippy::should_implement_trait,
        reason = "an iterator cannot lend what it yields"
    )]
    pub fn next(&mut self) -> Result<Option<&[u8]>> {
        self.source.next_value()
    }

    /// Returns the sum of the values, which are whole decimal numbers.
    ///
    /// # Errors
    /// If one is not, or the sum does not fit.
    pub fn sum(&mut self) -> Result<i128> {
        let mut sum = 0i128;
        while let Some(value) = self.next()? {
            let amount = number(value)?;
            sum = sum
                .checked_add(amount)
                .ok_or_else(|| Error::new("a sum is too large"))?;
        }
        Ok(sum)
    }
}

/// The facts about a task that a function gets when it is constructed.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The parameters of the job, `--param NAME=VALUE`.
    pub params: BTreeMap<String, String>,
    /// The task's index: of its input split for a map, of its partition for a reduce.
    pub index: u32,
    /// How many partitions there are.
    pub reducers: u32,
    /// The name of the attempt, unique within the job.
    pub attempt: String,
}

impl Setup {
    /// Returns a required parameter.
    ///
    /// # Errors
    /// If it is missing.
    pub fn param(&self, name: &str) -> Result<&str> {
        self.params
            .get(name)
            .map(String::as_str)
            .ok_or_else(|| Error::new(format!("missing parameter: --param {name}=...")))
    }
}

/// Returns a line's key and value: before and after its first tab; without one the whole line is the key.
pub(crate) fn split_pair(line: &[u8]) -> (&[u8], &[u8]) {
    match memchr::memchr(b'\t', line) {
        Some(tab) => (&line[..tab], &line[tab + 1..]),
        None => (line, &[]),
    }
}

/// Parses up to 18 digits without a sign: the fast path for nearly all numbers.
pub(crate) fn count(text: &[u8]) -> Option<u64> {
    if text.is_empty() || text.len() > 18 {
        return None;
    }
    let mut count = 0;
    for digit in text {
        if !digit.is_ascii_digit() {
            return None;
        }
        count = count * 10 + u64::from(digit - b'0');
    }
    Some(count)
}

pub(crate) fn number(text: &[u8]) -> Result<i128> {
    if let Some(count) = count(text) {
        return Ok(i128::from(count));
    }
    let parsed = std::str::from_utf8(text)
        .ok()
        .and_then(|text| text.trim().parse().ok());
    parsed.ok_or_else(|| {
        Error::bad_record(format!(
            "not a whole number: {:?}",
            String::from_utf8_lossy(text)
        ))
    })
}

pub(crate) fn decimal(mut number: u64, digits: &mut [u8; 20]) -> &[u8] {
    let mut at = digits.len();
    loop {
        at -= 1;
        digits[at] = b'0' + (number % 10) as u8;
        number /= 10;
        if number == 0 {
            return &digits[at..];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_and_written() {
        for value in [0, 7, 10, 999, u64::MAX] {
            let mut digits = [0; 20];
            let text = decimal(value, &mut digits);
            assert_eq!(text, value.to_string().as_bytes());
            assert_eq!(number(text).expect("a number"), i128::from(value));
        }
        assert_eq!(number(b"-12").expect("a number"), -12);
        for bad in [&b""[..], b"x", b"1.5", b"\xff"] {
            assert!(number(bad).is_err(), "{bad:?}");
        }
    }
}
