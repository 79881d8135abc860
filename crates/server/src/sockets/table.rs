//! The open sockets of a front end, by their ids.

use std::collections::BTreeMap;
use std::task::Waker;

use kvorum_base::ConnId;
use kvorum_front::LinkId;
use kvorum_tls::stream::{Reader, Writer};
use tokio::task::AbortHandle;

/// The id of a socket: a client's, or one that forwards requests to a node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SocketId {
    /// An accepted connection.
    Client(ConnId),
    /// A connection that this process dialled.
    Link(LinkId),
}

/// An open socket with its flow control flags.
#[derive(Debug)]
pub(crate) struct Socket {
    pub(crate) owner: SocketOwner,
    /// True while the socket is not read, as backpressure.
    pub(crate) paused: bool,
    /// True while the socket is full; the remaining output is written when it is writable again.
    pub(super) blocked: bool,
    /// To be closed once the output is written.
    pub(super) closing: bool,
}

/// Which thread reads and writes a socket.
#[derive(Debug)]
pub(crate) enum SocketOwner {
    Here(Own),
    Thread(Handed),
}

/// A socket of the event loop. It closes when it is dropped.
#[derive(Debug)]
pub(crate) struct Own {
    pub(super) writer: Writer,
    /// The reading half; `None` until the reading task has begun.
    pub(super) reader: Option<Reader>,
    _reading: Task,
    /// The waker of the reading task, while backpressure keeps that task from reading the socket.
    pub(super) paused_reader: Option<Waker>,
}

/// The event loop's record of a client socket that an I/O thread reads and writes.
#[derive(Default, Debug)]
pub(crate) struct Handed {
    pub(super) conn: ConnId,
    pub(super) thread: usize,
    /// The bytes of output that the I/O thread can still accept.
    pub(super) writable_bytes: usize,
    /// The input bytes that the event loop has consumed, but not yet credited to the I/O thread's window.
    pub(super) taken_bytes: usize,
    /// The input that arrived while backpressure paused this client; `has_ended` says if EOF followed it.
    pub(super) unread: Vec<u8>,
    pub(super) has_ended: bool,
    /// True if the I/O thread was asked to return the socket. No output is passed to it until it answers.
    pub(super) is_recalled: bool,
}

impl Socket {
    pub(super) fn at(owner: SocketOwner) -> Self {
        Self {
            owner,
            paused: false,
            blocked: false,
            closing: false,
        }
    }

    /// Creates a socket of the event loop, and spawns its reading task, which runs once the caller yields.
    pub(super) fn here(writer: Writer, read: impl Future<Output = ()> + 'static) -> Self {
        Self::at(SocketOwner::Here(Own {
            writer,
            reader: None,
            _reading: Task(tokio::task::spawn_local(read).abort_handle()),
            paused_reader: None,
        }))
    }
}

#[derive(Debug)]
struct Task(AbortHandle);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// All sockets. A client's id is its index in `rows`, plus a generation number that changes when the index is
/// reused. Connections to nodes are keyed by ids that the caller provides.
#[derive(Default, Debug)]
pub(crate) struct Table {
    rows: Vec<Row>,
    free: Vec<u32>,
    links: BTreeMap<LinkId, Socket>,
}

#[derive(Default, Debug)]
struct Row {
    generation: u32,
    socket: Option<Socket>,
}

impl Table {
    pub(super) fn clients(&self) -> u64 {
        (self.rows.len() - self.free.len()) as u64
    }

    pub(super) fn insert_client(&mut self, make: impl FnOnce(ConnId) -> Socket) -> ConnId {
        let conn = self.reserve();
        self.rows[conn.index as usize].socket = Some(make(conn));
        conn
    }

    /// Allocates a connection id for a client that has no socket.
    pub(super) fn reserve(&mut self) -> ConnId {
        let index = self.free.pop().unwrap_or_else(|| {
            self.rows.push(Row::default());
            (self.rows.len() - 1) as u32
        });
        let row = &mut self.rows[index as usize];
        assert!(
            row.socket.is_none(),
            "row {index} was free and has a client"
        );
        row.generation = row.generation.wrapping_add(1);
        ConnId {
            index,
            generation: row.generation,
        }
    }

    pub(super) fn release(&mut self, conn: ConnId) {
        self.free.push(conn.index);
    }

    pub(super) fn insert_link(&mut self, link: LinkId, socket: Socket) {
        self.links.insert(link, socket);
    }

    /// Returns the ids of all clients that have a socket.
    pub(super) fn client_ids(&self) -> impl Iterator<Item = (ConnId, &Socket)> {
        (self.rows.iter().zip(0..)).filter_map(|(row, index)| {
            let generation = row.generation;
            Some((ConnId { index, generation }, row.socket.as_ref()?))
        })
    }

    #[inline]
    pub(crate) fn get(&mut self, id: SocketId) -> Option<&mut Socket> {
        match id {
            SocketId::Client(conn) => self.row(conn)?.socket.as_mut(),
            SocketId::Link(link) => self.links.get_mut(&link),
        }
    }

    pub(super) fn remove(&mut self, id: SocketId) -> Option<Socket> {
        match id {
            SocketId::Client(conn) => {
                let socket = self.row(conn)?.socket.take()?;
                self.release(conn);
                Some(socket)
            }
            SocketId::Link(link) => self.links.remove(&link),
        }
    }

    fn row(&mut self, conn: ConnId) -> Option<&mut Row> {
        let row = self.rows.get_mut(conn.index as usize)?;
        (row.generation == conn.generation).then_some(row)
    }
}
