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

const BY_CTL: &str = "the cluster looks after its replicas itself; see 'kvorum ctl'";
const DURABLE: &str = "every acknowledged write is on the disks of a majority already";

/// All unsupported commands.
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
        "a script runs on all replicas at once, so a client cannot stop it",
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
        "stop a node with SIGTERM, and it first hands its primaries over; 'kvorum ctl nodes drain' empties it",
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
        &["ft.add", "ft.drop", "ft.get", "ft.mget"],
        "this command is obsolete; use the commands on hashes, and FT.DROPINDEX",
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
        &[
            "ft.dictadd",
            "ft.dictdel",
            "ft.dictdump",
            "ft.spellcheck",
            "ft.sugadd",
            "ft.sugdel",
            "ft.sugget",
            "ft.suglen",
            "ft.syndump",
            "ft.synupdate",
        ],
        "kvorum has no dictionaries, suggestions or synonyms; use prefix and fuzzy queries",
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
        "SCAN at a router walks over all shards",
    ),
    refused(
        Group::Connection.name(),
        &["client|capa", "client|import-source"],
        "a client has no such modes here",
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
        "kvorum may forget a script's text at any time, so the client must keep it",
    ),
];

const SPLIT: &str = "Atomic over any keys, up to 32 MiB of short arguments and 16 MiB of keys. A larger \
     command is split by slot, and so is every command during an upgrade from 0.1.0. \
     If a part fails, the reply is `-UNKNOWN` and names the keys.";
const IN_STEPS: &str = "On a long string the command runs in steps beside other commands, and answers \
     for the moment when it began.";

