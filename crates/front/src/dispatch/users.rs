//! Commands that change users, and what a change of users or of the secret means for open connections.

use kvorum_base::ConnId;
use kvorum_kv::spec::Flags;
use kvorum_kv::{AclCommand, Spec};
use kvorum_resp::Args;

use crate::event::{Effect, PortMode};
use crate::front::Front;
use crate::outcome::Rejection;
use crate::pubsub::listeners::Kind;
use crate::request::{Call, Ran};
use crate::users::user::User;
use crate::users::{DEFAULT, file};

const USERS_CHANGED: Rejection = Rejection::unavailable(
    "TRYAGAIN this process has just learned of a change of users; nothing was done",
);

impl Front {
    /// Takes in the ACL commands that change users or use the file.
    pub(crate) fn run_acl(&mut self, call: &Call<'_>, command: AclCommand) -> Ran {
        if !matches!(command, AclCommand::Load | AclCommand::Save) {
            return self.change_rows(call);
        }
        self.cx.clients.go_alone(call)?;
        let conn = call.asked.conn;
        self.cx.clients[conn].at_file = Some(call.asked);
        self.cx.env.effects.push(match command {
            AclCommand::Load => Effect::ReadUsers(conn),
            _ => Effect::WriteUsers(conn, file::write(self.acl.users())),
        });
        Ok(())
    }

    /// The shell has read the file of users, or written it (`Ok(None)`).
    pub(crate) fn file_is_done(&mut self, conn: ConnId, done: Result<Option<&[u8]>, &str>) {
        let Some(asked) = self
            .cx
            .clients
            .get_mut(conn)
            .and_then(|client| client.at_file.take())
        else {
            return;
        };
        match done {
            Ok(Some(text)) => {
                self.put_rows(asked, [b"ACL", &b"LOAD"[..], text].iter().collect(), None);
            }
            Ok(None) => self.cx.clients.reply_ok(asked, Ok(())),
            Err(why) => self.cx.clients.reply_error(asked, format!("ERR {why}")),
        }
    }

    /// The users have changed: each connection gets the new rights of its user, or is closed. `is_first`:
    /// they changed before this process began, so it has let clients in by what was outdated.
    pub(super) fn follow_users(&mut self, is_first: bool) {
        let all = self
            .cx
            .clients
            .iter()
            .filter(|client| client.link_key.is_none());
        for conn in all.map(|client| client.profile.conn).collect::<Vec<_>>() {
            let client = &mut self.cx.clients[conn];
            let was_in = client.connection.is_authenticated();
            let certified = client.certified.as_deref().filter(|_| is_first);
            let certified = certified.and_then(|name| self.acl.users().get(name.as_bytes()));
            let certified = certified.filter(|user| user.is_on);
            let named = self.acl.users().get(&client.profile.user);
            let user = certified.or(named.filter(|user| user.made_ms == client.user_made_ms));
            let Some(user) = user.cloned() else {
                self.refuse_held(conn, |_, _| true);
                self.expel(conn);
                continue;
            };
            client.act_as(&user);
            let may_enter = !client.is_barred_from(&user);
            let is_in = match is_first {
                true => certified.is_some() || may_enter && user.admits_hash(&client.password_hash),
                false => was_in || may_enter && user.name() == DEFAULT && user.is_open(),
            };
            client.connection.set_authenticated(is_in);
            if is_first && (!is_in || !user.rights.are_all()) {
                self.cx.router.withdraw(conn, &USERS_CHANGED);
                self.settle();
                self.refuse_held(conn, |_, _| true);
            }
            self.refuse_held(conn, |spec, args| user.rights.check(spec, args).is_err());
            let is_passive = self.cx.clients[conn].is_passive() || self.monitors.has(conn);
            if was_in && !is_in && is_passive || !self.may_go_on(conn, &user) {
                self.expel(conn);
            }
        }
        self.settle();
    }

