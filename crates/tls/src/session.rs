//! One encrypted connection without its socket: ciphertext in, plaintext out, and the other way.

use std::io::{self, BufRead};
use std::sync::Arc;

use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};
use tokio::io::ReadBuf;

use crate::certificate::Facts;
use crate::files::server_name;
use crate::settings::Settings;
use crate::{host_of, reasons};

/// The most bytes of ciphertext in one socket read.
pub(crate) const READ_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) connection: Connection,
    /// Ciphertext that is not decrypted yet, because the caller's buffer was full.
    left: Vec<u8>,
    /// The next byte of plaintext, if it was peeked at and put back.
    pub(crate) ahead: Option<u8>,
    /// The settings, for the file names in error messages.
    settings: Arc<Settings>,
}

impl Session {
    pub(crate) fn dial(
        settings: &Arc<Settings>,
        config: Arc<ClientConfig>,
        address: &str,
    ) -> io::Result<Box<Self>> {
        let name = server_name(host_of(address)).map_err(io::Error::other)?;
        let connection = ClientConnection::new(config, name).map_err(io::Error::other)?;
        Ok(Self::new(settings, connection.into()))
    }

    pub(crate) fn accept(
        settings: &Arc<Settings>,
        config: Option<Arc<ServerConfig>>,
    ) -> io::Result<Box<Self>> {
        let config = config.ok_or_else(|| io::Error::other(settings.no_certificate()))?;
        let connection = ServerConnection::new(config).map_err(io::Error::other)?;
        Ok(Self::new(settings, connection.into()))
    }

    fn new(settings: &Arc<Settings>, connection: Connection) -> Box<Self> {
        Box::new(Self {
            connection,
            left: Vec::new(),
            ahead: None,
            settings: settings.clone(),
        })
    }

    pub(crate) fn process(&mut self) -> io::Result<()> {
        match self.connection.process_new_packets() {
            Ok(_) => Ok(()),
            Err(error) => Err(reasons::of_connection(&self.settings, &error)),
        }
    }

    /// Fills `text` with plaintext from data that arrived earlier. Returns whether the socket should be read
    /// now: `text` has room left, and the other side has not closed the session.
    pub(crate) fn open_left(&mut self, text: &mut ReadBuf<'_>) -> io::Result<bool> {
        if let Some(byte) = self.ahead.take_if(|_| text.remaining() > 0) {
            text.put_slice(&[byte]);
        }
        let left = std::mem::take(&mut self.left);
        self.open(&left, text)
    }

    /// Decrypts the ciphertext `sealed` into `text`. Returns whether the socket should be read again.
    pub(crate) fn open(&mut self, mut sealed: &[u8], text: &mut ReadBuf<'_>) -> io::Result<bool> {
        while text.remaining() > 0 {
            let mut reader = self.connection.reader();
            match reader.fill_buf() {
                Ok([]) => return Ok(false),
                Ok(part) => {
                    let len = part.len().min(text.remaining());
                    text.put_slice(&part[..len]);
                    reader.consume(len);
                }
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                Err(_) if sealed.is_empty() => return Ok(true),
                Err(_) => {
                    self.connection.read_tls(&mut sealed)?;
                    self.process()?;
                }
            }
        }
        self.left = sealed.to_vec();
        Ok(false)
    }

    /// Returns the common name of the other side's verified certificate.
    pub(crate) fn common_name(&self) -> Option<String> {
        Facts::of(self.connection.peer_certificates()?.first()?)?.common_name
    }
}
