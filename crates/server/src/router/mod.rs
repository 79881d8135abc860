//! `kvorum router`: a front end without groups, in the loop of [`crate::sockets`].
//!
//! - [`options`]: the router's flags and settings;
//! - [`hub`]: the driver;
//! - [`http`]: health, metrics and signals, on a thread of their own.

pub mod http;
pub(crate) mod hub;
pub mod options;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kvorum_front::{Config, RouterCore};
use kvorum_secret::Secret;
use kvorum_secret::files::check_private;

use crate::allocator::{Allocator, choose_page_size};
use crate::credentials;
use crate::logs::Logs;
use crate::process::{install_tls, raise_descriptors, refuse, run_logged, warn_of_settings};
use crate::secrets::{Secrets, fingerprint};
use crate::sockets::accept::bind;
use crate::sockets::{Options, TICK, link_keys};
use kvorum_secret::random_id;

pub use options::{RouterOptions, RouterSettings};

/// Runs a router until it exits. `warnings` are written to the log at startup.
pub fn run_router(options: RouterOptions, warnings: &[String]) -> ExitCode {
    let settings = match options.settle() {
        Ok(settings) => settings,
        Err(error) => return refuse(&error),
    };
    choose_page_size(1);
    run_logged(settings.log_level, settings.log_format, |logs| {
        warn_of_settings(warnings, settings.password.as_deref());
        start(&settings, logs)
    })
}

fn start(settings: &RouterSettings, logs: &Logs) -> Result<(), String> {
    install_tls(&settings.tls)?;
    settings.aclfile.as_deref().map_or(Ok(()), check_private)?;
    let clients = bind(settings.listen, "listen")?;
    let http = bind(settings.http, "http")?;
    let max_clients = raise_descriptors(settings.max_clients);
    if let (Some(secret), Some(file)) = (&settings.secret, &settings.secret_file) {
        follow_secret(secret.clone(), file.clone())
            .map_err(|error| format!("cannot start a thread: {error}"))?;
    }
    let router = RouterCore::new(Config {
        seeds: settings.cluster.clone(),
        password: settings.password.clone(),
        own_address: None,
        links: link_keys(credentials::secrets().as_deref(), false),
        tick_ms: TICK.as_millis() as u64,
        deadline_ticks: (settings.deadline_ms / TICK.as_millis() as u64).max(1),
        port: clients.address.port(),
        http_port: http.address.port(),
        run_id: run_id(),
        incarnation: random_id(),
        // A router's `CLIENT ID`s are larger than any node's, but below 2^53, so that a double represents
        // them exactly. The random offset keeps two routers from using the same ids.
        client_ids_above: (1 << 51) + (random_id() >> 12),
        memory_bytes: Some(crate::memory::of_process(1)),
        ..Config::default()
    });
    let _allocator =
        Allocator::start(1, drop).map_err(|error| format!("cannot start a thread: {error}"))?;
    let shared = Arc::new(http::RouterState::new(settings.stop_with_stdin));
    http::start(shared.clone(), http, logs.clone(), settings.http_login)
        .map_err(|error| format!("cannot start the HTTP interface: {error}"))?;
    tracing::info!(
        "routing {} to {}",
        clients.address,
        settings.cluster.join(", ")
    );
    hub::run(
        router,
        clients,
        Options {
            max_clients,
            threads: settings.threads,
            threads_on_demand: settings.threads_on_demand,
            aclfile: settings.aclfile.clone(),
        },
        shared,
    )
    .map_err(|error| format!("the router cannot start: {error}"))
}

/// Uses `current` as the secret, and starts a thread that reloads it when `file` changes.
fn follow_secret(mut current: Secret, file: PathBuf) -> std::io::Result<()> {
    /// The previous secret is still tried for this many seconds: the nodes may not have the new one yet.
    const POLLS_WITH_FORMER: u32 = 600;
    credentials::set_secrets(Secrets::new(current.clone(), None));
    let (mut polls_left, mut was_refused) = (0, false);
    let look = move || loop {
        std::thread::sleep(Duration::from_secs(1));
        let refusal = check_private(&file).err();
        if let Some(why) = refusal.as_ref().filter(|_| !was_refused) {
            tracing::error!("the former secret stays in use: {why}");
        }
        was_refused = refusal.is_some();
        if let Some(new) = Secret::read(&file).ok().filter(|read| *read != current) {
            tracing::info!("{} has a new secret: {}", file.display(), fingerprint(&new));
            let former = std::mem::replace(&mut current, new.clone());
            credentials::set_secrets(Secrets::new(new, Some(former)));
            polls_left = POLLS_WITH_FORMER;
        } else if polls_left > 0 {
            polls_left -= 1;
            if polls_left == 0 {
                credentials::set_secrets(Secrets::new(current.clone(), None));
            }
        }
    };
    crate::threads::spawn("kvorum-secret", look)
}

/// Returns a unique `run_id` for INFO, made of the start time and the process id.
fn run_id() -> String {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    format!("{:032x}{:08x}", since.as_nanos(), std::process::id())
}
