//! The keys of one replay pass, and how a logged command is run on them.
//!
//! A server logs only what took effect. So conditions need no test, and an error means that kvorum cannot do
//! what the server did: the key is then *lost*, until a command replaces it.
//!
//! No key or field may expire during the replay, since a later command may have extended its TTL in time. So
//! every expiry time is postponed by [`DELAY_MS`], and restored when the key is read out.

use std::collections::{BTreeMap, BTreeSet};
use std::io::BufRead;

use kvorum_base::UnixMillis;
use kvorum_client::Request;
use kvorum_kv::{Keyspace, LEVEL_MAX, Reach, Refusal};
use kvorum_rdb::{Encoding, Key, Part, open_payload, read_value};
use kvorum_resp::{Args, ArgsBuf, OutBuf, Replies, Version};

use super::changes::{ADVICE, Swaps, Write};
use crate::error::{Error, Result, failed};
use crate::file::builder::{Builder, text};
use crate::file::outline::{Outline, digest_of};
use crate::file::{Loss, NOTES, known_database, matches};
use crate::import::TOO_LONG;
use crate::logged;
use crate::parts::Visit;
use crate::report::{BLESSED, Report, name_in, name_of};
use crate::store::{Store, each_page, number, parsed};
use crate::streams::Argv;
use crate::target::is_too_long;
use crate::units::now_ms;

/// The offset of about 550 years that is added to expiry times, so that no key expires during the replay.
const DELAY_MS: i64 = 1 << 44;

pub(crate) struct Replay {
    keyspace: Keyspace,
    database: u8,
    /// The keys that could not be rebuilt, by database and key, with the reason. The keyspace lacks them.
    lost: BTreeMap<(u64, Vec<u8>), Loss>,
    /// The keys that are copied incompletely, each with a description of the missing part.
    lacking: BTreeSet<(u8, Vec<u8>, &'static str)>,
}

impl From<Error> for Loss {
    fn from(why: Error) -> Self {
        Self::Refused(why.to_string())
    }
}

impl Replay {
    pub(crate) fn new() -> Self {
        let mut keyspace = Keyspace::new(i128::from(now_ms()).to_le_bytes());
        keyspace.raise_level(LEVEL_MAX);
        keyspace.advance_clock(UnixMillis(now_ms() as u64));
        Self {
            keyspace,
            database: 0,
            lost: BTreeMap::new(),
            lacking: BTreeSet::new(),
        }
    }

    /// Loads a key of the AOF's base file into the keyspace.
    pub(super) fn take<R: BufRead>(&mut self, key: &Key, name: &[u8], value: impl Fn() -> R) {
        match self
            .select(key.database)
            .and_then(|()| self.restore(name, key.end, &key.encoding, value))
        {
            Err(loss) => self.lose(key.database, name, loss),
            Ok(()) => {
                self.set_lack(name, NOTES, key.has_notes);
                self.set_lack(name, BLESSED, key.is_blessed);
            }
        }
    }

    pub(super) fn flush(&mut self, database: Option<u64>) -> Result<()> {
        let Some(database) = database else {
            *self = Self::new();
            return Ok(());
        };
        self.lost.retain(|key, _| key.0 != database);
        if self.select(database).is_err() {
            return Ok(());
        }
        each_page(self, b"*", |replay, keys| {
            keys.iter().try_for_each(|key| replay.run(&[b"DEL", key]))
        })
    }

