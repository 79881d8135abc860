//! HIGHLIGHT and SUMMARIZE: the words by which a document matches, shown in its texts.
//!
//! A shard rewrites each row that it sends, from the key itself, so the index keeps no offsets. As in Redis,
//! a word that counts for the match is marked wherever it stands: also outside its phrase, and in fields that
//! the query does not name.

mod style;
mod summary;

use std::iter;
use std::ops::Range;

use kvorum_keyspace::collection::Kind;

use crate::budget::Budget;
use crate::definition::{Definition, Field, FieldType, Flag};
use crate::document::Extracted;
use crate::error::{Error, Result, check_limit};
use crate::limits::UNSLICED_UNITS_MAX;
use crate::pipeline::{Column, Source, check_memory};
use crate::query::{Form, Matcher, Node, Query, Statistics, Vectors};
use crate::stored::Content;
use crate::syntax::Scanner;
use crate::text::{Pattern, is_word_byte, tokenize};
use crate::value::{Row, Value};
pub(crate) use style::Styles;
use style::{Style, Tags};

/// The cost of highlighting one byte of text, in work units of about a nanosecond. Most of it is stemming.
const BYTE_UNITS: u64 = 40;

/// The part of a search plan that applies HIGHLIGHT and SUMMARIZE to the returned texts.
#[derive(Debug)]
pub(crate) struct Markup {
    query: Query,
    styles: Styles,
}

/// A word of a text that a term of the query matches.
struct Hit {
    bytes: Range<usize>,
    /// The number of words before this one in the text, not counting stop words.
    position: usize,
    /// The index of the matching term in [`Query::terms`].
    term: usize,
    /// The matched word, if the query term is a pattern and so can match several different words.
    expansion: Vec<u8>,
}

struct Marker<'a> {
    query: &'a Query,
    definition: &'a Definition,
    statistics: &'a Statistics,
    /// The indexes of the query terms that make this document match.
    terms: Vec<usize>,
    units: u64,
}

impl Markup {
    /// Plans HIGHLIGHT and SUMMARIZE. If the search has RETURN, FIELDS names that it omits are ignored.
    pub(crate) fn new(
        query: Query,
        mut styles: Styles,
        has_return: bool,
        definition: &Definition,
    ) -> Result<Self> {
        if definition.kind() == Kind::Json {
            return Err(Error::new(
                "HIGHLIGHT/SUMMARIZE is not supported with JSON indexes",
            ));
        }
        if !has_return {
            styles.keep_to_named_fields(definition)?;
        }
        Ok(Self { query, styles })
    }

    /// Returns whether SUMMARIZE needs word counts from all shards, to prefer fragments with rare words.
    pub(crate) fn needs_counts(&self) -> bool {
        self.styles.has_summary() && !self.query.terms.is_empty()
    }

    /// Rewrites the text fields in the loaded row of a matching document.
    pub(crate) fn apply(
        &self,
        row: &mut Row,
        columns: &[Column],
        content: &Content<'_>,
        definition: &Definition,
        statistics: &Statistics,
        budget: &mut Budget,
    ) -> Result<()> {
        let extracted = Extracted::new(content, definition);
        let matcher = Matcher::new(
            &self.query,
            &extracted.document,
            Vectors::Scanned(&extracted),
        );
        let mut terms = Vec::new();
        add_matching_terms(&self.query.root, &matcher, &mut terms)?;
        let mut marker = Marker {
            query: &self.query,
            definition,
            statistics,
            terms,
            units: extracted.units + matcher.spent_units(),
        };
        let mut bytes = 0;
        let mut rewrite = |shown: &[u8], stored: &[u8], value: &mut Value| {
            let mut fields = definition.fields().iter();
            if let Value::Text(text) = &*value
                && let Some(field) = fields.find(|field| {
                    field.kind() == FieldType::Text && field.identifier().text == stored
                })
                && let Some(style) = self.styles.of([shown, field.name()])
            {
                *value = Value::text(marker.rewrite(text, field, style)?);
            }
            bytes += value.memory_bytes();
            check_memory(bytes)
        };
        let order = columns.iter().find_map(Column::search_order);
        let order = order.map(|field| &definition.fields()[field]);
        for (column, value) in columns.iter().zip(&mut row.values) {
            match &column.source {
                Source::Stored(identifier) => rewrite(&column.name, &identifier.text, value)?,
                Source::Everything => {
                    let mut entries = value.elements().to_vec();
                    for entry in entries.chunks_mut(2) {
                        if let [Value::Text(name), value] = entry {
                            // The SORTBY field is listed here under its schema alias, so look up the hash
                            // field or JSON path behind that alias.
                            let field = order.filter(|field| *field.name() == **name);
                            let stored = field.map_or(&**name, |field| &field.identifier().text);
                            rewrite(name, stored, value)?;
                        }
                    }
                    *value = Value::List(entries.into());
                }
                _ => {}
            }
        }
        budget.spend(marker.units);
        Ok(())
    }
}

