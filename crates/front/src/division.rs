//! What a front end remembers of the shards' answers to reads of all keys, to speed up the next such read.

use std::collections::BTreeMap;

use kvorum_base::{GroupId, SlotSet};
use kvorum_kv::Point;

use crate::limits::{DIVISION_TICKS, PAUSE_MS_MIN};

/// A cache of how the slots divide into shards, and of each shard's progress.
#[derive(Debug)]
pub(crate) struct Division {
    /// Disjoint sets that together have all slots. One shard served each set when it last answered.
    parts: Vec<SlotSet>,
    /// The tick at which `parts` was last reset. Reads that began earlier must not refill it.
    reset_tick: u64,
    /// The newest log entry that each shard has reported as applied.
    points: BTreeMap<GroupId, Point>,
    /// The time limit in ms that was enough for a step of the last pause of writes.
    pub(crate) pause_ms: u64,
    /// The longest time in ms that a read has lately waited for its admission to a pause.
    pub(crate) admission_ms: u64,
    /// The number of pauses of writes that this front end has asked for.
    pub(crate) pauses: u32,
}

impl Default for Division {
    fn default() -> Self {
        Self {
            parts: vec![SlotSet::all()],
            reset_tick: 0,
            points: BTreeMap::new(),
            pause_ms: PAUSE_MS_MIN,
            admission_ms: 0,
            pauses: 0,
        }
    }
}

impl Division {
    /// Returns disjoint sets of slots that together have all slots, usually one for each shard.
    pub(crate) fn parts(&self) -> Vec<SlotSet> {
        self.parts.clone()
    }

    /// Remembers the slots that each shard has covered in a read of all slots that began at `since_tick`.
    pub(crate) fn learn(&mut self, parts: &[SlotSet], since_tick: u64) {
        if since_tick >= self.reset_tick {
            self.parts = parts.to_vec();
        }
    }

    pub(crate) fn points(&self) -> Vec<Point> {
        self.points.values().copied().collect()
    }

    pub(crate) fn note_point(&mut self, point: Point) {
        let known = self.points.entry(point.group).or_insert(point);
        if (known.term, known.index) < (point.term, point.index) {
            *known = point;
        }
    }

    /// Forgets the shards' progress. A new link may lead to a recreated cluster, whose logs are shorter.
    pub(crate) fn forget_points(&mut self) {
        self.points.clear();
    }

    /// Forgets the parts now and then, since those of one shard are never joined otherwise.
    pub(crate) fn tick(&mut self, now_tick: u64) {
        if now_tick.is_multiple_of(DIVISION_TICKS) {
            (self.parts, self.reset_tick) = (vec![SlotSet::all()], now_tick);
            self.pause_ms = PAUSE_MS_MIN.max(self.pause_ms / 2);
            self.admission_ms /= 2;
        }
    }
}
