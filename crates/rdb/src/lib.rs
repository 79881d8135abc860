//! The files of Redis and Valkey: RDB is read and written, AOF is read.
//!
//! No value is held whole. It is streamed as a sequence of [`Part`]s, the same for all its encodings.
//!
//! - [`Reader`] walks over the keys of an RDB file, and [`Writer`] makes one.
//! - [`read_value`] and [`ValueWriter`] are the codec of one value. They need no file around it:
//!   [`open_payload`] finds the value in a payload of DUMP, and [`payload_of_value`] makes one.
//! - [`aof`] reads manifests and commands.
//!
//! A version only selects the meaning of the type bytes: that of Redis below 80, and that of Valkey from
//! there on. A newer version is read as far as its types are known.
//!
//! Replicas read payloads in apply. So a change to the input that the codec accepts, or to the parts that it
//! returns, needs a new level.
//!
//! The crate opens no file and reads no clock. The caller hands in the bytes, and checks the expiry times.
//! The reader does not look for members or keys that occur twice, since that takes memory for all of them.

pub mod aof;
pub mod bloom;
mod cbor;
mod code;
mod error;
mod input;
pub mod limits;
mod lzf;
mod module;
mod output;
mod packed;
mod part;
mod payload;
mod reader;
mod stream;
mod template;
mod value;
mod value_writer;
mod writer;

pub use code::RETENTION;
pub use error::Error;
pub use packed::Dialect;
pub use part::{Counters, EXPIRING_SET, Id, Kind, Part};
pub use payload::{
    is_early_payload, is_payload, libraries_in, open_payload, payload_of_libraries,
    payload_of_value, read_value_within, seal_payload,
};
pub use reader::{Item, Key, Reader, is_rdb};
pub use value::{Encoding, read_value};
pub use value_writer::ValueWriter;
pub use writer::{Version, Writer};
