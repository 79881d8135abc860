//! Connections that may be encrypted, and the certificates for them.
//!
//! **TLS has no ports of its own.** A handshake begins with a byte that begins none of our protocols, so one
//! port takes both kinds of connection. A node keeps its addresses, and `MOVED` is right for every client.
//!
//! **The dialer never falls back to plain text.** Otherwise anybody in between could turn the encryption off.
//! A running cluster changes over in the three steps of [`Mode`]; processes that are one step apart work
//! together.
//!
//! A process has one [`Tls`], which it installs at its start. A thread reads the files again every second.
//! New files count for new connections, and only if they pass the checks of the start.
//!
//! - [`settings`]: the files and flags that a process is given;
//! - `files`, `certificate`, `pinned`, `reasons`: reading and checking them, and explaining errors;
//! - `session`: one encrypted connection, without a socket;
//! - [`stream`], [`blocking`]: a connection on a socket of tokio, and on one of the standard library;
//! - [`authority`]: making certificates.
//!
//! No core knows of TLS: the shell hands in plain text, and the front end gets only the name in a client's
//! certificate. The loop reads and writes encrypted sockets as it does plain ones, and other threads compute
//! the handshakes. A certificate shows the dialer that it has reached the right host. The cluster's secret,
//! proved inside, shows membership. Without TLS a process in between can relay that proof.

pub mod authority;
pub mod blocking;
mod certificate;
mod files;
mod pinned;
mod reasons;
mod session;
pub mod settings;
pub mod stream;

use std::ffi::OsString;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use files::{Loaded, Texts};
pub use settings::{Flags, Mode, Role, Settings};

/// The error text with which a port refuses a plain connection.
pub const PLAIN_REFUSAL: &str = "this port takes only TLS: connect with --tls, or give --tls-ca";
/// The first byte of a handshake.
const HANDSHAKE: u8 = 0x16;
/// The interval at which the certificate files are checked for changes.
const POLL: Duration = Duration::from_secs(1);

static OF_PROCESS: OnceLock<Tls> = OnceLock::new();

/// How connections are dialled and accepted: plain, or with these certificates.
#[derive(Clone, Default, Debug)]
pub struct Tls(Option<Arc<State>>);

#[derive(Debug)]
struct State {
    settings: Arc<Settings>,
    loaded: Mutex<Arc<Loaded>>,
    /// The hosts that others dial to reach this process.
    hosts: Mutex<Vec<String>>,
    are_files_refused: AtomicBool,
    plain_connections: AtomicU64,
    failed_handshakes: AtomicU64,
}

#[derive(Debug)]
pub enum Arrival<S> {
    Allowed(S),
    /// The connection is plain, but the mode requires TLS.
    Forbidden(S),
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Figures {
    /// When the certificate in use expires, in Unix time.
    pub expiry_seconds: Option<u64>,
    /// True if the certificate files have changed and the new ones cannot be used.
    pub are_files_refused: bool,
    /// The number of plain connections that were accepted although TLS is on.
    pub plain_connections: u64,
    /// Handshakes of accepted connections that failed.
    pub failed_handshakes: u64,
}

/// Returns the TLS configuration that this process has installed, or the plain one until then.
#[must_use]
pub fn of_process() -> &'static Tls {
    OF_PROCESS.get().unwrap_or(Tls::plain())
}

