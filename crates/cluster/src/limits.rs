//! Every limit of the shard manager's state, with its reason. Beyond one, a command is refused with
//! a reply that says so.

use kvorum_base::slot::SLOT_COUNT;

/// How many slots one move takes along. A move is started again as a whole, is sealed as a whole,
/// and its data is held twice: small moves keep all three short.
pub const MOVE_SLOTS_MAX: u32 = 64;

/// How many bytes of data one move should take along, where sizes are known; a single slot that has
/// more is moved alone.
pub const MOVE_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// How many moves may be open at once, whatever the settings say. Each holds memory at its target.
pub const MOVES_OPEN_MAX: u32 = 1024;

/// While the cluster as a whole has no lower limit: how many open moves have a replica on one node.
pub const MOVES_PER_NODE: u32 = 4;

/// The same for the replicas that one node receives at once.
pub const NEW_REPLICAS_PER_NODE: usize = 4;

/// With `--shards auto` a cluster gets further shards when its shards have more bytes on average.
/// A shard is copied and loaded as a whole, and this much takes under a minute.
pub const SHARD_BYTES_TARGET: u64 = 4 << 30;

/// How many moves are open at once in a cluster that was made before limits for each node.
pub const MOVES_OPEN_DEFAULT: u32 = 4;

/// How many groups change their replicas at once in such a cluster. Each change copies a whole shard.
pub const CHANGES_OPEN_DEFAULT: u32 = 4;

/// How many configs are kept for questions about the past. Each costs what it changed.
pub const CONFIGS_KEPT_MAX: usize = 4096;

/// How many changed runs of slots, and shards that joined or left, all kept configs have together: a
/// quarter of a megabyte encoded, if names are short. Configs that change everything push out older ones.
pub const CONFIG_ITEMS_KEPT_MAX: usize = 65_536;

/// How many nodes there may be.
pub const NODES_MAX: usize = 1024;

/// How many shards there may be: beyond that some could have no slot at all.
pub const SHARDS_MAX: usize = SLOT_COUNT as usize;

/// How many shards one command adds or takes away.
pub const SHARDS_AT_ONCE_MAX: usize = 1024;

/// How many replicas a shard has at most. More only slow its writes.
pub const REPLICAS_MAX: usize = 9;

/// The longest name of a shard and the longest address of a node, in bytes.
pub const NAME_BYTES_MAX: usize = 255;

/// How many issuers of numbered commands are remembered. The one that was silent longest is
/// forgotten first, and is told so when it comes back.
pub const ISSUERS_MAX: usize = 1024;

/// How many recoveries are kept to be shown. An operator who did more has other records.
pub const RECOVERIES_KEPT_MAX: usize = 64;

/// How many session ids are issued at once.
pub const SESSION_BLOCK_MAX: u64 = 1 << 20;

/// How many slots one bundle has at most. All of its requests are the work of one primary.
pub const BUNDLE_SLOTS_MAX: u32 = 64;

/// How many slots all bundles have at most. Each may cut a run of the map in three, and every client holds
/// the map. Beyond it slots stay apart.
pub const BUNDLED_SLOTS_MAX: u32 = 1024;

/// The bundles of a shard have at most its share of the slots divided by this, or as many as one bundle may.
pub const BUNDLED_SHARE_DIVISOR: u32 = 16;

/// Slots are not brought to a shard that would have more bytes than the mean of all, the mean divided by
/// this, and [`BYTES_OVER_MEAN_FREE`].
pub const BYTES_OVER_MEAN_DIVISOR: u64 = 4;

/// In a small cluster any large value is far from the mean. This has room for a few that cannot be lent.
pub const BYTES_OVER_MEAN_FREE: u64 = 512 << 20;

const _: () = assert!(MOVES_OPEN_DEFAULT <= MOVES_OPEN_MAX);
const _: () = assert!(SHARDS_AT_ONCE_MAX <= SHARDS_MAX);
const _: () = assert!(CONFIG_ITEMS_KEPT_MAX > SLOT_COUNT as usize);

/// From this percentage of its memory limit on, a node is nearly full, and the plan takes data off it.
pub const NEARLY_FULL_PERCENT: u64 = 85;

/// A new replica fills a node to at most this percentage of its limit. Its shards must still take writes.
pub const NEW_REPLICA_PERCENT_MAX: u64 = 90;

