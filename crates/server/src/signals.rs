//! Shutdown requests: signals, and the end of standard input, so that a process need not outlive its parent.

use std::io::Read;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc::{Receiver, channel};

#[derive(Debug)]
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    stdin_end: Receiver<()>,
}

impl Signals {
    /// Starts listening for signals on the calling task's runtime. Returns `None` if that fails: the process
    /// can then only be killed.
    pub(crate) fn listen(with_stdin: bool) -> Option<Self> {
        let signals = (
            signal(SignalKind::terminate()),
            signal(SignalKind::interrupt()),
        );
        let (Ok(terminate), Ok(interrupt)) = signals else {
            tracing::error!("cannot listen for signals: this process can only be killed");
            return None;
        };
        let stdin_end = stdin_end(with_stdin);
        Some(Self {
            terminate,
            interrupt,
            stdin_end,
        })
    }

    /// Waits for the next shutdown request. Returns true for a signal, and false for the end of standard
    /// input. Only a second signal means "exit now". The end of the input must not count as one, since an
    /// exiting parent process may both send a signal and close the input.
    pub(crate) async fn next(&mut self) -> bool {
        tokio::select! {
            _ = self.terminate.recv() => true,
            _ = self.interrupt.recv() => true,
            Some(()) = self.stdin_end.recv() => false,
        }
    }
}

/// Returns a channel that gets one message when standard input is closed, if `wanted`.
fn stdin_end(wanted: bool) -> Receiver<()> {
    let (ended, end) = channel(1);
    if wanted {
        std::thread::spawn(move || {
            let mut sink = [0; 64];
            while std::io::stdin().read(&mut sink).is_ok_and(|len| len > 0) {}
            let _ = ended.blocking_send(());
        });
    }
    end
}
