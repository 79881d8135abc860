//! The operating system's metrics for this process, under the names that Prometheus's own libraries use.

use super::{Figure, Kind, Page};
use crate::usage;

const TOTALS: &[Figure<usage::DetailedUsage>] = &[
    (
        "process_cpu_seconds_total",
        "CPU time, user and system.",
        |usage| (usage.basic.cpu_user_us + usage.basic.cpu_system_us) as f64 / 1e6,
    ),
    (
        "kvorum_event_loop_cpu_seconds_total",
        "CPU time of the thread that runs the event loop.",
        |usage| usage.event_loop_us as f64 / 1e6,
    ),
];

const NOW: &[Figure<usage::DetailedUsage>] = &[
    (
        "process_resident_memory_bytes",
        "Resident memory.",
        |usage| usage.basic.memory_bytes as f64,
    ),
    (
        "process_virtual_memory_bytes",
        "Address space in use.",
        |usage| usage.virtual_bytes as f64,
    ),
    ("process_threads", "Threads.", |usage| usage.threads as f64),
    ("process_open_fds", "Open files and sockets.", |usage| {
        usage.open_files as f64
    }),
    (
        "process_max_fds",
        "Most open files and sockets that the system allows.",
        |usage| usage.open_files_max as f64,
    ),
    (
        "process_start_time_seconds",
        "When the process began, in Unix time.",
        |usage| usage.start_seconds,
    ),
];

/// Writes the process's current metrics. Reads system files, so do not call it on the event loop.
pub fn write(page: &mut Page) {
    let usage = usage::whole();
    page.figures(Kind::Counter, TOTALS, &usage);
    page.figures(Kind::Gauge, NOW, &usage);
    super::tls::write(page);
    let version = env!("CARGO_PKG_VERSION");
    page.family(
        "kvorum_build_info",
        "The version of the binary; always 1.",
        Kind::Gauge,
    );
    page.sample("kvorum_build_info", &[("version", version)], 1);
}
