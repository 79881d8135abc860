//! The stored bytes of an input, file or object, in the state that the job began with.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};

use crate::error::{Error, Result};
use crate::input::kind::HEAD_BYTES;
use crate::input::name::shown;
use crate::input::split::Chunk;
use crate::input::stamp::{Stamp, changed};
use crate::objects;
use crate::objects::read::ObjectReader;

/// A seekable reader of an input. Its I/O errors wrap an [`Error`], which [`failure`] extracts.
pub(crate) trait Source: Read + Seek {}

impl<T: Read + Seek> Source for T {}

pub(crate) struct Head {
    pub(crate) stamp: Stamp,
    /// The first bytes of the input file or object, up to [`HEAD_BYTES`].
    pub(crate) bytes: Vec<u8>,
}

/// Passes each input's metadata and first bytes to `each`, in order. Collecting them could exhaust memory.
pub(crate) fn heads(
    paths: &[PathBuf],
    mut each: impl FnMut(&Path, Head) -> Result<()>,
) -> Result<()> {
    for some in paths.chunks(objects::HEADS_AT_ONCE) {
        let mut remote =
            objects::heads(some.iter().filter(|path| objects::is_url(path)))?.into_iter();
        for path in some {
            let head = match objects::is_url(path).then(|| remote.next()).flatten() {
                Some(head) => head,
                None => head_of_file(path).map_err(Error::io(format!("input {}", shown(path))))?,
            };
            each(path, head)?;
        }
    }
    Ok(())
}

fn head_of_file(path: &Path) -> io::Result<Head> {
    let file = open_file(path)?;
    let stamp = Stamp::of(&file.metadata()?);
    let mut bytes = Vec::with_capacity(HEAD_BYTES);
    file.take(HEAD_BYTES as u64).read_to_end(&mut bytes)?;
    if stamp.size < bytes.len() as u64 {
        return Err(io::Error::other(
            "it has more bytes than its size says: run the job on a copy",
        ));
    }
    Ok(Head { stamp, bytes })
}

/// Opens a file without blocking, in case a named pipe has replaced it.
fn open_file(path: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?.into())
}

/// Opens the file or object of a chunk at the offset `from`. The caller expects to read up to `until`.
pub(crate) fn open(chunk: &Chunk, from: u64, until: u64) -> Result<Box<dyn Source>> {
    let path = &chunk.path;
    if objects::is_url(path) {
        return Ok(Box::new(ObjectReader::open(chunk, from, until)?));
    }
    let what = || Error::io(format!("read {}", shown(path)));
    let file = open_file(path).map_err(|error| {
        // Report the file as deleted only if its folder exists. Otherwise this worker may just lack a mount.
        let has_folder = path.with_file_name(".").exists();
        match error.kind() {
            io::ErrorKind::NotFound if has_folder => changed(path, "is gone"),
            _ => what()(error),
        }
    })?;
    let mut file = Watched {
        file,
        path: path.clone(),
        stamp: chunk.stamp.clone(),
    };
    file.check()?;
    file.seek(SeekFrom::Start(from)).map_err(what())?;
    Ok(Box::new(file))
}

/// Converts the error of a failed read. If it does not wrap an error of the file or the object store, it
/// comes from decompression or decoding, and is marked as permanent.
pub(crate) fn failure(name: &str, offset: u64, error: io::Error) -> Error {
    error.downcast::<Error>().unwrap_or_else(|error| {
        Error::Lasting(format!(
            "{name} is damaged or cut short after {offset} bytes of content: {error}"
        ))
    })
}

/// A file whose size and time are checked after every read, so that no byte of a changed file gets out.
struct Watched {
    file: File,
    path: PathBuf,
    stamp: Option<Stamp>,
}

impl Watched {
    fn check(&self) -> Result<()> {
        let now = Stamp::of(&self.file.metadata().map_err(|error| self.failed(error))?);
        self.stamp
            .as_ref()
            .map_or(Ok(()), |stamp| stamp.check(&now, &self.path))
    }

    fn failed(&self, error: io::Error) -> Error {
        Error::io(format!("read {}", shown(&self.path)))(error)
    }
}

impl Read for Watched {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(into);
        self.check().map_err(io::Error::other)?;
        read.map_err(|error| io::Error::new(error.kind(), self.failed(error)))
    }
}

impl Seek for Watched {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.file.seek(to)
    }
}
