//! Real processes, real sockets, a real disk: few and slow. What the simulator cannot see: flags, exit
//! codes, messages, files, signals.
//!
//! The tests run side by side, each with its own ports and directory, so none may rely on a quiet machine.
//! A test that needs another program is `#[ignore]`d, and fails without it: see `docs/start/test.md`.

mod clients;
mod differential;
mod faults;
mod import;
mod kubernetes;
mod mapreduce;
mod operations;
#[path = "../../../mapreduce/tests/it/packages.rs"]
mod packages;
mod releases;
mod requests;
mod resources;
#[path = "../../../mapreduce/tests/it/s3.rs"]
mod s3;
mod security;
mod support;
mod tls;
mod topology;
mod transactions;
