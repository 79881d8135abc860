//! Reads the commands of an AOF as changes that need nothing but their own keys.
//!
//! A database keeps its *original* number here, the one that it has in the base, whatever SWAPDB does.

use std::collections::BTreeMap;

use kvorum_kv::command::table;
use kvorum_rdb::aof::{Command, Commands};
use kvorum_resp::ArgsBuf;

use crate::error::{Error, Result, failed};
use crate::file::builder::text;
use crate::file::open::Opened;
use crate::logged::{check_options, is, lacked, sets_of};
use crate::progress::Progress;
use crate::report::name_of;
use crate::store::parsed;
use crate::streams::{Argv, args_from};

/// The advice for every command that cannot be replayed.
pub(super) const ADVICE: &str = "import an RDB file of the same server (SAVE) instead";

/// The most arguments that are shown of a command that cannot be replayed.
const SHOWN_MAX: usize = 100;

pub(super) enum Change {
    Write(Write),
    /// Empties a database, or all.
    Flush(Option<u64>),
    /// The arguments of FUNCTION.
    Libraries(Argv),
    /// An unsupported object that is no key: its kind and its name.
    LeftOut(&'static str, String),
}

pub(super) struct Write {
    pub(super) database: u64,
    pub(super) args: Argv,
    /// The command's keys; at least one.
    pub(super) keys: Argv,
    /// True if the command is too long, and `args` has only its first arguments.
    pub(super) is_cut: bool,
}

impl Write {
    /// Returns the patterns by which SORT reads other keys.
    pub(super) fn patterns(&self) -> impl Iterator<Item = Pattern> {
        let options = if self.args[0] == b"SORT" {
            &self.args[2..]
        } else {
            &[]
        };
        let named = options
            .windows(2)
            .filter(|pair| is(&pair[0], &["BY", "GET"]));
        named.filter_map(|pair| {
            let (prefix, rest) = pair[1].split_at(pair[1].iter().position(|byte| *byte == b'*')?);
            // An arrow followed by a name selects a field of a hash.
            let arrow = rest.windows(3).position(|three| three.starts_with(b"->"));
            Some(Pattern(
                prefix.to_vec(),
                rest[1..arrow.unwrap_or(rest.len())].to_vec(),
            ))
        })
    }
}

/// A BY or GET pattern of SORT, as the key prefix before its `*` and the suffix after it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pattern(Vec<u8>, Vec<u8>);

impl Pattern {
    pub(super) fn matches(&self, key: &[u8]) -> bool {
        key.starts_with(&self.0) && key.ends_with(&self.1)
    }
}

/// The effect of SWAPDB: maps current database numbers to original ones, and back.
#[derive(Default)]
pub(super) struct Swaps {
    originals: BTreeMap<u64, u64>,
    presents: BTreeMap<u64, u64>,
}

impl Swaps {
    fn swap(&mut self, one: u64, other: u64) {
        for (present, original) in [(one, self.original(other)), (other, self.original(one))] {
            self.originals.insert(present, original);
            self.presents.insert(original, present);
        }
    }

    fn original(&self, present: u64) -> u64 {
        *self.originals.get(&present).unwrap_or(&present)
    }

    pub(super) fn present(&self, original: u64) -> u64 {
        *self.presents.get(&original).unwrap_or(&original)
    }
}

type Take<'a> = &'a mut dyn FnMut(Change) -> Result<()>;

/// Parses AOF files from `offset` in the first one, and passes each change to `take`. `done` labels progress.
pub(super) fn each(
    files: &[Opened],
    mut offset: u64,
    done: &'static str,
    take: Take<'_>,
) -> Result<Swaps> {
    let mut reading = Reading {
        selected: 0,
        swaps: Swaps::default(),
        progress: Progress::new(done, None),
        take,
    };
    let read = files
        .iter()
        .try_for_each(|file| reading.file(file, std::mem::take(&mut offset)));
    reading.progress.end();
    read.map(|()| reading.swaps)
}

struct Reading<'a> {
    selected: u64,
    swaps: Swaps,
    progress: Progress,
    take: Take<'a>,
}

