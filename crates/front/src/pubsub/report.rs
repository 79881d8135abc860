//! A *report*: the subscriber counts that one node sends to another, as the text of an internal message.
//!
//! | field | bytes | |
//! |---|---|---|
//! | incarnation | 8 | of the sender's front end |
//! | number | 8 | one more than that of the last report to this receiver |
//! | first | 1 | 1 if the report replaces all earlier ones, or 0 |
//! | unfinished | 1 | only with a lease: 1 if further reports complete this one, or 0 |
//! | epoch | 8 | only with a lease: the epoch to acknowledge, or 0 |
//! | sent | 8 | only with a lease: the sender's monotonic clock, in microseconds |
//! | counts | - | for each name: its kind (1 byte), the name as a block, its subscribers as a varint |
//!
//! The message's channel says whether the report has a lease. Counts are absolute, so one may be sent twice.

use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::{Malformed, Reader};

use super::listeners::Kind;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Header {
    pub(super) incarnation: u64,
    pub(super) number: u64,
    pub(super) is_first: bool,
    pub(super) lease: Option<Lease>,
}

/// The optional part of a node's report of its subscriber counts. With it, the receiver may for a while stop
/// forwarding the messages for which the sender has no subscriber.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Lease {
    /// True if the sender's subscriber counts continue in further reports.
    pub(super) is_unfinished: bool,
    /// The sequence number that the receiver should acknowledge, so that the sender can confirm the SUBSCRIBE
    /// commands that this report includes; 0 if no acknowledgement is wanted.
    pub(super) epoch: u64,
    /// The sender's monotonic clock, by which the receiver detects a delayed report.
    pub(super) sent_us: u64,
}

/// A channel or pattern with its number of subscribers.
pub(super) type Count<'a> = (Kind, &'a [u8], u64);

pub(super) fn put_count(out: &mut Vec<u8>, kind: Kind, name: &[u8], count: u64) {
    out.push(kind as u8);
    put_block(out, name);
    put_varint(out, count);
}

pub(super) fn encode(header: Header, counts: &[u8]) -> Vec<u8> {
    let mut out = [header.incarnation, header.number]
        .map(u64::to_le_bytes)
        .concat();
    out.push(header.is_first.into());
    if let Some(lease) = header.lease {
        out.push(lease.is_unfinished.into());
        out.extend_from_slice(&lease.epoch.to_le_bytes());
        out.extend_from_slice(&lease.sent_us.to_le_bytes());
    }
    out.extend_from_slice(counts);
    out
}

pub(super) fn decode(
    report: &[u8],
    has_lease: bool,
) -> Result<(Header, Vec<Count<'_>>), Malformed> {
    let mut reader = Reader::new(report);
    let mut header = Header {
        incarnation: reader.u64("sender")?,
        number: reader.u64("number")?,
        is_first: reader.u8("first")? == 1,
        lease: None,
    };
    if has_lease {
        header.lease = Some(Lease {
            is_unfinished: reader.u8("unfinished")? == 1,
            epoch: reader.u64("epoch")?,
            sent_us: reader.u64("time")?,
        });
    }
    let mut counts = Vec::new();
    while !reader.is_empty() {
        let kind = Kind::ALL.get(usize::from(reader.u8("kind")?));
        let kind = *kind.ok_or(reader.malformed("kind"))?;
        let (name, count) = (reader.block("name")?, reader.varint("count")?);
        // Cap the count, so that sums of counts cannot overflow.
        counts.push((kind, name, count.min(u32::MAX.into())));
    }
    Ok((header, counts))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_have_these_bytes() {
        let start = [[7, 0, 0, 0, 0, 0, 0, 0], [2, 0, 0, 0, 0, 0, 0, 0]].concat();
        let lease = Lease {
            is_unfinished: true,
            epoch: 5,
            sent_us: 9,
        };
        let (count, mut counts) = ((Kind::Pattern, &b"n*"[..], 3), Vec::new());
        put_count(&mut counts, count.0, count.1, count.2);
        for (lease, middle) in [
            (None, &[1][..]),
            (
                Some(lease),
                &[1, 1, 5, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0],
            ),
        ] {
            let header = Header {
                incarnation: 7,
                number: 2,
                is_first: true,
                lease,
            };
            let bytes = encode(header, &counts);
            assert_eq!(bytes, [&start, middle, &[1, 2, b'n', b'*', 3]].concat());
            assert_eq!(decode(&bytes, lease.is_some()), Ok((header, vec![count])));
            let readable =
                (0..bytes.len()).filter(|end| decode(&bytes[..*end], lease.is_some()).is_ok());
            assert_eq!(Vec::from_iter(readable), [bytes.len() - counts.len()]);
        }
    }
}
