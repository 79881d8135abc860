//! Computes the term frequencies of matches from the postings, and skips the matches whose score cannot reach
//! the best so far.
//!
//! It works on one window of ids at a time, and there on one term at a time, in the order of what they can
//! add at most. A match *drops out* once its shares so far and the bounds of the other terms are too low. A
//! block is not decoded if its bound is too low, or if no match in it is left. So the common words of a
//! query are read only where the rare ones occur. This is MaxScore (Turtle and Flood, 1995) with bounds by
//! block, as in Lucene. The matches are known beforehand, so their count stays exact.

use std::ops::Range;
use std::task::Poll;

use super::windows::Windows;
use crate::budget::Budget;
use crate::index::{Cursor, Expansion, Ids, Impact, Records, Snapshot};
use crate::query::{Ceiling, Frequencies};

const WINDOW_IDS_MAX: usize = 4096;
/// The most (term, document) pairs held at once. A query with many terms ranks fewer documents at a time.
const HITS_MAX: usize = 1 << 18;
/// The number of most promising documents that are scored first, since their scores may rule out the rest.
const FAVOURITES: usize = 32;
/// The cost (estimated in ns) of seeking to a range of document ids in a posting list.
const LIST_UNITS: u64 = 20;
/// The cost (estimated in ns) of finding a posting list's score bound, which may decode a block.
const BOUND_UNITS: u64 = 60;
/// The cost in ns of setting or testing a document's bit in a mask. `HIT_UNITS` is the cost of adding to a
/// document's score.
const MATCH_UNITS: u64 = 2;
const HIT_UNITS: u64 = 4;
/// The cost (estimated in ns) of comparing one word of a document with a query term.
const TOKEN_UNITS: u64 = 8;

pub(super) struct Ranking {
    windows: Windows,
    /// The upper bounds of scores, used to skip documents; `None` if every matching document is needed.
    ceiling: Option<Ceiling>,
    terms: Vec<Term>,
    /// The query term and posting list whose score bound is computed next; `None` once all bounds are known
    /// for the current range of document ids.
    unbounded: Option<(usize, usize)>,
    /// A stack of the query terms still to be read for the current range of document ids. Each term is paired
    /// with the highest score that the terms below it can add together.
    unread: Vec<(usize, f64)>,
    /// The number of posting lists that have been read for the last term in `unread`.
    read_lists: usize,
    /// True if most documents that contain a query term match the query. Then all ids are scored, and only
    /// the few that score high enough are checked against the set of matches.
    is_dense: bool,
    /// The documents in the current id range that may still score high enough to be within the query's LIMIT.
    alive: Mask,
    /// The documents in the current id range that contain any of the terms read so far.
    reached: Mask,
    /// The stack of documents that scored high enough and are yet to be returned, as offsets in the id range.
    survivors: Vec<u32>,
    /// The score of each document in `alive`, from the query terms read so far. `sum_max` is the highest.
    sums: Vec<f64>,
    sum_max: f64,
    /// One term's frequency in each document, summed over the posting lists read so far. It is 0 for the
    /// documents that are not in `touched`.
    partial: Vec<f64>,
    touched: Mask,
    /// Each term's frequency in the document that [`Self::next`] returned last.
    frequencies: Vec<Option<f64>>,
    highest_frequency: f64,
    cursor_bytes: usize,
}

struct Term {
    lists: Vec<List>,
    /// True if all field weights are small integers. Then `count * weight` is exact, and so equals the result
    /// of adding `weight` up `count` times.
    has_whole_weights: bool,
    /// The upper bound of the term's frequency in the current range of ids: the sum over its posting lists.
    bound: Bound,
    /// The term's frequency in each candidate document that contains it, sorted by offset in the id range.
    hits: Vec<(u32, f64)>,
}

struct List {
    cursor: Cursor,
    weight: f64,
    /// An upper bound on this list's word frequency in the current id range; `None` if the word is not in it.
    bound: Option<Bound>,
}

/// Upper bounds of a word's count in a document, and of that count divided by the document's length. Both are
/// multiplied by the weight of the word's field.
#[derive(Clone, Copy, Default)]
struct Bound {
    frequency: f64,
    density: f64,
}

/// A bitmap of documents, by their offset in the current range of ids.
struct Mask([u64; WINDOW_IDS_MAX / 64]);

