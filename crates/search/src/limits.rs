//! Every limit of search, with its reason. A request beyond a limit gets an error that names it.
//!
//! Work is counted in *units* of about a nanosecond.

/// The most fields in an index. Every write of a document reads all of them.
pub const FIELDS_MAX: usize = 1024;

/// The most bytes in the arguments of an index definition, of which every shard keeps a copy.
pub const DEFINITION_BYTES_MAX: usize = 64 * 1024;

/// The most bytes of indexed texts, tags, numbers and locations in one document, since it is indexed without
/// a pause. A larger document counts as an indexing failure.
pub const DOCUMENT_BYTES_MAX: usize = 1024 * 1024;

/// The most bytes in the arguments of a search. The client's node and every shard parse them without a pause.
pub const REQUEST_BYTES_MAX: usize = 1024 * 1024;

/// The most work (estimated in ns) for parsing a request's JSON paths. Even short regexes can be costly.
pub const PATH_UNITS_MAX: u64 = 50_000_000;

/// The deepest nesting of a query or an expression, since parsers and evaluators recurse.
pub const DEPTH_MAX: usize = 64;

/// The most terms, tags and ranges in a query, since planning cannot pause. A term counts once per field.
pub const CLAUSES_MAX: usize = 16 * 1024;

/// The most vectors in a query. Each is copied, and compared with every candidate.
pub const PROBES_MAX: usize = 32;

/// The most bytes in a wildcard pattern, a fuzzy term, or a word that is stemmed, all of which take more than
/// linear time. A longer word is indexed without a stem.
pub const PATTERN_BYTES_MAX: usize = 256;

/// The greatest edit distance of a fuzzy term, as in Redis.
pub const EDITS_MAX: usize = 3;

/// The greatest DISTANCE of FT.SPELLCHECK, as in Redis.
pub const SPELLING_EDITS_MAX: usize = 4;

/// The most bytes of synonyms in one index. Every replica decodes them without a pause after each change.
pub const SYNONYM_BYTES_MAX: usize = 256 * 1024;

/// The most bytes in one FT.DICTADD dictionary. Each change rewrites all of it without a pause.
pub const DICTIONARY_BYTES_MAX: usize = 512 * 1024;

/// The most columns in a row, and keys in a sort, since names are resolved by linear search.
pub const COLUMNS_MAX: usize = 1024;

/// The most steps (APPLY, GROUPBY and so on) in an aggregation. Each may pass over all rows.
pub const STEPS_MAX: usize = 64;

/// The most operands in an expression. A chain of operators becomes a tree of this height.
pub const OPERANDS_MAX: usize = 256;

/// The most bytes in a value that a function builds. Repeated `format` calls could keep doubling it.
pub const COMPUTED_BYTES_MAX: usize = 1024 * 1024;

/// The most groups that one row may join. Grouping by several lists forms their cross product.
pub const GROUPS_PER_ROW_MAX: usize = 64 * 1024;

/// The most memory for the rows or groups of one search, at a shard or at the node that merges them.
pub const RESULT_BYTES_MAX: usize = 128 * 1024 * 1024;

/// The most bytes of property names in one reply, which repeats them for each row. Rows in memory hold no
/// names, so [`RESULT_BYTES_MAX`] does not limit them.
pub const NAMES_BYTES_MAX: usize = RESULT_BYTES_MAX;

/// The bytes of property names after which a cursor's page ends early. FT.CURSOR READ reserves no memory for
/// its reply, so the reply must stay small.
pub const PAGE_NAMES_BYTES: usize = 4 << 20;

/// The most bytes of vectors, arrays and sort values in all fields of one document together. Many fields may
/// select the same large value. A document beyond this limit counts as an indexing failure.
pub const DOCUMENT_SELECTED_BYTES_MAX: usize = 64 << 20;

/// The most keys that [`Command::Keys`](crate::Command::Keys) returns: one batch of FT.DROPINDEX DD.
pub const KEYS_MAX: usize = 10_000;

/// The most work (estimated in ns) of one request to a shard. It bounds how long a search holds a snapshot.
pub const SEARCH_UNITS_MAX: u64 = 120_000_000_000;

/// The most work (estimated in ns) for an operation that cannot pause: evaluating a query or JSON path on one
/// document, or evaluating expressions on the rows merged from all shards.
pub const UNSLICED_UNITS_MAX: u64 = 500_000_000;

/// How long an unread cursor keeps its rows, as in Redis. A greater MAXIDLE is lowered to it.
pub const CURSOR_IDLE_MS_MAX: u64 = 300_000;

/// The most work (estimated in ns) that filters may add to an HNSW search, which cannot pause. Beyond it, the
/// search instead computes the distance of every document that passes the filters, which can pause.
pub(crate) const GRAPH_UNITS_MAX: u64 = 3_000_000;

/// The most work (in ns) for evaluating a filter on all documents before an HNSW search. A costlier filter is
/// instead evaluated for each vector that the search visits.
pub(crate) const GRAPH_FILTER_UNITS_MAX: u64 = 300_000;

/// The most keys that a search visits in key order, without a pause, to find its first matches early.
pub(crate) const KEY_WALK_MAX: usize = 2 * KEYS_MAX;

/// The most posting lists that a query's patterns expand to. With more, scoring reads each matching document.
pub(crate) const WORD_LISTS_MAX: usize = 64 * 1024;

/// The most terms for which a phrase or SLOP query is checked with the word positions in posting lists. That
/// check cannot pause within a document. A query with more terms reads each candidate document instead.
pub(crate) const NEAR_TERMS_MAX: usize = 48;

/// The most posting lists in which a phrase check seeks a document. With more, it reads the document.
pub(crate) const NEAR_LISTS_MAX: usize = 256;

/// The most keys in one SORTBY, since sorting cannot pause.
pub const SORT_KEYS_MAX: usize = 16;

/// The most vectors in one field of a document, since they are stored without a pause.
pub const DOCUMENT_VECTORS_MAX: usize = 4096;

/// The work (estimated in ns) that a shard may do per millisecond of a TIMEOUT, with a generous margin. The
/// limit is on work, not elapsed time: clients set timeouts of 10 ms, which the network alone may use up.
pub(crate) const UNITS_PER_TIMEOUT_MS: u64 = 2_000_000;

/// The most rows that a shard sorts before it sends them; more would stall it. Sorting makes the reply
/// identical whether the shard used its index or scanned its keys.
pub(crate) const COMPARABLE_ROWS_MAX: usize = 10_000;

/// The most rows that a cursor fetches at once, unless a page has more: merging them cannot be paused.
pub(crate) const BATCH_ROWS_MAX: usize = 10_000;

/// The target size of the rows that a cursor fetches from the shards at once.
pub(crate) const BATCH_BYTES: usize = 2 * 1024 * 1024;

/// The greatest LIMIT offset for which FT.SEARCH loads the skipped rows too. Beyond it, finding the page's
/// keys first is cheaper.
pub(crate) const SKIPPED_ROWS_MAX: usize = 500;

/// How often a search with a large offset tries to load only its page, before it loads the skipped rows too.
pub(crate) const PAGE_TRIES_MAX: u8 = 3;

/// The most work (estimated in ns) that FT.INFO spends on validating documents that are not indexed yet. The
/// remaining ones are merely counted, since clients poll FT.INFO with a timeout of a few seconds.
pub(crate) const INFO_CHECK_UNITS_MAX: u64 = 20_000_000;
