//! The HTTP server of nodes and routers. It runs on a thread of its own, and its clients are untrusted.
//!
//! A connection takes a file descriptor, and the log and the Redis clients need descriptors too. So there are
//! at most [`Limits::connections`]. If all are in use, the one that has waited longest for a request is
//! closed for the new one: a client that connects and sends nothing, or never ends its request, keeps no one
//! out.
//!
//! A connection with a request in progress is never closed for that. There are fewer such requests than
//! connections, so one can always be closed: beyond [`Limits::requests`] a request is refused, except for
//! health checks, which take no time. Nor can a client hold a connection by not reading: TCP times out an
//! unread response.
//!
//! Where TLS is required, a plain connection still gets the health checks: many probes know no TLS.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::extract::{ConnectInfo, Request};
use axum::http::{StatusCode, header};
use axum::middleware::from_fn;
use axum::response::{IntoResponse, Redirect, Response};
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use kvorum_tls::{Arrival, PLAIN_REFUSAL};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;

use crate::audit;
use crate::control::lock;
use crate::credentials::{challenge_no_browser, name_wrong_login, require_login};
use crate::logs::Logs;
use crate::process::DESCRIPTORS_BESIDE_CLIENTS;
use crate::sockets::accept::{
    ACCEPT_PAUSE, Bound, KEEPALIVE_IDLE, KEEPALIVE_INTERVAL, limit_undelivered, tune,
};

/// The limits on the resources that untrusted HTTP clients can use.
#[derive(Clone, Copy, Debug)]
struct Limits {
    connections: usize,
    /// The maximum number of requests in progress, including event streams; fewer than `connections`.
    requests: usize,
    /// The timeout for an idle connection, and for receiving a request's headers and its body. Its value
    /// differs from common polling intervals. Otherwise a poller would often find its connection just closed.
    timeout: Duration,
    /// How long a response may stay unread.
    unread: Duration,
}

const LIMITS: Limits = Limits {
    connections: 128,
    requests: 96,
    timeout: Duration::from_secs(22),
    unread: Duration::from_secs(10),
};
const _: () = assert!(LIMITS.requests < LIMITS.connections);
const _: () = assert!(2 * LIMITS.connections as u64 <= DESCRIPTORS_BESIDE_CLIENTS);

/// Longest body of a request.
const BODY_BYTES_MAX: usize = 1 << 20;
/// The paths that are served even when the request limit is reached.
pub(crate) const HEALTH_CHECKS: [&str; 2] = ["/healthz", "/readyz"];

pub(crate) fn guarded(pages: Router, needs_login: bool) -> Router {
    let pages = match needs_login {
        true => pages.layer(from_fn(require_login)),
        false => pages,
    };
    pages
        .layer(from_fn(name_wrong_login))
        .layer(from_fn(audit::watch))
        .layer(from_fn(challenge_no_browser))
}

/// Starts the control thread, which serves `pages` and runs the future `beside` concurrently.
pub(crate) fn start(
    bound: Bound,
    pages: Router,
    logs: Logs,
    beside: impl Future<Output = ()> + Send + 'static,
) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let run = move || {
        let error = runtime.block_on(async {
            match bound.listen() {
                Ok(listener) => {
                    tokio::spawn(beside);
                    serve(listener, pages, LIMITS).await
                }
                Err(error) => error,
            }
        });
        // Exit, since the process could not be monitored without health checks and metrics.
        tracing::error!("the HTTP interface failed: {error}");
        logs.flush();
        std::process::exit(1);
    };
    crate::threads::spawn("kvorum-control", run)
}

/// Since when a connection has waited for a request; `None` while a request is in progress.
type Waiting = Arc<Mutex<Option<Instant>>>;

/// An open connection, as the accept loop tracks it.
struct Visit {
    waiting: Waiting,
    task: JoinHandle<()>,
}

