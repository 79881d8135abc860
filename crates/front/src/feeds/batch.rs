//! The bytes of one batch of a feed. All numbers are varints.
//!
//! A batch begins with its group, epoch and number. Records follow, each after a byte for its kind:
//!
//! | kind | meaning | fields |
//! |---|---|---|
//! | 0 | all keys may have changed | none after a flush; else a 1 |
//! | 1 | a key has changed | length and bytes |
//! | 2 | the author of the next keys is not known | - |
//! | 3 | their author is the write with this id | whether it has named them; sender, number |
//! | 4 | their author is a cluster client | whether it has named them; incarnation, index, generation |

use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::{ConnId, GroupId, Malformed, Reader};

/// Stands in for the list of changed keys in a shard's report if a database was flushed.
pub(super) const FLUSHED: [u8; 1] = [0];
/// Stands in for the list of changed keys in a shard's report if there were too many to list.
pub(super) const UNLISTED: [u8; 2] = [0, 1];

/// Identifies one report in a shard's feed of changed keys. `epoch` changes whenever the feed restarts: at
/// another replica, in a new term, or with other slots.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct FeedPosition {
    pub(super) group: GroupId,
    pub(super) epoch: u64,
    pub(super) number: u64,
}

/// Who changed a key, for client tracking: a write with a unique id (`Receipt`), or a cluster client
/// (`Client`). In both variants, the first field is the id of the front end that sent the write.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) enum Author {
    #[default]
    Unknown,
    Receipt(u64, u64),
    Client(u64, ConnId),
}

/// The author of a change, and whether its request listed every key that it could change.
pub(super) type Byline = (Author, bool);

#[derive(PartialEq, Eq, Debug)]
pub(super) struct Batch<'a> {
    pub(super) position: FeedPosition,
    pub(super) content: Content<'a>,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Content<'a> {
    Keys(Vec<(&'a [u8], Byline)>),
    Unlisted,
    Flushed,
}

pub(super) fn put_key(records: &mut Vec<u8>, key: &[u8]) {
    records.push(1);
    put_block(records, key);
}

pub(super) fn put_byline(records: &mut Vec<u8>, author: Author, has_named: bool) {
    let numbers: &[u64] = match author {
        Author::Unknown => &[2],
        Author::Receipt(sender, number) => &[3, has_named.into(), sender, number],
        Author::Client(node, conn) => &[
            4,
            has_named.into(),
            node,
            conn.index.into(),
            conn.generation.into(),
        ],
    };
    numbers
        .iter()
        .for_each(|number| put_varint(records, *number));
}

impl<'a> Batch<'a> {
    pub(super) fn encode(position: FeedPosition, records: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        for number in [position.group.0, position.epoch, position.number] {
            put_varint(&mut out, number);
        }
        out.extend_from_slice(records);
        out
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        let mut next = || reader.varint("position");
        let position = FeedPosition {
            group: GroupId(next()?),
            epoch: next()?,
            number: next()?,
        };
        let (mut keys, mut byline) = (Vec::new(), Byline::default());
        while !reader.is_empty() {
            let mut next = || reader.varint("record");
            match next()? {
                0 => {
                    let content = match reader.is_empty() {
                        true => Content::Flushed,
                        false => Content::Unlisted,
                    };
                    return Ok(Self { position, content });
                }
                1 => keys.push((reader.block("key")?, byline)),
                2 => byline = Byline::default(),
                3 => (byline.1, byline.0) = (next()? == 1, Author::Receipt(next()?, next()?)),
                4 => {
                    let (has_named, node) = (next()? == 1, next()?);
                    let (index, generation) = (next()? as u32, next()? as u32);
                    byline = (
                        Author::Client(node, ConnId { index, generation }),
                        has_named,
                    );
                }
                _ => return Err(reader.malformed("kind of record")),
            }
        }
        Ok(Self {
            position,
            content: Content::Keys(keys),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_these_bytes() {
        let position = FeedPosition {
            group: GroupId(2),
            epoch: 9,
            number: 5,
        };
        let conn = ConnId {
            index: 6,
            generation: 1,
        };
        let keys = vec![
            (&b"a"[..], (Author::Receipt(7, 8), true)),
            (b"b", (Author::Client(7, conn), false)),
            (b"", Byline::default()),
        ];
        let mut records = Vec::new();
        for (key, (author, has_named)) in &keys {
            put_byline(&mut records, *author, *has_named);
            put_key(&mut records, key);
        }
        let bytes = Batch::encode(position, &records);
        assert_eq!(
            bytes,
            [
                2, 9, 5, 3, 1, 7, 8, 1, 1, b'a', 4, 0, 7, 6, 1, 1, 1, b'b', 2, 1, 0
            ]
        );
        assert_eq!(
            Batch::decode(&bytes),
            Ok(Batch {
                position,
                content: Content::Keys(keys)
            })
        );
        for (record, content) in [(&[0][..], Content::Flushed), (&[0, 1], Content::Unlisted)] {
            assert_eq!(
                Batch::decode(&Batch::encode(position, record)),
                Ok(Batch { position, content })
            );
        }
        assert!(Batch::decode(&bytes[..9]).is_err());
    }
}
