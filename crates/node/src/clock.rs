//! Time for meaning: what an entry's clock says.
//!
//! No single wall clock is believed. A primary whose clock is a year ahead, if only for a second,
//! would expire every key that has a time to live, for ever. So the clock of an entry is the median of
//! the voters' wall clocks, as carried by their frames, and never less than the last one in the log. While
//! fewer than a majority are known it stands still.
//!
//! Two clocks that disagree have no median, and always taking the lower one is not safe:
//!
//! 1. Node 1 is 90 s behind, and node 3 goes down. The log's clock stands, and then runs 90 s late.
//! 2. A client takes a lock for 12 s.
//! 3. Node 3 returns. The log's clock leaps by 90 s, and the lock is gone.
//!
//! So a node carries the last time that it could trust forward by its monotonic clock, and takes the wall
//! clock that is nearer to that. After a restart it has no such time. It then rules out a clock that its own
//! node calls wrong, or one that is behind the log if the other is nearer to the log. Otherwise the node is
//! *in doubt*: it takes the lower one, and leads only if no other node does.
//!
//! A suspended machine loses time on its monotonic clock too, and so trusts its late wall clock. A node is
//! therefore also in doubt while the only other clock is far ahead, and that node claims to be fit.
//!
//! A key has expired when the logged clock has passed its deadline; apply removes it later, with bounded
//! work. A read of a time to live adds the time since the last entry. That sum never steps back at a
//! replica, and the replica's next entry has no earlier clock. A read of a key whose deadline has just
//! passed waits for the entry that says so (`replica/serve_reads.rs`).

use std::collections::BTreeMap;

use kvorum_base::{NodeId, UnixMillis};

use crate::limits::CLOCKS_AGREE_MS;

/// The wall clocks of this node and its peers, read at known ticks.
#[derive(Default, Debug)]
pub(crate) struct Clocks {
    /// Each node's last known wall clock, and the tick at which it was heard.
    readings: BTreeMap<NodeId, (UnixMillis, u64)>,
    tick_ms: u64,
    /// Older readings count as unknown.
    keep_ticks: u64,
    anchor: Option<Anchor>,
    /// The anchor, carried forward to the last tick.
    trusted: Option<UnixMillis>,
    /// The monotonic clock at the last tick.
    last_us: u64,
    /// Readings age by ticks, which a stopped process misses. After that the anchor stays until this tick.
    stale_until_tick: u64,
    /// The node that has called its own clock wrong since the last tick.
    disowned: Option<NodeId>,
}

/// The last time that no single clock has decided, with the monotonic clocks of that moment.
#[derive(Clone, Copy, Debug)]
struct Anchor {
    time: UnixMillis,
    tick: u64,
    us: u64,
}

impl Clocks {
    pub(crate) fn new(tick_ms: u64, keep_ticks: u64) -> Self {
        Self {
            tick_ms,
            keep_ticks,
            ..Self::default()
        }
    }

    /// A node said what its wall clock shows.
    pub(crate) fn heard(&mut self, node: NodeId, wall: UnixMillis, now_tick: u64) {
        if wall > UnixMillis::ZERO {
            self.readings.insert(node, (wall, now_tick));
        }
    }

    /// A node said that its wall clock is wrong.
    pub(crate) fn disown(&mut self, node: NodeId) {
        self.disowned = Some(node);
    }

    /// Updates the trusted time. `logged` is the latest clock in any log here. While this node is in doubt,
    /// returns how far the two clocks are apart.
    pub(crate) fn tick(
        &mut self,
        nodes: impl Iterator<Item = NodeId>,
        (now_tick, now_us): (u64, u64),
        logged: UnixMillis,
        skew_ms_max: u64,
    ) -> Option<u64> {
        let gap_us = now_us.saturating_sub(std::mem::replace(&mut self.last_us, now_us));
        let wrong = (self.disowned.take()).and_then(|node| self.of(node, now_tick));
        if let Some(anchor) = self.anchor {
            // A stopped process misses its ticks.
            let ticked_ms = (now_tick - anchor.tick) * self.tick_ms;
            let elapsed_ms = ticked_ms.max(now_us.saturating_sub(anchor.us) / 1000);
            // A suspended machine misses both, but the log goes on.
            self.trusted = Some(logged.max(anchor.time + elapsed_ms));
            if gap_us / 1000 > skew_ms_max {
                self.stale_until_tick = now_tick + 2 * self.keep_ticks;
            }
            if now_tick < self.stale_until_tick {
                return None;
            }
        }
        let mut known = Vec::from_iter(nodes.filter_map(|node| self.of(node, now_tick)));
        known.sort_unstable();
        let time = match known[..] {
            [] | [_] => return None,
            [lower, upper] if upper - lower <= CLOCKS_AGREE_MS => lower,
            // Following the nearer one would follow its drift too.
            [_, _] if self.anchor.is_some() => return None,
            [lower, upper] if upper - lower <= skew_ms_max => lower,
            [lower, upper] if wrong == Some(lower) => upper,
            [lower, upper] if wrong == Some(upper) => lower,
            // A late frame may be behind the log too, so the other clock must also be nearer to it.
            [lower, upper] if logged - lower > skew_ms_max.max(upper - logged) => upper,
            [lower, upper] => return Some(upper - lower),
            _ => known[(known.len() - 1) / 2],
        };
        self.anchor = Some(Anchor {
            time,
            tick: now_tick,
            us: now_us,
        });
        self.trusted = Some(time);
        None
    }

