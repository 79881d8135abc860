//! The bugs that the simulation can plant in a coordinator. See [`kvorum_base::planted`].

kvorum_base::bugs! {
    /// Deliberate bugs that can be switched on, to check that the simulation finds each of them.
    OF_COORDINATOR:
    /// A task that has a winning attempt accepts a second one.
    LATE_ATTEMPT_COMMITS = "late-attempt-commits",
    /// An attempt whose lease ran out, and whose files are gone, is still accepted when it reports.
    LEASE_NOT_FENCED = "lease-not-fenced",
    /// The counters of a lost attempt stay in the totals.
    LOST_COUNTERS_KEPT = "lost-counters-kept",
    /// Reduces start when the maps are handed out, not when they are committed.
    REDUCE_BEFORE_MAPS = "reduce-before-maps",
    /// An output is published before the coordinator's record of that decision is durable.
    PUBLISH_BEFORE_RECORD = "publish-before-record",
    /// A coordinator that takes over reuses the attempt numbers of its predecessor.
    ATTEMPT_NUMBERS_REUSED = "attempt-numbers-reused",
    /// A deposed coordinator carries on as if its rejected writes of the job's state were durable.
    DEPOSED_GOES_ON = "deposed-goes-on",
}
