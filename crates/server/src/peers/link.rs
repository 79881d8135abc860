//! One link to a peer, after the handshake has authenticated both sides.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Instant;

use bytes::{Buf, Bytes};
use kvorum_base::NodeId;
use kvorum_node::{Event, Link};
use kvorum_secret::Secret;
use kvorum_tls::stream::{Reader, Stream, Writer};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

use super::dial::PeerAddress;
use super::frames::Frames;
use super::handshake::{Identity, link_number};
use super::journal::REPLACED;
use crate::event_loop::{Core, EventLoop};

/// The maximum number of buffers in one vectored write.
const SLICES: usize = 64;
/// Returns the byte limit of a link's send queue. An empty queue accepts a frame of any size, so that the
/// largest log entry can be sent.
const fn queue_bytes_max(link: Link) -> usize {
    match link {
        Link::Urgent => 1 << 20,
        Link::Bulk => 32 << 20,
    }
}

/// Best-effort frames, such as pub/sub messages, are dropped if more than this is queued on a link: log
/// entries must not wait behind them.
const PUSH_QUEUE_BYTES_MAX: usize = 4 << 20;

/// The sending side of a connection to a peer.
#[derive(Debug)]
pub(crate) struct LinkOut {
    socket: Writer,
    serial: u64,
    /// The secret that both ends proved in the handshake.
    secret: Secret,
    /// True if this link is being replaced after a secret rotation, so its closing does not mean a dead peer.
    is_renewed: bool,
    reader: AbortHandle,
    /// Dropping this sender tells the task that dialled the link that the link has closed.
    _ended: oneshot::Sender<()>,
    queue: VecDeque<Bytes>,
    queue_bytes: usize,
    /// True while the socket is full, and a task writes the rest of the queue.
    blocked: bool,
}

