//! The initial users of a cluster, from the ACL file that a node is started with.
//!
//! A cluster adopts them once, and only if it has no user. Otherwise a restart would bring back users and
//! passwords that were removed since. A node's copy of the catalog may be outdated, so it takes two steps:
//!
//! 1. It sends an empty change. The answer has the current catalog.
//! 2. If that has no user and no [`TAKEN_ROW`], it writes that row and the users, provided that none of them
//!    exists. Of several nodes that try, one succeeds.
//!
//! The node repeats this until it receives a catalog that needs no initial users.

use std::sync::Arc;

use kvorum_kv::Catalog;
use kvorum_kv::catalog::{USER_ROW, rows_of};

use super::Acl;
use crate::context::Context;
use crate::dispatch::table::SubRequest;
use crate::event::Effect;
use crate::limits::{FIRST_USERS_DEADLINE_TICKS, FIRST_USERS_TICKS};
use crate::outcome::Outcome;
use crate::request::RequestId;
use crate::users::user::User;
use crate::users::{DEFAULT, Users, file};

/// The key in the cluster's metadata which records that the cluster has adopted its initial users.
const TAKEN_ROW: &[u8] = b"sfirst-users";

/// The users of an ACL file, which a cluster adopts if it has never had any.
#[derive(Debug)]
pub struct FirstUsers {
    /// For each metadata row to write: its name, its expected value and its new value.
    rows: Vec<[Vec<u8>; 3]>,
    default: Option<Arc<User>>,
    is_on_its_way: bool,
}

impl FirstUsers {
    /// Returns true if a cluster with this catalog still accepts initial users.
    #[must_use]
    pub fn are_wanted(catalog: &Catalog) -> bool {
        let rows = catalog.rows();
        !rows.contains_key(TAKEN_ROW) && rows_of(rows, USER_ROW).next().is_none()
    }

    /// Parses the users in a Redis ACL file; `None` if it has none.
    ///
    /// # Errors
    /// The first line that is wrong.
    pub fn read(text: &[u8]) -> Result<Option<Self>, String> {
        let users = file::read(text)?;
        let default = users.get(DEFAULT).cloned().map(Arc::new);
        let rows = users
            .into_iter()
            .map(|(name, user)| [[&[USER_ROW], &name[..]].concat(), Vec::new(), user.row()]);
        let mut rows: Vec<_> = rows.collect();
        if rows.is_empty() {
            return Ok(None);
        }
        rows.push([TAKEN_ROW.to_vec(), Vec::new(), b"1".to_vec()]);
        let is_on_its_way = false;
        Ok(Some(Self {
            rows,
            default,
            is_on_its_way,
        }))
    }

    /// Returns the users that apply until the cluster has stored its first ones. If `users` has an open
    /// `default`, the file's replaces it. Otherwise anybody could use a new cluster for a moment.
    #[must_use]
    pub fn until_stored(&self, users: &Arc<Users>) -> Arc<Users> {
        match &self.default {
            Some(default) if users.is_default_open() && !users.are_stored() => {
                Arc::new(users.with_default(default))
            }
            _ => Arc::clone(users),
        }
    }

    pub(crate) fn have(&self, name: &[u8]) -> bool {
        let mut names = self.rows.iter().map(|[row, ..]| row.split_first());
        names.any(|row| row == Some((&USER_ROW, name)))
    }
}

impl Acl {
    /// Proposes `users` as the cluster's initial ACL users. They are ignored if it has or had users.
    pub(crate) fn offer_users(&mut self, users: Option<FirstUsers>) {
        self.first_users = users;
        self.anticipate_first_users();
    }

    pub(super) fn anticipate_first_users(&mut self) {
        if let Some(first) = &self.first_users {
            self.users = first.until_stored(&self.users);
        }
    }

    pub(crate) fn tick_first_users(&mut self, cx: &mut Context) {
        if !cx.env.now_tick.is_multiple_of(FIRST_USERS_TICKS) {
            return;
        }
        (self.first_users).take_if(|_| !FirstUsers::are_wanted(&cx.env.catalog));
        if self
            .first_users
            .as_ref()
            .is_some_and(|users| !users.is_on_its_way)
        {
            self.put_first_users(cx, false);
        }
    }

    /// Sends the metadata Raft group one of the two requests that store a cluster's initial users. The first
    /// request changes nothing, and only fetches the current users. The second (`is_second`) writes the
    /// users.
    fn put_first_users(&mut self, cx: &mut Context, is_second: bool) {
        let Some(users) = &mut self.first_users else {
            return;
        };
        users.is_on_its_way = true;
        let args = kvorum_kv::putting(if is_second { &users.rows } else { &[] });
        let request_id = RequestId::by_nobody(is_second.into());
        cx.send_to_manager(
            request_id,
            &args,
            cx.env.now_tick + FIRST_USERS_DEADLINE_TICKS,
        );
    }

    /// Handles the metadata Raft group's answer to an attempt to store the initial users. `was_put` says
    /// whether the group stored the change. It is `None` if the group did not reply with its current users.
    pub(crate) fn first_users_answered(
        &mut self,
        cx: &mut Context,
        sub_request: &SubRequest,
        outcome: &Outcome<'_>,
        was_put: Option<bool>,
    ) {
        if let Some(users) = &mut self.first_users {
            users.is_on_its_way = false;
        }
        let note = match (sub_request.request_id.seq == 1, was_put, outcome) {
            (false, Some(_), _) if FirstUsers::are_wanted(&cx.env.catalog) => {
                return self.put_first_users(cx, true);
            }
            (true, Some(true), _) => {
                "the cluster has taken its first users from --aclfile".to_owned()
            }
            (true, None, _) if outcome.is_definite() => {
                let why = String::from_utf8_lossy(outcome.value().err().unwrap_or_default());
                format!("the cluster refuses the users of --aclfile: {why}")
            }
            _ => return,
        };
        self.first_users = None;
        cx.env.effects.push(Effect::Note(note));
    }
}
