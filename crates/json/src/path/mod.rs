//! Paths in the dialect of Redis, and the values that they select.
//!
//! A path that begins with `$` selects any number of values. Any other is a *legacy* path: it has the same
//! syntax without the `$`, but commands reply to it with one value or an error.

mod filter;
mod parser;
mod pattern;

use crate::error::Error;
use crate::limits::{MATCH_BYTES, MATCHES_MAX, VISIT_UNITS, WALK_DEPTH_MAX};
use crate::value::{Document, Step, Type, Value};
use filter::Filter;

#[derive(Clone, Debug)]
pub struct Path {
    segments: Vec<Segment>,
    is_legacy: bool,
    parse_units: u64,
}

#[derive(Clone, Debug)]
enum Segment {
    /// `..`: the value itself and all its descendants, parents first.
    Descendants,
    Select(Selector),
    Union(Vec<Selector>),
}

#[derive(Clone, Debug)]
enum Selector {
    /// A member's name as JSON text, with its quotes and escapes.
    Name(Vec<u8>),
    /// An array index. A negative one counts from the end.
    Index(i64),
    Slice {
        start: i64,
        end: i64,
        step: usize,
    },
    Wildcard,
    Filter(Box<Filter>),
}

#[derive(Clone, Debug)]
pub struct Match<'a> {
    /// The member names and array indexes that lead from the document's root to `value`.
    pub location: Vec<Step<&'a [u8]>>,
    pub value: Value<'a>,
}

/// Evaluating a path fails if it takes too much work, or selects too many values.
impl Path {
    /// Reads a path.
    ///
    /// # Errors
    /// If the path is malformed or beyond a limit.
    pub fn parse(text: &[u8]) -> Result<Self, Error> {
        parser::parse(text)
    }

    /// Returns true if a path's text has none of the characters that can select several values.
    #[must_use]
    pub fn is_surely_definite(text: &[u8]) -> bool {
        !text.iter().any(|byte| b"*?,:".contains(byte))
            && !text.windows(2).any(|pair| pair == b"..")
    }

    /// Returns true for a path in RedisJSON's legacy syntax, which does not start with `$`.
    #[must_use]
    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    /// Returns true if the path is `$` or `.`.
    #[must_use]
    pub fn is_root(&self) -> bool {
        self.segments.is_empty()
    }

    /// Returns true if the path has only single names and indexes, and so selects at most one value.
    #[must_use]
    pub fn is_definite(&self) -> bool {
        (self.segments.iter())
            .all(|one| matches!(one, Segment::Select(Selector::Name(_) | Selector::Index(_))))
    }

    /// Returns the work units (about a nanosecond each) that parsing took, mostly for regular expressions.
    #[must_use]
    pub fn parse_units(&self) -> u64 {
        self.parse_units
    }

    /// Returns the member name that ends the path, as quoted JSON text, if the path ends with one.
    #[must_use]
    pub fn last_name(&self) -> Option<&[u8]> {
        match self.segments.last()? {
            Segment::Select(Selector::Name(name)) => Some(name),
            _ => None,
        }
    }

    /// Returns the selected values, in order.
    pub fn values<'a>(&'a self, document: &'a Document<'a>) -> Result<Vec<Value<'a>>, Error> {
        collect(document, &self.segments, |_, value| Ok(value))
    }

    /// Returns the selected values with their locations, in order.
    pub fn matches<'a>(&'a self, document: &'a Document<'a>) -> Result<Vec<Match<'a>>, Error> {
        locate(document, &self.segments)
    }

    /// Returns the matches that are not nested in another match, without duplicates.
    pub fn outermost<'a>(&'a self, document: &'a Document<'a>) -> Result<Vec<Match<'a>>, Error> {
        let mut matches = self.matches(document)?;
        matches.sort_by(|one, other| one.location.cmp(&other.location));
        matches.dedup_by(|later, outer| later.location.starts_with(&outer.location));
        Ok(matches)
    }

    /// Returns the matches of the path without its last segment.
    pub fn parents<'a>(&'a self, document: &'a Document<'a>) -> Result<Vec<Match<'a>>, Error> {
        locate(
            document,
            &self.segments[..self.segments.len().saturating_sub(1)],
        )
    }
}

