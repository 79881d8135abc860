//! Assigns slots to shards as evenly as possible, with the fewest slots moved. With keys' fixed slots, that
//! is consistent hashing: a new shard takes its share from each of the others, and no other key moves.
//!
//! With `n` slots and `k` shards an even plan gives `n % k` shards one slot more than `n / k`. A slot has to
//! move if its shard is gone, or has more than its share; a shard keeps at most the smaller of its count and
//! its share. So the fewest slots move if the larger shares go to the shards that have the most. All
//! remaining choices move equally many slots.
//!
//! Those choices aim at long runs, since every client holds the map as runs, and a plan that cuts a little
//! each time ends up fragmented. Searching all plans is infeasible for many shards, so these heuristics stand
//! in for it. Each adds as few runs as it can:
//!
//! 1. a shard gives away whole runs before it cuts one, first those adjacent to freed slots;
//! 2. it cuts at most one run, at the end where the fragment joins other freed slots;
//! 3. a freed run goes to an adjacent shard, if that needs more slots;
//! 4. otherwise to a shard that needs exactly that many; the remaining runs are dealt out in order.
//!
//! The same slots and shards give the same plan on every machine: only counts, positions and ids decide.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{GroupId, Slot};

/// Marks a slot that has no owner yet in the plan being built.
const FREE: usize = usize::MAX;

/// Marks a slot that the rebalancing must not move. It still counts toward its shard's number of slots.
const KEPT: usize = usize::MAX - 1;

/// The slots that a rebalancing must put on a given shard, each with that shard.
pub(crate) type Kept = BTreeMap<Slot, GroupId>;

/// Returns an even assignment of slots to `shards`, given each slot's current shard, with the fewest moves. A
/// slot whose shard is not in `shards` counts as unassigned; without shards all slots stay unassigned.
#[must_use]
pub fn rebalance(slots: &[Option<GroupId>], shards: &BTreeSet<GroupId>) -> Vec<Option<GroupId>> {
    rebalance_around(slots, shards, &Kept::new())
}

/// Like [`rebalance`], but each slot in `kept` goes to its given shard. `kept` must give no shard more slots
/// than the total number of slots divided by the number of shards, rounded down.
pub(crate) fn rebalance_around(
    slots: &[Option<GroupId>],
    shards: &BTreeSet<GroupId>,
    kept: &Kept,
) -> Vec<Option<GroupId>> {
    if shards.is_empty() {
        return vec![None; slots.len()];
    }
    let ids: Vec<GroupId> = shards.iter().copied().collect();
    let mut slots = slots.to_vec();
    for (slot, shard) in kept {
        slots[usize::from(slot.get())] = Some(*shard);
    }
    let mut balance = Balance::new(&slots, &ids);
    for slot in kept.keys() {
        balance.owners[usize::from(slot.get())] = KEPT;
    }
    balance.give();
    balance.take();
    for (slot, owner) in slots.iter_mut().zip(balance.owners) {
        if owner != KEPT {
            *slot = ids.get(owner).copied();
        }
    }
    slots
}

/// Returns how many slots each shard should have, given their current `counts`. No two shares differ by more
/// than one, and as many slots as possible stay.
#[must_use]
pub fn shares(counts: &[u32], slot_count: u32) -> Vec<u32> {
    let Ok(shards @ 1..) = u32::try_from(counts.len()) else {
        return Vec::new();
    };
    let mut order: Vec<usize> = (0..counts.len()).collect();
    order.sort_by_key(|shard| (std::cmp::Reverse(counts[*shard]), *shard));
    let mut shares = vec![slot_count / shards; counts.len()];
    for shard in &order[..(slot_count % shards) as usize] {
        shares[*shard] += 1;
    }
    shares
}

/// The working state of one rebalancing of slots.
struct Balance {
    /// For each slot, the index of its shard in the sorted ids, or [`FREE`] or [`KEPT`].
    owners: Vec<usize>,
    counts: Vec<u32>,
    shares: Vec<u32>,
}

