//! CRC32C (Castagnoli), the checksum of every record, entry and chunk.

#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    ::crc32c::crc32c(bytes)
}

/// Continues the CRC `seed` over `bytes`. A seed derived from a record's location keeps a valid record from
/// being accepted at another location.
#[must_use]
pub fn crc32c_from(seed: u32, bytes: &[u8]) -> u32 {
    ::crc32c::crc32c_append(seed, bytes)
}

/// Returns the CRC of two byte strings in a row, without reading them. `seed` is the CRC of the first; `crc`
/// and `len` are the CRC and the length of the second.
#[must_use]
pub fn crc32c_joined(seed: u32, crc: u32, len: usize) -> u32 {
    ::crc32c::crc32c_combine(seed, crc, len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_value_and_pieces() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        assert_eq!(crc32c_from(crc32c(b"12345"), b"6789"), crc32c(b"123456789"));
    }
}