impl Ranking {
    /// Starts to score matches from posting lists. Returns `None` if the query's patterns are not expanded
    /// into words, or if reading the documents is cheaper.
    pub(super) fn new(
        candidates: &Ids,
        expansion: &Expansion,
        ceiling: Option<Ceiling>,
        snapshot: &Snapshot,
    ) -> Option<Self> {
        let (words, fields) = (expansion.all()?, snapshot.definition().fields());
        let ids_end = snapshot.records().ids_end().max(1);
        let width = (HITS_MAX.checked_div(words.len())?).clamp(1, WINDOW_IDS_MAX.min(ids_end));
        let windows = candidates.len().min(ids_end.div_ceil(width) as u64);
        let lists = words.iter().map(Vec::len).sum::<usize>() as u64;
        let tokens = candidates
            .len()
            .saturating_mul(1 + snapshot.length() / ids_end as u64);
        if lists * windows * LIST_UNITS > tokens.saturating_mul(words.len() as u64 * TOKEN_UNITS) {
            return None;
        }
        let terms = Vec::from_iter(words.iter().map(|lists| {
            let lists = Vec::from_iter(lists.iter().map(|(field, list)| List {
                cursor: list.cursor(),
                weight: fields[*field].weight(),
                bound: None,
            }));
            Term {
                has_whole_weights: (lists.iter())
                    .all(|list| f64::from(list.weight as u16) == list.weight),
                lists,
                bound: Bound::default(),
                hits: Vec::new(),
            }
        }));
        let lists = terms.iter().flat_map(|term| &term.lists);
        let longest = words.iter().flatten().map(|(_, list)| list.len()).max();
        let has_several_lists = terms.iter().any(|term| term.lists.len() > 1);
        Some(Self {
            windows: Windows::new(candidates, width),
            ceiling,
            unbounded: None,
            unread: Vec::new(),
            read_lists: 0,
            is_dense: longest.is_some_and(|longest| longest < 2 * candidates.len()),
            alive: Mask::EMPTY,
            reached: Mask::EMPTY,
            survivors: Vec::new(),
            sums: vec![0.0; width],
            sum_max: 0.0,
            partial: vec![0.0; if has_several_lists { width } else { 0 }],
            touched: Mask::EMPTY,
            frequencies: vec![None; terms.len()],
            highest_frequency: 1.0,
            cursor_bytes: lists
                .map(|list| list.cursor.memory_bytes() + size_of::<Bound>())
                .sum(),
            terms,
        })
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let hits: usize = self.terms.iter().map(|term| term.hits.capacity()).sum();
        let numbers = 2 * hits + self.sums.len() + self.partial.len();
        self.cursor_bytes + size_of_val(&self.terms[..]) + numbers * size_of::<f64>()
    }

    /// Returns the next candidate whose score may reach `cutoff`, or `Pending` if the budget is spent first.
    pub(super) fn next(
        &mut self,
        cutoff: Option<f64>,
        records: &Records,
        budget: &mut Budget,
    ) -> Poll<Option<u32>> {
        let least = match (&self.ceiling, cutoff) {
            (Some(ceiling), Some(cutoff)) => ceiling.least_sum(cutoff),
            _ => f64::NEG_INFINITY,
        };
        while !budget.is_spent() {
            if let Some(next) = self.unbounded {
                self.unbounded = self.find_bounds(next, budget);
                if self.unbounded.is_none() {
                    self.open_window(least, budget);
                    self.maybe_list_survivors(budget);
                }
            } else if let Some(&(term, rest)) = self.unread.last() {
                if self.read_lists(term, least - rest, budget) {
                    self.unread.pop();
                    self.add_shares(term, records, budget);
                    self.drop_below(least - rest, budget);
                    self.maybe_list_survivors(budget);
                }
            } else if let Some(offset) = self.survivors.pop() {
                // Check the score again: matches returned since may have raised the required score `least`.
                let id = self.windows.current().start + offset;
                budget.spend(MATCH_UNITS);
                if self.sums[offset as usize] < least || !self.windows.contains(id) {
                    continue;
                }
                for (term, frequency) in self.terms.iter().zip(&mut self.frequencies) {
                    let found = term.hits.binary_search_by_key(&offset, |hit| hit.0);
                    *frequency = found.ok().map(|at| term.hits[at].1);
                }
                self.highest_frequency = records.highest_frequency_of(id);
                budget.spend(self.terms.len() as u64 * LIST_UNITS);
                return Poll::Ready(Some(id));
            } else if self.windows.advance() {
                self.unbounded = Some((0, 0));
            } else {
                return Poll::Ready(None);
            }
        }
        Poll::Pending
    }

