//! Every limit of a node, with its reason and who is told "no", and how.
//!
//! A system without limits has them all the same: they are where it falls over.

pub use kvorum_shard::limits::*;

// The longest key and value, which have to fit an entry, a frame and a log batch.
pub use kvorum_kv::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
// What may travel between shards.
pub use kvorum_kv::limits::{BORROWED_BYTES_MAX, LOAN_BYTES_MAX, TRAVEL_COPIES};

/// The largest entry: one command with the largest key and a value in one piece, and room for what goes
/// around it. A command with larger values is logged in parts.
pub const ENTRY_BYTES_MAX: usize = VALUE_BYTES_MAX + KEY_BYTES_MAX + (64 << 10);

/// The uncommitted parts of a long entry. The other shards' entries wait behind them, on links and disks.
pub(crate) const PARTS_IN_FLIGHT: usize = 4;

/// Deadlines pause while the parts of a long entry are applied, unless none has come for so many ticks.
pub(crate) const PART_PATIENCE_TICKS: u64 = 200;

/// Ticks for which a move waits until the other nodes have heard that it may stall its source.
pub(crate) const STALL_NOTICE_TICKS: u64 = 5;

/// The copies of a command in parts that a replica holds while it applies it. Such a command is refused
/// unless they fit the memory limit of every node of its group.
pub(crate) const LARGE_WRITE_COPIES: u64 = 3;

/// What an entry has besides its commands: its header, and a command's length, id and step.
pub const ENTRY_OVERHEAD_BYTES: usize = 128;

/// An open batch is sealed beside an unacknowledged one when this many bytes wait in it: on a slow
/// link waiting for the acknowledgement would cost more than it saves.
pub const BATCH_BYTES_EAGER: usize = 64 << 10;

/// Proposed and not yet committed bytes in one group. Beyond it writes are held, and a router's are refused
/// with TRYAGAIN. Without it a primary that lost its followers collects writes until it is
/// out of memory.
pub const UNCOMMITTED_BYTES_MAX: u64 = 128 << 20;

/// For how many milliseconds after its deadline a key or field may be read before the log has said that it
/// has ended. Later reads of it wait for that entry. Without this margin busy shards would look up each key
/// twice.
pub const EXPIRY_LATE_MS_MAX: u64 = 20;

/// Until how many milliseconds after the deadline they wait. Then they show the key as it is in the log:
/// reads go on where no entry can be committed.
pub const EXPIRY_WAIT_MS_MAX: u64 = 1000;

/// Entries that a leader keeps in memory for followers that lack them, in bytes. A follower further behind
/// gets them from the disk. A follower with as many bytes to apply lets its leader wait.
pub const LOG_CACHE_BYTES: u64 = 64 << 20;

/// The latest entries that every replica keeps in memory, in bytes: for the followers of its next term.
pub const LOG_RECENT_BYTES: u64 = 1 << 20;

/// A node that loads states has room for at least its memory limit divided by this.
pub(crate) const LOADING_ROOM_DIVISOR: u64 = 16;

/// Long reads of a node that are on their way: all share the time that a turn has for them. Beyond it others
/// wait, and at their deadline are refused with TRYAGAIN; at once where they cannot wait.
pub const LONG_READS_MAX: usize = 1024;

/// Bytes that they may have in memory together: the replies of a few KEYS, or long strings as they were
/// before they were written to. Beyond it the same for large reads, and large searches go on one at a time.
pub const LONG_READS_BYTES_MAX: u64 = 512 << 20;

/// How much of a long read is done at once when it begins, in units of about a nanosecond: most are done
/// then.
pub const READ_UNITS_AT_ONCE: u64 = kvorum_kv::limits::BEGIN_UNITS;

/// What takes no longer than this, in the same units, is none: it takes as long as any other command.
pub const SHORT_READ_UNITS: u64 = 2_000;

/// Ticks without an applied entry after which nobody waits for a replica to remove its expired data.
pub(crate) const EXPIRY_STALL_TICKS: u64 = 100;

