//! Commands that the keyspace knows nothing of: whoever has the connections answers them.

/// The commands that the front end answers: those about connections, the node and the cluster.
#[allow(missing_docs, reason = "the names are those of the commands")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum NodeCommand {
    Ping,
    Hello,
    Auth,
    Select,
    Quit,
    Reset,
    ClientId,
    ClientGetname,
    ClientSetname,
    ClientSetinfo,
    ClientInfo,
    ClientList,
    ClientKill,
    ClientNoEvict,
    ClientNoTouch,
    ClientCaching,
    ClientGetredir,
    ClientTracking,
    ClientTrackinginfo,
    ClientReply,
    ClientPause,
    ClientUnblock,
    ClientUnpause,
    Info,
    ConfigGet,
    ConfigSet,
    ConfigResetstat,
    Acl(AclCommand),
    Slow(SlowCommand),
    Latency(LatencyCommand),
    HotKeys,
    Script(ScriptCommand),
    Listen(ListenCommand),
    Time,
    Role,
    Lastsave,
    Monitor,
    MemoryStats,
    Wait,
    Waitaof,
    Readonly,
    Readwrite,
    ClusterSlots,
    ClusterShards,
    ClusterNodes,
    ClusterInfo,
    ClusterMyid,
    ClusterMyshardid,
    ClusterKeyslot,
    ClusterCountkeysinslot,
    ClusterGetkeysinslot,
    ClusterReplicas,
    ClusterLinks,
    ClusterSlotStats,
    ClusterFailover,
    /// The subcommands of FUNCTION that change libraries.
    Function,
    Search(SearchCommand),
    Link,
    ViewRead,
    Await,
    Range,
    Routed,
    Order,
    Multi,
    Exec,
    Discard,
    Watch,
    Unwatch,
}

/// Messages: who listens, who says something, and who is there.
#[allow(missing_docs, reason = "the names are those of the commands")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ListenCommand {
    Subscribe,
    Unsubscribe,
    Psubscribe,
    Punsubscribe,
    Ssubscribe,
    Sunsubscribe,
    Publish,
    Spublish,
    Channels,
    Numpat,
    Numsub,
    Shardchannels,
    Shardnumsub,
}

impl ListenCommand {
    /// Whether the command publishes a message.
    #[must_use]
    pub const fn is_message(self) -> bool {
        matches!(self, Self::Publish | Self::Spublish)
    }

    /// Whether the command may be in a transaction: all except those that change subscriptions.
    const fn may_be_queued(self) -> bool {
        !matches!(
            self,
            Self::Subscribe
                | Self::Unsubscribe
                | Self::Psubscribe
                | Self::Punsubscribe
                | Self::Ssubscribe
                | Self::Sunsubscribe
        )
    }
}

/// The FT.* commands.
#[allow(missing_docs, reason = "the names are those of the commands")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SearchCommand {
    Create,
    Alter,
    DropIndex,
    Del,
    AliasAdd,
    AliasUpdate,
    AliasDel,
    List,
    Info,
    TagValues,
    Search,
    /// A search that each shard compares with a scan.
    Verify,
    Aggregate,
    Hybrid,
    Explain,
    /// FT.EXPLAINCLI.
    ExplainLines,
    Cursor,
}

/// ACL: users and their rights.
#[allow(missing_docs, reason = "the names are those of the commands")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum AclCommand {
    Deluser,
    Dryrun,
    Genpass,
    Getuser,
    List,
    Load,
    Log,
    Save,
    Setuser,
    Users,
    Whoami,
}

impl AclCommand {
    /// Whether its answer waits for the shard manager or for a file.
    #[must_use]
    pub const fn waits(self) -> bool {
        matches!(
            self,
            Self::Deluser | Self::Load | Self::Save | Self::Setuser
        )
    }
}

/// SLOWLOG: the requests that took long.
#[allow(missing_docs, reason = "the names are those of the commands")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SlowCommand {
    Get,
    Len,
    Reset,
}

/// LATENCY: how long commands take.
#[allow(missing_docs, reason = "the names are those of the commands")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LatencyCommand {
    Doctor,
    Graph,
    Histogram,
    History,
    Latest,
    Reset,
}

/// SCRIPT: which scripts are known by their hash.
#[allow(missing_docs, reason = "the names are those of the commands")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ScriptCommand {
    Exists,
    Flush,
    Kill,
    Load,
}

impl NodeCommand {
    /// Whether the command may be in a transaction: it changes no connection, and answers by itself and at
    /// once.
    #[must_use]
    pub const fn may_be_queued(self) -> bool {
        match self {
            Self::Ping
            | Self::ClientId
            | Self::ClientGetname
            | Self::ClientInfo
            | Self::ClientList
            | Self::ClientNoEvict
            | Self::ClientNoTouch
            | Self::ClientCaching
            | Self::ClientGetredir
            | Self::ClientTracking
            | Self::ClientTrackinginfo
            | Self::Info
            | Self::ConfigGet
            | Self::ConfigSet
            | Self::ConfigResetstat
            | Self::Time
            | Self::Lastsave
            | Self::MemoryStats
            | Self::ClusterShards
            | Self::ClusterInfo
            | Self::ClusterMyid
            | Self::ClusterMyshardid
            | Self::ClusterKeyslot
            | Self::ClusterCountkeysinslot
            | Self::ClusterGetkeysinslot
            | Self::ClusterReplicas
            | Self::ClusterLinks
            | Self::ClusterSlotStats
            | Self::Script(_)
            | Self::Unwatch => true,
            Self::Listen(command) => command.may_be_queued(),
            Self::Acl(command) => !command.waits(),
            Self::Hello
            | Self::Auth
            | Self::Quit
            | Self::Reset
            | Self::Select
            | Self::ClientSetname
            | Self::ClientSetinfo
            | Self::ClientKill
            | Self::ClientReply
            | Self::Slow(_)
            | Self::Latency(_)
            | Self::HotKeys
            | Self::ClientPause
            | Self::ClientUnblock
            | Self::ClientUnpause
            | Self::Role
            | Self::Monitor
            | Self::Wait
            | Self::Waitaof
            | Self::Readonly
            | Self::Readwrite
            | Self::ClusterSlots
            | Self::ClusterNodes
            | Self::ClusterFailover
            | Self::Function
            | Self::Search(_)
            | Self::Link
            | Self::ViewRead
            | Self::Await
            | Self::Range
            | Self::Routed
            | Self::Order
            | Self::Multi
            | Self::Exec
            | Self::Discard
            | Self::Watch => false,
        }
    }

    /// Whether the command is about a connection's queued commands and watched keys.
    #[must_use]
    pub const fn is_of_transactions(self) -> bool {
        matches!(
            self,
            Self::Multi | Self::Exec | Self::Discard | Self::Watch | Self::Unwatch
        )
    }

    /// Whether the command runs at once on a connection inside MULTI.
    #[must_use]
    pub const fn ends_queueing(self) -> bool {
        matches!(
            self,
            Self::Multi | Self::Exec | Self::Discard | Self::Watch | Self::Quit | Self::Reset
        )
    }
}
