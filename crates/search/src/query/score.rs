//! The relevance of a matching document: the sum over the text terms by which it matches.
//!
//! BM25STD is Okapi BM25 (Robertson and Zaragoza, 2009) with k1 = 1.2 and b = 0.75. The older scorers give
//! the numbers that the tests of Redis's clients expect. All take their [`Statistics`] from the whole index.
//! Those are integers, so their sum over shards, and with it each score, is the same for any placement.
//!
//! Tags only filter, unless the query asks for their score with `~` or a weight. Then a clause scores 1.

use std::collections::BTreeMap;

use kvorum_base::Reader;
use kvorum_base::cursor::put_varint;

use super::matcher::NODE_UNITS;
use super::{Matcher, Node, Query};
use crate::definition::{Definition, FieldType};
use crate::document::Document;
use crate::error::Result;
use crate::syntax::named;
use crate::value::add_count;

/// BM25's k1, rounded to single precision, because clients' tests expect the digits that this gives.
pub(super) const K1: f64 = 1.2_f32 as f64;
pub(super) const B: f64 = 0.75;
pub(super) const TANH_FACTOR: f64 = 4.0;
/// The cost of counting a field's words, as a multiple of the cost of reading its bytes once.
const COUNTING_PASSES: usize = 10;

const SCORERS: &[(&str, Scorer)] = &[
    ("BM25STD", Scorer::Bm25),
    ("BM25STD.TANH", Scorer::Bm25Tanh),
    ("BM25STD.NORM", Scorer::Bm25Normalized),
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
    /// BM25STD divided by [`Statistics::best_score`].
    Bm25Normalized,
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
    /// The total number of words in all documents, weighted by field.
    pub(crate) length: u64,
    /// The number of documents that match each term of the query.
    pub(crate) frequencies: Vec<u64>,
    /// The highest BM25STD among all matches. `None` until it is known, and if it is 0.
    pub(crate) best_score: Option<f64>,
}

struct Scoring<'a> {
    scorer: Scorer,
    matcher: &'a Matcher<'a>,
    definition: &'a Definition,
    statistics: &'a Statistics,
}

/// The scoring state that a node inherits from its ancestors.
#[derive(Clone, Copy)]
struct Context {
    is_match: bool,
    scores_tags: bool,
}

impl Query {
    /// Whether the query has no text terms, but has tag conditions that give documents different scores.
    pub(crate) fn is_ranked_by_tags(&self) -> bool {
        self.terms.is_empty() && has_scored_tag(&self.root, false)
    }
}

impl Scorer {
    pub(crate) fn parse(name: &[u8]) -> Result<Self> {
        named(SCORERS, "SCORER", name)
    }

    pub(crate) fn reads_words(self) -> bool {
        !matches!(self, Self::DocumentScore | Self::Hamming)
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
        let context = Context {
            is_match: true,
            scores_tags: false,
        };
        let sum = match self.reads_words() {
            true => scoring.node(&matcher.query().root, context)?.unwrap_or(0.0),
            false => 0.0,
        };
        let weighted = sum * definition.score();
        Ok(match self {
            Self::Bm25 | Self::LegacyBm25 => weighted,
            Self::Bm25Tanh => libm::tanh(weighted / TANH_FACTOR),
            // Cap at 1: a document written since the best score was found may score higher.
            Self::Bm25Normalized => {
                (statistics.best_score).map_or(weighted, |best| (weighted / best).min(1.0))
            }
            Self::TfIdf => weighted / scoring.highest_frequency()?,
            Self::TfIdfByLength => weighted / matcher.document().length().max(1) as f64,
            Self::DisMax => sum,
            Self::DocumentScore => definition.score(),
            Self::Hamming => 0.0,
        })
    }
}

