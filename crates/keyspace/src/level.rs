//! What an applied entry means, when a newer program means something else by it.
//!
//! During an upgrade replicas of two programs apply one log. So nothing that apply does may depend on the
//! program: it depends on the *level* of the keyspace, which an entry of the log raises once every program in
//! the cluster knows the next one. What a program did at a level it does there for ever, and a keyspace never
//! goes back. Reads go by the level too, or a client would be told two things by two nodes.
//!
//! Two kinds of change need a level: whatever moves the state (values, versions, the order of elements, what
//! a script sees and where it is stopped), and whatever is written in a way that older programs cannot read.
//! Scripts see replies and sessions keep them, so even the text of an error is of the first kind.
//!
//! Each difference between two levels is a [`Rule`], and code asks for the rule, never for a number.

/// The level that every keyspace begins with.
pub const LEVEL_FIRST: u32 = 1;

/// The highest level that this program applies.
pub const LEVEL_MAX: u32 = 6;

/// A behaviour that the first level does not have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// Small hashes and sets keep the order of their members.
    MembersInOrder,
    /// BYLEX compares members whatever their scores are.
    LexOverScores,
    /// Scripts behave as in Redis 7.2 instead of 7.0: version, numbers as arguments, the limit of `unpack`,
    /// blocking commands, SORT of a set, coroutines, the depth of calls.
    ScriptsOf72,
    /// The COUNT of SCAN leaves out most keys that lack the fixed beginning of the pattern.
    ScanSkips,
    /// The timeout of a blocking command may be hexadecimal.
    HexTimeouts,
    /// The counter and the lag of a consumer group allow for entries that were removed before it read them.
    LagAfterRemovals,
    /// Shards lend keys to each other, and transactions may have commands about all keys.
    Loans,
    /// The commands and options that came after Redis 7.2, and with them deadlines of fields.
    NewerCommands,
    /// Groups have a catalog, and functions in it.
    Functions,
    /// The catalog has users and settings, and scripts carry the rights of their callers.
    Users,
    /// The shard manager brings slots together that are used together.
    Bundles,
    /// DUMP tells payloads of Redis, and RESTORE takes them.
    PayloadsOfRedis,
    /// Shards take views of one moment together.
    Marks,
    /// A database can keep its keys in order, in ranges.
    Ranges,
    /// The commands of a pipeline are one command of the log, and go to their keys as trials.
    Bursts,
    /// Transactions and scripts run whole or not at all, under limits that operators set.
    WholeSteps,
    /// Strings grow to 512 MiB.
    LongStrings,
    /// Writes carry ids under which replicas keep their replies. WAITAOF is a command.
    Receipts,
    /// Entries name keys to evict.
    Eviction,
    /// A follower names its term when it asks for a read index.
    AsksInTerm,
    /// The commands of scripts and transactions go to large values in other shards, in round trips.
    RemoteKeys,
    /// An entry removes expired data before its commands, and then as much as they have added.
    ExpiryKeepsPace,
    /// Memory limits count collections at their packed size.
    PackedSizes,
    /// Rows of the catalog close a shard to its clients, and suspend expiry and eviction.
    Standby,
    /// Keys may hold JSON documents and Bloom filters, and the catalog definitions of search indexes.
    Documents,
    /// A script or a command on documents is refused if it needs more memory than its entry leaves. Commands
    /// that copy a value of a large document have a guard.
    ScratchMemory,
    /// INCREX, XNACK, idempotent XADD, and AGGREGATE COUNT.
    CommandsOf88,
    /// A script's KEYS may hold any data. A name is checked when a command uses it as a key.
    DataInKeys,
    /// A write may carry a value of up to `proto-max-bulk-len`.
    LargeValues,
    /// The definition of a search index may have a FILTER. Also, the steps of a search read a JSON path as
    /// numbers, which changes their results and adds a kind of value to a shard's reply.
    IndexFilters,
    /// Entries carry the free memory of the nodes, and a step that needs more is taken back. Commands that
    /// repeat a value in their reply have a guard.
    Headroom,
    /// Shards tell which keys of a read have changed since a [`Point`](crate::Point). Apply is unchanged.
    Points,
    /// A home runs the bursts of all front ends as one step. A trial may have known replies.
    Epochs,
    /// Entries and links carry the text of a script once, and then its number.
    TextsOnce,
    /// XREADGROUP claims from an index of the pending entries by idle time, and so finds all of them.
    IdleIndex,
    /// Approximate trimming of a stream removes groups of about 4 KiB, not always of 100 entries.
    TrimBySize,
    /// SSCAN and HSCAN return pages from the size at which Redis does.
    SmallScanPages,
    /// KEYS, SCAN and RANDOMKEY in a script or transaction skip the slots without keys of their database.
    ListingSkipsSlots,
}

impl Rule {
    /// Whether the rule holds at a level.
    #[inline]
    pub fn holds_at(self, level: u32) -> bool {
        let since = match self {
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
            | Self::Bundles
            | Self::PayloadsOfRedis
            | Self::Marks
            | Self::Ranges => 2,
            Self::Bursts
            | Self::WholeSteps
            | Self::LongStrings
            | Self::Receipts
            | Self::Eviction
            | Self::AsksInTerm => 3,
            Self::RemoteKeys
            | Self::ExpiryKeepsPace
            | Self::PackedSizes
            | Self::Standby
            | Self::Documents => 4,
            Self::ScratchMemory
            | Self::CommandsOf88
            | Self::DataInKeys
            | Self::LargeValues
            | Self::IndexFilters => 5,
            Self::Headroom
            | Self::Points
            | Self::Epochs
            | Self::TextsOnce
            | Self::IdleIndex
            | Self::TrimBySize
            | Self::SmallScanPages
            | Self::ListingSkipsSlots => 6,
        };
        level >= since
    }
}
