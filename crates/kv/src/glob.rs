//! Glob patterns for KEYS, SCAN and CONFIG GET: `*`, `?`, `[a-z]`, `[^a]`, and `\` to escape a character.
//!
//! On a mismatch, the matcher backtracks to the last star and lets it consume one more byte. That needs no
//! recursion, and takes at most the product of the lengths, whatever the pattern. For a key of 64 KiB that
//! can be seconds, so a [`Trial`] can pause in the middle of a text and resume.

use crate::limits::VALUE_BYTES_MAX;

/// The longest pattern for names (of settings or commands, which are short). A longer one matches nothing.
const NAME_PATTERN_BYTES_MAX: usize = 1024;

/// Returns true if a pattern matches a whole name, such as that of a setting, byte by byte.
#[must_use]
pub fn matches(pattern: &[u8], name: &[u8]) -> bool {
    let found = || Trial::default().go_on(pattern, name, &mut { u64::MAX });
    pattern.len() <= NAME_PATTERN_BYTES_MAX && found() == Some(true)
}

#[must_use]
pub fn matches_ignoring_case(pattern: &[u8], name: &[u8]) -> bool {
    pattern.len() <= NAME_PATTERN_BYTES_MAX
        && matches(&pattern.to_ascii_lowercase(), &name.to_ascii_lowercase())
}

/// The work limit of glob matching for a request that cannot pause, in pattern bytes examined over all texts:
/// a fraction of a second. A benign pattern needs one or two per byte of text. More is refused.
pub(crate) const STEPS_AT_ONCE: u64 = 4 * VALUE_BYTES_MAX as u64;

/// The resumable state of matching one text against a glob pattern.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Trial {
    /// The current offsets in the pattern and in the text.
    at: usize,
    read: usize,
    /// The position in the pattern after the last star, and the end of the text that the star has matched.
    star: Option<(usize, usize)>,
}

impl Trial {
    /// Continues matching, and deducts the pattern bytes examined from `steps`; it always makes progress.
    /// Returns whether the text matches, or `None` if `steps` ran out: then call it again with the same
    /// pattern and text.
    pub(crate) fn go_on(&mut self, pattern: &[u8], text: &[u8], steps: &mut u64) -> Option<bool> {
        loop {
            let (is_match, len) = match (&pattern[self.at..], text.get(self.read)) {
                ([b'*'], _) | ([], None) => return Some(true),
                ([b'*', ..], _) => {
                    self.star = Some((self.at + 1, self.read));
                    (true, 0)
                }
                // The text is exhausted. Backtracking cannot help, since it leaves even fewer bytes.
                (_, None) => return Some(false),
                (rest, Some(byte)) => one(rest, *byte),
            };
            if is_match {
                self.at += len.max(1);
                self.read += usize::from(len > 0);
            } else if let Some((after, taken)) = &mut self.star {
                // Backtrack: the last star consumes one more byte. Earlier stars never need to.
                *taken += 1;
                (self.at, self.read) = (*after, *taken);
            } else {
                return Some(false);
            }
            *steps = steps.saturating_sub(len.max(1) as u64);
            if *steps == 0 {
                return None;
            }
        }
    }
}

/// Matches a text without pausing. Returns `None` if that exhausts `steps`, a budget that all texts of a
/// request share.
pub fn matches_within(pattern: &[u8], text: &[u8], steps: &mut u64) -> Option<bool> {
    Trial::default().go_on(pattern, text, steps)
}

/// Returns the literal prefix that all texts matching the pattern share.
pub(crate) fn prefix_of(mut pattern: &[u8]) -> Vec<u8> {
    let mut prefix = Vec::new();
    while prefix.len() < NAME_PATTERN_BYTES_MAX {
        match pattern {
            [] | [b'*' | b'?' | b'[', ..] => break,
            [b'\\', literal, rest @ ..] | [literal, rest @ ..] => {
                prefix.push(*literal);
                pattern = rest;
            }
        }
    }
    prefix
}

