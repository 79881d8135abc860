//! A connection on a socket of tokio, plain or encrypted.
//!
//! The loop of a node reads in tasks and writes in its driver, without waiting. So a stream has two halves,
//! and the writing one can be tried. For a plain connection each half is that of the socket, behind one
//! comparison.
//!
//! An encrypted writer buffers the ciphertext that the socket did not accept, so a caller must flush too.
//!
//! The end of the socket is the end of the stream, also without the closing message of TLS: many clients send
//! none, and every protocol here notices a message that is cut off.

use std::io::{self, IoSlice, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::files::Loaded;
use crate::session::{READ_BYTES, Session};
use crate::{Arrival, HANDSHAKE, Tls, lock, reasons};

pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that a refused client gets to read the reason, before its socket is closed.
const FAREWELL: Duration = Duration::from_millis(500);
/// Limits the background threads that compute clients' handshakes. Thousands of clients may connect at once,
/// and each signature takes up to milliseconds, which on the node's own thread would delay heartbeats.
static CLIENT_HANDSHAKES: Semaphore = Semaphore::const_new(16);

/// An async connection, plain or encrypted.
#[derive(Debug)]
pub struct Stream {
    pub reader: Reader,
    pub writer: Writer,
}

#[derive(Debug)]
pub struct Reader {
    socket: OwnedReadHalf,
    session: Option<Arc<Mutex<Session>>>,
}

/// The half of a [`Stream`] that writes. Dropping it shuts down the sending direction.
#[derive(Debug)]
pub struct Writer {
    socket: OwnedWriteHalf,
    session: Option<Arc<Mutex<Session>>>,
}

impl Tls {
    /// Wraps a socket that was dialled to `address` (`HOST:PORT`), with a handshake if TLS is on.
    ///
    /// # Errors
    /// If the handshake fails or takes longer than `timeout`; with the reason.
    pub async fn dial(
        &self,
        socket: TcpStream,
        address: &str,
        timeout: Duration,
    ) -> io::Result<Stream> {
        let config = |loaded: &Loaded| loaded.dial.clone();
        self.dial_with(config, socket, address, timeout).await
    }

    /// Like [`Self::dial`], but accepts a trusted authority's certificate for any host name. Nothing secret
    /// may be sent over the connection.
    ///
    /// # Errors
    /// As for [`Self::dial`].
    pub async fn dial_any_name(
        &self,
        socket: TcpStream,
        address: &str,
        timeout: Duration,
    ) -> io::Result<Stream> {
        let config = |loaded: &Loaded| loaded.dial_any_name.clone();
        self.dial_with(config, socket, address, timeout).await
    }

    async fn dial_with(
        &self,
        config: fn(&Loaded) -> Arc<ClientConfig>,
        socket: TcpStream,
        address: &str,
        timeout: Duration,
    ) -> io::Result<Stream> {
        let Some(state) = self.dialling() else {
            return Ok(Stream::plain(socket));
        };
        let session = Session::dial(&state.settings, config(&state.loaded()), address)?;
        let shaken = in_time(timeout, shake(&socket, session, None)).await;
        let session = shaken.map_err(reasons::of_dialling)?;
        Ok(Stream::new(socket, Some(session)))
    }

    /// Wraps an accepted socket. With TLS it waits for the first byte, without a timeout. The caller must
    /// limit how many sockets wait concurrently.
    ///
    /// # Errors
    /// If the handshake fails; `UnexpectedEof` if the other side closes before sending a byte.
    pub async fn accept(&self, socket: TcpStream) -> io::Result<Arrival<Stream>> {
        let config = |loaded: &Loaded| loaded.accept.clone();
        self.accept_with(config, socket, None).await
    }

    /// Like [`Self::accept`], but allows a client certificate, and limits the concurrent handshakes.
    ///
    /// # Errors
    /// As for [`Self::accept`].
    pub async fn accept_client(&self, socket: TcpStream) -> io::Result<Arrival<Stream>> {
        let config = |loaded: &Loaded| loaded.accept_client.clone();
        self.accept_with(config, socket, Some(&CLIENT_HANDSHAKES))
            .await
    }

    async fn accept_with(
        &self,
        config: fn(&Loaded) -> Option<Arc<ServerConfig>>,
        socket: TcpStream,
        queue: Option<&Semaphore>,
    ) -> io::Result<Arrival<Stream>> {
        let Some(state) = &self.0 else {
            return Ok(Arrival::Allowed(Stream::plain(socket)));
        };
        let mut first = [0];
        if !matches!(socket.peek(&mut first).await, Ok(1)) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if first != [HANDSHAKE] {
            return Ok(state.judge_plain(Stream::plain(socket)));
        }
        let session = Session::accept(&state.settings, config(&state.loaded()))?;
        match in_time(HANDSHAKE_TIMEOUT, shake(&socket, session, queue)).await {
            Ok(session) => Ok(Arrival::Allowed(Stream::new(socket, Some(session)))),
            Err(error) => {
                state.count_failure();
                Stream::plain(socket).turn_away(b"").await;
                Err(error)
            }
        }
    }
}

async fn in_time<T>(
    time_limit: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let late = |_| Err(io::ErrorKind::TimedOut.into());
    timeout(time_limit, work).await.unwrap_or_else(late)
}

/// Performs the handshake. Its cryptography runs on blocking threads, limited by `queue`.
async fn shake(
    socket: &TcpStream,
    mut session: Box<Session>,
    queue: Option<&Semaphore>,
) -> io::Result<Box<Session>> {
    loop {
        while is_blocked(flush(&mut session, socket))? {
            socket.writable().await?;
        }
        if !session.connection.is_handshaking() {
            return Ok(session);
        }
        socket.readable().await?;
        match session.connection.read_tls(&mut Trying(socket)) {
            Ok(0) => return Err(io::ErrorKind::ConnectionAborted.into()),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
            Err(error) => return Err(error),
        }
        let _place = match queue {
            Some(queue) => queue.acquire().await.ok(),
            None => None,
        };
        let computed;
        (computed, session) = tokio::task::spawn_blocking(|| (session.process(), session)).await?;
        if let Err(error) = computed {
            // Send the TLS alert with the reason.
            let _ = flush(&mut session, socket);
            return Err(error);
        }
    }
}

fn is_blocked(result: io::Result<()>) -> io::Result<bool> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(true),
        other => other.map(|()| false),
    }
}