impl LinkOut {
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.queue_bytes
    }

    /// Writes the queue until the socket is full. Returns true if everything was written.
    fn write(&mut self) -> io::Result<bool> {
        while !self.queue.is_empty() {
            match self.write_once() {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(len) => self.advance(len),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        self.socket.try_flush()
    }

    /// Makes one write call. Uses the cheaper `send` for a single buffer, such as a frame without entries.
    fn write_once(&self) -> io::Result<usize> {
        if self.queue.len() == 1 {
            return self.socket.try_write(&self.queue[0]);
        }
        let mut slices = [IoSlice::new(&[]); SLICES];
        for (slice, chunk) in slices.iter_mut().zip(&self.queue) {
            *slice = IoSlice::new(chunk);
        }
        let count = self.queue.len().min(SLICES);
        self.socket.try_write_vectored(&slices[..count])
    }

    fn advance(&mut self, mut len: usize) {
        self.queue_bytes -= len;
        while len > 0 {
            let front = self
                .queue
                .front_mut()
                .expect("what was written was in the queue");
            if len < front.len() {
                front.advance(len);
                return;
            }
            len -= front.len();
            self.queue.pop_front();
        }
    }
}

impl Core {
    /// Tells the request forwarding code a peer's authenticated IP address, or `None` on a disconnect.
    pub(crate) fn note_ip(&mut self, node: NodeId, ip: Option<String>) {
        if let Some(host) = self
            .mesh
            .address_of(node)
            .and_then(crate::sockets::hosts::name_in)
        {
            self.sockets.host.front().note_peer(host, ip);
            self.sockets.wakeup.notify();
        }
    }

    /// Registers an established link, replacing an earlier one to the same node. The returned receiver
    /// resolves when the link has ended.
    pub(crate) fn link_up(
        &mut self,
        event_loop: &Rc<EventLoop>,
        node: NodeId,
        link: Link,
        stream: Stream,
        secret: &Secret,
    ) -> oneshot::Receiver<()> {
        let key = (node, link_number(link));
        let (end, ended) = oneshot::channel();
        // Drop the connection if a rotation has retired its cluster secret during the handshake.
        if !self
            .mesh
            .identity
            .secrets
            .accepted()
            .any(|known| known == secret)
        {
            return ended;
        }
        if let Some(old) = self.peers.links.get_mut(&key) {
            old.is_renewed = old.secret != *secret;
            let serial = old.serial;
            self.link_down(node, link, serial, REPLACED);
        }
        let (read, socket) = (stream.reader, stream.writer);
        let serial = self.peers.next_serial();
        let reading = read_link(event_loop.clone(), node, link, serial, read);
        let out = LinkOut {
            socket,
            serial,
            secret: secret.clone(),
            is_renewed: false,
            reader: tokio::task::spawn_local(reading).abort_handle(),
            _ended: end,
            queue: VecDeque::new(),
            queue_bytes: 0,
            blocked: false,
        };
        self.peers.links.insert(key, out);
        if self.peers.journal.link_up(node, Instant::now()) {
            tracing::info!(peer = %node, ?link, "link up");
        }
        ended
    }

    /// Removes a link and notifies the node's state machine, unless a newer link has replaced it.
    pub(crate) fn link_down(&mut self, node: NodeId, link: Link, serial: u64, reason: &str) {
        let key = (node, link_number(link));
        if self
            .peers
            .links
            .get(&key)
            .is_none_or(|out| out.serial != serial)
        {
            return;
        }
        let out = self.peers.links.remove(&key).expect("it was just there");
        out.reader.abort();
        if out.is_renewed {
            return;
        }
        if reason != REPLACED {
            self.note_ip(node, None);
        }
        self.metrics.peer_resets.one();
        let (journal, now) = (&mut self.peers.journal, Instant::now());
        if let Some(warning) = journal.link_down(node, reason, now) {
            tracing::warn!(peer = %node, "{warning}");
        } else if journal.is_steady(node, now) {
            tracing::info!(peer = %node, ?link, "link down: {reason}");
        }
        self.step(Event::PeerReset { node });
    }

    pub(super) fn set_renewed(&mut self, node: NodeId, link: Link, is_renewed: bool) {
        if let Some(out) = self.peers.get(node, link) {
            out.is_renewed = is_renewed;
        }
    }

    /// Starts using the current cluster secrets for peers, and closes the connections that use a retired one.
    pub(crate) fn follow_secrets(&mut self) {
        let known = &self.mesh.identity;
        let Some(secrets) = self
            .sockets
            .secrets
            .clone()
            .filter(|now| **now != known.secrets)
        else {
            return;
        };
        self.mesh.identity = Rc::new(Identity {
            secrets: (*secrets).clone(),
            ..**known
        });
        let is_ended = |out: &LinkOut| secrets.accepted().all(|secret| *secret != out.secret);
        let ended = self.peers.links.iter().filter(|(_, out)| is_ended(out));
        let ended: Vec<_> = ended.map(|((node, _), out)| (*node, out.serial)).collect();
        for (node, serial) in ended {
            for link in [Link::Urgent, Link::Bulk] {
                self.link_down(node, link, serial, "the link's secret was retired");
            }
        }
    }

    /// Names the nodes and routers whose links to this node use another secret than its current one.
    pub(crate) fn links_of_other_secret(&mut self) -> Vec<String> {
        let current = &self.mesh.identity.secrets.current;
        let peers = self
            .peers
            .links
            .iter()
            .filter(|(_, out)| out.secret != *current);
        let mut names: Vec<String> = peers.map(|((node, _), _)| format!("node {node}")).collect();
        names.extend(self.sockets.host.front().links_of_other_secret());
        names
    }

    /// Replaces the set of peers, and closes the links to nodes that have left the cluster.
    pub(crate) fn follow_peers(&mut self, event_loop: &Rc<EventLoop>, peers: Vec<PeerAddress>) {
        for node in self.mesh.follow(event_loop, peers) {
            for link in [Link::Urgent, Link::Bulk] {
                let open = self.peers.get(node, link).map(|out| out.serial);
                if let Some(serial) = open {
                    self.link_down(node, link, serial, "the node has left the cluster");
                }
            }
        }
    }

    /// Sends a best-effort frame. Drops it if the queue is long, so that it cannot delay log entries.
    pub(crate) fn notify(&mut self, event_loop: &Rc<EventLoop>, node: NodeId, frame: Vec<Bytes>) {
        let out = self.peers.get(node, Link::Bulk);
        if out.is_some_and(|out| out.queue_bytes <= PUSH_QUEUE_BYTES_MAX) {
            self.send(event_loop, node, Link::Bulk, frame);
        } else {
            self.metrics.peer_messages_dropped.one();
        }
    }

    /// Sends a frame, or drops it if there is no link or the link's queue is full.
    pub(crate) fn send(
        &mut self,
        event_loop: &Rc<EventLoop>,
        node: NodeId,
        link: Link,
        frame: Vec<Bytes>,
    ) {
        let len: usize = frame.iter().map(Bytes::len).sum();
        let Some(out) = self.peers.get(node, link) else {
            self.metrics.peer_frames_dropped.one();
            return;
        };
        if out.queue_bytes > 0 && out.queue_bytes + len > queue_bytes_max(link) {
            self.metrics.peer_frames_dropped.one();
            return;
        }
        out.queue
            .extend(frame.into_iter().filter(|chunk| !chunk.is_empty()));
        out.queue_bytes += len;
        self.metrics.peer_frames_out.one();
        self.metrics.peer_bytes_out.add(len as u64);
        if out.blocked {
            return;
        }
        let serial = out.serial;
        match out.write() {
            Ok(true) => {}
            Ok(false) => {
                out.blocked = true;
                let event_loop = event_loop.clone();
                tokio::task::spawn_local(async move {
                    std::future::poll_fn(|context| {
                        poll_write(&mut event_loop.core(), node, link, serial, context)
                    })
                    .await;
                });
            }
            Err(error) => self
                .broken_links
                .push((node, link, serial, error.to_string())),
        }
    }
}

/// Writes more of a peer connection's send queue each time its full socket becomes writable again.
fn poll_write(
    core: &mut Core,
    node: NodeId,
    link: Link,
    serial: u64,
    context: &mut Context<'_>,
) -> Poll<()> {
    loop {
        let Some(out) = core
            .peers
            .get(node, link)
            .filter(|out| out.serial == serial)
        else {
            return Poll::Ready(());
        };
        match out.write() {
            Ok(true) => {
                out.blocked = false;
                return Poll::Ready(());
            }
            Ok(false) => match out.socket.socket().poll_write_ready(context) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(_) => {}
            },
            Err(error) => {
                core.link_down(node, link, serial, &error.to_string());
                return Poll::Ready(());
            }
        }
    }
}

