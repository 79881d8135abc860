//! Writes the keys of a store into an RDB file: small values many at a time, large ones in parts.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use kvorum_base::name::parts_of;
use kvorum_client::Request;
use kvorum_kv::types::ValueType;
use kvorum_rdb::{Dialect, Part, ValueWriter, Version, Writer};
use kvorum_resp::answer::Elements;

use crate::error::{Error, Result, failed};
use crate::modules::Modules;
use crate::moment::pages::Pages;
use crate::parts::LargeKey;
use crate::plain::{PlainType, elements_of};
use crate::progress::Progress;
use crate::report::{Named, name_in};
use crate::source::{NO_END, NO_KEY};
use crate::store::{Store, each_page, number};
use crate::streams::Argv;
use crate::target::is_unfinished;
use crate::{fields, parts};

/// A collection up to this size is read atomically, by one command. A pipeline also reads about this much.
const WHOLE_BYTES: u64 = 4 << 20;
/// The maximum number of rereads of a key that clients keep replacing.
const TIMES_AGAIN: u32 = 100;
/// The maximum number of rereads of a list that clients keep changing: each pop shifts all its indexes.
const LIST_TIMES_AGAIN: u32 = 2;

/// The expiry time that marks a key as deleted in a differential file. Redis skips such a key.
pub(crate) const GONE: i64 = 0;

/// The server that will load a file.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Server {
    /// The server's encoding of streams.
    pub(crate) dialect: Dialect,
    /// The server's RDB version. `None` if no server was named; a value that servers keep differently then
    /// fails the export.
    pub(crate) version: Option<Version>,
    /// True if the server has XNACK and XADD IDMP.
    pub(crate) has_extended_streams: bool,
}

/// Creates a temporary file that only this user can read. Its name is `path` plus a random suffix.
pub(crate) fn temporary(path: &Path) -> Result<(File, PathBuf)> {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{:x}.tmp", kvorum_secret::random_id()));
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&name);
    let file = file.map_err(unwritten(path))?;
    Ok((file, name.into()))
}

/// Makes a file in this folder that vanishes when it is closed. The path is for messages.
pub(crate) fn scratch_file(folder: &Path) -> Result<(File, PathBuf)> {
    let (file, path) = temporary(&folder.join("kvorum")).map_err(|error| {
        match folder == std::env::temp_dir() {
            true => failed!("{error}. Set TMPDIR to a folder for temporary files"),
            false => error,
        }
    })?;
    std::fs::remove_file(&path).map_err(unwritten(&path))?;
    Ok((file, path))
}

pub(crate) struct Dump<'a> {
    file: &'a File,
    path: &'a Path,
    writer: Writer<&'a File>,
    version: Option<Version>,
    has_extended_streams: bool,
    database: u64,
    pub(crate) progress: &'a mut Progress,
    /// The bytes of the file that were already reported as progress.
    counted: u64,
    /// Keys that were read in parts while clients changed them.
    pub(crate) changed: Named,
    /// Hashes that were written without their fields' TTLs, which this RDB version cannot store.
    pub(crate) endless: Named,
    /// Streams that were written without their XNACK and XADD IDMP state, which needs Redis 8.8.
    pub(crate) simplified: Named,
    /// The modules of the server that will load the file.
    pub(crate) modules: Modules,
    /// Keys whose type needs a module that the loading server is not known to have.
    pub(crate) module_keys: Named,
    /// Keys that have to be read again.
    again: Argv,
}

impl<'a> Dump<'a> {
    pub(crate) fn new(
        file: &'a File,
        path: &'a Path,
        server: Server,
        progress: &'a mut Progress,
    ) -> Self {
        Self {
            file,
            path,
            writer: Writer::new(file, server.version.unwrap_or_default(), server.dialect),
            version: server.version,
            has_extended_streams: server.has_extended_streams,
            endless: Named::default(),
            simplified: Named::default(),
            database: 0,
            progress,
            counted: 0,
            changed: Named::default(),
            modules: Modules::all(),
            module_keys: Named::default(),
            again: Vec::new(),
        }
    }

