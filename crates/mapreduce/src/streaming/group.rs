//! The processes of a command end with their worker, however the worker ends.
//!
//! They are in one process group with a guard: a shell that waits for the end of a pipe and then kills the
//! group. Only the worker holds the other end, and the system closes it even after `kill -9`.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};

const GUARD: &str = "trap '' HUP INT TERM; read line; kill -s KILL 0";

/// A Unix process group. Its leader is a helper process that is reaped last, so the id is not reused early.
pub(super) struct Group(Child);

impl Group {
    pub(super) fn open() -> io::Result<Self> {
        let mut guard = Command::new("sh");
        guard
            .args(["-c", GUARD])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        guard.process_group(0).spawn().map(Self)
    }

    pub(super) fn spawn(&self, mut command: Command) -> io::Result<Child> {
        command.process_group(self.0.id() as i32).spawn()
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}
