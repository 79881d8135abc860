//! The cluster time that a primary puts into log entries, and that decides when keys expire.
//!
//! No single wall clock is trusted. A primary whose clock is a year ahead, if only for a second, would expire
//! every key that has a time to live, for ever. So the clock of an entry is the median of the voters' wall
//! clocks, as carried by their frames, and never less than the last one in the log. While fewer than a
//! majority are known the log's clock stands still.
//!
//! **The rule.** A request gets only times that were computed after it arrived, from readings that are never
//! ahead of their clocks and at most one frame's delay behind. `docs/operate/host.md` states the promise that
//! follows. The shell reads both local clocks after each socket read, and a peer's reading advances with the
//! monotonic clock. Ticks would not do: they are coarse, and a busy or stopped process misses them.
//!
//! A delay can only make a reading late. So a peer's least delayed recent frame counts, not its last one,
//! which may have waited behind a large entry or through a long turn.
//!
//! Two clocks that disagree have no median, and always taking the lower one is not safe:
//!
//! 1. Node 1 is 90 s behind, and node 3 goes down. The log's clock stands, and then runs 90 s late.
//! 2. A client takes a lock for 12 s.
//! 3. Node 3 returns. The log's clock leaps by 90 s, and the lock is gone.
//!
//! So a node carries the last time that it could trust forward by its monotonic clock, and takes the wall
//! clock that is nearer to that. Between two clocks that nearly agree it takes that time itself. After a
//! restart it has no such time. It then rules out a clock that its own node reports as wrong, or one that is
//! behind the log if the other is nearer to the log. Otherwise the node is *in doubt*: it takes the lower
//! one, and leads only if no other node does.
//!
//! A suspended machine loses time on its monotonic clock too, and so trusts its late wall clock. A node is
//! therefore also in doubt while the only other clock is far ahead, and that node claims to be fit.
//!
//! A key has expired when the logged clock has passed its expiry time; apply removes it later, with bounded
//! work. A read of a time to live adds the time since the last entry. That sum never steps back at a replica,
//! and the replica's next entry has no earlier clock. A read of a key that has just expired waits for the
//! entry that says so (`replica/serve_reads.rs`).

use std::collections::BTreeMap;

use kvorum_base::{NodeId, UnixMillis};

use crate::limits::{CLOCK_ROUNDING_MS, CLOCK_WINDOW_TICKS, CLOCKS_AGREE_MS};

#[derive(Debug)]
pub(crate) struct Clocks {
    own: NodeId,
    /// This node's wall clock, as last read.
    wall: UnixMillis,
    now_us: u64,
    peers: BTreeMap<NodeId, PeerClock>,
    /// After this many ticks without a frame, a peer's clock counts as unknown.
    keep_ticks: u64,
    /// The last time confirmed by comparing the nodes' wall clocks, advanced by the monotonic clock.
    anchor: Option<Reading>,
    /// The latest timestamp of an entry in any local Raft log, as of the last tick.
    logged: UnixMillis,
    /// The node that has reported its own clock as wrong since the last tick.
    disowned: Option<NodeId>,
}

/// A reading of a wall clock, stored as its offset from this node's monotonic clock. Network delay lowers the
/// offset, so the greatest reading of a peer's clock is the most accurate.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Reading {
    offset_us: i128,
}

/// The least delayed readings of a peer's clock in two consecutive windows of time. Older ones are dropped,
/// since the clock may drift or be set back.
#[derive(Debug)]
struct PeerClock {
    current: Reading,
    previous: Reading,
    window_tick: u64,
    contact_tick: u64,
}

impl Reading {
    fn new(wall: UnixMillis, now_us: u64) -> Self {
        Self {
            offset_us: i128::from(wall.get()) * 1000 - i128::from(now_us),
        }
    }

    fn at(self, now_us: u64) -> UnixMillis {
        UnixMillis(((self.offset_us + i128::from(now_us)) / 1000) as u64)
    }
}

impl PeerClock {
    fn new(reading: Reading, now_tick: u64) -> Self {
        Self {
            current: reading,
            previous: reading,
            window_tick: now_tick,
            contact_tick: now_tick,
        }
    }

    fn add(&mut self, reading: Reading, now_tick: u64) {
        if now_tick - self.window_tick >= CLOCK_WINDOW_TICKS {
            (self.previous, self.current, self.window_tick) = (self.current, reading, now_tick);
        }
        self.current = self.current.max(reading);
        self.contact_tick = now_tick;
    }

    fn best(&self) -> Reading {
        self.current.max(self.previous)
    }
}

