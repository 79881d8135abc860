//! The control thread: HTTP, signals, and the making of a cluster.
//!
//! The thread has its own runtime, so that a scrape of the metrics never queues in the event loop. It
//! reads the status that the event loop published at most a second ago, and sends requests through the event
//! loop's mailbox.
//!
//! | module | subject |
//! |---|---|
//! | `http`, `data` | routes, authentication and the dashboard; the pages that show keys |
//! | `status` | this node's report on itself |
//! | `overview`, `health` | the reports of all processes, joined and judged |
//! | `cluster` | the shard manager's state, and operators' orders |
//! | `membership`, `discovery` | this node's membership in the cluster; finding other processes |
//! | `backups`, `journal`, `standby` | scheduled backups; the journal and the standby |

pub mod backups;
pub mod cluster;
pub mod data;
pub mod discovery;
pub mod health;
pub mod http;
pub mod journal;
pub mod membership;
pub mod overview;
pub mod standby;
pub mod status;

pub use kvorum_client::api as client;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use kvorum_node::Control;
use kvorum_node::format::manager::Answer;
use tokio::sync::{Semaphore, oneshot};

use crate::addresses::Moved;
use crate::config::Settings;
use crate::identity::{Manifest, State};
use crate::mail::{Mail, Mailbox};
use crate::metrics::Metrics;
use crate::secrets::Secrets;
use http::api;
use http::blocking::Permits;
use membership::remembered::Memory;
use membership::replace::Replacement;
use overview::poller::Poller;
use overview::timeline;
use overview::traffic::{History, LastTraffic};
use status::{NodeStatus, vitals};

/// How long a status is cached. This bounds the requests to the event loop, however many callers ask.
const STATUS_AGE: Duration = Duration::from_millis(50);
/// The interval and number of polls for a newer status.
const STATUS_POLL: Duration = Duration::from_millis(1);
const STATUS_POLLS: u32 = 50;

/// The state that the control thread shares with the rest of the process.
#[derive(Debug)]
pub struct ControlState {
    pub settings: Settings,
    pub metrics: Arc<Metrics>,
    pub dir: PathBuf,
    /// The address of the port that serves the whole cluster as a single Redis, once it is bound.
    pub(crate) redis: OnceLock<String>,
    /// The commands that have crashed this node. A request to retry or skip one holds this lock throughout.
    pub(crate) crashes: tokio::sync::Mutex<crate::crashes::Records>,
    /// The manifest of the running node.
    pub(crate) manifest: OnceLock<Arc<Mutex<crate::identity::KeptManifest>>>,
    phase: Mutex<Phase>,
    published: Mutex<Option<(Instant, Arc<NodeStatus>)>>,
    cluster: Mutex<Option<Arc<kvorum_manager::State>>>,
    /// Saves the shard manager's state, users and settings to disk. Set once this node is a cluster member.
    memory: OnceLock<Memory>,
    moved: Mutex<Moved>,
    /// The message for the operator, once this node has learned that it was removed.
    removal: OnceLock<String>,
    pub(crate) replacement: Mutex<Replacement>,
    /// Held while the marker of a replacement is stored.
    replacing: Mutex<()>,
    /// Why this new node has not joined yet, unless all nodes that it asks are new too.
    join_failure: Mutex<Option<String>>,
    /// Why the last scheduled backup of this node has failed, if it has.
    backup_failure: Mutex<Option<backups::Failure>>,
    producer: Option<Arc<kvorum_transfer::journal::Producer>>,
    follower: kvorum_transfer::standby::Follower,
    observed: Mutex<standby::Observed>,
    /// This node's recent traffic samples.
    history: Mutex<History>,
    /// The cached traffic of the whole cluster.
    traffic: tokio::sync::Mutex<LastTraffic>,
    poller: Poller,
    vitals: Mutex<vitals::Vitals>,
    timeline: Mutex<timeline::Notes>,
    last_timeline: timeline::LastTimeline,
    job_reports: data::job_reports::JobReports,
    /// Permits that limit the number of HTTP event streams open at once.
    watchers: Arc<Semaphore>,
    /// Permits for reading benchmark results or key sizes.
    readers: Permits,
    orders: Mutex<Orders>,
    started: Sender<Manifest>,
    /// Whether a shutdown has been requested, and the mailbox through which the event loop is told.
    stop: Mutex<StopState>,
}

