//! What the event loop and the I/O threads do alike with a socket.

use std::io::{self, IoSlice};
use std::time::Duration;

use kvorum_resp::OutBuf;
use kvorum_tls::stream::Writer;

/// The buffer that all sockets of a thread are read into.
pub(super) const SCRATCH_BYTES: usize = 256 << 10;
/// Parts written at once.
const SLICES: usize = 64;
/// How long a connection that is to be closed may take its last output.
pub(super) const CLOSE_PATIENCE: Duration = Duration::from_secs(10);

/// One system call. Most output is one part, and `send` is cheaper than `writev`, which passes the file
/// layer.
fn write_once(socket: &Writer, out: &OutBuf) -> io::Result<usize> {
    if let Some(only) = out.parts().next().filter(|part| part.len() == out.len()) {
        return socket.try_write(only);
    }
    let slices: Vec<_> = out.parts().take(SLICES).map(IoSlice::new).collect();
    socket.try_write_vectored(&slices)
}

/// Writes what the socket takes, and has the bytes of each write counted; says whether that was all.
pub(super) fn write_all(
    socket: &Writer,
    out: &mut OutBuf,
    mut count: impl FnMut(usize),
) -> io::Result<bool> {
    while !out.is_empty() {
        match write_once(socket, out) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(len) => {
                out.advance(len);
                count(len);
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
            Err(error) => return Err(error),
        }
    }
    socket.try_flush()
}
