//! Counts how often important events happened. A simulator that never tore a log tail proves nothing about
//! torn tails, and reports that.

use std::collections::BTreeMap;
use std::fmt::Write as _;

macro_rules! marks {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// A coverage event, which must happen at least once in a large enough set of runs.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Mark {
            $($(#[$doc])* $variant,)*
        }

        impl Mark {
            pub const ALL: &[Mark] = &[$(Mark::$variant,)*];

            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Mark::$variant => $name,)*
                }
            }
        }
    };
}

marks! {
    /// A replica became the leader.
    Elections = "elections",
    /// Uncommitted entries were replaced by a newer leader's.
    Truncations = "conflicting truncations",
    /// A read with bounded staleness returned an older value than a linearizable read would have.
    StaleReads = "stale local reads",
    /// A read-only script or transaction ran optimistically, and was answered without a Raft log entry.
    SpeculationsConfirmed = "speculations confirmed",
    /// An attempt to run a script or transaction without a Raft log entry failed, so it was logged after all.
    SpeculationsGivenUp = "speculations given up",
    /// Keys changed after a script or transaction had read them optimistically, without a Raft log entry.
    SpeculationConflicts = "conflicts of speculations",
    /// A script or transaction that ran without a Raft log entry had to fetch data from a shard's primary.
    SpeculationFetches = "fetches of speculations",
    /// A script or transaction that ran without a Raft log entry was so slow that it moved to another thread.
    LongSpeculations = "long speculations",
    /// A node has sent the writes of its clients to a shard as one batch.
    Batches = "batches of writes",
    /// A member of a batch could not run, and its client's commands were sent again.
    StoppedRuns = "runs stopped in batches",
    /// A client has moved from an event loop to a front thread, or back.
    ClientsMoved = "moves between threads",
    ThreadsPaused = "pauses of front threads",
    /// One transaction changed JSON documents and a Bloom filter in several shards.
    DocumentsOverShards = "steps on documents over shards",
    /// A search gave the same result by index as by a full scan, on every shard.
    SearchesVerified = "searches compared with a scan",
    /// A search found fewer documents than were written, because some were evicted.
    SearchesAfterEviction = "searches after eviction",
    /// A write over shards was larger than a log entry.
    LargeWrites = "writes larger than an entry",
    /// A primary delayed writes for one microsecond, so that a read could find all shards unchanged.
    WritePauses = "microseconds of paused writes",
    SnapshotsStored = "snapshots stored",
    /// A leader's snapshot was installed.
    SnapshotInstalls = "snapshot installs",
    /// A follower received a snapshot chunk other than the first.
    SnapshotPieces = "further pieces of snapshots",
    /// A leader read an entry from its disk for a follower.
    EntriesRead = "entries read for followers",
    /// A leader's read of old entries for a follower hit a bad sector.
    BadReads = "damaged reads of old entries",
    /// A replica dropped its state from memory to make room for a snapshot.
    Unloads = "states unloaded for a snapshot",
    /// A replica reloaded its state from disk, because the transfer of a snapshot to replace it was aborted.
    Reloads = "states loaded again",
    /// A leader throttled clients' writes so that a follower could catch up.
    Throttled = "writers slowed for a follower",
    /// A starting node read an incremental snapshot.
    PatchesRead = "patches read",
    /// A starting node applied entries while it was still reading its log.
    Replays = "logs applied while read",
    /// A replica loaded its state from disk while its node was already running.
    LateLoads = "states loaded after the start",
    /// A starting node cut a partly written batch off the end of its log.
    TornTails = "torn tails",
    /// A read came to a leader while another led in a newer term.
    DeposedReads = "reads at a deposed primary",
    /// A hash field was written with a TTL.
    FieldDeadlines = "fields with deadlines",
    /// The network between nodes was partitioned.
    Partitions = "partitions",
    /// The network delivered a message twice.
    Duplicates = "duplicated frames",
    Kills = "kills",
    /// One node lost its power.
    PowerCuts = "power cuts of one",
    /// A process was killed or lost power during an fsync, or just after it.
    Ambushes = "ends around a sync",
    /// All nodes lost their power.
    PowerCutsOfAll = "power cuts of all",
    /// A leader was killed soon after its election.
    FallenLeaders = "leaders killed soon after their election",
    /// A node found a flipped bit in its log at startup, and stayed out of all Raft groups.
    LostNodes = "lost nodes",
    /// A node started although its log was damaged, since it needed nothing from there.
    SkippedDamage = "starts past damage",
    /// A running node found a flipped bit.
    ScrubbedDamage = "damage found while running",
    /// A bit of a snapshot flipped.
    FlippedSnapshots = "flipped snapshots",
    /// A replica with a corrupt snapshot file has replaced it.
    Repairs = "states repaired",
    /// A request ended with an unknown outcome.
    Unknown = "unknown outcomes",
    Refused = "refused operations",
    /// A client followed a redirect.
    Redirects = "redirects followed",
    /// A retried exactly-once command was committed again, and answered with its stored reply.
    SessionRetries = "session retries answered from the table",
    Expired = "expired keys",
    /// A process was paused.
    Pauses = "pauses",
    SlowDisks = "slow disks",
    /// An fsync blocked for a long time.
    HangingDisks = "hanging disks",
    /// A disk was full when a log segment or a snapshot file was to be created.
    FullDisks = "full disks",
    FailedSyncs = "failed syncs",
    ClockJumps = "clock jumps",
    /// A leader was asked to transfer its leadership.
    Transfers = "transfers",
    /// A node shut down gracefully.
    Shutdowns = "shutdowns",
    /// A log segment's file was freed for reuse.
    Recycled = "segments recycled",
    /// An idle group's entries were rewritten at the end of the log that all groups share, to free old
    /// segments.
    Carries = "carries",
    /// A pipeline mixed reads and writes of one key.
    MixedPipelines = "mixed pipelines",
    /// A MULTI/EXEC transaction ran.
    Transactions = "transactions carried out",
    /// A transaction found a watched key changed.
    WatchesBroken = "transactions behind a change",
    /// A transaction, or a script that declares its keys, ran over several shards.
    TransactionsOverShards = "transactions over shards",
    /// A script used keys of other shards that it had not declared in `KEYS`.
    UndeclaredOverShards = "scripts with undeclared keys over shards",
    /// An MGET read several shards.
    ReadsOverShards = "MGETs over shards",
    /// A subscriber received a pub/sub message, then read a key that was written just before the publish.
    WritesHeardOf = "writes read after their message",
    /// A subscriber got a message that was published at another node right after it had subscribed.
    MessagesBehindSubscriptions = "messages right behind their subscription",
    /// A subscriber that was open at the end had every message that was acknowledged among the faults.
    CompleteSubscriptions = "subscribers with all their messages",
    /// A client summed the balances of bank accounts that lie in several shards.
    SumsOverShards = "sums over shards",
    /// A transaction ran that watched a key of another shard.
    WatchesOverShards = "watches over shards that held",
    /// A transaction was aborted because a watched key in another shard had changed.
    WatchesBrokenOverShards = "watches over shards that broke",
    /// A cross-shard script was retried in an exactly-once session, and got the same reply.
    RepeatedOverShards = "session retries over shards",
    /// LMOVE or BLMOVE moved an element to a list in another shard.
    ElementsOverShards = "elements moved over shards",
    /// A large value was renamed to a key in another shard.
    RenamesOverShards = "renames over shards",
    /// A cross-shard transaction used keys with a TTL.
    DeadlinesOverShards = "deadlines over shards",
    /// KEYS and DBSIZE ran inside a transaction or a script, over several shards.
    AllKeysInOneStep = "counts of all shards in one step",
    /// A client ran KEYS or SCAN to find the keys that a cross-shard transaction had just written.
    ScansBehindTransactions = "scans behind transactions over shards",
    /// A shard lent keys to another shard for a cross-shard request, and got them back.
    Loans = "loans",
    /// Keys lent to another shard for a cross-shard request were sent in several chunks.
    LentInPieces = "loans sent in pieces",
    /// Keys borrowed for a cross-shard request were returned to their shard in several chunks.
    ReturnedInPieces = "loans returned in pieces",
    /// A shard changed its leader while it had keys locked for another shard's request.
    LocksOverPrimaries = "loans whose lender's primary fell",
    /// A shard changed its leader while it held keys borrowed from another shard.
    LoansOverPrimaries = "loans whose home's primary fell",
    /// A delayed message locked keys again for a cross-shard request that had already finished.
    LateLocks = "late locks",
    /// The shard that owns a large value tentatively ran a cross-shard request's commands on that value,
    /// instead of sending the value to the coordinating shard.
    Trials = "trials at lenders",
    /// A cross-shard request sent its commands to a key's shard, instead of fetching the key's value.
    Rounds = "rounds on remote keys",
    /// A request timed out while it waited for keys that a cross-shard request had locked.
    WaitedInVain = "deadlines passed waiting for keys",
    /// A command was rolled back: its key was locked for a cross-shard request, or lay in another shard.
    TakenBack = "steps taken back",
    /// A shard applied pipelined writes from several nodes or routers together, as one batch (an epoch).
    Epochs = "epochs",
    /// A shard refused to add a node's pipelined writes to an epoch (a joint batch of several nodes' writes).
    EpochRefusals = "bursts refused for epochs",
    /// A replica applied commands on another thread, outside the event loop.
    LongSteps = "long steps",
    /// A replica applied short commands on another thread, to use more CPU cores.
    ParallelSteps = "parallel steps",
    /// A script exceeded a resource limit, and was rolled back and not retried.
    LimitsPassed = "scripts stopped at a limit",
    /// The shard manager moved slots into one shard, because requests had used them together.
    BroughtTogether = "slots brought together",
    /// Slots were rebalanced while some sets of slots had to stay in one shard.
    BundlesRebalanced = "rebalancings around bundles",
    /// The target shard of a slot move received the slots.
    MovesReceived = "moves received",
    /// The target shard of a slot move refused the move.
    MovesRefused = "moves refused",
    /// The source shard of a slot move cancelled the move.
    MovesCancelled = "moves cancelled",
    /// A new leader of a slot move's source shard restarted the data transfer.
    StreamsBegunAnew = "streams begun anew",
    /// A command was refused when it was applied, because its slot had moved since it was proposed.
    RefusedAtApply = "commands refused when applied",
    /// A pipeline of reads was answered on a connection that allows reads from followers.
    ReplicaReads = "pipelines read at replicas",
    /// A node created a replica at the shard manager's request.
    ReplicasMade = "replicas made",
    Promoted = "learners promoted",
    /// A learner became a voter, replacing another voter.
    Replaced = "replicas replaced",
    /// A node deleted a replica at the shard manager's request.
    ReplicasDeleted = "replicas deleted",
    /// A Raft group refused a task from the shard manager, such as a membership change.
    OrdersRefused = "orders refused",
    /// A new Raft group was created on a majority of its nodes.
    GroupsFounded = "groups founded",
    /// A group was deleted on all of its nodes.
    GroupsRetired = "groups retired",
    /// A replica of the shard manager's group became its leader.
    ManagerElections = "elections of the shard manager's primary",
    /// A later leader of the shard manager continued the rebalancing or repairs that an earlier one planned.
    PlansOfSuccessors = "plans of later primaries of the shard manager",
    /// A slot move began under one leader of the shard manager, and ended under another.
    MovesOverPrimaries = "moves closed under another primary of the shard manager",
    /// The shard manager's group changed its own replicas.
    ManagersReplaced = "replicas of the shard manager replaced",
    /// A retried admin request was in the shard manager's log twice, and took effect once.
    OrdersRepeated = "orders repeated",
    /// A node was sent an outdated copy of the shard manager's state.
    OldStates = "old states told",
    /// A node's data directory was erased.
    WipedNodes = "wiped nodes",
    /// A client got a reply through a router.
    ThroughRouters = "answers through routers",
    /// A client got a reply at a node's port that serves the whole cluster as a single Redis.
    ThroughNodes = "answers at one-Redis ports of nodes",
    RoutersKilled = "routers killed",
    RoutersPaused = "routers paused",
    /// A router shut down gracefully.
    RoutersStopped = "routers stopped in good order",
    /// A client completed a SCAN through a router, while slots may have moved.
    ScansThroughRouters = "scans through routers",
    /// A client read a page of a named snapshot (`KVORUM.VIEW`).
    ViewsRead = "pages of pinned views",
    /// A client requested a named snapshot (`KVORUM.VIEW`) from a replica that did not have it.
    ViewsElsewhere = "pinned views that a node did not have",
    /// A client summed the account balances in a consistent snapshot of all shards (`KVORUM.MARK`).
    MarksCounted = "marks that counted",
    /// A snapshot of all shards (`KVORUM.MARK`) failed, because one shard changed after its part was taken.
    MarksSpoiled = "marks spoiled",
    /// A database was switched from hash to range partitioning.
    DatabasesOrdered = "databases ordered",
    /// A client split a key range of a range-partitioned database.
    RangesSplit = "ranges split",
    /// A client merged two key ranges of a range-partitioned database.
    RangesJoined = "ranges joined",
    /// A slot that holds a key range of a range-partitioned database was chosen to move.
    RangesMoved = "ranges moved",
    /// The keys of a range-partitioned database were read, and compared with the expected keys.
    ReadsInOrder = "reads of ordered databases",
    /// A write with an outdated fencing token was refused.
    WritesFenced = "writes kept out by a fence",
    /// An invalidation named a key that its client had cached.
    CopiesInvalidated = "cached copies invalidated",
    /// A `CLIENT TRACKING` client was told to flush its whole cache.
    CachesEmptied = "caches emptied",
    /// A client's cached value was still cached, and correct, seconds after the run's last write.
    CopiesLasting = "cached copies that lasted",
    Evicted = "evicted keys",
    /// A node was restarted with the newer binary.
    Upgrades = "nodes upgraded",
    /// A node raised the feature version of its data, so that older binaries cannot read it.
    LevelsRaised = "levels raised",
    /// A client's connection was broken on purpose.
    Disconnects = "disconnects",
}

