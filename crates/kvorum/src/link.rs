//! A connection to a server that speaks the Redis protocol, as a client has it.

use std::time::Duration;

use clap::Args;
use kvorum_resp::answer::{Elements, NoReply, Scanner};
use kvorum_resp::request::put_words;
use kvorum_server::credentials;
use kvorum_tls::Tls;
use kvorum_tls::stream::{Stream, Writer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long a connection may take, and a reply.
const CONNECT_PATIENCE: Duration = Duration::from_secs(3);
const REPLY_PATIENCE: Duration = Duration::from_secs(30);
/// Room for replies that arrive together.
const READ_BYTES: usize = 16 << 10;

/// What is said of a server that does not keep to the protocol.
pub(crate) const NO_REPLY: &str = "the server's reply is not valid RESP";

/// Who a tool is at the server.
#[derive(Args, Clone, Default)]
pub(crate) struct Login {
    /// Log in as this user, with --password [default: default]
    #[arg(long, value_name = "NAME", env = "KVORUM_USER")]
    user: Option<String>,
    /// Log in with this password
    #[arg(
        long,
        value_name = "TEXT",
        env = "KVORUM_PASSWORD",
        hide_env_values = true
    )]
    password: Option<String>,
    #[arg(skip)]
    proves_secret: bool,
}

impl Login {
    /// For a node: it proves the cluster's secret, whatever has become of the users.
    pub(crate) fn by_secret() -> Self {
        Self {
            proves_secret: true,
            ..Self::default()
        }
    }

    /// For an order of `ctl`: by the cluster's secret if this process has it, else as the environment says.
    pub(crate) fn of_operator() -> Self {
        if credentials::secrets().is_some() {
            return Self::by_secret();
        }
        Self {
            user: std::env::var("KVORUM_USER").ok(),
            password: std::env::var("KVORUM_PASSWORD").ok(),
            proves_secret: false,
        }
    }

    /// Has this process log in so at HTTP ports too.
    pub(crate) fn use_for_http(&self) {
        if let Some(password) = &self.password {
            credentials::set_login(self.user.as_deref().unwrap_or_default(), password);
        }
    }
}

/// A connection.
pub(crate) struct Link {
    stream: Stream,
    input: Input,
}

/// What has come, and how far it is understood.
#[derive(Default)]
struct Input {
    /// What was read, and not dropped yet.
    held: Vec<u8>,
    /// So much of it has been taken.
    taken: usize,
    /// How far the reply behind that is understood.
    scanner: Scanner,
}

impl Input {
    /// The next reply, if it has been read whole.
    fn next_reply(&mut self) -> Result<Option<&[u8]>, NoReply> {
        let begin = self.taken;
        let Some(len) = self.scanner.advance(&self.held[begin..])? else {
            return Ok(None);
        };
        self.scanner = Scanner::default();
        self.taken += len;
        Ok(Some(&self.held[begin..self.taken]))
    }

    /// Reads what has come, or waits for it.
    async fn read(&mut self, from: &mut (impl AsyncRead + Unpin)) -> Result<(), String> {
        self.held.drain(..self.taken);
        self.taken = 0;
        self.held.reserve(READ_BYTES);
        match timeout(REPLY_PATIENCE, from.read_buf(&mut self.held)).await {
            Ok(Ok(1..)) => Ok(()),
            Ok(Ok(0)) => Err("the connection was closed".into()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("no reply".into()),
        }
    }
}

impl Link {
    /// Connects with the TLS of this process, and logs in if there is a password.
    pub(crate) async fn connect(address: &str, login: &Login) -> Result<Self, String> {
        let words = match &login.password {
            Some(password) => login.user.iter().chain([password]).collect(),
            None => Vec::new(),
        };
        let words: Vec<&str> = words.into_iter().map(String::as_str).collect();
        let mut link = Self::connect_with(kvorum_tls::of_process(), address, &words).await?;
        if login.proves_secret {
            let proved = link.prove_secret().await;
            proved.map_err(|why| format!("cannot connect to {address}: {why}"))?;
        }
        Ok(link)
    }

