//! Commands about the connection, the node and the cluster. The front end answers them; they are in the table
//! for their arity, their flags and COMMAND.

use kvorum_keyspace::Rule;
use kvorum_resp::{Args, Replies};

use crate::command::server::introspect::help;
use crate::refusal::printed;
use crate::spec::{
    Categories, Flags, Group, Keys, LatencyCommand, NodeCommand, ON_ALL_NODES, PER_SHARD,
    SlowCommand, Spec, Traits,
};

const ANYTIME: Flags = Flags::NOSCRIPT.with(Flags::LOADING).with(Flags::STALE);
const BEFORE_AUTH: Flags = ANYTIME
    .with(Flags::FAST)
    .with(Flags::NO_AUTH)
    .with(Flags::ALLOW_BUSY);
const LOADING_STALE: Flags = Flags::LOADING.with(Flags::STALE);
const NONDETERMINISTIC: &[&str] = &["nondeterministic_output"];

pub(crate) const SPECS: &[Spec] = &[
    Spec::node("kvorum.order", -1, NodeCommand::Order)
        .needs(Rule::Bursts)
        .flags(Flags::FAST.with(Flags::NOSCRIPT))
        .categories(Categories::CONNECTION)
        .docs(Group::Kvorum, "kvorum")
        .summary(
            "Returns or sets whether pipelined commands keep their order per CONNECTION or per \
             KEY.",
        ),
    connection(Spec::node("ping", -1, NodeCommand::Ping))
        .flags(Flags::FAST)
        .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
        .docs(Group::Connection, "1.0.0")
        .summary("Replies with PONG, or with the given message."),
    connection(Spec::pure("echo", 2, echo))
        .flags(LOADING_STALE.with(Flags::FAST))
        .traits(Traits::SAME_IN_ALL_RELEASES)
        .docs(Group::Connection, "1.0.0")
        .summary("Replies with the given message."),
    connection(Spec::node("hello", -1, NodeCommand::Hello))
        .flags(BEFORE_AUTH)
        .docs(Group::Connection, "6.0.0")
        .summary("Selects the RESP version, and describes the server."),
    connection(Spec::node("auth", -2, NodeCommand::Auth))
        .flags(BEFORE_AUTH)
        .docs(Group::Connection, "1.0.0")
        .summary("Logs the connection in as a user."),
    connection(Spec::node("select", 2, NodeCommand::Select))
        .flags(LOADING_STALE.with(Flags::FAST))
        .docs(Group::Connection, "1.0.0")
        .summary("Chooses one of 16 databases."),
    connection(Spec::node("quit", -1, NodeCommand::Quit))
        .flags(BEFORE_AUTH)
        .deprecated("7.2.0", "just closing the connection")
        .docs(Group::Connection, "1.0.0")
        .summary("Closes the connection."),
    connection(Spec::node("reset", 1, NodeCommand::Reset))
        .flags(BEFORE_AUTH)
        .docs(Group::Connection, "6.2.0")
        .summary("Restores the connection's initial state."),
    Spec::container("client", CLIENT)
        .docs(Group::Connection, "2.4.0")
        .summary("Commands about connections."),
    Spec::node("info", -1, NodeCommand::Info)
        .flags(LOADING_STALE)
        .categories(Categories::DANGEROUS)
        .tips(PER_SHARD)
        .docs(Group::Server, "1.0.0")
        .summary("Returns the server's state and statistics, in sections."),
    Spec::container("config", CONFIG)
        .docs(Group::Server, "2.0.0")
        .summary("Commands about settings."),
    Spec::container("slowlog", SLOWLOG)
        .docs(Group::Server, "2.2.12")
        .summary("Commands about the log of slow requests."),
    Spec::container("latency", LATENCY)
        .docs(Group::Server, "2.8.13")
        .summary("Commands about latency."),
    Spec::node("time", 1, NodeCommand::Time)
        .flags(LOADING_STALE.with(Flags::FAST))
        .tips(NONDETERMINISTIC)
        .docs(Group::Server, "2.6.0")
        .summary("Returns the server's clock."),
    Spec::node("role", 1, NodeCommand::Role)
        .flags(ANYTIME.with(Flags::FAST))
        .categories(Categories::ADMIN.with(Categories::DANGEROUS))
        .docs(Group::Server, "2.8.12")
        .summary("Reports whether the node is a primary."),
    connection(Spec::node("wait", 3, NodeCommand::Wait))
        .tips(&["request_policy:all_shards", "response_policy:agg_min"])
        .docs(Group::Generic, "3.0.0")
        .summary("Counts the replicas that hold this connection's writes."),
    connection(Spec::node("waitaof", 4, NodeCommand::Waitaof))
        .needs(Rule::Receipts)
        .flags(Flags::NOSCRIPT)
        .tips(&["request_policy:all_shards", "response_policy:agg_min"])
        .docs(Group::Generic, "7.2.0")
        .summary("Counts the disks that hold this connection's writes."),
    Spec::container("cluster", CLUSTER)
        .docs(Group::Cluster, "3.0.0")
        .summary("Commands about the cluster."),
    Spec::node("kvorum.hotkeys", 1, NodeCommand::HotKeys)
        .needs(Rule::Bursts)
        .flags(ANYTIME.with(Flags::ADMIN))
        .docs(Group::Kvorum, "kvorum")
        .summary(
            "Lists the most used keys of the last minute: database, key and estimated requests.",
        ),
    connection(Spec::node("kvorum.link", -2, NodeCommand::Link))
        .flags(ANYTIME.with(Flags::ADMIN))
        .traits(Traits::GRANTS_RIGHTS)
        .docs(Group::Kvorum, "kvorum")
        .summary(
            "Turns the connection into a link from a router or another node, which must prove that \
             it knows the cluster's secret.",
        ),
    connection(Spec::node("kvorum.await", -2, NodeCommand::Await))
        .flags(ANYTIME.with(Flags::MOVABLEKEYS))
        .keys(Keys::Wrapped { at: 2 }, &["RW", "access", "update"])
        .docs(Group::Kvorum, "kvorum")
        .summary(
            "For routers: runs a blocking command under a number. If it finds nothing, the reply \
             is a null array, and a push says when to retry. With STILL in place of the command, \
             the reply says whether the number is still queued. The number alone cancels the wait.",
        )
        .complexity("Depends on the command"),
    connection(Spec::node("readonly", 1, NodeCommand::Readonly))
        .flags(LOADING_STALE.with(Flags::FAST))
        .docs(Group::Cluster, "3.0.0")
        .summary("Lets replicas answer this connection's reads."),
    connection(Spec::node("readwrite", 1, NodeCommand::Readwrite))
        .flags(LOADING_STALE.with(Flags::FAST))
        .docs(Group::Cluster, "3.0.0")
        .summary("Undoes READONLY."),
];

