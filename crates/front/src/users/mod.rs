//! Users: who may log in, and what each may do.
//!
//! A user is a row of the catalog ([`crate::catalog`]). `default` has none until an ACL command changes it:
//! until then it has all permissions, and the password of this process's settings. That password also holds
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

use crate::audit::AuditLine;
use user::User;

/// The user that a client acts as, unless it authenticates as another.
pub(crate) const DEFAULT: &[u8] = b"default";

/// All users of a cluster, as one process knows them.
#[derive(Clone, Default, Debug)]
pub struct Users {
    /// The users that the cluster has stored, by name, each with its encoded form.
    stored: BTreeMap<Vec<u8>, (Vec<u8>, Arc<User>)>,
    /// The user `default` according to this process's settings.
    given: Arc<User>,
    /// The effective user `default`, from this process's settings and the cluster's stored users.
    default: Arc<User>,
}

/// How the cluster's stored user `default` affects the password that this process was started with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum GivenPassword {
    /// The password applies, since the cluster has not stored a user `default`.
    Holds,
    /// The password still applies, although the stored user has `nopass`.
    OverridesNopass,
    /// The password no longer applies: the stored user has its own passwords, or is switched off.
    Replaced,
}

impl GivenPassword {
    /// Returns the warning to log if the stored user conflicts with the process's configured password.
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
    /// Creates a set with only the user `default`, with this password or none.
    #[must_use]
    pub fn new(password: Option<&str>) -> Self {
        let given = Arc::new(User::of_settings(password));
        Self {
            stored: BTreeMap::new(),
            default: Arc::clone(&given),
            given,
        }
    }

    /// Returns the users in newly received cluster metadata. Unchanged users are reused, not parsed again.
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

    /// Returns these users with another `default`.
    pub(crate) fn with_default(&self, default: &Arc<User>) -> Self {
        Self {
            default: Arc::clone(default),
            ..self.clone()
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

    /// Returns true if a client is the user `default` without a login.
    #[must_use]
    pub fn is_default_open(&self) -> bool {
        self.default.is_open()
    }

    /// Returns a user's encoded form in the cluster metadata; empty if it is not stored there.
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

    /// Returns true if an ACL command has created or changed any user.
    #[must_use]
    pub fn are_stored(&self) -> bool {
        !self.stored.is_empty()
    }

    pub(crate) fn all(&self) -> Vec<&User> {
        let stored = self.stored.values().map(|(_, user)| &**user);
        let mut all: Vec<&User> = stored.filter(|user| user.name() != DEFAULT).collect();
        all.push(&self.default);
        all.sort_by(|one, other| one.name().cmp(other.name()));
        all
    }

    #[must_use]
    pub fn admits(&self, name: &[u8], password: &[u8]) -> bool {
        self.get(name).is_some_and(|user| user.admits(password))
    }

    /// Returns the name of a refused login for the audit log. One that is no user's may be a password.
    #[must_use]
    pub fn audited_name<'a>(&self, name: &'a [u8]) -> &'a [u8] {
        self.get(name).map_or(AuditLine::NO_USER, |_| name)
    }

    /// Returns true if a user may send this request, whose keys must be qualified with their database.
    #[must_use]
    pub fn allows(&self, name: &[u8], request: &[&[u8]]) -> bool {
        let request: ArgsBuf = request.iter().collect();
        let asked = self.get(name).zip(kvorum_kv::find(request.as_args()).ok());
        asked.is_some_and(|(user, spec)| user.permissions.check(spec, request.as_args()).is_ok())
    }

    /// Returns true if this is the password of a user who may call INFO, and so read the HTTP interface.
    #[must_use]
    pub fn may_watch(&self, name: &[u8], password: &[u8]) -> bool {
        self.admits(name, password) && self.allows(name, &[b"info"])
    }

    /// Returns true if this is the password of a user who may read every key.
    #[must_use]
    pub fn may_read_all(&self, name: &[u8], password: &[u8]) -> bool {
        // This is the one ordinary read that needs a pattern for all keys.
        let request: ArgsBuf = [&b"sort_ro"[..], b"key", b"get", b"*"].iter().collect();
        let (request, user) = (request.as_args(), self.get(name));
        user.zip(kvorum_kv::find(request).ok())
            .is_some_and(|(user, spec)| {
                user.admits(password) && user.permissions.check_patterns(spec, request).is_ok()
            })
    }

    /// Returns true if this is the password of a user with `~* +@all`.
    #[must_use]
    pub fn may_administer(&self, name: &[u8], password: &[u8]) -> bool {
        self.admits(name, password) && self.is_admin(name)
    }

    #[must_use]
    pub fn is_admin(&self, name: &[u8]) -> bool {
        self.get(name)
            .is_some_and(|user| user.permissions.is_admin())
    }
}