    /// Writes the matching keys of the store's selected database as those of `database`.
    pub(crate) fn add(
        &mut self,
        store: &mut impl Store,
        database: u64,
        pattern: &[u8],
    ) -> Result<()> {
        self.database = database;
        each_page(store, pattern, |store, mut keys| {
            keys.retain(|key| !is_unfinished(key));
            for time in 0..=TIMES_AGAIN {
                self.page(store, &keys, time)?;
                keys = std::mem::take(&mut self.again);
                if keys.is_empty() {
                    return Ok(());
                }
            }
            Err(failed!(
                "clients replace {} faster than it can be read",
                name_in(database, &keys[0])
            ))
        })
    }

    /// Writes all keys in these pages of a shard snapshot. A deleted key gets the expiry time [`GONE`].
    pub(crate) fn add_pages(&mut self, mut pages: Pages<'_, '_>) -> Result<()> {
        while let Some(head) = pages.key()? {
            let (database, key) = parts_of(&head.name);
            self.database = database.into();
            if is_unfinished(key) || head.kind.is_some_and(|kind| self.skips(kind, key)) {
                continue;
            }
            let is_extended = head.is_extended
                && match head.kind {
                    Some(kvorum_rdb::Kind::Stream) => self.has_extended_streams,
                    _ => self.holds_expiries(key)?,
                };
            let (kind, end) = head
                .kind
                .map_or((kvorum_rdb::Kind::String, Some(GONE)), |kind| {
                    (kind, head.end)
                });
            let mut value = begin(&mut self.writer, self.database, key, end, kind, is_extended);
            let mut take =
                |part: Part<'_>| put(&mut value, part, is_extended).map_err(unwritten(self.path));
            match head.kind {
                Some(_) => pages.value(take)?,
                None => take(Part::Text(b""))?,
            }
            if value.needs_dialect() && self.version.is_none() {
                return Err(needs_dialect(&name_in(self.database, key)));
            }
            if value.is_simplified() {
                self.simplified.add(name_in(self.database, key));
            }
            value.finish().map_err(unwritten(self.path))?;
            self.count();
        }
        Ok(())
    }

    pub(crate) fn add_library(&mut self, source: &[u8]) {
        self.writer.library(source);
    }

    /// Finishes the file, and returns its length.
    pub(crate) fn finish(self) -> Result<u64> {
        self.progress.end();
        let len = self
            .writer
            .finish()
            .and_then(|len| self.file.set_len(len).map(|()| len));
        len.map_err(unwritten(self.path))
    }

    fn page(&mut self, store: &mut impl Store, keys: &[Vec<u8>], time: u32) -> Result<()> {
        let looks = keys.iter().flat_map(|key| {
            [
                Request::new(key, &[b"TYPE", key]),
                Request::new(key, &[b"MEMORY", b"USAGE", key]),
            ]
        });
        let looks = store.exchange(&looks.collect::<Vec<_>>())?;
        let (mut group, mut group_bytes) = (Vec::new(), 0);
        for (key, look) in keys.iter().zip(looks.as_chunks::<2>().0) {
            let name = Elements::new(&look[0])
                .text()
                .ok_or_else(|| Error::of_reply(&look[0]))?;
            let bytes = number(&look[1]).unwrap_or(0);
            match (PlainType::of(name), ValueType::named(name)) {
                (_, Some(described)) if self.skips(described.rdb, key) => {}
                (Some(kind), _) if kind.is_single() || bytes <= WHOLE_BYTES => {
                    group.push((&key[..], kind));
                    group_bytes += bytes;
                }
                (_, Some(described)) => {
                    let kind = described.rdb;
                    self.large(store, LargeKey { key, kind, bytes }, time)?;
                }
                _ if name == b"none" => {}
                _ => {
                    return Err(failed!(
                        "this version does not know the type {}",
                        name.escape_ascii()
                    ));
                }
            }
            if group_bytes > WHOLE_BYTES {
                self.small(store, &std::mem::take(&mut group))?;
                group_bytes = 0;
            }
        }
        self.small(store, &group)
    }

