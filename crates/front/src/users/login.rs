//! Which user a connection is, and whether it may send a request.
//!
//! A connection of a user who may do everything has no rights to look at, so it pays one comparison.
//!
//! *Protected mode*: while `default` needs no password, no client of another host becomes that user. Its
//! connection stays open, since it may still name another user or prove the cluster's secret.

use core::net::SocketAddr;
use std::sync::Arc;

use kvorum_base::ConnId;
use kvorum_kv::Spec;
use kvorum_kv::command::spec::Flags;
use kvorum_kv::rights::Denial;
use kvorum_resp::{Args, ArgsBuf};

use super::DEFAULT;
use super::denials::Case;
use super::user::{User, hash_of};
use crate::Front;
use crate::client::Client;
use crate::listeners::Kind;

pub(crate) const USERS_CHANGED: &[u8] =
    b"TRYAGAIN this process has just learned of a change of users; nothing was done";
const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const PROTECTED: &str = "DENIED kvorum is in protected mode: the user 'default' has no password, so only \
    clients on the loopback interface may use it. Start this process with --password, or set one from \
    there with ACL SETUSER default >PASSWORD";

impl Client {
    /// Whether protected mode keeps this client from being `user`.
    fn is_barred_from(&self, user: &User) -> bool {
        let is_external = |address: &str| {
            (address.parse::<SocketAddr>())
                .is_ok_and(|address| !address.ip().to_canonical().is_loopback())
        };
        user.name() == DEFAULT
            && user.is_open()
            && is_external(&self.profile.address)
            && is_external(&self.profile.local_address)
    }

    /// The reply to a request that comes before a login.
    pub(crate) fn login_needed(&self, default: &User) -> &'static str {
        match self.is_barred_from(default) {
            true => PROTECTED,
            false => "NOAUTH Authentication required.",
        }
    }

    /// Gives the connection the name and the rights of a user.
    pub(crate) fn act_as(&mut self, user: &Arc<User>) {
        self.profile.user = user.name().to_vec();
        let restricted = (!user.rights.are_all()).then(|| Arc::clone(user));
        self.has_new_rights |= restricted != self.restricted;
        (self.restricted, self.user_made_ms) = (restricted, user.made_ms);
    }

    /// Makes it `default`, as a new connection is.
    pub(crate) fn log_out(&mut self, default: &Arc<User>) {
        self.act_as(default);
        self.connection
            .set_authenticated(default.is_open() && !self.is_barred_from(default));
        self.password_hash = Vec::new();
    }
}

