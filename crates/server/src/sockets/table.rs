//! The open sockets of a front end, by their ids.

use std::collections::BTreeMap;
use std::task::Waker;

use kvorum_base::ConnId;
use kvorum_front::LinkId;
use kvorum_tls::stream::Stream;
use tokio::task::AbortHandle;

/// The id of a socket: a client's, or one that forwards requests to a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SocketId {
    /// An accepted connection.
    Client(ConnId),
    /// A connection that this process dialled.
    Link(LinkId),
}

/// An open socket with its flow control flags. It closes when it is dropped.
#[derive(Debug)]
pub(crate) struct Socket {
    pub(super) stream: Stream,
    _reading: Task,
    /// True while the socket is not read, as backpressure.
    pub(crate) paused: bool,
    /// The waker of the reading task, while backpressure keeps that task from reading the socket.
    pub(super) paused_reader: Option<Waker>,
    /// True while the socket is full; the remaining output is written when it is writable again.
    pub(super) blocked: bool,
    /// To be closed once the output is written.
    pub(super) closing: bool,
}

impl Socket {
    /// Creates a socket, and spawns its reading task, which runs once the caller yields.
    pub(super) fn new(stream: Stream, read: impl Future<Output = ()> + 'static) -> Self {
        Self {
            stream,
            _reading: Task(tokio::task::spawn_local(read).abort_handle()),
            paused: false,
            paused_reader: None,
            blocked: false,
            closing: false,
        }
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
///
/// The event loop gives out the ids. A client keeps its id on a front thread, and its row at the loop.
#[derive(Default, Debug)]
pub(crate) struct Table {
    rows: Vec<Row>,
    free: Vec<u32>,
    links: BTreeMap<LinkId, Socket>,
}

#[derive(Default, Debug)]
struct Row {
    generation: u32,
    /// True from the client's admission until its id is released.
    is_taken: bool,
    socket: Option<Box<Socket>>,
}

impl Table {
    pub(super) fn clients(&self) -> u64 {
        (self.rows.len() - self.free.len()) as u64
    }

    /// Allocates the id of a new client.
    pub(super) fn reserve(&mut self) -> ConnId {
        let index = self.free.pop().unwrap_or_else(|| {
            self.rows.push(Row::default());
            (self.rows.len() - 1) as u32
        });
        let row = &mut self.rows[index as usize];
        assert!(!row.is_taken, "row {index} was free and has a client");
        (row.is_taken, row.generation) = (true, row.generation.wrapping_add(1));
        ConnId {
            index,
            generation: row.generation,
        }
    }

    /// Frees the id of a client, if this table has given it out. Returns true if so.
    pub(super) fn release(&mut self, conn: ConnId) -> bool {
        let was_taken = (self.row(conn)).is_some_and(|row| std::mem::take(&mut row.is_taken));
        self.free.extend(was_taken.then_some(conn.index));
        was_taken
    }

    /// Adds the socket of a client that is new, or has moved to this thread.
    pub(super) fn move_in(&mut self, conn: ConnId, socket: Socket) {
        let at = conn.index as usize;
        self.rows
            .resize_with(self.rows.len().max(at + 1), Row::default);
        (self.rows[at].generation, self.rows[at].socket) =
            (conn.generation, Some(Box::new(socket)));
    }

    pub(super) fn move_out(&mut self, conn: ConnId) -> Stream {
        let socket = self.remove(SocketId::Client(conn));
        socket.expect("the socket of an open connection").stream
    }

    pub(super) fn insert_link(&mut self, link: LinkId, socket: Socket) {
        self.links.insert(link, socket);
    }

    pub(super) fn has_blocked(&self) -> bool {
        (self.rows.iter()).any(|row| row.socket.as_ref().is_some_and(|socket| socket.blocked))
    }

    #[inline]
    pub(crate) fn get(&mut self, id: SocketId) -> Option<&mut Socket> {
        match id {
            SocketId::Client(conn) => self.row(conn)?.socket.as_deref_mut(),
            SocketId::Link(link) => self.links.get_mut(&link),
        }
    }

    pub(super) fn remove(&mut self, id: SocketId) -> Option<Socket> {
        match id {
            SocketId::Client(conn) => self.row(conn)?.socket.take().map(|socket| *socket),
            SocketId::Link(link) => self.links.remove(&link),
        }
    }

    fn row(&mut self, conn: ConnId) -> Option<&mut Row> {
        let row = self.rows.get_mut(conn.index as usize)?;
        (row.generation == conn.generation).then_some(row)
    }
}
