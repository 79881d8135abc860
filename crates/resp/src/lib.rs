//! The Redis protocol: codec and the connection as a state machine. Bytes in, numbered requests out;
//! replies in, in any order; bytes out, in the order of the requests. No socket, no clock.
//!
//! The life of a request: the bytes of one socket read go to [`Connection::next_request_or_reply`] until none
//! are left. Each [`Request`] has a number and [`Args`], which point into the read itself; only a request
//! that is cut by the read's end is copied. The code that has the answer calls [`Connection::reply`] with the
//! number and writes it into [`Replies`], now or many requests later. The bytes that are ready to be sent are
//! in [`Connection::output`].
//!
//! - [`args`], [`input`], [`error`]: from bytes to requests, in either of the two forms (lists of
//!   bulks, and lines), with the errors of Redis to the letter;
//! - [`replies`], [`reason`], [`stored`], [`number`], [`outbuf`]: from calls to bytes, in either version;
//! - [`connection`], [`transaction`]: order, versions, CLIENT REPLY, pushes, the end, the queue;
//! - [`request`], [`answer`], [`covered`]: the other end, for clients;
//! - [`arg_cursor`]: the cursor over the options of a command;
//! - [`peek`]: the keys of requests that are still to come;
//! - [`limits`]: everything that a client could make too large.
//!
//! The shape follows from three goals. *A request costs tens of nanoseconds*: so nothing is allocated and no
//! list of owned arguments is built. *Thousands of connections are idle*: so a connection owns memory only
//! for what is unfinished. *The cut of a stream means nothing*: TCP cuts where it likes, so neither a request
//! nor an error may depend on it, and a request that trickles in is scanned only once.
//!
//! Not here: what commands mean (arity, names, texts of their errors), who may run them, and RESP3
//! attributes and streamed types, which no server sends.

pub mod answer;
pub mod arg_cursor;
pub mod args;
pub mod connection;
pub mod covered;
pub mod error;
mod inline;
pub mod input;
pub mod limits;
mod modes;
pub mod number;
pub mod outbuf;
mod oversize;
mod parse;
pub mod peek;
pub mod reason;
pub mod replies;
pub mod request;
pub mod stored;
pub mod transaction;

pub use arg_cursor::{ArgCursor, BadOption, Keyword};
pub use args::{Args, ArgsBuf};
pub use connection::{Connection, Request};
pub use error::ProtocolError;
pub use input::{Input, Scratch};
pub use limits::{InputLimits, TransactionLimits};
pub use modes::{ReplyMode, is_before};
pub use outbuf::{OutBuf, SHARED_BYTES_MIN};
pub use reason::Reason;
pub use replies::{Outcome, Replies, Version, reserve_within};
pub use stored::{check_stored, is_one_reply, replay, replay_stored, store};
pub use transaction::{QueueFull, Transaction};
