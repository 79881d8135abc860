//! Idle times for `OBJECT IDLETIME` while no policy evicts, in a fixed amount of memory for each replica.
//!
//! A use writes the time into two cells that the key's hash chooses, and the older cell is the estimate, as
//! in a count-min sketch. Collisions can only shorten it. That is the safe side: clients delete keys that
//! have been idle for long. For the same reason all keys count as used when the replica's slots change.
//!
//! Every replica sees the writes. It reports a read to the others only if the key was idle for half a second.

use std::sync::Arc;

use kvorum_base::SlotSet;
use kvorum_kv::KeyHash;

use crate::format::eviction::UsageCell;

/// The size of the table of last-use times (128 KiB). With 2,000 keys in use, hash collisions make about 1%
/// of idle keys look used.
const CELLS: usize = 1 << 15;
/// A read this soon after the key's last use is not recorded, as `OBJECT IDLETIME` has whole seconds only.
const RESOLUTION_TICKS: u32 = 50;
/// The interval at which a replica tells the others which keys were read. Batching saves messages.
const REPORT_TICKS: u64 = 20;
/// In each reporting interval, this many reads are reported to the other replicas without delay, since the
/// client may send `OBJECT IDLETIME` next.
const PROMPT_READS_MAX: usize = 8;

/// A lossy table of when each key was last used, similar to a count-min sketch. Its 32-bit tick values wrap
/// after 497 days, which can only make idle times look shorter.
#[derive(Default, Debug)]
pub(crate) struct IdleTimes {
    /// A hash table of the tick at which a key was last used. Colliding keys share a cell. Allocated lazily.
    cells: Vec<u32>,
    /// The replica's hash slots, which it has had since `since_tick`. A different pointer means a change.
    slots: Option<Arc<SlotSet>>,
    since_tick: u32,
    unreported: Vec<UsageCell>,
    /// The tick at which reads are next reported to the other replicas, and the number already reported since
    /// the last such tick.
    next_report_tick: u64,
    reported_count: usize,
}

impl IdleTimes {
    pub(super) fn follow_slots(&mut self, slots: &Arc<SlotSet>, now_tick: u64) {
        if !self
            .slots
            .as_ref()
            .is_some_and(|known| Arc::ptr_eq(known, slots))
        {
            (self.slots, self.since_tick) = (Some(Arc::clone(slots)), now_tick as u32);
        }
    }

    #[inline]
    pub(super) fn touch(&mut self, hash: KeyHash, now_tick: u64) {
        if self.cells.is_empty() {
            self.cells = vec![0; CELLS];
        }
        for at in cells_of(hash) {
            self.cells[at] = now_tick as u32;
        }
    }

    /// Records reads that this replica has served. Returns the reads to report to the other replicas now.
    pub(super) fn note_reads(&mut self, hashes: &[KeyHash], now_tick: u64) -> Vec<UsageCell> {
        for &hash in hashes {
            if self.ticks_since_touch(hash, now_tick) >= RESOLUTION_TICKS {
                self.touch(hash, now_tick);
                self.unreported.push((hash, 0, 1));
            }
        }
        if now_tick >= self.next_report_tick {
            (self.next_report_tick, self.reported_count) = (now_tick + REPORT_TICKS, 0);
        } else if self.reported_count >= PROMPT_READS_MAX {
            return Vec::new();
        }
        self.reported_count += self.unreported.len();
        std::mem::take(&mut self.unreported)
    }

    pub(super) fn idle_ticks(&self, hash: KeyHash, now_tick: u64) -> u32 {
        self.ticks_since_touch(hash, now_tick)
            .min((now_tick as u32).wrapping_sub(self.since_tick))
    }

    #[inline]
    fn ticks_since_touch(&self, hash: KeyHash, now_tick: u64) -> u32 {
        let age =
            |at: usize| (now_tick as u32).wrapping_sub(self.cells.get(at).copied().unwrap_or(0));
        let [first, second] = cells_of(hash);
        age(first).max(age(second))
    }
}

#[inline]
fn cells_of(hash: KeyHash) -> [usize; 2] {
    [hash as usize % CELLS, hash as usize / CELLS % CELLS]
}

#[cfg(test)]
mod tests {
    use kvorum_base::Prng;

    use super::*;

    #[test]
    fn used_keys_never_look_idle_and_few_idle_keys_look_used() {
        let (mut times, mut prng) = (IdleTimes::default(), Prng::new(1));
        let used = Vec::from_iter((0..2000).map(|_| prng.next_u64()));
        assert!(times.note_reads(&used, 1000).len() > 1950);
        assert_eq!(times.note_reads(&used, 1030), []);
        assert!(used.iter().all(|hash| times.idle_ticks(*hash, 1200) == 200));
        let wrong = (0..10_000).filter(|_| times.idle_ticks(prng.next_u64(), 1200) != 1200);
        assert!(wrong.count() < 170);
    }
}
