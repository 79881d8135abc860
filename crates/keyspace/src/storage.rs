//! Keys in memory: entries, the directory that holds them, and counters for each slot.

pub(crate) mod cow;
pub(crate) mod directory;
pub(crate) mod entry;
pub(crate) mod slots;
