//! The HTTP interface, and the signals that end a process.

pub mod api;
pub mod auth;
pub mod benchmarks;
pub(super) mod blocking;
pub mod dashboard;
pub mod jobs;
#[cfg(test)]
mod samples;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{ConnectInfo, FromRequest, FromRequestParts, Query, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::cluster::{ClusterLayout, ConfigInfo, ConfigQuery, Failure, Given};
use super::status::{Member, NodeStatus, ProcessStatus};
use super::{Asked, ControlState, Phase, data, health, lock};
use crate::config::Advertised;
use crate::control::cluster::recover::{self, Pardon, RecoverManager};
use crate::control::cluster::{paused, secret};
use crate::control::discovery::ports::STATUS_PATH;
use crate::control::membership::announce::{self, Announcement};
use crate::control::membership::init::{Commit, Prepare};
use crate::control::membership::join::Join;
use crate::control::membership::replace::{self, Replace};
use crate::control::status::vitals;
use crate::credentials::{CHALLENGE, Caller, check_login, login_of, proves_secret, users};
use crate::identity::{Plan, split_address};
use crate::logs::Logs;
use crate::metrics::{self, Kind, Page};
use crate::signals::Signals;
use crate::sockets::accept::Bound;
use crate::web;
use auth::{PROOF_HEADER, Sender, authorise};
use jobs::ReadJobs;

/// The time without a published status after which the event loop counts as stuck.
const EVENT_LOOP_SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long a shutdown may take to transfer primaries and to flush, before the process exits anyway.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Headers that reveal a proxy. Not every proxy adds one.
const ADDED_BY_PROXIES: [&str; 4] = ["forwarded", "via", "x-forwarded-for", "x-real-ip"];

type App = State<Arc<ControlState>>;

pub fn start(
    shared: Arc<ControlState>,
    bound: Bound,
    logs: Logs,
    jobs: Arc<ReadJobs>,
) -> std::io::Result<()> {
    vitals::start(shared.clone())?;
    let signals = watch_signals(shared.clone(), logs.clone());
    let needs_login = shared.settings.http_login;
    let pages = web::guarded(
        router(shared.clone()).merge(jobs::pages(shared, jobs)),
        needs_login,
    );
    web::start(bound, pages, logs, signals)
}

fn router(shared: Arc<ControlState>) -> Router {
    Router::new()
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .route(STATUS_PATH, get(status))
        .route("/api/v1/login", get(check_login))
        .route("/api/v1/cluster", get(cluster))
        .route("/api/v1/config", get(config))
        .route("/api/v1/admin/cluster", post(cluster_order))
        .route("/api/v1/admin/issuer", post(issuer))
        .route("/api/v1/admin/join", post(join))
        .route(recover::PATH, post(recover_manager))
        .route(recover::PARDON_PATH, post(pardon))
        .route(paused::PATH, post(decide_paused))
        .route(announce::PATH, post(announce))
        .route(replace::PATH, post(replace_node))
        .route(secret::PATH, post(change_secret))
        .route("/api/v1/init", get(init_state))
        .route("/api/v1/admin/init/prepare", post(prepare))
        .route("/api/v1/admin/init/secret", post(secret))
        .route("/api/v1/admin/init/commit", post(commit))
        .merge(api::routes())
        .merge(data::routes())
        .merge(dashboard::routes())
        .with_state(shared)
}

/// Serves the liveness probe, in every phase of the process.
async fn healthz(State(shared): App) -> Response {
    match shared.published() {
        Some((when, _)) if when.elapsed() > EVENT_LOOP_SILENCE_MAX => {
            let silence = when.elapsed().as_secs();
            unavailable(&format!(
                "the node's event loop has not responded for {silence} s"
            ))
        }
        _ => text(StatusCode::OK, "ok\n".to_owned()),
    }
}

/// Returns true if this node is a healthy spare: it has no replica of a shard. A node that has taken over
/// another node's addresses does not count. That other node is gone, so its shards may be waiting for a
/// replacement.
fn is_spare(shared: &ControlState) -> bool {
    let (Some((_, status)), Some(cluster)) = (shared.published(), shared.cluster()) else {
        return false;
    };
    let peer = &shared.settings.advertised.peer;
    let here = cluster
        .nodes()
        .iter()
        .filter(|(_, node)| node.addresses.peer.to_string() == *peer);
    let works = status.lost.is_none() && !status.stopping;
    works && status.groups.is_empty() && here.map(|(id, _)| id.get()).eq([status.node])
}

/// The readiness probe: succeeds if this node can serve clients. With `?allow=spare` a node without replicas
/// passes too, or a rolling update would wait for it for ever.
async fn readyz(State(shared): App, uri: Uri) -> Response {
    shared.status_now().await;
    if let Some(reason) = lock(&shared.observed).role.refusal(uri.query()) {
        return unavailable(reason);
    }
    let has = |wanted| (uri.query().unwrap_or_default().split('&')).any(|pair| pair == wanted);
    if has("allow=spare") && is_spare(&shared) {
        return text(StatusCode::OK, "spare\n".to_owned());
    }
    let judge = if has("allow=partial") {
        NodeStatus::partly_ready
    } else {
        NodeStatus::ready
    };
    match readiness_by(&shared, judge) {
        Ok(()) => text(StatusCode::OK, "ready\n".to_owned()),
        Err(reason) => unavailable(&reason),
    }
}

/// Checks that the node is ready, ignoring whether its cluster is closed to clients.
fn readiness(shared: &ControlState) -> Result<(), String> {
    readiness_by(shared, NodeStatus::ready)
}

fn readiness_by(
    shared: &ControlState,
    judge: fn(&NodeStatus) -> Result<(), String>,
) -> Result<(), String> {
    shared.check_member()?;
    match (shared.phase(), shared.published()) {
        (Phase::Uninitialised, _) => Err(shared.why_new()),
        (Phase::Prepared(_), _) => {
            Err("this node is half initialised: run the same `kvorum ctl init` again".to_owned())
        }
        (Phase::Started(_), None) => Err("loading".to_owned()),
        (Phase::Started(_), Some((when, _))) if when.elapsed() > EVENT_LOOP_SILENCE_MAX => {
            Err("the node's event loop does not respond".to_owned())
        }
        (Phase::Started(_), Some((_, status))) => judge(&status),
    }
}

async fn metrics(State(shared): App) -> Response {
    let poll = shared.poll().await;
    shared.status_now().await;
    let mut page = Page::default();
    let (help, ready) = ("1 if clients get answers here.", readiness(&shared).is_ok());
    page.single("kvorum_ready", help, Kind::Gauge, u8::from(ready));
    health::write_metrics(&poll.overview.faults, &mut page);
    if let Some(balance) = &poll.balance {
        balance.write_metrics(&mut page);
    }
    shared.metrics.write(&mut page);
    if let Some((_, status)) = shared.published() {
        status.write_metrics(&mut page);
    }
    metrics::process::write(&mut page);
    page.into_response()
}

async fn status(State(shared): App, caller: Caller, headers: HeaderMap) -> Response {
    let mut process = process_status(&shared).await;
    if !proves_secret(&headers, STATUS_PATH) {
        let loads = process
            .status
            .iter_mut()
            .flat_map(|status| &mut status.load);
        loads
            .flat_map(|load| &mut load.hot_keys)
            .for_each(|hot| hot.name = None);
    }
    let mut challenge = None;
    if caller == Caller::Untrusted {
        for range in process
            .status
            .iter_mut()
            .flat_map(|status| &mut status.ranges)
        {
            range.redact();
            challenge = Some(CHALLENGE);
        }
    }
    (challenge, axum::Json(process)).into_response()
}

pub(super) async fn process_status(shared: &ControlState) -> ProcessStatus {
    let published = shared
        .status_now()
        .await
        .map(|(_, status)| (*status).clone());
    let (state, plan) = match shared.phase() {
        Phase::Uninitialised => ("uninitialised", None),
        Phase::Prepared(manifest) => ("prepared", Some(manifest.plan)),
        Phase::Started(manifest) if published.is_none() => ("starting", Some(manifest.plan)),
        Phase::Started(manifest) => ("started", Some(manifest.plan)),
    };
    let readiness = readiness(shared);
    ProcessStatus {
        state: state.to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        pid: std::process::id(),
        cluster: plan.as_ref().map(Plan::cluster_name),
        members: members(shared.cluster().as_ref(), plan),
        addresses: shared.settings.advertised.clone(),
        redis: shared.redis.get().cloned(),
        ready: readiness.is_ok(),
        reason: readiness.err(),
        removed: shared.check_member().is_err(),
        start_commands: health::start_commands(),
        status: published,
    }
}

/// Returns the cluster's nodes from the shard manager's `state` if known, or else from the initial `plan`.
pub(crate) fn members(
    state: Option<&Arc<kvorum_manager::State>>,
    plan: Option<Plan>,
) -> Vec<Member> {
    if let Some(state) = state {
        let nodes = state.nodes().iter();
        let members = nodes.map(|(id, node)| Member {
            node: id.get(),
            addresses: Advertised::from_cluster(&node.addresses),
        });
        return members.collect();
    }
    let planned = plan.map(|plan| plan.members).unwrap_or_default();
    let members = planned.into_iter().map(|member| Member {
        node: member.node,
        addresses: member.addresses,
    });
    members.collect()
}

async fn cluster(State(shared): App) -> Response {
    match current_state(&shared).await {
        Ok(state) => axum::Json(ClusterLayout::from(&*state)).into_response(),
        Err(reason) => unavailable(&reason),
    }
}

/// Serves the config (the assignment of slots to shards) with the given number, or else the newest.
async fn config(State(shared): App, Query(wanted): Query<ConfigQuery>) -> Response {
    let state = match current_state(&shared).await {
        Ok(state) => state,
        Err(reason) => return unavailable(&reason),
    };
    match ConfigInfo::of(&state, wanted.number) {
        Ok(config) => axum::Json(config).into_response(),
        Err(reason) => text(StatusCode::NOT_FOUND, format!("{reason}\n")),
    }
}

/// Returns the shard manager's state. Fails on a node that was removed, since its copy is outdated.
async fn current_state(shared: &ControlState) -> Result<Arc<kvorum_manager::State>, String> {
    shared.check_member()?;
    shared.status_from_now().await;
    let unheard = || "this node has no state from the shard manager yet".to_owned();
    shared.cluster().ok_or_else(unheard)
}

async fn cluster_order(State(shared): App, Admitted { what, .. }: Admitted<Given>) -> Response {
    shared.status_now().await;
    answer(shared.carry_out(&what).await)
}

async fn issuer(State(shared): App, _: Admitted<Nothing>) -> Response {
    shared.status_now().await;
    answer(shared.open_issuer().await)
}

async fn join(State(shared): App, Admitted { from, what }: Admitted<Join>) -> Response {
    answer(shared.take_in(from, &what).await)
}

async fn recover_manager(
    State(shared): App,
    Admitted { what, .. }: Admitted<RecoverManager>,
) -> Response {
    answer(shared.recover_manager(&what).await)
}

async fn pardon(State(shared): App, Admitted { what, .. }: Admitted<Pardon>) -> Response {
    answer(shared.pardon(&what).await)
}

async fn decide_paused(
    State(shared): App,
    Admitted { what, .. }: Admitted<paused::PausedRequest>,
) -> Response {
    // Use a separate task, so that a client's disconnect cannot cancel the work halfway. Otherwise a replica
    // could be paused without a record of it.
    let deciding = tokio::spawn(async move { shared.decide_paused(what).await });
    answer(deciding.await.expect("a panic ends the process"))
}

async fn announce(State(shared): App, Admitted { what, .. }: Admitted<Announcement>) -> Response {
    answer(shared.note_announced(&what).await)
}

async fn replace_node(State(shared): App, Admitted { what, .. }: Admitted<Replace>) -> Response {
    answer(shared.replace(what.node).await)
}

async fn change_secret(
    State(shared): App,
    Admitted { what, .. }: Admitted<secret::RotationRequest>,
) -> Response {
    answer(shared.change_secret(&what).await)
}

async fn init_state(State(shared): App, caller: Caller) -> Response {
    let state = shared.init_state();
    // The plan has its secret parts until it is committed, so that an interrupted `ctl init` can resume.
    if state.state == "prepared" && caller == Caller::Untrusted {
        let reason = "this node is half initialised: give --secret-file, or set KVORUM_PASSWORD\n";
        return (StatusCode::UNAUTHORIZED, CHALLENGE, reason).into_response();
    }
    axum::Json(state).into_response()
}

async fn prepare(State(shared): App, Admitted { what, .. }: Admitted<Prepare>) -> Response {
    answer(shared.prepare(what).map(|()| Done {}))
}

async fn commit(State(shared): App, Admitted { what, .. }: Admitted<Commit>) -> Response {
    answer(shared.commit(&what).map(|()| Done {}))
}

async fn secret(
    State(shared): App,
    _: ThisMachine,
    Admitted { what, .. }: Admitted<Commit>,
) -> Response {
    answer(shared.drawn_secret(&what))
}

#[derive(Serialize)]
struct Done {}

#[derive(Deserialize)]
struct Nothing {}

fn answer<A: Serialize>(outcome: Result<A, impl Into<Failure>>) -> Response {
    match outcome.map_err(Into::into) {
        Ok(answer) => axum::Json(answer).into_response(),
        Err(Failure::Refused(reason)) => text(StatusCode::CONFLICT, format!("{reason}\n")),
        Err(Failure::Unanswered(reason)) => unavailable(&reason),
    }
}

/// An admin request from an authorised caller.
struct Admitted<T> {
    from: IpAddr,
    what: T,
}

impl<T: DeserializeOwned> FromRequest<Arc<ControlState>> for Admitted<T> {
    type Rejection = Response;

