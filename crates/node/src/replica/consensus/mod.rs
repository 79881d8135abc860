//! What a replica does around Raft: when it takes messages in, and how long it keeps entries.

pub(crate) mod intake;
pub(crate) mod retention;
