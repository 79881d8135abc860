//! A standby: a cluster of any shape that restores the [journal](crate::journal) of another one continuously.
//!
//! The shard manager's primary runs the [`Follower`]. All its state is a checkpoint in a key of the standby,
//! so the next primary continues there, and `ctl` can take over to [`promote`]. Two rows of the catalog close
//! the shards ([`kvorum_kv::standby`]), and suspend expiry and eviction.
//!
//! | rule | or else |
//! |---|---|
//! | A large batch or a new base is *staged* whole in keys first | the source is lost after a third of it |
//! | Each transaction commits with the checkpoint | a repeated RPUSH runs twice |
//! | Nothing expires or is evicted | a hash expires before the batch with its renewal arrives |
//! | There is no promotion before the first base is whole | an operator opens half a database |
//! | A first copy takes no outdated base | a fail-back copies what the new source had as an empty cluster |
//! | Older or empty data needs consent | the only copy of acknowledged writes is overwritten |
//! | Promotion removes the checkpoint, and ends all sessions | a late batch is applied; a retry runs twice |

mod checkpoint;
mod copy;
mod fence;
mod follower;
mod following;
mod losses;
mod password;
mod source;
mod switch;

use serde::{Deserialize, Serialize};

pub use follower::Follower;
pub use following::{Options, Ordered, cancel, follow, pause, resume};
pub use source::test_location;
pub use switch::{Promoted, Promotion, close, promote};

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The backup location of the journal.
    pub from: String,
    /// The id of the last [`follow`] or [`resume`] command that the standby has acted on.
    pub order: u32,
    /// The time of the source's data that the standby has, in Unix milliseconds; `None` before the first full
    /// copy.
    pub moment_ms: Option<u64>,
    /// The interval at which the source writes to its journal.
    pub every_ms: u64,
    /// True if the source cluster was refusing clients at `moment_ms`, as it does for a switchover.
    pub is_source_closed: bool,
    /// True if the standby applies nothing until [`resume`].
    pub is_paused: bool,
    /// True if the standby has paused itself because the source may have lost data that the standby has.
    pub is_source_recovered: bool,
    /// Why the standby has paused itself, with the operator's choices.
    pub loss: Option<String>,
    /// Once the standby has applied the whole journal: why the source has stopped adding to it, if known.
    pub silence: Option<String>,
    /// The name of the source's full backup that is being loaded.
    pub base: Option<String>,
    /// Grows whenever the standby makes progress: by one per verified block of commands, and per commit.
    pub steps: u64,
    pub failures: u64,
    /// How many times the standby has confirmed, by listing the journal's files, that it has the last batch.
    pub ends_reached: u64,
    /// How many times the standby has polled for the next batch in vain, without listing the journal's files.
    pub waits: u64,
    /// Why the standby's last attempt to apply the source's journal has failed, if it has.
    pub failure: Option<String>,
    /// The first replicated command that failed since the last full load. The standby's data may be wrong.
    pub flaw: Option<String>,
}

impl Status {
    /// Returns why the standby has paused itself, if it has, and the operator's choices.
    #[must_use]
    pub fn why_paused(&self) -> Option<&str> {
        let told = self.loss.as_deref();
        self.is_source_recovered
            .then(|| told.unwrap_or(following::RECOVERED))
    }
}