impl Scoring<'_> {
    /// Returns the score of a node, or `None` if the node does not match.
    fn node(&self, node: &Node, mut context: Context) -> Result<Option<f64>> {
        self.matcher.spend(NODE_UNITS)?;
        context.scores_tags |= matches!(node, Node::Optional(_) | Node::Weighted(..));
        Ok(match node {
            Node::And(children, proximity) => {
                let scores = children.iter().map(|child| self.node(child, context));
                match scores.sum::<Result<Option<f64>>>()? {
                    Some(sum) if !context.is_match => {
                        self.matcher.are_near(children, *proximity)?.then_some(sum)
                    }
                    sum => sum,
                }
            }
            Node::Or(children) => {
                context.is_match &= children.len() == 1;
                let mut total = None;
                for child in children {
                    total = match (total, self.node(child, context)?) {
                        (Some(one), Some(other)) if self.scorer == Scorer::DisMax => {
                            Some(f64::max(one, other))
                        }
                        (Some(one), Some(other)) => Some(one + other),
                        (one, other) => one.or(other),
                    };
                }
                total
            }
            Node::Optional(child) => {
                context.is_match = false;
                self.node(child, context)?.or(Some(0.0))
            }
            Node::Weighted(weight, child) => self.node(child, context)?.map(|score| weight * score),
            Node::Text(term) => self
                .frequency(*term)?
                .map(|frequency| self.term(*term, frequency)),
            other => (context.is_match || self.matcher.matches(other)?)
                .then(|| fixed_score(other, context.scores_tags, self.matcher.query())),
        })
    }

    /// Returns a term's occurrences in the document, each weighted by its field; `None` if it has none.
    fn frequency(&self, term: usize) -> Result<Option<f64>> {
        if let Some(frequencies) = self.matcher.frequencies {
            return Ok(frequencies.terms[term]);
        }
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
        let idf = self.statistics.idf(term, self.scorer);
        let average_length = self.statistics.average_length(term);
        match self.scorer {
            Scorer::Bm25 | Scorer::Bm25Tanh | Scorer::Bm25Normalized => {
                let relative_length = self.matcher.document().length() as f64 / average_length;
                idf * frequency * (K1 + 1.0) / (frequency + K1 * (1.0 - B + B * relative_length))
            }
            Scorer::LegacyBm25 => idf * frequency / (frequency + K1 * (0.5 + 0.5 * average_length)),
            _ => idf * frequency,
        }
    }

    fn highest_frequency(&self) -> Result<f64> {
        if let Some(frequencies) = self.matcher.frequencies {
            return Ok(frequencies.highest);
        }
        let fields = self.definition.fields().iter().enumerate();
        for (id, _) in fields.filter(|(_, field)| field.kind() == FieldType::Text) {
            self.matcher.read(id, COUNTING_PASSES)?;
        }
        Ok(highest_frequency(self.matcher.document(), self.definition))
    }
}

impl Statistics {
    pub(crate) fn new(terms: usize) -> Self {
        Self {
            frequencies: vec![0; terms],
            ..Self::default()
        }
    }

    pub(super) fn idf(&self, term: usize, scorer: Scorer) -> f64 {
        let (matching, documents) = self.counts(term);
        match scorer {
            Scorer::Bm25 | Scorer::Bm25Tanh | Scorer::Bm25Normalized => {
                libm::log(1.0 + (documents - matching + 0.5) / (matching + 0.5))
            }
            Scorer::LegacyBm25 | Scorer::TfIdf | Scorer::TfIdfByLength => {
                libm::log2(1.0 + documents / matching).floor()
            }
            Scorer::DisMax | Scorer::DocumentScore | Scorer::Hamming => 1.0,
        }
    }

    pub(super) fn average_length(&self, term: usize) -> f64 {
        self.length.max(1) as f64 / self.counts(term).1
    }

    /// Returns how many documents contain the term, and how many there are in all. Both are at least 1, since
    /// the statistics predate the search and may not include the document being scored.
    fn counts(&self, term: usize) -> (f64, f64) {
        let matching = self.frequencies[term].max(1) as f64;
        (matching, matching.max(self.documents as f64))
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

/// Returns the frequency of a document's most frequent word, weighted by field, and at least 1.
pub(crate) fn highest_frequency(document: &Document, definition: &Definition) -> f64 {
    let mut frequencies = BTreeMap::new();
    let fields = definition.fields().iter().zip(document.fields());
    for (field, data) in fields.filter(|(field, _)| field.kind() == FieldType::Text) {
        for token in data.tokens() {
            *frequencies.entry(token.word).or_insert(0.0) += field.weight();
        }
    }
    frequencies.into_values().fold(1.0, f64::max)
}

/// Returns the score that a matching query node other than a text term adds, such as a tag or `*`.
pub(super) fn fixed_score(node: &Node, scores_tags: bool, query: &Query) -> f64 {
    f64::from(match node {
        Node::Everything => query.terms.is_empty(),
        Node::Tags(..) | Node::TagPattern(..) => scores_tags,
        _ => false,
    })
}

fn has_scored_tag(node: &Node, scores_tags: bool) -> bool {
    match node {
        Node::And(children, _) | Node::Or(children) => {
            (children.iter()).any(|child| has_scored_tag(child, scores_tags))
        }
        Node::Optional(child) | Node::Weighted(_, child) => has_scored_tag(child, true),
        Node::Tags(..) | Node::TagPattern(..) => scores_tags,
        _ => false,
    }
}
