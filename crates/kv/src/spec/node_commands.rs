//! Commands that do not involve the keyspace. The front end, which owns the connections, answers them.

/// The commands that the client's node handles itself, mostly about connections, the node and the cluster.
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

/// The Pub/Sub commands: subscribing, publishing and introspection.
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
    #[must_use]
    pub const fn is_message(self) -> bool {
        matches!(self, Self::Publish | Self::Spublish)
    }

    /// Returns true if the command may be in a transaction: all except those that change subscriptions.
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
    /// A search whose result each shard verifies against a full scan.
    Verify,
    Aggregate,
    Hybrid,
    Explain,
    /// The command FT.EXPLAINCLI, which returns the plan of a search as a list of lines.
    ExplainLines,
    Cursor,
    Add,
    Get,
    Mget,
    SynUpdate,
    SynDump,
    Spellcheck,
    DictAdd,
    DictDel,
    DictDump,
}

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
    /// Returns true if the reply has to wait for the shard manager or for a file.
    #[must_use]
    pub const fn waits(self) -> bool {
        matches!(
            self,
            Self::Deluser | Self::Load | Self::Save | Self::Setuser
        )
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SlowCommand {
    Get,
    Len,
    Reset,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LatencyCommand {
    Doctor,
    Graph,
    Histogram,
    History,
    Latest,
    Reset,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ScriptCommand {
    Exists,
    Flush,
    Kill,
    Load,
}

impl NodeCommand {
    /// Returns true if the command may be in a transaction: it changes no connection, and never waits.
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

    /// Returns true if the command is about a connection's queued commands and watched keys.
    #[must_use]
    pub const fn is_of_transactions(self) -> bool {
        matches!(
            self,
            Self::Multi | Self::Exec | Self::Discard | Self::Watch | Self::Unwatch
        )
    }

    /// Returns true if the command runs immediately inside MULTI, instead of being queued.
    #[must_use]
    pub const fn ends_queueing(self) -> bool {
        matches!(
            self,
            Self::Multi | Self::Exec | Self::Discard | Self::Watch | Self::Quit | Self::Reset
        )
    }
}
