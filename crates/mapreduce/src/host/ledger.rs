//! Where the records of a job are kept: in a file of its output directory, or in the store.

use crate::coordinator::Record;
use crate::error::Result;
use crate::host::journal::Journal;
use crate::store::lease::JobLease;

/// A job's journal, open for writing: a local file, or keys in the cluster.
pub(crate) enum Ledger {
    File(Journal),
    Store(Box<JobLease>),
}

impl Ledger {
    pub(crate) fn append(&mut self, record: Record) -> Result<()> {
        match self {
            Self::File(journal) => journal.append(record),
            Self::Store(lease) => {
                lease.append(record);
                Ok(())
            }
        }
    }

    /// Makes the buffered records durable. Returns false if another coordinator has taken over.
    pub(crate) fn sync(&mut self) -> Result<bool> {
        match self {
            Self::File(journal) => journal.sync().map(|()| true),
            Self::Store(lease) => lease.sync(),
        }
    }

    pub(crate) fn lease(&mut self) -> Option<&mut JobLease> {
        match self {
            Self::File(_) => None,
            Self::Store(lease) => Some(lease),
        }
    }
}
