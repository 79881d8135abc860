//! The flags with which a tool logs in.

use clap::Args;
use kvorum_client::Login;
use kvorum_server::credentials;

/// The user and password with which a tool logs in.
#[derive(Args, Clone, Default)]
pub(crate) struct LoginFlags {
    /// Log in as this user, with --password [default: default]
    #[arg(long, global = true, value_name = "NAME", env = "KVORUM_USER")]
    user: Option<String>,
    /// Log in with this password
    #[arg(
        long,
        global = true,
        value_name = "TEXT",
        env = "KVORUM_PASSWORD",
        hide_env_values = true
    )]
    password: Option<String>,
}

impl LoginFlags {
    pub(crate) fn login(&self) -> Login {
        Login::new(self.user.clone(), self.password.clone())
    }

    /// Makes this process also log in to HTTP ports with this user and password.
    pub(crate) fn use_for_http(&self) {
        if let Some(password) = &self.password {
            credentials::set_login(self.user.as_deref().unwrap_or_default(), password);
        }
    }
}
