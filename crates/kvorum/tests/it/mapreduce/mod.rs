//! `kvorum mr` with real processes.

mod cluster;
mod keys;
mod local;
mod tables;
