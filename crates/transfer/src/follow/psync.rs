//! The replica's side of Redis's replication protocol, on a thread that only receives.
//!
//! ```text
//! PSYNC ? -1            +FULLRESYNC id offset, then $length and an RDB file,
//!                       or without a disk $EOF:mark, the file and the mark again
//! PSYNC id offset+1     +CONTINUE [new id]
//! REPLCONF ACK offset   no reply; after a transfer without a disk, the stream waits for the first one
//! ```
//!
//! The stream of commands follows, and an offset counts its bytes. Empty lines before it are keep-alives.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::{Duration, Instant};

use kvorum_client::{Link, Request, Runtime};
use tokio::time::{sleep, timeout};

use super::position::Position;
use super::spool::Spool;
use super::upstream::Upstream;
use crate::dump::{scratch_file, unwritten};
use crate::error::{Error, Result, failed};
use crate::file::open::Opened;
use crate::progress::{Progress, notice};

/// How long the source may be silent; it sends PING every ten seconds. Redis's replicas wait just as long.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The pause between two `REPLCONF ACK` messages to the source, and between two attempts to connect.
const PAUSE: Duration = Duration::from_millis(100);
/// An acknowledgement that keeps the connection open but confirms no write. If the importer sent its real
/// offset, the source would count it for WAIT, and could promote it in a FAILOVER. A source is never at
/// offset 1: it starts at 0, and every command is longer than one byte.
const KEEP_ALIVE: &str = "REPLCONF ACK 1";
/// After a socket read smaller than this, the receiver sleeps for 1 ms, so as not to wake for each command.
const SHORT_READ_BYTES: usize = 4096;
/// The length limit of a line from the source. A longer line means that it is not a Redis server.
const LINE_BYTES_MAX: usize = 4096;

/// The handle of the thread that receives the replication stream. It ends soon after this is dropped.
#[derive(Clone)]
pub(super) struct Receiver(Arc<Mutex<Received>>);

#[derive(Default)]
pub(super) struct Received {
    pub(super) spool: Spool,
    /// The source's replication id. It changes at a failover of the source, although the stream continues.
    pub(super) id: String,
    /// Why the receiving thread has ended.
    pub(super) failure: Option<Error>,
}

/// An RDB snapshot, and the replication offset that it corresponds to.
pub(super) type Snapshot = (Opened, u64);

impl Receiver {
    /// Resumes replication at the position `from` or, with `None`, starts by downloading an RDB snapshot.
    pub(super) fn start(
        upstream: &Upstream,
        from: Option<&Position>,
    ) -> Result<(Self, Option<Snapshot>)> {
        let receiver = Self(Arc::default());
        receiver.shared().id = from.map_or("?".into(), |from| from.id.clone());
        let mut thread = Thread {
            receiver: receiver.clone(),
            upstream: upstream.clone(),
            received: from.map(|from| from.offset),
        };
        let ((tell, told), runtime) = (mpsc::channel(), Runtime::new()?);
        let run = move || match runtime.block_on(thread.connect()) {
            Ok((link, snapshot)) => {
                drop(tell.send(Ok(snapshot)));
                let failure = runtime.block_on(thread.run(link)).err();
                thread.receiver.shared().failure = failure;
            }
            Err(error) => drop(tell.send(Err(error))),
        };
        std::thread::Builder::new()
            .spawn(run)
            .map_err(kvorum_client::Error::Start)?;
        Ok((receiver, told.recv().expect("the thread does not panic")?))
    }

    pub(super) fn shared(&self) -> MutexGuard<'_, Received> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Thread {
    receiver: Receiver,
    upstream: Upstream,
    /// The replication offset of the last byte received; `None` before the snapshot.
    received: Option<u64>,
}

impl Thread {
    fn is_wanted(&self) -> bool {
        Arc::strong_count(&self.receiver.0) > 1
    }

    async fn connect(&mut self) -> Result<(Link, Option<Snapshot>)> {
        let mut link = self.upstream.link().await?;
        link.set_timeout(SILENCE_MAX);
        // Claim the highest version: Valkey breaks off a snapshot at the first key that it deems too new for
        // its replica. Ignore the reply: Redis refuses this.
        send(&mut link, "REPLCONF version 255.255.255").await?;
        line(&mut link).await?;
        command(&mut link, "REPLCONF capa eof capa psync2").await?;
        let id = self.receiver.shared().id.clone();
        let next = self.received.map_or(-1, |offset| offset as i64 + 1);
        let reply = command(&mut link, &format!("PSYNC {id} {next}")).await?;
        let (id, snapshot) = match (&Vec::from_iter(reply.split(' '))[..], self.received) {
            (["+CONTINUE"], Some(_)) => (&id[..], None),
            (["+CONTINUE", id], Some(_)) => (*id, None),
            (["+FULLRESYNC", ..], Some(_)) => {
                let why = "no longer has the stream from this position (see its repl-backlog-size)";
                return Err(Error::NeedsSnapshot(format!(
                    "the source {} {why}",
                    link.address()
                )));
            }
            (["+FULLRESYNC", id, offset], None) => {
                let offset = offset.parse().map_err(|_| Error::Protocol)?;
                self.received = Some(offset);
                let file = download(&mut link).await.map_err(|error| match error {
                    Error::Source(error) => Error::BrokenSnapshot(error),
                    error => error,
                });
                (*id, Some((file?, offset)))
            }
            _ => return Err(Error::Protocol),
        };
        self.receiver.shared().id = id.to_owned();
        Ok((link, snapshot))
    }

