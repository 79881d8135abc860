//! Direct I/O: reading and writing files without the page cache.
//!
//! The log and the snapshots are seldom read, so in the cache they would only take memory: as much as the
//! state itself. Caching a page takes more CPU time than writing it to the disk. And a virtual machine that
//! returns unused cache to its host may stall its disk meanwhile, for a tenth of a second per 150 MB.
//!
//! Where a file system refuses direct access, and on other systems than Linux, the same bytes go through the
//! cache. Either way they are durable only after a sync, which on macOS is `F_FULLFSYNC`.

use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::io::{Errno, pread, retry_on_intr};

/// The page size of the page cache, and a multiple of every disk's sector size.
pub(super) const PAGE_BYTES: usize = 4096;
/// The bytes read in one system call. The log's syncs may have to wait behind such a read.
pub(super) const READ_BYTES: usize = 1 << 20;
/// What stands for the bytes of a bad page. Zeros would pass for a part of the log that was never written.
const UNREADABLE: u8 = 0xff;

/// A page-aligned buffer, as direct I/O requires.
#[derive(Default, Debug)]
pub(super) struct Aligned(Vec<u8>);

impl Aligned {
    /// Returns `len` aligned bytes. They keep their old content, or are zeroed if the buffer had to grow.
    pub(super) fn bytes(&mut self, len: usize) -> &mut [u8] {
        if self.0.len() < len + PAGE_BYTES {
            self.0 = vec![0; len + PAGE_BYTES];
        }
        let start = self.0.as_ptr().addr().wrapping_neg() % PAGE_BYTES;
        &mut self.0[start..start + len]
    }
}

/// A second descriptor of an open file, for direct I/O; `None` once the file system refuses that.
#[derive(Default, Debug)]
pub(super) struct Direct(Option<File>);

impl Direct {
    pub(super) fn open(path: &Path) -> Self {
        Self(open_direct(OpenOptions::new().write(true), path))
    }

    /// Writes [`Aligned`] pages by direct I/O. Returns false if the caller must write them through the cache.
    pub(super) fn write(&mut self, pages: &[u8], offset: u64) -> io::Result<bool> {
        match self.0.as_ref().map(|file| file.write_all_at(pages, offset)) {
            Some(Err(error)) if error.kind() == io::ErrorKind::InvalidInput => self.0 = None,
            Some(written) => written?,
            None => {}
        }
        Ok(self.0.is_some())
    }
}

/// A file that is read once from its beginning, and does not stay in the cache.
#[derive(Debug)]
pub(super) struct Reading {
    file: File,
    direct: Option<File>,
    offset: u64,
}

impl Reading {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self {
            file: File::open(path)?,
            direct: open_direct(OpenOptions::new().read(true), path),
            offset: 0,
        })
    }

    /// Reads the next bytes. Returns an empty slice at the end of the file.
    pub(super) fn next<'a>(&mut self, buffer: &'a mut Aligned) -> io::Result<&'a [u8]> {
        let pages = buffer.bytes(READ_BYTES);
        let len = self.read(pages)?;
        Ok(&pages[..len])
    }

    fn read(&mut self, pages: &mut [u8]) -> io::Result<usize> {
        let mut read = |file| retry_on_intr(|| pread(file, &mut *pages, self.offset));
        let len = match self.direct.as_ref().map(&mut read) {
            // Use a normal read if direct I/O is unavailable, or refuses an offset that is not page-aligned.
            None | Some(Err(Errno::INVAL)) => read(&self.file)?,
            Some(len) => len?,
        };
        self.offset += len as u64;
        uncache(&self.file, self.offset);
        Ok(len)
    }
}

/// Reads a whole file into `buffer`. Reusing one buffer for many files is twice as fast as allocating.
pub(super) fn read_whole<'a>(path: &Path, buffer: &'a mut Aligned) -> io::Result<&'a [u8]> {
    read_range(path, 0..path.metadata()?.len(), buffer)
}

