//! The secret that processes share, and what is proved with it.
//!
//! Every node of a cluster, and every worker of a job, holds the same 32 bytes. They are never sent where
//! others could listen: a process proves that it knows them with a MAC (HMAC-SHA256) over the message, and
//! the other side computes the same. A label opens each MAC, so that a proof made for one purpose is not
//! valid for another.
//!
//! This crate also has the only true source of randomness of all crates: the system's generator. And it
//! keeps credentials from other users: in [`files`], and in messages ([`without_credentials`]).

pub mod files;
mod urls;

use std::fmt;
use std::io::Read;
use std::path::Path;

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

pub use urls::{percent_decoded, without_credentials};

pub const MAC_LEN: usize = 32;

#[derive(Clone, PartialEq, Eq)]
pub struct Secret([u8; 32]);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl Secret {
    #[must_use]
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    #[must_use]
    pub fn draw() -> Self {
        Self(random())
    }

    /// Returns the secret's raw bytes. Store them only in this process's data directory.
    #[must_use]
    pub const fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Reads a file of 64 hexadecimal digits, which must not be open to all users.
    ///
    /// # Errors
    /// With a sentence for the operator.
    pub fn read(path: &Path) -> Result<Self, String> {
        files::check_private(path)?;
        let text = std::fs::read_to_string(path)
            .map_err(|error| format!("cannot read the secret {}: {error}", files::name_of(path)))?;
        Self::from_hex(text.trim()).ok_or_else(|| {
            format!(
                "{} must hold 64 hexadecimal digits and nothing else (make one: umask 077; openssl rand -hex 32)",
                path.display()
            )
        })
    }

    #[must_use]
    pub fn from_hex(text: &str) -> Option<Self> {
        from_hex(text).map(Self)
    }

    #[must_use]
    pub fn to_hex(&self) -> String {
        to_hex(&self.0)
    }

    /// Returns the MAC of the parts under this label. Parts are length-prefixed: moving a byte from one to
    /// the next gives another MAC.
    #[must_use]
    pub fn mac(&self, label: &str, parts: &[&[u8]]) -> [u8; MAC_LEN] {
        self.begin(label, parts).finalize().into_bytes().into()
    }

    /// Returns whether `mac` is the MAC of the parts under this label. The comparison takes constant time.
    #[must_use]
    pub fn verify(&self, label: &str, parts: &[&[u8]], mac: &[u8]) -> bool {
        self.begin(label, parts).verify_slice(mac).is_ok()
    }

    fn begin(&self, label: &str, parts: &[&[u8]]) -> Hmac<Sha256> {
        let mut mac =
            Hmac::<Sha256>::new_from_slice(&self.0).expect("HMAC takes keys of any length");
        for part in std::iter::once(&label.as_bytes()).chain(parts) {
            mac.update(&(part.len() as u64).to_le_bytes());
            mac.update(part);
        }
        mac
    }
}

/// Returns `N` bytes from the system's random generator.
///
/// # Panics
/// If the system has none: nothing secret could be made then.
#[must_use]
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    std::fs::File::open("/dev/urandom")
        .and_then(|mut file| file.read_exact(&mut bytes))
        .expect("the system's random generator, /dev/urandom, can be read");
    bytes
}

/// Returns a random id other than zero.
#[must_use]
pub fn random_id() -> u64 {
    loop {
        // One bit less than 64: some clients read ids as signed numbers.
        let id = u64::from_le_bytes(random()) >> 1;
        if id != 0 {
            return id;
        }
    }
}

#[must_use]
pub fn to_hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// Parses exactly `N` bytes from twice as many hexadecimal digits.
#[must_use]
pub fn from_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    hex::decode_to_slice(text, &mut bytes).ok()?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_is_for_one_purpose_one_content_one_cluster() {
        let secret = Secret::new([7; 32]);
        let mac = secret.mac("a", &[b"xy", b"z"]);
        assert!(secret.verify("a", &[b"xy", b"z"], &mac));
        assert!(!secret.verify("b", &[b"xy", b"z"], &mac));
        assert!(!secret.verify("a", &[b"x", b"yz"], &mac));
        assert!(!secret.verify("a", &[b"xy", b"z"], &mac[..31]));
        assert!(!Secret::new([8; 32]).verify("a", &[b"xy", b"z"], &mac));
    }

    #[test]
    fn hexadecimal_comes_back_and_nothing_else_is_taken() {
        let bytes: [u8; 4] = [0, 255, 16, 9];
        assert_eq!(to_hex(&bytes), "00ff1009");
        assert_eq!(from_hex("00fF1009"), Some(bytes));
        for bad in ["", "00ff10", "00ff100g", "00ff10090", "+0ff1009"] {
            assert_eq!(from_hex::<4>(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_secret_is_64_hexadecimal_digits() {
        let secret = Secret::new([0xa5; 32]);
        let text = secret.to_hex();
        assert_eq!(text, "a5".repeat(32));
        assert_eq!(Secret::from_hex(&text), Some(secret));
        for bad in ["", "a5", &"g".repeat(64), &"a".repeat(65)] {
            assert_eq!(Secret::from_hex(bad), None, "{bad}");
        }
    }

    #[test]
    fn it_does_not_print_itself() {
        assert_eq!(format!("{:?}", Secret::new([7; 32])), "Secret(..)");
    }
}
