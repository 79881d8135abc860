//! Where a cluster's data comes from, so that a standby can tell an older state from a newer one.
//!
//! Times cannot tell that: a cluster that was rolled back to last week takes its next mark now. So a row of
//! the catalog has the cluster's history, and is rolled back together with the data.
//!
//! - The producer periodically writes a *stamp* there, before the batches that carry it. A new span records
//!   the time since the last stamp that it finds, as a *blank*. A copy with a stamp from within a blank has
//!   writes that the cluster has lost.
//! - A promotion or a restore notes the cluster that the data came from, and that cluster's own *ancestors*.
//!   An ancestor's journal is older than this cluster, unless it has been promoted since.

use std::collections::BTreeMap;

use kvorum_kv::Catalog;
use kvorum_kv::catalog::HISTORY_ROW;
use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::moment::nodes::Nodes;
use crate::units::now_ms;

/// The maximum number of recorded periods of lost writes. Beyond it, the two oldest are merged.
const BLANKS_MAX: usize = 32;

/// Where a cluster's data came from, and which writes it may have lost. Times are Unix milliseconds.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct History {
    /// The periods whose writes a rollback may have lost, each given by the timestamps that enclose it.
    blanks: Vec<(u64, u64)>,
    /// Maps the id of each cluster whose data this one inherited to the time of that restore or promotion.
    ancestors: BTreeMap<String, u64>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Row {
    pub(crate) stamp_ms: u64,
    pub(crate) history: History,
}

impl History {
    /// Returns true if the time `stamp_ms` lies in a period whose writes a rollback may have lost.
    pub(crate) fn has_lost(&self, stamp_ms: u64) -> bool {
        (self.blanks.iter()).any(|(before, behind)| *before < stamp_ms && stamp_ms < *behind)
    }

    /// Returns true if this cluster took over the data of cluster `id`, and `id` has not itself been promoted
    /// or restored since. `other` is the history of `id`.
    pub(crate) fn has_left_behind(&self, id: Option<&str>, other: &Self) -> bool {
        (self.takeover_ms(id)).is_some_and(|ms| ms >= other.last_takeover_ms())
    }

    /// Returns when this cluster got the data of cluster `id` by a restore or a promotion, if it did.
    pub(crate) fn takeover_ms(&self, id: Option<&str>) -> Option<u64> {
        self.ancestors.get(id?).copied()
    }

    fn last_takeover_ms(&self) -> u64 {
        self.ancestors.values().copied().max().unwrap_or(0)
    }
}

impl Row {
    pub(crate) fn of(catalog: &Catalog) -> Self {
        let row = catalog.rows().get(HISTORY_ROW);
        row.and_then(|row| serde_json::from_slice(row).ok())
            .unwrap_or_default()
    }

    fn change(nodes: &mut Nodes<'_>, change: impl Fn(&mut Self)) -> Result<Self> {
        let catalog = nodes.change_row(HISTORY_ROW, |catalog| {
            let mut row = Self::of(catalog);
            change(&mut row);
            serde_json::json!(row).to_string().into_bytes()
        })?;
        Ok(Self::of(&catalog))
    }

    fn stamp(&mut self, moment_ms: u64, begins_span: bool) {
        let (before, blanks) = (self.stamp_ms, &mut self.history.blanks);
        self.stamp_ms = moment_ms.max(before + 1);
        blanks.extend(begins_span.then_some((before, self.stamp_ms)));
        if blanks.len() > BLANKS_MAX {
            blanks[0].0 = blanks.remove(0).0;
        }
    }
}

/// Records the time of a snapshot in the cluster's history, so that a later rollback can be detected.
pub(super) fn stamp(nodes: &mut Nodes<'_>, moment_ms: u64, begins_span: bool) -> Result<Row> {
    Row::change(nodes, |row| row.stamp(moment_ms, begins_span))
}

/// Records that the cluster's data now comes from the cluster `source`, whose history is `of_source`.
pub(crate) fn note_takeover(
    nodes: &mut Nodes<'_>,
    source: Option<&str>,
    of_source: &History,
) -> Result<()> {
    let taken_ms = (now_ms() as u64).max(of_source.last_takeover_ms() + 1);
    let mut ancestors = of_source.ancestors.clone();
    ancestors.extend(source.map(|id| (id.to_owned(), taken_ms)));
    Row::change(nodes, |row| row.history.ancestors.clone_from(&ancestors)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_stamps_behind_the_copy_are_lost() {
        let mut row = Row::default();
        row.stamp(100, true);
        row.stamp(200, false);
        // The times 300 and 400 were recorded only in a copy of the history that a rollback has lost.
        row.stamp(500, true);
        row.stamp(600, true);
        let lost = [0, 100, 200, 300, 400, 500, 600].map(|stamp| row.history.has_lost(stamp));
        assert_eq!(lost, [false, false, false, true, true, false, false]);
        (7..100).for_each(|span| row.stamp(100 * span, true));
        assert!(row.history.has_lost(300) && !row.history.has_lost(9000));
        assert_eq!(row.history.blanks.len(), BLANKS_MAX);
    }
}
