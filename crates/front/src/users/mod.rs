//! Users: who may log in, and what each may do.
//!
//! A user is a row of the catalog ([`crate::catalog`]). `default` has none until an ACL command changes it:
//! until then it has every right, and the password of this process's settings. That password also holds
//! while the row says `on nopass`, so no file, backup or command opens a process that was given a password.
//!
//! [`user`] has one user and its rules, and [`file`] all of them as a file of Redis.

pub(crate) mod file;
pub(crate) mod user;

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_kv::Catalog;
use kvorum_kv::catalog::{USER_ROW, rows_of};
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
    /// `default` as it is in force.
    default: Arc<User>,
}

/// What the catalog makes of the password in a process's settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum GivenPassword {
    /// The catalog has no row for `default`.
    Holds,
    /// The row would let every client in.
    OverridesNopass,
    /// The row has its own passwords, or is switched off.
    Replaced,
}

impl GivenPassword {
    /// The line for the log of a process that has a password.
    pub(crate) fn conflict(self) -> Option<&'static str> {
        match self {
            Self::Holds => None,
            Self::OverridesNopass => Some(
                "an ACL file or command sets the user 'default' to nopass, which conflicts with \
                 --password: clients of this process still need that password. To open the cluster, \
                 start it without a password",
            ),
            Self::Replaced => Some(
                "an ACL file or command has changed the user 'default': clients can log in with this \
                 process's configured password only if that user still has it",
            ),
        }
    }
}

impl Users {
    /// Only `default`, with this password or none.
    #[must_use]
    pub fn new(password: Option<&str>) -> Self {
        let given = Arc::new(User::of_settings(password));
        Self {
            stored: BTreeMap::new(),
            default: Arc::clone(&given),
            given,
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
        let stored: BTreeMap<_, _> = stored.collect();
        let default = match stored.get(DEFAULT) {
            Some((_, user)) if user.is_open() => Arc::new(user.with_passwords_of(&self.given)),
            Some((_, user)) => Arc::clone(user),
            None => Arc::clone(&self.given),
        };
        Self {
            stored,
            default,
            given: Arc::clone(&self.given),
        }
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        match name {
            DEFAULT => Some(&self.default),
            _ => self.stored.get(name).map(|(_, user)| user),
        }
    }

    pub(crate) fn default_user(&self) -> &Arc<User> {
        &self.default
    }

    /// Whether a client is the user `default` without a login.
    #[must_use]
    pub fn is_default_open(&self) -> bool {
        self.default.is_open()
    }

    /// The row of a user; empty if it has none.
    pub(crate) fn row(&self, name: &[u8]) -> &[u8] {
        self.stored.get(name).map_or(&[], |(row, _)| row)
    }

    pub(crate) fn given_password(&self) -> GivenPassword {
        match self.stored.get(DEFAULT) {
            None => GivenPassword::Holds,
            Some((_, user)) if user.is_open() => GivenPassword::OverridesNopass,
            Some(_) => GivenPassword::Replaced,
        }
    }

    /// Whether an ACL command has made or changed any.
    #[must_use]
    pub fn are_stored(&self) -> bool {
        !self.stored.is_empty()
    }

    /// All of them, by name.
    pub(crate) fn all(&self) -> Vec<&User> {
        let stored = self.stored.values().map(|(_, user)| &**user);
        let mut all: Vec<&User> = stored.filter(|user| user.name() != DEFAULT).collect();
        all.push(&self.default);
        all.sort_by(|one, other| one.name().cmp(other.name()));
        all
    }

    /// Whether a user can log in with this password.
    #[must_use]
    pub fn admits(&self, name: &[u8], password: &[u8]) -> bool {
        self.get(name).is_some_and(|user| user.admits(password))
    }

    /// Whether a user may send this request, which has names in the places of its keys.
    #[must_use]
    pub fn allows(&self, name: &[u8], request: &[&[u8]]) -> bool {
        let request: ArgsBuf = request.iter().collect();
        let asked = self.get(name).zip(kvorum_kv::find(request.as_args()).ok());
        asked.is_some_and(|(user, spec)| user.rights.check(spec, request.as_args()).is_ok())
    }

    /// Whether this is the password of a user who may call INFO. Such a user may read the HTTP interface.
    #[must_use]
    pub fn may_watch(&self, name: &[u8], password: &[u8]) -> bool {
        self.admits(name, password) && self.allows(name, &[b"info"])
    }
}
