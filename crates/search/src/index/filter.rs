//! Keeps the candidates that have a word of each of several groups, near enough to each other. It decodes
//! only the blocks in which candidates lie, and reads no record.

use roaring::RoaringBitmap;

use super::Snapshot;
use super::occurrences::{Cursor, Occurrences};
use super::union::{IdSet, Ids};
use crate::budget::Budget;
use crate::query::Proximity;

/// The cost of seeking a document in one posting list, in work units of about a nanosecond.
pub(super) const SEEK_UNITS: u64 = 30;
/// The cost of reading one word position, for each term of a phrase, in work units of about a nanosecond.
const POSITION_UNITS: u64 = 3;

#[derive(Debug)]
pub(super) struct Filter {
    groups: Vec<Group>,
    proximity: Proximity,
    /// The id at which filtering resumes. All candidates below it are decided.
    next_id: u32,
    kept: IdSet,
}

#[derive(Debug)]
struct Group {
    cursors: Vec<Cursor>,
    /// The sorted word positions in the current document, merged if there are several posting lists.
    merged: Vec<u32>,
    /// How many of the word's positions in this document have been skipped as too early for a match.
    passed: usize,
}

impl Filter {
    pub(super) fn new(groups: &[Vec<&Occurrences>], proximity: Proximity) -> Self {
        let groups = groups.iter().map(|lists| Group {
            cursors: lists.iter().map(|list| list.cursor()).collect(),
            merged: Vec::new(),
            passed: 0,
        });
        Self {
            groups: groups.collect(),
            proximity,
            next_id: 0,
            kept: IdSet::default(),
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let groups = self.groups.iter().map(|group| {
            let cursors = group.cursors.iter().map(Cursor::memory_bytes);
            cursors.sum::<usize>() + group.merged.capacity() * size_of::<u32>()
        });
        groups.sum::<usize>() + self.kept.memory_bytes()
    }

    /// Checks candidates for the query's words until the budget is spent. Returns the matches once all are
    /// done.
    pub(super) fn run(
        &mut self,
        candidates: &RoaringBitmap,
        snapshot: &Snapshot,
        budget: &mut Budget,
    ) -> Option<Ids> {
        let lists: usize = self.groups.iter().map(|group| group.cursors.len()).sum();
        for id in candidates.range(self.next_id..) {
            budget.spend((lists as u64).max(1) * SEEK_UNITS);
            let is_kept = match self.proximity.is_free() {
                true => self.groups.iter_mut().all(|group| group.has(id)),
                false => self.groups.iter_mut().all(|group| group.read(id)) && self.fit(budget),
            };
            if is_kept {
                self.kept.add(id, snapshot.records.ids_end());
            }
            if budget.is_spent() {
                self.next_id = id + 1;
                return None;
            }
        }
        Some(self.kept.take(budget))
    }

    /// Returns whether the phrase's words occur within the slop. Each iteration takes every word's first
    /// position at or after `start`. If these positions span more than `width`, no match can begin before the
    /// highest one minus `width`, so `start` moves there.
    fn fit(&mut self, budget: &mut Budget) -> bool {
        let groups = self.groups.len() as u64;
        let (Proximity { slop, is_in_order }, [first, second, ..]) =
            (self.proximity, &mut self.groups[..])
        else {
            unreachable!("one word is always near");
        };
        let width = u64::from(u32::MAX).min(slop.unwrap_or(u64::MAX).saturating_add(groups));
        let (first, second) = (first.positions(), second.positions());
        budget.spend((first.len() + second.len()) as u64 * POSITION_UNITS);
        let is_near = has_near_pair(first, second, width as i64, is_in_order);
        if !is_near || groups == 2 {
            return is_near;
        }
        let lens = self.groups.iter_mut().map(|group| group.positions().len());
        budget.spend(lens.sum::<usize>() as u64 * groups * POSITION_UNITS);
        let mut start = 0;
        loop {
            let (mut from, mut first, mut last) = (start, u32::MAX, 0);
            for group in &mut self.groups {
                let Some(position) = group.first_from(from) else {
                    return false;
                };
                (first, last) = (first.min(position), last.max(position));
                if is_in_order {
                    from = position + 1;
                }
            }
            if u64::from(last - first) < width {
                return true;
            }
            start = last + 1 - width as u32;
        }
    }
}

impl Group {
    fn has(&mut self, id: u32) -> bool {
        (self.cursors.iter_mut()).any(|cursor| cursor.seek(id) == Some(id))
    }

    /// Like [`Self::has`], but also loads the document's word positions for [`Self::positions`].
    #[inline]
    fn read(&mut self, id: u32) -> bool {
        self.passed = 0;
        if let [only] = &mut self.cursors[..] {
            return only.seek(id) == Some(id);
        }
        self.merged.clear();
        for cursor in &mut self.cursors {
            if cursor.seek(id) == Some(id) {
                self.merged.extend_from_slice(cursor.positions());
            }
        }
        self.merged.sort_unstable();
        !self.merged.is_empty()
    }

    #[inline]
    fn positions(&mut self) -> &[u32] {
        match &mut self.cursors[..] {
            [only] => only.positions(),
            _ => &self.merged,
        }
    }

    fn first_from(&mut self, position: u32) -> Option<u32> {
        let passed = self.passed;
        let mut rest = self.positions()[passed..].iter().copied().enumerate();
        let (skipped, found) = rest.find(|(_, other)| *other >= position)?;
        self.passed += skipped;
        Some(found)
    }
}

/// Returns whether two words occur less than `width` apart, given their position lists. This test is fast, as
/// its loop has no unpredictable branch, and it alone decides most phrase queries.
fn has_near_pair(first: &[u32], second: &[u32], width: i64, is_in_order: bool) -> bool {
    let least = if is_in_order { 1 } else { 1 - width };
    let (mut left, mut right) = (0, 0);
    while let (Some(one), Some(other)) = (first.get(left), second.get(right)) {
        let distance = i64::from(*other) - i64::from(*one);
        if (distance - least).cast_unsigned() < (width - least).cast_unsigned() {
            return true;
        }
        left += usize::from(distance >= width);
        right += usize::from(distance < width);
    }
    false
}
