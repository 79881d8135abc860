//! The timeline's events about nodes that went down.
//!
//! Each node records when a peer fell silent. It cannot tell a dead peer from a broken network, so the
//! records of all nodes are judged together: a process that was heard again, or that answers now, was only
//! unreachable.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::control::health::named;
use crate::control::status::NodeStatus;

/// A peer counts as silent after this time without a message, or after two election timeouts if that is more.
const SILENT_MS_MIN: u64 = 3000;
/// The maximum number of silences that a node keeps. It forgets the oldest.
const SILENCES_MAX: usize = 100;

/// One run of a node's process.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
struct Process {
    node: u64,
    incarnation: u64,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Silence {
    process: Process,
    /// The time of the process's last message before the silence, in Unix milliseconds.
    since_ms: u64,
    /// True if the same process has sent another message.
    has_ended: bool,
}

/// The silences that one node has noticed.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct Silences {
    observer: Process,
    /// The newest first.
    noticed: VecDeque<Silence>,
    /// For each peer that is not silent: the silence that would begin with its last message.
    #[serde(skip)]
    heard: BTreeMap<u64, Silence>,
}

impl Silences {
    /// Compares the peers in a status from the time `at_ms` with those in the previous one.
    pub(super) fn follow(&mut self, at_ms: u64, status: &NodeStatus, election_ms: u64) {
        self.observer = Process {
            node: status.node,
            incarnation: status.incarnation,
        };
        let mut before = std::mem::take(&mut self.heard);
        for peer in status.peers.iter().filter(|peer| peer.level_max.is_some()) {
            let now = Silence {
                process: Process {
                    node: peer.node,
                    incarnation: peer.incarnation,
                },
                since_ms: at_ms.saturating_sub(peer.silent_ms),
                has_ended: false,
            };
            let is_silent = peer.silent_ms >= SILENT_MS_MIN.max(2 * election_ms);
            // A quick restart causes no long silence, and shows only in the incarnation.
            let last = before.remove(&peer.node);
            if let Some(last) = last.filter(|last| is_silent || last.process != now.process) {
                self.noticed.push_front(last);
                self.noticed.truncate(SILENCES_MAX);
            }
            if !is_silent {
                // A busy node measures a silence too short, so keep the first estimate of its beginning.
                let is_same =
                    |last: &Silence| last.process == now.process && peer.silent_ms >= election_ms;
                self.heard
                    .insert(peer.node, last.filter(is_same).unwrap_or(now));
                for silence in &mut self.noticed {
                    silence.has_ended |= silence.process == now.process;
                }
            }
        }
    }
}

/// Returns the time and the text of an event for each silence. Nodes that noticed the same one share it.
pub(super) fn describe(all: &[&Silences]) -> Vec<(u64, String)> {
    let running = BTreeSet::from_iter(all.iter().map(|one| one.observer));
    let (mut down, mut unreachable) = (BTreeMap::new(), Vec::new());
    for one in all {
        for silence in &one.noticed {
            if silence.has_ended || running.contains(&silence.process) {
                unreachable.push((silence.process.node, silence.since_ms, one.observer.node));
            } else {
                let at_ms = down.entry(silence.process).or_default();
                *at_ms = silence.since_ms.max(*at_ms);
            }
        }
    }
    unreachable.sort_unstable();
    let outages = unreachable.chunk_by(|a, b| a.0 == b.0 && b.1 - a.1 < SILENT_MS_MIN);
    let outages = outages.map(|outage| {
        let (node, since_ms, _) = outage[0];
        let observers = BTreeSet::from_iter(outage.iter().map(|(_, _, observer)| *observer));
        let observers = named("node", &Vec::from_iter(observers));
        (
            since_ms,
            format!("Node {node} became unreachable from {observers}."),
        )
    });
    let down = down.into_iter();
    down.map(|(process, at_ms)| (at_ms, format!("Node {} went down.", process.node)))
        .chain(outages)
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    /// The records of a node that saw node 3 with this incarnation and silence, every ten seconds.
    fn observer(node: u64, seen: &[(u64, u64)]) -> Silences {
        let mut silences = Silences::default();
        for (step, (incarnation, silent_ms)) in (1..).zip(seen) {
            let peer = json!({"node": 3, "level_max": 1, "incarnation": incarnation, "silent_ms": silent_ms});
            let status = json!({"node": node, "incarnation": 1, "peers": [peer]});
            silences.follow(
                step * 10_000 + node,
                &from_value(status).expect("a status"),
                500,
            );
        }
        silences
    }

    #[test]
    fn a_silence_is_one_event_that_says_whether_the_process_ended() {
        let events = |seen: &[_]| describe(&[&observer(1, seen), &observer(2, seen)]);
        let down = |at_ms: u64| (at_ms, "Node 3 went down.".to_owned());
        let cut = || {
            (
                10_001,
                "Node 3 became unreachable from nodes 1, 2.".to_owned(),
            )
        };
        assert_eq!(events(&[(1, 0), (1, 2999)]), []);
        assert_eq!(events(&[(1, 0), (1, 2000), (1, 4000)]), [down(10_002)]);
        assert_eq!(events(&[(1, 0), (1, 9000), (1, 19_000)]), [down(10_002)]);
        assert_eq!(events(&[(1, 0), (1, 9000), (2, 0)]), [down(10_002)]);
        assert_eq!(
            events(&[(1, 0), (2, 0), (3, 0)]),
            [down(10_002), down(20_002)]
        );
        assert_eq!(
            events(&[(1, 0), (1, 9000), (1, 0), (2, 0)]),
            [down(30_002), cut()]
        );
        let [first, second] = [1, 2].map(|node| observer(node, &[(1, 0), (1, 9000)]));
        assert_eq!(
            describe(&[&first, &second, &observer(3, &[(0, 0)])]),
            [cut()]
        );
    }
}
