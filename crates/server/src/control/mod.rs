//! The control thread: HTTP, signals, and the making of a cluster.
//!
//! It has a runtime of its own, so that a scrape of the metrics never stands in a lane's queue. What it
//! knows of the lane is what the lane published, at most a second ago; what it wants from it goes through
//! the lane's mailbox.
//!
//! | module | subject |
//! |---|---|
//! | `http`, `data` | routes, authentication and the dashboard; the pages that show keys |
//! | `status` | this node's report on itself |
//! | `overview`, `health` | the reports of all processes, joined and judged |
//! | `cluster` | the shard manager's state, and operators' orders |
//! | `membership`, `discovery` | this node's place in the cluster; finding other processes |
//! | `backups` | scheduled backups |

pub mod backups;
pub mod cluster;
pub mod data;
pub mod discovery;
pub mod health;
pub mod http;
pub mod membership;
pub mod overview;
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
use http::blocking::Places;
use membership::remembered::Memory;
use overview::poller::Poller;
use overview::timeline;
use overview::traffic::{History, LastTraffic};
use status::{NodeStatus, vitals};

/// A status that is not older than this is passed on; so however many ask, the lane is asked this often.
const STATUS_AGE: Duration = Duration::from_millis(50);
/// How often and how long a newer one is waited for.
const STATUS_LOOK: Duration = Duration::from_millis(1);
const STATUS_LOOKS: u32 = 50;

/// What the control thread and the rest of the process share.
#[derive(Debug)]
pub struct Shared {
    /// The settings.
    pub settings: Settings,
    /// The counters.
    pub metrics: Arc<Metrics>,
    /// The data directory.
    pub dir: PathBuf,
    /// The address of the one-Redis port, once the node has it.
    pub(crate) redis: OnceLock<String>,
    phase: Mutex<Phase>,
    published: Mutex<Option<(Instant, Arc<NodeStatus>)>>,
    cluster: Mutex<Option<Arc<kvorum_cluster::State>>>,
    /// What is kept for the next life; from when this node takes part.
    memory: OnceLock<Memory>,
    moved: Mutex<Moved>,
    /// What to tell the operator, once this node has learned that it was removed.
    removal: OnceLock<String>,
    /// Why the last scheduled backup of this node has failed, if it has.
    backup_failure: Mutex<Option<backups::Failure>>,
    /// What went through this node lately.
    history: Mutex<History>,
    /// What went through the cluster, as it was last asked for.
    traffic: LastTraffic,
    poller: Poller,
    vitals: Mutex<vitals::Vitals>,
    timeline: Mutex<timeline::Notes>,
    last_timeline: timeline::LastTimeline,
    /// Room for those who watch the cluster.
    watchers: Arc<Semaphore>,
    /// Room for those who read results of benchmarks, or the sizes of keys.
    readers: Places,
    orders: Mutex<Orders>,
    started: Sender<Manifest>,
    /// What stops the process: the first message wins.
    stop: Mutex<StopState>,
}

/// Orders to the shard manager that wait for their answers.
#[derive(Debug, Default)]
struct Orders {
    next: u64,
    waiting: BTreeMap<u64, oneshot::Sender<Answer>>,
}

#[derive(Debug, Default)]
struct StopState {
    asked: bool,
    mailbox: Option<Mailbox>,
}

/// How far this process has come.
#[derive(Clone, Debug)]
pub enum Phase {
    /// A new node that belongs to no cluster.
    Uninitialised,
    /// It has agreed to a plan and waits for the decision.
    Prepared(Manifest),
    /// It takes part.
    Started(Manifest),
}

