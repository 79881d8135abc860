//! The process's resource usage, as Linux reports it in `/proc`. No state depends on it.
//!
//! Where a file does not read as expected the figure is 0.

use std::fs;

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
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let used = |path| cpu_times(&read(path)).map_or(0, |(user, system)| user + system);
    Times {
        thread_us: used("/proc/thread-self/stat"),
        process_us: used("/proc/self/stat"),
        idle_us: idle_time(&read("/proc/stat")),
    }
}

pub(crate) fn now() -> Usage {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    basic(&status, &stat)
}

/// Returns the detailed usage. It takes longer the more files are open.
pub(crate) fn whole() -> DetailedUsage {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let boot = fs::read_to_string("/proc/stat").unwrap_or_default();
    let first = fs::read_to_string(format!("/proc/self/task/{}/stat", std::process::id()))
        .unwrap_or_default();
    let files = fs::read_dir("/proc/self/fd").map_or(0, Iterator::count) as u64;
    DetailedUsage {
        basic: basic(&status, &stat),
        virtual_bytes: kib_of(&status, "VmSize:").unwrap_or_default(),
        threads: number_of(&status, "Threads:").unwrap_or_default(),
        event_loop_us: cpu_times(&first).map_or(0, |(user, system)| user + system),
        // One of the open files was this directory listing itself.
        open_files: files.saturating_sub(1),
        open_files_max: getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
        start_seconds: start_seconds(&boot, &stat).unwrap_or_default(),
    }
}

fn basic(status: &str, stat: &str) -> Usage {
    let machine = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let (cpu_user_us, cpu_system_us) = cpu_times(stat).unwrap_or_default();
    Usage {
        memory_bytes: kib_of(status, "VmRSS:").unwrap_or_default(),
        anonymous_bytes: kib_of(status, "RssAnon:").unwrap_or_default(),
        machine_memory_bytes: kib_of(&machine, "MemTotal:").unwrap_or_default(),
        cpu_user_us,
        cpu_system_us,
    }
}

fn line_of<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name))
}

fn number_of(text: &str, name: &str) -> Option<u64> {
    line_of(text, name)?.trim().parse().ok()
}

/// Parses the kibibytes on the line that begins with `name`, and returns bytes.
fn kib_of(status: &str, name: &str) -> Option<u64> {
    let line = line_of(status, name)?.trim().strip_suffix("kB")?;
    Some(line.trim().parse::<u64>().ok()? * 1024)
}

/// Returns the fields of a `stat` file from the third on. The second, the process name, may hold spaces.
fn fields(stat: &str) -> Option<impl Iterator<Item = &str>> {
    let (_, behind_name) = stat.rsplit_once(')')?;
    Some(behind_name.split_whitespace())
}

/// Returns the user and system CPU time in microseconds: fields 14 and 15 of a `stat` file.
fn cpu_times(stat: &str) -> Option<(u64, u64)> {
    let mut fields = fields(stat)?.skip(11);
    let mut time = || Some(fields.next()?.parse::<u64>().ok()? * MICROSECONDS_PER_TICK);
    Some((time()?, time()?))
}

/// Returns the idle time plus the I/O wait time of all cores, from `/proc/stat`.
fn idle_time(machine: &str) -> Option<u64> {
    let mut times = line_of(machine, "cpu ")?.split_whitespace().skip(3);
    let mut time = || times.next()?.parse::<u64>().ok();
    Some((time()? + time()?) * MICROSECONDS_PER_TICK)
}

/// Returns the process's start in Unix seconds: the boot time, plus the ticks in field 22 of `stat`.
fn start_seconds(boot: &str, stat: &str) -> Option<f64> {
    let ticks: u64 = fields(stat)?.nth(19)?.parse().ok()?;
    Some(number_of(boot, "btime ")? as f64 + ticks as f64 / TICKS_PER_SECOND as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_found() {
        let status = "Name:\tkvorum\nVmRSS:\t    1234 kB\nThreads:\t3\n";
        assert_eq!(kib_of(status, "VmRSS:"), Some(1234 * 1024));
        assert_eq!(number_of(status, "Threads:"), Some(3));
        let stat = "7 (a b) c) S 1 7 7 0 -1 4194560 1 2 3 4 250 31 0 0 20 0 1 0 550 6 7";
        assert_eq!(cpu_times(stat), Some((2_500_000, 310_000)));
        assert_eq!(cpu_times("7 (x) S 1"), None);
        assert_eq!(idle_time("cpu  9 0 8 70 6 0\ncpu0 1"), Some(760_000));
        assert_eq!(start_seconds("cpu 1\nbtime 1000\n", stat), Some(1005.5));
    }

    #[test]
    fn this_very_process_uses_something() {
        let usage = whole();
        assert!(usage.basic.memory_bytes > 0 && usage.virtual_bytes > 0);
        assert!(usage.threads > 0 && usage.open_files > 2);
        assert!(usage.start_seconds > 1.6e9, "{usage:?}");
    }
}
