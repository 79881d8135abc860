//! The audit log: writes the lines of the front ends, and makes those of HTTP requests.
//!
//! Anybody who reaches a port can cause a denial. So denials have a rate limit, or a stranger could make the
//! operator's log rotation discard the other lines. [`crate::logs`] reports the number of all dropped lines.

use std::net::SocketAddr;
use std::sync::Mutex;

use axum::body::{Body, to_bytes};
use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
use kvorum_front::{AuditLine, AuditOutcome};
use serde_json::Value;

use crate::control::http::auth::{self, PROOF_HEADER, unix_ms};
use crate::control::lock;
use crate::credentials::{login_of, proves_secret, secrets, users};
use crate::logs;

/// The target of the audit log's lines, which are written at every `--log-level`.
pub(crate) const TARGET: &str = "audit";

const DENIALS_PER_SECOND_MAX: u32 = 100;

/// The requests that change nothing: the token for an order that follows, and a job's progress.
const NO_ORDERS: [&str; 2] = ["issuer", "job-reports"];

/// The fields of an order that its line shows. Others may hold a secret, or a command with its values.
const SHOWN_FIELDS: [&str; 12] = [
    "step",
    "node",
    "shard",
    "names",
    "replicas",
    "slots",
    "on",
    "draining",
    "id",
    "moves",
    "changes",
    "addresses",
];

/// The current second, and the number of denials in it.
static DENIALS: Mutex<(u64, u32)> = Mutex::new((0, 0));

pub(crate) fn write(line: &AuditLine) {
    let is_denied = line.outcome == AuditOutcome::Denied;
    if (is_denied || line.is_of_keys) && logs::is_crowded() || is_denied && !admits_denial() {
        return logs::note_dropped();
    }
    tracing::info!(
        target: TARGET,
        user = line.user.as_str(),
        address = line.address.as_str(),
        command = line.command.as_str(),
        database = line.database,
        names = Some(line.names.as_str()).filter(|names| !names.is_empty()),
        outcome = line.outcome.word(),
        "audit"
    );
}

fn admits_denial() -> bool {
    let (now, mut denials) = (unix_ms() / 1000, lock(&DENIALS));
    let before = if denials.0 == now { denials.1 } else { 0 };
    *denials = (now, before.saturating_add(1));
    before < DENIALS_PER_SECOND_MAX
}

/// The line of an order in progress. It is written when dropped, since a caller that disconnects cancels the
/// handler, but not the order.
struct Begun(Option<AuditLine>);

impl Drop for Begun {
    fn drop(&mut self) {
        self.0.iter().for_each(write);
    }
}

/// Middleware that logs each order, and each other request with a wrong password or secret.
pub(crate) async fn watch(request: Request, next: Next) -> Response {
    let from = request.extensions().get::<ConnectInfo<SocketAddr>>();
    let address = from.map_or(String::new(), |from| from.0.to_string());
    let (path, headers) = (request.uri().path().to_owned(), request.headers().clone());
    let (name, password) = login_of(&headers);
    let has_login = name != b"default" || !password.is_empty();
    let has_proof = headers.contains_key(PROOF_HEADER);
    let order = (path.strip_prefix("/api/v1/admin/"))
        .filter(|order| request.method() == Method::POST && !NO_ORDERS.contains(order));
    let Some(order) = order else {
        let response = next.run(request).await;
        if let Some(users) = users().filter(|users| has_login && !users.admits(&name, &password)) {
            write(&AuditLine::refused_login(
                users.audited_name(&name),
                &address,
            ));
        } else if has_proof && is_denial(response.status()) && !proves_secret(&headers, &path) {
            write(&AuditLine::refused_login(AuditLine::SECRET, &address));
        }
        return response;
    };
    let (parts, body) = request.into_parts();
    // The server has read the body already, and has limited its size.
    let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
    let (user, is_known) = sender_of(&headers, &path, &body);
    let mut begun = Begun(Some(line_of_order(&user, &address, order, &body)));
    let response = next.run(Request::from_parts(parts, Body::from(body))).await;
    // Tools log in only once they are asked to.
    let is_challenge = response.status() == StatusCode::UNAUTHORIZED && !has_login && !has_proof;
    begun.0.take_if(|_| is_challenge);
    if let Some(line) = &mut begun.0 {
        line.outcome = match response.status() {
            status if status.is_success() => AuditOutcome::Done,
            // A stranger's request for a path that does not exist must not escape the limit on denials.
            status if is_denial(status) || !is_known => AuditOutcome::Denied,
            status if status.is_client_error() => AuditOutcome::Failed,
            _ => AuditOutcome::Unknown,
        };
    }
    response
}

fn is_denial(status: StatusCode) -> bool {
    matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
}

/// Returns who claims to have sent an order, and whether that is true. A right proof counts first, since
/// nothing then checks a user's password.
fn sender_of(headers: &HeaderMap, path: &str, body: &[u8]) -> (Vec<u8>, bool) {
    let (name, password) = login_of(headers);
    let proof = headers
        .get(PROOF_HEADER)
        .and_then(|proof| proof.to_str().ok());
    let is_proved = auth::check(secrets().as_deref(), proof, path, body).is_ok();
    let is_admitted = users().is_some_and(|users| users.admits(&name, &password));
    let user = match users() {
        Some(users) if !is_proved && (proof.is_none() || is_admitted) => {
            users.audited_name(&name).to_vec()
        }
        _ if proof.is_some() => AuditLine::SECRET.to_vec(),
        _ => AuditLine::NO_LOGIN.to_vec(),
    };
    (user, is_proved || is_admitted)
}

fn line_of_order(user: &[u8], address: &str, order: &str, body: &[u8]) -> AuditLine {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let order = body["order"]
        .as_str()
        .filter(|_| order == "cluster")
        .unwrap_or(order);
    let fields = SHOWN_FIELDS.iter().filter_map(|field| {
        let value = match &body[*field] {
            Value::Null => return None,
            // The step for a paused shard comes with the command that has crashed it.
            Value::Array(step) if *field == "step" => step.first()?,
            value => value,
        };
        Some(format!("{field}={value}").replace('"', ""))
    });
    AuditLine::new(
        user,
        address,
        &format!("ctl {order}"),
        &Vec::from_iter(fields),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_of_an_order_has_no_secret() {
        for (order, body, wanted) in [
            (
                "cluster",
                r#"{"order":"remove-node","node":3,"issuer":7}"#,
                "ctl remove-node: node=3",
            ),
            (
                "secret",
                r#"{"order":"rebalance","step":"add","secret":"00"}"#,
                "ctl secret: step=add",
            ),
            (
                "paused",
                r#"{"step":["retry",{"command":"SET k v"}]}"#,
                "ctl paused: step=retry",
            ),
            ("cluster", "[no JSON", "ctl cluster: "),
        ] {
            let line = line_of_order(b"ops", "10.0.0.1:5", order, body.as_bytes());
            assert_eq!(format!("{}: {}", line.command, line.names), wanted);
        }
    }
}
