//! The default memory limit for data.
//!
//! Without a limit one client can have the process killed: a command of twenty bytes allocates 32 MiB. Half
//! of the available memory leaves room for the process itself, which takes up to 1.8 times the bytes that are
//! counted. Available is the machine's memory, or what the control group allows. The nodes of one machine
//! divide it by `--nodes-here`.

use kvorum_node::limits::BUFFER_DIVISOR;

use crate::{cgroups, usage};

/// The default memory limit is rounded to a multiple of this, so that it is the same after a reboot. A
/// machine's memory varies by a few kilobytes, and each change would be reported to the shard manager.
const STEP_BYTES: u64 = 64 << 20;

/// The memory that a small node needs besides its data: binary, buffers, and a log segment read at startup.
const BASE_BYTES: u64 = 128 << 20;

/// Returns the memory that the system gives this process; `None` if nothing is known of it.
fn available() -> Option<u64> {
    let machine = Some(usage::now().machine_memory_bytes).filter(|bytes| *bytes > 0);
    machine.into_iter().chain(cgroups::memory_bytes()).min()
}

/// Returns the default memory limit for data, for each of the `nodes_here` nodes on this machine.
pub(crate) fn share(nodes_here: u32) -> Option<u64> {
    Some(part(available()?, nodes_here))
}

/// Returns the machine's memory divided by `nodes_here`, but at least `2 * BASE_BYTES` if there is that much.
pub(crate) fn of_process(nodes_here: u32) -> u64 {
    available().map_or(u64::MAX, |bytes| {
        (bytes / u64::from(nodes_here)).max(bytes.min(2 * BASE_BYTES))
    })
}

/// Returns a node's byte limit for each kind of buffer: see [`kvorum_node::Config::buffer_bytes`].
pub(crate) fn buffer_bytes(nodes_here: u32) -> u64 {
    available().map_or(u64::MAX, |bytes| {
        bytes / u64::from(nodes_here) / BUFFER_DIVISOR
    })
}

fn part(bytes: u64, nodes_here: u32) -> u64 {
    let own = bytes / u64::from(nodes_here.max(1));
    let part = (own / 2).min(own.saturating_sub(BASE_BYTES) / 9 * 5);
    (part / STEP_BYTES).max(1) * STEP_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_of_one_machine_share_half_of_it() {
        assert_eq!(part(8 << 30, 1), 4 << 30);
        assert_eq!(part((8 << 30) + 12_345, 2), 2 << 30);
        assert_eq!(part(512 << 20, 1), 192 << 20);
        assert_eq!(part(100 << 20, 3), STEP_BYTES);
        assert!(share(1).is_some_and(|bytes| bytes >= STEP_BYTES));
    }
}
