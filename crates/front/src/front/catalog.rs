//! How a front end follows the [`crate::catalog`], and what a change of users or of the secret means for open
//! connections.

use std::sync::Arc;

use kvorum_base::{ConnId, SlotSet};
use kvorum_kv::catalog::{
    DICTIONARY_ROW, INDEX_ROW, RESTORING_ROW, SETTING_ROW, USER_ROW, rows_of,
};
use kvorum_kv::{Catalog, Spec};
use kvorum_resp::Args;

use super::Front;
use crate::admin::config::follow_settings;
use crate::connection::place::Place;
use crate::event::PortMode;
use crate::links;
use crate::mail::Letter;
use crate::outcome::RequestRefusal;
use crate::pubsub::listeners::Kind;
use crate::users::user::User;

const USERS_CHANGED: RequestRefusal = RequestRefusal::unavailable(
    "TRYAGAIN this process has just learned of a change of users; nothing was done",
);

impl Front {
    pub(super) fn receive_catalog(&mut self, encoded: &[u8]) {
        if let Some(catalog) = Catalog::decode(encoded) {
            self.take_catalog(&Arc::new(catalog));
        }
    }

    /// Adopts a catalog of users, settings and indexes, if it is newer than the known one.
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
            // The catalog's version is a timestamp. If the first users received predate this process, it may
            // have admitted clients wrongly, so their logins must be verified again.
            let up_ms = self.cx.env.now_tick * self.cx.env.config.tick_ms;
            self.follow_users(
                before.version() == 0 && catalog.version() + up_ms < self.cx.env.wall.get(),
            );
        }
        if has_other_settings {
            self.follow_settings();
            self.cx.env.is_loading =
                catalog.is_closed() || catalog.rows().contains_key(RESTORING_ROW);
        }
        let has_other_import = self.follow_import();
        if has_other_users
            || has_other_settings
            || has_other_import
            || differs(INDEX_ROW)
            || differs(DICTIONARY_ROW)
        {
            links::announce_catalog(&mut self.cx);
        }
    }

    pub(super) fn follow_settings(&mut self) {
        follow_settings(&mut self.cx, &mut self.pubsub);
        let limits = self.cx.env.catalog.limits();
        self.cx.clients.memory.granted =
            limits.reply_bytes as usize * usize::from(limits.is_reply_set);
    }

    /// Completes a change of the catalog whose front end has died. `led` has the catalog and the slots of
    /// each shard that this node leads. Call it each tick.
    pub fn repair_catalogs<'a>(&mut self, led: impl Iterator<Item = (&'a Catalog, &'a SlotSet)>) {
        if self.stopping.is_none() {
            self.changes.installs.repair(&mut self.cx, led);
        }
    }

    /// After an ACL change, gives each connection its user's new permissions, or closes it. `is_first` means
    /// that this process has only now received the cluster's users, and may have admitted clients wrongly.
    fn follow_users(&mut self, is_first: bool) {
        for conn in self.cx.clients.select(|client| client.link_key.is_none()) {
            self.follow_user(conn, is_first);
        }
        self.settle();
    }

    pub(super) fn follow_user(&mut self, conn: ConnId, is_first: bool) {
        let client = &mut self.cx.clients[conn];
        if let Place::Placeholder(away) = &mut client.place {
            away.new_users = away.new_users.max(Some(is_first));
            let thread = away.thread;
            let user = self.acl.renew_login(client, false);
            return (self.cx.outboxes).post(thread, Letter::User(conn, user));
        }
        let was_in = client.connection.is_authenticated();
        let Some(user) = self.acl.renew_login(client, is_first) else {
            self.refuse_held(conn, |_, _| true);
            return self.expel(conn);
        };
        let is_in = client.connection.is_authenticated();
        if is_first && (!is_in || !user.permissions.allows_all()) {
            self.cx.dispatcher.withdraw(conn, &USERS_CHANGED);
            self.settle();
            self.refuse_held(conn, |_, _| true);
        }
        self.refuse_held(conn, |spec, args| {
            user.permissions.check(spec, args).is_err()
        });
        let is_passive = self.cx.clients[conn].is_passive() || self.monitors.has(conn);
        if was_in && !is_in && is_passive || !self.may_go_on(conn, &user) {
            self.expel(conn);
        }
    }

    /// Refuses a client's waiting requests that were admitted under outdated permissions.
    pub(super) fn refuse_held(
        &mut self,
        conn: ConnId,
        is_outdated: impl Fn(&'static Spec, Args<'_>) -> bool,
    ) {
        self.pipelines
            .refuse_of(&mut self.cx, conn, &USERS_CHANGED, |member| {
                is_outdated(member.spec, member.args.as_args())
            });
        (self.cx.clients).refuse_held(conn, &USERS_CHANGED, is_outdated);
    }

    /// Returns true if a user's permissions still cover its connection's subscriptions and blocking command.
    fn may_go_on(&self, conn: ConnId, user: &User) -> bool {
        let permissions = &user.permissions;
        let mut listened = self.pubsub.listeners().names_of(conn).into_iter();
        permissions.allows_all()
            || self.cx.clients[conn].profile.mode == PortMode::Sentinel
            || !self.cx.clients.is_link(conn)
                && listened.all(|(kind, name)| permissions.may_listen(&name, kind == Kind::Pattern))
                && (self.blocking.request_of(conn))
                    .is_none_or(|(spec, args)| permissions.check(spec, args).is_ok())
    }

    /// Closes a connection that has lost its permissions. Its messages stop at once, while its output drains.
    pub(super) fn expel(&mut self, conn: ConnId) {
        self.pubsub.stop_listening(&mut self.cx, conn);
        self.monitors.end(conn);
        self.blocking.kill(&mut self.cx, conn);
    }

    /// Rotates the cluster's secret to `key`, still accepting `other`. Closes connections that used neither.
    ///
    /// Closing a connection leaves its writes in doubt, so open ones prove the new secret in place.
    pub fn change_link_keys(&mut self, key: [u8; 32], other: Option<[u8; 32]>) {
        (self.cx.env.config.links.key, self.cx.env.config.links.other) = (Some(key), other);
        let is_ended = |proved| proved != key && Some(proved) != other;
        for conn in (self.cx.clients).select(|link| link.link_key.is_some_and(is_ended)) {
            self.expel(conn);
        }
        self.cx.dispatcher.remote.renew_links(&self.cx.env);
        self.settle();
    }
}

