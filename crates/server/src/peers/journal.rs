//! Which events of the links get a log line.
//!
//! Nodes dial several times a second, so a lasting fault would fill the log. Each fault gets one line that
//! says what to do, and another only if it returns after a quiet minute.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kvorum_base::NodeId;

/// A connection error that has not recurred for this long is forgotten, so that it is logged again.
const QUIET: Duration = Duration::from_secs(60);
/// The most connection errors that are remembered. Further ones are not logged, since a stranger can cause
/// any number of distinct errors by claiming other ids.
const FAULTS_MAX: usize = 256;
/// The window in which the failures of connections to one peer are counted.
const WINDOW: Duration = Duration::from_secs(10);
/// This many closed connections to a peer within `WINDOW` are a fault. A restart of the peer closes two.
const ENDS_MAX: u32 = 10;
/// If a peer replaces a live connection this often within `WINDOW`, two processes are using its node id. A
/// rebooted peer causes only two replacements, one for each of its two connections.
const REPLACEMENTS_MAX: u32 = 5;

/// The reason given for closing a connection when the same peer opens a new one.
pub(super) const REPLACED: &str = "replaced by a new connection";

/// The recent failures of connections to peers, remembered so that repeats do not flood the log.
#[derive(Debug, Default)]
pub(super) struct Journal {
    /// When each handshake error last occurred, keyed by the dialled node (if any) and the error's text.
    faults: BTreeMap<(Option<NodeId>, String), Instant>,
    ends: BTreeMap<NodeId, Ends>,
}

/// Counts of the connections to one peer that have closed recently.
#[derive(Debug)]
struct Ends {
    /// The end of the time window in which the closed connections are counted.
    until: Instant,
    all: u32,
    replaced: u32,
}

impl Ends {
    fn are_too_many(&self) -> bool {
        self.all >= ENDS_MAX || self.replaced >= REPLACEMENTS_MAX
    }
}

impl Journal {
    /// Records a failed handshake. Returns true if it should be logged.
    pub(super) fn is_news(&mut self, dialled: Option<NodeId>, text: &str, now: Instant) -> bool {
        self.faults.retain(|_, last| now < *last + QUIET);
        let key = (dialled, text.to_owned());
        let has_room = self.faults.len() < FAULTS_MAX || self.faults.contains_key(&key);
        has_room && self.faults.insert(key, now).is_none()
    }

    /// Records a new connection to `node`. Returns whether to log it, which is false while connections to
    /// that node keep dropping.
    pub(super) fn link_up(&mut self, node: NodeId, now: Instant) -> bool {
        let is_steady = self.is_steady(node, now);
        if is_steady {
            self.faults.retain(|(dialled, _), _| *dialled != Some(node));
        }
        is_steady
    }

    /// Records a closed connection to `node`. Returns a warning, once, if its connections keep closing.
    pub(super) fn link_down(&mut self, node: NodeId, reason: &str, now: Instant) -> Option<String> {
        self.ends.retain(|_, ends| now < ends.until);
        let ends = self.ends.entry(node).or_insert(Ends {
            until: now + WINDOW,
            all: 0,
            replaced: 0,
        });
        let is_reported = ends.are_too_many();
        if !is_reported {
            ends.all += 1;
            ends.replaced += u32::from(reason == REPLACED);
        }
        if !ends.are_too_many() {
            return None;
        }
        ends.until = now + QUIET;
        (!is_reported).then(|| match ends.replaced > REPLACEMENTS_MAX / 2 {
            true => format!(
                "Two processes connect as node {node}: one of them runs from a copy of its directory. Stop \
                 the copy."
            ),
            false => format!(
                "The links to node {node} keep breaking ({reason}). Read its log, and check that no second \
                 process runs from a copy of this node's directory."
            ),
        })
    }

    /// Returns true unless the links to `node` are flapping, in which case single events are not logged.
    pub(super) fn is_steady(&self, node: NodeId, now: Instant) -> bool {
        let ends = self.ends.get(&node);
        !ends.is_some_and(|ends| now < ends.until && ends.are_too_many())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);

    #[test]
    fn a_lasting_fault_gets_one_line_and_another_when_it_returns() {
        let (mut journal, begin) = (Journal::default(), Instant::now());
        let at = |second| begin + Duration::from_secs(second);
        let seconds = (0..1000).chain(2000..2100);
        let lines = seconds
            .clone()
            .filter(|second| journal.is_news(None, "removed", at(*second)));
        assert_eq!(lines.collect::<Vec<_>>(), [0, 2000]);
        let lines =
            seconds.filter(|second| journal.link_down(NODE, REPLACED, at(*second)).is_some());
        assert_eq!(lines.collect::<Vec<_>>(), [4, 2004]);
        assert!(!journal.link_up(NODE, at(2100)));
        assert!(journal.link_up(NODE, at(2200)));
    }

    #[test]
    fn every_restart_is_logged_and_none_is_a_duplicate() {
        let (mut journal, begin) = (Journal::default(), Instant::now());
        for restart in 0..20 {
            let now = begin + Duration::from_secs(6 * restart);
            assert_eq!(journal.link_down(NODE, REPLACED, now), None);
            assert_eq!(journal.link_down(NODE, REPLACED, now), None);
            assert!(journal.is_news(Some(NODE), "refused", now));
            assert!(journal.link_up(NODE, now));
        }
    }

    #[test]
    fn strangers_fill_neither_the_log_nor_the_memory() {
        let (mut journal, now) = (Journal::default(), Instant::now());
        let lines = (0..1000).filter(|id| journal.is_news(None, &id.to_string(), now));
        assert_eq!(lines.count(), FAULTS_MAX);
    }
}