    async fn from_request(request: Request, shared: &Arc<ControlState>) -> Result<Self, Response> {
        let (mut parts, body) = request.into_parts();
        let ConnectInfo(from) = ConnectInfo::<SocketAddr>::from_request_parts(&mut parts, shared)
            .await
            .map_err(IntoResponse::into_response)?;
        let (uri, headers) = (parts.uri.clone(), parts.headers.clone());
        let body = Bytes::from_request(Request::from_parts(parts, body), shared)
            .await
            .map_err(IntoResponse::into_response)?;
        let what =
            admit(shared, from.ip(), &uri, &headers, &body).map_err(|(status, reason)| {
                let challenge = (status == StatusCode::UNAUTHORIZED).then_some(CHALLENGE);
                (status, challenge, reason).into_response()
            })?;
        Ok(Self {
            from: from.ip(),
            what,
        })
    }
}

/// An extractor that admits only requests from this machine.
struct ThisMachine;

impl FromRequestParts<Arc<ControlState>> for ThisMachine {
    type Rejection = Response;

    async fn from_request_parts(
        parts: &mut Parts,
        shared: &Arc<ControlState>,
    ) -> Result<Self, Response> {
        let ConnectInfo(from) = ConnectInfo::<SocketAddr>::from_request_parts(parts, shared)
            .await
            .map_err(IntoResponse::into_response)?;
        if !from.ip().to_canonical().is_loopback() {
            let reason = "the secret never leaves this machine\n";
            return Err((StatusCode::FORBIDDEN, reason).into_response());
        }
        Ok(Self)
    }
}

/// Authorises an admin request, and parses its body.
fn admit<T: DeserializeOwned>(
    shared: &ControlState,
    from: IpAddr,
    uri: &Uri,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<T, (StatusCode, String)> {
    // Requiring JSON prevents CSRF: a web page can make a browser post a form here, but not as JSON.
    let json = headers
        .get(header::CONTENT_TYPE)
        .is_some_and(|kind| kind == "application/json");
    if !json {
        let reason = "send application/json\n".to_owned();
        return Err((StatusCode::UNSUPPORTED_MEDIA_TYPE, reason));
    }
    let secrets = shared.secrets();
    let proof = headers
        .get(PROOF_HEADER)
        .and_then(|value| value.to_str().ok());
    let (user, password) = login_of(headers);
    let sender = Sender {
        from,
        is_direct: is_direct(uri, headers),
        is_admin: users().is_some_and(|users| users.may_administer(&user, &password)),
    };
    authorise(sender, secrets.as_deref(), proof, uri.path(), body)
        .map_err(|(status, reason)| (status, format!("{reason}\n")))?;
    serde_json::from_slice(body).map_err(|error| {
        let reason = format!("the request is not understood: {error}\n");
        (StatusCode::BAD_REQUEST, reason)
    })
}

/// Returns true if a request names an IP address or `localhost` as its host, and comes from neither a web
/// page nor a proxy. Only then is a local caller trusted: a page whose owner points its name at this machine
/// (DNS rebinding), or a local proxy, makes any caller look local.
pub(crate) fn is_direct(uri: &Uri, headers: &HeaderMap) -> bool {
    let named = headers.get(header::HOST).map(|host| host.to_str());
    let host = match (named, uri.host()) {
        (Some(Ok(host)), _) | (None, Some(host)) => host,
        _ => return false,
    };
    let name = split_address(host).map_or(host, |(name, _)| name);
    let is_number = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let is_proxied = ADDED_BY_PROXIES
        .iter()
        .any(|name| headers.contains_key(*name));
    (is_number || name == "localhost") && !headers.contains_key(header::ORIGIN) && !is_proxied
}

fn unavailable(reason: &str) -> Response {
    text(StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n"))
}

fn text(status: StatusCode, body: String) -> Response {
    (status, body).into_response()
}

/// Shuts down gracefully at the first SIGTERM or SIGINT (or, if configured, at the end of standard input),
/// and immediately at the second.
async fn watch_signals(shared: Arc<ControlState>, logs: Logs) {
    let Some(mut signals) = Signals::listen(shared.settings.stop_with_stdin) else {
        return;
    };
    loop {
        let again_means_now = signals.next().await;
        match shared.request_stop() {
            Asked::Passed => {
                tracing::info!("stopping: handing over this node's primaries");
                let logs = logs.clone();
                tokio::spawn(async move {
                    tokio::time::sleep(STOP_TIMEOUT).await;
                    tracing::error!("handing over the primaries took too long: stopping now");
                    logs.flush();
                    std::process::exit(1);
                });
            }
            Asked::NothingRuns => {
                logs.flush();
                std::process::exit(0);
            }
            Asked::Again if again_means_now => {
                logs.flush();
                std::process::exit(1);
            }
            Asked::Again => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_direct_with(host: &str, more: Option<(&'static str, &str)>) -> bool {
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, host.parse().expect("a value"));
        if let Some((name, value)) = more {
            headers.insert(name, value.parse().expect("a value"));
        }
        is_direct(&Uri::from_static("/api/v1/admin/join"), &headers)
    }

    #[test]
    fn a_page_that_goes_by_a_name_of_its_own_gives_no_orders() {
        for host in [
            "127.0.0.1:8001",
            "127.0.0.1",
            "[::1]:8001",
            "localhost:8001",
        ] {
            assert!(is_direct_with(host, None), "{host}");
            let origin = Some(("origin", "http://127.0.0.1:8001"));
            assert!(!is_direct_with(host, origin), "{host}");
        }
        for host in [
            "evil.example:8001",
            "evil.example",
            "127.0.0.1.evil.example:80",
            "",
        ] {
            assert!(!is_direct_with(host, None), "{host}");
        }
    }

    #[test]
    fn what_a_proxy_passes_on_comes_from_anywhere() {
        for name in ADDED_BY_PROXIES {
            assert!(
                !is_direct_with("127.0.0.1:8001", Some((name, "10.0.0.9"))),
                "{name}"
            );
        }
    }
}
