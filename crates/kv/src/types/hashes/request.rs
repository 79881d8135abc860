//! Parses the arguments of commands with `FIELDS count ...`.
//!
//! Any request that Redis or Valkey accepts is accepted. Any other is refused with Redis's error text.

use kvorum_resp::{ArgCursor, Args};

use crate::encode::LoggedExpiry;
use crate::refusal::{Refusal, fixed, shown, wrong_arity};
use crate::types::collections::{at_least, integer};
use crate::types::expiry::Unit;
use crate::types::expiry::conditions::{self, GT, LT, NX};

const NO_FIELDS_HERE: Refusal =
    fixed("ERR Mandatory argument FIELDS is missing or not at the right position");
const NOT_POSITIVE: Refusal = fixed("ERR Number of fields must be a positive integer");
const OTHER_COUNT: Refusal =
    fixed("ERR The `numfields` parameter must match the number of arguments");
const FIELDS_TWICE: Refusal = fixed("ERR FIELDS keyword specified multiple times");
const FIELDS_ALONE: Refusal =
    fixed("ERR FIELDS requires at least numfields and one field argument");
const COUNT_OF_EXPIRE: Refusal = fixed("ERR Parameter `numFields` should be greater than 0");
const COUNT_OF_OTHERS: Refusal = fixed("ERR invalid number of fields");
const TOO_FEW: Refusal = fixed("ERR wrong number of arguments");
const NO_FIELDS: Refusal = fixed("ERR missing FIELDS argument");
const NO_TIME: Refusal = fixed("ERR missing expire time");
const NEGATIVE_TIME: Refusal = fixed("ERR invalid expire time, must be >= 0");
const TWO_CONDITIONS: Refusal = fixed("ERR Multiple condition flags specified");
const TWO_TIMES_OF_GET: Refusal =
    fixed("ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified");
const TWO_TIMES_OF_SET: Refusal =
    fixed("ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified");
const TWO_OF_FIELDS: Refusal = fixed("ERR Only one of FXX or FNX arguments can be specified");
const TWO_OF_KEY: Refusal = fixed("ERR Only one of NX or XX arguments can be specified");

/// Parses `FIELDS count field ...` for a command without options.
pub(super) fn only_fields(args: Args<'_>) -> Result<Args<'_>, Refusal> {
    if !args.get(0).eq_ignore_ascii_case(b"fields") {
        return Err(NO_FIELDS_HERE);
    }
    match at_least(args.get(1), 1, NOT_POSITIVE)? == args.len() as u64 - 2 {
        true => Ok(args.skip(2)),
        false => Err(OTHER_COUNT),
    }
}

pub(super) struct Expire<'a> {
    pub(super) expiry: LoggedExpiry,
    pub(super) conditions: u8,
    pub(super) fields: Args<'a>,
}

impl<'a> Expire<'a> {
    pub(super) fn parse(args: Args<'a>, unit: Unit, name: &str) -> Result<Self, Refusal> {
        let expiry = time(args.get(0), unit, name)?;
        let (mut conditions, mut fields, mut rest) = (0, None, args.cursor_from(1));
        while let Some(arg) = rest.keyword() {
            match &*arg {
                b"fields" if fields.is_some() => return Err(FIELDS_TWICE),
                b"fields" if !rest.has(2) => return Err(FIELDS_ALONE),
                b"fields" => fields = Some(counted(&mut rest, 1, COUNT_OF_EXPIRE)?),
                _ => conditions |= conditions::of(arg.text).ok_or_else(|| unknown(arg.text))?,
            }
        }
        let fields = fields.ok_or(NO_FIELDS)?;
        if conditions & NX != 0 && conditions != NX || conditions & (GT | LT) == GT | LT {
            return Err(TWO_CONDITIONS);
        }
        Ok(Self {
            expiry,
            conditions,
            fields,
        })
    }
}

pub(super) struct Change<'a> {
    /// The expiry that an option such as EX sets on the fields; `None` without such an option.
    pub(super) expiry: Option<LoggedExpiry>,
    /// `Some(true)` if all fields must exist, `Some(false)` if none may.
    pub(super) needs_fields: Option<bool>,
    /// `Some(true)` if the key must exist, `Some(false)` if it must not.
    pub(super) needs_key: Option<bool>,
    /// The fields; for HSETEX, each followed by its value.
    pub(super) fields: Args<'a>,
}

impl<'a> Change<'a> {
    pub(super) fn parse(args: Args<'a>, is_set: bool) -> Result<Self, Refusal> {
        let (name, width) = if is_set { ("hsetex", 2) } else { ("hgetex", 1) };
        let (timeless, two_times) = match is_set {
            true => ((b"keepttl", LoggedExpiry::AsBefore), TWO_TIMES_OF_SET),
            false => ((b"persist", LoggedExpiry::Never), TWO_TIMES_OF_GET),
        };
        let (mut expiry, mut needs_fields, mut needs_key) = (None, None, None);
        let (mut unit, mut fields, mut rest) = (None, None, ArgCursor::new(args));
        while let Some(arg) = rest.keyword() {
            match &*arg {
                b"fields" if fields.is_some() => return Err(FIELDS_TWICE),
                b"fields" if !rest.has(1) => return Err(wrong_arity(name)),
                b"fields" => fields = Some(counted(&mut rest, width, COUNT_OF_OTHERS)?),
                b"fxx" | b"fnx" if is_set => {
                    choose(&mut needs_fields, *arg == *b"fxx", &TWO_OF_FIELDS)?;
                }
                b"xx" | b"nx" if is_set => choose(&mut needs_key, *arg == *b"xx", &TWO_OF_KEY)?,
                option if option == timeless.0 => {
                    choose(&mut unit, None, &two_times)?;
                    expiry = Some(timeless.1);
                }
                _ => {
                    let given = Unit::of(arg.text).ok_or_else(|| unknown(arg.text))?;
                    choose(&mut unit, Some(given), &two_times)?;
                    expiry = Some(time(rest.next().ok_or(NO_TIME)?, given, name)?);
                }
            }
        }
        Ok(Self {
            expiry,
            needs_fields,
            needs_key,
            fields: fields.ok_or(NO_FIELDS)?,
        })
    }
}

/// Records one of several mutually exclusive options. The same option may be repeated.
fn choose<T: Copy + Eq>(chosen: &mut Option<T>, one: T, refusal: &Refusal) -> Result<(), Refusal> {
    match chosen.replace(one) {
        Some(other) if other != one => Err(refusal.clone()),
        _ => Ok(()),
    }
}

/// Parses a count and that many fields, of `width` arguments each.
fn counted<'a>(
    args: &mut ArgCursor<'a>,
    width: usize,
    no_count: Refusal,
) -> Result<Args<'a>, Refusal> {
    let count = at_least(args.value()?, 1, no_count.clone())?;
    let count = i32::try_from(count).map_err(|_| no_count)? as usize;
    args.values(count * width).ok_or(TOO_FEW)
}

fn time(text: &[u8], unit: Unit, name: &str) -> Result<LoggedExpiry, Refusal> {
    match integer(text)? {
        ..0 => Err(NEGATIVE_TIME),
        value => unit.expiry(value, name),
    }
}

fn unknown(arg: &[u8]) -> Refusal {
    Refusal::new([b"ERR unknown argument: ", shown(arg)].concat())
}
