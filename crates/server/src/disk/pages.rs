//! Writes segments and snapshots in whole pages, by direct I/O (`direct.rs`).
//!
//! A batch begins in the page in which the previous one ended, so that page is kept and written again with
//! the same bytes. Zeros pad the batch's last page: a reader of the log treats zeros like the leftovers of an
//! earlier use. So the system never has to read a page in order to change it. The chunks of a snapshot are
//! written like batches, and its file is truncated to its length at the end.
//!
//! The first write of a preallocated block changes the file system's metadata, which the sync has to write
//! too. So a small batch that reaches such blocks also writes zeros ahead, and the next batches only
//! overwrite.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use kvorum_node::SegmentId;
use rustix::fs::{SeekFrom, seek};

use super::direct::{Aligned, Direct, PAGE_BYTES};
use super::segments::SegmentFiles;

/// The maximum bytes of one direct write.
const WRITE_BYTES: usize = 2 << 20;
/// The maximum bytes of one write through the page cache. The kernel caches each write as one block of pages,
/// and a later small write into that block costs more the larger the block is: 50% more with 1 MiB.
const CACHED_WRITE_BYTES: usize = 32 << 10;
/// How many bytes are zeroed past a small log batch, so that later fsyncs need no metadata update.
const AHEAD_BYTES: u64 = 256 << 10;
/// The largest log batch after which the following blocks of the file are zeroed in advance. For larger
/// batches, writing blocks twice costs more than the file system's metadata updates that it avoids.
const SMALL_BYTES_MAX: usize = 16 << 10;

#[derive(Debug)]
pub(super) struct Pages {
    file: Arc<File>,
    file_bytes: u64,
    /// Where the file's preallocated, never-written region begins. A wrong value only makes writes slower.
    reserved_from: u64,
    direct: Direct,
    buffer: Aligned,
    /// The file offset at which the last write ended.
    end: u64,
    /// The file's content from the start of the last written page up to `end`.
    tail: Vec<u8>,
}

impl Pages {
    pub(super) fn open(files: &SegmentFiles, segment: SegmentId) -> io::Result<Self> {
        let (file, bytes) = (files.file(segment)?, files.segment_bytes());
        Ok(Self {
            reserved_from: seek(&file, SeekFrom::Hole(0)).unwrap_or(bytes),
            ..Self::of(file, &files.path_in_use(segment), bytes)
        })
    }

    /// Creates a writer for an open file that may grow to `file_bytes`.
    pub(super) fn of(file: Arc<File>, path: &Path, file_bytes: u64) -> Self {
        Self {
            file,
            file_bytes,
            reserved_from: file_bytes,
            direct: Direct::open(path),
            buffer: Aligned::default(),
            end: 0,
            tail: Vec::new(),
        }
    }

