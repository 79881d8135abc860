//! Error messages for refused certificates and connections, which name the file to check.

use std::io;

use rustls::{AlertDescription, CertificateError, Error};

use crate::certificate::moment;
use crate::settings::{Role, Settings};

/// The error for a server that answers a TLS handshake with something else, or with nothing.
pub(crate) const NO_TLS: &str =
    "the server does not answer the TLS handshake: check that it has a certificate";

/// Describes what is wrong with a certificate, as a phrase to follow "the certificate".
pub(crate) fn of_certificate(settings: &Settings, error: &Error) -> String {
    let Error::InvalidCertificate(error) = error else {
        return format!("cannot be used: {error}");
    };
    match error {
        CertificateError::ExpiredContext { not_after, .. } => expired(not_after.as_secs()),
        CertificateError::NotValidYetContext { not_before, .. } => early(not_before.as_secs()),
        CertificateError::ApplicationVerificationFailure => {
            format!("is not in the file of {}", settings.flag("ca"))
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            let flag = settings.flag("ca");
            match &settings.ca {
                Some(ca) => format!("is not signed by an authority in {} ({flag})", ca.display()),
                None => format!("is not signed by an authority of the system: give {flag}"),
            }
        }
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => {
            let names: Vec<&str> = presented.iter().map(|name| bare(name)).collect();
            let names = match names.is_empty() {
                true => "no host (it has no subjectAltName)".to_owned(),
                false => names.join(", "),
            };
            let expected = expected.to_str();
            format!("has the wrong name: it is for {names}, and not for {expected}")
        }
        CertificateError::InvalidPurposeContext { required, .. } => {
            format!("is not made for {required} (extendedKeyUsage)")
        }
        other => match format!("{other:?}") {
            text if text.contains("CaUsedAsEndEntity") => {
                "belongs to a certificate authority (CA:TRUE): use a certificate that the \
                 authority has signed"
                    .into()
            }
            text if text.contains("UnsupportedCertVersion") => {
                "is of X.509 version 1: make it with an extension, such as subjectAltName".into()
            }
            text => format!("cannot be used: {text}"),
        },
    }
}

pub(crate) fn expired(seconds: u64) -> String {
    format!("expired on {}", moment(seconds))
}

pub(crate) fn early(seconds: u64) -> String {
    format!("is not valid before {}", moment(seconds))
}

/// Extracts `db1` from `DnsName("db1")`.
fn bare(name: &str) -> &str {
    let inner = name.split_once('(').map_or(name, |(_, inner)| inner);
    inner.trim_matches(['"', ')'])
}

/// Converts a TLS error to an I/O error. Its kind is `PermissionDenied` if a retry would fail the same way.
pub(crate) fn of_connection(settings: &Settings, error: &Error) -> io::Error {
    let text = match error {
        Error::InvalidCertificate(_) if settings.role == Role::Import => {
            let reason = of_certificate(settings, error);
            format!(
                "its certificate {reason}. Or give a copy of that certificate with --from-tls-pin"
            )
        }
        Error::InvalidCertificate(_) => {
            format!("its certificate {}", of_certificate(settings, error))
        }
        Error::AlertReceived(alert) if is_about_certificate(*alert) => {
            let flag = settings.flag("cert");
            match &settings.cert {
                Some(cert) => format!(
                    "the other side refuses the certificate {} ({flag}): {alert:?}",
                    cert.display()
                ),
                None => format!("the server asks for a certificate: give {flag}"),
            }
        }
        _ => return io::Error::new(io::ErrorKind::InvalidData, format!("TLS: {error}")),
    };
    io::Error::new(io::ErrorKind::PermissionDenied, text)
}

fn is_about_certificate(alert: AlertDescription) -> bool {
    matches!(
        alert,
        AlertDescription::BadCertificate
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::CertificateRequired
            | AlertDescription::UnknownCA
            | AlertDescription::DecryptError
    )
}

/// Explains why the handshake of an outgoing connection has failed.
pub(crate) fn of_dialling(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::PermissionDenied => error,
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
            io::Error::new(io::ErrorKind::TimedOut, NO_TLS)
        }
        kind => io::Error::new(kind, format!("{NO_TLS} ({error})")),
    }
}
