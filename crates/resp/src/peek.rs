//! Peeks at the pipelined requests after the current one, to prefetch their keys. It validates nothing.

use crate::number::parse_integer;

/// The most bytes of a RESP header line, such as `*3` or `$5`.
const HEADER_BYTES_MAX: usize = 12;

/// Yields the second argument of each complete request at the start of `data`, which is the key of most
/// commands. Stops at any request that is not an array of two to eight bulk strings.
pub fn second_args(mut data: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let count = take_len(&mut data, b'*').filter(|count| (2..=8).contains(count))?;
        let mut second = None;
        for at in 0..count {
            let len = take_len(&mut data, b'$')?;
            let arg = data.split_off(..len.checked_add(2)?)?;
            if at == 1 {
                second = Some(&arg[..len]);
            }
        }
        second
    })
    .fuse()
}

#[inline]
fn take_len(data: &mut &[u8], sign: u8) -> Option<usize> {
    let rest = data.strip_prefix(&[sign])?;
    let end = (rest.iter().take(HEADER_BYTES_MAX)).position(|&byte| byte == b'\r')?;
    *data = rest.get(end + 2..)?;
    usize::try_from(parse_integer(&rest[..end])?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_requests_show_their_keys() {
        let data = b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n*3\r\n$4\r\nHGET\r\n$2\r\n\r\n\r\n$1\r\nf\r\n";
        let keys: [&[u8]; 2] = [b"a", b"\r\n"];
        for end in 0..=data.len() {
            let whole = usize::from(end >= 20) + usize::from(end == data.len());
            assert_eq!(Vec::from_iter(second_args(&data[..end])), keys[..whole]);
        }
        for other in ["GET a\r\n", "*2\r\n$-1\r\n", "*1\r\n$4\r\nPING\r\n"] {
            assert_eq!(second_args(other.as_bytes()).count(), 0);
        }
    }
}
