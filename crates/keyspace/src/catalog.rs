//! The catalog: rows that belong to the whole cluster, such as libraries of functions, users and settings.
//!
//! The shard manager's group has the original in its keyspace, which orders all changes. Every shard has a
//! copy, since apply may see nothing but its own state. A copy is only ever replaced whole, by one of a
//! higher version; so copies may arrive late, twice or out of order. The catalog travels with every slot that
//! moves, as fences do: a new shard receives it with its first slot.
//!
//! ```text
//! | version, varint | for each row, by rising names: name, block | value, block |
//! ```

use std::collections::BTreeMap;
use std::num::NonZero;

use bytes::Bytes;
use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::{Reader, UnixMillis};
use kvorum_resp::number::parse_integer;

use crate::hash;
use crate::limits::{CATALOG_BYTES_MAX, SESSION_COUNT_BITS};

/// The cluster-wide settings, users and so on, by row name. The first byte of a name is the row's kind.
pub type Rows = BTreeMap<Bytes, Bytes>;

pub const LIBRARY_ROW: u8 = b'l';
pub const FUNCTION_ROW: u8 = b'f';
/// Name prefix of a setting, or of other data that every node that serves clients must know.
pub const SETTING_ROW: u8 = b's';
pub const USER_ROW: u8 = b'u';
/// Name prefix of a search index's definition or alias.
pub const INDEX_ROW: u8 = b'i';
/// Name prefix of a dictionary that FT.DICTADD has created.
pub const DICTIONARY_ROW: u8 = b'd';
/// Name prefix of the bookkeeping rows of backups and restores. These rows are never backed up.
pub const BACKUP_ROW: u8 = b'b';

/// Returns true if client commands write this metadata row: a setting, user, search index or dictionary.
pub fn is_of_front_ends(name: &[u8]) -> bool {
    matches!(
        name,
        [SETTING_ROW | USER_ROW | INDEX_ROW | DICTIONARY_ROW, ..]
    )
}

/// Iterates over the rows of one kind, with the kind byte stripped from their names.
pub fn rows_of(rows: &Rows, kind: u8) -> impl Iterator<Item = (&[u8], &[u8])> {
    let rows = rows.range(Bytes::from(vec![kind])..);
    rows.map_while(move |(name, value)| Some((name.strip_prefix(&[kind])?, &value[..])))
}

/// The metadata row that records the last successful backup and the last failed one.
pub const LAST_BACKUP_ROW: &[u8] = b"bstate";
/// The metadata row in which a restore from backup stores the lowest client session number that is valid.
pub const FIRST_SESSION_ROW: &[u8] = b"bfirst-session";
/// The metadata row that records the origin of the cluster's data.
pub const HISTORY_ROW: &[u8] = b"bhistory";
/// While this metadata row exists, the shards refuse their clients.
pub const CLOSED_ROW: &[u8] = b"bclosed";
/// While this row exists, the cluster is a standby of another cluster, and no key expires or is evicted.
pub const STANDBY_ROW: &[u8] = b"bstandby";
/// While this row exists, some shards may lack a change of the libraries. It names the functions whose calls
/// must wait.
pub const SWITCHING_ROW: &[u8] = b"bswitching";
/// While this row exists, a backup is being restored. Its value names the backup.
pub const RESTORING_ROW: &[u8] = b"srestoring";
/// While this row exists, an import follows a Redis, and front ends refuse clients' writes. Its value is the
/// pattern of the followed keys, behind the sign of their database if there is only one.
pub const FOLLOWING_ROW: &[u8] = b"bfollowing";
/// Connections with this name may write despite [`FOLLOWING_ROW`], with the rights of [`RESTORER`].
pub const IMPORTER: &str = "kvorum-import";
/// Connections with this name may use keys during a restore, if they have the cluster secret or `~* +@all`.
pub const RESTORER: &str = "kvorum-restore";
/// The client name of the connection that copies changes into a standby cluster. It has the rights of
/// [`RESTORER`]. After it sends KVORUM.ROUTED, it can reach all keys through any port, without redirects.
pub const STANDBY_WRITER: &str = "kvorum-standby";

/// The operator's limits for one request. They are replicated settings, so all replicas enforce the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequestLimits {
    /// The limit on the counted work of one request, in milliseconds.
    pub work_ms: u64,
    /// The size limit for the reply of a script or transaction, and of each command in a script.
    pub reply_bytes: u64,
    /// The memory limit for the variables of one script.
    pub script_bytes: u64,
    /// True if an operator has set `reply_bytes`. That limit then applies regardless of free memory.
    pub is_reply_set: bool,
    /// True if an operator has set `script_bytes`. That limit then applies regardless of free memory.
    pub is_script_set: bool,
}

impl Default for RequestLimits {
    fn default() -> Self {
        Self {
            work_ms: 10_000,
            reply_bytes: 512 << 20,
            script_bytes: 1 << 30,
            is_reply_set: false,
            is_script_set: false,
        }
    }
}

impl RequestLimits {
    /// The setting for [`Self::work_ms`].
    pub const WORK: &str = "request-work-limit";
    /// The setting for [`Self::reply_bytes`].
    pub const REPLY: &str = "request-reply-limit";
    /// The setting for [`Self::script_bytes`].
    pub const SCRIPT_MEMORY: &str = "script-memory-limit";

