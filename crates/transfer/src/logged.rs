//! Commands as a server logs them, in an AOF or for its replicas, and their equivalents in kvorum.
//!
//! A server logs only what took effect, so conditions are dropped. An unknown option may be more than a
//! condition, so it fails the command. Each expiry time becomes an absolute time in milliseconds.

use kvorum_rdb::EXPIRING_SET;
use kvorum_resp::ArgsBuf;

use crate::error::{Error, Result, failed};
use crate::report::name_of;
use crate::store::parsed;
use crate::units::now_ms;

const MALFORMED: &str = "its arguments are malformed";

/// The options that only decide whether a command takes effect, or what it replies.
const CONDITIONS: &[&str] = &["NX", "XX", "GT", "LT", "FNX", "FXX", "GET"];

/// The writes to arrays, vector sets and path hashes.
const OF_OTHER_TYPES: &[&str] = &[
    "ARDEL",
    "ARDELRANGE",
    "ARINSERT",
    "ARMSET",
    "ARRING",
    "ARSEEK",
    "ARSET",
    "VADD",
    "VREM",
    "VSETATTR",
    "PHDEL",
    "PHMSET",
    "PHPATHDEL",
    "PHSET",
];
/// The prefixes of modules' commands that write only to the modules' own types.
const OF_MODULES: [&[u8]; 6] = [b"TS.", b"CF.", b"CMS.", b"TOPK.", b"TDIGEST.", b"FT.SUG"];

/// What is known of a logged command that kvorum lacks.
pub(crate) struct Lacked<'a> {
    /// The keys that it changes. Any other that it changes already has a type that kvorum lacks.
    pub(crate) keys: &'a [&'a [u8]],
    /// The type that those keys then have, if kvorum lacks it too.
    pub(crate) type_name: Option<String>,
}

