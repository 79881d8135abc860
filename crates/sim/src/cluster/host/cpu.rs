//! The CPU of a simulated machine. The node's own estimate of its work, in units, stands for CPU time.
//!
//! Without a [`Cpu`], work takes no virtual time, and the node reports a nanosecond for each unit.

use kvorum_node::event::CpuTime;

use crate::world::Time;

const SECOND_US: u64 = 1_000_000;

/// A simulated CPU so slow that a few requests keep it busy. Each event-loop iteration of the node delays the
/// next one by the CPU time that it has used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cpu {
    /// The microseconds of CPU time that the node gets per second.
    pub capacity_us: u64,
    /// The nanoseconds of CPU time charged for each work unit that the node reports.
    pub unit_ns: u64,
}

/// The CPU usage of one process.
pub(super) struct Usage {
    units: u64,
    /// The CPU time used since `since`.
    used_ns: u64,
    since: Time,
    busy_until: Time,
}

impl Usage {
    pub(super) fn since(since: Time) -> Self {
        Self {
            units: 0,
            used_ns: 0,
            since,
            busy_until: since,
        }
    }

    /// Returns how much longer the last event-loop iteration occupies the CPU.
    pub(super) fn busy_us(&self, now: Time) -> u64 {
        self.busy_until.0.saturating_sub(now.0)
    }

    /// Accounts for the CPU time of one event-loop iteration. `units` is the node's total work so far, in
    /// estimated ns. Once per simulated second, returns the CPU usage of that second.
    pub(super) fn count(&mut self, units: u64, cpu: Option<Cpu>, now: Time) -> Option<CpuTime> {
        let (capacity_us, unit_ns) = cpu.map_or((SECOND_US, 1), |it| (it.capacity_us, it.unit_ns));
        let turn_ns = (units - std::mem::replace(&mut self.units, units)) * unit_ns;
        self.used_ns += turn_ns;
        if cpu.is_some() {
            self.busy_until = Time(now.0 + turn_ns * 1000 / capacity_us);
        }
        let elapsed_us = now.0 - self.since.0;
        (elapsed_us >= SECOND_US).then(|| {
            self.since = now;
            CpuTime {
                elapsed_us,
                capacity_us,
                used_us: std::mem::take(&mut self.used_ns) / 1000,
            }
        })
    }
}
