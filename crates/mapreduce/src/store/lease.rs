//! One coordinator's hold on a job: the position of its next batch, its lease, and how it learns of a
//! takeover.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::coordinator::Record;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::store::client::Store;
use crate::store::jobs::{Finish, Standing};
use crate::store::{INDEX, JobId};
use kvorum_secret::{MAC_LEN, Secret, from_hex, random, to_hex};

/// The number of positions in a job's journal that one request reads.
const PLACES_AT_ONCE: u64 = 64;
/// How many times a coordinator renews its lease within one lease period.
const RENEWALS_PER_LEASE: u32 = 4;

/// The value stored at one position of a job's journal. `by` identifies the coordinator run that wrote it, so
/// that a coordinator can recognise its own writes.
#[derive(Serialize, Deserialize)]
struct StoredBatch {
    by: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    job: Option<Box<Job>>,
    /// The MAC of the job's description, keyed with the secret of the job's creator, in hexadecimal.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    seal: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    records: Vec<Record>,
}

pub(crate) struct Found {
    pub(crate) job: Job,
    pub(crate) records: Vec<Record>,
    /// The first free position in the job's journal.
    next: u64,
    seal: String,
}

/// The label that separates the MAC of a job's description from other uses of the secret.
const SEAL: &str = "job";

fn described(job: &Job) -> Result<Vec<u8>> {
    serde_json::to_vec(job).map_err(|error| Error::new(error.to_string()))
}

/// What a coordinator learns from the store when it renews its lease on the job.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum News {
    Nothing,
    /// A user wants to kill the job.
    Kill,
    /// Another coordinator has written a record.
    Deposed,
}

/// A coordinator's lease on a job, with its access to the job's journal in the cluster.
pub(crate) struct JobLease {
    store: Store,
    id: JobId,
    by: String,
    /// The journal position of the next batch of records; all earlier ones are known.
    next: u64,
    /// The MAC of the job's description, which is stored along with it.
    seal: String,
    pending: Vec<Record>,
    lease: Duration,
    renewed: Instant,
}

impl JobLease {
    /// Creates a job with this name. Workers can find it once this returns.
    pub(crate) fn create(store: Store, id: JobId, job: &Job, secret: &Secret) -> Result<Self> {
        let mut this = Self::new(store, id, job.lease_ms);
        // Take the lease first, before there is a job that could be taken over.
        this.claim(1)?;
        let place = StoredBatch {
            by: this.by.clone(),
            job: Some(Box::new(job.clone())),
            seal: to_hex(&secret.mac(SEAL, &[this.id.as_str().as_bytes(), &described(job)?])),
            records: Vec::new(),
        };
        if !this.put(&place)? {
            return Err(Error::new(format!("there is a job {} already", this.id)));
        }
        this.list()?;
        Ok(this)
    }

    /// Opens an existing job. Returns a handle for its journal, its description, and its records so far.
    pub(crate) fn open(mut store: Store, id: JobId) -> Result<(Self, Job, Vec<Record>)> {
        let Found {
            job,
            records,
            next,
            seal,
        } = read(&mut store, &id)?;
        let mut this = Self::new(store, id, job.lease_ms);
        (this.next, this.seal) = (next, seal);
        Ok((this, job, records))
    }

    /// Returns true if the job's MAC proves that its creator knew the secret. Without this check, anyone who
    /// can write to the store could have workers run any command.
    pub(crate) fn is_sealed(&self, job: &Job, secret: &Secret) -> Result<bool> {
        let parts = [self.id.as_str().as_bytes(), &described(job)?];
        Ok(from_hex::<MAC_LEN>(&self.seal).is_some_and(|seal| secret.verify(SEAL, &parts, &seal)))
    }

    fn new(store: Store, id: JobId, lease_ms: u64) -> Self {
        Self {
            store,
            id,
            by: to_hex(&random::<8>()),
            next: 0,
            seal: String::new(),
            pending: Vec::new(),
            lease: Duration::from_millis(lease_ms),
            renewed: Instant::now(),
        }
    }

    /// Returns the store and the job's name, for writes that need no guard against a takeover, such as logs.
    pub(crate) fn store(&mut self) -> (&mut Store, &JobId) {
        (&mut self.store, &self.id)
    }

