//! The errors of tasks and jobs, with messages for the user who has to fix them.

use std::fmt;
use std::io::{self, Write};

use kvorum_client::printable;
use kvorum_secret::without_credentials;

use crate::coordinator::AttemptId;

/// The maximum bytes of a record or a key that a message shows.
const EXCERPT_BYTES: usize = 200;

/// Why a task or a job has failed.
#[derive(Debug)]
pub enum Error {
    /// An operation on a file, process or socket failed.
    Io {
        /// The operation, with the name of the file.
        what: String,
        source: io::Error,
    },
    /// An input record is invalid for its format or its function. `--skip-bad` skips it.
    BadRecord(String),
    /// A function has failed, or the user's request is invalid.
    Function(String),
    /// Another attempt would fail in the same way, so the task is not retried.
    Lasting(String),
    /// A user's shell command has failed. An input record may be the cause.
    Command(String),
    /// The output of a map is gone or damaged; the map must run again.
    InputLost {
        /// The map attempt whose output is lost.
        input: AttemptId,
        reason: String,
        /// True if the worker that serves the output could not be reached at all.
        unreachable: bool,
    },
    /// The coordinator no longer needs this attempt.
    Abandoned,
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Creates the error for a failed function, or for an invalid request of the user.
    pub fn new(message: impl Into<String>) -> Self {
        Self::Function(message.into())
    }

    /// Creates the error for a record that the function cannot process.
    pub fn bad_record(message: impl Into<String>) -> Self {
        Self::BadRecord(message.into())
    }

    /// Adds the position of a record or a key to the error. `--skip-bad` no longer skips such an error. A
    /// shell command's failure gets no position: the command reads ahead, so another record may be the cause.
    pub(crate) fn at(self, location: impl fmt::Display) -> Self {
        match self {
            Self::BadRecord(message) => Self::Lasting(format!("{message}, at {location}")),
            Self::Function(message) => Self::Function(format!("{message}, at {location}")),
            other => other,
        }
    }

    pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let what = what.into();
        move |source| Self::Io { what, source }
    }
}

impl From<kvorum_objects::Error> for Error {
    fn from(error: kvorum_objects::Error) -> Self {
        Self::new(error)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io { what, source } => write!(f, "{what}: {source}"),
            Self::BadRecord(message)
            | Self::Function(message)
            | Self::Lasting(message)
            | Self::Command(message) => f.write_str(message),
            Self::InputLost { input, reason, .. } => {
                write!(f, "the output of {input} cannot be read: {reason}")
            }
            Self::Abandoned => f.write_str("abandoned: another attempt has won"),
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Io { source, .. } => Some(source),
            _ => None,
        }
    }
}

pub(crate) fn excerpt(text: &[u8]) -> String {
    let shown = String::from_utf8_lossy(&text[..text.len().min(EXCERPT_BYTES)]);
    let more = if text.len() > EXCERPT_BYTES {
        "..."
    } else {
        ""
    };
    format!("{shown:?}{more}")
}

/// Prints a warning about a problem that does not stop the job. Ignores a closed standard error.
pub(crate) fn warn(text: &str) {
    let _ = writeln!(
        io::stderr(),
        "warning: {}",
        printable(without_credentials(text))
    );
}

/// Runs a function of the user. A panic fails its attempt, not its worker.
pub(crate) fn guarded<T>(run: impl FnOnce() -> Result<T>) -> Result<T> {
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let text = panic
            .downcast_ref::<String>()
            .map(String::as_str)
            .or_else(|| panic.downcast_ref::<&str>().copied())
            .unwrap_or("no message");
        Err(Error::new(format!("the function panicked: {text}")))
    })
}
