//! Which slots the shard manager keeps together and why, as `kvorum ctl` and the dashboard read it.

use std::time::Duration;

use kvorum_base::{GroupId, Slot};
use kvorum_cluster::limits::BUNDLED_SLOTS_MAX;
use kvorum_cluster::{Bundle, Mode, Reason, State};
use serde::{Deserialize, Serialize};

use crate::control::Shared;
use crate::control::cluster::Failure;

/// How long an order waits for bundling to begin, which happens shortly after a new cluster is ready.
const BEGIN_PATIENCE: Duration = Duration::from_secs(5);
const LOOK_PAUSE: Duration = Duration::from_millis(50);

/// The slots that are kept together.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct TogetherInfo {
    /// Whether bundling is enabled; `None` until all nodes are upgraded.
    pub on: Option<bool>,
    /// The bundles; the one that grew last is the last.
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
    /// `often` or `large`.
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

impl Shared {
    /// Waits until orders about bundles may be given: a node of the first release could not read them.
    pub(super) async fn wait_for_together(&self) -> Result<(), Failure> {
        let has_begun = |state: &State| state.together().mode != Mode::NotBegun;
        let begun = async {
            while !self.cluster().as_deref().is_some_and(has_begun) {
                tokio::time::sleep(LOOK_PAUSE).await;
            }
        };
        let text = "refused: the cluster brings slots together only once all nodes run this \
             version and the shard manager has a primary (see 'kvorum ctl status')";
        let waited = tokio::time::timeout(BEGIN_PATIENCE, begun).await;
        waited.map_err(|_| Failure::Refused(text.to_owned()))
    }
}
