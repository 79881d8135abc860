//! Undoes a split for load that has not paid.
//!
//! The model can be wrong. So with `--shards auto`, the balancer compares the clients' request rate before
//! and after its split, in relation to the busiest node's CPU time. If nodes are still busy and that has not
//! risen, it removes the new shards. It gives up if an operator changes the shards or places anything.
//!
//! It then does not split again for a long time, unless it could add more shards than it did. It reads that
//! from the recorded steps, so a new primary of the shard manager knows it too. An operator who removes the
//! new shards has the same effect.

use std::collections::BTreeSet;

use kvorum_base::GroupId;

use super::model::Model;
use crate::balancing::{Action, Cause, Step};
use crate::command::{Command, NewShard, ShardRef};
use crate::limits::{BUSY_PERCENT, REVIEW_CHECKS, REVIEWED_REQUESTS_MIN, SPLIT_PAYS_FACTOR};
use crate::runs::SlotRuns;
use crate::state::State;

/// The comparison for one split.
#[derive(Debug)]
pub(super) struct Review {
    shards_before: BTreeSet<GroupId>,
    /// The names of the new shards.
    added: BTreeSet<String>,
    /// The slots that operators had placed when the review began.
    placed: SlotRuns,
    before: Sample,
    /// One for each check since the last step.
    samples: Vec<Sample>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    requests_per_second: f64,
    /// The CPU utilization of the busiest node.
    percent: f64,
}

pub(super) enum Finding {
    Open(Review),
    Keep,
    Undo(Command),
}

impl Sample {
    fn of(model: &Model<'_>) -> Self {
        let percents = model.nodes.keys().map(|node| model.percent(*node));
        Self {
            requests_per_second: model.requests().all.into(),
            percent: percents.fold(1.0, f64::max),
        }
    }
}

impl Review {
    /// Begins the review of a split that is about to add these shards; `None` if it will stay in any case.
    pub(super) fn begin(model: &Model<'_>, shards: &[(NewShard, SlotRuns)]) -> Option<Self> {
        let is_measured = model.requests().all >= REVIEWED_REQUESTS_MIN;
        (model.state.balancing().adds_shards && is_measured).then(|| Self {
            shards_before: model.shards.keys().copied().collect(),
            added: shards.iter().map(|(new, _)| new.name.clone()).collect(),
            placed: model.state.together().placed.clone(),
            before: Sample::of(model),
            samples: Vec::new(),
        })
    }

    /// Forgets the rates so far, since a further step changes them.
    pub(super) fn restart(&mut self) {
        self.samples.clear();
    }

    /// Takes a sample. Call it at each check at which the reported load is that of the present layout.
    pub(super) fn check(mut self, model: &Model<'_>) -> Finding {
        let Some(new) = self.new_shards(model.state) else {
            return Finding::Keep;
        };
        self.samples.push(Sample::of(model));
        if self.samples.len() < REVIEW_CHECKS {
            return Finding::Open(self);
        }
        let mean = |of: fn(&Sample) -> f64| {
            self.samples.iter().map(of).sum::<f64>() / REVIEW_CHECKS as f64
        };
        let percent = mean(|sample| sample.percent);
        let gain = mean(|sample| sample.requests_per_second) / self.before.requests_per_second;
        // Without a busy node the clients get all that they ask for, and their rate tells nothing.
        let has_paid = percent < f64::from(BUSY_PERCENT)
            || gain >= 1.0 / SPLIT_PAYS_FACTOR
                && gain * self.before.percent / percent >= SPLIT_PAYS_FACTOR;
        match has_paid || !model.would_hold_all(&self.shards_before) {
            true => Finding::Keep,
            false => Finding::Undo(Command::Leave {
                shards: new.into_iter().map(ShardRef::Group).collect(),
            }),
        }
    }

    /// Returns the shards of the split; `None` if an operator has stepped in since.
    fn new_shards(&self, state: &State) -> Option<Vec<GroupId>> {
        let (shards, balancing) = (&state.newest().shards, state.balancing());
        let new = Vec::from_iter(
            (shards.keys().copied()).filter(|group| !self.shards_before.contains(group)),
        );
        // The split's shards got consecutive ids, also if an operator has given one's name to another.
        let is_of_split = |(at, group): (usize, &GroupId)| {
            group.get() == new[0].get() + at as u64
                && self.added.contains(&shards[group].name)
                && !balancing.is_pinned(*group)
        };
        let is_untouched = balancing.adds_shards
            && state.together().placed == self.placed
            && (new.len(), shards.len() - new.len())
                == (self.added.len(), self.shards_before.len())
            && new.iter().enumerate().all(is_of_split);
        is_untouched.then_some(new)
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
