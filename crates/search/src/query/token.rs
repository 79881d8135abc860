//! The kind of the next token of a query. It decides how far an operator reaches.
//!
//! Punctuation without a meaning separates words, as it does in documents.

use crate::syntax::Scanner;
use crate::text::is_word_byte;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Token<'a> {
    /// The end of the text, `)` or `=>`.
    End,
    Or,
    Not,
    Optional,
    Phrase,
    /// Digits, perhaps with a minus sign and a fraction.
    Number(&'a [u8]),
    Word(&'a [u8]),
    /// A prefix, suffix or fuzzy word (with `*` or `%`), a `w'...'` wildcard, or a `$parameter`.
    Pattern,
    /// An opening bracket, an `@field` or `ismissing`.
    Other,
}

impl<'a> Token<'a> {
    /// Skips separators, and leaves the scanner before the token.
    pub(super) fn peek(scanner: &mut Scanner<'a>, dialect: u8) -> Self {
        loop {
            scanner.peek();
            return match scanner.rest() {
                [] | [b')', ..] | [b'=', b'>', ..] => Self::End,
                [b'|', ..] => Self::Or,
                [b'~', ..] => Self::Optional,
                text if let Some(number) = leading_number(text) => Self::Number(number),
                [b'-', ..] => Self::Not,
                [b'"', ..] => Self::quoted(*scanner),
                [b'\'', ..] if opens_quote(*scanner, dialect) => Self::quoted(*scanner),
                [b'*' | b'%', ..] => Self::Pattern,
                [b'$', name @ ..] if begins_word(name) => Self::Pattern,
                [b'@', name @ ..] if begins_word(name) => Self::Other,
                [b'(' | b'[' | b']' | b'{' | b'}' | b':' | b';', ..] => Self::Other,
                text if begins_word(text) => Self::word(*scanner),
                _ => {
                    scanner.skip_byte();
                    continue;
                }
            };
        }
    }

    pub(super) fn begins_operand(self) -> bool {
        !matches!(self, Self::End | Self::Or)
    }

    fn quoted(mut scanner: Scanner<'a>) -> Self {
        match scanner.quoted().is_ok() && scanner.accept_adjacent("*") {
            true => Self::Pattern,
            false => Self::Phrase,
        }
    }

    fn word(mut scanner: Scanner<'a>) -> Self {
        if wildcard(&mut scanner).is_some() {
            return Self::Pattern;
        }
        let word = scanner.take_while(is_word_byte);
        if scanner.accept_adjacent("*") {
            Self::Pattern
        } else if word.eq_ignore_ascii_case(b"ismissing") && scanner.accept_all(&["(", "@"]) {
            Self::Other
        } else {
            Self::Word(word)
        }
    }
}

/// Takes `w'pattern'` or `w"pattern"`, if that comes next.
pub(super) fn wildcard<'a>(scanner: &mut Scanner<'a>) -> Option<&'a [u8]> {
    let mut ahead = *scanner;
    if !ahead.accept("w") || !matches!(ahead.rest(), [b'\'' | b'"', ..]) {
        return None;
    }
    let pattern = ahead.quoted().ok()??;
    *scanner = ahead;
    Some(pattern)
}

fn begins_word(text: &[u8]) -> bool {
    matches!(text, [b'\\', _, ..]) || text.first().copied().is_some_and(is_word_byte)
}

/// Returns whether a `'` opens a string, and is no apostrophe. In dialect 1 only `''` is a string.
fn opens_quote(mut scanner: Scanner<'_>, dialect: u8) -> bool {
    if scanner.previous().is_some_and(is_word_byte) {
        return false;
    }
    match dialect {
        1 => scanner.accept_adjacent("''") && !begins_word(scanner.rest()),
        _ => scanner.quoted().is_ok(),
    }
}

/// The number at the start of a text, unless it is only the start of a word or a pattern.
fn leading_number(text: &[u8]) -> Option<&[u8]> {
    let digits_end = |start: usize| {
        let digits = text[start..]
            .iter()
            .take_while(|byte| byte.is_ascii_digit());
        Some(start + digits.count()).filter(|end| *end > start)
    };
    let whole = digits_end(usize::from(text.starts_with(b"-")))?;
    let fraction = (text[whole..].starts_with(b".")).then(|| digits_end(whole + 1));
    let mut ends = fraction.flatten().into_iter().chain([whole]);
    let end = ends.find(|end| !begins_word(&text[*end..]) && !text[*end..].starts_with(b"*"))?;
    Some(&text[..end])
}
