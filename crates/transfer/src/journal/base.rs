//! Converts a base backup to commands, for the consumers that apply batches on top of it.

use kvorum_rdb::{Key, Kind, Part, read_value};

use super::frames::Command;
use crate::backup::{Backup, Folder};
use crate::error::{Error, Result, failed};
use crate::file::builder::{Builder, text};
use crate::file::open::{Opened, Reader};
use crate::file::outline::Outline;
use crate::file::{each_key, known_database};
use crate::source::PART_BYTES;
use crate::streams::Argv;

/// Reads the full backup `base`, and passes `take` the commands that recreate each key that `wants` accepts,
/// even if it has expired since. A corrupt file is detected only at its end.
pub(crate) fn each_command(
    folder: &Folder,
    base: &Backup,
    wants: impl Fn(&Key) -> bool,
    mut take: impl FnMut(&Command<'_>) -> Result<()>,
) -> Result<()> {
    base.files.iter().try_for_each(|chunk| {
        let file = &folder.open(base, chunk)?;
        let read = each_key(file, |key, reader| match wants(&key) {
            true => put_key(&key, file, reader, &mut take),
            false => Ok(()),
        });
        read.map_err(|error| match error {
            Error::Format(error) => file.wrong(&error),
            error => error,
        })
    })
}

fn put_key(
    stored: &Key,
    file: &Opened,
    reader: &mut Reader<'_>,
    take: &mut dyn FnMut(&Command<'_>) -> Result<()>,
) -> Result<()> {
    let (Some(database), Some(key), Some(kind)) = (
        known_database(stored.database),
        &stored.name,
        stored.encoding.kind(),
    ) else {
        return Err(failed!(
            "{} has a key that this version does not know",
            file.path.display()
        ));
    };
    let mut put = |args: &[&[u8]]| {
        take(&Command {
            database,
            key,
            args,
        })
    };
    if kind == Kind::String {
        reader.value(|part| {
            let Part::Text(value) = part else {
                return Err(failed!(
                    "{} has a string that is too long",
                    file.path.display()
                ));
            };
            let mut chunks = value.chunks(PART_BYTES as usize);
            put(&[b"SET", key, chunks.next().unwrap_or_default()])?;
            chunks.try_for_each(|chunk| put(&[b"APPEND", key, chunk]))
        })?;
    } else {
        let mut outline = Outline::new(Some(kind), i64::MIN);
        if kind == Kind::Stream {
            read_value(
                file.rest(reader.offset()),
                &stored.encoding,
                outline.visitor(),
            )?;
        }
        let mut run = |args: Argv| put(&Vec::from_iter(args.iter().map(Vec::as_slice)));
        let mut builder = Builder::new(key, kind, outline.pending, &mut run)?;
        reader.value(|part| builder.put(part))?;
        builder.finish()?;
    }
    stored
        .end
        .map_or(Ok(()), |end| put(&[b"PEXPIREAT", key, &text(&end)]))
}
