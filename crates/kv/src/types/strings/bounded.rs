//! INCREX: an increment with bounds and an expiry, as a rate limiter needs.
//!
//! Floats are [`Decimal`]s, as those of INCRBYFLOAT are.

use kvorum_keyspace::{Fresh, KeyAccess, Lifetime, Rule, Text};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{ArgCursor, Args, Replies};

use super::{READ_WRITE, lifetime, text};
use crate::decimal::Decimal;
use crate::encode::{Encoder, LoggedExpiry, as_it_is};
use crate::refusal::{Done, NOT_A_FLOAT, NOT_AN_INTEGER, Refusal, SYNTAX, fixed, refusing};
use crate::spec::{Clock, Event, Flags, Group, ONE_KEY, Spec};
use crate::types::expiry::Unit;

const INCREX: u16 = 15;

const INFINITE_INCREMENT: Refusal = fixed("ERR BYFLOAT increment cannot be Infinity");
const INFINITE_VALUE: Refusal = fixed("ERR value cannot be Infinity");
const BOUNDS_REVERSED: Refusal = fixed("ERR LBOUND can't be greater than UBOUND");
const ENX_ALONE: Refusal = fixed("ERR ENX flag requires an expiration");

pub(super) const SPECS: &[Spec] = &[Spec::write(INCREX, "increx", -2, resolve, refusing!(apply))
    .flags(Flags::DENYOOM.with(Flags::FAST))
    .keys(ONE_KEY, READ_WRITE)
    .clock(Clock::Used)
    .event(Event::Own)
    .docs(Group::String, "8.8.0")
    .summary("Increments a key's number within bounds, and sets its expiry.")
    .needs(Rule::CommandsOf88)];

trait Number: Clone + Ord {
    const ZERO: Self;
    const EVENT: &str;
    /// The description of a valid number in error messages.
    const EXPECTED: &str;
    /// The error if the difference between two numbers is not representable.
    const TOO_FAR_APART: Refusal;

