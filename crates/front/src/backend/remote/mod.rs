//! Links: the back end in other processes. A link is a connection to a node's port for cluster clients.
//!
//! All clients share a few links to each node. A link speaks one version of the protocol, so that replies are
//! passed on as they are. Nothing that belongs to a connection is sent over one: no MULTI, WATCH or SELECT.
//!
//! A request's number is its position on the link. On a numbered link each answer starts with that number,
//! and comes when it is ready. Other links are answered in order ([`wire`] has both handshakes). Long reads
//! have links of their own ([`Way`]), since a reply of many megabytes delays all later ones on its socket.
//!
//! When a link breaks, byte counts show which requests are in doubt: a request whose last byte the socket did
//! not accept has not run.
//!
//! A front end that proves the cluster's secret gets a numbered link. A router without the secret has only
//! the password.

mod distance;
pub(crate) mod leaders;
pub(crate) mod life;
pub(crate) mod link;
pub(crate) mod map;
pub(crate) mod texts;
mod time;
pub(crate) mod wire;

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};
use std::sync::Arc;

use kvorum_base::Slot;
use kvorum_kv::Point;
use kvorum_resp::Version;

use crate::backend::Shard;
use crate::config::Config;
use crate::env::Env;
use crate::event::{Effect, LinkId};
use crate::limits::{LINK_DOUBT_TICKS, MAP_TICKS_MAX, MAP_TICKS_MIN, NODES_MAX};
use crate::receipt::Led;
use leaders::Shards;
use link::{Awaited, Link, State, Way};
use map::{Map, NodeAt, parse_slots};
use time::TimeBounds;

/// The number of connections on which a router subscribes to pub/sub: it needs a second to move to another
/// node. The higher indexes belong to the nodes, each of which has one connection per `Way` (class of
/// requests) and RESP version.
pub(crate) const SUBSCRIPTION_LINKS: u32 = 2;
const LINKS_PER_NODE: u32 = 10;

/// A front end has one connection to each node for each class of requests and RESP version.
pub(crate) type LinkKind = (Way, Version);
/// The kind of link that is always kept open to each node, and that carries only quick requests.
const MAIN: LinkKind = (Way::Quick, Version::Resp2);

#[derive(Debug)]
struct Node {
    address: String,
    /// True for a replica port or a former member. The front end connects to it only when a request needs it.
    is_optional: bool,
    /// True for a seed address that is not in the cluster's member list. It may be another name of a member.
    is_alias: bool,
}

/// The state of a front end's connections to one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeStatus {
    pub address: String,
    pub links_up: usize,
    /// The number of unanswered requests on the connections to this node.
    pub unanswered: usize,
}

#[derive(Default, Debug)]
pub(crate) struct Remote {
    nodes: Vec<Node>,
    /// The node that runs in this process, if any. The front end needs no connection to it.
    pub(crate) own: Option<NodeAt>,
    /// The groups that this process's node leads, once it has reported them.
    pub(crate) own_led: Option<Vec<Led>>,
    /// True once a non-cluster client has needed routing. Until then a node opens no links to other nodes.
    pub(crate) are_needed: bool,
    /// True once any link has been up. A router has then received the ACL users.
    pub(crate) was_reached: bool,
    /// True if an ACL change has replaced the password that this process was started with.
    pub(crate) is_password_outdated: bool,
    /// This process's free memory for replies, if it is so low that the nodes must know it.
    pub(crate) headroom: Option<usize>,
    /// For each host name, the IP address at which a node last reached it, in case DNS is outdated.
    pub(crate) ips: BTreeMap<String, String>,
    links: Vec<Link>,
    /// The pending connection attempts, and (`touched`) the links that may have output.
    dials: Vec<Effect>,
    touched: Vec<u32>,
    pub(crate) map: Map,
    /// A cache of the group of each slot, built on demand from the groups that the nodes lead.
    shards: OnceCell<Arc<Shards>>,
    /// True on a front thread if its event loop has a far node.
    is_loop_far: bool,
    /// The last applied log entry that each shard has reported. This is cleared when a connection breaks,
    /// since the cluster may have been recreated meanwhile with the same group ids.
    pub(crate) points: BTreeMap<Shard, Point>,
    pub(crate) time: TimeBounds,
    /// When the slot map was last requested, and the link on which that request is unanswered.
    map_requested_tick: u64,
    map_requested_at: Option<u32>,
    is_map_wanted: bool,
    /// Round-robin counters: for the node to request the slot map from, and for the replica to read from.
    map_turn: usize,
    replica_turn: usize,
}

