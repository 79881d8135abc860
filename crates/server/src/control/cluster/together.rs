//! Which slots the shard manager keeps together and why, as `kvorum ctl` and the dashboard read it.

use kvorum_base::{GroupId, Slot};
use kvorum_cluster::limits::BUNDLED_SLOTS_MAX;
use kvorum_cluster::{Bundle, Mode, Reason, State};
use serde::{Deserialize, Serialize};

/// The error for an order about bundles during an upgrade: a node of the first release could not decode it.
pub(super) const NOT_BEGUN: &str = "refused: the cluster brings slots together only once all nodes run this \
    version and the shard manager has a primary (see 'kvorum ctl status')";

/// The slots that are kept together.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct TogetherInfo {
    /// Whether bundling is enabled; `None` until all nodes are upgraded.
    pub on: Option<bool>,
    /// The bundles, ordered by the time at which each last grew.
    pub bundles: Vec<BundleInfo>,
    /// Maximum number of slots in all bundles.
    pub slots_max: u32,
    /// The runs of slots that stay where operators have placed them.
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
    /// Why the slots are bundled: `often` or `large`.
    pub reason: String,
    /// With `often`: requests per second that used two of the slots together.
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

/// Returns true if every node can read the commands about bundles.
pub(super) fn has_begun(state: &State) -> bool {
    state.together().mode != Mode::NotBegun
}
