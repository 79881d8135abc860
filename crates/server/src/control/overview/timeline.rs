//! The history of starts, failures of nodes, damaged files, elections, moves, balancing steps and backups:
//! the JSON of `/api/v1/timeline`.
//!
//! Each node records in memory the changes between its successive statuses. The queried node merges the
//! records of all, so an event stays known as long as one node that saw it keeps running.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use kvorum_base::words::counted;

use super::silences::{self, Silences};
use crate::control::backups::Record;
use crate::control::cluster::{ClusterLayout, ShardInfo};
use crate::control::discovery::query::{Question, query_all};
use crate::control::health::{group_name, named};
use crate::control::membership::replace::Replaced;
use crate::control::status::NodeStatus;
use crate::control::{ControlState, http, lock};

/// The HTTP path of the events that one node has recorded.
pub(crate) const NOTES_PATH: &str = "/api/v1/timeline/notes";
/// The maximum number of timeline events that a node keeps, and that an HTTP response contains.
const EVENTS_MAX: usize = 200;
/// Slot moves between the same two shards form one timeline event if less than this time lies between them.
const MOVES_APART_MS: u64 = 300_000;
/// How long the timeline, merged from all nodes' events, is cached.
const AGE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Start,
    Down,
    Damage,
    Election,
    Move,
    Balance,
    Backup,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Event {
    at_ms: u64,
    kind: Kind,
    text: String,
    /// For a slot move: the source and target shard, and the number of slots moved.
    #[serde(skip)]
    moved: Option<((u64, u64), u32)>,
}

/// The events that one node has recorded.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Notes {
    since_ms: Option<u64>,
    events: VecDeque<Event>,
    #[serde(default)]
    silences: Silences,
    /// For each Raft group with a replica on this node, the last term in which it had a known primary.
    #[serde(skip)]
    terms: BTreeMap<u64, u64>,
    #[serde(skip)]
    backups: Record,
    #[serde(skip)]
    damaged_files: u64,
}

/// The last merged timeline, and when it was made.
pub(crate) type LastTimeline = tokio::sync::Mutex<Option<(Instant, Vec<Event>)>>;

impl Notes {
    fn note(&mut self, at_ms: u64, kind: Kind, text: String) {
        self.events.push_front(Event {
            at_ms,
            kind,
            text,
            moved: None,
        });
        self.events.truncate(EVENTS_MAX);
    }

    /// Adds a timeline event for moved slots, or extends a recent one for the same two shards. A new shard
    /// gets its slots in hundreds of moves, which would otherwise push all other events out.
    fn note_slots(&mut self, now_ms: u64, from: u64, to: u64, count: u32) {
        let continued = self.events.iter().position(|event| {
            event.moved.is_some_and(|(shards, _)| shards == (from, to))
                && now_ms < event.at_ms + MOVES_APART_MS
        });
        let earlier = continued.and_then(|at| self.events.remove(at)?.moved);
        let count = count + earlier.map_or(0, |(_, count)| count);
        let slots = counted(count, "slots");
        self.note(
            now_ms,
            Kind::Move,
            format!("{slots} moved from shard {from} to shard {to}."),
        );
        self.events[0].moved = Some(((from, to), count));
    }

    pub(crate) fn follow_peers(&mut self, at_ms: u64, status: &NodeStatus, election_ms: u64) {
        self.silences.follow(at_ms, status, election_ms);
    }

    /// Notes the start of this process, and the damage that it has found.
    fn follow_process(&mut self, now_ms: u64, status: &NodeStatus) {
        if self.since_ms.is_none() {
            self.since_ms = Some(now_ms);
            self.note(
                now_ms.saturating_sub(status.uptime_ms),
                Kind::Start,
                format!("Node {} started.", status.node),
            );
            if let Some(Replaced {
                node,
                at_ms,
                reason,
            }) = &status.replaced
            {
                let text = format!("Node {} replaced node {node}: {reason}.", status.node);
                self.note(*at_ms, Kind::Damage, text);
            }
        }
        let damaged_files = status.counters.get("damaged_files").copied().unwrap_or(0);
        if std::mem::replace(&mut self.damaged_files, damaged_files) < damaged_files
            && let Some(damage) = &status.last_damage
        {
            self.note(
                now_ms,
                Kind::Damage,
                format!("Node {}: {damage}.", status.node),
            );
        }
    }

    pub(crate) fn follow_node(&mut self, now_ms: u64, status: &NodeStatus) {
        self.follow_process(now_ms, status);
        let mut terms = BTreeMap::new();
        for group in status.manager.iter().chain(&status.groups) {
            let (known, term) = (self.terms.get(&group.group).copied(), group.term);
            terms.extend(
                group
                    .primary
                    .map(|_| term)
                    .or(known)
                    .map(|term| (group.group, term)),
            );
            // The first time that this node sees a group's primary, report an election only if this node is
            // that primary. Any other primary may have been elected long ago.
            let is_new =
                |primary: &u64| known.map_or(*primary == status.node, |known| known < term);
            if let Some(primary) = group.primary.filter(is_new) {
                let name = group_name(group.group);
                self.note(
                    now_ms,
                    Kind::Election,
                    format!("Node {primary} became primary of {name} (term {term})."),
                );
            }
        }
        self.terms = terms;
        let Some(record) = status.backups.as_ref().map(|backups| &backups.record) else {
            return;
        };
        if let Some(good) = record
            .last
            .as_ref()
            .filter(|_| record.last != self.backups.last)
        {
            self.note(
                good.moment_ms,
                Kind::Backup,
                format!("Backup {} was written to {}.", good.name, good.place),
            );
        }
        if let Some(failure) = record
            .failure
            .as_ref()
            .filter(|_| record.failure != self.backups.failure)
        {
            self.note(
                failure.at_ms,
                Kind::Backup,
                format!("A backup failed: {}", failure.why),
            );
        }
        self.backups = record.clone();
    }