const CLIENT: &[Spec] = &[
    client("client|caching", 3, NodeCommand::ClientCaching)
        .docs(Group::Connection, "6.0.0")
        .summary("Sets whether the keys of the next command are tracked."),
    client("client|getname", 2, NodeCommand::ClientGetname)
        .docs(Group::Connection, "2.6.9")
        .summary("Returns the connection's name."),
    client("client|getredir", 2, NodeCommand::ClientGetredir)
        .docs(Group::Connection, "6.0.0")
        .summary("Returns the id of the connection that receives invalidations."),
    connection(Spec::pure("client|help", 2, help))
        .flags(LOADING_STALE)
        .docs(Group::Connection, "5.0.0")
        .summary("Lists the subcommands."),
    client("client|id", 2, NodeCommand::ClientId)
        .docs(Group::Connection, "5.0.0")
        .summary("Returns the connection's id."),
    client("client|info", 2, NodeCommand::ClientInfo)
        .tips(NONDETERMINISTIC)
        .docs(Group::Connection, "6.2.0")
        .summary("Describes this connection."),
    client("client|kill", -3, NodeCommand::ClientKill)
        .flags(Flags::ADMIN)
        .docs(Group::Connection, "2.4.0")
        .summary("Closes connections."),
    client("client|list", -2, NodeCommand::ClientList)
        .flags(Flags::ADMIN)
        .tips(NONDETERMINISTIC)
        .docs(Group::Connection, "2.4.0")
        .summary("Describes all connections."),
    client("client|no-evict", 3, NodeCommand::ClientNoEvict)
        .flags(Flags::ADMIN)
        .docs(Group::Connection, "7.0.0")
        .summary("Accepted, but has no effect."),
    client("client|no-touch", 3, NodeCommand::ClientNoTouch)
        .docs(Group::Connection, "7.2.0")
        .summary("Accepted, but has no effect."),
    client("client|pause", -3, NodeCommand::ClientPause)
        .flags(Flags::ADMIN)
        .docs(Group::Connection, "3.0.0")
        .summary("Pauses this node's clients for a time: all, or those that write."),
    client("client|reply", 3, NodeCommand::ClientReply)
        .docs(Group::Connection, "3.2.0")
        .summary("Turns replies on or off."),
    client("client|setinfo", 4, NodeCommand::ClientSetinfo)
        .tips(ON_ALL_NODES)
        .docs(Group::Connection, "7.2.0")
        .summary("Records the client library's name or version."),
    client("client|setname", 3, NodeCommand::ClientSetname)
        .tips(ON_ALL_NODES)
        .docs(Group::Connection, "2.6.9")
        .summary("Names the connection."),
    client("client|tracking", -3, NodeCommand::ClientTracking)
        .docs(Group::Connection, "6.0.0")
        .summary("Turns invalidation messages for client-side caching on or off."),
    client("client|trackinginfo", 2, NodeCommand::ClientTrackinginfo)
        .docs(Group::Connection, "6.2.0")
        .summary("Returns the connection's tracking options."),
    client("client|unblock", -3, NodeCommand::ClientUnblock)
        .flags(Flags::ADMIN)
        .docs(Group::Connection, "5.0.0")
        .summary("Wakes a client that is blocked on keys.")
        .complexity("O(log N) in the number of connections"),
    client("client|unpause", 2, NodeCommand::ClientUnpause)
        .flags(Flags::ADMIN)
        .docs(Group::Connection, "6.2.0")
        .summary("Ends CLIENT PAUSE."),
];