/// Writes all buffered ciphertext to the socket, or fails with `WouldBlock`.
fn flush(session: &mut Session, socket: &TcpStream) -> io::Result<()> {
    while session.connection.wants_write() {
        if session.connection.write_tls(&mut Trying(socket))? == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
    }
    Ok(())
}

/// A socket that fails with `WouldBlock` where it would have to wait.
struct Trying<'a>(&'a TcpStream);

impl Read for Trying<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(bytes)
    }
}

impl Write for Trying<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match parts {
            [only] => self.0.try_write(only),
            _ => self.0.try_write_vectored(parts),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Stream {
    #[must_use]
    pub fn plain(socket: TcpStream) -> Self {
        Self::new(socket, None)
    }

    fn new(socket: TcpStream, session: Option<Box<Session>>) -> Self {
        let session = session.map(|session| Arc::new(Mutex::new(*session)));
        let (read, write) = socket.into_split();
        Self {
            reader: Reader {
                socket: read,
                session: session.clone(),
            },
            writer: Writer {
                socket: write,
                session,
            },
        }
    }

    /// Moves the socket to another runtime. No task may be waiting on the socket. If the process is out of
    /// file descriptors, the socket stays with the old runtime, which is only slower.
    pub fn move_to(&mut self, runtime: &Handle) {
        let _there = runtime.enter();
        let copy = self.writer.socket().as_fd().try_clone_to_owned();
        if let Ok(socket) = copy.and_then(|copy| TcpStream::from_std(copy.into())) {
            let (read, write) = socket.into_split();
            self.reader.socket = read;
            // Dropping the old write half would shut the connection down, so call `forget` on it instead.
            std::mem::replace(&mut self.writer.socket, write).forget();
        }
    }

    #[must_use]
    pub fn common_name(&self) -> Option<String> {
        lock(self.reader.session.as_ref()?).common_name()
    }

    /// Sends `text` and closes. It first drains the input briefly: closing a socket with unread bytes resets
    /// the connection, and the other side might not see the text.
    pub async fn turn_away(mut self, text: &[u8]) {
        let farewell = async {
            self.write_all(text).await?;
            self.shutdown().await?;
            tokio::io::copy(&mut self.reader, &mut tokio::io::sink()).await
        };
        let _ = timeout(FAREWELL, farewell).await;
    }
}

impl Reader {
    /// Returns the next byte without consuming it; `None` at the end of the stream.
    ///
    /// # Errors
    /// If reading fails.
    pub fn poll_peek(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Option<u8>>> {
        let mut byte = [0];
        let mut next = ReadBuf::new(&mut byte);
        match self.session.clone() {
            None => _ = ready!(self.socket.poll_peek(context, &mut next))?,
            Some(session) => {
                ready!(Pin::new(self).poll_read(context, &mut next))?;
                lock(&session).ahead = next.filled().first().copied();
            }
        }
        Poll::Ready(Ok(next.filled().first().copied()))
    }
}

/// Reads and decrypts until `text` is full or the socket has no more data, like a read of a plain socket.
#[inline(never)]
fn poll_open(
    socket: &mut OwnedReadHalf,
    session: &mut Session,
    context: &mut Context<'_>,
    text: &mut ReadBuf<'_>,
) -> Poll<io::Result<()>> {
    let before = text.filled().len();
    let mut room = [const { MaybeUninit::uninit() }; READ_BYTES];
    let mut wants_more = session.open_left(text)?;
    while wants_more {
        let mut sealed = ReadBuf::uninit(&mut room);
        match Pin::new(&mut *socket).poll_read(context, &mut sealed) {
            Poll::Ready(Ok(())) if !sealed.filled().is_empty() => {
                wants_more = session.open(sealed.filled(), text)?;
            }
            _ if text.filled().len() > before => break,
            nothing => return nothing,
        }
    }
    Poll::Ready(Ok(()))
}

impl AsyncRead for Reader {
    #[inline]
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        text: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { socket, session } = self.get_mut();
        match session {
            None => Pin::new(socket).poll_read(context, text),
            Some(session) => poll_open(socket, &mut lock(session), context, text),
        }
    }
}

impl Writer {
    /// Returns the socket, to wait until it is writable.
    #[must_use]
    pub fn socket(&self) -> &TcpStream {
        self.socket.as_ref()
    }

