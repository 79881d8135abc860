//! The journal as JSON Lines: one line for each command, and one for each gap.
//!
//! A line's position is `BATCH-COMMAND-NONCE`. It counts all commands of the batch, so it holds for any
//! pattern, and the nonce refuses a position of another journal.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use super::archive::{Archive, sound};
use super::batch::{Batch, BatchId};
use super::frames::each_command;
use super::is_late;
use crate::backup::{Folder, since_of, time_of};
use crate::dump::unwritten;
use crate::error::{Error, Result, failed};
use crate::file::matches;
use crate::progress::notice;
use crate::units::time;

/// The interval at which `--follow` polls for the next batch.
const POLL: Duration = Duration::from_millis(200);
/// After this many empty polls, the feed lists the journal to find out whether the batch is missing.
const POLLS_PER_LISTING: u32 = 25;
/// The longest pause between two warnings that the journal has stopped.
const WARNING_PAUSE_MS_MAX: u64 = 600_000;

const READ_ANEW: &str = "Read the keys anew, and continue with --since TIME";

pub struct Options {
    pub from: PathBuf,
    /// The cluster whose journal is read, if the location has several.
    pub cluster: Option<String>,
    /// Only changes of keys that match this SCAN pattern.
    pub pattern: Option<String>,
    /// Where to begin; `None` for the oldest batch.
    pub since: Option<Since>,
    pub follows: bool,
}

/// Where the printing of changes begins: at a time, or after a position that an earlier run printed.
#[derive(Clone, Copy, Debug)]
pub struct Since(Start);

#[derive(Clone, Copy, Debug)]
enum Start {
    Time(u64),
    Behind(BatchId, u64),
}

struct Feed<'a> {
    archive: Archive,
    pattern: &'a [u8],
    out: &'a mut dyn Write,
    since_ms: u64,
    /// The next output position: a batch number, and a line in it. Line 0 is reserved for a notice of a gap.
    next: (u64, u64),
    /// The id of the previous batch, if that was read.
    previous: Option<BatchId>,
}

/// Distinguishes a journal that has stopped from one whose cluster is idle.
struct Watch<'a> {
    options: &'a Options,
    cluster: Option<String>,
    /// The time of the journal's last entry, and the interval between its entries, in milliseconds. `seen` is
    /// when this process first read that entry.
    mark: (u64, u64),
    seen: Instant,
    /// No further warning is due until the journal has been silent for this long.
    quiet_ms: u64,
}

impl FromStr for Since {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORM: &str = "give the position of a line, or a time such as '2026-03-01 14:30' or \
            2026-03-01T14:30:00+01:00; without an offset it is UTC";
        let text = text.trim().trim_matches('"');
        let position = || {
            let [number, index, nonce] = Vec::from_iter(text.split('-'))[..] else {
                return None;
            };
            let nonce = u32::from_str_radix(nonce, 16)
                .ok()
                .filter(|_| nonce.len() == 8)?;
            Some(Start::Behind(
                BatchId {
                    number: number.parse().ok()?,
                    nonce,
                },
                index.parse().ok()?,
            ))
        };
        position()
            .or(since_of(text).ok().map(Start::Time))
            .map(Self)
            .ok_or(FORM)
    }
}

/// Prints the journal's changes to `out` as lines of text, and flushes after each batch.
pub fn print(options: &Options, out: &mut dyn Write) -> Result<()> {
    let folder = Folder::read(&options.from)?.choose_cluster(options.cluster.as_deref(), None)?;
    let base = Archive::newest_base(&folder)?;
    let mut watch = Watch {
        options,
        cluster: base.cluster.clone(),
        mark: (0, 0),
        seen: Instant::now(),
        quiet_ms: 0,
    };
    let mut feed = Feed {
        archive: Archive::of(&folder, base),
        pattern: options.pattern.as_deref().unwrap_or("*").as_bytes(),
        out,
        since_ms: 0,
        next: (0, 0),
        previous: None,
    };
    let ends = feed
        .archive
        .first_number()?
        .zip(feed.archive.last_number()?);
    let (first, last) =
        ends.ok_or_else(|| failed!("{} has no batch of a journal", folder.location))?;
    feed.seek(options.since, first, last)?;
    loop {
        let printed = feed.print_listed().and_then(|()| match options.follows {
            true => watch.check(&feed.archive).and_then(|()| feed.poll()),
            false => Ok(()),
        });
        match printed {
            Err(Error::BrokenJournal(why)) => return Err(failed!("{why}. {READ_ANEW}")),
            Err(error @ Error::Objects(_)) if options.follows => {
                notice(&format!("{error}; trying again"));
                std::thread::sleep(POLL * POLLS_PER_LISTING);
            }
            Ok(()) if options.follows => {}
            ended => return ended,
        }
    }
}

