//! Reaching the port for clients of a node or a router, also when the user has named its HTTP port.

use std::io::{self, BufRead, BufReader, Read, Write};

use kvorum_tls::PLAIN_REFUSAL;
use kvorum_tls::blocking::Stream;
use serde_json::Value;

use super::client::{CONNECT_PATIENCE, REPLY_PATIENCE, dial};

/// Longest answer that is read: the status of a node with many shards.
const ANSWER_BYTES_MAX: u64 = 16 << 20;

/// A connection to the port for clients of the process at this address.
pub(super) fn dial_client_port(at: &str) -> io::Result<Stream> {
    let mut stream = send(at, "*1\r\n$4\r\nPING\r\n")?;
    let mut line = String::new();
    BufReader::new((&mut stream).take(ANSWER_BYTES_MAX)).read_line(&mut line)?;
    refuse_plain(&line)?;
    if !line.starts_with("HTTP/") {
        return Ok(stream);
    }
    let request = format!("GET /api/v1/status HTTP/1.1\r\nhost: {at}\r\nconnection: close\r\n\r\n");
    let answer = io::read_to_string(send(at, &request)?.take(ANSWER_BYTES_MAX))?;
    refuse_plain(&answer)?;
    let foreign =
        || io::Error::other("it is an HTTP server, but does not answer like a kvorum node");
    dial(
        &client_address(at, &answer).ok_or_else(foreign)?,
        CONNECT_PATIENCE,
    )
}

/// Fails for good if the port says that it takes only TLS.
fn refuse_plain(answer: &str) -> io::Result<()> {
    match answer.trim_end().ends_with(PLAIN_REFUSAL) {
        true => Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            PLAIN_REFUSAL,
        )),
        false => Ok(()),
    }
}

fn send(at: &str, request: &str) -> io::Result<Stream> {
    let mut stream = dial(at, CONNECT_PATIENCE)?;
    stream.socket().set_read_timeout(Some(REPLY_PATIENCE))?;
    stream.write_all(request.as_bytes())?;
    Ok(stream)
}

/// The status of a node names its address for clients; that of a router names the port.
fn client_address(http: &str, answer: &str) -> Option<String> {
    let (_, body) = answer.split_once("\r\n\r\n")?;
    let status: Value = serde_json::from_str(body).ok()?;
    if let Some(address) = status["addresses"]["client"].as_str() {
        return Some(address.to_owned());
    }
    let (host, _) = http.rsplit_once(':')?;
    Some(format!("{host}:{}", status["port"].as_u64()?))
}
