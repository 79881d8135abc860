//! Work of the control thread that waits, for files or for the store: on threads beside it, few at a time.
//!
//! It goes on when whoever asked has gone. So it is the work that has a place here, not the question: who
//! asks and breaks off, again and again, would otherwise take all threads that there can be.

use std::sync::Arc;

use tokio::sync::Semaphore;

/// Said where all places are taken.
pub(crate) const BUSY: &str = "this node is serving too many of these requests: try again\n";

/// Places for such work.
#[derive(Clone, Debug)]
pub(crate) struct Places(Arc<Semaphore>);

impl Places {
    /// So many.
    pub(crate) fn new(count: usize) -> Self {
        Self(Arc::new(Semaphore::new(count)))
    }

    /// Does it and waits for it; nothing if all places are taken.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let place = self.0.clone().try_acquire_owned().ok()?;
        let work = move || {
            let _place = place;
            work()
        };
        // A panic in there ends the process.
        tokio::task::spawn_blocking(work).await.ok()
    }
}