impl Front {
    /// Logs a connection in, or notes in ACL LOG why not. `command` is AUTH or HELLO.
    pub(crate) fn log_in(
        &mut self,
        conn: ConnId,
        command: &[u8],
        (name, password): (&[u8], &[u8]),
    ) -> Result<(), &'static str> {
        let hash = hash_of(password);
        let Some(user) = self.users.get(name).filter(|user| user.admits_hash(&hash)) else {
            self.note_denial(conn, "auth", command, name);
            return Err(WRONG_PASSWORD);
        };
        let client = &mut self.clients[conn];
        if client.is_barred_from(user) {
            return Err(PROTECTED);
        }
        client.act_as(user);
        client.connection.set_authenticated(true);
        client.password_hash = hash;
        Ok(())
    }

    /// A certificate logs in as the user whose name it has. With another name the client logs in like any
    /// other.
    pub(crate) fn certify(&mut self, conn: ConnId, name: &str) {
        let user = self.users.get(name.as_bytes()).filter(|user| user.is_on);
        if let Some(client) = self.clients.get_mut(conn) {
            client.certified = Some(name.to_owned());
            if let Some(user) = user {
                client.act_as(user);
                client.connection.set_authenticated(true);
            }
        }
    }

    /// Checks a request of a client that may not do everything. `Err` is the reply.
    #[cold]
    pub(crate) fn check_rights(
        &mut self,
        conn: ConnId,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Result<(), Vec<u8>> {
        let Some(user) = self.clients[conn].restricted.clone() else {
            return Ok(());
        };
        if let Err(denial) = user.rights.check(spec, args) {
            let (reason, object) = reason_of(denial);
            self.note_denial(conn, reason, object, user.name());
            return Err([b"NOPERM ", &denial.text(user.name(), false)[..]].concat());
        }
        user.rights.check_size([(spec, args)].into_iter())?;
        Ok(user.rights.check_patterns(spec, args)?)
    }

    /// The request with its client's rights in front of each script, if it needs them.
    #[inline]
    pub(crate) fn with_rights(
        &self,
        conn: ConnId,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Option<ArgsBuf> {
        self.clients[conn]
            .restricted
            .as_ref()?
            .rights
            .carried_by(spec, args)
    }

    fn note_denial(&mut self, conn: ConnId, reason: &'static str, object: &[u8], user: &[u8]) {
        let context = match self.clients[conn].connection.transaction() {
            Some(_) => "multi",
            None => "toplevel",
        };
        self.note_case(conn, Case::new(reason, context, object, user));
    }

    /// A script is denied at its shard. All that reaches its client's front end is the error that it ends
    /// with.
    #[cold]
    pub(crate) fn note_denial_in_script(&mut self, conn: ConnId, sentence: &[u8]) {
        if let Some(user) = self
            .clients
            .get(conn)
            .and_then(|client| client.restricted.as_ref())
            && let Some(denial) = Denial::of_text(sentence, user.name())
        {
            let (reason, object) = reason_of(denial);
            self.note_case(conn, Case::new(reason, "lua", object, user.name()));
        }
    }

    fn note_case(&mut self, conn: ConnId, case: Case) {
        let line = self.clients[conn].profile.line(self.now_tick);
        self.denials
            .note(case, line, self.wall, self.tuning.denials_max());
    }

    /// The users have changed: each connection gets the new rights of its user, or is closed. `is_first`:
    /// they changed before this process began, so it has let clients in by what was outdated.
    pub(crate) fn follow_users(&mut self, is_first: bool) {
        let all = self
            .clients
            .iter()
            .filter(|client| client.link_key.is_none());
        for conn in all.map(|client| client.profile.conn).collect::<Vec<_>>() {
            let client = &mut self.clients[conn];
            let was_in = client.connection.is_authenticated();
            let certified = client.certified.as_deref().filter(|_| is_first);
            let certified = certified.and_then(|name| self.users.get(name.as_bytes()));
            let certified = certified.filter(|user| user.is_on);
            let named = self.users.get(&client.profile.user);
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
                self.refuse_pieces_of(conn);
                self.refuse_held(conn, |_, _| true);
            }
            self.refuse_held(conn, |spec, args| user.rights.check(spec, args).is_err());
            let is_passive = self.clients[conn].is_passive(&self.monitors);
            if was_in && !is_in && is_passive || !self.may_go_on(conn, &user) {
                self.expel(conn);
            }
        }
    }

    /// Refuses waiting requests that were let in by rights which are outdated. Logins go on.
    fn refuse_held(&mut self, conn: ConnId, is_outdated: impl Fn(&'static Spec, Args<'_>) -> bool) {
        self.recall_shared_bursts();
        self.refuse_members(conn, USERS_CHANGED, |_, member| {
            is_outdated(member.spec, member.args.as_args())
        });
        let held = std::mem::take(&mut self.clients[conn].held).into_iter();
        let (refused, kept): (Vec<_>, Vec<_>) = held.partition(|held| {
            !held.spec.flags.has(Flags::NO_AUTH) && is_outdated(held.spec, held.args.as_args())
        });
        self.clients[conn].held = kept.into();
        for held in refused {
            self.reject(held.asked, held.args.as_args(), USERS_CHANGED);
            self.resumed.insert(conn);
        }
    }

    /// Whether a user may still do what its connection does without asking again.
    fn may_go_on(&self, conn: ConnId, user: &User) -> bool {
        let rights = &user.rights;
        let mut listened = self.messages.listeners.names_of(conn).into_iter();
        rights.are_all()
            || !self.clients.is_link(conn)
                && listened.all(|(kind, name)| rights.may_listen(&name, kind == Kind::Pattern))
                && (self.waits.request_of(conn))
                    .is_none_or(|(spec, args)| rights.check(spec, args).is_ok())
    }

    /// Closes a connection that has lost its rights. It hears nothing more, however slowly it reads.
    pub(crate) fn expel(&mut self, conn: ConnId) {
        self.stop_listening(conn);
        self.monitors.end(conn);
        self.kill(conn);
    }
}

/// Reason and object of a denial in ACL LOG.
fn reason_of(denial: Denial<'_>) -> (&'static str, &[u8]) {
    match denial {
        Denial::Command(name) => ("command", name.as_bytes()),
        Denial::Key(_, key) => ("key", key),
        Denial::Channel(_, channel) => ("channel", channel),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_base::UnixMillis;
    use kvorum_base::cursor::{put_block, put_varint};
    use kvorum_kv::Catalog;

    use super::*;
    use crate::{Config, Door, Event, Router};

    /// A router that has reached no node, with one client.
    fn router() -> Router {
        router_with(Some("old"), "127.0.0.1:1")
    }

    fn router_with(password: Option<&str>, address: &str) -> Router {
        let mut router = Router::new(Config {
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
            door: Door::Redis,
        };
        for event in [Event::Wall(UnixMillis(1000)), opened] {
            router.step(event, &mut Vec::new());
        }
        router
    }

    /// Gives all replies so far.
    fn send(router: &mut Router, requests: &str) -> String {
        let (conn, data) = (ConnId::default(), requests.as_bytes());
        for event in [Event::Bytes { conn, data }, Event::EndOfTurn] {
            router.step(event, &mut Vec::new());
        }
        let output = router.front().output(conn).expect("a client").to_vec();
        String::from_utf8(output).expect("text")
    }

    fn tell(router: &mut Router, version: u64, (name, made_ms): (&str, u64), rules: &str) {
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
        router.front().nodes.was_reached = true;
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
            router.front().nodes.was_reached = true;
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
            let connection = &router.front().clients[ConnId::default()].connection;
            assert_eq!(connection.is_closing(), is_closed);
        }
    }
}