impl Marker<'_> {
    fn rewrite(&mut self, text: &[u8], field: &Field, style: Style<'_>) -> Result<Vec<u8>> {
        let (hits, mut out) = (self.hits(text, field)?, Vec::new());
        match style.summary {
            Some(summary) if !hits.is_empty() => {
                for (bytes, hits) in summary.fragments(text, &hits, |term| self.rarity(term)) {
                    let mut fragment = Vec::new();
                    put_marked(text, bytes, hits, style.tags, &mut fragment)?;
                    out.extend(summary::with_single_spaces(&fragment));
                    out.extend(&summary.separator);
                    check_memory(out.len())?;
                }
            }
            // Shorten a text without a match only if there is no HIGHLIGHT, as Redis does.
            Some(summary) if style.tags.is_none() => out = summary.head(text),
            _ => put_marked(text, 0..text.len(), &hits, style.tags, &mut out)?,
        }
        self.spend(out.len() as u64).map(|()| out)
    }

    fn hits(&mut self, text: &[u8], field: &Field) -> Result<Vec<Hit>> {
        let mut hits = Vec::new();
        if field.has(Flag::NoIndex) || self.terms.is_empty() {
            return Ok(hits);
        }
        let (query, definition) = (self.query, self.definition);
        let language = (!field.has(Flag::NoStem)).then(|| definition.language());
        let passes = self
            .terms
            .iter()
            .map(|at| query.terms[*at].pattern.passes());
        self.spend(text.len() as u64 * (BYTE_UNITS + passes.sum::<usize>() as u64))?;
        let words = words(text).filter(|(_, word)| !definition.is_stopword(word));
        for (position, (bytes, word)) in words.enumerate() {
            let stem = language.and_then(|language| language.stem(&word));
            let found = self.terms.iter().copied().find(|at| {
                let term = &query.terms[*at];
                match term.form {
                    Form::Word => term.pattern.matches(&word),
                    Form::Stem => stem.as_ref().is_some_and(|stem| term.pattern.matches(stem)),
                }
            });
            hits.extend(found.map(|term| Hit {
                bytes,
                position,
                term,
                expansion: match query.terms[term].pattern {
                    Pattern::Exact(_) => Vec::new(),
                    _ => word,
                },
            }));
        }
        Ok(hits)
    }

    /// Returns a term's inverse document frequency, as a base-2 logarithm that is rounded down.
    fn rarity(&self, term: usize) -> u32 {
        let matching = self.statistics.frequencies[term].max(1);
        (self.statistics.documents / matching)
            .saturating_add(1)
            .ilog2()
    }

    fn spend(&mut self, units: u64) -> Result<()> {
        self.units += units;
        check_limit(
            self.units,
            UNSLICED_UNITS_MAX,
            "units of work on one document",
        )
    }
}

/// Adds the terms by which a query node matches. Negations and alternatives that do not match add none.
fn add_matching_terms(node: &Node, matcher: &Matcher<'_>, terms: &mut Vec<usize>) -> Result<()> {
    match node {
        Node::Text(term) => terms.push(*term),
        Node::Weighted(_, child) => add_matching_terms(child, matcher, terms)?,
        Node::Optional(child) if matcher.matches(child)? => {
            add_matching_terms(child, matcher, terms)?;
        }
        Node::And(children, _) | Node::Or(children) => {
            for child in children {
                if matches!(node, Node::And(..)) || matcher.matches(child)? {
                    add_matching_terms(child, matcher, terms)?;
                }
            }
        }
        _ => {}
    }
    Ok(())
}

/// Returns the words of [`tokenize`], each with its byte range in the text.
fn words(text: &[u8]) -> impl Iterator<Item = (Range<usize>, Vec<u8>)> {
    let mut scanner = Scanner::new(text);
    let places = iter::from_fn(move || {
        scanner.peek()?;
        let start = text.len() - scanner.rest().len();
        let len = scanner.take_while(is_word_byte).len();
        if len == 0 {
            scanner.skip_byte();
        }
        Some(start..start + len)
    });
    places.filter_map(|bytes| Some((bytes.clone(), tokenize(&text[bytes]).next()?)))
}

/// Appends a part of a text, with the HIGHLIGHT tags around each matching word.
fn put_marked(
    text: &[u8],
    mut bytes: Range<usize>,
    hits: &[Hit],
    tags: Option<&Tags>,
    out: &mut Vec<u8>,
) -> Result<()> {
    if let Some([open, close]) = tags {
        for hit in hits {
            let before = &text[bytes.start..hit.bytes.start];
            for piece in [before, open, &text[hit.bytes.clone()], close] {
                out.extend_from_slice(piece);
            }
            bytes.start = hit.bytes.end;
            check_memory(out.len())?;
        }
    }
    out.extend_from_slice(&text[bytes]);
    Ok(())
}
