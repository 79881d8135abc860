//! Starts threads, and decides how many cores a process keeps busy.

/// The most threads that an operator can ask for.
const THREADS_MAX: u16 = 256;

/// Returns the usable cores divided among `processes`. Both CPU affinity and the cgroup's quota limit them.
fn share(processes: u32) -> u16 {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    (cores / processes.max(1) as usize).clamp(1, THREADS_MAX.into()) as u16
}

/// Validates `--threads`. Its default is an equal share of the cores among `processes`.
///
/// # Errors
/// With a sentence for the operator.
pub fn settle(given: Option<u16>, processes: u32) -> Result<u16, String> {
    match given {
        None => Ok(share(processes)),
        Some(threads @ 1..=THREADS_MAX) => Ok(threads),
        Some(threads) => Err(format!(
            "--threads {threads}: give a number from 1 to {THREADS_MAX}, or leave it out to use all cores"
        )),
    }
}

/// Starts a thread that nobody joins.
pub(crate) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
    let thread = std::thread::Builder::new().name(name.to_owned());
    thread.spawn(run).map(drop)
}
