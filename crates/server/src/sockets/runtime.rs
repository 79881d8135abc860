//! The runtime of a thread that serves sockets in turns.
//!
//! The driver runs last because tokio's run queue is first in, first out: a reading task wakes the driver,
//! and so puts it behind every socket that the same poll found ready. For this the runtime must be a
//! `LocalRuntime` (a `LocalSet` is a second scheduler, which stops after 61 tasks) and must not poll for new
//! events in the middle of a turn (`event_interval`). A test counts turns, so that a change in tokio's
//! behaviour is noticed.

use std::io;

use tokio::runtime::{Builder, LocalOptions, LocalRuntime};

/// How many tasks tokio runs before it forces a poll for I/O. One event-loop iteration runs fewer tasks.
const EVENT_INTERVAL: u32 = 1024;

/// Builds the single-threaded runtime that a socket loop needs.
pub(crate) fn runtime() -> io::Result<LocalRuntime> {
    Builder::new_current_thread()
        .enable_all()
        .event_interval(EVENT_INTERVAL)
        // Run tasks woken by other threads before the loop's main task, to save it an extra iteration.
        .global_queue_interval(1)
        .build_local(LocalOptions::default())
}

/// Runs the event loop's main future as a spawned task. Passed directly to `block_on`, it would cost an extra
/// poll of the kernel for events each time it runs.
pub(crate) async fn run_driver<T: 'static>(
    driver: impl Future<Output = T> + 'static,
) -> io::Result<T> {
    Ok(tokio::task::spawn_local(driver).await?)
}
