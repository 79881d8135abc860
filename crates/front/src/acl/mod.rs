//! Access control: logins, and whether a client may send a request.
//!
//! The front end checks each request when it arrives, and a link has no user. A connection of an unrestricted
//! user has no permissions to check, so it pays one comparison. Only apply knows which commands a script
//! calls, so the caller's permissions travel in front of the script's text. No log has a password.
//!
//! - [`commands`]: ACL; [`denials`]: ACL LOG; [`first`]: the users that a cluster begins with.

mod commands;
mod denials;
pub(crate) mod first;

use std::sync::Arc;

use kvorum_base::ConnId;
use kvorum_kv::permissions::Denial;
use kvorum_kv::{NodeCommand, Run, Spec};
use kvorum_resp::Args;

use crate::config::Config;
use crate::connection::client::{Client, PROTECTED};
use crate::connection::handshake::Hello;
use crate::context::Context;
use crate::event::Effect;
use crate::outcome::SYNTAX;
use crate::request::{Call, RequestId};
use crate::users::user::{User, hash_of};
use crate::users::{DEFAULT, GivenPassword, Users};
use denials::{Case, Denials};
use first::FirstUsers;

const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";

const NO_PASSWORD: &str = "ERR AUTH <password> called without any password configured for the default user. \
    Are you sure your configuration is correct?";

const NOT_LOGGED_IN: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise \
    the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP \
    protocol version at the same time";

#[derive(Default, Debug)]
pub(crate) struct Acl {
    users: Arc<Users>,
    /// The users of this node's ACL file, while the cluster may still adopt them as its initial users.
    first_users: Option<FirstUsers>,
    denials: Denials,
    passwords_drawn: u64,
}

