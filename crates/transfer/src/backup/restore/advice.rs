//! Points an operator to the last state before a sharp drop in keys: a mark while the journal has it, and
//! otherwise the backup that [retention](crate::backup::retention) has kept.

use kvorum_base::words::counted;

use super::Options;
use crate::backup::times::moment_of_name;
use crate::backup::{Backup, Folder, Peak, is_sharp_drop, name_of_moment};
use crate::error::{Result, failed};
use crate::journal::replay::drops::{CountedMark, drop_around, sample_above};
use crate::progress::notice;

/// Without `--at`, a restore refuses a backup whose key count has dropped by more than this factor.
const REFUSED_DROP_FACTOR: u64 = 10;

/// If the key count fell sharply before this backup and has not recovered, says what to restore instead.
pub fn advice_after_drop(folder: &Folder, backup: &Backup) -> Option<String> {
    last_before_drop(folder, backup, None).map(|(_, advice)| advice)
}

/// Returns the number of keys before a sharp drop, and advice to restore that state. `replayed` is the last
/// state before such a drop in the journal, if the journal was read.
fn last_before_drop(
    folder: &Folder,
    backup: &Backup,
    replayed: Option<CountedMark>,
) -> Option<(u64, String)> {
    let peak = folder.peak_above(backup);
    let moment_of = |peak: &Peak| moment_of_name(&peak.name).unwrap_or(0);
    let is_best = |mark: &CountedMark| {
        let replaces = |peak: &Peak| {
            mark.keys > peak.keys
                || mark.moment_ms >= moment_of(peak) && !is_sharp_drop(peak.keys, mark.keys)
        };
        is_sharp_drop(mark.keys, backup.keys) && peak.is_none_or(replaces)
    };
    let mark = replayed.filter(is_best).or_else(|| {
        let refused_keys = backup.keys.saturating_mul(REFUSED_DROP_FACTOR);
        let time_ms =
            (peak.map(moment_of)).or_else(|| sample_above(folder, backup, refused_keys))?;
        drop_around(folder, backup, time_ms).filter(is_best)
    });
    let Some(CountedMark { moment_ms, keys }) = mark else {
        return peak.map(|peak| (peak.keys, peak.advice(backup)));
    };
    let advice = format!(
        "backup {} has only {}. The last mark before that sharp drop has {keys}: restore it with \
         --at {}",
        backup.name(),
        counted(backup.keys, "keys"),
        name_of_moment(moment_ms)
    );
    Some((keys, advice))
}

/// Warns if the key count fell sharply before this backup. After a severe fall, fails unless `--at` is set.
pub(super) fn check_drop(
    folder: &Folder,
    backup: &Backup,
    replayed: Option<CountedMark>,
    options: &Options,
) -> Result<()> {
    let Some((keys, advice)) = last_before_drop(folder, backup, replayed) else {
        return Ok(());
    };
    if options.at.is_none() && backup.keys.saturating_mul(REFUSED_DROP_FACTOR) < keys {
        let name = backup.name();
        return Err(failed!(
            "{advice}. Nothing is restored; if you do want the last backup, give --at {name}"
        ));
    }
    notice(&format!("warning: {advice}"));
    Ok(())
}
