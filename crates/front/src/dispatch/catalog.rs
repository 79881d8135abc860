//! Changes of the [`crate::catalog`], and how a front end follows it and the table of ranges.
//!
//! A node passes on to its routers all that it follows.

use std::sync::Arc;

use kvorum_base::ConnId;
use kvorum_kv::catalog::{INDEX_ROW, RESTORING_ROW, SETTING_ROW, USER_ROW, rows_of};
use kvorum_kv::{Catalog, NodeCommand, Run};
use kvorum_resp::answer::Elements;
use kvorum_resp::{ArgsBuf, replay};

use crate::backend::remote::wire::{BURSTS, CATALOG, RANGES};
use crate::catalog::Change;
use crate::context::spec_of;
use crate::event::PortMode;
use crate::front::Front;
use crate::limits::SETTING_SPREAD_TICKS;
use crate::outcome::Outcome;
use crate::ranges::RangeTable;
use crate::request::NO_CLIENT;
use crate::request::{Asked, Call, Ran};
use crate::router::table::SubRequest;
use crate::search::definitions;
use crate::settings::{Tuning, is_of_shards, must_spread};

/// The number of a change that no client waits for. The requests for the first users have lower ones.
const UNAWAITED_SEQ: u32 = u32::MAX;

impl Front {
    /// Takes in a change of the libraries.
    pub(crate) fn change_libraries(&mut self, call: &Call<'_>) -> Ran {
        self.cx.clients.go_alone(call)?;
        let words = kvorum_kv::change_of_catalog(call.args, call.mode != PortMode::Redis);
        self.cx.ask_manager(call.asked, &words, call.deadline_tick);
        Ok(())
    }

    /// Takes in a change of users, settings or indexes.
    pub(crate) fn change_rows(&mut self, call: &Call<'_>) -> Ran {
        self.cx.clients.go_alone(call)?;
        self.put_rows(call.asked, call.args.into(), Some(call.deadline_tick));
        Ok(())
    }

    pub(crate) fn put_rows(&mut self, asked: Asked, request: ArgsBuf, deadline_tick: Option<u64>) {
        let spec = spec_of(&request);
        let change = match spec.run {
            Run::Node(NodeCommand::Acl(_)) => self.acl.change_of_users(
                &self.cx,
                request.as_args(),
                self.cx.clients[asked.conn].profile.mode != PortMode::Redis,
            ),
            Run::Node(NodeCommand::ConfigSet) => self.change_of_settings(request.as_args()),
            _ => definitions::change(
                &self.cx.env.catalog,
                &self.cx.clients[asked.conn],
                (spec, request.as_args()),
            ),
        };
        if change.rows.is_empty() && !change.rests_on_all {
            return self
                .cx
                .clients
                .reply(asked, |replies| replay(&change.reply, replies));
        }
        let words = kvorum_kv::putting(&change.rows);
        self.changes.sent.insert(asked.conn, (request, change));
        let deadline_tick = deadline_tick.unwrap_or(self.cx.env.deadline_tick());
        self.cx.ask_manager(asked, &words, deadline_tick);
    }

    /// Sends a change to the shard manager once, without waiting for the outcome.
    pub(super) fn put_unawaited(&mut self, change: &Change) {
        let asked = Asked {
            conn: NO_CLIENT,
            seq: UNAWAITED_SEQ,
            ..Asked::default()
        };
        self.cx.ask_manager(
            asked,
            &kvorum_kv::putting(&change.rows),
            self.cx.env.deadline_tick(),
        );
    }

    pub(crate) fn manager_answered(&mut self, sub_request: &SubRequest, outcome: &Outcome<'_>) {
        let asked = sub_request.asked;
        let mut elements = Elements::new(outcome.value().unwrap_or_default());
        let told = elements
            .array()
            .and_then(|_| elements.raw().zip(elements.text()));
        if let Some((_, catalog)) = told {
            self.hear_catalog(catalog);
        }
        let was_put = told.map(|(reply, _)| Elements::new(reply).integer() == Some(1));
        if asked.key() == (NO_CLIENT, UNAWAITED_SEQ) {
            return;
        }
        if asked.conn == NO_CLIENT {
            return self
                .acl
                .first_users_answered(&mut self.cx, sub_request, outcome, was_put);
        }
        let change = self.changes.sent.remove(&asked.conn);
        let Some((reply, catalog)) = told else {
            return self
                .cx
                .clients
                .reply(asked, |replies| outcome.tell(replies));
        };
        match change {
            Some((request, change)) if was_put == Some(false) || self.has_missed_users(&change) => {
                match self.cx.env.now_tick < sub_request.deadline_tick {
                    true => self.put_rows(asked, request, Some(sub_request.deadline_tick)),
                    false => self.cx.clients.reply_error(
                        asked,
                        "TRYAGAIN other clients change the same users, settings or indexes",
                    ),
                }
            }
            Some((request, change))
                if !catalog.is_empty() && change.rows.iter().any(|[row, ..]| is_of_shards(row)) =>
            {
                self.fanout.install(
                    &mut self.cx,
                    &sub_request.call(&request).with(spec_of(&request), &request),
                    catalog,
                    &change.reply,
                );
            }
            Some((_, change)) if change.rows.iter().any(must_spread) => {
                let tick = self.cx.env.now_tick + SETTING_SPREAD_TICKS;
                self.changes.spreading.push_back((tick, asked, change));
            }
            Some((_, change)) => self
                .cx
                .clients
                .reply(asked, |replies| replay(&change.reply, replies)),
            None if catalog.is_empty() || needs_no_shard(sub_request) => {
                self.cx
                    .clients
                    .reply(asked, |replies| Outcome::Done(reply).tell(replies));
            }
            None => self.fanout.install(
                &mut self.cx,
                &sub_request.call(&sub_request.args),
                catalog,
                reply,
            ),
        }
    }

