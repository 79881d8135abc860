//! Jobs of MapReduce over HTTP. Their records are in the store, and what they mean is not known here: whoever
//! starts the node hands in a function that reads them.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use serde_json::Value;

use super::blocking::{BUSY, Places};
use crate::credentials::Caller;

/// Reads the jobs, or with a name that one, as JSON: `None` if there is none of this name, an error if the
/// store does not answer. It may wait for the store, on a thread for that.
pub type ReadJobs = dyn Fn(Option<&str>) -> Result<Option<String>, String> + Send + Sync;

/// Most questions at a time. They wait for each other, and each for a second if the store is away.
const QUESTIONS_MAX: usize = 8;

/// Who reads the jobs, and how many may ask him.
#[derive(Clone)]
struct Desk {
    read: Arc<ReadJobs>,
    places: Places,
}

/// The pages.
pub(crate) fn pages(read: Arc<ReadJobs>) -> Router {
    let places = Places::new(QUESTIONS_MAX);
    Router::new()
        .route("/api/v1/jobs", get(list))
        .route("/api/v1/jobs/{job}", get(one))
        .with_state(Desk { read, places })
}

async fn list(State(desk): State<Desk>, caller: Caller) -> Response {
    answer(desk, None, caller).await
}

async fn one(State(desk): State<Desk>, Path(job): Path<String>, caller: Caller) -> Response {
    answer(desk, Some(job), caller).await
}

async fn answer(desk: Desk, job: Option<String>, caller: Caller) -> Response {
    let read = move || (desk.read)(job.as_deref());
    let (status, reason) = match desk.places.run(read).await {
        Some(Ok(Some(json))) => {
            let kind = [(header::CONTENT_TYPE, "application/json")];
            let json = match caller {
                Caller::Trusted => json,
                Caller::Anonymous => redacted(&json),
            };
            return (kind, json).into_response();
        }
        Some(Ok(None)) => (StatusCode::NOT_FOUND, "there is no such job\n".to_owned()),
        Some(Err(reason)) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
        None => (StatusCode::SERVICE_UNAVAILABLE, BUSY.to_owned()),
    };
    (status, reason).into_response()
}

/// A job or a list of jobs without its errors and logs, which may quote keys and values.
fn redacted(json: &str) -> String {
    let redact = |text: Option<&mut Value>| {
        if let Some(text) = text {
            *text = "redacted: log in at /login to see this text".into();
        }
    };
    let mut page: Value = serde_json::from_str(json).unwrap_or_default();
    let jobs = match &mut page {
        Value::Array(jobs) => &mut jobs[..],
        job => std::slice::from_mut(job),
    };
    for job in jobs {
        redact(job.pointer_mut("/end/reason"));
        for log in job
            .get_mut("logs")
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            redact(log.get_mut("text"));
        }
    }
    page.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;
    use std::sync::mpsc::channel;

    #[test]
    fn errors_and_logs_are_redacted() {
        for page in [
            include_str!("../../../../../docs/api/job.json"),
            include_str!("../../../../../docs/api/jobs.json"),
        ] {
            let shown = redacted(page);
            assert!(
                page.contains("books/") && !shown.contains("books/"),
                "{shown}"
            );
            assert!(shown.contains(r#""maps":64"#), "{shown}");
        }
    }

    /// A store that does not answer until it is told to. Those who ask break off, and ask again.
    #[test]
    fn who_asks_and_goes_takes_no_more_threads() {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        let (asked, questions) = channel();
        let (answers, answered) = channel::<()>();
        let answered = Mutex::new(answered);
        let read: Arc<ReadJobs> = Arc::new(move |_: Option<&str>| {
            asked.send(()).expect("the test waits");
            // It ends when the test lets the sender go.
            let _ = answered.lock().expect("sound").recv();
            Ok(Some("[]".to_owned()))
        });
        let places = Places::new(QUESTIONS_MAX);
        let desk = Desk { read, places };
        runtime.expect("a runtime").block_on(async {
            for _ in 0..QUESTIONS_MAX {
                let question = tokio::spawn(answer(desk.clone(), None, Caller::Trusted));
                tokio::task::yield_now().await;
                question.abort();
            }
            for _ in 0..QUESTIONS_MAX {
                questions.recv().expect("it is read for nobody");
            }
            let refused = answer(desk.clone(), None, Caller::Trusted).await;
            assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
            drop(answers);
            // Places are free as soon as the threads are.
            while answer(desk.clone(), None, Caller::Trusted).await.status() != StatusCode::OK {
                std::thread::yield_now();
            }
        });
    }
}
