//! HTTP requests to other processes of the cluster, without blocking the control thread.
//!
//! Each request has its own connection, as everywhere between our processes: requests are rare, and a
//! persistent connection would need monitoring.
//!
//! The responder is untrusted: any client that claims to be a router chooses the port to poll. So responses
//! are limited in size, and one that does not parse is never shown. Otherwise a node would fetch pages for
//! strangers who cannot reach them (server-side request forgery).

use std::io;
use std::time::Duration;

use kvorum_client::credentials::proof_header;
use kvorum_client::http::{Failure, Request, Response};
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;

/// The response timeout. A suspended process accepts connections but never answers. With this timeout,
/// polling detects such a process within two seconds.
const TIMEOUT: Duration = Duration::from_millis(700);

/// A GET request to other processes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Question<'a> {
    pub(crate) path: &'a str,
    /// The size limit of the response.
    pub(crate) bytes_max: u64,
    /// True if the TLS certificate's host name is not checked.
    pub(crate) takes_any_name: bool,
}

/// An address with its response, or with a readable error.
pub(crate) type Answer<T> = (String, Result<T, String>);

/// Queries all addresses concurrently. The answers are sorted by address.
pub(crate) async fn query_all<T: DeserializeOwned + Send + 'static>(
    addresses: impl IntoIterator<Item = String>,
    question: Question<'_>,
) -> Vec<Answer<T>> {
    let mut asking = JoinSet::new();
    for address in addresses {
        let path = question.path.to_owned();
        let (bytes_max, takes_any_name) = (question.bytes_max, question.takes_any_name);
        asking.spawn(async move {
            let question = Question {
                path: &path,
                bytes_max,
                takes_any_name,
            };
            let answer = query(&address, question).await;
            (address, answer)
        });
    }
    let mut answers = Vec::new();
    while let Some(asked) = asking.join_next().await {
        // This drops a `JoinError`, but none occurs: a panic in a task aborts the process.
        answers.extend(asked);
    }
    answers.sort_by(|(a, _), (b, _)| a.cmp(b));
    answers
}

async fn query<T: DeserializeOwned>(address: &str, question: Question<'_>) -> Result<T, String> {
    let request = Request {
        address,
        path: question.path,
        body: None,
        credential: proof_header(question.path),
        timeout: TIMEOUT,
        bytes_max: question.bytes_max as usize,
        takes_any_name: question.takes_any_name,
    };
    understand(request.send().await)
}

fn understand<T: DeserializeOwned>(answer: Result<Response, Failure>) -> Result<T, String> {
    let foreign = || "something else answers there".to_owned();
    match answer {
        Ok(response) if response.status != 200 => Err(format!("it answers {}", response.status)),
        Ok(response) => serde_json::from_slice(&response.body).map_err(|_| foreign()),
        Err(Failure::Io(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
            Err("the process is not running".to_owned())
        }
        Err(Failure::Io(error)) => Err(error.to_string()),
        Err(Failure::Timeout) => Err("it does not answer".to_owned()),
        Err(Failure::Redis(_) | Failure::Foreign) => Err(foreign()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_shown_of_what_is_not_understood() {
        let response = |status, body: &str| {
            Ok(Response {
                status,
                needs_login: false,
                body: body.into(),
            })
        };
        assert_eq!(understand(response(200, "7")), Ok(7_u64));
        for foreign in [
            Err(Failure::Redis("ERR secret".into())),
            response(403, "secret"),
            response(200, "\"secret\""),
            response(200, "secret"),
        ] {
            let reason = understand::<u64>(foreign).expect_err("a foreign answer");
            assert!(!reason.contains("secret"), "{reason}");
        }
    }
}
