//! The two cursors that all parsers use: [`ArgCursor`] over the arguments of a command, and [`Scanner`] over
//! the bytes of a query or an expression.

use std::str::FromStr;

use crate::error::{Error, Result, check_limit, excerpt};
use crate::limits::DEPTH_MAX;

/// The cursor over the arguments of a command, or over the words in a query's brackets.
pub(crate) type ArgCursor<'a> = kvorum_resp::ArgCursor<'a, &'a [&'a [u8]]>;

/// Adds the grammar of the FT.* commands to [`ArgCursor`]. An error names the `option` whose argument is bad.
pub(crate) trait Grammar<'a>: Sized {
    /// Consumes the next argument, and returns it in upper case, as errors quote it.
    fn option(&mut self) -> Option<String>;
    fn expect(&mut self, keyword: &str) -> Result<()>;
    fn value_of(&mut self, option: &str) -> Result<&'a [u8]>;
    fn values_of(&mut self, count: usize, option: &str) -> Result<Self>;
    /// Consumes an option and returns its value, if the option comes next.
    fn optional(&mut self, option: &str) -> Result<Option<&'a [u8]>>;
    fn has_count(&self) -> bool;
    /// Consumes an optional `ASC` or `DESC`, and returns whether it was `DESC`.
    fn descending(&mut self) -> bool;
    /// Fails if any argument is left.
    fn end(self) -> Result<()>;

    fn integer_of<T: FromStr>(&mut self, option: &str) -> Result<T> {
        parse(self.value_of(option)?).ok_or_else(|| bad_arguments(option))
    }

    fn magnitude_of(&mut self, option: &str) -> Result<f64> {
        magnitude(self.value_of(option)?).ok_or_else(|| bad_arguments(option))
    }

    /// Consumes a count and that many arguments.
    fn counted(&mut self, option: &str) -> Result<Self> {
        let count = self.integer_of(option)?;
        self.values_of(count, option)
    }
}

impl<'a> Grammar<'a> for ArgCursor<'a> {
    fn option(&mut self) -> Option<String> {
        self.next().map(keyword)
    }

    fn expect(&mut self, keyword: &str) -> Result<()> {
        (self.accept(keyword).then_some(())).ok_or_else(|| Error::about("Expected", keyword))
    }

    fn value_of(&mut self, option: &str) -> Result<&'a [u8]> {
        self.next().ok_or_else(|| bad_arguments(option))
    }

    fn values_of(&mut self, count: usize, option: &str) -> Result<Self> {
        (self.values(count).map(Self::new)).ok_or_else(|| bad_arguments(option))
    }

    fn optional(&mut self, option: &str) -> Result<Option<&'a [u8]>> {
        self.accept(option)
            .then(|| self.value_of(option))
            .transpose()
    }

    fn has_count(&self) -> bool {
        self.peek().and_then(parse::<usize>).is_some()
    }

    fn descending(&mut self) -> bool {
        !self.accept("ASC") && self.accept("DESC")
    }

    fn end(self) -> Result<()> {
        self.peek()
            .map_or(Ok(()), |word| Err(Error::unsupported("argument", word)))
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scanner<'a> {
    text: &'a [u8],
    at: usize,
    depth: usize,
}

impl<'a> Scanner<'a> {
    pub(crate) fn new(text: &'a [u8]) -> Self {
        Self {
            text,
            at: 0,
            depth: 0,
        }
    }

