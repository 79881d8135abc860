//! What a host is told of time: ticks, moments and the clocks.
//!
//! A process that was stopped for a while (SIGSTOP, a suspended machine) finds frames of its peers waiting,
//! and its own clock far ahead. Handing in the ticks first would make a node stand for election after every
//! pause. So missed ticks are one tick, and it comes behind what the sockets delivered.

use std::rc::Rc;
use std::time::{Duration, Instant};

use kvorum_base::UnixMillis;
use kvorum_front::Event;
use tokio::time::MissedTickBehavior;

use super::{Host, Keeper, Sockets};
use crate::control::http::auth::unix_ms;

/// Length of a tick.
pub const TICK: Duration = Duration::from_millis(10);

pub(super) struct Clocks {
    /// Moments are counted from here.
    began: Instant,
    /// The host knows when the last wait for sockets was over.
    is_awake: bool,
    tick_due: bool,
}

impl Clocks {
    pub(super) fn new() -> Self {
        Self {
            began: Instant::now(),
            is_awake: false,
            tick_due: false,
        }
    }

    fn now_us(&self) -> u32 {
        self.began.elapsed().as_micros() as u32
    }
}

/// Wakes the driver for every tick.
pub(crate) async fn tick(keeper: Rc<impl Keeper>) {
    let mut interval = tokio::time::interval(TICK);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        let mut sockets = keeper.sockets();
        sockets.clocks.tick_due = true;
        sockets.wakeup.notify();
    }
}

impl<H: Host> Sockets<H> {
    /// Tells the host both clocks. Call this after reading a socket, and before handing in its bytes.
    #[inline]
    pub(crate) fn tell_clocks(&mut self) {
        let now_us = self.clocks.now_us();
        if !std::mem::replace(&mut self.clocks.is_awake, true) {
            self.tell(Event::Moment(now_us));
        }
        self.tell(Event::Clocks(now_us, UnixMillis(unix_ms())));
    }

    /// The driver's first step in a turn.
    pub(crate) fn begin_turn(&mut self) {
        self.metrics.turns.one();
        self.tell_clocks();
    }

    /// Hands in a tick if one is due, and says whether.
    pub(crate) fn maybe_tick(&mut self) -> bool {
        let is_due = std::mem::take(&mut self.clocks.tick_due);
        if is_due {
            self.tell(Event::Tick);
            self.exchange_credentials();
        }
        is_due
    }

    /// The driver's last step in a turn: the replies are written.
    pub(crate) fn finish_turn(&mut self) {
        self.tell(Event::Moment(self.clocks.now_us()));
        self.clocks.is_awake = false;
    }
}
