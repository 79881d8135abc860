//! The flag `--shards` of `up` and `ctl init`.

use std::str::FromStr;

use kvorum_server::identity::{Plan, Shape};

/// The default number of replicas per shard, given enough nodes. A shard survives the loss of one.
pub(crate) const REPLICAS_DEFAULT: u16 = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Shards {
    Count(u16),
    /// One shard at first, and more as load, memory or size demand.
    Auto,
}

impl FromStr for Shards {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.eq_ignore_ascii_case("auto") {
            true => Ok(Self::Auto),
            false => text
                .parse()
                .map(Self::Count)
                .or(Err("give a number of shards, or auto")),
        }
    }
}

impl Shards {
    /// Returns the `--shards` with which a cluster was created.
    pub(crate) fn of(plan: &Plan) -> Self {
        if plan.grows {
            Self::Auto
        } else {
            Self::Count(plan.shards.len() as u16)
        }
    }
}

/// Returns the shard and replica counts for a new cluster of `nodes` nodes, filling in the defaults.
pub(crate) fn shape(shards: Option<Shards>, replicas: Option<u16>, nodes: u16) -> Shape {
    let replicas = replicas.unwrap_or(nodes.min(REPLICAS_DEFAULT));
    let count = match shards {
        Some(Shards::Count(count)) => Some(count),
        Some(Shards::Auto) | None => None,
    };
    Shape {
        shards: count.unwrap_or(1),
        replicas,
        grows: count.is_none(),
    }
}
