//! Finding the terms that a range or a pattern stands for, in slices.

use std::ops::Range;

use super::Snapshot;
use super::fuzzy::{Automaton, Verdict};
use super::occurrences::Occurrences;
use super::postings::Postings;
use super::term::{Class, Term};
use crate::budget::Budget;
use crate::definition::FieldId;
use crate::limits::{EDITS_MAX, WORD_LISTS_MAX};
use crate::query::{Form, Query, TextTerm};
use crate::text::Pattern;

/// The cost of skipping to a nearby later term in the dictionary, in work units of about a nanosecond.
const SKIP_UNITS: u64 = 100;

#[derive(Debug)]
pub(super) struct Walk {
    /// The range of dictionary terms that have yet to be tested against `pattern`.
    pub(super) terms: Range<Term>,
    pub(super) pattern: Option<Pattern>,
}

/// The postings of each text term of a query. Those of a pattern are unknown until [`Self::run`] has ended.
#[derive(Debug)]
pub(crate) struct Expansion {
    /// The posting lists of each term, by ascending field.
    lists: Vec<Vec<(FieldId, Occurrences)>>,
    /// The pending dictionary scans that expand patterns, each with its term and field. The last runs first.
    walks: Vec<(usize, FieldId, Walk)>,
    is_complete: bool,
    list_count: usize,
}

impl Walk {
    pub(super) fn of_pattern(class: Class, pattern: &Pattern) -> Self {
        Self {
            terms: class.span(pattern.prefix(), pattern.prefix()),
            pattern: Some(pattern.clone()),
        }
    }

    /// Visits the postings of matching terms while the budget lasts. Returns whether all terms were tested.
    pub(super) fn run(
        &mut self,
        snapshot: &Snapshot,
        budget: &mut Budget,
        mut visit: impl FnMut(&Postings, &mut Budget),
    ) -> bool {
        let automaton = match &self.pattern {
            Some(Pattern::Fuzzy(word, edits @ ..=EDITS_MAX)) => Automaton::new(word, *edits),
            _ => None,
        };
        let mut terms = snapshot.dictionary.terms_from(&self.terms.start);
        let mut has_worked = false;
        budget.spend(SKIP_UNITS);
        while let Some((term, postings)) = terms.next().filter(|(term, _)| **term < self.terms.end)
        {
            if has_worked && budget.is_spent() {
                self.terms.start = term.clone();
                return false;
            }
            has_worked = true;
            let (verdict, passes) = match (&automaton, &self.pattern) {
                (Some(automaton), _) => (automaton.read(term.value()), 1),
                (_, Some(pattern)) if pattern.matches(term.value()) => {
                    (Verdict::Match, pattern.passes())
                }
                (_, Some(pattern)) => (Verdict::Miss, pattern.passes()),
                (_, None) => (Verdict::Match, 0),
            };
            budget.spend((term.len() * (1 + passes)) as u64);
            match verdict {
                Verdict::Match => visit(postings, budget),
                Verdict::Miss => {}
                Verdict::SkipTo(len, next) => {
                    terms.skip_to(&term.with_tail(len, next));
                    budget.spend(SKIP_UNITS);
                }
            }
        }
        true
    }
}

impl Expansion {
    pub(crate) fn new(query: &Query, snapshot: &Snapshot) -> Self {
        let (mut lists, mut walks) = (vec![Vec::new(); query.terms.len()], Vec::new());
        for (at, term) in query.terms.iter().enumerate() {
            for &field in &term.fields {
                let class = class_of(term, field);
                let Pattern::Exact(word) = &term.pattern else {
                    walks.push((at, field, Walk::of_pattern(class, &term.pattern)));
                    continue;
                };
                if let Some(Postings::Word(list)) = snapshot.dictionary.get(&class.term(word)) {
                    lists[at].push((field, list.clone()));
                }
            }
        }
        walks.reverse();
        Self {
            is_complete: walks.is_empty(),
            list_count: lists.iter().map(Vec::len).sum(),
            lists,
            walks,
        }
    }

    /// Expands patterns into words until the budget is spent. Returns true if all are expanded, or if the
    /// expansion is abandoned for exceeding `WORD_LISTS_MAX`.
    pub(crate) fn run(&mut self, snapshot: &Snapshot, budget: &mut Budget) -> bool {
        while let Some((term, field, walk)) = self.walks.last_mut() {
            let has_ended = walk.run(snapshot, budget, |postings, budget| {
                self.list_count += 1;
                budget.spend(SKIP_UNITS);
                if let (Postings::Word(list), ..=WORD_LISTS_MAX) = (postings, self.list_count) {
                    self.lists[*term].push((*field, list.clone()));
                }
            });
            self.walks.pop_if(|_| has_ended);
            if self.list_count > WORD_LISTS_MAX {
                return true;
            }
            if budget.is_spent() {
                break;
            }
        }
        self.is_complete = self.walks.is_empty();
        self.is_complete
    }

    /// Returns the posting lists of each term, or `None` if the patterns are not fully expanded.
    pub(crate) fn all(&self) -> Option<&[Vec<(FieldId, Occurrences)>]> {
        self.is_complete.then_some(&self.lists)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.list_count.min(WORD_LISTS_MAX) * size_of::<(FieldId, Occurrences)>()
    }

    /// Returns the posting lists of one query term; `None` if it is a pattern that is not expanded yet.
    pub(super) fn of(
        &self,
        term: usize,
        query: &Query,
    ) -> Option<impl Iterator<Item = &Occurrences>> {
        let is_known = self.is_complete || matches!(query.terms[term].pattern, Pattern::Exact(_));
        is_known.then(|| self.lists[term].iter().map(|(_, list)| list))
    }
}

pub(super) fn class_of(term: &TextTerm, field: FieldId) -> Class {
    match term.form {
        Form::Word => Class::Value(field),
        Form::Stem => Class::Stem(field),
    }
}
