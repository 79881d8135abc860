//! Undoes a split for load that has not paid.
//!
//! The model can be wrong. So with `--shards auto`, the balancer compares the clients' request rate before
//! and after its split. If the nodes are still busy and serve no more, it removes the new shards.
//!
//! It then does not split again for a long time, unless it could add more shards than it did. It reads that
//! from the recorded steps, so a new primary of the shard manager knows it too. An operator who removes the
//! new shards has the same effect.

use std::collections::BTreeSet;

use kvorum_base::GroupId;

use super::model::Model;
use crate::balancing::{Action, Cause, Step};
use crate::command::{Command, ShardRef};
use crate::limits::{REVIEW_CHECKS, REVIEWED_REQUESTS_MIN, SPLIT_PAYS_FACTOR};
use crate::state::State;

/// The comparison for one split.
#[derive(Debug)]
pub(super) struct Review {
    shards_before: BTreeSet<GroupId>,
    added: usize,
    rate_before: u64,
    /// The request rate at each check since the last step, and whether a node was busy then.
    samples: Vec<(u64, bool)>,
}

pub(super) enum Finding {
    Open(Review),
    Keep,
    Undo(Command),
}

impl Review {
    /// Begins the review of a split that is about to add `added` shards; `None` if it will stay in any case.
    pub(super) fn begin(model: &Model<'_>, added: usize) -> Option<Self> {
        let rate_before = model.requests().all.into();
        (model.state.balancing().adds_shards && rate_before >= REVIEWED_REQUESTS_MIN).then(|| {
            Self {
                shards_before: model.shards.keys().copied().collect(),
                added,
                rate_before,
                samples: Vec::new(),
            }
        })
    }

    /// Forgets the rates so far, since a further step changes them.
    pub(super) fn restart(&mut self) {
        self.samples.clear();
    }

    /// Takes a sample. Call it at each check at which the reported load is that of the present layout.
    pub(super) fn check(mut self, model: &Model<'_>) -> Finding {
        let shards = model.shards.keys();
        let new = Vec::from_iter(shards.filter(|group| !self.shards_before.contains(group)));
        let is_untouched =
            new.len() == self.added && model.shards.len() == self.shards_before.len() + self.added;
        if !is_untouched || !model.state.balancing().adds_shards {
            return Finding::Keep;
        }
        (self.samples).push((model.requests().all.into(), !model.busy_nodes().is_empty()));
        if self.samples.len() < REVIEW_CHECKS {
            return Finding::Open(self);
        }
        let rate = self.samples.iter().map(|(rate, _)| rate).sum::<u64>() / REVIEW_CHECKS as u64;
        // Without a busy node the clients get all that they ask for, and their rate tells nothing.
        let busy = self.samples.iter().filter(|(_, is_busy)| *is_busy).count();
        match 2 * busy > REVIEW_CHECKS
            && (rate as f64) < SPLIT_PAYS_FACTOR * self.rate_before as f64
        {
            true => Finding::Undo(Command::Leave {
                shards: new.into_iter().copied().map(ShardRef::Group).collect(),
            }),
            false => Finding::Keep,
        }
    }
}

/// Returns the number of the last split for load and how many shards it added, if they are all gone again.
pub(super) fn undone_split(state: &State) -> Option<(u64, usize)> {
    let (number, shards) = state
        .balancing()
        .steps
        .iter()
        .rev()
        .find_map(|step| match step {
            Step {
                number,
                action: Action::AddShards { shards },
                cause: Cause::Load { .. },
            } => Some((*number, shards)),
            _ => None,
        })?;
    let is_present = |name| (state.newest().shards.values()).any(|shard| shard.name == name);
    (!shards.iter().any(|(new, _)| is_present(new.name.as_str()))).then_some((number, shards.len()))
}
