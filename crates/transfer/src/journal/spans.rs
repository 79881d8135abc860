//! Which times can be restored from each base: by the names of the batches, or by reading all of them.

use serde::Serialize;

use super::archive::{Archive, sound};
use super::batch::{BatchId, Header};
use super::frames::each_command;
use super::replay::break_before;
use crate::backup::{Backup, Folder};
use crate::error::{Error, Result};
use crate::progress::{Progress, notice};

/// A restorable period: from a full backup up to the next one, a gap, or the end of the journal.
#[derive(Clone, Debug, Serialize)]
pub struct Span {
    /// The moment of the full backup that begins the period, in Unix milliseconds.
    pub from_ms: u64,
    /// The last moment that can be restored.
    pub until_ms: u64,
    /// Whether the period ends at the next full backup.
    pub reaches_next: bool,
    /// A description of the missing or damaged journal batch at which the restorable period ends, if any.
    pub error: Option<String>,
    /// The time of the next full backup, if this restorable period extends to it.
    #[serde(skip)]
    pub next_ms: Option<u64>,
    #[serde(skip)]
    pub cluster: Option<String>,
}

/// The journal's batches from one full backup to the next.
struct Stretch<'a> {
    archive: &'a Archive,
    /// The sequence numbers of all batches in the cluster's journal.
    numbers: &'a [u64],
    first: BatchId,
    last_number: u64,
}

/// Returns the restorable period after each full backup, the oldest first. Only a few headers are read.
pub fn spans(folder: &Folder) -> Result<Vec<Span>> {
    each_base(folder, |_| true, |stretch, good| stretch.find_end(good))
}

/// Returns the restorable periods like [`spans`], but verifies every batch, or those needed for `until_ms`.
pub fn verify(folder: &Folder, until_ms: Option<u64>) -> Result<Vec<Span>> {
    let needed = folder
        .bases()
        .map(|(base, _)| base.moment_ms)
        .find(|ms| Some(*ms) <= until_ms);
    let is_wanted =
        |base: &Backup| until_ms.is_none() || needed == Some(base.moment_ms) && needed != until_ms;
    let last = folder
        .last(until_ms)
        .ok()
        .and_then(|name| folder.backups.get(name));
    let backup_ms = last.map_or(0, |last| last.moment_ms);
    let mut progress = Progress::new("checked changes of", None);
    let spans = each_base(folder, is_wanted, |stretch, good| {
        stretch.read_all(good, backup_ms, until_ms, &mut progress)
    });
    progress.end();
    spans
}

/// For each wanted full backup, computes the time span that can be restored from it plus the journal.
/// `follow` gets a batch's header, and must replace it with that of the last usable batch.
fn each_base(
    folder: &Folder,
    is_wanted: impl Fn(&Backup) -> bool,
    mut follow: impl FnMut(&Stretch<'_>, &mut Header) -> Result<()>,
) -> Result<Vec<Span>> {
    let (mut bases, mut spans) = (Vec::from_iter(folder.bases()), Vec::new());
    bases.reverse();
    for bases in bases.chunk_by(|one, next| one.0.cluster == next.0.cluster) {
        let archive = &Archive::of(folder, bases[0].0);
        let (end, numbers) = (archive.last_number()?.unwrap_or(0), &archive.numbers()?);
        for (at, &(base, first)) in bases.iter().enumerate() {
            let next = bases.get(at + 1).map(|(_, batch)| *batch);
            if numbers.is_empty() && next.is_none() && is_wanted(base) {
                notice(&format!(
                    "warning: backup {} is a base, but its journal is gone",
                    base.name()
                ));
            }
            if !is_wanted(base)
                || numbers
                    .first()
                    .is_none_or(|oldest| *oldest > first.number && next.is_some())
            {
                continue;
            }
            let last_number = next.map_or(end, |next| next.number).max(first.number);
            let mut good = Header::default();
            let error = match follow(
                &Stretch {
                    archive,
                    numbers,
                    first,
                    last_number,
                },
                &mut good,
            ) {
                Err(Error::BrokenJournal(why)) => Some(why),
                followed => followed.map(|()| None)?,
            };
            let reaches_next = Some(good.id) == next;
            if !reaches_next && error.is_none() {
                good = archive.with_idle(good)?;
            }
            let until_ms = good.moment_ms.max(base.moment_ms);
            spans.push(Span {
                from_ms: base.moment_ms,
                until_ms,
                reaches_next,
                error,
                next_ms: (bases.get(at + 1).filter(|_| reaches_next))
                    .map(|(next, _)| next.moment_ms),
                cluster: base.cluster.clone(),
            });
        }
    }
    Ok(spans)
}

impl Stretch<'_> {
    fn find_end(&self, good: &mut Header) -> Result<()> {
        let (mut low, last) = (self.first.number, self.last_number);
        let absent = (low..=last).find(|number| self.numbers.binary_search(number).is_err());
        let mut high = absent.unwrap_or(last + 1);
        // Start the binary search for a gap at the last batch, since usually there is no gap at all.
        let mut middle = high.saturating_sub(1);
        while low < high {
            match sound(self.archive.batch(middle))? {
                Some(batch) if batch.header.span_start <= self.first.number => {
                    (*good, low) = (batch.header, middle + 1);
                }
                _ => high = middle,
            }
            middle = low.midpoint(high);
        }
        if high <= last {
            good.moment_ms = good
                .moment_ms
                .max(self.archive.batch(high)?.header.previous_ms);
        }
        Ok(())
    }

    /// Verifies the journal's batches up to the time `at`, or all of them. `backup_ms` is the time of the
    /// last backup at or before `at`.
    fn read_all(
        &self,
        good: &mut Header,
        backup_ms: u64,
        at: Option<u64>,
        progress: &mut Progress,
    ) -> Result<()> {
        let until_ms = at.unwrap_or(u64::MAX);
        for batch in self.archive.batches(self.first.number..=self.last_number) {
            let batch = batch?;
            let previous_ms = batch.header.previous_ms;
            match batch.header.parent {
                // The journal has a gap before this batch. A restore to a time in the gap would fail unless a
                // backup was made in the gap, so fail here too.
                None if batch.header.id != self.first
                    && at > Some(previous_ms)
                    && backup_ms <= previous_ms =>
                {
                    return Err(break_before(self.archive, &batch.header));
                }
                _ if batch.header.moment_ms > until_ms => break,
                parent if batch.header.id == self.first || parent == Some(good.id) => {}
                Some(_) => return Err(break_before(self.archive, &batch.header)),
                None => {
                    good.moment_ms = good.moment_ms.max(previous_ms);
                    break;
                }
            }
            batch.each_frame(|plain| {
                progress.add(0, plain.len() as u64);
                each_command(&plain, |_| Ok(()))
            })?;
            *good = batch.header;
            if good.moment_ms == until_ms {
                break;
            }
        }
        Ok(())
    }
}