/// Returns the literal pieces of a glob pattern. Every matching name contains them in this order, and begins
/// with the first. Only the first may be empty. `None` if the pattern is too long to match any name.
#[must_use]
pub fn literals_of(mut pattern: &[u8]) -> Option<Vec<Vec<u8>>> {
    if pattern.len() > NAME_PATTERN_BYTES_MAX {
        return None;
    }
    let (mut runs, mut run) = (Vec::new(), Vec::new());
    loop {
        match pattern {
            [] | [b'*' | b'?' | b'[', ..] => {
                if runs.is_empty() || !run.is_empty() {
                    runs.push(std::mem::take(&mut run));
                }
            }
            [b'\\', literal, ..] | [literal, ..] => run.push(*literal),
        }
        if pattern.is_empty() {
            return Some(runs);
        }
        pattern = &pattern[one(pattern, 0).1..];
    }
}

/// Matches the pattern's first element against a byte. Returns the result and the element's length.
fn one(pattern: &[u8], byte: u8) -> (bool, usize) {
    match pattern {
        [] => (false, 1),
        [b'?', ..] => (true, 1),
        [b'[', ..] => class(pattern, byte),
        [b'\\', literal, ..] => (*literal == byte, 2),
        [literal, ..] => (*literal == byte, 1),
    }
}

/// As [`one`], for a class such as `[a-z]`. An unclosed class extends to the end of the pattern.
fn class(pattern: &[u8], byte: u8) -> (bool, usize) {
    let negated = pattern.get(1) == Some(&b'^');
    let mut at = if negated { 2 } else { 1 };
    let mut found = false;
    loop {
        match &pattern[at..] {
            [] => break,
            [b']', ..] => {
                at += 1;
                break;
            }
            [b'\\', literal, ..] => {
                found |= *literal == byte;
                at += 2;
            }
            [low, b'-', high, ..] => {
                found |= (*low.min(high)..=*low.max(high)).contains(&byte);
                at += 3;
            }
            [literal, ..] => {
                found |= *literal == byte;
                at += 1;
            }
        }
    }
    (found != negated, at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns() {
        for (pattern, text, expected) in [
            ("*", "", true),
            ("", "", true),
            ("", "a", false),
            ("a*", "abc", true),
            ("*c", "abc", true),
            ("a*b*c", "axxbyyc", true),
            ("a*b*c", "axxbyy", false),
            ("?", "a", true),
            ("?", "", false),
            ("h[ae]llo", "hello", true),
            ("h[ae]llo", "hillo", false),
            ("h[^e]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-c]t", "hbt", true),
            ("h[c-a]t", "hbt", true),
            ("h[a-c]t", "hdt", false),
            ("[a-]", "^", true),
            ("[a-]", "-", false),
            ("[a\\]b]", "]", true),
            ("[]", "a", false),
            ("[abc", "b", true),
            ("\\*", "*", true),
            ("\\*", "a", false),
            ("a\\", "a\\", true),
            ("**a**", "bab", true),
            ("A", "a", false),
            ("a*bc", "abcb", false),
            ("a*bc", "abcbc", true),
            ("*[^b]", "ab", false),
        ] {
            let given = matches(pattern.as_bytes(), text.as_bytes());
            assert_eq!(given, expected, "{pattern:?} on {text:?}");
            // Pausing after every step must give the same result.
            let mut trial = Trial::default();
            let step = || trial.go_on(pattern.as_bytes(), text.as_bytes(), &mut 1);
            let given = std::iter::repeat_with(step).flatten().next();
            assert_eq!(given, Some(expected), "{pattern:?} on {text:?} in steps");
        }
        assert!(matches_ignoring_case(b"MAX[M-N]*", b"maxmemory"));
    }

    #[test]
    fn many_stars_end_soon() {
        let pattern = b"a*".repeat(60);
        let text = [&b"a".repeat(5000)[..], b"b"].concat();
        assert!(!matches(&[&pattern[..], b"c"].concat(), &text));
    }

    #[test]
    fn what_takes_long_can_be_left_and_gone_on_with() {
        let pattern = [b"*", &b"a".repeat(500)[..], b"b"].concat();
        let (text, mut trial, mut times) = (b"a".repeat(5000), Trial::default(), 1);
        let found = loop {
            match trial.go_on(&pattern, &text, &mut { 10_000 }) {
                None => times += 1,
                Some(found) => break found,
            }
        };
        assert!(!found);
        assert!((200..=260).contains(&times), "{times} times");
    }
}
