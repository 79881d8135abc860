//! Every limit of search, with its reason. A request beyond a limit gets an error that names it.
//!
//! Work is counted in *units* of about a nanosecond.

/// Fields of an index. Every write of a document reads all of them.
pub const FIELDS_MAX: usize = 1024;

/// Bytes of all arguments of a definition, which every shard keeps in its catalog.
pub const DEFINITION_BYTES_MAX: usize = 64 * 1024;

/// Bytes of the indexed texts, tags, numbers and locations of one document, which is indexed in one step. A
/// larger document counts as an indexing failure.
pub const DOCUMENT_BYTES_MAX: usize = 1024 * 1024;

/// Bytes of the arguments of a search. The front end and every shard parse them in one step.
pub const REQUEST_BYTES_MAX: usize = 1024 * 1024;

/// Work of parsing the JSON paths of a definition or a search. Short regular expressions can be costly.
pub const PATH_UNITS_MAX: u64 = 50_000_000;

/// Nesting of a query or an expression. Parsers and evaluators recurse.
pub const DEPTH_MAX: usize = 64;

/// Terms, tags and ranges of a query; a term counts once for each field. They are planned in one step.
pub const CLAUSES_MAX: usize = 16 * 1024;

/// Vectors of a query. Each is copied, and compared with every candidate.
pub const PROBES_MAX: usize = 32;

/// Bytes of a wildcard pattern, a fuzzy term, or a word that is stemmed, all of which take more than linear
/// time. A longer word is indexed without a stem.
pub const PATTERN_BYTES_MAX: usize = 256;

/// Edits that a fuzzy term allows, as in Redis.
pub const EDITS_MAX: usize = 3;

/// The greatest DISTANCE of FT.SPELLCHECK, as in Redis.
pub const SPELLING_EDITS_MAX: usize = 4;

/// Bytes of the synonyms of one index. Every replica decodes them in one step after each change.
pub const SYNONYM_BYTES_MAX: usize = 256 * 1024;

/// Bytes of one dictionary. A front end rewrites it in one step for each change.
pub const DICTIONARY_BYTES_MAX: usize = 512 * 1024;

/// Columns of a row, and keys of a sort. Names are resolved by linear search.
pub const COLUMNS_MAX: usize = 1024;

/// Steps of an aggregation. Each may pass over all rows.
pub const STEPS_MAX: usize = 64;

/// Operands of an expression. A chain of operators becomes a tree of this height.
pub const OPERANDS_MAX: usize = 256;

/// Bytes of a value that a function builds. Repeated `format` would otherwise double it with every step.
pub const COMPUTED_BYTES_MAX: usize = 1024 * 1024;

/// Groups that one row joins. Grouping by several lists forms their product.
pub const GROUPS_PER_ROW_MAX: usize = 64 * 1024;

/// Memory of the rows or groups that one search holds, at a shard or at the front end.
pub const RESULT_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Bytes of the names of properties in one reply. Rows hold no names, so [`RESULT_BYTES_MAX`] misses them.
pub const NAMES_BYTES_MAX: usize = RESULT_BYTES_MAX;

/// Bytes of names after which a page of a cursor ends. Reading a page waits for no memory.
pub const PAGE_NAMES_BYTES: usize = 4 << 20;

/// Bytes of the vectors, arrays and sort values of one document, over all fields. Many fields may select one
/// large value. Beyond it the document counts as an indexing failure.
pub const DOCUMENT_SELECTED_BYTES_MAX: usize = 64 << 20;

/// Keys in one answer to [`Command::Keys`](crate::Command::Keys), so that an index is emptied in batches.
pub const KEYS_MAX: usize = 10_000;

/// Work of one phase at one shard. It bounds how long a search without a timeout holds its view.
pub const SEARCH_UNITS_MAX: u64 = 120_000_000_000;

/// Work that cannot be sliced: a query or a path on one document, or the expressions at the front end.
pub const UNSLICED_UNITS_MAX: u64 = 500_000_000;

/// How long an unread cursor keeps its rows, as in Redis. A greater MAXIDLE is lowered to it.
pub const CURSOR_IDLE_MS_MAX: u64 = 300_000;

/// Work for exclusions and filters around a search of a graph, which cannot pause. If they need more, the
/// search measures all matches in slices instead.
pub(crate) const GRAPH_UNITS_MAX: u64 = 3_000_000;

/// Work of looking a filter up before a search of a graph. A costlier filter is checked at each node.
pub(crate) const GRAPH_FILTER_UNITS_MAX: u64 = 300_000;

/// Keys that a search visits in key order, in one step, to find its first matches early.
pub(crate) const KEY_WALK_MAX: usize = 2 * KEYS_MAX;

/// Posting lists that a search holds for its patterns. With more, it scores each match by its record.
pub(crate) const WORD_LISTS_MAX: usize = 64 * 1024;

/// Terms of a phrase or a SLOP that is checked by the index's positions, all of which are read for one
/// document in one step. A longer one is checked by the records.
pub(crate) const NEAR_TERMS_MAX: usize = 48;

/// Posting lists in which each candidate is sought. With more, reading its record is faster.
pub(crate) const NEAR_LISTS_MAX: usize = 256;

/// Keys of one SORTBY. Sorting is not done in slices.
pub const SORT_KEYS_MAX: usize = 16;

/// Vectors of one document in one field, which are stored in one step.
pub const DOCUMENT_VECTORS_MAX: usize = 4096;

/// The work that a shard may do for each millisecond of a TIMEOUT; generous, since units are estimates. No
/// clock is used: clients request 10 ms, which a round trip between zones may take.
pub(crate) const UNITS_PER_TIMEOUT_MS: u64 = 2_000_000;

/// The most rows that a shard sorts, so that an index and a scan give the same bytes. More would stall it.
pub(crate) const COMPARABLE_ROWS_MAX: usize = 10_000;

/// Rows of a cursor's batch, unless a page has more. The front end merges them in one step.
pub(crate) const BATCH_ROWS_MAX: usize = 10_000;

/// The memory that a cursor's batch aims at.
pub(crate) const BATCH_BYTES: usize = 2 * 1024 * 1024;

/// The most skipped rows whose content FT.SEARCH loads. With a greater offset, another phase is cheaper.
pub(crate) const SKIPPED_ROWS_MAX: usize = 500;

/// Attempts of a search with a large offset to load only its page. Then it loads the skipped rows too.
pub(crate) const PAGE_TRIES_MAX: u8 = 3;

/// Work that FT.INFO spends on validating documents that the build has not reached. It only counts the rest,
/// since clients poll it with a timeout of a few seconds.
pub(crate) const INFO_CHECK_UNITS_MAX: u64 = 20_000_000;
