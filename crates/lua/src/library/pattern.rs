//! Lua patterns, for `string.find` and related functions (Lua 5.1 reference manual, 5.4.1).

use std::ops::Range;

/// The most captures in a pattern.
const CAPTURES_MAX: usize = 32;

/// The deepest recursion of the pattern matcher.
const DEPTH_MAX: u32 = 200;

/// A part of the text that a pattern captured.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Capture {
    Text(Range<usize>),
    /// `()`: a position capture.
    Position(usize),
    Open(usize),
}

pub(super) struct Matcher<'a> {
    text: &'a [u8],
    pattern: &'a [u8],
    pub(super) captures: Vec<Capture>,
    depth: u32,
    /// The number of steps that the matcher has taken; `steps_max` is the limit.
    pub(super) steps: usize,
    steps_max: usize,
}

type Found<T> = Result<Option<T>, &'static str>;

impl<'a> Matcher<'a> {
    pub(super) fn new(text: &'a [u8], pattern: &'a [u8], steps_max: usize) -> Self {
        Self {
            text,
            pattern,
            captures: Vec::new(),
            depth: 0,
            steps: 0,
            steps_max,
        }
    }

    /// Matches the pattern at offset `at`, and returns the end of the match.
    pub(super) fn match_at(&mut self, at: usize) -> Found<usize> {
        self.captures.clear();
        self.depth = 0;
        self.go(at, 0)
    }

    /// Returns the first match at or after offset `from`.
    pub(super) fn find(&mut self, from: usize) -> Found<Range<usize>> {
        let mut begin = from;
        let is_anchored = self.pattern.first() == Some(&b'^');
        if is_anchored {
            self.pattern = &self.pattern[1..];
        }
        loop {
            if let Some(end) = self.match_at(begin)? {
                return Ok(Some(begin..end));
            }
            begin += 1;
            if is_anchored || begin > self.text.len() {
                return Ok(None);
            }
        }
    }

