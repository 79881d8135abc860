//! The read-only HTTP API of the cluster, served by every node.
//! `docs/reference/http-api.md` describes it.
//!
//! These routes change nothing, and an untrusted caller sees no key, value or secret, so they need a login
//! only with `--http-login`. No response allows cross-origin reads, so browsers block other sites, unless a
//! site's own name resolves to this node (DNS rebinding). A node cannot tell such a name from the names that
//! operators and proxies use.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::{StatusCode, header};
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures_util::stream;
use tokio::time::MissedTickBehavior;

use super::blocking::BUSY;
use crate::control::overview::traffic::{self, Ages, Sample, Since, Traffic};
use crate::control::overview::{MoveView, NodeView, ShardView, SlotsView, timeline};
use crate::control::{ControlState, lock};
use crate::credentials::Caller;

/// Maximum concurrent event streams: each costs a connection, and work every half second.
pub(crate) const WATCHERS_MAX: usize = 64;
/// Maximum concurrent reads of benchmark results or key sizes.
pub(crate) const READERS_MAX: usize = 4;
/// The interval between two updates that an HTTP event stream sends.
const PACE: Duration = Duration::from_millis(500);

type App = State<Arc<ControlState>>;

pub(crate) fn routes() -> Router<Arc<ControlState>> {
    Router::new()
        .route("/api/v1/overview", get(overview))
        .route("/api/v1/nodes", get(nodes))
        .route("/api/v1/shards", get(shards))
        .route("/api/v1/slots", get(slots))
        .route("/api/v1/moves", get(moves))
        .route("/api/v1/events", get(events))
        .route("/api/v1/traffic", get(traffic_of_all))
        .route(traffic::SAMPLES_PATH, get(samples))
        .route("/api/v1/timeline", get(timeline_of_all))
        .route(timeline::NOTES_PATH, get(notes))
        .route("/api/v1/benchmarks", get(benchmarks))
}

async fn overview(State(shared): App, caller: Caller) -> Response {
    let kind = [(header::CONTENT_TYPE, "application/json")];
    (kind, shared.poll().await.json(caller).to_owned()).into_response()
}

async fn nodes(State(shared): App) -> Json<Vec<NodeView>> {
    Json(shared.poll().await.overview.nodes.clone())
}

async fn shards(State(shared): App) -> Json<Vec<ShardView>> {
    Json(shared.poll().await.overview.shards.clone())
}

async fn slots(State(shared): App) -> Json<Vec<SlotsView>> {
    Json(shared.poll().await.overview.slots.clone())
}

async fn moves(State(shared): App) -> Json<Vec<MoveView>> {
    Json(shared.poll().await.overview.moves.clone())
}

async fn traffic_of_all(State(shared): App, Query(since): Query<Since>) -> Json<Traffic> {
    Json(shared.traffic(since).await)
}

async fn samples(State(shared): App, Query(wanted): Query<Ages>) -> Json<Vec<Sample>> {
    Json(shared.samples(wanted))
}

async fn timeline_of_all(State(shared): App) -> Json<Vec<timeline::Event>> {
    Json(shared.merged_timeline().await)
}

async fn notes(State(shared): App) -> Json<timeline::Notes> {
    Json(lock(&shared.timeline).clone())
}

async fn benchmarks(State(shared): App) -> Response {
    let dir = super::benchmarks::directory(&shared.dir);
    // File I/O must not block this thread, which answers health checks.
    let results = shared.readers.run(move || super::benchmarks::results(&dir));
    match results.await {
        Some(results) => Json(results).into_response(),
        None => (StatusCode::SERVICE_UNAVAILABLE, BUSY).into_response(),
    }
}

/// Streams overviews until the client disconnects.
async fn events(State(shared): App, caller: Caller) -> Response {
    let Ok(permit) = shared.watchers.clone().try_acquire_owned() else {
        let reason = "too many watch this node: try another\n";
        return (StatusCode::SERVICE_UNAVAILABLE, reason).into_response();
    };
    let mut pace = tokio::time::interval(PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let events = stream::unfold(
        (shared, pace, permit),
        move |(shared, mut pace, permit)| async move {
            pace.tick().await;
            let poll = shared.poll().await;
            let event = Event::default().event("overview").data(poll.json(caller));
            Some((Ok::<_, Infallible>(event), (shared, pace, permit)))
        },
    );
    Sse::new(events).into_response()
}
