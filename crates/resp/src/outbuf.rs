//! Bytes on their way to a client: a chain of parts.
//!
//! Small replies are appended to a growing part, so that a turn's replies leave in one write. A value from
//! [`SHARED_BYTES_MIN`] up becomes a part of its own that shares the stored value's memory: copying it would
//! cost more than one more element of a vectored write.
//!
//! So a buffer may *hold* far less memory than it has bytes to send. Limits on memory go by what it holds.
//!
//! An empty buffer owns no memory. Thousands of idle connections are the normal case, and the
//! allocation comes once a turn, beside a system call that costs a hundred times as much.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};

/// The length in bytes from which a value is shared instead of copied.
pub const SHARED_BYTES_MIN: usize = 16 * 1024;

/// The fewest sent bytes for which it pays to move the unsent rest to the buffer's front.
const COMPACT_BYTES_MIN: usize = 4 * 1024;

/// The size in bytes of the buffer's first allocation, which holds a few small replies.
const FIRST_BYTES: usize = 128;

/// The size in bytes at which the buffer starts a new chunk instead of doubling. Doubling leaves the old copy
/// in the allocator, outside all memory limits, and many subscribers' buffers double at the same moment.
const PART_BYTES: usize = 128 << 10;

/// A buffer of bytes to be written to a socket, stored as a chain of chunks.
#[derive(Clone, Default, Debug)]
pub struct OutBuf {
    /// The finished chunks of output, none of them empty. The first one shrinks as it is sent.
    chain: VecDeque<Part>,
    chain_len: usize,
    /// The memory that `chain` holds.
    chain_held: usize,
    /// The last part, which follows the chain and still grows.
    tail: Vec<u8>,
    /// The bytes of `tail` that are already sent. Nonzero only while `chain` is empty.
    tail_sent: usize,
}

#[derive(Clone, Debug)]
struct Part {
    bytes: Bytes,
    /// The bytes of memory that are freed once this chunk of the output buffer is sent completely.
    held: usize,
}

/// A saved end position of a buffer, to which it can be truncated later.
#[derive(Clone, Copy, Debug)]
pub(crate) struct End {
    parts: usize,
    chain_len: usize,
    tail_len: usize,
    /// The number of bytes of the buffer's `tail` that were unsent when this position was saved.
    unsent: usize,
}