/// Admin requests to the shard manager that wait for their answers.
#[derive(Debug, Default)]
struct Orders {
    next: u64,
    waiting: BTreeMap<u64, oneshot::Sender<Answer>>,
}

#[derive(Debug, Default)]
struct StopState {
    requested: bool,
    mailbox: Option<Mailbox>,
}

#[derive(Clone, Debug)]
pub enum Phase {
    /// A new node that belongs to no cluster.
    Uninitialised,
    /// The node has agreed to the plan for a new cluster, and waits for the commit.
    Prepared(Manifest),
    /// The node is a member of a cluster.
    Started(Manifest),
}

impl ControlState {
    /// Creates the state of a process that has just read its directory. The receiver yields the manifest once
    /// the node may start: immediately, or when `kvorum ctl init` commits.
    #[must_use]
    pub fn new(settings: Settings, manifest: Option<Manifest>) -> (Arc<Self>, Receiver<Manifest>) {
        let (started, starts) = channel();
        let phase = match manifest {
            None => Phase::Uninitialised,
            Some(manifest) if manifest.state == State::Prepared => Phase::Prepared(manifest),
            Some(manifest) => {
                let _ = started.send(manifest.clone());
                Phase::Started(manifest)
            }
        };
        let shared = Self {
            dir: settings.dir.clone(),
            producer: journal::producer(&settings),
            follower: kvorum_transfer::standby::Follower::default(),
            observed: Mutex::default(),
            settings,
            metrics: Arc::default(),
            phase: Mutex::new(phase),
            published: Mutex::new(None),
            cluster: Mutex::default(),
            redis: OnceLock::new(),
            manifest: OnceLock::new(),
            crashes: tokio::sync::Mutex::default(),
            memory: OnceLock::new(),
            moved: Mutex::default(),
            removal: OnceLock::new(),
            replacement: Mutex::default(),
            replacing: Mutex::default(),
            join_failure: Mutex::default(),
            backup_failure: Mutex::default(),
            history: Mutex::default(),
            traffic: tokio::sync::Mutex::default(),
            poller: Poller::default(),
            vitals: Mutex::default(),
            timeline: Mutex::default(),
            last_timeline: timeline::LastTimeline::default(),
            job_reports: data::job_reports::JobReports::default(),
            watchers: Arc::new(Semaphore::new(api::WATCHERS_MAX)),
            readers: Permits::new(api::READERS_MAX),
            orders: Mutex::default(),
            started,
            stop: Mutex::default(),
        };
        (Arc::new(shared), starts)
    }

    #[must_use]
    pub fn phase(&self) -> Phase {
        lock(&self.phase).clone()
    }

    /// Publishes the event loop's status.
    pub fn publish(&self, mut status: NodeStatus, cluster: Option<&Arc<kvorum_manager::State>>) {
        lock(&self.vitals).add_to(&mut status);
        lock(&self.replacement).add_to(&mut status);
        if let (Some(memory), Some(cluster)) = (self.memory.get(), cluster) {
            memory.keep(cluster);
        }
        *lock(&self.cluster) = cluster.map(|state| self.with_moved(state));
        *lock(&self.published) = Some((Instant::now(), Arc::new(status)));
    }

    /// Persists the users and settings in this catalog across restarts.
    pub fn remember(&self, catalog: &Arc<kvorum_kv::Catalog>) {
        if let Some(memory) = self.memory.get() {
            memory.keep_catalog(catalog);
        }
    }

