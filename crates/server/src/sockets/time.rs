//! The time events that a host gets: ticks, the start and end of each turn, and the clocks.
//!
//! A process that was suspended (SIGSTOP, a sleeping machine) finds frames of its peers waiting, and its own
//! clock far ahead. Passing in the ticks first would make a node stand for election after every pause. So
//! missed ticks collapse into one, which comes after the sockets' input.

use std::rc::Rc;
use std::time::{Duration, Instant};

use kvorum_base::UnixMillis;
use kvorum_front::Event;
use tokio::time::MissedTickBehavior;

use super::{Host, Keeper, Sockets};
use crate::control::http::auth::unix_ms;

pub const TICK: Duration = Duration::from_millis(10);

pub(super) struct Clocks {
    /// The origin of the monotonic clock.
    pub(super) began: Instant,
    /// True if the start time of the current loop iteration has been reported to the state machine.
    pub(super) is_awake: bool,
    tick_due: bool,
}

impl Clocks {
    pub(super) fn new(began: Instant) -> Self {
        Self {
            began,
            is_awake: false,
            tick_due: false,
        }
    }

    fn now_us(&self) -> u32 {
        self.began.elapsed().as_micros() as u32
    }
}

/// Wakes the event loop's main task at every tick of the protocol clock.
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
    /// Passes the monotonic and wall clocks to the state machine. Call it after reading a socket, and before
    /// passing in the bytes.
    #[inline]
    pub(crate) fn report_clocks(&mut self) {
        let now_us = self.clocks.now_us();
        if !std::mem::replace(&mut self.clocks.is_awake, true) {
            self.deliver(Event::Moment(now_us));
        }
        self.deliver(Event::Clocks(now_us, UnixMillis(unix_ms())));
    }

    pub(crate) fn begin_turn(&mut self, keeper: &Rc<impl Keeper>) {
        if !self.is_front_thread() {
            self.metrics.turns.one();
        }
        self.report_clocks();
        self.take_mail(keeper);
    }

    /// Passes a timer tick to the state machine if one is due, and returns true if so.
    pub(crate) fn maybe_tick(&mut self) -> bool {
        let is_due = std::mem::take(&mut self.clocks.tick_due);
        if is_due {
            self.deliver(Event::Tick);
            self.exchange_credentials();
        }
        is_due
    }

    /// Tells the state machine when this loop iteration ended. Call it last, after the replies are written.
    pub(crate) fn finish_turn(&mut self) {
        self.deliver(Event::Moment(self.clocks.now_us()));
        self.clocks.is_awake = false;
    }
}
