//! Tests of the HTTP server's resource limits, over real sockets.

use axum::routing::{get, post};
use futures_util::stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Notify, mpsc};

use super::*;

/// Longer than any test waits for what should happen.
const LONG: Duration = Duration::from_secs(60);

const FEW: Limits = Limits {
    connections: 4,
    requests: 3,
    timeout: LONG,
    unread: LONG,
};

fn on_a_runtime<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let within = async { tokio::time::timeout(LONG, test).await };
    runtime
        .expect("a runtime")
        .block_on(within)
        .expect("in time")
}

/// Serves these pages and one for health checks.
async fn house(pages: Router, limits: Limits) -> SocketAddr {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("bound");
    let address = listener.local_addr().expect("an address");
    let pages = pages.route("/healthz", get(|| async { "well" }));
    tokio::spawn(serve(listener, pages, limits));
    address
}

async fn send(house: SocketAddr, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(house).await.expect("connected");
    stream.write_all(text.as_bytes()).await.expect("sent");
    stream
}

/// Reads everything until the connection ends, however it ends.
async fn rest(mut stream: TcpStream) -> String {
    let mut text = Vec::new();
    let _ = stream.read_to_end(&mut text).await;
    String::from_utf8_lossy(&text).into_owned()
}

async fn ask(house: SocketAddr, path: &str) -> String {
    let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
    rest(send(house, &request).await).await
}

#[test]
fn who_asks_for_nothing_keeps_nobody_out() {
    on_a_runtime(async {
        let pages = Router::new().route("/orders", post(|| async { "done" }));
        let house = house(pages, FEW).await;
        let half = "POST /orders HTTP/1.1\r\nhost: x\r\ncontent-length: 9\r\n\r\nhalf";
        let mut idle = Vec::new();
        for text in ["", "GET / HT", half].into_iter().cycle().take(12) {
            idle.push(send(house, text).await);
        }
        assert!(ask(house, "/healthz").await.ends_with("well"));
        // All but the last few idle connections were closed.
        for stream in idle.into_iter().take(12 - FEW.connections) {
            assert_eq!(rest(stream).await, "");
        }
    });
}

#[test]
fn what_is_worked_on_is_finished_and_there_is_a_bound_to_it() {
    on_a_runtime(async {
        let (begun, go_on) = (Arc::new(Semaphore::new(0)), Arc::new(Notify::new()));
        let (seen, goes_on) = (begun.clone(), go_on.clone());
        let work = move || async move {
            let go_on = goes_on.notified();
            seen.add_permits(1);
            go_on.await;
            "done"
        };
        let house = house(Router::new().route("/work", get(work)), FEW).await;
        let request = "GET /work HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
        let mut working = Vec::new();
        for _ in 0..FEW.requests {
            working.push(send(house, request).await);
        }
        let all = begun.acquire_many(FEW.requests as u32).await;
        all.expect("all are worked on").forget();
        assert!(ask(house, "/work").await.starts_with("HTTP/1.1 503"));
        for _ in 0..2 * FEW.connections {
            assert!(ask(house, "/healthz").await.ends_with("well"));
        }
        go_on.notify_waiters();
        for stream in working {
            assert!(rest(stream).await.ends_with("done"));
        }
        // There is room again.
        let again = send(house, request).await;
        begun.acquire().await.expect("it is worked on").forget();
        go_on.notify_waiters();
        assert!(rest(again).await.ends_with("done"));
    });
}

#[test]
fn a_connection_that_asks_for_nothing_is_closed_after_a_while() {
    on_a_runtime(async {
        let limits = Limits {
            timeout: Duration::from_millis(50),
            ..FEW
        };
        let house = house(Router::new(), limits).await;
        rest(send(house, "").await).await;
        rest(send(house, "GET /healthz HT").await).await;
        let answered = send(house, "GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n").await;
        assert!(rest(answered).await.ends_with("well"));
        let half = "POST /healthz HTTP/1.1\r\nhost: x\r\ncontent-length: 9\r\n\r\nhalf";
        let refused = rest(send(house, half).await).await;
        assert!(refused.starts_with("HTTP/1.1 400"), "{refused}");
    });
}

#[test]
fn who_does_not_read_his_answer_loses_it() {
    on_a_runtime(async {
        let (watched, mut gone) = mpsc::channel::<()>(1);
        let watched = Arc::new(Mutex::new(Some(watched)));
        let endless = move || async move {
            let watched = lock(&watched).take();
            let chunks = stream::repeat_with(move || {
                let _ = &watched;
                Ok::<_, Infallible>(Bytes::from_static(&[0; 4096]))
            });
            Body::from_stream(chunks)
        };
        let limits = Limits {
            unread: Duration::from_millis(200),
            ..FEW
        };
        let house = house(Router::new().route("/endless", get(endless)), limits).await;
        let deaf = send(house, "GET /endless HTTP/1.1\r\nhost: x\r\n\r\n").await;
        assert_eq!(gone.recv().await, None, "the answer is dropped");
        drop(deaf);
    });
}
