//! The bugs that tests can plant in this crate, and in those below it. See [`kvorum_base::planted`].

pub use kvorum_kv::bugs::*;

kvorum_base::bugs! {
    /// The planted front-end bugs that the simulator must catch.
    OF_FRONT:
    /// A client's requests queue by the slot of their key's range, and not by the key.
    QUEUED_BY_RANGE = "queued-by-range",
    /// The commands of a connection keep their order only for each slot.
    PIPELINE_UNORDERED = "pipeline-unordered",
    /// Reads over shards are answered even if a shard flags their keys as changed.
    READS_UNCHECKED = "reads-unchecked",
    /// A client joins a shared batch of reads (a flight) that was already sent.
    LATE_READER_JOINS = "late-reader-joins",
    /// A part of a read batch is sent after the others are answered, with a newer point (log position).
    POINT_REFRESHED = "point-refreshed",
    /// Reads look for changes after the primary's last log entry, instead of after an applied entry.
    POINT_UNCOMMITTED = "point-uncommitted",
    /// A pipeline's reads that follow a read of a changed key are answered instead of repeated.
    READS_PASS_FLAG = "reads-pass-flag",
    /// A speculative run is answered even if its ReadIndex round finds changed keys.
    SPECULATION_UNCHECKED = "speculation-unchecked",
    /// A speculative run is answered even if the keys that it fetched from other nodes have changed.
    FETCHES_UNCHECKED = "fetches-unchecked",
    /// A speculative run that has read one shard is answered without a ReadIndex round.
    ONE_SHARD_UNCONFIRMED = "one-shard-unconfirmed",
    /// A second speculative run is answered without a ReadIndex round, although it read several shards.
    CURRENT_SHARDS_UNCONFIRMED = "current-shards-unconfirmed",
    /// A long speculative run does not compare key versions with the views from before its round.
    VIEWS_UNCOMPARED = "views-uncompared",
    /// A link's poll (such as RPOP) that finds an element is logged without its receipt id.
    POLL_LOSES_ID = "poll-loses-id",
    /// A blocking pop over shards trusts its probe, and does not check that the earlier lists are empty.
    POP_SKIPS_QUEUES = "pop-skips-queues",
    /// A woken client that does not take its element does not wake the next waiter.
    WAKE_NOT_PASSED_ON = "wake-not-passed-on",
    /// An element wakes all clients that wait for its key.
    PUSH_WAKES_ALL = "push-wakes-all",
    /// A client that has probed a key stays in the wait queue of a node that no longer leads the key.
    LOOK_OUTLIVES_LEAD = "look-outlives-lead",
    /// The commands of a burst whose outcome is unknown are sent again.
    UNKNOWN_BURST_REPEATED = "unknown-burst-repeated",
    /// A PUBLISH is sent before the earlier commands of its pipeline are done.
    MESSAGE_OVERTAKES = "message-overtakes",
    /// SUBSCRIBE is confirmed before the other nodes know of it.
    SUBSCRIBE_CONFIRMED_EARLY = "subscribe-confirmed-early",
    /// A node filters messages by subscriber counts although it has missed a report.
    CENSUS_GAP_IGNORED = "census-gap-ignored",
    /// A node filters messages by subscriber counts whose lease has expired.
    STALE_CENSUS_TRUSTED = "stale-census-trusted",
    /// A front end requests a write's receipt from the slot's new owner, not from the original shard.
    NEW_OWNER_ASKED = "new-owner-asked",
    /// A front end keeps waiting for a primary although another primary has a higher term.
    HIGHER_TERM_IGNORED = "higher-term-ignored",
    /// An invalidation overtakes the reply that it invalidates.
    INVALIDATION_OVERTAKES = "invalidation-overtakes",
    /// A front end that has missed changes sends its tracking clients no invalidation.
    FEED_GAP_IGNORED = "feed-gap-ignored",
    /// A write does not stamp its slots, so a later local read can miss it.
    WRITE_UNSTAMPED = "write-unstamped",
    /// A script stamps only the keys that it declares.
    UNDECLARED_UNSTAMPED = "undeclared-unstamped",
    /// A read that another node has answered does not stamp its slots, so a local read can go back in time.
    REMOTE_READ_UNSTAMPED = "remote-read-unstamped",
    /// A delivered pub/sub message stamps no slot, so a local read can miss the write that it announces.
    MESSAGE_UNSTAMPED = "message-unstamped",
    /// Local reads keep using a ReadIndex round after a replica's slots, role or state have changed.
    ROUND_OUTLIVES_CHANGE = "round-outlives-change",
    /// A tracking client's reads are served as local reads, which may be stale.
    TRACKED_READS_LOCALLY = "tracked-reads-locally",
    /// Reads that come over a link are served as local reads, which may be stale.
    LINK_READS_LOCALLY = "link-reads-locally",
}

kvorum_base::bugs! {
    /// The planted bugs that only hand-staged races and this crate's tests catch.
    OF_FRONT_ALONE:
    /// A later write of a client is sent while an earlier one to the same slot waits.
    WRITE_OVERTAKES = "write-overtakes",
    /// A write that was handed to a socket is sent again when its link breaks.
    UNKNOWN_RESENT = "unknown-resent",
    /// A sweep over the keyspace assumes that a node covered all slots that it was asked for.
    MOVING_SLOT_MISSED = "moving-slot-missed",
    /// A sweep over an ordered database ignores the checksums (seams) that reveal missed or repeated keys.
    SEAMS_IGNORED = "seams-ignored",
    /// EXEC does not check the versions of the watched keys.
    WATCH_FORGOTTEN = "watch-forgotten",
    /// The invalidation of a client's own write does not wait for the reply.
    OWN_WRITE_TOLD_EARLY = "own-write-told-early",
}
