//! The balancer's status and steps, as text for operators.

use std::fmt;

use kvorum_base::NodeId;

use crate::balancing::{Action, Cause};
use crate::runs::SlotRuns;

/// The most slot ranges that a message for operators lists. Beyond that it gives only the number of slots.
const RUNS_SHOWN_MAX: usize = 6;

/// The reason why the balancer does nothing about CPU load right now.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Verdict {
    /// Balancing by load is not on.
    #[default]
    Off,
    /// A node is silent, or has not reported its load.
    Unmeasured(NodeId),
    /// Slots, replicas or primaries are moving, or the load reports do not show the last move yet.
    Settling,
    /// No node is busy.
    Idle,
    /// Some nodes are busy, but no other node has so much less load that moving work would help.
    Even,
    /// The balancer has found an action that would relieve this node, and carries it out if the load lasts.
    Watching(NodeId),
    /// This node is busy because of a single key.
    HotKey(NodeId),
    /// This node is busier than others, but no move of slots, replicas or primaries would clearly help.
    NoGain(NodeId),
    /// A split is done, and the request rates are being compared.
    Reviewing,
    /// Some nodes are busy, but more shards were tried and removed again.
    SplitUndone,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Off => write!(f, "balancing by load is off"),
            Self::Unmeasured(node) => write!(f, "node {node} has not reported its load"),
            Self::Settling => write!(f, "waiting for the effect of the last change"),
            Self::Idle => write!(f, "no node is busy"),
            Self::Even => write!(f, "the load is even; only more nodes would help"),
            Self::Watching(node) => {
                write!(f, "node {node} is busy, and is relieved if that lasts")
            }
            Self::HotKey(node) => {
                write!(f, "node {node} is busy with one key, which cannot be split")
            }
            Self::NoGain(node) => write!(f, "node {node} is busy, but no step would clearly help"),
            Self::Reviewing => write!(f, "measuring whether the new shards serve more requests"),
            Self::SplitUndone => write!(
                f,
                "nodes are busy, but more shards were tried and removed again"
            ),
        }
    }
}

fn slots_text(slots: &SlotRuns) -> String {
    match slots.len() {
        1 => format!("slot {slots}"),
        _ if slots.runs().len() <= RUNS_SHOWN_MAX => format!("slots {slots}"),
        count => format!("{count} slots"),
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HandOver { group, from, to } => write!(
                f,
                "hand the primary of shard {group} over from node {from} to node {to}"
            ),
            Self::MoveSlots { slots, from, to } => {
                let slots = slots_text(slots);
                write!(f, "move {slots} from shard {from} to shard {to}")
            }
            Self::MoveReplica {
                group,
                from,
                to,
                leads,
            } => {
                let role = if *leads { "the primary" } else { "a replica" };
                write!(
                    f,
                    "move {role} of shard {group} from node {from} to node {to}"
                )
            }
            Self::AddShards { shards } => match shards.as_slice() {
                [(shard, slots)] => write!(f, "add {} with {}", shard.name, slots_text(slots)),
                _ => write!(f, "add {} shards", shards.len()),
            },
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Load {
                node,
                percent,
                expected_percent,
            } => write!(
                f,
                "node {node} was {percent}% busy, and needs {expected_percent}% for the same load afterwards"
            ),
            Self::Writes { node, percent } => {
                write!(f, "{percent}% of the writes entered at node {node}")
            }
            Self::Memory { node, percent } => {
                write!(f, "the memory of node {node} was {percent}% full")
            }
            Self::Size { bytes } => {
                write!(f, "shards of {} MiB take too long to rebuild", bytes >> 20)
            }
            Self::RangeRequests => write!(f, "the requests to ordered ranges were uneven"),
            Self::RangeBytes => write!(f, "the bytes of ordered ranges were uneven"),
            Self::RangeNeighbours => write!(f, "two small, quiet ranges can be joined"),
        }
    }
}