#[cfg(test)]
mod tests {
    use kvorum_base::UnixMillis;
    use kvorum_base::cursor::{put_block, put_varint};

    use super::*;
    use crate::{Config, Event, RouterCore};

    /// Returns a router that has reached no node, with one client.
    fn router() -> RouterCore {
        router_with(Some("old"), "127.0.0.1:1")
    }

    fn router_with(password: Option<&str>, address: &str) -> RouterCore {
        let mut router = RouterCore::new(Config {
            seeds: vec!["node:1".to_owned()],
            password: password.map(str::to_owned),
            tick_ms: 10,
            deadline_ticks: 500,
            ..Config::default()
        });
        let opened = Event::Opened {
            conn: ConnId::default(),
            address,
            local_address: address,
            mode: PortMode::Redis,
        };
        for event in [Event::Clocks(0, UnixMillis(1000)), opened] {
            router.step(event, &mut Vec::new());
        }
        router
    }

    fn send(router: &mut RouterCore, requests: &str) -> String {
        let (conn, data) = (ConnId::default(), requests.as_bytes());
        for event in [Event::Bytes { conn, data }, Event::EndOfTurn] {
            router.step(event, &mut Vec::new());
        }
        let output = router.front().output(conn).expect("a client").to_vec();
        String::from_utf8(output).expect("text")
    }

    fn tell(router: &mut RouterCore, version: u64, name: &str, made_ms: u64, rules: &str) {
        let mut user = User::new(name.as_bytes());
        user.made_ms = made_ms;
        user.apply_all(rules.split(' ').map(str::as_bytes), false)
            .expect("rules");
        let mut encoded = Vec::new();
        put_varint(&mut encoded, version);
        put_block(&mut encoded, format!("u{name}").as_bytes());
        put_block(&mut encoded, &user.row());
        router
            .front()
            .take_catalog(&Arc::new(Catalog::decode(&encoded).expect("a catalog")));
    }

    #[test]
    fn nothing_happens_of_what_an_outdated_password_has_let_in() {
        let mut router = router();
        let early = "AUTH old\r\nGET a\r\nACL SETUSER evil on nopass +@all\r\nGET b\r\n";
        assert_eq!(send(&mut router, early), "+OK\r\n");
        tell(&mut router, 1, "default", 0, "on >new ~* &* +@all");
        let replies = send(&mut router, "");
        assert_eq!(
            codes(&replies),
            ["+OK", "-TRYAGAIN", "-TRYAGAIN", "-NOAUTH"]
        );
    }

    fn codes(replies: &str) -> Vec<&str> {
        let lines = replies.lines();
        lines.filter_map(|line| line.split(' ').next()).collect()
    }

    #[test]
    fn nopass_changes_the_rights_and_keeps_the_given_password() {
        let mut router = router();
        router.front().cx.dispatcher.remote.was_reached = true;
        tell(&mut router, 2000, "default", 0, "on nopass +ping");
        let replies = send(
            &mut router,
            "PING\r\nAUTH default any\r\nAUTH old\r\nPING\r\nECHO a\r\n",
        );
        assert_eq!(
            codes(&replies),
            ["-NOAUTH", "-WRONGPASS", "+OK", "+PONG", "-NOPERM"]
        );
    }

    #[test]
    fn only_loopback_clients_use_a_default_user_without_a_password() {
        for (address, expected) in [
            ("192.0.2.1:1", ["-DENIED"; 3]),
            ("[2001:db8::1]:1", ["-DENIED"; 3]),
            ("127.0.0.1:1", ["+PONG", "+OK", "+PONG"]),
            ("[::ffff:127.0.0.1]:1", ["+PONG", "+OK", "+PONG"]),
        ] {
            let mut router = router_with(None, address);
            router.front().cx.dispatcher.remote.was_reached = true;
            send(&mut router, "PING\r\nAUTH default any\r\n");
            tell(&mut router, 2000, "default", 0, "on nopass +@all");
            assert_eq!(codes(&send(&mut router, "PING\r\n")), expected, "{address}");
            tell(&mut router, 2001, "default", 0, "on >new +@all");
            assert!(send(&mut router, "AUTH new\r\nPING\r\n").ends_with("+OK\r\n+PONG\r\n"));
        }
    }

    #[test]
    fn a_user_who_was_deleted_and_made_again_is_another_one() {
        let mut router = router();
        for (version, made_ms, is_closed) in [(2000, 5, false), (2001, 5, false), (2003, 6, true)] {
            tell(
                &mut router,
                version,
                "bob",
                made_ms,
                &format!("on >{version}"),
            );
            if version == 2000 {
                assert_eq!(send(&mut router, "AUTH bob 2000\r\n"), "+OK\r\n");
            }
            let connection = &router.front().cx.clients[ConnId::default()].connection;
            assert_eq!(connection.is_closing(), is_closed);
        }
    }
}
