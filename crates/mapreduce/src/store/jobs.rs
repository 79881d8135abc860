//! Jobs as observers see them: workers that search for one, and users.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::coordinator::{AttemptId, Phase, Record, Status};
use crate::counters::Counters;
use crate::error::{Error, Result};
use crate::host::Report;
use crate::logs::{self, AttemptLog};
use crate::store::client::Store;
use crate::store::lease::{JobLease, epoch_of, lease_key, read};
use crate::store::{INDEX, JobId};

/// A job's progress, as its coordinator last reported it.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Standing {
    /// The coordinator's epoch: 1 for the job's first, and higher after each takeover.
    pub(crate) epoch: u32,
    pub(crate) address: String,
    /// The coordinator's process id, on the machine that `address` names.
    pub(crate) pid: u32,
    /// The app's name, or the map command.
    pub(crate) program: String,
    pub(crate) output: String,
    pub(crate) maps: u32,
    pub(crate) maps_done: u32,
    pub(crate) reduces: u32,
    pub(crate) reduces_done: u32,
    pub(crate) running: u32,
    pub(crate) workers: u32,
    /// The task attempts that this coordinator has assigned.
    #[serde(default)]
    pub(crate) attempts: u32,
    /// The attempts that have failed under this coordinator.
    pub(crate) failures: u32,
    /// The second, speculative attempts for slow tasks that this coordinator has assigned.
    #[serde(default)]
    pub(crate) backups: u32,
    /// When this coordinator began, in Unix milliseconds; 0 if that is not known.
    #[serde(default)]
    pub(crate) began_ms: u64,
    /// How long this coordinator has worked for the job.
    #[serde(default)]
    pub(crate) seconds: f64,
    /// The job's counters, summed over the accepted attempt of each task.
    pub(crate) counters: Counters,
}

impl Standing {
    /// Copies the figures of a coordinator's status. The caller fills in the other fields.
    pub(crate) fn of(status: Status) -> Self {
        Self {
            pid: std::process::id(),
            maps: status.maps,
            maps_done: status.maps_done,
            reduces: status.reduces,
            reduces_done: status.reduces_done,
            running: status.running,
            attempts: status.attempts,
            failures: status.failures,
            backups: status.backups,
            counters: status.counters,
            ..Self::default()
        }
    }
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub(crate) enum Finish {
    Succeeded {
        report: Box<Report>,
    },
    /// A task failed too often, or the job was killed.
    Failed {
        reason: String,
    },
}

#[derive(Clone, PartialEq, Debug, Serialize)]
pub(crate) struct Seen {
    pub(crate) job: String,
    /// `running`, `orphaned` (it has no coordinator now), `succeeded` or `failed`.
    pub(crate) state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) standing: Option<Standing>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) end: Option<Finish>,
}

impl Seen {
    pub(crate) fn is_over(&self) -> bool {
        self.end.is_some()
    }
}

/// A partition whose reduce is done. Its counters show whether it is far larger than the others, and so
/// delays the job.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub(crate) struct Partition {
    pub(crate) partition: u32,
    pub(crate) attempt: String,
    pub(crate) counters: Counters,
}

#[derive(Clone, PartialEq, Debug, Serialize)]
pub(crate) struct Detail {
    #[serde(flatten)]
    pub(crate) seen: Seen,
    pub(crate) partitions: Vec<Partition>,
    /// The last bytes of the logs of the job's most recent task attempts.
    pub(crate) logs: Vec<AttemptLog>,
}

/// Reads a job's state, with its partitions and logs.
///
/// # Errors
/// As [`look`].
pub(crate) fn inspect(store: &mut Store, id: &JobId) -> Result<Detail> {
    let seen = look(store, id)?;
    let records = read(store, id)?.records;
    let partitions = partitions_of(&records);
    let logs = logs::for_page(store, id)?;
    Ok(Detail {
        seen,
        partitions,
        logs,
    })
}

fn partitions_of(records: &[Record]) -> Vec<Partition> {
    let mut winners: BTreeMap<u32, (AttemptId, &Counters)> = BTreeMap::new();
    for record in records {
        match record {
            Record::Committed {
                attempt, counters, ..
            } if attempt.task.phase == Phase::Reduce => {
                winners.insert(attempt.task.index, (*attempt, counters));
            }
            Record::Lost(attempt) if attempt.task.phase == Phase::Reduce => {
                winners.remove(&attempt.task.index);
            }
            _ => {}
        }
    }
    let partition = |(partition, (attempt, counters)): (u32, (AttemptId, &Counters))| Partition {
        partition,
        attempt: attempt.to_string(),
        counters: counters.clone(),
    };
    winners.into_iter().map(partition).collect()
}

