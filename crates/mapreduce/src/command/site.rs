//! The flags that name a cluster for jobs, and the secret of its workers.

use std::path::PathBuf;

use clap::Args;

use crate::error::{Error, Result};
use crate::host::shared::Site;
use crate::store::StoreOptions;
use kvorum_secret::Secret;

/// How the coordinators and workers of a cluster find and authenticate each other. Without `--cluster`, a job
/// runs on this machine.
#[derive(Args)]
pub(crate) struct SiteOptions {
    /// Run in a cluster: client or HTTP addresses of its nodes or routers
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    cluster: Vec<String>,
    /// Log in as this user, with --password [default: default]
    #[arg(long, env = "KVORUM_USER", value_name = "NAME")]
    user: Option<String>,
    /// The cluster's password, if it has one
    #[arg(
        long,
        env = "KVORUM_PASSWORD",
        value_name = "PASSWORD",
        hide_env_values = true
    )]
    password: Option<String>,
    /// With --cluster: file with the secret of all coordinators and workers, 64 hexadecimal digits
    #[arg(long, env = "KVORUM_MR_SECRET_FILE", value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// With --cluster: address to listen on. The other workers and coordinators must be able to
    /// reach it. Port 0 picks a free port
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:0")]
    listen: String,
}

impl SiteOptions {
    /// Returns the cluster's settings; `None` without `--cluster`.
    pub(crate) fn site(self) -> Result<Option<Site>> {
        if self.cluster.is_empty() {
            return Ok(None);
        }
        let secret_file = self
            .secret_file
            .ok_or_else(|| Error::new("--cluster needs a secret: give --secret-file"))?;
        let served = kvorum_tls::of_process().serve_at(&self.listen);
        served.map_err(Error::new)?;
        Ok(Some(Site {
            store: StoreOptions {
                cluster: self.cluster,
                user: self.user,
                password: self.password,
            },
            secret: Secret::read(&secret_file).map_err(Error::new)?,
            secret_file,
            listen: self.listen,
        }))
    }
}
