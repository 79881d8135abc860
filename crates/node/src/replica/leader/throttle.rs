//! Throttles a shard's writers while a lagging follower makes progress but does not gain on them.
//!
//! Batches wait before they are proposed, so all clients are slowed alike and none is refused. The limit is
//! at least half of the previous write rate, or one failing disk could stop a shard. Throttling ends after
//! some seconds, and the write rate is measured again.

use crate::limits::{THROTTLE_AFTER_SECONDS, THROTTLE_SECONDS};

/// The capacity of the token bucket, in ticks' worth of bytes.
const SAVED_TICKS: u64 = 10;

#[derive(Debug)]
pub(crate) enum Throttle {
    /// Not throttling. Counts the seconds for which a follower's lag has not shrunk, and the bytes written.
    Off { seconds: u64, written_bytes: u64 },
    /// Throttling with a token bucket: entries are proposed while `balance` is not negative.
    On {
        bytes_per_second: u64,
        balance: i64,
        seconds_left: u64,
    },
}

impl Default for Throttle {
    fn default() -> Self {
        Self::Off {
            seconds: 0,
            written_bytes: 0,
        }
    }
}

impl Throttle {
    /// Updates the throttle after a second in which the log grew by `written` bytes. `slowest` is the number
    /// of bytes received in that second by the slowest follower that is far behind but still advancing.
    pub(crate) fn follow(&mut self, written: u64, slowest: Option<u64>) {
        match (&mut *self, slowest) {
            (Self::On { seconds_left, .. }, Some(_)) if *seconds_left > 1 => *seconds_left -= 1,
            (
                Self::Off {
                    seconds,
                    written_bytes,
                },
                Some(received),
            ) if received < written + written / 8 => {
                (*seconds, *written_bytes) = (*seconds + 1, *written_bytes + written);
                if *seconds >= THROTTLE_AFTER_SECONDS {
                    *self = Self::On {
                        bytes_per_second: (*written_bytes / *seconds / 2).max(received / 3 * 2),
                        balance: 0,
                        seconds_left: THROTTLE_SECONDS,
                    };
                }
            }
            _ => *self = Self::default(),
        }
    }

    pub(crate) fn tick(&mut self, tick_ms: u64) {
        if let Self::On {
            bytes_per_second,
            balance,
            ..
        } = self
        {
            let added = (*bytes_per_second * tick_ms).div_ceil(1000);
            *balance = (*balance + added as i64).min((added * SAVED_TICKS) as i64);
        }
    }

    /// Takes appended bytes from the token bucket. The debt is capped at one second's worth.
    pub(crate) fn spend(&mut self, bytes: u64) {
        if let Self::On {
            bytes_per_second,
            balance,
            ..
        } = self
        {
            *balance = (*balance - bytes as i64).max(-(*bytes_per_second as i64));
        }
    }

    pub(crate) fn is_on(&self) -> bool {
        matches!(self, Self::On { .. })
    }

    /// Returns whether the token bucket is in debt, so that the next write batch should wait.
    pub(crate) fn holds(&self) -> bool {
        matches!(self, Self::On { balance, .. } if *balance < 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Bytes written in each second, if writers offer 100,000 and a follower gets `received` per second.
    fn written_beside(received: Option<u64>, seconds: u64) -> Vec<u64> {
        let mut throttle = Throttle::default();
        let second = |_| {
            let mut written = 0;
            for _ in 0..100 {
                throttle.tick(10);
                if !throttle.holds() {
                    throttle.spend(1000);
                    written += 1000;
                }
            }
            throttle.follow(written, received);
            written
        };
        (0..seconds).map(second).collect()
    }

    #[test]
    fn an_equally_fast_follower_gains() {
        let written: u64 = written_beside(Some(100_000), 60).iter().sum();
        assert!((4_000_000..5_000_000).contains(&written), "{written}");
    }

    #[test]
    fn a_sick_follower_costs_at_most_half() {
        let written = written_beside(Some(100), 60);
        assert_eq!(written.iter().min(), Some(&50_000));
    }

    #[test]
    fn a_follower_that_gains_or_stands_still_costs_nothing() {
        for received in [Some(120_000), None] {
            assert_eq!(written_beside(received, 30), [100_000; 30]);
        }
    }
}
