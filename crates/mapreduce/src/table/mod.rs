//! Jobs on tables: the apps [`group`] and [`join`].
//!
//! The flags ([`query`], [`filter`]) name columns. Before any task runs, the job finds out how each input is
//! written ([`detect`]), looks at its first rows ([`sample`]), and records what it found ([`plan`]). So all
//! tasks read a file in the same way, and a wrong name is refused at once. A map reads rows ([`read`],
//! [`fields`]), whose cells are texts, keys or numbers ([`row`], [`key`], [`notation`]). A reduce writes them
//! ([`output`]).

mod detect;
mod fields;
mod filter;
pub(crate) mod group;
pub(crate) mod join;
mod key;
pub(crate) mod names;
mod notation;
pub(crate) mod output;
pub(crate) mod plan;
pub(crate) mod query;
pub(crate) mod read;
pub(crate) mod row;
mod sample;
