//! CLIENT and SELECT: what a connection can say and ask about itself and others.

use kvorum_base::ConnId;
use kvorum_base::name::DATABASES;
use kvorum_kv::{printed, wrong_subcommand};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies, ReplyMode};

use super::profile::Profile;
use crate::SYNTAX;
use crate::route::waits::End;

/// What CLIENT REPLY asks for; `None` if that is wrong.
pub(crate) fn reply_mode(args: Args<'_>) -> Option<ReplyMode> {
    match args.get(2).to_ascii_lowercase().as_slice() {
        b"on" => Some(ReplyMode::On),
        b"off" => Some(ReplyMode::Off),
        b"skip" => Some(ReplyMode::Skip),
        _ => None,
    }
}

/// SELECT.
pub(crate) fn select(profile: &mut Profile, args: Args<'_>, replies: &mut Replies<'_>) {
    const LOWEST: i64 = i32::MIN as i64;
    const HIGHEST: i64 = i32::MAX as i64;
    let Some(number) = parse_integer(args.get(1)) else {
        return replies.error("ERR value is not an integer or out of range");
    };
    let database = u8::try_from(number).ok();
    if let Some(database) = database.filter(|database| *database < DATABASES) {
        profile.database = database;
        return replies.ok();
    }
    match number {
        LOWEST..=HIGHEST => replies.error("ERR DB index is out of range"),
        _ => replies.error(&format!(
            "ERR value is out of range, value must between {LOWEST} and {HIGHEST}"
        )),
    }
}

/// CLIENT GETNAME.
pub(crate) fn getname(profile: &Profile, replies: &mut Replies<'_>) {
    if profile.name.is_empty() {
        replies.null();
    } else {
        replies.bulk(&profile.name);
    }
}

/// Whether a text can stand in CLIENT LIST, whose fields are separated by spaces and lines.
fn is_printable(text: &[u8]) -> bool {
    text.iter().all(|byte| (b'!'..=b'~').contains(byte))
}

/// Whether something can be a connection's name.
/// `Err` is the reply, if it cannot.
pub(crate) fn check_name(name: &[u8]) -> Result<(), &'static str> {
    if is_printable(name) {
        Ok(())
    } else {
        Err("ERR Client names cannot contain spaces, newlines or special characters.")
    }
}

/// CLIENT SETNAME.
pub(crate) fn setname(profile: &mut Profile, args: Args<'_>, replies: &mut Replies<'_>) {
    match check_name(args.get(2)) {
        Ok(()) => {
            profile.name = args.get(2).to_vec();
            replies.ok();
        }
        Err(text) => replies.error(text),
    }
}

/// CLIENT SETINFO.
pub(crate) fn setinfo(profile: &mut Profile, args: Args<'_>, replies: &mut Replies<'_>) {
    let (option, value) = (args.get(2).to_ascii_lowercase(), args.get(3));
    let field = match option.as_slice() {
        b"lib-name" => &mut profile.lib_name,
        b"lib-ver" => &mut profile.lib_ver,
        _ => {
            let option = printed(args.get(2));
            let text = [b"ERR Unrecognized option '", option, b"'"].concat();
            return replies.error_bytes(&text);
        }
    };
    if !is_printable(value) {
        const TEXT: &[u8] = b" cannot contain spaces, newlines or special characters.";
        return replies.error_bytes(&[b"ERR ", printed(args.get(2)), TEXT].concat());
    }
    *field = value.to_vec();
    replies.ok();
}

/// A kind of clients that filters name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Type {
    Normal,
    Listening,
    /// Primaries and replicas have links of their own.
    Nobody,
}

impl Type {
    fn of(name: &[u8]) -> Result<Self, Vec<u8>> {
        match name.to_ascii_lowercase().as_slice() {
            b"normal" => Ok(Self::Normal),
            b"pubsub" => Ok(Self::Listening),
            b"slave" | b"replica" | b"master" => Ok(Self::Nobody),
            _ => Err([b"ERR Unknown client type '", printed(name), b"'"].concat()),
        }
    }

    fn takes(self, profile: &Profile) -> bool {
        match self {
            Self::Normal => !profile.is_listening(),
            Self::Listening => profile.is_listening(),
            Self::Nobody => false,
        }
    }
}

/// Whom CLIENT LIST is to tell of.
enum Wanted {
    All,
    Type(Type),
    Ids(Vec<i64>),
}

impl Wanted {
    fn takes(&self, profile: &Profile) -> bool {
        match self {
            Self::All => true,
            Self::Type(kind) => kind.takes(profile),
            Self::Ids(ids) => ids.contains(&i64::try_from(profile.serial).unwrap_or(i64::MAX)),
        }
    }
}

/// CLIENT LIST, of these connections.
pub(crate) fn list<'a>(
    all: impl Iterator<Item = &'a Profile>,
    now_tick: u64,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    match wanted(args) {
        Ok(wanted) => {
            let mut text = String::new();
            for profile in all {
                if wanted.takes(profile) {
                    text += &profile.line(now_tick);
                    text.push('\n');
                }
            }
            replies.verbatim("txt", &text);
        }
        Err(text) => replies.error_bytes(&text),
    }
}

