//! A connection on a socket of the standard library, plain or encrypted.
//!
//! One thread may wait for bytes while another writes: neither holds the session while it waits.
//! The socket's own time limits apply, to the handshake too.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex};

use tokio::io::ReadBuf;

use crate::session::{READ_BYTES, Session};
use crate::{Arrival, HANDSHAKE, Tls, lock, reasons};

/// A blocking connection. Among it and its clones, only one may read and one may write at a time.
#[derive(Debug)]
pub struct Stream {
    socket: TcpStream,
    session: Option<Arc<Mutex<Session>>>,
    /// The buffer for ciphertext read from the socket.
    room: Vec<u8>,
}

impl Tls {
    /// Wraps a socket that was dialled to `address` (`HOST:PORT`), with a handshake if TLS is on.
    ///
    /// # Errors
    /// If the handshake fails; with the reason.
    pub fn dial_blocking(&self, socket: TcpStream, address: &str) -> io::Result<Stream> {
        let Some(state) = self.dialling() else {
            return Ok(Stream::plain(socket));
        };
        let session = Session::dial(&state.settings, state.loaded().dial.clone(), address)?;
        Stream::shake(socket, *session).map_err(reasons::of_dialling)
    }

    /// Wraps an accepted socket, with a handshake if the client begins one.
    ///
    /// # Errors
    /// If the handshake fails.
    pub fn accept_blocking(&self, socket: TcpStream) -> io::Result<Arrival<Stream>> {
        let Some(state) = &self.0 else {
            return Ok(Arrival::Allowed(Stream::plain(socket)));
        };
        let mut first = [0];
        if socket.peek(&mut first)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if first != [HANDSHAKE] {
            return Ok(state.judge_plain(Stream::plain(socket)));
        }
        let session = Session::accept(&state.settings, state.loaded().accept.clone())?;
        let shaken = Stream::shake(socket, *session).inspect_err(|_| state.count_failure());
        shaken.map(Arrival::Allowed)
    }
}

impl Stream {
    #[must_use]
    pub fn plain(socket: TcpStream) -> Self {
        Self {
            socket,
            session: None,
            room: Vec::new(),
        }
    }

    fn shake(mut socket: TcpStream, mut session: Session) -> io::Result<Self> {
        socket.set_nodelay(true)?;
        socket.write_all(&take_sealed(&mut session)?)?;
        while session.connection.is_handshaking() {
            match session.connection.read_tls(&mut socket) {
                Ok(0) => return Err(io::ErrorKind::ConnectionAborted.into()),
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
            let processed = session.process();
            // After a failure this sends the TLS alert with the reason.
            let written = socket.write_all(&take_sealed(&mut session)?);
            processed.and(written)?;
        }
        Ok(Self {
            session: Some(Arc::new(Mutex::new(session))),
            ..Self::plain(socket)
        })
    }

    #[must_use]
    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Returns another handle to the same connection, for another thread.
    ///
    /// # Errors
    /// If the process has no file descriptor left.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self {
            session: self.session.clone(),
            ..Self::plain(self.socket.try_clone()?)
        })
    }
}

fn take_sealed(session: &mut Session) -> io::Result<Vec<u8>> {
    let mut sealed = Vec::new();
    while session.connection.wants_write() {
        session.connection.write_tls(&mut sealed)?;
    }
    Ok(sealed)
}

impl Read for Stream {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let Some(session) = &self.session else {
            return self.socket.read(bytes);
        };
        let mut text = ReadBuf::new(bytes);
        let mut wants_more = lock(session).open_left(&mut text)?;
        while wants_more && text.filled().is_empty() {
            self.room.resize(READ_BYTES, 0);
            let len = self.socket.read(&mut self.room)?;
            wants_more = len > 0 && lock(session).open(&self.room[..len], &mut text)?;
        }
        Ok(text.filled().len())
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(session) = &self.session else {
            return self.socket.write(bytes);
        };
        let mut session = lock(session);
        let len = session.connection.writer().write(bytes)?;
        let sealed = take_sealed(&mut session)?;
        drop(session);
        self.socket.write_all(&sealed)?;
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
