//! The secrets and users by which this process authenticates itself and others, shared by all its threads.
//!
//! The control thread changes the secrets, and the event loop picks them up at its next tick. The event loop
//! publishes the users, and the control thread checks logins against them.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
pub use kvorum_client::credentials::set_login;
use kvorum_front::Users;

use crate::control::http::auth::{self, PROOF_HEADER};
use crate::control::lock;
use crate::secrets::Secrets;
use crate::web::HEALTH_CHECKS;

static SECRETS: Mutex<Option<Arc<Secrets>>> = Mutex::new(None);
static USERS: Mutex<Option<Arc<Users>>> = Mutex::new(None);

pub(crate) const NEEDS_LOGIN: &str = "this port needs a user who may call INFO (--http-login). \
    For kvorum's tools set KVORUM_USER and KVORUM_PASSWORD, or KVORUM_SECRET_FILE\n";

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

/// Middleware that demands a login for reading. Health checks stay open, and admin routes do their own check.
pub(crate) async fn require_login(request: Request, next: Next) -> Response {
    let path = request.uri().path();
    if HEALTH_CHECKS.contains(&path)
        || path.starts_with("/api/v1/admin/")
        || may_read(request.headers(), path)
    {
        return next.run(request).await;
    }
    (StatusCode::UNAUTHORIZED, CHALLENGE, NEEDS_LOGIN).into_response()
}

/// Whether the sender of an HTTP request may see data from keys and values in the response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Caller {
    /// The caller has logged in or proved that it knows the cluster's secret, or else no password is set.
    Trusted,
    Anonymous,
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(match may_read(&parts.headers, parts.uri.path()) {
            true => Self::Trusted,
            false => Self::Anonymous,
        })
    }
}

/// Makes a browser ask for a login, which it then sends with the dashboard's requests.
pub(crate) async fn login_page(caller: Caller) -> Response {
    let advice = "log in as a user who may call INFO\n";
    match caller {
        Caller::Trusted => Redirect::to("./").into_response(),
        Caller::Anonymous => (StatusCode::UNAUTHORIZED, CHALLENGE, advice).into_response(),
    }
}

fn may_read(headers: &HeaderMap, path: &str) -> bool {
    let (user, password) = login_of(headers);
    proves_secret(headers, path) || users().is_some_and(|users| users.may_watch(&user, &password))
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
        .get(header::AUTHORIZATION)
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
