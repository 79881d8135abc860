//! The standby as the best informed node knows it, and its faults.

use kvorum_transfer::journal::is_late;
use kvorum_transfer::units::time;

use super::journal::with_cause;
use super::{Facts, Fault, Kind};
use crate::control::standby::Standby;

impl Facts<'_> {
    /// The standby, if the cluster is one.
    #[must_use]
    pub fn standby(&self) -> Option<&Standby> {
        let all = self.statuses().filter_map(|node| node.standby.as_ref());
        all.max_by_key(|standby| (standby.follower.moment_ms, **standby != Standby::default()))
    }

    /// Whether the cluster refuses its clients, as a standby or for a switch.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.statuses().any(|node| node.closed.is_some())
    }

    pub(super) fn late_standby(&self) -> Option<Fault> {
        let Standby { follower, lag_ms } = self.standby()?;
        let late = match lag_ms {
            None => Some("The standby has no whole copy yet".to_owned()),
            Some(ms) => is_late(*ms, follower.every_ms)
                .then(|| format!("The standby is {} behind", time(*ms))),
        };
        let flawed = follower.flaw.as_ref().map(|why| {
            format!("The copy may differ: run 'kvorum ctl standby follow --replace'. A command failed: {why}")
        });
        let late = late.map(|late| with_cause(&late, &follower.failure));
        Fault::of(Kind::StandbyLate, "the standby is LATE", late.or(flawed))
    }
}
