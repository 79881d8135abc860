//! Jobs on tables: the apps [`group`] and [`join`].
//!
//! The flags ([`query`], [`filter`]) name columns. Before any task runs, the job detects each input's layout
//! ([`detect`]), samples its first rows ([`sample`]), and records what it found ([`plan`]). So all tasks read
//! a file in the same way, and a wrong name is refused immediately. A map reads rows ([`read`], [`fields`],
//! [`totals`]), whose cells are texts, keys, numbers, dates or missing ([`row`], [`key`], [`notation`],
//! [`dates`], [`nulls`]). A reduce writes them ([`output`]).

mod dates;
mod detect;
mod fields;
mod filter;
pub(crate) mod group;
pub(crate) mod join;
mod key;
pub(crate) mod names;
pub(crate) mod notation;
pub(crate) mod nulls;
pub(crate) mod output;
pub(crate) mod plan;
pub(crate) mod profile;
pub(crate) mod query;
pub(crate) mod read;
pub(crate) mod row;
mod sample;
pub(crate) mod totals;