    pub(super) fn write(&mut self, write: &Write) {
        let args: Vec<&[u8]> = write.args.iter().map(Vec::as_slice).collect();
        let (name, place) = (args[0], |key: &Vec<u8>| (write.database, key.clone()));
        if matches!(name, b"DEL" | b"SET" | b"RESTORE") {
            self.lost.remove(&place(&write.keys[0]));
        }
        let named = write.keys.iter().find_map(|key| self.lost.get(&place(key)));
        let read = write.patterns().find_map(|pattern| {
            let mut lost = self.lost.iter();
            lost.find(|((database, key), _)| *database == write.database && pattern.matches(key))
        });
        let done = match named.or(read.map(|(_, loss)| loss)) {
            Some(loss) => Err(loss.clone()),
            None if write.is_cut || name != b"RESTORE" && is_too_long(&args) => {
                Err(Loss::Refused(TOO_LONG.into()))
            }
            None => self.select(write.database).and_then(|()| self.apply(&args)),
        };
        let Err(loss) = done else { return };
        // Only the keys that the failed command writes become wrong, not those that it only reads.
        let harmed = match name {
            b"DEL" => &[],
            b"COPY" | b"SORT" => &write.keys[write.keys.len() - 1..],
            _ if name == b"BITOP" || name.ends_with(b"STORE") => &write.keys[..1],
            _ => &write.keys[..],
        };
        let database = match args[..] {
            [b"COPY", .., database] => parsed(database).unwrap_or(write.database),
            _ => write.database,
        };
        if let [b"MOVE", key, database] = args[..] {
            self.lose(
                parsed(database).unwrap_or(write.database),
                key,
                loss.clone(),
            );
        }
        harmed
            .iter()
            .for_each(|key| self.lose(database, key, loss.clone()));
    }

    /// Runs a command from a backup's journal of changes. The command must succeed.
    pub(crate) fn run_in(&mut self, database: u8, args: &[&[u8]]) -> Result<()> {
        self.database = database;
        self.translate(args)
    }

    /// Selects a database, so that its replayed keys can be read. Returns true if it has keys.
    pub(crate) fn select_if_used(&mut self, database: u8) -> Result<bool> {
        self.database = database;
        Ok(number(&self.reply(&[b"DBSIZE"]))? > 0)
    }

    pub(super) fn lost_digests(&self, swaps: &Swaps) -> impl Iterator<Item = u64> {
        self.lost
            .keys()
            .map(|(database, key)| digest_of((swaps.present(*database), key)))
    }

    pub(super) fn report_losses(self, swaps: &Swaps, pattern: &[u8], report: &mut Report) {
        for ((database, key), loss) in self
            .lost
            .into_iter()
            .filter(|((_, key), _)| matches(pattern, key))
        {
            loss.add_to(report, swaps.present(database), &key);
        }
        for (database, key, what) in self
            .lacking
            .into_iter()
            .filter(|(_, key, _)| matches(pattern, key))
        {
            report.leave_out(what, name_in(swaps.present(database.into()), &key));
        }
    }

    fn select(&mut self, database: u64) -> Result<(), Loss> {
        self.database = known_database(database).ok_or(Loss::Database)?;
        Ok(())
    }

    fn lose(&mut self, database: u64, key: &[u8], loss: Loss) {
        if self.select(database).is_ok() {
            self.reply(&[b"DEL", key]);
        }
        self.lost.insert((database, key.to_vec()), loss);
    }

    fn set_lack(&mut self, key: &[u8], what: &'static str, is_lacking: bool) {
        let lack = (self.database, key.to_vec(), what);
        match is_lacking {
            true => self.lacking.insert(lack),
            false => self.lacking.remove(&lack),
        };
    }

    fn apply(&mut self, args: &[&[u8]]) -> Result<(), Loss> {
        if let [
            b"RESTORE" | b"RESTORE-ASKING",
            key,
            life,
            payload,
            ref options @ ..,
        ] = *args
        {
            let (encoding, value) =
                open_payload(payload).map_err(|error| failed!("RESTORE: {error}"))?;
            return self.restore(
                key,
                logged::expiry_of_restore(life, options)?,
                &encoding,
                || value,
            );
        }
        if let [b"BLESS", verb, key, ..] = *args {
            self.set_lack(key, BLESSED, !logged::is(verb, &["CLEAR"]));
            return Ok(());
        }
        self.translate(args).map_err(|error| {
            let name = name_of(args[0]);
            match logged::lacked(args).map(|lacked| lacked.type_name) {
                Some(Some(type_name)) => Loss::Type(type_name),
                Some(None) => Loss::Refused(format!("kvorum cannot replay {name}: {ADVICE}")),
                None => Loss::Refused(format!("kvorum cannot replay {name} ({error}): {ADVICE}")),
            }
        })
    }

