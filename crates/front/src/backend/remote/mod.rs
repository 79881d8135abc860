//! Links: the back end in other processes. A link is a connection to a node's port for cluster clients.
//!
//! All clients share a few links to each node. A link speaks one version of the protocol, so that replies are
//! passed on as they are. Nothing that belongs to a connection is sent over one: no MULTI, WATCH or SELECT.
//!
//! A request's number is its place on the link. On a numbered link each answer says that number first, and
//! comes when it is ready. Other links are answered in order ([`wire`] has both greetings). Long reads have
//! links of their own ([`Way`]), since a reply of many megabytes holds up what is behind it on any socket.
//!
//! What is in doubt when a link breaks is told by counting bytes: a request whose last byte the socket did
//! not take was not run.
//!
//! Links use the port for cluster clients and not the peers' port, because a node of the first release drops
//! a whole peer frame for one unknown message. A front end that proves the cluster's secret gets a numbered
//! link. A link to a node of the first release, or from a router without the secret, has only the password.

mod distance;
mod leaders;
pub(crate) mod life;
pub(crate) mod link;
pub(crate) mod map;
pub(crate) mod texts;
mod time;
pub(crate) mod wire;

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};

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

/// The first link is that over which a router listens. Each node has one for each way and version behind it.
pub(crate) const SUBSCRIPTION_LINK: u32 = 0;
const LINKS_PER_NODE: u32 = 6;
/// The link that is always there, and on which an answer is soon to come.
const MAIN: (Way, Version) = (Way::Quick, Version::Resp2);

#[derive(Debug)]
struct Node {
    address: String,
    /// It is a port for replicas, or no member any more: it is dialled only for a request.
    is_optional: bool,
    /// It is a seed that the cluster knows by another address, if at all.
    is_alias: bool,
}

/// A node as a front end sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeStatus {
    /// `host:port`.
    pub address: String,
    /// Links to it that are up.
    pub links_up: usize,
    /// Requests on them that have no reply yet.
    pub unanswered: usize,
}

/// The nodes that a front end knows, and its links to them.
#[derive(Default, Debug)]
pub(crate) struct Remote {
    nodes: Vec<Node>,
    /// The node of this process, to which there is no link.
    pub(crate) own: Option<NodeAt>,
    /// The groups that it leads, once it has said so.
    pub(crate) own_led: Option<Vec<Led>>,
    /// A node dials no other before its first one-Redis client.
    pub(crate) are_needed: bool,
    /// A link has been up, so a router has been told of the users.
    pub(crate) was_reached: bool,
    /// The catalog has replaced the password of this process.
    pub(crate) is_password_outdated: bool,
    /// A client wants to see what scripts call.
    pub(crate) wants_calls: bool,
    /// The headroom of this process, if it is so low that nodes must know it.
    pub(crate) headroom: Option<usize>,
    /// The IP address at which some node last had a link to each host. DNS may still have an older one.
    pub(crate) ips: BTreeMap<String, String>,
    links: Vec<Link>,
    /// Links that are to be dialled, and those that may have output.
    dials: Vec<Effect>,
    touched: Vec<u32>,
    pub(crate) map: Map,
    /// Derived from what the nodes lead, when it is needed.
    shards: OnceCell<Shards>,
    /// The point in the last reply of each shard. They end with any link: a rebuilt cluster repeats its ids.
    pub(crate) points: BTreeMap<Shard, Point>,
    pub(crate) time: TimeBounds,
    /// When the map was last asked for, and on which link the question is.
    map_asked_tick: u64,
    map_asked_at: Option<u32>,
    is_map_wanted: bool,
    /// Whose turn it is: to tell the map, and among the replicas of a slot.
    map_turn: usize,
    replica_turn: usize,
}

fn index_of(node: NodeAt, (way, version): (Way, Version)) -> u32 {
    1 + u32::from(node.0) * LINKS_PER_NODE + 2 * way as u32 + u32::from(version == Version::Resp3)
}

impl Remote {
    pub(crate) fn new(config: &Config) -> Self {
        let mut nodes = Self::default();
        nodes.add_link(NodeAt::default(), Way::Quick, Version::Resp3);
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

    /// A node has told this router of all nodes.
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

    /// The node at an address, which is noted if it is new. The first one if there are too many.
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
        for way in [Way::Quick, Way::Long, Way::Keys] {
            self.add_link(node, way, Version::Resp2);
            self.add_link(node, way, Version::Resp3);
        }
        node
    }

    fn address(&self, index: u32) -> &str {
        &self.nodes[usize::from(self[index].node.0)].address
    }

    pub(crate) fn is_optional(&self, link: &Link) -> bool {
        self.nodes[usize::from(link.node.0)].is_optional
    }

    /// The main link to each other node.
    fn main_links(&self) -> impl Iterator<Item = &Link> {
        let links = self.links.iter().skip(1).step_by(LINKS_PER_NODE as usize);
        links.filter(|link| !self.is_optional(link) && Some(link.node) != self.own)
    }

    /// A link, unless it has ended.
    pub(crate) fn link(&mut self, id: LinkId) -> Option<&mut Link> {
        let link = self.links.get_mut(id.index as usize);
        link.filter(|link| link.id == id && link.state != State::Down)
    }

    /// A link whose output is written at the end of this turn.
    pub(crate) fn touch(&mut self, index: u32) -> &mut Link {
        if !std::mem::replace(&mut self[index].is_touched, true) {
            self.touched.push(index);
        }
        &mut self[index]
    }

