//! The commands that the manager's primary proposes by itself: the next steps of the plan, and node health.
//!
//! A plan is made only after the previous one is fully applied, so that none is made twice. If a whole plan
//! is refused, the next one backs off exponentially, since its inputs have not changed.

use std::collections::BTreeMap;

use kvorum_base::{GroupId, NodeId, ReplicaId};
use kvorum_cluster::{
    Command, Health, MANAGER, Mode, Node, Reply, ReportedState, Room, State, Witness,
    next_commands_without, wait_for_room,
};
use kvorum_kv::Rule;

use super::ask::Who;
use super::balance;
use crate::format::manager::Answer;
use crate::limits::{
    HAND_OVER_DOUBLINGS_MAX, HAND_OVER_ELECTIONS, MANAGER_LOOK_TICKS, PLAN_COMMANDS_MAX,
    PLAN_PAUSE_TICKS_MAX, RANGE_BALANCE_TICKS, REPORT_TICKS,
};
use crate::store::Store;

#[derive(Debug, Default)]
pub(super) struct Planner {
    /// Since when this node may plan.
    since_tick: Option<u64>,
    /// Earliest tick for the next plan.
    not_before_tick: u64,
    /// The current back-off after a plan was refused entirely.
    pause_ticks: u64,
    /// Whether any command of the last plan succeeded.
    was_done: bool,
    /// The answers to the last plan are not evaluated yet.
    is_open: bool,
    /// When there was last something to do, or the balance of ranges was looked at.
    busy_tick: u64,
    /// Why slots do not move.
    wait: Option<String>,
    /// When each shard that could be retired was first seen so.
    emptied_ticks: BTreeMap<GroupId, u64>,
    /// The last hand-over that was ordered for each shard, until it succeeds.
    hand_overs: BTreeMap<GroupId, HandOver>,
}

#[derive(Debug)]
struct HandOver {
    to: ReplicaId,
    attempts: u32,
    not_before_tick: u64,
}

impl Planner {
    pub(super) fn answered(&mut self, answer: &Answer) {
        self.was_done |= matches!(answer, Answer::Replied(reply)
            if !matches!(reply, Reply::Refused(_)));
    }

    /// Leaves out the retirements that have been possible for fewer than `delay_ticks`.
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

    /// Whether this is a hand-over that has failed too recently. A sick node of an older release does not say
    /// so.
    fn backs_off(&self, command: &Command, now: u64) -> bool {
        let Command::Transfer { group, to } = command else {
            return false;
        };
        (self.hand_overs.get(group))
            .is_some_and(|last| last.to == *to && now < last.not_before_tick)
    }

    /// The second attempt follows the first at once. Then the pause doubles from `attempt_ticks` on.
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
                // A node that was away or unfit may have been mended.
                let is_ruled_out =
                    reported.silent.contains(&target.node) || reported.unfit.contains(&target.node);
                !is_ruled_out && reported.primary(*group) != Some(target.node)
            })
        });
    }

    /// Updates the back-off from the last plan's answers. Returns whether another plan may be made now.
    fn is_due(&mut self, now: u64) -> bool {
        if std::mem::take(&mut self.is_open) {
            self.pause_ticks = match std::mem::take(&mut self.was_done) {
                true => 0,
                false => (self.pause_ticks * 2).clamp(MANAGER_LOOK_TICKS, PLAN_PAUSE_TICKS_MAX),
            };
            self.not_before_tick = now + self.pause_ticks;
        }
        now >= self.not_before_tick
    }
}