/// Describes a command that kvorum lacks; `None` if any of its arguments may be a key that it changes.
pub(crate) fn lacked<'a>(args: &'a [&'a [u8]]) -> Option<Lacked<'a>> {
    let (keys, type_name) = match args[0] {
        b"RESTORE-ASKING" => (1..2, None),
        b"LMOVEM" | b"ZMOVE" | b"ZMOVEMEMBER" => (1..3, None),
        b"BLESS" => (2..3, None),
        b"SADDEX" | b"SPEXPIREAT" | b"SPERSIST" => (1..2, Some(EXPIRING_SET.into())),
        b"BITCONVERT" => (1..2, Some("bitmap".into())),
        b"BITROAROP" => (2..3, Some("bitmap".into())),
        name if is(name, OF_OTHER_TYPES)
            || OF_MODULES.iter().any(|prefix| name.starts_with(prefix)) =>
        {
            (1..2, Some(format!("\"made by {}\"", name_of(name))))
        }
        _ => return None,
    };
    args.get(keys).map(|keys| Lacked { keys, type_name })
}

/// Adapts a command to kvorum, and adds `delay_ms` to each expiry time. Its name must be in upper case.
pub(crate) fn translate(args: &[&[u8]], delay_ms: i64) -> Result<Vec<ArgsBuf>> {
    match args {
        [b"XADD" | b"XTRIM", _, ..] => add_or_trim(args),
        _ => Ok(vec![with_absolute_expiries(args, delay_ms)?]),
    }
}

fn with_absolute_expiries(args: &[&[u8]], delay_ms: i64) -> Result<ArgsBuf> {
    let join = |parts: &[&[&[u8]]]| parts.iter().copied().flatten().collect::<ArgsBuf>();
    // Never format an expiry time as 0: some commands refuse that, and others take it as no expiry.
    let text = |end: i64| {
        end.max(0)
            .saturating_add(delay_ms)
            .max(1)
            .to_string()
            .into_bytes()
    };
    let with_life = |before: &[&[u8]], options: &[&[u8]], behind: &[&[u8]]| {
        Ok(match Life::of(options)? {
            Life::Kept => join(&[before, &[b"KEEPTTL"], behind]),
            Life::Endless => join(&[before, behind]),
            Life::Until(end) => join(&[before, &[b"PXAT", &text(end)], behind]),
        })
    };
    let expire = |key: &[u8], unit: &[u8], time: &[u8]| {
        check_options(&args[3..], CONDITIONS, &[])?;
        Ok(join(&[&[b"PEXPIREAT", key, &text(expiry(unit, time)?)]]))
    };
    match *args {
        [b"SET", _, _, ref options @ ..] => with_life(&args[..3], options, &[]),
        [b"SETEX", key, time, value] => with_life(&[b"SET", key, value], &[b"EX", time], &[]),
        [b"PSETEX", key, time, value] => with_life(&[b"SET", key, value], &[b"PX", time], &[]),
        [b"EXPIRE", key, time, ..] => expire(key, b"EX", time),
        [b"PEXPIRE", key, time, ..] => expire(key, b"PX", time),
        [b"EXPIREAT", key, time, ..] => expire(key, b"EXAT", time),
        [b"PEXPIREAT", key, time, ..] => expire(key, b"PXAT", time),
        [
            b"RESTORE" | b"RESTORE-ASKING",
            key,
            life,
            payload,
            ref options @ ..,
        ] => {
            let end = expiry_of_restore(life, options)?.map_or(b"0".to_vec(), text);
            Ok(join(&[&[
                b"RESTORE", key, &end, payload, b"REPLACE", b"ABSTTL",
            ]]))
        }
        // Redis logs every way to set a hash field's expiry as either HPEXPIREAT or HSETEX.
        [b"HPEXPIREAT", _, time, ref rest @ ..] => {
            Ok(join(&[&args[..2], &[&text(expiry(b"PXAT", time)?)], rest]))
        }
        [b"HSETEX", _, ref rest @ ..] => {
            // Options may come before and after `FIELDS count ...`.
            let at = rest
                .iter()
                .position(|arg| is(arg, &["FIELDS"]))
                .ok_or(MALFORMED)?;
            let count: u32 = rest
                .get(at + 1)
                .and_then(|count| parsed(count))
                .ok_or(MALFORMED)?;
            let (fields, behind) = rest[at..]
                .split_at_checked(2 + 2 * count as usize)
                .ok_or(MALFORMED)?;
            with_life(&args[..2], &[&rest[..at], behind].concat(), fields)
        }
        _ => Ok(join(&[args])),
    }
}

/// Splits MSET and similar commands into one SET for each key; `None` for any other command.
pub(crate) fn sets_of<'a>(args: &[&'a [u8]]) -> Option<Vec<Vec<&'a [u8]>>> {
    let (pairs, options) = match args {
        [b"JSON.MSET", triples @ ..] => {
            return Some(
                triples
                    .chunks(3)
                    .map(|triple| [&[&b"JSON.SET"[..]], triple].concat())
                    .collect(),
            );
        }
        [b"MSET" | b"MSETNX", pairs @ ..] => (pairs, &[][..]),
        [b"MSETEX", count, rest @ ..] => {
            rest.split_at_checked(parsed::<usize>(count)?.checked_mul(2)?)?
        }
        _ => return None,
    };
    Some(
        pairs
            .chunks(2)
            .map(|pair| [&[&b"SET"[..]], pair, options].concat())
            .collect(),
    )
}

pub(crate) fn expiry_of_restore(life: &[u8], options: &[&[u8]]) -> Result<Option<i64>> {
    check_options(options, &["REPLACE", "ABSTTL"], &["IDLETIME", "FREQ"])?;
    let is_absolute = options.iter().any(|arg| is(arg, &["ABSTTL"]));
    (life != b"0")
        .then(|| expiry(if is_absolute { b"PXAT" } else { b"PX" }, life))
        .transpose()
}

