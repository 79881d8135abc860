//! Proofs of secrets, and their comparison.

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

/// Returns the HMAC of `challenge`, which proves knowledge of the link key.
#[must_use]
pub fn proof(key: &[u8; 32], challenge: &[u8]) -> [u8; 32] {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.chain_update(challenge).finalize().into_bytes().into()
}

/// Compares in constant time, so that timing does not reveal the position of the first difference.
pub(crate) fn same_bytes(expected: &[u8], given: &[u8]) -> bool {
    let pairs = expected.iter().zip(given);
    let differences = pairs.fold(0, |found, (left, right)| found | (left ^ right));
    differences == 0 && expected.len() == given.len()
}
