//! A leaf: packed elements side by side in one allocation.
//!
//! ```text
//! | bytes in use, 4 LE | in a stream, what the entries share | element | element | ... | spare bytes |
//! ```
//!
//! There is no count and no index: a leaf is short, and walking over it takes less than a cache miss. The
//! spare bytes are those that the allocator would add anyway. So most changes happen in place, unless a view
//! shares the leaf.

use std::cmp::Ordering;
use std::ops::Range;

use triomphe::Arc;

use super::{Form, Sums};
use crate::cache::warm_bytes;
use crate::collection::element::{Element, Rank};
use crate::collection::stream::packing::LeafBase;
use crate::collection::word::Word;
use crate::compaction::Compaction;
use crate::limits::allocation_size;
use crate::position::Locator;

const LEN_BYTES: usize = 4;
const REFERENCE_COUNT_BYTES: usize = size_of::<usize>();
const ALLOCATION_BYTES_MAX: usize = 2048;

/// The size limit of a leaf's packed bytes. Only a leaf with a single long element exceeds it.
pub(super) const LEAF_BYTES_MAX: usize = ALLOCATION_BYTES_MAX - REFERENCE_COUNT_BYTES - LEN_BYTES;

#[derive(Clone, Debug)]
pub(crate) struct Leaf(Arc<[u8]>);

/// Returns the size of the allocation for `len` packed bytes.
fn allocation_for(len: usize) -> usize {
    let bytes = REFERENCE_COUNT_BYTES + LEN_BYTES + len;
    match bytes {
        ..=ALLOCATION_BYTES_MAX => allocation_size(bytes),
        _ => bytes,
    }
}

impl Leaf {
    /// Creates a leaf whose packed bytes are the concatenation of `parts`.
    pub(super) fn of(parts: [&[u8]; 3]) -> Self {
        static ZEROS: [u8; ALLOCATION_BYTES_MAX] = [0; ALLOCATION_BYTES_MAX];
        let len: usize = parts.iter().map(|part| part.len()).sum();
        let used = u32::try_from(len).expect("a request is shorter than 4 GiB");
        let parts = [&used.to_le_bytes(), parts[0], parts[1], parts[2]];
        let Some(room) = ZEROS.get(..allocation_for(len) - REFERENCE_COUNT_BYTES) else {
            return Self(parts.concat()[..].into());
        };
        let mut leaf = Arc::<[u8]>::from(room);
        let mut rest = Arc::get_mut(&mut leaf).expect("a new leaf");
        for part in parts {
            let (taken, behind) = rest.split_at_mut(part.len());
            taken.copy_from_slice(part);
            rest = behind;
        }
        Self(leaf)
    }

    #[inline]
    pub(super) fn packed(&self) -> &[u8] {
        let (len, room) = self.0.split_first_chunk().expect("a length in front");
        &room[..u32::from_le_bytes(*len) as usize]
    }

    #[inline]
    pub(super) fn memory_bytes(&self) -> usize {
        REFERENCE_COUNT_BYTES + self.0.len()
    }

    /// Moves a leaf of `count` elements to a new allocation of the same size, unless it is shared.
    pub(super) fn compact(&mut self, count: u64, pass: &mut Compaction) {
        if !self.0.is_unique() {
            pass.skip(count);
        } else if pass.admit(count, self.0.len()) {
            self.0 = Arc::from(&self.0[..]);
        }
    }

