//! Which node the Sentinel ports name as the master.
//!
//! Any healthy node is a correct answer, so there is no election. Each node tells the others since when it
//! has been healthy, and each names the one that has been so for longest. Nodes that hear each other agree,
//! and a node that comes back moves no client.
//!
//! A node names another master only if a majority no longer votes for the old one. Otherwise:
//!
//! 1. A node is being cut off. It misses the master first, and the third node a moment later.
//! 2. In between it counts as healthy, and announces itself.
//! 3. Its subscribers leave a healthy master for a node that cannot serve.
//!
//! A healthy master keeps its role until it steps down, and it does that only for a lasting claim. Otherwise:
//!
//! 1. The master is cut off. Until it notices, its hellos wait in the sockets.
//! 2. The others name a new master. The partition heals, and the old hellos arrive.
//! 3. Until its next hello the old master seems healthy for longest, and all clients move there and back.

pub(crate) mod commands;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::NodeId;

pub(crate) const SWITCH_MASTER: &str = "+switch-master";

type Endpoint = (String, u16);

#[derive(Clone, Debug)]
pub struct SentinelConfig {
    /// The master name that clients ask for.
    pub name: String,
    pub node: NodeId,
    /// The address of this node's port that presents the whole cluster as a standalone Redis.
    pub redis: Endpoint,
    pub sentinel: Endpoint,
}

/// A node's health, which decides whether the Sentinels may name it as master.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Health {
    Healthy,
    /// The node serves, but will not for long. It is named as master only if no other node is healthy.
    Leaving,
    /// The node reaches too few other nodes to serve.
    CutOff,
}

/// A node's view of the cluster's health, as input for its Sentinel.
#[derive(Clone, Debug)]
pub struct Observation {
    pub health: Health,
    /// The other members, each with the milliseconds since its last message.
    pub silent_ms: BTreeMap<NodeId, u64>,
    /// The nodes with data, of which a majority must agree to a switch of master.
    pub voters: BTreeSet<NodeId>,
    /// The milliseconds of silence after which a node counts as down.
    pub down_after_ms: u64,
}

/// The message in which a node's Sentinel announces its health, addresses and vote to the others.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Hello {
    node: NodeId,
    healthy_since_ms: Option<u64>,
    /// The node that the sender would name as master.
    vote: Option<NodeId>,
    redis: Endpoint,
    sentinel: Endpoint,
}

impl Hello {
    fn id(&self) -> String {
        format!("{:040x}", self.node.0)
    }

    /// Parses another Sentinel's announcement. Fields that a later version appends are ignored.
    fn parse(text: &[u8]) -> Option<Self> {
        let mut words = std::str::from_utf8(text).ok()?.split(' ');
        Some(Self {
            node: NodeId(words.next()?.parse().ok()?),
            healthy_since_ms: words.next()?.parse().ok(),
            redis: (words.next()?.to_owned(), words.next()?.parse().ok()?),
            sentinel: (words.next()?.to_owned(), words.next()?.parse().ok()?),
            vote: words.next().and_then(|word| word.parse().ok()).map(NodeId),
        })
    }
}

#[derive(Debug)]
pub(crate) struct Sentinel {
    name: String,
    own: Hello,
    /// Each other node's last Sentinel announcement, and when it arrived or the node was last seen down.
    others: BTreeMap<NodeId, (Hello, u64)>,
    /// The other nodes that have announced a Sentinel and are not down.
    up: Vec<NodeId>,
    master: Hello,
    seen: Observation,
    seen_at_ms: u64,
    /// The last time at which no other node had been healthy for longer, so this one was the best master.
    eldest_at_ms: u64,
    /// The last time at which this node could reach enough other nodes to serve.
    connected_at_ms: u64,
}

/// How long another Sentinel's announcement stays valid, in case its node restarts without a Sentinel port.
/// Congested connections drop announcements, so this is much longer than the timeout of a silent node.
const HELLO_KEEP_MS: u64 = 10_000;

/// A node counts towards a majority if it was heard within `down_after_ms` divided by this.
const FRESH_DIVISOR: u64 = 4;

impl Sentinel {
    pub(crate) fn new(config: SentinelConfig) -> Self {
        let own = Hello {
            node: config.node,
            healthy_since_ms: None,
            vote: None,
            redis: config.redis,
            sentinel: config.sentinel,
        };
        Self {
            name: config.name,
            master: own.clone(),
            own,
            others: BTreeMap::new(),
            up: Vec::new(),
            seen: Observation {
                health: Health::Healthy,
                silent_ms: BTreeMap::new(),
                voters: BTreeSet::new(),
                down_after_ms: 0,
            },
            seen_at_ms: 0,
            eldest_at_ms: 0,
            connected_at_ms: 0,
        }
    }

    pub(crate) fn hello(&self) -> String {
        let own = &self.own;
        let since = own
            .healthy_since_ms
            .map_or("-".to_owned(), |ms| ms.to_string());
        let vote = own.vote.map_or("-".to_owned(), |node| node.0.to_string());
        let (redis, sentinel) = (words_of(&own.redis), words_of(&own.sentinel));
        format!("{} {since} {redis} {sentinel} {vote}", own.node.0)
    }

    pub(crate) fn receive(&mut self, text: &[u8], now_ms: u64) {
        if let Some(hello) = Hello::parse(text) {
            self.others.insert(hello.node, (hello, now_ms));
        }
    }

