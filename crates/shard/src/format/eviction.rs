//! The formats of eviction, from level 3 on. A command of an entry names the keys to evict:
//!
//! | field | bytes |
//! |---|---|
//! | mark | 255, 252 |
//! | the version of the catalog whose policies have chosen the keys | varint |
//! | for each key: its name, its version | length and bytes, varint |
//!
//! A hint between nodes has a byte for its kind, and then varints:
//!
//! | kind | meaning | numbers |
//! |---|---|---|
//! | 1 | keys read | count; for each: hash |
//! | 2 | holdings | count; for each: group, bytes, evictable bytes |
//! | 3 | usage wanted | group |
//! | 4 | usage | group, count; for each: hash, idle ticks, uses |
//! | 5 | backlog of expired data, from level 4 on | group |
//! | 6 | headroom, from level 6 on | bytes |

use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::{GroupId, Malformed, Reader};
use kvorum_kv::KeyHash;

use super::{put_numbers, read_count};

const MARK: [u8; 2] = [255, 252];

/// An eviction command: the keys to evict.
#[derive(PartialEq, Eq, Debug)]
pub struct Victims<'a> {
    /// The version of the settings (the catalog) whose eviction policies chose the keys. A shard with newer
    /// settings evicts none of the keys, since a policy may have changed.
    pub catalog_version: u64,
    /// The name and version of each key to evict.
    pub keys: Vec<(&'a [u8], u64)>,
}

#[must_use]
#[inline]
pub fn is_eviction(logged: &[u8]) -> bool {
    logged.starts_with(&MARK)
}

impl<'a> Victims<'a> {
    pub fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&MARK);
        put_varint(out, self.catalog_version);
        for (name, version) in &self.keys {
            put_block(out, name);
            put_varint(out, *version);
        }
    }

    /// Decodes an eviction command.
    ///
    /// # Errors
    /// If the bytes are not exactly one such command.
    pub fn read(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        if reader.take(MARK.len(), "mark")? != MARK {
            return Err(reader.malformed("mark"));
        }
        let (catalog_version, mut keys) = (reader.varint("version of the catalog")?, Vec::new());
        while !reader.is_empty() {
            keys.push((reader.block("victim")?, reader.varint("version")?));
        }
        Ok(Self {
            catalog_version,
            keys,
        })
    }
}

/// A key's usage for LRU and LFU eviction: its hash, its idle time in ticks, and its use count.
pub type UsageCell = (KeyHash, u32, u8);

/// A group's memory: its id, its total bytes, and its evictable bytes.
pub type Holding = (GroupId, u64, u64);

/// An advisory message between nodes about key usage and memory. It may be lost.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Hint {
    /// The sender has just served reads of these keys.
    KeysRead(Vec<KeyHash>),
    /// The memory use of each group that has a replica on the sender, but none on the receiver.
    Holdings(Vec<Holding>),
    /// A request for the LRU and LFU data of this group's keys, which the sender lacks.
    UsageWanted(GroupId),
    /// LRU and LFU data for some of a group's keys, as one part of the reply to `UsageWanted`. While no
    /// eviction policy is on, a primary also uses this message to report the keys that were just read.
    Usage(GroupId, Vec<UsageCell>),
    /// The sender's replica of this group has expired keys left, and needs more log entries to remove them.
    ExpiryBacklog(GroupId),
    /// The memory that the sender has free for a request, in bytes.
    Headroom(u64),
}

impl Hint {
    /// Returns an upper bound on the encoded size of the hint's list.
    pub fn bytes_max(&self) -> usize {
        match self {
            Self::KeysRead(all) => 10 * all.len(),
            Self::Holdings(all) => 30 * all.len(),
            Self::UsageWanted(_) | Self::ExpiryBacklog(_) | Self::Headroom(_) => 0,
            Self::Usage(_, all) => 17 * all.len(),
        }
    }

    pub fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::KeysRead(all) => {
                put_numbers(out, &[1, all.len() as u64]);
                put_numbers(out, all);
            }
            Self::Holdings(all) => {
                put_numbers(out, &[2, all.len() as u64]);
                for (group, bytes, evictable) in all {
                    put_numbers(out, &[group.0, *bytes, *evictable]);
                }
            }
            Self::UsageWanted(group) => put_numbers(out, &[3, group.0]),
            Self::ExpiryBacklog(group) => put_numbers(out, &[5, group.0]),
            Self::Headroom(bytes) => put_numbers(out, &[6, *bytes]),
            Self::Usage(group, all) => {
                put_numbers(out, &[4, group.0, all.len() as u64]);
                for &(hash, idle_ticks, count) in all {
                    put_numbers(out, &[hash, idle_ticks.into(), count.into()]);
                }
            }
        }
    }

    pub fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(match reader.u8("kind of hint")? {
            1 => Self::KeysRead(list(reader, number)?),
            2 => Self::Holdings(list(reader, |next| {
                Ok((GroupId(number(next)?), number(next)?, number(next)?))
            })?),
            3 => Self::UsageWanted(GroupId(number(reader)?)),
            4 => Self::Usage(
                GroupId(number(reader)?),
                list(reader, |next| {
                    Ok((number(next)?, number(next)?, number(next)?))
                })?,
            ),
            5 => Self::ExpiryBacklog(GroupId(number(reader)?)),
            6 => Self::Headroom(number(reader)?),
            _ => return Err(reader.malformed("kind of hint")),
        })
    }
}

fn number<T: TryFrom<u64>>(reader: &mut Reader<'_>) -> Result<T, Malformed> {
    T::try_from(read_count(reader, "hint")?).map_err(|_| reader.malformed("hint"))
}

fn list<T>(
    reader: &mut Reader<'_>,
    one: fn(&mut Reader<'_>) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    (0..number::<u64>(reader)?).map(|_| one(reader)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_have_these_bytes() {
        let all: [(Hint, &[u8]); 5] = [
            (Hint::Headroom(9), &[6, 9]),
            (Hint::KeysRead(vec![7, 8]), &[1, 2, 7, 8]),
            (Hint::Holdings(vec![(GroupId(5), 9, 6)]), &[2, 1, 5, 9, 6]),
            (Hint::UsageWanted(GroupId(5)), &[3, 5]),
            (
                Hint::Usage(GroupId(5), vec![(7, 300, 2)]),
                &[4, 5, 1, 7, 172, 2, 2],
            ),
        ];
        for (hint, bytes) in all {
            let mut out = Vec::new();
            hint.put(&mut out);
            assert_eq!(
                (&out[..], Hint::read(&mut Reader::new(bytes))),
                (bytes, Ok(hint))
            );
            assert!(
                (0..bytes.len()).all(|end| Hint::read(&mut Reader::new(&bytes[..end])).is_err())
            );
        }
    }

    #[test]
    fn victims_have_these_bytes() {
        let (victims, mut bytes) = (
            Victims {
                catalog_version: 3,
                keys: vec![(b"ab", 300), (b"", 1)],
            },
            Vec::new(),
        );
        victims.put(&mut bytes);
        assert_eq!(bytes, [255, 252, 3, 2, b'a', b'b', 172, 2, 0, 1]);
        assert_eq!(Victims::read(&bytes), Ok(victims));
        let readable = (0..bytes.len()).filter(|end| Victims::read(&bytes[..*end]).is_ok());
        assert_eq!(Vec::from_iter(readable), [3, 8]);
    }
}
