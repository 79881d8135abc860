//! The worker of a cluster: it polls the store for a job, works for it, and then searches for the next one.
//!
//! It also keeps jobs alive. A job whose coordinator's lease has expired gets a new coordinator from the
//! first worker that sees it. That is a separate process, so that neither ends with the other.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, TryLockError};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;

use crate::app::App;
use crate::error::{Error, Result};
use crate::host::shared::{Site, purpose};
use crate::job::Layout;
use crate::proof;
use crate::store::client::{Store, dial};
use crate::store::jobs::{look_for, names};
use crate::store::{JobId, TIMEOUT};
use crate::worker::map_outputs;
use crate::worker::serve::{AtEnd, join, raise_file_limit, session};
use crate::worker::station::{Own, Station};

/// The interval at which an idle worker polls for jobs.
const POLL: Duration = Duration::from_millis(200);
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

struct Roamer<'a> {
    site: &'a Site,
    /// The arguments before the subcommand, for starting coordinators.
    prefix: &'a [&'a str],
    dir: PathBuf,
    place: String,
    store: Store,
    over: BTreeSet<JobId>,
    /// Coordinators that this process has started.
    started: BTreeMap<JobId, Child>,
    /// The last error that was printed, so that it is not repeated.
    complaint: String,
}

/// Works for the jobs of a cluster, for ever.
///
/// # Errors
/// If it cannot start: the secret, the directory or the address is unusable.
pub(crate) fn run(site: &Site, dir: &Path, apps: &[App], prefix: &[&str]) -> Result<ExitCode> {
    raise_file_limit();
    let _lock = settle_in(dir)?;
    let place = map_outputs::open(&site.listen, &site.secret, dir)?;
    let mut roamer = Roamer {
        site,
        prefix,
        dir: dir.to_owned(),
        place,
        store: site.store.open(TIMEOUT),
        over: BTreeSet::new(),
        started: BTreeMap::new(),
        complaint: String::new(),
    };
    loop {
        if let Err(error) = roamer.poll(apps) {
            roamer.complain(&error);
        }
        std::thread::sleep(POLL);
    }
}

/// Creates a directory for its owner alone, since map outputs may hold keys and values of the store.
fn make_private_dir(dir: &Path) -> std::io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Locks a directory for this worker, and deletes the map outputs that an earlier worker left there. No
/// coordinator would ask this worker for them.
fn settle_in(dir: &Path) -> Result<File> {
    let what = || Error::io(format!("use {}", dir.display()));
    make_private_dir(dir).map_err(what())?;
    let lock = File::create(dir.join("lock")).map_err(what())?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let dir = dir.display();
            return Err(Error::new(format!("another worker uses {dir}")));
        }
        Err(TryLockError::Error(error)) => return Err(what()(error)),
    }
    for entry in fs::read_dir(dir).map_err(what())? {
        let entry = entry.map_err(what())?;
        let name = entry.file_name().to_string_lossy().into_owned();
        // Remove only the folders of jobs, and nothing else that may be here.
        if entry.path().is_dir() && name.contains('-') && JobId::parse(&name).is_ok() {
            fs::remove_dir_all(entry.path()).map_err(what())?;
        }
    }
    Ok(lock)
}

impl Roamer<'_> {
    /// Works for the first job that has a coordinator, and starts coordinators for jobs that have none.
    fn poll(&mut self, apps: &[App]) -> Result<()> {
        self.started
            .retain(|_, child| matches!(child.try_wait(), Ok(None)));
        for id in names(&mut self.store)? {
            if self.over.contains(&id) {
                continue;
            }
            let seen = match look_for(&mut self.store, &id) {
                Ok(Some(seen)) => seen,
                // The job's record was deleted, and only its name is left.
                Ok(None) => {
                    self.over.insert(id);
                    continue;
                }
                // An unreadable job must not block the next one.
                Err(error) => {
                    self.complain(&error);
                    continue;
                }
            };
            if seen.is_over() {
                let _ = fs::remove_dir_all(map_outputs::folder(&self.dir, &id));
                self.over.insert(id);
            } else if seen.state == "orphaned" {
                if let Err(error) = self.start_coordinator(&id) {
                    self.complain(&error);
                }
            } else if let Some(standing) = seen.standing {
                let layout = Layout::new(Path::new(&standing.output));
                // A job that this worker cannot join, as with another secret, must not block the next one.
                match self.work(&id, layout, &standing.address, apps) {
                    Ok(()) => return Ok(()),
                    Err(error) => self.complain(&error),
                }
            }
        }
        Ok(())
    }

    fn work(&mut self, id: &JobId, layout: Layout, address: &str, apps: &[App]) -> Result<()> {
        let what = || Error::io(format!("speak with the coordinator of {id} at {address}"));
        let mut stream = dial(address, DIAL_TIMEOUT).map_err(what())?;
        proof::dial(&self.site.secret, &mut stream, &purpose(id)).map_err(what())?;
        let folder = map_outputs::folder(&self.dir, id);
        make_private_dir(&folder).map_err(Error::io(format!("create {}", folder.display())))?;
        let own = Own {
            folder,
            place: self.place.clone(),
            job: id.clone(),
            secret: self.site.secret.clone(),
        };
        let station = Station::with(layout, own);
        match join(stream, station.place())? {
            Some(joined) => session(joined, apps, &station, AtEnd::Return),
            None => Ok(()),
        }
    }

    /// Starts a coordinator process for the job, unless one that this worker started still runs. The process
    /// exits by itself if another worker's coordinator has taken the job first.
    fn start_coordinator(&mut self, id: &JobId) -> Result<()> {
        if self.started.contains_key(id) {
            return Ok(());
        }
        let program = std::env::current_exe().map_err(Error::io("find this executable"))?;
        // The coordinator listens on this worker's host, at any free port.
        let host = self.place.rsplit_once(':').map_or("", |(host, _)| host);
        let mut command = Command::new(program);
        command
            .args(self.prefix)
            .arg("coordinate")
            .arg(id.as_str())
            .args(self.site.store.args())
            .arg("--secret-file")
            .arg(&self.site.secret_file)
            .arg("--listen")
            .arg(format!("{host}:0"))
            .envs(kvorum_tls::of_process().environment())
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        if let Some(user) = &self.site.store.user {
            command.env("KVORUM_USER", user);
        }
        if let Some(password) = &self.site.store.password {
            command.env("KVORUM_PASSWORD", password);
        }
        let child = command.spawn().map_err(Error::io("start a coordinator"))?;
        self.started.insert(id.clone(), child);
        Ok(())
    }

    fn complain(&mut self, error: &Error) {
        let text = error.to_string();
        if text != self.complaint {
            eprintln!(
                "{}",
                kvorum_client::printable(kvorum_secret::without_credentials(&text))
            );
            self.complaint = text;
        }
    }
}