    /// Answers the changes that have had their time to spread by this tick.
    pub(crate) fn answer_spread(&mut self, tick: u64) {
        while let Some((_, asked, change)) = self
            .changes
            .spreading
            .pop_front_if(|(due, ..)| *due <= tick)
        {
            self.cx
                .clients
                .reply(asked, |replies| replay(&change.reply, replies));
        }
    }

    fn has_missed_users(&self, change: &Change) -> bool {
        let is_known = |name: &[u8]| change.rows.iter().any(|[row, ..]| row[1..] == *name);
        let mut names = rows_of(self.cx.env.catalog.rows(), USER_ROW).map(|(name, _)| name);
        change.rests_on_all && !names.all(|name| name == crate::users::DEFAULT || is_known(name))
    }

    pub(crate) fn hear_catalog(&mut self, encoded: &[u8]) {
        if let Some(catalog) = Catalog::decode(encoded) {
            self.take_catalog(&Arc::new(catalog));
        }
    }

    /// Follows a catalog, unless it knows one that is as new.
    pub fn take_catalog(&mut self, catalog: &Arc<Catalog>) {
        if catalog.version() <= self.cx.env.catalog.version() {
            return;
        }
        let before = std::mem::replace(&mut self.cx.env.catalog, Arc::clone(catalog));
        let differs = |kind| !rows_of(before.rows(), kind).eq(rows_of(catalog.rows(), kind));
        let role = |catalog: &Catalog| (catalog.is_closed(), catalog.is_standby());
        let has_other_users = differs(USER_ROW);
        let has_other_settings = differs(SETTING_ROW) || role(&before) != role(catalog);
        if has_other_users {
            self.acl.follow_catalog(&mut self.cx);
            // A version is not below the clock of its change.
            let up_ms = self.cx.env.now_tick * self.cx.env.config.tick_ms;
            self.follow_users(
                before.version() == 0 && catalog.version() + up_ms < self.cx.env.wall.get(),
            );
        }
        if has_other_settings {
            self.follow_settings(Tuning::of(catalog));
            self.cx.env.is_loading =
                catalog.is_closed() || catalog.rows().contains_key(RESTORING_ROW);
        }
        if has_other_users || has_other_settings || differs(INDEX_ROW) {
            for conn in self.cx.clients.routers() {
                self.push_catalog(conn);
            }
        }
    }

    /// Tells a router's new link what there is, before the link carries a request. It does so without rows
    /// too: the router may know some that were removed while it had no link.
    pub(crate) fn brief(&mut self, conn: ConnId) {
        if self.cx.env.catalog.version() > 0 {
            self.push_catalog(conn);
        }
        self.push_ranges(conn);
        self.push_bursts(conn);
        self.push_members(conn);
    }

    fn push_catalog(&mut self, conn: ConnId) {
        let catalog = Arc::clone(&self.cx.env.catalog);
        self.cx
            .clients
            .push_on_link(conn, CATALOG, |replies| replies.bulk(catalog.encoded()));
    }

    /// Takes the table of its node.
    pub fn take_ranges(&mut self, table: &Arc<RangeTable>) {
        if !Arc::ptr_eq(table, &self.cx.env.ranges)
            && std::mem::replace(&mut self.cx.env.ranges, Arc::clone(table)).changes
                != table.changes
        {
            self.cx.void_rounds();
            self.cx.router.follow_ranges();
            self.tell_routers_of_ranges();
        }
    }

    /// A router hears the table of a node.
    pub(crate) fn hear_ranges(&mut self, report: &[u8]) {
        let before = self.cx.env.ranges.changes;
        Arc::make_mut(&mut self.cx.env.ranges).learn(report);
        if self.cx.env.ranges.changes != before {
            self.cx.router.follow_ranges();
        }
    }

    pub(crate) fn tell_routers_of_ranges(&mut self) {
        if self.cx.env.ranges.ordered() == 0 {
            return;
        }
        for conn in self.cx.clients.routers() {
            self.push_ranges(conn);
        }
    }

    fn push_ranges(&mut self, conn: ConnId) {
        let mut report = Vec::new();
        self.cx
            .env
            .ranges
            .notes()
            .for_each(|note| note.put(&mut report));
        if !report.is_empty() {
            self.cx
                .clients
                .push_on_link(conn, RANGES, |replies| replies.bulk(&report));
        }
    }

    /// A node says whether its cluster takes bursts.
    pub fn set_bursts(&mut self, has_bursts: bool) {
        if has_bursts != self.has_bursts() {
            self.cx.env.is_upgrading = !has_bursts;
            for conn in self.cx.clients.routers() {
                self.push_bursts(conn);
            }
        }
    }

    fn push_bursts(&mut self, conn: ConnId) {
        let has_bursts = self.has_bursts();
        self.cx
            .clients
            .push_on_link(conn, BURSTS, |replies| replies.integer(has_bursts.into()));
    }
}

/// Whether this is a PUT without rows for the shards. Those must reach them even if the client is gone.
fn needs_no_shard(request: &SubRequest) -> bool {
    let mut rows = request.args.as_args().iter().skip(2).step_by(3);
    kvorum_kv::is_put(request.spec) && !rows.any(is_of_shards)
}
