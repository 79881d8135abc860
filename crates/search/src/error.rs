//! Refusals. No caller acts on their cause, so an error is only the text of its reply.

use std::borrow::Cow;
use std::fmt;

use kvorum_base::Malformed;

/// The most bytes of a client's argument that an error message quotes.
const EXCERPT_BYTES: usize = 64;

/// The failure reason that the index stores for a key that FILTER excludes. No client sees it.
pub(crate) const LEFT_OUT: &str = "left out by FILTER";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Error(String);

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    pub(crate) fn new(message: impl fmt::Display) -> Self {
        Self(format!("ERR {message}").replace(['\r', '\n'], " "))
    }

    pub(crate) fn left_out() -> Self {
        Self(LEFT_OUT.into())
    }

    /// An error about one argument, such as ``Unknown argument `X` ``.
    pub(crate) fn about(message: &str, argument: impl AsRef<[u8]>) -> Self {
        Self::new(format_args!("{message} `{}`", excerpt(argument.as_ref())))
    }

    /// Refuses an argument that is misspelled, or that only Redis has.
    pub(crate) fn unsupported(kind: &str, argument: impl AsRef<[u8]>) -> Self {
        Self::about(&format!("Unknown or unsupported {kind}"), argument)
    }

    pub fn text(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

impl From<Malformed> for Error {
    fn from(malformed: Malformed) -> Self {
        Self::new(format_args!(
            "Invalid search message: {malformed}; finish any upgrade of the nodes and routers"
        ))
    }
}

pub(crate) fn check_limit<T: Copy + Ord + fmt::Display>(
    count: T,
    max: T,
    unit: &str,
) -> Result<()> {
    if count > max {
        return Err(Error::new(format_args!(
            "Search limit exceeded: more than {max} {unit}"
        )));
    }
    Ok(())
}

pub(crate) fn excerpt(argument: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&argument[..argument.len().min(EXCERPT_BYTES)])
}
