//! Every limit of the shard manager's state, with its reason. Beyond one, a command is refused with
//! a reply that says so.

use kvorum_base::slot::SLOT_COUNT;

/// The most slots in one move. A move restarts as a whole, blocks all its slots during the final handover,
/// and its data is held twice. Small moves keep all three costs low.
pub const MOVE_SLOTS_MAX: u32 = 64;

/// The most bytes of data in one slot move, where sizes are known. A single larger slot is moved alone.
pub const MOVE_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// The most slot moves that may be open concurrently, whatever the settings. Each holds memory at its target.
pub const MOVES_OPEN_MAX: u32 = 1024;

/// The most open slot moves that involve one node's replicas. Applies unless a cluster-wide limit is set.
pub const MOVES_PER_NODE: u32 = 4;

/// The most new replicas that one node receives concurrently. Applies unless a cluster-wide limit is set.
pub const NEW_REPLICAS_PER_NODE: usize = 4;

/// The mean shard size above which `--shards auto` adds shards. A new or restarted replica must copy or load
/// its whole shard, which at this size takes under a minute.
pub const SHARD_BYTES_TARGET: u64 = 4 << 30;

/// The most concurrent slot moves in a cluster that was created before the per-node limits existed.
pub const MOVES_OPEN_DEFAULT: u32 = 4;

/// The most concurrent replica changes in a cluster from before per-node limits. Each copies a whole shard.
pub const CHANGES_OPEN_DEFAULT: u32 = 4;

/// The most past versions of the slot map (configs) that are kept for queries. Each is stored as a delta.
pub const CONFIGS_KEPT_MAX: usize = 4096;

/// The size limit of the slot map's history, in changed slot ranges plus added or removed shards. That is 256
/// KiB encoded, if names are short. Beyond it the oldest configs are dropped.
pub const CONFIG_ITEMS_KEPT_MAX: usize = 65_536;

/// The most nodes in a cluster.
pub const NODES_MAX: usize = 1024;

/// The most shards in a cluster. With more, some could have no slot at all.
pub const SHARDS_MAX: usize = SLOT_COUNT as usize;

/// The most shards that one command adds or removes.
pub const SHARDS_AT_ONCE_MAX: usize = 1024;

/// The most replicas of one shard. More only slow its writes.
pub const REPLICAS_MAX: usize = 9;

/// The longest name of a shard and the longest address of a node, in bytes.
pub const NAME_BYTES_MAX: usize = 255;

/// The most clients whose last numbered command is kept for deduplication. The least recently used one is
/// evicted first, and its next command is refused.
pub const ISSUERS_MAX: usize = 1024;

/// The most forced recoveries that the state keeps, for display to operators.
pub const RECOVERIES_KEPT_MAX: usize = 64;

/// The most session ids that one command allocates.
pub const SESSION_BLOCK_MAX: u64 = 1 << 20;

/// The most slots that are kept together as one set. It is small, since one primary serves the whole set.
pub const BUNDLE_SLOTS_MAX: u32 = 64;

/// The most slots in the cluster that are kept together with related slots. Every client holds the slot map,
/// so it must stay small, and each such slot may split one of its ranges in three.
pub const BUNDLED_SLOTS_MAX: u32 = 1024;

/// Limits how many of a shard's slots may be in bundles (sets of slots kept together since requests use them
/// together). The limit is the mean number of slots per shard divided by this, but at least one full bundle.
pub const BUNDLED_SHARE_DIVISOR: u32 = 16;

/// Limits a shard's size when related slots are brought together on it. It may exceed the mean shard size by
/// 1/N of that mean (N is this number) plus [`BYTES_OVER_MEAN_FREE`].
pub const BYTES_OVER_MEAN_DIVISOR: u64 = 4;

/// Bringing related slots together may always make a shard this many bytes larger than the mean. So even in a
/// nearly empty cluster, a shard can take a few values that are too large to copy between shards.
pub const BYTES_OVER_MEAN_FREE: u64 = 512 << 20;

const _: () = assert!(MOVES_OPEN_DEFAULT <= MOVES_OPEN_MAX);
const _: () = assert!(SHARDS_AT_ONCE_MAX <= SHARDS_MAX);
const _: () = assert!(CONFIG_ITEMS_KEPT_MAX > SLOT_COUNT as usize);

/// The percentage of its memory limit at which a node is nearly full, so that the planner moves data away.
pub const NEARLY_FULL_PERCENT: u64 = 85;

/// A new replica may fill a node's memory to this percentage. The rest is left for the writes of its shards.
pub const NEW_REPLICA_PERCENT_MAX: u64 = 90;

/// A new replica may fill a node to this percentage of its memory limit, if eviction can then make room.
pub const LOADED_CACHE_PERCENT_MAX: u64 = 110;

/// Data moves off a nearly full node only if the target ends up this many percentage points less full than
/// the source is now. That keeps data from moving back and forth.
pub const RELIEF_PERCENT_MIN: u64 = 5;

/// During a slot move, a node that hosts both shards briefly holds the data twice. It may therefore exceed
/// its memory limit by 1/N, where N is this number. Otherwise no slot could move in a full cluster.
pub const MOVE_OVERDRAFT_DIVISOR: u64 = 8;

/// A primary reports a slot's own size if the slot is due to move and is this many times the mean slot size.
pub const REPORTED_SLOT_FACTOR: u64 = 8;

