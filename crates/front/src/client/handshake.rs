//! HELLO, AUTH and RESET: how a connection begins, and begins anew.

use kvorum_base::ConnId;
use kvorum_kv::{REDIS_VERSION, printed};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies, Version};

use super::command::check_name;
use super::{Asked, Client};
use crate::requests::Call;
use crate::users::DEFAULT;
use crate::{Door, Front, SYNTAX, Users};

const NO_PASSWORD: &str = "ERR AUTH <password> called without any password configured for the default user. \
    Are you sure your configuration is correct?";
const NOT_LOGGED_IN: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise \
    the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP \
    protocol version at the same time";

/// What HELLO asks for.
#[derive(Default)]
struct Hello<'a> {
    version: Option<Version>,
    credentials: Option<(&'a [u8], &'a [u8])>,
    name: Option<&'a [u8]>,
}

impl<'a> Hello<'a> {
    fn parse(args: Args<'a>) -> Result<Self, Vec<u8>> {
        let version = args.iter().nth(1).map(protocol_version).transpose()?;
        let (mut hello, mut at) = (
            Self {
                version,
                ..Self::default()
            },
            2,
        );
        while at < args.len() {
            let left = args.len() - at - 1;
            match args.get(at).to_ascii_lowercase().as_slice() {
                b"auth" if left >= 2 => {
                    hello.credentials = Some((args.get(at + 1), args.get(at + 2)));
                    at += 3;
                }
                b"setname" if left >= 1 => {
                    check_name(args.get(at + 1))?;
                    hello.name = Some(args.get(at + 1));
                    at += 2;
                }
                _ => {
                    let option = printed(args.get(at));
                    return Err([b"ERR Syntax error in HELLO option '", option, b"'"].concat());
                }
            }
        }
        Ok(hello)
    }
}

impl Front {
    /// HELLO: logs in and does what the options say. `Err` is the reply if anything is wrong; then nothing is
    /// changed.
    pub(crate) fn hello(
        &mut self,
        Asked { conn, seq, .. }: Asked,
        args: Args<'_>,
    ) -> Result<(), Vec<u8>> {
        let hello = Hello::parse(args)?;
        if let Some(credentials) = hello.credentials {
            self.log_in(conn, b"HELLO", credentials)?;
        }
        let Client {
            connection,
            profile,
            ..
        } = &mut self.clients[conn];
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

    /// AUTH with a password, or a user and a password. `Err` is the reply to give instead of OK.
    pub(crate) fn auth(&mut self, conn: ConnId, args: Args<'_>) -> Result<(), &'static str> {
        match args.len() {
            2 if self.users.default_user().needs_no_password => Err(NO_PASSWORD),
            2 => self.log_in(conn, b"AUTH", (DEFAULT, args.get(1))),
            3 => self.log_in(conn, b"AUTH", (args.get(1), args.get(2))),
            _ => Err(SYNTAX),
        }
    }

    /// Whether a login would fail at a router that no node has told of the users yet, or at a node whose
    /// first users are on their way.
    pub(crate) fn is_too_early(&self, call: &Call<'_>) -> bool {
        let args = call.args;
        let credentials = match (call.spec.name, args.len()) {
            _ if self.users().is_some() && self.first_users.is_none() => None,
            ("auth", 2) => Some((DEFAULT, args.get(1))),
            ("auth", 3) => Some((args.get(1), args.get(2))),
            ("hello", _) => Hello::parse(args).ok().and_then(|hello| hello.credentials),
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
        self.now_tick < call.deadline_tick
            && credentials.is_some_and(|given| !is_known(given) && may_come(given.0))
    }
}

fn protocol_version(text: &[u8]) -> Result<Version, &'static str> {
    match parse_integer(text) {
        Some(2) => Ok(Version::Resp2),
        Some(3) => Ok(Version::Resp3),
        Some(_) => Err("NOPROTO unsupported protocol version"),
        None => Err("ERR Protocol version is not an integer or out of range"),
    }
}

/// The reply to HELLO.
pub(crate) fn welcome(door: Door, (serial, version): (u64, u8), replies: &mut Replies<'_>) {
    let (mode, role) = match door {
        Door::Primary => ("cluster", "master"),
        Door::Replica => ("cluster", "replica"),
        Door::Redis => ("standalone", "master"),
    };
    replies.map(7);
    replies.texts(&["server", "redis", "version", REDIS_VERSION, "proto"]);
    replies.integer(i64::from(version));
    replies.bulk(b"id");
    replies.integer(serial as i64);
    replies.texts(&["mode", mode, "role", role, "modules"]);
    replies.array(0);
}

/// Compares in a time that tells nothing about where the first difference is.
pub(crate) fn same_bytes(expected: &[u8], given: &[u8]) -> bool {
    let pairs = expected.iter().zip(given);
    let differences = pairs.fold(0, |found, (left, right)| found | (left ^ right));
    differences == 0 && expected.len() == given.len()
}

/// RESET: as it was when it was made.
pub(crate) fn reset(client: &mut Client, seq: u32, users: &Users) {
    client.log_out(users.default_user());
    (client.is_readonly, client.watched) = (false, Vec::new());
    client.orders_by_key = None;
    let (connection, profile) = (&mut client.connection, &mut client.profile);
    profile.listens = [0; 3];
    connection.take_transaction();
    profile.name.clear();
    profile.database = 0;
    profile.protocol = Version::Resp2.number();
    connection.set_version(seq, Version::Resp2);
    connection.reset_reply_mode(seq);
}
