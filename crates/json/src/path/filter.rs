//! The conditions in `[?(...)]`.
//!
//! An operand that selects no value, or several, equals nothing. Only numbers, strings and booleans have an
//! order, each among themselves.

use std::cmp::Ordering;

use super::pattern::Pattern;
use super::{Found, Segment, Walk};
use crate::error::Error;
use crate::limits::VISIT_UNITS;
use crate::value::Value;

#[derive(Clone, Debug)]
pub(super) enum Filter {
    Any(Vec<Filter>),
    All(Vec<Filter>),
    Not(Box<Filter>),
    Exists(Term),
    /// A comparison of two terms. The function says which orderings satisfy it.
    Compare(Term, fn(Ordering) -> bool, Term),
    Matches(Term, Pattern),
    /// A regex match whose regular expression is a string in the document.
    MatchesValue(Term, Term),
}

#[derive(Clone, Debug)]
pub(super) enum Term {
    /// A literal value, as compact JSON text.
    Literal(Vec<u8>),
    FromCurrent(Vec<Segment>),
    FromRoot(Vec<Segment>),
}

impl Filter {
    pub(super) fn holds<'a>(
        &'a self,
        walk: &Walk<'a, '_>,
        current: Value<'a>,
    ) -> Result<bool, Error> {
        let document = walk.document;
        document.spend(VISIT_UNITS)?;
        let single = |operand: &'a Term| {
            let (last, count) = operand.evaluate(walk, current)?;
            Ok::<_, Error>(last.filter(|_| count == 1))
        };
        let string = |operand| Ok::<_, Error>(single(operand)?.and_then(Value::as_string));
        Ok(match self {
            Self::Any(filters) | Self::All(filters) => {
                let decisive = matches!(self, Self::Any(_));
                for filter in filters {
                    if filter.holds(walk, current)? == decisive {
                        return Ok(decisive);
                    }
                }
                !decisive
            }
            Self::Not(filter) => !filter.holds(walk, current)?,
            Self::Exists(operand) => operand.evaluate(walk, current)?.1 > 0,
            Self::Compare(left, accepts, right) => {
                let both = single(left)?.zip(single(right)?);
                both.and_then(|(left, right)| compare(left, right))
                    .is_some_and(accepts)
            }
            Self::Matches(operand, pattern) => match string(operand)? {
                Some(text) => pattern.is_match(&text, document)?,
                None => false,
            },
            Self::MatchesValue(operand, source) => {
                let Some((text, source)) = string(operand)?.zip(string(source)?) else {
                    return Ok(false);
                };
                let (pattern, units) = Pattern::compile(&source);
                document.spend(units)?;
                pattern.map_or(Ok(false), |pattern| pattern.is_match(&text, document))?
            }
        })
    }
}

impl Term {
    /// Evaluates this operand of a JSONPath filter. Returns the last value that it selects, and their number.
    fn evaluate<'a>(
        &'a self,
        walk: &Walk<'a, '_>,
        current: Value<'a>,
    ) -> Result<(Option<Value<'a>>, u64), Error> {
        let Walk {
            document, depth, ..
        } = *walk;
        let (start, segments) = match self {
            Self::Literal(text) => return Ok((Some(document.value(text)), 1)),
            Self::FromCurrent(segments) => (current, segments),
            Self::FromRoot(segments) => (document.root(), segments),
        };
        let mut result = (None, 0);
        let found: Found<'a, '_> = &mut |_, value| {
            result = (Some(value), result.1 + 1);
            Ok(())
        };
        Walk {
            document,
            location: Vec::new(),
            depth,
            found,
        }
        .follow(start, segments)?;
        Ok(result)
    }
}

fn compare(left: Value<'_>, right: Value<'_>) -> Option<Ordering> {
    if let Some(number) = left.as_number() {
        number.compare(right.as_number()?)
    } else if let Some(string) = left.as_string() {
        Some(string.cmp(&right.as_string()?))
    } else if let Some(truth) = left.as_bool() {
        Some(truth.cmp(&right.as_bool()?))
    } else {
        left.equals(right).then_some(Ordering::Equal)
    }
}
