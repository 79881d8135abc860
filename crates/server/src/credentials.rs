//! The secrets and users by which this process authenticates itself and others, shared by all its threads.
//!
//! The control thread changes the secrets, and the event loop picks them up at its next tick. The event loop
//! publishes the users, and the control thread checks logins against them.
//!
//! Programs log in by HTTP Basic authentication. A browser is never asked for that, since it would keep the
//! password and send it unasked, even after a logout. The dashboard has its own form, and its own header.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use axum::body::{Body, to_bytes};
use axum::extract::{ConnectInfo, FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
pub use kvorum_client::credentials::set_login;
use kvorum_front::Users;

use crate::control::http::auth::{self, PROOF_HEADER};
use crate::control::http::{dashboard, is_direct};
use crate::control::lock;
use crate::secrets::Secrets;
use crate::web::HEALTH_CHECKS;

static SECRETS: Mutex<Option<Arc<Secrets>>> = Mutex::new(None);
static USERS: Mutex<Option<Arc<Users>>> = Mutex::new(None);

pub(crate) const NEEDS_LOGIN: &str = "this port needs a user who may call INFO (--http-login). \
    For kvorum's tools set KVORUM_USER and KVORUM_PASSWORD, or KVORUM_SECRET_FILE\n";

const WRONG_LOGIN: &str = "The user name or password is wrong.";
/// The size limit of the text of a refusal.
const REFUSAL_BYTES_MAX: usize = 4096;

/// The header with the dashboard's login, in the form of Basic authentication. It overrides `Authorization`.
const DASHBOARD_LOGIN: &str = "x-kvorum-login";

/// The header that asks for HTTP Basic authentication. In a 401 response, it means that a login is required.
/// In a 200 response, it means that a logged-in caller would see more.
pub(crate) const CHALLENGE: [(HeaderName, &str); 1] = [(
    header::WWW_AUTHENTICATE,
    "Basic realm=\"kvorum\", charset=\"UTF-8\"",
)];

/// Replaces the cluster secrets that this process authenticates with and accepts.
pub fn set_secrets(secrets: Secrets) {
    let mut present = lock(&SECRETS);
    kvorum_client::credentials::set_secret(secrets.current.clone());
    *present = Some(Arc::new(secrets));
}

pub fn secrets() -> Option<Arc<Secrets>> {
    lock(&SECRETS).clone()
}

pub(crate) fn set_users(users: Arc<Users>) {
    *lock(&USERS) = Some(users);
}

/// Middleware that demands a login for reading. Health checks and the dashboard's static files stay open, and
/// admin routes do their own check.
pub(crate) async fn require_login(request: Request, next: Next) -> Response {
    let (path, headers) = (request.uri().path(), request.headers());
    let (user, password) = login_of(headers);
    if HEALTH_CHECKS.contains(&path)
        || dashboard::serves(path)
        || path.starts_with("/api/v1/admin/")
        || proves_secret(headers, path)
        || users().is_some_and(|users| users.may_watch(&user, &password))
    {
        return next.run(request).await;
    }
    let reason = match is_browser(headers) {
        true => "This needs the login of a user who may call INFO.",
        false => NEEDS_LOGIN,
    };
    (StatusCode::UNAUTHORIZED, CHALLENGE, reason).into_response()
}

/// Answers the dashboard's form: succeeds if the request has the password of its user.
pub(crate) async fn check_login(headers: HeaderMap) -> Response {
    let (user, password) = login_of(&headers);
    match users().map(|users| users.admits(&user, &password)) {
        Some(true) => StatusCode::NO_CONTENT.into_response(),
        Some(false) => (StatusCode::UNAUTHORIZED, CHALLENGE, WRONG_LOGIN).into_response(),
        None => (StatusCode::SERVICE_UNAVAILABLE, "this node is starting\n").into_response(),
    }
}

/// Middleware that begins a demand for a login with [`WRONG_LOGIN`], if the request had a wrong one.
pub(crate) async fn name_wrong_login(request: Request, next: Next) -> Response {
    let (user, password) = login_of(request.headers());
    let is_browser = is_browser(request.headers());
    let response = next.run(request).await;
    let is_wrong = response.status() == StatusCode::UNAUTHORIZED
        && (user != b"default" || !password.is_empty())
        && users().is_some_and(|users| !users.admits(&user, &password));
    if !is_wrong {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    parts.headers.remove(header::CONTENT_LENGTH);
    let demand = to_bytes(body, REFUSAL_BYTES_MAX).await.unwrap_or_default();
    // A tool's user also needs the demand, which names the flags.
    let text = match is_browser || demand == WRONG_LOGIN {
        true => WRONG_LOGIN.to_owned(),
        false => format!("{WRONG_LOGIN} {}", String::from_utf8_lossy(&demand)),
    };
    Response::from_parts(parts, Body::from(text))
}

/// Middleware that removes the [`CHALLENGE`] from responses to browsers.
pub(crate) async fn challenge_no_browser(request: Request, next: Next) -> Response {
    let is_browser = is_browser(request.headers());
    let mut response = next.run(request).await;
    if is_browser {
        response.headers_mut().remove(header::WWW_AUTHENTICATE);
        if response.status() == StatusCode::UNAUTHORIZED {
            *response.status_mut() = StatusCode::FORBIDDEN;
        }
    }
    response
}

pub(crate) fn is_browser(headers: &HeaderMap) -> bool {
    let agent = headers.get(header::USER_AGENT);
    agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
}

/// Whether the sender of an HTTP request may see data from any keys and values in the response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Caller {
    /// The caller has proved the cluster's secret, or is a user who may read every key.
    Trusted,
    Untrusted,
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let (user, password) = login_of(&parts.headers);
        let is_reader = |users: Arc<Users>| {
            users.may_read_all(&user, &password) && !lacks_password(parts, &users, &user)
        };
        let has_secret = proves_secret(&parts.headers, parts.uri.path());
        Ok(match has_secret || users().is_some_and(is_reader) {
            true => Self::Trusted,
            false => Self::Untrusted,
        })
    }
}

