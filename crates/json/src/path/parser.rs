//! The syntax of paths.
//!
//! ```text
//! path      "$" segment* | "." | name? segment*
//! segment   ("." | "..") (name | "*" | brackets) | brackets
//! brackets  "[" selector ("," selector)* "]"
//! selector  string | integer | integer? ":" integer? (":" integer?)? | "*" | "?" any
//! any       all ("||" all)*
//! all       test ("&&" test)*
//! test      "(" any ")" | "!" test | operand (("==" | "!=" | "<=" | ">=" | "<" | ">" | "=~") operand)?
//! operand   ("@" | "$") segment* | string | number | "true" | "false" | "null"
//! ```

use std::cmp::Ordering;

use super::filter::{Filter, Term};
use super::pattern::Pattern;
use super::{Path, Segment, Selector};
use crate::error::Error;
use crate::limits::{FILTER_DEPTH_MAX, PATH_BYTES_MAX, PATTERN_UNITS_MAX, VISIT_UNITS};
use crate::text::{put_string, unescape};

type Parsed<T> = Result<T, &'static str>;
type Accepts = fn(Ordering) -> bool;

const COMPARISONS: [(&str, Accepts); 5] = [
    ("==", Ordering::is_eq),
    ("<=", Ordering::is_le),
    (">=", Ordering::is_ge),
    ("<", Ordering::is_lt),
    (">", Ordering::is_gt),
];

pub(super) fn parse(text: &[u8]) -> Result<Path, Error> {
    let mut parser = Parser {
        rest: text,
        depth: 0,
        units: text.len() as u64 * VISIT_UNITS,
    };
    let is_legacy = !matches!(text, [b'$'] | [b'$', b'.' | b'[' | b' ', ..]);
    match parser.path(is_legacy) {
        Ok(segments) => Ok(Path {
            segments,
            is_legacy,
            parse_units: parser.units,
        }),
        Err(what) => Err(Error::Path {
            what,
            column: text.len() - parser.rest.len() + 1,
        }),
    }
}

struct Parser<'a> {
    rest: &'a [u8],
    /// The nesting depth of filter tests; 0 outside filters.
    depth: usize,
    units: u64,
}

impl<'a> Parser<'a> {
    fn path(&mut self, is_legacy: bool) -> Parsed<Vec<Segment>> {
        let mut segments = Vec::new();
        match self.rest {
            b"." | b"$" => return Ok(segments),
            text if text.len() > PATH_BYTES_MAX => return Err("more than 64 KiB"),
            text if std::str::from_utf8(text).is_err() => return Err("invalid UTF-8"),
            [_, rest @ ..] if !is_legacy => self.rest = rest,
            [b'.' | b'[', ..] => {}
            _ => segments.push(self.behind_dot()?),
        }
        let segments = self.segments(segments)?;
        match self.rest {
            [] => Ok(segments),
            _ => Err("expected `.` or `[`; put an unusual name in brackets and quotes"),
        }
    }

    fn take(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_ascii_start();
        self.rest
            .strip_prefix(token.as_bytes())
            .inspect(|rest| self.rest = rest)
            .is_some()
    }