    /// Returns the cluster secrets that this node authenticates with and accepts; a new node may have none.
    pub(crate) fn secrets(&self) -> Option<Arc<Secrets>> {
        let first = match self.phase() {
            Phase::Uninitialised => self.settings.secret.clone(),
            Phase::Prepared(manifest) | Phase::Started(manifest) => Some(manifest.secret()),
        };
        crate::credentials::secrets().or_else(|| Some(Arc::new(Secrets::new(first?, None))))
    }

    /// Starts persisting the published cluster state.
    ///
    /// # Errors
    /// If the writer thread cannot be started.
    pub fn begin_to_remember(&self) -> Result<(), String> {
        let memory = Memory::start(&self.dir);
        let memory = memory.map_err(|error| format!("cannot start a thread: {error}"))?;
        let _ = self.memory.set(memory);
        Ok(())
    }

    #[must_use]
    pub fn published(&self) -> Option<(Instant, Arc<NodeStatus>)> {
        lock(&self.published).clone()
    }

    /// Returns the last published status, if this node leads the shard manager.
    fn managing(&self) -> Option<Arc<NodeStatus>> {
        let (_, status) = self.published()?;
        let manager = status.manager.as_ref()?;
        (manager.role == "leader").then_some(status)
    }

    /// Returns the event loop's current status, or its last one if it is busy.
    pub async fn status_now(&self) -> Option<(Instant, Arc<NodeStatus>)> {
        self.status_not_older(STATUS_AGE).await
    }

    /// Like [`Self::status_now`], but waits for a status from after this call. So the caller sees the effect
    /// of an admin request that this node has just executed.
    pub async fn status_from_now(&self) -> Option<(Instant, Arc<NodeStatus>)> {
        self.status_not_older(Duration::ZERO).await
    }

    async fn status_not_older(&self, age: Duration) -> Option<(Instant, Arc<NodeStatus>)> {
        let asked = Instant::now();
        let known = self.published();
        if known.as_ref().is_none_or(|(when, _)| when.elapsed() < age) {
            return known;
        }
        let sent = self.mail(Mail::Publish);
        for _ in 0..STATUS_POLLS {
            if !sent || self.published().is_some_and(|(when, _)| when >= asked) {
                break;
            }
            tokio::time::sleep(STATUS_POLL).await;
        }
        self.published()
    }

    /// Registers the event loop's mailbox, and forwards any earlier request to stop.
    pub fn event_loop_runs(&self, mailbox: &Mailbox) {
        let mut stop = lock(&self.stop);
        stop.mailbox = Some(mailbox.clone());
        if stop.requested {
            let _ = mailbox.try_send(Mail::Control(Control::Shutdown));
        }
    }

    /// Passes an operator's request to the event loop. Returns `false` if none runs or its mailbox is full.
    #[must_use]
    pub fn send_control(&self, control: Control) -> bool {
        self.mail(Mail::Control(control))
    }

    /// Sends the event loop a message. Drops it and returns `false` if none runs or its mailbox is full.
    fn mail(&self, mail: Mail) -> bool {
        let stop = lock(&self.stop);
        stop.mailbox
            .as_ref()
            .is_some_and(|mailbox| mailbox.try_send(mail))
    }

    fn request_stop(&self) -> Asked {
        let mut stop = lock(&self.stop);
        if std::mem::replace(&mut stop.requested, true) {
            return Asked::Again;
        }
        match &stop.mailbox {
            Some(mailbox) if mailbox.try_send(Mail::Control(Control::Shutdown)) => Asked::Passed,
            _ => Asked::NothingRuns,
        }
    }
}

/// The outcome of a shutdown request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Asked {
    /// The event loop will transfer its primaries and exit.
    Passed,
    /// No event loop is running, so the process can exit without first transferring any leadership.
    NothingRuns,
    Again,
}

/// Locks `mutex` and ignores poisoning: a panic ends the process anyway.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
