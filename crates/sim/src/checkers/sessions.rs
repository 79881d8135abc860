//! A command that is retried within a client session runs exactly once.
//!
//! Each session increments its own counter, and retries each increment until it is answered. So the nth
//! increment must return n: more means that one ran twice, less that one was acknowledged and lost.

/// Checks that a session's `number`th increment of its counter returned `number`.
///
/// # Errors
/// If an increment was executed twice, or was lost.
pub fn check(session: &str, number: u64, answered: i64) -> Result<(), String> {
    if answered == number as i64 {
        return Ok(());
    }
    Err(format!(
        "session {session}: increment number {number} was answered with {answered}"
    ))
}