/// Returns true if a request must not act as `user`, because that user has no password and the request is not
/// local. A remote web page can look local through DNS rebinding, so the request must also be direct.
pub(crate) fn lacks_password(parts: &Parts, users: &Users, user: &[u8]) -> bool {
    let from = parts.extensions.get::<ConnectInfo<SocketAddr>>();
    let is_near = from.is_some_and(|from| from.ip().to_canonical().is_loopback());
    users.admits(user, b"") && !(is_near && is_direct(&parts.uri, &parts.headers))
}

/// Returns the ACL users, once the event loop knows them.
pub(crate) fn users() -> Option<Arc<Users>> {
    lock(&USERS).clone()
}

pub(crate) fn proves_secret(headers: &HeaderMap, path: &str) -> bool {
    let proof = headers
        .get(PROOF_HEADER)
        .and_then(|value| value.to_str().ok());
    secrets().is_some_and(|secrets| auth::check(Some(&secrets), proof, path, b"").is_ok())
}

/// Returns the user and the password that a request names.
pub(crate) fn login_of(headers: &HeaderMap) -> (Vec<u8>, Vec<u8>) {
    let basic = headers
        .get(DASHBOARD_LOGIN)
        .or(headers.get(header::AUTHORIZATION))
        .and_then(|value| value.to_str().ok()?.split_once(' '));
    let basic = basic.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"));
    let login = basic.and_then(|(_, encoded)| STANDARD.decode(encoded.trim()).ok());
    let login = login.unwrap_or_default();
    let mut parts = login.splitn(2, |byte| *byte == b':');
    // As with AUTH, a login without a user name is for `default`.
    let user = parts
        .next()
        .filter(|user| !user.is_empty())
        .unwrap_or(b"default");
    (user.to_vec(), parts.next().unwrap_or_default().to_vec())
}