/// Ticks for which a report of such a backlog holds. Writes wait as long after its end, until the nodes have
/// reported their free memory.
pub(crate) const EXPIRY_REPORT_TICKS: u64 = 15;

/// How much the entries are that one turn applies in all groups together, in units of about a nanosecond: 20
/// milliseconds; and as much for reads. More is left to the next turn, between two commands: a restart may
/// find gigabytes to apply, and one entry may take minutes. A primary that does it all at once sends no
/// heartbeats meanwhile and is voted out.
pub const TURN_UNITS: u64 = 20_000_000;

/// How often in a turn the groups go on with requests that their answers have freed. The rest is left to the
/// next turn, so that sockets are read in between.
pub const PASSES_PER_TURN: u32 = 4;

/// Bytes of committed entries that a primary has not applied. Beyond it writes are held, and a router's are
/// refused with TRYAGAIN. A few bytes can ask for much work, and what waits for it is in memory.
pub const UNAPPLIED_BYTES_MAX: u64 = 256 << 20;

/// Bytes of changes in one piece of a move. Each is an entry of the target's log: larger ones would make its
/// own writers wait.
pub const MOVE_PIECE_BYTES: usize = 64 << 10;

/// Pieces of a move that are sent and not confirmed.
pub const MOVE_WINDOW: usize = 8;

/// Bytes a second of moves from a node however long its clients wait, unless the operator says otherwise: a
/// gigabyte a minute. Each other kind of background work has a floor in proportion.
pub const BACKGROUND_BYTES_MIN: u64 = 16 << 20;

/// From this size of a state on its replicas take turns with snapshots, and write patches. A smaller one is
/// written in a moment.
pub const LARGE_STATE_BYTES: u64 = 32 << 20;

/// A snapshot file is a patch if the state and the last whole file have so many percent in common.
pub const PATCH_OLD_PERCENT_MIN: u64 = 60;

/// Steps of freeing memory or indexing keys in one tick of a group: a few milliseconds.
pub const UPKEEP_STEPS_PER_TICK: u32 = 8;

/// Slots are sealed when the last pass of their stream had no more bytes than this: about what is left to be
/// sent while nobody can write to them.
pub const MOVE_SEAL_BYTES: usize = 256 << 10;

/// The second pass of a move yields to clients while it is smaller by this factor than the first.
pub const MOVE_SHRINKING: u64 = 8;

/// Passes after which writes to the moving slots wait at admission: the stream does not catch up with them.
pub const MOVE_PASSES_FREE: u32 = 6;

/// Ticks since its last word within which the target of a move counts as there.
pub const MOVE_HEARD_TICKS: u64 = 10;

/// Ticks without a confirmation after which pieces are sent again.
pub const MOVE_RETRY_TICKS: u64 = 30;

/// Ticks after which an entry about a move is proposed again that has not come to pass.
pub const MOVE_PROPOSE_TICKS: u64 = 20;

/// Ticks between two questions how far the target is.
pub const MOVE_ASK_TICKS: u64 = 20;

/// Ticks that slots are sealed before the target is asked to refuse them: they are served again then.
pub const MOVE_SEAL_TICKS: u64 = 200;

/// Uncommitted bytes of the target's group above which it takes no piece: its own writers come first.
pub const MOVE_UNCOMMITTED_BYTES: usize = 1 << 20;

/// Ticks for which the try of a blocked client waits for other shards. Then its front end sees whether the
/// client is still there: what is popped for one that has gone is lost.
pub const BLOCKED_TRY_TICKS: u64 = 40;

/// A value of so many logical bytes draws a request to its shard: one more hop costs less than its journey.
pub const HOME_AT_BYTES: u64 = 32 << 10;

/// The logical bytes of collections whose transfer takes about as long as one round trip of a request with
/// remote keys.
pub const ROUND_TRIP_BYTES: u64 = 8 << 10;

/// A collection may be remote from [`ROUND_TRIP_BYTES`] divided by this factor on, and a string from
/// [`ROUND_TRIP_BYTES`] times this factor on.
pub(crate) const ROUND_TRIP_VALUES_MAX: u64 = 4;

