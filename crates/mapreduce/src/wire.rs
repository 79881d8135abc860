//! The protocol between the coordinator and its workers.
//!
//! A connection is a stream of frames in both directions, over TCP. First both sides prove that they hold the
//! secret of the job (`proof`). A frame is the length of its text as a little-endian u32, and the text: one
//! JSON message as below. The worker opens with `hello`, then sends `ask` whenever it is idle, and reports on
//! its attempt. The coordinator sends its messages as needed. For the coordinator, the end of the connection
//! is the end of the worker; for the worker it is the end of the job, or of this coordinator.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use rustix::net::sockopt;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::coordinator::AttemptId;
use crate::counters::Counters;
use crate::input::split::Split;
use crate::job::Job;

/// The protocol version, which must be the same on both sides.
pub(crate) const VERSION: u32 = 5;
/// The size limit of a frame. Even a job of a hundred thousand maps stays below it.
const FRAME_BYTES_MAX: usize = 64 << 20;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ToCoordinator {
    Hello {
        version: u32,
        pid: u32,
        /// The address that serves the worker's map outputs; empty if all workers can read them directly.
        place: String,
    },
    Ask,
    Progress {
        attempt: AttemptId,
        units: u64,
    },
    Done {
        attempt: AttemptId,
        counters: Counters,
        memory_bytes: u64,
    },
    Failed {
        attempt: AttemptId,
        error: String,
        /// Whether another attempt would fail in the same way.
        lasting: bool,
    },
    /// The whole log of an attempt so far, which replaces the one sent before.
    Log {
        attempt: AttemptId,
        text: String,
        /// New warnings, one on each line.
        warning: Option<String>,
    },
    InputLost {
        attempt: AttemptId,
        input: AttemptId,
        error: String,
        unreachable: bool,
    },
}

/// A map output that a reduce must read.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Input {
    pub(crate) attempt: AttemptId,
    /// The address that serves the output; empty if all workers can read it directly.
    pub(crate) place: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ToWorker {
    /// Accepts the worker, and sends it the job's description without the list of input splits.
    Welcome(Box<Job>),
    Refused(String),
    Map {
        attempt: AttemptId,
        split: Split,
        /// True if a failure of this attempt ends the job.
        is_last: bool,
    },
    Reduce {
        attempt: AttemptId,
        inputs: Vec<Input>,
        is_last: bool,
    },
    Abandon {
        attempt: AttemptId,
    },
    /// The output of this map attempt is no longer needed.
    Forget {
        attempt: AttemptId,
    },
    Dismiss,
}

/// Turns on TCP keep-alive: a side that only listens would otherwise wait for ever for a vanished machine.
pub(crate) fn watch(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, Duration::from_secs(5))?;
    sockopt::set_tcp_keepintvl(stream, Duration::from_secs(2))?;
    Ok(sockopt::set_tcp_keepcnt(stream, 3)?)
}

pub(crate) fn send<M: Serialize>(to: &mut impl Write, message: &M) -> io::Result<()> {
    let mut frame = vec![0; 4];
    serde_json::to_writer(&mut frame, message)?;
    let len = frame.len() - 4;
    if len > FRAME_BYTES_MAX {
        return Err(io::Error::other(format!("a frame of {len} bytes")));
    }
    frame[..4].copy_from_slice(&(len as u32).to_le_bytes());
    to.write_all(&frame)
}

/// Reads one frame; `None` where the stream ends between frames.
pub(crate) fn receive<M: DeserializeOwned>(from: &mut impl Read) -> io::Result<Option<M>> {
    let mut len = [0; 4];
    match from.read_exact(&mut len) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    }
    let len = u32::from_le_bytes(len) as usize;
    if len > FRAME_BYTES_MAX {
        return Err(io::Error::other(format!("a frame of {len} bytes")));
    }
    // Grow the buffer as bytes arrive, so that a false length prefix cannot allocate much memory.
    let mut text = Vec::new();
    if from.take(len as u64).read_to_end(&mut text)? < len {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Some(serde_json::from_slice(&text)?))
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::coordinator::TaskId;

    #[test]
    fn a_frame_on_the_wire() {
        let attempt = AttemptId {
            task: TaskId::map(3),
            epoch: 1,
            number: 9,
        };
        let message = ToCoordinator::Progress { attempt, units: 5 };
        let mut bytes = Vec::new();
        send(&mut bytes, &message).expect("memory");
        let text = br#"{"progress":{"attempt":{"task":{"phase":"map","index":3},"epoch":1,"number":9},"units":5}}"#;
        assert_eq!(bytes[..4], (text.len() as u32).to_le_bytes());
        assert_eq!(&bytes[4..], text);
        let mut from = &bytes[..];
        assert_eq!(receive(&mut from).expect("a frame"), Some(message));
        assert_eq!(receive::<ToCoordinator>(&mut from).expect("the end"), None);
        assert!(receive::<ToCoordinator>(&mut &bytes[..9]).is_err());
        assert!(receive::<ToCoordinator>(&mut &[0xff; 8][..]).is_err());
        assert!(receive::<ToCoordinator>(&mut &b"\x02\0\0\0{}"[..]).is_err());
    }
}
