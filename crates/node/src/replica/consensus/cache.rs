//! The log entries that a replica caches in memory, for lagging followers or to copy to a new log segment.

use kvorum_base::Index;
use kvorum_raft::Entry;

use super::Consensus;
use crate::limits::{CARRY_BYTES_MAX, LOG_RECENT_BYTES};
use crate::replica::executor::{Executor, LoadPhase};

#[derive(Debug)]
pub(super) struct Cache {
    /// Upper bound on the bytes of the entries in memory. Recounted when it exceeds the limit.
    cached_bytes: u64,
    /// The cache is not rescanned for entries to drop until `cached_bytes` exceeds this.
    trim_above: u64,
    /// Bytes of entries applied since the last attempt to trim the cache.
    applied_bytes: u64,
}

impl Cache {
    pub(super) fn new(cached_bytes: u64) -> Self {
        Self {
            cached_bytes,
            trim_above: 0,
            applied_bytes: 0,
        }
    }

    pub(super) fn appended(&mut self, bytes: u64) {
        self.cached_bytes += bytes;
    }
}

impl Consensus {
    pub(crate) fn count_applied(&mut self, entry: &Entry) {
        self.cache.applied_bytes += entry.data.len() as u64;
    }

    /// Returns the entries `first..=last` for copying to a new log segment, if all are in memory and small
    /// enough. Returns `None` while a background thread may be reading them from their old segment.
    pub(crate) fn live_entries(
        &self,
        first: Index,
        last: Index,
        executor: &Executor,
    ) -> Option<Vec<Entry>> {
        if (executor.loading()).is_some_and(|loading| loading.phase == LoadPhase::Reloading) {
            return None;
        }
        let entries = || self.raft.entries(first..=last);
        (count_to_carry(entries())? == last - first + 1).then(|| entries().cloned().collect())
    }

    /// Evicts old entries from memory. Keeps the latest ones, and on a leader those that a follower lacks, up
    /// to `limit` bytes in all.
    pub(crate) fn trim_log(&mut self, limit: u64) {
        let recent = limit.min(LOG_RECENT_BYTES);
        let may_trim =
            self.cache.cached_bytes > self.cache.trim_above || self.cache.applied_bytes > limit / 8;
        if self.cache.cached_bytes <= recent || !may_trim {
            return;
        }
        self.cache.applied_bytes = 0;
        let (base, applied) = (self.raft.base_index(), self.raft.applied());
        let (durable, matched) = (
            applied.min(self.raft.persisted_index()),
            self.raft.matched_by_all(),
        );
        let all = self.raft.entries(base.next()..=self.raft.last_index());
        let mut bytes: u64 = all.map(|entry| entry.data.len() as u64).sum();
        // Trim to a quarter below the limit, so that not every entry causes a trim.
        let wanted = if bytes > limit { limit / 4 * 3 } else { limit };
        let mut upto = base;
        for entry in self.raft.entries(base.next()..=durable) {
            let rest = bytes - entry.data.len() as u64;
            if bytes <= wanted && (entry.index > matched || rest < recent) {
                break;
            }
            (bytes, upto) = (rest, entry.index);
        }
        self.cache.cached_bytes = bytes;
        // Trim again only after some growth, or a cache that cannot shrink would be rescanned for each entry.
        self.cache.trim_above = bytes + bytes.clamp(recent, limit) / 8;
        if upto > base {
            self.raft.compact(upto);
        }
    }

    /// Forces [`Self::trim_log`]. Called once a second, since followers may catch up while the group is idle.
    pub(crate) fn trim_idle_log(&mut self, limit: u64) {
        self.cache.trim_above = 0;
        self.trim_log(limit);
    }
}

/// Counts the entries to copy to a new log segment; `None` as soon as they exceed `CARRY_BYTES_MAX`. Stopping
/// early matters: a busy group has 100,000 entries, and this runs every second on the event loop.
fn count_to_carry<'a>(mut entries: impl Iterator<Item = &'a Entry>) -> Option<u64> {
    let mut bytes = 0;
    entries.try_fold(0, |count, entry| {
        bytes += entry.data.len() as u64;
        (bytes <= CARRY_BYTES_MAX).then_some(count + 1)
    })
}

#[cfg(test)]
mod tests {
    use kvorum_base::Term;
    use kvorum_raft::Payload;

    use super::*;

    #[test]
    fn a_long_log_is_read_only_up_to_the_size_of_a_carry() {
        let entry = Entry {
            index: Index(1),
            term: Term(1),
            payload: Payload::Command,
            data: vec![0; CARRY_BYTES_MAX as usize / 4].into(),
        };
        assert_eq!(count_to_carry(std::iter::repeat_n(&entry, 4)), Some(4));
        let mut long = std::iter::repeat_n(&entry, 1000);
        assert_eq!(count_to_carry(&mut long), None);
        assert_eq!(long.len(), 995);
    }
}
