//! Counts which slots *meet* (are used together) in cross-shard requests, so that they can be co-located.
//!
//! A request that stays in its shard is never seen. One that borrowed, or that waits for keys of several
//! shards, costs a counter for each of its slots.
//!
//! Time is cut into windows, and the slots that one window used most are *busy* in the next. Only pairs of
//! busy slots are counted, each with the request's busiest, so random keys seldom reach the table of pairs.
//!
//! Two slots meet *often* if, in two windows in a row, enough requests used both, and these were a good part
//! of all that used either. Without the second condition one busy key would draw in every key that it is used
//! with.
//!
//! Once a second the counting node reports to the shard manager's primary the pairs that met often, or
//! between which large values travelled. Nodes count only once they see `BeginTogether` in the manager's
//! state.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::name::database_of;
use kvorum_base::slot::{SLOT_COUNT, slot_of};
use kvorum_base::{NodeId, Slot};
use kvorum_kv::ranges::is_among;
use kvorum_manager::limits::BUNDLE_SLOTS_MAX;
use kvorum_manager::{MANAGER, Mode, Reason, ReportedState, State};

use crate::env::Env;
use crate::format::manager::{ManagerMessage, Meeting};
use crate::limits::{
    BUSY_SLOTS_MAX, LARGE_COPIES_MIN, LARGE_COPY_WINDOWS, MEETING_PAIRS_MAX, MEETING_SHARE_DIVISOR,
    MEETING_SLOTS_MAX, MEETINGS_REPORTED_MAX,
};
use crate::peers::Peers;

type Pair = (Slot, Slot);

#[derive(Debug, Default)]
pub(crate) struct CoAccess {
    is_on: bool,
    /// A bit set of the databases that are sharded by key range. Their keys are not counted, since they
    /// change slots as ranges split and join. Also, a database with few ranges would end up on one shard.
    ordered: u16,
    /// The number of requests per slot in this window. Empty until the first request.
    uses: Vec<u32>,
    /// For each busy slot, its request count in the last counting window, as a logarithm (the bit length).
    /// The coarse scale keeps the ranking of similarly busy slots stable. Empty if no slot is busy.
    ranks: Vec<u8>,
    pairs: BTreeMap<Pair, u32>,
    /// The pairs of slots that many requests used together in the last window.
    often: BTreeSet<Pair>,
    /// For each pair of slots: how often a large value was copied between them, and the number of counting
    /// windows left until that count is dropped.
    large_copies: BTreeMap<Pair, (u32, u32)>,
    slots: Vec<Slot>,
    /// On the shard manager's primary: each node's last report of slots used together, and its arrival tick.
    reports: BTreeMap<NodeId, (Vec<Meeting>, u64)>,
    /// For each pair of slots between which large values are copied, the tick of its first report.
    large_since: BTreeMap<Pair, u64>,
}

