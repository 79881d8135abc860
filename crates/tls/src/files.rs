//! Builds the rustls configurations from the PEM files, with every check that needs no connection.
//!
//! Sessions are not resumed. So every connection is judged by the files as they are now.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_secret::files::{check_private, name_of};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, InconsistentKeys, RootCertStore,
    ServerConfig, SignatureScheme,
};

use crate::certificate::Facts;
use crate::pinned::Pinned;
use crate::reasons;
use crate::settings::{Role, Settings};

/// The bytes of the files; empty where none is named.
#[derive(PartialEq, Eq)]
pub(crate) struct Texts {
    ca: Vec<u8>,
    cert: Vec<u8>,
    key: Vec<u8>,
}

impl fmt::Debug for Texts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Texts(..)")
    }
}

impl Texts {
    pub(crate) fn read(settings: &Settings) -> Result<Self, String> {
        let read = |path: &Option<PathBuf>, name| match path {
            Some(path) => std::fs::read(path)
                .map_err(|error| format!("cannot read {}: {error}", named(settings, path, name))),
            None => Ok(Vec::new()),
        };
        settings.key.as_deref().map_or(Ok(()), check_private)?;
        Ok(Self {
            ca: read(&settings.ca, "ca")?,
            cert: read(&settings.cert, "cert")?,
            key: read(&settings.key, "key")?,
        })
    }
}

/// The TLS configurations built from files that have passed the checks.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) texts: Texts,
    pub(crate) dial: Arc<ClientConfig>,
    pub(crate) dial_any_name: Arc<ClientConfig>,
    /// The configuration for accepting connections; `None` without a certificate.
    pub(crate) accept: Option<Arc<ServerConfig>>,
    /// Like `accept`, but requests a client certificate if the operator has named the authorities for that.
    pub(crate) accept_client: Option<Arc<ServerConfig>>,
    /// The earliest expiry time in the certificate chain, in Unix time.
    pub(crate) expiry_seconds: Option<u64>,
    own: Option<Arc<CertifiedKey>>,
    servers: Arc<WebPkiServerVerifier>,
}

impl Loaded {
    pub(crate) fn new(settings: &Settings, texts: Texts) -> Result<Self, String> {
        let provider = Arc::new(ciphers());
        let roots = Arc::new(authorities(settings, &texts.ca)?);
        let (own, expiry_seconds) = own_certificate(settings, &texts, &provider)?.unzip();
        let servers = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone());
        let servers = servers.build().map_err(|error| error.to_string())?;
        let clients = WebPkiClientVerifier::builder_with_provider(roots, provider.clone());
        let clients = clients.allow_unauthenticated().build();
        let clients = clients.map_err(|error| error.to_string())?;
        let shown = own.as_ref().filter(|own| match settings.role {
            Role::Tool | Role::Import | Role::PinnedImport => true,
            Role::Server | Role::Export => false,
            Role::Worker => is_for_clients(own, &*clients),
        });
        let accept = |clients| (own.as_ref()).map(|own| server_config(&provider, clients, own));
        // Never trust the system's authorities for clients: anybody can get a certificate from them.
        let clients = match settings.ca {
            Some(_) => clients,
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let dialled: Arc<dyn ServerCertVerifier> = match settings.role {
            Role::PinnedImport => Arc::new(Pinned::new(
                certificates(&settings.flag("ca"), &texts.ca)?,
                &provider,
            )),
            _ => servers.clone(),
        };
        Ok(Self {
            texts,
            dial: client_config(&provider, dialled, shown),
            dial_any_name: client_config(&provider, Arc::new(AnyName(servers.clone())), None),
            accept: accept(WebPkiClientVerifier::no_client_auth()),
            accept_client: accept(clients),
            expiry_seconds,
            own,
            servers,
        })
    }

    /// Verifies this process's certificate like a client that trusts the same authorities and dials `host`.
    pub(crate) fn check_host(&self, settings: &Settings, host: &str) -> Result<(), String> {
        let (Some(own), Some(path)) = (&self.own, &settings.cert) else {
            return Err(settings.no_certificate());
        };
        let (name, chain) = (server_name(host)?, &own.cert);
        let verdict =
            (self.servers).verify_server_cert(&chain[0], &chain[1..], &name, &[], UnixTime::now());
        verdict.map(drop).map_err(|error| {
            let reason = reasons::of_certificate(settings, &error);
            format!("the certificate {} {reason}", named(settings, path, "cert"))
        })
    }
}

#[expect(
    deprecated,
    reason = "it knows no post-quantum exchange; what does takes minutes to build"
)]
fn ciphers() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

pub(crate) fn server_name(host: &str) -> Result<ServerName<'static>, String> {
    ServerName::try_from(host.to_owned())
        .map_err(|_| format!("{host:?} is not a valid host name for a certificate"))
}

fn named(settings: &Settings, path: &Path, name: &str) -> String {
    format!("{} ({})", name_of(path), settings.flag(name))
}

