//! The credentials that this process presents to nodes and routers: a login, or proofs of the cluster secret.

use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::UNIX_EPOCH;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use kvorum_secret::{Secret, to_hex};
use sha2::Sha256;

use crate::Login;
use crate::http::Header;

/// The HTTP header with which a request proves that its sender knows the cluster's secret.
pub const PROOF_HEADER: &str = "x-kvorum-proof";
/// The domain-separation label of the MAC in [`PROOF_HEADER`].
pub const PROOF_LABEL: &str = "kvorum admin";

static SECRET: Mutex<Option<Secret>> = Mutex::new(None);
/// The user, which is empty for `default`, and the password.
static LOGIN: OnceLock<(String, String)> = OnceLock::new();

/// Sets the cluster secret with which this process authenticates from now on.
pub fn set_secret(secret: Secret) {
    *SECRET.lock().unwrap_or_else(PoisonError::into_inner) = Some(secret);
}

fn secret() -> Option<Secret> {
    SECRET
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .clone()
}

/// Sets the login that this process sends when an HTTP port demands one. Only the first call counts.
pub fn set_login(user: &str, password: &str) {
    let _ = LOGIN.set((user.to_owned(), password.to_owned()));
}

/// Returns the login for an operator's requests: the cluster's secret if known, else that of [`set_login`].
#[must_use]
pub fn login_of_operator() -> Login {
    match (secret(), LOGIN.get().cloned()) {
        (Some(_), _) => Login::Secret,
        (None, Some((user, password))) => {
            Login::Password(Some(user).filter(|user| !user.is_empty()), password)
        }
        (None, None) => Login::Anonymous,
    }
}

/// Returns the value of [`PROOF_HEADER`] for a request that is sent now.
#[must_use]
pub fn prove(secret: &Secret, path: &str, body: &[u8]) -> String {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    prove_at(secret, path, body, now.as_millis() as u64)
}

/// Returns the value of [`PROOF_HEADER`] for a request that is sent at Unix time `ms`.
#[must_use]
pub fn prove_at(secret: &Secret, path: &str, body: &[u8], ms: u64) -> String {
    let mac = secret.mac(PROOF_LABEL, &[path.as_bytes(), &ms.to_le_bytes(), body]);
    format!("{ms}:{}", to_hex(&mac))
}

/// Returns the header that proves the secret for a GET of `page`, if the process has a secret.
#[must_use]
pub fn proof_header(page: &str) -> Option<Header> {
    let path = page.split('?').next().unwrap_or(page);
    Some((PROOF_HEADER, prove(&secret()?, path, b"")))
}

pub(crate) fn login_header() -> Option<Header> {
    let (user, password) = LOGIN.get()?;
    let login = STANDARD.encode(format!("{user}:{password}"));
    Some(("authorization", format!("Basic {login}")))
}

/// Derives the key with which a connection to a client port proves the secret.
#[must_use]
pub fn link_key(secret: &Secret) -> [u8; 32] {
    secret.mac("kvorum link", &[])
}

/// Returns the HMAC of a server's login challenge under the cluster secret; `None` without a secret.
pub(crate) fn link_proof(challenge: &[u8]) -> Option<[u8; 32]> {
    let mac = Hmac::<Sha256>::new_from_slice(&link_key(&secret()?)).ok()?;
    Some(mac.chain_update(challenge).finalize().into_bytes().into())
}