    fn small(&mut self, store: &mut impl Store, group: &[(&[u8], PlainType)]) -> Result<()> {
        let reads = group.iter().flat_map(|&(key, kind)| {
            [
                expiry_request(key),
                Request::with(key, |out| kind.put_read(key, out)),
            ]
        });
        let replies = store.exchange(&reads.collect::<Vec<_>>())?;
        let mut values = Vec::new();
        for (&(key, kind), replies) in group.iter().zip(replies.as_chunks::<2>().0) {
            if replies[1].starts_with(b"-") {
                self.maybe_again(key, Error::of_reply(&replies[1]))?;
            }
            let value = end_in(store, &replies[0])?.zip(elements_of(&replies[1]));
            values.extend(value.map(|(end, args)| (key, kind, end, args)));
        }
        let hashes = values.iter().filter(|(_, kind, ..)| kind.has_expiries());
        let asks = hashes.map(|(key, .., args)| {
            Request::with(key, |out| fields::put_expiry_query(key, args, out))
        });
        let mut told = store.exchange(&asks.collect::<Vec<_>>())?.into_iter();
        for (key, kind, end, args) in values {
            let told = (kind.has_expiries()).then(|| told.next()).flatten();
            let expiries = told.map_or(Ok(Vec::new()), |reply| store.field_expiries_in(&reply))?;
            if !expiries.is_empty() && expiries.iter().all(|end| *end == NO_KEY) {
                self.again.push(key.to_vec());
                continue;
            }
            let is_timed = expiries.iter().any(|end| *end >= 0) && self.holds_expiries(key)?;
            let mut value = begin(
                &mut self.writer,
                self.database,
                key,
                end,
                kind.in_file(),
                is_timed,
            );
            parts::visit_elements(kind, &args, &expiries, &mut |part| {
                put(&mut value, part, is_timed).map_err(unwritten(self.path))
            })?;
            value.finish().map_err(unwritten(self.path))?;
            self.count();
        }
        Ok(())
    }

    /// Reports a key whose module the loading server may lack. Returns true if the key must be left out.
    fn skips(&mut self, kind: kvorum_rdb::Kind, key: &[u8]) -> bool {
        if !self.modules.lacks(kind) {
            return false;
        }
        self.module_keys.add(name_in(self.database, key));
        if self.modules.skips_others {
            self.progress.pass_over();
        }
        self.modules.skips_others
    }

    /// Returns true if the file can hold the expiry times of this hash's fields. Reports the key otherwise.
    fn holds_expiries(&mut self, key: &[u8]) -> Result<bool> {
        let name = name_in(self.database, key);
        let version = self.version.ok_or_else(|| needs_server(&name))?;
        if version == Version::Common {
            self.endless.add(name);
        }
        Ok(version != Version::Common)
    }

    fn large(&mut self, store: &mut impl Store, large: LargeKey<'_>, time: u32) -> Result<()> {
        // An RDB file states at the start of a hash whether its fields expire. So start over if one does.
        match self.in_parts(store, large, time, None) {
            Err(Error::FieldExpiry) => {
                self.writer.take_back();
                let is_timed = self.holds_expiries(large.key)?;
                self.in_parts(store, large, time, Some(is_timed))
            }
            done => done,
        }
    }

