//! What every part of a front end may know: its settings, the time, and what the cluster has told it.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::UnixMillis;
use kvorum_kv::Catalog;

use crate::config::Config;
use crate::event::{Effect, Process};
use crate::ranges::RangeTable;
use crate::settings::Tuning;
use crate::staleness::Staleness;
use crate::statistics::counters::{Counters, Rates};

#[derive(Default, Debug)]
pub(crate) struct Env {
    pub(crate) config: Config,
    pub(crate) now_tick: u64,
    /// The last [`crate::Event::Moment`], without its wrapping.
    pub(crate) now_us: u64,
    pub(crate) pause: crate::pause::Pause,
    /// The wall clock and the monotonic microseconds of the last [`crate::Event::Clocks`].
    pub(crate) wall: UnixMillis,
    pub(crate) clocks_us: u64,
    /// The last reply to TIME.
    pub(crate) reported_time: UnixMillis,
    pub(crate) process: Process,
    /// The newest catalog that was heard of. The next three fields follow from it.
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) tuning: Tuning,
    /// The bounds of local reads that are in force.
    pub(crate) staleness: Staleness,
    /// A backup is being restored, or the cluster is closed: clients get `LOADING`.
    pub(crate) is_loading: bool,
    pub(crate) ranges: Arc<RangeTable>,
    /// The cluster is known to take no bursts yet.
    pub(crate) is_upgrading: bool,
    /// The cluster is known not to follow [`kvorum_kv::Rule::LargeValues`] yet.
    pub(crate) lacks_large_values: bool,
    /// A level that some shard has reached, so that every node knows it. 0 while none is known.
    pub(crate) level: u32,
    /// The IP address of each named host to which this node has a peer link.
    pub(crate) peer_ips: BTreeMap<String, String>,
    pub(crate) counters: Counters,
    pub(crate) rates: Rates,
    pub(crate) effects: Vec<Effect>,
}

impl Env {
    pub(crate) fn is_router(&self) -> bool {
        self.config.own_address.is_none()
    }

    /// Widens a wrapping time of the shell's clock, which is not before the last moment, to 64 bits.
    #[inline]
    pub(crate) fn widen_us(&self, now_us: u32) -> u64 {
        self.now_us + u64::from(now_us.wrapping_sub(self.now_us as u32))
    }

    pub(crate) fn has_passed(&self, deadline_tick: u64) -> bool {
        deadline_tick <= self.now_tick.saturating_sub(self.pause.ticks())
    }

    /// The milliseconds of the ticks that have passed since this one.
    pub(crate) fn ms_since(&self, tick: u64) -> u64 {
        (self.now_tick - tick) * self.config.tick_ms
    }

    /// The deadline of a request that begins now.
    pub(crate) fn deadline_tick(&self) -> u64 {
        self.now_tick + self.config.deadline_ticks
    }
}