impl Balance {
    fn new(slots: &[Option<GroupId>], ids: &[GroupId]) -> Self {
        let mut owners = Vec::with_capacity(slots.len());
        let mut counts = vec![0; ids.len()];
        let mut last = (None, FREE);
        for slot in slots {
            if *slot != last.0 {
                let place = slot.and_then(|group| ids.binary_search(&group).ok());
                last = (*slot, place.unwrap_or(FREE));
            }
            owners.push(last.1);
            if let Some(count) = counts.get_mut(last.1) {
                *count += 1;
            }
        }
        let shares = shares(&counts, slots.len() as u32);
        Self {
            owners,
            counts,
            shares,
        }
    }

    fn surplus(&self, shard: usize) -> u32 {
        self.counts[shard].saturating_sub(self.shares[shard])
    }

    fn need(&self, shard: usize) -> u32 {
        self.shares[shard].saturating_sub(self.counts[shard])
    }

    /// Returns each shard's runs of consecutive slots, in order.
    fn runs(&self) -> Vec<Vec<(usize, usize)>> {
        let mut runs = vec![Vec::new(); self.counts.len()];
        for (first, last, owner) in runs_of(&self.owners) {
            if owner < KEPT {
                runs[owner].push((first, last));
            }
        }
        runs
    }

    /// Frees every shard's slots in excess of its even share.
    fn give(&mut self) {
        for (shard, mut runs) in self.runs().into_iter().enumerate() {
            if self.surplus(shard) == 0 {
                continue;
            }
            runs.sort_by_key(|(first, last)| {
                let touches =
                    u32::from(self.pull_left(*first) == 2) + u32::from(self.pull_right(*last) == 2);
                (std::cmp::Reverse((touches, last - first)), *first)
            });
            runs.retain(|(first, last)| {
                let len = (last - first + 1) as u32;
                let whole = len <= self.surplus(shard);
                if whole {
                    self.free(shard, *first, *last);
                }
                !whole
            });
            self.cut(shard, &runs);
        }
    }

    /// Unassigns the slots that a shard has beyond its even share, by trimming one end of one of its slot
    /// ranges (`runs`). Every range must be longer than the number of slots to remove.
    fn cut(&mut self, shard: usize, runs: &[(usize, usize)]) {
        let surplus = self.surplus(shard) as usize;
        if surplus == 0 {
            return;
        }
        let ends = runs.iter().flat_map(|(first, last)| {
            let len = last - first + 1;
            let left = (self.pull_left(*first), len, 0, *first, first + surplus - 1);
            let right = (self.pull_right(*last), len, 1, last + 1 - surplus, *last);
            [left, right]
        });
        // `max_by_key` returns the last of equal items, so reverse them to prefer lower slot ranges.
        let (.., first, last) = ends
            .rev()
            .max_by_key(|end| (end.0, end.1, end.2))
            .expect("a shard with a surplus has a run that is longer than what is left of it");
        self.free(shard, first, last);
    }

    fn free(&mut self, shard: usize, first: usize, last: usize) {
        self.owners[first..=last].fill(FREE);
        self.counts[shard] -= (last - first + 1) as u32;
    }

    /// Rates slots as candidates to take from their shard, by the owner of the adjacent slot (`neighbour`). A
    /// higher score keeps slot ranges longer. It is 2 if the adjacent slot is unassigned or its shard needs
    /// slots, 1 if its shard has too many, and 0 otherwise.
    fn pull(&self, neighbour: Option<&usize>) -> u32 {
        match neighbour {
            None | Some(&KEPT) => 0,
            Some(&FREE) => 2,
            Some(shard) if self.need(*shard) > 0 => 2,
            Some(shard) if self.surplus(*shard) > 0 => 1,
            Some(_) => 0,
        }
    }

    fn pull_left(&self, first: usize) -> u32 {
        self.pull(first.checked_sub(1).and_then(|left| self.owners.get(left)))
    }

    fn pull_right(&self, last: usize) -> u32 {
        self.pull(self.owners.get(last + 1))
    }