impl CoAccess {
    /// Counts a cross-shard request's slots. `copied_slot` is the slot of a large value that it had to copy,
    /// if any.
    pub(crate) fn count<'a>(
        &mut self,
        names: impl Iterator<Item = &'a [u8]>,
        copied_slot: Option<Slot>,
    ) {
        self.count_slots(slots_of(names, self.ordered), copied_slot);
    }

    pub(crate) fn count_slots(
        &mut self,
        slots: impl Iterator<Item = Slot>,
        copied_slot: Option<Slot>,
    ) {
        if self.take_slots(slots, MEETING_SLOTS_MAX) {
            self.count_taken(copied_slot);
        }
    }

    /// Counts the keys of a blocked client. Its pops name only some of them, so they would meet only once the
    /// shards are too busy to move them. A worker's list of queues is no bulk work, however long.
    pub(crate) fn count_wait<'a>(&mut self, names: impl Iterator<Item = &'a [u8]>) {
        if self.take_slots(slots_of(names, self.ordered), BUNDLE_SLOTS_MAX as usize) {
            self.count_taken(None);
        }
    }

    fn count_taken(&mut self, copied_slot: Option<Slot>) {
        self.uses.resize(usize::from(SLOT_COUNT), 0);
        for slot in &self.slots {
            self.uses[usize::from(slot.get())] += 1;
        }
        if let Some(slot) = copied_slot.filter(|slot| self.slots.contains(slot)) {
            self.count_large_copy(slot, 1);
        }
        let rank = |slot: &Slot| self.ranks.get(usize::from(slot.get())).copied();
        let busy = self.slots.iter().copied();
        let busy = busy.filter(|slot| rank(slot) > Some(0));
        let Some(busiest) = busy.clone().max_by_key(|slot| (rank(slot), *slot)) else {
            return;
        };
        for pair in pairs_with(busiest, busy) {
            if self.pairs.len() < MEETING_PAIRS_MAX || self.pairs.contains_key(&pair) {
                *self.pairs.entry(pair).or_default() += 1;
            }
        }
    }

    /// Notes a request that was refused for copying too much between shards. That alone is reason enough to
    /// move its slots onto one shard, where it could run.
    pub(crate) fn count_too_large<'a>(&mut self, names: impl Iterator<Item = &'a [u8]>) {
        if self.take_slots(slots_of(names, self.ordered), MEETING_SLOTS_MAX) {
            self.count_large_copy(self.slots[0], LARGE_COPIES_MIN);
        }
    }

    /// Stores the distinct slots of a request. Returns false if it has too few or too many to be counted.
    fn take_slots(&mut self, slots: impl Iterator<Item = Slot>, slots_max: usize) -> bool {
        self.slots.clear();
        for slot in slots.take_while(|_| self.is_on) {
            if !self.slots.contains(&slot) {
                if self.slots.len() == slots_max {
                    return false;
                }
                self.slots.push(slot);
            }
        }
        self.slots.len() > 1
    }

    fn count_large_copy(&mut self, slot: Slot, times: u32) {
        for pair in pairs_with(slot, self.slots.iter().copied()) {
            if self.large_copies.len() < MEETING_PAIRS_MAX || self.large_copies.contains_key(&pair)
            {
                let (count, windows) = self.large_copies.entry(pair).or_default();
                (*count, *windows) = (count.saturating_add(times), LARGE_COPY_WINDOWS);
            }
        }
    }

    /// Ends a counting window. Returns the slot pairs that belong on one shard, such as those that at least
    /// `requests_min` requests used together.
    fn end_window(&mut self, requests_min: u32, window_ms: u64) -> BTreeMap<Pair, Reason> {
        let (uses, mut pairs) = (
            std::mem::take(&mut self.uses),
            std::mem::take(&mut self.pairs),
        );
        let used = |slot: Slot| uses[usize::from(slot.get())];
        pairs.retain(|pair, count| {
            *count >= requests_min.max(used(pair.0).max(used(pair.1)) / MEETING_SHARE_DIVISOR)
        });
        let before = std::mem::replace(&mut self.often, pairs.keys().copied().collect());
        let mut found = BTreeMap::new();
        for (pair, count) in pairs.iter().filter(|(pair, _)| before.contains(pair)) {
            let per_second = (u64::from(*count) * 1000).div_ceil(window_ms) as u32;
            found.insert(*pair, Reason::Often { per_second });
        }
        self.large_copies.retain(|pair, (count, windows)| {
            if *count >= LARGE_COPIES_MIN {
                found.insert(*pair, Reason::Large);
            }
            *windows -= 1;
            *windows > 0
        });
        self.ranks = ranks_of(&uses, requests_min);
        found
    }

    pub(crate) fn receive(&mut self, from: NodeId, meetings: Vec<Meeting>, now_tick: u64) {
        self.reports.insert(from, (meetings, now_tick));
        let all = self.reports.values().flat_map(|(meetings, _)| meetings);
        let large = all.filter(|(_, reason)| *reason == Reason::Large);
        let since = |pair| self.large_since.get(pair).copied().unwrap_or(now_tick);
        self.large_since = large.map(|(pair, _)| (*pair, since(pair))).collect();
    }

    /// Adds the slot pairs reported since `since_tick` to `reported`. Skips a pair that exchanges large
    /// values, unless it was already known when slot sizes were reported (`sizes_tick`). Otherwise those
    /// sizes may not include the values, and a large slot could be moved as if it were empty.
    pub(crate) fn add_to(&self, reported: &mut ReportedState, since_tick: u64, sizes_tick: u64) {
        let fresh = self
            .reports
            .values()
            .filter(|(_, tick)| *tick >= since_tick);
        for (pair, reason) in fresh.flat_map(|(meetings, _)| meetings) {
            if self
                .large_since
                .get(pair)
                .is_none_or(|tick| *tick < sizes_tick)
            {
                reported.receive_meeting(pair.0, pair.1, *reason);
            }
        }
    }

    /// Periodically tells the shard manager which slots are used together and should share a shard.
    pub(crate) fn tick(&mut self, env: &Env, peers: &mut Peers) {
        let config = &env.config;
        let Some(cluster) = env.cluster() else {
            return;
        };
        // Co-location is turned on only once all nodes run a version that can decode these reports.
        self.is_on = cluster.together().mode == Mode::On;
        if !self.is_on {
            *self = Self::default();
        }
        self.ordered = env.ranges.ordered();
        if !self.is_on || !env.now_tick.is_multiple_of(config.meeting_ticks) {
            return;
        }
        let found = self.end_window(config.meetings_min, config.meeting_ticks * config.tick_ms);
        self.large_copies
            .retain(|(one, other), _| !cluster.together().unites(*one, *other));
        let news = news_of(found, cluster);
        match peers.primary_of(MANAGER) {
            _ if news.is_empty() => {}
            Some(node) if node != config.node => {
                let message = ManagerMessage::Meetings(news);
                peers.send_manager(node, message);
            }
            _ => self.receive(config.node, news, env.now_tick),
        }
    }
}

