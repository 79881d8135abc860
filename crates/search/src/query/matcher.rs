//! The meaning of a query: whether one document matches it. Whatever the index does must agree with this.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use kvorum_vectors::Snapshot;

use super::{Form, Node, Proximity, Query, TextTerm};
use crate::definition::FieldId;
use crate::document::{Document, Extracted, FieldData};
use crate::error::{Result, check_limit};
use crate::limits::{GROUPS_PER_ROW_MAX, UNSLICED_UNITS_MAX};
use crate::text::Pattern;

/// The cost of evaluating one query node, besides the bytes that it reads, in units of about a nanosecond.
pub(super) const NODE_UNITS: usize = 20;
/// The cost (estimated in ns) of storing and sorting a word's position. Since a query's work is limited,
/// this also limits the memory for positions.
const POSITION_UNITS: usize = 40;

/// The place from which a document's vectors are read: the scanned key, or the vector indexes.
#[derive(Clone, Copy)]
pub(crate) enum Vectors<'a> {
    Scanned(&'a Extracted),
    /// One vector index per query vector, and the id that the document has in those indexes.
    Indexed(&'a [Snapshot], u32),
}

/// A document's term frequencies from the index, which save reading its words.
#[derive(Clone, Copy)]
pub(crate) struct Frequencies<'a> {
    /// For each query term, its count in the document, weighted by field; `None` if it does not occur.
    pub(crate) terms: &'a [Option<f64>],
    pub(crate) highest: f64,
}

/// A word of a document that matches a fuzzy term. FT.SPELLCHECK groups documents by this struct's encoding:
/// two bytes each for `term` and `field`, followed by the word.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NearWord<'a> {
    /// The index of the fuzzy term in [`Query::terms`].
    pub(crate) term: usize,
    /// The field that contains the word. Each word also has an entry with `None`, which counts the documents
    /// that have it in any field.
    pub(crate) field: Option<FieldId>,
    pub(crate) word: &'a [u8],
}

impl<'a> NearWord<'a> {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let field = self.field.map_or(0, |field| field + 1);
        let head = [self.term, field].map(|number| (number as u16).to_be_bytes());
        [head.as_flattened(), self.word].concat()
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (&[a, b, c, d], word) = bytes.split_first_chunk()?;
        let [term, field] = [[a, b], [c, d]].map(|pair| usize::from(u16::from_be_bytes(pair)));
        let field = field.checked_sub(1);
        Some(Self { term, field, word })
    }
}

/// Evaluates one query on one document. Every method fails once the work has exceeded its limit.
pub(crate) struct Matcher<'a> {
    query: &'a Query,
    document: &'a Document,
    vectors: Vectors<'a>,
    pub(super) frequencies: Option<Frequencies<'a>>,
    units: Cell<u64>,
    /// Caches the last distance computed, with the index of its query vector. The distance is needed once to
    /// match the document and again to build its row.
    latest_distance: Cell<Option<(usize, f64)>>,
    /// Caches the results of [`Self::are_near`] for nested intersections, keyed by the address of their
    /// children. Otherwise each would be evaluated twice, for its match and for its positions, and the work
    /// would double with each level of nesting.
    nearness: RefCell<BTreeMap<*const Node, bool>>,
}

impl<'a> Matcher<'a> {
    pub(crate) fn new(query: &'a Query, document: &'a Document, vectors: Vectors<'a>) -> Self {
        Self {
            query,
            document,
            vectors,
            frequencies: None,
            units: Cell::new(0),
            latest_distance: Cell::new(None),
            nearness: RefCell::default(),
        }
    }

    pub(crate) fn with_frequencies(self, frequencies: Option<Frequencies<'a>>) -> Self {
        Self {
            frequencies,
            ..self
        }
    }

