//! The conditions on one field that contain no further query: tags, numbers, locations, and patterns.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::token::wildcard;
use super::{Node, Parameters};
use crate::definition::{Field, FieldId, FieldType, Flag};
use crate::error::{Error, Result, check_limit};
use crate::geo::Circle;
use crate::limits::{CLAUSES_MAX, PATTERN_BYTES_MAX};
use crate::syntax::{Scanner, number, unescape, unescape_punctuation};
use crate::text::{Pattern, is_word_byte};

type KnownField<'a> = (FieldId, &'a Field);

/// Parses the tags after a `{`, such as `a | b}`. An unknown field matches no tag.
pub(super) fn tags(
    scanner: &mut Scanner<'_>,
    field: Option<KnownField<'_>>,
    parameters: &Parameters<'_>,
) -> Result<Vec<Pattern>> {
    let fold_case = |tag: &[u8]| field.map_or_else(Vec::new, |(_, field)| field.fold_case(tag));
    let mut tags = Vec::new();
    loop {
        let pattern = match pattern(
            scanner,
            parameters,
            |byte| !b"{}|*".contains(&byte),
            &fold_case,
        )? {
            Pattern::Exact(tag) => Pattern::Exact(tag.trim_ascii().to_vec()),
            pattern => pattern,
        };
        if let Some((_, field)) = field {
            expect_type(field, FieldType::Tag)?;
            if matches!(&pattern, Pattern::Exact(tag) if tag.is_empty()) {
                check_empty([field].into_iter())?;
            }
            tags.push(pattern);
            check_limit(tags.len(), CLAUSES_MAX, "tags in a query")?;
        }
        if !scanner.accept("|") {
            return scanner.expect("}").map(|()| tags);
        }
    }
}

pub(super) fn any_tag(field: FieldId, patterns: Vec<Pattern>) -> Node {
    let (mut exact, mut nodes) = (BTreeSet::new(), Vec::new());
    for pattern in patterns {
        match pattern {
            Pattern::Exact(tag) => _ = exact.insert(tag),
            pattern => nodes.push(Node::TagPattern(field, pattern)),
        }
    }
    nodes.extend((!exact.is_empty()).then_some(Node::Tags(field, exact)));
    Node::Or(nodes)
}

/// Parses `w'pattern'`, or a word, a quoted string or a parameter with optional stars around it.
pub(super) fn pattern(
    scanner: &mut Scanner<'_>,
    parameters: &Parameters<'_>,
    is_part: fn(u8) -> bool,
    fold_case: &dyn Fn(&[u8]) -> Vec<u8>,
) -> Result<Pattern> {
    scanner.peek();
    let pattern = if let Some(text) = wildcard(scanner) {
        Pattern::Wildcard(fold_case(parameters.substitute(text)?))
    } else {
        let has_star_before = scanner.accept_adjacent("*");
        let text = if scanner.accept_adjacent("$") {
            unescape_punctuation(parameters.get(scanner.take_while(is_word_byte))?)
        } else if let [b'"' | b'\'', ..] = scanner.rest()
            && let Some(text) = scanner.quoted()?
        {
            unescape_punctuation(text)
        } else {
            match scanner.take_while(is_part) {
                [] if !has_star_before => return Err(scanner.syntax_error()),
                text => unescape(text),
            }
        };
        let has_star_behind = scanner.accept_adjacent("*");
        let text = if has_star_behind {
            &text
        } else {
            text.trim_ascii_end()
        };
        Pattern::with_stars(has_star_before, fold_case(text), has_star_behind)
    };
    check_limit(pattern.passes(), PATTERN_BYTES_MAX, "bytes in a pattern")?;
    Ok(pattern)
}

/// Consumes the text up to `]`, and splits it into words.
pub(super) fn bracket<'a>(scanner: &mut Scanner<'a>) -> Result<Vec<&'a [u8]>> {
    let content = scanner.take_while(|byte| byte != b']');
    scanner.expect("]")?;
    let words = content.split(|byte| byte.is_ascii_whitespace() || *byte == b',');
    Ok(words.filter(|word| !word.is_empty()).collect())
}