impl Acl {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            users: Arc::new(Users::new(config.password.as_deref())),
            ..Self::default()
        }
    }

    pub(crate) fn users(&self) -> &Arc<Users> {
        &self.users
    }

    /// Returns the users; `None` at a router that has not yet received them from a node.
    pub(crate) fn known_users(&self, cx: &Context) -> Option<&Arc<Users>> {
        (cx.dispatcher.remote.was_reached || !cx.env.is_router()).then_some(&self.users)
    }

    /// Reloads the ACL users from the current catalog (the cluster's replicated metadata).
    pub(crate) fn follow_catalog(&mut self, cx: &mut Context) {
        let before = self.users.given_password();
        self.users = Arc::new(self.users.of(&cx.env.catalog));
        self.anticipate_first_users();
        let password = self.users.given_password();
        cx.dispatcher.remote.is_password_outdated = password == GivenPassword::Replaced;
        if password != before && cx.env.config.password.is_some() {
            cx.env.effects.extend(
                password
                    .conflict()
                    .map(|text| Effect::Note(text.to_owned())),
            );
        }
    }

    /// Updates a connection's permissions and login after an ACL change. Returns its user; `None` if deleted.
    /// If this process has only now received the cluster's users (`is_first`), the login is verified anew.
    pub(crate) fn renew_login(&self, client: &mut Client, is_first: bool) -> Option<Arc<User>> {
        let was_in = client.connection.is_authenticated();
        let certified = client.certified.as_deref().filter(|_| is_first);
        let certified = certified.and_then(|name| self.users.get(name.as_bytes()));
        let certified = certified.filter(|user| user.is_on);
        let named = self.users.get(&client.profile.user);
        let user = certified.or(named.filter(|user| user.made_ms == client.user_made_ms))?;
        client.act_as(user);
        let may_enter = !client.is_barred_from(user);
        let is_in = match is_first {
            true => certified.is_some() || may_enter && user.admits_hash(&client.password_hash),
            false => was_in || may_enter && user.name() == DEFAULT && user.is_open(),
        };
        client.connection.set_authenticated(is_in);
        Some(Arc::clone(user))
    }

    /// Runs HELLO: logs in and applies the options. On `Err`, which is the reply, nothing has changed.
    pub(crate) fn hello(
        &mut self,
        cx: &mut Context,
        RequestId { conn, seq, .. }: RequestId,
        args: Args<'_>,
    ) -> Result<(), Vec<u8>> {
        let hello = Hello::parse(args)?;
        if let Some((name, password)) = hello.credentials {
            self.log_in(cx, conn, b"HELLO", name, password)?;
        }
        let Client {
            connection,
            profile,
            ..
        } = &mut cx.clients[conn];
        if !connection.is_authenticated() {
            return Err(NOT_LOGGED_IN.into());
        }
        if let Some(name) = hello.name {
            profile.name = name.to_vec();
        }
        if let Some(version) = hello.version {
            connection.set_version(seq, version);
        }
        profile.protocol = connection.version(seq).number();
        Ok(())
    }

    /// Runs AUTH with a password, or a user and a password. `Err` is the error reply.
    pub(crate) fn auth(
        &mut self,
        cx: &mut Context,
        conn: ConnId,
        args: Args<'_>,
    ) -> Result<(), &'static str> {
        match args.len() {
            2 if self.users.default_user().needs_no_password => Err(NO_PASSWORD),
            2 => self.log_in(cx, conn, b"AUTH", DEFAULT, args.get(1)),
            3 => self.log_in(cx, conn, b"AUTH", args.get(1), args.get(2)),
            _ => Err(SYNTAX),
        }
    }

    /// Returns true if a login that would fail now should wait for the ACL users instead: a router has not
    /// received them yet, or a node is still storing the cluster's initial users.
    pub(crate) fn is_too_early(&self, cx: &Context, call: &Call<'_>) -> bool {
        let args = call.args;
        let credentials = match (call.spec.run, args.len()) {
            _ if self.known_users(cx).is_some() && self.first_users.is_none() => None,
            (Run::Node(NodeCommand::Auth), 2) => Some((DEFAULT, args.get(1))),
            (Run::Node(NodeCommand::Auth), 3) => Some((args.get(1), args.get(2))),
            (Run::Node(NodeCommand::Hello), _) => {
                Hello::parse(args).ok().and_then(|hello| hello.credentials)
            }
            _ => None,
        };
        let is_known = |(name, password): (&[u8], &[u8])| {
            let user = self.users.get(name);
            user.is_some_and(|user| !user.needs_no_password && user.admits(password))
        };
        let may_come = |name| {
            self.first_users
                .as_ref()
                .is_none_or(|users| users.have(name))
        };
        cx.env.now_tick < call.deadline_tick
            && credentials.is_some_and(|given| !is_known(given) && may_come(given.0))
    }

    /// Logs a connection in, or notes in ACL LOG why not. `command` is AUTH or HELLO.
    fn log_in(
        &mut self,
        cx: &mut Context,
        conn: ConnId,
        command: &[u8],
        name: &[u8],
        password: &[u8],
    ) -> Result<(), &'static str> {
        let hash = hash_of(password);
        let Some(user) = self.users.get(name).filter(|user| user.admits_hash(&hash)) else {
            self.note_denial(cx, conn, "auth", command, name);
            cx.clients
                .note_refused_login(conn, self.users.audited_name(name));
            return Err(WRONG_PASSWORD);
        };
        let client = &mut cx.clients[conn];
        if client.is_barred_from(user) {
            cx.clients.note_refused_login(conn, name);
            return Err(PROTECTED);
        }
        client.act_as(user);
        client.connection.set_authenticated(true);
        client.password_hash = hash;
        Ok(())
    }

    /// Logs a client in as the user that its TLS certificate names. If there is none, it must log in as
    /// usual.
    pub(crate) fn certify(&mut self, cx: &mut Context, conn: ConnId, name: &str) {
        let user = self.users.get(name.as_bytes()).filter(|user| user.is_on);
        if let Some(client) = cx.clients.get_mut(conn) {
            client.certified = Some(name.to_owned());
            if let Some(user) = user {
                client.act_as(user);
                client.connection.set_authenticated(true);
            }
        }
    }

    /// Checks a request against the permissions of a restricted user. `Err` is the error reply.
    #[cold]
    pub(crate) fn check_permissions(
        &mut self,
        cx: &mut Context,
        conn: ConnId,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Result<(), Vec<u8>> {
        let Some(user) = cx.clients[conn].restricted.clone() else {
            return Ok(());
        };
        if let Err(denial) = user.permissions.check(spec, args) {
            let (reason, object) = reason_of(denial);
            self.note_denial(cx, conn, reason, object, user.name());
            return Err([b"NOPERM ", &denial.text(user.name(), false)[..]].concat());
        }
        user.permissions.check_size([(spec, args)].into_iter())?;
        Ok(user.permissions.check_patterns(spec, args)?)
    }

    fn note_denial(
        &mut self,
        cx: &mut Context,
        conn: ConnId,
        reason: &'static str,
        object: &[u8],
        user: &[u8],
    ) {
        let context = match cx.clients[conn].connection.transaction() {
            Some(_) => "multi",
            None => "toplevel",
        };
        self.note_case(cx, conn, Case::new(reason, context, object, user));
    }

    /// Adds a script's denial to ACL LOG. The shard denied it, so this parses the script's error message.
    #[cold]
    pub(crate) fn note_denial_in_script(
        &mut self,
        cx: &mut Context,
        conn: ConnId,
        sentence: &[u8],
    ) {
        if let Some(user) = cx
            .clients
            .get(conn)
            .and_then(|client| client.restricted.as_ref())
            && let Some(denial) = Denial::of_text(sentence, user.name())
        {
            let (reason, object) = reason_of(denial);
            self.note_case(cx, conn, Case::new(reason, "lua", object, user.name()));
        }
    }

    fn note_case(&mut self, cx: &Context, conn: ConnId, case: Case) {
        let line = cx.clients[conn].line(cx.env.now_tick);
        self.denials
            .note(case, line, cx.env.wall, cx.env.tuning.denials_max());
    }

    /// Returns how often access was denied for this `reason` of ACL LOG.
    pub(crate) fn denied(&self, reason: &str) -> u64 {
        self.denials.totals.get(reason).copied().unwrap_or(0)
    }
}

/// Returns the reason and the object of a denial, as ACL LOG shows them.
fn reason_of(denial: Denial<'_>) -> (&'static str, &[u8]) {
    match denial {
        Denial::Command(name) => ("command", name.as_bytes()),
        Denial::Key(_, key) => ("key", key),
        Denial::Channel(_, channel) => ("channel", channel),
    }
}
