//! The events that a front end receives, and the effects that it requests from its I/O shell. Both are
//! coarse: an event is a whole socket read, and an effect is a connection's whole output of one turn.

use kvorum_base::{ConnId, UnixMillis};

use crate::audit::AuditLine;

/// The kind of Redis server that a port presents to its clients.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub enum PortMode {
    /// The port acts as a primary of a Redis Cluster. Clients expect an address to have only one role.
    Primary,
    /// The node acts as a replica of a Redis Cluster: clients only read.
    Replica,
    /// A single standalone Redis that serves every key, at a node or a router.
    #[default]
    Redis,
    /// A Redis Sentinel, which directs clients to a port that acts as a standalone Redis.
    Sentinel,
}

/// Identifies a connection to a node: its index in the table of links, and its connection attempt.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct LinkId {
    pub index: u32,
    /// The number of the connection attempt. Events of an earlier attempt are ignored.
    pub generation: u32,
}

/// An input to the front end. Borrowed bytes are read during the call and not kept.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// A client connected.
    Opened {
        conn: ConnId,
        /// The client's address, for CLIENT LIST.
        address: &'a str,
        /// The address that the client connected to.
        local_address: &'a str,
        /// The role of the port that the client connected to.
        mode: PortMode,
    },
    /// A client that has just connected has presented a TLS certificate from a trusted authority.
    Certified {
        conn: ConnId,
        /// The certificate's common name. The client is logged in as that user, if the user exists.
        name: &'a str,
    },
    /// A client has disconnected, and must be sent nothing more. Its requests in flight continue.
    Closed { conn: ConnId },
    /// A client has half-closed its connection. The front end closes it once all its requests are answered.
    Ended { conn: ConnId },
    /// The bytes of one read from a client's socket. They may end in the middle of a request.
    Bytes { conn: ConnId, data: &'a [u8] },
    /// A client's socket was full, and all its pending output has now been written.
    Drained { conn: ConnId },
    /// An outgoing connection to a node is established.
    LinkUp { link: LinkId },
    /// A link to a node has broken, or could not be established.
    LinkDown {
        link: LinkId,
        /// A human-readable cause.
        reason: &'a str,
    },
    /// The bytes of one read from a link's socket. They may end in the middle of a reply.
    LinkBytes { link: LinkId, data: &'a [u8] },
    /// The socket to a node was full, and all its pending output has now been written.
    LinkDrained { link: LinkId },
    /// The result of [`Effect::ReadUsers`] or [`Effect::WriteUsers`].
    UsersFile {
        conn: ConnId,
        /// The ACL file's text after a read, `None` after a write, or an error message.
        done: Result<Option<&'a [u8]>, &'a str>,
    },
    /// One tick of time has passed.
    Tick,
    /// The monotonic clock in microseconds, which may wrap. It times commands and round trips. The I/O loop
    /// sends it after polling the sockets (before their data), and after writing a batch of replies.
    Moment(u32),
    /// The monotonic clock of [`Event::Moment`] and the wall clock. The I/O loop sends them at the start and
    /// in each iteration. It also sends them after each socket read: the process may have been stalled, and
    /// no request may run with a time from before its arrival.
    Clocks(u32, UnixMillis),
    /// Statistics of the process, for INFO. The I/O loop sends them about once a second.
    Process(Process),
    /// Starts a graceful shutdown: finish open requests, accept no new ones, then emit [`Effect::Stop`].
    Shutdown,
    /// The I/O loop has no more ready events. The front end now emits the effects of this iteration.
    EndOfTurn,
}

/// An action that the front end asks the I/O loop to perform. Effects are carried out in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// The client has output: write it (`Front::output`).
    Output(ConnId),
    /// Close the client's connection after writing its output.
    Close(ConnId),
    /// Stop reading from this client until `Resume`.
    Pause(ConnId),
    /// Read from this client again.
    Resume(ConnId),
    /// Connect to a node; then [`Event::LinkUp`] or [`Event::LinkDown`].
    Dial { link: LinkId, address: String },
    /// The link has output: write it (`Front::link_output`).
    LinkOutput(LinkId),
    /// Close the link at once. No [`Event::LinkDown`] is expected for it.
    HangUp(LinkId),
    /// There may be mail for the front thread with this index, or on a thread for the event loop: send it
    /// (`Front::take_mail`), with the sockets of its clients.
    Mail(usize),
    /// Read the ACL file for this client; then send [`Event::UsersFile`].
    ReadUsers(ConnId),
    /// Replace the ACL file with this text; then send [`Event::UsersFile`].
    WriteUsers(ConnId, Vec<u8>),
    /// Write this line to the operator's log.
    Note(String),
    /// Write this line to the audit log.
    Audit(Box<AuditLine>),
    /// Everything is answered: end the process.
    Stop,
}

/// Statistics of the operating system process, collected by the I/O loop.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Process {
    pub id: u32,
    pub memory_bytes: u64,
    /// CPU time in user mode, in microseconds.
    pub cpu_user_us: u64,
    /// CPU time in the kernel, in microseconds.
    pub cpu_system_us: u64,
    pub machine_memory_bytes: u64,
    /// The limit on client connections.
    pub connections_max: u64,
    pub connections_refused: u64,
    /// Bytes written to clients.
    pub output_bytes: u64,
    pub reads: u64,
    pub writes: u64,
    /// The number of iterations of the event loop.
    pub turns: u64,
    /// True if front threads take clients.
    pub has_threads: bool,
}
