//! How the tasks of a thread wake its driver.
//!
//! Tokio's `Notify` wakes at the first call and keeps a permit at the second, so each turn that had two
//! events would be followed by an empty one.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// Wakes one task of the same thread. Several notifications before the task runs wake it only once.
#[derive(Default)]
pub(crate) struct Wakeup {
    is_notified: Cell<bool>,
    waiter: Cell<Option<Waker>>,
}

impl Wakeup {
    #[inline]
    pub(crate) fn notify(&self) {
        self.is_notified.set(true);
        if let Some(waiter) = self.waiter.take() {
            waiter.wake();
        }
    }

    /// Waits for a notification. Returns immediately if one has come since the last wait.
    pub(crate) fn wait(&self) -> impl Future<Output = ()> {
        poll_fn(|context| {
            if self.is_notified.take() {
                return Poll::Ready(());
            }
            self.waiter.set(Some(context.waker().clone()));
            Poll::Pending
        })
    }
}
