//! Writing the log's files in whole pages, past the system's cache where that is cheaper.
//!
//! A batch begins in the page in which the one before it ended, so that page is kept and written again with
//! the same bytes. Zeros follow up to the end of the batch's last page: to a reader of the log, zeros and the
//! bytes of an earlier use are the same. So the system never has to read a page in order to change it.
//!
//! The cache's work on a batch takes more processor time than the disk's, so a run of small batches goes
//! *directly* to the disk. Those of clients are small, also with pipelines. Large ones, as of a bulk load or
//! a move, and the small ones among them, go through the cache: they are what makes a log long, and a restart
//! finds them there. Either way a batch is durable only after a sync.

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use kvorum_node::SegmentId;
use rustix::fs::OFlags;
use rustix::io::{pwritev, retry_on_intr};

use super::segments::SegmentFiles;

/// The unit of the system's cache, and a multiple of every disk's sector.
const PAGE_BYTES: usize = 4096;
/// The most bytes of a batch's pages that are written directly.
const DIRECT_BYTES_MAX: usize = 256 << 10;
/// So many small batches after a large one still go through the cache. A direct write takes its neighbours
/// out of there.
const CACHED_AFTER_LARGE: u32 = 64;

static ZEROS: [u8; PAGE_BYTES] = [0; _];

/// The pages of a batch: what the first one has before it, the batch, and zeros.
type Parts<'a> = [&'a [u8]; 3];

/// Memory that begins with a page, as a direct write asks.
#[derive(Debug)]
pub(super) struct Aligned(Vec<u8>);

impl Aligned {
    pub(super) fn zeros(len: usize) -> Self {
        Self(vec![0; len + PAGE_BYTES])
    }

    pub(super) fn bytes(&mut self) -> &mut [u8] {
        let start = self.0.as_ptr().addr().wrapping_neg() % PAGE_BYTES;
        let len = self.0.len() - PAGE_BYTES;
        &mut self.0[start..start + len]
    }

    /// A copy of these parts, one behind the other.
    fn join(&mut self, parts: Parts<'_>) -> &[u8] {
        let (joined, mut len) = (self.bytes(), 0);
        for part in parts {
            joined[len..len + part.len()].copy_from_slice(part);
            len += part.len();
        }
        &joined[..len]
    }
}

/// A second way into an open file, past the cache, for as long as the file system takes that.
#[derive(Debug)]
pub(super) struct Direct(Option<File>);

impl Direct {
    pub(super) fn open(path: &Path) -> Self {
        let mut options = OpenOptions::new();
        options
            .write(true)
            .custom_flags(OFlags::DIRECT.bits().cast_signed());
        Self(options.open(path).ok())
    }

    /// Writes [`Aligned`] pages; says whether it did. Otherwise they have to go through the cache.
    pub(super) fn write(&mut self, pages: &[u8], offset: u64) -> io::Result<bool> {
        match self.0.as_ref().map(|file| file.write_all_at(pages, offset)) {
            Some(Err(error)) if error.kind() == io::ErrorKind::InvalidInput => self.0 = None,
            Some(written) => written?,
            None => {}
        }
        Ok(self.0.is_some())
    }
}

/// The segment that batches are written to.
#[derive(Debug)]
pub(super) struct Pages {
    pub(super) segment: SegmentId,
    file: Arc<File>,
    file_bytes: u64,
    direct: Direct,
    buffer: Aligned,
    /// How many more small batches go through the cache.
    cached_batches: u32,
    /// Where the last batch ended.
    end: u64,
    /// What the file has from the start of that page up to there.
    tail: Vec<u8>,
}

impl Pages {
    pub(super) fn open(files: &SegmentFiles, segment: SegmentId) -> io::Result<Self> {
        Ok(Self {
            segment,
            file: files.file(segment)?,
            file_bytes: files.segment_bytes(),
            direct: Direct::open(&files.path_in_use(segment)),
            buffer: Aligned::zeros(DIRECT_BYTES_MAX),
            cached_batches: 0,
            end: 0,
            tail: Vec::new(),
        })
    }

