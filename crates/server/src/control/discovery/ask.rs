//! Asking another process of the cluster from the control thread, which must not stand still meanwhile.
//!
//! One connection for each question, as everywhere between our processes: questions are few, and one that is
//! kept open would have to be watched.
//!
//! Whoever answers there may be anybody: who says to be a router chooses the port that is asked. So no more
//! is read than the answer can have, and nothing of one that is not understood is shown. Otherwise a node
//! would fetch for strangers what they cannot reach themselves.

use std::io;
use std::time::Duration;

use kvorum_client::credentials::proof_header;
use kvorum_client::http::{Failure, Request, Response};
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;

/// How long an answer may take. A process that is stopped takes connections and never answers; with this and
/// the time between two looks it is seen within two seconds.
const PATIENCE: Duration = Duration::from_millis(700);

/// A page of other processes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Question<'a> {
    /// Its path.
    pub(crate) path: &'a str,
    /// Most bytes of an answer.
    pub(crate) bytes_max: u64,
    /// Whether a certificate for any name will do.
    pub(crate) takes_any_name: bool,
}

/// An address, and what came of asking there: an answer, or in words for people why there is none.
pub(crate) type Answer<T> = (String, Result<T, String>);

/// Asks all of these at once. The answers are in the order of the addresses' names.
pub(crate) async fn ask_all<T: DeserializeOwned + Send + 'static>(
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
            let answer = ask(&address, question).await;
            (address, answer)
        });
    }
    let mut answers = Vec::new();
    while let Some(asked) = asking.join_next().await {
        // A task that panics ends the process.
        answers.extend(asked);
    }
    answers.sort_by(|(a, _), (b, _)| a.cmp(b));
    answers
}

async fn ask<T: DeserializeOwned>(address: &str, question: Question<'_>) -> Result<T, String> {
    let request = Request {
        address,
        path: question.path,
        body: None,
        credential: proof_header(question.path),
        patience: PATIENCE,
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
                asks_for_login: false,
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
