//! The snapshot files of a replica, and whether the next one is full or a *patch* (only the changes).
//!
//! A patch is relative to the newest full file, its *base*, so a restart reads two files at most. The first
//! file after a restart or an install is full: only the process that wrote a base knows the versions in it.

use kvorum_base::Index;
use kvorum_kv::{Keyspace, LEVEL_FLOOR, Versions};

use crate::config::Config;
use crate::format::chunk::{ChunkWriter, SnapshotHeader};
use crate::format::patch::{PatchWriter, SnapshotWriter};
use crate::limits::{PATCH_OLD_PERCENT_MIN, SNAPSHOT_CHUNK_BYTES};

#[derive(Debug)]
pub(super) enum Form {
    /// A full snapshot, with a summary of its content if incremental snapshots may be based on it.
    Whole(Option<Content>),
    /// An incremental snapshot, with the number and the size of the full file that it is based on.
    Patch(u64, u64),
}

/// The full snapshot file on which the next incremental one would be based.
#[derive(Debug)]
struct Base {
    number: u64,
    bytes: u64,
    content: Content,
}

/// What a full snapshot file holds: each slot's write version, and the size of the data in bytes.
#[derive(Debug)]
pub(super) struct Content {
    versions: Versions,
    logical_bytes: u64,
}

impl Content {
    fn of(keyspace: &Keyspace) -> Self {
        Self {
            versions: keyspace.table().versions(),
            logical_bytes: keyspace.logical_bytes(),
        }
    }

    /// Returns whether most of the keyspace is unchanged since this full snapshot. Only then does an
    /// incremental snapshot pay off: keeping a mostly outdated full one wastes disk space.
    fn is_most_of(&self, keyspace: &Keyspace) -> bool {
        let bytes = keyspace.logical_bytes();
        keyspace.table().percent_older_than(&self.versions) * bytes
            >= PATCH_OLD_PERCENT_MIN * bytes.max(self.logical_bytes)
    }
}

/// A replica's snapshot files. Invariant: they include every full file that an incremental one is based on.
#[derive(Debug, Default)]
pub(super) struct Files {
    /// The number of each existing file and, if it is incremental, the number of its base file.
    numbers: Vec<(u64, Option<u64>)>,
    /// The log index of the newest file, and its size including its base file.
    pub(super) index: Index,
    pub(super) bytes: u64,
    base: Option<Base>,
    /// The last file that was found damaged. It may be gone.
    pub(super) damaged: Option<u64>,
}

impl Files {
    /// Chooses a full or an incremental snapshot and creates its writer. A small state gets a full one.
    pub(super) fn begin(
        &self,
        header: SnapshotHeader,
        keyspace: &Keyspace,
        is_small: bool,
        config: &Config,
    ) -> (Form, SnapshotWriter) {
        let pays =
            |base: &&Base| config.always_patches || !is_small && base.content.is_most_of(keyspace);
        let base = self.base.as_ref();
        match base.filter(|base| keyspace.level() >= LEVEL_FLOOR && pays(base)) {
            Some(base) => {
                let (view, versions) = (keyspace.view(), base.content.versions.clone());
                let writer =
                    PatchWriter::new(header, view, SNAPSHOT_CHUNK_BYTES, base.number, versions);
                let form = Form::Patch(base.number, base.bytes);
                (form, SnapshotWriter::Patch(writer))
            }
            None => {
                let form = Form::Whole(Some(Content::of(keyspace)));
                let writer = ChunkWriter::new(header, keyspace.view(), SNAPSHOT_CHUNK_BYTES);
                (form, SnapshotWriter::Whole(writer))
            }
        }
    }

    pub(super) fn add(&mut self, number: u64, form: Form, index: Index, bytes: u64) {
        (self.index, self.bytes) = (index, bytes);
        match form {
            Form::Whole(content) => {
                self.numbers.push((number, None));
                self.base = content.map(|content| Base {
                    number,
                    bytes,
                    content,
                });
            }
            Form::Patch(base, base_bytes) => {
                self.numbers.push((number, Some(base)));
                self.bytes += base_bytes;
                // This incremental snapshot is over half the size of its full base, so write a full one next.
                if bytes > base_bytes / 2 {
                    self.forget_base();
                }
            }
        }
    }

    pub(super) fn found(&mut self, number: u64, base: Option<u64>) {
        self.numbers = Vec::from_iter(base.map(|base| (base, None)));
        self.numbers.push((number, base));
    }

    pub(super) fn numbers(&self) -> impl Iterator<Item = u64> {
        self.numbers.iter().map(|(number, _)| *number)
    }

    /// Returns true if the newest file or its base is damaged.
    pub(super) fn needs_rewrite(&self) -> bool {
        let newest = self.numbers.last().zip(self.damaged);
        newest.is_some_and(|((number, base), damaged)| *number == damaged || *base == Some(damaged))
    }

    pub(super) fn forget_base(&mut self) {
        self.base = None;
    }

    /// Removes and returns the snapshot files older than file `number`, except the one it is based on. Call
    /// it only once the log durably refers to file `number`.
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

    /// Removes and returns all files, newest first, so that no incremental file outlives its base.
    pub(super) fn take_all(&mut self) -> Vec<u64> {
        std::mem::take(self)
            .numbers
            .into_iter()
            .rev()
            .map(|(file, _)| file)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use kvorum_kv::Lifetime;
    use kvorum_kv::value::Fresh;

    use super::*;

    fn put(keyspace: &mut Keyspace, keys: std::ops::Range<u32>) {
        for key in keys.map(u32::to_be_bytes) {
            let at = keyspace.locate(&key);
            keyspace.put(at, Fresh::Text(&[0; 100]), Lifetime::Endless);
        }
    }

    #[test]
    fn a_base_pays_until_much_is_written_over_or_gone() {
        let keyspace = &mut Keyspace::new([1; 16]);
        put(keyspace, 0..2000);
        let base = Content::of(keyspace);
        put(keyspace, 0..400);
        assert!(base.is_most_of(keyspace));
        put(keyspace, 0..1200);
        assert!(!base.is_most_of(keyspace));
        let base = Content::of(keyspace);
        for key in (0..1200).map(u32::to_be_bytes) {
            let at = keyspace.locate(&key);
            keyspace.remove(at);
        }
        assert!(!base.is_most_of(keyspace));
    }

    #[test]
    fn a_base_goes_only_after_its_patches() {
        let mut files = Files::default();
        files.found(2, Some(1));
        assert_eq!(files.take_outdated(2), []);
        files.add(3, Form::Whole(None), Index(30), 1000);
        files.add(4, Form::Patch(3, 1000), Index(40), 100);
        files.add(5, Form::Patch(3, 1000), Index(50), 200);
        assert_eq!(files.take_outdated(4), [1, 2]);
        assert_eq!(files.take_outdated(5), [4]);
        assert_eq!((files.bytes, files.take_all()), (1200, vec![5, 3]));
    }
}
