//! Runs the control thread's blocking work, on files or the store, on a limited number of other threads.
//!
//! The work continues after its client disconnects, so the work holds the permit, not the request. Otherwise
//! a client that repeatedly asks and disconnects would exhaust the threads.

use std::sync::Arc;

use tokio::sync::Semaphore;

/// The response when no permit is free.
pub(crate) const BUSY: &str = "this node is serving too many of these requests: try again\n";

#[derive(Clone, Debug)]
pub(crate) struct Permits(Arc<Semaphore>);

impl Permits {
    pub(crate) fn new(count: usize) -> Self {
        Self(Arc::new(Semaphore::new(count)))
    }

    /// Runs `work` on another thread and awaits its result; `None` if no permit is free, or it panics.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let permit = self.0.clone().try_acquire_owned().ok()?;
        let work = move || {
            let _permit = permit;
            kvorum_base::containment::contained(work)
        };
        tokio::task::spawn_blocking(work).await.ok()?
    }
}
