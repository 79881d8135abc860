//! Single files in a backup location, by their relative paths. Each is written atomically.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use kvorum_objects::below;

use crate::backup::location::{Location, make_dir, names_in};
use crate::dump::{scratch_file, temporary, unwritten};
use crate::error::{Error, Result};

/// Returns the content of a small file; `None` if it is not there.
pub(crate) fn read(location: &Location, name: &str) -> Result<Option<Vec<u8>>> {
    match location {
        Location::Disk(root) => unless_absent(&root.join(name), |path| fs::read(path)),
        Location::Store { bucket, folder } => Ok(bucket.content(&below(folder, name))?),
    }
}

/// Lists the sorted names in a folder, which may be absent. `""` is the location's root.
pub(crate) fn list(location: &Location, name: &str) -> Result<Vec<String>> {
    let mut names = match location {
        Location::Disk(root) => unless_absent(&root.join(name), names_in)?.unwrap_or_default(),
        Location::Store { bucket, folder } => {
            let listing = bucket.list(below(folder, name).trim_end_matches('/'))?;
            [listing.folders, listing.objects].concat()
        }
    };
    names.sort_unstable();
    Ok(names)
}

/// Creates a small file durably, unless it exists. Returns true if it was created.
pub(crate) fn create(location: &Location, name: &str, content: Vec<u8>) -> Result<bool> {
    match location {
        // Publish the file by a hard link, which unlike a rename fails if the name exists.
        Location::Disk(root) => {
            put_on_disk(
                &root.join(name),
                &content[..],
                |from, to| match fs::hard_link(from, to) {
                    Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
                    linked => linked.map(|()| true),
                },
            )
        }
        Location::Store { bucket, folder } => Ok(bucket.put_new(&below(folder, name), content)?),
    }
}

/// Writes or replaces a file of any size durably.
pub(crate) fn write(
    location: &Location,
    name: &str,
    mut content: impl Read,
    scratch: &Path,
) -> Result<()> {
    match location {
        Location::Disk(root) => {
            put_on_disk(&root.join(name), content, |from, to| fs::rename(from, to))
        }
        Location::Store { bucket, folder } => {
            let (mut file, path) = scratch_file(scratch)?;
            io::copy(&mut content, &mut file).map_err(unwritten(&path))?;
            bucket.put_file(&below(folder, name), file, || Ok::<_, Error>(()))
        }
    }
}

/// Removes a file, and its folder if that is then empty.
pub(crate) fn remove(location: &Location, name: &str) -> Result<()> {
    match location {
        Location::Disk(root) => {
            let path = root.join(name);
            fs::remove_file(&path).map_err(unwritten(&path))?;
            drop(path.parent().map(fs::remove_dir));
            Ok(())
        }
        Location::Store { bucket, folder } => Ok(bucket.remove(&below(folder, name)).wait()?),
    }
}

fn put_on_disk<T>(
    path: &Path,
    mut content: impl Read,
    name: impl Fn(&Path, &Path) -> io::Result<T>,
) -> Result<T> {
    let folder = path.parent().unwrap_or(path);
    make_dir(folder).map_err(unwritten(folder))?;
    let (mut file, unfinished) = temporary(path)?;
    let named = io::copy(&mut content, &mut file)
        .and_then(|_| file.sync_all())
        .and_then(|()| name(&unfinished, path));
    drop(fs::remove_file(unfinished));
    let synced = named.and_then(|named| File::open(folder)?.sync_all().map(|()| named));
    synced.map_err(unwritten(path))
}

fn unless_absent<T>(path: &Path, read: impl Fn(&Path) -> io::Result<T>) -> Result<Option<T>> {
    match read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        found => found
            .map(Some)
            .map_err(|error| Error::Read(path.to_owned(), error)),
    }
}