    /// Writes as many bytes as possible without waiting, and returns their number.
    ///
    /// # Errors
    /// `WouldBlock` if no byte could be written.
    #[inline]
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match &self.session {
            None => self.socket.try_write(bytes),
            Some(session) => self.seal(session, &[IoSlice::new(bytes)]),
        }
    }

    /// Like [`Self::try_write`], for several buffers.
    ///
    /// # Errors
    /// As for [`Self::try_write`].
    #[inline]
    pub fn try_write_vectored(&self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match &self.session {
            None => self.socket.try_write_vectored(parts),
            Some(session) => self.seal(session, parts),
        }
    }

    /// Writes buffered ciphertext to the socket without waiting. Returns whether all of it was written.
    ///
    /// # Errors
    /// If the connection is broken.
    #[inline]
    pub fn try_flush(&self) -> io::Result<bool> {
        match &self.session {
            None => Ok(true),
            Some(session) => Ok(!is_blocked(flush(&mut lock(session), self.socket()))?),
        }
    }

    /// Encrypts `parts`, but only once all earlier ciphertext is in the socket, so the buffer stays small.
    fn seal(&self, session: &Mutex<Session>, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut session = lock(session);
        flush(&mut session, self.socket())?;
        session.connection.writer().write_vectored(parts)
    }

    fn say_goodbye(&self) {
        if let Some(session) = &self.session {
            lock(session).connection.send_close_notify();
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.say_goodbye();
        let _ = self.try_flush();
    }
}

impl AsyncWrite for Writer {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.session.is_none() {
            return Pin::new(&mut self.socket).poll_write(context, bytes);
        }
        ready!(self.as_mut().poll_flush(context))?;
        Poll::Ready(self.try_write(bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.try_flush()? {
            ready!(self.socket().poll_write_ready(context))?;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.say_goodbye();
        ready!(self.as_mut().poll_flush(context))?;
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        text: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.reader).poll_read(context, text)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.writer).poll_write(context, bytes)
    }

    /// Returns true only without TLS. Vectored writes then save the HTTP library a copy of every body.
    fn is_write_vectored(&self) -> bool {
        self.writer.session.is_none()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.is_write_vectored() {
            return Pin::new(&mut self.writer.socket).poll_write_vectored(context, parts);
        }
        let first = parts.iter().find(|part| !part.is_empty());
        self.poll_write(context, first.map_or(&[], |part| part))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_shutdown(context)
    }
}
