//! From a query to its candidates: a program of set operations that runs in slices.
//!
//! The candidates include every match. If they are *exact*, they include nothing else; otherwise the search
//! checks each against its record. The planner uses that freedom: an intersection leaves out any operand
//! that costs more to look up than the others' candidates cost to check. So the time of a selective query
//! follows its most selective condition, not the size of the index.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::{iter, mem};

use super::Snapshot;
use super::filter::{Filter, SEEK_UNITS};
use super::occurrences::{DECODE_UNITS, Occurrences};
use super::postings::Postings;
use super::term::{Class, Term};
use super::union::{Ids, LIST_UNITS, Union};
use super::walk::{Expansion, Walk, class_of};
use crate::budget::Budget;
use crate::limits::{NEAR_LISTS_MAX, NEAR_TERMS_MAX};
use crate::query::{Node, Proximity, Query};
use crate::text::Pattern;
use crate::value::Number;

/// The cost of checking a document against the query, in work units (estimated in ns). Mostly cache misses.
pub(crate) const CANDIDATE_UNITS: u64 = 200;
/// The cost per posting of scanning a range of terms, in the worst case of one posting per term.
const POSTING_UNITS: u64 = 60;
/// The least cost of a set operation, in work units of about a nanosecond.
const OPERATION_UNITS: u64 = 200;

#[derive(Debug)]
pub(crate) struct Lookup {
    /// The remaining operations, in postfix order. When all have run, the stack holds the result.
    operations: VecDeque<Operation>,
    stack: Vec<Ids>,
    /// The estimated number of documents that the look-up yields.
    estimate: u64,
    /// The estimated cost of the operations, in work units of about a nanosecond.
    cost: u64,
    is_exact: bool,
}

#[derive(Debug)]
enum Operation {
    Push(Union),
    /// Removes the documents that lack the required words, or phrase, from the set on top of the stack.
    Filter(Filter),
    Intersect,
    Unite,
    Subtract,
}

/// Translates queries into set operations on the posting lists of one index snapshot.
#[derive(Clone, Copy)]
pub(crate) struct Planner<'a>(pub(crate) &'a Snapshot);

impl Planner<'_> {
    pub(crate) fn node(self, node: &Node, query: &Query, expansion: &Expansion) -> Lookup {
        let plan = |node| self.node(node, query, expansion);
        match node {
            Node::Everything | Node::Optional(_) => self.class(Class::Valid),
            Node::Nothing => Lookup::of(None),
            Node::And(children, proximity) => {
                let all = Lookup::intersection(children.iter().map(plan).collect());
                if proximity.is_free() {
                    return all;
                }
                match placed_words(children, query, expansion) {
                    Some(groups) if groups.len() < 2 => all,
                    Some(groups) => all.filter(&groups, *proximity),
                    None => all.exact_if(false),
                }
            }
            Node::Or(children) => Lookup::union(children.iter().map(plan)),
            Node::Not(child) => self.class(Class::Valid).without(plan(child)),
            Node::Weighted(_, child) => plan(child),
            Node::Text(at) => match (expansion.of(*at, query), &query.terms[*at]) {
                (Some(lists), _) => Lookup::of(lists.cloned().map(Postings::Word)),
                (None, term) => Lookup::union(
                    (term.fields.iter())
                        .map(|field| self.pattern(class_of(term, *field), &term.pattern)),
                ),
            },
            Node::Tags(field, tags) => {
                self.terms(tags.iter().map(|tag| Class::Value(*field).term(tag)))
            }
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
            // Not exact: a document that could not be indexed is also found by its key, but must not match.
            Node::Keys(keys) => {
                (self.terms(keys.iter().map(|key| Term::of_key(key)))).exact_if(false)
            }
        }
    }

    /// Looks up the documents that have a flag-like term, such as [`Class::Valid`].
    pub(crate) fn class(self, class: Class) -> Lookup {
        self.terms(iter::once(class.term(&[])))
    }

    pub(crate) fn range(self, terms: Range<Term>) -> Lookup {
        self.walk(Walk {
            terms,
            pattern: None,
        })
    }

    fn terms(self, terms: impl Iterator<Item = Term>) -> Lookup {
        Lookup::of(terms.filter_map(|term| self.0.dictionary.get(&term).cloned()))
    }

    fn pattern(self, class: Class, pattern: &Pattern) -> Lookup {
        self.walk(Walk::of_pattern(class, pattern))
    }

    fn walk(self, walk: Walk) -> Lookup {
        let estimate = self.0.dictionary.count(&walk.terms);
        let union = Union::of(None, (estimate > 0).then_some(walk));
        Lookup::push(union, estimate, estimate * POSTING_UNITS)
    }
}

impl Lookup {
    fn push(union: Union, estimate: u64, cost: u64) -> Self {
        Self {
            operations: [Operation::Push(union)].into(),
            stack: Vec::new(),
            estimate,
            cost,
            is_exact: true,
        }
    }