const CONFIG: &[Spec] = &[
    config("config|get", -3, NodeCommand::ConfigGet)
        .docs(Group::Server, "2.0.0")
        .summary("Returns the settings that match patterns."),
    Spec::pure("config|help", 2, help)
        .flags(LOADING_STALE)
        .docs(Group::Server, "5.0.0")
        .summary("Lists the subcommands."),
    config("config|resetstat", 2, NodeCommand::ConfigResetstat)
        .tips(ON_ALL_NODES)
        .docs(Group::Server, "2.0.0")
        .summary("Sets counters back to zero."),
    Spec::pure("config|rewrite", 2, no_rewrite)
        .tips(ON_ALL_NODES)
        .flags(ANYTIME.with(Flags::ADMIN))
        .docs(Group::Server, "2.8.0")
        .summary("Refused: the cluster already persists CONFIG SET."),
    config("config|set", -4, NodeCommand::ConfigSet)
        .tips(ON_ALL_NODES)
        .docs(Group::Server, "2.0.0")
        .summary("Changes settings of the whole cluster."),
];

const SLOWLOG: &[Spec] = &[
    slowlog("slowlog|get", -2, SlowCommand::Get)
        .tips(&["request_policy:all_nodes", "nondeterministic_output"])
        .complexity("O(N) with the number of entries given")
        .docs(Group::Server, "2.2.12")
        .summary("Lists the most recent slow requests."),
    Spec::pure("slowlog|help", 2, help)
        .flags(LOADING_STALE)
        .docs(Group::Server, "6.2.0")
        .summary("Lists the subcommands."),
    slowlog("slowlog|len", 2, SlowCommand::Len)
        .tips(&[
            "request_policy:all_nodes",
            "response_policy:agg_sum",
            "nondeterministic_output",
        ])
        .docs(Group::Server, "2.2.12")
        .summary("Counts the entries of the slow log."),
    slowlog("slowlog|reset", 2, SlowCommand::Reset)
        .tips(ON_ALL_NODES)
        .complexity("O(N) with the number of entries")
        .docs(Group::Server, "2.2.12")
        .summary("Empties the slow log."),
];

