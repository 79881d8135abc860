//! Clients: what arrives on their connections, and who answers it.
//!
//! - [`connections`]: one entry a connection, and the table of them;
//! - [`gate`]: the door: known? allowed? whose? then to a group, to another node, or to wait;
//! - [`gather`]: commands that concern every group led here;
//! - [`pause`]: CLIENT PAUSE;
//! - [`transactions`]: MULTI, WATCH and EXEC;
//! - [`held`]: requests that wait for a primary;
//! - [`lines`]: who waits for which keys, in line;
//! - [`blocking`]: how they come there, and are tried again;
//! - [`messages`]: messages to whoever listens;
//! - [`scripts`]: what nodes tell each other of scripts, and what these leave to be done;
//! - [`key_events`]: what becomes of keys, as messages;
//! - [`links`]: the connections of routers, and requests about slots instead of keys;
//! - [`long`]: reads that take long, a little in each turn;
//! - [`local`]: commands that the node answers by itself;
//! - [`config_command`], [`info`]: these commands; what a router has as well is in [`kvorum_clients`];
//! - [`face`]: the face of a Redis Cluster.

mod admission;
pub(crate) mod blocking;
pub(crate) mod config_command;
pub(crate) mod connections;
pub(crate) mod face;
pub(crate) mod gate;
pub(crate) mod gather;
pub(crate) mod held;
pub(crate) mod info;
mod key_events;
pub(crate) mod lines;
pub(crate) mod links;
pub(crate) mod local;
pub(crate) mod long;
pub(crate) mod messages;
pub(crate) mod pause;
mod scripts;
pub(crate) mod transactions;
mod views;
