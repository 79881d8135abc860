//! Threads that take their jobs from one queue, until it is empty or a job fails.

use std::sync::{Mutex, OnceLock};
use std::thread::scope;

use kvorum_base::containment::contained_job;

use crate::error::{Error, Result};

/// Keeps the first failure of any job. Later failures may only be its effects.
#[derive(Default)]
pub(crate) struct Pool {
    failure: OnceLock<Error>,
}

impl Pool {
    /// Does the jobs with one thread for each worker, and waits for all of those threads.
    pub(crate) fn run<W: Send, J>(
        &self,
        workers: &mut [W],
        jobs: impl Iterator<Item = J> + Send,
        work: impl Fn(&mut W, J) -> Result<()> + Sync,
    ) {
        let jobs = Mutex::new(jobs);
        let next = || jobs.lock().ok()?.next().filter(|_| self.check().is_ok());
        scope(|scope| {
            for worker in workers {
                scope.spawn(|| {
                    if let Err(error) = contained_job(|| {
                        std::iter::from_fn(next).try_for_each(|job| work(worker, job))
                    }) {
                        drop(self.failure.set(error));
                    }
                });
            }
        });
    }

    /// Fails once any job has failed, so that a long job can end early.
    pub(crate) fn check(&self) -> Result<()> {
        self.failure
            .get()
            .map_or(Ok(()), |_| Err("another job has failed".into()))
    }

    pub(crate) fn finish(self) -> Result<()> {
        self.failure.into_inner().map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn in_a_node_a_panic_is_a_failure() {
        kvorum_base::containment::enable();
        let pool = Pool::default();
        pool.run(&mut [(); 2], 0..9, |(), job| {
            assert_ne!(job, 5, "a planted panic");
            Ok(())
        });
        assert!(
            pool.finish()
                .is_err_and(|error| error.to_string().contains("a bug"))
        );
    }

    #[test]
    fn each_job_runs_once_and_a_failure_ends_an_endless_queue() {
        let (pool, mut sums) = (Pool::default(), [0_u64; 4]);
        let add = |sum: &mut u64, job| {
            *sum += job;
            if job == 2000 {
                Err(Error::ViewLost)
            } else {
                pool.check()
            }
        };
        pool.run(&mut sums, 1..=1000, add);
        assert_eq!(sums.iter().sum::<u64>(), 500_500);
        pool.run(&mut sums, 1.., add);
        assert_matches!(pool.finish(), Err(Error::ViewLost));
    }
}