fn wanted(args: Args<'_>) -> Result<Wanted, Vec<u8>> {
    match args.len() {
        2 => Ok(Wanted::All),
        4 if args.get(2).eq_ignore_ascii_case(b"type") => Type::of(args.get(3)).map(Wanted::Type),
        4.. if args.get(2).eq_ignore_ascii_case(b"id") => args
            .iter()
            .skip(3)
            .map(parse_integer)
            .collect::<Option<Vec<_>>>()
            .map(Wanted::Ids)
            .ok_or_else(|| b"ERR Invalid client ID".to_vec()),
        _ => Err(SYNTAX.into()),
    }
}

/// CLIENT KILL by one of these connections: replies, and names those to close.
pub(crate) fn kill<'a>(
    own: ConnId,
    mut all: impl Iterator<Item = &'a Profile>,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) -> Vec<ConnId> {
    if args.len() == 3 {
        let found = all
            .find(|other| other.address.as_bytes() == args.get(2))
            .map(|other| other.conn);
        match found {
            Some(_) => replies.ok(),
            None => replies.error("ERR No such client"),
        }
        return found.into_iter().collect();
    }
    let filter = match KillFilter::parse(args) {
        Ok(filter) => filter,
        Err(text) => {
            replies.error_bytes(&text);
            return Vec::new();
        }
    };
    let killed: Vec<ConnId> = all
        .filter(|other| filter.takes(other))
        .filter(|other| !(filter.skip_me && other.conn == own))
        .map(|other| other.conn)
        .collect();
    replies.integer(killed.len() as i64);
    killed
}

/// Whom CLIENT KILL means.
struct KillFilter<'a> {
    id: Option<i64>,
    address: Option<&'a [u8]>,
    kind: Option<Type>,
    local_address: Option<&'a [u8]>,
    skip_me: bool,
}

impl<'a> KillFilter<'a> {
    /// Reads pair by pair, so that errors come in Redis's order.
    fn parse(args: Args<'a>) -> Result<Self, Vec<u8>> {
        let mut filter = Self {
            id: None,
            address: None,
            kind: None,
            local_address: None,
            skip_me: true,
        };
        for at in (2..args.len()).step_by(2) {
            if at + 1 == args.len() {
                return Err(SYNTAX.into());
            }
            let value = args.get(at + 1);
            match args.get(at).to_ascii_lowercase().as_slice() {
                b"id" => {
                    let id = parse_integer(value).filter(|id| *id > 0);
                    filter.id = Some(id.ok_or("ERR client-id should be greater than 0")?);
                }
                b"addr" => filter.address = Some(value),
                b"laddr" => filter.local_address = Some(value),
                b"type" => filter.kind = Some(Type::of(value)?),
                b"user" if value == b"default" => {}
                b"user" => {
                    return Err([b"ERR No such user '", printed(value), b"'"].concat());
                }
                b"skipme" if value.eq_ignore_ascii_case(b"yes") => filter.skip_me = true,
                b"skipme" if value.eq_ignore_ascii_case(b"no") => filter.skip_me = false,
                _ => return Err(SYNTAX.into()),
            }
        }
        Ok(filter)
    }

    fn takes(&self, other: &Profile) -> bool {
        let is = |address| address == other.address.as_bytes();
        self.local_address
            .is_none_or(|address| address == other.local_address.as_bytes())
            && self
                .id
                .is_none_or(|id| u64::try_from(id) == Ok(other.serial))
            && self.address.is_none_or(is)
            && self.kind.is_none_or(|kind| kind.takes(other))
    }
}

/// Whom CLIENT PAUSE lets wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Paused {
    /// All that is sent.
    All,
    /// What may change something.
    Writes,
}

/// CLIENT PAUSE: for how many milliseconds, and whom.
/// `Err` is the reply to give instead.
pub(crate) fn pause(args: Args<'_>) -> Result<(u64, Paused), &'static str> {
    let paused = match args.len() {
        3 => Paused::All,
        4 if args.get(3).eq_ignore_ascii_case(b"all") => Paused::All,
        4 if args.get(3).eq_ignore_ascii_case(b"write") => Paused::Writes,
        4 => return Err("ERR CLIENT PAUSE mode must be WRITE or ALL"),
        _ => return Err(SYNTAX),
    };
    match parse_integer(args.get(2)) {
        None => Err("ERR timeout is not an integer or out of range"),
        Some(..0) => Err("ERR timeout is negative"),
        Some(ms) => Ok((ms as u64, paused)),
    }
}

/// CLIENT NO-EVICT and NO-TOUCH: nothing is evicted or aged here, whoever asks.
pub(crate) fn on_or_off(args: Args<'_>, replies: &mut Replies<'_>) {
    let mode = args.get(2);
    if mode.eq_ignore_ascii_case(b"on") || mode.eq_ignore_ascii_case(b"off") {
        replies.ok();
    } else {
        replies.error(SYNTAX);
    }
}

/// CLIENT UNBLOCK: the number of the client that is meant, and what it is told.
/// `Err` is the reply to give instead.
pub(crate) fn unblock(args: Args<'_>) -> Result<(i64, End), Vec<u8>> {
    let end = match args.len() {
        3 => End::TimeOver,
        4 if args.get(3).eq_ignore_ascii_case(b"timeout") => End::TimeOver,
        4 if args.get(3).eq_ignore_ascii_case(b"error") => End::Unblocked,
        4 => return Err(b"ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".to_vec()),
        _ => return Err(wrong_subcommand(args).text().to_vec()),
    };
    let id = parse_integer(args.get(2));
    let id = id.ok_or_else(|| b"ERR value is not an integer or out of range".to_vec())?;
    Ok((id, end))
}
