//! The bounds of calls in [`Dialect::Full`](crate::Dialect::Full). Scripts can see each of them.

/// How many calls of the script's functions may be open in the script itself, and in each coroutine: as many
/// as in Redis. One more fails with "stack overflow".
pub(crate) const CALLS_MAX: usize = 16_383;

/// How many nested calls and running coroutines may lie in each other, as in Redis. Each takes room on the
/// thread's stack. One more fails with "C stack overflow".
pub(crate) const NESTED_CALLS_MAX: u32 = 200;

/// How many bytes of frames a nested call has before they count as the script's memory. Freed memory counts
/// too, so a loop around `pcall` would otherwise use it up. Coroutines can be many, and count from the start.
pub(crate) const UNCOUNTED_CHAIN_BYTES_MAX: usize = 32 << 10;
