//! The documents of one term. Most terms have one document or a few, for which a bitmap would be wasteful.

use std::slice;
use std::sync::Arc;

use roaring::RoaringBitmap;

use super::occurrences::Occurrences;
use crate::value::ALLOCATION_BYTES;

/// The most ids in a plain list, which every change copies. A longer list becomes a bitmap, and turns back
/// into a list once it has shrunk to half this size.
const LIST_IDS: usize = 128;
/// The fixed memory overhead of one container of a Roaring bitmap, which covers 65,536 ids.
const CONTAINER_BYTES: usize = 64;

#[derive(Clone, Debug)]
pub(super) enum Postings {
    One(u32),
    /// A few ids in ascending order.
    List(Arc<[u32]>),
    Bitmap(Arc<RoaringBitmap>),
    /// The postings of a word or a stem, which also have positions.
    Word(Occurrences),
}

impl Postings {
    /// Adds an id that is absent, or removes one that is present. `None` stands for no ids.
    pub(super) fn toggle(postings: Option<Self>, id: u32) -> Option<Self> {
        if let Some(Self::Bitmap(mut shared)) = postings {
            let bitmap = Arc::make_mut(&mut shared);
            if !bitmap.insert(id) && bitmap.remove(id) && bitmap.len() <= LIST_IDS as u64 / 2 {
                return Some(Self::List(bitmap.iter().collect()));
            }
            return Some(Self::Bitmap(shared));
        }
        let ids = postings.as_ref().map_or(&[][..], Self::list);
        let ids = match ids.binary_search(&id) {
            Ok(at) => [&ids[..at], &ids[at + 1..]].concat(),
            Err(at) => [&ids[..at], &[id], &ids[at..]].concat(),
        };
        match ids[..] {
            [] => None,
            [id] => Some(Self::One(id)),
            _ if ids.len() <= LIST_IDS => Some(Self::List(ids.into())),
            _ => Some(Self::Bitmap(Arc::new(ids.iter().collect()))),
        }
    }

    pub(super) fn as_word(&self) -> Option<&Occurrences> {
        match self {
            Self::Word(list) => Some(list),
            _ => None,
        }
    }

    pub(super) fn into_word(self) -> Option<Occurrences> {
        match self {
            Self::Word(list) => Some(list),
            _ => None,
        }
    }

    pub(super) fn len(&self) -> u64 {
        match self {
            Self::Bitmap(bitmap) => bitmap.len(),
            Self::Word(list) => list.len(),
            _ => self.list().len() as u64,
        }
    }

    /// Returns whether document `id` is in this posting list. For a word's list, use a cursor instead.
    pub(super) fn contains(&self, id: u32) -> bool {
        match self {
            Self::Bitmap(bitmap) => bitmap.contains(id),
            _ => self.list().contains(&id),
        }
    }

    /// Iterates over the document ids. Must not be used for a word's postings, which need a cursor.
    pub(super) fn iter(&self) -> impl Iterator<Item = u32> {
        let bitmap = match self {
            Self::Bitmap(bitmap) => Some(bitmap.iter()),
            _ => None,
        };
        self.list()
            .iter()
            .copied()
            .chain(bitmap.into_iter().flatten())
    }

    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Self::One(_) => 0,
            Self::Word(list) => list.heap_bytes(),
            Self::List(ids) => ALLOCATION_BYTES + size_of_val(&**ids),
            Self::Bitmap(bitmap) => {
                let containers = bitmap.statistics().n_containers as usize;
                // Add half: a Roaring bitmap's arrays grow by doubling, so on average a third is unused.
                (containers + 2) * CONTAINER_BYTES + bitmap.serialized_size() * 3 / 2
            }
        }
    }

    fn list(&self) -> &[u32] {
        match self {
            Self::One(id) => slice::from_ref(id),
            Self::List(ids) => ids,
            Self::Bitmap(_) => &[],
            Self::Word(_) => unreachable!("a word has no plain list"),
        }
    }
}
