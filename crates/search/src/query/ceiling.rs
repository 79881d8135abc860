//! Upper bounds for scores, with which a search skips the matches that cannot be among the best.
//!
//! A score is at most a constant plus a *share* for each term. For every scorer, the share of a term with
//! the frequency `f` is `gain * f / (saturation * f + base + slope * norm)`, where the norm is the
//! document's length or its highest frequency. The bounds need not be tight: a match that reaches them gets
//! its score from [`Scorer::score`].

use std::ops::RangeInclusive;

use super::score::{B, K1, TANH_FACTOR, fixed_score};
use super::{Node, Query, Scorer, Statistics};
use crate::definition::Definition;

/// Score bounds are used to skip documents only if each weight in the query is 0 or in this range. More
/// extreme weights, multiplied by nesting, could overflow a score or round it to 0.
const USUAL_WEIGHTS: RangeInclusive<f64> = 1e-4..=1e4;
/// The fraction by which score bounds are loosened, so that rounding errors never exclude a document.
const MARGIN: f64 = 1e-9;

#[derive(Debug)]
pub(crate) struct Ceiling {
    scorer: Scorer,
    shares: Vec<Share>,
    /// The most that the query's conditions other than words, such as tags, add to a score.
    constant: f64,
    /// The factor by which the sum over all terms is multiplied to give the score.
    scale: f64,
}

#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Share {
    gain: f64,
    saturation: f64,
    base: f64,
    slope: f64,
}

impl Ceiling {
    /// Computes upper bounds of a query's scores; `None` if a weight is outside [`USUAL_WEIGHTS`].
    pub(crate) fn new(
        scorer: Scorer,
        query: &Query,
        definition: &Definition,
        statistics: &Statistics,
    ) -> Option<Self> {
        let shares = (0..query.terms.len()).map(|term| {
            let average_length = statistics.average_length(term);
            let (gain, saturation, base, slope) = match scorer {
                Scorer::Bm25 | Scorer::Bm25Tanh | Scorer::Bm25Normalized => {
                    (K1 + 1.0, 1.0, K1 * (1.0 - B), K1 * B / average_length)
                }
                Scorer::LegacyBm25 => (1.0, 1.0, K1 * (0.5 + 0.5 * average_length), 0.0),
                Scorer::TfIdf | Scorer::TfIdfByLength => (1.0, 0.0, 0.0, 1.0),
                Scorer::DisMax | Scorer::DocumentScore | Scorer::Hamming => (1.0, 0.0, 1.0, 0.0),
            };
            Share {
                gain: gain * statistics.idf(term, scorer),
                saturation,
                base,
                slope,
            }
        });
        let mut ceiling = Self {
            scorer,
            shares: shares.collect(),
            constant: 0.0,
            scale: match scorer {
                Scorer::DisMax => 1.0,
                _ => definition.score() / statistics.best_score.unwrap_or(1.0),
            },
        };
        let mut weights = definition.fields().iter().map(|field| field.weight());
        let is_bounded = weights.all(is_usual)
            && USUAL_WEIGHTS.contains(&ceiling.scale)
            && ceiling.weigh(&query.root, 1.0, false, query);
        is_bounded.then_some(ceiling)
    }

    /// Returns the least sum of the terms' contributions with which a document can reach `score`.
    pub(crate) fn least_sum(&self, score: f64) -> f64 {
        let weighted = match self.scorer {
            Scorer::Bm25Tanh => libm::atanh(score * (1.0 - MARGIN)) * TANH_FACTOR,
            _ => score,
        };
        weighted / self.scale * (1.0 - MARGIN) - self.constant
    }

    pub(crate) fn share(&self, term: usize) -> Share {
        self.shares[term]
    }

    /// Returns whether the scorer normalizes by a document's highest word frequency, and not by its length.
    pub(crate) fn divides_by_frequency(&self) -> bool {
        self.scorer == Scorer::TfIdf
    }

    /// Returns the most that a term adds to a score, given bounds on its frequency and on frequency / length.
    pub(crate) fn share_max(&self, term: usize, frequency: f64, density: f64) -> f64 {
        let norm = match self.divides_by_frequency() {
            true => 1.0,
            false => frequency / density,
        };
        self.shares[term].of(frequency, norm)
    }

    /// Multiplies each term's score bound by its weight in the query. Returns false if a weight is extreme.
    fn weigh(&mut self, node: &Node, weight: f64, scores_tags: bool, query: &Query) -> bool {
        match node {
            Node::And(children, _) | Node::Or(children) => {
                (children.iter()).all(|child| self.weigh(child, weight, scores_tags, query))
            }
            Node::Not(child) => self.weigh(child, 0.0, false, query),
            Node::Optional(child) => self.weigh(child, weight, true, query),
            Node::Weighted(factor, child) => {
                is_usual(*factor) && self.weigh(child, weight * factor, true, query)
            }
            Node::Text(term) => {
                self.shares[*term].gain *= weight;
                true
            }
            other => {
                self.constant += weight * fixed_score(other, scores_tags, query);
                true
            }
        }
    }
}

impl Share {
    /// Returns the term's contribution to a score. `norm` is the document's length or highest word frequency.
    #[inline]
    pub(crate) fn of(self, frequency: f64, norm: f64) -> f64 {
        let norm = if norm > 1.0 { norm } else { 1.0 };
        self.gain * frequency / (self.saturation * frequency + self.base + self.slope * norm)
    }
}

fn is_usual(weight: f64) -> bool {
    weight == 0.0 || USUAL_WEIGHTS.contains(&weight)
}
