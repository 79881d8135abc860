//! HELLO and RESET, which set up and reset a connection.

use kvorum_kv::{REDIS_VERSION, printed};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies, Version};

use super::client::Client;
use super::command::check_name;
use crate::event::PortMode;
use crate::users::Users;

#[derive(Default)]
pub(crate) struct Hello<'a> {
    pub(crate) version: Option<Version>,
    pub(crate) credentials: Option<(&'a [u8], &'a [u8])>,
    pub(crate) name: Option<&'a [u8]>,
}

impl<'a> Hello<'a> {
    pub(crate) fn parse(args: Args<'a>) -> Result<Self, Vec<u8>> {
        let (mut hello, mut rest) = (Self::default(), args.cursor_from(1));
        hello.version = rest.next().map(protocol_version).transpose()?;
        while let Some(option) = rest.keyword() {
            match &*option {
                b"auth" if rest.has(2) => hello.credentials = rest.next().zip(rest.next()),
                b"setname" if let Some(name) = rest.next() => {
                    check_name(name)?;
                    hello.name = Some(name);
                }
                _ => {
                    let option = printed(option.text);
                    return Err([b"ERR Syntax error in HELLO option '", option, b"'"].concat());
                }
            }
        }
        Ok(hello)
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

pub(crate) fn welcome(mode: PortMode, serial: u64, version: u8, replies: &mut Replies<'_>) {
    let (mode, role) = match mode {
        PortMode::Primary => ("cluster", "master"),
        PortMode::Replica => ("cluster", "replica"),
        PortMode::Redis => ("standalone", "master"),
        PortMode::Sentinel => ("sentinel", "sentinel"),
    };
    replies.map(7);
    replies.texts(&["server", "redis", "version", REDIS_VERSION, "proto"]);
    replies.integer(i64::from(version));
    replies.bulk(b"id");
    replies.integer(serial as i64);
    replies.texts(&["mode", mode, "role", role, "modules"]);
    replies.array(0);
}

pub(crate) fn reset(client: &mut Client, seq: u32, users: &Users) {
    client.log_out(users.default_user());
    client.is_readonly = false;
    client.discard_transaction();
    client.orders_by_key = None;
    let (connection, profile) = (&mut client.connection, &mut client.profile);
    profile.listens = [0; 3];
    profile.name.clear();
    profile.database = 0;
    profile.protocol = Version::Resp2.number();
    connection.set_version(seq, Version::Resp2);
    connection.reset_reply_mode(seq);
}