    /// Refuses waiting requests that were let in by rights which are outdated. Logins go on.
    fn refuse_held(&mut self, conn: ConnId, is_outdated: impl Fn(&'static Spec, Args<'_>) -> bool) {
        self.pipelines
            .refuse_of(&mut self.cx, conn, &USERS_CHANGED, |member| {
                is_outdated(member.spec, member.args.as_args())
            });
        let held = std::mem::take(&mut self.cx.clients[conn].held).into_iter();
        let (refused, kept): (Vec<_>, Vec<_>) = held.partition(|held| {
            !held.spec.flags.has(Flags::NO_AUTH) && is_outdated(held.spec, held.args.as_args())
        });
        self.cx.clients[conn].held = kept.into();
        for held in refused {
            self.cx
                .clients
                .reject(held.asked, held.args.as_args(), USERS_CHANGED.text());
            self.cx.clients.resumed.insert(conn);
        }
    }

    /// Whether a user may still do what its connection does without asking again.
    fn may_go_on(&self, conn: ConnId, user: &User) -> bool {
        let rights = &user.rights;
        let mut listened = self.pubsub.listeners().names_of(conn).into_iter();
        rights.are_all()
            || self.cx.clients[conn].profile.mode == PortMode::Sentinel
            || !self.cx.clients.is_link(conn)
                && listened.all(|(kind, name)| rights.may_listen(&name, kind == Kind::Pattern))
                && (self.blocking.request_of(conn))
                    .is_none_or(|(spec, args)| rights.check(spec, args).is_ok())
    }

    /// Closes a connection that has lost its rights. It hears nothing more, however slowly it reads.
    fn expel(&mut self, conn: ConnId) {
        self.pubsub.stop_listening(&mut self.cx, conn);
        self.monitors.end(conn);
        self.blocking.kill(&mut self.cx, conn);
    }

    /// Proves `key` from now on, and accepts `other` too. Links that have proved neither are closed.
    ///
    /// A link that ends leaves its writes in doubt. So an open link proves the new secret in place.
    pub fn change_link_keys(&mut self, key: [u8; 32], other: Option<[u8; 32]>) {
        (self.cx.env.config.links.key, self.cx.env.config.links.other) = (Some(key), other);
        let is_ended = |proved| proved != key && Some(proved) != other;
        let ended = self
            .cx
            .clients
            .iter()
            .filter(|link| link.link_key.is_some_and(is_ended));
        for conn in ended.map(|link| link.profile.conn).collect::<Vec<_>>() {
            self.expel(conn);
        }
        self.cx.router.remote.renew_links(&self.cx.env);
        self.settle();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kvorum_base::UnixMillis;
    use kvorum_base::cursor::{put_block, put_varint};
    use kvorum_kv::Catalog;

    use super::*;
    use crate::{Config, Event, PortMode, RouterCore};

    /// A router that has reached no node, with one client.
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
        for event in [Event::Wall(UnixMillis(1000)), opened] {
            router.step(event, &mut Vec::new());
        }
        router
    }

    /// Gives all replies so far.
    fn send(router: &mut RouterCore, requests: &str) -> String {
        let (conn, data) = (ConnId::default(), requests.as_bytes());
        for event in [Event::Bytes { conn, data }, Event::EndOfTurn] {
            router.step(event, &mut Vec::new());
        }
        let output = router.front().output(conn).expect("a client").to_vec();
        String::from_utf8(output).expect("text")
    }

    fn tell(router: &mut RouterCore, version: u64, (name, made_ms): (&str, u64), rules: &str) {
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
        tell(&mut router, 1, ("default", 0), "on >new ~* &* +@all");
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
        router.front().cx.router.remote.was_reached = true;
        tell(&mut router, 2000, ("default", 0), "on nopass +ping");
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
            router.front().cx.router.remote.was_reached = true;
            send(&mut router, "PING\r\nAUTH default any\r\n");
            tell(&mut router, 2000, ("default", 0), "on nopass +@all");
            assert_eq!(codes(&send(&mut router, "PING\r\n")), expected, "{address}");
            tell(&mut router, 2001, ("default", 0), "on >new +@all");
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
                ("bob", made_ms),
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
