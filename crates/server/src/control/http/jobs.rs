//! MapReduce jobs over HTTP. This crate does not know the format of their records in the store, so the code
//! that starts the node passes in a function that reads them.
//!
//! The records are keys, and their commands, paths, counters and logs may quote secrets and data. So they are
//! shown only to callers who may read every key.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

use super::blocking::{BUSY, Permits};
use crate::credentials::{CHALLENGE, Caller};

/// Reads all MapReduce jobs, or the named one, as JSON: `None` for an unknown name, an error if the cluster
/// does not answer. The function runs on a separate thread and may block.
pub type ReadJobs = dyn Fn(Option<&str>) -> Result<Option<String>, String> + Send + Sync;

/// The maximum number of pending HTTP requests about MapReduce jobs. They run one at a time, and each takes a
/// second if the cluster is down.
const QUESTIONS_MAX: usize = 8;

const NEEDS_READER: &str = "Jobs need the login of a user who may read all keys. Without a password, they \
    are shown only on the node's own machine, at 127.0.0.1 or localhost.\n";

/// The callback that answers HTTP requests about MapReduce jobs, and the limit on pending requests.
#[derive(Clone)]
struct JobReader {
    read: Arc<ReadJobs>,
    permits: Permits,
}

pub(crate) fn pages(read: Arc<ReadJobs>) -> Router {
    let permits = Permits::new(QUESTIONS_MAX);
    Router::new()
        .route("/api/v1/jobs", get(list))
        .route("/api/v1/jobs/{job}", get(one))
        .with_state(JobReader { read, permits })
}

async fn list(State(reader): State<JobReader>, caller: Caller) -> Response {
    answer(reader, None, caller).await
}

async fn one(State(reader): State<JobReader>, Path(job): Path<String>, caller: Caller) -> Response {
    answer(reader, Some(job), caller).await
}

async fn answer(reader: JobReader, job: Option<String>, caller: Caller) -> Response {
    if caller == Caller::Untrusted {
        return (StatusCode::UNAUTHORIZED, CHALLENGE, NEEDS_READER).into_response();
    }
    let read = move || (reader.read)(job.as_deref());
    let (status, reason) = match reader.permits.run(read).await {
        Some(Ok(Some(json))) => {
            let kind = [(header::CONTENT_TYPE, "application/json")];
            return (kind, json).into_response();
        }
        Some(Ok(None)) => (StatusCode::NOT_FOUND, "there is no such job\n".to_owned()),
        Some(Err(reason)) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
        None => (StatusCode::SERVICE_UNAVAILABLE, BUSY.to_owned()),
    };
    (status, reason).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;
    use std::sync::mpsc::channel;

    /// Reading the jobs blocks until the test releases it. Clients disconnect and retry meanwhile.
    #[test]
    fn who_asks_and_goes_takes_no_more_threads() {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        let (asked, questions) = channel();
        let (answers, answered) = channel::<()>();
        let answered = Mutex::new(answered);
        let read: Arc<ReadJobs> = Arc::new(move |_: Option<&str>| {
            asked.send(()).expect("the test waits");
            // Returns when the test drops the sender.
            let _ = answered.lock().expect("sound").recv();
            Ok(Some("[]".to_owned()))
        });
        let permits = Permits::new(QUESTIONS_MAX);
        let reader = JobReader { read, permits };
        runtime.expect("a runtime").block_on(async {
            for _ in 0..QUESTIONS_MAX {
                let question = tokio::spawn(answer(reader.clone(), None, Caller::Trusted));
                tokio::task::yield_now().await;
                question.abort();
            }
            for _ in 0..QUESTIONS_MAX {
                questions.recv().expect("it is read for nobody");
            }
            let refused = answer(reader.clone(), None, Caller::Trusted).await;
            assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
            drop(answers);
            // The permits are released when the threads finish.
            while answer(reader.clone(), None, Caller::Trusted).await.status() != StatusCode::OK {
                std::thread::yield_now();
            }
        });
    }
}