    /// Receives the replication stream. Reconnects at once, while the source's backlog still has the offset.
    async fn run(&mut self, mut link: Link) -> Result<()> {
        loop {
            match self.receive(&mut link).await {
                Err(error) if error.is_transient() => notice(&format!("{error}; connecting again")),
                ended => return ended,
            }
            link = loop {
                match self.connect().await {
                    Err(error) if error.is_transient() && self.is_wanted() => sleep(PAUSE).await,
                    connected => break connected?.0,
                }
            };
        }
    }

    async fn receive(&mut self, link: &mut Link) -> Result<()> {
        let (mut heard, mut acknowledged) = (Instant::now(), Instant::now());
        while self.is_wanted() {
            let len = link.unread().len();
            self.receiver.shared().spool.push(link.unread())?;
            self.received = self.received.map(|offset| offset + len as u64);
            link.consume(len);
            if acknowledged.elapsed() >= PAUSE {
                send(link, KEEP_ALIVE).await?;
                acknowledged = Instant::now();
            }
            if len < SHORT_READ_BYTES {
                sleep(Duration::from_millis(1)).await;
            }
            if let Ok(read) = timeout(PAUSE, link.read()).await {
                read.map_err(Error::Source)?;
                heard = Instant::now();
            } else if heard.elapsed() > SILENCE_MAX {
                let (server, silent) = (link.address().to_owned(), io::ErrorKind::TimedOut.into());
                return Err(Error::Source(kvorum_client::Error::Broken(server, silent)));
            }
        }
        Ok(())
    }
}

async fn send(link: &mut Link, command: &str) -> Result<()> {
    let args = Vec::from_iter(command.split(' ').map(str::as_bytes));
    link.send(&Request::new(b"", &args).bytes)
        .await
        .map_err(Error::Source)
}

/// Sends a command of the handshake, and returns its reply.
async fn command(link: &mut Link, command: &str) -> Result<String> {
    send(link, command).await?;
    let reply = line(link).await?;
    let Some(refusal) = reply.strip_prefix('-') else {
        return Ok(reply);
    };
    let error = Error::SourceRefuses {
        server: link.address().to_owned(),
        command: command.split(' ').take(1).collect(),
        reply: refusal.to_owned(),
    };
    Err(match error.is_transient() {
        true => error,
        false => failed!(
            "{error}\n--follow needs PSYNC and REPLCONF, which hosted services often turn off. The other \
             way: import without --follow, stop the writers, and repeat that import with --replace \
             --prune. Only if the whole cluster is a copy of this server, add --all-databases too"
        ),
    })
}

async fn line(link: &mut Link) -> Result<String> {
    loop {
        match link.unread().iter().position(|byte| *byte == b'\n') {
            Some(0) => link.consume(1),
            Some(end) => {
                let line = String::from_utf8_lossy(&link.unread()[..end])
                    .trim()
                    .to_owned();
                link.consume(end + 1);
                return Ok(line);
            }
            None if link.unread().len() > LINE_BYTES_MAX => return Err(Error::Protocol),
            None => link.read().await.map_err(Error::Source)?,
        }
    }
}

async fn download(link: &mut Link) -> Result<Opened> {
    let (mut file, path) = scratch_file(&std::env::temp_dir())?;
    let (header, mut progress) = (line(link).await?, Progress::new("received", None));
    let mark = header.strip_prefix("$EOF:").map(str::as_bytes);
    let len = header
        .strip_prefix('$')
        .and_then(|len| len.parse::<u64>().ok());
    loop {
        let unread = link.unread();
        let (count, is_last) = match (mark, len.map(|len| (len - progress.bytes) as usize)) {
            (Some(mark), _) => (
                unread.len().saturating_sub(mark.len()),
                unread.ends_with(mark),
            ),
            (_, Some(left)) => (unread.len().min(left), unread.len() >= left),
            _ => return Err(failed!("the source sends no snapshot: {header}")),
        };
        file.write_all(&unread[..count]).map_err(unwritten(&path))?;
        link.consume(count);
        progress.add(0, count as u64);
        if is_last {
            link.consume(mark.map_or(0, <[u8]>::len));
            progress.end();
            let name = format!("the snapshot of {}", link.address());
            return Ok(Opened::of_file(name.into(), file, progress.bytes));
        }
        link.read().await.map_err(Error::Source)?;
    }
}
