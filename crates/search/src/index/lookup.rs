//! From a query to its candidates: a program of set operations that runs in slices.
//!
//! The candidates include every match. If they are *exact*, they include nothing else; otherwise the search
//! checks each against its record. The planner uses that freedom: an intersection leaves out any operand
//! that costs more to look up than the others' candidates cost to check. So the time of a selective query
//! follows its most selective condition, not the size of the index.

use std::collections::VecDeque;
use std::mem;
use std::ops::Range;
use std::sync::Arc;

use roaring::RoaringBitmap;

use super::Snapshot;
use super::postings::Postings;
use super::term::{Class, Term};
use crate::budget::Budget;
use crate::query::{Form, Node, Query};
use crate::text::Pattern;
use crate::value::Number;

/// The work of checking a candidate, whose record is rarely in the processor's cache.
pub(crate) const CANDIDATE_UNITS: u64 = 200;
/// The work of adding an id to a bitmap, out of order.
const POSTING_UNITS: u64 = 60;
/// The least work of an operation.
const OPERATION_UNITS: u64 = 200;
/// Beyond this many postings, a union works on whole words of bits and gets no slower.
const DENSE_POSTINGS: u64 = 4096;

pub(crate) type Ids = Arc<RoaringBitmap>;

#[derive(Debug)]
pub(crate) struct Lookup {
    /// In postfix order. When all have run, the stack holds the result.
    operations: VecDeque<Operation>,
    stack: Vec<Ids>,
    /// About how many candidates there are.
    estimate: u64,
    /// About how much work the walks take.
    cost: u64,
    is_exact: bool,
}

#[derive(Debug)]
enum Operation {
    Push(Option<Postings>),
    /// Adds to the top of the stack the postings of the terms that match.
    Walk(Range<Term>, Option<Pattern>),
    Intersect,
    Unite,
    Subtract,
}

/// Builds the look-ups for one snapshot.
#[derive(Clone, Copy)]
pub(crate) struct Planner<'a>(pub(crate) &'a Snapshot);

impl Planner<'_> {
    pub(crate) fn node(self, node: &Node, query: &Query) -> Lookup {
        let plan = |node| self.node(node, query);
        match node {
            Node::Everything | Node::Optional(_) => self.class(Class::Valid),
            Node::Nothing => Lookup::of(None),
            Node::And(children, proximity) => {
                Lookup::intersection(children.iter().map(plan).collect())
                    .exact_if(proximity.is_free())
            }
            Node::Or(children) => Lookup::union(children.iter().map(plan)),
            Node::Not(child) => self.class(Class::Valid).without(plan(child)),
            Node::Weighted(_, child) => plan(child),
            Node::Text(term) => {
                let term = &query.terms[*term];
                let class = match term.form {
                    Form::Word => Class::Value,
                    Form::Stem => Class::Stem,
                };
                Lookup::union(
                    term.fields
                        .iter()
                        .map(|field| self.pattern(class(*field), &term.pattern)),
                )
            }
            Node::Tags(field, tags) => Lookup::union(
                tags.iter()
                    .map(|tag| self.term(&Class::Value(*field).term(tag))),
            ),
            Node::TagPattern(field, pattern) => self.pattern(Class::Value(*field), pattern),
            Node::Numeric(_, range) if range.is_empty() => Lookup::of(None),
            Node::Numeric(field, range) => {
                let [low, high] =
                    [range.start(), range.end()].map(|bound| Number::new(*bound).ordered_bytes());
                self.range(Class::Value(*field).span(&low, &high))
            }
            Node::Geo(field, circle) => {
                let rows = circle.cover().into_iter().map(|cells| {
                    self.range(
                        Class::Value(*field)
                            .span(&cells.start().to_be_bytes(), &cells.end().to_be_bytes()),
                    )
                });
                Lookup::union(rows).exact_if(false)
            }
            Node::Missing(field) => self.class(Class::Missing(*field)),
            Node::VectorRange(_) => self.class(Class::Valid).exact_if(false),
            // A document that has failed has a key too.
            Node::Keys(keys) => {
                Lookup::union(keys.iter().map(|key| self.term(&Term::of_key(key)))).exact_if(false)
            }
        }
    }

    /// The documents of a class without values.
    pub(crate) fn class(self, class: Class) -> Lookup {
        self.term(&class.term(&[]))
    }

    pub(crate) fn range(self, terms: Range<Term>) -> Lookup {
        self.walk(terms, None)
    }

    fn term(self, term: &Term) -> Lookup {
        Lookup::of(self.0.dictionary.get(term).cloned())
    }

    fn pattern(self, class: Class, pattern: &Pattern) -> Lookup {
        match pattern {
            Pattern::Exact(value) => self.term(&class.term(value)),
            _ => self.walk(
                class.span(pattern.prefix(), pattern.prefix()),
                Some(pattern.clone()),
            ),
        }
    }

    fn walk(self, terms: Range<Term>, pattern: Option<Pattern>) -> Lookup {
        let (estimate, mut lookup) = (self.0.dictionary.count(&terms), Lookup::of(None));
        if estimate > 0 {
            lookup.operations.push_back(Operation::Walk(terms, pattern));
        }
        Lookup {
            estimate,
            cost: estimate * POSTING_UNITS,
            ..lookup
        }
    }
}

