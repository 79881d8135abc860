//! The secret with which `kvorum up` creates a cluster.
//!
//! A new node that has a password obeys only an operator who knows that password or the node's secret. The
//! password may come from a variable, a configuration file or an ACL file, so `up` gives its nodes a secret.

use std::path::PathBuf;

use kvorum_secret::Secret;
use kvorum_server::credentials;
use kvorum_server::disk::replace_file;
use kvorum_server::identity::{Manifest, State};
use kvorum_server::secrets::Secrets;

use super::{Options, inherited_options};
use crate::directory::newest_secrets;

/// A secret, in a file that exists until the cluster is created. The nodes then keep it in their directories.
pub(super) struct FoundingSecret {
    pub(super) secret: Secret,
    pub(super) file: PathBuf,
    /// True if no node is a member yet.
    pub(super) is_first: bool,
}

impl FoundingSecret {
    /// Writes the secret into `--dir`, unless all `nodes` are members already. Either way this process uses
    /// the cluster's secret from now on, since the nodes may have `--http-login`.
    pub(super) fn write(options: &Options, nodes: &[PathBuf]) -> Result<Option<Self>, String> {
        let earlier = newest_secrets(nodes.iter().map(|node| &**node)).ok();
        let state = |node: &PathBuf| Some(Manifest::load(node).ok()??.state);
        let is_member = |node: &PathBuf| state(node) == Some(State::Started);
        if nodes.iter().all(is_member) {
            earlier.into_iter().for_each(credentials::set_secrets);
            return Ok(None);
        }
        let configured = inherited_options(options)?.secret_file;
        let configured = configured.as_deref().map(Secret::read).transpose()?;
        let secret = configured.or(earlier.map(|secrets| secrets.current));
        let (secret, file) = (
            secret.unwrap_or_else(Secret::draw),
            options.dir.join("founding.secret"),
        );
        replace_file(&file, secret.to_hex().as_bytes())
            .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
        credentials::set_secrets(Secrets::new(secret.clone(), None));
        Ok(Some(Self {
            secret,
            file,
            is_first: !nodes.iter().any(is_member),
        }))
    }
}

impl Drop for FoundingSecret {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.file);
    }
}
