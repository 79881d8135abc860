//! What can go wrong in a task, in the words of whoever has to mend it.

use std::fmt;
use std::io::{self, Write};

use kvorum_client::printable;

use crate::coordinator::AttemptId;

/// What a message shows of a record or a key.
const EXCERPT_BYTES: usize = 200;

/// Why a task, or a job, did not go on.
#[derive(Debug)]
pub enum Error {
    /// A file, process or socket did not do what it was asked for.
    Io {
        /// What was tried, with the name of the file.
        what: String,
        /// What the system said.
        source: io::Error,
    },
    /// An input record is not what its format, or its function, takes. Skipped on request.
    BadRecord(String),
    /// A function, or what the user asked for, does not work.
    Function(String),
    /// Another attempt would fail in the same way, so there is none.
    Lasting(String),
    /// A command has ended with a failure. A record may be the cause.
    Command(String),
    /// The output of a map is gone or damaged; the map must run again.
    InputLost {
        /// Whose output.
        input: AttemptId,
        /// What is wrong with it.
        reason: String,
        /// Whether the place where it lies could not be reached at all.
        unreachable: bool,
    },
    /// The coordinator has no use for this attempt any more.
    Abandoned,
}

/// The result of everything in this crate that may fail.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// A failure of a function, or a refusal of what the user asked for.
    pub fn new(message: impl Into<String>) -> Self {
        Self::Function(message.into())
    }

    /// A record that is not what the function takes.
    pub fn bad_record(message: impl Into<String>) -> Self {
        Self::BadRecord(message.into())
    }

    /// The same error with the place of the record or the key that a function was given. A bad record is
    /// past skipping then. A command reads ahead, so its failure does not belong to this place.
    pub(crate) fn at(self, place: impl fmt::Display) -> Self {
        match self {
            Self::BadRecord(message) => Self::Lasting(format!("{message}, at {place}")),
            Self::Function(message) => Self::Function(format!("{message}, at {place}")),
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

/// The beginning of a record or a key, in quotes, for a message.
pub(crate) fn excerpt(text: &[u8]) -> String {
    let shown = String::from_utf8_lossy(&text[..text.len().min(EXCERPT_BYTES)]);
    let more = if text.len() > EXCERPT_BYTES {
        "..."
    } else {
        ""
    };
    format!("{shown:?}{more}")
}

/// Tells the user what the job goes on in spite of. A closed standard error is no reason to stop.
pub(crate) fn warn(text: &str) {
    let _ = writeln!(io::stderr(), "warning: {}", printable(text));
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
