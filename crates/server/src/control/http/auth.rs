//! Authorisation of orders over HTTP: the caller must know the cluster's secret, or be a local administrator.
//!
//! The secret itself never travels. A request from elsewhere carries a proof over its path, its body and
//! the time:
//!
//! ```text
//! x-kvorum-proof: <unix milliseconds>:<64 hexadecimal digits>    MAC("kvorum admin", path, time, body)
//! ```
//!
//! A proof is valid for five minutes, during which an eavesdropper could replay it. So every order is
//! idempotent, or has an issuer and is executed once.
//!
//! A local request needs no proof if its user has all permissions. Without a login that user is `default`, so
//! a cluster without a password obeys every local process. The request must also be *direct*: sent to an
//! address, by no web page and through no proxy (`is_direct` in `mod.rs`). Otherwise it may have come from
//! anywhere. A wrong proof counts as none, or any text in that header would admit a request.

use std::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use axum::http::StatusCode;
use kvorum_client::credentials::PROOF_LABEL;
use kvorum_secret::{MAC_LEN, from_hex};

use crate::secrets::Secrets;

pub use kvorum_client::credentials::PROOF_HEADER;

/// The maximum difference between this node's clock and the timestamp in a request signed with the secret.
const PROOF_AGE_MS: u64 = 300_000;

const NEEDS_ADMIN: &str = "this cluster has a password, so a change needs the cluster's secret or the \
    login of a user with all permissions. Set KVORUM_PASSWORD (and KVORUM_USER), or give --secret-file, or \
    give ctl the data directory with --dir";

/// The sender of an admin request, apart from its proof of the secret.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sender {
    pub(super) from: IpAddr,
    /// True if the request was sent to an IP address, not by a web page, and not through a proxy.
    pub(super) is_direct: bool,
    /// True if the request's user has `~* +@all`, and its password is right.
    pub(super) is_admin: bool,
}

/// Checks that a request may use the admin API. A refusal has the status 401 if a login would help.
pub(super) fn authorise(
    sender: Sender,
    secrets: Option<&Secrets>,
    proof: Option<&str>,
    path: &str,
    body: &[u8],
) -> Result<(), (StatusCode, String)> {
    let Err(error) = check(secrets, proof, path, body) else {
        return Ok(());
    };
    let is_near = sender.from.to_canonical().is_loopback();
    match (is_near && sender.is_direct, proof) {
        (true, _) if sender.is_admin => Ok(()),
        (true, None) => Err((StatusCode::UNAUTHORIZED, NEEDS_ADMIN.to_owned())),
        (true, Some(_)) => Err((StatusCode::UNAUTHORIZED, format!("{NEEDS_ADMIN}. Here {error}"))),
        (false, None) if is_near => Err((
            StatusCode::FORBIDDEN,
            "without the cluster's secret, this node accepts admin requests only at its IP address \
             (127.0.0.1), and not from a web page or through a proxy"
                .to_owned(),
        )),
        (false, _) => Err((StatusCode::FORBIDDEN, error)),
    }
}

/// Whether a request proves that its sender knows the secret.
pub(crate) fn check(
    secrets: Option<&Secrets>,
    proof: Option<&str>,
    path: &str,
    body: &[u8],
) -> Result<(), String> {
    check_at(secrets, proof, path, body, unix_ms())
}

fn check_at(
    secrets: Option<&Secrets>,
    proof: Option<&str>,
    path: &str,
    body: &[u8],
    now_ms: u64,
) -> Result<(), String> {
    let needed = "this node accepts admin requests only from its own machine or with the cluster's \
         secret: give --secret-file";
    let (Some(secrets), Some(proof)) = (secrets, proof) else {
        return Err(needed.to_owned());
    };
    let (ms, mac) = proof.split_once(':').ok_or(needed)?;
    let ms: u64 = ms.parse().map_err(|_| needed)?;
    let mac = from_hex::<MAC_LEN>(mac).ok_or(needed)?;
    let proved = [path.as_bytes(), &ms.to_le_bytes(), body];
    if !secrets
        .accepted()
        .any(|secret| secret.verify(PROOF_LABEL, &proved, &mac))
    {
        return Err("the secret is not this cluster's".to_owned());
    }
    if now_ms.abs_diff(ms) > PROOF_AGE_MS {
        return Err(
            "the clocks of the two machines are more than five minutes apart: synchronise them"
                .to_owned(),
        );
    }
    Ok(())
}

pub(crate) fn unix_ms() -> u64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use kvorum_client::credentials::{prove, prove_at};
    use kvorum_secret::Secret;

    use super::*;

    fn only(secret: &Secret) -> Secrets {
        Secrets::new(secret.clone(), None)
    }
    use std::net::{Ipv4Addr, Ipv6Addr};

    const FAR: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 9));
    const NEAR: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    /// Returns the status of the refusal, if there is one.
    fn refusal(from: IpAddr, is_direct: bool, is_admin: bool, proof: Option<&str>) -> Option<u16> {
        let sender = Sender {
            from,
            is_direct,
            is_admin,
        };
        let secrets = only(&Secret::new([7; 32]));
        let refused = authorise(sender, Some(&secrets), proof, "/p", b"").err();
        refused.map(|(status, _)| status.as_u16())
    }

    #[test]
    fn only_a_direct_local_administrator_needs_no_proof() {
        let mapped = IpAddr::V6(Ipv4Addr::LOCALHOST.to_ipv6_mapped());
        let wrong = prove(&Secret::new([8; 32]), "/p", b"");
        for proof in [None, Some(&*wrong), Some("x"), Some("")] {
            for near in [NEAR, IpAddr::V6(Ipv6Addr::LOCALHOST), mapped] {
                assert_eq!(refusal(near, true, true, proof), None);
                assert_eq!(refusal(near, true, false, proof), Some(401));
                assert_eq!(refusal(near, false, true, proof), Some(403));
            }
            assert_eq!(refusal(FAR, true, true, proof), Some(403));
        }
        let right = prove(&Secret::new([7; 32]), "/p", b"");
        for from in [NEAR, FAR] {
            assert_eq!(refusal(from, false, false, Some(&right)), None);
        }
    }

    #[test]
    fn others_prove_the_secret_for_this_very_request() {
        let secret = Secret::new([7; 32]);
        let proof = prove_at(&secret, "/p", b"body", 1_000_000);
        let ask = |secret: &Secret, path: &str, body: &[u8], now| {
            check_at(Some(&only(secret)), Some(&proof), path, body, now)
        };
        ask(&secret, "/p", b"body", 1_000_001).expect("allowed");
        ask(&secret, "/q", b"body", 1_000_001).expect_err("another path");
        ask(&secret, "/p", b"bodY", 1_000_001).expect_err("another body");
        ask(&secret, "/p", b"body", 1_000_000 + PROOF_AGE_MS + 1).expect_err("too old");
        ask(&Secret::new([8; 32]), "/p", b"body", 1_000_001).expect_err("another secret");
        check_at(Some(&only(&secret)), None, "/p", b"body", 0).expect_err("no proof");
        check_at(None, Some(&proof), "/p", b"body", 0).expect_err("no secret here");
        check_at(Some(&only(&secret)), Some("x:y"), "/p", b"body", 0).expect_err("nonsense");
    }
}