impl Clocks {
    pub(crate) fn new(own: NodeId, keep_ticks: u64) -> Self {
        Self {
            own,
            wall: UnixMillis::ZERO,
            now_us: 0,
            peers: BTreeMap::new(),
            keep_ticks,
            anchor: None,
            logged: UnixMillis::ZERO,
            disowned: None,
        }
    }

    pub(crate) fn set_own(&mut self, now_us: u64, wall: UnixMillis) {
        (self.now_us, self.wall) = (now_us, wall);
    }

    /// Returns this node's wall clock; zero until the I/O layer has first reported it.
    pub(crate) fn wall(&self) -> UnixMillis {
        self.wall
    }

    /// Records the wall-clock time that a peer has put in a frame. Read the local monotonic clock after the
    /// frame's arrival and before this call, or the peer's clock will seem to be ahead.
    pub(crate) fn record_frame(&mut self, node: NodeId, wall: UnixMillis, now_tick: u64) {
        if wall == UnixMillis::ZERO {
            return;
        }
        // If the peer's clock was far ahead, drop its old readings, so that a correction counts immediately.
        let is_ahead = |time| (self.trusted()).is_some_and(|now| time - now > CLOCKS_AGREE_MS);
        let is_kept = self.of(node, now_tick).is_some_and(|time| !is_ahead(time));
        let reading = Reading::new(wall, self.now_us);
        match self.peers.get_mut(&node).filter(|_| is_kept) {
            Some(clock) => clock.add(reading, now_tick),
            None => drop(self.peers.insert(node, PeerClock::new(reading, now_tick))),
        }
    }

    pub(crate) fn disown(&mut self, node: NodeId) {
        self.disowned = Some(node);
    }

    /// Updates this node's trusted time, its best estimate from the nodes' wall clocks. `logged` is the
    /// latest timestamp in any local log. If only two clocks are known and this node cannot tell which is
    /// right, returns their distance in milliseconds.
    pub(crate) fn tick(
        &mut self,
        nodes: impl Iterator<Item = NodeId>,
        now_tick: u64,
        logged: UnixMillis,
        skew_ms_max: u64,
    ) -> Option<u64> {
        self.logged = logged;
        let wrong = (self.disowned.take()).and_then(|node| self.of(node, now_tick));
        let mut known = Vec::from_iter(nodes.filter_map(|node| self.of(node, now_tick)));
        known.sort_unstable();
        let time = match known[..] {
            [] | [_] => return None,
            [lower, upper] if upper - lower <= CLOCKS_AGREE_MS => {
                let carried = self.anchor.map(|anchor| anchor.at(self.now_us));
                let time = carried.map_or(lower, |time| time.clamp(lower, upper));
                // Keep the trusted time if it lies between the two clocks. Storing it again at each tick
                // would accumulate rounding errors.
                if carried == Some(time) {
                    return None;
                }
                time
            }
            // The only two clocks disagree. Keep the time that was trusted so far. Switching to the clock
            // nearer to that time would make it drift along with that clock.
            [_, _] if self.anchor.is_some() => return None,
            [lower, upper] if upper - lower <= skew_ms_max => lower,
            [lower, upper] if wrong == Some(lower) => upper,
            [lower, upper] if wrong == Some(upper) => lower,
            // Trust the clock that is ahead if the other is far behind the log's last timestamp. Network
            // delay also makes a clock look behind, so the one ahead must also be nearer to that timestamp.
            [lower, upper] if logged - lower > skew_ms_max.max(upper - logged) => upper,
            [lower, upper] => return Some(upper - lower),
            _ => known[(known.len() - 1) / 2],
        };
        self.anchor = Some(Reading::new(time, self.now_us));
        None
    }

    /// Returns the last trusted time, advanced by the monotonic clock. It is at least the log's last
    /// timestamp, since the monotonic clock stops while a machine is suspended.
    fn trusted(&self) -> Option<UnixMillis> {
        Some(self.anchor?.at(self.now_us).max(self.logged))
    }

    /// Returns an estimate of `node`'s wall clock now, if a frame from it has arrived recently.
    fn of(&self, node: NodeId, now_tick: u64) -> Option<UnixMillis> {
        if node == self.own {
            return (self.wall > UnixMillis::ZERO).then_some(self.wall);
        }
        let is_recent = |clock: &&PeerClock| now_tick - clock.contact_tick <= self.keep_ticks;
        let clock = self.peers.get(&node).filter(is_recent)?;
        let time = clock.best().at(self.now_us);
        // Ignore a tiny lag from rounding and network delay, so that equal clocks compare as equal.
        let is_equal = time < self.wall && self.wall - time <= CLOCK_ROUNDING_MS;
        Some(if is_equal { self.wall } else { time })
    }