/// Translates a logged XADD or XTRIM, dropping Redis 8 options that do not affect the entries. `IDMP` becomes
/// a separate command, since it cannot be combined with the explicit entry id in the log.
fn add_or_trim(args: &[&[u8]]) -> Result<Vec<ArgsBuf>> {
    let (mut plain, mut rest, mut sender) = (args[..2].to_vec(), &args[2..], None);
    while let Some(option) = rest.first() {
        let (len, is_kept) = match &option.to_ascii_uppercase()[..] {
            b"KEEPREF" => (1, false),
            b"IDMPAUTO" => (2, false),
            b"IDMP" => (3, false),
            b"NOMKSTREAM" | b"DELREF" | b"ACKED" => (1, true),
            b"MAXLEN" | b"MINID" => (2 + usize::from(matches!(rest, [_, b"=" | b"~", ..])), true),
            // Drop LIMIT. Redis logs a `~` trim as an exact one, and kvorum accepts LIMIT only with `~`.
            b"LIMIT" => (2, false),
            _ => break,
        };
        let option = rest.split_off(..len).ok_or(MALFORMED)?;
        plain.extend(option.iter().filter(|_| is_kept));
        if is(option[0], &["IDMP", "IDMPAUTO"]) {
            sender = Some((option[1], option.get(2).copied()));
        }
    }
    let add = plain.iter().chain(rest).collect();
    match (sender, rest) {
        (None, _) => Ok(vec![add]),
        // The server logs a duplicate XADD IDMP unchanged, with `*` as its id, although it added nothing.
        (Some(_), [b"*", ..]) => Ok(Vec::new()),
        (Some((producer, name)), [id, fields @ ..]) => {
            let pairs = fields
                .as_chunks()
                .0
                .iter()
                .map(|&[field, value]| (field, value));
            let name =
                name.map_or_else(|| kvorum_kv::idempotent_id(pairs).to_vec(), <[u8]>::to_vec);
            let record = [&b"XIDMPRECORD"[..], args[1], producer, &name, id];
            Ok(vec![add, record.iter().collect()])
        }
        (Some(_), []) => Err(MALFORMED.into()),
    }
}

/// The expiry that the options of SET or HSETEX specify.
#[derive(Clone, Copy)]
enum Life {
    Kept,
    Endless,
    Until(i64),
}

impl Life {
    fn of(mut options: &[&[u8]]) -> Result<Self> {
        let mut life = Self::Endless;
        loop {
            (life, options) = match options {
                [] => return Ok(life),
                [arg, rest @ ..] if is(arg, &["KEEPTTL"]) => (Self::Kept, rest),
                [unit, time, rest @ ..] if is(unit, &["EX", "PX", "EXAT", "PXAT"]) => {
                    (Self::Until(expiry(unit, time)?), rest)
                }
                [arg, _, rest @ ..] if is(arg, &["IFEQ", "IFNE", "IFDEQ", "IFDNE"]) => (life, rest),
                [arg, rest @ ..] if is(arg, CONDITIONS) => (life, rest),
                [other, ..] => return Err(unknown_option(other)),
            };
        }
    }
}

/// Fails unless each option is one of `flags`, or one of `with_value` followed by its value.
pub(crate) fn check_options(
    mut options: &[&[u8]],
    flags: &[&str],
    with_value: &[&str],
) -> Result<()> {
    loop {
        options = match options {
            [] => return Ok(()),
            [flag, rest @ ..] if is(flag, flags) => rest,
            [name, _, rest @ ..] if is(name, with_value) => rest,
            [other, ..] => return Err(unknown_option(other)),
        };
    }
}

fn unknown_option(option: &[u8]) -> Error {
    failed!("the option {} is not known", name_of(option))
}

/// Converts an expiry option of SET, such as `EX 10`, to Unix milliseconds.
fn expiry(unit: &[u8], time: &[u8]) -> Result<i64> {
    let time: i64 = parsed(time).ok_or(MALFORMED)?;
    let ms = time.saturating_mul(if is(unit, &["EX", "EXAT"]) { 1000 } else { 1 });
    Ok(ms.saturating_add(if is(unit, &["EX", "PX"]) { now_ms() } else { 0 }))
}

/// Returns true if an argument is one of these options, ignoring case.
pub(crate) fn is(arg: &[u8], options: &[&str]) -> bool {
    options
        .iter()
        .any(|option| arg.eq_ignore_ascii_case(option.as_bytes()))
}
