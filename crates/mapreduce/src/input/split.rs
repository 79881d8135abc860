//! Cutting the input into the work of map tasks.
//!
//! A large plain file is cut at byte offsets; the reader of a piece finds the record ends (`read`).
//! Compressed and whole files stay in one piece. Small files are packed into one split, in their order, so
//! that a thousand of them are not a thousand tasks.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::input::archive::{self, Member};
use crate::input::documents::is_array;
use crate::input::format::{Dialect, Format};
use crate::input::kind::{Kind, ends_lines_with_return, refusal};
use crate::input::name;
use crate::input::source::{self, Head};
use crate::input::stamp::Stamp;
use crate::table::notation::Notation;
use crate::table::read::Layout;

/// The smallest default size of a split: a task costs a few milliseconds.
const SPLIT_BYTES_MIN: u64 = 1 << 20;
/// The largest default size of a split, so that little work is lost with a worker.
const SPLIT_BYTES_MAX: u64 = 64 << 20;
/// The number of inputs that are sampled concurrently. An object store answers each request slowly.
const SAMPLERS: usize = 16;
/// The number of map tasks per worker. With several each, fast workers take over work from a slow one.
const SPLITS_PER_WORKER: u64 = 4;

/// A file's compression, as its first bytes show it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Packing {
    /// Uncompressed text, which can be cut at any offset.
    Plain,
    /// A gzip file, or several concatenated ones.
    Gzip,
    /// A zstd file, or several concatenated ones.
    Zstd,
    /// A file that cannot be cut, due to another compression, its encoding, its line ends or a JSON array.
    Other,
}

/// A part of a file: the records that start in `start..end`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Chunk {
    /// The file's path, as the user named it.
    #[serde(with = "name")]
    pub(crate) path: PathBuf,
    /// Unless this is `Plain`, the chunk is the whole file.
    pub(crate) packing: Packing,
    pub(crate) start: u64,
    /// The end offset, exclusive.
    pub(crate) end: u64,
    /// The file's size, mtime and identity when the job began; `None` for keys read from the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stamp: Option<Stamp>,
    /// Which member, if the file is an archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) member: Option<Member>,
    /// The input's syntax, encoding and column positions, for the apps `group` and `join`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) layout: Option<Layout>,
    /// The notation that each value must fit, for `sum` and its like; `None` if the decimal point is certain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) notation: Option<Notation>,
}

impl Chunk {
    pub(crate) fn plain(path: PathBuf, size: u64) -> Self {
        Self {
            path,
            packing: Packing::Plain,
            start: 0,
            end: size,
            stamp: None,
            member: None,
            layout: None,
            notation: None,
        }
    }

    /// Returns a chunk for only the first `bytes` of the file. A file that needs decoding is not shortened.
    pub(crate) fn front(&self, bytes: u64) -> Self {
        let mut front = self.clone();
        if self.packing == Packing::Plain {
            front.end = self.end.min(bytes);
        }
        front
    }

    /// Returns the file's path. For a member of an archive, that is `ARCHIVE/MEMBER`.
    pub(crate) fn full_path(&self) -> PathBuf {
        match &self.member {
            Some(member) => self.path.join(member.name.trim_start_matches('/')),
            None => self.path.clone(),
        }
    }

    pub(crate) fn name(&self) -> String {
        name::shown(&self.full_path())
    }
}

/// The input of one map task.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Split(pub(crate) Vec<Chunk>);

impl Split {
    /// Returns true if the split is keys of a store, not files.
    pub(crate) fn reads_keys(&self) -> bool {
        self.0
            .iter()
            .any(|chunk| crate::keys::url::is_url(&chunk.path))
    }

    pub(crate) fn describe(&self) -> String {
        let Some(first) = self.0.first() else {
            return "nothing".to_owned();
        };
        let name = first.name();
        match (self.0.len(), first.packing, first.start) {
            (1, Packing::Plain, start) => format!("{name}, bytes {start} to {}", first.end),
            (1, ..) => name,
            (count, ..) => format!("{name} and {} more files", count - 1),
        }
    }
}

/// The user's options for cutting the input into splits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub(crate) format: Format,
    pub(crate) workers: u32,
    /// The approximate bytes per split. The default depends on the input size and the workers.
    pub(crate) split_bytes: Option<u64>,
    /// No two files share a split.
    pub(crate) per_file: bool,
}

