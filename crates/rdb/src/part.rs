//! The parts of which values consist, whatever their encoding.

use std::fmt;

/// The name of the [foreign](Part::Foreign) type that a set has while any of its members has an expiry time.
pub const EXPIRING_SET: &str = "set with expiring members";

/// The type of a value. Each variant lists the [`Part`]s that such a value consists of.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A string, which consists of one [`Part::Text`].
    String,
    /// A list, which consists of one [`Part::Text`] for each element, in order.
    List,
    /// A set, which consists of one [`Part::Text`] for each member.
    Set,
    /// A hash, which consists of one [`Part::Field`] for each field.
    Hash,
    /// A sorted set, which consists of one [`Part::Scored`] for each member.
    SortedSet,
    /// A stream, which consists of its entries, its counters, each group with its consumers and pending
    /// entries, and then the state of XADD IDMP: its settings, remembered requests and request counters.
    Stream,
    /// A JSON document, which consists of one [`Part::Text`].
    Json,
    /// The [`Part::Chunk`]s of a Bloom filter: its header, then all its bits in order.
    Bloom,
}

/// The id of an entry of a stream: milliseconds, and a sequence number.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Id(pub u64, pub u64);

impl Id {
    /// Parses an id of the form `ms-sequence`.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let (ms, sequence) = std::str::from_utf8(text).ok()?.split_once('-')?;
        Some(Self(ms.parse().ok()?, sequence.parse().ok()?))
    }

    pub(crate) fn from_bytes(bytes: [u8; 16]) -> Self {
        let both = u128::from_be_bytes(bytes);
        Self((both >> 64) as u64, both as u64)
    }

    pub(crate) fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.0) << 64 | u128::from(self.1)).to_be_bytes()
    }
}

impl fmt::Display for Id {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{}", self.0, self.1)
    }
}

/// A stream's metadata, which also covers entries that may have been deleted.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Counters {
    /// The highest id that was added.
    pub last: Id,
    /// The highest id that was deleted.
    pub deleted: Id,
    /// How many entries were ever added.
    pub added: u64,
}

/// A part of a value. Times are in milliseconds since 1970.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Part<'a> {
    /// A string, or an element of a list or a set.
    Text(&'a [u8]),
    /// A field of a hash, its value and its expiry time.
    Field(&'a [u8], &'a [u8], Option<i64>),
    /// A member of a sorted set and its score.
    Scored(&'a [u8], f64),
    /// An entry of a stream, with alternating fields and values.
    Entry(Id, &'a [&'a [u8]]),
    /// A stream's counters, which follow its last entry.
    Counters(Counters),
    /// A consumer group: its name, its last delivered id, and how many entries it has read.
    Group(&'a [u8], Id, Option<u64>),
    /// A consumer of the preceding group, and when it was last seen.
    Consumer(&'a [u8], i64),
    /// An entry that the preceding group has not acknowledged. It may have been deleted from the stream.
    Pending {
        id: Id,
        /// `None` if XNACK has released the entry. Such entries come in the order of their release.
        consumer: Option<&'a [u8]>,
        /// The time of the last delivery.
        delivered_ms: i64,
        /// The number of deliveries.
        times: u64,
    },
    /// The arguments of BF.LOADCHUNK: see [`bloom`](crate::bloom).
    Chunk(u64, &'a [u8]),
    /// The XADD IDMP settings: the seconds for which a stream remembers a request, and the most requests per
    /// producer. Absent if both have the default of Redis.
    Retention(u64, u64),
    /// A remembered XADD IDMP request: the producer, the idempotent id, and the id of the entry that it
    /// added. That entry may since have been deleted. One producer's requests are consecutive, the oldest
    /// first.
    Request(&'a [u8], &'a [u8], Id),
    /// How many XADD IDMP requests a stream has ever remembered, and how many were duplicates. Absent if 0.
    RequestCounters(u64, u64),
    /// The value was skipped, since its type, named here, is not a [`Kind`]. With [`EXPIRING_SET`], one
    /// member was skipped.
    Foreign(&'a str),
    /// Data beyond the [limits](crate::limits) was skipped, so the value is incomplete.
    TooLarge,
}

pub(crate) type Visit<'a, E> = &'a mut dyn FnMut(Part<'_>) -> Result<(), E>;
