//! The command that gives the scripts of its entry the numbers of subscribers, from level 7 on:
//!
//! | field | bytes |
//! |---|---|
//! | mark | 255, 251 |
//! | for each channel: its name, and the fields of [`Subscribers`] | length and bytes, three varints |
//!
//! With the mark 255, 250 it lists all subscribed patterns instead, with their subscribers as `reached`. The
//! entry then has all subscribed channels too, so that its scripts can count those of any channel.

use kvorum_base::cursor::put_block;
use kvorum_base::{Malformed, Reader};
use kvorum_kv::Subscribers;

use super::put_numbers;

const MARK: [u8; 2] = [255, 251];
const PATTERNS_MARK: [u8; 2] = [255, 250];

#[must_use]
#[inline]
pub fn is_subscriber_counts(logged: &[u8]) -> bool {
    logged.starts_with(&MARK) || is_of_patterns(logged)
}

#[must_use]
#[inline]
pub fn is_of_patterns(logged: &[u8]) -> bool {
    logged.starts_with(&PATTERNS_MARK)
}

pub fn put_subscriber_counts<'a>(
    out: &mut Vec<u8>,
    are_patterns: bool,
    counts: impl Iterator<Item = (&'a [u8], Subscribers)>,
) {
    out.extend(if are_patterns { PATTERNS_MARK } else { MARK });
    for (channel, count) in counts {
        put_block(out, channel);
        put_numbers(
            out,
            &[count.reached, count.of_channel, count.of_shard_channel],
        );
    }
}

/// Decodes the counts.
///
/// # Errors
/// If the bytes are no such command.
pub fn read_subscriber_counts(logged: &[u8]) -> Result<Vec<(&[u8], Subscribers)>, Malformed> {
    let (mut reader, mut counts) = (Reader::new(logged), Vec::new());
    reader.take(MARK.len(), "mark")?;
    while !reader.is_empty() {
        let channel = reader.block("channel")?;
        let count = Subscribers {
            reached: reader.varint("receivers")?,
            of_channel: reader.varint("subscribers")?,
            of_shard_channel: reader.varint("shard subscribers")?,
        };
        counts.push((channel, count));
    }
    Ok(counts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_have_these_bytes() {
        let count = Subscribers {
            reached: 300,
            of_channel: 2,
            of_shard_channel: 0,
        };
        let (counts, mut bytes) = ([(&b"c"[..], count)], Vec::new());
        put_subscriber_counts(&mut bytes, false, counts.into_iter());
        assert_eq!(bytes, [255, 251, 1, b'c', 172, 2, 2, 0]);
        assert_eq!(read_subscriber_counts(&bytes), Ok(counts.to_vec()));
        assert!((3..bytes.len()).all(|end| read_subscriber_counts(&bytes[..end]).is_err()));
    }
}