    /// What that node's wall clock should show now, if it was heard lately.
    pub(crate) fn of(&self, node: NodeId, now_tick: u64) -> Option<UnixMillis> {
        let &(wall, heard_tick) = self.readings.get(&node)?;
        let age = now_tick.saturating_sub(heard_tick);
        (age <= self.keep_ticks).then(|| wall + age * self.tick_ms)
    }

    /// The median of these nodes' clocks, if a majority of them is known.
    pub(crate) fn median(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        now_tick: u64,
    ) -> Option<UnixMillis> {
        self.middle(nodes, now_tick).map(|(lower, _)| lower)
    }

    /// How far this node's clock is from the median of all. Between the two in the middle it is not off,
    /// unless the trusted time tells which of them is right.
    pub(crate) fn skew_ms(
        &self,
        of: NodeId,
        nodes: impl Iterator<Item = NodeId>,
        now_tick: u64,
    ) -> Option<u64> {
        let own = self.of(of, now_tick)?;
        let (lower, upper) = self.middle(nodes, now_tick)?;
        Some((own - upper).max(lower - own))
    }

    /// The only other node whose clock is known, and how far that clock is ahead of this node's.
    pub(crate) fn only_other(
        &self,
        own: NodeId,
        nodes: impl Iterator<Item = NodeId>,
        now_tick: u64,
    ) -> Option<(NodeId, u64)> {
        let others = nodes.filter(|node| *node != own);
        let mut known = others.filter_map(|node| Some((node, self.of(node, now_tick)?)));
        let (node, time) = known.next().filter(|_| known.next().is_none())?;
        Some((node, time - self.of(own, now_tick)?))
    }

    /// The one or two clocks in the middle, if a majority is known.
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

