//! Authorisation of orders over HTTP: the caller must be local, or know the cluster's secret.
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
//! A local request needs no proof, but only if it is *direct*: sent to an address, by no web page and through
//! no proxy (`is_direct` in `mod.rs`). Otherwise it may have come from anywhere. A wrong proof counts as none
//! for local requests too, or any text in that header would admit an indirect request.

use std::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use kvorum_client::credentials::PROOF_LABEL;
use kvorum_secret::{MAC_LEN, from_hex};

use crate::secrets::Secrets;

pub use kvorum_client::credentials::PROOF_HEADER;

/// The maximum difference between this node's clock and the timestamp in a request signed with the secret.
const PROOF_AGE_MS: u64 = 300_000;

/// Checks that a request may use the admin API. It must prove knowledge of the secret, or be local and
/// `is_direct`: sent to an IP address, not by a web page, and not through a proxy.
pub fn authorise(
    from: IpAddr,
    is_direct: bool,
    secrets: Option<&Secrets>,
    proof: Option<&str>,
    path: &str,
    body: &[u8],
) -> Result<(), String> {
    let is_near = from.to_canonical().is_loopback();
    match check(secrets, proof, path, body) {
        Err(_) if is_near && is_direct => Ok(()),
        Err(_) if is_near && proof.is_none() => Err(
            "without the cluster's secret, this node accepts admin requests only at its IP address \
             (127.0.0.1), and not from a web page or through a proxy"
                .to_owned(),
        ),
        checked => checked,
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
        return Err(crate::control::client::OTHER_SECRET.to_owned());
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

    #[test]
    fn this_machine_needs_no_proof_if_it_asks_itself() {
        let mapped = IpAddr::V6(Ipv4Addr::LOCALHOST.to_ipv6_mapped());
        for near in [NEAR, IpAddr::V6(Ipv6Addr::LOCALHOST), mapped] {
            authorise(near, true, None, None, "/p", b"").expect("allowed");
            authorise(near, false, None, None, "/p", b"").expect_err("a web page, or a proxy");
        }
        authorise(FAR, true, None, None, "/p", b"").expect_err("another machine");
    }

    #[test]
    fn a_wrong_proof_is_as_good_as_none() {
        let (secret, other) = (Secret::new([7; 32]), Secret::new([8; 32]));
        let (right, wrong) = (prove(&secret, "/p", b""), prove(&other, "/p", b""));
        let ask = |from, is_direct, proof: &str| {
            authorise(
                from,
                is_direct,
                Some(&only(&secret)),
                Some(proof),
                "/p",
                b"",
            )
        };
        ask(NEAR, false, &right).expect("it is proved");
        ask(FAR, false, &right).expect("it is proved");
        for wrong in [&wrong, "x", ""] {
            ask(NEAR, false, wrong).expect_err("nothing is proved");
            ask(FAR, true, wrong).expect_err("nothing is proved");
            ask(NEAR, true, wrong).expect("it needs none");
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
