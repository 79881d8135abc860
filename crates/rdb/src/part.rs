//! What values are made of, whatever their encoding.

use std::fmt;

/// A type of values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// One [`Part::Text`].
    String,
    /// [`Part::Text`]s in their order.
    List,
    /// [`Part::Text`]s.
    Set,
    /// [`Part::Field`]s.
    Hash,
    /// [`Part::Scored`] members.
    SortedSet,
    /// Its entries, its counters, each group with its consumers and pending entries, and then what it has for
    /// XADD IDMP: its retention, its requests and their counters.
    Stream,
    /// One [`Part::Text`] of JSON.
    Json,
    /// The [`Part::Chunk`]s of a Bloom filter: its header, then all its bits in order.
    Bloom,
}

/// The id of an entry of a stream: milliseconds, and a sequence number.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Id(pub u64, pub u64);

impl Id {
    /// Reads an id as commands write it.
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

/// What a stream remembers of entries that may be gone.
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
    /// A field of a hash, its value and its deadline.
    Field(&'a [u8], &'a [u8], Option<i64>),
    /// A member of a sorted set and its score.
    Scored(&'a [u8], f64),
    /// An entry of a stream, with fields and values in turn.
    Entry(Id, &'a [&'a [u8]]),
    /// Follows the last entry.
    Counters(Counters),
    /// A group, the last id that it was given, and how many entries it has read.
    Group(&'a [u8], Id, Option<u64>),
    /// A consumer of the last group, and when it was seen.
    Consumer(&'a [u8], i64),
    /// An entry that the last group has not acknowledged. The stream may have lost it.
    Pending {
        /// The entry.
        id: Id,
        /// `None` if XNACK has released the entry. Such entries come in the order of their release.
        consumer: Option<&'a [u8]>,
        /// When it was delivered last.
        delivered_ms: i64,
        /// How often it was delivered.
        times: u64,
    },
    /// The arguments of BF.LOADCHUNK: see [`bloom`](crate::bloom).
    Chunk(u64, &'a [u8]),
    /// For how many seconds a stream remembers a request, and how many of one producer. It is absent if both
    /// have the default of Redis.
    Retention(u64, u64),
    /// A producer, the idempotent id of its XADD, and the entry, which the stream may have lost. The requests
    /// of one producer are neighbours, the oldest first.
    Request(&'a [u8], &'a [u8], Id),
    /// How many requests a stream has ever remembered, and how many were repeated. Absent if both are zero.
    RequestCounters(u64, u64),
    /// The value has the type of this name, which is no [`Kind`], and was passed over.
    Foreign(&'a str),
    /// Something beyond the [limits](crate::limits) was passed over: the value is not complete.
    TooLarge,
}

/// Takes the parts of a value.
pub(crate) type Visit<'a, E> = &'a mut dyn FnMut(Part<'_>) -> Result<(), E>;