/// The requests of a home that make round trips for one key at a time: one has it, and the next is ready.
pub(crate) const ASKING_RIVALS_MAX: u64 = 2;

/// Round trips after which the values travel, if they can: the request's deadline must leave time for that.
pub(crate) const ROUND_TRIPS_MAX: u64 = 64;

/// No burst waits for the journey of so many bytes, and slots are bundled to avoid it. Before level 4, the
/// commands of a transaction go to a value from this size on.
pub const TRIAL_BYTES: u64 = 1 << 20;

/// Bytes of a parcel in one step. Larger ones would make the other writers of its entry wait.
pub const LOAN_PIECE_BYTES: usize = 1 << 20;

/// Ticks between two looks at all loans: returned ones are forgotten together, idle ones are closed.
pub const LOAN_LOOK_TICKS: u64 = 2;

/// Ticks without an answer after which a message about a loan is sent again.
pub const LOAN_RETRY_TICKS: u64 = 20;

/// Ticks for which a home keeps a loan that several requests have used, after the last one.
pub const KEPT_SHARED_TICKS: u64 = 2;

/// The same for a loan of [`KEPT_LARGE_BYTES`] or more.
pub const KEPT_LARGE_TICKS: u64 = 20;

/// From here on a second journey of a loan costs more than a recall.
pub const KEPT_LARGE_BYTES: u64 = 16 << 10;

/// Ticks after which a home keeps no loan: followers of the lender cannot recall it.
pub const KEPT_TICKS_MAX: u64 = 100;

/// Ticks for which a read waits for a lock at a follower. Then it is redirected to the primary.
pub const LOCKED_AT_FOLLOWER_TICKS: u64 = 30;

/// Requests that wait for keys in one group: each turn may look at all. More are refused with TRYAGAIN, and
/// wait at their front ends.
pub const WAITING_REQUESTS_MAX: usize = 4096;

/// A burst waits for keys for a request's deadline divided by this. Then its members go alone, and have the
/// rest of the time.
pub const BURST_PATIENCE_DIVISOR: u64 = 4;

/// Runs of a burst that may each find new keys. Beyond it the members go alone: each run repeats all of them.
pub const BURST_FINDINGS_MAX: u32 = 8;

/// Ticks between two looks at what the shard manager has to be told, or has to do. So states are sent, and
/// clients' maps change, at most ten times a second.
pub const MANAGER_LOOK_TICKS: u64 = 10;

/// Ticks between two reports of a node to the shard manager.
pub const REPORT_TICKS: u64 = 100;

/// Ticks after which a state is sent again to a node that does not say that it holds it.
pub const STATE_RETRY_TICKS: u64 = 100;

/// Ticks after which evidence is told again that the shard manager's state does not show.
pub const EVIDENCE_TICKS: u64 = 100;

/// The most slots whose sizes are reported.
pub const LARGE_SLOTS_MAX: usize = 1024;

/// The most of them that need not move, and are much larger than the other slots of their shard.
pub const HEAVY_SLOTS_MAX: usize = 256;

/// Ticks of a window in which a node counts which slots meet.
pub const MEETING_TICKS: u64 = 100;

/// Requests in a window from which on two slots meet often. Fewer loans cost less than a cut in the map.
pub const MEETINGS_MIN: u32 = 10;

/// And they must be at least all borrowing requests of either slot, divided by this.
pub const MEETING_SHARE_DIVISOR: u32 = 8;

/// A request with more slots is not counted: it is bulk work, whose keys meet by chance.
pub const MEETING_SLOTS_MAX: usize = 32;

/// Slots whose pairs are counted in a window: those that were used most in the one before.
pub const BUSY_SLOTS_MAX: usize = 1024;

/// Pairs of slots that are counted at a time. Others wait for a later window.
pub const MEETING_PAIRS_MAX: usize = 4096;

/// Pairs that a node tells the shard manager after a window: those first that are apart.
pub const MEETINGS_TOLD_MAX: usize = 1024;

