//! HELLO, AUTH and RESET: how a connection begins, and begins anew.

use kvorum_kv::REDIS_VERSION;
use kvorum_kv::printed;
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies, Version};

use super::Client;
use super::command::check_name;
use crate::{Door, SYNTAX};

/// The only user.
const USER: &[u8] = b"default";

/// A certificate logs in as the user whose name it has. With another name the client logs in like any other.
pub(crate) fn certify(client: &mut Client, name: &str) {
    if name.as_bytes() == USER {
        client.connection.set_authenticated(true);
    }
}

/// HELLO: checks the password and does what the options say. `Err` is the reply if anything is wrong; then
/// nothing is changed.
pub(crate) fn hello(
    client: &mut Client,
    seq: u32,
    password: Option<&str>,
    args: Args<'_>,
) -> Result<(), Vec<u8>> {
    let (connection, profile) = (&mut client.connection, &mut client.profile);
    let version = args.iter().nth(1).map(protocol_version).transpose()?;
    let mut credentials = None;
    let mut name = None;
    let mut at = 2;
    while at < args.len() {
        let left = args.len() - at - 1;
        match args.get(at).to_ascii_lowercase().as_slice() {
            b"auth" if left >= 2 => {
                credentials = Some((args.get(at + 1), args.get(at + 2)));
                at += 3;
            }
            b"setname" if left >= 1 => {
                check_name(args.get(at + 1))?;
                name = Some(args.get(at + 1));
                at += 2;
            }
            _ => {
                let option = printed(args.get(at));
                return Err([b"ERR Syntax error in HELLO option '", option, b"'"].concat());
            }
        }
    }
    if let Some((user, given)) = credentials {
        authenticate(password, user, given)?;
        connection.set_authenticated(true);
    }
    if !connection.is_authenticated() {
        const TEXT: &str = "NOAUTH HELLO must be called with the client already authenticated, \
             otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the \
             client and select the RESP protocol version at the same time";
        return Err(TEXT.into());
    }
    if let Some(name) = name {
        profile.name = name.to_vec();
    }
    if let Some(version) = version {
        connection.set_version(seq, version);
    }
    profile.protocol = connection.version(seq).number();
    Ok(())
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

/// AUTH with a password, or a user and a password.
/// `Err` is the reply to give instead of OK.
pub(crate) fn auth(password: Option<&str>, args: Args<'_>) -> Result<(), &'static str> {
    match args.len() {
        2 if password.is_none() => Err(
            "ERR AUTH <password> called without any password configured for the default user. Are you \
             sure your configuration is correct?",
        ),
        2 => authenticate(password, USER, args.get(1)),
        3 => authenticate(password, args.get(1), args.get(2)),
        _ => Err(SYNTAX),
    }
}

fn authenticate(password: Option<&str>, user: &[u8], given: &[u8]) -> Result<(), &'static str> {
    let right = password.is_none_or(|expected| same_bytes(expected.as_bytes(), given));
    if user == USER && right {
        return Ok(());
    }
    Err("WRONGPASS invalid username-password pair or user is disabled.")
}

/// Compares in a time that tells nothing about where the first difference is.
pub(crate) fn same_bytes(expected: &[u8], given: &[u8]) -> bool {
    let pairs = expected.iter().zip(given);
    let differences = pairs.fold(0, |found, (left, right)| found | (left ^ right));
    differences == 0 && expected.len() == given.len()
}

/// RESET: as it was when it was made.
pub(crate) fn reset(client: &mut Client, seq: u32, password: Option<&str>) {
    (client.is_readonly, client.watched) = (false, Vec::new());
    let (connection, profile) = (&mut client.connection, &mut client.profile);
    profile.listens = [0; 3];
    connection.take_transaction();
    profile.name.clear();
    profile.database = 0;
    profile.protocol = Version::Resp2.number();
    connection.set_authenticated(password.is_none());
    connection.set_version(seq, Version::Resp2);
    connection.reset_reply_mode(seq);
}
