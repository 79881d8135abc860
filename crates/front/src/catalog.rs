//! What belongs to the whole cluster: libraries of functions, users and settings. They are rows of the
//! catalog, and the shard manager's group has the original.
//!
//! That group changes *libraries* itself. A sweep then brings the new catalog to the owners of all slots, and
//! only then does the client get its reply.
//!
//! *Users and settings* mean nothing to a group. The front end works out the new rows from those that it
//! knows, and the group puts them if the old ones were the present ones. If not, the answer has the present
//! ones and the front end begins anew. So no password and no rule is ever parsed in apply.
//!
//! A node hands the newest catalog that it has heard of to its front end, which passes it on to routers.

use std::sync::Arc;

use kvorum_base::{ConnId, Slot};
use kvorum_kv::Catalog;
use kvorum_kv::catalog::{SETTING_ROW, USER_ROW, rows_of};
use kvorum_resp::answer::Elements;
use kvorum_resp::{ArgsBuf, Replies, replay};

use crate::client::Asked;
use crate::held::Ran;
use crate::limits::MAX_MEMORY_TICKS;
use crate::requests::Call;
use crate::route::answers::Answer;
use crate::route::pieces::{Owner, Piece};
use crate::settings::{MAX_MEMORY_ROW, RESTORING_ROW, Tuning};
use crate::users::first::NO_CLIENT;
use crate::{Door, Effect, Front, Users};

/// The push that brings a catalog to a router.
pub(crate) const CATALOG: &[u8] = b"kvorum.catalog";

/// What a request wants of the catalog, and its reply if the rows were as this front end knew them.
#[derive(Default, Debug)]
pub(crate) struct Change {
    /// Name, before, after.
    rows: Vec<[Vec<u8>; 3]>,
    reply: Vec<u8>,
    /// It removes all users but its own, so it is repeated if there were others than those known here.
    pub(crate) rests_on_all: bool,
}

impl Change {
    pub(crate) fn put(&mut self, kind: u8, name: &[u8], before: &[u8], after: Vec<u8>) {
        self.rows
            .push([[&[kind], name].concat(), before.to_vec(), after]);
    }

    /// With a number or OK as its reply. An error changes nothing, but may rest on rows that are outdated.
    pub(crate) fn ended(mut self, done: Result<Option<i64>, Vec<u8>>) -> Self {
        let mut replies = Replies::stored(&mut self.reply);
        match done {
            Ok(Some(number)) => replies.integer(number),
            Ok(None) => replies.ok(),
            Err(text) => {
                replies.error_bytes(&text);
                for [_, before, after] in &mut self.rows {
                    after.clone_from(before);
                }
            }
        }
        self
    }

    /// Its reply, if it needs nothing of the catalog.
    pub(crate) fn reply_if_idle(self) -> Option<Vec<u8>> {
        self.rows.is_empty().then_some(self.reply)
    }
}

impl Front {
    /// Takes in a change of the libraries.
    pub(crate) fn change_libraries(&mut self, call: &Call<'_>) -> Ran {
        self.go_alone(call)?;
        let words = kvorum_kv::change_of_catalog(call.args, call.door != Door::Redis);
        self.ask_manager(call.asked, &words, call.deadline_tick);
        Ok(())
    }

    /// Takes in a change of users or settings.
    pub(crate) fn change_rows(&mut self, call: &Call<'_>) -> Ran {
        self.go_alone(call)?;
        self.put_rows(call.asked, call.args.into(), Some(call.deadline_tick));
        Ok(())
    }

    pub(crate) fn put_rows(&mut self, asked: Asked, request: ArgsBuf, deadline_tick: Option<u64>) {
        let change = match request.as_args().get(0).eq_ignore_ascii_case(b"acl") {
            true => self.change_of_users(
                request.as_args(),
                self.clients[asked.conn].profile.door != Door::Redis,
            ),
            false => self.change_of_settings(request.as_args()),
        };
        if change.rows.is_empty() && !change.rests_on_all {
            return self.reply(asked, |replies| replay(&change.reply, replies));
        }
        let words = kvorum_kv::putting(&change.rows);
        self.clients[asked.conn].change = Some(Box::new((request, change)));
        let deadline_tick = deadline_tick.unwrap_or(self.now_tick + self.config.deadline_ticks);
        self.ask_manager(asked, &words, deadline_tick);
    }

    /// A cluster client's change goes the same way as any other.
    pub(crate) fn ask_manager(&mut self, asked: Asked, words: &ArgsBuf, deadline_tick: u64) {
        self.nodes.are_needed = true;
        let call = Call {
            asked,
            door: Door::Redis,
            spec: kvorum_kv::find(words.as_args()).expect("a command of the table"),
            args: words.as_args(),
            deadline_tick,
            was_held: false,
            home: None,
        };
        self.send(&call, Slot::default(), Owner::Manager(None));
    }