fn index_of(node: NodeAt, kind: LinkKind) -> u32 {
    let (way, version) = kind;
    SUBSCRIPTION_LINKS
        + u32::from(node.0) * LINKS_PER_NODE
        + 2 * way as u32
        + u32::from(version == Version::Resp3)
}

impl Remote {
    pub(crate) fn new(config: &Config) -> Self {
        let mut nodes = Self::default();
        for _ in 0..SUBSCRIPTION_LINKS {
            nodes.add_link(NodeAt::default(), Way::Quick, Version::Resp3);
        }
        nodes.learn(config.own_address.as_deref(), &config.seeds);
        nodes.are_needed = nodes.own.is_none();
        nodes
    }

    pub(crate) fn learn(&mut self, own: Option<&str>, all: &[String]) {
        for address in all {
            self.node_at(address, false);
        }
        for node in &mut self.nodes {
            node.is_optional = !all.contains(&node.address);
        }
        self.own = own.map(|own| self.node_at(own, false));
        self.forget_shards();
        self.want_map();
    }

    /// Adopts the addresses of all cluster members, which a node has pushed to this router.
    fn learn_members(&mut self, members: &[String], seeds: &[String]) {
        self.learn(None, &[members, seeds].concat());
        for node in &mut self.nodes {
            node.is_alias = !members.contains(&node.address);
        }
    }

    pub(crate) fn learn_ip(&mut self, host: &str, ip: &str) {
        if self.ips.len() >= NODES_MAX {
            self.ips.pop_first();
        }
        self.ips.insert(host.to_owned(), ip.to_owned());
    }

    fn add_link(&mut self, node: NodeAt, way: Way, version: Version) {
        let mut link = Link {
            node,
            way,
            version,
            reason: "it was not asked yet".to_owned(),
            ..Link::default()
        };
        link.id.index = self.links.len() as u32;
        self.links.push(link);
    }

    /// Returns the node at an address, and adds it if it is new. Returns the first node if the list is full.
    pub(crate) fn node_at(&mut self, address: &str, is_optional: bool) -> NodeAt {
        let known = self.nodes.iter().position(|node| node.address == address);
        if known.is_some() || self.nodes.len() >= NODES_MAX {
            return NodeAt(known.unwrap_or(0) as u16);
        }
        let (node, address) = (NodeAt(self.nodes.len() as u16), address.to_owned());
        self.nodes.push(Node {
            address,
            is_optional,
            is_alias: false,
        });
        for way in [
            Way::Quick,
            Way::Long,
            Way::Keys,
            Way::AllKeys,
            Way::Admission,
        ] {
            self.add_link(node, way, Version::Resp2);
            self.add_link(node, way, Version::Resp3);
        }
        node
    }

    fn address(&self, index: u32) -> &str {
        self.address_of(self[index].node)
    }

    pub(crate) fn is_optional(&self, link: &Link) -> bool {
        self.nodes[usize::from(link.node.0)].is_optional
    }

    /// Returns the always-open connection for quick requests to each other node.
    fn main_links(&self) -> impl Iterator<Item = &Link> {
        let links = self
            .links
            .iter()
            .skip(SUBSCRIPTION_LINKS as usize)
            .step_by(LINKS_PER_NODE as usize);
        links.filter(|link| !self.is_optional(link) && Some(link.node) != self.own)
    }

    pub(crate) fn link(&mut self, id: LinkId) -> Option<&mut Link> {
        let link = self.links.get_mut(id.index as usize);
        link.filter(|link| link.id == id && link.state != State::Down)
    }

    /// Returns a connection to a node, and schedules its output for the end of this event-loop iteration.
    pub(crate) fn touch(&mut self, index: u32) -> &mut Link {
        if !std::mem::replace(&mut self[index].is_touched, true) {
            self.touched.push(index);
        }
        &mut self[index]
    }

    /// Like [`Self::touch`], but returns `None` unless this link is still up.
    pub(crate) fn touch_if_up(&mut self, id: LinkId) -> Option<&mut Link> {
        self.link(id)?.is_up().then(|| self.touch(id.index))
    }

    /// Sends PING, so that a node which has failed is noticed by its silence.
    pub(crate) fn ping(&mut self, index: u32, now_tick: u64) {
        let link = self.touch(index);
        link.put_text(&["PING"], Awaited::Nobody, now_tick);
    }