    /// Returns the median of the wall clocks of `nodes`, if a majority of them is known.
    pub(crate) fn median(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        now_tick: u64,
    ) -> Option<UnixMillis> {
        self.middle(nodes, now_tick).map(|(lower, _)| lower)
    }

    /// Returns how far this node's clock is from the median of all clocks. With an even number of clocks, any
    /// time between the middle two counts as the median, unless [`Self::trusted`] singles one out.
    pub(crate) fn skew_ms(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        now_tick: u64,
    ) -> Option<u64> {
        let own = self.of(self.own, now_tick)?;
        let (lower, upper) = self.middle(nodes, now_tick)?;
        Some((own - upper).max(lower - own))
    }

    /// If exactly one other node's clock is known, returns that node and its lead over this node's clock.
    pub(crate) fn only_other(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        now_tick: u64,
    ) -> Option<(NodeId, u64)> {
        let others = nodes.filter(|node| *node != self.own);
        let mut known = others.filter_map(|node| Some((node, self.of(node, now_tick)?)));
        let (node, time) = known.next().filter(|_| known.next().is_none())?;
        Some((node, time - self.of(self.own, now_tick)?))
    }

    /// Returns the lower and upper median of the wall clocks, if a majority is known.
    fn middle(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        now_tick: u64,
    ) -> Option<(UnixMillis, UnixMillis)> {
        let mut total = 0;
        let mut known: Vec<UnixMillis> = Vec::with_capacity(8);
        for node in nodes {
            total += 1;
            known.extend(self.of(node, now_tick));
        }
        (known.len() * 2 > total).then(|| self.middle_of(known))
    }