impl Lookup {
    fn of(postings: Option<Postings>) -> Self {
        Self {
            estimate: postings.as_ref().map_or(0, Postings::len),
            operations: [Operation::Push(postings)].into(),
            stack: Vec::new(),
            cost: 0,
            is_exact: true,
        }
    }

    pub(crate) fn union(operands: impl IntoIterator<Item = Self>) -> Self {
        let union = operands.into_iter().reduce(|one, other| Self {
            estimate: one.estimate + other.estimate,
            ..one.combine(other, Operation::Unite)
        });
        union.unwrap_or_else(|| Self::of(None))
    }

    fn intersection(mut operands: Vec<Self>) -> Self {
        operands.sort_by_key(|operand| operand.cost + operand.estimate * CANDIDATE_UNITS);
        let intersection = operands.into_iter().reduce(|one, other| {
            if other.cost > one.estimate * CANDIDATE_UNITS {
                return one.exact_if(false);
            }
            Self {
                estimate: one.estimate.min(other.estimate),
                ..one.combine(other, Operation::Intersect)
            }
        });
        intersection.expect("an intersection has operands")
    }

    fn without(mut self, other: Self) -> Self {
        if !other.is_exact {
            return self.exact_if(false);
        }
        // The difference copies a bitmap of all documents.
        self.cost += self.estimate / 8;
        self.combine(other, Operation::Subtract)
    }

    fn combine(mut self, mut other: Self, operation: Operation) -> Self {
        self.operations.append(&mut other.operations);
        self.operations.push_back(operation);
        self.cost += other.cost;
        self.exact_if(other.is_exact)
    }

    fn exact_if(self, condition: bool) -> Self {
        Self {
            is_exact: self.is_exact && condition,
            ..self
        }
    }

    pub(crate) fn is_exact(&self) -> bool {
        self.is_exact
    }

    pub(crate) fn estimate(&self) -> u64 {
        self.estimate
    }

    pub(crate) fn cost(&self) -> u64 {
        self.cost
    }

    /// Runs while the budget lasts. Returns the candidates once they are complete.
    pub(crate) fn run(&mut self, snapshot: &Snapshot, budget: &mut Budget) -> Option<Ids> {
        while !budget.is_spent()
            && let Some(operation) = self.operations.pop_front()
        {
            budget.spend(OPERATION_UNITS);
            match operation {
                Operation::Push(postings) => self.stack.push(
                    postings
                        .as_ref()
                        .map(Postings::to_bitmap)
                        .unwrap_or_default(),
                ),
                Operation::Walk(terms, pattern) => self.walk(terms, pattern, snapshot, budget),
                Operation::Intersect => {
                    self.apply(budget, |left, right| *left = Arc::new(&**left & &*right));
                }
                Operation::Subtract => {
                    self.apply(budget, |left, right| *Arc::make_mut(left) -= &*right);
                }
                Operation::Unite => self.apply(budget, |left, mut right| {
                    if left.len() < right.len() {
                        mem::swap(left, &mut right);
                    }
                    if !right.is_empty() {
                        *Arc::make_mut(left) |= &*right;
                    }
                }),
            }
        }
        self.stack
            .last()
            .filter(|_| self.operations.is_empty())
            .cloned()
    }

    fn apply(&mut self, budget: &mut Budget, operation: fn(&mut Ids, Ids)) {
        let right = self.stack.pop().expect("two operands");
        let left = self.stack.last_mut().expect("two operands");
        budget.spend((left.serialized_size() + right.serialized_size()) as u64 / 4);
        operation(left, right);
    }

    fn walk(
        &mut self,
        terms: Range<Term>,
        pattern: Option<Pattern>,
        snapshot: &Snapshot,
        budget: &mut Budget,
    ) {
        let union = Arc::make_mut(self.stack.last_mut().expect("an operand"));
        let passes = pattern.as_ref().map_or(0, Pattern::passes);
        for (at, (term, postings)) in snapshot.dictionary.range(terms.clone()).enumerate() {
            if at > 0 && budget.is_spent() {
                return self
                    .operations
                    .push_front(Operation::Walk(term.clone()..terms.end, pattern));
            }
            budget.spend((term.len() * (1 + passes)) as u64);
            if pattern
                .as_ref()
                .is_none_or(|pattern| pattern.matches(term.value()))
            {
                postings.add_to(union);
                budget.spend(postings.len().min(DENSE_POSTINGS) * POSTING_UNITS);
            }
        }
    }
}
