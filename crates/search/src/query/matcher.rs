//! The meaning of a query: whether one document matches it. Whatever the index does must agree with this.

use std::cell::Cell;

use kvorum_vectors::Snapshot;

use super::{Form, Node, Proximity, Query};
use crate::definition::FieldId;
use crate::document::{Document, Extracted, FieldData};
use crate::error::{Result, check_limit};
use crate::limits::UNSLICED_UNITS_MAX;

/// The work of one node of the query, beyond the bytes that it reads.
const NODE_UNITS: usize = 20;

/// Where the vectors of a document are.
#[derive(Clone, Copy)]
pub(crate) enum Vectors<'a> {
    Scanned(&'a Extracted),
    /// The store for each probe of the query, and the document's id.
    Indexed(&'a [Snapshot], u32),
}

/// One query on one document.
pub(crate) struct Matcher<'a> {
    query: &'a Query,
    document: &'a Document,
    vectors: Vectors<'a>,
    units: Cell<u64>,
    /// A probe with its distance, which is wanted first for the match and then for the row.
    latest_distance: Cell<Option<(usize, f64)>>,
}

impl<'a> Matcher<'a> {
    pub(crate) fn new(query: &'a Query, document: &'a Document, vectors: Vectors<'a>) -> Self {
        Self {
            query,
            document,
            vectors,
            units: Cell::new(0),
            latest_distance: Cell::new(None),
        }
    }

    pub(crate) fn query(&self) -> &'a Query {
        self.query
    }

    pub(crate) fn document(&self) -> &'a Document {
        self.document
    }

    pub(crate) fn is_match(&self) -> bool {
        self.document.failure().is_none() && self.matches(&self.query.root)
    }

    /// The distance from a probe, unless the document has no vector within its radius.
    pub(crate) fn distance(&self, at: usize) -> Option<f64> {
        if let Some((probe, distance)) = self.latest_distance.get()
            && probe == at
        {
            return Some(distance);
        }
        let probe = self.query.probes.get(at)?;
        let distance = match self.vectors {
            Vectors::Indexed(stores, id) => {
                self.spend(stores[at].distance_units(id) as usize);
                stores[at].distance(id, &probe.vector)
            }
            Vectors::Scanned(extracted) => {
                let (vectors, space) = (extracted.vectors(probe.field), probe.options.space);
                self.spend(vectors.len() * space.distance_units() as usize);
                vectors
                    .iter()
                    .map(|vector| space.distance(vector, &probe.vector))
                    .reduce(f64::min)
            }
        };
        let distance = distance.filter(|distance| probe.reaches(*distance))?;
        self.latest_distance.set(Some((at, distance)));
        Some(distance)
    }

    /// The field and position of each word that matches a term.
    pub(crate) fn occurrences(&self, term: usize) -> impl Iterator<Item = (FieldId, u64)> {
        let term = &self.query.terms[term];
        term.fields.iter().flat_map(move |field| {
            let tokens = self.read(*field, term.pattern.passes()).tokens();
            let found = tokens.filter(|token| match term.form {
                Form::Word => term.pattern.matches(token.word),
                Form::Stem => term.pattern.matches(token.stem),
            });
            found.map(|token| (*field, token.position))
        })
    }

    /// The work so far. If it passed the limit, earlier answers were cut short and must not be used.
    pub(crate) fn spent_units(&self) -> Result<u64> {
        check_limit(
            self.units.get(),
            UNSLICED_UNITS_MAX,
            "units of work on one document",
        )?;
        Ok(self.units.get())
    }

    pub(super) fn matches(&self, node: &Node) -> bool {
        self.spend(NODE_UNITS);
        match node {
            Node::Everything | Node::Optional(_) => true,
            Node::Nothing => false,
            Node::And(children, proximity) => {
                children.iter().all(|child| self.matches(child))
                    && self.are_near(children, *proximity)
            }
            Node::Or(children) => children.iter().any(|child| self.matches(child)),
            Node::Not(child) => !self.matches(child),
            Node::Weighted(_, child) => self.matches(child),
            Node::Text(term) => self.occurrences(*term).next().is_some(),
            Node::Tags(field, wanted) => self
                .read(*field, (wanted.len() + 1).ilog2() as usize)
                .tags()
                .any(|tag| wanted.contains(tag)),
            Node::TagPattern(field, pattern) => self
                .read(*field, pattern.passes())
                .tags()
                .any(|tag| pattern.matches(tag)),
            Node::Numeric(field, range) => self
                .read(*field, 1)
                .numbers()
                .any(|number| range.contains(&number)),
            Node::Geo(field, circle) => self
                .read(*field, 8)
                .points()
                .any(|point| circle.contains(point)),
            Node::Missing(field) => self.read(*field, 0).is_missing(),
            Node::VectorRange(probe) => self.distance(*probe).is_some(),
            Node::Keys(keys) => keys.contains(self.document.key()),
        }
    }

    /// Whether one word of each child lies in a short enough window. Children without words do not count.
    pub(super) fn are_near(&self, children: &[Node], proximity: Proximity) -> bool {
        if proximity.is_free() {
            return true;
        }
        let mut lists: Vec<Vec<u64>> = children.iter().map(|child| self.positions(child)).collect();
        lists.retain(|positions| !positions.is_empty());
        let window = proximity
            .slop
            .unwrap_or(u64::MAX)
            .saturating_add(lists.len() as u64);
        let fits_from = |start: u64| {
            let end = lists.iter().try_fold(start, |end, positions| {
                let from = if proximity.is_in_order { end } else { start };
                let next = positions.get(positions.partition_point(|position| *position < from))?;
                Some(end.max(next + 1))
            });
            end.is_some_and(|end| end - start <= window)
        };
        let starts = lists.iter().flatten().copied();
        lists.is_empty()
            || starts
                .take_while(|_| self.spend(lists.len() * NODE_UNITS))
                .any(fits_from)
    }

    /// A field that will be read several times over; nothing once the work has passed its limit.
    pub(super) fn read(&self, field: FieldId, passes: usize) -> FieldData<'a> {
        let data = self.document.field(field);
        if self.spend(field + data.len() * passes) {
            data
        } else {
            FieldData::default()
        }
    }

    /// The sorted positions of the words by which a node matches.
    fn positions(&self, node: &Node) -> Vec<u64> {
        let mut positions: Vec<u64> = match node {
            Node::Text(term) => self
                .occurrences(*term)
                .map(|(_, position)| position)
                .collect(),
            Node::And(children, _) | Node::Or(children) => children
                .iter()
                .filter(|child| {
                    matches!(child, Node::Text(_))
                        || matches!(node, Node::And(..))
                        || self.matches(child)
                })
                .flat_map(|child| self.positions(child))
                .collect(),
            Node::Weighted(_, child) => self.positions(child),
            _ => Vec::new(),
        };
        self.spend(positions.len() * NODE_UNITS);
        positions.sort_unstable();
        positions
    }

    /// Returns whether the work is still within its limit.
    fn spend(&self, units: usize) -> bool {
        self.units.update(|spent| spent + units as u64);
        self.units.get() <= UNSLICED_UNITS_MAX
    }
}
