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

use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::client;

/// How long an answer may take. A process that is stopped takes connections and never answers; with this and
/// the time between two looks it is seen within two seconds.
const PATIENCE: Duration = Duration::from_millis(700);

/// A page of other processes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Question<'a> {
    /// Its path.
    pub(super) path: &'a str,
    /// Most bytes of an answer.
    pub(super) bytes_max: u64,
    /// Whether a certificate for any name will do.
    pub(super) takes_any_name: bool,
}

/// An address, and what came of asking there: an answer, or in words for people why there is none.
pub(super) type Answer<T> = (String, Result<T, String>);

/// Asks all of these at once. The answers are in the order of the addresses' names.
pub(super) async fn ask_all<T: DeserializeOwned + Send + 'static>(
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
    let exchange = exchange(address, question);
    let answer = match tokio::time::timeout(PATIENCE, exchange).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
            return Err("the process is not running".to_owned());
        }
        Ok(Err(error)) => return Err(error.to_string()),
        Err(_) => return Err("it does not answer".to_owned()),
    };
    understand(&answer)
}

fn understand<T: DeserializeOwned>(answer: &[u8]) -> Result<T, String> {
    let foreign = "something else answers there";
    let (status, body) = client::parse(answer).ok_or(foreign)?;
    if status != 200 {
        return Err(format!("it answers {status}"));
    }
    serde_json::from_slice(body).map_err(|_| foreign.to_owned())
}

async fn exchange(address: &str, question: Question<'_>) -> io::Result<Vec<u8>> {
    let (tls, path) = (kvorum_tls::of_process(), question.path);
    let socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    let mut stream = match question.takes_any_name {
        true => tls.dial_any_name(socket, address, PATIENCE).await?,
        false => tls.dial(socket, address, PATIENCE).await?,
    };
    let proof = crate::credentials::proof_line(path).unwrap_or_default();
    let head =
        format!("GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n{proof}\r\n");
    stream.write_all(head.as_bytes()).await?;
    stream.flush().await?;
    let mut answer = Vec::new();
    let mut bounded = stream.take(question.bytes_max);
    bounded.read_to_end(&mut answer).await?;
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_shown_of_what_is_not_understood() {
        let head = "HTTP/1.1 200 OK\r\n\r\n";
        let said = |answer: &str| understand::<u64>(answer.as_bytes());
        assert_eq!(said(&format!("{head}7")), Ok(7));
        for foreign in [
            "-ERR secret",
            "HTTP/1.1 403 Forbidden\r\n\r\nsecret",
            "HTTP/1.1 200 OK\r\n\r\n\"secret\"",
            "HTTP/1.1 200 OK\r\n\r\nsecret",
        ] {
            let reason = said(foreign).expect_err(foreign);
            assert!(!reason.contains("secret"), "{reason}");
        }
    }

    #[test]
    fn no_more_is_read_than_an_answer_may_have() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.expect("a runtime").block_on(async {
            let listener = tokio::net::TcpListener::bind(("127.0.0.1", 0)).await;
            let listener = listener.expect("bound");
            let address = listener.local_addr().expect("an address").to_string();
            let endless = async {
                let (mut stream, _) = listener.accept().await.expect("a question");
                while stream.write_all(&[b'7'; 4096]).await.is_ok() {}
            };
            let question = Question {
                path: "/",
                bytes_max: 10_000,
                takes_any_name: false,
            };
            let (answer, ()) = tokio::join!(exchange(&address, question), endless);
            assert_eq!(answer.expect("an answer").len(), 10_000);
        });
    }
}