impl Store {
    /// On the manager's primary, proposes the next commands.
    pub(super) fn plan(&mut self) {
        let now = self.env.now_tick;
        let Some(seat) = self.manager_seat() else {
            self.manager.planner = Planner::default();
            return;
        };
        let planner = &mut self.manager.planner;
        let since = *planner.since_tick.get_or_insert(now);
        if self.manager.asks.plans() || !self.manager.planner.is_due(now) {
            return;
        }
        let Some(cluster) = self.env.topology.cluster.clone() else {
            return;
        };
        let state = self.groups[seat].summary();
        if cluster.together().mode == Mode::NotBegun
            && state.is_some_and(|state| state.follows(Rule::Bundles))
        {
            return self.manage(Command::BeginTogether.into(), Who::Planner);
        }
        if !self.knows_enough(&cluster, since) {
            return;
        }
        let mut commands = self.health_commands(&cluster, since);
        let reported = self.reported(&cluster);
        self.manager
            .planner
            .forget_done_hand_overs(&cluster, &reported);
        commands.extend(next_commands_without(&cluster, &reported, |transfer| {
            self.manager.planner.backs_off(transfer, now)
                || self.awaits_indexes(transfer, &cluster, &reported)
        }));
        let limits = self.env.range_limits();
        let planner = &mut self.manager.planner;
        planner.delay_retirements(&mut commands, now, self.env.config.retirement_delay_ticks);
        planner.wait = commands
            .is_empty()
            .then(|| wait_for_room(&cluster, &reported))
            .flatten();
        if !commands.is_empty() || !cluster.moves().is_empty() {
            planner.busy_tick = now;
        } else if now >= planner.busy_tick.max(since) + RANGE_BALANCE_TICKS {
            planner.busy_tick = now;
            commands.extend(balance::command(
                &cluster,
                &Room::new(&cluster, &reported),
                &self.env.ranges,
                &limits,
            ));
        }
        commands.truncate(PLAN_COMMANDS_MAX);
        self.manager.planner.is_open = !commands.is_empty();
        let attempt_ticks = HAND_OVER_ELECTIONS * u64::from(self.env.config.election_ticks_max);
        for command in commands {
            if let Command::Transfer { group, to } = command {
                self.manager
                    .planner
                    .note_hand_over(group, to, now, attempt_ticks);
            }
            self.manage(command.into(), Who::Planner);
        }
    }

    /// Whether this is a hand-over that only evens out the load, to a node where searches may have to scan.
    fn awaits_indexes(&self, command: &Command, cluster: &State, reported: &ReportedState) -> bool {
        let Command::Transfer { group, to } = command else {
            return false;
        };
        let source = reported
            .primary(*group)
            .and_then(|node| cluster.nodes().get(&node));
        let target = self
            .manager
            .reports
            .get(&cluster.shards()[group].replicas[to].node);
        // An old report may be from before a restart.
        self.knows_of_indexes()
            && source.is_some_and(Node::is_in)
            && target.is_none_or(|(report, tick)| {
                report.builds_indexes || tick + 2 * REPORT_TICKS < self.env.now_tick
            })
    }

    /// As primary: why slots wait for room, if they do.
    pub(crate) fn wait_for_room(&self) -> Option<String> {
        self.manager.planner.wait.clone()
    }

    /// Whether all live nodes have reported to this primary, or had the time to: a plan that knows no sizes
    /// would put replicas where there is no room for them.
    fn knows_enough(&self, cluster: &State, since: u64) -> bool {
        let mut alive = (cluster.nodes().iter()).filter(|(_, node)| node.health == Health::Alive);
        let reports = &self.manager.reports;
        let has_said = |(node, _): (&NodeId, _)| {
            let report = reports.get(node);
            report.is_some_and(|(_, tick)| *tick >= since)
        };
        self.env.now_tick >= since + 2 * REPORT_TICKS || alive.all(has_said)
    }