impl Shared {
    /// For a process that has just read its directory. The receiver gets the manifest once the node may
    /// take part: at once, or when `kvorum ctl init` decides.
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
            settings,
            metrics: Arc::default(),
            phase: Mutex::new(phase),
            published: Mutex::new(None),
            cluster: Mutex::default(),
            redis: OnceLock::new(),
            memory: OnceLock::new(),
            moved: Mutex::default(),
            removal: OnceLock::new(),
            backup_failure: Mutex::default(),
            history: Mutex::default(),
            traffic: LastTraffic::default(),
            poller: Poller::default(),
            vitals: Mutex::default(),
            timeline: Mutex::default(),
            last_timeline: timeline::LastTimeline::default(),
            watchers: Arc::new(Semaphore::new(api::WATCHERS_MAX)),
            readers: Places::new(api::READERS_MAX),
            orders: Mutex::default(),
            started,
            stop: Mutex::default(),
        };
        (Arc::new(shared), starts)
    }

    /// How far the process has come.
    #[must_use]
    pub fn phase(&self) -> Phase {
        lock(&self.phase).clone()
    }

    /// Publishes what the lane says of itself.
    pub fn publish(&self, mut status: NodeStatus, cluster: Option<&Arc<kvorum_cluster::State>>) {
        lock(&self.vitals).add_to(&mut status);
        if let (Some(memory), Some(cluster)) = (self.memory.get(), cluster) {
            memory.keep(cluster);
        }
        *lock(&self.cluster) = cluster.map(|state| self.with_moved(state));
        lock(&self.history).keep(Instant::now(), &status);
        *lock(&self.published) = Some((Instant::now(), Arc::new(status)));
    }

    /// Remembers the users and settings in this catalog for the next life.
    pub fn remember(&self, catalog: &Arc<kvorum_kv::Catalog>) {
        if let Some(memory) = self.memory.get() {
            memory.keep_catalog(catalog);
        }
    }

    /// What this node proves and accepts; a new node may have nothing.
    pub(crate) fn secrets(&self) -> Option<Arc<Secrets>> {
        let first = match self.phase() {
            Phase::Uninitialised => self.settings.secret.clone(),
            Phase::Prepared(manifest) | Phase::Started(manifest) => Some(manifest.secret()),
        };
        crate::credentials::secrets().or_else(|| Some(Arc::new(Secrets::new(first?, None))))
    }

    /// From now on this node remembers what is published of the cluster.
    ///
    /// # Errors
    /// If it cannot.
    pub fn begin_to_remember(&self) -> Result<(), String> {
        let memory = Memory::start(&self.dir);
        let memory = memory.map_err(|error| format!("cannot start a thread: {error}"))?;
        let _ = self.memory.set(memory);
        Ok(())
    }

    /// What the lane last published, and when.
    #[must_use]
    pub fn published(&self) -> Option<(Instant, Arc<NodeStatus>)> {
        lock(&self.published).clone()
    }

    /// What the lane says of itself now, or said lately if it is busy.
    pub async fn status_now(&self) -> Option<(Instant, Arc<NodeStatus>)> {
        self.status_not_older(STATUS_AGE).await
    }

    /// The same, and nothing that was said before this call: whoever has just heard that an order was carried
    /// out finds it so, at the node that did.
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
        for _ in 0..STATUS_LOOKS {
            if !sent || self.published().is_some_and(|(when, _)| when >= asked) {
                break;
            }
            tokio::time::sleep(STATUS_LOOK).await;
        }
        self.published()
    }

    /// Tells where the lane takes messages. If a stop was asked for meanwhile, it is passed on.
    pub fn lane_runs(&self, mailbox: &Mailbox) {
        let mut stop = lock(&self.stop);
        stop.mailbox = Some(mailbox.clone());
        if stop.asked {
            let _ = mailbox.try_send(Mail::Control(Control::Shutdown));
        }
    }

    /// Passes an operator's request to the lane; says whether there is one with room for it.
    #[must_use]
    pub fn ask(&self, control: Control) -> bool {
        self.mail(Mail::Control(control))
    }

    /// Sends the lane a message, or drops it if no lane has room; says whether it was sent.
    fn mail(&self, mail: Mail) -> bool {
        let stop = lock(&self.stop);
        stop.mailbox
            .as_ref()
            .is_some_and(|mailbox| mailbox.try_send(mail))
    }

    /// Asks the process to end; what it should do about it at once.
    fn ask_to_stop(&self) -> Asked {
        let mut stop = lock(&self.stop);
        if std::mem::replace(&mut stop.asked, true) {
            return Asked::Again;
        }
        match &stop.mailbox {
            Some(mailbox) if mailbox.try_send(Mail::Control(Control::Shutdown)) => Asked::Passed,
            _ => Asked::NothingRuns,
        }
    }
}

/// What came of asking the process to end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Asked {
    /// The lane will hand over and end.
    Passed,
    /// No lane runs: there is nothing to hand over.
    NothingRuns,
    /// It was asked before.
    Again,
}

/// What it guards, also if a thread died with it: then the process does.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