    pub(super) fn replace(&mut self, gone: Range<usize>, fresh: &[u8]) {
        let old_len = self.packed().len();
        let len = old_len - gone.len() + fresh.len();
        // A leaf that shrinks a little keeps its allocation, or a queue would reallocate at every pop.
        let wanted = allocation_for(len);
        let suits = (wanted..wanted + wanted / 2).contains(&self.memory_bytes());
        match Arc::get_mut(&mut self.0).filter(|_| suits) {
            Some(leaf) => {
                let (used, room) = leaf.split_at_mut(LEN_BYTES);
                used.copy_from_slice(&(len as u32).to_le_bytes());
                if len != old_len {
                    room.copy_within(gone.end..old_len, gone.start + fresh.len());
                }
                room[gone.start..][..fresh.len()].copy_from_slice(fresh);
            }
            None => {
                let old = self.packed();
                *self = Self::of([&old[..gone.start], fresh, &old[gone.end..]]);
            }
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Elements<'a> {
    form: Form,
    pub(super) shared: LeafBase<'a>,
    /// The packed elements that the iterator has not yielded yet.
    pub(super) rest: &'a [u8],
}

/// Expands `$body` once per element layout (`Form`), so that its loop is specialized for that layout.
macro_rules! by_form {
    ($form:expr, $name:ident => $body:expr) => {
        by_form!($form, $name => $body; Values, Members, Fields, HashedMembers, HashedFields, Scored,
            Stream, Scores, Keys, Blocks)
    };
    ($form:expr, $name:ident => $body:expr; $($each:ident),*) => {
        match $form {
            $(Form::$each => {
                let $name = Form::$each;
                $body
            })*
        }
    };
}

impl<'a> Elements<'a> {
    #[inline]
    pub(crate) fn new(form: Form, mut packed: &'a [u8]) -> Self {
        let shared = match form {
            Form::Stream if !packed.is_empty() => LeafBase::unpack(&mut packed),
            _ => LeafBase::default(),
        };
        Self {
            form,
            shared,
            rest: packed,
        }
    }

    pub(super) fn pass(mut self, count: u64) -> Self {
        by_form!(self.form, form => {
            for _ in 0..count {
                if self.rest.is_empty() {
                    break;
                }
                self.rest = &self.rest[form.len_of_first(self.rest)..];
            }
        });
        self
    }

    /// Returns the sums of the first `count` elements.
    pub(super) fn sums(mut self, count: u64, locator: &Locator, scratch: &mut Vec<u8>) -> Sums {
        let mut sums = Sums::NONE;
        macro_rules! add_all {
            ($form:expr) => {
                for _ in 0..count {
                    let element = $form.unpack(self.shared, &mut self.rest);
                    $form.with_record(&element, locator, scratch, |record| sums.push(record));
                }
            };
        }
        // The forms that are edited at random positions get a specialized loop.
        match self.form {
            Form::Scored => add_all!(Form::Scored),
            Form::HashedMembers => add_all!(Form::HashedMembers),
            Form::HashedFields => add_all!(Form::HashedFields),
            form => add_all!(form),
        }
        sums
    }

    /// Searches sorted elements for a sort key. Returns its index and element, or else its insertion point.
    pub(super) fn search(mut self, rank: Rank, name: &[u8]) -> Result<(u64, Element<'a>), u64> {
        // An element's position depends on the previous one's length, so the cache misses could not overlap.
        warm_bytes(&self.rest[..self.rest.len().min(LEAF_BYTES_MAX)]);
        let mut index = match self.form {
            Form::Stream => self.leap(rank, name),
            _ => self.pass_lower(rank),
        };
        for element in self {
            match element.compare(rank, name) {
                Ordering::Less => index += 1,
                Ordering::Equal => return Ok((index, element)),
                Ordering::Greater => break,
            }
        }
        Err(index)
    }

    /// Skips the leading elements that sort before `rank` without unpacking them, and returns their number.
    fn pass_lower(&mut self, rank: Rank) -> u64 {
        let (mut passed, mut rest) = (0, self.rest);
        by_form!(self.form, form => {
            while !rest.is_empty() {
                if form.unpack_rank(&mut &*rest) >= rank {
                    break;
                }
                (passed, rest) = (passed + 1, &rest[form.len_of_first(rest)..]);
            }
        });
        self.rest = rest;
        passed
    }

    /// Skips elements below `(rank, name)`, eight at a time, and returns how many. Only every eighth element
    /// is compared, since comparing a stream element costs far more than skipping it.
    fn leap(&mut self, rank: Rank, name: &[u8]) -> u64 {
        let mut passed = 0;
        loop {
            let mut ahead = self.clone().pass(7);
            if (ahead.next()).is_none_or(|eighth| eighth.compare(rank, name) != Ordering::Less) {
                return passed;
            }
            (*self, passed) = (ahead, passed + 8);
        }
    }

    /// Searches linearly for a member or field. Returns its index and element, or else the leaf's length.
    pub(super) fn find_name(mut self, name: Word<'_>) -> Result<(u64, Element<'a>), u64> {
        let (form, mut index) = (self.form, 0);
        while !self.rest.is_empty() {
            let mut packed = self.rest;
            form.unpack_rank(&mut packed);
            if Word::unpack(&mut packed) == name {
                return Ok((index, form.unpack(self.shared, &mut self.rest)));
            }
            (index, self.rest) = (index + 1, &self.rest[form.len_of_first(self.rest)..]);
        }
        Err(index)
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = Element<'a>;

    #[inline]
    fn next(&mut self) -> Option<Element<'a>> {
        (!self.rest.is_empty()).then(|| self.form.unpack(self.shared, &mut self.rest))
    }
}
