//! The requests of a replica: its login and options up to PSYNC, and then its acknowledgements.

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use kvorum_resp::{Input, InputLimits, Scratch};
use kvorum_secret::Secret;
use kvorum_tls::Arrival;
use kvorum_tls::blocking::Stream;

use super::Options;
use crate::dump::Server;
use crate::export::server_of;
use crate::logged::is;
use crate::streams::Argv;

/// A connection that has not requested the data within this time is closed.
const HANDSHAKE_TIME: Duration = Duration::from_secs(10);
const LIMITS: InputLimits = InputLimits {
    args_max: 32,
    bulk_bytes_max: 4096,
    request_bytes_max: 8192,
    advice: "",
};

pub(super) struct Peer {
    pub(super) stream: BufReader<Stream>,
    input: Input,
    scratch: Scratch,
    /// The end of the time for the handshake.
    deadline: Option<Instant>,
}

/// The kind of synchronisation that a replica has requested.
#[derive(Clone, Copy)]
pub(super) struct SyncRequest {
    pub(super) is_psync: bool,
    /// True if the replica wants no stream after the snapshot.
    pub(super) is_snapshot_only: bool,
    pub(super) server: Server,
}

impl Peer {
    /// Answers requests until one asks for the data. `None` if the other side leaves before that.
    pub(super) fn greet(
        socket: TcpStream,
        options: &Options,
    ) -> io::Result<Option<(Self, SyncRequest)>> {
        socket.set_read_timeout(Some(HANDSHAKE_TIME))?;
        socket.set_write_timeout(Some(HANDSHAKE_TIME))?;
        let stream = match options.tls.accept_blocking(socket)? {
            Arrival::Allowed(stream) => stream,
            Arrival::Forbidden(mut stream) => {
                stream.write_all(b"-ERR this port takes only TLS: set tls-replication yes\r\n")?;
                return Err(io::Error::other("it does not use TLS"));
            }
        };
        let mut peer = Self {
            stream: BufReader::new(stream),
            input: Input::new(),
            scratch: Scratch::new(),
            deadline: Some(Instant::now() + HANDSHAKE_TIME),
        };
        let mut request = SyncRequest {
            is_psync: false,
            is_snapshot_only: false,
            server: options.server,
        };
        let mut is_admitted = options.password.is_none();
        while let Some(args) = peer.request()? {
            let reply = match (&args[0].to_ascii_uppercase()[..], &args[1..]) {
                (b"AUTH", [password] | [_, password]) => {
                    is_admitted = (options.password.as_ref())
                        .is_none_or(|own| is_same(own.as_bytes(), password));
                    if !is_admitted {
                        peer.say("-WRONGPASS this is not the password of --serve-password")?;
                        return Err(io::Error::other("it has given a wrong password"));
                    }
                    "+OK"
                }
                _ if !is_admitted => "-NOAUTH Authentication required.",
                (b"PING", _) => "+PONG",
                (b"REPLCONF", options) => request.configure(options),
                (name @ (b"SYNC" | b"PSYNC"), _) => {
                    (request.is_psync, peer.deadline) = (name == b"PSYNC", None);
                    return Ok(Some((peer, request)));
                }
                _ => "-ERR this port serves only replicas: use REPLICAOF, or redis-cli --rdb",
            };
            peer.say(reply)?;
        }
        Ok(None)
    }

    /// Returns the next request; `None` at the end of the connection.
    pub(super) fn request(&mut self) -> io::Result<Option<Argv>> {
        while self
            .deadline
            .is_none_or(|deadline| Instant::now() < deadline)
        {
            let mut data = self.stream.fill_buf()?;
            let len @ 1.. = data.len() else { break };
            let request = self.input.next(&LIMITS, true, &mut data, &mut self.scratch);
            let request =
                request.map_err(|_| io::Error::other("it does not speak the Redis protocol"))?;
            let argv = request.map(|args| args.iter().map(<[u8]>::to_vec).collect());
            let used = len - data.len();
            self.stream.consume(used);
            if argv.is_some() {
                return Ok(argv);
            }
        }
        Ok(None)
    }

    pub(super) fn say(&mut self, line: &str) -> io::Result<()> {
        let stream = self.stream.get_mut();
        stream.write_all(format!("{line}\r\n").as_bytes())?;
        stream.flush()
    }
}

impl SyncRequest {
    /// Applies the options of REPLCONF, and returns its reply.
    fn configure(&mut self, options: &[Vec<u8>]) -> &'static str {
        for [name, value] in options.as_chunks().0 {
            self.is_snapshot_only |= is(name, &["RDB-ONLY"]) && value == b"1";
            if is(name, &["RDB-FILTER-ONLY"]) {
                return "-ERR kvorum serves only whole snapshots";
            }
            // Only Valkey sends its version.
            if is(name, &["VERSION"]) && self.server.version.is_none() {
                self.server =
                    server_of(&format!("valkey-{}", value.escape_ascii())).unwrap_or_default();
            }
        }
        "+OK"
    }
}

/// Compares two passwords in constant time.
fn is_same(one: &[u8], other: &[u8]) -> bool {
    let key = Secret::draw();
    key.verify("password", &[one], &key.mac("password", &[other]))
}