impl Mark {
    /// The coverage events that only runs with `--caches` produce.
    pub const OF_CACHES: [Self; 4] = [
        Self::CopiesInvalidated,
        Self::CachesEmptied,
        Self::CopiesLasting,
        Self::Evicted,
    ];

    /// The coverage events that only runs with `--healing` produce.
    pub const OF_HEALING: [Self; 3] = [Self::Unloads, Self::Reloads, Self::Throttled];
}

/// How often each coverage event has occurred, and other totals, over one or more simulation runs.
#[derive(Clone, Default, Debug)]
pub struct Coverage {
    counts: BTreeMap<Mark, u64>,
    /// The number of timers that have fired.
    pub events: u64,
    /// The number of requests that clients have sent.
    pub operations: u64,
    pub simulated_us: u64,
}

impl Coverage {
    pub fn hit(&mut self, mark: Mark) {
        self.add(mark, 1);
    }

    pub fn add(&mut self, mark: Mark, count: u64) {
        *self.counts.entry(mark).or_default() += count;
    }

    #[must_use]
    pub fn count(&self, mark: Mark) -> u64 {
        self.counts.get(&mark).copied().unwrap_or(0)
    }

    pub fn merge(&mut self, other: &Self) {
        for (mark, count) in &other.counts {
            self.add(*mark, *count);
        }
        self.events += other.events;
        self.operations += other.operations;
        self.simulated_us += other.simulated_us;
    }

    #[must_use]
    pub fn missing(&self) -> Vec<Mark> {
        let is_missing = |mark: &Mark| self.count(*mark) == 0;
        Mark::ALL.iter().copied().filter(is_missing).collect()
    }

    /// Returns a text with one line for each coverage event: its count and its name.
    #[must_use]
    pub fn report(&self) -> String {
        let mut text = String::new();
        for mark in Mark::ALL {
            let _ = writeln!(text, "{:>12}  {}", self.count(*mark), mark.name());
        }
        text
    }
}
