//! Requests that are repeated until the cluster serves them. A wrong answer is never repeated.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::time::Duration;

use super::process::{TIMEOUT, wait_for};
use super::resp::{Client, Reply, is_refusal, moved_to};

/// Commands with the same effect and the same reply if they happen twice.
const IDEMPOTENT: [&str; 6] = ["GET", "STRLEN", "EVAL_RO", "SET", "MSET", "FLUSHALL"];

/// How long an idempotent request waits for a node, which may be paused.
const IDEMPOTENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends a request to any node, and repeats it only while it certainly did not happen. Any other error fails
/// the test, and so does an unknown outcome.
pub(crate) fn eventually(port: u16, args: &[&str]) -> Reply {
    wait_for(args[0], || {
        attempt(port, args, TIMEOUT).unwrap_or_else(|why| panic!("{}: {why}", args[0]))
    })
}

/// Like [`eventually`], but also repeats after an unknown outcome. For a request that meets a fault.
pub(crate) fn eventually_idempotent(port: u16, args: &[&str]) -> Reply {
    let has_options = args[0] == "SET" && args.len() > 3;
    assert!(IDEMPOTENT.contains(&args[0]) && !has_options, "{args:?}");
    wait_for(args[0], || attempt(port, args, IDEMPOTENT_TIMEOUT).ok()?)
}

/// Sends a request, and follows one redirect. Returns `None` if it was refused or not sent, and `Err` if its
/// outcome is unknown.
fn attempt(mut port: u16, args: &[&str], timeout: Duration) -> Result<Option<Reply>, String> {
    for _ in 0..2 {
        let Ok(mut client) = Client::connect_with_timeout(port, timeout) else {
            break;
        };
        match client.query(args).map_err(|error| error.to_string())? {
            Reply::Error(text) if let Some(next) = moved_to(&text) => port = next,
            Reply::Error(text) if is_refusal(&text) => break,
            Reply::Error(text) if text.starts_with("UNKNOWN ") => return Err(text),
            Reply::Error(text) => panic!("{}: {text}", args[0]),
            reply => return Ok(Some(reply)),
        }
    }
    Ok(None)
}

#[test]
fn only_a_request_that_is_safe_to_repeat_is_repeated() {
    type Helper = fn(u16, &[&str]) -> Reply;
    let (strict, idempotent): (Helper, Helper) = (eventually, eventually_idempotent);
    for (helper, first_reply, is_repeated) in [
        (strict, "-TRYAGAIN later\r\n", true),
        (strict, "-UNKNOWN perhaps\r\n", false),
        (strict, "", false),
        (strict, "-ERR wrong\r\n", false),
        (idempotent, "-UNKNOWN perhaps\r\n", true),
        (idempotent, "", true),
        (idempotent, "-ERR wrong\r\n", false),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("an address").port();
        std::thread::spawn(move || {
            for (reply, stream) in [first_reply, "+OK\r\n"].iter().zip(listener.incoming()) {
                let mut stream = stream.expect("a connection");
                BufReader::new(&stream).lines().nth(2);
                stream.write_all(reply.as_bytes()).expect("written");
            }
        });
        let outcome = std::panic::catch_unwind(|| helper(port, &["FLUSHALL"]));
        assert_eq!(outcome.is_ok(), is_repeated, "{first_reply:?}");
    }
}
