//! Making certificates, for a cluster on one machine. The authority's key is never written down, so nobody
//! can sign with it later.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose,
};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// The validity period of a certificate. Some browsers accept none of more than 825 days.
const LIFE: Duration = Duration::from_secs(800 * DAY.as_secs());

#[derive(Debug)]
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
}

/// A certificate and its private key, in PEM.
pub struct Issued {
    pub cert: String,
    pub key: String,
}

impl Authority {
    /// Creates a self-signed authority with this common name.
    ///
    /// # Errors
    /// If the system has no random numbers.
    pub fn new(name: &str) -> Result<Self, String> {
        let mut params = params(name, &[], SystemTime::now() + LIFE)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = KeyPair::generate().map_err(failure)?;
        let issuer = CertifiedIssuer::self_signed(params, key).map_err(failure)?;
        Ok(Self { issuer })
    }

    #[must_use]
    pub fn cert(&self) -> String {
        self.issuer.pem()
    }

    /// Issues a server certificate for `hosts`, or a client one if that is empty. `name` is its common name.
    ///
    /// # Errors
    /// If a host is neither a DNS name nor an IP address.
    pub fn issue(&self, name: &str, hosts: &[&str]) -> Result<Issued, String> {
        self.issue_until(name, hosts, SystemTime::now() + LIFE)
    }

    /// Like [`Self::issue`], with the given expiry time.
    ///
    /// # Errors
    /// As for [`Self::issue`].
    pub fn issue_until(
        &self,
        name: &str,
        hosts: &[&str],
        expiry: SystemTime,
    ) -> Result<Issued, String> {
        let mut params = params(name, hosts, expiry)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![match hosts {
            [] => ExtendedKeyUsagePurpose::ClientAuth,
            _ => ExtendedKeyUsagePurpose::ServerAuth,
        }];
        let key = KeyPair::generate().map_err(failure)?;
        let cert = params.signed_by(&key, &self.issuer).map_err(failure)?;
        Ok(Issued {
            cert: cert.pem(),
            key: key.serialize_pem(),
        })
    }
}

fn params(name: &str, hosts: &[&str], expiry: SystemTime) -> Result<CertificateParams, String> {
    let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut params = CertificateParams::new(hosts).map_err(failure)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let since_1970 = expiry.duration_since(UNIX_EPOCH).unwrap_or_default();
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + since_1970;
    // Backdate the certificate by a day, for clocks that are behind.
    params.not_before = params.not_after - LIFE - DAY;
    Ok(params)
}

fn failure(error: impl std::fmt::Display) -> String {
    format!("cannot make a certificate: {error}")
}