    /// The two clocks in the middle; twice the same one if it is the median or the nearer to the trusted
    /// time.
    fn middle_of(&self, mut known: Vec<UnixMillis>) -> (UnixMillis, UnixMillis) {
        known.sort_unstable();
        let (lower, upper) = (known[(known.len() - 1) / 2], known[known.len() / 2]);
        match self.trusted.filter(|_| upper - lower > CLOCKS_AGREE_MS) {
            Some(time) if upper - time < time - lower => (upper, upper),
            Some(_) => (lower, lower),
            None => (lower, upper),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes() -> impl Iterator<Item = NodeId> {
        (1..=3).map(NodeId)
    }

    #[test]
    fn one_wrong_clock_decides_nothing() {
        let mut clocks = Clocks::new(10, 100);
        clocks.heard(NodeId(1), UnixMillis(1_000), 0);
        assert_eq!(
            clocks.median(nodes(), 0),
            None,
            "one of three is no majority"
        );
        clocks.heard(NodeId(2), UnixMillis(900_000_000), 0);
        assert_eq!(
            clocks.median(nodes(), 0),
            Some(UnixMillis(1_000)),
            "the lower of two"
        );
        clocks.heard(NodeId(3), UnixMillis(1_005), 0);
        assert_eq!(clocks.median(nodes(), 0), Some(UnixMillis(1_005)));
    }

    #[test]
    fn readings_go_on_and_grow_old() {
        let mut clocks = Clocks::new(10, 100);
        clocks.heard(NodeId(1), UnixMillis(1_000), 5);
        assert_eq!(clocks.of(NodeId(1), 8), Some(UnixMillis(1_030)));
        assert_eq!(clocks.of(NodeId(1), 106), None);
        assert_eq!(clocks.of(NodeId(2), 5), None);
    }

    #[test]
    fn of_two_clocks_neither_is_off() {
        let mut clocks = Clocks::new(10, 100);
        clocks.heard(NodeId(1), UnixMillis(1_000), 0);
        clocks.heard(NodeId(2), UnixMillis(9_000), 0);
        let skew = |clocks: &Clocks, node| clocks.skew_ms(NodeId(node), nodes(), 0);
        assert_eq!((skew(&clocks, 1), skew(&clocks, 2)), (Some(0), Some(0)));
        clocks.heard(NodeId(3), UnixMillis(9_005), 0);
        assert_eq!((skew(&clocks, 1), skew(&clocks, 3)), (Some(8_000), Some(5)));
    }

    /// One tick at which these clocks are heard. Returns the doubt and the median.
    fn tick(
        clocks: &mut Clocks,
        (tick, us): (u64, u64),
        walls: &[u64],
        logged: u64,
    ) -> (Option<u64>, u64) {
        for (node, wall) in nodes().zip(walls) {
            clocks.heard(node, UnixMillis(*wall), tick);
        }
        let doubt = clocks.tick(nodes(), (tick, us), UnixMillis(logged), 1_000);
        (
            doubt,
            clocks.median(nodes(), tick).expect("a majority").get(),
        )
    }

    #[test]
    fn of_two_clocks_the_one_that_keeps_pace_counts() {
        for wrong in [110_000, 290_000, 900_000_000] {
            let clocks = &mut Clocks::new(10, 100);
            assert_eq!(
                tick(clocks, (0, 0), &[wrong, 200_000, 200_000], 0),
                (None, 200_000)
            );
            // The process is stopped for a minute, and the third node is gone.
            let later = tick(clocks, (101, 60_000_000), &[wrong + 60_000, 260_000], 0);
            assert_eq!(later, (None, 260_000), "{wrong}");
            assert_eq!(clocks.skew_ms(NodeId(2), nodes(), 101), Some(0));
            assert_eq!(
                clocks.skew_ms(NodeId(1), nodes(), 101),
                Some(wrong.abs_diff(200_000))
            );
        }
    }

    #[test]
    fn after_a_restart_only_the_log_tells_two_clocks_apart() {
        let after_restart = |logged| {
            tick(
                &mut Clocks::new(10, 100),
                (0, 0),
                &[110_000, 200_000],
                logged,
            )
        };
        assert_eq!(after_restart(190_000), (None, 200_000));
        assert_eq!(after_restart(110_500), (Some(90_000), 110_000));
        assert_eq!(after_restart(50_000), (Some(90_000), 110_000));
    }

    #[test]
    fn after_a_restart_a_clock_that_its_node_calls_wrong_is_ruled_out() {
        for (wrong, right) in [(1, 200_000), (2, 110_000)] {
            let clocks = &mut Clocks::new(10, 100);
            clocks.disown(NodeId(wrong));
            assert_eq!(
                tick(clocks, (0, 0), &[110_000, 200_000], 110_500),
                (None, right)
            );
        }
    }

    #[test]
    fn readings_from_before_a_pause_do_not_move_the_trusted_time() {
        let (clocks, mut median) = (&mut Clocks::new(10, 100), 0);
        tick(clocks, (0, 0), &[110_000, 200_000, 200_000], 0);
        for at in 1..=300 {
            let walls = [170_000 + 10 * at, 260_000 + 10 * at];
            median = tick(clocks, (at, 60_000_000 + at * 10_000), &walls, 0).1;
        }
        assert_eq!(median, 263_000);
    }

    #[test]
    fn a_late_frame_does_not_prove_a_clock_that_is_far_ahead() {
        let doubt = tick(
            &mut Clocks::new(10, 100),
            (0, 0),
            &[195_000, 900_195_000],
            200_000,
        );
        assert_eq!(doubt, (Some(900_000_000), 195_000));
    }

    #[test]
    fn a_clock_that_runs_slow_is_not_followed() {
        let (clocks, mut median) = (&mut Clocks::new(10, 100), 0);
        for at in 0..=1_000 {
            let walls = [200_000 + 9 * at, 200_000 + 10 * at];
            median = tick(clocks, (at, at * 10_000), &walls, median).1;
        }
        assert_eq!(median, 210_000);
    }

    #[test]
    fn the_log_corrects_a_machine_that_was_suspended() {
        let clocks = &mut Clocks::new(10, 100);
        tick(clocks, (0, 0), &[200_000, 200_000], 0);
        assert_eq!(
            tick(clocks, (1, 10_000), &[200_010, 3_800_000], 3_799_000),
            (None, 3_800_000)
        );
    }
}
