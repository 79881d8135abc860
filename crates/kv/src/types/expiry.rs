//! The options that set the expiry of a key or of a hash field.

use kvorum_resp::number::parse_integer;

use crate::encode::{LoggedExpiry, RELATIVE_MS_MAX};
use crate::refusal::{NOT_AN_INTEGER, Refusal, invalid_expire};

pub(crate) const ABSENT: i64 = -2;

pub(crate) const ENDLESS: i64 = -1;

/// The unit of an expiry time, and whether it is relative or absolute.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unit {
    Seconds,
    Milliseconds,
    UnixSeconds,
    UnixMilliseconds,
}

impl Unit {
    /// Parses an option of SET or GETEX.
    pub(crate) fn of(option: &[u8]) -> Option<Self> {
        [
            (&b"ex"[..], Unit::Seconds),
            (b"px", Unit::Milliseconds),
            (b"exat", Unit::UnixSeconds),
            (b"pxat", Unit::UnixMilliseconds),
        ]
        .into_iter()
        .find(|(name, _)| option.eq_ignore_ascii_case(name))
        .map(|(_, unit)| unit)
    }

    /// Parses an expiry time that must be positive, as for SET and GETEX.
    pub(crate) fn parse_expiry(self, value: &[u8], command: &str) -> Result<LoggedExpiry, Refusal> {
        let value = parse_integer(value).ok_or(NOT_AN_INTEGER)?;
        if value <= 0 {
            return Err(invalid_expire(command));
        }
        self.expiry(value, command)
    }

    /// Converts an expiry time. Fails if it would overflow 64 bits in milliseconds once the clock is added.
    pub(crate) fn expiry(self, value: i64, command: &str) -> Result<LoggedExpiry, Refusal> {
        let ms = match self {
            Unit::Milliseconds | Unit::UnixMilliseconds => Some(value),
            Unit::Seconds | Unit::UnixSeconds => value.checked_mul(1000),
        };
        match (self, ms) {
            (Unit::UnixSeconds | Unit::UnixMilliseconds, Some(ms)) => Ok(LoggedExpiry::At(ms)),
            (_, Some(ms)) if ms <= RELATIVE_MS_MAX => Ok(LoggedExpiry::After(ms)),
            _ => Err(invalid_expire(command)),
        }
    }
}

/// The conditions of EXPIRE and its variants on the current expiry of a key or field.
pub(crate) mod conditions {
    use kvorum_base::UnixMillis;

    /// Set the expiry time only if there is none yet.
    pub(crate) const NX: u8 = 1;
    /// Set the expiry time only if there is one already.
    pub(crate) const XX: u8 = 2;
    /// Set the expiry time only if it is later than the current one, which is infinite without a TTL.
    pub(crate) const GT: u8 = 4;
    /// Set the expiry time only if it is earlier than the current one.
    pub(crate) const LT: u8 = 8;

    pub(crate) fn of(arg: &[u8]) -> Option<u8> {
        let known = [(b"nx", NX), (b"xx", XX), (b"gt", GT), (b"lt", LT)];
        let mut known = known.into_iter();
        Some(known.find(|(name, _)| arg.eq_ignore_ascii_case(*name))?.1)
    }

    /// Returns true if all conditions in the mask `all` let the expiry time `new` replace `old`.
    pub(crate) fn are_met(all: u8, old: Option<UnixMillis>, new: UnixMillis) -> bool {
        (all & NX == 0 || old.is_none())
            && (all & XX == 0 || old.is_some())
            && (all & GT == 0 || old.is_some_and(|old| new > old))
            && (all & LT == 0 || old.is_none_or(|old| new < old))
    }
}
