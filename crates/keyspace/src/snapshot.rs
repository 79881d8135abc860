//! Copies of the state: whole for snapshots ([`view`], [`load`]), and as differences for slot moves
//! ([`frozen`], [`delta`], [`stage`]).

pub(crate) mod age;
pub(crate) mod delta;
pub(crate) mod frozen;
pub(crate) mod load;
pub(crate) mod stage;
pub(crate) mod view;
