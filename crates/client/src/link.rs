//! A client's connection to one server that speaks the Redis protocol.

use std::io;
use std::time::Duration;

use kvorum_resp::answer::{Elements, Scanner};
use kvorum_resp::request::put_args;
use kvorum_tls::Tls;
use kvorum_tls::stream::{Reader, Writer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use crate::{Error, Result, credentials, error_text};

/// The timeout for connecting, and the default timeout for a reply.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// The grace period for one more read after a reply has timed out.
const LAST_READ_GRACE: Duration = Duration::from_millis(20);
/// The buffer space reserved for each socket read.
const READ_BYTES: usize = 16 << 10;
/// The size limit of a reply: twice the longest string of Redis. A longer one counts as a protocol error.
const REPLY_BYTES_MAX: usize = 1 << 30;

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub enum Login {
    /// The user `default` without a password, or the user of the client's certificate.
    #[default]
    Anonymous,
    /// A user, or `None` for `default`, and the password.
    Password(Option<String>, String),
    /// The client proves the [secret of this process](credentials::set_secret), and needs no user.
    Secret,
}

impl Login {
    /// Creates a password login, or an anonymous one without a password, in which case `user` is ignored.
    #[must_use]
    pub fn new(user: Option<String>, password: Option<String>) -> Self {
        password.map_or(Self::Anonymous, |password| Self::Password(user, password))
    }
}

/// A connection. After an error it must be dropped: a late reply would be taken for the next one.
pub struct Link {
    address: String,
    writer: Writer,
    input: Input,
}

/// The reading half of a connection, with its buffer and parser state.
struct Input {
    reader: Reader,
    timeout: Duration,
    held: Vec<u8>,
    /// The number of bytes in `held` that the caller has consumed.
    taken: usize,
    /// The scanner's progress in the first unconsumed reply.
    scanner: Scanner,
}

impl Input {
    fn next_reply(&mut self, address: &str) -> Result<Option<&[u8]>> {
        let unread = &self.held[self.taken..];
        match self.scanner.advance(unread) {
            Ok(Some(len)) => {
                self.scanner = Scanner::default();
                self.taken += len;
                Ok(Some(&unread[..len]))
            }
            Ok(None) if unread.len() <= REPLY_BYTES_MAX => Ok(None),
            _ => Err(Error::Protocol(address.to_owned())),
        }
    }

    async fn read(&mut self, address: &str) -> Result<()> {
        self.held.drain(..self.taken);
        self.taken = 0;
        self.held.reserve(READ_BYTES);
        let mut read = timeout(self.timeout, self.reader.read_buf(&mut self.held)).await;
        if read.is_err() {
            // Read once more. If this process was suspended, the timer fires even though the reply has
            // arrived.
            read = timeout(LAST_READ_GRACE, self.reader.read_buf(&mut self.held)).await;
        }
        let error = match read {
            Ok(Ok(1..)) => return Ok(()),
            Ok(Ok(0)) => io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed"),
            Ok(Err(error)) => error,
            Err(_) => io::Error::new(io::ErrorKind::TimedOut, "no reply"),
        };
        Err(Error::Broken(address.to_owned(), error))
    }
}

impl Link {
    /// Connects with this process's TLS configuration, and logs in.
    pub async fn connect(address: &str, login: &Login) -> Result<Self> {
        Self::connect_with(kvorum_tls::of_process(), address, login).await
    }

    /// Connects with the given TLS configuration instead of this process's own, and logs in.
    pub async fn connect_with(tls: &Tls, address: &str, login: &Login) -> Result<Self> {
        let mut link = Self::open(tls, address).await?;
        link.log_in(login).await?;
        Ok(link)
    }

    pub(crate) async fn open(tls: &Tls, address: &str) -> Result<Self> {
        let failed = |error| Error::Connect(address.to_owned(), error);
        let socket = open_socket(address, CONNECT_TIMEOUT)
            .await
            .map_err(failed)?;
        let stream = tls
            .dial(socket, address, CONNECT_TIMEOUT)
            .await
            .map_err(failed)?;
        Ok(Self {
            address: address.to_owned(),
            writer: stream.writer,
            input: Input {
                reader: stream.reader,
                timeout: REPLY_TIMEOUT,
                held: Vec::new(),
                taken: 0,
                scanner: Scanner::default(),
            },
        })
    }

    pub(crate) async fn log_in(&mut self, login: &Login) -> Result<()> {
        match login {
            Login::Anonymous => {}
            Login::Password(user, password) => {
                let mut args: Vec<&[u8]> = vec![b"AUTH"];
                args.extend(user.iter().chain([password]).map(String::as_bytes));
                self.set_up(&args).await?;
            }
            Login::Secret => {
                let reply = self.set_up(&[b"KVORUM.LINK", b"CHALLENGE"]).await?;
                let challenge = Elements::new(&reply).text().unwrap_or_default();
                let proof = credentials::link_proof(challenge).ok_or_else(|| {
                    Error::Login(self.address.clone(), "this process has no secret".into())
                })?;
                self.set_up(&[b"KVORUM.LINK", b"TOOL", &proof]).await?;
            }
        }
        Ok(())
    }

    /// Sends a setup command, such as AUTH or SELECT. An error reply becomes [`Error::Login`].
    pub(crate) async fn set_up(&mut self, args: &[&[u8]]) -> Result<Vec<u8>> {
        let reply = self.query(args).await?;
        error_text(&reply).map_or(Ok(reply), |text| {
            Err(Error::Login(self.address.clone(), text))
        })
    }

    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Sets how long the server may stay silent while a reply is due.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.input.timeout = timeout;
    }

    /// Sends encoded requests without reading. Their replies must fit the socket buffers meanwhile.
    pub async fn send(&mut self, requests: &[u8]) -> Result<()> {
        write(&mut self.writer, requests, &self.address).await
    }

    pub fn next_reply(&mut self) -> Result<Option<&[u8]>> {
        self.input.next_reply(&self.address)
    }

    /// Reads the available bytes, or waits for some. Cancel-safe: nothing is lost if the future is dropped.
    pub async fn read(&mut self) -> Result<()> {
        self.input.read(&self.address).await
    }

    /// Returns the received bytes that are not consumed yet, for a stream that does not consist of replies.
    #[must_use]
    pub fn unread(&self) -> &[u8] {
        &self.input.held[self.input.taken..]
    }

    /// Consumes the first `len` of the [unread](Self::unread) bytes.
    pub fn consume(&mut self, len: usize) {
        self.input.taken += len;
    }

    pub async fn query(&mut self, args: &[&[u8]]) -> Result<Vec<u8>> {
        let mut request = Vec::new();
        put_args(&mut request, args);
        Ok(self.exchange(&request, 1).await?.swap_remove(0))
    }

    pub async fn exchange(&mut self, requests: &[u8], count: usize) -> Result<Vec<Vec<u8>>> {
        let mut replies = Vec::with_capacity(count);
        self.exchange_into(requests, count, &mut replies).await?;
        Ok(replies)
    }

    /// Sends requests and reads their replies concurrently. Otherwise both sides could block on full buffers.
    pub(crate) async fn exchange_into(
        &mut self,
        requests: &[u8],
        count: usize,
        replies: &mut Vec<Vec<u8>>,
    ) -> Result<()> {
        let Self {
            address,
            writer,
            input,
        } = self;
        let read = async {
            while replies.len() < count {
                match input.next_reply(address)? {
                    Some(reply) => replies.push(reply.to_vec()),
                    None => input.read(address).await?,
                }
            }
            Ok(())
        };
        tokio::try_join!(write(writer, requests, address), read).map(drop)
    }
}

/// Connects to the first resolved address that answers. The timeout `time_limit` applies to each.
pub(crate) async fn open_socket(address: &str, time_limit: Duration) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for target in lookup_host(address).await? {
        last = match timeout(time_limit, TcpStream::connect(target)).await {
            Ok(Ok(socket)) => return socket.set_nodelay(true).map(|()| socket),
            Ok(Err(error)) => error,
            Err(_) => io::Error::new(io::ErrorKind::TimedOut, "the connection timed out"),
        };
    }
    Err(last)
}

async fn write(to: &mut Writer, bytes: &[u8], address: &str) -> Result<()> {
    let written = async {
        to.write_all(bytes).await?;
        to.flush().await
    };
    written
        .await
        .map_err(|error| Error::Broken(address.to_owned(), error))
}
