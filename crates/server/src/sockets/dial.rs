//! Dialling the links to nodes.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use kvorum_client::ports::client_address_of_http;
use kvorum_front::{Event, LinkId};
use kvorum_tls::stream::Stream;

use super::accept::tune;
use super::read::read;
use super::table::{Socket, SocketId};
use super::{Host, Keeper, hosts};

/// How long a node may take to accept a connection.
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout of the TLS handshake, which may queue behind those of many clients.
const TLS_TIMEOUT: Duration = Duration::from_secs(5);
/// The idle time before TCP keep-alive probes a node, and the interval between probes.
const KEEPALIVE: Duration = Duration::from_secs(5);

/// Connects to a node for forwarding requests, and reports the outcome.
pub(super) async fn dial(keeper: Rc<impl Keeper>, link: LinkId, address: String) {
    let learned = keeper.sockets().client_addresses.get(&address).cloned();
    let target = learned.unwrap_or_else(|| address.clone());
    let last_seen = hosts::last_seen(keeper.sockets().host.front(), &target);
    let reason = match connect(&target, last_seen).await {
        Ok(stream) => return connected(&keeper, link, address, stream),
        Err(reason) => reason,
    };
    // Forget the client port learned for this address: the node may come back with another one.
    keeper.sockets().client_addresses.remove(&address);
    let reason = &reason;
    keeper.sockets().step(Event::LinkDown { link, reason });
}

async fn connect(target: &str, last_seen: Option<SocketAddr>) -> Result<Stream, String> {
    let socket = tokio::time::timeout(DIAL_TIMEOUT, hosts::connect(target, last_seen))
        .await
        .map_err(|_| "the node does not answer".to_owned())?
        .map_err(|error| error.to_string())?;
    tune(&socket, KEEPALIVE, KEEPALIVE);
    let dialling = kvorum_tls::of_process().dial(socket, target, TLS_TIMEOUT);
    dialling.await.map_err(|error| error.to_string())
}

fn connected(keeper: &Rc<impl Keeper>, link: LinkId, address: String, stream: Stream) {
    let mut sockets = keeper.sockets();
    if sockets.host.front().link_output(link).is_none() {
        // The state machine has dropped this link while it was being dialled, so close the socket.
        return;
    }
    let socket = Socket::new(stream, read_link(keeper.clone(), link, address));
    sockets.table.insert_link(link, socket);
    sockets.step(Event::LinkUp { link });
}

async fn read_link(keeper: Rc<impl Keeper>, link: LinkId, address: String) {
    let id = SocketId::Link(link);
    let first = poll_fn(|context| match keeper.sockets().table.get(id) {
        Some(socket) => socket.stream.reader.poll_peek(context),
        None => Poll::Ready(Ok(None)),
    });
    // A first byte `H` means that an HTTP port was dialled ("HTTP/1.1 400"): no Redis reply begins so.
    if matches!(first.await, Ok(Some(b'H'))) {
        return learn_client_address(&*keeper, link, address).await;
    }
    read(keeper, id).await;
}

/// Closes a link that reached an HTTP port, and queries that port for the client address to dial next.
async fn learn_client_address(keeper: &impl Keeper, link: LinkId, http: String) {
    let found = client_address_of_http(&http).await;
    let mut sockets = keeper.sockets();
    let reason = match found.map_err(String::from) {
        Ok(client) => {
            let reason = format!("the node takes clients at {client}");
            sockets.client_addresses.insert(http, client);
            reason
        }
        Err(reason) => reason,
    };
    sockets.close(SocketId::Link(link), &reason);
}