    pub(crate) fn maybe_dial(&mut self, index: u32, now_tick: u64) {
        if self[index].may_dial(now_tick) {
            self[index].id.generation += 1;
            self[index].state = State::Dialling;
            let (link, address) = (self[index].id, self.address(index).to_owned());
            self.dials.push(Effect::Dial { link, address });
        }
    }

    /// Returns the node for a slot's request: its owner if known, or else any node, which can redirect.
    pub(crate) fn node_for(&self, slot: Slot) -> Result<NodeAt, String> {
        let any = || Some(self.main_links().find(|link| link.is_up())?.node);
        let node = self.map.owner(slot).or(self.own).or_else(any);
        node.ok_or_else(|| {
            format!(
                "CLUSTERDOWN no node of the cluster can be reached: {}",
                self.trouble().unwrap_or_default()
            )
        })
    }

    /// If no link is up, returns the reason for each node.
    pub(crate) fn trouble(&self) -> Option<String> {
        let tried = self.main_links().filter(|link| !link.reason.is_empty());
        let reasons = tried.map(|link| format!("{}: {}", self.address(link.id.index), link.reason));
        (!self.links.iter().any(Link::is_up)).then(|| reasons.collect::<Vec<_>>().join("; "))
    }

    pub(crate) fn failed_links(&self) -> Vec<&str> {
        let failed = self.main_links().filter(|link| link.failures > 0);
        failed.map(|link| self.address(link.id.index)).collect()
    }

    /// Returns the other nodes, except those whose link has failed or is silent.
    pub(crate) fn reachable_nodes(&self, now_tick: u64) -> Vec<NodeAt> {
        let is_there =
            |link: &&Link| link.failures == 0 && !link.is_silent(now_tick, LINK_DOUBT_TICKS);
        let there = self.main_links().filter(is_there);
        there
            .map(|link| link.node)
            .filter(|node| !self.nodes[usize::from(node.0)].is_alias)
            .collect()
    }

    /// Yields the addresses of the other nodes, except those that accept no connection. Those count too
    /// unless they are a minority, since it may be this process that is cut off.
    pub(crate) fn existing_nodes(&self) -> impl Iterator<Item = &str> {
        let links =
            || (self.main_links()).filter(|link| !self.nodes[usize::from(link.node.0)].is_alias);
        let unreachable = links().filter(|link| link.is_unreachable).count();
        let is_cut_off = 2 * unreachable >= links().count() + usize::from(self.own.is_some());
        let existing = links().filter(move |link| is_cut_off || !link.is_unreachable);
        existing.map(|link| self.address_of(link.node))
    }

    pub(crate) fn address_of(&self, node: NodeAt) -> &str {
        &self.nodes[usize::from(node.0)].address
    }

    /// Returns a link to a node that is up or connecting. `Err` says why there is none now.
    pub(crate) fn link_to(
        &mut self,
        node: NodeAt,
        kind: LinkKind,
        now_tick: u64,
    ) -> Result<LinkId, String> {
        let index = index_of(node, kind);
        self.maybe_dial(index, now_tick);
        let (link @ Link { reason, .. }, address) = (&self[index], self.address(index));
        match link.state {
            State::Down => Err(format!("CLUSTERDOWN {address} cannot be reached: {reason}")),
            _ => Ok(link.id),
        }
    }

    /// Picks a connection to a replica of the slot, round-robin, skipping any that is down, full or silent.
    /// The replica's reads are not stale, since it gets a ReadIndex from its primary.
    pub(crate) fn replica_link(
        &mut self,
        slot: Slot,
        kind: LinkKind,

        now_tick: u64,
    ) -> Option<LinkId> {
        for at in 0..self.map.replicas(slot).len() {
            // Start connecting to each replica now, so that later reads can use it.
            self.maybe_dial(index_of(self.map.replicas(slot)[at], kind), now_tick);
        }
        self.replica_turn = self.replica_turn.wrapping_add(1);
        let replicas = self.map.replicas(slot).iter();
        let links = replicas.map(|node| &self[index_of(*node, kind)]);
        let mut usable = links.filter_map(|link| link.is_usable(now_tick).then_some(link.id));
        usable.nth(self.replica_turn.checked_rem(usable.clone().count())?)
    }

    pub(crate) fn indexes(&self) -> std::ops::Range<u32> {
        0..self.links.len() as u32
    }