/// Journeys of a value of [`TRIAL_BYTES`] or more after which its slots belong together. One RENAME is no
/// habit.
pub const HAULS_MIN: u32 = 3;

/// Windows without such a journey after which the earlier ones are forgotten.
pub const HAUL_WINDOWS: u32 = 60;

/// The most commands of one plan.
pub const PLAN_COMMANDS_MAX: usize = 64;

/// The longest pause after a plan of which everything was refused.
pub const PLAN_PAUSE_TICKS_MAX: u64 = 1000;

/// A frame for a peer is closed when it has this many bytes: what arrives is worked on while the rest
/// is on its way.
pub const FRAME_BYTES_TARGET: usize = 4 << 20;

/// A follower that waits for its state takes entries up to so many times [`LOG_CACHE_BYTES`]. Then it lets
/// its leader wait, and catches up later, unless the majority needs it.
pub(crate) const LOADING_CACHE_FACTOR: u64 = 4;

/// Messages of one kind that wait at a follower: more than a leader has in flight. Further ones are
/// repetitions, and are dropped.
pub(crate) const INTAKE_MESSAGES_MAX: usize = 80;

/// Ticks for which an append waits there that the other replicas do not commit.
pub(crate) const INTAKE_UNCOMMITTED_TICKS: u64 = 5;

/// Received pieces of a snapshot that wait for the disk. Beyond it the sender waits.
pub(crate) const UNWRITTEN_PIECES_MAX: u64 = 16;

/// A follower gives an arriving snapshot up after so many of the longest election timeouts without a piece.
pub(crate) const RECEIVER_IDLE_ELECTIONS: u64 = 5;

/// A follower that catches up counts as absent after so many seconds without progress. Otherwise one hanging
/// disk would keep the log of all groups at its leader.
pub const CATCH_UP_PATIENCE_SECONDS: u64 = 60;

/// Writers are slowed after so many seconds in a row in which a follower has not gained on them.
pub(crate) const THROTTLE_AFTER_SECONDS: u64 = 3;

/// For so many seconds they stay slowed. Then their own pace is measured again.
pub(crate) const THROTTLE_SECONDS: u64 = 15;

/// A primary keeps in memory what its own disk has not got, also when the others have committed it. Above
/// so many times [`LOG_CACHE_BYTES`] writes are held, and a router's are refused with TRYAGAIN. Without it a
/// primary whose disk is slower than the others' collects entries until it is out of memory.
pub const UNSYNCED_CACHE_FACTOR: u64 = 4;

/// Ticks after a snapshot that could not be stored before the next is tried.
pub const SNAPSHOT_RETRY_TICKS: u64 = 1000;

/// Entries that a replica may have to apply when it asks to lead as the preferred one: a moment's work.
pub const HOME_ENTRIES_BEHIND_MAX: u64 = 64;

/// Bytes of the arguments of reads that wait in one group. Beyond it reads are held, and a router's are
/// refused with TRYAGAIN. A short request by the hash of a script stands for a long one.
pub const READS_BYTES_MAX: usize = 256 << 20;

/// So many of the longest election timeouts after an order to hand the leadership over it is told that
/// nothing comes of it. It is tried once: what stood in the way may stay.
pub const HAND_OVER_ELECTIONS: u64 = 5;

/// So many of the longest election timeouts without a primary after which a group that hears no majority says
/// that it may be lost.
pub const LOST_ELECTIONS: u64 = 10;

/// Ticks after which it says so again.
pub const LOST_NOTE_TICKS: u64 = 6000;

/// Ticks for which a node that has handed over, and is to end, sends its clients to the others. A request
/// that is on its way when its connection closes has an unknown outcome for whoever sent it.
pub const FAREWELL_TICKS: u64 = 50;

/// The piece size of a snapshot in transfer, in bytes: small enough not to stall the event loop.
pub const CHUNK_BYTES: usize = 256 << 10;

/// The piece size of a snapshot file, in bytes: the least that is synced by itself. The log's syncs wait
/// behind that.
pub const SNAPSHOT_PIECE_BYTES: usize = 256 << 10;