    /// Translates a logged command into kvorum's commands, and runs them.
    fn translate(&mut self, args: &[&[u8]]) -> Result<()> {
        let commands = logged::translate(args, DELAY_MS)?;
        (commands.iter())
            .try_for_each(|command| self.run(&Vec::from_iter(command.as_args().iter())))
    }

    fn restore<R: BufRead>(
        &mut self,
        key: &[u8],
        end: Option<i64>,
        encoding: &Encoding,
        value: impl Fn() -> R,
    ) -> Result<(), Loss> {
        let mut outline = Outline::new(encoding.kind(), i64::MIN);
        read_value(value(), encoding, outline.visitor())?;
        let (None, Some(kind)) = (&outline.loss, encoding.kind()) else {
            return outline.loss.map_or(Ok(()), Err);
        };
        self.run(&[b"DEL", key])?;
        let mut run = |args: Argv| self.run(&args.iter().map(Vec::as_slice).collect::<Vec<_>>());
        let mut builder = Builder::new(key, kind, outline.pending, &mut run)?;
        read_value(value(), encoding, |part| match part {
            Part::Field(field, text, end) => {
                builder.put(Part::Field(field, text, end.map(put_off)))
            }
            part => builder.put(part),
        })?;
        builder.finish()?;
        Ok(end.map_or(Ok(()), |end| {
            self.run(&[b"PEXPIREAT", key, &text(&put_off(end))])
        })?)
    }

    fn run(&mut self, args: &[&[u8]]) -> Result<()> {
        let reply = self.reply(args);
        if reply.starts_with(b"-") {
            Err(Error::of_reply(&reply))
        } else {
            Ok(())
        }
    }

    fn reply(&mut self, args: &[&[u8]]) -> Vec<u8> {
        let (request, mut out): (ArgsBuf, _) = (args.iter().collect(), OutBuf::new());
        let mut replies = Replies::client(&mut out, Version::Resp2);
        if let Err(refusal) = self.answer(request.as_args(), &mut replies) {
            refusal.reply(&mut replies);
        }
        out.to_vec()
    }

    fn answer(&mut self, args: Args<'_>, replies: &mut Replies<'_>) -> Result<(), Refusal> {
        let spec = kvorum_kv::find(args)?;
        let named = kvorum_kv::named(spec, args, self.database)?;
        let args = named.as_ref().map_or(args, ArgsBuf::as_args);
        if !spec.is_write() {
            kvorum_kv::read(spec, args, &self.keyspace, replies);
            return Ok(());
        }
        let mut command = Vec::new();
        kvorum_kv::resolve(spec, args, &mut command)?;
        // As in a standalone Redis, the patterns of SORT may name keys of any slot.
        let run = |keyspace: &mut Keyspace| kvorum_kv::apply(keyspace, &command, replies);
        self.keyspace
            .step(Reach::Cluster, None, run)
            .expect("a step with all slots and no guard is not taken back");
        self.keyspace.effects_mut().take_side_effects();
        while self.keyspace.table().has_garbage() {
            self.keyspace.table_mut().free_garbage();
        }
        Ok(())
    }
}

impl Store for Replay {
    fn exchange(&mut self, requests: &[Request]) -> Result<Vec<Vec<u8>>> {
        // Advance the keyspace's clock, by which the idle times of stream consumers are measured.
        self.keyspace.advance_clock(UnixMillis(now_ms() as u64));
        Ok(requests
            .iter()
            .map(|request| self.reply(&request.args()))
            .collect())
    }

    fn read_stream(&mut self, key: &[u8], visit: Visit<'_>) -> Option<Result<()>> {
        let (name, mut visited) = (kvorum_base::name::name_of(self.database, key), Ok(()));
        kvorum_kv::page::each_part(&self.keyspace, &name, &mut |part| {
            visited = visit(part);
            visited.is_ok().then_some(())
        });
        Some(visited)
    }

    fn end_of(&self, told: i64) -> i64 {
        told - DELAY_MS
    }
}

fn put_off(end: i64) -> i64 {
    end.max(0).saturating_add(DELAY_MS)
}