fn locate<'a>(
    document: &'a Document<'a>,
    segments: &'a [Segment],
) -> Result<Vec<Match<'a>>, Error> {
    collect(document, segments, |location, value| {
        let units = location.iter().map(|step| match step {
            Step::Name(name) => 4 * (VISIT_UNITS + name.len() as u64),
            Step::Index(_) => 4 * VISIT_UNITS,
        });
        document.spend(units.sum())?;
        document.hold(MATCH_BYTES.0 + MATCH_BYTES.1 * location.len() as u64)?;
        Ok(Match {
            location: location.to_vec(),
            value,
        })
    })
}

fn collect<'a, T>(
    document: &'a Document<'a>,
    segments: &'a [Segment],
    make: impl Fn(&[Step<&'a [u8]>], Value<'a>) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    let mut all = Vec::new();
    let found: Found<'a, '_> = &mut |location, value| {
        all.push(make(location, value)?);
        if all.len() <= MATCHES_MAX {
            Ok(())
        } else {
            Err(Error::TooManyMatches)
        }
    };
    Walk {
        document,
        location: Vec::new(),
        depth: 0,
        found,
    }
    .follow(document.root(), segments)?;
    Ok(all)
}

type Found<'a, 'f> = &'f mut dyn FnMut(&[Step<&'a [u8]>], Value<'a>) -> Result<(), Error>;

/// A depth-first search of a JSON document for the values that a path selects.
struct Walk<'a, 'f> {
    document: &'a Document<'a>,
    location: Vec<Step<&'a [u8]>>,
    /// The recursion depth of `follow`. A search inside a JSONPath filter starts at the outer search's depth.
    depth: usize,
    found: Found<'a, 'f>,
}

impl<'a> Walk<'a, '_> {
    fn follow(&mut self, value: Value<'a>, segments: &'a [Segment]) -> Result<(), Error> {
        self.document.spend(VISIT_UNITS)?;
        if self.depth == WALK_DEPTH_MAX {
            return Err(Error::TooMuchWork);
        }
        self.depth += 1;
        match segments {
            [] => (self.found)(&self.location, value)?,
            [Segment::Select(selector), rest @ ..] => self.select(value, selector, rest)?,
            [Segment::Union(selectors), rest @ ..] => {
                for selector in selectors {
                    self.document.spend(VISIT_UNITS)?;
                    self.select(value, selector, rest)?;
                }
            }
            // The recursive descent `..` visits a scalar as a child of its parent. Do not match it twice.
            [Segment::Descendants, ..] if !is_container(value) => {}
            [Segment::Descendants, rest @ ..] => {
                self.follow(value, rest)?;
                for (step, child) in value.children() {
                    self.enter(step, child, segments)?;
                }
            }
        }
        self.depth -= 1;
        Ok(())
    }

    fn enter(
        &mut self,
        step: Step<&'a [u8]>,
        child: Value<'a>,
        rest: &'a [Segment],
    ) -> Result<(), Error> {
        self.location.push(step);
        self.follow(child, rest)?;
        self.location.pop();
        Ok(())
    }

    fn select(
        &mut self,
        value: Value<'a>,
        selector: &'a Selector,
        rest: &'a [Segment],
    ) -> Result<(), Error> {
        let absolute = |index: i64| match index {
            0.. => Some(index as u64),
            _ => value.child_count().checked_add_signed(index),
        };
        let (first, count, stride) = match selector {
            Selector::Name(name) => return self.step(value, Step::Name(name), rest),
            Selector::Index(index) => {
                return absolute(*index)
                    .map_or(Ok(()), |index| self.step(value, Step::Index(index), rest));
            }
            Selector::Slice { .. } if value.kind() != Type::Array => return Ok(()),
            Selector::Slice { start, end, step } => {
                let [start, end] = [start, end].map(|index| absolute(*index).unwrap_or(0));
                (start, end.saturating_sub(start) as usize, *step)
            }
            Selector::Filter(filter) if !is_container(value) && filter.holds(self, value)? => {
                return self.follow(value, rest);
            }
            Selector::Wildcard | Selector::Filter(_) => (0, usize::MAX, 1),
        };
        for (step, child) in value.children_from(first).take(count).step_by(stride) {
            match selector {
                Selector::Filter(filter) if !filter.holds(self, child)? => {}
                _ => self.enter(step, child, rest)?,
            }
        }
        Ok(())
    }

    fn step(
        &mut self,
        value: Value<'a>,
        step: Step<&'a [u8]>,
        rest: &'a [Segment],
    ) -> Result<(), Error> {
        value
            .child(step)
            .map_or(Ok(()), |child| self.enter(step, child, rest))
    }
}

fn is_container(value: Value<'_>) -> bool {
    matches!(value.kind(), Type::Array | Type::Object)
}
