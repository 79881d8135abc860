//! The handshake in which two processes prove that they hold the secret of a job, or of a group of workers.
//!
//! Without it, anyone who reaches a coordinator's port could submit results, and anyone who reaches a
//! worker's could read its map outputs. So before the first frame both sides send a MAC over fresh nonces of
//! both, and over the connection's purpose:
//!
//! ```text
//! dialer   -> "kvorum-m" | version u8 | nonce 32
//! acceptor -> nonce 32 | MAC("acceptor", purpose, both nonces)
//! dialer   -> MAC("dialer", purpose, both nonces)
//! acceptor -> 1
//! ```
//!
//! Only TLS protects what follows: without it, the network must keep strangers out of established
//! connections.

use std::io::{self, Read, Write};

use kvorum_secret::{MAC_LEN, Secret, random};

const MAGIC: &[u8; 8] = b"kvorum-m";
const VERSION: u8 = 1;
const NONCE_BYTES: usize = 32;
const ACCEPTED: u8 = 1;

/// Performs the dialer's side of the handshake.
///
/// # Errors
/// If the connection ends, or the other side has another secret or another purpose.
pub(crate) fn dial(
    secret: &Secret,
    stream: &mut (impl Read + Write),
    purpose: &str,
) -> io::Result<()> {
    let mine: [u8; NONCE_BYTES] = random();
    stream.write_all(&[&MAGIC[..], &[VERSION], &mine].concat())?;
    let mut answer = [0; NONCE_BYTES + MAC_LEN];
    stream.read_exact(&mut answer)?;
    let (theirs, proof) = answer.split_at(NONCE_BYTES);
    if !secret.verify("acceptor", &[purpose.as_bytes(), &mine, theirs], proof) {
        return Err(refused("the other side does not know the secret"));
    }
    let proof = secret.mac("dialer", &[purpose.as_bytes(), &mine, theirs]);
    stream.write_all(&proof)?;
    let mut verdict = [0];
    stream.read_exact(&mut verdict)?;
    if verdict != [ACCEPTED] {
        return Err(refused(
            "the other side did not accept our proof of the secret",
        ));
    }
    Ok(())
}

/// Performs the acceptor's side of the handshake.
///
/// # Errors
/// If the connection ends, or the other side does not hold the secret.
pub(crate) fn accept(
    secret: &Secret,
    stream: &mut (impl Read + Write),
    purpose: &str,
) -> io::Result<()> {
    let mut hello = [0; MAGIC.len() + 1 + NONCE_BYTES];
    stream.read_exact(&mut hello)?;
    let (opening, theirs) = hello.split_at(MAGIC.len() + 1);
    if opening[..MAGIC.len()] != *MAGIC || opening[MAGIC.len()] != VERSION {
        return Err(refused("the other side speaks another protocol or version"));
    }
    let mine: [u8; NONCE_BYTES] = random();
    let proof = secret.mac("acceptor", &[purpose.as_bytes(), theirs, &mine]);
    stream.write_all(&[&mine[..], &proof].concat())?;
    let mut proof = [0; MAC_LEN];
    stream.read_exact(&mut proof)?;
    if !secret.verify("dialer", &[purpose.as_bytes(), theirs, &mine], &proof) {
        return Err(refused("the other side does not know the secret"));
    }
    stream.write_all(&[ACCEPTED])
}

fn refused(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, reason)
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;

    /// Runs a handshake, and returns the results of the dialer and of the acceptor.
    fn meet(
        dialer: &Secret,
        purpose: &str,
        acceptor: (Secret, &'static str),
    ) -> (io::Result<()>, io::Result<()>) {
        let (mut near, mut far) = UnixStream::pair().expect("a pair");
        let accepting = std::thread::spawn(move || accept(&acceptor.0, &mut far, acceptor.1));
        let dialed = dial(dialer, &mut near, purpose);
        drop(near);
        (dialed, accepting.join().expect("no panic"))
    }

    fn secret(byte: u8) -> Secret {
        Secret::new([byte; 32])
    }

    #[test]
    fn only_who_holds_the_secret_and_comes_for_this_gets_in() {
        let (dialed, accepted) = meet(&secret(7), "job a", (secret(7), "job a"));
        assert!(dialed.is_ok() && accepted.is_ok());
        for (dialer, purpose) in [(secret(8), "job a"), (secret(7), "job b")] {
            let (dialed, accepted) = meet(&dialer, purpose, (secret(7), "job a"));
            let error = dialed.expect_err("refused");
            assert_eq!(error.kind(), io::ErrorKind::PermissionDenied);
            assert!(accepted.is_err());
        }
    }

    /// A MAC names its sender's role, so an attacker cannot pass by echoing the acceptor's own MAC.
    #[test]
    fn a_reflected_proof_is_none() {
        let (mut near, mut far) = UnixStream::pair().expect("a pair");
        let accepting = std::thread::spawn(move || accept(&secret(7), &mut far, "job"));
        let hello = [&MAGIC[..], &[VERSION], &[0; NONCE_BYTES]].concat();
        near.write_all(&hello).expect("sent");
        let mut answer = [0; NONCE_BYTES + MAC_LEN];
        near.read_exact(&mut answer).expect("answered");
        near.write_all(&answer[NONCE_BYTES..]).expect("sent");
        let accepted = accepting.join().expect("no panic");
        assert_eq!(
            accepted.expect_err("refused").kind(),
            io::ErrorKind::PermissionDenied
        );
    }
}