/// Parses the certificates in a PEM file. Fails if there is none.
fn certificates(file: &str, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    match CertificateDer::pem_slice_iter(text).collect::<Result<Vec<_>, _>>() {
        Ok(all) if all.is_empty() => Err(format!(
            "{file} holds no certificate in PEM (BEGIN CERTIFICATE)"
        )),
        Ok(all) => Ok(all),
        Err(_) => Err(format!("{file} is damaged or cut off")),
    }
}

fn authorities(settings: &Settings, text: &[u8]) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    let Some(path) = &settings.ca else {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        let flag = settings.flag("ca");
        return match roots.is_empty() {
            true => Err(format!(
                "this system has no certificate authorities: give {flag}"
            )),
            false => Ok(roots),
        };
    };
    let file = named(settings, path, "ca");
    for certificate in certificates(&file, text)? {
        roots.add(certificate).map_err(|error| {
            let reason = reasons::of_certificate(settings, &error);
            format!("a certificate in {file} {reason}")
        })?;
    }
    Ok(roots)
}

/// Loads this process's certificate chain and key, and returns them with the earliest expiry time.
fn own_certificate(
    settings: &Settings,
    texts: &Texts,
    provider: &CryptoProvider,
) -> Result<Option<(Arc<CertifiedKey>, u64)>, String> {
    let (Some(cert), Some(key)) = (&settings.cert, &settings.key) else {
        return Ok(None);
    };
    let (cert, key) = (named(settings, cert, "cert"), named(settings, key, "key"));
    let chain = certificates(&cert, &texts.cert)?;
    let facts: Option<Vec<Facts>> = chain.iter().map(|der| Facts::of(der)).collect();
    let facts = facts.ok_or_else(|| format!("{cert} is damaged or cut off"))?;
    let (first, now) = (&facts[0], UnixTime::now().as_secs());
    if now > first.expiry_seconds {
        let reason = reasons::expired(first.expiry_seconds);
        return Err(format!("the certificate {cert} {reason}"));
    }
    if now < first.start_seconds {
        let reason = reasons::early(first.start_seconds);
        return Err(format!("the certificate {cert} {reason}"));
    }
    let expiries = facts.iter().map(|facts| facts.expiry_seconds);
    let expiry_seconds = expiries.fold(u64::MAX, u64::min);
    let private = PrivateKeyDer::from_pem_slice(&texts.key)
        .map_err(|_| format!("{key} holds no private key in PEM, or one with a passphrase"))?;
    let own = match settings.role {
        // Skip rustls's parsing of the certificate: it refuses X.509 version 1, which Redis accepts.
        Role::Import | Role::PinnedImport => provider
            .key_provider
            .load_private_key(private)
            .and_then(|key| {
                match key
                    .public_key()
                    .is_some_and(|public| public[..] != first.public_key)
                {
                    true => Err(InconsistentKeys::KeyMismatch.into()),
                    false => Ok(CertifiedKey::new(chain, key)),
                }
            }),
        _ => CertifiedKey::from_der(chain, private, provider),
    };
    match own {
        Ok(own) => Ok(Some((Arc::new(own), expiry_seconds))),
        Err(Error::InconsistentKeys(_)) => Err(format!(
            "the key {key} does not match the certificate {cert}"
        )),
        Err(error @ Error::InvalidCertificate(_)) => {
            let reason = reasons::of_certificate(settings, &error);
            Err(format!("the certificate {cert} {reason}"))
        }
        Err(_) => Err(format!(
            "the key {key} cannot be used: it must be RSA of 2048 to 4096 bits, P-256, P-384 or Ed25519"
        )),
    }
}

/// Returns whether the certificate may be presented as a client's. Servers refuse a server-only one.
fn is_for_clients(own: &CertifiedKey, clients: &dyn ClientCertVerifier) -> bool {
    !matches!(
        clients.verify_client_cert(&own.cert[0], &own.cert[1..], UnixTime::now()),
        Err(Error::InvalidCertificate(
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. }
        ))
    )
}

fn client_config(
    provider: &Arc<CryptoProvider>,
    servers: Arc<dyn ServerCertVerifier>,
    shown: Option<&Arc<CertifiedKey>>,
) -> Arc<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .expect("ring has ciphers for TLS 1.2 and 1.3")
        .dangerous()
        .with_custom_certificate_verifier(servers);
    let mut config = match shown {
        Some(own) => {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own.clone())))
        }
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Arc::new(config)
}

fn server_config(
    provider: &Arc<CryptoProvider>,
    clients: Arc<dyn ClientCertVerifier>,
    own: &Arc<CertifiedKey>,
) -> Arc<ServerConfig> {
    let mut config = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .expect("ring has ciphers for TLS 1.2 and 1.3")
        .with_client_cert_verifier(clients)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(own.clone())));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config)
}

/// A verifier of server certificates that checks everything but the host name.
#[derive(Debug)]
struct AnyName(Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for AnyName {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.0.verify_server_cert(own, between, name, ocsp, now) {
            // rustls checks the host name last, so this error means that all other checks have passed.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
