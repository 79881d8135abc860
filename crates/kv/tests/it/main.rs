//! What the crate promises, from outside.

mod support;

mod bounds;
mod budget;
mod bursts;
mod changes;
mod collections;
mod commands_md;
mod compaction;
mod databases;
mod determinism;
mod documents;
mod dump;
mod fields;
mod filters;
mod first_level;
mod functions;
mod garbage;
mod headroom;
mod loading;
mod loan_walk;
mod loans;
mod long_strings;
mod model;
mod moving;
mod noted_calls;
mod order;
#[cfg(any(debug_assertions, feature = "planted"))]
mod planted;
mod polls;
mod ranges;
mod released;
mod remote;
mod scan_pages;
mod scripting;
mod scripts;
mod serving;
#[cfg(any(debug_assertions, feature = "planted"))]
mod speculation;
mod streams;
mod whole;
mod work;