    pub(super) fn frequencies(&self) -> Frequencies<'_> {
        Frequencies {
            terms: &self.frequencies,
            highest: self.highest_frequency,
        }
    }

    /// Computes each posting list's highest possible score in the current range of document ids. If the
    /// budget runs out first, returns the (term, list) at which to resume.
    fn find_bounds(
        &mut self,
        (first_term, mut first_list): (usize, usize),
        budget: &mut Budget,
    ) -> Option<(usize, usize)> {
        for (at, term) in self.terms.iter_mut().enumerate().skip(first_term) {
            for (number, list) in term.lists.iter_mut().enumerate().skip(first_list) {
                if budget.is_spent() {
                    return Some((at, number));
                }
                budget.spend(BOUND_UNITS);
                let impact = list.cursor.impact(self.windows.current());
                list.bound = impact.map(|impact| Bound::of(impact, list.weight));
            }
            first_list = 0;
        }
        None
    }

    /// Starts to score the next range of document ids, and sorts the query terms by the most that each can
    /// add to a score. Skips the range if all terms together cannot reach `least`.
    fn open_window(&mut self, least: f64, budget: &mut Budget) {
        let window = self.windows.current();
        for (at, term) in self.terms.iter_mut().enumerate() {
            budget.spend(LIST_UNITS + term.lists.len() as u64 * MATCH_UNITS);
            term.hits.clear();
            let bounds = term.lists.iter().filter_map(|list| list.bound);
            if let Some(bound) = bounds.reduce(Bound::plus) {
                term.bound = bound;
                let share = self
                    .ceiling
                    .as_ref()
                    .map(|ceiling| bound.share(at, ceiling));
                self.unread.push((at, share.unwrap_or(0.0)));
            }
        }
        self.unread.sort_by(|one, other| one.1.total_cmp(&other.1));
        let mut total = 0.0;
        for (_, bound) in &mut self.unread {
            (*bound, total) = (total, total + *bound);
        }
        if total < least {
            return self.unread.clear();
        }
        (self.sum_max, self.reached) = (0.0, Mask::EMPTY);
        // Treat every id in the range as a candidate. That is safe: a document without any query term scores
        // 0, which is below the required score `least`.
        if self.is_dense && least > 0.0 {
            self.alive = Mask::FULL;
            self.sums.fill(0.0);
            return budget.spend(self.sums.len() as u64 / 4);
        }
        let start = window.start;
        let candidates = self.windows.for_each(|id| {
            self.alive.insert(id - start);
            self.sums[(id - start) as usize] = 0.0;
        });
        budget.spend(candidates * MATCH_UNITS);
    }

    /// Reads a term's posting lists for the current range of document ids. Skips blocks in which no document
    /// can reach the score `least` with this term and the earlier ones. Returns whether all lists are read.
    ///
    /// Documents in a skipped block get too low a frequency, but would be dropped with the true one too.
    fn read_lists(&mut self, at: usize, least: f64, budget: &mut Budget) -> bool {
        let (window, term) = (self.windows.current(), &mut self.terms[at]);
        let (start, alive, is_alone) = (window.start, &self.alive, term.lists.len() == 1);
        let (has_whole_weights, least) = (term.has_whole_weights, least - self.sum_max);
        while let Some(list) = term.lists.get_mut(self.read_lists) {
            self.read_lists += 1;
            let Some(own) = list.bound else { continue };
            let (weight, others, mut additions) = (list.weight, term.bound.minus(own), 0);
            let is_wanted = |ids: Range<u32>, impact| {
                let bound = others.plus(Bound::of(impact, weight));
                let is_too_low = |ceiling| bound.share(at, ceiling) < least;
                alive.has_any(ids.start - start..ids.end - start)
                    && !self.ceiling.as_ref().is_some_and(is_too_low)
            };
            let mut add = |sum: f64, count: u32| {
                if has_whole_weights {
                    return sum + weight * f64::from(count);
                }
                additions += u64::from(count);
                (0..count).fold(sum, |sum, _| sum + weight)
            };
            let (cursor, is_alive) = (&mut list.cursor, move |id| alive.contains(id - start));
            let units = match is_alone {
                true => cursor.read(window, is_wanted, is_alive, |id, count| {
                    term.hits.push((id - start, add(0.0, count)));
                }),
                false => cursor.read(window, is_wanted, is_alive, |id, count| {
                    let partial = &mut self.partial[(id - start) as usize];
                    *partial = add(*partial, count);
                    self.touched.insert(id - start);
                }),
            };
            budget.spend(LIST_UNITS + units + additions);
            if budget.is_spent() && self.read_lists < term.lists.len() {
                return false;
            }
        }
        if !is_alone {
            self.touched.retain(|offset| {
                let frequency = std::mem::take(&mut self.partial[offset as usize]);
                term.hits.push((offset, frequency));
                false
            });
        }
        self.read_lists = 0;
        true
    }

    fn add_shares(&mut self, term: usize, records: &Records, budget: &mut Budget) {
        let (hits, start) = (&self.terms[term].hits, self.windows.current().start);
        budget.spend(hits.len() as u64 * HIT_UNITS);
        let Some(ceiling) = &self.ceiling else { return };
        let (share, is_by_frequency) = (ceiling.share(term), ceiling.divides_by_frequency());
        let mut sum_max = self.sum_max;
        for &(offset, frequency) in hits {
            let norm = match is_by_frequency {
                true => records.highest_frequency_of(start + offset),
                false => records.length_of(start + offset).into(),
            };
            let sum = &mut self.sums[offset as usize];
            *sum += share.of(frequency, norm);
            self.reached.insert(offset);
            sum_max = if *sum > sum_max { *sum } else { sum_max };
        }
        self.sum_max = sum_max;
    }

    fn drop_below(&mut self, least: f64, budget: &mut Budget) {
        if self.sum_max < least {
            self.alive = Mask::EMPTY;
            self.unread.clear();
        } else if least > 0.0 {
            let mut tested = 0;
            (self.alive.0.iter_mut().zip(self.reached.0))
                .for_each(|(word, reached)| *word &= reached);
            self.alive.retain(|offset| {
                tested += 1;
                self.sums[offset as usize] >= least
            });
            budget.spend(LIST_UNITS + tested * MATCH_UNITS);
        }
    }

    fn maybe_list_survivors(&mut self, budget: &mut Budget) {
        if !self.unread.is_empty() {
            return;
        }
        self.alive.retain(|offset| {
            self.survivors.push(offset);
            false
        });
        budget.spend(LIST_UNITS + self.survivors.len() as u64 * HIT_UNITS);
        // Compare the floats by their bits, which is valid because none is negative.
        let sum = |offset: &u32| self.sums[*offset as usize].to_bits();
        if self.ceiling.is_some() && !self.survivors.is_empty() {
            let others = self.survivors.len().saturating_sub(FAVOURITES);
            self.survivors.select_nth_unstable_by_key(others, sum);
            self.survivors[others..].sort_unstable_by_key(sum);
        }
    }
}