    /// Writes a large value in parts. `is_timed` says whether to write the TTLs of hash fields. `None` means
    /// undecided: the call then fails with [`Error::FieldExpiry`] if any field has a TTL.
    fn in_parts(
        &mut self,
        store: &mut impl Store,
        large: LargeKey<'_>,
        time: u32,
        is_timed: Option<bool>,
    ) -> Result<()> {
        let LargeKey { key, kind, .. } = large;
        let reply = store.query(expiry_request(key))?;
        let Some(end) = end_in(store, &reply)? else {
            return Ok(());
        };
        let mut value = begin(
            &mut self.writer,
            self.database,
            key,
            end,
            kind,
            is_timed == Some(true) || kind == kvorum_rdb::Kind::Stream && self.has_extended_streams,
        );
        let mut has_parts = false;
        let has_changed = parts::read(store, large, &mut |part| {
            if is_timed.is_none() && matches!(part, Part::Field(.., Some(_))) {
                return Err(Error::FieldExpiry);
            }
            has_parts = true;
            self.progress.add(0, 0);
            put(&mut value, part, is_timed == Some(true)).map_err(unwritten(self.path))
        });
        match has_changed {
            Ok(true) if !has_parts || kind == kvorum_rdb::Kind::List && time < LIST_TIMES_AGAIN => {
                self.again.push(key.to_vec());
            }
            Err(error @ Error::FieldExpiry) => return Err(error),
            Err(error) => self.maybe_again(key, error)?,
            Ok(has_changed) => {
                if value.needs_dialect() && self.version.is_none() {
                    return Err(needs_dialect(&name_in(self.database, key)));
                }
                if value.is_simplified() {
                    self.simplified.add(name_in(self.database, key));
                }
                value.finish().map_err(unwritten(self.path))?;
                if has_changed {
                    self.changed.add(name_in(self.database, key));
                }
                self.count();
                return Ok(());
            }
        }
        self.writer.take_back();
        Ok(())
    }

    fn maybe_again(&mut self, key: &[u8], error: Error) -> Result<()> {
        self.again.push(key.to_vec());
        if error.is_replaced() {
            Ok(())
        } else {
            Err(error)
        }
    }

    fn count(&mut self) {
        self.progress.add(1, self.writer.offset() - self.counted);
        self.counted = self.writer.offset();
    }
}

/// Returns the error for a hash with expiring fields, if the operator named no server.
pub(crate) fn needs_server(name: &str) -> Error {
    failed!(
        "fields of {name} have TTLs, which Redis and Valkey keep differently: name the server \
         that will load the file, such as --for redis-7.4 or --for valkey-9"
    )
}

/// Returns the error for a stream that depends on the [`Dialect`], if the operator named no server.
fn needs_dialect(name: &str) -> Error {
    failed!(
        "the stream {name} has a value that servers keep differently, and the wrong form crashes them: name \
         the server that will load the file, such as --for redis-8.12 or --for valkey-9.2"
    )
}

fn begin<'w, 'f>(
    writer: &'w mut Writer<&'f File>,
    database: u64,
    key: &[u8],
    end: Option<i64>,
    kind: kvorum_rdb::Kind,
    is_extended: bool,
) -> ValueWriter<'w, &'f File> {
    match is_extended {
        true if kind == kvorum_rdb::Kind::Stream => writer.extended_stream(database, key, end),
        true => writer.timed_hash(database, key, end),
        false => writer.key(database, key, end, kind),
    }
}

fn put(value: &mut ValueWriter<'_, &File>, part: Part<'_>, is_timed: bool) -> io::Result<()> {
    value.put(match part {
        Part::Field(field, text, end) => Part::Field(field, text, end.filter(|_| is_timed)),
        part => part,
    })
}

fn expiry_request(key: &[u8]) -> Request {
    Request::new(key, &[b"PEXPIRETIME", key])
}

/// Parses a key's expiry time: `None` if the key is gone, `Some(None)` if it does not expire.
fn end_in(store: &impl Store, reply: &[u8]) -> Result<Option<Option<i64>>> {
    let told = Elements::new(reply)
        .integer()
        .ok_or_else(|| Error::of_reply(reply))?;
    Ok((told != NO_KEY).then(|| (told != NO_END).then(|| store.end_of(told))))
}

pub(crate) fn unwritten(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::Write(path.to_owned(), error)
}
