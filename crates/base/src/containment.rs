//! Panics that fail one request or index instead of the process.
//!
//! All replicas run the same code on the same input, so a bug that ends one node ends them all. Work that
//! changes no replicated state therefore runs [`contained`]. Its caller discards all that the work may have
//! left half done. Apply and consensus are never contained: a wrong state is worse than a dead node.
//!
//! Only a server [turns this on](enable). In the simulator and in tests every panic must still show.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};

static IS_ENABLED: AtomicBool = AtomicBool::new(false);

thread_local! {
    static IS_INSIDE: Cell<bool> = const { Cell::new(false) };
}

/// The error reply for a request whose work has panicked.
pub const FAILED: &str =
    "ERR this request met a bug in kvorum, and changed nothing; see the node's log";

/// Makes [`contained`] catch panics in this process from now on.
pub fn enable() {
    IS_ENABLED.store(true, Ordering::Relaxed);
}

/// Returns whether a panic on this thread would be caught now. The panic hook checks this before it aborts.
#[must_use]
pub fn is_inside() -> bool {
    IS_INSIDE.get()
}

/// Runs `work`. Returns `None` if it panics, provided that containment is [enabled](enable).
#[must_use]
#[inline]
pub fn contained<T>(work: impl FnOnce() -> T) -> Option<T> {
    if !IS_ENABLED.load(Ordering::Relaxed) {
        return Some(work());
    }
    let was_inside = IS_INSIDE.replace(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    IS_INSIDE.set(was_inside);
    result.ok()
}

/// Runs a job in the background, such as a backup, and makes its panic an error.
///
/// # Errors
/// If the job fails or panics.
pub fn contained_job<T, E: From<&'static str>>(job: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    contained(job).unwrap_or_else(|| Err("it has met a bug in kvorum; see the node's log".into()))
}
