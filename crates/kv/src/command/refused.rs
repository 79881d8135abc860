//! The commands of Redis 8 and Valkey 9 that kvorum lacks or implements differently, for error replies and
//! for docs/use/commands.md.
//!
//! The command table is checked first, so an entry here is unused once its command is implemented.

use crate::spec::Group;

/// Commands that are unsupported for the same reason.
#[derive(Clone, Copy, Debug)]
pub struct Refused {
    /// The commands' group in Redis's manual.
    pub group: &'static str,
    /// The command names in lower case; `container|name` for a subcommand.
    pub names: &'static [&'static str],
    /// Why the commands are unsupported, and what to use instead.
    pub reason: &'static str,
}

const fn refused(
    group: &'static str,
    names: &'static [&'static str],
    reason: &'static str,
) -> Refused {
    Refused {
        group,
        names,
        reason,
    }
}

const BY_CTL: &str = "the cluster manages its replicas itself; see 'kvorum ctl'";
const DURABLE: &str = "every acknowledged write is on the disks of a majority already";

pub const REFUSED: &[Refused] = &[
    refused(
        Group::Generic.name(),
        &["migrate"],
        "move slots with 'kvorum ctl shards move', while clients use them",
    ),
    refused(
        Group::Hyperloglog.name(),
        &["pfdebug", "pfselftest"],
        "this command serves only the development of Redis",
    ),
    refused(
        "scripting",
        &["script|debug"],
        "a script runs on every replica, so a client cannot pause it",
    ),
    refused(
        Group::Server.name(),
        &["bgrewriteaof", "bgsave", "save"],
        DURABLE,
    ),
    refused(
        Group::Server.name(),
        &["failover", "replicaof", "restore-asking", "slaveof"],
        BY_CTL,
    ),
    refused(
        Group::Server.name(),
        &["psync", "replconf", "sync"],
        "a Redis replica attaches to 'kvorum ctl export --serve'",
    ),
    refused(
        Group::Server.name(),
        &["debug"],
        "this command stops or damages a server on purpose; kill or pause the process instead",
    ),
    refused(
        Group::Server.name(),
        &["shutdown"],
        "stop a node with SIGTERM, which first hands over its primaries; 'kvorum ctl nodes drain' empties it",
    ),
    refused(
        Group::Server.name(),
        &["lolwut"],
        "there is no picture to show",
    ),
    refused(
        Group::Server.name(),
        &["module|load", "module|loadex", "module|unload"],
        "kvorum loads no modules; MODULE LIST names those that are built in",
    ),
    refused(
        "array",
        &[
            "arcount",
            "ardel",
            "ardelrange",
            "arget",
            "argetrange",
            "argrep",
            "arinfo",
            "arinsert",
            "arlastitems",
            "arlen",
            "armget",
            "armset",
            "arnext",
            "arop",
            "arring",
            "arscan",
            "arseek",
            "arset",
        ],
        "kvorum has no arrays; use a hash with numbers as fields",
    ),
    refused(
        "vector-set",
        &[
            "vadd",
            "vcard",
            "vdim",
            "vemb",
            "vgetattr",
            "vinfo",
            "vismember",
            "vlinks",
            "vrandmember",
            "vrange",
            "vrem",
            "vsetattr",
            "vsim",
        ],
        "kvorum has no vector sets",
    ),
    refused(
        "timeseries",
        &[
            "ts.add",
            "ts.alter",
            "ts.create",
            "ts.createrule",
            "ts.decrby",
            "ts.del",
            "ts.deleterule",
            "ts.get",
            "ts.incrby",
            "ts.info",
            "ts.madd",
            "ts.mget",
            "ts.mrange",
            "ts.mrevrange",
            "ts.queryindex",
            "ts.range",
            "ts.revrange",
        ],
        "kvorum has no time series; use a stream or a sorted set",
    ),
    refused(
        "cf",
        &[
            "cf.add",
            "cf.addnx",
            "cf.count",
            "cf.del",
            "cf.exists",
            "cf.info",
            "cf.insert",
            "cf.insertnx",
            "cf.loadchunk",
            "cf.mexists",
            "cf.reserve",
            "cf.scandump",
        ],
        "kvorum has no cuckoo filters; use a Bloom filter or a set",
    ),
    refused(
        "cms",
        &[
            "cms.incrby",
            "cms.info",
            "cms.initbydim",
            "cms.initbyprob",
            "cms.merge",
            "cms.query",
        ],
        "kvorum has no count-min sketches; count in a hash",
    ),
    refused(
        "topk",
        &[
            "topk.add",
            "topk.count",
            "topk.incrby",
            "topk.info",
            "topk.list",
            "topk.query",
            "topk.reserve",
        ],
        "kvorum has no top-k sketches; count in a sorted set",
    ),
    refused(
        "tdigest",
        &[
            "tdigest.add",
            "tdigest.byrank",
            "tdigest.byrevrank",
            "tdigest.cdf",
            "tdigest.create",
            "tdigest.info",
            "tdigest.max",
            "tdigest.merge",
            "tdigest.min",
            "tdigest.quantile",
            "tdigest.rank",
            "tdigest.reset",
            "tdigest.revrank",
            "tdigest.trimmed_mean",
        ],
        "kvorum has no t-digests; take ranks from a sorted set",
    ),
    refused(
        Group::Search.name(),
        &["ft.drop"],
        "this command is obsolete; use FT.DROPINDEX",
    ),
    refused(
        Group::Search.name(),
        &["ft.config"],
        "search has no settings; give DIALECT and TIMEOUT with each query",
    ),
    refused(
        Group::Search.name(),
        &["ft.profile"],
        "kvorum does not time the parts of a search; SLOWLOG lists slow searches",
    ),
    refused(
        Group::Search.name(),
        &["ft.sugadd", "ft.sugdel", "ft.sugget", "ft.suglen"],
        "kvorum has no suggestions for autocompletion; use prefix and fuzzy queries",
    ),
    refused(
        Group::Cluster.name(),
        &[
            "cluster|cancelslotmigrations",
            "cluster|flushslot",
            "cluster|getslotmigrations",
            "cluster|migrateslots",
            "cluster|migration",
            "cluster|syncslots",
            "trimslots",
        ],
        "move slots with 'kvorum ctl shards move', while clients use them",
    ),
    refused(
        Group::Cluster.name(),
        &["cluster|count-failure-reports", "cluster|saveconfig"],
        BY_CTL,
    ),
    refused(
        Group::Cluster.name(),
        &["cluster|slaves"],
        "use CLUSTER REPLICAS",
    ),
    refused(
        Group::Cluster.name(),
        &["clusterscan"],
        "SCAN at a router covers all shards",
    ),
    refused(
        Group::Connection.name(),
        &["client|capa", "client|import-source"],
        "kvorum has no such client modes",
    ),
    refused(
        Group::Server.name(),
        &["commandlog"],
        "SLOWLOG lists the slow commands",
    ),
    refused(
        Group::Server.name(),
        &["hotkeys"],
        "use KVORUM.HOTKEYS or 'kvorum ctl top'",
    ),
    refused(
        "scripting",
        &["script|show"],
        "kvorum may evict a script from its cache at any time, so the client must keep its text",
    ),
];

