//! One HTTP request on a connection of its own, by `hyper`, with the TLS of this process.

use std::io;
use std::pin::Pin;
use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, WWW_AUTHENTICATE};
use hyper_util::rt::TokioIo;
use kvorum_tls::stream::{Reader, Stream};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader, ReadBuf};
use tokio::time::timeout;

use crate::link::open_socket;

pub type Header = (&'static str, String);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of a response's first bytes that are kept: enough for an error reply of the Redis protocol.
const BEGINNING_BYTES: usize = 512;

pub struct Request<'a> {
    /// `HOST:PORT`.
    pub address: &'a str,
    /// The path with its query.
    pub path: &'a str,
    /// JSON for a POST; `None` for a GET.
    pub body: Option<&'a [u8]>,
    /// A login or a proof of the secret.
    pub credential: Option<Header>,
    /// The timeout for the whole exchange.
    pub timeout: Duration,
    pub bytes_max: usize,
    /// Whether a certificate for any host name is accepted.
    pub takes_any_name: bool,
}

/// A response of any status.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    /// Whether the server has refused or redacted the response for lack of a login.
    pub needs_login: bool,
    pub body: Vec<u8>,
}

/// The reason why an HTTP request got no response.
#[derive(Debug)]
pub enum Failure {
    Io(io::Error),
    Timeout,
    /// A port for Redis clients has answered, with this error reply.
    Redis(String),
    /// The answer is not HTTP, is cut off, or is too long.
    Foreign,
}

impl Request<'_> {
    pub async fn send(&self) -> Result<Response, Failure> {
        let exchange = async {
            self.exchange(self.connect().await.map_err(Failure::Io)?)
                .await
        };
        timeout(self.timeout, exchange)
            .await
            .unwrap_or(Err(Failure::Timeout))
    }

    async fn connect(&self) -> io::Result<Stream> {
        let (tls, address) = (kvorum_tls::of_process(), self.address);
        let socket = open_socket(address, CONNECT_TIMEOUT).await?;
        // Let the TLS handshake time out first, since its error names the likely cause.
        let timeout = self.timeout.mul_f32(0.9);
        match self.takes_any_name {
            true => tls.dial_any_name(socket, address, timeout).await,
            false => tls.dial(socket, address, timeout).await,
        }
    }

    async fn exchange(&self, stream: Stream) -> Result<Response, Failure> {
        let request = self
            .message()
            .map_err(|error| Failure::Io(io::Error::other(error)))?;
        let mut tap = Tap {
            reader: stream.reader,
            beginning: Vec::new(),
        };
        let socket = TokioIo::new(tokio::io::join(&mut tap, stream.writer));
        let exchange = async {
            let (mut sender, connection) = hyper::client::conn::http1::handshake(socket).await?;
            let response = async move {
                let (head, body) = sender.send_request(request).await?.into_parts();
                let body = Limited::new(body, self.bytes_max).collect().await.ok();
                hyper::Result::Ok(body.map(|body| Response {
                    status: head.status.as_u16(),
                    needs_login: head.headers.contains_key(WWW_AUTHENTICATE),
                    body: body.to_bytes().into(),
                }))
            };
            // Ignore the result of `connection`: its errors also make the `response` future fail.
            tokio::join!(response, connection).0
        };
        match exchange.await {
            Ok(response) => response.ok_or(Failure::Foreign),
            Err(error) => Err(tap.explain(&error).await),
        }
    }

    fn message(&self) -> hyper::http::Result<hyper::Request<Full<Bytes>>> {
        let mut request = match self.body {
            Some(_) => hyper::Request::post(self.path).header(CONTENT_TYPE, "application/json"),
            None => hyper::Request::get(self.path),
        };
        request = request
            .header(HOST, self.address)
            .header(CONNECTION, "close");
        if let Some((name, value)) = &self.credential {
            request = request.header(*name, value);
        }
        request.body(self.body.unwrap_or_default().to_vec().into())
    }
}

/// A reader that keeps a copy of its first bytes. If a user gave the Redis port by mistake, they hold an
/// error reply that names the HTTP port, which `hyper` would only report as malformed HTTP.
struct Tap {
    reader: Reader,
    beginning: Vec<u8>,
}

impl Tap {
    async fn explain(self, error: &hyper::Error) -> Failure {
        match self.beginning.split_first() {
            Some((b'-', begun)) => {
                let rest = self.reader.take(BEGINNING_BYTES as u64);
                let line = BufReader::new(begun.chain(rest)).lines().next_line().await;
                line.ok().flatten().map_or(Failure::Foreign, Failure::Redis)
            }
            Some(_) => Failure::Foreign,
            None => {
                let cause = std::error::Error::source(error).unwrap_or(error);
                Failure::Io(io::Error::other(cause.to_string()))
            }
        }
    }
}

impl AsyncRead for Tap {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> std::task::Poll<io::Result<()>> {
        let (before, room) = (
            buffer.filled().len(),
            BEGINNING_BYTES - self.beginning.len(),
        );
        let polled = Pin::new(&mut self.reader).poll_read(context, buffer);
        self.beginning
            .extend(buffer.filled()[before..].iter().take(room));
        polled
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::io::{BufRead, Write};

    use super::*;

    /// Sends a request to a mock server that answers `first`, and then repeats `again` endlessly.
    fn ask(first: &'static str, again: &'static str) -> Result<Response, Failure> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = &listener.local_addr().expect("an address").to_string();
        std::thread::spawn(move || {
            let mut stream = &listener.accept().expect("a connection").0;
            let mut lines = io::BufReader::new(stream).lines();
            lines.find(|line| line.as_ref().expect("a line").is_empty());
            stream.write_all(first.as_bytes()).expect("written");
            while !again.is_empty() && stream.write_all(again.as_bytes()).is_ok() {}
        });
        let request = Request {
            address,
            path: "/",
            body: None,
            credential: None,
            timeout: Duration::from_secs(60),
            bytes_max: 10_000,
            takes_any_name: false,
        };
        crate::runtime::wait(request.send()).expect("a runtime")
    }

    #[test]
    fn a_response_may_come_in_chunks_as_from_a_proxy() {
        let chunks =
            "HTTP/1.1 409 Conflict\r\ntransfer-encoding: chunked\r\n\r\n2\r\nno\r\n0\r\n\r\n";
        let response = ask(chunks, "").expect("a response");
        assert_eq!((response.status, &response.body[..]), (409, &b"no"[..]));
    }

    #[test]
    fn other_protocols_are_told_apart() {
        assert_matches!(ask("-ERR no\r\n", ""), Err(Failure::Redis(text)) if text == "ERR no");
        assert_matches!(ask("SSH-2.0-x\r\n\r\n", ""), Err(Failure::Foreign));
        assert_matches!(ask("HTTP/1.1 2", ""), Err(Failure::Foreign));
    }

    #[test]
    fn no_more_is_read_than_a_response_may_have() {
        for first in ["", "HTTP/1.1 200 OK\r\n\r\n"] {
            assert_matches!(ask(first, "7777777777"), Err(Failure::Foreign));
        }
    }
}
