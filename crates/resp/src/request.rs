//! Requests as a client sends them.

use crate::outbuf::OutBuf;
use crate::replies::put_header;

/// The space reserved for a header: its type byte, a number and the line end.
const HEADER_BYTES: usize = 16;

pub fn put_args(out: &mut Vec<u8>, args: &[&[u8]]) {
    put_list(out, args.len(), args.iter().copied());
}

/// Appends a RESP request with these arguments to a socket's output buffer.
pub fn put_request<'a>(out: &mut OutBuf, args: impl ExactSizeIterator<Item = &'a [u8]>) {
    put_list(out.grow(HEADER_BYTES), args.len(), args);
}

fn put_list<'a>(out: &mut Vec<u8>, len: usize, args: impl Iterator<Item = &'a [u8]>) {
    put_header(out, b'*', len);
    for arg in args {
        out.reserve(arg.len() + HEADER_BYTES);
        put_header(out, b'$', arg.len());
        out.extend_from_slice(arg);
        out.extend_from_slice(b"\r\n");
    }
}