const MANY_KEYS: &str = "Atomic over any keys. A command that does not fit \
     [the memory](limits.md#memory-for-requests) is refused.";
const IN_STEPS: &str = "On a long string the command runs in steps between other commands. Its reply \
     reflects the value at its start.";

/// Supported commands that differ from Redis, and how.
pub const DIFFERENT: &[(&[&str], &str)] = &[
    (
        &["del", "unlink", "exists", "touch", "mget", "mset"],
        MANY_KEYS,
    ),
    (
        &["rename", "renamenx", "copy"],
        "Between shards the value is transferred; see [Limits](limits.md).",
    ),
    (&["bitcount", "bitpos"], IN_STEPS),
    (
        &["json.get"],
        "`FORMAT EXPAND` is refused. See [Documents](documents.md).",
    ),
    (
        &["json.debug|memory"],
        "Returns the size of the compact JSON text.",
    ),
    (
        &["ft.create", "ft.search", "ft.aggregate", "ft.hybrid"],
        "[Search](search.md) lists the options.",
    ),
    (
        &["ft.cursor"],
        "Only at the node or router that ran the query.",
    ),
    (
        &["set", "append", "setrange"],
        "A string can grow to 512 MiB, regardless of `proto-max-bulk-len`.",
    ),
    (
        &["hgetall", "hkeys", "hvals", "hscan", "smembers", "sscan"],
        "Up to 512 members and 64 KiB are returned in insertion order; a set of integers is sorted. A \
         larger collection has a cluster-specific order, and keeps it when it shrinks. So has a scan that \
         returns pages.",
    ),
    (
        &[
            "zrangebylex",
            "zrevrangebylex",
            "zlexcount",
            "zremrangebylex",
        ],
        "Scores may differ if the members ascend with them. Otherwise the result is one contiguous run of \
         members; in a set of up to 128, the same run as in Redis.",
    ),
    (
        &["ttl", "pttl", "httl", "hpttl"],
        "Never grows between two reads at one node, unless the clocks are set back by over a second. \
         Two nodes can differ by as much as their clocks do.",
    ),
    (
        &["cluster|slots", "cluster|nodes", "cluster|shards"],
        "A node that is silent for two election timeouts is marked `fail` in `NODES` and `SHARDS`, and \
         `SLOTS` omits its replicas. `SHARDS` has one entry for each primary, with the slots of all shards \
         that it leads.",
    ),
    (
        &["cluster|getkeysinslot"],
        "Inside `MULTI` it may get `TRYAGAIN` while another thread applies the writes of a shard.",
    ),
    (
        &["cluster|slot-stats"],
        "Returns only `key-count`, which includes expired keys that are not removed yet. Refused by a \
         router.",
    ),
    (
        &[
            "hexpire",
            "hpexpire",
            "hexpireat",
            "hpexpireat",
            "hgetex",
            "hsetex",
        ],
        "Accepts the options and times that Redis or Valkey accepts. An expired field is missing from every \
         reply, including `HLEN`.",
    ),
    (
        &["lcs"],
        "On long strings the command runs in steps between other commands.",
    ),
    (
        &["incrbyfloat", "increx"],
        "Adds in exact decimal arithmetic, where Redis shows binary rounding errors. No hexadecimal \
         operands.",
    ),
    (
        &["keys"],
        "Returns the keys of [one moment](transactions.md#commands-on-all-keys), and runs in steps between other \
         commands. More than 128 MiB of keys are refused: use `SCAN`.",
    ),
    (
        &["scan"],
        "The cursor has 53 bits and survives failovers and slot moves; no key is returned twice. `COUNT` is \
         at most 10000. A pattern with a literal prefix, such as `user:17:*`, skips other keys quickly. If \
         few keys have that prefix, a page holds up to 128 keys more than `COUNT`.",
    ),
    (
        &["dbsize"],
        "Expired keys are not counted. A node counts the shards that it is primary of, and a router all \
         shards.",
    ),
    (
        &["flushall"],
        "A router flushes all shards atomically. For a cluster client, a node flushes the shards that it is \
         primary of, one after the other.",
    ),
    (
        &["flushdb"],
        "As `FLUSHALL`. If other databases have keys, it deletes key by key. A node refuses that to a \
         cluster client for a shard with more than 20000 keys in its slots.",
    ),
    (
        &["dump", "restore"],
        "Payloads are compatible with Redis and Valkey; see \
         [Export](../operate/export.md#dump-and-restore). A value has at most 2000000 elements.",
    ),
    (
        &["sort", "sort_ro"],
        "For a cluster client, a `BY` or `GET` pattern must have the sorted key's `{tag}` before its `*`. \
         Strings are compared bytewise, and hexadecimal numbers are refused. `SORT` goes through the Raft \
         log even without `STORE`; `SORT_RO` does not.",
    ),
    (
        &["pfcount"],
        "Does not cache its estimate in the string, so a later `GET` may return other bytes than in \
         Redis.",
    ),
    (
        &[
            "zadd",
            "zincrby",
            "zunion",
            "zinter",
            "zunionstore",
            "zinterstore",
        ],
        "A score of -0 becomes 0.",
    ),
    (
        &["bitfield"],
        "`OVERFLOW SAT` saturates to the minimum for any value below it, however far below.",
    ),
    (
        &["georadius", "georadiusbymember"],
        "Goes through the Raft log even if it stores nothing; `GEOSEARCH` and the `_RO` variants do not.",
    ),
    (
        &["xadd", "xtrim"],
        "Trimming is one operation, however many entries it removes. `~` removes what Redis would: \
         100 entries or 4 KiB at a time.",
    ),
    (
        &["xcfgset"],
        "The defaults, 100 seconds and 100 ids, are fixed. Later `XADD`s free the memory of expired ids.",
    ),
    (
        &["xidmprecord"],
        "Also accepts the id of a deleted entry, and a later entry replaces an earlier one.",
    ),
    (
        &["xread", "xreadgroup"],
        "If memory is full, a new consumer is refused. With `BLOCK`, `CLAIM` finds an idle entry up to a second \
         late.",
    ),
    (
        &["xclaim", "xautoclaim"],
        "If memory is full, a new consumer is refused.",
    ),
    (
        &["xinfo|stream"],
        "The radix tree's keys and nodes are those that Redis would have for small entries. The fields of Redis \
         8.8 appear once `IDMP`, `XCFGSET` or `XNACK` was used on the stream. With over 1000 producers, \
         `iids-tracked` may count expired ids.",
    ),
    (
        &["object|encoding"],
        "Returns the encoding that Redis would choose for a value that was set as a whole.",
    ),
    (
        &["object|idletime"],
        "[Restarts at zero](caching.md#idle-times) when a node starts or slots move. Refused in `MULTI` and \
         scripts.",
    ),
    (
        &["object|freq"],
        "Needs an LFU policy, and is refused in `MULTI` and scripts.",
    ),
    (&["object|refcount"], "Always 1."),
    (
        &["memory|usage", "memory|stats"],
        "Reports logical bytes, before in-memory packing; the same on every replica.",
    ),
    (
        &["select"],
        "Works in cluster mode too. `SCAN` and `KEYS` on one database iterate over the keys of all \
         databases.",
    ),
    (&["swapdb"], "Refused, as in Redis Cluster."),
    (
        &["wait", "waitaof"],
        "Every acknowledged write is on the disks of a majority already. The reply counts the other \
         replicas that have it on disk: at a one-Redis port, the minimum over all shards.",
    ),
    (
        &["config|get", "config|set"],
        "CONFIG SET changes a setting for the whole cluster. It survives restarts and overrides files and \
         flags; the value `default` undoes it. Not inside MULTI. See [the \
         settings](../reference/settings.md#config-set). For `notify-keyspace-events` see \
         [Messages](messages.md#keyspace-events).",
    ),
    (
        &[
            "acl|setuser",
            "acl|deluser",
            "acl|load",
            "acl|save",
            "acl|log",
        ],
        "Users belong to the whole cluster and survive restarts; see [Who may \
         connect](../operate/access.md#users). Changes are refused inside MULTI. ACL LOG has a script's \
         denial only if that ends a script outside MULTI.",
    ),
    (
        &["config|resetstat"],
        "Resets INFO and LATENCY HISTOGRAM at all nodes and routers; for a cluster client, at its node. The \
         metrics are not reset.",
    ),
    (&["info"], "`avg_ttl` is always 0."),
    (
        &["client|pause", "client|unpause"],
        "Covers the clients of all nodes and routers, or gets [`-UNKNOWN`](availability.md); for a cluster \
         client, those of its node. Keys still expire.",
    ),
    (
        &["slowlog|get"],
        "The duration is measured from request to reply. A one-Redis port lists the requests of the whole \
         cluster.",
    ),
    (
        &[
            "latency|doctor",
            "latency|graph",
            "latency|history",
            "latency|latest",
            "latency|reset",
        ],
        "No latency events are recorded: see `LATENCY HISTOGRAM`, `SLOWLOG` and the metrics over HTTP.",
    ),
    (&["client|no-evict", "client|no-touch"], "Has no effect."),
    (
        &["client|tracking"],
        "`REDIRECT` must name a connection to the same process: see [Caching](caching.md).",
    ),
    (
        &["multi", "exec", "watch"],
        "`WATCH` on a missing key can report a false conflict if another key in its slot is deleted. \
         Commands on all keys (`DBSIZE`, `KEYS`, `FLUSHDB`) may lock all shards, and a cluster client \
         cannot queue them. A transaction that exceeds [a limit](limits.md) writes nothing.",
    ),
    (
        &[
            "blpop",
            "brpop",
            "blmove",
            "brpoplpush",
            "blmpop",
            "bzpopmin",
            "bzpopmax",
            "bzmpop",
        ],
        "Blocked clients are served in order, but a new client can take an element first. At a router the \
         wait survives failovers and moves; a node redirects its clients to the next primary. If a client \
         disconnects during a pop, the element is lost, unless the pop moves it to another list.",
    ),
    (
        &["publish"],
        "Reaches the subscribers of all nodes and routers. The reply counts them all; for a cluster \
         client, those of its port. The message waits until the earlier requests of its connection are \
         answered, and the reply until the subscribers' nodes have the message.",
    ),
    (
        &["spublish", "ssubscribe"],
        "Messages reach subscribers at all nodes, not only at those of the shard, so a subscriber need not \
         follow a slot that moves.",
    ),
    (
        &["subscribe", "psubscribe"],
        "Not in a transaction. The reply comes once the other nodes know of the subscription: see \
         [Messages](messages.md). A subscriber that may have missed a message is disconnected.",
    ),
    (
        &[
            "client|kill",
            "client|list",
            "pubsub|channels",
            "pubsub|numpat",
            "pubsub|numsub",
            "pubsub|shardchannels",
            "pubsub|shardnumsub",
        ],
        "Covers all nodes and routers that answer within a second; for a cluster client, its node.",
    ),
    (
        &["monitor"],
        "Shows the clients of all nodes and routers; the lines of different processes may be out of order. A \
         cluster client sees the requests that reach its node. Arguments are cut after 1024 bytes.",
    ),
    (
        &["eval", "eval_ro", "evalsha", "evalsha_ro"],
        "A script that writes runs on every replica, with the same result; one that only reads needs no \
         commit. A script that exceeds [a limit](limits.md) writes nothing. It may use undeclared keys; a \
         cluster client's script only those of its shard. `TIME` returns the log's clock, whose \
         microseconds only distinguish scripts. `WAIT` returns 0, blocking commands do not \
         block, and commands about the node or the connection (`INFO`) are unavailable. An error that \
         begins like a node's (`MOVED`, `TRYAGAIN`, `NOAUTH` and the like) is prefixed with `ERR`.",
    ),
    (
        &["fcall", "fcall_ro"],
        "Runs as `EVAL` does. Each call runs the library's code again, so no variable outlives a call. Of a \
         function's flags only `no-writes` has an effect.",
    ),
    (
        &["function|load", "function|delete", "function|flush"],
        "Changes the whole cluster, and answers when every shard has the change; see \
         [Functions](functions.md). Not in a transaction.",
    ),
    (
        &["function|restore"],
        "Changes the whole cluster, as `FUNCTION LOAD` does.",
    ),
    (
        &["script|exists", "script|flush", "script|load"],
        "The script cache is shared by all nodes and their routers, and lasts as long as they run.",
    ),
    (
        &["lastsave"],
        "A node gives cluster clients the time of its last snapshot. A router gives the current time, \
         since every acknowledged write is on disks.",
    ),
    (
        &["client|unblock"],
        "Unblocks clients that are blocked on keys, at any node or router that `CLIENT LIST` covers.",
    ),
    (
        &["readonly"],
        "Reads at replicas are as fresh as reads at the primary.",
    ),
];

#[must_use]
pub fn difference(name: &str) -> Option<&'static str> {
    let mut different = DIFFERENT.iter();
    let (_, how) = different.find(|(names, _)| names.contains(&name))?;
    Some(how)
}

/// Why a Redis command is unsupported; `None` if it is not listed.
#[must_use]
pub fn reason(name: &[u8]) -> Option<&'static str> {
    let is_it = |other: &&str| other.as_bytes().eq_ignore_ascii_case(name);
    let mut refused = REFUSED.iter();
    let refused = refused.find(|refused| refused.names.iter().any(is_it))?;
    Some(refused.reason)
}
