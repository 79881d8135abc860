//! The limits on calls in [`Dialect::Full`](crate::Dialect::Full). Scripts can observe each of them.

/// The deepest stack of Lua calls, in the script itself and in each coroutine, as in Redis. One more fails
/// with "stack overflow".
pub(crate) const CALLS_MAX: usize = 16_383;

/// The deepest nesting of calls from Rust into Lua and of running coroutines, as in Redis. Each uses the
/// thread's stack. One more fails with "C stack overflow".
pub(crate) const NESTED_CALLS_MAX: u32 = 200;

/// The bytes of call frames that each call from Rust into Lua may use without a charge to the script's memory
/// limit. Charges are never refunded, so a loop around `pcall` would otherwise exhaust the limit. The frames
/// of coroutines are always charged, since there can be many coroutines.
pub(crate) const UNCOUNTED_CHAIN_BYTES_MAX: usize = 32 << 10;
