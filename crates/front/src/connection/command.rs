//! CLIENT, SELECT, PING and TIME: commands about a connection and about the other connections.

use std::collections::BTreeMap;

use kvorum_base::ConnId;
use kvorum_base::name::DATABASES;
use kvorum_kv::printed;
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Keyword, Replies, ReplyMode};

use super::profile::Profile;
use crate::outcome::SYNTAX;
use crate::users::Users;

pub(crate) fn reply_mode(args: Args<'_>) -> Option<ReplyMode> {
    match &*Keyword::of(args.get(2)) {
        b"on" => Some(ReplyMode::On),
        b"off" => Some(ReplyMode::Off),
        b"skip" => Some(ReplyMode::Skip),
        _ => None,
    }
}

pub(crate) fn select(selected: &mut u8, args: Args<'_>, replies: &mut Replies<'_>) {
    const LOWEST: i64 = i32::MIN as i64;
    const HIGHEST: i64 = i32::MAX as i64;
    let Some(number) = parse_integer(args.get(1)) else {
        return replies.error("ERR value is not an integer or out of range");
    };
    let database = u8::try_from(number).ok();
    if let Some(database) = database.filter(|database| *database < DATABASES) {
        *selected = database;
        return replies.ok();
    }
    match number {
        LOWEST..=HIGHEST => replies.error("ERR DB index is out of range"),
        _ => replies.error(&format!(
            "ERR value is out of range, value must between {LOWEST} and {HIGHEST}"
        )),
    }
}

/// Returns true if a text may appear in CLIENT LIST, which uses spaces and line breaks as separators.
fn is_printable(text: &[u8]) -> bool {
    text.iter().all(|byte| (b'!'..=b'~').contains(byte))
}

pub(crate) fn check_name(name: &[u8]) -> Result<(), &'static str> {
    if is_printable(name) {
        Ok(())
    } else {
        Err("ERR Client names cannot contain spaces, newlines or special characters.")
    }
}

pub(crate) fn setname(profile: &mut Profile, args: Args<'_>) -> Result<(), &'static str> {
    check_name(args.get(2))?;
    profile.name = args.get(2).to_vec();
    Ok(())
}

pub(crate) fn setinfo(profile: &mut Profile, args: Args<'_>) -> Result<(), Vec<u8>> {
    let (option, value) = (Keyword::of(args.get(2)), args.get(3));
    let field = match &*option {
        b"lib-name" => &mut profile.lib_name,
        b"lib-ver" => &mut profile.lib_ver,
        _ => return Err([b"ERR Unrecognized option '", printed(option.text), b"'"].concat()),
    };
    if !is_printable(value) {
        const TEXT: &[u8] = b" cannot contain spaces, newlines or special characters.";
        return Err([b"ERR ", printed(option.text), TEXT].concat());
    }
    *field = value.to_vec();
    Ok(())
}

type Filter<'a> = Box<dyn Fn(&Profile) -> bool + 'a>;

/// Parses one option of CLIENT KILL or LIST into a filter. `own` is the client that sent the command.
fn filter<'a>(option: &[u8], value: &'a [u8], own: Option<ConnId>) -> Result<Filter<'a>, Vec<u8>> {
    let unknown = |what: &[u8]| Err([b"ERR ", what, b" '", printed(value), b"'"].concat());
    Ok(match (option, &*Keyword::of(value)) {
        (b"id", _) => match parse_integer(value) {
            Some(id @ 1..) => Box::new(move |other| other.serial as i64 == id),
            _ => return Err("ERR client-id should be greater than 0".into()),
        },
        (b"addr", _) => Box::new(move |other| other.address.as_bytes() == value),
        (b"laddr", _) => Box::new(move |other| other.local_address.as_bytes() == value),
        (b"type", b"normal") => Box::new(|other| !other.is_listening()),
        (b"type", b"pubsub") => Box::new(Profile::is_listening),
        // Replication does not use client connections, so these types match nobody.
        (b"type", b"slave" | b"replica" | b"master") => Box::new(|_| false),
        (b"type", _) => return unknown(b"Unknown client type"),
        (b"user", _) => Box::new(move |other| other.user == value),
        (b"skipme", b"no") => Box::new(|_| true),
        (b"skipme", b"yes") => Box::new(move |other| Some(other.conn) != own),
        _ => return Err(SYNTAX.into()),
    })
}

