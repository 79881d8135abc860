//! When a node gives freed memory back to the system.
//!
//! Left alone, mimalloc does that a second after each free, on the thread that frees next. A busy node frees
//! old entries and views all the time, and needs as much again at once. Each return breaks up huge pages that
//! also hold keys, so lookups get slower. And the event loop waits for each new page: in a virtual machine,
//! for up to tens of milliseconds.
//!
//! So a node keeps freed memory while clients use the node, up to a bound. A background thread returns the
//! memory beyond that bound, beyond a tighter one when the clients pause, and all of it when the node is
//! idle.
//!
//! The remaining memory is in use, or lies between data in nearly empty pages. If there is much of it, the
//! thread has the node [compact](fragmentation) its data.
//!
//! Views and fragmentation are not counted as data, and can double the process's size. So near the system's
//! limit for the process, the thread makes the node refuse more data: `OOM` is better than being killed. It
//! also reports the process's overhead, which determines how much memory requests may use.

mod fragmentation;

use std::ffi::c_long;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use kvorum_node::limits::LOG_CACHE_BYTES;
use kvorum_node::{Compactions, Status};
use libmimalloc_sys::{
    mi_collect, mi_option_arena_max_object_size, mi_option_arena_purge_immediate_size,
    mi_option_arena_purge_min_size, mi_option_purge_delay, mi_option_set_default,
};

use crate::control::lock;
use crate::mail::Mail;
use crate::memory;
use crate::usage::{self, Usage};
use fragmentation::{Fragmentation, Sample};

/// The delay before mimalloc returns freed memory to the system: a day. With the setting "never", mimalloc
/// would also ignore explicit requests to return it.
const PURGE_DELAY_MS: c_long = 86_400_000;
/// The smallest free range that is returned: one mimalloc page. By default only whole huge pages are, and a
/// few live keys in each would keep all memory resident.
const PURGE_KIB_MIN: c_long = 64;
/// Allocations above this size get their own memory mapping, and so go back to the system when freed.
/// Otherwise, a long reply that reserves more memory than it fills would keep freed pages resident.
const ARENA_OBJECT_KIB_MAX: c_long = 64 << 10;
/// The memory overhead (resident bytes that are not data) is reported as its minimum over the last one or two
/// periods of this many seconds, so that short peaks do not count.
const OVERHEAD_SECONDS: u32 = 5;
/// Added to the measured memory overhead, to cover the binary's code, the kernel's buffers, and freed memory
/// that has not been returned to the system yet.
const RESERVE_BYTES: u64 = 64 << 20;
/// A process with less memory than this disables huge pages, which would cost it about 60 MiB.
const HUGE_PAGES_BYTES_MIN: u64 = 1 << 30;
/// The memory that a busy process may keep for snapshots and buffers. It is allowed on top of 1.5 times the
/// data size and the recent log entries.
const SLACK_BYTES: u64 = 192 << 20;
/// A second is quiet if it has fewer commands than this. Monitoring never stops, so zero would not work.
const BUSY_COMMANDS: u64 = 100;
/// A node counts as idle after this many quiet seconds. The kernel takes minutes to rebuild huge pages, so a
/// shorter pause between two bursts of writes must not count.
const REST_SECONDS: u32 = 300;
/// After this many seconds of little traffic, free memory is returned to the system, if the process's size
/// exceeds 9/8 of its data size plus `PAUSE_SLACK_BYTES`.
const PAUSE_SECONDS: u32 = 2;
const PAUSE_SLACK_BYTES: u64 = 24 << 20;
/// At this percentage of the available memory, the process returns all free memory to the system. At
/// `EXHAUSTED_PERCENT` it refuses more data.
const TIGHT_PERCENT: u64 = 75;
const EXHAUSTED_PERCENT: u64 = 88;
/// An upper bound on the rate at which a process's memory grows.
const GROWTH_BYTES_PER_MS: u64 = 4 << 20;
/// How much the process can grow unnoticed if its memory-watching thread gets no CPU for 250 ms.
const OUTRUN_BYTES: u64 = 250 * GROWTH_BYTES_PER_MS;