impl OutBuf {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.chain_len + self.tail.len() - self.tail_sent
    }

    /// Returns roughly how much memory is freed once everything is sent.
    #[must_use]
    #[inline]
    pub fn held_bytes(&self) -> usize {
        self.chain_held + self.tail.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn put(&mut self, bytes: &[u8]) {
        self.grow(bytes.len()).extend_from_slice(bytes);
    }

    /// Appends these bytes. If there are at least [`SHARED_BYTES_MIN`], shares them instead of copying them.
    pub fn put_shared(&mut self, bytes: &Bytes) {
        if bytes.len() < SHARED_BYTES_MIN {
            self.put(bytes);
        } else {
            self.put_part(bytes.clone(), 0);
        }
    }

    /// Appends bytes without copying them. Other buffers may share them, so only `held` bytes count towards
    /// this buffer's memory usage.
    pub fn put_part(&mut self, bytes: Bytes, held: usize) {
        self.seal_tail();
        self.push(bytes, held);
    }

    /// Adds `held` bytes to the memory usage of the last finished chunk, whose bytes other buffers share.
    pub(crate) fn hold(&mut self, held: usize) {
        if let Some(part) = self.chain.back_mut() {
            part.held += held;
            self.chain_held += held;
        }
    }

    /// Returns the unsent bytes, if they all lie in one immutable chunk that can be shared without a copy.
    #[must_use]
    pub fn sole_part(&self) -> Option<&Bytes> {
        let first = self.chain.front().map(|part| &part.bytes);
        first.filter(|bytes| bytes.len() == self.len())
    }

    fn push(&mut self, bytes: Bytes, held: usize) {
        let held = held + size_of::<Part>();
        self.chain_len += bytes.len();
        self.chain_held += held;
        self.chain.push_back(Part { bytes, held });
    }

    /// Moves all unsent bytes of `other` to the end of this buffer.
    pub fn append(&mut self, mut other: OutBuf) {
        if other.chain.is_empty() {
            self.put(&other.tail[other.tail_sent..]);
            return;
        }
        self.seal_tail();
        self.chain_len += other.chain_len;
        self.chain_held += other.chain_held;
        self.chain.append(&mut other.chain);
        // `other.tail_sent` is 0: a buffer's tail is only sent after its `chain`, which was not empty.
        self.tail = other.tail;
    }

    /// Returns the unsent parts in order, none of them empty, for a vectored write.
    pub fn parts(&self) -> impl Iterator<Item = &[u8]> {
        let tail = &self.tail[self.tail_sent..];
        let tail = (!tail.is_empty()).then_some(tail);
        self.chain.iter().map(|part| &part.bytes[..]).chain(tail)
    }

    /// Drops the first `count` bytes, after they were written to the socket.
    ///
    /// # Panics
    /// If the buffer has fewer.
    pub fn advance(&mut self, mut count: usize) {
        let len = self.len();
        assert!(count <= len, "{count} bytes were written of {len}");
        if count == len {
            *self = Self::default();
            return;
        }
        while let Some(front) = self.chain.front_mut() {
            if count < front.bytes.len() {
                front.bytes.advance(count);
                self.chain_len -= count;
                return;
            }
            count -= front.bytes.len();
            self.chain_len -= front.bytes.len();
            self.chain_held -= front.held;
            self.chain.pop_front();
        }
        self.tail_sent += count;
        // Drop the sent bytes from `tail`, or it would grow for ever for a client that never quite catches
        // up. Waiting until half of it is sent keeps the cost of moving the rest constant per byte.
        if self.tail_sent >= COMPACT_BYTES_MIN && self.tail_sent * 2 >= self.tail.len() {
            self.tail.drain(..self.tail_sent);
            self.tail_sent = 0;
        }
    }

    /// Splits off at most `most` bytes from the front, without copying them.
    #[must_use]
    pub fn take_front(&mut self, most: usize) -> Self {
        if self.len() <= most {
            return std::mem::take(self);
        }
        self.seal_tail();
        let mut front = Self::default();
        while front.chain_len < most {
            let first = &self.chain[0].bytes;
            let len = first.len().min(most - front.chain_len);
            front.push(first.slice(..len), 0);
            self.advance(len);
        }
        front
    }

    /// Returns the current end position, for [`Self::cut_back`].
    #[must_use]
    pub(crate) fn end(&self) -> End {
        End {
            parts: self.chain.len(),
            chain_len: self.chain_len,
            tail_len: self.tail.len(),
            unsent: self.tail.len() - self.tail_sent,
        }
    }

    /// Truncates the buffer to `end`. No bytes may have been sent since `end` was taken.
    pub(crate) fn cut_back(&mut self, end: End) {
        if self.chain.len() == end.parts {
            return self.tail.truncate(end.tail_len);
        }
        // The `tail` at the time of `end` has since moved into `chain`. Copy its unsent bytes back.
        let tail = match end.unsent {
            0 => Vec::new(),
            len => self.chain[end.parts].bytes[..len].to_vec(),
        };
        let cut = self.chain.drain(end.parts..);
        self.chain_held -= cut.map(|part| part.held).sum::<usize>();
        (self.chain_len, self.tail, self.tail_sent) = (end.chain_len, tail, 0);
    }

    #[must_use]
    pub fn to_vec(&self) -> Vec<u8> {
        self.parts()
            .fold(Vec::with_capacity(self.len()), |mut all, part| {
                all.extend_from_slice(part);
                all
            })
    }

    /// Returns the last chunk of the buffer, to append to it, with capacity for `additional` more bytes.
    #[inline]
    pub(crate) fn grow(&mut self, additional: usize) -> &mut Vec<u8> {
        if self.tail.capacity() - self.tail.len() < additional {
            self.make_room(additional);
        }
        &mut self.tail
    }

    fn make_room(&mut self, additional: usize) {
        if self.tail.len() + additional > PART_BYTES {
            self.seal_tail();
            self.tail.reserve_exact(additional.max(PART_BYTES));
        } else {
            self.tail.reserve(additional.max(FIRST_BYTES));
        }
    }

    fn seal_tail(&mut self) {
        if self.tail_sent == self.tail.len() {
            self.tail.clear();
        } else {
            let part = Bytes::from(std::mem::take(&mut self.tail));
            self.push(part.slice(self.tail_sent..), part.len());
        }
        self.tail_sent = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kvorum_base::Prng;

    #[test]
    fn a_large_value_is_not_copied() {
        let value = Bytes::from(vec![7; SHARED_BYTES_MIN]);
        let mut out = OutBuf::new();
        out.put(b"before");
        out.put_shared(&value);
        out.put(b"after");
        let parts: Vec<&[u8]> = out.parts().collect();
        assert_eq!(parts.len(), 3);
        assert_eq!(parts[1].as_ptr(), value.as_ptr());
        assert_eq!(out.len(), value.len() + 11);
        assert_eq!(out.held_bytes(), 11 + 2 * size_of::<Part>());
    }

    #[test]
    fn a_small_value_joins_its_neighbours() {
        let mut out = OutBuf::new();
        out.put(b"a");
        out.put_shared(&Bytes::from_static(b"b"));
        assert_eq!(out.parts().collect::<Vec<_>>(), [b"ab"]);
    }

    #[test]
    fn any_mix_of_puts_and_advances_is_a_queue_of_bytes() {
        let mut prng = Prng::new(21);
        for _ in 0..200 {
            let (mut out, mut model) = (OutBuf::new(), VecDeque::new());
            for step in 0..100u8 {
                match prng.below(7) {
                    6 => {
                        // Bytes that are appended and then truncated away must leave no trace.
                        let end = out.end();
                        for _ in 0..prng.below(4) {
                            match prng.chance(1, 2) {
                                true => out.put(&[b'x'; 10]),
                                false => out.put_shared(&Bytes::from(vec![b'x'; SHARED_BYTES_MIN])),
                            }
                        }
                        out.cut_back(end);
                    }
                    0 => {
                        let value = Bytes::from(vec![step; SHARED_BYTES_MIN + step as usize]);
                        out.put_shared(&value);
                        model.extend(value.iter().copied());
                    }
                    1 => {
                        let mut other = OutBuf::new();
                        other.put(&[step; 5]);
                        if prng.chance(1, 2) {
                            other.put_shared(&Bytes::from(vec![step; SHARED_BYTES_MIN]));
                            other.put(b"end");
                        }
                        other.advance(2);
                        model.extend(other.to_vec());
                        out.append(other);
                    }
                    2 | 3 => {
                        let bytes = vec![step; prng.below(3000) as usize];
                        out.put(&bytes);
                        model.extend(bytes);
                    }
                    _ => {
                        let count = prng.below(out.len() as u64 + 1) as usize;
                        out.advance(count);
                        model.drain(..count);
                    }
                }
                assert_eq!(out.len(), model.len());
                assert!(out.parts().all(|part| !part.is_empty()));
                let held = out.chain.iter().map(|part| part.held);
                assert_eq!(out.chain_held, held.sum::<usize>());
            }
            assert_eq!(out.to_vec(), Vec::from(model));
        }
    }

    #[test]
    fn an_empty_buffer_owns_nothing_and_a_slow_reader_does_not_make_it_grow() {
        let mut out = OutBuf::new();
        for _ in 0..10_000 {
            out.put(&[1; 1000]);
            out.advance(if out.len() > 1000 { 1000 } else { 500 });
        }
        assert!(out.tail.capacity() < 64 * 1024, "{}", out.tail.capacity());
        out.advance(out.len());
        assert_eq!((out.tail.capacity(), out.chain.capacity()), (0, 0));
    }

    #[test]
    fn a_long_reply_is_kept_in_parts_and_can_be_taken_back() {
        let mut out = OutBuf::new();
        out.put(b"sent, kept");
        out.advance(6);
        let end = out.end();
        let mut model = b"kept".to_vec();
        for step in 0..5_000 {
            let chunk = [step as u8; 10_000];
            out.put(&chunk);
            model.extend(chunk);
            assert!(out.tail.capacity() < 2 * PART_BYTES);
        }
        assert!(out.parts().count() <= model.len().div_ceil(PART_BYTES - 10_000));
        assert!(out.to_vec() == model);
        out.cut_back(end);
        assert_eq!(out.to_vec(), b"kept");
    }

    #[test]
    #[should_panic(expected = "3 bytes were written of 2")]
    fn more_cannot_be_written_than_waits() {
        let mut out = OutBuf::new();
        out.put(b"ab");
        out.advance(3);
    }

    #[test]
    fn the_front_is_taken_wherever_it_ends() {
        let mut whole = OutBuf::new();
        whole.put(b"head");
        whole.put_shared(&Bytes::from(vec![7; SHARED_BYTES_MIN]));
        whole.put(b"tail");
        for most in [0, 2, 4, 9, whole.len() - 1, whole.len(), usize::MAX] {
            let mut rest = whole.clone();
            let front = rest.take_front(most);
            assert_eq!(front.len(), most.min(whole.len()));
            assert_eq!([front.to_vec(), rest.to_vec()].concat(), whole.to_vec());
        }
    }
}
