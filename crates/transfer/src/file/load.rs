//! Writes the keys of files into the cluster, and compares them.
//!
//! Small values are written in batches. A large value or a stream is read twice: to outline and to send it.

use std::sync::mpsc::SyncSender;

use kvorum_base::name::DATABASES;
use kvorum_client::Runtime;
use kvorum_kv::limits::KEY_BYTES_MAX;
use kvorum_rdb::{Key, Part, read_value};

use super::builder::Builder;
use super::open::{Opened, Reader};
use super::outline::{Outline, has_expired};
use super::{Contents, Loss, NOTES, known_database};
use crate::error::Result;
use crate::import::Import;
use crate::parts;
use crate::plain::PlainType;
use crate::report::{BLESSED, name_in};
use crate::source::{GROUP_BYTES, KEYS_AT_ONCE, NO_END, Record};
use crate::store::Cluster;
use crate::streams::Making;
use crate::target::{END_TOLERANCE_MS, Put};
use crate::units::now_ms;

const KEY_TOO_LONG: &str = "the key exceeds kvorum's size limit";

pub(crate) struct Loader<'a> {
    runtime: &'a Runtime,
    pub(super) import: &'a mut Import,
    /// Small values that wait to be written, with their total size. Per database, as a file may mix them.
    held: [(Vec<Record>, u64); DATABASES as usize],
    /// The time before which keys count as expired. A large value is read twice, with the same time.
    now_ms: i64,
    /// The offset that is added to every expiry time in the file.
    pub(crate) later_ms: i64,
    /// The channel to other threads that write the batches, so that several are in flight.
    pub(crate) writers: Option<SyncSender<Batch>>,
}

/// Small values of one database, which are sent as one pipeline.
pub(crate) struct Batch {
    database: u8,
    records: Vec<Record>,
    bytes: u64,
}

/// A value that is sent in parts.
struct Large<'a> {
    name: &'a [u8],
    kind: kvorum_rdb::Kind,
    end: i64,
    outline: Outline,
    encoding: &'a kvorum_rdb::Encoding,
    file: &'a Opened,
    offset: u64,
}

impl<'a> Loader<'a> {
    pub(crate) fn new(runtime: &'a Runtime, import: &'a mut Import) -> Self {
        Self {
            runtime,
            import,
            held: Default::default(),
            now_ms: now_ms(),
            later_ms: 0,
            writers: None,
        }
    }

