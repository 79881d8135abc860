//! Vectors, their distances, and indexes of nearest neighbours.
//!
//! An index only proposes candidates. A search takes [`VectorIndex::candidates`] and a
//! [`VectorIndex::snapshot`] at one moment, and then computes the candidates' distances at its own pace, on
//! any thread. If the index proposes nothing, the search measures all documents that it allows, and is exact.
//! The caller sees every distance, so it can break ties as it likes.
//!
//! ```
//! use kvorum_vectors::{Algorithm, ElementType, Goal, Metric, Space, VectorIndex};
//!
//! let space = Space::new(ElementType::Float32, 2, Metric::L2)?;
//! let mut index = VectorIndex::new(space, Algorithm::hnsw(16, 200)?, 1);
//! index.set(0, &[space.vector_from_numbers(&[3.0, 4.0])?]);
//! while index.backlog() > 0 {
//!     index.maintain(50_000);
//! }
//!
//! let (query, allowed) = (space.vector_from_numbers(&[0.0, 0.0])?, vec![0]);
//! let goal = Goal::Nearest { k: 10, ef_runtime: 50 };
//! let allows = |document| allowed.contains(&document);
//! let snapshot = index.snapshot();
//! let documents = match index.candidates(&query, goal, allowed.len(), &allows) {
//!     Some(candidates) => candidates.filter(|&document| allows(document)).collect(),
//!     None => allowed,
//! };
//! assert_eq!(snapshot.distance(documents[0], &query), Some(25.0));
//! # Ok::<(), kvorum_vectors::Error>(())
//! ```
//!
//! Work is counted in *units* of about a nanosecond. They are estimates, so a run is deterministic.
//!
//! The graph is HNSW (Malkov and Yashunin, 2018). It is not taken from a library, because an event
//! loop needs control over its insides: an insertion must pause halfway, snapshots must share the
//! storage, the room of removed vectors must be reused, and a seed must replay everything.
//!
//! | modules | purpose |
//! |---|---|
//! | `index` | the interface |
//! | `hnsw`, `query` | which maintenance comes next; whether and how a query uses the graph |
//! | `adoption`, `sweep` | taking links from a cache; repairing the graph after removals |
//! | `cache`, `linking` | the cache's format; finding the neighbours of one node |
//! | `beam` | the search of one layer |
//! | `graph`, `store`, `documents` | links; distinct vectors; which document has which vector |
//! | `sketch` | quantised vectors, by which searches find their way |
//! | `space`, `table` | checked vectors and distances; copy-on-write storage |
//! | `kernel`, `limits` | arithmetic; limits |

mod adoption;
mod beam;
mod cache;
mod documents;
mod graph;
mod hnsw;
mod index;
mod kernel;
pub mod limits;
mod linking;
mod query;
mod sketch;
mod space;
mod store;
mod sweep;
mod table;

pub use cache::CacheEncoder;
pub use index::{Algorithm, Garbage, Snapshot, VectorIndex, fuzz};
pub use kernel::ElementType;
pub use query::{Candidates, Goal};
pub use space::{Error, Metric, Space, Vector};
