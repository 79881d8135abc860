//! Plans the commands that the shard manager's primary proposes on its own, in this order:
//!
//! 1. the health of nodes ([`Reports::health_commands`]);
//! 2. the next steps towards the desired state ([`next_commands`]): replicas, moves, primaries and bundles;
//! 3. if there are none, one step for memory, load or ordered ranges ([`Balancer`]).
//!
//! Those functions are pure. The [`Planner`] owns the timing: when a plan is due, and which steps must wait.
//! A plan is made only after the previous one is fully applied, so that none is made twice. If a whole plan
//! is refused, the next one backs off exponentially, since its inputs have not changed.

use std::collections::BTreeMap;

use kvorum_base::{GroupId, ReplicaId};
use kvorum_front::RangeNote;
use kvorum_manager::{
    BalanceMode, Balancer, Command, Mode, Range, Ranges, Reply, ReportedState, SlotRuns, State,
    Verdict, next_commands, wait_for_room,
};

use super::reports::Reports;
use super::requests::ManagerRequests;
use crate::env::Env;
use crate::format::manager::Answer;
use crate::limits::{
    HAND_OVER_DOUBLINGS_MAX, HAND_OVER_ELECTIONS, MANAGER_CHECK_TICKS, PLAN_COMMANDS_MAX,
    PLAN_PAUSE_TICKS_MAX,
};
use crate::replacement::at_address_of;
use crate::shared::Shared;

#[derive(Debug, Default)]
pub(crate) struct Planner {
    /// The tick since which this node has been the shard manager's primary.
    since_tick: Option<u64>,
    /// The earliest tick at which the shard manager plans its next changes to the cluster.
    not_before_tick: u64,
    /// The current backoff between plans, in ticks. It grows when all commands of a plan are refused.
    pause_ticks: u64,
    /// Whether any command of the last plan succeeded.
    was_done: bool,
    /// True until the answers to the last plan's commands are evaluated.
    is_open: bool,
    balancer: Balancer,
    /// The reason why slot moves wait for free memory or disk space, if they do.
    wait: Option<String>,
    /// The tick at which each emptied shard first became ready to be retired.
    emptied_ticks: BTreeMap<GroupId, u64>,
    /// The last leadership transfer that was ordered for each shard, until it succeeds.
    hand_overs: BTreeMap<GroupId, HandOver>,
}

/// The backoff for a leadership transfer that keeps failing, for example because the target node is unhealthy
/// but runs a version too old to say so.
#[derive(Debug)]
struct HandOver {
    to: ReplicaId,
    attempts: u32,
    not_before_tick: u64,
}

impl Planner {
    /// Returns the shard manager's next commands. `is_primary` is true if its local replica leads.
    pub(super) fn plan(
        &mut self,
        is_primary: bool,
        asks: &ManagerRequests,
        reports: &Reports,
        has_indexes: bool,
        env: &Env,
        shared: &Shared,
    ) -> Option<Vec<Command>> {
        let now = env.now_tick;
        if !is_primary {
            *self = Self::default();
            return None;
        }
        let since = *self.since_tick.get_or_insert(now);
        if asks.has_open_plan() || !self.is_due(now) {
            return None;
        }
        let cluster = env.cluster()?;
        if cluster.together().mode == Mode::NotBegun {
            return Some(vec![Command::BeginTogether]);
        }
        let are_complete = reports.are_complete(cluster, since, now);
        // Initialize load balancing. An upgraded cluster first waits for its nodes to report key ranges.
        if cluster.balancing().mode == BalanceMode::NotBegun
            && (are_complete || env.config.balances)
        {
            return Some(vec![Command::BeginBalancing {
                is_on: env.config.balances,
                adds_shards: env.config.adds_shards,
                ranges: slots_of_ranges(cluster, env),
            }]);
        }
        if !are_complete {
            return None;
        }
        let mut commands = reports.health_commands(cluster, since, env, &shared.peers);
        let mut reported = reports.to_state(cluster, has_indexes, env, shared);
        self.forget_done_hand_overs(cluster, &reported);
        let paused = (self.hand_overs.iter()).filter(|(_, last)| now < last.not_before_tick);
        reported.failed_hand_overs = paused.map(|(group, last)| (*group, last.to)).collect();
        commands.extend(next_commands(cluster, &reported));
        self.delay_retirements(&mut commands, now, env.config.retirement_delay_ticks);
        let is_idle = commands.is_empty();
        commands.retain(|command| !fills_successor_early(cluster, command));
        self.wait = is_idle.then(|| wait_for_room(cluster, &reported)).flatten();
        // A node with a saturated CPU misses ticks, so the balancer uses the monotonic clock.
        let (balancer, now_ms) = (&mut self.balancer, env.now_us / 1000);
        commands.extend(balancer.next_command(cluster, &reported, || ranges(env), is_idle, now_ms));
        commands.truncate(PLAN_COMMANDS_MAX);
        self.is_open = !commands.is_empty();
        let attempt_ticks = HAND_OVER_ELECTIONS * u64::from(env.config.election_ticks_max);
        for command in &commands {
            if let Command::Transfer { group, to } = *command {
                self.note_hand_over(group, to, now, attempt_ticks);
            }
        }
        Some(commands)
    }

