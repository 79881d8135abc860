//! The snapshot files of a replica, and whether the next one is whole or a patch.
//!
//! A patch always rests on the newest whole file, so a restart reads two files at most. The first file after a
//! restart or an install is whole: only the replica that wrote a base knows the versions in it.

use kvorum_base::Index;
use kvorum_kv::{Keyspace, LEVEL_FIRST, Versions};

use crate::config::Config;
use crate::format::chunk::{ChunkWriter, SnapshotHeader};
use crate::format::patch::{PatchWriter, Progress};
use crate::format::pieces::ChunkError;
use crate::limits::{PATCH_OLD_PERCENT_MIN, SNAPSHOT_PIECE_BYTES};

/// Makes the bytes of a snapshot file, piece by piece, on whatever thread has time.
#[derive(Debug)]
pub enum SnapshotWriter {
    /// Of the whole state.
    Whole(ChunkWriter),
    /// Of what changed.
    Patch(PatchWriter),
}

impl SnapshotWriter {
    /// Does about 1 MiB of the work.
    ///
    /// # Errors
    /// If the base of a patch is damaged.
    pub fn progress(&mut self) -> Result<Progress, ChunkError> {
        match self {
            Self::Whole(writer) => Ok(writer.next_piece().map_or(Progress::Done, Progress::Piece)),
            Self::Patch(writer) => writer.progress(),
        }
    }

    /// Takes the bytes that [`Progress::WantsBase`] has asked for.
    ///
    /// # Errors
    /// If they are damaged, or there are none.
    pub fn feed_base(&mut self, bytes: &[u8]) -> Result<(), ChunkError> {
        match self {
            Self::Whole(_) => unreachable!("a whole file has no base"),
            Self::Patch(writer) => writer.feed_base(bytes),
        }
    }

    pub(super) fn whole(header: SnapshotHeader, keyspace: &Keyspace) -> Self {
        Self::Whole(ChunkWriter::new(
            header,
            keyspace.view(),
            SNAPSHOT_PIECE_BYTES,
        ))
    }
}

/// What a file is.
#[derive(Debug)]
pub(super) enum Form {
    /// With the versions in it, if it may become a base.
    Whole(Option<Versions>),
    /// With the number and the size of its base.
    Patch(u64, u64),
}

/// The whole file that the next patch would rest on.
#[derive(Debug)]
struct Base {
    number: u64,
    bytes: u64,
    versions: Versions,
}

/// Invariant: `base` and the base of each file are among the files.
#[derive(Debug, Default)]
pub(super) struct Files {
    /// The numbers of all that exist, each with that of its base.
    numbers: Vec<(u64, Option<u64>)>,
    /// The index of the newest one, and its size with its base.
    pub(super) index: Index,
    pub(super) bytes: u64,
    base: Option<Base>,
}

impl Files {
    /// How the next file is written. A small state is not worth a patch.
    pub(super) fn begin(
        &self,
        header: SnapshotHeader,
        keyspace: &Keyspace,
        is_small: bool,
        config: &Config,
    ) -> (Form, SnapshotWriter) {
        let pays = |base: &&Base| {
            config.always_patches
                || !is_small && keyspace.percent_older_than(&base.versions) >= PATCH_OLD_PERCENT_MIN
        };
        match self
            .base
            .as_ref()
            .filter(|_| keyspace.level() > LEVEL_FIRST)
            .filter(pays)
        {
            Some(base) => {
                let over = (base.number, base.versions.clone());
                let writer = PatchWriter::new(header, keyspace.view(), SNAPSHOT_PIECE_BYTES, over);
                (
                    Form::Patch(base.number, base.bytes),
                    SnapshotWriter::Patch(writer),
                )
            }
            None => (
                Form::Whole(Some(keyspace.versions())),
                SnapshotWriter::whole(header, keyspace),
            ),
        }
    }

    /// The log names a new file.
    pub(super) fn add(&mut self, number: u64, form: Form, index: Index, bytes: u64) {
        (self.index, self.bytes) = (index, bytes);
        match form {
            Form::Whole(versions) => {
                self.numbers.push((number, None));
                self.base = versions.map(|versions| Base {
                    number,
                    bytes,
                    versions,
                });
            }
            Form::Patch(base, base_bytes) => {
                self.numbers.push((number, Some(base)));
                self.bytes += base_bytes;
                // The estimate was wrong, and would be wrong again.
                if bytes > base_bytes / 2 {
                    self.forget_base();
                }
            }
        }
    }

    /// A restart has found a file, and perhaps its base.
    pub(super) fn found(&mut self, number: u64, base: Option<u64>) {
        self.numbers.extend(base.map(|base| (base, None)));
        self.numbers.push((number, base));
    }

    /// The next file is whole.
    pub(super) fn forget_base(&mut self) {
        self.base = None;
    }

    /// The log refers durably to this file: gives the older ones that it does not rest on.
    pub(super) fn take_outdated(&mut self, number: u64) -> Vec<u64> {
        let base = self
            .numbers
            .iter()
            .find(|(file, _)| *file == number)
            .and_then(|(_, base)| *base);
        let outdated = self
            .numbers
            .extract_if(.., |(file, _)| *file < number && Some(*file) != base);
        outdated.map(|(file, _)| file).collect()
    }

    /// Newest first, so that no patch outlives its base.
    pub(super) fn take_all(&mut self) -> Vec<u64> {
        std::mem::take(self)
            .numbers
            .into_iter()
            .rev()
            .map(|(file, _)| file)
            .collect()
    }
}