    pub(crate) fn follow_cluster(
        &mut self,
        now_ms: u64,
        before: &ClusterLayout,
        layout: &ClusterLayout,
    ) {
        let steps = layout.balancing.steps.iter();
        for step in steps.filter(|step| step.number > before.balancing.steps_taken()) {
            let text = format!(
                "Balancing step {}: {}. Reason: {}.",
                step.number, step.action, step.reason
            );
            self.note(now_ms, Kind::Balance, text);
        }
        let mut moved = BTreeMap::<_, u32>::new();
        for pair in owners(before).into_iter().zip(owners(layout)) {
            if let (Some(from), Some(to)) = pair
                && from != to
            {
                *moved.entry((from, to)).or_default() += 1;
            }
        }
        for ((from, to), count) in moved {
            self.note_slots(now_ms, from, to, count);
        }
        let placed: BTreeMap<_, _> = before
            .shards
            .iter()
            .map(|shard| (shard.shard, &shard.nodes))
            .collect();
        for ShardInfo { shard, nodes, .. } in &layout.shards {
            if !nodes.is_empty() && placed.get(shard) != Some(&nodes) {
                self.note(
                    now_ms,
                    Kind::Move,
                    format!("Shard {shard} is now on {}.", named("node", nodes)),
                );
            }
        }
    }
}

fn owners(layout: &ClusterLayout) -> Vec<Option<u64>> {
    let mut owners = vec![None; kvorum_base::slot::SLOT_COUNT.into()];
    for shard in &layout.shards {
        for (first, last) in &shard.runs {
            owners[usize::from(*first)..=usize::from(*last)].fill(Some(shard.shard));
        }
    }
    owners
}

impl ControlState {
    /// Returns the events that the nodes know, the newest first.
    pub(crate) async fn merged_timeline(self: &Arc<Self>) -> Vec<Event> {
        let mut last = self.last_timeline.lock().await;
        if let Some((_, events)) = last.as_ref().filter(|(when, _)| when.elapsed() < AGE) {
            return events.clone();
        }
        let question = Question {
            path: NOTES_PATH,
            bytes_max: 1 << 20,
            takes_any_name: false,
        };
        let others = self.http_of_others(&http::process_status(self).await);
        let answers = query_all::<Notes>(others, question).await;
        let own = lock(&self.timeline).clone();
        let events = merge(
            answers
                .into_iter()
                .flat_map(|(_, notes)| notes)
                .chain([own])
                .collect(),
        );
        last.insert((Instant::now(), events)).1.clone()
    }
}

fn merge(mut all: Vec<Notes>) -> Vec<Event> {
    // Every node records all slot moves, but batches them into different events. To avoid duplicates, keep
    // only the moves from the node with the longest history.
    all.sort_by_key(|notes| notes.since_ms.unwrap_or(u64::MAX));
    for notes in all.iter_mut().skip(1) {
        notes.events.retain(|event| event.kind != Kind::Move);
    }
    let downs = silences::describe(&Vec::from_iter(all.iter().map(|notes| &notes.silences)));
    let mut events: Vec<Event> = all.into_iter().flat_map(|notes| notes.events).collect();
    events.extend(downs.into_iter().map(|(at_ms, text)| Event {
        at_ms,
        kind: Kind::Down,
        text,
        moved: None,
    }));
    events.sort_by_key(|event| event.at_ms);
    // Nodes notice the same election or balancer action at different times, so ignore the time when
    // deduplicating those events. Their text is unique: it has the term or the action's number.
    let mut seen = BTreeSet::new();
    events.retain(|event| {
        seen.insert((
            event.text.clone(),
            (!matches!(event.kind, Kind::Election | Kind::Balance)).then_some(event.at_ms),
        ))
    });
    events.sort_by_key(|event| Reverse(event.at_ms));
    events.truncate(EVENTS_MAX);
    events
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::cluster::balancing::StepInfo;

    #[test]
    fn a_step_that_two_nodes_see_is_one_event() {
        let after = |steps: u64| {
            let mut layout = ClusterLayout::default();
            layout
                .balancing
                .steps
                .extend((1..=steps).map(|number| StepInfo {
                    number,
                    action: "move slot 7".to_owned(),
                    reason: "node 1 was busy".to_owned(),
                }));
            layout
        };
        let notes = [2000, 1000].map(|now_ms| {
            let mut notes = Notes::default();
            notes.follow_cluster(now_ms, &after(1), &after(2));
            notes
        });
        let events = merge(notes.into());
        assert_eq!(
            Vec::from_iter(events.iter().map(|event| (event.at_ms, &*event.text))),
            [(
                1000,
                "Balancing step 2: move slot 7. Reason: node 1 was busy."
            )]
        );
    }
}