    pub(crate) fn query(&self) -> &'a Query {
        self.query
    }

    pub(crate) fn document(&self) -> &'a Document {
        self.document
    }

    pub(crate) fn is_match(&self) -> Result<bool> {
        Ok(self.document.failure().is_none() && self.matches(&self.query.root)?)
    }

    /// Returns the document's distance from query vector number `at`; `None` if it has no vector in range.
    pub(crate) fn distance(&self, at: usize) -> Result<Option<f64>> {
        if let Some((probe, distance)) = self.latest_distance.get()
            && probe == at
        {
            return Ok(Some(distance));
        }
        let Some(probe) = self.query.probes.get(at) else {
            return Ok(None);
        };
        let distance = match self.vectors {
            Vectors::Indexed(stores, id) => {
                self.spend(stores[at].distance_units(id) as usize)?;
                stores[at].distance(id, &probe.vector)
            }
            Vectors::Scanned(extracted) => {
                let (vectors, space) = (extracted.vectors(probe.field), probe.options.space);
                self.spend(vectors.len() * space.distance_units() as usize)?;
                vectors
                    .iter()
                    .map(|vector| space.distance(vector, &probe.vector))
                    .reduce(f64::min)
            }
        };
        let distance = distance.filter(|distance| probe.reaches(*distance));
        self.latest_distance
            .set(distance.map(|distance| (at, distance)));
        Ok(distance)
    }

    pub(crate) fn has_term(&self, term: usize) -> Result<bool> {
        if let Some(frequencies) = self.frequencies {
            return Ok(frequencies.terms[term].is_some());
        }
        let term = &self.query.terms[term];
        any(&term.fields, |field| {
            Ok(self.occurrences(term, *field)?.next().is_some())
        })
    }

    /// The position of each word of a field that matches a term.
    pub(super) fn occurrences(
        &self,
        term: &TextTerm,
        field: FieldId,
    ) -> Result<impl Iterator<Item = u64>> {
        let tokens = self.read(field, term.pattern.passes())?.tokens();
        let found = tokens.filter(|token| match term.form {
            Form::Word => term.pattern.matches(token.word),
            Form::Stem => term.pattern.matches(token.stem),
        });
        Ok(found.map(|token| token.position))
    }

    /// Returns the words of the document that match the fuzzy terms of the query.
    pub(crate) fn near_words(&self) -> Result<BTreeSet<NearWord<'a>>> {
        let (mut found, terms) = (BTreeSet::new(), self.query.terms.iter().enumerate());
        for (term, fuzzy) in terms.filter(|(_, term)| matches!(term.pattern, Pattern::Fuzzy(..))) {
            for &field in &fuzzy.fields {
                let tokens = self.read(field, fuzzy.pattern.passes())?.tokens();
                let words = tokens.map(|token| token.word);
                for word in words.filter(|word| fuzzy.pattern.matches(word)) {
                    self.spend(2 * POSITION_UNITS)?;
                    found.extend([None, Some(field)].map(|field| NearWord { term, field, word }));
                    check_limit(found.len(), GROUPS_PER_ROW_MAX, "suggestions in a document")?;
                }
            }
        }
        Ok(found)
    }

    pub(crate) fn spent_units(&self) -> u64 {
        self.units.get()
    }

    pub(crate) fn matches(&self, node: &Node) -> Result<bool> {
        self.spend(NODE_UNITS)?;
        Ok(match node {
            Node::Everything | Node::Optional(_) => true,
            Node::Nothing => false,
            Node::And(children, proximity) => {
                !any(children, |child| Ok(!self.matches(child)?))?
                    && self.are_near(children, *proximity)?
            }
            Node::Or(children) => any(children, |child| self.matches(child))?,
            Node::Not(child) => !self.matches(child)?,
            Node::Weighted(_, child) => self.matches(child)?,
            Node::Text(term) => self.has_term(*term)?,
            Node::Tags(field, wanted) => self
                .read(*field, (wanted.len() + 1).ilog2() as usize)?
                .tags()
                .any(|tag| wanted.contains(tag)),
            Node::TagPattern(field, pattern) => self
                .read(*field, pattern.passes())?
                .tags()
                .any(|tag| pattern.matches(tag)),
            Node::Numeric(field, range) => self
                .read(*field, 1)?
                .numbers()
                .any(|number| range.contains(&number)),
            Node::Geo(field, circle) => self
                .read(*field, 8)?
                .points()
                .any(|point| circle.contains(point)),
            Node::Missing(field) => self.read(*field, 0)?.is_missing(),
            Node::VectorRange(probe) => self.distance(*probe)?.is_some(),
            Node::Keys(keys) => keys.contains(self.document.key()),
        })
    }

    /// Returns whether the operands' words occur within the slop. Operands without words do not count.
    pub(super) fn are_near(&self, children: &[Node], proximity: Proximity) -> Result<bool> {
        if proximity.is_free() {
            return Ok(true);
        }
        if children.iter().all(|child| matches!(child, Node::Text(_))) {
            return self.fit_in_window(children, proximity);
        }
        if let Some(known) = self.nearness.borrow().get(&children.as_ptr()) {
            return Ok(*known);
        }
        let are_near = self.fit_in_window(children, proximity)?;
        self.nearness
            .borrow_mut()
            .insert(children.as_ptr(), are_near);
        Ok(are_near)
    }

    fn fit_in_window(&self, children: &[Node], proximity: Proximity) -> Result<bool> {
        let mut lists = Vec::with_capacity(children.len());
        for child in children {
            let mut positions = Vec::new();
            self.add_positions(child, &mut positions)?;
            positions.sort_unstable();
            lists.extend((!positions.is_empty()).then_some(positions));
        }
        let window = proximity
            .slop
            .unwrap_or(u64::MAX)
            .saturating_add(lists.len() as u64);
        let fits_from = |&start: &u64| {
            self.spend(lists.len() * NODE_UNITS)?;
            let end = lists.iter().try_fold(start, |end, positions| {
                let from = if proximity.is_in_order { end } else { start };
                let next = positions.get(positions.partition_point(|position| *position < from))?;
                Some(end.max(next + 1))
            });
            Ok(end.is_some_and(|end| end - start <= window))
        };
        Ok(lists.is_empty() || any(lists.iter().flatten(), fits_from)?)
    }

    /// Returns a field of the indexed document, and counts the cost of reading it `passes` times.
    pub(super) fn read(&self, field: FieldId, passes: usize) -> Result<FieldData<'a>> {
        let data = self.document.field(field);
        self.spend(field + data.len() * passes).map(|()| data)
    }

    /// Adds the positions of the document's words that make the query node `node` match.
    fn add_positions(&self, node: &Node, positions: &mut Vec<u64>) -> Result<()> {
        self.spend(NODE_UNITS)?;
        match node {
            Node::Text(term) => {
                let term = &self.query.terms[*term];
                for field in &term.fields {
                    let before = positions.len();
                    positions.extend(self.occurrences(term, *field)?);
                    self.spend((positions.len() - before) * POSITION_UNITS)?;
                }
            }
            Node::And(children, _) | Node::Or(children) => {
                for child in children {
                    if matches!(child, Node::Text(_))
                        || matches!(node, Node::And(..))
                        || self.matches(child)?
                    {
                        self.add_positions(child, positions)?;
                    }
                }
            }
            Node::Weighted(_, child) => self.add_positions(child, positions)?,
            _ => {}
        }
        Ok(())
    }

    pub(super) fn spend(&self, units: usize) -> Result<()> {
        self.units.update(|spent| spent + units as u64);
        check_limit(
            self.units.get(),
            UNSLICED_UNITS_MAX,
            "units of work on one document",
        )
    }
}

fn any<T>(items: impl IntoIterator<Item = T>, test: impl Fn(T) -> Result<bool>) -> Result<bool> {
    for item in items {
        if test(item)? {
            return Ok(true);
        }
    }
    Ok(false)
}
