//! What Redis 8 or Valkey 9 has and kvorum has not, or has otherwise: for whoever sends it, and for
//! docs/use/commands.md.
//!
//! A command that is in the table needs no reason any more; the table is looked at first.

use crate::command::spec::Group;

/// Commands that are not here for one reason.
#[derive(Clone, Copy, Debug)]
pub struct Refused {
    /// Their page of Redis's manual.
    pub group: &'static str,
    /// Their names in lower case; of a subcommand `container|name`.
    pub names: &'static [&'static str],
    /// Why, and what to do instead.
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

/// All of them.
pub const REFUSED: &[Refused] = &[
    refused(
        Group::Generic.name(),
        &["migrate"],
        "slots move with 'kvorum ctl moves', while they are used",
    ),
    refused(
        Group::Generic.name(),
        &["waitaof"],
        "every acknowledged write is on the disks of a majority already; WAIT counts them",
    ),
    refused(
        Group::Hyperloglog.name(),
        &["pfdebug", "pfselftest"],
        "it is for those who build Redis",
    ),
    refused(
        "scripting",
        &["script|debug"],
        "a script runs on all replicas at once, where nobody can stop it",
    ),
    refused(
        Group::Server.name(),
        &["bgrewriteaof", "bgsave", "save"],
        DURABLE,
    ),
    refused(
        Group::Server.name(),
        &[
            "failover",
            "psync",
            "replconf",
            "replicaof",
            "restore-asking",
            "slaveof",
            "sync",
        ],
        BY_CTL,
    ),
    refused(
        Group::Server.name(),
        &["debug"],
        "it stops or damages a server on purpose; kill the process or pause it instead",
    ),
    refused(
        Group::Server.name(),
        &["shutdown"],
        "a node ends by SIGTERM, and hands over before; 'kvorum ctl nodes drain' empties it for good",
    ),
    refused(
        Group::Server.name(),
        &["lolwut"],
        "there is no picture to show",
    ),
    refused(
        Group::Server.name(),
        &["module|load", "module|loadex", "module|unload"],
        "there are no modules",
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
        "there is no type of arrays; a hash takes numbers as fields",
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
        "there is no type of vector sets",
    ),
    refused(
        Group::String.name(),
        &["increx"],
        "INCRBY and EXPIRE in a transaction or a script do that in one step",
    ),
    refused(
        Group::Stream.name(),
        &["xcfgset", "xidmprecord"],
        "a stream remembers no producers; KVORUM.ONCE adds an entry once",
    ),
    refused(
        Group::Stream.name(),
        &["xnack"],
        "XCLAIM with IDLE hands a pending entry on",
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
        "slots move with 'kvorum ctl moves', while they are used",
    ),
    refused(
        Group::Cluster.name(),
        &["cluster|count-failure-reports", "cluster|saveconfig"],
        BY_CTL,
    ),
    refused(
        Group::Cluster.name(),
        &["cluster|slaves"],
        "its name is CLUSTER REPLICAS",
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
        "SLOWLOG tells the slow commands",
    ),
    refused(
        Group::Server.name(),
        &["hotkeys"],
        "nobody counts how often a key is used",
    ),
    refused(
        "scripting",
        &["script|show"],
        "a script's text may be forgotten at any time, so its client keeps it",
    ),
];

const SPLIT: &str = "One step over any keys, up to 32 MiB of arguments and 16 MiB of keys. A larger one is \
     split by slot, and so is any during an upgrade from the first release: if a part fails the reply is \
     `-UNKNOWN` and names the keys.";
const IN_STEPS: &str = "A long one goes on in steps while other commands run; its answer is that of its \
     moment. In `MULTI` or a session one that needs more than a step is refused.";

