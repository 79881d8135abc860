//! Establishing links: dialling the nodes with a higher id, answering those with a lower one.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use kvorum_base::NodeId;
use kvorum_manager::NodeState;
use kvorum_node::Link;
use kvorum_secret::Secret;
use kvorum_tls::Arrival;
use kvorum_tls::stream::Stream;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use super::handshake::{self, Dialer, Identity};
use crate::event_loop::EventLoop;
use crate::sockets::accept::{limit_undelivered, tune};
use crate::sockets::hosts;

/// How long connecting, and then the handshake, may take.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The backoff before the first redial; it doubles up to [`PAUSE_MAX`]. A node that restarts should not wait
/// long for its peers.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// The maximum redial backoff in a process's first half minute, until it has connected. It is short so that
/// nodes that start together, but finish loading at different times, find each other quickly.
const EARLY_PAUSE_MAX: Duration = Duration::from_millis(80);
const EARLY: Duration = Duration::from_secs(30);
/// A connection that ends sooner than this counts as a failed attempt. Otherwise two processes with the same
/// node id would displace each other's connection in a tight loop.
const LIFE_MIN: Duration = Duration::from_secs(1);
/// The maximum number of concurrent handshakes with unauthenticated peers.
const HANDSHAKES_MAX: u32 = 64;
const KEEPALIVE_IDLE: Duration = Duration::from_secs(5);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// A peer connection is closed when TCP has not delivered its bytes for this long. Keep-alive covers only
/// idle connections. Without this limit, it would take 15 minutes to redial a node that vanished and came
/// back at another address.
const UNDELIVERED_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerAddress {
    pub node: NodeId,
    /// The address of the node's peer port, `host:port`.
    pub address: String,
}

/// Maintains a link to this peer for ever, redialling with backoff.
pub(crate) async fn dial_for_ever(event_loop: Rc<EventLoop>, peer: PeerAddress, link: Link) {
    let mut pause = PAUSE_MIN;
    let mut last_error = String::new();
    let mut early_until = Instant::now() + EARLY;
    loop {
        match dial(&event_loop, &peer, link, false).await {
            Ok((stream, secret)) => {
                early_until = Instant::now();
                last_error.clear();
                let began = Instant::now();
                keep(&event_loop, &peer, link, stream, secret).await;
                if began.elapsed() >= LIFE_MIN {
                    pause = PAUSE_MIN;
                    continue;
                }
            }
            Err(error) => {
                if is_news(&event_loop, Some(peer.node), &error) {
                    tracing::warn!(peer = %peer.node, address = peer.address, "no link: {error}");
                }
                if error != last_error {
                    event_loop.metrics().peer_handshakes_failed.one();
                    last_error = error;
                }
            }
        }
        sleep(pause).await;
        let is_early = Instant::now() < early_until;
        pause = (pause * 2).min(if is_early { EARLY_PAUSE_MAX } else { PAUSE_MAX });
    }
}

/// Waits until a link ends. If the secret changes meanwhile, replaces the link by one with the new secret.
async fn keep(
    event_loop: &Rc<EventLoop>,
    peer: &PeerAddress,
    link: Link,
    stream: Stream,
    mut secret: Secret,
) {
    let mut ended = event_loop
        .core()
        .link_up(event_loop, peer.node, link, stream, &secret);
    while timeout(PAUSE_MAX, &mut ended).await.is_err() {
        if event_loop.core().mesh.identity.secrets.current == secret {
            continue;
        }
        event_loop.core().set_renewed(peer.node, link, true);
        match dial(event_loop, peer, link, true).await {
            Ok((stream, new)) => {
                secret = new;
                ended = event_loop
                    .core()
                    .link_up(event_loop, peer.node, link, stream, &secret);
            }
            Err(_) => event_loop.core().set_renewed(peer.node, link, false),
        }
    }
}

fn is_news(event_loop: &EventLoop, dialled: Option<NodeId>, text: &str) -> bool {
    let journal = &mut event_loop.core().peers.journal;
    journal.is_news(dialled, text, Instant::now())
}