/// A new snapshot starts when this many log bytes have come since the last, or as many as the last
/// snapshot has, whichever is more: so the bytes written are at most about twice those of the log.
/// With 64 MiB instead of 256 three nodes on two cores lost a third of their pipelined writes to
/// snapshots of a state of 170 MB; a restart reads 256 MiB of log in about a second.
pub const SNAPSHOT_AFTER_LOG_BYTES: u64 = 256 << 20;

/// Live entries of an idle group are carried to the log's head up to this many bytes; beyond it the
/// group takes a snapshot instead.
pub const CARRY_BYTES_MAX: u64 = 1 << 20;

const _: () = assert!(ENTRY_BYTES_TARGET <= ENTRY_BYTES_MAX);
const _: () = assert!(CARRY_BYTES_MAX <= LOG_RECENT_BYTES);
const _: () = assert!(BATCH_BYTES_EAGER < ENTRY_BYTES_TARGET);
const _: () = assert!(ENTRY_BYTES_MAX as u64 <= UNCOMMITTED_BYTES_MAX);
const _: () = assert!(
    VALUE_BYTES_MAX < kvorum_resp::limits::OUTPUT_BYTES_MAX,
    "one largest value must be answerable"
);

/// Ticks after which a node says the version of its catalog again, or asks again for a newer one. A user is
/// valid everywhere within a second even if two messages are lost.
pub const CATALOG_TICKS: u64 = 25;

/// Ticks without the shard manager's primary after which the log says that users may be outdated. An election
/// takes fewer.
pub const CUT_OFF_TICKS: u64 = 500;

/// The logical bytes above which a range is split. A slot moves whole, and so many bytes take about a second.
pub const RANGE_BYTES_MAX: u64 = 64 << 20;

/// The requests a second from which on a range is busy: about a tenth of what a primary can do.
pub const RANGE_BUSY_PER_SECOND: u64 = 5_000;

/// For how many seconds a range is busy before it is split: a burst is over before the split would help.
pub const RANGE_BUSY_SECONDS: u32 = 3;

/// For how many seconds a small range is quiet before it is joined.
pub const RANGE_QUIET_SECONDS: u32 = 30;

/// Of how many requests a primary keeps the keys, for each range.
pub const RANGE_SAMPLES: usize = 32;

/// How many keys walk with one entry: a millisecond or two.
pub const WALK_KEYS: u64 = 2048;

/// Beside fast writers up to so many times as many keys walk: more than a large entry adds.
pub(crate) const WALK_FACTOR_MAX: u64 = 16;

/// The longest bound that a primary chooses, in bytes: all nodes hear of it every second. A range whose
/// middle keys share more is not split.
pub const BOUND_BYTES_MAX: usize = 1024;

/// A step that takes more units leaves the event loop. What it has done by then is done again.
pub const PATIENCE_UNITS: u64 = 20_000_000;

/// A parallel step that takes longer pauses deadlines, as a long step does. On a machine that is short of
/// processor time its thread can take seconds, while the idle event loop counts every tick.
pub const PARALLEL_STEP_TICKS: u64 = 20;

/// Messages about loans that a primary keeps while its state is away. The senders repeat the others.
pub(crate) const AWAY_MESSAGES_MAX: usize = 256;

/// Applied work after which a snapshot is due: a restart does it again.
pub(crate) const SNAPSHOT_AFTER_UNITS: u64 = 5_000_000_000;

/// The same for each byte of a large state, so that snapshots take a small part of the time.
pub(crate) const SNAPSHOT_AFTER_UNITS_PER_BYTE: u64 = 100;

/// For so many seconds in a row a wall clock is off before that is believed. A stall of any node looks the
/// same for a moment.
pub(crate) const SKEWED_SECONDS_MIN: u64 = 3;

/// A request with more keys is not looked at key by key in a scan of the queue in which it surely waits.
pub(crate) const FEW_KEYS: usize = 64;

/// A request with more keys reserves all keys while it waits in the queue of loans. Each scan of the queue
/// would look at every one.
pub(crate) const MANY_KEYS: usize = 20_000;

