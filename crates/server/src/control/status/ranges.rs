//! The ranges of ordered databases, as the HTTP interface shows them.

use kvorum_kv::ranges::Bounds;
use kvorum_node::status::RangeNote;
use kvorum_secret::to_hex;
use serde::{Deserialize, Serialize};

/// The maximum number of characters that a key range's label shows of each bound.
const LABEL_CHARS_MAX: usize = 24;

/// A key range of a database that is sharded by range, as its shard's primary last reported it.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct RangeInfo {
    pub database: u8,
    /// A short name of the key range for display, such as `i-p` or `user:1..user:5`.
    pub label: String,
    /// The inclusive lower bound, with unprintable bytes escaped.
    pub from: String,
    /// The exclusive upper bound, escaped; empty if unbounded.
    pub to: String,
    /// The range's lower bound in hexadecimal, which sorts in the same order as the keys.
    pub from_hex: String,
    /// The slot that holds the keys of this range.
    pub slot: u16,
    /// The shard that has the slot.
    pub shard: u64,
    pub keys: u64,
    /// Bytes of keys and values.
    pub bytes: u64,
    /// Requests in the last second.
    pub requests_per_second: u64,
    /// True if only an operator may merge this range with the preceding one.
    pub fixed: bool,
    /// True if the range is being split or joined.
    pub walks: bool,
    /// Whether the bounds are withheld, since the caller has not logged in.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub redacted: bool,
}

impl RangeInfo {
    /// Blanks the range's bounds, since they reveal prefixes of keys.
    pub(crate) fn redact(&mut self) {
        // This sorts after all hexadecimal digits, so a tool that looks up a key's range by `from_hex` finds
        // no range instead of a wrong one.
        const PLACEHOLDER: &str = "redacted";
        self.from_hex = PLACEHOLDER.to_owned();
        for bound in [&mut self.from, &mut self.to] {
            if !bound.is_empty() {
                *bound = PLACEHOLDER.to_owned();
            }
        }
        (self.label, self.redacted) = (format!("slot {}", self.slot), true);
    }
}

impl From<&RangeNote> for RangeInfo {
    fn from(note: &RangeNote) -> Self {
        Self {
            database: note.bounds.database,
            label: label_of(&note.bounds),
            from: text_of(&note.bounds.from),
            to: text_of(&note.bounds.to),
            from_hex: to_hex(&note.bounds.from),
            slot: note.slot.get(),
            shard: note.group.get(),
            keys: note.keys,
            bytes: note.bytes,
            requests_per_second: note.load,
            fixed: note.is_fixed,
            walks: note.walks,
            redacted: false,
        }
    }
}

/// Escapes a key for a terminal or a page. Clients choose keys, so no control character may pass.
#[must_use]
pub fn text_of(key: &[u8]) -> String {
    let chunks = key.utf8_chunks();
    chunks
        .map(|chunk| {
            format!(
                "{}{}",
                chunk.valid().escape_debug(),
                chunk.invalid().escape_ascii()
            )
        })
        .collect()
}

/// Returns a key range's short label. A range between single letters is labelled with the first and last
/// initial that it contains, as in `i-p`. An unbounded start counts as `A`, and an unbounded end as `z`.
fn label_of(bounds: &Bounds) -> String {
    let letters = match (&bounds.from[..], &bounds.to[..]) {
        ([], []) => return "all keys".to_owned(),
        ([], [to @ b'B'..=b'Z']) => Some((b'A', to - 1)),
        ([from @ b'A'..=b'Z'], b"a") => Some((*from, b'Z')),
        ([from @ b'a'..=b'z'], []) => Some((*from, b'z')),
        ([from @ b'A'..=b'Z'], [to @ b'A'..=b'Z']) | ([from @ b'a'..=b'z'], [to @ b'a'..=b'z']) => {
            Some((*from, to - 1))
        }
        _ => None,
    };
    let short = |key: &[u8]| match text_of(key) {
        text if text.chars().count() <= LABEL_CHARS_MAX => text,
        text => text.chars().take(LABEL_CHARS_MAX).chain(['…']).collect(),
    };
    match letters {
        Some((first, last)) => format!("{}-{}", char::from(first), char::from(last)),
        None => format!("{}..{}", short(&bounds.from), short(&bounds.to)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn label(from: &[u8], to: &[u8]) -> String {
        label_of(&Bounds::new(0, from, to).expect("keys"))
    }

    #[test]
    fn the_first_ranges_are_named_by_letters() {
        let ends: [&[u8]; 7] = [b"", b"I", b"Q", b"a", b"i", b"q", b""];
        let labels: Vec<String> = ends
            .windows(2)
            .map(|pair| label(pair[0], pair[1]))
            .collect();
        assert_eq!(labels, ["A-H", "I-P", "Q-Z", "a-h", "i-p", "q-z"]);
    }

    #[test]
    fn other_bounds_are_shown_as_text() {
        assert_eq!(label(b"user:1", b""), "user:1..");
        assert_eq!(label(b"\x1b[2J", b"\xff"), "\\u{1b}[2J..\\xff");
        assert_eq!(label(&[b'k'; 99], b"l"), format!("{}…..l", "k".repeat(24)));
    }
}
