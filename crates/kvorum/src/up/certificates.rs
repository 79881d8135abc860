//! The certificates of `kvorum up --tls`: made once, in the folder `tls` of its directory.

use std::path::{Path, PathBuf};

use kvorum_server::disk::{make_dir, replace_file};
use kvorum_tls::authority::Authority;
use kvorum_tls::{Settings, Tls, report_on_stderr};

use super::commands::quoted;

/// The names under which this machine reaches itself.
const HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The folder with three certificates: the CA's, one that all servers share, and one for clients.
pub(super) struct Certificates(PathBuf);

impl Certificates {
    pub(super) fn of(dir: &Path) -> Self {
        let folder = dir.join("tls");
        Self(std::path::absolute(&folder).unwrap_or(folder))
    }

    pub(super) fn exist(&self) -> bool {
        self.0.exists()
    }

    /// Creates the certificates if their folder is missing, checks them, and has this process trust them.
    pub(super) fn prepare(&self) -> Result<(), String> {
        if !self.exist() {
            self.make()?;
        }
        let advice = |error| format!("{error}. Remove {} to get new ones", self.0.display());
        let files = ["ca.crt", "server.crt", "server.key"].map(|name| Some(self.0.join(name)));
        let server = kvorum_tls::settings::for_server(files, None).map_err(advice)?;
        server.serve_at("127.0.0.1:0").map_err(advice)?;
        let tool = Tls::load(Settings {
            ca: Some(self.0.join("ca.crt")),
            ..Settings::default()
        });
        tool?.install(report_on_stderr)
    }

    /// Generates the certificates. Their folder appears atomically.
    fn make(&self) -> Result<(), String> {
        let authority = Authority::new("kvorum up")?;
        let server = authority.issue("localhost", &HOSTS)?;
        let client = authority.issue("default", &[])?;
        let fresh = self.0.with_extension("new");
        let write = || {
            make_dir(&fresh)?;
            for (name, text) in [
                ("ca.crt", &authority.cert()),
                ("server.crt", &server.cert),
                ("server.key", &server.key),
                ("client.crt", &client.cert),
                ("client.key", &client.key),
            ] {
                replace_file(&fresh.join(name), text.as_bytes())?;
            }
            std::fs::rename(&fresh, &self.0)
        };
        write().map_err(|error| format!("cannot write {}: {error}", self.0.display()))
    }

    /// Returns the TLS flags for a node or a router.
    pub(super) fn arguments(&self) -> Vec<String> {
        let files = [
            ("ca", "ca.crt"),
            ("cert", "server.crt"),
            ("key", "server.key"),
        ];
        let argument = |(flag, name)| format!("--tls-{flag}={}", self.0.join(name).display());
        files.map(argument).to_vec()
    }

    /// Returns the path of the authority's certificate, quoted for a shell.
    pub(super) fn authority(&self) -> String {
        quoted(&self.0.join("ca.crt").display().to_string())
    }
}