/// The event loop's latest report of its activity and its data size.
#[derive(Clone, Copy, Default, Debug)]
struct Demand {
    /// The commands received or applied since the start.
    commands: u64,
    replicas: u64,
    state_bytes: u64,
    state_bytes_max: Option<u64>,
    compactions: Compactions,
    /// Set by the memory thread when clients go quiet, so that the event loop releases its empty mimalloc
    /// pages. No other thread can do that, and mimalloc keeps a page of up to 4 MiB for each size class.
    is_release_due: bool,
}

#[derive(Default, Debug)]
struct Policy {
    commands_before: u64,
    seconds_until_rest: u32,
    /// For how many seconds the node has had few commands, and its data size has stayed within one mebibyte.
    quiet_seconds: u64,
    state_mib_before: u64,
    /// The limit on the cached log entries of all replicas together.
    log_bytes_max: Option<u64>,
}

/// The lowest memory overhead (resident bytes that are not data) in the previous and current sampling period.
#[derive(Default, Debug)]
struct Overhead {
    before: Option<u64>,
    current: Option<u64>,
    seconds: u32,
}

/// The event loop's handle on the memory thread. Dropping it ends the thread.
#[derive(Debug)]
pub(crate) struct Allocator(Arc<Mutex<Demand>>);

impl Allocator {
    #[allow(unsafe_code, reason = "mimalloc has only a C function for this")]
    pub(crate) fn start(nodes_here: u32, send: impl Fn(Mail) + Send + 'static) -> io::Result<Self> {
        for (option, value) in [
            (mi_option_purge_delay, PURGE_DELAY_MS),
            (mi_option_arena_max_object_size, ARENA_OBJECT_KIB_MAX),
            // Smaller allocations wait for the memory thread too.
            (mi_option_arena_purge_immediate_size, ARENA_OBJECT_KIB_MAX),
            (mi_option_arena_purge_min_size, PURGE_KIB_MIN),
        ] {
            // SAFETY: The option exists, and nothing else sets one. Other threads read either the old or the
            // new value.
            unsafe { mi_option_set_default(option, value) };
        }
        let demand = Arc::new(Mutex::new(Demand::default()));
        let (told, mut policy) = (Arc::downgrade(&demand), Policy::default());
        policy.log_bytes_max = Some(memory::buffer_bytes(nodes_here));
        let thread = std::thread::Builder::new().name("kvorum-memory".to_owned());
        thread.spawn(move || {
            let (available, mut is_exhausted) = (memory::of_process(nodes_here), false);
            let (mut fragmentation, had_huge_pages) = (Fragmentation::default(), has_huge_pages());
            let mut overhead = Overhead::default();
            while let Some(told) = told.upgrade() {
                let demand = *lock(&told);
                // `usage::now` allocates, and this thread must have allocated before it calls `collect`:
                // mimalloc otherwise ignores the call.
                if policy.gives_back(demand, usage::now().memory_bytes) {
                    collect(true);
                }
                let sample = Sample {
                    resident_bytes: usage::now().memory_bytes,
                    state_bytes: demand.state_bytes,
                    slack_bytes: u64::from(policy.is_busy()) * demand.slack_bytes(),
                    compactions: demand.compactions,
                };
                if fragmentation.needs_pass(sample, resident_after_collecting) {
                    send(Mail::Compact);
                }
                if had_huge_pages {
                    allow_huge_pages(fragmentation.allows_huge_pages());
                }
                lock(&told).is_release_due |= policy.begins_pause();
                let second = Instant::now();
                while second.elapsed() < Duration::from_secs(1) {
                    let (usage, pause) = check(available);
                    overhead.note(usage.anonymous_bytes.saturating_sub(demand.state_bytes));
                    let percent = percent_of(usage.memory_bytes, available);
                    if std::mem::replace(&mut is_exhausted, percent >= EXHAUSTED_PERCENT)
                        != is_exhausted
                    {
                        send(Mail::MemoryExhausted(is_exhausted));
                    }
                    std::thread::sleep(pause);
                }
                send(Mail::MemoryOverhead(overhead.end_second() + RESERVE_BYTES));
            }
        })?;
        Ok(Self(demand))
    }