async fn dial(
    event_loop: &EventLoop,
    peer: &PeerAddress,
    link: Link,
    renews: bool,
) -> Result<(Stream, Secret), String> {
    let identity = Rc::clone(&event_loop.core().mesh.identity);
    let last_seen = hosts::last_seen(event_loop.core().sockets.host.front(), &peer.address);
    let stream = timeout(TIMEOUT, hosts::connect(&peer.address, last_seen))
        .await
        .map_err(|_| "connecting took too long".to_owned())?
        .map_err(|error| error.to_string())?;
    tune(&stream, KEEPALIVE_IDLE, KEEPALIVE_INTERVAL);
    limit_undelivered(&stream, UNDELIVERED_MAX);
    let ip = ip_of(&stream);
    let dialling = kvorum_tls::of_process().dial(stream, &peer.address, TIMEOUT);
    let mut stream = dialling.await.map_err(|error| error.to_string())?;
    let secret = timeout(
        TIMEOUT,
        handshake::dial(&mut stream, &identity, peer.node, link, renews),
    )
    .await
    .map_err(|_| "the handshake took too long".to_owned())?
    .map_err(|error| error.to_string())?;
    event_loop.core().note_ip(peer.node, ip);
    Ok((stream, secret))
}

fn ip_of(stream: &TcpStream) -> Option<String> {
    Some(stream.peer_addr().ok()?.ip().to_canonical().to_string())
}

pub(crate) async fn accept_peers(event_loop: Rc<EventLoop>, listener: TcpListener) {
    let handshakes = Rc::new(Cell::new(0));
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                let text = format!("cannot accept a peer: {error}");
                if is_news(&event_loop, None, &text) {
                    tracing::warn!("{text}");
                }
                sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        if handshakes.get() >= HANDSHAKES_MAX {
            event_loop.metrics().peer_handshakes_failed.one();
            continue;
        }
        handshakes.set(handshakes.get() + 1);
        let identity = Rc::clone(&event_loop.core().mesh.identity);
        let (event_loop, handshakes) = (event_loop.clone(), handshakes.clone());
        tokio::task::spawn_local(async move {
            answer(&event_loop, &identity, stream).await;
            handshakes.set(handshakes.get() - 1);
        });
    }
}

async fn answer(event_loop: &Rc<EventLoop>, identity: &Identity, stream: TcpStream) {
    tune(&stream, KEEPALIVE_IDLE, KEEPALIVE_INTERVAL);
    let from = ip_of(&stream);
    let judge = |node: NodeId| {
        let core = event_loop.core();
        match core
            .sockets
            .host
            .cluster()
            .and_then(|state| state.node_state(node))
        {
            _ if node < identity.node && core.mesh.knows(node) => Dialer::Member,
            Some(NodeState::Gone) => Dialer::Removed,
            _ => Dialer::Unknown,
        }
    };
    let meeting = async {
        let mut stream = begin(stream).await?;
        let (node, link) = handshake::accept(&mut stream, identity, judge).await?;
        Ok::<_, std::io::Error>((node, link, stream))
    };
    match timeout(TIMEOUT, meeting).await {
        Ok(Ok((node, link, stream))) => {
            event_loop
                .core()
                .link_up(event_loop, node, link, stream, &identity.secrets.current);
            event_loop.core().note_ip(node, from);
        }
        Ok(Err(error)) => {
            event_loop.metrics().peer_handshakes_failed.one();
            let text = match error.kind() {
                std::io::ErrorKind::PermissionDenied => error.to_string(),
                _ => format!("A connection to the peer port ended in its handshake: {error}"),
            };
            if is_news(event_loop, None, &text) {
                tracing::warn!(from, "{text}");
            }
        }
        Err(_) => event_loop.metrics().peer_handshakes_failed.one(),
    }
}

/// Performs the TLS handshake, if the dialer begins one.
async fn begin(socket: TcpStream) -> std::io::Result<Stream> {
    match kvorum_tls::of_process().accept(socket).await {
        Ok(Arrival::Allowed(stream)) => Ok(stream),
        Ok(Arrival::Forbidden(stream)) => {
            stream.turn_away(&[handshake::REFUSED_PLAIN]).await;
            Err(std::io::Error::other("the peer does not use TLS"))
        }
        Err(error) => Err(std::io::Error::other(error)),
    }
}
