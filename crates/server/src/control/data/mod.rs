//! The pages that show keys and values. Each needs a login, and shows what that user's commands could read.
//!
//! - `viewer`: the logged-in caller, and commands in that user's name;
//! - `keys`: the key browser and the slow log; `indexes`: the search indexes;
//! - [`top`]: the hottest and largest keys of the cluster; `sizes`: one node's part of that;
//! - [`balance`]: the load of nodes and slots. Only the names of its hot keys need the login;
//! - `job_reports`: the reports of MapReduce jobs that read or write keys.

pub mod balance;
mod indexes;
pub(super) mod job_reports;
mod keys;
mod sizes;
pub mod top;
mod viewer;

use std::sync::Arc;

use axum::Router;
use axum::http::{StatusCode, header};
use axum::middleware::map_response;
use axum::response::Response;
use axum::routing::get;

use kvorum_base::words::counted;

use super::ControlState;
use crate::control::status::ranges::text_of;

/// The maximum bytes that are shown of a key, or of an element of a collection.
const SHOWN_BYTES_MAX: usize = 1024;

type Refusal = (StatusCode, String);

pub(super) fn routes() -> Router<Arc<ControlState>> {
    let uncached = async |response: Response| ([(header::CACHE_CONTROL, "no-store")], response);
    Router::new()
        .route("/api/v1/keys", get(keys::list))
        .route("/api/v1/key", get(keys::one))
        .route("/api/v1/slowlog", get(keys::slow_log))
        .route("/api/v1/indexes", get(indexes::list))
        .route(balance::PATH, get(balance::of_cluster))
        .route(top::PATH, get(top::of_cluster))
        .route(sizes::PATH, get(sizes::for_other_node))
        .route(
            job_reports::PATH,
            get(job_reports::for_other_node).post(job_reports::receive),
        )
        .layer(map_response(uncached))
}

fn unavailable(reason: &str) -> Refusal {
    (StatusCode::SERVICE_UNAVAILABLE, reason.to_owned())
}

/// Returns the name for readers of a type, given its name in replies to `TYPE`.
#[must_use]
pub fn type_label(kind: &str) -> &str {
    match kind {
        "zset" => "sorted set",
        "ReJSON-RL" => "JSON",
        "MBbloom--" => "Bloom filter",
        other => other,
    }
}

/// Bytes as text that is safe in a terminal. Backslashes and bytes that cannot be printed are escaped.
fn escaped(bytes: &[u8]) -> String {
    text_of(bytes).replace("\\\"", "\"").replace("\\'", "'")
}

/// Like [`escaped`], but truncates long input and notes the number of omitted bytes.
fn shown(bytes: &[u8]) -> String {
    match bytes.split_at_checked(SHOWN_BYTES_MAX) {
        Some((start, rest @ [_, ..])) => {
            format!(
                "{}... ({})",
                escaped(start),
                counted(rest.len(), "more bytes")
            )
        }
        _ => escaped(bytes),
    }
}
