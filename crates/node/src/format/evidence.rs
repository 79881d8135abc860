//! How far each node has synced its log: the report in a peer frame, and the file that persists it.
//!
//! All numbers are varints. A watermark is a life (the id of a process) and a log position.
//!
//! ```text
//! report | own watermark | position found at the start | the receiver's watermark | 1 if suspended, else 0 |
//! file   | version 1 | offset | count | node, watermark | count | barred replica | suspension, block |
//! CRC32C 4 |
//! ```
//!
//! The file is replaced as a whole. The empty block stands for no suspension.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::crc::crc32c;
use kvorum_base::cursor::put_block;
use kvorum_base::{Malformed, NodeId, Reader, ReplicaId};

use super::put_numbers;

const VERSION: u64 = 1;

/// How far a node has reported its log as synced.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Watermark {
    /// The random id of the process that reported the position.
    pub life: u64,
    /// The number of the last synced log batch, plus the node's [offset](Evidence::offset).
    pub position: u64,
}

/// The part of a frame that reports the synced log positions of its sender and its receiver.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct SyncReport {
    /// How far the sender has synced its log.
    pub own: Watermark,
    /// The position at which the sender's log ended when its process started.
    pub found: u64,
    /// The highest log position that this frame's receiver has earlier reported to its sender as synced.
    pub of_receiver: Watermark,
    /// True if the sender is suspended for having outdated data, and takes part in no Raft group.
    pub is_suspended: bool,
}

/// Each node's highest synced log position, persisted to detect a node that restarts with outdated data.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Evidence {
    /// Added to the log batch numbers that this node reports to its peers as synced. When the node is
    /// readmitted after a suspension for outdated data, this rises so that new reports exceed all old ones.
    pub offset: u64,
    /// The highest log position that each node, including this one, has reported as synced.
    pub watermarks: BTreeMap<NodeId, Watermark>,
    /// The replicas that were on this node when its suspension was lifted, and are not recovered yet.
    pub barred: BTreeSet<ReplicaId>,
    /// The reason why this node is suspended (barred from all Raft groups), if it is.
    pub suspension: Option<String>,
}

fn read_position(reader: &mut Reader<'_>) -> Result<u64, Malformed> {
    let position = reader.varint("position")?;
    match position >> 62 {
        0 => Ok(position),
        _ => Err(reader.malformed("position")),
    }
}

impl Watermark {
    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            life: reader.varint("life")?,
            position: read_position(reader)?,
        })
    }
}

impl SyncReport {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        let (own, other) = (self.own, self.of_receiver);
        put_numbers(out, &[own.life, own.position, self.found]);
        put_numbers(out, &[other.life, other.position, self.is_suspended.into()]);
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            own: Watermark::read(reader)?,
            found: read_position(reader)?,
            of_receiver: Watermark::read(reader)?,
            is_suspended: match reader.u8("suspension")? {
                flag @ 0..=1 => flag == 1,
                _ => return Err(reader.malformed("suspension")),
            },
        })
    }
}

impl Evidence {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_numbers(
            &mut out,
            &[VERSION, self.offset, self.watermarks.len() as u64],
        );
        for (node, watermark) in &self.watermarks {
            put_numbers(&mut out, &[node.0, watermark.life, watermark.position]);
        }
        put_numbers(&mut out, &[self.barred.len() as u64]);
        put_numbers(
            &mut out,
            &Vec::from_iter(self.barred.iter().map(|replica| replica.0)),
        );
        put_block(
            &mut out,
            self.suspension.as_deref().unwrap_or_default().as_bytes(),
        );
        let checksum = crc32c(&out);
        out.extend_from_slice(&checksum.to_le_bytes());
        out
    }

    /// Decodes the evidence file.
    ///
    /// # Errors
    /// If the bytes are damaged, or of another version.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (body, checksum) = bytes.split_at(bytes.len().saturating_sub(4));
        let mut reader = Reader::new(body);
        if checksum != crc32c(body).to_le_bytes() || reader.varint("version")? != VERSION {
            return Err(reader.malformed("checksum or version"));
        }
        let mut evidence = Self {
            offset: read_position(&mut reader)?,
            ..Self::default()
        };
        for _ in 0..reader.varint("watermarks")? {
            (evidence.watermarks).insert(
                NodeId(reader.varint("node")?),
                Watermark::read(&mut reader)?,
            );
        }
        for _ in 0..reader.varint("barred replicas")? {
            evidence.barred.insert(ReplicaId(reader.varint("replica")?));
        }
        let reason = String::from_utf8_lossy(reader.block("suspension")?);
        evidence.suspension = (!reason.is_empty()).then(|| reason.into_owned());
        reader.end("evidence")?;
        Ok(evidence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_keeps_its_bytes_and_any_damage_is_noticed() {
        let watermark = Watermark {
            life: 7,
            position: 300,
        };
        let evidence = Evidence {
            offset: 0,
            watermarks: [(NodeId(2), watermark)].into(),
            barred: [ReplicaId(5)].into(),
            suspension: Some("old".to_owned()),
        };
        let bytes = evidence.encode();
        assert_eq!(
            bytes[..bytes.len() - 4],
            *b"\x01\0\x01\x02\x07\xac\x02\x01\x05\x03old"
        );
        assert_eq!(Evidence::decode(&bytes), Ok(evidence));
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert!(Evidence::decode(&flipped).is_err() && Evidence::decode(&bytes[..at]).is_err());
        }
    }
}