/// The window over which nodes average the load that they report.
pub const LOAD_WINDOW_MS: u64 = 5_000;

/// The number of slots whose load is reported as one sum. Hot slots are reported singly.
pub const BUCKET_SLOTS: u16 = 64;

/// The CPU utilization at which a node counts as busy. Below it, requests hardly wait for the CPU.
pub const BUSY_PERCENT: u8 = 70;

/// A key is hot if its slot takes this percentage of a busy node's CPU capacity.
pub const HOT_KEY_PERCENT: u8 = 40;

/// The most steps of the balancer that the state keeps for display.
pub const STEPS_KEPT_MAX: usize = 32;

/// The interval between two checks of the balancer. Nodes report their load equally often.
pub const CHECK_MS: u64 = 1_000;

/// How long it takes until the reported load fully reflects a change.
pub const SETTLE_MS: u64 = LOAD_WINDOW_MS + 2 * CHECK_MS;

/// How long a balancing step must stay useful before it is taken, so that short load spikes cause no moves.
pub const LASTING_MS: u64 = 15_000;

/// Replaces [`LASTING_MS`] if another balancing step was taken in the last [`FOLLOW_UP_MS`], since the load
/// is then known to persist. It does not apply to adding shards.
pub const FOLLOW_UP_LASTING_MS: u64 = 5_000;

/// The time after a balancing step in which the next one needs only [`FOLLOW_UP_LASTING_MS`] of observation.
pub const FOLLOW_UP_MS: u64 = 60_000;

/// After this many balancing steps for one node within [`STEPS_REMEMBERED_MS`], each further step for it must
/// wait twice as long as the one before.
pub const STEPS_PER_NODE_FREE: usize = 6;

/// The window in which a node's balancing steps count toward [`STEPS_PER_NODE_FREE`].
pub const STEPS_REMEMBERED_MS: u64 = 1_800_000;

/// The fewest percentage points of CPU that a balancing step must save the busy node.
pub const GAIN_PERCENT_MIN: f64 = 10.0;

/// The fewest percentage points of a busy node's CPU that adding shards must save. It is higher than
/// [`GAIN_PERCENT_MIN`], since a split moves much data.
pub const SPLIT_GAIN_PERCENT_MIN: f64 = 20.0;

/// The CPU utilization at which a node's shards may be split. Below it, one shard is usually faster than two.
pub const SPLIT_BUSY_PERCENT: f64 = 85.0;

/// The percentage of a node's CPU below which a change is measurement noise.
pub const NOISE_PERCENT: f64 = 2.0;

/// The expected extra CPU cost of a request whose keys end up in several shards, as a multiple of its normal
/// cost. Such a request needs cross-shard locks, and two commits in each shard.
pub const SPANNING_COST: f64 = 3.0;

/// The factor by which work is expected to cost more CPU time in a new shard, since batches get smaller.
pub const NEW_SHARD_FACTOR: f64 = 1.15;

/// The extra CPU cost of a plain client's command with very many shards, as a multiple of its cost with one.
/// `bench/machines` measures 1.4 times the cost for a SET with three shards.
pub const PLAIN_SPLIT_COST: f64 = 0.6;

/// What a pipelined command adds to [`PLAIN_SPLIT_COST`]. With three shards, such a SET costs 1.9 times as
/// much.
pub const PIPELINED_SPLIT_COST: f64 = 0.8;

/// The number of checks over which the request rate after a split is averaged.
pub const REVIEW_CHECKS: usize = 30;

/// Below this many requests per second, the rates say nothing about a load: it has another cause.
pub const REVIEWED_REQUESTS_MIN: u32 = 100;

/// A split of busy nodes is undone unless the busiest then serves more requests for its CPU time, by this
/// factor.
pub const SPLIT_PAYS_FACTOR: f64 = 1.05;

/// After a split was undone, the same is not tried again for this long. The load may have changed by then.
pub const SPLIT_AGAIN_MS: u64 = 24 * 3_600_000;

/// The most shards that one balancing step adds for load, and the most from which it takes slots.
pub const NEW_SHARDS_MAX: usize = 16;

/// The most busy nodes that the balancer tries to relieve in one check. This bounds its time in big clusters.
pub const BUSY_NODES_TRIED_MAX: usize = 16;

/// How many of a busy node's shards the balancer tries to move work from, and how many targets per shard.
pub const SHARDS_TRIED_MAX: usize = 3;

/// The number of ranges in the slot map beyond which the balancer moves a single slot only if it is very hot.
pub const MAP_RUNS_MAX: usize = 1024;

/// In a cluster with one shard: the fewest writes per second at a node for the primary to move there.
pub const FOLLOWED_WRITES_MIN: u32 = 20;

/// In a one-shard cluster: how long a node that has no replica must receive the writes before it gets one.
pub const WRITES_COPY_LASTING_MS: u64 = 300_000;

/// A shard that is added for CPU load also gets 1/N of all slots as nearly idle spares, N being this number.
/// Range-sharded databases need them, since splitting a key range takes a free slot of the same shard.
pub const COLD_SLOTS_DIVISOR: u16 = 64;

/// The pause after a move until the reported sizes and request rates of key ranges reflect it.
pub const RANGE_PAUSE_MS: u64 = 3_000;

/// A key range counts as small and quiet if its size and its request rate are each below 1/N of their limit,
/// where N is this number. Two such ranges can be merged, and still stay far from either limit.
pub const RANGE_SMALL_DIVISOR: u64 = 8;