/// Supported commands that differ from Redis, and how.
pub const DIFFERENT: &[(&[&str], &str)] = &[
    (&["del", "unlink", "exists", "touch", "mget", "mset"], SPLIT),
    (
        &["rename", "renamenx", "copy"],
        "Between shards the value travels; see [Limits](limits.md).",
    ),
    (&["bitcount", "bitpos"], IN_STEPS),
    (
        &["json.get"],
        "`FORMAT EXPAND` is refused. See [Documents](documents.md).",
    ),
    (&["json.debug|memory"], "The bytes of the compact text."),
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
        "A string grows to 512 MiB, whatever `proto-max-bulk-len` says.",
    ),
    (
        &["hgetall", "hkeys", "hvals", "hscan", "smembers", "sscan"],
        "Up to 512 members and 64 KiB come in the order in which they were added; a set of integers comes \
         sorted. A larger collection has an order of the cluster's own, and keeps it when it shrinks. \
         A scan that returns pages does not follow this order.",
    ),
    (
        &[
            "zrangebylex",
            "zrevrangebylex",
            "zlexcount",
            "zremrangebylex",
        ],
        "Scores may differ if the members rise with them. If they do not, the range is one run of members: \
         up to 128 members the one that Redis finds.",
    ),
    (
        &["ttl", "pttl", "httl", "hpttl"],
        "Never grows between two reads at one node, unless the clocks are set back by over a second. \
         Two nodes can differ by as much as their clocks do.",
    ),
    (
        &["cluster|slots", "cluster|nodes", "cluster|shards"],
        "A node that is silent for two election timeouts is marked `fail` in `NODES` and `SHARDS`, and \
         `SLOTS` leaves its replicas out. `SHARDS` has one entry for each primary, with the slots of all \
         shards that it leads.",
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
        "Takes the options and times that Redis or Valkey takes. A field that has ended is gone in every \
         answer, `HLEN` too.",
    ),
    (
        &["lcs"],
        "On long strings the command runs in steps beside other commands, and is refused in `MULTI` or a \
         session.",
    ),
    (
        &["incrbyfloat", "increx"],
        "Adds decimal digits exactly, where Redis shows the error of binary ones. No hexadecimal operands.",
    ),
    (
        &["keys"],
        "Returns the keys of one moment for each shard, and runs in steps beside other commands. More \
         than 128 MiB of keys are refused: use `SCAN`.",
    ),
    (
        &["scan"],
        "The cursor has 53 bits and outlives failovers and moves of slots; no key comes twice. `COUNT` is \
         at most 10000. A pattern that starts with fixed text, such as `user:17:*`, passes over other keys \
         quickly. If few keys have that text, a page holds up to 128 keys more than `COUNT`.",
    ),
    (
        &["dbsize"],
        "Expired keys are not counted. A node counts the shards that it is primary of, and a router all \
         shards.",
    ),
    (
        &["flushall"],
        "A node empties the shards that it is primary of, a router all; over several shards it is not one step.",
    ),
    (
        &["flushdb"],
        "As `FLUSHALL`. One database among others is emptied key by key, by a router in steps; a node \
         refuses it for a shard with more than 20000 keys in its slots.",
    ),
    (
        &["dump", "restore"],
        "Payloads go to and from Redis and Valkey; see [Export](../operate/export.md#dump-and-restore). A value has at \
         most 2000000 elements.",
    ),
    (
        &["sort", "sort_ro"],
        "For a cluster client a pattern of `BY` or `GET` has the sorted key's `{tag}` before its `*`. \
         Texts are sorted by their bytes, and no number is hexadecimal. `SORT` goes through the log even if \
         it keeps nothing; `SORT_RO` does not.",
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
        "No score is minus zero: it is zero.",
    ),
    (
        &["bitfield"],
        "`OVERFLOW SAT` keeps the smallest number for one that is below it, however far.",
    ),
    (
        &["georadius", "georadiusbymember"],
        "Goes through the log even if it keeps nothing; `GEOSEARCH` and the forms with `_RO` do not.",
    ),
    (
        &["xadd", "xtrim"],
        "Trimming is one operation, however many entries it removes. `~` removes whole groups of \
         100 entries or about 4 KiB, or all. With `DELREF` or `ACKED`, trimming stops after 200000 \
         pending entries, divided by the number of groups.",
    ),
    (
        &["xcfgset"],
        "The defaults, 100 seconds and 100 ids, are fixed. Later `XADD`s free the memory of expired ids.",
    ),
    (
        &["xidmprecord"],
        "Also takes an entry that was removed, and a later entry replaces an earlier one.",
    ),
    (
        &["xread", "xreadgroup"],
        "One request returns at most 10000 entries or 32 MiB; the next request returns more. If memory is \
         full, a new consumer is refused. `CLAIM` looks at the 100000 pending entries with the smallest \
         ids, shared among the streams of a request. With `BLOCK` it finds an idle entry up to a second \
         late. A [blocking read over shards](queues.md) has these limits for each shard.",
    ),
    (
        &["xclaim", "xautoclaim"],
        "One request claims at most 32 MiB of entries; `COUNT` is at most 10000. Where memory is full a new \
         consumer is refused.",
    ),
    (
        &["xinfo|stream"],
        "The tree's keys and nodes are those that Redis would have for small entries. `FULL` tells at most \
         10000 of each kind. The fields of Redis 8.8 appear once `IDMP`, `XCFGSET` or `XNACK` was used \
         on the stream. With over 1000 producers, `iids-tracked` may count expired ids.",
    ),
    (
        &["object|encoding"],
        "Returns the encoding that Redis would choose for a value that was set as a whole.",
    ),
    (
        &["object|idletime"],
        "[An estimate](caching.md#idle-times) unless a policy evicts. Refused in `MULTI` and scripts.",
    ),
    (
        &["object|freq"],
        "Needs an LFU policy, and is refused in `MULTI` and scripts.",
    ),
    (&["object|refcount"], "Always 1."),
    (
        &["memory|usage", "memory|stats"],
        "The bytes before packing; the same on every replica.",
    ),
    (
        &["select"],
        "At the nodes of a cluster, too. `SCAN` and `KEYS` of one database go over \
         the keys of all.",
    ),
    (&["swapdb"], "Refused, as in a cluster."),
    (
        &["wait", "waitaof"],
        "Every acknowledged write is on the disks of a majority already. The reply counts how many more \
         replicas have it on disk: at a one-Redis port, the least over all shards.",
    ),
    (
        &["config|get", "config|set"],
        "CONFIG SET changes a setting for the whole cluster. It outlives restarts and is stronger than \
         files and flags; the value `default` takes it back. Not inside MULTI. See \
         [the settings](../reference/settings.md#config-set). \
         For `notify-keyspace-events` see [Messages](messages.md#keyspace-events).",
    ),
    (
        &[
            "acl|setuser",
            "acl|deluser",
            "acl|load",
            "acl|save",
            "acl|log",
        ],
        "Users belong to the whole cluster and outlive restarts; see [Who may connect](../operate/access.md#users). \
         Changes are refused inside MULTI. ACL LOG is of the process that answers, and has \
         only those denials of scripts that end a script outside MULTI.",
    ),
    (
        &["config|resetstat"],
        "For INFO and LATENCY HISTOGRAM of the process that gets it. The metrics keep growing.",
    ),
    (
        &["client|pause", "client|unpause"],
        "Concerns the clients of this node or router. Requests that arrive over links continue.",
    ),
    (
        &["slowlog|get"],
        "The time runs from request to reply. A one-Redis port lists the requests of the whole cluster.",
    ),
    (
        &[
            "latency|doctor",
            "latency|graph",
            "latency|history",
            "latency|latest",
            "latency|reset",
        ],
        "No events are watched, so there are none: see `LATENCY HISTOGRAM`, `SLOWLOG` and the metrics over HTTP.",
    ),
    (&["client|no-evict", "client|no-touch"], "Has no effect."),
    (
        &["client|tracking"],
        "`REDIRECT` names a connection to the same process: see [Caching](caching.md).",
    ),
    (
        &["multi", "exec", "watch"],
        "`WATCH` on a missing key can report a false conflict if another key in its slot is deleted. \
         Commands about all keys (`DBSIZE`, `KEYS`, `FLUSHDB`) may lock all shards, and a cluster client \
         cannot queue them. At [a limit](limits.md) nothing is written.",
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
         client, those of its node. The message waits until the earlier requests of its connection are \
         answered.",
    ),
    (
        &["spublish", "ssubscribe"],
        "Messages reach subscribers at all nodes, not only at those of the shard, so a subscriber need not \
         follow a slot that moves.",
    ),
    (
        &["subscribe", "psubscribe"],
        "Not in a transaction. The reply comes once the other nodes know of the subscription: see \
         [Messages](messages.md). A router's subscribers miss messages while the router switches to another \
         node. Keyspace events (`__keyspace@0__:k`, `__keyevent@0__:expired`) need no setting: every node \
         sends them to the subscribers of names that begin with `__key`. Around a failover an event may \
         come twice or not at all.",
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
        "Shows the clients of this node or router. Requests that come through a router have the router's \
         address.",
    ),
    (
        &["eval", "eval_ro", "evalsha", "evalsha_ro"],
        "Each replica runs a script that writes, with the same result; one that only reads takes no commit. \
         A script that passes \
         [a limit](limits.md) writes nothing. It may use undeclared keys; a cluster client's \
         script only those of its shard. `TIME` is the clock of the log, whose microseconds only tell \
         scripts apart. `PUBLISH` and `WAIT` reply 0, blocking commands do not wait, and commands about \
         the node or the connection (`INFO`) are missing. An error that begins like a node's (`MOVED`, \
         `TRYAGAIN`, `NOAUTH` and the like) gets `ERR` in front.",
    ),
    (
        &["fcall", "fcall_ro"],
        "Runs as `EVAL` does. Each call runs the library anew, so no variable outlives a call. Of a \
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
        "Scripts are known to all nodes and their routers, as long as these run.",
    ),
    (
        &["lastsave"],
        "A node gives cluster clients the time of its last snapshot. A router gives the current time, \
         since every acknowledged write is on disks.",
    ),
    (
        &["client|unblock"],
        "Unblocks clients that wait for keys, wherever `CLIENT LIST` finds them.",
    ),
    (
        &["readonly"],
        "Replicas answer reads as fresh as the primary's.",
    ),
];

/// How a command differs from that of Redis, if it does.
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
