//! MapReduce jobs over HTTP. This crate does not know the format of their records in the store, so the code
//! that starts the node passes in a function that reads them. The list also has the jobs that only report to
//! the nodes (`data/job_reports.rs`).
//!
//! The records are keys, and their commands, paths, counters and logs may quote secrets and data. So they are
//! shown only to callers who may read every key.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use super::blocking::{BUSY, Permits};
use crate::control::ControlState;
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

type App = State<(Arc<ControlState>, JobReader)>;

pub(crate) fn pages(shared: Arc<ControlState>, read: Arc<ReadJobs>) -> Router {
    let permits = Permits::new(QUESTIONS_MAX);
    Router::new()
        .route("/api/v1/jobs", get(list))
        .route("/api/v1/jobs/{job}", get(one))
        .with_state((shared, JobReader { read, permits }))
}

/// Lists the jobs, oldest first. A job's record in the store overrides its report.
async fn list(State((shared, reader)): App, caller: Caller) -> Result<Response, Refusal> {
    // The records are passed on as text, since parsing can change the last digit of a fraction.
    let records: Vec<Box<RawValue>> = stored(reader, None, caller).await?.unwrap_or_default();
    let reports = shared.reported_jobs().await;
    let reports = reports.iter().filter_map(|job| to_raw_value(job).ok());
    let (mut jobs, mut names) = (Vec::new(), BTreeSet::new());
    for text in records.into_iter().chain(reports) {
        let job: Value = serde_json::from_str(text.get()).unwrap_or_default();
        if names.insert(job["job"].to_string()) {
            jobs.push((job["standing"]["began_ms"].as_u64(), text));
        }
    }
    jobs.sort_by_key(|(began_ms, _)| *began_ms);
    Ok(Json(Vec::from_iter(jobs.into_iter().map(|(_, text)| text))).into_response())
}

async fn one(
    State((shared, reader)): App,
    Path(name): Path<String>,
    caller: Caller,
) -> Result<Response, Refusal> {
    if let Some(job) = stored::<Box<RawValue>>(reader, Some(name.clone()), caller).await? {
        return Ok(Json(job).into_response());
    }
    let mut reports = shared.reported_jobs().await.into_iter();
    let job = reports.find(|job| job["job"] == *name);
    Ok(Json(job.ok_or(Refusal::NoSuchJob)?).into_response())
}

#[derive(PartialEq, Eq, Debug)]
enum Refusal {
    NeedsReader,
    NoSuchJob,
    Unavailable(String),
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        match self {
            Self::NeedsReader => {
                (StatusCode::UNAUTHORIZED, CHALLENGE, NEEDS_READER).into_response()
            }
            Self::NoSuchJob => (StatusCode::NOT_FOUND, "there is no such job\n").into_response(),
            Self::Unavailable(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason).into_response(),
        }
    }
}

/// Reads the records of all jobs, or of the named one, from the store.
async fn stored<T: DeserializeOwned>(
    reader: JobReader,
    job: Option<String>,
    caller: Caller,
) -> Result<Option<T>, Refusal> {
    if caller == Caller::Untrusted {
        return Err(Refusal::NeedsReader);
    }
    let read = reader.permits.run(move || (reader.read)(job.as_deref()));
    let json = read
        .await
        .ok_or_else(|| Refusal::Unavailable(BUSY.to_owned()))?;
    let json = json.map_err(|reason| Refusal::Unavailable(format!("{reason}\n")))?;
    Ok(json.and_then(|json| serde_json::from_str(&json).ok()))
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
        let ask = || stored::<Value>(reader.clone(), None, Caller::Trusted);
        runtime.expect("a runtime").block_on(async {
            for _ in 0..QUESTIONS_MAX {
                let question = tokio::spawn(ask());
                tokio::task::yield_now().await;
                question.abort();
            }
            for _ in 0..QUESTIONS_MAX {
                questions.recv().expect("it is read for nobody");
            }
            assert_eq!(ask().await, Err(Refusal::Unavailable(BUSY.to_owned())));
            drop(answers);
            // The permits are released when the threads finish.
            while ask().await.is_err() {
                std::thread::yield_now();
            }
        });
    }
}
