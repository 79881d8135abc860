//! A parsed query: a tree of conditions, and perhaps a search for nearest neighbours among its matches.
//!
//! The parser resolves names, parameters, stop words and stems, so the tree needs no further context. Words
//! and vectors stand in lists beside the tree, because statistics and columns refer to them by position.

mod ceiling;
mod fields;
mod matcher;
mod parser;
mod probe;
mod score;
mod token;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::RangeInclusive;

use crate::definition::FieldId;
use crate::error::{Error, Result, check_limit};
use crate::geo::Circle;
use crate::limits::REQUEST_BYTES_MAX;
use crate::syntax::{ArgCursor, Grammar};
use crate::text::{Language, Pattern};
pub(crate) use ceiling::Ceiling;
pub(crate) use fields::range;
pub(crate) use matcher::{Frequencies, Matcher, NearWord, Vectors};
pub(crate) use parser::Parser;
pub(crate) use probe::Probe;
pub(crate) use score::{Scorer, Statistics, highest_frequency};

#[derive(Debug)]
pub(crate) struct Query {
    pub(crate) root: Node,
    pub(crate) terms: Vec<TextTerm>,
    /// The query vectors: those of VECTOR_RANGE clauses, and last the one of KNN.
    pub(crate) probes: Vec<Probe>,
}

#[derive(Debug)]
pub(crate) enum Node {
    Everything,
    Nothing,
    And(Vec<Node>, Proximity),
    Or(Vec<Node>),
    Not(Box<Node>),
    /// `~`: matches every document, and adds to the score of those that match the operand.
    Optional(Box<Node>),
    Weighted(f64, Box<Node>),
    /// A text term, by its index in [`Query::terms`].
    Text(usize),
    /// Matches any of these tags. It is a set, because applications list thousands of ids.
    Tags(FieldId, BTreeSet<Vec<u8>>),
    TagPattern(FieldId, Pattern),
    Numeric(FieldId, RangeInclusive<f64>),
    Geo(FieldId, Circle),
    Missing(FieldId),
    /// A VECTOR_RANGE clause, with the position of its vector in [`Query::probes`].
    VectorRange(usize),
    Keys(BTreeSet<Vec<u8>>),
}

/// A condition on the words, or on the stems, of some text fields.
#[derive(Debug)]
pub(crate) struct TextTerm {
    pub(crate) fields: Vec<FieldId>,
    pub(crate) form: Form,
    pub(crate) pattern: Pattern,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Form {
    Word,
    Stem,
}

/// How near to each other the words of an intersection must be. The default demands nothing.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub(crate) struct Proximity {
    /// The greatest number of other words between the matching words.
    pub(crate) slop: Option<u64>,
    pub(crate) is_in_order: bool,
}

/// The arguments of a command that change how its queries are read.
#[derive(Default, Debug)]
pub(crate) struct Syntax<'a> {
    pub(crate) dialect: u8,
    pub(crate) parameters: Parameters<'a>,
    pub(crate) language: Option<Language>,
    pub(crate) is_verbatim: bool,
    pub(crate) keeps_stopwords: bool,
    pub(crate) proximity: Proximity,
    /// The text fields of INFIELDS; all if empty.
    pub(crate) fields: &'a [&'a [u8]],
}

#[derive(Default, Debug)]
pub(crate) struct Parameters<'a> {
    values: BTreeMap<&'a [u8], &'a [u8]>,
    /// The bytes substituted so far. They are limited, since a query may repeat a long value many times.
    substituted_bytes: Cell<usize>,
}

impl Query {
    /// Adds conditions that a match must also meet, before any nearest neighbours are chosen.
    pub(crate) fn restrict(&mut self, mut conditions: Vec<Node>) {
        if !conditions.is_empty() {
            conditions.push(mem::replace(&mut self.root, Node::Nothing));
            self.root = Node::And(conditions, Proximity::default());
        }
    }

    /// For a KNN query, returns the position of its vector in `probes`, and its k.
    pub(crate) fn nearest(&self) -> Option<(usize, usize)> {
        let k = self.probes.last()?.k()?;
        Some((self.probes.len() - 1, k))
    }

    /// Returns a query vector that every result must be near, so that an HNSW search can find the candidates.
    pub(crate) fn leading_probe(&self) -> Option<&Probe> {
        let nearest = self.nearest().map(|(probe, _)| probe);
        Some(&self.probes[nearest.or_else(|| self.root.required_range())?])
    }
}

impl Node {
    fn required_range(&self) -> Option<usize> {
        match self {
            Self::VectorRange(probe) => Some(*probe),
            Self::And(children, _) => children.iter().find_map(Self::required_range),
            _ => None,
        }
    }
}

impl Proximity {
    pub(crate) const PHRASE: Self = Self {
        slop: Some(0),
        is_in_order: true,
    };

    pub(crate) fn is_free(self) -> bool {
        self == Self::default()
    }
}

impl<'a> Parameters<'a> {
    pub(crate) fn extend(&mut self, mut words: ArgCursor<'a>) -> Result<()> {
        while let Some(name) = words.next() {
            if self
                .values
                .insert(name, words.value_of("PARAMS")?)
                .is_some()
            {
                return Err(Error::about("Duplicate parameter", name));
            }
        }
        Ok(())
    }

    pub(crate) fn get(&self, name: &[u8]) -> Result<&'a [u8]> {
        let value = *self
            .values
            .get(name)
            .ok_or_else(|| Error::about("No such parameter", name))?;
        self.substituted_bytes.update(|bytes| bytes + value.len());
        check_limit(
            self.substituted_bytes.get(),
            REQUEST_BYTES_MAX,
            "bytes of substituted parameters",
        )?;
        Ok(value)
    }

    /// The value for `$name`, or else the word itself.
    pub(crate) fn substitute(&self, word: &'a [u8]) -> Result<&'a [u8]> {
        word.strip_prefix(b"$")
            .map_or(Ok(word), |name| self.get(name))
    }
}
