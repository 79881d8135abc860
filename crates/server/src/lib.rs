//! The shell of nodes and routers: their sockets, files, threads and clocks.
//!
//! The core (`kvorum_node`) is a function from events to effects. What is here brings it the events
//! and carries out the effects, and decides nothing about the data:
//!
//! - [`sockets`]: the loop that serves clients and links, in a node and in a router;
//! - [`event_loop`]: a node in that loop, with its [`peers`] and its `step_threads`;
//! - [`disk`]: the log's segments, syncs, snapshot files, on threads of their own;
//! - [`router`]: a router in that loop;
//! - [`process`]: a node from its settings to its end, and when it is refused;
//! - [`crashes`]: commands that have killed it;
//! - `allocator`: when it gives freed memory back;
//! - [`config`], [`lock`], [`identity`], `cgroups`, `memory`, [`threads`]: what a process is given, and who
//!   it is;
//! - [`secrets`], [`credentials`]: what it proves to others, and what it accepts of them;
//! - [`control`]: the making of a cluster, orders to it, and what is shown of it, on a thread of its own;
//! - `web`, `signals`: what is under that thread, and under the router's;
//! - [`metrics`], [`logs`], `usage`, `processor`: what it says about itself.
//!
//! Three rules hold everywhere here. A failed sync of the log ends the process without
//! another word to anybody. Nothing waits without a bound: queues drop or refuse. And a message to the
//! operator says what to do.

pub mod addresses;
mod allocator;
mod cgroups;
pub mod config;
pub mod control;
pub mod crashes;
pub mod credentials;
pub mod disk;
pub mod event_loop;
pub mod identity;
pub mod lock;
pub mod logs;
pub mod mail;
mod memory;
pub mod metrics;
pub mod peers;
pub mod process;
mod processor;
pub mod router;
pub mod secrets;
mod signals;
pub mod sockets;
mod step_threads;
#[cfg(test)]
pub(crate) mod testing;
pub mod threads;
mod usage;
mod web;
