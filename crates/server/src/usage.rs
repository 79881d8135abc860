//! The process's resource usage, as Linux reports it in `/proc`. No state depends on it.
//!
//! Where a file does not read as expected the figure is 0.

use std::fs;

use procfs_core::FromRead;
use procfs_core::process::{Stat, StatM};
use rustix::param::page_size;
use rustix::process::{Resource, getrlimit};

/// The unit of CPU times in `/proc`: hundredths of a second, whatever the kernel's own tick rate.
const TICKS_PER_SECOND: u64 = 100;
const MICROSECONDS_PER_TICK: u64 = 1_000_000 / TICKS_PER_SECOND;

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Usage {
    pub(crate) memory_bytes: u64,
    /// The resident memory that no file backs, and that the kernel therefore cannot drop.
    pub(crate) anonymous_bytes: u64,
    pub(crate) machine_memory_bytes: u64,
    pub(crate) cpu_user_us: u64,
    pub(crate) cpu_system_us: u64,
}

/// [`Usage`], plus the figures that take longer to collect.
#[derive(Clone, Copy, PartialEq, Default, Debug)]
pub(crate) struct DetailedUsage {
    pub(crate) basic: Usage,
    pub(crate) virtual_bytes: u64,
    pub(crate) threads: u64,
    /// The CPU time of the main thread, which runs the event loop.
    pub(crate) event_loop_us: u64,
    pub(crate) open_files: u64,
    pub(crate) open_files_max: u64,
    /// The start time of the process, in Unix seconds.
    pub(crate) start_seconds: f64,
}

/// Cumulative CPU times, in microseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    /// The CPU time of the calling thread.
    pub(crate) thread_us: u64,
    pub(crate) process_us: u64,
    /// The idle time of all cores of the machine.
    pub(crate) idle_us: Option<u64>,
}

pub(crate) fn times() -> Times {
    let machine = numbers("/proc/stat", "cpu ");
    Times {
        thread_us: used_us("/proc/thread-self/stat"),
        process_us: used_us("/proc/self/stat"),
        idle_us: machine.map(|[_, _, _, idle, io_wait]| (idle + io_wait) * MICROSECONDS_PER_TICK),
    }
}

pub(crate) fn now() -> Usage {
    let mut usage = Usage::default();
    if let Ok(stat) = Stat::from_file("/proc/self/stat") {
        usage.cpu_user_us = stat.utime * MICROSECONDS_PER_TICK;
        usage.cpu_system_us = stat.stime * MICROSECONDS_PER_TICK;
    }
    if let Ok(pages) = StatM::from_file("/proc/self/statm") {
        usage.memory_bytes = pages.resident * page_size() as u64;
        usage.anonymous_bytes = pages.resident.saturating_sub(pages.shared) * page_size() as u64;
    }
    if let Some([kib]) = numbers("/proc/meminfo", "MemTotal:") {
        usage.machine_memory_bytes = kib * 1024;
    }
    usage
}

/// Returns the detailed usage. It takes longer the more files are open.
pub(crate) fn whole() -> DetailedUsage {
    let files = fs::read_dir("/proc/self/fd").map_or(0, Iterator::count) as u64;
    let mut usage = DetailedUsage {
        basic: now(),
        event_loop_us: used_us(&format!("/proc/self/task/{}/stat", std::process::id())),
        // One of the open files was this directory listing itself.
        open_files: files.saturating_sub(1),
        open_files_max: getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
        ..DetailedUsage::default()
    };
    if let Ok(stat) = Stat::from_file("/proc/self/stat") {
        usage.virtual_bytes = stat.vsize;
        usage.threads = stat.num_threads as u64;
        if let Some([boot]) = numbers("/proc/stat", "btime ") {
            usage.start_seconds = boot as f64 + stat.starttime as f64 / TICKS_PER_SECOND as f64;
        }
    }
    usage
}

/// Returns the user and system CPU time in a `stat` file.
fn used_us(path: &str) -> u64 {
    Stat::from_file(path).map_or(0, |stat| (stat.utime + stat.stime) * MICROSECONDS_PER_TICK)
}

/// Returns the first numbers on the line of a file that begins with `name`. `procfs_core` would refuse the
/// whole file if it lacked a line that kvorum does not need.
fn numbers<const N: usize>(path: &str, name: &str) -> Option<[u64; N]> {
    let text = fs::read_to_string(path).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    let numbers = line.split_whitespace().map_while(|word| word.parse().ok());
    Vec::from_iter(numbers).first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_found_by_the_name_of_their_line() {
        let dir = crate::testing::TempDir::new("usage");
        let path = dir.path().join("stat");
        fs::write(&path, "cpu0 1\ncpu  9 0 8 70 6 0\nMemTotal:   1234 kB\n").expect("a file");
        let path = path.to_str().expect("UTF-8");
        assert_eq!(numbers(path, "cpu "), Some([9, 0, 8, 70, 6]));
        assert_eq!(numbers(path, "MemTotal:"), Some([1234]));
        assert_eq!(numbers::<2>(path, "MemTotal:"), None);
        assert_eq!(numbers::<1>(path, "btime "), None);
    }

    #[test]
    fn this_very_process_uses_something() {
        let usage = whole();
        let Usage {
            anonymous_bytes,
            memory_bytes,
            ..
        } = usage.basic;
        assert!(
            (1 << 16..memory_bytes).contains(&anonymous_bytes),
            "{usage:?}"
        );
        assert!(usage.basic.machine_memory_bytes > memory_bytes && usage.virtual_bytes > 0);
        assert!(usage.threads > 0 && usage.open_files > 2);
        assert!(usage.start_seconds > 1.6e9, "{usage:?}");
    }
}