/// Reads a byte range of a file. The result is shorter if the file ends earlier. A page that the disk cannot
/// read is filled with [`UNREADABLE`], which fails every check.
pub(super) fn read_range<'a>(
    path: &Path,
    range: Range<u64>,
    buffer: &'a mut Aligned,
) -> io::Result<&'a [u8]> {
    let mut reading = Reading::open(path)?;
    reading.offset = range.start - range.start % PAGE_BYTES as u64;
    let [start, end] =
        [range.start, range.end].map(|at| at.saturating_sub(reading.offset) as usize);
    let room = end.next_multiple_of(PAGE_BYTES);
    let pages = buffer.bytes(room);
    let origin = reading.offset;
    let len = fill(pages, |at, pages| {
        reading.offset = origin + at as u64;
        reading.read(pages)
    })?;
    Ok(pages.get(start..end.min(len)).unwrap_or_default())
}

/// Fills `pages` by calls of `read`, which gets an offset in them. Returns the bytes up to the file's end.
fn fill(
    pages: &mut [u8],
    mut read: impl FnMut(usize, &mut [u8]) -> io::Result<usize>,
) -> io::Result<usize> {
    let (mut len, mut step) = (0, READ_BYTES);
    loop {
        let end = pages.len().min(len + step);
        match read(len, &mut pages[len..end]) {
            Ok(0) => return Ok(len),
            Ok(read) => len += read,
            Err(error) if Errno::from_io_error(&error) != Some(Errno::IO) => return Err(error),
            Err(_) if step > PAGE_BYTES => step = PAGE_BYTES,
            Err(_) if len == end => return Ok(len),
            Err(_) => {
                pages[len..end].fill(UNREADABLE);
                len = end;
            }
        }
    }
}

/// Advises the kernel to drop the first `bytes` bytes of a file from the page cache.
#[cfg(target_os = "linux")]
pub(super) fn uncache(file: &File, bytes: u64) {
    use rustix::fs::{Advice, fadvise};
    let _ = fadvise(file, 0, std::num::NonZeroU64::new(bytes), Advice::DontNeed);
}

#[cfg(not(target_os = "linux"))]
pub(super) fn uncache(_: &File, _: u64) {}

#[cfg(target_os = "linux")]
fn open_direct(options: &mut OpenOptions, path: &Path) -> Option<File> {
    use std::os::unix::fs::OpenOptionsExt;
    let direct = rustix::fs::OFlags::DIRECT.bits().cast_signed();
    options.custom_flags(direct).open(path).ok()
}

#[cfg(not(target_os = "linux"))]
fn open_direct(_: &mut OpenOptions, _: &Path) -> Option<File> {
    None
}

#[cfg(test)]
mod tests {
    use kvorum_base::Prng;

    use super::*;
    use crate::testing::TempDir;

    #[test]
    fn files_of_any_length_are_read_whole_also_before_a_sync() {
        let dir = TempDir::new("direct");
        let (path, mut prng) = (dir.path().join("file"), Prng::new(1));
        let buffer = &mut Aligned::default();
        for len in [0, 7, 2 * READ_BYTES + 513, PAGE_BYTES, READ_BYTES, 512] {
            let bytes: Vec<u8> = (0..len).map(|_| prng.next_u64() as u8).collect();
            std::fs::write(&path, &bytes).expect("written");
            assert!(read_whole(&path, buffer).expect("read") == bytes, "{len}");
            let part = len / 3..len / 2;
            let read = read_range(&path, part.start as u64..part.end as u64, buffer);
            assert!(read.expect("read") == &bytes[part], "{len}");
            for is_direct in [true, false] {
                let (mut reading, mut read) = (Reading::open(&path).expect("open"), Vec::new());
                reading.direct.take_if(|_| !is_direct);
                while let chunk @ [_, ..] = reading.next(buffer).expect("read") {
                    read.extend_from_slice(chunk);
                }
                assert!(read == bytes, "{len}, {is_direct}");
            }
        }
    }

    #[test]
    fn only_the_page_that_the_disk_cannot_read_is_lost() {
        let (mut pages, bad) = ([0; 4 * PAGE_BYTES], PAGE_BYTES..2 * PAGE_BYTES);
        let mut read = |errno: Errno| {
            fill(&mut pages, |at, pages| {
                if at < bad.end && bad.start < at + pages.len() {
                    return Err(errno.into());
                }
                pages.fill(1);
                Ok(pages.len())
            })
        };
        read(Errno::NOMEM).expect_err("no fault of the disk");
        assert_eq!(read(Errno::IO).expect("read"), 4 * PAGE_BYTES);
        assert_eq!(
            pages[..],
            [1, 0xff, 1, 1].map(|byte| [byte; PAGE_BYTES]).concat()
        );
    }
}
