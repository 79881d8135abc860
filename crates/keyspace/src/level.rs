//! Feature levels, which keep the meaning of a log entry the same across versions of kvorum.
//!
//! During an upgrade, replicas of two versions apply one log. So apply must not depend on the binary. It
//! depends on the keyspace's *level*, which a log entry raises once every node in the cluster supports the
//! next one. The behaviour at a given level never changes, and a level is never lowered. Reads follow the
//! level too, or two nodes would give a client different answers.
//!
//! Two kinds of change need a level: anything that affects the state (values, versions, the order of
//! elements, what a script sees and where it is stopped), and anything written in a format that older
//! versions cannot read. Scripts see replies and sessions keep them, so even the text of an error is of the
//! first kind.
//!
//! A cluster serves only at the two newest levels. Each difference between those is a [`Feature`]. Stored
//! log entries may have any level, so apply also knows each older difference, as a [`Rule`]. Code checks one
//! of the two, never a number.

/// The feature level (the version of the commands' behaviour) that every keyspace begins with.
pub const LEVEL_FIRST: u32 = 1;

/// The highest feature level that this binary can apply.
pub const LEVEL_MAX: u32 = 7;

/// The level of the previous release, and the lowest at which a group serves clients.
pub const LEVEL_FLOOR: u32 = LEVEL_MAX - 1;

/// A behaviour of [`LEVEL_MAX`], which is off until the upgrade from the previous release is finished. With
/// the next level, a feature that apply depends on becomes a [`Rule`], and the others are deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feature {
    /// Flushes, counts, listings and searches are atomic over shards.
    AtomicOverShards,
    /// Publishers are answered once the nodes with matching subscribers have confirmed the message, and
    /// subscribers that may have missed one are closed.
    ConfirmedMessages,
    /// Scripts get the number of a channel's subscribers from their log entry.
    SubscriberCounts,
    /// Reads, claims and trimming of streams cover all entries that the request asks for, or fail at a limit.
    WholeStreamReads,
    /// The reply of a tracking client's script names the keys that the script read.
    TrackedScriptReads,
    /// Calls of a changed function wait until every shard has its new library.
    AtomicLibraries,
    /// A front end sends the writes of all its clients to a shard as one batch of logged commands.
    Batches,
    /// A node that is short of CPU time tells its peers. Older nodes would pass that notice to subscribers.
    StarvationNotices,
    /// RESTORE and FUNCTION RESTORE accept payloads of any RDB version, and those without a checksum.
    NewerPayloads,
}

impl Feature {
    #[inline]
    pub const fn is_on_at(self, level: u32) -> bool {
        level >= self.first_level()
    }

    #[inline]
    pub const fn first_level(self) -> u32 {
        LEVEL_MAX
    }
}