const LATENCY: &[Spec] = &[
    latency("latency|doctor", 2, LatencyCommand::Doctor)
        .docs(Group::Server, "2.8.13")
        .summary("Points to where latency can be diagnosed."),
    latency("latency|graph", 3, LatencyCommand::Graph)
        .docs(Group::Server, "2.8.13")
        .summary("Would graph a latency event, but kvorum records none."),
    Spec::pure("latency|help", 2, help)
        .flags(LOADING_STALE)
        .docs(Group::Server, "2.8.13")
        .summary("Lists the subcommands."),
    latency("latency|histogram", -2, LatencyCommand::Histogram)
        .complexity("O(N) with the number of commands")
        .docs(Group::Server, "7.0.0")
        .summary("Returns latency histograms of commands."),
    latency("latency|history", 3, LatencyCommand::History)
        .docs(Group::Server, "2.8.13")
        .summary("Would list a latency event's samples, but kvorum records none."),
    latency("latency|latest", 2, LatencyCommand::Latest)
        .docs(Group::Server, "2.8.13")
        .summary("Would list the newest latency events, but kvorum records none."),
    Spec::node(
        "latency|reset",
        -2,
        NodeCommand::Latency(LatencyCommand::Reset),
    )
    .flags(ANYTIME.with(Flags::ADMIN))
    .tips(&["request_policy:all_nodes", "response_policy:agg_sum"])
    .docs(Group::Server, "2.8.13")
    .summary("Would clear latency events, but kvorum records none."),
];

const CLUSTER: &[Spec] = &[
    not_by_clients("cluster|addslots", -3),
    not_by_clients("cluster|addslotsrange", -4)
        .docs(Group::Cluster, "7.0.0")
        .summary(BY_CTL),
    not_by_clients("cluster|bumpepoch", 2).tips(NONDETERMINISTIC),
    cluster(
        "cluster|countkeysinslot",
        3,
        NodeCommand::ClusterCountkeysinslot,
    )
    .docs(Group::Cluster, "3.0.0")
    .summary("Counts the keys of a slot."),
    not_by_clients("cluster|delslots", -3),
    not_by_clients("cluster|delslotsrange", -4)
        .docs(Group::Cluster, "7.0.0")
        .summary(BY_CTL),
    cluster("cluster|failover", -2, NodeCommand::ClusterFailover)
        .flags(Flags::ADMIN.with(Flags::NO_ASYNC_LOADING))
        .docs(Group::Cluster, "3.0.0")
        .summary("Promotes the replicas on this node to primaries."),
    not_by_clients("cluster|flushslots", 2),
    not_by_clients("cluster|forget", 3),
    cluster(
        "cluster|getkeysinslot",
        4,
        NodeCommand::ClusterGetkeysinslot,
    )
    .tips(NONDETERMINISTIC)
    .docs(Group::Cluster, "3.0.0")
    .summary("Lists keys of a slot."),
    Spec::pure("cluster|help", 2, help)
        .flags(LOADING_STALE)
        .docs(Group::Cluster, "5.0.0")
        .summary("Lists the subcommands."),
    cluster("cluster|info", 2, NodeCommand::ClusterInfo)
        .tips(NONDETERMINISTIC)
        .docs(Group::Cluster, "3.0.0")
        .summary("Reports the cluster's health."),
    cluster("cluster|keyslot", 3, NodeCommand::ClusterKeyslot)
        .docs(Group::Cluster, "3.0.0")
        .summary("Computes the slot of a key."),
    cluster("cluster|links", 2, NodeCommand::ClusterLinks)
        .tips(NONDETERMINISTIC)
        .docs(Group::Cluster, "7.0.0")
        .summary("Lists the links to other nodes."),
    not_by_clients("cluster|meet", -4),
    cluster("cluster|myid", 2, NodeCommand::ClusterMyid)
        .docs(Group::Cluster, "3.0.0")
        .summary("Returns this node's id."),
    cluster("cluster|myshardid", 2, NodeCommand::ClusterMyshardid)
        .tips(NONDETERMINISTIC)
        .docs(Group::Cluster, "7.2.0")
        .summary("Returns the id of this node's shard."),
    cluster("cluster|nodes", 2, NodeCommand::ClusterNodes)
        .tips(NONDETERMINISTIC)
        .docs(Group::Cluster, "3.0.0")
        .summary("Lists the nodes, one per line."),
    cluster("cluster|replicas", 3, NodeCommand::ClusterReplicas)
        .flags(Flags::ADMIN)
        .tips(NONDETERMINISTIC)
        .docs(Group::Cluster, "5.0.0")
        .summary("Lists the replicas of a primary."),
    not_by_clients("cluster|replicate", 3),
    by_hand("cluster|reset", -2).flags(Flags::NOSCRIPT),
    not_by_clients("cluster|set-config-epoch", 3),
    not_by_clients("cluster|setslot", -4),
    cluster("cluster|shards", 2, NodeCommand::ClusterShards)
        .flags(Flags::LOADING)
        .tips(NONDETERMINISTIC)
        .docs(Group::Cluster, "7.0.0")
        .summary("Lists the shards and their nodes."),
    cluster("cluster|slot-stats", -4, NodeCommand::ClusterSlotStats)
        .flags(Flags::LOADING)
        .tips(&["nondeterministic_output", "request_policy:all_shards"])
        .docs(Group::Cluster, "8.2.0")
        .summary("Counts the keys in each of the given slots.")
        .newer(),
    cluster("cluster|slots", 2, NodeCommand::ClusterSlots)
        .flags(Flags::LOADING)
        .tips(NONDETERMINISTIC)
        .deprecated("7.0.0", "`CLUSTER SHARDS`")
        .docs(Group::Cluster, "3.0.0")
        .summary("Lists the slot ranges and their nodes."),
];