    /// Returns the two middle values of the `known` clocks. If there is a [`Self::trusted`] time, it narrows
    /// that span to a single time, which is returned twice.
    fn middle_of(&self, mut known: Vec<UnixMillis>) -> (UnixMillis, UnixMillis) {
        known.sort_unstable();
        let (lower, upper) = (known[(known.len() - 1) / 2], known[known.len() / 2]);
        let time = match self.trusted() {
            None => return (lower, upper),
            Some(time) if upper - lower <= CLOCKS_AGREE_MS => time.clamp(lower, upper),
            Some(time) if upper - time < time - lower => upper,
            Some(_) => lower,
        };
        (time, time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes() -> impl Iterator<Item = NodeId> {
        (1..=3).map(NodeId)
    }

    fn clocks() -> Clocks {
        Clocks::new(NodeId(1), 400)
    }

    #[test]
    fn one_wrong_clock_decides_nothing() {
        let mut clocks = clocks();
        clocks.set_own(0, UnixMillis(1_000));
        assert_eq!(
            clocks.median(nodes(), 0),
            None,
            "one of three is no majority"
        );
        clocks.record_frame(NodeId(2), UnixMillis(900_000_000), 0);
        assert_eq!(
            clocks.median(nodes(), 0),
            Some(UnixMillis(1_000)),
            "the lower of two"
        );
        clocks.record_frame(NodeId(3), UnixMillis(1_005), 0);
        assert_eq!(clocks.median(nodes(), 0), Some(UnixMillis(1_005)));
    }

    #[test]
    fn readings_advance_between_ticks_and_grow_old() {
        let mut clocks = clocks();
        clocks.record_frame(NodeId(2), UnixMillis(1_000), 5);
        clocks.set_own(7_000, UnixMillis(1));
        assert_eq!(clocks.of(NodeId(2), 5), Some(UnixMillis(1_007)));
        assert_eq!(clocks.of(NodeId(2), 406), None);
        assert_eq!(clocks.of(NodeId(3), 5), None);
    }

    #[test]
    fn a_late_frame_does_not_count_and_a_clock_that_is_set_back_soon_does() {
        let clocks = &mut clocks();
        tick(clocks, 0, 0, &[200_000; 3], 0);
        let behind_ms = Vec::from_iter((1..=4).map(|halves| {
            let now = 200_000 + 500 * halves;
            let walls = [now, now - 300, now - 300];
            now - tick(clocks, 50 * halves, 500_000 * halves, &walls, 0).1
        }));
        assert_eq!(behind_ms, [0, 0, 0, 300]);
    }

    #[test]
    fn the_correction_of_a_clock_that_is_far_ahead_counts_at_once() {
        let clocks = &mut clocks();
        tick(clocks, 0, 0, &[200_000, 900_000, 200_000], 0);
        let walls = [200_010, 200_010, 900_010];
        assert_eq!(tick(clocks, 1, 10_000, &walls, 0), (None, 200_010));
    }

    #[test]
    fn only_a_clock_within_the_rounding_overrules_its_peers() {
        for (own, median) in [(200_002, 200_002), (200_003, 200_000)] {
            let walls = [own, 200_000, 200_000];
            assert_eq!(tick(&mut clocks(), 0, 0, &walls, 0), (None, median));
        }
    }

    #[test]
    fn of_two_clocks_neither_is_off() {
        let mut clocks = clocks();
        clocks.set_own(0, UnixMillis(1_000));
        clocks.record_frame(NodeId(2), UnixMillis(9_000), 0);
        assert_eq!(clocks.skew_ms(nodes(), 0), Some(0));
        clocks.record_frame(NodeId(3), UnixMillis(9_005), 0);
        assert_eq!(clocks.skew_ms(nodes(), 0), Some(8_000));
    }

    /// Runs one tick with these wall clocks. Returns their distance if it is unclear which is right, and
    /// their median.
    fn tick(
        clocks: &mut Clocks,
        tick: u64,
        us: u64,
        walls: &[u64],
        logged: u64,
    ) -> (Option<u64>, u64) {
        clocks.set_own(us, UnixMillis(walls[0]));
        for (node, wall) in nodes().zip(walls).skip(1) {
            clocks.record_frame(node, UnixMillis(*wall), tick);
        }
        let doubt = clocks.tick(nodes(), tick, UnixMillis(logged), 1_000);
        (
            doubt,
            clocks.median(nodes(), tick).expect("a majority").get(),
        )
    }

    #[test]
    fn of_two_clocks_the_one_that_keeps_pace_counts() {
        for wrong in [110_000, 199_920, 200_080, 290_000, 900_000_000] {
            let clocks = &mut clocks();
            assert_eq!(
                tick(clocks, 0, 0, &[wrong, 200_000, 200_000], 0),
                (None, 200_000)
            );
            // The process is stopped for a minute, and the third node is gone.
            let later = tick(clocks, 401, 60_000_000, &[wrong + 60_000, 260_000], 0);
            assert_eq!(later, (None, 260_000), "{wrong}");
            assert_eq!(clocks.skew_ms(nodes(), 401), Some(wrong.abs_diff(200_000)));
        }
    }

    #[test]
    fn after_a_restart_only_the_log_tells_two_clocks_apart() {
        let after_restart = |logged| tick(&mut clocks(), 0, 0, &[110_000, 200_000], logged);
        assert_eq!(after_restart(190_000), (None, 200_000));
        assert_eq!(after_restart(110_500), (Some(90_000), 110_000));
        assert_eq!(after_restart(50_000), (Some(90_000), 110_000));
    }

    #[test]
    fn after_a_restart_a_clock_that_its_node_calls_wrong_is_ruled_out() {
        for (wrong, right) in [(1, 200_000), (2, 110_000)] {
            let clocks = &mut clocks();
            clocks.disown(NodeId(wrong));
            assert_eq!(
                tick(clocks, 0, 0, &[110_000, 200_000], 110_500),
                (None, right)
            );
        }
    }

    #[test]
    fn readings_from_before_a_pause_do_not_move_the_trusted_time() {
        let (clocks, mut median) = (&mut clocks(), 0);
        tick(clocks, 0, 0, &[110_000, 200_000, 200_000], 0);
        for at in 1..=300 {
            let walls = [170_000 + 10 * at, 260_000 + 10 * at];
            median = tick(clocks, at, 60_000_000 + at * 10_000, &walls, 0).1;
        }
        assert_eq!(median, 263_000);
    }

    #[test]
    fn a_late_frame_does_not_prove_a_clock_that_is_far_ahead() {
        let doubt = tick(&mut clocks(), 0, 0, &[195_000, 900_195_000], 200_000);
        assert_eq!(doubt, (Some(900_000_000), 195_000));
    }

    #[test]
    fn a_clock_that_runs_slow_is_not_followed() {
        let (clocks, mut median) = (&mut clocks(), 0);
        for at in 0..=1_000 {
            let walls = [200_000 + 9 * at, 200_000 + 10 * at];
            median = tick(clocks, at, at * 10_000, &walls, median).1;
        }
        assert_eq!(median, 210_000);
    }

    #[test]
    fn the_log_corrects_a_machine_that_was_suspended() {
        let clocks = &mut clocks();
        tick(clocks, 0, 0, &[200_000, 200_000], 0);
        assert_eq!(
            tick(clocks, 1, 10_000, &[200_010, 3_800_000], 3_799_000),
            (None, 3_800_000)
        );
    }
}
