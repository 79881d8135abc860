//! The row of the catalog in which every backup records its outcome, so that all nodes know it.

use kvorum_kv::catalog::{Catalog, LAST_BACKUP_ROW};
use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::moment::nodes::Nodes;
use crate::units::now_ms;

/// The maximum length of a failed backup's error text, which is stored in the cluster's system catalog.
const WHY_CHARS_MAX: usize = 500;

/// The outcomes of the latest backups, stored as a row of the cluster's system catalog.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// The last successful backup that has all keys.
    pub last: Option<Good>,
    /// The last attempt, if it failed.
    pub failure: Option<Failure>,
    /// The last base backup: a full backup on which the journal of changes builds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base: Option<Good>,
    /// The number of the operator's last `ctl backup base` request, which asks for a new full backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base_requested: Option<u64>,
    /// The last `base_requested` number that the backup scheduler has handled, successfully or not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base_answered: Option<u64>,
}

/// A successful backup that has all keys.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Good {
    pub name: String,
    /// The moment that the backup shows, in Unix milliseconds.
    pub moment_ms: u64,
    pub place: String,
}

/// A backup attempt that failed, or that gave only a partial backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Failure {
    /// When the attempt ended, in Unix milliseconds.
    pub at_ms: u64,
    pub why: String,
}

impl Failure {
    #[must_use]
    pub fn now(why: &str) -> Self {
        Self {
            at_ms: now_ms() as u64,
            why: for_all_to_read(why),
        }
    }
}

/// Returns true if a schedule has missed a backup: the last good one is older than twice the interval.
#[must_use]
pub fn is_late(age_ms: u64, every_ms: u64) -> bool {
    age_ms > every_ms.saturating_mul(2)
}

/// Shortens a text to one line that anyone may see, by removing the logins and query strings of URLs.
#[must_use]
pub fn for_all_to_read(text: &str) -> String {
    let text = kvorum_secret::without_credentials(text);
    let words = text.split(|letter: char| letter == ' ' || letter.is_control());
    let words = words.map(|word| match word.contains("://") {
        true => word.split('?').next().unwrap_or_default(),
        false => word,
    });
    words
        .collect::<Vec<_>>()
        .join(" ")
        .chars()
        .take(WHY_CHARS_MAX)
        .collect()
}

/// Like [`for_all_to_read`], for an error reply. It ends before any quote, which may be the name of a key.
pub(crate) fn reply_for_all_to_read(reply: &str) -> String {
    for_all_to_read(reply.split(['\'', '"']).next().unwrap_or(reply).trim_end())
}

impl Record {
    #[must_use]
    pub fn of(catalog: &Catalog) -> Self {
        let row = catalog.rows().get(LAST_BACKUP_ROW);
        row.and_then(|row| serde_json::from_slice(row).ok())
            .unwrap_or_default()
    }

    /// Changes the record of the latest backups in the cluster's system catalog, and returns the new record.
    pub(super) fn update(nodes: &mut Nodes<'_>, change: impl Fn(&mut Self)) -> Result<Self> {
        let catalog = nodes.change_row(LAST_BACKUP_ROW, |catalog| {
            let mut record = Self::of(catalog);
            change(&mut record);
            serde_json::to_vec(&record).unwrap_or_default()
        })?;
        Ok(Self::of(&catalog))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_catalog_gets_no_signature_and_no_control_character() {
        let text = "PUT https://a/b?sig=secret failed:\n\x1b[2Jwhy?";
        assert_eq!(for_all_to_read(text), "PUT https://a/b failed:  [2Jwhy?");
    }

    #[test]
    fn the_status_gets_no_name_of_a_key() {
        let reply = "NOGROUP No such key 'patient:7' or consumer group 'g'";
        assert_eq!(reply_for_all_to_read(reply), "NOGROUP No such key");
    }
}
