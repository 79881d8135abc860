//! The settings and the last steps of balancing, as `kvorum ctl` and the dashboard read them.

use kvorum_manager::{BalanceMode, State, Step};
use serde::{Deserialize, Serialize};

/// Whether the cluster balances by load.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// Balancing is unavailable, since the shard manager has not begun it yet.
    #[default]
    Unavailable,
    /// The cluster was upgraded. Balancing is off until an operator decides.
    Undecided,
    On,
    Off,
}

/// The balancer's settings and history, from the shard manager's state.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct BalancingInfo {
    pub mode: Mode,
    /// True if the cluster chooses its number of shards itself (`--shards auto`).
    pub auto_shards: bool,
    /// The shards whose primary an operator has pinned to a node.
    pub placed_primaries: Vec<u64>,
    /// The load balancer's latest actions, the newest last.
    pub steps: Vec<StepInfo>,
}

/// One action of the load balancer, described as text.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct StepInfo {
    /// The action's sequence number in the cluster, from 1.
    pub number: u64,
    pub action: String,
    pub reason: String,
}

impl From<&State> for BalancingInfo {
    fn from(state: &State) -> Self {
        let balancing = state.balancing();
        let step = |step: &Step| StepInfo {
            number: step.number,
            action: step.action.to_string(),
            reason: step.cause.to_string(),
        };
        let placed = balancing.primaries.keys();
        let pinned = placed.filter(|group| balancing.is_pinned(**group));
        Self {
            mode: match balancing.mode {
                BalanceMode::NotBegun => Mode::Unavailable,
                BalanceMode::Undecided => Mode::Undecided,
                BalanceMode::On => Mode::On,
                BalanceMode::Off => Mode::Off,
            },
            auto_shards: balancing.adds_shards,
            placed_primaries: pinned.map(|group| group.get()).collect(),
            steps: balancing.steps.iter().map(step).collect(),
        }
    }
}

impl BalancingInfo {
    #[must_use]
    pub fn steps_taken(&self) -> u64 {
        self.steps.last().map_or(0, |step| step.number)
    }
}

/// Returns true if every node's version can decode the log entries about load balancing.
pub(super) fn has_begun(state: &State) -> bool {
    state.balancing().mode != BalanceMode::NotBegun
}
