//! The flags with which a tool logs in.

use clap::Args;
use kvorum_client::Login;
use kvorum_server::credentials;

/// Who a tool is at the server.
#[derive(Args, Clone, Default)]
pub(crate) struct LoginFlags {
    /// Log in as this user, with --password [default: default]
    #[arg(long, value_name = "NAME", env = "KVORUM_USER")]
    user: Option<String>,
    /// Log in with this password
    #[arg(
        long,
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

    /// Has this process log in so at HTTP ports too.
    pub(crate) fn use_for_http(&self) {
        if let Some(password) = &self.password {
            credentials::set_login(self.user.as_deref().unwrap_or_default(), password);
        }
    }
}

/// For an order of `ctl`: by the cluster's secret if this process has it, else as the environment says.
pub(crate) fn of_operator() -> Login {
    let variable = |name| std::env::var(name).ok();
    match credentials::secrets() {
        Some(_) => Login::Secret,
        None => Login::new(variable("KVORUM_USER"), variable("KVORUM_PASSWORD")),
    }
}
