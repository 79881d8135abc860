//! The errors of requests, and the classification of error replies for retries.

use std::io;

use kvorum_base::slot::SLOT_COUNT;
use kvorum_tls::PLAIN_REFUSAL;

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a request has no reply. Most variants begin with the address of the server.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Connecting failed, so no request was sent.
    #[error("cannot connect to {0}: {1}")]
    Connect(String, #[source] io::Error),
    /// The server refuses the login, with this reply.
    #[error("cannot connect to {0}: {1}")]
    Login(String, String),
    /// The port refuses plain connections.
    #[error("{0}: {PLAIN_REFUSAL}")]
    NeedsTls(String),
    /// The connection broke or timed out, so the outcome of its requests is unknown.
    #[error("{0}: {1}")]
    Broken(String, #[source] io::Error),
    /// The server does not speak the Redis protocol.
    #[error("{0}: the server's reply is not valid RESP")]
    Protocol(String),
    /// An HTTP server answers that is neither a node nor a router.
    #[error("{0} is an HTTP server, but does not answer like a kvorum node")]
    ForeignHttp(String),
    /// The reply to CLUSTER SLOTS is not a slot map. This is its first line.
    #[error("CLUSTER SLOTS answers {0}")]
    NoSlots(String),
    /// A request was retried until its timeout. This is the error of the last attempt.
    #[error("the cluster does not answer: {0}")]
    Unavailable(String),
    /// The async runtime or its thread could not be started.
    #[error("cannot start: {0}")]
    Start(#[source] io::Error),
}

impl Error {
    /// Returns whether a login, a certificate or a plain connection was refused, so that a retry cannot help.
    #[must_use]
    pub fn is_denied(&self) -> bool {
        match self {
            Self::Login(_, reply) => Retry::of(reply).is_none(),
            Self::NeedsTls(_) => true,
            Self::Connect(_, error) | Self::Broken(_, error) => {
                error.kind() == io::ErrorKind::PermissionDenied
            }
            _ => false,
        }
    }
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.to_string()
    }
}

/// An error reply after which the same request may succeed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retry<'a> {
    /// The request did not happen: this slot is at that address.
    Moved(u16, &'a str),
    /// The request did not happen, as during a failover.
    Later,
    /// The request did not happen: the server loads its data.
    Loading,
    /// The outcome is unknown: the request may or may not have been executed.
    Unknown,
}

impl<'a> Retry<'a> {
    /// Classifies the text of an error reply; `None` if the error is final.
    #[must_use]
    pub fn of(error: &'a str) -> Option<Self> {
        let mut words = error.split(' ');
        match words.next()? {
            "MOVED" => {
                let slot = words.next()?.parse().ok().filter(|slot| *slot < SLOT_COUNT);
                Some(Self::Moved(slot?, words.next()?))
            }
            "TRYAGAIN" | "CLUSTERDOWN" | "MASTERDOWN" => Some(Self::Later),
            "LOADING" => Some(Self::Loading),
            "UNKNOWN" => Some(Self::Unknown),
            _ => None,
        }
    }
}

#[must_use]
pub fn error_text(reply: &[u8]) -> Option<String> {
    let text = reply.strip_prefix(b"-")?;
    Some(String::from_utf8_lossy(text).trim_end().to_owned())
}

/// Returns a reply as text, without the dash of an error.
#[must_use]
pub fn reply_text(reply: &[u8]) -> String {
    let text = String::from_utf8_lossy(reply);
    text.trim_start_matches('-').trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_replies_say_whether_and_where_to_ask_again() {
        let moved = Retry::Moved(12, "10.0.0.1:7001");
        assert_eq!(Retry::of("MOVED 12 10.0.0.1:7001"), Some(moved));
        assert_eq!(Retry::of("MOVED 16384 10.0.0.1:7001"), None);
        assert_eq!(Retry::of("CLUSTERDOWN no primary"), Some(Retry::Later));
        assert_eq!(Retry::of("UNKNOWN"), Some(Retry::Unknown));
        assert_eq!(Retry::of("ERR no"), None);
    }
}