/// A behaviour that every serving group has. It is off only while a log entry from below [`LEVEL_FLOOR`] is
/// replayed, so no crate above `shard` names one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// Small hashes and sets keep the order of their members.
    MembersInOrder,
    /// BYLEX compares members whatever their scores are.
    LexOverScores,
    /// Scripts behave as in Redis 7.2 instead of 7.0: version, numbers as arguments, the limit of `unpack`,
    /// blocking commands, SORT of a set, coroutines, the depth of calls.
    ScriptsOf72,
    /// SCAN does not count most keys that lack the pattern's literal prefix against its COUNT.
    ScanSkips,
    /// The timeout of a blocking command may be hexadecimal.
    HexTimeouts,
    /// A consumer group's entries-read counter and lag account for entries removed before it read them.
    LagAfterRemovals,
    /// Shards lend keys to each other for cross-shard requests. Transactions may contain KEYS and the like.
    Loans,
    /// Enables the commands and options that came after Redis 7.2, including TTLs of hash fields.
    NewerCommands,
    /// Shards replicate cluster-wide metadata (the catalog), which stores function libraries.
    Functions,
    /// The cluster-wide metadata has users and settings, and scripts carry their callers' permissions.
    Users,
    /// DUMP returns payloads in Redis's format, and RESTORE accepts them.
    PayloadsOfRedis,
    /// All shards can keep snapshots of the same consistent moment, for backups.
    Marks,
    /// A database can be sharded by sorted key ranges instead of by hash.
    Ranges,
    /// A batch of pipelined commands is logged as one command, whose parts run at their keys' shards.
    Bursts,
    /// Transactions and scripts run whole or not at all, under limits that operators set.
    WholeSteps,
    /// Strings can grow to 512 MiB.
    LongStrings,
    /// Writes carry ids under which replicas keep their replies, for retries. WAITAOF is supported.
    Receipts,
    /// Log entries name the keys to evict.
    Eviction,
    /// A script or transaction goes on after LCS has refused a table that is too large.
    LcsRefuses,
    /// Expired data is removed before a log entry's commands run, and again after them. The second removal is
    /// limited to as much data as the commands added.
    ExpiryKeepsPace,
    /// Memory limits count collections at their packed size.
    PackedSizes,
    /// Cluster-wide settings can close the shards to clients, and suspend expiry and eviction, for a standby.
    Standby,
    /// Keys may hold JSON documents and Bloom filters, and search indexes can be defined.
    Documents,
    /// A script or a JSON command is refused if it needs more temporary memory than its log entry allows.
    /// Commands that copy a value out of a large document run under the request limits.
    ScratchMemory,
    /// The features of Redis 8.8: INCREX, XNACK, idempotent XADD, and AGGREGATE COUNT.
    CommandsOf88,
    /// A write may carry a value of up to `proto-max-bulk-len`.
    LargeValues,
    /// Log entries carry the nodes' free memory, and a request that needs more is rolled back. Commands whose
    /// reply can contain one value many times are subject to the request limits.
    Headroom,
    /// XREADGROUP claims from an index of the pending entries by idle time, and so finds all of them.
    IdleIndex,
    /// Approximate trimming of a stream removes groups of about 4 KiB, not always of 100 entries.
    TrimBySize,
    /// SSCAN, HSCAN and ZSCAN begin to paginate at the same collection size as in Redis.
    SmallScanPages,
    /// KEYS, SCAN and RANDOMKEY in a script or transaction skip the slots without keys of their database.
    ListingSkipsSlots,
    /// Search has synonyms and dictionaries. Shards serve FT.GET, FT.SPELLCHECK and BM25STD.NORM.
    Synonyms,
    /// A pipelined batch is never sent whole to the shard of a large value, since its scripts may use other
    /// keys. Only its single commands are.
    BurstsStayHome,
}

impl Rule {
    #[inline]
    pub const fn holds_at(self, level: u32) -> bool {
        level >= self.first_level()
    }

    #[inline]
    pub const fn first_level(self) -> u32 {
        match self {
            Self::MembersInOrder
            | Self::LexOverScores
            | Self::ScriptsOf72
            | Self::ScanSkips
            | Self::HexTimeouts
            | Self::LagAfterRemovals
            | Self::Loans
            | Self::NewerCommands
            | Self::Functions
            | Self::Users
            | Self::PayloadsOfRedis
            | Self::Marks
            | Self::Ranges => 2,
            Self::Bursts
            | Self::WholeSteps
            | Self::LongStrings
            | Self::Receipts
            | Self::Eviction => 3,
            Self::LcsRefuses
            | Self::ExpiryKeepsPace
            | Self::PackedSizes
            | Self::Standby
            | Self::Documents => 4,
            Self::ScratchMemory | Self::CommandsOf88 | Self::LargeValues => 5,
            Self::Headroom
            | Self::IdleIndex
            | Self::TrimBySize
            | Self::SmallScanPages
            | Self::ListingSkipsSlots
            | Self::Synonyms
            | Self::BurstsStayHome => 6,
        }
    }
}