    fn step(&mut self) -> Result<(), &'static str> {
        self.steps += 1;
        match self.steps > self.steps_max {
            true => Err("pattern took more time than a script may have"),
            false => Ok(()),
        }
    }

    fn go(&mut self, at: usize, part: usize) -> Found<usize> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err("pattern too complex");
        }
        let end = self.parts(at, part);
        self.depth -= 1;
        end
    }

    /// Matches the pattern from offset `part` on against the text from offset `at` on.
    fn parts(&mut self, mut at: usize, mut part: usize) -> Found<usize> {
        loop {
            self.step()?;
            match &self.pattern[part..] {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'(', b')', ..] => return self.capture(Capture::Position(at), at, part + 2),
                [b'(', ..] => return self.capture(Capture::Open(at), at, part + 1),
                [b')', ..] => return self.close(at, part + 1),
                [b'%', b'b', open, close, ..] => match self.balanced(at, *open, *close) {
                    Some(end) => (at, part) = (end, part + 4),
                    None => return Ok(None),
                },
                [b'%', b'b', ..] => return Err("unbalanced pattern"),
                [b'%', b'f', ..] => {
                    if self.pattern.get(part + 2) != Some(&b'[') {
                        return Err("missing '[' after '%f' in pattern");
                    }
                    let end = self.part_end(part + 2)?;
                    let before = at.checked_sub(1).map_or(0, |before| self.text[before]);
                    let here = self.text.get(at).copied().unwrap_or(0);
                    if self.is_in(before, part + 2, end) || !self.is_in(here, part + 2, end) {
                        return Ok(None);
                    }
                    part = end;
                }
                [b'%', digit, ..] if digit.is_ascii_digit() => match self.same_again(at, *digit)? {
                    Some(end) => (at, part) = (end, part + 2),
                    None => return Ok(None),
                },
                _ => {
                    let end = self.part_end(part)?;
                    match self.pattern.get(end) {
                        Some(b'?') => {
                            if self.is_one(at, part, end)
                                && let Some(end) = self.go(at + 1, end + 1)?
                            {
                                return Ok(Some(end));
                            }
                            part = end + 1;
                        }
                        Some(b'*') => return self.most(at, 0, part, end),
                        Some(b'+') => return self.most(at, 1, part, end),
                        Some(b'-') => return self.fewest(at, part, end),
                        _ if self.is_one(at, part, end) => (at, part) = (at + 1, end),
                        _ => return Ok(None),
                    }
                }
            }
        }
    }

    fn capture(&mut self, capture: Capture, at: usize, part: usize) -> Found<usize> {
        if self.captures.len() >= CAPTURES_MAX {
            return Err("too many captures");
        }
        let count = self.captures.len();
        self.captures.push(capture);
        let end = self.go(at, part)?;
        if end.is_none() {
            self.captures.truncate(count);
        }
        Ok(end)
    }

    fn close(&mut self, at: usize, part: usize) -> Found<usize> {
        let is_open = |capture: &Capture| matches!(capture, Capture::Open(_));
        let last = self.captures.iter().rposition(is_open);
        let last = last.ok_or("invalid pattern capture")?;
        let Capture::Open(begin) = self.captures[last] else {
            return Err("invalid pattern capture");
        };
        self.captures[last] = Capture::Text(begin..at);
        let end = self.go(at, part)?;
        if end.is_none() {
            self.captures[last] = Capture::Open(begin);
        }
        Ok(end)
    }

    fn balanced(&mut self, at: usize, open: u8, close: u8) -> Option<usize> {
        if self.text.get(at) != Some(&open) {
            return None;
        }
        let mut depth = 1;
        for (index, byte) in self.text.iter().enumerate().skip(at + 1) {
            self.steps += 1;
            if *byte == close {
                depth -= 1;
                if depth == 0 {
                    return Some(index + 1);
                }
            } else if *byte == open {
                depth += 1;
            }
        }
        None
    }

    fn same_again(&mut self, at: usize, digit: u8) -> Found<usize> {
        let capture = usize::from(digit).checked_sub(usize::from(b'1'));
        let capture = capture.and_then(|index| self.captures.get(index));
        let Some(Capture::Text(range)) = capture else {
            return Err("invalid capture index");
        };
        self.steps += range.len();
        let text = &self.text[range.clone()];
        Ok(self.text[at..].starts_with(text).then_some(at + text.len()))
    }

    /// Matches a greedy repetition: as many as possible, backtracking if the rest does not match.
    fn most(&mut self, at: usize, least: usize, part: usize, end: usize) -> Found<usize> {
        let mut count = 0;
        while self.is_one(at + count, part, end) {
            self.step()?;
            count += 1;
        }
        while count >= least {
            if let Some(end) = self.go(at + count, end + 1)? {
                return Ok(Some(end));
            }
            if count == 0 {
                break;
            }
            count -= 1;
        }
        Ok(None)
    }

    /// Matches a lazy repetition (`-`): as few characters as let the rest of the pattern match.
    fn fewest(&mut self, mut at: usize, part: usize, end: usize) -> Found<usize> {
        loop {
            if let Some(end) = self.go(at, end + 1)? {
                return Ok(Some(end));
            }
            if !self.is_one(at, part, end) {
                return Ok(None);
            }
            at += 1;
        }
    }

    /// Returns the end of the single-character class that starts at `part`, without any quantifier.
    fn part_end(&mut self, part: usize) -> Result<usize, &'static str> {
        match &self.pattern[part..] {
            [b'%'] => Err("malformed pattern (ends with '%')"),
            [b'%', ..] => Ok(part + 2),
            [b'[', ..] => {
                let mut at = part + 1;
                if self.pattern.get(at) == Some(&b'^') {
                    at += 1;
                }
                // A `]` that comes first in a set is a literal.
                loop {
                    at += match &self.pattern[at.min(self.pattern.len())..] {
                        [] => return Err("malformed pattern (missing ']')"),
                        [b'%', _, ..] => 2,
                        _ => 1,
                    };
                    if self.pattern.get(at) == Some(&b']') {
                        self.steps += (at - part) / 4;
                        return Ok(at + 1);
                    }
                }
            }
            _ => Ok(part + 1),
        }
    }

    fn is_one(&mut self, at: usize, part: usize, end: usize) -> bool {
        let Some(&byte) = self.text.get(at) else {
            return false;
        };
        match self.pattern[part] {
            b'.' => true,
            b'%' => is_of_class(byte, self.pattern[part + 1]),
            b'[' => self.is_in(byte, part, end),
            literal => literal == byte,
        }
    }

    /// Returns true if `byte` is in the set `[...]` that spans `part..end` of the pattern.
    fn is_in(&mut self, byte: u8, part: usize, end: usize) -> bool {
        self.steps += (end - part) / 4;
        let mut set = &self.pattern[part + 1..end - 1];
        let mut is_in = true;
        if let [b'^', rest @ ..] = set {
            (set, is_in) = (rest, false);
        }
        loop {
            let (is_it, rest) = match set {
                [] => return !is_in,
                [b'%', class, rest @ ..] => (is_of_class(byte, *class), rest),
                [first, b'-', last, rest @ ..] => ((*first..=*last).contains(&byte), rest),
                [one, rest @ ..] => (*one == byte, rest),
            };
            if is_it {
                return is_in;
            }
            set = rest;
        }
    }
}

fn is_of_class(byte: u8, class: u8) -> bool {
    let is_it = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => byte.is_ascii_whitespace() || byte == 0x0b,
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return class == byte,
    };
    is_it == class.is_ascii_lowercase()
}
