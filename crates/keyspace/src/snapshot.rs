//! Copies of the state: whole for snapshots ([`view`]), and as diffs for slot moves ([`frozen`], [`delta`]).

pub(crate) mod delta;
pub(crate) mod frozen;
pub(crate) mod view;
