//! The cursor with which commands parse their options.
//!
//! ```text
//! let mut rest = args.cursor_from(2);
//! while let Some(option) = rest.keyword() {
//!     match &*option {
//!         b"rev" => is_reversed = true,
//!         b"count" => count = rest.integer()?,
//!         _ => return Err(SYNTAX),
//!     }
//! }
//! ```
//!
//! Keywords match in any case, and nothing is allocated.

use std::marker::PhantomData;
use std::ops::Deref;

use crate::args::Args;
use crate::number::parse_integer;

/// A cursor over the unread arguments of a command. As an iterator, it consumes them one by one.
#[derive(Clone, Copy, Debug)]
pub struct ArgCursor<'a, L = Args<'a>>(L, PhantomData<&'a [u8]>);

/// A list that [`ArgCursor`] can read: [`Args`], or a slice of byte strings.
pub trait ArgList<'a>: Copy {
    fn split_first(self) -> Option<(&'a [u8], Self)>;
    fn split(self, count: usize) -> Option<(Self, Self)>;
}

impl<'a> ArgList<'a> for Args<'a> {
    #[inline]
    fn split_first(self) -> Option<(&'a [u8], Self)> {
        Some((self.iter().next()?, self.skip(1)))
    }

    fn split(self, count: usize) -> Option<(Self, Self)> {
        Some((self.part(0, count)?, self.skip(count)))
    }
}

impl<'a> ArgList<'a> for &'a [&'a [u8]] {
    fn split_first(self) -> Option<(&'a [u8], Self)> {
        Some((self.first()?, &self[1..]))
    }

    fn split(self, count: usize) -> Option<(Self, Self)> {
        self.split_at_checked(count)
    }
}

impl<'a, L: ArgList<'a>> ArgCursor<'a, L> {
    pub fn new(args: L) -> Self {
        Self(args, PhantomData)
    }

    pub fn rest(&self) -> L {
        self.0
    }

    pub fn peek(&self) -> Option<&'a [u8]> {
        Some(self.0.split_first()?.0)
    }

    pub fn has(&self, count: usize) -> bool {
        self.0.split(count).is_some()
    }

    /// Consumes the next argument, and returns it for a `match` on lower-case names.
    pub fn keyword(&mut self) -> Option<Keyword<'a>> {
        self.next().map(Keyword::of)
    }

    /// Consumes the next argument if it is `keyword` in any case, and returns whether it was.
    pub fn accept(&mut self, keyword: &str) -> bool {
        let is_keyword = |arg: &[u8]| arg.eq_ignore_ascii_case(keyword.as_bytes());
        self.peek().is_some_and(is_keyword) && self.next().is_some()
    }

    pub fn value(&mut self) -> Result<&'a [u8], BadOption> {
        self.next().ok_or(BadOption::Syntax)
    }

    /// Consumes the next argument as the value of an option, which must be an integer.
    pub fn integer(&mut self) -> Result<i64, BadOption> {
        parse_integer(self.value()?).ok_or(BadOption::NotAnInteger)
    }

    /// Consumes `count` arguments, or none if fewer are left.
    pub fn values(&mut self, count: usize) -> Option<L> {
        let (taken, rest) = self.0.split(count)?;
        self.0 = rest;
        Some(taken)
    }
}

impl<'a, L: ArgList<'a>> Iterator for ArgCursor<'a, L> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let (arg, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(arg)
    }
}

/// The size of a [`Keyword`]'s buffer, longer than the name of any option.
const KEYWORD_BYTES: usize = 32;

/// A command argument that dereferences to its lower-case bytes, for a `match` on option names. An argument
/// that is longer than any option name dereferences to an empty slice, and so matches none.
#[derive(Clone, Copy, Debug)]
pub struct Keyword<'a> {
    /// The argument as the client sent it.
    pub text: &'a [u8],
    lower: [u8; KEYWORD_BYTES],
}

impl<'a> Keyword<'a> {
    #[must_use]
    #[inline]
    pub fn of(text: &'a [u8]) -> Self {
        let mut lower = [0; KEYWORD_BYTES];
        for (lower, byte) in lower.iter_mut().zip(text) {
            *lower = byte.to_ascii_lowercase();
        }
        Self { text, lower }
    }
}

impl Deref for Keyword<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        self.lower.get(..self.text.len()).unwrap_or_default()
    }
}

/// Why the value of an option is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BadOption {
    /// The value is missing.
    Syntax,
    /// The value is not an integer of 64 bits.
    NotAnInteger,
}

impl BadOption {
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::Syntax => "ERR syntax error",
            Self::NotAnInteger => "ERR value is not an integer or out of range",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ArgsBuf;

    #[test]
    fn options_match_in_any_case_and_values_keep_theirs() {
        let request: ArgsBuf = "X Rev COUNT 3 Match aB limit x".split(' ').collect();
        let mut args = request.as_args().cursor_from(1);
        assert!(!args.accept("count"));
        assert!(args.accept("rev"));
        assert_eq!(args.keyword().as_deref(), Some(&b"count"[..]));
        assert_eq!(args.integer(), Ok(3));
        assert_eq!(args.keyword().unwrap().text, b"Match");
        assert_eq!(args.value(), Ok(&b"aB"[..]));
        assert!(args.has(2) && !args.has(3));
        assert_eq!(args.values(3), None);
        assert_eq!(args.values(1).unwrap().get(0), b"limit");
        assert_eq!(args.integer(), Err(BadOption::NotAnInteger));
        assert_eq!(args.integer(), Err(BadOption::Syntax));
        assert_eq!(request.as_args().cursor_from(9).peek(), None);
    }

    #[test]
    fn a_long_word_is_not_cut_to_a_keyword() {
        assert_eq!(*Keyword::of(&[b'A'; KEYWORD_BYTES]), [b'a'; KEYWORD_BYTES]);
        assert!(Keyword::of(&[b'A'; KEYWORD_BYTES + 1]).is_empty());
    }
}
