//! Which slots the shard manager keeps together and why, as `kvorum ctl` and the dashboard read it.

use kvorum_base::{GroupId, Slot};
use kvorum_manager::limits::BUNDLED_SLOTS_MAX;
use kvorum_manager::{Bundle, Mode, Reason, State};
use serde::{Deserialize, Serialize};

/// The slots that are kept on one shard because requests use them together.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct TogetherInfo {
    /// Whether slots that are used together are moved to one shard; `None` until all nodes are upgraded.
    pub on: Option<bool>,
    /// The sets of slots that are each kept on one shard, ordered by when each set last gained a slot.
    pub bundles: Vec<BundleInfo>,
    /// The maximum total number of slots that are kept together.
    pub slots_max: u32,
    /// The slot ranges that stay where operators have placed them.
    pub placed: Vec<(u16, u16)>,
}

/// Slots that are kept on one shard.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct BundleInfo {
    pub slots: Vec<u16>,
    pub shard: Option<u64>,
    /// Whether all slots have arrived at the shard.
    pub arrived: bool,
    /// Why the slots are kept on one shard: requests use them together `often`, or send `large` values
    /// between them.
    pub reason: String,
    /// If the slots are kept together for the reason `often`: how many requests per second used two of them.
    pub per_second: Option<u32>,
}

impl From<&State> for TogetherInfo {
    fn from(state: &State) -> Self {
        let together = state.together();
        let bundle = |bundle: &Bundle| {
            let (reason, per_second) = match bundle.reason {
                Reason::Often { per_second } => ("often", Some(per_second)),
                Reason::Large => ("large", None),
            };
            BundleInfo {
                slots: bundle.slots.slots().map(Slot::get).collect(),
                shard: state.shard_of(bundle).map(GroupId::get),
                arrived: state.have_arrived(&bundle.slots),
                reason: reason.to_owned(),
                per_second,
            }
        };
        Self {
            on: (together.mode != Mode::NotBegun).then_some(together.mode == Mode::On),
            bundles: together.bundles.iter().map(bundle).collect(),
            slots_max: BUNDLED_SLOTS_MAX,
            placed: together.placed.runs().to_vec(),
        }
    }
}

/// Returns true if every node's version can decode the log entries about keeping slots together.
pub(super) fn has_begun(state: &State) -> bool {
    state.together().mode != Mode::NotBegun
}
