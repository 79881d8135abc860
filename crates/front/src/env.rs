//! The environment of all parts of a front end: its settings, the time, and the cluster's known state.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::UnixMillis;
use kvorum_kv::Catalog;

use crate::config::Config;
use crate::event::{Effect, Process};
use crate::ranges::RangeTable;
use crate::settings::Tuning;
use crate::staleness::Staleness;
use crate::statistics::counters::{Counters, Rates};

/// The thread that runs a front end.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Seat {
    #[default]
    Loop,
    ThreadOfNode,
    ThreadOfRouter,
}

#[derive(Default, Debug)]
pub(crate) struct Env {
    pub(crate) config: Config,
    pub(crate) seat: Seat,
    pub(crate) now_tick: u64,
    /// The time of the last [`crate::Event::Moment`], widened to 64 bits so that it does not wrap.
    pub(crate) now_us: u64,
    pub(crate) pause: crate::pause::Pause,
    pub(crate) starvation: crate::starvation::Starvation,
    /// The wall clock and the monotonic microseconds of the last [`crate::Event::Clocks`].
    pub(crate) wall: UnixMillis,
    pub(crate) clocks_us: u64,
    /// The last reply to TIME.
    pub(crate) reported_time: UnixMillis,
    pub(crate) process: Process,
    /// The newest known catalog (users, settings, indexes). `tuning`, `staleness` and `is_loading` follow it.
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) tuning: Tuning,
    /// How stale a read from a local replica may be, for each database.
    pub(crate) staleness: Staleness,
    /// The patterns of the setting `audit-keys`.
    pub(crate) audited_keys: Vec<Vec<u8>>,
    /// True while the cluster is closed to clients, as while a backup is restored. They then get `LOADING`.
    pub(crate) is_loading: bool,
    /// While an import follows a Redis: the catalog's row that tells which keys. Writes to them are refused.
    pub(crate) followed: Option<Bytes>,
    pub(crate) ranges: Arc<RangeTable>,
    /// The highest feature level that any shard has, which every node supports. At least the floor.
    pub(crate) level: u32,
    /// The level that the cluster has or is about to have. After a restart `level` is too low for a while, so
    /// a guarantee of a level must depend on this one. A shard refuses a feature that it lacks.
    pub(crate) expected_level: u32,
    /// True while a node that has just started has not heard from all others, and guesses `expected_level`.
    pub(crate) is_level_guessed: bool,
    /// The IP address of each named host to which this node has a peer link.
    pub(crate) peer_ips: BTreeMap<String, String>,
    pub(crate) counters: Counters,
    pub(crate) rates: Rates,
    pub(crate) effects: Vec<Effect>,
}

impl Env {
    /// Returns true for a front end without groups: a router's, or that of any front thread.
    pub(crate) fn is_router(&self) -> bool {
        self.config.own_address.is_none()
    }

    #[inline]
    pub(crate) fn is_thread(&self) -> bool {
        self.seat != Seat::Loop
    }

    /// Returns the monotonic clock in ticks. Unlike `now_tick`, it counts those that a long turn has missed.
    pub(crate) fn clock_tick(&self) -> u64 {
        self.now_us / 1000 / self.config.tick_ms
    }

    /// Returns true in one tick of each second.
    pub(crate) fn begins_second(&self) -> bool {
        self.ms_since(0) % 1000 < self.config.tick_ms
    }

    /// Widens a wrapping 32-bit microsecond time to 64 bits. That time must not be before `self.now_us`.
    #[inline]
    pub(crate) fn widen_us(&self, now_us: u32) -> u64 {
        self.now_us + u64::from(now_us.wrapping_sub(self.now_us as u32))
    }

    pub(crate) fn has_passed(&self, deadline_tick: u64) -> bool {
        deadline_tick <= self.passed_tick()
    }

    /// Returns the latest deadline that has passed.
    pub(crate) fn passed_tick(&self) -> u64 {
        self.now_tick.saturating_sub(self.pause.ticks())
    }

    pub(crate) fn ms_since(&self, tick: u64) -> u64 {
        (self.now_tick - tick) * self.config.tick_ms
    }

    pub(crate) fn deadline_tick(&self) -> u64 {
        self.now_tick + self.config.deadline_ticks
    }
}
