//! The shell of nodes and routers: their sockets, files, threads and clocks.
//!
//! The core (`kvorum_node`) is a function from events to effects. This crate feeds it the events and carries
//! out the effects, and decides nothing about the data:
//!
//! - [`sockets`]: the loop that serves clients and links, in a node and in a router;
//! - [`event_loop`]: a node in that loop, with its [`peers`] and its `step_threads`;
//! - [`disk`]: the log's segments, syncs, snapshot files, on threads of their own;
//! - [`router`]: a router in that loop;
//! - [`process`]: a node's life from its settings to its exit, and the checks at its start;
//! - [`crashes`]: commands that have crashed the node;
//! - `allocator`: when the node returns freed memory to the system;
//! - [`config`], [`lock`], [`identity`], `cgroups`, `memory`, [`threads`]: settings, identity and resources;
//! - [`secrets`], [`credentials`]: how a process authenticates itself and others;
//! - [`control`]: cluster creation, operators' orders and status pages, on a thread of its own;
//! - `web`, `signals`: the HTTP server and signal handling, for that thread and the router's;
//! - [`metrics`], [`logs`], `audit`, `usage`, `cpu`: what a process reports about itself.
//!
//! Three rules hold everywhere here. A failed sync of the log ends the process without another message to any
//! client or peer. Nothing waits without a bound: queues drop or refuse. And a message to the operator says
//! what to do.

pub mod addresses;
mod allocator;
mod audit;
mod cgroups;
pub mod config;
pub mod control;
mod cpu;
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
