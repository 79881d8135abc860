//! The relevance of a matching document: the sum over the text terms by which it matches.
//!
//! BM25STD is Okapi BM25 (Robertson and Zaragoza, 2009) with k1 = 1.2 and b = 0.75. The older scorers give
//! the numbers that the tests of Redis's clients expect. All take their [`Statistics`] from the whole index.
//! Those are integers, so their sum over shards, and with it each score, is the same for any placement.

use std::collections::BTreeMap;

use kvorum_base::Reader;
use kvorum_base::cursor::put_varint;

use super::{Matcher, Node};
use crate::definition::{Definition, FieldType};
use crate::error::Result;
use crate::syntax::named;
use crate::value::add_count;

/// Clients' tests expect the digits that single precision gives.
const K1: f64 = 1.2_f32 as f64;
const B: f64 = 0.75;
const TANH_FACTOR: f64 = 4.0;
/// The work of counting a field's words, in passes over its bytes.
const COUNTING_PASSES: usize = 10;

const SCORERS: &[(&str, Scorer)] = &[
    ("BM25STD", Scorer::Bm25),
    ("BM25STD.TANH", Scorer::Bm25Tanh),
    ("BM25", Scorer::LegacyBm25),
    ("TFIDF", Scorer::TfIdf),
    ("TFIDF.DOCNORM", Scorer::TfIdfByLength),
    ("DISMAX", Scorer::DisMax),
    ("DOCSCORE", Scorer::DocumentScore),
    ("HAMMING", Scorer::Hamming),
];

#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub(crate) enum Scorer {
    #[default]
    Bm25,
    Bm25Tanh,
    LegacyBm25,
    TfIdf,
    TfIdfByLength,
    DisMax,
    DocumentScore,
    /// Compares payloads. No document has one, so every score is 0.
    Hamming,
}

#[derive(Clone, Default, Debug)]
pub(crate) struct Statistics {
    pub(crate) documents: u64,
    /// The sum of the documents' lengths.
    pub(crate) length: u64,
    /// The number of documents that match each term of the query.
    pub(crate) frequencies: Vec<u64>,
}

struct Scoring<'a> {
    scorer: Scorer,
    matcher: &'a Matcher<'a>,
    definition: &'a Definition,
    statistics: &'a Statistics,
}

impl Scorer {
    pub(crate) fn parse(name: &[u8]) -> Result<Self> {
        named(SCORERS, "SCORER", name)
    }

    pub(crate) fn score(
        self,
        matcher: &Matcher<'_>,
        definition: &Definition,
        statistics: &Statistics,
    ) -> Result<f64> {
        let scoring = Scoring {
            scorer: self,
            matcher,
            definition,
            statistics,
        };
        let sum = match &matcher.query().root {
            Node::Everything => 1.0,
            // Conditions before a `*`, such as those of INKEYS and FILTER, do not change its score.
            Node::And(children, _)
                if matcher.query().terms.is_empty()
                    && matches!(children.last(), Some(Node::Everything)) =>
            {
                1.0
            }
            root => scoring.node(root)?.unwrap_or(0.0),
        };
        let weighted = sum * definition.score();
        Ok(match self {
            Self::Bm25 | Self::LegacyBm25 => weighted,
            Self::Bm25Tanh => libm::tanh(weighted / TANH_FACTOR),
            Self::TfIdf => weighted / scoring.highest_frequency()?,
            Self::TfIdfByLength => weighted / matcher.document().length().max(1) as f64,
            Self::DisMax => sum,
            Self::DocumentScore => definition.score(),
            Self::Hamming => 0.0,
        })
    }
}

impl Scoring<'_> {
    /// `None` if the node does not match.
    fn node(&self, node: &Node) -> Result<Option<f64>> {
        Ok(match node {
            Node::And(children, proximity) => {
                let scores = children.iter().map(|child| self.node(child));
                match scores.sum::<Result<Option<f64>>>()? {
                    Some(sum) => self.matcher.are_near(children, *proximity)?.then_some(sum),
                    None => None,
                }
            }
            Node::Or(children) => {
                let mut total = None;
                for child in children {
                    total = match (total, self.node(child)?) {
                        (Some(one), Some(other)) if self.scorer == Scorer::DisMax => {
                            Some(f64::max(one, other))
                        }
                        (Some(one), Some(other)) => Some(one + other),
                        (one, other) => one.or(other),
                    };
                }
                total
            }
            Node::Optional(child) => self.node(child)?.or(Some(0.0)),
            Node::Weighted(weight, child) => self.node(child)?.map(|score| weight * score),
            Node::Text(term) => self
                .frequency(*term)?
                .map(|frequency| self.term(*term, frequency)),
            other => self.matcher.matches(other)?.then_some(0.0),
        })
    }

    /// The sum of the fields' weights over the occurrences of a term; `None` without one.
    fn frequency(&self, term: usize) -> Result<Option<f64>> {
        let (term, mut sum) = (&self.matcher.query().terms[term], None);
        for field in &term.fields {
            let weight = self.definition.fields()[*field].weight();
            for _ in self.matcher.occurrences(term, *field)? {
                sum = Some(sum.map_or(weight, |sum| sum + weight));
            }
        }
        Ok(sum)
    }

    fn term(&self, term: usize, frequency: f64) -> f64 {
        // The statistics are one phase older than the document, and may not count it.
        let matching = self.statistics.frequencies[term].max(1) as f64;
        let documents = matching.max(self.statistics.documents as f64);
        let average_length = self.statistics.length.max(1) as f64 / documents;
        let coarse_idf = || libm::log2(1.0 + documents / matching).floor();
        match self.scorer {
            Scorer::Bm25 | Scorer::Bm25Tanh => {
                let idf = libm::log(1.0 + (documents - matching + 0.5) / (matching + 0.5));
                let relative_length = self.matcher.document().length() as f64 / average_length;
                idf * frequency * (K1 + 1.0) / (frequency + K1 * (1.0 - B + B * relative_length))
            }
            Scorer::LegacyBm25 => {
                coarse_idf() * frequency / (frequency + K1 * (0.5 + 0.5 * average_length))
            }
            Scorer::TfIdf | Scorer::TfIdfByLength => coarse_idf() * frequency,
            Scorer::DisMax | Scorer::DocumentScore | Scorer::Hamming => frequency,
        }
    }

    fn highest_frequency(&self) -> Result<f64> {
        let mut frequencies = BTreeMap::new();
        let fields = self.definition.fields().iter().enumerate();
        for (id, field) in fields.filter(|(_, field)| field.kind() == FieldType::Text) {
            for token in self.matcher.read(id, COUNTING_PASSES)?.tokens() {
                *frequencies.entry(token.word).or_insert(0.0) += field.weight();
            }
        }
        Ok(frequencies.into_values().fold(1.0, f64::max))
    }
}

impl Statistics {
    pub(crate) fn new(terms: usize) -> Self {
        Self {
            frequencies: vec![0; terms],
            ..Self::default()
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let counts = [&self.documents, &self.length]
            .into_iter()
            .chain(&self.frequencies);
        counts.for_each(|count| put_varint(out, *count));
    }

    pub(crate) fn merge(&mut self, reader: &mut Reader<'_>) -> Result<()> {
        let mut counts = [&mut self.documents, &mut self.length]
            .into_iter()
            .chain(&mut self.frequencies);
        counts.try_for_each(|count| add_count(count, reader))
    }
}
