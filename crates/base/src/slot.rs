//! Key to slot: CRC16 of the key, or of its `{tag}`, modulo 16384 (Redis Cluster specification,
//! "Key distribution model" and "Hash tags").
//!
//! This is the first half of consistent hashing: a key's slot never changes. The second half is the shard
//! manager's map from slots to shards.

use crate::ids::Slot;
use crate::name::{key_of, name_of};

pub const SLOT_COUNT: u16 = 16384;

/// Returns the slot of a key, given its internal name. If it has a non-empty hash tag (between the first `{`
/// and the next `}`), only the tag is hashed, so that related keys can be kept together.
#[must_use]
pub fn slot_of(name: &[u8]) -> Slot {
    let key = key_of(name);
    Slot(crc16(hash_tag(key).unwrap_or(key)) % SLOT_COUNT)
}

/// Returns the slot of a key as clients write it, or of a channel, which is hashed like a key.
#[must_use]
pub fn slot_of_key(key: &[u8]) -> Slot {
    slot_of(&name_of(0, key))
}

fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    if !has_brace(key) {
        return None;
    }
    let open = key.iter().position(|&byte| byte == b'{')?;
    let rest = &key[open + 1..];
    let len = rest.iter().position(|&byte| byte == b'}')?;
    (len > 0).then(|| &rest[..len])
}

/// Returns whether the key contains a `{`. Most keys do not, so eight bytes are compared at a time.
fn has_brace(key: &[u8]) -> bool {
    let (words, rest) = key.as_chunks::<8>();
    let is_in = |bytes: &[u8]| bytes.iter().fold(false, |is, &byte| is | (byte == b'{'));
    words.iter().any(|word| is_in(word)) || is_in(rest)
}

/// CRC16-XMODEM: polynomial 0x1021, initial value 0.
#[must_use]
pub fn crc16(bytes: &[u8]) -> u16 {
    // Slicing-by-8: eight independent table look-ups per step.
    let (words, rest) = bytes.as_chunks::<8>();
    let crc = words.iter().fold(0u16, |crc, word| {
        let word = (u64::from_be_bytes(*word) ^ u64::from(crc) << 48).to_le_bytes();
        (0..8).fold(0, |crc, behind| {
            crc ^ CRC16_BEFORE_ZEROS[behind][usize::from(word[behind])]
        })
    });
    rest.iter().fold(crc, |crc, &byte| crc16_with(crc, byte))
}

const fn crc16_with(crc: u16, byte: u8) -> u16 {
    (crc << 8) ^ CRC16_TABLE[((crc >> 8) as u8 ^ byte) as usize]
}

/// The slicing-by-8 tables: the CRC of each byte followed by zero to seven zero bytes.
static CRC16_BEFORE_ZEROS: [[u16; 256]; 8] = {
    let mut tables = [CRC16_TABLE; 8];
    let mut at = 256;
    while at < 8 * 256 {
        tables[at / 256][at % 256] = crc16_with(tables[at / 256 - 1][at % 256], 0);
        at += 1;
    }
    tables
};

const CRC16_TABLE: [u16; 256] = {
    let mut table = [0u16; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 0x8000 != 0 {
                (crc << 1) ^ 0x1021
            } else {
                crc << 1
            };
            bit += 1;
        }
        table[byte] = crc;
        byte += 1;
    }
    table
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_slots() {
        assert_eq!(crc16(b"123456789"), 0x31c3);
        assert_eq!(slot_of(b"foo"), Slot(12182));
        assert_eq!(slot_of(b"bar"), Slot(5061));
        assert_eq!(slot_of(b""), Slot(0));
        assert_eq!(slot_of(&name_of(7, b"foo")), Slot(12182));
        assert_eq!(
            slot_of_key(b"\xff\x01foo"),
            Slot(crc16(b"\xff\x01foo") % SLOT_COUNT)
        );
    }

    #[test]
    fn a_tag_is_found_wherever_it_starts() {
        for (before, after) in (0..20).flat_map(|before| (0..9).map(move |after| (before, after))) {
            let key = format!("{}{{tag}}{}", "a".repeat(before), "z".repeat(after));
            assert_eq!(slot_of(key.as_bytes()), slot_of(b"tag"), "{key}");
        }
    }

    #[test]
    fn tags() {
        assert_eq!(
            slot_of(b"{user1000}.following"),
            slot_of(b"{user1000}.followers")
        );
        assert_eq!(slot_of(b"a{b}c"), slot_of(b"b"));
        assert_eq!(slot_of(b"foo{{bar}}zap"), slot_of(b"{bar"));
        assert_eq!(slot_of(b"foo{bar}{zap}"), slot_of(b"bar"));
        assert_ne!(
            slot_of(b"foo{}{bar}"),
            slot_of(b"bar"),
            "an empty tag hashes the whole key"
        );
        assert_ne!(
            slot_of(b"foo{bar"),
            slot_of(b"bar"),
            "an open tag hashes the whole key"
        );
    }
}
