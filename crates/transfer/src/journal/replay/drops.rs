//! Finds the last mark before a sharp drop in keys, as after an accidental FLUSHALL.
//!
//! A drop may take several marks. FLUSHALL removes the indexes and then empties shard after shard, and a
//! script deletes page after page. So the wanted mark is the top of a *fall*: of a run of marks that each
//! have clearly less than the one before.

use kvorum_kv::catalog::INDEX_ROW;

use crate::backup::folder::{REQUESTS_AT_ONCE, concurrently};
use crate::backup::{Backup, Folder, is_sharp_drop};
use crate::journal::archive::Archive;
use crate::journal::batch::{BatchId, Header};

/// The key count is considered to be falling while each batch removes more than `1 / FALL_SHARE` of the keys.
/// Normal expiry usually removes fewer.
const FALL_SHARE: u64 = 100;

/// A restore point in the journal, and the cluster's number of keys then.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct CountedMark {
    pub(crate) moment_ms: u64,
    pub(crate) keys: u64,
}

/// Detects sharp drops in the cluster's key count, from the headers of consecutive journal batches.
#[derive(Default)]
pub(crate) struct DropFinder {
    last: CountedMark,
    has_indexes: bool,
    /// The last point in the journal before the key count began its current decline.
    top: Option<CountedMark>,
    /// The last restorable time before the key count fell sharply, if the count has not recovered since.
    pub(crate) found: Option<CountedMark>,
}

impl DropFinder {
    pub(super) fn add(&mut self, header: &Header) {
        let has_indexes = (header.definitions.as_ref()).map_or(self.has_indexes, |definitions| {
            (definitions.rows.iter()).any(|(name, _)| name.starts_with(&[INDEX_ROW]))
        });
        let falls = self.last.keys.saturating_sub(header.keys) > self.last.keys / FALL_SHARE
            || self.has_indexes && !has_indexes;
        let was_idle = header.previous_ms > self.last.moment_ms;
        let before = CountedMark {
            moment_ms: header.previous_ms,
            keys: self.last.keys,
        };
        self.top = falls.then(|| self.top.filter(|_| !was_idle).unwrap_or(before));
        let mut candidates = self.found.into_iter().chain(self.top);
        self.found = candidates.find(|mark| is_sharp_drop(mark.keys, header.keys));
        self.last = CountedMark {
            moment_ms: header.moment_ms,
            keys: header.keys,
        };
        self.has_indexes = has_indexes;
    }
}

/// Returns the time and journal batch of each full backup from the same cluster as `state`, newest first.
fn bases_of<'a>(folder: &'a Folder, state: &'a Backup) -> impl Iterator<Item = (u64, BatchId)> {
    let own = folder
        .bases()
        .filter(|(base, _)| base.cluster == state.cluster);
    own.map(|(base, id)| (base.moment_ms, id))
}

/// Returns the last point before a sharp drop in the key count. Searches the journal from the full backup
/// before `time_ms` to the next one. Stops early at the time of `state`, or at a gap or damage.
pub(crate) fn drop_around(folder: &Folder, state: &Backup, time_ms: u64) -> Option<CountedMark> {
    let (archive, mut finder) = (Archive::of(folder, state), DropFinder::default());
    let (_, first) = bases_of(folder, state).find(|(base_ms, _)| *base_ms <= time_ms)?;
    let next = bases_of(folder, state)
        .filter(|(base_ms, _)| *base_ms > time_ms)
        .last();
    let last = next
        .map(|(_, id)| id.number)
        .or_else(|| archive.last_number().ok()?)?;
    let mut parent = None;
    for batch in archive.batches(first.number..=last).map_while(Result::ok) {
        let header = batch.header;
        let continues = header.id == first || parent.is_some() && header.parent == parent;
        // Also count the first batch after a gap in the journal, to catch keys that vanished in the gap.
        if continues || header.parent.is_none() && header.previous_ms > 0 {
            finder.add(&header);
        }
        if !continues || header.moment_ms >= state.moment_ms {
            break;
        }
        parent = Some(header.id);
    }
    finder.found
}

/// Samples the journal's batches before the last full backup, to find a time at which the cluster had more
/// than `keys` keys. Backups alone would miss keys that were created and deleted between two backups.
pub(crate) fn sample_above(folder: &Folder, state: &Backup, keys: u64) -> Option<u64> {
    let archive = Archive::of(folder, state);
    let (_, end) = bases_of(folder, state).find(|(base_ms, _)| *base_ms <= state.moment_ms)?;
    let first = archive.first_number().ok()??;
    let step = (end.number.saturating_sub(first) as usize).div_ceil(REQUESTS_AT_ONCE);
    let mut numbers = Vec::from_iter((first..end.number).step_by(step.max(1)));
    numbers.reverse();
    let times = concurrently(&numbers, |number| {
        let header = archive.batch(*number).ok()?.header;
        (header.keys > keys).then_some(header.moment_ms)
    });
    times.into_iter().flatten().next()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::batch::Definitions;

    /// Returns the index of the entry before a sharp drop among these key counts. `=` is an entry without
    /// changes, and the suffix `i` means that the cluster has a search index.
    fn found(marks: &str) -> Option<u64> {
        let mut finder = DropFinder::default();
        for (moment_ms, mark) in (0_u64..).zip(marks.split(' ')) {
            let Ok(keys) = mark.trim_end_matches('i').parse() else {
                continue;
            };
            let mut header = Header::default();
            (header.previous_ms, header.moment_ms) = (moment_ms.saturating_sub(1), moment_ms);
            header.keys = keys;
            header.definitions = Some(Definitions {
                rows: Vec::from_iter(mark.ends_with('i').then(|| (vec![INDEX_ROW], Vec::new()))),
                ..Definitions::default()
            });
            finder.add(&header);
        }
        finder.found.map(|mark| mark.moment_ms)
    }

    #[test]
    fn the_top_of_the_last_fall_without_a_recovery_is_found() {
        for (marks, wanted) in [
            ("0 500 900 0 7", Some(2)),
            ("900 899 898 0", Some(2)),
            ("900 = = 0", Some(2)),
            ("900 900 600 0", Some(1)),
            ("900 800 700 600 500 400", Some(0)),
            ("900 600 = 0", Some(2)),
            ("900i 900i 900 0", Some(1)),
            ("900 0 30 0", Some(0)),
            ("900 0 890 0", Some(2)),
            ("900 0 890", None),
            ("900 600", None),
        ] {
            assert_eq!(found(marks), wanted, "{marks}");
        }
    }
}
