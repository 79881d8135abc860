//! Asks the JSON pages of a node or a router, and waits for the answer.

use std::io;
use std::time::Duration;

use kvorum_secret::Secret;
use kvorum_tls::PLAIN_REFUSAL;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::credentials::{PROOF_HEADER, login_header, proof_header, prove};
use crate::http::{Failure, Request, Response};
use crate::runtime::wait;

/// How long an answer may take that needs no other node.
pub(crate) const PATIENCE: Duration = Duration::from_secs(5);
/// How long an answer may take: longer than a node waits for the shard manager, so that what it then says is
/// heard.
const ANSWER_PATIENCE: Duration = Duration::from_secs(40);
/// Longest answer.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// How a node refuses the proof of a secret that it does not accept.
pub const OTHER_SECRET: &str = "the secret is not this cluster's";

/// Why there is no answer, or none that helps. Most variants begin with the address that was asked.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection failed.
    #[error("cannot ask {0}: {1}")]
    Io(String, #[source] io::Error),
    /// No answer came within so many seconds.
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
    /// The request could not be started.
    #[error(transparent)]
    Start(#[from] crate::Error),
}

impl Error {
    /// Whether the node has understood and said no: asked again it says the same.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Status(400..500, _) | Self::NeedsTls(_))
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

/// Asks for a page.
///
/// # Errors
/// If the node cannot be reached, or says no; then with what it said.
pub fn get<T: DeserializeOwned>(address: &str, path: &str) -> Result<T, Error> {
    wait(request(address, path, None, None, ANSWER_PATIENCE))?.and_then(|body| read(address, &body))
}

/// Asks for a page that a process answers by itself, and gives up on a process that hangs within seconds.
///
/// # Errors
/// As for [`get`].
pub fn get_soon<T: DeserializeOwned>(address: &str, path: &str) -> Result<T, Error> {
    wait(request(address, path, None, None, PATIENCE))?.and_then(|body| read(address, &body))
}

/// Gives an order, with a proof if there is a secret to make one with.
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
    let answer = wait(request(address, path, Some(&body), secret, ANSWER_PATIENCE))?;
    read(address, &answer?)
}

/// Asks one of these nodes after the other, until one has an answer.
///
/// # Errors
/// If none has, with what all of them said.
pub fn ask_any<T>(
    addresses: &[String],
    ask: impl Fn(&str) -> Result<T, Error>,
) -> Result<T, String> {
    let mut errors = Vec::new();
    for address in addresses {
        match ask(address) {
            Ok(answer) => return Ok(answer),
            Err(error) => errors.push(error.to_string()),
        }
    }
    Err(errors.join("; "))
}

fn read<T: DeserializeOwned>(address: &str, body: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(body).map_err(|error| Error::Json(address.to_owned(), error))
}

/// The body of a successful answer.
pub(crate) async fn request(
    address: &str,
    path: &str,
    body: Option<&[u8]>,
    secret: Option<&Secret>,
    patience: Duration,
) -> Result<Vec<u8>, Error> {
    let proof = secret.map(|secret| prove(secret, path, body.unwrap_or_default()));
    let mut request = Request {
        address,
        path,
        body,
        credential: proof.map(|proof| (PROOF_HEADER, proof)),
        patience,
        bytes_max: ANSWER_BYTES_MAX,
        takes_any_name: false,
    };
    let mut response = send(&request).await?;
    // A password is sent only to a port that asks for it, and has not taken the secret.
    for credential in [proof_header(path), login_header()] {
        if credential.is_some() && response.asks_for_login {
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
        Failure::Timeout => Error::Timeout(address, request.patience.as_secs()),
        Failure::Redis(reply) if reply.ends_with(PLAIN_REFUSAL) => Error::NeedsTls(address),
        Failure::Redis(reply) => Error::RedisPort(address, reply),
        Failure::Foreign => Error::Foreign(address),
    })
}
