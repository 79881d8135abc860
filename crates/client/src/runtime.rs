//! An event loop for callers that wait for each reply.

use crate::{Error, Result};

/// Runs requests on the calling thread. A connection works only with the runtime that opened it.
pub struct Runtime(Option<tokio::runtime::Runtime>);

impl Runtime {
    /// Creates a runtime. Fails if the process has no file descriptors left.
    pub fn new() -> Result<Self> {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        Ok(Self(Some(
            builder.enable_all().build().map_err(Error::Start)?,
        )))
    }
}

impl std::ops::Deref for Runtime {
    type Target = tokio::runtime::Runtime;

    fn deref(&self) -> &Self::Target {
        self.0.as_ref().expect("only drop takes it")
    }
}

/// Shuts down without waiting. Tokio's own drop would wait for timed-out DNS lookups, and panic in async
/// code.
impl Drop for Runtime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Runs an async request to completion, blocking the caller. Tokio runtimes cannot nest, so if the caller is
/// inside one, the request runs on a new thread.
pub(crate) fn wait<T: Send>(request: impl Future<Output = T> + Send) -> Result<T> {
    let run = || Ok(Runtime::new()?.block_on(request));
    if tokio::runtime::Handle::try_current().is_err() {
        return run();
    }
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, run);
        let ended = thread.map_err(Error::Start)?.join();
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
