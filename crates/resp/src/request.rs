//! Requests as a client sends them.

use crate::outbuf::OutBuf;
use crate::replies::put_header;

/// The space reserved for a header: its type byte, a number and the line end.
const HEADER_BYTES: usize = 16;

/// Appends a RESP request with these arguments.
pub fn put_words(out: &mut Vec<u8>, words: &[&[u8]]) {
    put_list(out, words.len(), words.iter().copied());
}

/// Appends a RESP request with these arguments to a socket's output buffer.
pub fn put_request<'a>(out: &mut OutBuf, words: impl ExactSizeIterator<Item = &'a [u8]>) {
    put_list(out.grow(HEADER_BYTES), words.len(), words);
}

fn put_list<'a>(out: &mut Vec<u8>, len: usize, words: impl Iterator<Item = &'a [u8]>) {
    put_header(out, b'*', len);
    for word in words {
        out.reserve(word.len() + HEADER_BYTES);
        put_header(out, b'$', word.len());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}