    fn cluster(&mut self) -> Cluster<'_> {
        Cluster {
            runtime: self.runtime,
            target: &mut self.import.target,
        }
    }

    pub(crate) fn is_target_empty(&mut self) -> Result<bool> {
        for database in 0..DATABASES {
            self.import.target.select(database);
            if self.cluster().count()? > 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Fails before the import writes anything if the target already has some of the keys.
    pub(super) fn refuse_what_is_there(&mut self, contents: &Contents<'_>) -> Result<()> {
        let mut all: [Vec<Vec<u8>>; DATABASES as usize] = Default::default();
        let (runtime, now_ms) = (self.runtime, self.now_ms);
        let mut refuse = |database: u8, keys: &mut Vec<Vec<u8>>| {
            self.import.target.select(database);
            runtime.block_on(self.import.refuse_any_of(std::mem::take(keys)))
        };
        contents.each(|key, _, _| {
            let is_alive = key.end.is_none_or(|end| end >= now_ms);
            let name = key
                .name
                .filter(|name| is_alive && name.len() <= KEY_BYTES_MAX);
            if let Some((database, name)) = known_database(key.database).zip(name) {
                let keys = &mut all[usize::from(database)];
                keys.push(name);
                if keys.len() == KEYS_AT_ONCE {
                    refuse(database, keys)?;
                }
            }
            Ok(())
        })?;
        (0..)
            .zip(&mut all)
            .try_for_each(|(database, keys)| refuse(database, keys))
    }

    pub(super) fn copy(&mut self, contents: &Contents<'_>) -> Result<()> {
        contents.each(|key, file, reader| self.take(key, file, reader))?;
        self.flush()
    }

    /// Writes a key, or buffers it until the next [`Self::flush`].
    pub(crate) fn take(&mut self, key: Key, file: &Opened, reader: &mut Reader<'_>) -> Result<()> {
        self.take_observed(key, file, reader, |_| {})
    }

    /// Like [`Self::take`], but passes each part of the value to `observe`, including expired fields.
    pub(crate) fn take_observed(
        &mut self,
        key: Key,
        file: &Opened,
        reader: &mut Reader<'_>,
        mut observe: impl FnMut(Part<'_>),
    ) -> Result<()> {
        self.now_ms = now_ms();
        let (offset, mut outline) = (
            reader.offset(),
            Outline::new(key.encoding.kind(), self.now_ms),
        );
        let mut visit = outline.visitor();
        reader.value(delayed(self.later_ms, move |part| {
            observe(part);
            visit(part)
        }))?;
        let key = &Key {
            end: key.end.map(|end| end.saturating_add(self.later_ms)),
            ..key
        };
        let Some(((database, name), kind)) = self.admit(key, &mut outline).zip(key.encoding.kind())
        else {
            self.import.progress.pass_over();
            return Ok(());
        };
        self.import.target.select(database);
        let (records, bytes) = &self.held[usize::from(database)];
        if records.len() == KEYS_AT_ONCE || *bytes > GROUP_BYTES {
            self.flush_selected()?;
        }
        let end = key.end.unwrap_or(NO_END);
        let Some((kind, args)) = PlainType::of_file(kind).zip(outline.args.take()) else {
            return self.copy_large(Large {
                name,
                kind,
                end,
                outline,
                encoding: &key.encoding,
                file,
                offset,
            });
        };
        let mut record = Record::new(name, kind, end, &args);
        if outline.first_end.is_some() {
            record.field_expiries = outline.field_expiries;
        }
        let (records, bytes) = &mut self.held[usize::from(database)];
        *bytes += record.bytes();
        records.push(record);
        Ok(())
    }

    /// Reports what cannot be imported of a key. Returns its database and name if it is to be copied.
    fn admit<'k>(&mut self, key: &'k Key, outline: &mut Outline) -> Option<(u8, &'k [u8])> {
        let report = &mut self.import.report;
        if key.end.is_some_and(|end| end < self.now_ms)
            || outline.parts == 0 && outline.loss.is_none()
        {
            report.ended += 1;
            return None;
        }
        let (database, name) = (
            known_database(key.database),
            key.name.as_deref().unwrap_or(b"(too long to read)"),
        );
        let loss = match database {
            None => Some(Loss::Database),
            _ if key.name.is_none() || name.len() > KEY_BYTES_MAX => {
                Some(Loss::Refused(KEY_TOO_LONG.into()))
            }
            _ => outline.loss.take(),
        };
        if let Some(loss) = loss {
            loss.add_to(report, key.database, name);
            return None;
        }
        report.hashes_with_ends += u64::from(outline.first_end.is_some());
        if key.has_notes {
            report.leave_out(NOTES, name_in(key.database, name));
        }
        if key.is_blessed {
            report.leave_out(BLESSED, name_in(key.database, name));
        }
        Some((database?, name))
    }

    pub(crate) fn flush(&mut self) -> Result<()> {
        (0..DATABASES).try_for_each(|database| {
            self.import.target.select(database);
            self.flush_selected()
        })
    }

    fn flush_selected(&mut self) -> Result<()> {
        let database = self.import.target.database();
        let (records, bytes) = std::mem::take(&mut self.held[usize::from(database)]);
        let batch = Batch {
            database,
            records,
            bytes,
        };
        match &self.writers {
            _ if batch.records.is_empty() => Ok(()),
            // Write huge batches on this thread, since one in each writer thread would fill the memory.
            Some(writers) if bytes <= 2 * GROUP_BYTES => writers
                .send(batch)
                .map_err(|_| "the writers have stopped".into()),
            _ => self.write(batch),
        }
    }

    /// Writes a batch, and reads it back for comparison unless verification is off.
    pub(crate) fn write(&mut self, batch: Batch) -> Result<()> {
        self.import.target.select(batch.database);
        let keys = batch.records.len() as u64;
        let to_compare = self.import.report.compared.map(|_| batch.records.clone());
        self.runtime
            .block_on(self.import.copy_small(batch.records))?;
        self.import.progress.add(keys, batch.bytes);
        if let Some(mut records) = to_compare {
            records.retain(|record| !self.import.excused.contains(&record.key));
            let same = self.runtime.block_on(self.import.target.same(&records))?;
            for (record, is_same) in records.iter().zip(same) {
                self.compared(
                    &record.key,
                    &[&[record.end], &record.field_expiries[..]].concat(),
                    is_same,
                );
            }
        }
        self.forget();
        Ok(())
    }

    fn copy_large(&mut self, mut large: Large<'_>) -> Result<()> {
        let expiries = [large.end, large.outline.first_end.unwrap_or(NO_END)];
        let was_same = self.import.compares_first && self.is_same(&large)?;
        match if was_same {
            Put::There
        } else {
            self.send(&mut large)?
        } {
            Put::Done => {
                self.import.report.copied += 1;
                self.import.report.bytes += large.outline.bytes;
                let is_same = self.import.report.compared.is_none() || self.is_same(&large)?;
                self.compared(large.name, &expiries, is_same);
            }
            Put::There if was_same => {
                self.import.report.same += 1;
                self.compared(large.name, &expiries, true);
            }
            Put::There => self.import.kept(large.name),
            Put::Refused(why) => self.import.refused(large.name, why),
        }
        self.import.progress.add(1, 0);
        self.forget();
        Ok(())
    }

    fn send(&mut self, large: &mut Large<'_>) -> Result<Put> {
        let Import {
            target,
            progress,
            replaces,
            ..
        } = &mut *self.import;
        let mut making = self.runtime.block_on(Making::begin(target, large.name))?;
        let name = making.name.clone();
        let mut run = |command: Vec<Vec<u8>>| {
            progress.add(0, command.iter().skip(2).map(|arg| arg.len() as u64).sum());
            self.runtime.block_on(making.add(command))
        };
        let mut builder = Builder::new(
            &name,
            large.kind,
            std::mem::take(&mut large.outline.pending),
            &mut run,
        )?;
        read_value(
            large.file.rest(large.offset),
            large.encoding,
            delayed(self.later_ms, |part| match has_expired(part, self.now_ms) {
                true => Ok(()),
                false => builder.put(part),
            }),
        )?;
        builder.finish()?;
        self.runtime
            .block_on(making.finish(large.name, large.end, *replaces))
    }

    fn is_same(&mut self, large: &Large<'_>) -> Result<bool> {
        if !self
            .runtime
            .block_on(self.import.target.expiries(large.name, large.end))?
        {
            return Ok(false);
        }
        let mut found = Outline::new(Some(large.kind), self.now_ms);
        let (key, kind, bytes) = (large.name, large.kind, large.outline.bytes);
        let stored = parts::LargeKey { key, kind, bytes };
        let read = parts::read(&mut self.cluster(), stored, &mut found.visitor());
        match read {
            Err(error) if error.is_replaced() => Ok(false),
            read => read.map(|_| found.digest == large.outline.digest),
        }
    }

    /// Records the result of verifying a copied key. Ignores a difference if any of `expiries` may be past.
    fn compared(&mut self, key: &[u8], expiries: &[i64], is_same: bool) {
        let may_have_passed =
            |end: &i64| *end != NO_END && *end <= now_ms() + END_TOLERANCE_MS as i64;
        if !is_same && !expiries.iter().any(may_have_passed) {
            let name = self.import.name_of(key);
            self.import.report.different.insert(name);
        }
        if let Some(compared) = &mut self.import.report.compared {
            *compared += 1;
        }
    }

    /// Clears the list of keys that are exempt from comparison, and trims the report, to bound memory use.
    fn forget(&mut self) {
        self.import.excused.clear();
        self.import.report.trim();
    }
}

/// Wraps `take` so that the expiry times of hash fields are postponed by `later_ms`.
fn delayed(
    later_ms: i64,
    mut take: impl FnMut(Part<'_>) -> Result<()>,
) -> impl FnMut(Part<'_>) -> Result<()> {
    move |part| match part {
        Part::Field(field, value, Some(end)) => take(Part::Field(
            field,
            value,
            Some(end.saturating_add(later_ms)),
        )),
        part => take(part),
    }
}
