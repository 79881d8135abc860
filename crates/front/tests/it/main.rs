//! The front end against a cluster in memory: many shards, moves, failovers, broken links, from a seed.

#[macro_use]
mod setup;

mod cluster;
mod histories;
mod listening;
mod planted;
mod scenes;
mod transactions;
mod waiting;
mod world;
