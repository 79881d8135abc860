//! Finds the records that a command fails on. It reads ahead, so the time of its failure does not show them.
//!
//! The command runs again on batches of its input, and a batch that fails is halved until single records are
//! left. Every run begins with the first good record: a command that reads a header from its first line would
//! fail on every other half, and good records would be blamed.

use std::time::{Duration, Instant};

use crate::counters::Counters;
use crate::error::{Error, Result};
use crate::function::{Emit, Sink};
use crate::streaming::{Child, Launch};

/// The size of a batch of records in memory.
const BATCH_BYTES: usize = 2 << 20;
/// A command counts as failing on any input if it fails on empty input and on this many records from the
/// start.
const HOPELESS_RECORDS: usize = 8;
/// The time limit for finding the record that makes a command fail, if it is only wanted for the error text.
const NAMING_TIMEOUT: Duration = Duration::from_secs(120);

/// An input record, encoded for the shell command, that may be the cause of the command's failure.
pub(crate) struct Suspect {
    /// The record's number in the task.
    pub(crate) number: u64,
    pub(crate) input: Vec<u8>,
    /// The record's position, for messages.
    pub(crate) place: String,
}

/// A record that the command fails on.
pub(crate) struct Culprit {
    pub(crate) number: u64,
    pub(crate) place: String,
    pub(crate) reason: String,
}

/// A bisection for the input records that make a shell command fail. Once it needs no more records, it stops
/// the code that feeds them by returning [`Error::Abandoned`].
pub(crate) struct Search {
    launch: Launch,
    culprits: Vec<Culprit>,
    /// The number of records that may be skipped; the search ends at the next bad one.
    allowed: u64,
    first_good: Option<Vec<u8>>,
    batch: Vec<Suspect>,
    batch_bytes: usize,
}

struct Nowhere;

impl Sink for Nowhere {
    fn pair(&mut self, _: &[u8], _: &[u8]) -> Result<()> {
        Ok(())
    }
}

impl Search {
    /// Bisects the records that `feed` adds, and returns those that make the command fail, in order and at
    /// most `allowed + 1`. Returns none if the command fails whatever its input, or if the failure does not
    /// recur.
    pub(crate) fn run(
        launch: &Launch,
        allowed: u64,
        feed: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<Vec<Culprit>> {
        let deadline = (allowed == 0).then(|| Instant::now() + NAMING_TIMEOUT);
        let mut search = Self {
            launch: Launch {
                logged: false,
                deadline,
                ..launch.clone()
            },
            culprits: Vec::new(),
            allowed,
            first_good: None,
            batch: Vec::new(),
            batch_bytes: 0,
        };
        match feed(&mut search).and_then(|()| search.try_batch()) {
            Ok(()) | Err(Error::Abandoned) => launch.pulse.beat()?,
            Err(error) => return Err(error),
        }
        // If the command fails on empty input too, blame no record, unless each input is a whole file.
        if search.first_good.is_none() && !launch.exact && !matches!(search.failure(&[]), Ok(None))
        {
            search.culprits.clear();
        }
        Ok(search.culprits)
    }

    pub(crate) fn add(&mut self, suspect: Suspect) -> Result<()> {
        self.launch.pulse.advance(1)?;
        if self.first_good.is_none() {
            let before = self.culprits.len();
            self.halve(std::slice::from_ref(&suspect))?;
            // Stop early if the command fails on any input, instead of running it once for each record.
            if self.culprits.len() == HOPELESS_RECORDS && self.failure(&[])?.is_some() {
                return Err(Error::Abandoned);
            }
            self.first_good = (self.culprits.len() == before).then_some(suspect.input);
            return Ok(());
        }
        self.batch_bytes += suspect.input.len() + suspect.place.len() + size_of::<Suspect>();
        self.batch.push(suspect);
        if self.batch_bytes < BATCH_BYTES {
            Ok(())
        } else {
            self.try_batch()
        }
    }

    fn try_batch(&mut self) -> Result<()> {
        let batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        if batch.is_empty() {
            Ok(())
        } else {
            self.halve(&batch)
        }
    }

    fn halve(&mut self, suspects: &[Suspect]) -> Result<()> {
        let Some(reason) = self.failure(suspects)? else {
            return Ok(());
        };
        let [suspect] = suspects else {
            let (front, back) = suspects.split_at(suspects.len() / 2);
            return self.halve(front).and_then(|()| self.halve(back));
        };
        // Do not blame the record for an external cause, such as a full disk: check that the command succeeds
        // without the record, and fails with it a second time.
        if self.first_good.is_some() && self.failure(&[])?.is_some() {
            self.culprits.clear();
            return Err(Error::Abandoned);
        }
        if self.failure(suspects)?.is_some() {
            self.culprits.push(Culprit {
                number: suspect.number,
                place: suspect.place.clone(),
                reason,
            });
        }
        if self.culprits.len() as u64 > self.allowed {
            Err(Error::Abandoned)
        } else {
            Ok(())
        }
    }

    /// Runs the command on these records, and returns its failure, if any.
    fn failure(&self, suspects: &[Suspect]) -> Result<Option<String>> {
        self.launch.beat()?;
        let mut child = Child::start(&self.launch)?;
        for input in self
            .first_good
            .iter()
            .chain(suspects.iter().map(|suspect| &suspect.input))
        {
            child.block.extend_from_slice(input);
        }
        match child.end(&mut Emit {
            sink: &mut Nowhere,
            counters: &mut Counters::new(),
        }) {
            Ok(()) => Ok(None),
            Err(Error::Command(reason)) => Ok(Some(reason)),
            Err(error) => Err(error),
        }
    }
}