    fn of(rows: &Rows) -> Self {
        let set = |setting: &str| {
            let (_, value) =
                rows_of(rows, SETTING_ROW).find(|(name, _)| *name == setting.as_bytes())?;
            u64::try_from(parse_integer(value)?).ok()
        };
        let default = Self::default();
        Self {
            work_ms: set(Self::WORK).unwrap_or(default.work_ms),
            reply_bytes: set(Self::REPLY).unwrap_or(default.reply_bytes),
            script_bytes: set(Self::SCRIPT_MEMORY).unwrap_or(default.script_bytes),
            is_reply_set: set(Self::REPLY).is_some(),
            is_script_set: set(Self::SCRIPT_MEMORY).is_some(),
        }
    }
}

/// One version of the cluster-wide metadata: settings, users, functions and index definitions. Version 0 is
/// empty, and is left out of snapshots, slot moves and the state hash.
#[derive(Default, PartialEq, Eq, Debug)]
pub struct Catalog {
    version: u64,
    /// The metadata rows. Their bytes are slices of `encoded`.
    rows: Rows,
    encoded: Bytes,
    limits: RequestLimits,
    is_closed: bool,
    is_standby: bool,
    is_switching: bool,
    has_indexes: bool,
    has_dictionaries: bool,
}

impl Catalog {
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let encoded = (bytes.len() <= CATALOG_BYTES_MAX).then(|| Bytes::copy_from_slice(bytes))?;
        let (mut reader, mut rows) = (Reader::new(&encoded), Rows::new());
        let version = NonZero::new(reader.varint("version").ok()?)?.get();
        while !reader.is_empty() {
            let (name, value) = (reader.block("name").ok()?, reader.block("value").ok()?);
            if rows.keys().next_back().is_some_and(|last| **last >= *name) {
                return None;
            }
            rows.insert(encoded.slice_ref(name), encoded.slice_ref(value));
        }
        Some(Self {
            limits: RequestLimits::of(&rows),
            is_closed: rows.contains_key(CLOSED_ROW),
            is_standby: rows.contains_key(STANDBY_ROW),
            is_switching: rows.contains_key(SWITCHING_ROW),
            has_indexes: rows.keys().any(|name| name.starts_with(&[INDEX_ROW])),
            has_dictionaries: rows.keys().any(|name| name.starts_with(&[DICTIONARY_ROW])),
            version,
            rows,
            encoded,
        })
    }

    /// Encodes `rows` as the next version of the metadata. The version number is at least `clock`, so that it
    /// keeps rising even if the metadata's Raft group is restored to an older state than the shards know.
    pub(crate) fn encode_next(&self, rows: &Rows, clock: UnixMillis) -> Vec<u8> {
        let mut encoded = Vec::new();
        put_varint(&mut encoded, clock.get().max(self.version + 1));
        for (name, value) in rows {
            put_block(&mut encoded, name);
            put_block(&mut encoded, value);
        }
        encoded
    }

    /// Returns the encoded rows with their version; empty for version 0.
    pub fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    /// Returns the version. It grows with each change, and is at least that change's timestamp in the log.
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn rows(&self) -> &Rows {
        &self.rows
    }

    #[must_use]
    pub fn limits(&self) -> &RequestLimits {
        &self.limits
    }

    #[inline]
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    #[inline]
    pub fn is_standby(&self) -> bool {
        self.is_standby
    }

    /// Returns true if the catalog has the [`SWITCHING_ROW`].
    #[inline]
    pub fn is_switching(&self) -> bool {
        self.is_switching
    }

    #[inline]
    pub fn has_indexes(&self) -> bool {
        self.has_indexes
    }

    #[inline]
    pub fn has_search_rows(&self) -> bool {
        self.has_indexes || self.has_dictionaries
    }

    /// Returns the number of the first client session since the last restore from backup, or 0 if none.
    pub fn first_session(&self) -> u64 {
        let row = self.rows.get(FIRST_SESSION_ROW);
        let number = row.and_then(|row| parse_integer(row));
        number.map_or(0, |number| number as u64 % (1 << SESSION_COUNT_BITS))
    }

    pub(crate) fn hash(&self) -> u64 {
        hash::value(&self.encoded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Keyspace;

    #[test]
    fn a_catalog_has_these_bytes_and_the_higher_version_stands() {
        let mut keyspace = <Keyspace>::new([0; 16]);
        assert!(keyspace.revise_catalog(&Rows::from([("a".into(), "v".into())])));
        assert_eq!(keyspace.catalog().encoded(), b"\x01\x01a\x01v");
        let before = keyspace.state_hash();
        assert!(keyspace.take_catalog(b"\x03") && keyspace.take_catalog(b"\x02\x01b\0"));
        assert_eq!(keyspace.catalog().encoded(), b"\x03");
        assert_ne!(keyspace.state_hash(), before);
        for wrong in [
            &b""[..],
            b"\0",
            b"\x09\x01a",
            b"\x09\x01b\0\x01a\0",
            b"\x09\x01a\0\x01a\0",
        ] {
            assert!(!keyspace.take_catalog(wrong), "{wrong:?}");
        }
    }
}