    fn of(postings: impl IntoIterator<Item = Postings>) -> Self {
        let (mut estimate, mut cost) = (0, 0);
        let postings = postings.into_iter().inspect(|postings| {
            estimate += postings.len();
            cost += (postings.as_word()).map_or(0, |list| LIST_UNITS + list.len() * DECODE_UNITS);
        });
        Self::push(Union::of(postings, None), estimate, cost)
    }

    /// Unites look-ups. Operands that are plain posting lists merge into one operation that reads each once.
    pub(crate) fn union(operands: impl IntoIterator<Item = Self>) -> Self {
        let (mut plain, mut union, mut others) = (Union::default(), Self::of(None), Vec::new());
        for mut operand in operands {
            let [Operation::Push(postings)] = operand.operations.make_contiguous() else {
                others.push(operand);
                continue;
            };
            plain.append(postings);
            union.estimate += operand.estimate;
            union.cost += operand.cost;
            union.is_exact &= operand.is_exact;
        }
        union.operations[0] = Operation::Push(plain);
        others.into_iter().fold(union, |one, other| Self {
            estimate: one.estimate + other.estimate,
            ..one.combine(other, Operation::Unite)
        })
    }

    fn intersection(mut operands: Vec<Self>) -> Self {
        operands.sort_by_key(|operand| operand.cost + operand.estimate * CANDIDATE_UNITS);
        let intersection = operands.into_iter().reduce(|one, other| {
            if let Some(lists) = other.as_union().and_then(Union::words)
                && lists.len() <= NEAR_LISTS_MAX
                && one.estimate * lists.len() as u64 * SEEK_UNITS < other.cost
            {
                let filtered = one.filter(&[lists], Proximity::default());
                return filtered.exact_if(other.is_exact);
            }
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

    fn filter(mut self, groups: &[Vec<&Occurrences>], proximity: Proximity) -> Self {
        self.cost += self.estimate * groups.iter().flatten().count() as u64 * SEEK_UNITS;
        self.operations
            .push_back(Operation::Filter(Filter::new(groups, proximity)));
        self
    }

    fn without(mut self, other: Self) -> Self {
        if !other.is_exact {
            return self.exact_if(false);
        }
        // Charge for the set difference, which copies a bitmap of all documents.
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

    fn as_union(&self) -> Option<&Union> {
        match self.operations.front() {
            Some(Operation::Push(union)) if self.operations.len() == 1 => Some(union),
            _ => None,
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

    /// Returns the number of candidates, if it is known without running the look-up.
    pub(crate) fn known_len(&self) -> Option<u64> {
        self.as_union()?.known_len()
    }

    /// The memory of the operation that is running.
    pub(crate) fn memory_bytes(&self) -> usize {
        match self.operations.front() {
            Some(Operation::Push(union)) => union.memory_bytes(),
            Some(Operation::Filter(filter)) => filter.memory_bytes(),
            _ => 0,
        }
    }

    /// Runs while the budget lasts. Returns the candidates once they are complete.
    pub(crate) fn run(&mut self, snapshot: &Snapshot, budget: &mut Budget) -> Option<Ids> {
        while !budget.is_spent()
            && let Some(operation) = self.operations.front_mut()
        {
            budget.spend(OPERATION_UNITS);
            match operation {
                Operation::Push(union) => self.stack.push(union.run(snapshot, budget)?),
                Operation::Filter(filter) => {
                    let candidates = self.stack.last_mut().expect("an operand");
                    *candidates = filter.run(candidates, snapshot, budget)?;
                }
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
            self.operations.pop_front();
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
}

/// Returns the posting lists with word positions for each operand of a phrase or SLOP query. Returns `None`
/// if there are too many lists, or if an operand can be checked only by reading the document.
fn placed_words<'a>(
    children: &[Node],
    query: &Query,
    expansion: &'a Expansion,
) -> Option<Vec<Vec<&'a Occurrences>>> {
    let (mut groups, mut term_count) = (Vec::new(), 0);
    for child in children {
        let (mut terms, mut lists) = (Vec::new(), Vec::new());
        add_placed_terms(child, &mut terms)?;
        term_count += terms.len();
        for term in &terms {
            lists.extend(expansion.of(*term, query)?);
        }
        groups.extend((!terms.is_empty()).then_some(lists));
    }
    let list_count = groups.iter().flatten().count();
    (term_count <= NEAR_TERMS_MAX && list_count <= NEAR_LISTS_MAX).then_some(groups)
}

/// Adds to `terms` the terms of one operand of a phrase. Returns true if the operand matches whenever any one
/// of these terms does. Returns `None` if the terms do not determine the operand's word positions.
fn add_placed_terms(node: &Node, terms: &mut Vec<usize>) -> Option<bool> {
    let before = terms.len();
    match node {
        Node::Text(term) => {
            terms.push(*term);
            Some(true)
        }
        Node::Weighted(_, child) => add_placed_terms(child, terms),
        Node::And(children, _) => {
            let mut parts = children.iter().map(|child| add_placed_terms(child, terms));
            parts.all(|part| part.is_some()).then_some(false)
        }
        Node::Or(children) => {
            let mut are_words = true;
            for child in children {
                are_words &= add_placed_terms(child, terms)?;
            }
            (are_words || terms.len() == before).then_some(are_words)
        }
        _ => Some(false),
    }
}
