//! Processes, disks and networks that fail.

mod behind;
mod crashes;
mod damage;
mod disks;
pub(crate) mod failovers;
mod kills;
mod old_state;
mod panics;
mod partitions;
mod pauses;
mod recovery;
mod replacement;
mod shutdown;
