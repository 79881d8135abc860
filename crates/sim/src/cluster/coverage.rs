//! How often what matters came to pass. A simulator that never tore a log tail proves nothing about
//! torn tails, and says so.

use std::collections::BTreeMap;
use std::fmt::Write as _;

macro_rules! marks {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// Something that must come to pass in enough seeds.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Mark {
            $($(#[$doc])* $variant,)*
        }

        impl Mark {
            /// All of them.
            pub const ALL: &[Mark] = &[$(Mark::$variant,)*];

            /// What it is called in the report.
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
    /// A local read showed less than a strict one would have.
    StaleReads = "stale local reads",
    /// A script or a transaction was answered without an entry.
    SpeculationsConfirmed = "speculations confirmed",
    /// One went through the log after all.
    SpeculationsGivenUp = "speculations given up",
    /// The reads of a run had changed.
    SpeculationConflicts = "conflicts of speculations",
    /// A run needed replies from a primary.
    SpeculationFetches = "fetches of speculations",
    /// A run left the event loop.
    LongSpeculations = "long speculations",
    /// A step changed documents and a Bloom filter in several shards.
    DocumentsOverShards = "steps on documents over shards",
    /// Every shard found the same with its index as with a scan.
    SearchesVerified = "searches compared with a scan",
    /// Such a search missed documents that were evicted.
    SearchesAfterEviction = "searches after eviction",
    /// A snapshot file was stored.
    SnapshotsStored = "snapshots stored",
    /// A leader's snapshot was installed.
    SnapshotInstalls = "snapshot installs",
    /// A piece of a leader's snapshot came that was not the first.
    SnapshotPieces = "further pieces of snapshots",
    /// A leader read an entry from its disk for a follower.
    EntriesRead = "entries read for followers",
    /// Such a read met a bad sector.
    BadReads = "damaged reads of old entries",
    /// A replica dropped its state from memory to make room for a snapshot.
    Unloads = "states unloaded for a snapshot",
    /// It loaded that state again, since the snapshot broke off.
    Reloads = "states loaded again",
    /// A leader slowed its writers for a follower.
    Throttled = "writers slowed for a follower",
    /// A start read a snapshot that was a patch.
    PatchesRead = "patches read",
    /// A start applied entries while it read them.
    Replays = "logs applied while read",
    /// A replica got its state from its own disk while its node ran.
    LateLoads = "states loaded after the start",
    /// A start cut a torn batch off.
    TornTails = "torn tails",
    /// A read came to a leader while another led in a newer term.
    DeposedReads = "reads at a deposed primary",
    /// A field of a hash was written with its deadline.
    FieldDeadlines = "fields with deadlines",
    /// Links were cut.
    Partitions = "partitions",
    /// Frames arrived twice.
    Duplicates = "duplicated frames",
    /// A process was killed.
    Kills = "kills",
    /// One node lost its power.
    PowerCuts = "power cuts of one",
    /// A process was ended around a sync.
    Ambushes = "ends around a sync",
    /// All nodes lost their power.
    PowerCutsOfAll = "power cuts of all",
    /// A leader was killed soon after its election.
    FallenLeaders = "leaders killed soon after their election",
    /// A bit of the log flipped and the node came up lost.
    LostNodes = "lost nodes",
    /// A bit of a snapshot flipped.
    FlippedSnapshots = "flipped snapshots",
    /// A replica without a state got it from the leader.
    Repairs = "states repaired",
    /// An operation ended without an answer.
    Unknown = "unknown outcomes",
    /// An operation was refused.
    Refused = "refused operations",
    /// A client followed a redirect.
    Redirects = "redirects followed",
    /// A logged command of a session came a second time, and was answered from the table.
    SessionRetries = "session retries answered from the table",
    /// A key was removed after its time.
    Expired = "expired keys",
    /// A process stood still.
    Pauses = "pauses",
    /// A disk was slow.
    SlowDisks = "slow disks",
    /// A sync hung.
    HangingDisks = "hanging disks",
    /// A disk was full when a segment or a snapshot was to be made.
    FullDisks = "full disks",
    /// A sync failed.
    FailedSyncs = "failed syncs",
    /// A wall clock jumped.
    ClockJumps = "clock jumps",
    /// A leader was told to hand over.
    Transfers = "transfers",
    /// A node ended in good order.
    Shutdowns = "shutdowns",
    /// A segment's file was used again.
    Recycled = "segments recycled",
    /// An idle group's entries were carried to the head of the log.
    Carries = "carries",
    /// A pipeline mixed reads and writes of one key.
    MixedPipelines = "mixed pipelines",
    /// A transaction was carried out.
    Transactions = "transactions carried out",
    /// A transaction found a watched key changed.
    WatchesBroken = "transactions behind a change",
    /// A transaction or a script that names its keys ran over several shards.
    TransactionsOverShards = "transactions over shards",
    /// A script used keys of other shards that its request did not name.
    UndeclaredOverShards = "scripts with undeclared keys over shards",
    /// An MGET read several shards.
    ReadsOverShards = "MGETs over shards",
    /// A listener has read what was written before a message.
    WritesHeardOf = "writes read after their message",
    /// A message came that was published at another node right after its subscription.
    MessagesBehindSubscriptions = "messages right behind their subscription",
    /// Accounts in several shards were added up.
    SumsOverShards = "sums over shards",
    /// A transaction ran that watched a key of another shard.
    WatchesOverShards = "watches over shards that held",
    /// Such a transaction found a watched key changed.
    WatchesBrokenOverShards = "watches over shards that broke",
    /// A session's script over shards was sent again, and got the same reply.
    RepeatedOverShards = "session retries over shards",
    /// An element went to a list of another shard.
    ElementsOverShards = "elements moved over shards",
    /// A large value got a name in another shard.
    RenamesOverShards = "renames over shards",
    /// A transaction over shards used keys that get deadlines.
    DeadlinesOverShards = "deadlines over shards",
    /// KEYS and DBSIZE ran inside a transaction or a script, over several shards.
    AllKeysInOneStep = "counts of all shards in one step",
    /// A scan looked for what a transaction over shards had just written.
    ScansBehindTransactions = "scans behind transactions over shards",
    /// Keys were lent, and came back.
    Loans = "loans",
    /// They went to their home in several pieces.
    LentInPieces = "loans sent in pieces",
    /// They came back in several pieces.
    ReturnedInPieces = "loans returned in pieces",
    /// A lock outlived the term of its lender's primary.
    LocksOverPrimaries = "loans whose lender's primary fell",
    /// A loan outlived the term of its home's primary.
    LoansOverPrimaries = "loans whose home's primary fell",
    /// A late request locked the keys of a loan that was over.
    LateLocks = "late locks",
    /// A lender tried commands on a large value, which stayed there.
    Trials = "trials at lenders",
    /// Such a trial was one round of a request with remote keys.
    Rounds = "rounds on remote keys",
    /// A request waited for a lock or a loan until its deadline.
    WaitedInVain = "deadlines passed waiting for keys",
    /// A step met a lock or lacked a key.
    TakenBack = "steps taken back",
    /// A home joined the bursts of front ends.
    Epochs = "epochs",
    /// It refused a burst for one.
    EpochRefusals = "bursts refused for epochs",
    /// A state left the event loop.
    LongSteps = "long steps",
    /// It did so for commands that are not long.
    ParallelSteps = "parallel steps",
    /// A script was taken back for good.
    LimitsPassed = "scripts stopped at a limit",
    /// The shard manager brought slots together that requests had used together.
    BroughtTogether = "slots brought together",
    /// The slots were evened out while there were bundles.
    BundlesRebalanced = "rebalancings around bundles",
    /// The target of a move has its slots.
    MovesReceived = "moves received",
    /// The target of a move refused it.
    MovesRefused = "moves refused",
    /// The source of a move ended it.
    MovesCancelled = "moves cancelled",
    /// Another primary of the source began the stream anew.
    StreamsBegunAnew = "streams begun anew",
    /// A command came to its place in the log when its slot was not served any more.
    RefusedAtApply = "commands refused when applied",
    /// A pipeline of reads was answered where any replica may answer.
    ReplicaReads = "pipelines read at replicas",
    /// A replica was made by order.
    ReplicasMade = "replicas made",
    /// A learner became a voter.
    Promoted = "learners promoted",
    /// A learner became a voter in the place of another.
    Replaced = "replicas replaced",
    /// A replica was deleted by order.
    ReplicasDeleted = "replicas deleted",
    /// A group's log refused an order.
    OrdersRefused = "orders refused",
    /// A new group had a majority.
    GroupsFounded = "groups founded",
    /// A group was deleted on all of its nodes.
    GroupsRetired = "groups retired",
    /// A replica of the shard manager's group became its leader.
    ManagerElections = "elections of the shard manager's primary",
    /// Another primary of the shard manager than the first one proposed what was to be done next.
    PlansOfSuccessors = "plans of later primaries of the shard manager",
    /// A move was closed under another primary of the shard manager than opened it.
    MovesOverPrimaries = "moves closed under another primary of the shard manager",
    /// The shard manager's group changed its own replicas.
    ManagersReplaced = "replicas of the shard manager replaced",
    /// An order was in the shard manager's log a second time, and happened once.
    OrdersRepeated = "orders repeated",
    /// A node was told an old state of the shard manager.
    OldStates = "old states told",
    /// A node's directory was emptied.
    WipedNodes = "wiped nodes",
    /// A router passed an answer on.
    ThroughRouters = "answers through routers",
    /// A node answered at its one-Redis port.
    ThroughNodes = "answers at one-Redis ports of nodes",
    /// A router's process was killed.
    RoutersKilled = "routers killed",
    /// A router's process stood still.
    RoutersPaused = "routers paused",
    /// A router ended in good order.
    RoutersStopped = "routers stopped in good order",
    /// A whole scan through a router, while slots may have moved.
    ScansThroughRouters = "scans through routers",
    /// A pinned view was read.
    ViewsRead = "pages of pinned views",
    /// A pinned view was asked for at a replica that could not show it.
    ViewsElsewhere = "pinned views that a node did not have",
    /// The views of a mark that counted were added up.
    MarksCounted = "marks that counted",
    /// A shard said that it had gone on since its view.
    MarksSpoiled = "marks spoiled",
    /// A database became ordered.
    DatabasesOrdered = "databases ordered",
    /// A client had a range split.
    RangesSplit = "ranges split",
    /// A client had two ranges joined.
    RangesJoined = "ranges joined",
    /// The slot of a range was told to move.
    RangesMoved = "ranges moved",
    /// The keys of an ordered database were read, and compared with a sorted set.
    ReadsInOrder = "reads of ordered databases",
    /// The write of a writer that was replaced was refused.
    WritesFenced = "writes kept out by a fence",
    /// An invalidation named a key that its client had cached.
    CopiesInvalidated = "cached copies invalidated",
    /// A tracking client was told to drop everything.
    CachesEmptied = "caches emptied",
    /// A copy was still cached, and right, a while after the last write of a seed.
    CopiesLasting = "cached copies that lasted",
    /// A key was removed for room.
    Evicted = "evicted keys",
    /// An older program was replaced by the newer one.
    Upgrades = "nodes upgraded",
    /// A node began to hold data that the older program cannot read.
    LevelsRaised = "levels raised",
    /// Connections were broken under clients.
    Disconnects = "disconnects",
}

impl Mark {
    /// The marks that only seeds about caches meet.
    pub const OF_CACHES: [Self; 4] = [
        Self::CopiesInvalidated,
        Self::CachesEmptied,
        Self::CopiesLasting,
        Self::Evicted,
    ];

    /// The marks that only seeds about healing meet.
    pub const OF_HEALING: [Self; 3] = [Self::Unloads, Self::Reloads, Self::Throttled];
}

/// Counts by mark, and what the run as a whole amounts to.
#[derive(Clone, Default, Debug)]
pub struct Coverage {
    counts: BTreeMap<Mark, u64>,
    /// Timers fired.
    pub events: u64,
    /// Operations of clients.
    pub operations: u64,
    /// Virtual time, in microseconds.
    pub simulated_us: u64,
}

impl Coverage {
    /// It came to pass.
    pub fn hit(&mut self, mark: Mark) {
        self.add(mark, 1);
    }

    /// It came to pass this often.
    pub fn add(&mut self, mark: Mark, count: u64) {
        *self.counts.entry(mark).or_default() += count;
    }

    /// How often it came to pass.
    #[must_use]
    pub fn count(&self, mark: Mark) -> u64 {
        self.counts.get(&mark).copied().unwrap_or(0)
    }

    /// Adds another run's counts.
    pub fn merge(&mut self, other: &Self) {
        for (mark, count) in &other.counts {
            self.add(*mark, *count);
        }
        self.events += other.events;
        self.operations += other.operations;
        self.simulated_us += other.simulated_us;
    }

    /// What never came to pass.
    #[must_use]
    pub fn missing(&self) -> Vec<Mark> {
        let is_missing = |mark: &Mark| self.count(*mark) == 0;
        Mark::ALL.iter().copied().filter(is_missing).collect()
    }

    /// One line for each mark.
    #[must_use]
    pub fn report(&self) -> String {
        let mut text = String::new();
        for mark in Mark::ALL {
            let _ = writeln!(text, "{:>12}  {}", self.count(*mark), mark.name());
        }
        text
    }
}