pub(crate) fn plan(files: &[PathBuf], dialect: &Dialect, plan: Plan) -> Result<Vec<Split>> {
    Ok(divide(wholes(files, dialect)?, plan))
}

/// Returns one chunk for each whole file, and for each member of an archive.
pub(crate) fn wholes(files: &[PathBuf], dialect: &Dialect) -> Result<Vec<Chunk>> {
    let mut wholes = Vec::new();
    source::heads(files, |path, head| {
        wholes.extend(inspect(path, head, dialect)?);
        Ok(())
    })?;
    Ok(wholes)
}

/// Calls `take` with each chunk, on several threads. Returns the results in order, or the first error.
pub(crate) fn sample_each<T: Send>(
    chunks: &[Chunk],
    take: impl Fn(&Chunk) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    std::thread::scope(|scope| {
        let shares = chunks.chunks(chunks.len().div_ceil(SAMPLERS).max(1));
        let threads = shares
            .map(|share| scope.spawn(|| Result::<Vec<_>>::from_iter(share.iter().map(&take))));
        let mut samples = Vec::new();
        for thread in threads.collect::<Vec<_>>() {
            samples.extend(thread.join().expect("sampling does not panic")?);
        }
        Ok(samples)
    })
}

/// Groups the inputs into map tasks: cuts large files, and packs small ones together.
pub(crate) fn divide(wholes: Vec<Chunk>, plan: Plan) -> Vec<Split> {
    let total: u64 = wholes.iter().map(|chunk| chunk.end).sum();
    let share = total / (u64::from(plan.workers.max(1)) * SPLITS_PER_WORKER);
    let target = plan
        .split_bytes
        .unwrap_or(share.clamp(SPLIT_BYTES_MIN, SPLIT_BYTES_MAX));
    let target = target.max(1);
    let mut splits = Vec::new();
    let mut pack: Vec<Chunk> = Vec::new();
    let mut packed = 0;
    for whole in wholes {
        let divisible = whole.packing == Packing::Plain && plan.format != Format::Whole;
        if divisible && whole.end > target + target / 4 {
            close(&mut pack, &mut packed, &mut splits);
            splits.extend(cut(&whole, target));
            continue;
        }
        if plan.per_file || (packed > 0 && packed + whole.end > target) {
            close(&mut pack, &mut packed, &mut splits);
        }
        packed += whole.end;
        pack.push(whole);
    }
    close(&mut pack, &mut packed, &mut splits);
    splits
}

fn close(pack: &mut Vec<Chunk>, packed: &mut u64, splits: &mut Vec<Split>) {
    if !pack.is_empty() {
        splits.push(Split(std::mem::take(pack)));
    }
    *packed = 0;
}

/// Cuts a file into equal parts of at most about `target` bytes.
fn cut(whole: &Chunk, target: u64) -> impl Iterator<Item = Split> {
    let parts = whole.end.div_ceil(target);
    let size = whole.end;
    let at = move |part: u64| (u128::from(size) * u128::from(part) / u128::from(parts)) as u64;
    (0..parts).map(move |part| {
        let (start, end) = (at(part), at(part + 1));
        Split(vec![Chunk {
            start,
            end,
            ..whole.clone()
        }])
    })
}

/// Returns all of a file as one chunk or, for an archive, a chunk for each member.
fn inspect(path: &Path, head: Head, dialect: &Dialect) -> Result<Vec<Chunk>> {
    let mut chunk = Chunk::plain(path.to_owned(), head.stamp.size);
    chunk.stamp = Some(head.stamp);
    chunk.packing = match Kind::of(&head.bytes, dialect) {
        Kind::Gzip => Packing::Gzip,
        Kind::Zstd => Packing::Zstd,
        Kind::Bzip2 | Kind::Xz | Kind::Lz4 => Packing::Other,
        _ if is_array(&head.bytes) => Packing::Other,
        _ if dialect.is_bytes() => Packing::Plain,
        Kind::Text(None) if !ends_lines_with_return(&head.bytes) => Packing::Plain,
        Kind::Text(_) => Packing::Other,
        Kind::Zip => {
            return archive::members(&Chunk {
                packing: Packing::Other,
                ..chunk
            });
        }
        Kind::Foreign(what) => return Err(refusal(&chunk.name(), what)),
    };
    Ok(vec![chunk])
}