    fn parse(text: &[u8]) -> Option<Self>;
    /// Parses the number that a key holds.
    fn stored(text: Text<'_>) -> Result<Self, Refusal>;
    fn limits() -> (Self, Self);
    fn add(&self, other: &Self) -> Option<Self>;
    fn subtract(&self, other: &Self) -> Option<Self>;
    fn text(&self) -> Vec<u8>;
    fn reply(&self, replies: &mut Replies<'_>);
}

impl Number for i64 {
    const ZERO: Self = 0;
    const EVENT: &str = "incrby";
    const EXPECTED: &str = "an integer or out of range";
    const TOO_FAR_APART: Refusal = fixed("ERR applied increment would overflow");

    fn parse(text: &[u8]) -> Option<Self> {
        parse_integer(text)
    }

    fn stored(text: Text<'_>) -> Result<Self, Refusal> {
        text.flat().and_then(parse_integer).ok_or(NOT_AN_INTEGER)
    }

    fn limits() -> (Self, Self) {
        (Self::MIN, Self::MAX)
    }

    fn add(&self, other: &Self) -> Option<Self> {
        self.checked_add(*other)
    }

    fn subtract(&self, other: &Self) -> Option<Self> {
        self.checked_sub(*other)
    }

    fn text(&self) -> Vec<u8> {
        self.to_string().into_bytes()
    }

    fn reply(&self, replies: &mut Replies<'_>) {
        replies.integer(*self);
    }
}

impl Number for Decimal {
    const ZERO: Self = Decimal::ZERO;
    const EVENT: &str = "incrbyfloat";
    const EXPECTED: &str = "a valid float";
    const TOO_FAR_APART: Refusal = fixed("ERR applied increment would be Infinity");

    fn parse(text: &[u8]) -> Option<Self> {
        Decimal::parse(text)
    }

    fn stored(text: Text<'_>) -> Result<Self, Refusal> {
        match text.flat().and_then(Decimal::parse) {
            Some(number) if number.is_infinite() => Err(INFINITE_VALUE),
            number => number.ok_or(NOT_A_FLOAT),
        }
    }

    fn limits() -> (Self, Self) {
        (Self::largest().negated(), Self::largest())
    }

    fn add(&self, other: &Self) -> Option<Self> {
        self.plus(other)
    }

    fn subtract(&self, other: &Self) -> Option<Self> {
        self.plus(&other.clone().negated())
    }

    fn text(&self) -> Vec<u8> {
        self.to_text()
    }

    fn reply(&self, replies: &mut Replies<'_>) {
        replies.decimal(&String::from_utf8_lossy(&self.to_text()));
    }
}

/// An increment, and the bounds of its result.
struct Step<N> {
    increment: N,
    lower: N,
    upper: N,
}

enum Steps {
    Integer(Step<i64>),
    Float(Step<Decimal>),
}

#[derive(Clone, Copy)]
struct Options {
    /// SATURATE: an out-of-bounds result is clamped. Without it, such an increment leaves the key unchanged.
    saturates: bool,
    expiry: LoggedExpiry,
    /// ENX: a key that already has a TTL keeps it.
    keeps_expiry: bool,
}

fn number_of<N: Number>(what: &str, text: &[u8]) -> Result<N, Refusal> {
    N::parse(text).ok_or_else(|| Refusal::new(format!("ERR {what} is not {}", N::EXPECTED)))
}

impl<N: Number> Step<N> {
    fn new(increment: N, lower: Option<&[u8]>, upper: Option<&[u8]>) -> Result<Self, Refusal> {
        let (least, most) = N::limits();
        let step = Self {
            increment,
            lower: lower.map_or(Ok(least), |text| number_of("LBOUND", text))?,
            upper: upper.map_or(Ok(most), |text| number_of("UBOUND", text))?,
        };
        (step.lower <= step.upper)
            .then_some(step)
            .ok_or(BOUNDS_REVERSED)
    }

    /// Returns the incremented value, or `Err` with the bound that it would exceed.
    fn after(self, old: &N) -> Result<N, N> {
        match old.add(&self.increment) {
            Some(sum) if sum > self.upper => Err(self.upper),
            Some(sum) if sum < self.lower => Err(self.lower),
            Some(sum) => Ok(sum),
            None if self.increment > N::ZERO => Err(self.upper),
            None => Err(self.lower),
        }
    }
}

/// Parses the arguments after the key, with errors in Redis's order.
fn parse(args: Args<'_>) -> Result<(Steps, Options), Refusal> {
    let (mut integer, mut float, mut lower, mut upper, mut time) = (None, None, None, None, None);
    let (mut saturates, mut keeps_expiry, mut persists) = (false, false, false);
    let mut rest = ArgCursor::new(args);
    while let Some(option) = rest.keyword() {
        let lacks_increment = integer.is_none() && float.is_none();
        match (&*option, Unit::of(option.text)) {
            (b"byint", _) if lacks_increment => {
                integer = Some(number_of("Increment", rest.value()?)?);
            }
            (b"byfloat", _) if lacks_increment => {
                match number_of::<Decimal>("Increment", rest.value()?)? {
                    increment if increment.is_infinite() => return Err(INFINITE_INCREMENT),
                    increment => float = Some(increment),
                }
            }
            (b"lbound", _) if lower.is_none() => lower = Some(rest.value()?),
            (b"ubound", _) if upper.is_none() => upper = Some(rest.value()?),
            (b"saturate", _) if !saturates => saturates = true,
            (b"enx", _) if !keeps_expiry && !persists => keeps_expiry = true,
            (b"persist", _) if time.is_none() && !persists && !keeps_expiry => persists = true,
            (_, Some(unit)) if time.is_none() && !persists => time = Some((unit, rest.value()?)),
            _ => return Err(SYNTAX),
        }
    }
    let steps = match float {
        Some(increment) => Steps::Float(Step::new(increment, lower, upper)?),
        None => Steps::Integer(Step::new(integer.unwrap_or(1), lower, upper)?),
    };
    let expiry = match time {
        Some((unit, value)) => unit.parse_expiry(value, "increx")?,
        None if keeps_expiry => return Err(ENX_ALONE),
        None if persists => LoggedExpiry::Never,
        None => LoggedExpiry::AsBefore,
    };
    let options = Options {
        saturates,
        expiry,
        keeps_expiry,
    };
    Ok((steps, options))
}

fn resolve(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    parse(args.skip(2))?;
    as_it_is::<INCREX>(args, out)
}

fn apply(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    match parse(args.skip(1)).expect("checked before it was logged") {
        (Steps::Integer(step), options) => increment(keyspace, args.get(0), step, options, replies),
        (Steps::Float(step), options) => increment(keyspace, args.get(0), step, options, replies),
    }
}

/// Applies INCREX, and replies with the key's new value and the amount by which it changed.
fn increment<N: Number>(
    keyspace: &mut KeyAccess,
    key: &[u8],
    step: Step<N>,
    options: Options,
    replies: &mut Replies<'_>,
) -> Done {
    let at = keyspace.locate(key);
    let found = keyspace.settled(at);
    let (is_there, had_expiry) = (
        found.is_some(),
        found.is_some_and(|found| found.expiry.is_some()),
    );
    let old = text(found)?.map_or(Ok(N::ZERO), N::stored)?;
    let new = match step.after(&old) {
        Ok(sum) => Some(sum),
        Err(bound) => options.saturates.then_some(bound),
    };
    let result = new.as_ref().unwrap_or(&old);
    let change = result.subtract(&old).ok_or(N::TOO_FAR_APART)?;
    replies.array(2);
    result.reply(replies);
    change.reply(replies);
    let Some(new) = new else { return Ok(()) };
    let lifetime = match options.keeps_expiry && had_expiry {
        true => Lifetime::AsBefore,
        false => lifetime(keyspace, options.expiry),
    };
    let event = match lifetime {
        Lifetime::Until(expiry) if expiry <= keyspace.clock() => {
            if is_there {
                keyspace.remove(at);
                keyspace.note_besides("del", key);
            }
            return Ok(());
        }
        Lifetime::Until(_) => Some("expire"),
        Lifetime::Endless if had_expiry => Some("persist"),
        _ => None,
    };
    keyspace.put(at, Fresh::Text(&new.text()), lifetime);
    for event in [Some(N::EVENT), event].into_iter().flatten() {
        keyspace.note_besides(event, key);
    }
    Ok(())
}