    /// Writes a batch. After an error it may be written again.
    pub(super) fn write(&mut self, frame: &[u8], offset: u64) -> io::Result<()> {
        let start = offset - offset % PAGE_BYTES as u64;
        if offset != self.end {
            let mut tail = vec![0; (offset - start) as usize];
            self.file.read_exact_at(&mut tail, start)?;
            (self.tail, self.end) = (tail, offset);
        }
        let end = offset + frame.len() as u64;
        let padding = end.next_multiple_of(PAGE_BYTES as u64).min(self.file_bytes) - end;
        let parts = [&self.tail, frame, &ZEROS[..padding as usize]];
        self.cached_batches = match len_of(parts) {
            ..=DIRECT_BYTES_MAX => self.cached_batches.saturating_sub(1),
            _ => CACHED_AFTER_LARGE + 1,
        };
        if self.cached_batches > 0 || !self.direct.write(self.buffer.join(parts), start)? {
            write_cached(&self.file, parts, start)?;
        }
        let kept = (end % PAGE_BYTES as u64) as usize;
        if kept <= frame.len() {
            self.tail.clear();
        }
        self.tail.extend(&frame[frame.len().saturating_sub(kept)..]);
        self.end = end;
        Ok(())
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

fn len_of(parts: Parts<'_>) -> usize {
    parts.iter().map(|part| part.len()).sum()
}

fn write_cached(file: &File, parts: Parts<'_>, offset: u64) -> io::Result<()> {
    match retry_on_intr(|| pwritev(file, &parts.map(IoSlice::new), offset))? {
        written if written == len_of(parts) => Ok(()),
        written => file.write_all_at(&parts.concat()[written..], offset + written as u64),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::faults::Faults;
    use crate::disk::segments::read_into;
    use crate::metrics::Counter;
    use crate::testing::TempDir;
    use kvorum_base::Prng;

    const SECTOR: usize = 512;
    const SEGMENT: SegmentId = SegmentId(1);

    /// A segment with bytes of an earlier use.
    fn used_segment(dir: &TempDir, bytes: usize) -> SegmentFiles {
        let files =
            SegmentFiles::open(dir.path(), 0, bytes as u64, Faults::default()).expect("open");
        files.make(SEGMENT, &Counter::default()).expect("made");
        assert!(read(&files) == vec![0; bytes], "a new file has zeros");
        let file = files.file(SEGMENT).expect("a file");
        file.write_all_at(&vec![0xee; bytes], 0).expect("written");
        files
    }

    fn read(files: &SegmentFiles) -> Vec<u8> {
        let mut bytes = Vec::new();
        read_into(&files.path_in_use(SEGMENT), &mut bytes).expect("bytes");
        bytes
    }

    #[test]
    fn batches_of_any_size_change_nothing_before_them() {
        // The second size ends within a page.
        for (fewer_sectors, is_direct) in [(0, true), (3, true), (3, false)] {
            let bytes = 6 * DIRECT_BYTES_MAX - fewer_sectors * SECTOR;
            let dir = TempDir::new("pages");
            let files = used_segment(&dir, bytes);
            let mut pages = Pages::open(&files, SEGMENT).expect("open");
            pages.direct.0.take_if(|_| !is_direct);
            let (mut prng, mut expected) = (Prng::new(1), Vec::new());
            while expected.len() < bytes {
                // Runs of small batches, and a large one between them.
                let len = match prng.below(80) {
                    0 => DIRECT_BYTES_MAX + SECTOR,
                    1 => DIRECT_BYTES_MAX - PAGE_BYTES,
                    _ => SECTOR * (1 + prng.index(10)),
                };
                let len = len.min(bytes - expected.len());
                let frame: Vec<u8> = (0..len).map(|_| prng.next_u64() as u8).collect();
                // As after an attempt that found no room for the manifest.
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
    fn small_batches_among_large_ones_go_through_the_cache() {
        let dir = TempDir::new("pages");
        let files = used_segment(&dir, 2 * DIRECT_BYTES_MAX);
        let mut pages = Pages::open(&files, SEGMENT).expect("open");
        let mut is_direct = |len: usize| {
            pages.write(&vec![1; len], pages.end).expect("written");
            pages.cached_batches == 0
        };
        assert!(is_direct(SECTOR) && !is_direct(DIRECT_BYTES_MAX));
        assert!((0..CACHED_AFTER_LARGE).all(|_| !is_direct(SECTOR)));
        assert!(is_direct(SECTOR));
    }

    #[test]
    fn what_is_refused_directly_is_left_to_the_cache() {
        let dir = TempDir::new("pages");
        let files = used_segment(&dir, 16 * SECTOR);
        let mut pages = Pages::open(&files, SEGMENT).expect("open");
        // No disk has sectors of seven bytes, but a file system may take them all the same.
        let is_taken = pages.direct.write(&[1; 7], 0).expect("no failure");
        assert_eq!(is_taken, read(&files)[0] == 1);
        assert_eq!(is_taken, pages.direct.0.is_some());
        pages.write(&[2; SECTOR], 0).expect("written");
        assert_eq!(read(&files)[..SECTOR], [2; SECTOR]);
    }
}
