//! The state machine of one shard: entries in, results out. It knows no client, no peer and no disk.
//!
//! A module imports only from the rows below it.
//!
//! | modules | job |
//! |---|---|
//! | `shard` | the state, and `apply` |
//! | `summary` | the part of the state that stays readable while another thread applies |
//! | `execution`, `move_steps`, `precautions` | one command; one entry of a move; apply after a crash |
//! | `steps` | the steps of loans, and commands that can be rolled back |
//! | `executed` | the results of a command |
//! | `epoch`, `batch` | the step that runs the bursts of all front ends; the writes of one front end |
//! | `format`, `draft` | entries, snapshots and replies as bytes |
//! | `moves`, `orders`, `limits`, `bugs` | the state beside the keyspace; limits; planted bugs |
//! | `rope` | bytes that arrive in many entries |

mod batch;
pub mod bugs;
mod draft;
mod epoch;
mod executed;
mod execution;
pub mod format;
pub mod limits;
mod move_steps;
pub mod moves;
mod orders;
pub mod precautions;
mod rope;
mod shard;
mod steps;
mod summary;

pub use batch::{BatchAnswer, OpenBatch};
pub use draft::Draft;
pub use epoch::EpochReplies;
pub use executed::{Executed, NotServed, Ran};
pub use execution::{Logged, Runner, each_logged};
pub use orders::{Taken, members_of};
pub use rope::Rope;
pub use shard::apply::{Decision, Host};
pub use shard::offload::{Applied, ApplyJob, CommandResult};
pub use shard::{Shard, Whole};
pub use steps::{may_seal, pack, run_read, step_of};
pub use summary::Summary;
