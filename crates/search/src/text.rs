//! Words, stems, and the patterns that match them.
//!
//! Documents and queries go through the same functions. Text need not be UTF-8: other bytes match as they
//! are, but have no case beyond ASCII and no stem.

use rust_stemmers::{Algorithm, Stemmer};

use crate::error::Result;
use crate::limits::PATTERN_BYTES_MAX;
use crate::syntax::{Scanner, name_of, named, unescape};

/// Redis's default stop words, in sorted order.
pub(crate) const STOPWORDS: &[&str] = &[
    "a", "an", "and", "are", "as", "at", "be", "but", "by", "for", "if", "in", "into", "is", "it",
    "no", "not", "of", "on", "or", "such", "that", "the", "their", "then", "there", "these",
    "they", "this", "to", "was", "will", "with",
];

/// The languages that have a stemmer. Greek is left out, since its stemmer panics on some words.
const LANGUAGES: &[(&str, Algorithm)] = &[
    ("arabic", Algorithm::Arabic),
    ("danish", Algorithm::Danish),
    ("dutch", Algorithm::Dutch),
    ("english", Algorithm::English),
    ("finnish", Algorithm::Finnish),
    ("french", Algorithm::French),
    ("german", Algorithm::German),
    ("hungarian", Algorithm::Hungarian),
    ("italian", Algorithm::Italian),
    ("norwegian", Algorithm::Norwegian),
    ("portuguese", Algorithm::Portuguese),
    ("romanian", Algorithm::Romanian),
    ("russian", Algorithm::Russian),
    ("spanish", Algorithm::Spanish),
    ("swedish", Algorithm::Swedish),
    ("tamil", Algorithm::Tamil),
    ("turkish", Algorithm::Turkish),
];

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Language(Algorithm);

impl Language {
    pub(crate) const ENGLISH: Self = Self(Algorithm::English);

    pub(crate) fn parse(name: &[u8]) -> Result<Self> {
        named(LANGUAGES, "LANGUAGE", name).map(Self)
    }

    pub(crate) fn name(self) -> &'static str {
        name_of(LANGUAGES, &self.0)
    }

    /// The stem of a word in lower case, unless the word is its own stem.
    pub(crate) fn stem(self, word: &[u8]) -> Option<Vec<u8>> {
        let word = str::from_utf8(word)
            .ok()
            .filter(|word| word.len() <= PATTERN_BYTES_MAX)?;
        let stem = Stemmer::create(self.0).stem(word);
        (stem != word && !stem.is_empty()).then(|| stem.into_owned().into_bytes())
    }
}

/// A condition on one word or tag.
#[derive(Clone, Debug)]
pub(crate) enum Pattern {
    Exact(Vec<u8>),
    Prefix(Vec<u8>),
    Suffix(Vec<u8>),
    Infix(Vec<u8>),
    /// `*` stands for any characters, `?` for one, and a backslash escapes.
    Wildcard(Vec<u8>),
    /// A word, and the greatest Levenshtein distance from it.
    Fuzzy(Vec<u8>, usize),
}

impl Pattern {
    pub(crate) fn with_stars(before: bool, text: Vec<u8>, behind: bool) -> Self {
        match (before, behind) {
            (false, false) => Self::Exact(text),
            (false, true) => Self::Prefix(text),
            (true, false) => Self::Suffix(text),
            (true, true) => Self::Infix(text),
        }
    }

    /// The bytes with which every match begins.
    pub(crate) fn prefix(&self) -> &[u8] {
        match self {
            Self::Exact(text) | Self::Prefix(text) => text,
            Self::Wildcard(text) => text
                .split(|byte| b"*?\\".contains(byte))
                .next()
                .unwrap_or_default(),
            _ => &[],
        }
    }

    /// Returns how many times [`Self::matches`] may read each byte of a word.
    pub(crate) fn passes(&self) -> usize {
        match self {
            Self::Infix(text) | Self::Wildcard(text) | Self::Fuzzy(text, _) => text.len(),
            _ => 1,
        }
    }

    pub(crate) fn matches(&self, word: &[u8]) -> bool {
        match self {
            Self::Exact(text) => word == text,
            Self::Prefix(text) => word.starts_with(text),
            Self::Suffix(text) => word.ends_with(text),
            Self::Infix(text) => (0..=word.len()).any(|at| word[at..].starts_with(text)),
            Self::Wildcard(text) => matches_wildcard(text, word),
            Self::Fuzzy(text, edits) => is_within_edits(text, word, *edits),
        }
    }
}

pub(crate) fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

pub(crate) fn lowercase(text: &[u8]) -> Vec<u8> {
    str::from_utf8(text).map_or_else(
        |_| text.to_ascii_lowercase(),
        |text| text.to_lowercase().into_bytes(),
    )
}

/// The words of a text, in lower case. Punctuation separates them unless a backslash escapes it.
pub(crate) fn tokenize(text: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let mut scanner = Scanner::new(text);
    std::iter::from_fn(move || {
        loop {
            scanner.peek()?;
            match scanner.take_while(is_word_byte) {
                [] => scanner.skip_byte(),
                word => return Some(lowercase(&unescape(word))),
            }
        }
    })
}

/// Splits `text` into UTF-8 characters, without validating them.
pub(crate) fn characters(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.chunk_by(|_, next| next & 0xc0 == 0x80)
}

/// Returns whether `word` matches `pattern`. Backtracks only to the last `*`, so the time is at most the
/// product of their lengths.
fn matches_wildcard(mut pattern: &[u8], mut word: &[u8]) -> bool {
    let first_len = |text: &[u8]| characters(text).next().map_or(0, <[u8]>::len);
    let mut last_star = None;
    while let Some(next) = word.first() {
        let advanced = match pattern {
            [b'*', rest @ ..] => Some(*last_star.insert((rest, word))),
            [b'?', rest @ ..] => Some((rest, &word[first_len(word)..])),
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => {
                (byte == next).then(|| (rest, &word[1..]))
            }
            [] => None,
        };
        (pattern, word) = match (advanced, last_star) {
            (Some(advanced), _) => advanced,
            (None, Some((rest, from))) => *last_star.insert((rest, &from[first_len(from)..])),
            (None, None) => return false,
        };
    }
    pattern.iter().all(|byte| *byte == b'*')
}

fn is_within_edits(one: &[u8], other: &[u8], edits: usize) -> bool {
    let len = characters(other).count();
    if characters(one).count().abs_diff(len) > edits {
        return false;
    }
    let mut distances: Vec<usize> = (0..=len).collect();
    for left in characters(one) {
        let mut diagonal = distances[0];
        distances[0] += 1;
        for (at, right) in characters(other).enumerate() {
            let replaced = diagonal + usize::from(left != right);
            diagonal = distances[at + 1];
            distances[at + 1] = replaced.min(diagonal + 1).min(distances[at] + 1);
        }
    }
    distances[len] <= edits
}