/// Selects which pairs of jointly used slots to report to the shard manager. Returns none unless some pair
/// spans two shards. Pairs on one shard are included so that a slot move does not separate them.
fn news_of(found: BTreeMap<Pair, Reason>, cluster: &State) -> Vec<Meeting> {
    let is_apart = |pair: &Pair| cluster.wanted(pair.0) != cluster.wanted(pair.1);
    if !found.keys().any(is_apart) {
        return Vec::new();
    }
    let mut news: Vec<Meeting> = found.into_iter().collect();
    news.sort_by_key(|(pair, reason)| Reverse((is_apart(pair), *reason)));
    news.truncate(MEETINGS_REPORTED_MAX);
    news.sort_unstable();
    news
}

/// Returns the keys' slots. Skips keys in range-sharded databases, which the bit set `ordered` lists.
fn slots_of<'a>(names: impl Iterator<Item = &'a [u8]>, ordered: u16) -> impl Iterator<Item = Slot> {
    (names.filter(move |name| !is_among(ordered, database_of(name)))).map(slot_of)
}

fn pairs_with(one: Slot, slots: impl Iterator<Item = Slot>) -> impl Iterator<Item = Pair> {
    let others = slots.filter(move |other| *other != one);
    others.map(move |other| (one.min(other), one.max(other)))
}

fn ranks_of(uses: &[u32], requests_min: u32) -> Vec<u8> {
    let busy = uses.iter().copied().zip(0..);
    let mut busy: Vec<(u32, usize)> = busy.filter(|(count, _)| *count >= requests_min).collect();
    if busy.is_empty() {
        return Vec::new();
    }
    if busy.len() > BUSY_SLOTS_MAX {
        busy.select_nth_unstable_by_key(BUSY_SLOTS_MAX, |slot| Reverse(*slot));
        busy.truncate(BUSY_SLOTS_MAX);
    }
    let mut ranks = vec![0; uses.len()];
    for (count, slot) in busy {
        ranks[slot] = (u32::BITS - count.leading_zeros()) as u8;
    }
    ranks
}

#[cfg(test)]
mod tests {
    use kvorum_base::Prng;

    use super::*;
    use crate::limits::MEETINGS_MIN;

    fn counting() -> CoAccess {
        CoAccess {
            is_on: true,
            ..CoAccess::default()
        }
    }