    /// Assigns each unassigned slot to a shard that has fewer slots than its even share.
    fn take(&mut self) {
        for (first, last) in self.free_runs() {
            self.take_beside(first, last);
        }
        self.take_exact();
        let mut needy = (0..self.counts.len()).filter(|shard| self.shares[*shard] > 0);
        let mut shard = needy.next();
        for (mut first, last) in self.free_runs() {
            while first <= last {
                let taker = shard.expect("the shares add up to all slots");
                let len = (self.need(taker) as usize).min(last - first + 1);
                if len == 0 {
                    shard = (taker + 1..self.counts.len()).find(|next| self.need(*next) > 0);
                    continue;
                }
                self.grant(taker, first, len);
                first += len;
            }
        }
    }

    /// Gives each end of a range of unassigned slots to the adjacent shard, if that shard needs slots.
    fn take_beside(&mut self, mut first: usize, last: usize) {
        let left = first.checked_sub(1).map_or(FREE, |left| self.owners[left]);
        if left < KEPT {
            let len = (self.need(left) as usize).min(last - first + 1);
            self.grant(left, first, len);
            first += len;
        }
        let right = self.owners.get(last + 1).copied().unwrap_or(FREE);
        if right < KEPT && first <= last {
            let len = (self.need(right) as usize).min(last - first + 1);
            self.grant(right, last + 1 - len, len);
        }
    }

    /// Gives each run of freed slots to a shard that needs exactly that many, if there is one.
    fn take_exact(&mut self) {
        let mut by_need: BTreeMap<usize, BTreeSet<usize>> = BTreeMap::new();
        for shard in 0..self.counts.len() {
            by_need
                .entry(self.need(shard) as usize)
                .or_default()
                .insert(shard);
        }
        for (first, last) in self.free_runs() {
            let len = last - first + 1;
            if let Some(shard) = by_need.get_mut(&len).and_then(BTreeSet::pop_first) {
                self.grant(shard, first, len);
            }
        }
    }

    fn grant(&mut self, shard: usize, first: usize, len: usize) {
        self.owners[first..first + len].fill(shard);
        self.counts[shard] += len as u32;
    }

    fn free_runs(&self) -> Vec<(usize, usize)> {
        runs_of(&self.owners)
            .filter(|(.., owner)| *owner == FREE)
            .map(|(first, last, _)| (first, last))
            .collect()
    }
}

fn runs_of(owners: &[usize]) -> impl Iterator<Item = (usize, usize, usize)> {
    let mut first = 0;
    owners
        .chunk_by(|left, right| left == right)
        .map(move |run| {
            first += run.len();
            (first - run.len(), first - 1, run[0])
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(slots: &str, shards: &str) -> String {
        let slots: Vec<Option<GroupId>> = slots
            .bytes()
            .map(|shard| (shard != b'.').then_some(GroupId(u64::from(shard))))
            .collect();
        let shards = shards
            .bytes()
            .map(|shard| GroupId(u64::from(shard)))
            .collect();
        rebalance(&slots, &shards)
            .iter()
            .map(|shard| shard.map_or('.', |shard| shard.get() as u8 as char))
            .collect()
    }

    #[test]
    fn long_runs() {
        assert_eq!(plan("..........", "abc"), "aaaabbbccc");
        assert_eq!(plan("aaaabbbccc", "abcd"), "aaadbbbccd");
        assert_eq!(plan("aaaaaaaabbbbbbbb", "abcd"), "aaaaccccddddbbbb");
        assert_eq!(plan("aaaabbbbcccc", "ac"), "aaaaaacccccc");
        assert_eq!(plan("aaaabbbbcccc", "ab"), "aaaabbbbbbaa");
        assert_eq!(plan("abababababab", "ac"), "acacacacacac");
        assert_eq!(plan("aabb", ""), "....");
    }

    #[test]
    fn shares_follow_the_counts() {
        assert_eq!(shares(&[0, 5, 5], 10), [3, 4, 3]);
        assert_eq!(shares(&[1, 0, 1, 0], 2), [1, 0, 1, 0]);
        assert_eq!(shares(&[], 10), [0_u32; 0]);
    }
}
