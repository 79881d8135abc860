//! Search over hashes and JSON documents: what the FT.* commands mean, and the indexes that make them fast.
//!
//! **The answer is that of a scan.** It does not depend on how far an [`Index`] lags, nor on how the keys are
//! spread over shards. Only the neighbours from HNSW are approximate.
//!
//! A shard keeps an [`Index`] for each [`Definition`], and calls [`Index::put`] or [`Index::remove`]
//! some time after each write. Until then the key is *dirty*. A search goes like this:
//!
//! 1. The front end makes a [`Coordinator`], and sends its [request](Coordinator::request) to all shards.
//! 2. Each shard calls [`ShardSearch::begin`], and takes a view of its keys at the same moment.
//! 3. It calls [`ShardSearch::scan`] once for each key that is dirty or lies in a slot that is not indexed.
//! 4. It calls [`ShardSearch::step`] until that returns true, and sends what [`ShardSearch::finish`] gives.
//! 5. The front end [adds](Coordinator::add) these partial results, and [ends](Coordinator::end_phase) the
//!    phase. It gets either another phase or the [`Answer`], which may become a [`Cursor`].
//!
//! Work is counted in *units* of about a nanosecond. They are estimates, so a run is deterministic.
//!
//! A module imports only from the rows below it, except that a definition holds the expression of its FILTER.
//!
//! | modules | job |
//! |---|---|
//! | `fuzzing` | the fuzz target |
//! | `coordinator`, `shard` | a search at the front end, and at a shard |
//! | `answer`, `explain`, `request`, `counts` | replies; FT.EXPLAIN; messages; the sums of a counting phase |
//! | `plan`, `addition` | the arguments of commands; FT.ADD |
//! | `markup` | HIGHLIGHT and SUMMARIZE |
//! | `pipeline`, `index` | sorting, grouping and expressions; the inverted index |
//! | `query` | the query language, and its meaning for one document |
//! | `document` | the record of a key's searchable fields |
//! | `stored` | reading hashes and JSON |
//! | `definition` | schemas |
//! | `lexicon` | synonyms and dictionaries |
//! | `text`, `geo`, `value` | words and patterns; places; the values of rows |
//! | `syntax` | cursors for parsers |
//! | `error`, `report`, `budget`, `limits` | the ground |

mod addition;
mod answer;
mod batch;
mod budget;
mod coordinator;
mod counts;
mod definition;
mod document;
mod error;
mod explain;
mod fuzzing;
mod geo;
mod index;
mod lexicon;
pub mod limits;
mod markup;
mod pipeline;
mod plan;
mod query;
mod report;
mod request;
mod shard;
mod stored;
mod syntax;
mod text;
mod value;

pub use addition::script_of_add;
pub use answer::{Answer, Cursor};
pub use coordinator::{Coordinator, Next};
pub use definition::Definition;
pub use error::Error;
pub use explain::explain;
pub use fuzzing::fuzz;
pub use index::{Garbage, Index};
pub use lexicon::{Synonyms, blocks_in, edit_dictionary};
pub use plan::Command;
pub use shard::ShardSearch;
pub use stored::Stored;
