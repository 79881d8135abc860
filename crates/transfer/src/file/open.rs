//! Opens the files that `--from` names.
//!
//! An import reads them several times. They stay open and keep the length that they had at first, so every
//! pass sees the same bytes, even if a server appends to them or replaces them meanwhile.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_objects::Object;
use kvorum_rdb::aof;

use crate::error::{Error, Result, failed};

/// The size limit of an AOF manifest, which has a short line for each of a few files.
const MANIFEST_BYTES_MAX: u64 = 1 << 20;

/// The length of the marker that ends a diskless transfer. `redis-cli --rdb -` leaves it in the file.
const MARK_BYTES: usize = 40;

pub(crate) struct Opened {
    pub(crate) path: PathBuf,
    source: Source,
    pub(crate) len: u64,
}

enum Source {
    File(File),
    /// A section of a shared file, which begins at this offset.
    Part(Arc<File>, u64),
    Object(Object),
}

/// A reader of a file from an offset on. Several can read the same file concurrently.
pub(crate) struct Rest<'a> {
    opened: &'a Opened,
    offset: u64,
}

pub(crate) type Reader<'a> = kvorum_rdb::Reader<BufReader<Rest<'a>>>;

impl Read for Rest<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let len = (self.opened.len - self.offset).min(into.len() as u64) as usize;
        let count = match &self.opened.source {
            Source::File(file) => file.read_at(&mut into[..len], self.offset)?,
            Source::Part(file, start) => file.read_at(&mut into[..len], start + self.offset)?,
            Source::Object(object) => object.read_at(&mut into[..len], self.offset)?,
        };
        self.offset += count as u64;
        Ok(count)
    }
}

impl Opened {
    /// Opens a single file or, for an AOF manifest or its folder, all listed files in order.
    pub(super) fn all(path: &Path) -> Result<Vec<Self>> {
        let first = match path.is_dir() {
            true => Self::new(&manifest_in(path)?)?,
            false => Self::new(path)?,
        };
        if !is_manifest(&first.path) {
            return Ok(vec![first]);
        }
        let names = aof::files_of(&first.beginning(MANIFEST_BYTES_MAX)?)
            .map_err(|error| first.wrong(&error))?;
        names
            .iter()
            .map(|name| Self::new(&first.path.with_file_name(OsStr::from_bytes(name))))
            .collect()
    }

    pub(crate) fn new(path: &Path) -> Result<Self> {
        if !path.metadata().map_err(unread(path))?.is_file() {
            return Err(failed!(
                "{} is not a regular file: save the data to a file, because the import reads it \
                 several times",
                path.display()
            ));
        }
        let file = File::open(path).map_err(unread(path))?;
        let len = file.metadata().map_err(unread(path))?.len();
        Ok(Self::of_file(path.to_owned(), file, len))
    }

    pub(crate) fn of_file(path: PathBuf, file: File, len: u64) -> Self {
        Self {
            path,
            len,
            source: Source::File(file),
        }
    }

    pub(crate) fn of_part(path: PathBuf, file: Arc<File>, start: u64, len: u64) -> Self {
        Self {
            path,
            len,
            source: Source::Part(file, start),
        }
    }

    pub(crate) fn of_object(url: String, object: Object) -> Self {
        Self {
            path: url.into(),
            len: object.size(),
            source: Source::Object(object),
        }
    }

    pub(crate) fn rest(&self, offset: u64) -> BufReader<Rest<'_>> {
        BufReader::new(Rest {
            opened: self,
            offset,
        })
    }

    pub(crate) fn reader(&self) -> Result<Reader<'_>, kvorum_rdb::Error> {
        Reader::new(self.rest(0))
    }

    pub(super) fn beginning(&self, len: u64) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.rest(0)
            .take(len)
            .read_to_end(&mut bytes)
            .map_err(unread(&self.path))?;
        Ok(bytes)
    }

    /// Returns true if only the end marker of a diskless transfer follows `offset`.
    pub(super) fn ends_with_mark(&self, offset: u64) -> bool {
        let mut mark = [0; MARK_BYTES];
        self.len - offset == MARK_BYTES as u64
            && self.rest(offset).read_exact(&mut mark).is_ok()
            && mark.iter().all(u8::is_ascii_hexdigit)
    }

    pub(crate) fn wrong(&self, error: &kvorum_rdb::Error) -> Error {
        failed!("{}: {error}", self.path.display())
    }
}

fn is_manifest(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| extension == "manifest")
}

fn manifest_in(folder: &Path) -> Result<PathBuf> {
    let entries = fs::read_dir(folder).map_err(unread(folder))?;
    let mut manifests = entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| is_manifest(path));
    let folder = folder.display();
    match (manifests.next(), manifests.next()) {
        (Some(manifest), None) => Ok(manifest),
        (Some(_), Some(_)) => Err(failed!("{folder} has several manifests: name one of them")),
        (None, _) => Err(failed!(
            "{folder} has no manifest of an AOF: name the folder appendonlydir, or an RDB or AOF file"
        )),
    }
}

fn unread(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::Read(path.to_owned(), error)
}