    /// Chooses the master again. Returns the channels and texts of the events to publish.
    pub(crate) fn observe(
        &mut self,
        seen: Observation,
        now_ms: u64,
    ) -> Vec<(&'static str, String)> {
        let old = words_of(&self.master.redis);
        self.choose(seen, now_ms);
        let (name, new) = (&self.name, words_of(&self.master.redis));
        let mut events = Vec::new();
        if old != new {
            // node-redis listens only for `+sdown`.
            events.push(("+sdown", format!("master {name} {old}")));
            events.push((SWITCH_MASTER, format!("{name} {old} {new}")));
        }
        let up: Vec<_> = self
            .others()
            .filter(|other| !self.is_down(other.node))
            .collect();
        for other in up.iter().filter(|other| !self.up.contains(&other.node)) {
            let (id, at) = (other.id(), words_of(&other.sentinel));
            events.push(("+sentinel", format!("sentinel {id} {at} @ {name} {new}")));
        }
        self.up = up.iter().map(|other| other.node).collect();
        events
    }

    fn choose(&mut self, seen: Observation, now_ms: u64) {
        // If this process was frozen beyond the down timeout, the other nodes have declared it down.
        let was_frozen = now_ms.saturating_sub(self.seen_at_ms) > seen.down_after_ms;
        let since_ms = self
            .own
            .healthy_since_ms
            .filter(|_| !was_frozen)
            .unwrap_or(now_ms);
        self.own.healthy_since_ms = (seen.health == Health::Healthy).then_some(since_ms);
        (self.seen, self.seen_at_ms) = (seen, now_ms);
        if !self.is_cut_off() {
            self.connected_at_ms = now_ms;
        }
        self.others
            .retain(|node, _| self.seen.silent_ms.contains_key(node));
        for (node, (hello, heard_ms)) in &mut self.others {
            if self.seen.silent_ms[node] > self.seen.down_after_ms {
                // When this silent node reconnects, it will count as up before its vote arrives. Until the
                // vote does arrive, assume that the node votes for the current master.
                (hello.healthy_since_ms, hello.vote) = (None, Some(self.master.node));
                *heard_ms = now_ms;
            } else if now_ms.saturating_sub(*heard_ms) > HELLO_KEEP_MS {
                (hello.healthy_since_ms, hello.vote) = (None, None);
            }
        }

        let healthy = self
            .others()
            .chain([&self.own])
            .filter(|node| node.healthy_since_ms.is_some());
        let eldest = healthy.min_by_key(|node| (node.healthy_since_ms, node.node));
        let eldest = eldest.unwrap_or(&self.own).clone();
        if eldest.node == self.own.node {
            self.eldest_at_ms = now_ms;
        }
        let next = self.master_that_stays(now_ms).cloned().unwrap_or(eldest);
        self.own.vote = Some(next.node);
        // Replacing the master needs a majority, unless the master is this node, as it is at startup.
        let is_free = [next.node, self.own.node].contains(&self.master.node);
        if !self.is_cut_off() && (is_free || self.has_majority_against_master()) {
            self.master = next;
        }
    }

    /// Returns the current master, or `None` if it is unhealthy or steps down for a node that has been
    /// healthy for longer. As master, this node steps down at once if it has only just become healthy.
    fn master_that_stays(&self, now_ms: u64) -> Option<&Hello> {
        if self.master.node != self.own.node {
            let (master, _) = self.others.get(&self.master.node)?;
            let stays = master.healthy_since_ms.is_some() && master.vote == Some(master.node);
            return stays.then_some(master);
        }
        let is_recent = |ms: u64| now_ms.saturating_sub(ms) < self.seen.down_after_ms;
        (!is_recent(self.own.healthy_since_ms?) && is_recent(self.eldest_at_ms))
            .then_some(&self.own)
    }

    /// Returns true if this node has been cut off so long that the other Sentinels have chosen another
    /// master. Until then, a client that this node turns away would be directed back here. A client that uses
    /// the rueidis library would then hang on its unanswered writes.
    pub(crate) fn is_given_up(&self) -> bool {
        self.seen_at_ms.saturating_sub(self.connected_at_ms) > self.seen.down_after_ms / 2
    }

    /// Returns true if a majority of voters were heard from recently and do not vote for the current master.
    fn has_majority_against_master(&self) -> bool {
        let agrees = |node: &&NodeId| {
            let silent_ms = self.seen.silent_ms.get(node).copied().unwrap_or(0);
            let vote = self.others.get(node).and_then(|(hello, _)| hello.vote);
            silent_ms <= self.seen.down_after_ms / FRESH_DIVISOR && vote != Some(self.master.node)
        };
        2 * self.seen.voters.iter().filter(agrees).count() > self.seen.voters.len()
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.seen.health == Health::CutOff
    }

    fn others(&self) -> impl Iterator<Item = &Hello> {
        self.others.values().map(|(hello, _)| hello)
    }

    fn is_down(&self, node: NodeId) -> bool {
        self.seen
            .silent_ms
            .get(&node)
            .is_some_and(|ms| *ms > self.seen.down_after_ms)
    }
}

fn words_of(endpoint: &Endpoint) -> String {
    let (host, port) = endpoint;
    format!("{host} {port}")
}