pub(crate) fn listed(own: Option<ConnId>, args: Args<'_>) -> Result<Filter<'_>, Vec<u8>> {
    match args.len() {
        2 => Ok(Box::new(|_| true)),
        4 if args.get(2).eq_ignore_ascii_case(b"type") => filter(b"type", args.get(3), own),
        4.. if args.get(2).eq_ignore_ascii_case(b"id") => {
            let ids: Option<Vec<i64>> = args.iter().skip(3).map(parse_integer).collect();
            let ids = ids.ok_or("ERR Invalid client ID")?;
            Ok(Box::new(move |other| ids.contains(&(other.serial as i64))))
        }
        _ => Err(SYNTAX.into()),
    }
}

/// Parses CLIENT KILL into a filter. As in Redis, options are checked in order, and the last repeat wins.
pub(crate) fn killed<'a>(
    own: Option<ConnId>,
    args: Args<'a>,
    users: &Users,
    now_tick: u64,
) -> Result<Filter<'a>, Vec<u8>> {
    if args.len() == 3 {
        return filter(b"addr", args.get(2), own);
    }
    let mut filters = BTreeMap::from([(b"skipme".to_vec(), filter(b"skipme", b"yes", own)?)]);
    let mut argv = args.iter().skip(2);
    while let Some(option) = argv.next().map(<[u8]>::to_ascii_lowercase) {
        let value = argv.next().ok_or(SYNTAX)?;
        let filter: Filter<'_> = match (&option[..], parse_integer(value)) {
            (b"maxage", Some(age @ 1..)) => {
                Box::new(move |other| other.age(now_tick) >= age as u64)
            }
            (b"maxage", Some(_)) => return Err("ERR maxage should be greater than 0".into()),
            (b"maxage", None) => return Err("ERR maxage is not an integer or out of range".into()),
            (b"user", _) if users.get(value).is_none() => {
                return Err([b"ERR No such user '", printed(value), b"'"].concat());
            }
            _ => filter(&option, value, own)?,
        };
        filters.insert(option, filter);
    }
    Ok(Box::new(move |other| filters.values().all(|is| is(other))))
}

/// Parses CLIENT PAUSE into its milliseconds, and whether reads wait too. `Err` is the error reply.
pub(crate) fn pause(args: Args<'_>) -> Result<(u64, bool), &'static str> {
    let paused = match args.len() {
        3 => true,
        4 if args.get(3).eq_ignore_ascii_case(b"all") => true,
        4 if args.get(3).eq_ignore_ascii_case(b"write") => false,
        4 => return Err("ERR CLIENT PAUSE mode must be WRITE or ALL"),
        _ => return Err(SYNTAX),
    };
    match parse_integer(args.get(2)) {
        None => Err("ERR timeout is not an integer or out of range"),
        Some(..0) => Err("ERR timeout is negative"),
        Some(ms) => Ok((ms as u64, paused)),
    }
}

/// Answers CLIENT NO-EVICT and NO-TOUCH, which have no effect.
pub(crate) fn on_or_off(args: Args<'_>, replies: &mut Replies<'_>) {
    match &*Keyword::of(args.get(2)) {
        b"on" | b"off" => replies.ok(),
        _ => replies.error(SYNTAX),
    }
}

pub(crate) fn ping(only_listens: bool, args: Args<'_>, replies: &mut Replies<'_>) {
    match args.len() {
        3.. => replies.error("ERR wrong number of arguments for 'ping' command"),
        // A RESP2 subscriber gets the reply in the shape of a pub/sub message.
        _ if only_listens => {
            replies.array(2);
            replies.bulk(b"pong");
            replies.bulk(args.iter().nth(1).unwrap_or_default());
        }
        2 => replies.bulk(args.get(1)),
        _ => replies.simple("PONG"),
    }
}

pub(crate) fn reply_time(now_ms: u64, replies: &mut Replies<'_>) {
    replies.array(2);
    replies.bulk((now_ms / 1000).to_string().as_bytes());
    replies.bulk((now_ms % 1000 * 1000).to_string().as_bytes());
}