impl Watch<'_> {
    /// Warns while the journal's next entry is overdue. Fails if another cluster now uses its location.
    fn check(&mut self, archive: &Archive) -> Result<()> {
        let mark = archive
            .last_readable_mark()?
            .map(|last| (last.moment_ms, last.every_ms));
        if let Some(mark) = mark.filter(|mark| *mark != self.mark) {
            (self.mark, self.seen, self.quiet_ms) = (mark, Instant::now(), 0);
        }
        let silent_ms = self.seen.elapsed().as_millis() as u64;
        if !is_late(silent_ms, self.mark.1) || silent_ms < self.quiet_ms {
            return Ok(());
        }
        let (folder, end) = (Folder::read(&self.options.from)?, time_of(self.mark.0));
        let last = folder.backups.values().next_back();
        if let Some(other) =
            last.filter(|last| last.cluster != self.cluster && self.options.cluster.is_none())
        {
            return Err(failed!(
                "the journal has ended at {end}, and cluster {} has taken over {}. {READ_ANEW}",
                other.cluster_name(),
                folder.location
            ));
        }
        notice(&format!(
            "warning: the journal has had no mark since {end}; still waiting after {}. See 'kvorum ctl \
             status' at its cluster",
            time(silent_ms)
        ));
        self.quiet_ms = silent_ms + (silent_ms / 2).min(WARNING_PAUSE_MS_MAX);
        Ok(())
    }
}

impl Feed<'_> {
    fn seek(&mut self, since: Option<Since>, first: u64, last: u64) -> Result<()> {
        self.next = match since.map(|since| since.0) {
            None => (first, 1),
            Some(Start::Behind(id, _)) if id.number < first => {
                return Err(failed!(
                    "the journal no longer reaches back to this position. {READ_ANEW}; a larger \
                     --backup-keep keeps more"
                ));
            }
            Some(Start::Behind(id, _))
                if id.number > last || self.archive.batch(id.number)?.header.id != id =>
            {
                return Err("this position belongs to another journal".into());
            }
            Some(Start::Behind(id, index)) => (id.number, index.saturating_add(1)),
            Some(Start::Time(since_ms)) => {
                let (mut low, mut high) = (first, last + 1);
                while low < high {
                    let middle = low.midpoint(high);
                    let batch = sound(self.archive.batch(middle))?;
                    // If batch `middle` is missing or damaged, use the next batch's time instead.
                    let batch =
                        batch.map_or_else(|| self.archive.batch((middle + 1).min(last)), Ok)?;
                    match batch.header.moment_ms < since_ms {
                        true => low = middle + 1,
                        false => high = middle,
                    }
                }
                if low == first && self.archive.batch(first)?.header.previous_ms >= since_ms {
                    // Retention has removed later changes. No batch has this parent, so a gap is printed.
                    self.previous = Some(BatchId::default());
                }
                self.since_ms = since_ms;
                (low, 0)
            }
        };
        Ok(())
    }

    fn print_listed(&mut self) -> Result<()> {
        let archive = self.archive.clone();
        let last = archive.last_number()?;
        if last.is_some_and(|last| last + 1 < self.next.0) {
            return Err(failed!(
                "the journal has lost its last batches, or has begun anew. {READ_ANEW}"
            ));
        }
        archive
            .batches(self.next.0..=last.unwrap_or(0))
            .try_for_each(|batch| self.print_batch(&batch?))
    }

    fn poll(&mut self) -> Result<()> {
        let mut vain = 0;
        while vain < POLLS_PER_LISTING {
            if let Some(batch) = self.archive.try_batch(self.next.0)? {
                self.print_batch(&batch)?;
                vain = 0;
            } else {
                std::thread::sleep(POLL);
                vain += 1;
            }
        }
        Ok(())
    }

    fn print_batch(&mut self, batch: &Batch) -> Result<()> {
        let (header, unprinted) = (&batch.header, unwritten(Path::new("the output")));
        let (BatchId { number, nonce }, time) = (header.id, time_of(header.moment_ms));
        let first = if header.moment_ms < self.since_ms {
            u64::MAX
        } else {
            self.next.1
        };
        let line = |index: u64| json!({ "position": format!("{number}-{index}-{nonce:08x}"), "time": time });
        // Each output line is held back until it is known whether it is the last one of its batch.
        let mut held = None;
        if first == 0
            && (header.parent.is_none()
                || self.previous.is_some_and(|id| header.parent != Some(id)))
        {
            notice(&format!("warning: the journal lacks changes before {time}"));
            held.insert(line(0))["gap"] = true.into();
        }
        let mut index = 0;
        batch.each_frame(|plain| {
            each_command(&plain, |command| {
                index += 1;
                if index < first || !matches(self.pattern, command.key) {
                    return Ok(());
                }
                let mut next = line(index);
                (next["db"], next["key"]) = (command.database.into(), shown(command.key));
                next["command"] = command.args.iter().map(|arg| shown(arg)).collect();
                held.replace(next).map_or(Ok(()), |line| {
                    writeln!(self.out, "{line}").map_err(&unprinted)
                })
            })
        })?;
        if let Some(mut line) = held {
            line["last"] = true.into();
            writeln!(self.out, "{line}").map_err(&unprinted)?;
        }
        (self.next, self.previous) = ((number + 1, 0), Some(header.id));
        self.out.flush().map_err(&unprinted)
    }
}

fn shown(bytes: &[u8]) -> Value {
    str::from_utf8(bytes).map_or_else(
        |_| json!({ "base64": BASE64_STANDARD.encode(bytes) }),
        Value::from,
    )
}