    /// Like [`Self::touch`], if this link is still up.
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

    /// The owner of a slot; where none is known, any node, which will know more.
    pub(crate) fn to_ask(&self, slot: Slot) -> Result<NodeAt, String> {
        let any = || Some(self.main_links().find(|link| link.is_up())?.node);
        let node = self.map.owner(slot).or(self.own).or_else(any);
        node.ok_or_else(|| {
            format!(
                "CLUSTERDOWN no node of the cluster can be reached: {}",
                self.trouble().unwrap_or_default()
            )
        })
    }

    /// Why each node cannot be asked, if none can.
    pub(crate) fn trouble(&self) -> Option<String> {
        let tried = self.main_links().filter(|link| !link.reason.is_empty());
        let reasons = tried.map(|link| format!("{}: {}", self.address(link.id.index), link.reason));
        (!self.links.iter().any(Link::is_up)).then(|| reasons.collect::<Vec<_>>().join("; "))
    }

    pub(crate) fn failed_links(&self) -> Vec<&str> {
        let failed = self.main_links().filter(|link| link.failures > 0);
        failed.map(|link| self.address(link.id.index)).collect()
    }

    /// The other nodes, except those that are known to be away.
    pub(crate) fn reachable_nodes(&self, now_tick: u64) -> Vec<NodeAt> {
        let is_there =
            |link: &&Link| link.failures == 0 && !link.is_silent(now_tick, LINK_DOUBT_TICKS);
        let there = self.main_links().filter(is_there);
        there
            .map(|link| link.node)
            .filter(|node| !self.nodes[usize::from(node.0)].is_alias)
            .collect()
    }

    /// A link to a node that is up or being made. `Err`: why there is none now.
    pub(crate) fn link_to(
        &mut self,
        node: NodeAt,
        kind: (Way, Version),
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

    /// The link to the next replica of the slot. A replica asks its primary before it answers, so its answer
    /// is as fresh. No read waits for one: a link that is not up, is full or says nothing is passed over.
    pub(crate) fn replica_link(
        &mut self,
        slot: Slot,
        kind: (Way, Version),

        now_tick: u64,
    ) -> Option<LinkId> {
        for at in 0..self.map.replicas(slot).len() {
            // For the reads to come.
            self.maybe_dial(index_of(self.map.replicas(slot)[at], kind), now_tick);
        }
        self.replica_turn = self.replica_turn.wrapping_add(1);
        let replicas = self.map.replicas(slot).iter();
        let links = replicas.map(|node| &self[index_of(*node, kind)]);
        let mut usable = links.filter_map(|link| link.is_usable(now_tick).then_some(link.id));
        usable.nth(self.replica_turn.checked_rem(usable.clone().count())?)
    }

    /// The places of all links.
    pub(crate) fn indexes(&self) -> std::ops::Range<u32> {
        0..self.links.len() as u32
    }

    /// Any node may know the map, or may be needed when another one is gone.
    pub(crate) fn keep_in_touch(&mut self, env: &Env) {
        let main = self.main_links().map(|link| link.id.index);
        for index in main.collect::<Vec<_>>() {
            self.maybe_dial(index, env.now_tick);
            self.maybe_probe(env, index);
        }
        self.is_map_wanted |= self.time.has_stepped(env);
        self.maybe_ask_map(env);
    }

    /// Whether a link is up and leads to the owner of a slot.
    pub(crate) fn serves(&self, id: LinkId, slot: Slot) -> bool {
        let link = &self[id.index];
        link.id == id && link.is_up() && self.map.owner(slot) == Some(link.node)
    }

    pub(crate) fn want_map(&mut self) {
        self.is_map_wanted = true;
    }

    /// Asks some node for the map, if that is due. A router asks for the time as well.
    fn maybe_ask_map(&mut self, env: &Env) {
        let now_tick = env.now_tick;
        let since = now_tick - self.map_asked_tick;
        let is_due = self.is_map_wanted && since >= MAP_TICKS_MIN || since >= MAP_TICKS_MAX;
        let is_asked = |index: u32| !self[index].is_silent(now_tick, LINK_DOUBT_TICKS);
        if !is_due || self.map_asked_at.is_some_and(is_asked) {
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
        (self.map_asked_at, self.map_asked_tick) = (Some(index), now_tick);
        self.is_map_wanted = false;
    }

    /// One of the nodes that answer: another one at each turn.
    pub(crate) fn usable_node(&self, turn: usize, now_tick: u64) -> Option<NodeAt> {
        let usable = || self.main_links().filter(|link| link.is_usable(now_tick));
        Some(usable().nth(turn.checked_rem(usable().count())?)?.node)
    }

    /// Takes in a reply to CLUSTER SLOTS; says whether an owner has changed.
    fn map_told(&mut self, reply: &[u8]) -> bool {
        self.map_asked_at = None;
        let Some(ranges) = parse_slots(reply) else {
            self.want_map();
            return false;
        };
        let (before, mut replicas) = (self.map.changes, Vec::new());
        for range in ranges {
            let node = self.node_at(&range.primary, false);
            self.map.told(range.run, node, self.map_asked_tick);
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

    /// A port for replicas at which no client has read is only another name of a node, and is left out.
    pub(crate) fn status(&self) -> Vec<NodeStatus> {
        let links = self.links[1..].chunks(LINKS_PER_NODE as usize);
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

    /// The client address of this process's node. A router has none.
    pub(crate) fn own_address(&self) -> Option<&str> {
        Some(&self.nodes[usize::from(self.own?.0)].address)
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