    pub(crate) fn manager_answered(&mut self, piece: &Piece, answer: &Answer<'_>) {
        let asked = piece.asked;
        let mut elements = Elements::new(answer.value().unwrap_or_default());
        let told = elements
            .array()
            .and_then(|_| elements.raw().zip(elements.text()));
        if let Some((_, catalog)) = told {
            self.hear_catalog(catalog);
        }
        if asked.conn == NO_CLIENT {
            let was_put = told.map(|(reply, _)| reply == b":1\r\n");
            return self.first_users_answered(piece, answer, was_put);
        }
        let change = self
            .clients
            .get_mut(asked.conn)
            .and_then(|client| client.change.take());
        let Some((reply, catalog)) = told else {
            return self.reply(asked, |replies| answer.tell(replies));
        };
        match change.map(|change| *change) {
            Some((request, change)) if reply != b":1\r\n" || self.has_missed_users(&change) => {
                match self.now_tick < piece.deadline_tick {
                    true => self.put_rows(asked, request, Some(piece.deadline_tick)),
                    false => self.reply_error(
                        asked,
                        "TRYAGAIN other clients change the same users or settings",
                    ),
                }
            }
            Some((_, change)) if change.rows.iter().any(|[row, ..]| row == MAX_MEMORY_ROW) => {
                let tick = self.now_tick + MAX_MEMORY_TICKS;
                self.spreading.push_back((tick, asked, change));
            }
            Some((_, change)) => self.reply(asked, |replies| replay(&change.reply, replies)),
            None if catalog.is_empty() || piece.spec.name.ends_with("put") => {
                self.reply(asked, |replies| Answer::Reply(reply).tell(replies));
            }
            None => self.install(&piece.call(&piece.args), catalog, reply),
        }
    }

    /// Answers the changes that have had their time to spread by this tick.
    pub(crate) fn answer_spread(&mut self, tick: u64) {
        while let Some((_, asked, change)) = self.spreading.pop_front_if(|(due, ..)| *due <= tick) {
            self.reply(asked, |replies| replay(&change.reply, replies));
        }
    }

    fn has_missed_users(&self, change: &Change) -> bool {
        let is_known = |name: &[u8]| change.rows.iter().any(|[row, ..]| row[1..] == *name);
        let mut names = rows_of(self.catalog.rows(), USER_ROW).map(|(name, _)| name);
        change.rests_on_all && !names.all(|name| name == crate::users::DEFAULT || is_known(name))
    }

    pub(crate) fn hear_catalog(&mut self, encoded: &[u8]) {
        if let Some(catalog) = Catalog::decode(encoded) {
            self.take_catalog(&Arc::new(catalog));
        }
    }

    /// Follows a catalog, unless it knows one that is as new.
    pub fn take_catalog(&mut self, catalog: &Arc<Catalog>) {
        if catalog.version() <= self.catalog.version() {
            return;
        }
        let before = std::mem::replace(&mut self.catalog, Arc::clone(catalog));
        let differs = |kind| !rows_of(before.rows(), kind).eq(rows_of(catalog.rows(), kind));
        let (has_other_users, has_other_settings) = (differs(USER_ROW), differs(SETTING_ROW));
        if has_other_users {
            let password_before = self.users.given_password();
            self.users = Arc::new(self.users.of(catalog));
            let password = self.users.given_password();
            if password != password_before && self.config.password.is_some() {
                let note = password
                    .conflict()
                    .map(|text| Effect::Note(text.to_owned()));
                self.effects.extend(note);
            }
            // A version is not below the clock of its change.
            let up_ms = self.now_tick * self.config.tick_ms;
            self.follow_users(before.version() == 0 && catalog.version() + up_ms < self.wall.get());
        }
        if has_other_settings {
            self.follow_settings(Tuning::of(catalog));
            self.is_restoring = catalog.rows().contains_key(RESTORING_ROW);
        }
        if has_other_users || has_other_settings {
            for conn in self.clients.routers() {
                self.push_catalog(conn);
            }
        }
    }

    /// Tells a router's new link what there is, before the link carries a request. It does so without rows
    /// too: the router may know some that were removed while it had no link.
    pub(crate) fn brief(&mut self, conn: ConnId) {
        if self.catalog.version() > 0 {
            self.push_catalog(conn);
        }
        self.push_ranges(conn);
        self.push_bursts(conn);
    }

    fn push_catalog(&mut self, conn: ConnId) {
        let catalog = Arc::clone(&self.catalog);
        self.push_on_link(conn, CATALOG, |replies| replies.bulk(catalog.encoded()));
    }

    /// The newest catalog that it has heard of.
    #[must_use]
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    /// The users in it; `None` at a router that no node has told of them yet.
    #[must_use]
    pub fn users(&self) -> Option<&Arc<Users>> {
        (self.nodes.was_reached || !self.is_router()).then_some(&self.users)
    }
}
