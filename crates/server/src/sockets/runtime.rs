//! The runtime of a thread that serves sockets in turns.
//!
//! That the driver runs last follows from the order of tokio's run queue, which is first in, first out:
//! a reading task wakes the driver, and so puts it behind every socket found ready with its own. For
//! this the runtime must be a `LocalRuntime` (a `LocalSet` is a second scheduler, which stops after 61
//! tasks) and must not look for new events in the middle of a turn (`event_interval`). A test counts
//! turns, so that a tokio that behaves otherwise is noticed.

use std::io;

use tokio::runtime::{Builder, LocalOptions, LocalRuntime};

/// Tasks that tokio runs before it looks for new events by itself: more than a turn has.
const EVENT_INTERVAL: u32 = 1024;

/// A runtime of the shape that the loop needs.
pub(crate) fn runtime() -> io::Result<LocalRuntime> {
    Builder::new_current_thread()
        .enable_all()
        .event_interval(EVENT_INTERVAL)
        // A task that another thread woke runs first; behind the driver it would cause an empty turn.
        .global_queue_interval(1)
        .build_local(LocalOptions::default())
}

/// Runs a driver to its end, as a task. The future of `block_on` has no place in the run queue: tokio asks
/// the kernel for events once more before each poll of it.
pub(crate) async fn run_driver<T: 'static>(
    driver: impl Future<Output = T> + 'static,
) -> io::Result<T> {
    Ok(tokio::task::spawn_local(driver).await?)
}
