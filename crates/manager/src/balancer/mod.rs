//! The balancer: evens out memory and CPU load among the nodes, one step at a time.
//!
//! It acts only while the plan (`plan.rs`) has nothing to do, and takes the first step that it finds:
//!
//! | for | file | when |
//! |---|---|---|
//! | memory, and the time to rebuild a shard | [`growth`] | immediately |
//! | a busy node | [`relief`], [`split`] | once the load has lasted |
//! | a split that has not paid | [`review`] | half a minute after it is done |
//! | the writes of a single shard | [`writes`] | likewise |
//! | ordered ranges | [`ranges`] | after a short pause |
//!
//! [`model`] predicts a step's effect on the CPU and memory of all nodes. A load has *lasted* if the same
//! step would have helped at every check for some time. So a short spike moves nothing, and neither does a
//! load that keeps a node busy but wanders from slot to slot.
//!
//! The balancer converges, because a step for load leaves every node that gains work clearly below the node
//! that it relieves. If predictions are wrong or the load keeps shifting, the steps for a node back off: each
//! waits longer than the last.
//!
//! Nothing here is replicated: a new primary of the shard manager observes the load from scratch. The state
//! records the placements that the steps have made (`balancing.rs`).

mod growth;
mod model;
mod pool;
mod ranges;
mod relief;
mod review;
mod split;
mod verdict;
mod writes;

use kvorum_base::NodeId;

use crate::balancing::{Action, BalanceMode, Cause, Step};
use crate::command::Command;
use crate::limits::{
    BUSY_NODES_TRIED_MAX, BUSY_PERCENT, CHECK_MS, FOLLOW_UP_LASTING_MS, FOLLOW_UP_MS,
    GAIN_PERCENT_MIN, LASTING_MS, RANGE_PAUSE_MS, SETTLE_MS, SPLIT_AGAIN_MS, SPLIT_BUSY_PERCENT,
    STEPS_PER_NODE_FREE, STEPS_REMEMBERED_MS, WRITES_COPY_LASTING_MS,
};
use crate::orders::{Addressee, Order};
use crate::reported::ReportedState;
use crate::state::State;
use model::Model;
pub use ranges::{Range, Ranges};
use review::{Finding, Review};
pub use verdict::Verdict;

/// A candidate action to lower a node's CPU load. It is carried out only if it stays useful for a while.
#[derive(Debug)]
struct Watched {
    node: NodeId,
    action: Action,
    cause: Cause,
    since_ms: u64,
}

/// Runs on the shard manager's primary, and decides which slots, replicas or primaries to move next.
#[derive(Debug, Default)]
pub struct Balancer {
    /// The last time at which slots were moving or waiting to move; initially the time of the first check.
    moved_ms: u64,
    /// The last time at which slots, replicas or primaries were changing, or a node was absent.
    unrest_ms: u64,
    next_check_ms: u64,
    watched: Option<Watched>,
    /// The recent balancing actions against CPU load, each with its time and the node that it relieved.
    taken: Vec<(u64, NodeId)>,
    review: Option<Review>,
    /// The number of the split that was undone, and when this primary first saw that.
    undone: Option<(u64, u64)>,
    verdict: Verdict,
}