impl Reading<'_> {
    fn file(&mut self, file: &Opened, offset: u64) -> Result<()> {
        let wrong = |error| match error {
            kvorum_rdb::Error::Truncated(_) => {
                failed!(
                    "{}; after a crash, redis-check-aof --fix removes the unfinished command",
                    file.wrong(&error)
                )
            }
            _ => file.wrong(&error),
        };
        let mut commands = Commands::new(file.rest(offset), offset);
        self.selected = 0;
        while let Some(command) = commands.command().map_err(wrong)? {
            self.command(&command)
                .map_err(|error| format!("{}: {error}", file.path.display()))?;
        }
        Ok(())
    }

    fn command(&mut self, command: &Command) -> Result<()> {
        let all: Vec<&[u8]> = command.args.iter().map(Vec::as_slice).collect();
        let unusable = || {
            failed!(
                "kvorum cannot replay the command {} in this file: {ADVICE}",
                name_of(all[0])
            )
        };
        let number = |arg: &[u8]| parsed::<u16>(arg).map(u64::from).ok_or_else(unusable);
        match all[..] {
            // There is no way to know which keys these commands change.
            [
                b"EVAL" | b"EVALSHA" | b"FCALL" | b"SFLUSH" | b"TRIMSLOTS" | b"CLUSTER",
                ..,
            ] => return Err(unusable()),
            [
                b"DEL" | b"UNLINK" | b"MSET" | b"MSETNX" | b"MSETEX" | b"JSON.MSET",
                ..,
            ] if command.is_cut => {
                return Err(unusable());
            }
            [
                b"PING" | b"PUBLISH" | b"SPUBLISH" | b"SCRIPT" | b"PFCOUNT",
                ..,
            ] => {}
            [b"SELECT", database] => self.selected = number(database)?,
            [b"SWAPDB", one, other] => self.swaps.swap(number(one)?, number(other)?),
            [b"FLUSHALL", ..] => (self.take)(Change::Flush(None))?,
            [b"FLUSHDB", ..] => {
                (self.take)(Change::Flush(Some(self.swaps.original(self.selected))))?;
            }
            [b"FUNCTION", ..] if command.is_cut => return Err(unusable()),
            [b"FUNCTION", ref rest @ ..] => (self.take)(Change::Libraries(args_from(rest)))?,
            [name, ..] if name.starts_with(b"FT.") || name.starts_with(b"_FT.") => {
                (self.take)(Change::LeftOut(crate::indexes::IN_FILES, "search".into()))?;
            }
            [b"DEL" | b"UNLINK", ref keys @ ..] => keys
                .iter()
                .try_for_each(|key| self.write(&[b"DEL", key], false))?,
            [b"MSET" | b"MSETNX" | b"MSETEX" | b"JSON.MSET", ..] => {
                for set in sets_of(&all).ok_or_else(unusable)? {
                    self.write(&set, false)?;
                }
            }
            [b"MOVE", key, database, ref options @ ..] => {
                check_options(options, &["REPLACE"], &[]).map_err(|_| unknown(&all))?;
                self.move_key(key, number(database)?)?;
            }
            [b"COPY", from, to, ref options @ ..] => {
                check_options(options, &["REPLACE"], &["DB"]).map_err(|_| unknown(&all))?;
                let named = options.windows(2).rfind(|pair| is(pair[0], &["DB"]));
                let database = named.map_or(Ok(self.selected), |pair| number(pair[1]))?;
                self.write(
                    &[
                        b"COPY",
                        from,
                        to,
                        b"REPLACE",
                        b"DB",
                        &text(&self.swaps.original(database)),
                    ],
                    false,
                )?;
            }
            [_, _, ..] => self.write(&all, command.is_cut)?,
            _ => return Err(unusable()),
        }
        Ok(())
    }

    /// Clears the destination first, as Valkey's `MOVE ... REPLACE` does.
    fn move_key(&mut self, key: &[u8], to: u64) -> Result<()> {
        let from = std::mem::replace(&mut self.selected, to);
        self.write(&[b"DEL", key], false)?;
        self.selected = from;
        self.write(&[b"MOVE", key, &text(&self.swaps.original(to))], false)
    }

    fn write(&mut self, all: &[&[u8]], is_cut: bool) -> Result<()> {
        let request: ArgsBuf = all.iter().collect();
        let args = request.as_args();
        let found = kvorum_kv::find(args)
            .map(|spec| kvorum_kv::keys_of(spec, args).map(<[u8]>::to_vec).collect());
        let keys = match (
            found.ok().filter(|keys: &Argv| !keys.is_empty()),
            lacked(all),
        ) {
            (Some(keys), _) => keys,
            (None, Some(lacked)) => args_from(lacked.keys),
            // A known command that was cut may have too few arguments left.
            (None, None) if is_cut && table::lookup(all[0]).is_some() => args_from(&all[1..2]),
            (None, None) => return Err(unknown(all)),
        };
        self.progress.add(1, args.payload_bytes() as u64);
        (self.take)(Change::Write(Write {
            database: self.swaps.original(self.selected),
            args: args_from(all),
            keys,
            is_cut,
        }))
    }
}

/// Returns the error for a command of which kvorum cannot even tell the keys.
fn unknown(args: &[&[u8]]) -> Error {
    let mut shown = Vec::from_iter(args[1..].iter().take(SHOWN_MAX).map(|arg| name_of(arg)));
    if args.len() - 1 > SHOWN_MAX {
        shown.push(format!("and {} more", args.len() - 1 - SHOWN_MAX));
    }
    failed!(
        "kvorum does not understand a command {} in this file, which may change any key among its arguments \
         ({}): {ADVICE}",
        name_of(args[0]),
        shown.join(", ")
    )
}