const fn connection(spec: Spec) -> Spec {
    spec.categories(Categories::CONNECTION)
}

const fn client(name: &'static str, arity: i32, command: NodeCommand) -> Spec {
    connection(Spec::node(name, arity, command)).flags(ANYTIME)
}

const fn config(name: &'static str, arity: i32, command: NodeCommand) -> Spec {
    Spec::node(name, arity, command).flags(ANYTIME.with(Flags::ADMIN))
}

const fn slowlog(name: &'static str, arity: i32, command: SlowCommand) -> Spec {
    Spec::node(name, arity, NodeCommand::Slow(command)).flags(LOADING_STALE.with(Flags::ADMIN))
}

const fn latency(name: &'static str, arity: i32, command: LatencyCommand) -> Spec {
    Spec::node(name, arity, NodeCommand::Latency(command))
        .flags(ANYTIME.with(Flags::ADMIN))
        .tips(&[
            "nondeterministic_output",
            "request_policy:all_nodes",
            "response_policy:special",
        ])
}

const fn cluster(name: &'static str, arity: i32, command: NodeCommand) -> Spec {
    Spec::node(name, arity, command).flags(Flags::STALE)
}

const BY_CTL: &str = "Refused: manage nodes and slots with `kvorum ctl`.";

/// Builds the spec of a Redis Cluster setup subcommand, which kvorum refuses with a pointer to `kvorum ctl`.
const fn not_by_clients(name: &'static str, arity: i32) -> Spec {
    by_hand(name, arity).flags(Flags::NO_ASYNC_LOADING)
}

const fn by_hand(name: &'static str, arity: i32) -> Spec {
    Spec::pure(name, arity, see_ctl)
        .flags(Flags::ADMIN.with(Flags::STALE))
        .docs(Group::Cluster, "3.0.0")
        .summary(BY_CTL)
}

fn see_ctl(args: Args<'_>, replies: &mut Replies<'_>) {
    let verb = printed(args.get(1)).to_ascii_uppercase();
    let text = b" does nothing here: nodes and slots are looked after with `kvorum ctl`";
    replies.error_bytes(&[b"ERR CLUSTER ", &verb[..], text].concat());
}

fn no_rewrite(_: Args<'_>, replies: &mut Replies<'_>) {
    replies.error(
        "ERR there is nothing to write: the cluster keeps what CONFIG SET has set, also over restarts",
    );
}

fn echo(args: Args<'_>, replies: &mut Replies<'_>) {
    replies.bulk(args.get(1));
}
