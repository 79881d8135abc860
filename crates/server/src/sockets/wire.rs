//! Writing output to a socket, and the sizes of reads and writes.

use std::io::{self, IoSlice};
use std::time::Duration;

use kvorum_resp::OutBuf;
use kvorum_tls::stream::Writer;

/// The size of the scratch buffer that all sockets of a thread are read into.
pub(super) const SCRATCH_BYTES: usize = 256 << 10;
/// The maximum number of buffers in one vectored write.
const SLICES: usize = 64;
/// How long a closing connection may take to flush its output.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Makes one write call. Most output is one buffer, and `send` is cheaper than `writev`, which passes through
/// the file layer.
fn write_once(socket: &Writer, out: &OutBuf) -> io::Result<usize> {
    if let Some(only) = out.parts().next().filter(|part| part.len() == out.len()) {
        return socket.try_write(only);
    }
    let slices: Vec<_> = out.parts().take(SLICES).map(IoSlice::new).collect();
    socket.try_write_vectored(&slices)
}

/// Writes until the socket is full, calling `count` with each write's length. Returns true if all is written.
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
