//! Point-in-time backups, in a folder or an object store.
//!
//! [`make`] writes one, [`verify`] checks them, and [`restore`] loads one into a cluster.
//!
//! Any replica returns a view in pages, or only its differences from an earlier view. `ctl` makes RDB files
//! of the pages, and a restore imports those files. During a restore, a row of the catalog makes every front
//! end answer `LOADING`. Another row makes the shards count sessions from a number that follows the clock,
//! and refuse lower ones.

mod audit;
mod clusters;
pub(crate) mod folder;
mod load;
pub(crate) mod location;
mod pin;
mod prune;
pub mod record;
pub mod restore;
mod retention;
mod times;
mod write;

use kvorum_rdb::Item;

pub use self::audit::{Audit, audit};
use self::folder::RdbFile;
pub use self::folder::{Backup, Folder};
pub use self::location::check_location;
pub(crate) use self::retention::is_sharp_drop;
pub use self::retention::{Peak, Retention};
pub(crate) use self::times::since_of;
pub use self::times::{name_of_moment, time_of, until_of};
pub use self::write::{BackupRequest, Made, make, request_base};
use crate::error::{Result, failed};
use crate::progress::Progress;

/// The number of bytes between two progress reports while a file is verified.
const PROGRESS_BYTES: u64 = 64 << 10;

/// Verifies all backups or, with `until_ms`, those needed to restore that time. `tell` gets each result.
pub fn verify(
    folder: &Folder,
    until_ms: Option<u64>,
    mut tell: impl FnMut(&str, Result<&Backup>),
) -> Result<()> {
    folder.first()?;
    let names: Vec<String> = match until_ms {
        Some(_) => folder
            .chain(folder.last(until_ms)?)?
            .into_iter()
            .rev()
            .map(Backup::name)
            .collect(),
        None => folder.names().into_iter().map(str::to_owned).collect(),
    };
    let (mut progress, mut wrong) = (Progress::new("checked", None), Vec::new());
    for name in &names {
        let checked = folder.chain(name).and_then(|chain| match &chain[0].parent {
            Some(parent) if wrong.contains(&parent) => Err(failed!("it depends on {parent}")),
            _ => chain[0].rdb_files().try_for_each(|rdb_file| {
                check(folder, chain[0], rdb_file, |keys, bytes| {
                    progress.add(keys, bytes);
                })
            }),
        });
        progress.end();
        wrong.extend(checked.is_err().then_some(name));
        tell(name, checked.map(|()| &folder.backups[name]));
    }
    Ok(())
}

/// Decodes a whole file and verifies its checksum. `progress` gets the keys and bytes since its last call.
pub(crate) fn check(
    folder: &Folder,
    backup: &Backup,
    rdb_file: &RdbFile,
    mut progress: impl FnMut(u64, u64),
) -> Result<()> {
    let file = folder.open(backup, rdb_file)?;
    let mut read = || {
        let (mut reader, mut keys, mut offset) = (file.reader()?, 0, 0);
        while let Some(item) = reader.item()? {
            keys += u64::from(matches!(item, Item::Key(_)));
            if reader.offset() - offset >= PROGRESS_BYTES {
                progress(keys, reader.offset() - offset);
                (keys, offset) = (0, reader.offset());
            }
        }
        progress(keys, reader.offset() - offset);
        Ok(())
    };
    read().map_err(|error| file.wrong(&error))
}