/// A stalled node may be silent for so many more election timeouts. To read, plan or answer
/// a request of a million commands takes the event loop a second or two.
pub(crate) const GRACE_ELECTIONS: u64 = 4;

/// What a receipt counts for beside its reply.
pub const RECEIPT_BYTES: usize = 48;

/// The receipts of a front end are dropped when it has not written for so many deadlines of requests.
pub const RECEIPT_DEADLINES: u64 = 12;

/// In a cluster that has got a further shard, ranges are split until there are so many for each shard.
pub const RANGES_PER_SHARD: u64 = 4;

/// A range with at most so many bytes is not split for that.
pub const RANGE_BYTES_MIN: u64 = 256 << 10;

/// The recent entries of all replicas may take the process's memory divided by this. So may the writes that
/// wait for replicas, those that wait to be applied, and the requests of clients. Beyond it clients wait.
pub const BUFFER_DIVISOR: u64 = 32;

/// Ticks between two reports of a node's headroom, if it does not change.
pub(crate) const HEADROOM_REPORT_TICKS: u64 = 100;

/// Ticks between two words to the other nodes that this one's disk is short of space.
pub const SHORT_OF_DISK_TICKS: u64 = 10;

/// Eviction begins below a node's limit by the limit divided by this, so that writes seldom wait.
pub const EVICTION_MARGIN_DIVISOR: u64 = 32;
/// That margin need not be larger than the writes that can be on their way.
pub const EVICTION_MARGIN_BYTES_MAX: u64 = 64 << 20;

/// Plain writes make at most so many logical bytes for each of their own.
pub const WRITE_GROWTH_MAX: u64 = 32;

/// Victims are among so many of each thousand keys that are coldest. Fewer would make the search longer.
pub const COLD_PER_MILLE: u64 = 80;
/// So many random keys show how cold that is.
pub const EVICTION_SAMPLES: u64 = 512;
/// Ticks until the next such sample.
pub const EVICTION_PLAN_TICKS: u64 = 5;

/// The keys that a primary looks at for victims in one turn: about half a millisecond.
pub const EVICTION_LOOKS_PER_TURN: usize = 16_384;
/// The bytes of one command that names victims, which is applied in one turn.
pub const VICTIMS_BYTES_MAX: usize = 64 << 10;

/// The reads of which a replica tells the others in one tick. Further ones count only at its own node.
pub const TOLD_READS_PER_TICK: usize = 16_384;

/// The least ticks between two reports of a node's groups to a node that shares only some of them.
pub const HOLDINGS_TICKS: u64 = 3;
/// How often an unchanged report is sent in the time for which its receiver keeps it. Two may be lost.
pub const HOLDINGS_REPEATS: u64 = 4;

/// Ticks between two samples of the sizes of a replica's evictable keys.
pub const WEIGHING_TICKS: u64 = 100;

/// If a node stays over its limit for so long without shrinking, each primary evicts its own coldest keys.
pub const EVICTION_STALL_TICKS: u64 = 100;

/// Ticks between two lowerings of a cache's limit while its process is nearly out of memory.
pub const LOWERING_TICKS: u64 = 100;
/// The lower limit holds for ten minutes: the next snapshot would need the same memory.
pub const LOWERED_LIMIT_TICKS: u64 = 60_000;

/// The keys whose use a replica tells another node in one tick.
pub const BRIEFED_KEYS_PER_TICK: usize = 8192;
/// For so long a replica waits for the next such message.
pub const BRIEFING_PATIENCE_TICKS: u64 = 100;

/// Batches of writes may overlap if the quickest commit takes so many microseconds. Below that, the further
/// syncs and messages cost more time than they save.
pub(crate) const FAR_COMMIT_US: u64 = 700;

/// Rounds of reads may overlap if the quickest takes so many microseconds. They need no sync.
pub(crate) const FAR_READ_US: u64 = 300;

/// Ticks for which a one-Redis client's read waits for the state of a follower. Then the primary gets it.
pub(crate) const LAGGING_TICKS: u64 = 3;