    pub(crate) fn follow(&self, status: &Status, compactions: Compactions) {
        let demand = Demand {
            commands: status.counters.commands + status.counters.commands_applied,
            replicas: status.groups.len() as u64,
            state_bytes: status.groups.iter().map(|group| group.memory_bytes).sum(),
            state_bytes_max: status.memory_bytes_max,
            compactions,
            is_release_due: false,
        };
        // After a compaction, release this thread's empty pages before the memory thread measures the result.
        // If other threads have freed a page's blocks, mimalloc keeps the page until its owning thread calls
        // `collect`.
        if lock(&self.0).compactions != compactions {
            collect(false);
        }
        if std::mem::replace(&mut *lock(&self.0), demand).is_release_due {
            collect(false);
        }
    }
}

/// Disables huge pages if memory is small and `MIMALLOC_ALLOW_THP` is unset. Call it before threads start.
pub(crate) fn choose_page_size(nodes_here: u32) {
    if memory::of_process(nodes_here) < HUGE_PAGES_BYTES_MIN
        && std::env::var_os("MIMALLOC_ALLOW_THP").is_none()
    {
        allow_huge_pages(false);
    }
}

/// Returns freed memory to the system, if memory is tight. Call it before a long command runs on another
/// thread. That command's large allocations cannot reuse the freed blocks. So, though it may use all free
/// memory, it could exhaust a small process before the memory-watching thread notices.
pub(crate) fn prepare_for_long_step(available: u64) {
    if available.saturating_sub(usage::now().memory_bytes) < OUTRUN_BYTES {
        collect(true);
    }
}

/// Releases the empty pages of this thread. `gives_back` also returns all free memory to the system.
#[allow(unsafe_code, reason = "mimalloc has only a C function for this")]
fn collect(gives_back: bool) {
    // SAFETY: Any thread may call it at any time. It touches only memory that is free.
    unsafe { mi_collect(gives_back) };
}

/// Whether the process may get transparent huge pages. An operator can turn them off before the start.
#[cfg(target_os = "linux")]
fn has_huge_pages() -> bool {
    rustix::thread::transparent_huge_pages_are_disabled() == Ok(false)
}

/// Turns new transparent huge pages on or off, for all threads. A failure only costs memory.
#[cfg(target_os = "linux")]
fn allow_huge_pages(are_allowed: bool) {
    if are_allowed != has_huge_pages() {
        let _ = rustix::thread::disable_transparent_huge_pages(!are_allowed);
    }
}

#[cfg(not(target_os = "linux"))]
fn has_huge_pages() -> bool {
    false
}

#[cfg(not(target_os = "linux"))]
fn allow_huge_pages(_: bool) {}

fn resident_after_collecting() -> u64 {
    collect(true);
    usage::now().memory_bytes
}

fn percent_of(resident: u64, available: u64) -> u64 {
    resident / (available / 100).max(1)
}

/// Returns the process's memory usage and the delay until the next poll. Releases free memory near the limit.
fn check(available: u64) -> (Usage, Duration) {
    let mut usage = usage::now();
    if percent_of(usage.memory_bytes, available) >= TIGHT_PERCENT {
        collect(true);
        usage = usage::now();
    }
    let pause_ms = available.saturating_sub(usage.memory_bytes) / GROWTH_BYTES_PER_MS;
    (usage, Duration::from_millis(pause_ms.clamp(20, 1000)))
}

impl Overhead {
    fn note(&mut self, bytes: u64) {
        self.current = Some(self.current.map_or(bytes, |least| least.min(bytes)));
    }

    /// Returns the recent minimum of the resident bytes that are not data. Call it once a second.
    fn end_second(&mut self) -> u64 {
        let least = self.before.into_iter().chain(self.current).min();
        self.seconds += 1;
        if self.seconds.is_multiple_of(OVERHEAD_SECONDS) {
            self.before = self.current.take();
        }
        least.unwrap_or(0)
    }
}

impl Demand {
    /// Returns the extra memory allowed for copy-on-write snapshots and buffers. It is capped at a quarter of
    /// the data limit, because on a small machine the whole process gets only twice that limit (`memory.rs`).
    fn slack_bytes(&self) -> u64 {
        SLACK_BYTES.min(self.state_bytes_max.unwrap_or(u64::MAX) / 4)
    }
}