    async fn prove_secret(&mut self) -> Result<(), String> {
        let reply = self.ask_to_log_in(&[b"KVORUM.LINK", b"CHALLENGE"]).await?;
        let challenge = Elements::new(&reply).text().ok_or(NO_REPLY)?;
        let proof = credentials::proof_for(challenge).ok_or("this process has no secret")?;
        self.ask_to_log_in(&[b"KVORUM.LINK", b"TOOL", &proof])
            .await?;
        Ok(())
    }

    /// Sends one step of a login. An error reply is a failure.
    async fn ask_to_log_in(&mut self, words: &[&[u8]]) -> Result<Vec<u8>, String> {
        let reply = self.ask(words).await?;
        match reply.strip_prefix(b"-") {
            Some(error) => Err(String::from_utf8_lossy(error).trim_end().to_owned()),
            None => Ok(reply),
        }
    }

    /// Connects, and logs in with these words of AUTH if there are any: a password, or a user and a password.
    pub(crate) async fn connect_with(
        tls: &Tls,
        address: &str,
        login: &[&str],
    ) -> Result<Self, String> {
        let wrong = |error: &dyn std::fmt::Display| format!("cannot connect to {address}: {error}");
        let socket = timeout(CONNECT_PATIENCE, TcpStream::connect(address)).await;
        let socket = socket
            .map_err(|_| wrong(&"the connection timed out"))?
            .map_err(|error| wrong(&error))?;
        socket.set_nodelay(true).map_err(|error| wrong(&error))?;
        let stream = tls.dial(socket, address, CONNECT_PATIENCE).await;
        let mut link = Self {
            stream: stream.map_err(|error| wrong(&error))?,
            input: Input::default(),
        };
        if !login.is_empty() {
            let mut words: Vec<&[u8]> = vec![b"AUTH"];
            words.extend(login.iter().map(|word| word.as_bytes()));
            let answer = link.ask_to_log_in(&words).await;
            answer.map_err(|error| wrong(&error))?;
        }
        Ok(link)
    }

    /// Sends what is encoded already. Its replies must be few enough to wait in the sockets meanwhile.
    pub(crate) async fn send(&mut self, requests: &[u8]) -> Result<(), String> {
        write(&mut self.stream.writer, requests).await
    }

    /// The next reply, if it has been read whole.
    pub(crate) fn next_reply(&mut self) -> Result<Option<&[u8]>, NoReply> {
        self.input.next_reply()
    }

    /// Reads what has come, or waits for it.
    pub(crate) async fn read(&mut self) -> Result<(), String> {
        self.input.read(&mut self.stream.reader).await
    }

    /// Sends one request and gives its reply.
    pub(crate) async fn ask(&mut self, words: &[&[u8]]) -> Result<Vec<u8>, String> {
        let mut request = Vec::new();
        put_words(&mut request, words);
        let replies = self.exchange(&request, 1).await?;
        replies.into_iter().next().ok_or_else(|| NO_REPLY.into())
    }

    /// Sends so many requests, which are encoded already, and gives their replies. Reads while it writes:
    /// otherwise each side could wait for the other to read.
    pub(crate) async fn exchange(
        &mut self,
        requests: &[u8],
        count: usize,
    ) -> Result<Vec<Vec<u8>>, String> {
        let Self { stream, input } = self;
        let (from, write) = (&mut stream.reader, write(&mut stream.writer, requests));
        let read = async {
            let mut replies = Vec::with_capacity(count);
            while replies.len() < count {
                match input.next_reply() {
                    Ok(Some(reply)) => replies.push(reply.to_vec()),
                    Ok(None) => input.read(from).await?,
                    Err(NoReply) => return Err(NO_REPLY.to_owned()),
                }
            }
            Ok(replies)
        };
        let ((), replies) = tokio::try_join!(write, read)?;
        Ok(replies)
    }
}

async fn write(to: &mut Writer, bytes: &[u8]) -> Result<(), String> {
    let written = async {
        to.write_all(bytes).await?;
        to.flush().await
    };
    written.await.map_err(|error| error.to_string())
}