async fn serve(listener: TcpListener, pages: Router, limits: Limits) -> ! {
    let requests = Arc::new(Semaphore::new(limits.requests));
    let mut visits: Vec<Visit> = Vec::new();
    loop {
        let (stream, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!("cannot accept an HTTP connection: {error}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        visits.retain(|visit| !visit.task.is_finished());
        if visits.len() >= limits.connections {
            make_room(&mut visits).await;
        }
        let waiting = Waiting::new(Mutex::new(Some(Instant::now())));
        let visitor = Visitor {
            from,
            limits,
            waiting: waiting.clone(),
            requests: requests.clone(),
            lacks_tls: false,
        };
        let task = tokio::spawn(attend(stream, pages.clone(), visitor));
        visits.push(Visit { waiting, task });
    }
}

/// Closes the connection that has waited longest for a request.
async fn make_room(visits: &mut Vec<Visit>) {
    let waiting = visits.iter().enumerate();
    let waiting = waiting.filter_map(|(at, visit)| Some(((*lock(&visit.waiting))?, at)));
    if let Some((_, at)) = waiting.min() {
        let visit = visits.swap_remove(at);
        visit.task.abort();
        // Wait for the aborted task, since only then is its socket's file descriptor closed.
        let _ = visit.task.await;
    }
}

/// The state of one HTTP connection that the handlers of its requests need.
#[derive(Clone)]
struct Visitor {
    from: SocketAddr,
    limits: Limits,
    waiting: Waiting,
    requests: Arc<Semaphore>,
    /// The connection is plain, and TLS is required.
    lacks_tls: bool,
}

async fn attend(stream: TcpStream, pages: Router, mut visitor: Visitor) {
    tune(&stream, KEEPALIVE_IDLE, KEEPALIVE_INTERVAL);
    limit_undelivered(&stream, visitor.limits.unread);
    let timeout = visitor.limits.timeout;
    let accepting = kvorum_tls::of_process().accept(stream);
    let Ok(Ok(arrival)) = tokio::time::timeout(timeout, accepting).await else {
        return;
    };
    visitor.lacks_tls = matches!(arrival, Arrival::Forbidden(_));
    let (Arrival::Allowed(stream) | Arrival::Forbidden(stream)) = arrival;
    let answer = service_fn(move |request| answer(pages.clone(), visitor.clone(), request));
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(timeout)
        .serve_connection(TokioIo::new(stream), answer);
    // Ignore errors: a client that disconnects harms no one else.
    let _ = served.await;
}

/// Answers a request once its body has arrived. Until then the connection counts as idle, and may be evicted.
async fn answer(
    pages: Router,
    visitor: Visitor,
    request: Request<Incoming>,
) -> Result<Response, Infallible> {
    let (mut parts, body) = request.into_parts();
    let body = to_bytes(Body::new(body), BODY_BYTES_MAX);
    let Ok(Ok(body)) = tokio::time::timeout(visitor.limits.timeout, body).await else {
        let reason = "the request has more than 1 MiB, or does not arrive\n";
        return Ok((StatusCode::BAD_REQUEST, reason).into_response());
    };
    let is_health_check = HEALTH_CHECKS.contains(&parts.uri.path());
    parts.extensions.insert(ConnectInfo(visitor.from));
    let request = Request::from_parts(parts, Body::from(body));
    let pages = TowerToHyperService::new(pages);
    if is_health_check {
        return pages.call(request).await;
    }
    if visitor.lacks_tls {
        return Ok(refuse_plain(&request));
    }
    let Some(work) = Work::begin(visitor) else {
        let reason = "too much is asked of this process at once: try again\n";
        return Ok((StatusCode::SERVICE_UNAVAILABLE, reason).into_response());
    };
    let answer = pages.call(request).await?;
    Ok(answer.map(|body| Body::new(Answer { body, _work: work })))
}

/// Answers a plain HTTP request where TLS is required: a redirect for the dashboard, otherwise an error.
fn refuse_plain(request: &Request) -> Response {
    let host = request.headers().get(header::HOST);
    match host.and_then(|host| host.to_str().ok()) {
        Some(host) if request.uri().path() == "/" => {
            Redirect::temporary(&format!("https://{host}/")).into_response()
        }
        _ => (StatusCode::FORBIDDEN, format!("{PLAIN_REFUSAL}\n")).into_response(),
    }
}

/// A request in progress. It holds a permit until its response is sent.
struct Work {
    waiting: Waiting,
    _permit: OwnedSemaphorePermit,
}

impl Work {
    /// Takes a permit for a request. Returns `None` if the request limit is reached.
    fn begin(visitor: Visitor) -> Option<Self> {
        let permit = visitor.requests.try_acquire_owned().ok()?;
        *lock(&visitor.waiting) = None;
        Some(Self {
            waiting: visitor.waiting,
            _permit: permit,
        })
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        *lock(&self.waiting) = Some(Instant::now());
    }
}

/// A response body. Until it is dropped, its request counts against the limit on concurrent requests.
struct Answer {
    body: Body,
    _work: Work,
}

impl HttpBody for Answer {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests;
