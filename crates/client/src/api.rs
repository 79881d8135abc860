//! A blocking client for the HTTP JSON API of a node or a router.

use std::io;
use std::time::Duration;

use kvorum_secret::Secret;
use kvorum_tls::PLAIN_REFUSAL;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::credentials::{PROOF_HEADER, login_header, proof_header, prove};
use crate::http::{Failure, Request, Response};
use crate::ports::with_port;
use crate::runtime::wait;

/// The timeout for a request that a node answers without any other node.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// The default timeout: longer than a node waits for the shard manager, so that the node's own error arrives.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(40);
/// The size limit of a response body.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// The error of an API request. Most variants begin with the server's address.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot ask {0}: {1}")]
    Io(String, #[source] io::Error),
    /// No response came within this many seconds.
    #[error("{0} does not answer within {1} s")]
    Timeout(String, u64),
    /// The port refuses plain connections.
    #[error("{0}: {PLAIN_REFUSAL}")]
    NeedsTls(String),
    /// A port for Redis clients has answered, with this error reply.
    #[error("{0} is a port for Redis clients: give the HTTP address of a node")]
    RedisPort(String, String),
    /// The server does not speak HTTP.
    #[error("{0} does not answer like a kvorum node")]
    Foreign(String),
    /// A status other than success, and a message with the server's reason.
    #[error("{1}")]
    Status(u16, String),
    /// The body is not the expected JSON.
    #[error("{0}: unexpected answer: {1}")]
    Json(String, #[source] serde_json::Error),
    /// The caller cannot use the answer, for this reason.
    #[error("{0}")]
    Unusable(String),
    /// The errors of all servers that were asked.
    #[error("{}", Vec::from_iter(.0.iter().map(ToString::to_string)).join("; "))]
    Several(Vec<Self>),
    #[error(transparent)]
    Start(#[from] crate::Error),
}

impl Error {
    /// Returns whether the node has understood and refused the request, so that a retry cannot help.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Status(400..500, _) | Self::NeedsTls(_))
    }

    /// Returns whether a node has refused the request's credentials.
    #[must_use]
    pub fn is_denied(&self) -> bool {
        match self {
            Self::Several(errors) => errors.iter().any(Self::is_denied),
            _ => matches!(self, Self::Status(401 | 403, _)),
        }
    }

    /// Returns the HTTP address that a node has named, if the request went to its port for Redis clients.
    #[must_use]
    pub fn http_address(&self) -> Option<String> {
        let Self::RedisPort(address, reply) = self else {
            return None;
        };
        let (_, port) = reply.rsplit_once("HTTP is on port ")?;
        Some(with_port(address, port.parse().ok()?))
    }
}

impl From<String> for Error {
    fn from(reason: String) -> Self {
        Self::Unusable(reason)
    }
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.to_string()
    }
}

/// Sends a GET request, and parses the JSON response.
///
/// # Errors
/// If the node cannot be reached, or refuses; then with its reason.
pub fn get<T: DeserializeOwned>(address: &str, path: &str) -> Result<T, Error> {
    wait(request(address, path, None, None, ANSWER_TIMEOUT))?.and_then(|body| read(address, &body))
}

/// Like [`get`], with a timeout of a few seconds, for a page that needs no other node.
///
/// # Errors
/// As for [`get`].
pub fn get_soon<T: DeserializeOwned>(address: &str, path: &str) -> Result<T, Error> {
    wait(request(address, path, None, None, TIMEOUT))?.and_then(|body| read(address, &body))
}

/// Sends a POST request with a JSON body, authenticated by `secret` if there is one.
///
/// # Errors
/// As for [`get`].
pub fn post<T: DeserializeOwned>(
    address: &str,
    path: &str,
    body: &impl Serialize,
    secret: Option<&Secret>,
) -> Result<T, Error> {
    let body = serde_json::to_vec(body).map_err(|error| error.to_string())?;
    let answer = wait(request(address, path, Some(&body), secret, ANSWER_TIMEOUT))?;
    read(address, &answer?)
}

/// Calls `ask` with each address in turn, and returns the first success.
///
/// # Errors
/// If all fail, with all their errors.
pub fn query_any<T>(
    addresses: &[String],
    ask: impl Fn(&str) -> Result<T, Error>,
) -> Result<T, Error> {
    let mut errors = Vec::new();
    for address in addresses {
        match ask(address) {
            Ok(answer) => return Ok(answer),
            Err(error) => errors.push(error),
        }
    }
    Err(Error::Several(errors))
}

fn read<T: DeserializeOwned>(address: &str, body: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(body).map_err(|error| Error::Json(address.to_owned(), error))
}

/// Sends a GET, or a POST if there is a `body`. Returns the body of a successful response.
pub(crate) async fn request(
    address: &str,
    path: &str,
    body: Option<&[u8]>,
    secret: Option<&Secret>,
    timeout: Duration,
) -> Result<Vec<u8>, Error> {
    let proof = secret.map(|secret| prove(secret, path, body.unwrap_or_default()));
    let mut request = Request {
        address,
        path,
        body,
        credential: proof.map(|proof| (PROOF_HEADER, proof)),
        timeout,
        bytes_max: ANSWER_BYTES_MAX,
        takes_any_name: false,
    };
    let mut response = send(&request).await?;
    // If the port demands a login, try the cluster secret first, and the password only if that fails. A POST
    // has brought its own proof.
    let proof = proof_header(path).filter(|_| body.is_none());
    for credential in [proof, login_header()] {
        if credential.is_some() && response.needs_login {
            request.credential = credential;
            response = send(&request).await?;
        }
    }
    let Response { status, body, .. } = response;
    if (200..300).contains(&status) {
        return Ok(body);
    }
    Err(match String::from_utf8_lossy(&body).trim() {
        PLAIN_REFUSAL => Error::NeedsTls(address.to_owned()),
        "" => Error::Status(status, format!("{address} answers {status}")),
        reason => Error::Status(status, format!("{address}: {reason}")),
    })
}

async fn send(request: &Request<'_>) -> Result<Response, Error> {
    let address = request.address.to_owned();
    request.send().await.map_err(|failure| match failure {
        Failure::Io(error) => Error::Io(address, error),
        Failure::Timeout => Error::Timeout(address, request.timeout.as_secs()),
        Failure::Redis(reply) if reply.ends_with(PLAIN_REFUSAL) => Error::NeedsTls(address),
        Failure::Redis(reply) => Error::RedisPort(address, reply),
        Failure::Foreign => Error::Foreign(address),
    })
}