    /// The state that the nodes have reported, as input for the plan.
    fn reported(&self, cluster: &State) -> ReportedState {
        let mut reported = ReportedState::default();
        for (node, (report, _)) in &self.manager.reports {
            for led in &report.led {
                if reported.hear_primary(led.group, led.term, *node) {
                    reported.hear_sizes(led.group, led.bytes, []);
                }
            }
            reported.slot_bytes.extend(report.slots.iter().copied());
            if report.is_full {
                reported.full.insert(*node);
            }
        }
        let (peers, now) = (&self.shared.peers, self.env.now_tick);
        let others = cluster
            .nodes()
            .keys()
            .filter(|node| **node != self.env.config.node);
        let silent = others.filter(|node| peers.silent_ticks(**node, now) >= 2 * REPORT_TICKS);
        reported.silent.extend(silent);
        reported.unfit.extend(
            cluster
                .nodes()
                .keys()
                .filter(|node| !self.env.is_fit(**node)),
        );
        let limit_of = |node: &NodeId| {
            let (lasting, limit) = peers.memory_at(*node)?;
            let hosted = cluster
                .shards()
                .iter()
                .filter(|(_, shard)| shard.replicas.values().any(|replica| replica.node == *node));
            let bytes: u64 = hosted
                .filter_map(|(group, _)| reported.group_bytes.get(group))
                .sum();
            // Evictable bytes count as free memory.
            let evictable = bytes.saturating_sub(lasting)
                * u64::from(limit > 0 && self.shared.eviction.is_on());
            Some((*node, limit.saturating_add(evictable)))
        };
        reported.memory_limits = cluster.nodes().keys().filter_map(limit_of).collect();
        reported.grows = self.env.config.adds_shards;
        let since_tick = now.saturating_sub(2 * self.env.config.meeting_ticks);
        let meetings = &self.shared.co_access;
        let reports = self.manager.reports.iter();
        let heard = reports.filter(|(node, _)| {
            cluster.nodes().contains_key(node) && !reported.silent.contains(node)
        });
        let sizes_tick = heard.map(|(_, (_, tick))| *tick).min().unwrap_or(0);
        meetings.add_to(&mut reported, since_tick, sizes_tick);
        reported.forget_what_is_over(cluster);
        reported
    }

    /// Commands that report nodes as dead, alive again, or damaged.
    fn health_commands(&self, cluster: &State, since: u64) -> Vec<Command> {
        let (now, config) = (self.env.now_tick, &self.env.config);
        let mut commands = Vec::new();
        for (&node, known) in cluster.nodes().iter().filter(|(id, _)| **id != config.node) {
            let directory = known.directory;
            if self.shared.peers.is_lost(node) && known.health != Health::Damaged {
                commands.push(Command::ReportDamaged { node, directory });
                continue;
            }
            let silent = self.shared.peers.silent_ticks(node, now).min(now - since);
            match known.health {
                Health::Dead if silent < 2 * REPORT_TICKS && now - since >= 2 * REPORT_TICKS => {
                    commands.push(Command::ReportAlive { node, directory });
                }
                Health::Alive if silent >= config.node_dead_ticks => {
                    let mut witnesses = self.witnesses(node);
                    witnesses.extend(self.speaks_for(cluster, node, since));
                    commands.push(Command::ReportDead { node, witnesses });
                }
                _ => {}
            }
        }
        commands
    }

    /// Makes this primary the witness for each group of a silent node in which most voters are silent.
    /// Otherwise the nodes of a group on dedicated nodes would never be declared dead if all of them failed,
    /// and work that waits for that group would count as making progress.
    fn speaks_for(&self, cluster: &State, silent: NodeId, since: u64) -> Vec<Witness> {
        let (now, config) = (self.env.now_tick, &self.env.config);
        let is_silent = |node: NodeId| {
            let ticks = self.shared.peers.silent_ticks(node, now).min(now - since);
            node != config.node && ticks >= config.node_dead_ticks
        };
        let shards = cluster.shards().iter().filter(|(group, shard)| {
            let silents = shard.voters().filter(|(_, node)| is_silent(*node)).count();
            let is_there = shard.voters().any(|(_, node)| node == silent);
            **group != MANAGER && is_there && silents * 2 > shard.voters().count()
        });
        let node = config.node;
        shards.map(|(&group, _)| Witness { group, node }).collect()
    }

    /// The primaries that have not heard from a node for long enough to declare it dead.
    fn witnesses(&self, silent: NodeId) -> Vec<Witness> {
        let dead_ms = self.env.config.node_dead_ticks * self.env.config.tick_ms;
        let mut witnesses = Vec::new();
        for (node, (report, tick)) in &self.manager.reports {
            let misses = report.silent.iter().any(|(other, ms)| {
                *other == silent && ms + 3 * REPORT_TICKS * self.env.config.tick_ms >= dead_ms
            });
            if !misses || self.env.now_tick - tick > 3 * REPORT_TICKS {
                continue;
            }
            let led = report.led.iter().filter(|led| led.group != MANAGER);
            witnesses.extend(led.map(|led| Witness {
                group: led.group,
                node: *node,
            }));
        }
        witnesses
    }
}