    pub(crate) fn wait_for_room(&self) -> Option<String> {
        self.wait.clone()
    }

    pub(crate) fn verdict(&self) -> Option<Verdict> {
        self.since_tick.map(|_| self.balancer.verdict())
    }

    pub(super) fn answered(&mut self, answer: &Answer) {
        self.was_done |= matches!(answer, Answer::Replied(reply)
            if !matches!(reply, Reply::Refused(_)));
    }

    /// Drops from `commands` the retirement of any shard that has been empty for under `delay_ticks`.
    fn delay_retirements(&mut self, commands: &mut Vec<Command>, now: u64, delay_ticks: u64) {
        let earlier = std::mem::take(&mut self.emptied_ticks);
        commands.retain(|command| {
            let Command::Retire { group } = command else {
                return true;
            };
            let since = earlier.get(group).copied().unwrap_or(now);
            self.emptied_ticks.insert(*group, since);
            now - since >= delay_ticks
        });
    }

    /// Records an ordered leadership transfer. The first retry is immediate, then the backoff doubles.
    fn note_hand_over(&mut self, group: GroupId, to: ReplicaId, now: u64, attempt_ticks: u64) {
        let last = self.hand_overs.get(&group).filter(|last| last.to == to);
        let attempts = last.map_or(0, |last| last.attempts);
        let pause_ticks = last.map_or(0, |_| {
            attempt_ticks << attempts.min(HAND_OVER_DOUBLINGS_MAX)
        });
        let next = HandOver {
            to,
            attempts: attempts + 1,
            not_before_tick: now + pause_ticks,
        };
        self.hand_overs.insert(group, next);
    }

    fn forget_done_hand_overs(&mut self, cluster: &State, reported: &ReportedState) {
        self.hand_overs.retain(|group, last| {
            let target =
                (cluster.shards().get(group)).and_then(|shard| shard.replicas.get(&last.to));
            target.is_some_and(|target| {
                // Drop the backoff for a silent or unhealthy target: it may come back repaired.
                let is_ruled_out =
                    reported.silent.contains(&target.node) || reported.unfit.contains(&target.node);
                !is_ruled_out && reported.primary(*group) != Some(target.node)
            })
        });
    }

    /// Backs off if the shard manager's last plan was refused entirely. Returns whether to plan again now.
    fn is_due(&mut self, now: u64) -> bool {
        if std::mem::take(&mut self.is_open) {
            self.pause_ticks = match std::mem::take(&mut self.was_done) {
                true => 0,
                false => (self.pause_ticks * 2).clamp(MANAGER_CHECK_TICKS, PLAN_PAUSE_TICKS_MAX),
            };
            self.not_before_tick = now + self.pause_ticks;
        }
        now >= self.not_before_tick
    }
}

/// Returns whether a command moves a working replica to a node that is about to get those of a displaced one.
fn fills_successor_early(cluster: &State, command: &Command) -> bool {
    let Command::ChangeReplicas {
        group,
        add: Some(to),
        remove: Some(replica),
        ..
    } = command
    else {
        return false;
    };
    let from = cluster.shards()[group].replicas[replica].node;
    cluster.nodes()[&from].is_in() && at_address_of(cluster, *to).any(|(_, other)| other.is_in())
}

/// Returns the slots that hold a key range. Includes individually placed slots, which may once have held one.
fn slots_of_ranges(cluster: &State, env: &Env) -> SlotRuns {
    let placed = cluster.together().placed.runs().iter();
    let single = placed.filter(|(first, last)| first == last && env.ranges.ordered() != 0);
    SlotRuns::of_slots(env.ranges.notes().map(|note| note.slot))
        .with(&SlotRuns::of_runs(single.copied()))
}

/// Returns the key ranges for the load balancer; empty while ranges are being split or joined.
fn ranges(env: &Env) -> Ranges {
    let (table, limits) = (&env.ranges, env.range_limits());
    if table.ordered() == 0 || table.notes().any(|note| note.walks) {
        return Ranges::default();
    }
    let range = |(last, note): (Option<&RangeNote>, &RangeNote)| Range {
        slot: note.slot,
        group: note.group,
        bytes: note.bytes,
        load: note.load,
        may_join: note.may_join,
        follows_last: !note.is_fixed && last.is_some_and(|last| last.bounds.adjoins(&note.bounds)),
    };
    let lasts = [None].into_iter().chain(table.notes().map(Some));
    Ranges {
        ranges: lasts.zip(table.notes()).map(range).collect(),
        bytes_max: limits.bytes_max,
        busy_per_second: limits.busy_per_second,
    }
}
