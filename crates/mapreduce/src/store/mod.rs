//! Jobs whose record is kept in the store, so that they survive the loss of any process or machine.
//!
//! All keys of a job have one tag, so they lie in one slot:
//!
//! | key | what |
//! |---|---|
//! | `{mr:JOB}:0` | the description of the job |
//! | `{mr:JOB}:1`, `:2`, ... | its records: a batch at each position, each position written once |
//! | `{mr:JOB}:lease:EPOCH` | a coordinator of this epoch is alive; expires by itself |
//! | `{mr:JOB}:standing` | how far the job is, and where its coordinator listens; for display |
//! | `{mr:JOB}:kill` | the job is to end |
//! | `{mr:JOB}:end` | how it ended; written once |
//! | `{mr:JOB}:log:ATTEMPT`, `{mr:JOB}:logs` | the log of an attempt; the attempts that have one |
//! | `{mr}:jobs` | the names of all jobs, a line for each |
//!
//! **The positions decide.** A coordinator writes each batch of records to the next position, on condition
//! that it is empty, and continues only when the write has succeeded. Another that takes over reads all
//! positions and writes its epoch to the first empty one. So there is one log of records, whoever writes it;
//! and a replaced coordinator learns that from the very write on which it wanted to base a decision. No clock
//! is involved.
//!
//! **Leases only save work.** A lease says that a takeover is pointless. One that expires too early, or is
//! believed too long, costs time and nothing else. Each epoch has a lease of its own, which only the
//! candidates for that epoch write.

pub(crate) mod client;
pub(crate) mod jobs;
pub(crate) mod lease;
pub(crate) mod pages;

use std::time::Duration;

use clap::Args;
use kvorum_client::Login;

use crate::error::{Error, Result};
use crate::job::Program;
use crate::store::client::Store;
use kvorum_secret::{random, to_hex};

/// How long a request to the store is retried: longer than a shard's failover takes.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// How long an interactive command, for which a user waits, retries a request to the store.
pub(crate) const BRIEFLY: Duration = Duration::from_secs(10);
/// The key with the names of all jobs.
pub(crate) const INDEX: &str = "{mr}:jobs";

/// Returns true for a key that holds the state of jobs, and not a user's data.
pub(crate) fn is_record_of_jobs(key: &[u8]) -> bool {
    key.starts_with(b"{mr:") || key.starts_with(b"{mr}:")
}

/// The address of the store, and the login there.
#[derive(Args, Clone, Debug)]
pub(crate) struct StoreOptions {
    /// Client or HTTP addresses of nodes or routers of the cluster that keeps the jobs
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        required = true
    )]
    pub(crate) cluster: Vec<String>,
    /// Log in as this user, with --password [default: default]
    #[arg(long, env = "KVORUM_USER", value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// The cluster's password, if it has one
    #[arg(
        long,
        env = "KVORUM_PASSWORD",
        value_name = "PASSWORD",
        hide_env_values = true
    )]
    pub(crate) password: Option<String>,
}

impl StoreOptions {
    /// Creates a client, which connects lazily. It retries each request for up to `timeout`.
    pub(crate) fn open(&self, timeout: Duration) -> Store {
        let password = self.password.clone().filter(|text| !text.is_empty());
        let login = Login::new(self.user.clone(), password);
        Store::new(&self.cluster, login, timeout)
    }

    /// Returns these options as arguments for a child process, without user and password.
    pub(crate) fn args(&self) -> [String; 2] {
        ["--cluster".to_owned(), self.cluster.join(",")]
    }
}

/// The name of a job: of letters, digits and dashes, so that it can be part of a key and of a path.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct JobId(String);

impl JobId {
    /// Generates a unique job name that begins with the app's name. A shell command is no part of it: the
    /// command may hold a secret, and the name shows in process lists and in the names of objects.
    pub(crate) fn draw(program: &Program) -> Self {
        let program: String = match program {
            Program::App(name) => name
                .chars()
                .filter(char::is_ascii_alphanumeric)
                .take(20)
                .collect(),
            Program::Streaming { .. } => "sh".to_owned(),
        };
        let program = if program.is_empty() { "job" } else { &program };
        let bytes: [u8; 6] = random();
        Self(format!("{program}-{}", to_hex(&bytes)))
    }

    /// Validates a job name from outside.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let good = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        if text.is_empty() || text.len() > 64 || !text.bytes().all(good) {
            return Err(Error::new(format!("{text:?} is not a valid job name")));
        }
        Ok(Self(text.to_owned()))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn key(&self, name: impl std::fmt::Display) -> String {
        format!("{{mr:{}}}:{name}", self.0)
    }
}

impl std::fmt::Display for JobId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_jobs() {
        let drawn = JobId::draw(&Program::App("word_count".to_owned()));
        assert!(drawn.as_str().starts_with("wordcount-"), "{drawn}");
        assert_eq!(JobId::parse(drawn.as_str()).expect("a name"), drawn);
        assert_eq!(drawn.key("lease:1"), format!("{{mr:{drawn}}}:lease:1"));
        for bad in ["", "a/b", "..", "a}b", "a b"] {
            assert!(JobId::parse(bad).is_err(), "{bad}");
        }
    }
}