/// Ticks for which a follower that has lagged leaves one-Redis clients' reads to the primary.
pub(crate) const LAGGING_PAUSE_TICKS: u64 = 100;

/// With several threads, commands of an entry that are expected to take more units leave the event loop. That
/// is several times what the hand-over costs.
pub const PARALLEL_UNITS_MIN: u64 = 100_000;

/// Unless the operator has named a number of threads, cheaper commands stay on the event loop however many
/// they are. Moving a SET and its reply between two cores costs more than running it.
pub const PARALLEL_COMMAND_UNITS_MIN: u64 = 10_000;

/// For how many ticks summaries show the keys, after somebody has wanted to list them.
pub(crate) const SHOWN_KEYS_TICKS: u64 = 50;

/// The confirmed rounds of reads that a replica remembers until their indexes are applied.
pub(crate) const RECENT_ROUNDS_MAX: usize = 32;

/// Local reads begin a round when the last one is as old as their bound divided by this.
pub(crate) const RENEWAL_DIVISOR: u64 = 3;

/// The local reads of one replica may take a turn's time divided by this. Further ones wait in a round.
pub(crate) const LOCAL_READS_TURN_DIVISOR: u64 = 4;

/// The work on search indexes in a turn of a node with clients, which each of their requests may wait for.
pub(crate) const INDEX_UNITS_PER_TURN: u64 = 25_000;

/// The work on search indexes in a turn of an idle node. It bounds the delay of the next request.
pub(crate) const INDEX_UNITS_PER_IDLE_TURN: u64 = 500_000;

/// Indexes grow beyond the memory limit by at most this part of it. A cache is always at its limit, and
/// evicts only when they have grown.
pub(crate) const INDEX_OVERDRAFT_DIVISOR: u64 = 32;

/// Within this part of the memory limit, indexes leave no tombstones and purge those that they have.
pub(crate) const INDEX_RESERVE_DIVISOR: u64 = 8;

/// How long after its start a node delays hand-overs to it for its indexes. A build may never catch up.
pub(crate) const INDEX_WAIT_MS_MAX: u64 = 3_600_000;

/// Two wall clocks that are no further apart agree. A reading is late by the time that its frame has
/// travelled.
pub(crate) const CLOCKS_AGREE_MS: u64 = 100;

/// A peer's clock that seems no further behind this node's counts as equal: frames carry whole milliseconds,
/// and take up to another one in a local network.
pub(crate) const CLOCK_ROUNDING_MS: u64 = 2;

/// A peer's least delayed frame counts for one to two such windows. Each has several frames of an idle peer.
pub(crate) const CLOCK_WINDOW_TICKS: u64 = 100;

/// For so many seconds a node that is heard must refuse links before it is told. A restarted node is dialled
/// again within one.
pub(crate) const UNREACHED_SECONDS_MIN: u64 = 3;

/// For so many seconds a report of an unfit node or an unreachable port holds. It is repeated every second.
pub(crate) const SICK_SECONDS: u64 = 4;

/// A sync that takes so long is slow. Healthy disks need a hundredth of it.
pub(crate) const SLOW_SYNC_MS: u64 = 400;

/// So many slow syncs in a row show a slow disk, and not one stall of the machine.
pub(crate) const SLOW_SYNCS_MIN: u64 = 3;

/// For how long slow syncs are reported if no other sync follows.
pub(crate) const SLOW_SYNC_KEEP_MS: u64 = 60_000;

/// The pause between failed hand-overs doubles at most so often. Each stops a shard's writes for an election
/// timeout.
pub(crate) const HAND_OVER_DOUBLINGS_MAX: u32 = 5;

/// The bytes of an epoch's parts for one shard, each piece counted with [`EPOCH_PIECE_COST`]: the shard needs
/// some milliseconds for them. Further bursts wait for the next epoch.
pub(crate) const EPOCH_COST_MAX: usize = kvorum_front::limits::BURST_COST_MAX;

/// What a piece counts for beside its bytes: its key is locked and looked up.
pub(crate) const EPOCH_PIECE_COST: usize = 128;
