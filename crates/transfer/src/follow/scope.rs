//! Which keys of the source an import follows, and which database of the cluster gets them.
//!
//! An import of some keys leaves all else in the cluster alone, including its functions and search indexes.

use std::ops::Range;

use kvorum_base::name::{DATABASES, by_sign, name_of, sign_of};
use kvorum_kv::limits::KEY_BYTES_MAX;

use super::FollowOptions;
use crate::error::Result;
use crate::file::{known_database, matches};
use crate::store::{Cluster, each_page};
use crate::target::is_unfinished;

#[derive(Clone, Default)]
pub(super) struct Scope {
    pub(super) pattern: Option<String>,
    /// The one database of the source that is followed, and the cluster's for it; `None` for all databases.
    pub(super) pair: Option<(u32, u8)>,
}

impl Scope {
    pub(super) fn of(FollowOptions { from, options, .. }: &FollowOptions) -> Self {
        // Without --match, a URL that ends in /0 stands for the whole server.
        let is_named = (from.database).is_some_and(|named| named != 0 || options.pattern.is_some());
        let pair = (from.database.unwrap_or(0), options.to_database.unwrap_or(0));
        Self {
            pattern: options.pattern.clone().filter(|pattern| pattern != "*"),
            pair: (is_named || options.to_database.is_some()).then_some(pair),
        }
    }

    /// Returns the value of the catalog's row that makes the cluster refuse writes to these keys.
    pub(super) fn row(&self) -> Vec<u8> {
        let sign = self.pair.into_iter().flat_map(|(_, to)| sign_of(to));
        sign.chain(self.pattern().iter().copied()).collect()
    }

    /// Returns the database that a [row](Self::row) names, if any, and its pattern.
    pub(super) fn split_row(row: &[u8]) -> (Option<u8>, &[u8]) {
        let database = row.get(..2).and_then(by_sign);
        (database, &row[database.map_or(0, |_| 2)..])
    }

    pub(super) fn is_whole(&self) -> bool {
        self.pattern.is_none() && self.pair.is_none()
    }

    pub(super) fn pattern(&self) -> &[u8] {
        self.pattern.as_deref().unwrap_or("*").as_bytes()
    }

    /// Returns the cluster's databases that get keys.
    pub(super) fn databases(&self) -> Range<u8> {
        self.pair.map_or(0..DATABASES, |(_, to)| to..to + 1)
    }

    /// Returns the database of the importer's own keys. No client can flush it, since it has followed keys.
    pub(super) fn home(&self) -> u8 {
        self.databases().start
    }

    /// Returns the cluster's database for one of the source; `None` if that is not followed.
    pub(super) fn target_of(&self, database: u64) -> Option<u64> {
        match self.pair {
            Some((from, to)) => (database == u64::from(from)).then_some(to.into()),
            None => Some(database),
        }
    }

    pub(super) fn source_of(&self, database: u8) -> u32 {
        self.pair.map_or(database.into(), |(from, _)| from)
    }

    pub(super) fn has_key(&self, key: &[u8]) -> bool {
        self.pattern.is_none() || key.len() <= KEY_BYTES_MAX && matches(self.pattern(), key)
    }

    /// Returns the name that a key of the source has in the cluster, if its database is followed.
    pub(super) fn name_of(&self, database: u64, key: &[u8]) -> Option<Vec<u8>> {
        Some(name_of(known_database(self.target_of(database)?)?, key).into_owned())
    }

    /// Counts the followed keys in the cluster. `has_checkpoint` says that one more key is the importer's.
    pub(super) fn count(&self, cluster: &mut Cluster<'_>, has_checkpoint: bool) -> Result<u64> {
        let (mut all, mut matching) = (0, 0);
        for database in self.databases() {
            cluster.target.select(database);
            let count = cluster.count()?;
            all += count;
            if count > 0 && self.pattern.is_some() {
                each_page(cluster, self.pattern(), |_, keys| {
                    matching += keys.iter().filter(|key| !is_unfinished(key)).count() as u64;
                    Ok(())
                })?;
            }
        }
        Ok(match self.pattern {
            Some(_) => matching,
            None => all.saturating_sub(has_checkpoint.into()),
        })
    }
}
