//! The TLS settings of a process: its files, and how far its cluster has migrated to TLS.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde::Deserialize;

use crate::Tls;

/// All environment variables that configure TLS.
pub const VARIABLES: [&str; 5] = [
    "KVORUM_TLS",
    "KVORUM_TLS_MODE",
    "KVORUM_TLS_CA",
    "KVORUM_TLS_CERT",
    "KVORUM_TLS_KEY",
];

/// The steps from plain connections to encrypted ones.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Accept plain and TLS connections; connect to other processes without TLS
    Allow,
    /// Accept plain and TLS connections; connect to other processes with TLS
    Prefer,
    /// Accept only TLS connections; connect to other processes with TLS
    #[default]
    Require,
}

/// What a process does with its certificate.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Role {
    /// A tool presents its certificate to the servers that it dials.
    #[default]
    Tool,
    /// An import, which presents the certificate to the server that it copies from (`--from-tls` flags).
    Import,
    /// Like `Import`, but [`Settings::ca`] holds the server's own pinned certificates, not authorities.
    PinnedImport,
    /// A node or a router, which presents the certificate only on incoming connections. On outgoing ones it
    /// authenticates with the cluster's secret.
    Server,
    /// An export, which presents the certificate to Redis replicas that connect (`--serve-tls` flags).
    Export,
    /// A MapReduce process presents its certificate as a server, and as a client if the certificate allows.
    Worker,
}

/// The paths of the TLS files (PEM), and how this process uses them.
#[derive(Clone, Default, Debug)]
pub struct Settings {
    /// The trusted authorities. Without this file, the system's authorities are trusted, for servers only.
    pub ca: Option<PathBuf>,
    /// The certificate, followed by its intermediate certificates.
    pub cert: Option<PathBuf>,
    /// The certificate's private key.
    pub key: Option<PathBuf>,
    /// Which connections are encrypted.
    pub mode: Mode,
    /// What the certificate is for.
    pub role: Role,
}

impl Settings {
    /// Returns whether any file is named.
    #[must_use]
    pub fn has_files(&self) -> bool {
        self.ca.is_some() || self.cert.is_some() || self.key.is_some()
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        let (cert, key) = (self.flag("cert"), self.flag("key"));
        match (&self.cert, &self.key) {
            (Some(_), None) => Err(format!("{cert} needs its private key: give {key}")),
            (None, Some(_)) => Err(format!("{key} needs its certificate: give {cert}")),
            (None, None) if self.role == Role::Server => Err(self.no_certificate()),
            _ => Ok(()),
        }
    }

    pub(crate) fn no_certificate(&self) -> String {
        let (cert, key) = (self.flag("cert"), self.flag("key"));
        format!(
            "this process accepts connections, so TLS needs a certificate: give {cert} and {key}"
        )
    }

    /// Returns the command-line flag for the file `ca`, `cert` or `key` in this role.
    pub(crate) fn flag(&self, name: &str) -> String {
        match self.role {
            Role::PinnedImport if name == "ca" => "--from-tls-pin".to_owned(),
            Role::Import | Role::PinnedImport => format!("--from-tls-{name}"),
            Role::Export => format!("--serve-tls-{name}"),
            _ => format!("--tls-{name}"),
        }
    }

    pub(crate) fn environment(&self) -> Vec<(&'static str, OsString)> {
        let mode = self.mode.to_possible_value();
        let mode = mode.map(|mode| mode.get_name().into());
        let file = |path: &Option<PathBuf>| path.clone().map(OsString::from);
        let values = [
            Some("true".into()),
            mode,
            file(&self.ca),
            file(&self.cert),
            file(&self.key),
        ];
        let pairs = VARIABLES.into_iter().zip(values);
        pairs
            .filter_map(|(name, value)| Some((name, value?)))
            .collect()
    }
}

/// Loads the TLS configuration of a node or a router. TLS is off if no file and no mode is given.
///
/// # Errors
/// With the file and the reason.
pub fn for_server(
    [ca, cert, key]: [Option<PathBuf>; 3],
    mode: Option<Mode>,
) -> Result<Tls, String> {
    let settings = Settings {
        ca,
        cert,
        key,
        mode: mode.unwrap_or_default(),
        role: Role::Server,
    };
    match settings.has_files() || mode.is_some() {
        true => Tls::load(settings),
        false => Ok(Tls::default()),
    }
}

/// The flags of a tool.
#[derive(Args, Clone, Default, Debug)]
pub struct Flags {
    /// Connect with TLS, and trust the system's certificate authorities unless --tls-ca names
    /// others
    #[arg(long, global = true, env = "KVORUM_TLS", help_heading = "TLS")]
    tls: bool,
    /// Connect with TLS, and trust the certificate authorities in this file (PEM)
    #[arg(
        long,
        global = true,
        env = "KVORUM_TLS_CA",
        value_name = "FILE",
        help_heading = "TLS"
    )]
    tls_ca: Option<PathBuf>,
    /// Connect with TLS, and present this client certificate (PEM)
    #[arg(
        long,
        global = true,
        env = "KVORUM_TLS_CERT",
        value_name = "FILE",
        help_heading = "TLS"
    )]
    tls_cert: Option<PathBuf>,
    /// The private key of --tls-cert (PEM)
    #[arg(
        long,
        global = true,
        env = "KVORUM_TLS_KEY",
        value_name = "FILE",
        help_heading = "TLS"
    )]
    tls_key: Option<PathBuf>,
}

impl Flags {
    /// Loads the TLS configuration that these flags describe, and installs it for this process.
    ///
    /// # Errors
    /// With the file and the reason.
    pub fn install(&self, role: Role, mode: Option<Mode>) -> Result<(), String> {
        let settings = Settings {
            ca: self.tls_ca.clone(),
            cert: self.tls_cert.clone(),
            key: self.tls_key.clone(),
            mode: mode.unwrap_or_default(),
            role,
        };
        if !self.tls && !settings.has_files() && mode.is_none() {
            return Ok(());
        }
        Tls::load(settings)?.install(crate::report_on_stderr)
    }
}
