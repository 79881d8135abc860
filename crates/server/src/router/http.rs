//! The router's control thread: health, metrics, and the signals that end the process.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use kvorum_front::Status;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::control::lock;
use crate::control::standby::Role;
use crate::control::status::routing::Routing;
use crate::control::status::statistics::Statistics;
use crate::logs::Logs;
use crate::metrics::front::SocketMetrics;
use crate::metrics::{self, Kind, Page};
use crate::signals::Signals;
use crate::sockets::accept::Bound;
use crate::web;

/// An event loop that has published no status for this long counts as stuck.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The state that the router's control thread shares with its event loop.
#[derive(Debug)]
pub(crate) struct RouterState {
    pub(crate) metrics: Arc<SocketMetrics>,
    /// Notified when the process is to shut down.
    pub(crate) stop: Notify,
    stop_with_stdin: bool,
    published: Mutex<Option<(Instant, Arc<Status>)>>,
    role: Mutex<Role>,
}

impl RouterState {
    pub(crate) fn new(stop_with_stdin: bool) -> Self {
        Self {
            metrics: Arc::default(),
            stop: Notify::new(),
            stop_with_stdin,
            published: Mutex::new(None),
            role: Mutex::default(),
        }
    }

    /// Publishes the router's status, and whether its cluster is open to clients, to the control thread.
    pub(crate) fn publish(&self, status: Status, role: Role) {
        *lock(&self.role) = role;
        *lock(&self.published) = Some((Instant::now(), Arc::new(status)));
    }

    fn published(&self) -> Option<(Instant, Arc<Status>)> {
        lock(&self.published).clone()
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        const PREFIX: &str = "kvorum_router";
        let ready = u8::from(self.trouble().is_none());
        page.single(
            "kvorum_router_ready",
            "1 if the router can reach nodes.",
            Kind::Gauge,
            ready,
        );
        self.metrics.write_metrics(PREFIX, page);
        if let Some((_, status)) = self.published() {
            Statistics::from(&*status).write(PREFIX, page);
            Routing::from(&*status).write_metrics(PREFIX, page);
        }
    }

    /// Returns why the router cannot serve clients, or `None` if it can.
    fn trouble(&self) -> Option<String> {
        let Some((when, status)) = self.published() else {
            return Some("starting".to_owned());
        };
        if when.elapsed() > SILENCE_MAX {
            return Some("the router's event loop does not respond".to_owned());
        }
        if let Some(reason) = &status.link_trouble {
            return Some(format!("no node of the cluster can be reached: {reason}"));
        }
        (status.slots_known == 0).then(|| "the router does not know the slot map yet".to_owned())
    }
}

/// A router's response at `/api/v1/status`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, Debug)]
pub struct RouterReport {
    pub version: String,
    pub pid: u32,
    /// A unique id of this process; empty while it starts.
    #[serde(default)]
    pub run_id: String,
    pub ready: bool,
    pub reason: Option<String>,
    pub uptime_ms: u64,
    #[serde(default)]
    pub port: u16,
    pub clients: u64,
    /// When the router's TLS certificate expires, in Unix seconds.
    #[serde(default)]
    pub certificate_expiry_s: Option<u64>,
    /// The state of request forwarding to the nodes.
    #[serde(flatten)]
    pub routing: Routing,
    #[serde(flatten)]
    pub statistics: Statistics,
}

pub(crate) fn start(
    shared: Arc<RouterState>,
    bound: Bound,
    logs: Logs,
    needs_login: bool,
) -> std::io::Result<()> {
    let signals = watch_signals(shared.clone(), logs.clone());
    let pages = Router::new()
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .route("/api/v1/status", get(status))
        .with_state(shared);
    web::start(bound, web::guarded(pages, needs_login), logs, signals)
}

/// The liveness probe: succeeds while the router's event loop runs, even if the cluster is down.
async fn healthz(State(shared): State<Arc<RouterState>>) -> Response {
    match shared.published() {
        Some((when, _)) if when.elapsed() > SILENCE_MAX => (
            StatusCode::SERVICE_UNAVAILABLE,
            "the router's event loop does not respond\n",
        )
            .into_response(),
        _ => (StatusCode::OK, "ok\n").into_response(),
    }
}

/// The readiness probe: succeeds if the router reaches nodes that serve clients.
async fn readyz(State(shared): State<Arc<RouterState>>, uri: Uri) -> Response {
    let refusal = lock(&shared.role).refusal(uri.query());
    match shared.trouble().or(refusal.map(str::to_owned)) {
        None => (StatusCode::OK, "ready\n".to_owned()).into_response(),
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response(),
    }
}

async fn status(State(shared): State<Arc<RouterState>>) -> Response {
    let trouble = shared.trouble();
    let status = shared.published().map(|(_, status)| status);
    axum::Json(RouterReport {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        pid: std::process::id(),
        run_id: (status.as_ref())
            .map(|status| status.run_id.clone())
            .unwrap_or_default(),
        ready: trouble.is_none(),
        reason: trouble,
        uptime_ms: status.as_ref().map_or(0, |status| status.uptime_ms),
        port: status.as_ref().map_or(0, |status| status.port),
        clients: status.as_ref().map_or(0, |status| status.clients),
        certificate_expiry_s: kvorum_tls::of_process().figures().expiry_seconds,
        routing: status.as_deref().map(Routing::from).unwrap_or_default(),
        statistics: status.as_deref().map(Statistics::from).unwrap_or_default(),
    })
    .into_response()
}

async fn metrics(State(shared): State<Arc<RouterState>>) -> Response {
    let mut page = Page::default();
    shared.write_metrics(&mut page);
    metrics::process::write(&mut page);
    page.into_response()
}

/// Shuts down gracefully at the first SIGTERM or SIGINT (or, if configured, at the end of standard input),
/// and immediately at the second.
async fn watch_signals(shared: Arc<RouterState>, logs: Logs) {
    let Some(mut signals) = Signals::listen(shared.stop_with_stdin) else {
        return;
    };
    let mut asked = false;
    loop {
        let again_means_now = signals.next().await;
        if asked && again_means_now {
            logs.flush();
            std::process::exit(1);
        }
        asked = true;
        shared.stop.notify_one();
    }
}