pub(super) fn substitute<'a>(
    words: &[&'a [u8]],
    parameters: &Parameters<'a>,
) -> Result<Vec<&'a [u8]>> {
    words
        .iter()
        .map(|word| parameters.substitute(word))
        .collect()
}

/// Builds the query node for `@field:[...]` on a numeric or geo field, from the `words` in the brackets.
pub(crate) fn range(
    (id, field): KnownField<'_>,
    words: &[&[u8]],
    parameters: &Parameters<'_>,
) -> Result<Node> {
    let ([low @ high] | [low, high]) = words else {
        expect_type(field, FieldType::Geo)?;
        return Ok(Node::Geo(
            id,
            Circle::parse(&substitute(words, parameters)?)?,
        ));
    };
    expect_type(field, FieldType::Numeric)?;
    Ok(Node::Numeric(
        id,
        bound(low, above, parameters)?..=bound(high, below, parameters)?,
    ))
}

pub(super) fn comparison(
    scanner: &mut Scanner<'_>,
    field: Option<KnownField<'_>>,
    parameters: &Parameters<'_>,
) -> Result<Option<Node>> {
    let operators = ["==", "!=", "<=", ">=", "<", ">"];
    let Some((id, field)) = field else {
        return Ok(None);
    };
    let Some(operator) = operators
        .into_iter()
        .find(|operator| scanner.accept(operator))
    else {
        return Ok(None);
    };
    expect_type(field, FieldType::Numeric)?;
    scanner.peek();
    let value = signed(
        scanner.take_while(|byte| is_word_byte(byte) || b"$.+-".contains(&byte)),
        parameters,
    )?;
    let within = |range: RangeInclusive<f64>| Node::Numeric(id, range);
    Ok(Some(match operator {
        "==" => within(value..=value),
        "!=" => Node::Not(within(value..=value).into()),
        "<=" => within(f64::NEG_INFINITY..=value),
        "<" => within(f64::NEG_INFINITY..=below(value)),
        ">=" => within(value..=f64::INFINITY),
        _ => within(above(value)..=f64::INFINITY),
    }))
}

pub(super) fn expect_type(field: &Field, kind: FieldType) -> Result<()> {
    if field.kind() != kind {
        return Err(Error::about(
            &format!("Syntax error: expected a {} field at", kind.name()),
            field.name(),
        ));
    }
    Ok(())
}

/// Refuses a search for the empty string unless one of the fields indexes it.
pub(super) fn check_empty<'a>(mut fields: impl Iterator<Item = &'a Field>) -> Result<()> {
    if !fields.any(|field| field.has(Flag::IndexEmpty)) {
        return Err(Error::new(
            "Use `INDEXEMPTY` in field creation to search for empty strings",
        ));
    }
    Ok(())
}

/// Parses a numeric bound. An exclusive bound becomes the adjacent inclusive one.
fn bound(word: &[u8], beside: fn(f64) -> f64, parameters: &Parameters<'_>) -> Result<f64> {
    match parameters.substitute(word)? {
        [b'(', word @ ..] => signed(word, parameters).map(beside),
        word => signed(word, parameters),
    }
}

fn signed(word: &[u8], parameters: &Parameters<'_>) -> Result<f64> {
    let value = match word {
        [b'-', b'$', name @ ..] => number(parameters.get(name)?).map(|value| -value),
        [b'+', word @ ..] | word => number(parameters.substitute(word)?),
    };
    value.ok_or_else(|| Error::about("Syntax error: expected a number at", word))
}

/// Returns the next double above `value`. For infinity it returns NaN, which makes a range empty.
fn above(value: f64) -> f64 {
    if value == f64::INFINITY {
        f64::NAN
    } else {
        value.next_up()
    }
}

fn below(value: f64) -> f64 {
    -above(-value)
}
