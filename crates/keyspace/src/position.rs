//! The position of a key in the storage order: its slot, then a keyed hash.
//!
//! Positions order everything that is kept per key: buckets, SCAN cursors, snapshot chunks, slot moves. A
//! slot is one contiguous range of positions. The hash is keyed with a cluster-wide secret, so a cursor means
//! the same on every replica and shard. With a constant key, anybody could craft a hundred thousand keys with
//! one position: a bucket that cannot be split, and an unbounded copy under every view.

use kvorum_base::Slot;
use siphasher::sip::SipHasher13;

/// The name of a key: its database and the key itself.
pub type Name = std::sync::Arc<[u8]>;

/// How many bytes of a member's hash precede the member in its encoded sort key.
pub const HASH_BYTES: usize = 4;

/// How many low bits of a position are hash; the others are the slot.
pub(crate) const HASH_BITS: u32 = 50;

/// The number of low bits of a position that a SCAN cursor drops, which leaves 53. Many clients parse a
/// cursor as a double or a signed number, and would otherwise resume at the wrong position.
const CURSOR_SHIFT: u32 = 11;

/// A key's position in the order of all keys: slot (14 bits), then hash (50 bits).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Position(pub(crate) u64);

/// The hash of a key's name, in the low 50 bits. It is the same in every shard and in every slot.
pub type KeyHash = u64;

impl Position {
    #[inline]
    pub fn key_hash(self) -> KeyHash {
        self.0 & ((1 << HASH_BITS) - 1)
    }

    pub fn first_of(slot: Slot) -> Self {
        Self(u64::from(slot.get()) << HASH_BITS)
    }

    pub(crate) fn range_of(slot: Slot) -> (Self, Self) {
        let first = Self::first_of(slot);
        (first, Self(first.0 | ((1 << HASH_BITS) - 1)))
    }

    #[inline]
    pub fn slot(self) -> Slot {
        Slot((self.0 >> HASH_BITS) as u16)
    }

    /// Returns the SCAN cursor, below 2^53. A few positions share one, and their keys are returned together.
    #[inline]
    pub fn cursor(self) -> u64 {
        self.0 >> CURSOR_SHIFT
    }

    /// Returns the last position that has the same SCAN cursor as this one.
    pub(crate) fn end_of_cursor(self) -> Self {
        Self(self.0 | ((1 << CURSOR_SHIFT) - 1))
    }

    pub fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    /// Returns the first position with this SCAN cursor. Out-of-range numbers are clamped to the last cursor.
    pub fn of_cursor(cursor: u64) -> Self {
        Self(cursor.min(u64::MAX >> CURSOR_SHIFT) << CURSOR_SHIFT)
    }
}

/// A key with its position, so that a command computes neither the slot's CRC nor the hash twice.
#[derive(Clone, Copy, Debug)]
pub struct Located<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) position: Position,
}

impl<'a> Located<'a> {
    #[inline]
    pub fn key(self) -> &'a [u8] {
        self.key
    }

    #[inline]
    pub fn position(self) -> Position {
        self.position
    }

    #[inline]
    pub fn slot(self) -> Slot {
        self.position.slot()
    }
}

/// The keyed hasher of one cluster, which computes the positions of keys and members.
#[derive(Clone, Debug)]
pub struct Locator {
    hasher: SipHasher13,
}

impl Locator {
    pub fn new(secret: [u8; 16]) -> Self {
        Self {
            hasher: SipHasher13::new_with_key(&secret),
        }
    }

    /// Returns the hash that orders the members of a large collection.
    pub fn member_hash(&self, member: &[u8]) -> u32 {
        (self.hasher.hash(member) >> (u64::BITS - u32::BITS)) as u32
    }

    /// Returns a member's encoded sort key: its hash, then the member itself.
    pub fn member(&self, member: &[u8]) -> Vec<u8> {
        [&self.member_hash(member).to_be_bytes(), member].concat()
    }

    /// Returns a deterministic pseudo-random number that nobody can predict without the secret.
    pub fn draw(&self, seed: &[u8]) -> u64 {
        self.hasher.hash(seed)
    }

    #[inline]
    pub(crate) fn locate<'a>(&self, slot: Slot, key: &'a [u8]) -> Located<'a> {
        let position = self.within(slot, key);
        Located { key, position }
    }

    /// Returns the position (slot and hash) of a key or a session record in `slot`.
    pub(crate) fn within(&self, slot: Slot, name: &[u8]) -> Position {
        let hash = self.hasher.hash(name) >> (u64::BITS - HASH_BITS);
        Position(Position::first_of(slot).0 | hash)
    }
}

/// Returns the smallest key that sorts after all keys with `prefix`; empty if there is none.
pub(crate) fn end_of_prefix(mut prefix: Vec<u8>) -> Vec<u8> {
    while prefix.pop_if(|byte| *byte == u8::MAX).is_some() {}
    if let Some(last) = prefix.last_mut() {
        *last += 1;
    }
    prefix
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(locator: &Locator, key: &[u8]) -> Position {
        locator.within(kvorum_base::slot::slot_of(key), key)
    }

    #[test]
    fn a_slot_is_one_range() {
        let locator = Locator::new([7; 16]);
        let at = position(&locator, b"foo");
        assert_eq!(at.slot(), Slot(12182));
        assert!(at >= Position::first_of(Slot(12182)) && at < Position::first_of(Slot(12183)));
        assert_eq!(
            position(&locator, b"{foo}a").slot(),
            position(&locator, b"{foo}b").slot()
        );
        assert_ne!(position(&locator, b"{foo}a"), position(&locator, b"{foo}b"));
    }

    #[test]
    fn a_cursor_is_exact_as_a_double_and_goes_on_at_its_position() {
        for slot in [0, 1, 8, 8192, 16383] {
            let (first, last) = Position::range_of(Slot(slot));
            let (from, to) = (first.cursor(), last.cursor());
            assert_eq!((from as f64 as u64, to as f64 as u64), (from, to));
            assert!(to < 1 << 53);
            assert_eq!(Position::of_cursor(from), first);
            assert_eq!(Position::of_cursor(to).slot(), Slot(slot));
            assert!(Position::of_cursor(to) <= last);
        }
        assert_eq!(Position::of_cursor(u64::MAX).slot(), Slot(16383));
    }

    #[test]
    fn another_secret_is_another_order() {
        let (a, b) = (Locator::new([1; 16]), Locator::new([2; 16]));
        assert_ne!(position(&a, b"foo"), position(&b, b"foo"));
    }

    #[test]
    fn the_order_is_fixed_for_ever() {
        // Cursors and snapshots from other versions rely on this value.
        let at = position(&Locator::new(*b"0123456789abcdef"), b"foo");
        assert_eq!(at.0, GOLDEN);
    }

    const GOLDEN: u64 = 13_715_886_595_423_790_879;
}