/// Returns the names of all jobs, oldest first.
pub(crate) fn names(store: &mut Store) -> Result<Vec<JobId>> {
    let text = store.get(INDEX)?.unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let mut seen = BTreeSet::new();
    let ids = text.lines().filter_map(|line| JobId::parse(line).ok());
    // Deduplicate the names: an append that was retried after an unknown outcome may have run twice.
    Ok(ids.filter(|id| seen.insert(id.clone())).collect())
}

/// Reads a job's state.
///
/// # Errors
/// If there is none of this name, or the store does not answer.
pub(crate) fn look(store: &mut Store, id: &JobId) -> Result<Seen> {
    let seen = look_for(store, id)?;
    seen.ok_or_else(|| Error::new(format!("there is no job {id}")))
}

/// Reads a job's state; `None` if a user has deleted its keys, and only its name is left in the index.
///
/// # Errors
/// If the store does not answer, or the record is damaged.
pub(crate) fn look_for(store: &mut Store, id: &JobId) -> Result<Option<Seen>> {
    let keys = [id.key("end"), id.key("standing")];
    let found = store.get_all(&keys)?;
    let damaged = |error: serde_json::Error| Error::new(format!("the record of {id}: {error}"));
    let end = found[0].as_deref().map(serde_json::from_slice::<Finish>);
    let standing = found[1].as_deref().map(serde_json::from_slice::<Standing>);
    let end = end.transpose().map_err(damaged)?;
    let standing = standing.transpose().map_err(damaged)?;
    let state = match &end {
        Some(Finish::Succeeded { .. }) => "succeeded",
        Some(Finish::Failed { .. }) => "failed",
        None => {
            let epoch = standing.as_ref().map_or(1, |standing| standing.epoch);
            let lives = store.get(&lease_key(id, epoch))?.is_some();
            if !lives && standing.is_none() && store.get(&id.key(0))?.is_none() {
                return Ok(None);
            }
            if lives { "running" } else { "orphaned" }
        }
    };
    Ok(Some(Seen {
        job: id.to_string(),
        state,
        standing,
        end,
    }))
}

/// Kills a job. Its coordinator learns that at its next lease renewal; a job without one is ended here.
///
/// # Errors
/// If there is no such job, or it has ended.
pub(crate) fn kill(mut store: Store, id: &JobId) -> Result<()> {
    let seen = look(&mut store, id)?;
    if seen.is_over() {
        return Err(Error::new(format!("job {id} has {}", seen.state)));
    }
    store.set(&id.key("kill"), b"killed")?;
    let (mut lease, _, records) = JobLease::open(store, id.clone())?;
    if lease.is_held(&records)? {
        return Ok(());
    }
    let epoch = epoch_of(&records) + 1;
    let reason = "killed".to_owned();
    lease.claim(epoch)?;
    lease.append(Record::Epoch(epoch));
    lease.append(Record::Failed {
        reason: reason.clone(),
    });
    // The sync returns false if a coordinator has taken over meanwhile. That one will see the kill request.
    if lease.sync()? {
        lease.finish(&Finish::Failed { reason })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::TaskId;

    #[test]
    fn partitions_are_those_of_the_winners_that_stand() {
        let attempt = |task, number| AttemptId {
            task,
            epoch: 1,
            number,
        };
        let committed = |attempt: AttemptId| {
            let mut counters = Counters::new();
            counters.add("reduce_input_pairs", i64::from(attempt.number));
            Record::Committed {
                attempt,
                counters,
                place: String::new(),
            }
        };
        let records = [
            Record::Epoch(1),
            committed(attempt(TaskId::map(0), 1)),
            committed(attempt(TaskId::reduce(1), 2)),
            committed(attempt(TaskId::reduce(0), 3)),
            Record::Lost(attempt(TaskId::reduce(0), 3)),
            committed(attempt(TaskId::reduce(0), 4)),
            committed(attempt(TaskId::reduce(2), 5)),
            Record::Lost(attempt(TaskId::reduce(2), 5)),
        ];
        let found: Vec<String> = partitions_of(&records)
            .into_iter()
            .map(|one| serde_json::to_string(&one).expect("JSON"))
            .collect();
        assert_eq!(
            found,
            [
                r#"{"partition":0,"attempt":"r-00000-1-4","counters":{"reduce_input_pairs":4}}"#,
                r#"{"partition":1,"attempt":"r-00001-1-2","counters":{"reduce_input_pairs":2}}"#,
            ]
        );
    }
}
