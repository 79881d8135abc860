//! Jobs for HTTP pages: read-only, as JSON, and cached.
//!
//! An answer is cached for a moment, and a finished job for ever. So a page that many browsers poll costs the
//! store a few reads a second, and only one thread at a time waits for an unreachable store.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use kvorum_client::Login;
use serde::Serialize;

use crate::store::JobId;
use crate::store::client::Store;
use crate::store::jobs::{Seen, inspect, look_for, names};

/// The maximum number of jobs in the list, counted from the newest.
const LISTED_MAX: usize = 100;
/// How long the JSON for a web page about jobs is cached.
const AGE: Duration = Duration::from_secs(1);
/// How long the store may be unreachable before a page reports that.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The JSON for a web page about jobs. `Ok(None)` means no such job, and `Err` that the store did not answer.
type Answer = Result<Option<String>, String>;

pub struct Jobs(Mutex<Reader>);

impl fmt::Debug for Jobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Jobs")
    }
}

struct Reader {
    store: Store,
    /// The cached states of finished jobs, for the list of jobs.
    over: BTreeMap<JobId, Seen>,
    /// The cached JSON for each job's page, and when it was read. The key `None` is for the list of jobs.
    answers: BTreeMap<Option<String>, (Instant, Answer)>,
}

impl Jobs {
    /// Creates a reader for the store at this address, HOST:PORT. It connects lazily, and logs in with this
    /// process's cluster secret.
    #[must_use]
    pub fn new(address: String) -> Self {
        Self(Mutex::new(Reader {
            store: Store::new(&[address], Login::Secret, TIMEOUT),
            over: BTreeMap::new(),
            answers: BTreeMap::new(),
        }))
    }

    /// Returns JSON for a web page: the most recent jobs, oldest first, or, if `job` is given, that job with
    /// the sizes of its partitions. May block while it queries the store.
    ///
    /// # Errors
    /// If the store does not answer.
    pub fn read(&self, job: Option<&str>) -> Result<Option<String>, String> {
        let mut reader = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        reader.answers.retain(|_, (when, _)| when.elapsed() < AGE);
        let question = job.map(str::to_owned);
        if let Some((_, answer)) = reader.answers.get(&question) {
            return answer.clone();
        }
        let answer = match job {
            None => reader.list().map(Some),
            Some(name) => reader.one(name),
        };
        let answer = answer.map_err(|error| error.to_string());
        let now = (Instant::now(), answer.clone());
        reader.answers.insert(question, now);
        answer
    }
}

impl Reader {
    fn list(&mut self) -> crate::Result<String> {
        let mut ids = names(&mut self.store)?;
        let last = ids.split_off(ids.len().saturating_sub(LISTED_MAX));
        self.over.retain(|id, _| last.contains(id));
        let mut jobs = Vec::new();
        for id in last {
            if let Some(seen) = self.over.get(&id) {
                jobs.push(seen.clone());
                continue;
            }
            let Some(seen) = look_for(&mut self.store, &id)? else {
                continue;
            };
            if seen.is_over() {
                self.over.insert(id, seen.clone());
            }
            jobs.push(seen);
        }
        json(&jobs)
    }

    fn one(&mut self, name: &str) -> crate::Result<Option<String>> {
        let Ok(id) = JobId::parse(name) else {
            return Ok(None);
        };
        if !names(&mut self.store)?.contains(&id) || look_for(&mut self.store, &id)?.is_none() {
            return Ok(None);
        }
        json(&inspect(&mut self.store, &id)?).map(Some)
    }
}

fn json(value: &impl Serialize) -> crate::Result<String> {
    serde_json::to_string(value).map_err(|error| crate::Error::new(error.to_string()))
}