impl Bound {
    fn of(impact: Impact, weight: f64) -> Self {
        Self {
            frequency: f64::from(impact.count) * weight,
            density: f64::from(impact.density) * weight,
        }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            frequency: self.frequency + other.frequency,
            density: self.density + other.density,
        }
    }

    /// Subtracts `part` from this sum of upper bounds, rounding up so that the result is still a bound.
    fn minus(self, part: Self) -> Self {
        Self {
            frequency: self.frequency * (1.0 + 1e-10) - part.frequency,
            density: self.density * (1.0 + 1e-10) - part.density,
        }
    }

    fn share(self, term: usize, ceiling: &Ceiling) -> f64 {
        ceiling.share_max(term, self.frequency, self.density)
    }
}

impl Mask {
    const EMPTY: Self = Self([0; _]);
    const FULL: Self = Self([u64::MAX; _]);

    #[inline]
    fn insert(&mut self, offset: u32) {
        self.0[offset as usize % WINDOW_IDS_MAX / 64] |= 1 << (offset % 64);
    }

    #[inline]
    fn contains(&self, offset: u32) -> bool {
        self.0[offset as usize % WINDOW_IDS_MAX / 64] >> (offset % 64) & 1 != 0
    }

    /// Whether the set has an offset in the range. An offset near the range may cause a false positive.
    fn has_any(&self, offsets: Range<u32>) -> bool {
        let words = offsets.start as usize / 64..(offsets.end as usize).div_ceil(64);
        self.0[words].iter().any(|word| *word != 0)
    }

    /// Keeps the offsets for which `keeps` returns true. Visits them in ascending order.
    #[inline]
    fn retain(&mut self, mut keeps: impl FnMut(u32) -> bool) {
        for (word, first) in self.0.iter_mut().zip((0..).step_by(64)) {
            let (mut rest, mut kept) = (*word, 0);
            while rest != 0 {
                let bit = rest.trailing_zeros();
                kept |= u64::from(keeps(first + bit)) << bit;
                rest &= rest - 1;
            }
            *word = kept;
        }
    }
}
