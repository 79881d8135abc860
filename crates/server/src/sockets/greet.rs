//! New connections of a process with TLS, until their first byte and their handshake are through.
//!
//! Only then does the front end learn of a client. Meanwhile it still counts against the connection limit.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use kvorum_front::Event;
use kvorum_tls::stream::{HANDSHAKE_TIMEOUT, Stream};
use kvorum_tls::{Arrival, PLAIN_REFUSAL};
use tokio::net::TcpStream;

use super::Keeper;
use super::accept::{Caller, TOO_MANY, admit};

/// This many clients beyond `--max-clients` still get a TLS handshake, so that they can read the refusal.
const SPARE: u64 = 16;
/// At most one refused client is logged in this time.
const QUIET: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Greeted {
    count: u64,
    logged: Option<Instant>,
}

/// Starts a task that performs a client's TLS handshake, if any, and then admits or refuses the client.
pub(super) fn greet(keeper: &Rc<impl Keeper>, socket: TcpStream, caller: Caller) {
    let mut sockets = keeper.sockets();
    if sockets.table.clients() + sockets.greeted.count >= u64::from(sockets.max_clients) + SPARE {
        return sockets.metrics.clients_refused.one();
    }
    sockets.greeted.count += 1;
    let keeper = keeper.clone();
    tokio::task::spawn_local(async move {
        match arrival(socket).await {
            Ok(Arrival::Allowed(stream)) => welcome(&keeper, stream, caller).await,
            Ok(Arrival::Forbidden(stream)) => {
                maybe_log(&*keeper, caller.address, "the client does not use TLS");
                let reply = format!("-ERR {PLAIN_REFUSAL}\r\n");
                stream.turn_away(reply.as_bytes()).await;
            }
            // Not worth a log line: load balancers connect only to probe the port.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
            Err(error) => maybe_log(&*keeper, caller.address, &error.to_string()),
        }
        keeper.sockets().greeted.count -= 1;
    });
}

/// Accepts a connection with or without TLS. If TLS is required, the client must begin it within a timeout.
async fn arrival(socket: TcpStream) -> io::Result<Arrival<Stream>> {
    let tls = kvorum_tls::of_process();
    if tls.is_required() {
        tokio::time::timeout(HANDSHAKE_TIMEOUT, socket.peek(&mut [0]))
            .await
            .map_err(|_| io::Error::other("the client did not begin a TLS handshake"))?
            .map_err(|_| io::ErrorKind::UnexpectedEof)?;
    }
    tls.accept_client(socket).await
}

async fn welcome(keeper: &Rc<impl Keeper>, stream: Stream, caller: Caller) {
    if keeper.sockets().is_full() {
        keeper.sockets().metrics.clients_refused.one();
        return stream.turn_away(TOO_MANY).await;
    }
    let name = stream.common_name();
    let conn = admit(keeper, stream, caller);
    if let Some(name) = &name {
        keeper.sockets().step(Event::Certified { conn, name });
    }
}

fn maybe_log(keeper: &impl Keeper, from: SocketAddr, reason: &str) {
    let logged = &mut keeper.sockets().greeted.logged;
    if logged.is_none_or(|when| when.elapsed() >= QUIET) {
        *logged = Some(Instant::now());
        tracing::warn!(%from, "a client was refused: {reason}");
    }
}