impl Policy {
    fn is_busy(&self) -> bool {
        REST_SECONDS - self.seconds_until_rest < PAUSE_SECONDS
    }

    /// Returns true if the node has just gone quiet: the last second was the first with hardly any commands.
    fn begins_pause(&self) -> bool {
        self.quiet_seconds == 1
    }

    /// Decides whether to return free memory to the system. Call it once a second.
    fn gives_back(&mut self, demand: Demand, resident_bytes: u64) -> bool {
        let before = std::mem::replace(&mut self.commands_before, demand.commands);
        self.seconds_until_rest = match demand.commands.saturating_sub(before) {
            BUSY_COMMANDS.. => REST_SECONDS,
            _ => self.seconds_until_rest.saturating_sub(1),
        };
        let state_mib = demand.state_bytes >> 20;
        let is_resized = std::mem::replace(&mut self.state_mib_before, state_mib) != state_mib;
        self.quiet_seconds = match is_resized || self.seconds_until_rest == REST_SECONDS {
            true => 0,
            false => self.quiet_seconds + 1,
        };
        let log_bytes =
            (demand.replicas * LOG_CACHE_BYTES).min(self.log_bytes_max.unwrap_or(u64::MAX));
        let bound = match self.is_busy() {
            true => demand.state_bytes / 2 * 3 + log_bytes + demand.slack_bytes(),
            false => demand.state_bytes / 8 * 9 + PAUSE_SLACK_BYTES,
        };
        self.seconds_until_rest == 0 || resident_bytes > bound
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_busy_node_keeps_memory_within_its_bound() {
        let gives_back = |state: u64, limit: Option<u64>, resident: u64| {
            let demand = Demand {
                commands: BUSY_COMMANDS,
                replicas: 1,
                state_bytes: state * MIB,
                state_bytes_max: limit.map(|limit| limit * MIB),
                ..Demand::default()
            };
            Policy::default().gives_back(demand, resident * MIB)
        };
        assert!(!gives_back(1000, None, 1756));
        assert!(gives_back(1000, None, 1757));
        assert!(!gives_back(128, Some(128), 288));
        assert!(gives_back(128, Some(128), 289));
    }

    #[test]
    fn a_pause_gives_back_what_a_fill_has_left() {
        let mut policy = Policy::default();
        let demand = Demand {
            commands: BUSY_COMMANDS,
            state_bytes: 800 * MIB,
            ..Demand::default()
        };
        let answers = [1000, 1000, 1000, 925, 924].map(|mib| policy.gives_back(demand, mib * MIB));
        assert_eq!(answers, [false, false, true, true, false]);
    }

    #[test]
    fn a_node_rests_until_clients_come_and_after_they_have_gone() {
        let (mut policy, mut demand) = (Policy::default(), Demand::default());
        let mut second = |commands| {
            demand.commands += commands;
            policy.gives_back(demand, MIB)
        };
        assert!(second(5));
        assert!(!second(BUSY_COMMANDS));
        assert!((1..REST_SECONDS).all(|_| !second(5)));
        assert!(second(5));
    }

    #[test]
    fn the_overhead_ignores_a_peak_and_follows_a_lasting_rise() {
        let mut overhead = Overhead::default();
        let mut second = |bytes| {
            overhead.note(bytes);
            overhead.end_second()
        };
        assert_eq!([100, 400, 400, 90].map(&mut second), [100, 100, 100, 90]);
        assert_eq!([200; 7].map(&mut second), [90, 90, 90, 90, 90, 90, 200]);
    }

    #[test]
    #[allow(unsafe_code, reason = "mimalloc has only a C function for this")]
    fn the_options_have_their_documented_defaults() {
        for (option, default) in [
            (mi_option_purge_delay, 1000),
            (mi_option_arena_max_object_size, 2 << 20),
        ] {
            // SAFETY: The option exists, and no test here sets one.
            assert_eq!(unsafe { libmimalloc_sys::mi_option_get(option) }, default);
        }
    }
}