impl Balancer {
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        self.verdict
    }

    /// Returns the command for the next balancing step, if one is due. Call it after each `next_commands`;
    /// `is_idle` says that this returned nothing.
    pub fn next_command(
        &mut self,
        state: &State,
        reported: &ReportedState,
        ranges: impl FnOnce() -> Ranges,
        is_idle: bool,
        now_ms: u64,
    ) -> Option<Command> {
        let is_moving = !is_idle || !state.moves().is_empty();
        if is_moving || self.next_check_ms == 0 {
            (self.moved_ms, self.unrest_ms) = (now_ms, now_ms);
        }
        if now_ms < self.next_check_ms {
            return None;
        }
        self.next_check_ms = now_ms + CHECK_MS;
        let mode = state.balancing().mode;
        let is_at_rest = !is_moving && is_at_rest(state, reported);
        if !is_at_rest {
            self.unrest_ms = now_ms;
        }
        self.review.take_if(|_| mode != BalanceMode::On);
        let watched = self.watched.take();
        let model = (mode == BalanceMode::On).then(|| Model::new(state, reported));
        self.verdict = match model {
            None => Verdict::Off,
            Some(Err(verdict)) => verdict,
            Some(Ok(_)) => Verdict::Settling,
        };
        let mut model = model.and_then(Result::ok);
        if let Some(model) = &mut model {
            model.shards_tried = self.shards_tried(state, now_ms);
            model.is_reviewing = self.review.is_some();
        }

        let mut step = is_at_rest.then(|| growth::step(state, reported)).flatten();
        if let (None, Some(model)) = (&step, &model)
            && now_ms >= self.unrest_ms + SETTLE_MS
        {
            match self.review.take().map(|review| review.check(model)) {
                Some(Finding::Undo(command)) => return Some(command),
                Some(Finding::Open(review)) => self.review = Some(review),
                Some(Finding::Keep) | None => {}
            }
            step = self.step_for_load(model, watched, now_ms);
        }
        // Moving a key range invalidates the CPU measurements that are needed to relieve a busy node. So
        // ranges move less often while a node is busy.
        let is_due = matches!(self.verdict, Verdict::Settling | Verdict::Watching(_))
            && model.as_ref().is_some_and(|it| !it.busy_nodes().is_empty());
        let pause_ms = if is_due {
            2 * LASTING_MS
        } else {
            RANGE_PAUSE_MS
        };
        if step.is_none() && mode != BalanceMode::Off && now_ms >= self.moved_ms + pause_ms {
            step = ranges::step(state, reported, model.as_ref(), &ranges());
        }
        let (action, cause) = step?;
        (self.moved_ms, self.unrest_ms) = (now_ms, now_ms);
        let number = state.balancing().steps_taken() + 1;
        Some(Command::Balance(Step {
            number,
            action,
            cause,
        }))
    }

    /// Returns the number of new shards that a split for load must exceed now.
    fn shards_tried(&mut self, state: &State, now_ms: u64) -> usize {
        let Some((number, added)) = review::undone_split(state) else {
            return 0;
        };
        self.undone.take_if(|(known, _)| *known != number);
        let (_, since_ms) = *self.undone.get_or_insert((number, now_ms));
        if now_ms < since_ms + SPLIT_AGAIN_MS {
            added
        } else {
            0
        }
    }

    fn step_for_load(
        &mut self,
        model: &Model<'_>,
        watched: Option<Watched>,
        now_ms: u64,
    ) -> Option<(Action, Cause)> {
        self.taken
            .retain(|(ms, _)| now_ms < ms + STEPS_REMEMBERED_MS);
        let watched = watched.filter(|watched| watched.still_helps(model));
        let Some(watched) = watched.or_else(|| Watched::find(model, now_ms)) else {
            self.verdict = match model.is_reviewing {
                true => Verdict::Reviewing,
                false => model.verdict_at_rest(),
            };
            return None;
        };
        let node = watched.node;
        self.verdict = match watched.cause {
            Cause::Load { .. } => Verdict::Watching(node),
            _ => model.verdict_at_rest(),
        };
        if now_ms < watched.since_ms + self.lasting_ms(&watched, now_ms) {
            self.watched = Some(watched);
            return None;
        }
        // Choose the action again: the load may have still been rising when the pending one was chosen.
        let step = match watched.cause {
            Cause::Load { .. } => relief::step(model, node)?,
            _ => (watched.action.clone(), watched.cause),
        };
        if is_split(&step.0) && !is_split(&watched.action) {
            self.watched = Some(Watched::new(node, step.0, step.1, now_ms));
            return None;
        }
        match &step.0 {
            Action::AddShards { shards } => self.review = Review::begin(model, shards),
            _ => self.review.iter_mut().for_each(Review::restart),
        }
        self.taken.push((now_ms, node));
        self.verdict = Verdict::Settling;
        Some(step)
    }

    /// Returns how long a candidate step must stay useful before the balancer takes it.
    fn lasting_ms(&self, watched: &Watched, now_ms: u64) -> u64 {
        let steps = self.taken.iter().filter(|(_, node)| *node == watched.node);
        let follows_up = (self.taken.last()).is_some_and(|(ms, _)| now_ms < ms + FOLLOW_UP_MS);
        match (
            steps.count().checked_sub(STEPS_PER_NODE_FREE),
            &watched.action,
            watched.cause,
        ) {
            (_, Action::MoveReplica { .. }, Cause::Writes { .. }) => WRITES_COPY_LASTING_MS,
            (Some(beyond), ..) => LASTING_MS << (beyond + 1),
            (None, action, Cause::Load { .. }) if follows_up && !is_split(action) => {
                FOLLOW_UP_LASTING_MS
            }
            _ => LASTING_MS,
        }
    }
}

impl Watched {
    fn new(node: NodeId, action: Action, cause: Cause, since_ms: u64) -> Self {
        Self {
            node,
            action,
            cause,
            since_ms,
        }
    }

    /// Finds an action that relieves the busiest node that can be helped. Failing that, finds one that moves
    /// the primary to the node at which most writes arrive.
    fn find(model: &Model<'_>, since_ms: u64) -> Option<Self> {
        let busy = model.busy_nodes().into_iter().take(BUSY_NODES_TRIED_MAX);
        let mut steps = busy.filter_map(|node| Some((node, relief::step(model, node)?)));
        let (node, (action, cause)) = steps.next().or_else(|| writes::step(model))?;
        Some(Self::new(node, action, cause, since_ms))
    }

    /// Returns whether the planned step still helps. Its thresholds are lower than a new step's, so that
    /// measurement noise does not cancel it.
    fn still_helps(&self, model: &Model<'_>) -> bool {
        let Cause::Load { node, .. } = self.cause else {
            return writes::step(model).is_some_and(|(_, (action, _))| action == self.action);
        };
        let gain = (model.effect(&self.action))
            .map_or(0.0, |effect| model.gain(node, &self.action, &effect));
        let busy = match is_split(&self.action) {
            true => SPLIT_BUSY_PERCENT,
            false => BUSY_PERCENT.into(),
        };
        model.percent(node) >= busy - GAIN_PERCENT_MIN && gain >= GAIN_PERCENT_MIN / 2.0
    }
}

fn is_split(action: &Action) -> bool {
    matches!(action, Action::AddShards { .. })
}

/// Returns whether the cluster is stable: all replicas are on nodes in service, and the shard manager has no
/// outstanding instruction, except to nodes out of service. In an unstable cluster, a new node may be only a
/// replacement for another one, and not extra capacity.
fn is_at_rest(state: &State, reported: &ReportedState) -> bool {
    let is_in = |node: &NodeId| state.nodes().get(node).is_some_and(|node| node.is_in());
    let mut replicas = (state.shards().values()).flat_map(|shard| shard.replicas.values());
    let is_open = |order: &Order| match order.to {
        Addressee::Node(node) => is_in(&node),
        Addressee::Group(_) => true,
    };
    !state.orders().values().any(is_open)
        && replicas.all(|replica| is_in(&replica.node))
        && !reported.silent.iter().any(is_in)
}