impl Tls {
    #[must_use]
    pub fn plain() -> &'static Self {
        static PLAIN: Tls = Tls(None);
        &PLAIN
    }

    /// Reads and checks the files.
    ///
    /// # Errors
    /// With the file and the reason.
    pub fn load(settings: Settings) -> Result<Self, String> {
        settings.check()?;
        let loaded = Loaded::new(&settings, Texts::read(&settings)?)?;
        Ok(Self(Some(Arc::new(State {
            settings: Arc::new(settings),
            loaded: Mutex::new(Arc::new(loaded)),
            hosts: Mutex::default(),
            are_files_refused: AtomicBool::new(false),
            plain_connections: AtomicU64::new(0),
            failed_handshakes: AtomicU64::new(0),
        }))))
    }

    /// Checks that a client that dials `address` (`HOST:PORT`) would accept the certificate. Reloaded files
    /// must pass the same check.
    ///
    /// # Errors
    /// With the file and the reason.
    pub fn serve_at(&self, address: &str) -> Result<(), String> {
        let Some(state) = &self.0 else {
            return Ok(());
        };
        let host = host_of(address);
        state.loaded().check_host(&state.settings, host)?;
        lock(&state.hosts).push(host.to_owned());
        Ok(())
    }

    /// Makes this the process's TLS configuration, and starts a thread that reloads its files. `report` is
    /// called when new files are in use, or with the reason why they are refused.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn install(self, report: fn(Result<&str, &str>)) -> Result<(), String> {
        let Some(state) = self.0.clone() else {
            return Ok(());
        };
        assert!(OF_PROCESS.set(self).is_ok(), "TLS is installed twice");
        let thread = std::thread::Builder::new().name("kvorum-tls".to_owned());
        let started = thread.spawn(move || state.follow_files(report));
        started
            .map(drop)
            .map_err(|error| format!("cannot start a thread: {error}"))
    }

    #[must_use]
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    #[must_use]
    pub fn has_certificate(&self) -> bool {
        (self.0.as_ref()).is_some_and(|state| state.settings.cert.is_some())
    }

    /// Returns whether plain connections are forbidden.
    #[must_use]
    pub fn is_required(&self) -> bool {
        (self.0.as_ref()).is_some_and(|state| state.settings.mode == Mode::Require)
    }

    /// Returns the environment variables that pass these TLS settings to a child process.
    #[must_use]
    pub fn environment(&self) -> Vec<(&'static str, OsString)> {
        (self.0.as_ref()).map_or(Vec::new(), |state| state.settings.environment())
    }

    #[must_use]
    pub fn figures(&self) -> Figures {
        self.0.as_ref().map_or(Figures::default(), |state| Figures {
            expiry_seconds: state.loaded().expiry_seconds,
            are_files_refused: state.are_files_refused.load(Ordering::Relaxed),
            plain_connections: state.plain_connections.load(Ordering::Relaxed),
            failed_handshakes: state.failed_handshakes.load(Ordering::Relaxed),
        })
    }

    /// Returns the TLS state if outgoing connections are encrypted, and `None` if they are plain.
    fn dialling(&self) -> Option<&State> {
        (self.0.as_deref()).filter(|state| state.settings.mode != Mode::Allow)
    }
}

/// The `report` callback of tools: prints a warning if changed TLS files are refused.
pub fn report_on_stderr(news: Result<&str, &str>) {
    if let Err(text) = news {
        eprintln!("warning: {text}");
    }
}

impl State {
    fn loaded(&self) -> Arc<Loaded> {
        lock(&self.loaded).clone()
    }

    /// Allows or forbids an accepted connection that has begun without a handshake, according to the mode.
    fn judge_plain<S>(&self, stream: S) -> Arrival<S> {
        if self.settings.mode == Mode::Require {
            return Arrival::Forbidden(stream);
        }
        self.plain_connections.fetch_add(1, Ordering::Relaxed);
        Arrival::Allowed(stream)
    }

    fn count_failure(&self) {
        self.failed_handshakes.fetch_add(1, Ordering::Relaxed);
    }

    /// Reloads the files every second. Reports an error only if it occurs twice in a row, because a
    /// certificate and its key are replaced one after the other, and briefly do not match.
    fn follow_files(&self, report: fn(Result<&str, &str>)) -> ! {
        let (mut fault, mut looks) = (String::new(), 0u64);
        loop {
            std::thread::sleep(POLL);
            match self.reload() {
                Ok(has_changed) => {
                    if has_changed {
                        report(Ok("the TLS files have changed: new connections use them"));
                    }
                    fault.clear();
                    looks = 0;
                }
                Err(error) if error == fault => looks += 1,
                Err(error) => (fault, looks) = (error, 1),
            }
            self.are_files_refused.store(looks >= 2, Ordering::Relaxed);
            if looks == 2 {
                report(Err(&format!("the former TLS files stay in use: {fault}")));
            }
        }
    }

    /// Loads the files if they have changed, and returns whether they had.
    fn reload(&self) -> Result<bool, String> {
        let texts = Texts::read(&self.settings)?;
        if texts == self.loaded().texts {
            return Ok(false);
        }
        let loaded = Loaded::new(&self.settings, texts)?;
        for host in lock(&self.hosts).iter() {
            loaded.check_host(&self.settings, host)?;
        }
        *lock(&self.loaded) = Arc::new(loaded);
        Ok(true)
    }
}

/// Returns the host of `HOST:PORT`, without the brackets of IPv6.
fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
