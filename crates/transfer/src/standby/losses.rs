//! The replacements of a standby's keys that need the operator's consent, and the messages about them.

use kvorum_base::words::counted;

use crate::backup::time_of;
use crate::journal::batch::Header;

/// Why replacing a standby's data by the source's may lose writes.
#[derive(Clone, Copy)]
pub(super) enum Loss {
    Recovered,
    PutBack,
    LeftBehind,
    Empty,
}

/// A summary of the standby's data, or of the source's data that would replace it.
pub(super) struct Side<'a> {
    pub(super) cluster: Option<&'a str>,
    pub(super) moment_ms: u64,
    pub(super) keys: u64,
}

impl<'a> Side<'a> {
    pub(super) fn of(cluster: Option<&'a str>, header: &Header) -> Self {
        Self {
            cluster,
            moment_ms: header.moment_ms,
            keys: header.keys,
        }
    }
}

impl std::fmt::Display for Side<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (keys, cluster) = (
            counted(self.keys, "keys"),
            self.cluster.unwrap_or("unknown"),
        );
        write!(
            f,
            "{keys} of cluster {cluster} at {}",
            time_of(self.moment_ms)
        )
    }
}

impl Loss {
    /// Formats the reason for the data loss, with summaries of the standby's data and of the source's.
    pub(super) fn between(self, here: &Side<'_>, source: &Side<'_>) -> String {
        let reason = match self {
            Self::Recovered => {
                "the source was recovered from a lost majority, and may have lost writes"
            }
            Self::PutBack => "the source or its journal was put back to an older state",
            Self::LeftBehind => {
                "this cluster has taken over from the source, whose journal lacks the later writes"
            }
            Self::Empty => "the source is empty",
        };
        format!("{reason}. Here are {here}, and the journal has {source}")
    }
}

/// Appends the operator's choices to the reason for a pause. `keep` is the subcommand that keeps the keys.
pub(super) fn choices(loss: &str, keep: &str) -> String {
    format!(
        "{loss}. To keep the keys here, run 'kvorum ctl standby {keep}'. To discard them, run 'kvorum ctl \
         standby resume --i-accept-loss'"
    )
}
