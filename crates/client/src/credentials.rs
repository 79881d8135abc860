//! What this process shows to nodes and routers, for all of its threads: a login, or proofs of the secret.

use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::UNIX_EPOCH;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use kvorum_secret::{Secret, to_hex};
use sha2::Sha256;

use crate::http::Header;

/// Name of the HTTP header that proves the secret.
pub const PROOF_HEADER: &str = "x-kvorum-proof";
/// The label of the MAC in that header.
pub const PROOF_LABEL: &str = "kvorum admin";

static SECRET: Mutex<Option<Secret>> = Mutex::new(None);
/// A user and a password, as HTTP writes them.
static LOGIN: OnceLock<String> = OnceLock::new();

/// From now on this process proves this secret.
pub fn set_secret(secret: Secret) {
    *SECRET.lock().unwrap_or_else(PoisonError::into_inner) = Some(secret);
}

fn secret() -> Option<Secret> {
    SECRET
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .clone()
}

/// This process logs in so wherever an HTTP port asks for it. The first call counts.
pub fn set_login(user: &str, password: &str) {
    let _ = LOGIN.set(STANDARD.encode(format!("{user}:{password}")));
}

/// The value of [`PROOF_HEADER`] for a request that is sent now.
#[must_use]
pub fn prove(secret: &Secret, path: &str, body: &[u8]) -> String {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    prove_at(secret, path, body, now.as_millis() as u64)
}

/// The value of [`PROOF_HEADER`] for a request that is sent at this Unix time.
#[must_use]
pub fn prove_at(secret: &Secret, path: &str, body: &[u8], ms: u64) -> String {
    let mac = secret.mac(PROOF_LABEL, &[path.as_bytes(), &ms.to_le_bytes(), body]);
    format!("{ms}:{}", to_hex(&mac))
}

/// The header that proves the secret for reading this page, if the process has a secret.
#[must_use]
pub fn proof_header(page: &str) -> Option<Header> {
    let path = page.split('?').next().unwrap_or(page);
    Some((PROOF_HEADER, prove(&secret()?, path, b"")))
}

pub(crate) fn login_header() -> Option<Header> {
    Some(("authorization", format!("Basic {}", LOGIN.get()?)))
}

/// The key with which a connection to a client port proves the secret.
#[must_use]
pub fn link_key(secret: &Secret) -> [u8; 32] {
    secret.mac("kvorum link", &[])
}

/// The answer to the challenge of a client port, if the process has a secret.
pub(crate) fn link_proof(challenge: &[u8]) -> Option<[u8; 32]> {
    let mac = Hmac::<Sha256>::new_from_slice(&link_key(&secret()?)).ok()?;
    Some(mac.chain_update(challenge).finalize().into_bytes().into())
}