/// Commands that are here and differ from Redis, and how.
pub const DIFFERENT: &[(&[&str], &str)] = &[
    (&["del", "unlink", "exists", "touch", "mget", "mset"], SPLIT),
    (
        &["rename", "renamenx", "copy"],
        "Between shards the value travels; see the limits in [Transactions](transactions.md#limits).",
    ),
    (&["bitcount", "bitpos"], IN_STEPS),
    (
        &["set", "append", "setrange"],
        "A value has at most 32 MiB.",
    ),
    (
        &["hgetall", "hkeys", "hvals", "hscan", "smembers", "sscan"],
        "Up to 512 members and 64 KiB come in the order in which they were added; a set of integers comes \
         sorted. A larger collection has an order of the cluster's own, and keeps it when it shrinks.",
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
         `SLOTS` leaves its replicas out.",
    ),
    (
        &["cluster|slot-stats"],
        "Tells `key-count` alone, which includes keys that have ended and are not removed yet. Refused by a router.",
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
        &["xdelex", "xackdel"],
        "With `DELREF` or `ACKED`, the ids times the stream's groups are at most 200000.",
    ),
    (
        &["lcs"],
        "A long one goes on in steps while other commands run, and is refused in \
         `MULTI` or a session.",
    ),
    (
        &["bitop"],
        "The strings together have at most 32 MiB: every replica does it in one step.",
    ),
    (
        &["incrbyfloat"],
        "Adds decimal digits exactly, where Redis shows the error of binary ones. No hexadecimal operands.",
    ),
    (
        &["keys"],
        "Tells the keys of one moment for each shard, in steps while other commands run. More than 128 MiB \
         of keys are refused: `SCAN` tells them part by part.",
    ),
    (
        &["scan"],
        "The cursor has 53 bits and outlives failovers and moves of slots; no key comes twice. `COUNT` is \
         at most 10000. A pattern that starts with fixed text, such as `user:17:*`, passes over other keys \
         quickly.",
    ),
    (
        &["dbsize"],
        "Keys that have ended are not counted. A node counts the shards that it is primary of, a router all.",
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
         most 32 MiB and 2000000 elements.",
    ),
    (
        &["sort", "sort_ro"],
        "For a cluster client a pattern of `BY` or `GET` has the sorted key's `{tag}` before its `*`. \
         Texts are sorted by their bytes, and no number is hexadecimal. At most 2000000 elements and named \
         keys, and 128 MiB of them. `SORT` goes through the log even if it keeps nothing; `SORT_RO` does \
         not.",
    ),
    (
        &["pfcount"],
        "Does not keep its estimate in the string, so `GET` may tell other bytes than in Redis behind it.",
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
        "Entries that go are one cut, however many they are. `~` takes out whole hundreds of entries, or \
         all. With `DELREF` or `ACKED`, trimming stops behind 200000 pending entries, divided by the \
         number of groups. \
         `IDMP` is not taken.",
    ),
    (
        &["xread", "xreadgroup"],
        "One request is told at most 10000 entries or 32 MiB; \
         the next one is told more. Where memory is full a new consumer is refused. `CLAIM` looks at the \
         100000 pending entries with the smallest ids, shared among the streams of a request; with `BLOCK` \
         it finds an idle one up to a second late.",
    ),
    (
        &["xclaim", "xautoclaim"],
        "One request claims at most 32 MiB of entries; `COUNT` is at most 10000. Where memory is full a new \
         consumer is refused.",
    ),
    (
        &["xgroup|delconsumer"],
        "A consumer with more than 100000 pending entries is not taken away.",
    ),
    (
        &["xinfo|stream"],
        "The tree's keys and nodes are those that Redis would have for small entries. `FULL` tells at most \
         10000 of each kind.",
    ),
    (
        &["object|encoding"],
        "Tells the form that Redis would choose for a value that was set as a whole.",
    ),
    (
        &["object|idletime", "object|freq"],
        "Refused for a key that is there: nothing is evicted, so nobody counts.",
    ),
    (&["object|refcount"], "Always 1."),
    (
        &["memory|usage", "memory|stats"],
        "Logical bytes, which the limit on memory is judged by; the same on every replica.",
    ),
    (
        &["select"],
        "At the nodes of a cluster, too. Not in a transaction. `SCAN` and `KEYS` of one database go over \
         the keys of all.",
    ),
    (&["swapdb"], "Refused, as in a cluster."),
    (
        &["wait"],
        "What was acknowledged is on the disks of a majority already; this counts how many more have it. \
         Refused by a router.",
    ),
    (
        &["config|get", "config|set"],
        "CONFIG SET changes a setting for the whole cluster. It outlives restarts and is stronger than \
         files and flags; the value `default` takes it back. Not inside MULTI. See \
         [the settings](../reference/settings.md#config-set). \
         `notify-keyspace-events` is taken and changes nothing: see `SUBSCRIBE`.",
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
        "Counters only grow, so that rates can be computed; this changes nothing.",
    ),
    (
        &["client|pause", "client|unpause"],
        "Of the clients of this node, or of this router; what comes over links goes on.",
    ),
    (
        &["slowlog|get"],
        "One entry for all requests of a command that were slow together, without their arguments.",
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
    (
        &["client|no-evict", "client|no-touch"],
        "Nothing is evicted here, so there is nothing to keep from it.",
    ),
    (
        &["multi", "exec", "watch"],
        "A watched key that is absent counts as changed when any key of its slot is removed. Commands about \
         all keys (`DBSIZE`, `KEYS`, `FLUSHDB`) lock all shards for it, and a cluster client cannot \
         queue them. Commands for which a transaction has no \
         time left, after a fifth of a second, are not run and say so.",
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
        "Who waits is served in turn; another client that comes just when there is \
         something may be faster. Behind a router waiting outlives failovers and moves; a node sends its \
         clients to the next primary. What was popped for a client just when it went is gone with it: \
         `BLMOVE` keeps it.",
    ),
    (
        &["publish"],
        "Reaches who listens at any node and behind any router; the number is of those at the node that was \
         asked and at the router. Behind other requests of its connection it waits until they are answered.",
    ),
    (
        &["spublish", "ssubscribe"],
        "Goes to all nodes, not only to those of the shard: who listens need not follow a slot that moves.",
    ),
    (
        &["subscribe", "psubscribe"],
        "Not in a transaction. Behind a router messages are missed while it looks for another node to \
         listen to. What becomes of keys (`__keyspace@0__:k`, `__keyevent@0__:expired`) is told without a \
         setting, at any node, to all who listen to names that begin with `__key`; around a failover some \
         twice or not at all.",
    ),
    (
        &[
            "pubsub|channels",
            "pubsub|numpat",
            "pubsub|numsub",
            "pubsub|shardchannels",
            "pubsub|shardnumsub",
        ],
        "Of who listens at this node, or at this router.",
    ),
    (
        &["monitor"],
        "Of the clients of this node, or of this router; what comes through routers has their addresses.",
    ),
    (
        &["eval", "eval_ro", "evalsha", "evalsha_ro"],
        "Each replica runs the script, with the same result. It is ended after about a fifth of a second of \
         work or 512 MiB; what it had written stays. A key that the request does not name may be used; by \
         a cluster client only if the shard has it. `TIME` is the clock of the log, \
         whose microseconds are there to tell scripts \
         apart; `PUBLISH` and `WAIT` reply 0; blocking commands do not wait; \
         what is about the node or the connection (`INFO`) is not there. \
         An error that begins as those of nodes do (`MOVED`, `TRYAGAIN`, `NOAUTH` and the \
         like) gets `ERR` in front.",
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
        "A node tells cluster clients of its last snapshot. A router tells the present time: every \
         acknowledged write is on disks.",
    ),
    (
        &["client|unblock"],
        "Of clients that wait for keys; at a router, of its own.",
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

/// Why a command of Redis is not here, if it is one.
#[must_use]
pub fn reason(name: &[u8]) -> Option<&'static str> {
    let is_it = |other: &&str| other.as_bytes().eq_ignore_ascii_case(name);
    let mut refused = REFUSED.iter();
    let refused = refused.find(|refused| refused.names.iter().any(is_it))?;
    Some(refused.reason)
}
