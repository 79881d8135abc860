//! The coordinator's listener: it authenticates workers and reads their messages.

use std::io::BufReader;
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::OpenOptionsExt;
use std::sync::mpsc::Sender;
use std::time::Duration;

use crate::coordinator::WorkerId;
use crate::error::{Error, Result, warn};
use crate::host::sync_directory;
use crate::job::Layout;
use crate::proof;
use crate::wire::{self, ToCoordinator, ToWorker};
use crate::worker::serve::Contact;
use kvorum_secret::Secret;
use kvorum_tls::blocking::Stream;
use kvorum_tls::{Arrival, PLAIN_REFUSAL, Tls};

const SEND_TIMEOUT: Duration = Duration::from_secs(2);
/// The time within which a new connection must send its hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// An event from a connection, or from the thread that writes results to the store.
pub(crate) enum Received {
    /// A worker has connected and proved the secret.
    Joined {
        worker: WorkerId,
        pid: u32,
        place: String,
        stream: Stream,
    },
    Said {
        worker: WorkerId,
        message: ToCoordinator,
    },
    Ended {
        worker: WorkerId,
    },
    /// The results of a reduce were written as keys of the store, or that has failed.
    Written {
        reduce: u32,
        result: Result<()>,
    },
}

/// The address on which a coordinator listens, and how it authenticates workers.
#[derive(Clone, Debug)]
pub(crate) struct Door {
    /// The address to listen on, HOST:PORT; port 0 is any.
    pub(crate) listen: String,
    pub(crate) secret: Secret,
    /// A label of what the connection is for. The handshake's MAC covers it, so both sides must agree.
    pub(crate) purpose: String,
    /// The TLS settings. TLS is off for a job on one machine, whose connections never leave it.
    pub(crate) tls: &'static Tls,
}

/// Starts listening, and returns the address with the bound port.
pub(crate) fn listen(door: &Door, to: Sender<Received>) -> Result<String> {
    let (listener, address) = bind(&door.listen, door.tls)?;
    let door = door.clone();
    std::thread::spawn(move || {
        let mut next = 0;
        for stream in listener.incoming() {
            let Ok(stream) = stream else {
                // Keep accepting after a reset connection or a lack of file descriptors.
                std::thread::sleep(Duration::from_millis(10));
                continue;
            };
            next += 1;
            let (worker, door, to) = (WorkerId(next), door.clone(), to.clone());
            std::thread::spawn(move || serve(stream, worker, &door, &to));
        }
    });
    Ok(address)
}

/// Binds a listener, and returns it with the address at which others reach it. With TLS the host stays as it
/// was given, since the certificate has that name.
pub(crate) fn bind(address: &str, tls: &Tls) -> Result<(TcpListener, String)> {
    let what = || Error::io(format!("listen on {address}"));
    let listener = TcpListener::bind(address).map_err(what())?;
    let bound = listener.local_addr().map_err(what())?;
    if bound.ip().is_unspecified() {
        return Err(Error::new(format!(
            "listen on an address that other machines can reach, not on {address}"
        )));
    }
    let reached = match address.rsplit_once(':') {
        Some((host, _)) if tls.is_on() => format!("{host}:{}", bound.port()),
        _ => bound.to_string(),
    };
    Ok((listener, reached))
}

/// Performs the TLS handshake, if the dialer begins one.
pub(crate) fn begin(socket: TcpStream, tls: &Tls) -> std::io::Result<Stream> {
    match tls.accept_blocking(socket)? {
        Arrival::Allowed(stream) => Ok(stream),
        Arrival::Forbidden(_) => {
            static TOLD: std::sync::Once = std::sync::Once::new();
            TOLD.call_once(|| {
                warn("a worker that does not use TLS is refused: give it --tls-cert");
            });
            Err(std::io::Error::other(PLAIN_REFUSAL))
        }
    }
}

/// Writes address and secret into a file that only this user can read.
pub(crate) fn publish(layout: &Layout, contact: &Contact) -> Result<()> {
    let path = layout.contact();
    let fresh = path.with_extension("new");
    let what = || Error::io(format!("write {}", path.display()));
    let _ = std::fs::remove_file(&fresh);
    let file = std::fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&fresh)
        .map_err(what())?;
    serde_json::to_writer(&file, contact).map_err(|error| Error::new(error.to_string()))?;
    std::fs::rename(&fresh, &path).map_err(what())?;
    sync_directory(&layout.job())
}

fn serve(stream: TcpStream, worker: WorkerId, door: &Door, to: &Sender<Received>) {
    let prepare = || -> std::io::Result<(Stream, Stream)> {
        stream.set_nodelay(true)?;
        wire::watch(&stream)?;
        stream.set_write_timeout(Some(SEND_TIMEOUT))?;
        stream.set_read_timeout(Some(HELLO_TIMEOUT))?;
        let mut stream = begin(stream, door.tls)?;
        proof::accept(&door.secret, &mut stream, &door.purpose)?;
        Ok((stream.try_clone()?, stream))
    };
    let Ok((reading, mut stream)) = prepare() else {
        return;
    };
    let mut reader = BufReader::new(reading);
    let Ok(Some(ToCoordinator::Hello {
        version,
        pid,
        place,
    })) = wire::receive(&mut reader)
    else {
        return;
    };
    if version != wire::VERSION {
        let reason = "the worker is of another version than the coordinator".to_owned();
        static TOLD: std::sync::Once = std::sync::Once::new();
        TOLD.call_once(|| warn("a worker of another version gets no task: upgrade it"));
        let _ = wire::send(&mut stream, &ToWorker::Refused(reason));
        return;
    }
    if stream.socket().set_read_timeout(None).is_err() {
        return;
    }
    let joined = Received::Joined {
        worker,
        pid,
        place,
        stream,
    };
    if to.send(joined).is_err() {
        return;
    }
    while let Ok(Some(message)) = wire::receive(&mut reader) {
        if to.send(Received::Said { worker, message }).is_err() {
            return;
        }
    }
    let _ = to.send(Received::Ended { worker });
}
