//! The reports of MapReduce jobs that read or write this cluster's keys.
//!
//! Such a job may have no record in the cluster. Writing one would change the keys that the job reads, and
//! fail for a user who may only read. So the job posts its state to one node, every second and at its end
//! (`crates/mapreduce/src/keys/reporter.rs`). A node that is asked for the jobs first fetches the reports of
//! all others. It keeps those of finished jobs in the file `JOBS`, which nothing else depends on.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Refusal;
use super::viewer::Viewer;
use crate::control::discovery::query::{Question, query_all};
use crate::control::http::auth::unix_ms;
use crate::control::{ControlState, http, lock};
use crate::credentials::Caller;
use crate::disk::replace_file;

pub(super) const PATH: &str = "/api/v1/admin/job-reports";
const FILE: &str = "JOBS";
/// The maximum number of reports that a node keeps. It forgets the oldest.
const REPORTS_MAX: usize = 100;
/// The size limit of a report. A larger one is refused.
const REPORT_BYTES_MAX: usize = 64 << 10;
/// A running job counts as failed after this time without a report.
const SILENT_MS: u64 = 15_000;
/// The minimum time between two fetches of the other nodes' reports.
const AGE: Duration = Duration::from_secs(1);

/// The last report of one job.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Report {
    /// When a node received the report, in Unix milliseconds.
    received_ms: u64,
    /// An element of `/api/v1/jobs`.
    job: Value,
}

#[derive(Default, Debug)]
pub(crate) struct JobReports {
    by_name: Mutex<BTreeMap<String, Report>>,
    /// True if a job has ended since the file was written.
    is_unsaved: AtomicBool,
    /// When the other nodes' reports were last fetched.
    fetched: tokio::sync::Mutex<Option<Instant>>,
}

impl Report {
    fn has_ended(&self) -> bool {
        !self.job["end"].is_null()
    }

    fn shown(self, now_ms: u64) -> Value {
        let is_lost = !self.has_ended() && now_ms.saturating_sub(self.received_ms) > SILENT_MS;
        let mut job = self.job;
        if is_lost {
            let reason = "The job's process was stopped, or cannot reach the cluster.";
            job["state"] = json!("failed");
            job["end"] = json!({"state": "failed", "reason": reason});
        }
        job
    }
}

impl JobReports {
    fn learn(&self, reports: impl IntoIterator<Item = Report>) {
        let mut known = lock(&self.by_name);
        let rank = |report: &Report| (report.has_ended(), report.received_ms);
        let mut ended = Vec::new();
        for report in reports {
            let Some(name) = report.job["job"].as_str().map(str::to_owned) else {
                continue;
            };
            if known.get(&name).is_none_or(|old| rank(old) < rank(&report)) {
                ended.extend(report.has_ended().then(|| name.clone()));
                known.insert(name, report);
            }
        }
        while known.len() > REPORTS_MAX {
            let oldest = known.iter().min_by_key(|(_, report)| report.received_ms);
            let oldest = oldest.map(|(name, _)| name.clone()).unwrap_or_default();
            known.remove(&oldest);
        }
        let has_news = ended.iter().any(|name| known.contains_key(name));
        self.is_unsaved.fetch_or(has_news, Ordering::Relaxed);
    }

    fn all(&self) -> Vec<Report> {
        lock(&self.by_name).values().cloned().collect()
    }

    pub(crate) fn load(&self, dir: &Path) {
        let text = std::fs::read(dir.join(FILE)).unwrap_or_default();
        self.learn(serde_json::from_slice::<Vec<Report>>(&text).unwrap_or_default());
        self.is_unsaved.store(false, Ordering::Relaxed);
    }

    pub(crate) fn maybe_save(&self, dir: &Path) {
        if self.is_unsaved.swap(false, Ordering::Relaxed)
            && let Err(error) =
                replace_file(&dir.join(FILE), json!(self.all()).to_string().as_bytes())
        {
            tracing::warn!("cannot save the reports of jobs: {error}");
        }
    }
}

/// Takes a job's report, from any user who can log in.
pub(super) async fn receive(viewer: Viewer, Json(job): Json<Value>) -> Result<Json<()>, Refusal> {
    if !job["job"].is_string() || job.to_string().len() > REPORT_BYTES_MAX {
        let reason = format!("a report names its job, and has at most {REPORT_BYTES_MAX} bytes\n");
        return Err((StatusCode::BAD_REQUEST, reason));
    }
    let received_ms = unix_ms();
    viewer
        .shared
        .job_reports
        .learn([Report { received_ms, job }]);
    Ok(Json(()))
}

pub(super) async fn for_other_node(
    State(shared): State<Arc<ControlState>>,
    caller: Caller,
) -> Result<Json<Vec<Report>>, StatusCode> {
    match caller {
        Caller::Trusted => Ok(Json(shared.job_reports.all())),
        Caller::Untrusted => Err(StatusCode::FORBIDDEN),
    }
}

impl ControlState {
    /// Returns the jobs that have reported to this node, or to one that answers.
    pub(crate) async fn reported_jobs(&self) -> Vec<Value> {
        let reports = &self.job_reports;
        let mut fetched = reports.fetched.lock().await;
        if fetched.is_none_or(|when| when.elapsed() >= AGE) {
            let question = Question {
                path: PATH,
                bytes_max: (2 * REPORTS_MAX * REPORT_BYTES_MAX) as u64,
                takes_any_name: false,
            };
            let others = self.http_of_others(&http::process_status(self).await);
            let answers = query_all::<Vec<Report>>(others, question).await;
            reports.learn(answers.into_iter().flat_map(|(_, answer)| answer).flatten());
            *fetched = Some(Instant::now());
        }
        let (all, now_ms) = (reports.all().into_iter(), unix_ms());
        all.map(|report| report.shown(now_ms)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(name: &str, received_ms: u64, state: &str) -> Report {
        let end = (state != "running").then(|| json!({"state": state}));
        let job = json!({"job": name, "state": state, "end": end});
        Report { received_ms, job }
    }

    #[test]
    fn an_end_is_final_and_a_silent_job_has_failed() {
        let reports = JobReports::default();
        reports.learn([
            report("a", 5, "succeeded"),
            report("a", 9, "running"),
            report("b", 9, "running"),
            report("b", 1, "running"),
            report("c", 1, "running"),
        ]);
        let jobs = reports.all().into_iter();
        let states = jobs.map(|report| report.shown(SILENT_MS + 8)["state"].clone());
        assert_eq!(Vec::from_iter(states), ["succeeded", "running", "failed"]);
    }

    #[test]
    fn the_oldest_reports_are_forgotten() {
        let reports = JobReports::default();
        reports.learn((0..150).map(|at| report(&at.to_string(), at, "failed")));
        let times = reports.all().into_iter().map(|report| report.received_ms);
        assert_eq!(times.min(), Some(50));
    }
}
