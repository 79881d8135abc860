//! Which node serves which slot, as far as known.
//!
//! The map is only a cache: a wrong entry costs a redirect. It comes from CLUSTER SLOTS, which any node
//! answers, and from every redirect. A redirect that arrived after CLUSTER SLOTS was sent overrides its
//! reply.

use std::collections::BTreeMap;

use kvorum_base::Slot;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_resp::answer::Elements;
use kvorum_resp::covered::read_run;

use crate::config::address;

/// A node's index in the list of nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) struct NodeAt(pub(crate) u16);

#[derive(Debug)]
pub(crate) struct Map {
    /// The owner of each slot. Every request reads this, so it is kept small.
    owners: Vec<Option<NodeAt>>,
    /// For each slot, the tick of the last redirect that named its owner; 0 if there was none.
    redirect_ticks: Vec<u64>,
    /// The replica nodes of each contiguous slot range (first and last slot), from the last CLUSTER SLOTS.
    pub(super) replicas: BTreeMap<(u16, u16), Vec<NodeAt>>,
    pub(crate) changes: u64,
}

impl Default for Map {
    fn default() -> Self {
        Self {
            owners: vec![None; SLOT_COUNT.into()],
            redirect_ticks: vec![0; SLOT_COUNT.into()],
            replicas: BTreeMap::new(),
            changes: 0,
        }
    }
}

impl Map {
    pub(crate) fn owner(&self, slot: Slot) -> Option<NodeAt> {
        self.owners[usize::from(slot.get())]
    }

    pub(crate) fn redirected(&mut self, slot: Slot, node: NodeAt, now_tick: u64) {
        let at = usize::from(slot.get());
        self.changes += u64::from(self.owners[at].replace(node) != Some(node));
        self.redirect_ticks[at] = now_tick;
    }

    /// Records `node` as the owner of the slots `first..=last`, from a CLUSTER SLOTS sent at `asked_tick`.
    /// Skips the slots for which a newer MOVED has arrived.
    pub(crate) fn record_range(&mut self, first: u16, last: u16, node: NodeAt, asked_tick: u64) {
        for at in usize::from(first)..=usize::from(last) {
            if self.redirect_ticks[at] < asked_tick {
                self.changes += u64::from(self.owners[at].replace(node) != Some(node));
            }
        }
    }

    pub(crate) fn replicas(&self, slot: Slot) -> &[NodeAt] {
        match self.replicas.range(..=(slot.get(), u16::MAX)).next_back() {
            Some(((_, last), nodes)) if slot.get() <= *last => nodes,
            _ => &[],
        }
    }

    /// Returns the first slot of the CLUSTER SLOTS range that contains `slot`. Each range lies in one shard.
    pub(crate) fn run_of(&self, slot: Slot) -> Option<u16> {
        let ((first, last), _) = self.replicas.range(..=(slot.get(), u16::MAX)).next_back()?;
        (slot.get() <= *last).then_some(*first)
    }

    pub(crate) fn known(&self) -> usize {
        self.owners.iter().flatten().count()
    }
}

/// One range of slots in a reply to CLUSTER SLOTS, with the nodes that serve it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Range {
    pub(crate) run: (u16, u16),
    /// The primary's client address: `host:port`.
    pub(crate) primary: String,
    /// The replicas' client addresses.
    pub(crate) replicas: Vec<String>,
}

/// Parses a reply to CLUSTER SLOTS; `None` if it is malformed.
#[must_use]
pub(crate) fn parse_slots(reply: &[u8]) -> Option<Vec<Range>> {
    let mut elements = Elements::new(reply);
    let mut ranges = Vec::new();
    for _ in 0..elements.array()? {
        let mut range = Elements::new(elements.raw()?);
        let len = range.array().filter(|len| *len >= 3)?;
        let run = read_run(&mut range)?;
        let primary = endpoint(range.raw()?)?;
        let replicas = (3..len).map(|_| endpoint(range.raw()?));
        let replicas = replicas.collect::<Option<Vec<String>>>()?;

        ranges.push(Range {
            run,
            primary,
            replicas,
        });
    }
    Some(ranges)
}

/// Parses a node's entry in CLUSTER SLOTS into `host:port`.
fn endpoint(element: &[u8]) -> Option<String> {
    let mut parts = Elements::new(element);
    parts.array().filter(|len| *len >= 2)?;
    let host = std::str::from_utf8(parts.text()?).ok()?;
    let port = u16::try_from(parts.integer()?).ok()?;
    Some(address(host, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_map_is_read_from_a_reply() {
        let reply = b"*2\r\n*4\r\n:0\r\n:99\r\n*4\r\n$1\r\na\r\n:1\r\n$1\r\nx\r\n*0\r\n\
            *4\r\n$1\r\nb\r\n:2\r\n$1\r\ny\r\n*0\r\n\
            *3\r\n:100\r\n:16383\r\n*4\r\n$3\r\n::1\r\n:3\r\n$1\r\nz\r\n*0\r\n";
        let range = |run, primary: &str, replicas: &[&str]| Range {
            run,
            primary: primary.to_owned(),
            replicas: replicas.iter().map(|text| (*text).to_owned()).collect(),
        };
        let ranges = vec![
            range((0, 99), "a:1", &["b:2"]),
            range((100, 16383), "[::1]:3", &[]),
        ];
        assert_eq!(parse_slots(reply), Some(ranges));
        let no_replica = b"*1\r\n*4\r\n:0\r\n:9\r\n*2\r\n+a\r\n:1\r\n+b\r\n";
        assert_eq!(parse_slots(no_replica), None);
        assert_eq!(parse_slots(b"-ERR no\r\n"), None);
        assert_eq!(
            parse_slots(b"*1\r\n*3\r\n:0\r\n:16384\r\n*2\r\n+a\r\n:1\r\n"),
            None
        );
    }

    #[test]
    fn replicas_are_those_of_the_last_map() {
        let mut map = Map::default();
        let runs = vec![
            ((20, 29), vec![NodeAt(1)]),
            ((0, 9), vec![NodeAt(2), NodeAt(3)]),
        ];
        map.replicas.extend(runs);
        for (slot, nodes) in [
            (0, &[NodeAt(2), NodeAt(3)][..]),
            (9, &[NodeAt(2), NodeAt(3)]),
            (10, &[]),
            (20, &[NodeAt(1)]),
            (30, &[]),
        ] {
            assert_eq!(map.replicas(Slot(slot)), nodes, "{slot}");
        }
        map.replicas.clear();
        assert!(map.replicas(Slot(0)).is_empty());
    }

    #[test]
    fn a_redirect_is_newer_than_a_map_that_was_asked_for_before_it() {
        let (a, b) = (NodeAt(0), NodeAt(1));
        let mut map = Map::default();
        map.record_range(0, 10, a, 5);
        map.redirected(Slot(3), b, 7);
        map.record_range(0, 16383, a, 7);
        assert_eq!(map.owner(Slot(3)), Some(b));
        assert_eq!(map.owner(Slot(4)), Some(a));
        map.record_range(0, 10, a, 8);
        assert_eq!(map.owner(Slot(3)), Some(a));
        assert_eq!(map.changes, 16383 + 1 + 1 + 1);
    }
}