async fn read_link(
    event_loop: Rc<EventLoop>,
    node: NodeId,
    link: Link,
    serial: u64,
    mut socket: Reader,
) {
    let mut frames = Frames::default();
    let reason = std::future::poll_fn(|context| {
        let core = &mut event_loop.core();
        poll_read(core, node, &mut frames, &mut socket, context)
    })
    .await;
    event_loop.core().link_down(node, link, serial, &reason);
}

/// Reads all bytes that a peer has sent, so that one fsync covers all its entries. Tokio's cooperative budget
/// keeps a flood from starving other tasks.
fn poll_read(
    core: &mut Core,
    node: NodeId,
    frames: &mut Frames,
    socket: &mut Reader,
    context: &mut Context<'_>,
) -> Poll<String> {
    loop {
        let mut buffer = ReadBuf::new(&mut core.sockets.scratch);
        let len = match Pin::new(&mut *socket).poll_read(context, &mut buffer) {
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Ok(())) => buffer.filled().len(),
            Poll::Ready(Err(error)) => return Poll::Ready(error.to_string()),
        };
        if len == 0 {
            return Poll::Ready("closed by the other side".to_owned());
        }
        if let Err(error) = core.peer_bytes(node, frames, len) {
            return Poll::Ready(error);
        }
    }
}
