//! Reports a job's progress to the clusters whose keys it reads or writes, for their dashboards.
//!
//! The reports go to a node's HTTP port, and change no key. No result depends on them, so they are sent from
//! threads of their own, and their failures are ignored.

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use kvorum_client::ports::STATUS_PATH;
use kvorum_client::{api, credentials};
use serde::de::IgnoredAny;

use super::view::part_of;
use super::{look, open};
use crate::input::split::Split;
use crate::job::Job;
use crate::store::JobId;
use crate::store::jobs::{Finish, Seen, Standing};

const PATH: &str = "/api/v1/admin/job-reports";
const INTERVAL: Duration = Duration::from_secs(1);
/// How long the job's process waits for the delivery of its last report.
const LAST_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest command or error in a report. A node refuses large reports.
const TEXT_CHARS_MAX: usize = 2000;

/// Sends a job's reports. Dropping it waits for the last one.
pub(crate) struct Reporter {
    id: JobId,
    /// The `kv://` URL of the job's output, if it has one.
    output: Option<String>,
    /// A channel to the thread for each cluster.
    clusters: Vec<Sender<Seen>>,
    /// Disconnects when all threads have ended.
    ended: Receiver<()>,
}

impl Reporter {
    /// Starts a thread for each cluster that the job's splits or its output name.
    pub(crate) fn start(id: Option<JobId>, job: &Job, splits: &[Split]) -> Self {
        let output = job.keys.as_ref().map(|target| target.url.clone());
        let chunks = splits.iter().flat_map(|split| &split.0);
        let inputs = chunks.filter_map(|chunk| part_of(chunk).ok());
        let nodes_of = |url: &str| {
            let nodes = url.split(['/', '?']).nth(2).unwrap_or_default();
            Vec::from_iter(nodes.split(',').map(str::to_owned))
        };
        let seeds = inputs
            .map(|url| url.nodes)
            .chain(output.as_deref().map(nodes_of));
        let (running, ended) = channel();
        let start = |seeds: Vec<String>| {
            let ((reports, received), running) = (channel(), running.clone());
            std::thread::spawn(move || {
                deliver(&seeds, &received);
                drop(running);
            });
            reports
        };
        Self {
            id: id.unwrap_or_else(|| JobId::draw(&job.program)),
            clusters: BTreeSet::from_iter(seeds).into_iter().map(start).collect(),
            output,
            ended,
        }
    }

    /// Sets the job's progress, and its outcome once it has one.
    pub(crate) fn report(&self, mut standing: Standing, mut end: Option<Finish>) {
        let shorten = |text: &mut String| *text = text.chars().take(TEXT_CHARS_MAX).collect();
        shorten(&mut standing.program);
        standing.output = self.output.clone().unwrap_or(standing.output);
        let state = match &mut end {
            None => "running",
            Some(Finish::Succeeded { report }) => {
                // These lists grow with the number of tasks.
                (report.winners, report.files, report.skipped) = Default::default();
                report.checksums.clear();
                "succeeded"
            }
            Some(Finish::Failed { reason }) => {
                shorten(reason);
                "failed"
            }
        };
        let seen = Seen {
            job: self.id.to_string(),
            state,
            standing: Some(standing),
            end,
        };
        for cluster in &self.clusters {
            let _ = cluster.send(seen.clone());
        }
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        self.clusters.clear();
        let _ = self.ended.recv_timeout(LAST_TIMEOUT);
    }
}

/// Posts the newest report every [`INTERVAL`], and once more when the channel closes.
fn deliver(seeds: &[String], reports: &Receiver<Seen>) {
    if let Ok(password) = std::env::var("KVORUM_PASSWORD") {
        credentials::set_login(&std::env::var("KVORUM_USER").unwrap_or_default(), &password);
    }
    let nodes = look(&mut open(seeds), seeds, INTERVAL).map_or(seeds.to_vec(), |map| map.nodes);
    let (mut http, mut due) = (None, Instant::now());
    let Ok(mut newest) = reports.recv() else {
        return;
    };
    loop {
        let error = match reports.recv_timeout(due.saturating_duration_since(Instant::now())) {
            Ok(seen) => {
                newest = seen;
                continue;
            }
            Err(error) => error,
        };
        let post = |http: &String| match api::post::<IgnoredAny>(http, PATH, &newest, None) {
            Ok(_) => true,
            // The other nodes would refuse too.
            Err(error) => error.is_refusal(),
        };
        let others = nodes.iter().filter_map(|node| http_address(node));
        http = http.into_iter().chain(others).find(post);
        if error == RecvTimeoutError::Disconnected {
            return;
        }
        due = Instant::now() + INTERVAL;
    }
}

/// Returns the HTTP address of the node that has this address for clients or for HTTP.
fn http_address(node: &str) -> Option<String> {
    match api::get_soon::<IgnoredAny>(node, STATUS_PATH) {
        Ok(_) => Some(node.to_owned()),
        Err(error) => error.http_address(),
    }
}
