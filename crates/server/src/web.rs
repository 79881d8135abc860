//! HTTP as nodes and routers serve it: on a thread of its own, and for whoever reaches the port.
//!
//! A connection takes a descriptor, of which the log needs one for its next segment, and clients theirs. So
//! there are at most [`Limits::connections`]. If all are taken, the one that has waited longest for a request
//! is closed for the new one: who connects and says nothing, or never ends his request, keeps nobody out.
//!
//! What is worked on is not closed for that. There is less of it than of connections, so that one can always
//! be closed: beyond [`Limits::requests`] a request is refused, but for health checks, which take no time.
//! Nor does anybody hold a place by not reading: TCP gives up an answer that is not taken.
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

use crate::control::lock;
use crate::logs::Logs;
use crate::process::DESCRIPTORS_BESIDE_CLIENTS;
use crate::sockets::accept::{
    ACCEPT_PAUSE, Bound, KEEPALIVE_IDLE, KEEPALIVE_INTERVAL, limit_undelivered, tune,
};

/// What strangers can take.
#[derive(Clone, Copy, Debug)]
struct Limits {
    /// Most connections at a time.
    connections: usize,
    /// Most requests that are worked on at a time, event streams among them; fewer than connections.
    requests: usize,
    /// How long a connection is kept that asks for nothing, and how long the head of a request may take to
    /// arrive, and its body. Not a time after which programs like to ask again: they would find it closed.
    patience: Duration,
    /// How long an answer may lie unread.
    unread: Duration,
}

const LIMITS: Limits = Limits {
    connections: 128,
    requests: 96,
    patience: Duration::from_secs(22),
    unread: Duration::from_secs(10),
};
const _: () = assert!(LIMITS.requests < LIMITS.connections);
const _: () = assert!(2 * LIMITS.connections as u64 <= DESCRIPTORS_BESIDE_CLIENTS);

/// Longest body of a request.
const BODY_BYTES_MAX: usize = 1 << 20;
/// Pages that answer however much else is asked.
pub(crate) const HEALTH_CHECKS: [&str; 2] = ["/healthz", "/readyz"];

/// The pages, behind a login if the operator wants that.
pub(crate) fn guarded(pages: Router, needs_login: bool) -> Router {
    match needs_login {
        true => pages.layer(axum::middleware::from_fn(crate::credentials::require_login)),
        false => pages,
    }
}

/// Starts the control thread: it serves these pages, and runs `beside`.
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
        // Without health and metrics nobody would know how the process does.
        tracing::error!("the HTTP interface failed: {error}");
        logs.flush();
        std::process::exit(1);
    };
    crate::threads::spawn("kvorum-control", run)
}

/// Since when a connection has waited for a request; nothing while one is worked on.
type Waiting = Arc<Mutex<Option<Instant>>>;

/// A connection, as the one who takes them sees it.
struct Visit {
    waiting: Waiting,
    task: JoinHandle<()>,
}

/// Takes connections for ever.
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
        // The descriptor is free when the task has ended.
        let _ = visit.task.await;
    }
}

/// Who has connected, as his requests see it.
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
    let patience = visitor.limits.patience;
    let accepting = kvorum_tls::of_process().accept(stream);
    let Ok(Ok(arrival)) = tokio::time::timeout(patience, accepting).await else {
        return;
    };
    visitor.lacks_tls = matches!(arrival, Arrival::Forbidden(_));
    let (Arrival::Allowed(stream) | Arrival::Forbidden(stream)) = arrival;
    let answer = service_fn(move |request| answer(pages.clone(), visitor.clone(), request));
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(patience)
        .serve_connection(TokioIo::new(stream), answer);
    // Who breaks off harms nobody else.
    let _ = served.await;
}

/// Answers a request once all of it has arrived: until then the connection still waits.
async fn answer(
    pages: Router,
    visitor: Visitor,
    request: Request<Incoming>,
) -> Result<Response, Infallible> {
    let (mut parts, body) = request.into_parts();
    let body = to_bytes(Body::new(body), BODY_BYTES_MAX);
    let Ok(Ok(body)) = tokio::time::timeout(visitor.limits.patience, body).await else {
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

/// Leads a browser to the encrypted dashboard, and tells everybody else what to do.
fn refuse_plain(request: &Request) -> Response {
    let host = request.headers().get(header::HOST);
    match host.and_then(|host| host.to_str().ok()) {
        Some(host) if request.uri().path() == "/" => {
            Redirect::temporary(&format!("https://{host}/")).into_response()
        }
        _ => (StatusCode::FORBIDDEN, format!("{PLAIN_REFUSAL}\n")).into_response(),
    }
}

/// A request that is worked on, until its answer is on its way.
struct Work {
    waiting: Waiting,
    _place: OwnedSemaphorePermit,
}

impl Work {
    /// Begins with one, if there is room.
    fn begin(visitor: Visitor) -> Option<Self> {
        let place = visitor.requests.try_acquire_owned().ok()?;
        *lock(&visitor.waiting) = None;
        Some(Self {
            waiting: visitor.waiting,
            _place: place,
        })
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        *lock(&self.waiting) = Some(Instant::now());
    }
}

/// The body of an answer: while it lasts the request is worked on.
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
