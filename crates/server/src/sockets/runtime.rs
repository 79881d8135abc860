//! The runtime of a thread that serves sockets in turns.
//!
//! The driver runs last because tokio's run queue is first in, first out: a reading task wakes the driver,
//! and so puts it behind every socket that the same poll found ready. For this the runtime must be a
//! `LocalRuntime` (a `LocalSet` is a second scheduler, which stops after 61 tasks) and must not poll for new
//! events in the middle of a turn (`event_interval`). A test counts turns, so that a change in tokio's
//! behaviour is noticed.

use std::io;

use tokio::runtime::{Builder, LocalOptions, LocalRuntime};

/// The number of tasks that tokio runs before it polls for new events by itself: more than a turn has.
const EVENT_INTERVAL: u32 = 1024;

/// Builds the single-threaded runtime that a socket loop needs.
pub(crate) fn runtime() -> io::Result<LocalRuntime> {
    Builder::new_current_thread()
        .enable_all()
        .event_interval(EVENT_INTERVAL)
        // A task that another thread woke runs first; behind the driver it would cause an empty turn.
        .global_queue_interval(1)
        .build_local(LocalOptions::default())
}

/// Runs a driver to its end, as a task. The future of `block_on` is not in the run queue: tokio polls the
/// kernel for events once more before each poll of it.
pub(crate) async fn run_driver<T: 'static>(
    driver: impl Future<Output = T> + 'static,
) -> io::Result<T> {
    Ok(tokio::task::spawn_local(driver).await?)
}
