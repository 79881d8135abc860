//! Tests of the engine from outside of the crate.

mod commands;
mod coordinator;
mod features;
mod inputs;
mod jobs;
mod kills;
mod lab;
mod objects;
mod objects_odd;
mod packages;
mod s3;
mod simulation;
mod tables;
mod tables_office;
mod tables_random;
mod world;
