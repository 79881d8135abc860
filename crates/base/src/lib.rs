//! The lowest crate: utilities that two independent crates both need, and none of the project's own logic.
//!
//! - [`ids`]: one type per kind of number, so that a term is never passed where an index belongs;
//! - [`planted`]: bugs on purpose, which only a build for the simulator can have;
//! - [`containment`]: panics that fail only one request;
//! - [`prng`]: the only source of randomness in the pure crates, seeded and handed in;
//! - [`cursor`]: reading binary formats without panics;
//! - [`crc`]: CRC32C, with a seed;
//! - [`name`]: internal key names, which include the database;
//! - [`size`]: numbers of bytes as operators write them;
//! - [`slot`]: key to slot, as every Redis Cluster client computes it;
//! - [`slots`]: sets of slots;
//! - [`texts`]: long texts that a log or a link carries only once;
//! - [`words`]: counts in messages for people;
//! - [`script`]: scenarios as readable text files with their expected traces (for tests).

pub mod containment;
pub mod crc;
pub mod cursor;
pub mod ids;
pub mod name;
pub mod planted;
pub mod prng;
pub mod receipt;
pub mod script;
pub mod size;
pub mod slot;
pub mod slots;
pub mod texts;
pub mod words;

pub use cursor::{Malformed, Reader};
pub use ids::{
    ClusterId, ConnId, Epoch, GroupId, Index, MoveId, NodeId, ReplicaId, SessionId, Slot, Term,
    UnixMillis,
};
pub use planted::{Bug, Planted};
pub use prng::Prng;
pub use slots::SlotSet;