/// Data is moved for room only if that gains so many percent, so that it does not swing.
pub const RELIEF_PERCENT_MIN: u64 = 5;

/// A node with both shards of a move has the slots twice for a moment. For that it may pass its limit by the
/// limit divided by this; otherwise no slot could move in a full cluster.
pub const MOVE_OVERDRAFT_DIVISOR: u64 = 8;

/// A primary reports the size of each slot that has to move and has more than so many times the mean.
pub const REPORTED_SLOT_FACTOR: u64 = 8;

/// Nodes report their load as the mean over so many milliseconds.
pub const LOAD_WINDOW_MS: u64 = 5_000;

/// The load of slots that are not hot is reported in buckets of so many slots.
pub const BUCKET_SLOTS: u16 = 64;

/// From this percentage of its capacity on, a node is busy. Below it, requests hardly wait for the processor.
pub const BUSY_PERCENT: u8 = 70;

/// A key is hot if its slot takes this percentage of a busy node's capacity.
pub const HOT_KEY_PERCENT: u8 = 40;

/// How many steps of balancing are kept to be shown.
pub const STEPS_KEPT_MAX: usize = 32;

/// Milliseconds between two looks of the balancer. Nodes report as often.
pub const LOOK_MS: u64 = 1_000;

/// So long after a change, the reported load shows it in full.
pub const SETTLE_MS: u64 = LOAD_WINDOW_MS + 2 * LOOK_MS;

/// For how long a step must have been useful before it is taken. A burst is over before a move would help.
pub const LASTING_MS: u64 = 15_000;

/// The same within [`FOLLOW_UP_MS`] of another step, whose load has lasted already. Not for new shards.
pub const FOLLOW_UP_LASTING_MS: u64 = 5_000;

/// See [`FOLLOW_UP_LASTING_MS`].
pub const FOLLOW_UP_MS: u64 = 60_000;

/// After so many steps for one node within [`STEPS_REMEMBERED_MS`], each further one waits twice as long.
pub const STEPS_PER_NODE_FREE: usize = 6;

/// See [`STEPS_PER_NODE_FREE`].
pub const STEPS_REMEMBERED_MS: u64 = 1_800_000;

/// The percentage points of its capacity that a node must gain from a step.
pub const GAIN_PERCENT_MIN: f64 = 10.0;

/// The same for new shards, which are never merged again.
pub const SPLIT_GAIN_PERCENT_MIN: f64 = 20.0;

/// Shards are added only for a node that is so busy. One shard serves most loads faster than several.
pub const SPLIT_BUSY_PERCENT: f64 = 85.0;

/// Less than this percentage of a node's capacity is within the error of the figures.
pub const NOISE_PERCENT: f64 = 2.0;

/// A request whose keys come to lie in several shards is expected to cost this many times its work more: it
/// needs a loan, with two commits in each shard.
pub const SPANNING_COST: f64 = 3.0;

/// Work is expected to grow by this factor in a new shard, since its batches are smaller.
pub const NEW_SHARD_FACTOR: f64 = 1.15;

/// How many shards one step adds for load, and from how many it takes slots.
pub const NEW_SHARDS_MAX: usize = 16;

/// For how many busy nodes one look seeks a step. It bounds the time of a look in a large cluster.
pub const BUSY_NODES_TRIED_MAX: usize = 16;

/// The same for a node's shards, and for the shards that could take their slots.
pub const SHARDS_TRIED_MAX: usize = 3;

/// Once the map has so many runs, only very hot slots move singly.
pub const MAP_RUNS_MAX: usize = 1024;

/// The writes per second at one node from which on the only shard's primary goes there.
pub const FOLLOWED_WRITES_MIN: u32 = 20;

/// For how long writes must enter at a node without a replica before the only shard is copied there.
pub const WRITES_COPY_LASTING_MS: u64 = 300_000;

/// A shard that is added for load also gets this part of all slots from the cold ones. An ordered range can
/// split only into a free slot of its own shard.
pub const COLD_SLOTS_DIVISOR: u16 = 64;

/// So long after a move, the sizes and requests of ordered ranges show it.
pub const RANGE_PAUSE_MS: u64 = 3_000;

/// A range is small and quiet below this part of both limits. Two such ranges together are far from either.
pub const RANGE_SMALL_DIVISOR: u64 = 8;
