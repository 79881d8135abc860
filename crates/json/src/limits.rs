//! Every limit and threshold, with its reason. All of them affect the replicated state.

/// The longest canonical text of a document. With its framing it fits one argument of a request, so DUMP,
/// imports and the journal carry any document whole.
pub const DOCUMENT_BYTES_MAX: u64 = 32_000_000;

/// The deepest nesting of arrays and objects, as in Redis. It bounds every recursion.
pub const DEPTH_MAX: usize = 128;

/// The longest text that one read returns. A path can select a large value many times.
pub const OUTPUT_BYTES_MAX: usize = 256 << 20;

/// The longest path. Parsing it takes memory in proportion.
pub const PATH_BYTES_MAX: usize = 64 << 10;

/// The deepest nesting of filters, brackets and negations in a path, which are evaluated by recursion.
pub(crate) const FILTER_DEPTH_MAX: usize = 16;

/// The deepest recursion while a path is evaluated. Each filter may start again at the root, and the stack of
/// a thread must hold all of it.
pub(crate) const WALK_DEPTH_MAX: usize = DEPTH_MAX + 32;

/// The most values that a path selects. A write holds the location of each.
pub const MATCHES_MAX: usize = 2_000_000;

/// The work that any command may do on a document, however small, in units of about a nanosecond.
pub(crate) const WORK_UNITS_MIN: u64 = 50_000_000;

/// The further work for each byte of the document: enough for a few passes with a filter.
pub(crate) const WORK_UNITS_PER_BYTE: u64 = 128;

/// The work of visiting a value, apart from its bytes.
pub(crate) const VISIT_UNITS: u64 = 20;

/// The work of one change, apart from the bytes that it adds.
pub(crate) const CHANGE_UNITS: u64 = 4000;

/// The memory of a match with its result and reply, and the memory of each step of its location.
pub(crate) const MATCH_BYTES: (u64, u64) = (256, 16);

/// The memory of a planned change, and the memory of each step of its location apart from the name.
pub(crate) const CHANGE_BYTES: (u64, u64) = (224, 40);

/// The longest regular expression. Each Unicode class in it takes kilobytes before its size is known.
pub(crate) const PATTERN_BYTES_MAX: usize = 4096;

/// The most characters and ranges of a regular expression, with its repetitions written out. Compiling takes
/// about half a microsecond for each.
pub(crate) const PATTERN_RANGES_MAX: u64 = 300_000;

/// The limit on the work of compiling the regular expressions of one path.
pub const PATTERN_UNITS_MAX: u64 = 200_000_000;

/// The longest document that is one block. Below this, a tree costs more time and memory than a scan.
pub(crate) const ROOT_BYTES_MAX: usize = 4096;

/// The longest value that is stored inline in its parent's block. The journal sends such a value whole.
pub(crate) const INLINE_BYTES_MAX: usize = 1024;

/// The size limit of a run (a block of consecutive children). Two runs then fill a leaf of the tree.
pub(crate) const RUN_BYTES: usize = 1000;

/// The most items in a run of an array: its header has one byte for that count.
pub(crate) const RUN_ITEMS_MAX: usize = 255;

/// The most members in a run of an object. Such a run is never split, although its values may grow.
pub(crate) const RUN_MEMBERS_MAX: usize = 32;

/// An object's index grows when its buckets have more members than this on average.
pub(crate) const BUCKET_MEMBERS: u64 = 64;

/// The most bits in the number of a bucket. Growing further would stop a shard for many milliseconds.
pub(crate) const BUCKET_BITS_MAX: u8 = 10;