    /// Keeps a link open to every node and refreshes the slot map. Any node may be needed when another fails.
    pub(crate) fn keep_in_touch(&mut self, env: &Env) {
        let main = self.main_links().map(|link| link.id.index);
        for index in main.collect::<Vec<_>>() {
            self.maybe_dial(index, env.now_tick);
            self.maybe_probe(env, index);
        }
        self.is_map_wanted |= self.time.has_stepped(env);
        self.maybe_request_map(env);
    }

    /// Returns true if this connection is up, and its node owns the slot.
    pub(crate) fn serves(&self, id: LinkId, slot: Slot) -> bool {
        let link = &self[id.index];
        link.id == id && link.is_up() && self.map.owner(slot) == Some(link.node)
    }

    pub(crate) fn want_map(&mut self) {
        self.is_map_wanted = true;
    }

    /// Requests the slot map from some node, if that is due. A router requests the cluster's time as well.
    fn maybe_request_map(&mut self, env: &Env) {
        let now_tick = env.now_tick;
        let since = now_tick - self.map_requested_tick;
        let is_due = self.is_map_wanted && since >= MAP_TICKS_MIN || since >= MAP_TICKS_MAX;
        let is_asked = |index: u32| !self[index].is_silent(now_tick, LINK_DOUBT_TICKS);
        if !is_due || self.map_requested_at.is_some_and(is_asked) {
            return;
        }
        let Some(node) = self.usable_node(self.map_turn, now_tick) else {
            return;
        };
        let index = index_of(node, MAIN);
        let link = self.touch(index);
        if env.is_router() {
            let awaited = Awaited::Time(env.clocks_us);
            link.put_text(&["KVORUM.LINK", "TIME"], awaited, now_tick);
        }
        link.put_text(&["CLUSTER", "SLOTS"], Awaited::Map, now_tick);
        self.map_turn += 1;
        (self.map_requested_at, self.map_requested_tick) = (Some(index), now_tick);
        self.is_map_wanted = false;
    }

    /// Picks a responsive node, round-robin by `turn`.
    pub(crate) fn usable_node(&self, turn: usize, now_tick: u64) -> Option<NodeAt> {
        let usable = || self.main_links().filter(|link| link.is_usable(now_tick));
        Some(usable().nth(turn.checked_rem(usable().count())?)?.node)
    }

    /// Updates the slot map from a reply to CLUSTER SLOTS. Returns true if an owner has changed.
    fn receive_map(&mut self, reply: &[u8]) -> bool {
        self.map_requested_at = None;
        let Some(ranges) = parse_slots(reply) else {
            self.want_map();
            return false;
        };
        let (before, mut replicas) = (self.map.changes, Vec::new());
        for range in ranges {
            let node = self.node_at(&range.primary, false);
            self.map
                .record_range(range.run.0, range.run.1, node, self.map_requested_tick);
            let nodes = range.replicas.iter().map(|at| self.node_at(at, true));
            replicas.push((range.run, nodes.collect()));
        }
        self.map.replicas = replicas.into_iter().collect();
        self.map.changes != before
    }

    pub(crate) fn flush(&mut self, effects: &mut Vec<Effect>) {
        effects.append(&mut self.dials);
        for index in self.touched.drain(..) {
            let link = &mut self.links[index as usize];
            link.is_touched = false;
            if !link.out.is_empty() {
                effects.push(Effect::LinkOutput(link.id));
            }
        }
    }

    /// Returns the status of each other node. Omits addresses, such as replica ports, that were never needed.
    pub(crate) fn status(&self) -> Vec<NodeStatus> {
        let links = self.links[SUBSCRIPTION_LINKS as usize..].chunks(LINKS_PER_NODE as usize);
        let all = self.nodes.iter().zip(links);
        all.filter(|(_, links)| Some(links[0].node) != self.own)
            .filter(|(node, links)| {
                !node.is_optional || links.iter().any(|link| link.id.generation > 0)
            })
            .map(|(node, links)| NodeStatus {
                address: node.address.clone(),
                links_up: links.iter().filter(|link| link.is_up()).count(),
                unanswered: links.iter().map(|link| link.sent.len).sum(),
            })
            .collect()
    }

    /// Returns the client address of this process's node. A router has none.
    pub(crate) fn own_address(&self) -> Option<&str> {
        Some(self.address_of(self.own?))
    }
}

impl Index<u32> for Remote {
    type Output = Link;

    fn index(&self, index: u32) -> &Link {
        &self.links[index as usize]
    }
}

impl IndexMut<u32> for Remote {
    fn index_mut(&mut self, index: u32) -> &mut Link {
        &mut self.links[index as usize]
    }
}
