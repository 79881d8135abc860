//! Users: who may log in, and what each may do.
//!
//! A user is a row of the catalog ([`crate::catalog`]). `default` has none until an ACL command changes it:
//! until then it has every right, and the password of this process's settings.
//!
//! - [`user`]: one user and its rules; [`file`]: all of them as a file of Redis;
//! - [`first`]: the users of that file that a cluster begins with;
//! - [`login`]: which user a connection is, and whether it may send a request;
//! - [`commands`]: ACL; [`denials`]: ACL LOG.
//!
//! The front end checks each request when it arrives, and a link has no user. Only apply knows which
//! commands a script calls, so the caller's rights travel in front of the script's text. No log has a
//! password.

pub(crate) mod commands;
pub(crate) mod denials;
pub(crate) mod file;
pub(crate) mod first;
pub(crate) mod login;
pub(crate) mod user;

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_kv::Catalog;
use kvorum_kv::catalog::{USER_ROW, rows_of};
use kvorum_kv::command::table;
use kvorum_resp::ArgsBuf;

use user::User;

/// The user of a client that names none.
pub(crate) const DEFAULT: &[u8] = b"default";

/// All users of a cluster, as one process knows them.
#[derive(Clone, Default, Debug)]
pub struct Users {
    /// Those of the catalog, each with its row.
    stored: BTreeMap<Vec<u8>, (Vec<u8>, Arc<User>)>,
    /// `default` as the settings have it.
    given: Arc<User>,
}

impl Users {
    /// Only `default`, with this password or none.
    #[must_use]
    pub fn new(password: Option<&str>) -> Self {
        Self {
            stored: BTreeMap::new(),
            given: Arc::new(User::of_settings(password)),
        }
    }

    /// The users of a catalog. Those that have not changed are not read again.
    #[must_use]
    pub fn of(&self, catalog: &Catalog) -> Self {
        let stored = rows_of(catalog.rows(), USER_ROW).map(|(name, row)| {
            let known = self.stored.get(name).filter(|(known, _)| known == row);
            let read = || (row.to_vec(), Arc::new(User::of_row(name, row)));
            (name.to_vec(), known.cloned().unwrap_or_else(read))
        });
        Self {
            stored: stored.collect(),
            given: Arc::clone(&self.given),
        }
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        let stored = self.stored.get(name).map(|(_, user)| user);
        stored.or((name == DEFAULT).then_some(&self.given))
    }

    pub(crate) fn default_user(&self) -> &Arc<User> {
        self.get(DEFAULT).unwrap_or(&self.given)
    }

    /// The row of a user; empty if it has none.
    pub(crate) fn row(&self, name: &[u8]) -> &[u8] {
        self.stored.get(name).map_or(&[], |(row, _)| row)
    }

    /// Whether an ACL command has changed `default`, so that the password of the settings counts no more.
    pub(crate) fn has_changed_default(&self) -> bool {
        self.stored.contains_key(DEFAULT)
    }

    /// Whether an ACL command has made or changed any.
    #[must_use]
    pub fn are_stored(&self) -> bool {
        !self.stored.is_empty()
    }

    /// All of them, by name.
    pub(crate) fn all(&self) -> Vec<&User> {
        let mut all: Vec<&User> = self.stored.values().map(|(_, user)| &**user).collect();
        all.extend((!self.has_changed_default()).then_some(&*self.given));
        all.sort_by(|one, other| one.name().cmp(other.name()));
        all
    }

    /// Whether this is the password of a user who may call INFO. Such a user may read the HTTP interface.
    #[must_use]
    pub fn may_watch(&self, name: &[u8], password: &[u8]) -> bool {
        let request: ArgsBuf = ["info"].iter().collect();
        let user = self.get(name).filter(|user| user.admits(password));
        let asked = user.zip(table::lookup(b"info"));
        asked.is_some_and(|(user, info)| user.rights.check(info, request.as_args()).is_ok())
    }
}
