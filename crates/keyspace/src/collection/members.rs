//! The index of a sorted set that is not small: its members in the order of their hashes, with their scores.

use super::tree::{Form, Range, Row, Tools, Tree};
use super::{CollectionRef, Element, Rank, score};
use crate::position::Locator;

/// The number of elements that are inserted at a time when an index is built.
const ELEMENTS_AT_ONCE: usize = 4096;

impl CollectionRef<'_> {
    pub fn score_of(self, locator: &Locator, member: &[u8]) -> Option<f64> {
        let found = match self.members() {
            Some(members) => members.find(Rank::Hash(locator.member_hash(member)), member)?,
            None => self.row().find_name(member)?.1,
        };
        Some(score::score_of(&found))
    }
}

fn rank_of(scored: &Element<'_>) -> u64 {
    match scored.rank {
        Rank::Score(rank) => rank,
        other => panic!("{other:?} in a sorted set"),
    }
}

/// Builds the member-to-score index for the elements of a sorted set.
pub(super) fn index_of(row: Row<'_>, tools: &mut Tools<'_>) -> Tree {
    let keyed = |one: Element<'_>| (one.hash(tools.locator), rank_of(&one));
    let mut all = Vec::from_iter(row.iter().map(|one| (keyed(one), one.name)));
    all.sort_unstable_by(|((hash, _), name), ((other_hash, _), other)| {
        (hash.cmp(other_hash)).then_with(|| name.bytes().cmp(&other.bytes()))
    });
    let mut index = Tree::new(Form::Scores);
    for some in all.chunks(ELEMENTS_AT_ONCE) {
        let mut buffers = vec![[0; score::SCORE_BYTES]; some.len()];
        let elements = (some.iter().zip(&mut buffers)).map(|(((hash, rank), name), buffer)| {
            Element::new(Rank::Hash(*hash), *name, score::word(*rank, buffer))
        });
        index.splice(index.row().len(), 0, &Vec::from_iter(elements), tools);
    }
    index
}

/// Updates a sorted set's member-to-score index after the elements `fresh` have replaced `gone`.
pub(super) fn follow(
    index: &mut Tree,
    gone: Range<'_>,
    fresh: &[Element<'_>],
    tools: &mut Tools<'_>,
) {
    for scored in gone {
        let hash = Rank::Hash(scored.hash(tools.locator));
        if let Ok(position) = index.row().search(hash, &scored.member()) {
            index.splice(position, 1, &[], tools);
        }
    }
    fresh.iter().for_each(|scored| put(index, scored, tools));
}

/// Inserts or updates a member's score in the index.
pub(super) fn put(index: &mut Tree, scored: &Element<'_>, tools: &mut Tools<'_>) {
    let (hash, buffer) = (Rank::Hash(scored.hash(tools.locator)), &mut [0; 8]);
    let score = score::word(rank_of(scored), buffer);
    let found = index.row().search(hash, &scored.member());
    let (Ok(position) | Err(position)) = found;
    let fresh = [Element::new(hash, scored.name, score)];
    index.splice(position, found.is_ok().into(), &fresh, tools);
}