    /// Appends the job's name to the list of all jobs, which workers poll. A duplicate entry is harmless.
    pub(crate) fn list(&mut self) -> Result<()> {
        self.store
            .append(INDEX, format!("{}\n", self.id).as_bytes())
    }

    /// Returns true if the last coordinator that `records` name still has its lease.
    pub(crate) fn is_held(&mut self, records: &[Record]) -> Result<bool> {
        let key = lease_key(&self.id, epoch_of(records).max(1));
        Ok(self.store.get(&key)?.is_some())
    }

    /// Writes this coordinator's lease for `epoch`. Call it before recording the epoch in the journal.
    /// Otherwise another process could see the epoch without a lease, and take over the job at once.
    pub(crate) fn claim(&mut self, epoch: u32) -> Result<()> {
        self.renewed = Instant::now();
        let key = lease_key(&self.id, epoch);
        self.store.set_for(&key, self.by.as_bytes(), self.lease)
    }

    pub(crate) fn append(&mut self, record: Record) {
        self.pending.push(record);
    }

    /// Appends the buffered records to the journal. Returns false if another coordinator wrote there first.
    pub(crate) fn sync(&mut self) -> Result<bool> {
        if self.pending.is_empty() {
            return Ok(true);
        }
        let place = StoredBatch {
            by: self.by.clone(),
            job: None,
            seal: String::new(),
            records: std::mem::take(&mut self.pending),
        };
        self.put(&place)
    }

    fn put(&mut self, place: &StoredBatch) -> Result<bool> {
        let text = serde_json::to_vec(place).map_err(|error| Error::new(error.to_string()))?;
        let key = self.id.key(self.next);
        let free = self.store.set_once(&key, &text)?.is_none();
        self.next += u64::from(free);
        Ok(free)
    }

    pub(crate) fn is_due(&self) -> bool {
        self.renewed.elapsed() >= self.lease / RENEWALS_PER_LEASE
    }

    /// Renews the lease, publishes the job's progress, and checks for a kill request or a takeover.
    pub(crate) fn renew(&mut self, standing: &Standing) -> Result<News> {
        let keys = [self.id.key(self.next), self.id.key("kill")];
        let found = self.store.get_all(&keys)?;
        if found[0].is_some() {
            return Ok(News::Deposed);
        }
        self.claim(standing.epoch)?;
        let text = serde_json::to_vec(standing).map_err(|error| Error::new(error.to_string()))?;
        self.store.set(&self.id.key("standing"), &text)?;
        Ok(match found[1] {
            Some(_) => News::Kill,
            None => News::Nothing,
        })
    }

    /// Records how the job ended, unless an outcome is already recorded.
    pub(crate) fn finish(&mut self, finish: &Finish) -> Result<()> {
        let text = serde_json::to_vec(finish).map_err(|error| Error::new(error.to_string()))?;
        self.store.set_once(&self.id.key("end"), &text).map(drop)
    }
}

pub(crate) fn lease_key(id: &JobId, epoch: u32) -> String {
    id.key(format_args!("lease:{epoch}"))
}

pub(crate) fn epoch_of(records: &[Record]) -> u32 {
    let epoch = |record: &Record| match record {
        Record::Epoch(epoch) => Some(*epoch),
        _ => None,
    };
    records.iter().filter_map(epoch).max().unwrap_or(0)
}

pub(crate) fn read(store: &mut Store, id: &JobId) -> Result<Found> {
    let (mut job, mut seal) = (None, String::new());
    let mut records = Vec::new();
    let mut next = 0;
    loop {
        let keys: Vec<String> = (next..next + PLACES_AT_ONCE).map(|at| id.key(at)).collect();
        for value in store.get_all(&keys)? {
            let Some(value) = value else {
                let job = job.ok_or_else(|| Error::new(format!("there is no job {id}")))?;
                return Ok(Found {
                    job,
                    records,
                    next,
                    seal,
                });
            };
            let place: StoredBatch = serde_json::from_slice(&value)
                .map_err(|error| Error::new(format!("batch {next} of job {id}: {error}")))?;
            if let Some(found) = place.job {
                (job, seal) = (Some(*found), place.seal);
            }
            records.extend(place.records);
            next += 1;
        }
    }
}
