//! Every limit and threshold, with its reason. All of them affect the replicated state.

/// The longest compact JSON text of a document. Even as a DUMP payload it fits into one argument of a
/// request, so DUMP, imports and backups never have to split a document.
pub const DOCUMENT_BYTES_MAX: u64 = 32_000_000;

/// The deepest nesting of arrays and objects, as in Redis. It bounds every recursion.
pub const DEPTH_MAX: usize = 128;

/// The longest text that one read returns. A path can select a large value many times.
pub const OUTPUT_BYTES_MAX: usize = 256 << 20;

/// The longest path. Parsing it takes memory in proportion.
pub const PATH_BYTES_MAX: usize = 64 << 10;

/// The deepest nesting of filters, brackets and negations in a path, which are evaluated by recursion.
pub(crate) const FILTER_DEPTH_MAX: usize = 16;

/// The deepest recursion while a JSON path is evaluated. Each filter may descend from the document's root
/// again, and all these descents together must fit on a thread's stack.
pub(crate) const WALK_DEPTH_MAX: usize = DEPTH_MAX + 32;

/// The most values that a JSON path may select. A write keeps each one's location in memory.
pub const MATCHES_MAX: usize = 2_000_000;

/// The work that any command may do on a document, however small, in units of about a nanosecond.
pub(crate) const WORK_UNITS_MIN: u64 = 50_000_000;

/// The extra work that a command may do per byte of the document: enough for a few passes with a filter.
pub(crate) const WORK_UNITS_PER_BYTE: u64 = 128;

/// The cost of visiting a value, apart from its bytes, in work units of about a nanosecond.
pub(crate) const VISIT_UNITS: u64 = 20;

/// The cost of one change, apart from the bytes that it adds, in work units of about a nanosecond.
pub(crate) const CHANGE_UNITS: u64 = 4000;

/// The memory in bytes that a command is charged for each value that its JSON path selects: a fixed amount
/// (which includes the reply), and an amount for each level of the value's nesting depth.
pub(crate) const MATCH_BYTES: (u64, u64) = (256, 16);

/// The memory in bytes that a command is charged for each pending change of a document: a fixed amount, and
/// an amount for each level of the change's location, not counting member names.
pub(crate) const CHANGE_BYTES: (u64, u64) = (224, 40);

/// The longest regular expression. Each Unicode class in it takes kilobytes before its size is known.
pub(crate) const PATTERN_BYTES_MAX: usize = 4096;

/// The most characters and ranges of a regular expression, with its repetitions written out. Compiling takes
/// about half a microsecond for each.
pub(crate) const PATTERN_RANGES_MAX: u64 = 300_000;

/// The limit on the work of compiling the regular expressions of one path.
pub const PATTERN_UNITS_MAX: u64 = 200_000_000;

/// The longest document that is stored as one block. Splitting a shorter one costs more than scanning it.
pub(crate) const ROOT_BYTES_MAX: usize = 4096;

/// The longest value that is stored inline in its parent's block. A diff replaces such a value whole.
pub(crate) const INLINE_BYTES_MAX: usize = 1024;

/// The size limit of a run (a block of consecutive children). Two runs fill a leaf of the storage B-tree.
pub(crate) const RUN_BYTES: usize = 1000;

/// The most items in one block of a large array: the array's header has one byte for that count.
pub(crate) const RUN_ITEMS_MAX: usize = 255;

/// The most members in one block of a large object. Such a block is never split, though its values may grow.
pub(crate) const RUN_MEMBERS_MAX: usize = 32;

/// The average members per bucket above which a large JSON object's hash table of member names grows.
pub(crate) const BUCKET_MEMBERS: u64 = 64;

/// Log2 of the most buckets in a JSON object's hash table. Rebuilding a larger table would stall the shard.
pub(crate) const BUCKET_BITS_MAX: u8 = 10;
