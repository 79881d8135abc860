//! The caller of a page that shows keys, and commands in that caller's name.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use kvorum_front::Users;
use kvorum_resp::answer::{Elements, Scanner};
use kvorum_resp::request::put_args;
use tokio::sync::oneshot;

use super::{Refusal, escaped, unavailable};
use crate::control::ControlState;
use crate::credentials::{self, CHALLENGE};
use crate::mail::Mail;
use crate::sockets::internal::Pipeline;

const NEEDS_LOGIN: &str = "This needs a login with a user's name and password.";
const NEEDS_PASSWORD: &str = "Without a password, keys are shown only on the node's own machine, at \
    127.0.0.1 or localhost. Log in as a user who has a password.";
const FOR_TOOLS: &str = " kvorum ctl takes --user and --password, or --secret-file.\n";
pub(super) const NOT_RUNNING: &str = "this node is starting or stopping: try another\n";

/// A caller's permissions. A caller with the cluster's secret has no user, and all permissions.
#[derive(Clone)]
pub(super) struct Permissions {
    pub(super) users: Arc<Users>,
    pub(super) user: Option<Vec<u8>>,
}

impl Permissions {
    /// Returns true if the user's ACL permits this request, which has real key names as arguments.
    pub(super) fn allow(&self, request: &[&[u8]]) -> bool {
        self.user
            .as_ref()
            .is_none_or(|user| self.users.allows(user, request))
    }
}

/// An HTTP caller who has logged in to view keys and values.
pub(super) struct Viewer {
    pub(super) shared: Arc<ControlState>,
    pub(super) permissions: Permissions,
    password: Vec<u8>,
    from: SocketAddr,
}

impl FromRequestParts<Arc<ControlState>> for Viewer {
    type Rejection = Response;

    async fn from_request_parts(
        parts: &mut Parts,
        shared: &Arc<ControlState>,
    ) -> Result<Self, Response> {
        let connection = ConnectInfo::<SocketAddr>::from_request_parts(parts, shared).await;
        let ConnectInfo(from) = connection.map_err(IntoResponse::into_response)?;
        let users = credentials::users().ok_or_else(|| unavailable(NOT_RUNNING).into_response())?;
        let (user, password) = credentials::login_of(&parts.headers);
        let user = (!credentials::proves_secret(&parts.headers, parts.uri.path())).then_some(user);
        match &user {
            Some(user) if !users.admits(user, &password) => Err(demand_login(parts, NEEDS_LOGIN)),
            Some(user) if credentials::lacks_password(parts, &users, user) => {
                Err(demand_login(parts, NEEDS_PASSWORD))
            }
            _ => Ok(Self {
                shared: shared.clone(),
                permissions: Permissions { users, user },
                password,
                from,
            }),
        }
    }
}

fn demand_login(parts: &Parts, reason: &str) -> Response {
    let advice = match credentials::is_browser(&parts.headers) {
        true => "",
        false => FOR_TOOLS,
    };
    (
        StatusCode::UNAUTHORIZED,
        CHALLENGE,
        [reason, advice].concat(),
    )
        .into_response()
}

impl Viewer {
    /// Runs commands in a database, and gives a reply for each.
    pub(super) async fn query(
        &self,
        database: u8,
        commands: &[Vec<&[u8]>],
    ) -> Result<Vec<Vec<u8>>, Refusal> {
        let number = database.to_string();
        let login = self
            .permissions
            .user
            .as_ref()
            .map(|user| vec![&b"AUTH"[..], user, &self.password]);
        let select = (database != 0).then(|| vec![b"SELECT", number.as_bytes()]);
        let setup = Vec::from_iter(login.into_iter().chain(select));
        let mut requests = Vec::new();
        for args in setup.iter().chain(commands) {
            put_args(&mut requests, args);
        }
        let (reply_to, replied) = oneshot::channel();
        let (address, is_trusted) = (self.from.to_string(), self.permissions.user.is_none());
        self.shared.mail(Mail::Pipeline(Pipeline {
            address,
            is_trusted,
            requests,
            reply_to,
        }));
        let bytes = replied.await.map_err(|_| unavailable(NOT_RUNNING))?;
        let (mut rest, mut replies) = (&bytes[..], Vec::new());
        while let Ok(Some(len)) = Scanner::default().advance(rest) {
            replies.extend(rest.split_off(..len).map(<[u8]>::to_vec));
        }
        if replies.len() != setup.len() + commands.len() {
            return Err(unavailable(
                "the reply is too large to show, or the node is stopping\n",
            ));
        }
        for reply in replies.drain(..setup.len()) {
            value(&reply)?;
        }
        Ok(replies)
    }

    pub(super) async fn read<T>(
        &self,
        database: u8,
        command: &[&[u8]],
        read: impl FnOnce(&mut Elements<'_>) -> Option<T>,
    ) -> Result<T, Refusal> {
        let replies = self.query(database, &[command.to_vec()]).await?;
        read(&mut value(&replies[0])?).ok_or_else(|| unavailable("the reply is not understood\n"))
    }
}

/// Returns the elements of a RESP reply, or converts an error reply to an HTTP error.
pub(super) fn value(reply: &[u8]) -> Result<Elements<'_>, Refusal> {
    let Some(error) = reply.strip_prefix(b"-") else {
        return Ok(Elements::new(reply));
    };
    let status = match error.split(|byte| *byte == b' ').next() {
        Some(b"NOPERM" | b"WRONGPASS") => StatusCode::FORBIDDEN,
        Some(b"ERR" | b"WRONGTYPE") => StatusCode::BAD_REQUEST,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    Err((status, escaped(error.trim_ascii_end()) + "\n"))
}

/// Reads a RESP array, calling `read` for each of its elements.
pub(super) fn each<'a, T>(
    elements: &mut Elements<'a>,
    read: impl Fn(&mut Elements<'a>) -> Option<T>,
) -> Option<Vec<T>> {
    (0..elements.array()?).map(|_| read(elements)).collect()
}