    fn pair(one: &str, other: &str) -> Pair {
        let [one, other] = [one, other].map(|key| slot_of(key.as_bytes()));
        (one.min(other), one.max(other))
    }

    /// Simulates one second. Each load has a request count, key names, and a bound for the random number that
    /// replaces each `?` in the names.
    fn second(
        meetings: &mut CoAccess,
        prng: &mut Prng,
        loads: &[(u32, &str, u64)],
    ) -> BTreeMap<Pair, Reason> {
        for (requests, keys, pool) in loads {
            for _ in 0..*requests {
                let filled = |key: &str| key.replace('?', &prng.below(*pool).to_string());
                let keys: Vec<String> = keys.split(' ').map(filled).collect();
                meetings.count(keys.iter().map(String::as_bytes), None);
            }
        }
        assert!(meetings.pairs.len() <= MEETING_PAIRS_MAX);
        meetings.end_window(MEETINGS_MIN, 1000)
    }

    /// Simulates four seconds of these loads, and returns the pairs found in each.
    fn seconds(loads: &[(u32, &str, u64)]) -> [BTreeMap<Pair, Reason>; 4] {
        let (mut meetings, mut prng) = (counting(), Prng::new(1));
        [(); 4].map(|()| second(&mut meetings, &mut prng, loads))
    }

    #[test]
    fn fixed_keys_are_found_in_the_third_second_among_many_random_ones() {
        let found = seconds(&[
            (5000, "user? user? user?", 100_000),
            (20, "job? wait active", 100_000),
        ]);
        assert_eq!(found.each_ref().map(BTreeMap::len), [0, 0, 1, 1]);
        let often = Reason::Often { per_second: 20 };
        assert_eq!(found[2], [(pair("wait", "active"), often)].into());
    }

    #[test]
    fn random_keys_a_busy_key_with_many_others_and_rare_requests_are_no_meetings() {
        let many = ["k?"; 10].join(" ");
        let bulk: Vec<String> = (0..40).map(|key| key.to_string()).collect();
        for load in [
            (5000, "k? k?", 100_000),
            (5000, "k? k?", 40),
            (2000, &many, 1000),
            (5000, "total user?", 50),
            (MEETINGS_MIN - 1, "a b", 1),
            (100, &bulk.join(" "), 1),
        ] {
            assert!(seconds(&[load]).iter().all(BTreeMap::is_empty), "{load:?}");
        }
    }

    #[test]
    fn large_values_wait_for_sizes_that_are_newer() {
        let mut meetings = counting();
        for now_tick in [100, 200] {
            meetings.receive(NodeId(1), vec![(pair("a", "b"), Reason::Large)], now_tick);
        }
        for (sizes_tick, count) in [(100, 0), (101, 1)] {
            let mut reported = ReportedState::default();
            meetings.add_to(&mut reported, 0, sizes_tick);
            assert_eq!(reported.meetings.len(), count);
        }
    }

    #[test]
    fn a_burst_is_no_meeting() {
        let (mut meetings, mut prng) = (counting(), Prng::new(1));
        for requests in [500, 500, 0, 500, 500, 0] {
            assert!(second(&mut meetings, &mut prng, &[(requests, "a b", 1)]).is_empty());
        }
    }

    #[test]
    fn a_large_value_counts_at_its_third_journey_or_first_refusal_and_is_forgotten() {
        let (mut meetings, keys) = (counting(), || [&b"a"[..], b"b"].into_iter());
        let large = BTreeMap::from([(pair("a", "b"), Reason::Large)]);
        for journey in 1..=LARGE_COPIES_MIN {
            meetings.count(keys(), Some(slot_of(b"b")));
            let found = meetings.end_window(MEETINGS_MIN, 1000);
            assert_eq!(found == large, journey == LARGE_COPIES_MIN);
        }
        for _ in 1..LARGE_COPY_WINDOWS {
            assert_eq!(meetings.end_window(MEETINGS_MIN, 1000), large);
        }
        assert!(meetings.end_window(MEETINGS_MIN, 1000).is_empty());
        meetings.count_too_large(keys());
        assert_eq!(meetings.end_window(MEETINGS_MIN, 1000), large);
    }
}