    pub(crate) fn rest(&self) -> &'a [u8] {
        &self.text[self.at..]
    }

    pub(crate) fn previous(&self) -> Option<u8> {
        self.text[..self.at].last().copied()
    }

    /// Skips white space, and returns the next byte.
    pub(crate) fn peek(&mut self) -> Option<u8> {
        self.at = self.text.len() - self.rest().trim_ascii_start().len();
        self.rest().first().copied()
    }

    pub(crate) fn skip_byte(&mut self) {
        self.at = self.text.len().min(self.at + 1);
    }

    /// Consumes a token if it comes next, with no space before it.
    pub(crate) fn accept_adjacent(&mut self, token: &str) -> bool {
        let next = self.rest().get(..token.len());
        let is_next = next.is_some_and(|next| next.eq_ignore_ascii_case(token.as_bytes()));
        if is_next {
            self.at += token.len();
        }
        is_next
    }

    pub(crate) fn accept(&mut self, token: &str) -> bool {
        self.peek();
        self.accept_adjacent(token)
    }

    /// Consumes all of the tokens, or none.
    pub(crate) fn accept_all(&mut self, tokens: &[&str]) -> bool {
        let mut ahead = *self;
        let are_next = tokens.iter().all(|token| ahead.accept(token));
        if are_next {
            *self = ahead;
        }
        are_next
    }

    pub(crate) fn expect(&mut self, token: &str) -> Result<()> {
        self.accept(token)
            .then_some(())
            .ok_or_else(|| self.syntax_error())
    }

    /// Consumes bytes while they satisfy `is_wanted` or are escaped. The result keeps its backslashes.
    pub(crate) fn take_while(&mut self, is_wanted: impl Fn(u8) -> bool) -> &'a [u8] {
        let start = self.at;
        loop {
            match self.rest() {
                [b'\\', _, ..] => self.at += 2,
                [byte, ..] if is_wanted(*byte) => self.at += 1,
                _ => return &self.text[start..self.at],
            }
        }
    }

    /// Consumes a string in single or double quotes, if one comes next. The result still has its backslashes.
    pub(crate) fn quoted(&mut self) -> Result<Option<&'a [u8]>> {
        let Some(quote) = ["\"", "'"].into_iter().find(|quote| self.accept(quote)) else {
            return Ok(None);
        };
        let content = self.take_while(|byte| [byte] != quote.as_bytes());
        self.expect(quote)?;
        Ok(Some(content))
    }

    /// Counts one level of recursion, until [`Self::leave`].
    pub(crate) fn enter(&mut self) -> Result<()> {
        self.depth += 1;
        check_limit(self.depth, DEPTH_MAX, "levels of nesting")
    }

    pub(crate) fn leave(&mut self) {
        self.depth -= 1;
    }

    pub(crate) fn end(&mut self) -> Result<()> {
        self.peek().map_or(Ok(()), |_| Err(self.syntax_error()))
    }

    pub(crate) fn error(&self, message: &str, near: &[u8]) -> Error {
        Error::new(format_args!(
            "{message} at offset {} near {}",
            self.at,
            excerpt(near)
        ))
    }

    pub(crate) fn syntax_error(&self) -> Error {
        self.error("Syntax error", self.rest())
    }
}

pub(crate) fn bad_arguments(option: &str) -> Error {
    Error::new(format_args!("Bad arguments for {option}"))
}

pub(crate) fn keyword(word: &[u8]) -> String {
    excerpt(word).to_ascii_uppercase()
}

/// Looks a word up in a table of names, in any case.
pub(crate) fn named<T: Copy>(table: &[(&str, T)], kind: &str, word: &[u8]) -> Result<T> {
    let found = table
        .iter()
        .find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes()));
    found
        .map(|(_, value)| *value)
        .ok_or_else(|| Error::unsupported(kind, word))
}

/// Returns the name of a value in a table of names; the reverse of [`named`].
pub(crate) fn name_of<T: PartialEq>(table: &[(&'static str, T)], value: &T) -> &'static str {
    let found = table.iter().find(|(_, other)| other == value);
    found.expect("a value from this table").0
}

pub(crate) fn parse<T: FromStr>(word: &[u8]) -> Option<T> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// Parses a number, which may be infinite.
pub(crate) fn number(word: &[u8]) -> Option<f64> {
    parse(word).filter(|number: &f64| !number.is_nan())
}

/// Parses a finite number that is not negative.
pub(crate) fn magnitude(word: &[u8]) -> Option<f64> {
    parse(word).filter(|number| (0.0..f64::INFINITY).contains(number))
}

pub(crate) fn unescape(text: &[u8]) -> Vec<u8> {
    let (mut bytes, mut plain) = (text.iter(), Vec::with_capacity(text.len()));
    while let Some(byte) = bytes.next() {
        plain.push(*if *byte == b'\\' {
            bytes.next().unwrap_or(byte)
        } else {
            byte
        });
    }
    plain
}

/// Like [`unescape`], but keeps a backslash before a letter or a digit, as in `C:\dir`.
pub(crate) fn unescape_punctuation(text: &[u8]) -> Vec<u8> {
    let (mut bytes, mut plain) = (text.iter(), Vec::with_capacity(text.len()));
    while let Some(byte) = bytes.next() {
        let is_escape = matches!(
            (byte, bytes.as_slice()),
            (b'\\', [next, ..]) if next.is_ascii_punctuation() || next.is_ascii_whitespace()
        );
        plain.extend(if is_escape { bytes.next() } else { Some(byte) });
    }
    plain
}

pub(crate) fn slices(words: &[Vec<u8>]) -> Vec<&[u8]> {
    words.iter().map(Vec::as_slice).collect()
}
