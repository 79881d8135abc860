//! Binding ports and accepting connections.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use kvorum_base::ConnId;
use kvorum_front::{Event, PortMode};
use kvorum_tls::stream::Stream;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;

use super::greet::greet;
use super::read::read;
use super::{Keeper, table};

/// The listen backlog: the number of connections that may wait to be accepted.
const BACKLOG: i32 = 1024;
/// The pause after a failed accept. The usual cause is a lack of descriptors, which only time can fix.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// After this idle time, TCP sends a client keep-alive probes every [`KEEPALIVE_INTERVAL`].
pub(crate) const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);
/// The reply to a client beyond `--max-clients`.
pub(super) const TOO_MANY: &[u8] = b"-ERR max number of clients reached\r\n";

#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    pub(super) address: SocketAddr,
    mode: PortMode,
}

/// A bound address, which refuses connections until it listens.
#[derive(Debug)]
pub struct Bound {
    socket: Socket,
    /// The name of the setting that gave the address, for error messages.
    name: &'static str,
    /// The bound address. If port 0 was requested, this has the port that the system chose.
    pub address: SocketAddr,
}

/// Binds an address without listening yet. So a port in use is noticed at the start, and no connection waits
/// while the data is loaded.
///
/// # Errors
/// With a sentence for the operator.
pub fn bind(address: SocketAddr, name: &'static str) -> Result<Bound, String> {
    let make = || {
        let socket = Socket::new(
            Domain::for_address(address),
            Type::STREAM,
            Some(Protocol::TCP),
        )?;
        // Let a restarted process bind the port while its old connections are still in TIME_WAIT.
        socket.set_reuse_address(true)?;
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        let bound = socket.local_addr()?.as_socket().unwrap_or(address);
        Ok(Bound {
            socket,
            name,
            address: bound,
        })
    };
    make().map_err(|error| cannot_listen(address, name, &error))
}

fn cannot_listen(address: SocketAddr, name: &str, error: &std::io::Error) -> String {
    format!("cannot listen on {address} (--{name}): {error}")
}

impl Bound {
    /// Calls `listen(2)` early to reserve the address. Clients wait in the backlog until [`Self::listen`].
    pub(crate) fn claim(&self) -> std::io::Result<()> {
        self.socket.listen(BACKLOG).map_err(|error| {
            std::io::Error::new(error.kind(), cannot_listen(self.address, self.name, &error))
        })
    }

    /// Starts to listen, on the runtime of the calling thread.
    ///
    /// # Errors
    /// If the system call fails: two processes may both have bound the address before one listens.
    pub fn listen(self) -> std::io::Result<TcpListener> {
        self.claim()?;
        TcpListener::from_std(self.socket.into())
    }
}

/// Starts a task that accepts the clients of a port. Aborting the task closes the port.
pub(crate) fn accept_clients(
    keeper: &Rc<impl Keeper>,
    bound: Bound,
    mode: PortMode,
) -> std::io::Result<AbortHandle> {
    let (keeper, listener) = (keeper.clone(), bound.listen()?);
    let task = tokio::task::spawn_local(async move {
        loop {
            match listener.accept().await {
                Ok((socket, address)) => arrive(&keeper, socket, address, mode),
                Err(error) => {
                    tracing::warn!("cannot accept a client: {error}");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    });
    Ok(task.abort_handle())
}

fn arrive(keeper: &Rc<impl Keeper>, socket: TcpStream, address: SocketAddr, mode: PortMode) {
    let caller = Caller { address, mode };
    tune(&socket, KEEPALIVE_IDLE, KEEPALIVE_INTERVAL);
    if kvorum_tls::of_process().is_on() {
        greet(keeper, socket, caller);
    } else if keeper.sockets().is_full() {
        keeper.sockets().metrics.clients_refused.one();
        // Best effort: the new socket's buffer is empty, so sending the error does not block.
        let _ = SockRef::from(&socket).send(TOO_MANY);
    } else {
        admit(keeper, Stream::plain(socket), caller);
    }
}

pub(super) fn admit(
    keeper: &Rc<impl Keeper>,
    stream: Stream,
    Caller { address, mode }: Caller,
) -> ConnId {
    let sockets = &mut *keeper.sockets();
    let local_address = stream
        .writer
        .socket()
        .local_addr()
        .map(|local| local.to_string());
    let conn = sockets.table.reserve();
    let reading = read(keeper.clone(), table::SocketId::Client(conn));
    sockets
        .table
        .move_in(conn, table::Socket::new(stream, reading));
    sockets.metrics.clients_accepted.one();
    sockets.metrics.clients_open.set(sockets.table.clients());
    sockets.step(Event::Opened {
        conn,
        address: &address.to_string(),
        local_address: &local_address.unwrap_or_default(),
        mode,
    });
    conn
}

/// Turns Nagle's algorithm off, and TCP keep-alive on to detect a vanished peer.
pub(crate) fn tune(stream: &TcpStream, idle: Duration, interval: Duration) {
    let _ = stream.set_nodelay(true);
    let keepalive = TcpKeepalive::new().with_time(idle).with_interval(interval);
    let _ = SockRef::from(stream).set_tcp_keepalive(&keepalive);
}

/// Has TCP close the connection if sent bytes stay undelivered for `limit`. Other systems than Linux keep
/// their own, longer limit.
pub(crate) fn limit_undelivered(stream: &TcpStream, limit: Duration) {
    #[cfg(target_os = "linux")]
    let _ = SockRef::from(stream).set_tcp_user_timeout(Some(limit));
    #[cfg(not(target_os = "linux"))]
    let _ = (stream, limit);
}
