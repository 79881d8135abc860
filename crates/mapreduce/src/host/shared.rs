//! Jobs whose record is in the store: one process begins them, and any live process may coordinate them.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::app::App;
use crate::error::{Error, Result};
use crate::host::connections::Door;
use crate::host::ledger::Ledger;
use crate::host::progress::Progress;
use crate::host::workers::Recipe;
use crate::host::{Begun, Report, Request, driver, make_output, objects_of, plan, refuse_existing};
use crate::job::Layout;
use crate::store::jobs::{Finish, look};
use crate::store::lease::JobLease;
use crate::store::{BRIEFLY, INDEX, JobId, StoreOptions, TIMEOUT};
use crate::{keys, objects};
use kvorum_secret::Secret;

/// The interval at which a waiting client polls a job.
const POLL: Duration = Duration::from_millis(200);

/// The settings that the coordinators and workers of a cluster share.
pub(crate) struct Site {
    pub(crate) store: StoreOptions,
    /// The secret with which coordinators and workers authenticate each other.
    pub(crate) secret: Secret,
    /// The secret's file, for child processes.
    pub(crate) secret_file: PathBuf,
    /// The listen address: of a coordinator for its workers, or of a worker for fetches of its map outputs.
    pub(crate) listen: String,
}

impl Site {
    fn door(&self, id: &JobId) -> Door {
        Door {
            listen: self.listen.clone(),
            secret: self.secret.clone(),
            purpose: purpose(id),
            tls: kvorum_tls::of_process(),
        }
    }
}

/// Returns the label that ties a handshake to this job: worker and coordinator include it in the MAC.
pub(crate) fn purpose(id: &JobId) -> String {
    format!("job {id}")
}

/// Begins a job: creates its output directory with the job's name inside, then stores its description in the
/// cluster. A crash in between leaves a directory without a job, which a later start reports.
pub(crate) fn begin(mut request: Request, apps: &[App], site: &Site) -> Result<(Begun, JobId)> {
    refuse_existing(&request.output)?;
    // Report a wrong address or password before anything is created.
    site.store.open(BRIEFLY).get(INDEX)?;
    // Workers have other working directories, so every path must be absolute.
    request.output = absolute(&request.output)?;
    for input in &mut request.inputs {
        *input = absolute(input)?;
    }
    let mut job = plan::job(&request, apps)?;
    job.output.clone_from(&request.output);
    let id = JobId::draw(&job.program);
    job.objects = objects_of(&request.output, &id);
    match &job.objects {
        Some(objects) => objects.claim()?,
        None => make_output(&request.output, |layout| write_id(&layout.id(), &id))?,
    }
    let store = site.store.open(TIMEOUT);
    let lease = JobLease::create(store, id.clone(), &job, &site.secret)?;
    let begun = Begun {
        layout: Layout::new(&request.output),
        job,
        ledger: Ledger::Store(Box::new(lease)),
        records: Vec::new(),
    };
    Ok((begun, id))
}

pub(super) fn absolute(path: &Path) -> Result<PathBuf> {
    if keys::url::is_url(path) || objects::is_url(path) {
        return Ok(path.to_owned());
    }
    std::path::absolute(path).map_err(Error::io(format!("find {}", path.display())))
}

fn write_id(path: &Path, id: &JobId) -> Result<()> {
    let what = || Error::io(format!("write {}", path.display()));
    let mut file = fs::File::create(path).map_err(what())?;
    file.write_all(id.as_str().as_bytes()).map_err(what())?;
    file.sync_all().map_err(what())
}

/// Returns the id of the unfinished job that owns this output; `None` if the output does not exist.
pub(crate) fn job_of(output: &Path) -> Result<Option<JobId>> {
    if objects::is_url(output) {
        let owner = objects::output::owner(&output.to_string_lossy())?;
        return owner.map(|name| JobId::parse(&name)).transpose();
    }
    if !output.exists() {
        return Ok(None);
    }
    let path = Layout::new(output).id();
    let text = fs::read_to_string(&path).map_err(Error::io(format!("read {}", path.display())))?;
    JobId::parse(text.trim()).map(Some)
}

/// Coordinates a job that was begun here, and waits for its end even if another coordinator takes over.
pub(crate) fn run(begun: Begun, id: &JobId, site: &Site, progress: Progress) -> Result<Report> {
    match coordinate(begun, id, site, progress)? {
        Some(report) => Ok(report),
        None => follow(id, site),
    }
}

/// Waits until a job is over, and takes over whenever it has no coordinator.
pub(crate) fn follow(id: &JobId, site: &Site) -> Result<Report> {
    let mut store = site.store.open(TIMEOUT);
    loop {
        match look(&mut store, id)?.end {
            Some(Finish::Succeeded { report }) => return Ok(*report),
            Some(Finish::Failed { reason }) => return Err(Error::new(reason)),
            None => {}
        }
        if let Some(report) = take_over(id, site)? {
            return Ok(report);
        }
        std::thread::sleep(POLL);
    }
}

/// Takes over a job that has no coordinator, and runs it to its end. Returns `None` if the job has already
/// ended, or if another coordinator holds it or takes it over.
pub(crate) fn take_over(id: &JobId, site: &Site) -> Result<Option<Report>> {
    let mut store = site.store.open(TIMEOUT);
    if look(&mut store, id)?.is_over() {
        return Ok(None);
    }
    let (mut lease, job, records) = JobLease::open(store, id.clone())?;
    if !lease.is_sealed(&job, &site.secret)? {
        return Err(Error::new(format!(
            "skipping job {id}: the job was started with another secret or without a secret"
        )));
    }
    if lease.is_held(&records)? {
        return Ok(None);
    }
    // The job's first coordinator may have died before it added the job to the cluster's list of jobs.
    if records.is_empty() {
        lease.list()?;
    }
    let layout = Layout::new(&job.output);
    if job.objects.is_none() {
        let files = layout.files();
        fs::create_dir_all(&files).map_err(Error::io(format!("create {}", files.display())))?;
    }
    let begun = Begun {
        layout,
        job,
        ledger: Ledger::Store(Box::new(lease)),
        records,
    };
    coordinate(begun, id, site, Progress::new(true))
}

fn coordinate(begun: Begun, id: &JobId, site: &Site, progress: Progress) -> Result<Option<Report>> {
    // Start no worker processes: the cluster's standing workers will find the job by themselves.
    driver::run(begun, &site.door(id), Recipe::default(), 0, progress)
}