    fn take_while(&mut self, holds: impl Fn(&u8) -> bool) -> &'a [u8] {
        let text = self.rest.trim_ascii_start();
        let (taken, rest) = text.split_at(text.iter().take_while(|byte| holds(byte)).count());
        self.rest = rest;
        taken
    }

    fn list<T>(&mut self, separator: &str, one: fn(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        let mut all = vec![one(self)?];
        while self.take(separator) {
            all.push(one(self)?);
        }
        Ok(all)
    }

    fn segments(&mut self, mut all: Vec<Segment>) -> Parsed<Vec<Segment>> {
        loop {
            if self.take("..") {
                all.push(Segment::Descendants);
            } else if !self.take(".") && !self.rest.starts_with(b"[") {
                return Ok(all);
            }
            all.push(self.behind_dot()?);
        }
    }

    fn behind_dot(&mut self) -> Parsed<Segment> {
        if self.take("[") {
            let selectors = self.list(",", Self::selector)?;
            return match <[Selector; 1]>::try_from(selectors) {
                _ if !self.take("]") => Err("expected `]`"),
                Ok([selector]) => Ok(Segment::Select(selector)),
                Err(selectors) => Ok(Segment::Union(selectors)),
            };
        }
        if self.take("*") {
            return Ok(Segment::Select(Selector::Wildcard));
        }
        let is_in_filter = self.depth > 0;
        let name = self.take_while(|byte| match byte {
            ..=b' ' | b'.' | b'[' | b']' | b'(' | b')' | b'*' | b'?' | b',' | b'"' | b'\'' => false,
            b'=' | b'!' | b'<' | b'>' | b'&' | b'|' => !is_in_filter,
            _ => true,
        });
        match name {
            [] => Err("expected a name, `*` or `[`"),
            name => Ok(Segment::Select(Selector::Name(canonical(name)))),
        }
    }

    fn selector(&mut self) -> Parsed<Selector> {
        if self.take("*") {
            return Ok(Selector::Wildcard);
        } else if self.take("?") {
            return Ok(Selector::Filter(Box::new(self.any()?)));
        } else if let Some(name) = self.string()? {
            return Ok(Selector::Name(canonical(&unescape(name))));
        }
        let start = self.integer()?;
        if !self.take(":") {
            return start
                .map(Selector::Index)
                .ok_or("expected an index, a quoted name, `*` or `?`");
        }
        let (start, end) = (start.unwrap_or(0), self.integer()?.unwrap_or(i64::MAX));
        match if self.take(":") {
            self.integer()?
        } else {
            None
        } {
            Some(..=0) => Err("the step of a slice must be positive"),
            step => Ok(Selector::Slice {
                start,
                end,
                step: step.unwrap_or(1) as usize,
            }),
        }
    }

    fn integer(&mut self) -> Parsed<Option<i64>> {
        match self.take_while(|byte| matches!(byte, b'-' | b'0'..=b'9')) {
            [] => Ok(None),
            digits => String::from_utf8_lossy(digits)
                .parse()
                .map(Some)
                .or(Err("invalid index")),
        }
    }

    /// Consumes a single- or double-quoted string if one comes next, and returns it with its quotes.
    fn string(&mut self) -> Parsed<Option<&'a [u8]>> {
        self.rest = self.rest.trim_ascii_start();
        let [quote @ (b'"' | b'\''), ..] = self.rest else {
            return Ok(None);
        };
        let mut at = 1;
        while self.rest.get(at).ok_or("unclosed string")? != quote {
            at += 1 + usize::from(self.rest[at] == b'\\');
        }
        Ok(self.rest.split_off(..=at))
    }

    fn any(&mut self) -> Parsed<Filter> {
        let all = |parser: &mut Self| Ok(joined(parser.list("&&", Self::test)?, Filter::All));
        Ok(joined(self.list("||", all)?, Filter::Any))
    }

    fn test(&mut self) -> Parsed<Filter> {
        self.depth += 1;
        let filter = if self.depth > FILTER_DEPTH_MAX {
            return Err("filters are nested more than 16 deep");
        } else if self.take("(") {
            let inner = self.any()?;
            self.take(")").then_some(inner).ok_or("expected `)`")?
        } else if self.take("!") {
            Filter::Not(Box::new(self.test()?))
        } else {
            self.comparison()?
        };
        self.depth -= 1;
        Ok(filter)
    }

    fn comparison(&mut self) -> Parsed<Filter> {
        let left = self.operand()?;
        if self.take("=~") {
            self.matching(left)
        } else if self.take("!=") {
            Ok(Filter::Not(Box::new(Filter::Compare(
                left,
                Ordering::is_eq,
                self.operand()?,
            ))))
        } else if let Some((_, accepts)) = COMPARISONS.iter().find(|(sign, _)| self.take(sign)) {
            Ok(Filter::Compare(left, *accepts, self.operand()?))
        } else {
            Ok(Filter::Exists(left))
        }
    }

    fn matching(&mut self, left: Term) -> Parsed<Filter> {
        let Some(source) = self.string()? else {
            return Ok(Filter::MatchesValue(left, self.operand()?));
        };
        // In a regular expression `\b` is a word boundary, so undo its unescaping to a backspace.
        let source = String::from_utf8_lossy(&unescape(source)).replace('\u{8}', "\\b");
        let (pattern, units) = Pattern::compile(source.as_bytes());
        self.units += units;
        let pattern = pattern.filter(|_| self.units <= PATTERN_UNITS_MAX);
        Ok(Filter::Matches(
            left,
            pattern.ok_or("the regular expression is invalid or too large")?,
        ))
    }

    fn operand(&mut self) -> Parsed<Term> {
        if self.take("@") {
            self.segments(Vec::new()).map(Term::FromCurrent)
        } else if self.take("$") {
            self.segments(Vec::new()).map(Term::FromRoot)
        } else if let Some(string) = self.string()? {
            Ok(Term::Literal(canonical(&unescape(string))))
        } else {
            let word =
                self.take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte));
            let text = crate::parse::parse(word).or(Err("expected `@`, `$` or a scalar"))?;
            Ok(Term::Literal(text.bytes().to_vec()))
        }
    }
}

fn canonical(string: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(string.len() + 2);
    put_string(string, &mut out);
    out
}

fn joined(filters: Vec<Filter>, join: fn(Vec<Filter>) -> Filter) -> Filter {
    <[Filter; 1]>::try_from(filters).map_or_else(join, |[only]| only)
}
