//! The bugs that tests can plant in this crate, and in those below it. See [`kvorum_base::planted`].

pub use kvorum_kv::bugs::*;

kvorum_base::bugs! {
    /// The bugs that the simulator hunts in front ends.
    OF_FRONT:
    /// A client's requests queue by the slot of their key's range, and not by the key.
    QUEUED_BY_RANGE = "queued-by-range",
    /// The commands of a connection keep their order only for each slot.
    PIPELINE_UNORDERED = "pipeline-unordered",
    /// Reads over shards are answered whatever their shards say about the keys.
    READS_UNCHECKED = "reads-unchecked",
    /// A client joins a flight of reads that has left.
    LATE_READER_JOINS = "late-reader-joins",
    /// A part of a flight leaves after the others are answered, with a newer point.
    POINT_REFRESHED = "point-refreshed",
    /// The end of a primary's log is taken for a point.
    POINT_UNCOMMITTED = "point-uncommitted",
    /// A client's reads behind one whose key has changed are answered too.
    READS_PASS_FLAG = "reads-pass-flag",
    /// A speculation is answered whatever its round shows.
    SPECULATION_UNCHECKED = "speculation-unchecked",
    /// A speculation is answered whatever the versions at other nodes say.
    FETCHES_UNCHECKED = "fetches-unchecked",
    /// A speculation that has read one shard is answered without a round.
    ONE_SHARD_UNCONFIRMED = "one-shard-unconfirmed",
    /// A second run is answered without a round, although it has read several shards.
    CURRENT_SHARDS_UNCONFIRMED = "current-shards-unconfirmed",
    /// A long speculation does not compare the views from before its round.
    VIEWS_UNCOMPARED = "views-uncompared",
    /// A link's poll that has found something is logged without its id.
    POLL_LOSES_ID = "poll-loses-id",
    /// A pop over shards trusts its look, and does not prove the earlier queues empty.
    POP_SKIPS_QUEUES = "pop-skips-queues",
    /// A woken client that leaves its element does not pass the wake on.
    WAKE_NOT_PASSED_ON = "wake-not-passed-on",
    /// An element wakes all clients that wait for its key.
    PUSH_WAKES_ALL = "push-wakes-all",
    /// A client that has looked at a key stays queued where the key is no longer led.
    LOOK_OUTLIVES_LEAD = "look-outlives-lead",
    /// The members of a burst whose outcome is unknown are sent again.
    UNKNOWN_BURST_REPEATED = "unknown-burst-repeated",
    /// A message leaves before the earlier commands of its pipeline are done.
    MESSAGE_OVERTAKES = "message-overtakes",
    /// SUBSCRIBE is confirmed before the other nodes know of it.
    SUBSCRIBE_CONFIRMED_EARLY = "subscribe-confirmed-early",
    /// A node filters messages by subscriber counts although it has missed a report.
    CENSUS_GAP_IGNORED = "census-gap-ignored",
    /// A node filters messages by subscriber counts whose lease has run out.
    STALE_CENSUS_TRUSTED = "stale-census-trusted",
    /// A front end asks the slot's new owner for a receipt.
    NEW_OWNER_ASKED = "new-owner-asked",
    /// A front end waits for a primary although another has a higher term.
    HIGHER_TERM_IGNORED = "higher-term-ignored",
    /// An invalidation overtakes the reply that it invalidates.
    INVALIDATION_OVERTAKES = "invalidation-overtakes",
    /// A front end that has missed changes does not tell its tracking clients.
    FEED_GAP_IGNORED = "feed-gap-ignored",
    /// The outcome of a write leaves no stamp for local reads.
    WRITE_UNSTAMPED = "write-unstamped",
    /// A script stamps only the keys that it declares.
    UNDECLARED_UNSTAMPED = "undeclared-unstamped",
    /// A read that another node has answered leaves no stamp.
    REMOTE_READ_UNSTAMPED = "remote-read-unstamped",
    /// A delivered message leaves no stamp.
    MESSAGE_UNSTAMPED = "message-unstamped",
    /// A round of reads stays valid when a replica's slots, role or state change.
    ROUND_OUTLIVES_CHANGE = "round-outlives-change",
    /// The reads of a tracking client are local too.
    TRACKED_READS_LOCALLY = "tracked-reads-locally",
    /// The reads that come over a link are local too.
    LINK_READS_LOCALLY = "link-reads-locally",
}

kvorum_base::bugs! {
    /// The bugs that only staged scenes and this crate's tests find.
    OF_FRONT_ALONE:
    /// A later write of a client is sent while an earlier one to the same slot waits.
    WRITE_OVERTAKES = "write-overtakes",
    /// A write that was handed to a socket is sent again when its link breaks.
    UNKNOWN_RESENT = "unknown-resent",
    /// A walk over the keyspace believes that a node covers what it was asked for.
    MOVING_SLOT_MISSED = "moving-slot-missed",
    /// A sweep over an ordered database believes the slots that it has covered, whatever the seams say.
    SEAMS_IGNORED = "seams-ignored",
    /// EXEC leaves out the versions of what was watched.
    WATCH_FORGOTTEN = "watch-forgotten",
    /// The invalidation of a client's own write does not wait for the reply.
    OWN_WRITE_TOLD_EARLY = "own-write-told-early",
}