    /// Writes `frame` at `offset`, and returns true if it also zeroed the blocks after it. Safe to retry.
    pub(super) fn write(&mut self, frame: &[u8], offset: u64) -> io::Result<bool> {
        let start = offset - offset % PAGE_BYTES as u64;
        if offset != self.end {
            let mut tail = vec![0; (offset - start) as usize];
            self.file.read_exact_at(&mut tail, start)?;
            (self.tail, self.end) = (tail, offset);
        }
        let end = offset + frame.len() as u64;
        let goes_ahead = end > self.reserved_from && frame.len() <= SMALL_BYTES_MAX;
        let zeros_end = end + if goes_ahead { AHEAD_BYTES } else { 0 };
        let pages_end = zeros_end
            .next_multiple_of(PAGE_BYTES as u64)
            .min(self.file_bytes);
        let mut bytes = self.tail.chain(frame).chain(io::repeat(0));
        for at in (start..pages_end).step_by(WRITE_BYTES) {
            let pages = self
                .buffer
                .bytes(WRITE_BYTES.min((pages_end - at) as usize));
            bytes.read_exact(pages)?;
            if !self.direct.write(pages, at)? {
                let offsets = (at..).step_by(CACHED_WRITE_BYTES);
                for (part, offset) in pages.chunks(CACHED_WRITE_BYTES).zip(offsets) {
                    self.file.write_all_at(part, offset)?;
                }
            }
        }
        self.reserved_from = self.reserved_from.max(pages_end);
        let kept = (end % PAGE_BYTES as u64) as usize;
        if kept <= frame.len() {
            self.tail.clear();
        }
        self.tail.extend(&frame[frame.len().saturating_sub(kept)..]);
        self.end = end;
        Ok(goes_ahead)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::direct::{read_whole, uncache};
    use crate::disk::faults::Faults;
    use crate::testing::TempDir;
    use kvorum_base::Prng;

    const SECTOR: usize = 512;
    const SEGMENT: SegmentId = SegmentId(1);

    /// Returns a recycled log segment that still has its old bytes.
    fn used_segment(dir: &TempDir, bytes: usize) -> SegmentFiles {
        let files =
            SegmentFiles::open(dir.path(), 0, bytes as u64, Faults::default()).expect("open");
        files.make(SEGMENT).expect("made");
        assert!(read(&files) == vec![0; bytes], "a new file has zeros");
        let file = files.file(SEGMENT).expect("a file");
        file.write_all_at(&vec![0xee; bytes], 0).expect("written");
        files
    }

    fn read(files: &SegmentFiles) -> Vec<u8> {
        std::fs::read(files.path_in_use(SEGMENT)).expect("bytes")
    }

    #[test]
    fn batches_of_any_size_change_nothing_before_them() {
        // The second size ends within a page.
        for (fewer_sectors, is_direct) in [(0, true), (3, true), (3, false)] {
            let bytes = 4 * WRITE_BYTES - fewer_sectors * SECTOR;
            let dir = TempDir::new("pages");
            let files = used_segment(&dir, bytes);
            let mut pages = Pages::open(&files, SEGMENT).expect("open");
            if !is_direct {
                pages.direct = Direct::default();
            }
            let (mut prng, mut expected) = (Prng::new(1), Vec::new());
            while expected.len() < bytes {
                // Runs of small batches, and a large one between them.
                let len = match prng.below(80) {
                    0 => WRITE_BYTES + SECTOR,
                    1 => WRITE_BYTES - PAGE_BYTES,
                    _ => SECTOR * (1 + prng.index(10)),
                };
                let len = len.min(bytes - expected.len());
                let frame: Vec<u8> = (0..len).map(|_| prng.next_u64() as u8).collect();
                // Write the same batch repeatedly, as a retry after a full disk does.
                for _ in 0..=prng.below(2) {
                    pages.write(&frame, expected.len() as u64).expect("written");
                }
                pages.sync().expect("synced");
                expected.extend(frame);
                let mut whole = expected.clone();
                whole.resize(whole.len().next_multiple_of(PAGE_BYTES).min(bytes), 0);
                whole.resize(bytes, 0xee);
                assert!(read(&files) == whole, "after {} bytes", expected.len());
            }
        }
    }

    #[test]
    fn only_a_small_batch_that_reaches_reserved_blocks_takes_zeros_along() {
        let (dir, ahead) = (TempDir::new("pages"), AHEAD_BYTES as usize);
        let files = used_segment(&dir, 2 * ahead);
        let mut pages = Pages::open(&files, SEGMENT).expect("open");
        // The old bytes show how far zeros were written.
        pages.reserved_from = PAGE_BYTES as u64;
        let (large, mut end) = (SMALL_BYTES_MAX + PAGE_BYTES, 0);
        let first_zeros_end = 2 * PAGE_BYTES + large + ahead;
        for (len, zeros_end) in [
            (PAGE_BYTES, PAGE_BYTES),
            (large, PAGE_BYTES + large),
            (SECTOR, first_zeros_end),
            (PAGE_BYTES, first_zeros_end),
            (ahead - SECTOR, first_zeros_end),
            (SECTOR, 2 * ahead),
        ] {
            let went_ahead = pages.write(&vec![1; len], end as u64).expect("written");
            assert_eq!(went_ahead, len == SECTOR);
            end += len;
            let mut expected = vec![1; end];
            expected.resize(zeros_end, 0);
            expected.resize(2 * ahead, 0xee);
            assert!(read(&files) == expected, "after {end} bytes");
        }
    }

    /// Whether reading a file takes most of it from a disk. Never where the system does not count that.
    fn is_uncached(files: &SegmentFiles) -> bool {
        let from_disk = || -> Option<u64> {
            let text = std::fs::read_to_string("/proc/thread-self/io").ok()?;
            text.lines()
                .find_map(|line| line.strip_prefix("read_bytes: "))?
                .parse()
                .ok()
        };
        let (before, len) = (from_disk(), read(files).len() as u64);
        from_disk() > before.map(|before| before + len / 2)
    }

    #[test]
    fn neither_a_large_batch_nor_a_restart_leaves_the_log_in_the_cache() {
        let dir = TempDir::new("pages");
        let files = used_segment(&dir, 2 * WRITE_BYTES);
        let mut pages = Pages::open(&files, SEGMENT).expect("open");
        pages.write(&vec![1; 2 * WRITE_BYTES], 0).expect("written");
        pages.sync().expect("synced");
        let after_write = is_uncached(&files);
        read_whole(&files.path_in_use(SEGMENT), &mut Aligned::default()).expect("read");
        let after_read = is_uncached(&files);
        uncache(&pages.file, files.segment_bytes());
        let is_possible = is_uncached(&files) && pages.direct.write(&[], 0).expect("no failure");
        assert!(
            after_write && after_read || !is_possible,
            "{after_write}, {after_read}"
        );
    }

    #[test]
    fn what_is_refused_directly_is_left_to_the_cache() {
        let dir = TempDir::new("pages");
        let files = used_segment(&dir, 16 * SECTOR);
        let mut pages = Pages::open(&files, SEGMENT).expect("open");
        // No disk has sectors of seven bytes, but a file system may take them all the same.
        let is_taken = pages.direct.write(&[1; 7], 0).expect("no failure");
        assert_eq!(is_taken, read(&files)[0] == 1);
        assert_eq!(
            is_taken,
            pages.direct.write(&[], 0).expect("no failure"),
            "a refusal is remembered"
        );
        pages.write(&[2; SECTOR], 0).expect("written");
        assert_eq!(read(&files)[..SECTOR], [2; SECTOR]);
    }
}
