//! What the importer remembers about the expiry times of a hash's fields.

use kvorum_rdb::{Kind, Part, open_payload, read_value};

/// The bounds of the expiry times of one hash's fields, in Unix milliseconds.
#[derive(Clone, Copy)]
pub(super) struct FieldExpiries {
    pub(super) earliest: i64,
    pub(super) latest: i64,
}

impl FieldExpiries {
    pub(super) const UNKNOWN: Self = Self {
        earliest: i64::MIN,
        latest: i64::MAX,
    };

    pub(super) fn at(expiry: i64) -> Self {
        Self {
            earliest: expiry,
            latest: expiry,
        }
    }

    pub(super) fn of_part(part: Part<'_>) -> Option<Self> {
        match part {
            Part::Field(_, _, expiry) => expiry.map(Self::at),
            _ => None,
        }
    }

    /// Returns the range of the field expiry times in a DUMP payload. Returns `None` if there are none, or if
    /// the payload is invalid, in which case RESTORE will fail anyway.
    pub(super) fn of_payload(payload: &[u8]) -> Option<Self> {
        let (encoding, value) = open_payload(payload).ok()?;
        let mut all = None;
        if encoding.kind() == Some(Kind::Hash) {
            read_value::<kvorum_rdb::Error>(value, &encoding, |part| {
                all = all
                    .into_iter()
                    .chain(Self::of_part(part))
                    .reduce(Self::union);
                Ok(())
            })
            .ok()?;
        }
        all
    }

    pub(super) fn union(self, other: Self) -> Self {
        Self {
            earliest: self.earliest.min(other.earliest),
            latest: self.latest.max(other.latest),
        }
    }
}
