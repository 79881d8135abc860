//! Why a text, a path or a change is refused.

use std::fmt;

use crate::limits::{DEPTH_MAX, DOCUMENT_BYTES_MAX, MATCHES_MAX, OUTPUT_BYTES_MAX};

/// The reason for refusing a JSON text, path or change. Its message has no error code such as `ERR`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Error {
    /// A syntax error. Lines and columns count from 1.
    Syntax {
        what: &'static str,
        line: usize,
        column: usize,
    },
    Path {
        what: &'static str,
        column: usize,
    },
    TooDeep,
    TooLarge,
    TooManyMatches,
    TooMuchWork,
    TooMuchMemory,
    TooMuchOutput,
    OutOfRange,
}

impl fmt::Display for Error {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Syntax { what, line, column } => {
                write!(out, "invalid JSON: {what} at line {line} column {column}")
            }
            Self::Path { what, column } => {
                write!(out, "invalid JSON path: {what} at position {column}")
            }
            Self::TooDeep => {
                write!(
                    out,
                    "recursion limit exceeded: a document has at most {DEPTH_MAX} levels"
                )
            }
            Self::TooLarge => write!(
                out,
                "a document has at most {DOCUMENT_BYTES_MAX} bytes of compact JSON: divide it among keys"
            ),
            Self::TooManyMatches => {
                write!(
                    out,
                    "the path selects more than {MATCHES_MAX} values: select a slice at a time"
                )
            }
            Self::TooMuchWork => {
                write!(
                    out,
                    "the path takes too much work: use fewer '..', wildcards or filters"
                )
            }
            Self::TooMuchMemory => write!(
                out,
                "the command needs too much memory: select fewer values at a time"
            ),
            Self::TooMuchOutput => write!(
                out,
                "the selected values have more than {} MiB: select fewer at a time",
                OUTPUT_BYTES_MAX >> 20
            ),
            Self::OutOfRange => write!(out, "value out of range for this FPHA type"),
        }
    }
}

impl std::error::Error for Error {}
