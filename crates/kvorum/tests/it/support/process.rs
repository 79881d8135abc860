//! Starting the program and waiting for what it does.

use std::fs::Permissions;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long anything may take before the test fails.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);

/// A directory below the system's temporary one, removed when dropped. Only its owner can enter it, so it may
/// hold secrets.
pub(crate) struct TempDir(tempfile::TempDir);

impl TempDir {
    pub(crate) fn new() -> Self {
        let dir = tempfile::Builder::new()
            .prefix("kvorum-process-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir();
        Self(dir.expect("a temporary directory"))
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        self.0.disable_cleanup(std::thread::panicking());
    }
}

/// A client port whose four other ports are free too, for `count` nodes in a row.
///
/// All of them lie below the ports that systems give to outgoing connections: a node that is started
/// again must find its own still free. Other processes of these tests are kept away by a port beside
/// them, which this process holds until the ports run out.
pub(crate) fn free_port(count: u16) -> u16 {
    free_port_in(count, 1)
}

/// The same in several blocks that follow each other: Sentinel ports lie in the second.
pub(crate) fn free_port_in(count: u16, blocks: u16) -> u16 {
    static CLAIMS: Mutex<Vec<TcpListener>> = Mutex::new(Vec::new());
    assert!(count <= ROW - 2, "a row of ports has room for fewer nodes");
    let free = |port: u16| TcpListener::bind(("127.0.0.1", port)).ok();
    let mut claims = CLAIMS.lock().unwrap_or_else(PoisonError::into_inner);
    let rows = BLOCKS * (50 / ROW);
    let begin = std::process::id() as usize * 7;
    for row in (begin..begin + usize::from(rows)).map(|row| row as u16 % rows) {
        let port = 10_000 + row / (50 / ROW) * 250 + row % (50 / ROW) * ROW;
        let claim = (0..blocks).map(|block| free(port + block * 250 + ROW - 1));
        let Some(claim) = claim.collect::<Option<Vec<_>>>() else {
            continue;
        };
        let mut all =
            (0..=count).flat_map(|node| (0..blocks * 5).map(move |kind| port + node + kind * 50));
        if all.all(|port| free(port).is_some()) {
            claims.extend(claim);
            return port;
        }
    }
    // The tests that made the oldest claims have long ended.
    let oldest = claims.len() / 4;
    assert!(oldest >= 10, "no free ports");
    claims.drain(..oldest);
    drop(claims);
    free_port_in(count, blocks)
}

/// Ports of one kind in a row, with the one that claims them.
const ROW: u16 = 10;
/// Blocks of 250 ports: five rows, and their company.
const BLOCKS: u16 = 88;

/// The program with these arguments and nothing of ours in its environment.
pub(crate) fn kvorum(arguments: &[&str]) -> Command {
    command_for(Path::new(BUILT), arguments)
}

/// The program under test.
pub(crate) const BUILT: &str = env!("CARGO_BIN_EXE_kvorum");

/// The same for any version of the program.
pub(crate) fn command_for(path: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(path);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("KVORUM_")) {
        command.env_remove(name);
    }
    command.envs(std::env::var("KVORUM_TEST_THREADS").map(|threads| ("KVORUM_THREADS", threads)));
    command.args(arguments).stdin(Stdio::null());
    command
}

/// Runs the program to its end; it must fail, and what it says is returned.
pub(crate) fn refused(arguments: &[&str]) -> String {
    let output = finish(kvorum(arguments));
    assert!(!output.status.success(), "{arguments:?} was accepted");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Runs the program to its end; it must succeed, and what it prints is returned.
pub(crate) fn succeeds(arguments: &[&str]) -> String {
    let output = finish(kvorum(arguments));
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {said}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn finish(mut command: Command) -> Output {
    let child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("started");
    let mut running = Running { child };
    wait_for("the program to end", || {
        running.child.try_wait().expect("a status").map(drop)
    });
    let Output { status, .. } = Output {
        status: running.child.wait().expect("a status"),
        stdout: Vec::new(),
        stderr: Vec::new(),
    };
    let read = |pipe: Option<&mut dyn std::io::Read>| {
        let mut bytes = Vec::new();
        if let Some(pipe) = pipe {
            pipe.read_to_end(&mut bytes).expect("read");
        }
        bytes
    };
    Output {
        status,
        stdout: read(running.child.stdout.as_mut().map(|pipe| pipe as _)),
        stderr: read(running.child.stderr.as_mut().map(|pipe| pipe as _)),
    }
}

/// Tries until there is a value.
pub(crate) fn wait_for<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let begin = Instant::now();
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        assert!(begin.elapsed() < TIMEOUT, "waited in vain for {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// A process that does not outlive its test.
pub(crate) struct Running {
    pub(crate) child: Child,
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Bytes of memory that a process holds.
pub(crate) fn resident_bytes(pid: u32) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("its status");
    let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = line.and_then(|rest| rest.trim().trim_end_matches(" kB").parse::<u64>().ok());
    kilobytes.expect("a number") << 10
}
