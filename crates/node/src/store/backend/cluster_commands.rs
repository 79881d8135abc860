//! Answers the `CLUSTER` commands.
//!
//! Cluster-aware clients ask any node for the map, then talk to each slot's primary. Clients cannot handle
//! one address in two roles (redis-py gives an address the role under which it is named first, and then
//! counts the keys of one primary of three), and a node here may be primary of some shards and replica of
//! others. So each node has two ports: one is announced as primary and nothing else, the other as replica and
//! nothing else. In `CLUSTER NODES` a line has one role and one primary: there a node is one line as primary,
//! and one more for each shard that it follows, under a name of that replica's own.
//!
//! Only one of those lines can be `myself`. `redis-cli --cluster` connects to the address of each line, and
//! then believes the line that is `myself` there. So the replica port gives its lines that flag in turn.
//!
//! Replicas may be left out ([`Config::announces_replicas`]). Some clients remember only the nodes that the
//! last map named; they then have no node to ask when the only primary dies.
//!
//! A node that has failed is marked in `CLUSTER NODES` and `SHARDS`, and its replicas are left out of
//! `CLUSTER SLOTS`, which has no failure flags: clients read from every replica that it names.
//!
//! The identity of a primary is soft state: the highest term seen wins, and no decision depends on it. A
//! wrong answer costs the client one redirect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_base::slot::{SLOT_COUNT, slot_of_key};
use kvorum_base::{GroupId, NodeId, ReplicaId, Slot, SlotSet, Term};
use kvorum_front::{PortMode, info_lines};
use kvorum_kv::{NodeCommand as Is, printed};
use kvorum_manager::MANAGER;
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, OutBuf, Replies};

use super::slot_stats::slot_stats;
use crate::config::{Config, node_name};
use crate::env::Env;
use crate::format::peer::ReplicaRequestKind;
use crate::peers::Peers;
use crate::replica::Replica;
use crate::store::Store;
use crate::store::replicas::Replicas;

#[derive(Clone, PartialEq, Eq, Debug)]
struct ShardFacts {
    group: GroupId,
    slots: Arc<SlotSet>,
    /// All replicas, including the primary.
    replicas: BTreeMap<ReplicaId, NodeId>,
    primary: Option<NodeId>,
    /// Whether `primary` is believed to lead now.
    primary_known: bool,
    applied: u64,
    term: u64,
}

/// An address announced to cluster clients: a node in its role as primary, or one of its replicas.
#[derive(Clone)]
struct Endpoint<'a> {
    name: String,
    node: NodeId,
    host: &'a str,
    port: u16,
    /// For a replica, the shard that it follows.
    follows: Option<&'a ShardFacts>,
}

struct Facts<'a> {
    config: &'a Config,
    shards: &'a [ShardFacts],
    failed: BTreeSet<NodeId>,
    /// The mode of the client's port, which decides the role in which the node answers.
    mode: PortMode,
    /// At the replica port: which of the node's replicas answers, modulo their number.
    turn: usize,
}

impl Store {
    pub(super) fn failed_nodes(&self) -> BTreeSet<NodeId> {
        let env = &self.env;
        (self.shared.peers).failed(&env.config, env.now_tick, |node| env.grace_ticks_of(node))
    }

    pub(super) fn answer_cluster(
        &mut self,
        mode: PortMode,
        command: Is,
        args: Args<'_>,
        replies: &mut Replies<'_>,
    ) {
        let failed = self.failed_nodes();
        let (groups, env, peers) = (&mut self.groups, &self.env, &mut self.shared.peers);
        let facts = Facts {
            config: &env.config,
            shards: &shard_facts(groups, env, peers),
            failed,
            mode,
            turn: self.maps.take_turn(command, mode),
        };
        match command {
            Is::ClusterSlots | Is::ClusterNodes => self.maps.reply(&facts, command, replies),
            Is::ClusterShards => facts.shards(replies),
            Is::ClusterInfo => replies.verbatim("txt", &facts.info()),
            Is::ClusterMyid => replies.bulk(facts.myself().name.as_bytes()),
            Is::ClusterMyshardid => facts.my_shard(replies),
            Is::ClusterReplicas => facts.replicas(args.get(2), replies),
            Is::ClusterKeyslot => replies.integer(slot_of_key(args.get(2)).get().into()),
            Is::ClusterGetkeysinslot | Is::ClusterCountkeysinslot => in_slot(groups, args, replies),
            Is::ClusterSlotStats => slot_stats(groups, mode, args, replies),
            Is::ClusterFailover => match fail_over(groups, mode, args, env, peers) {
                Ok(()) => replies.ok(),
                Err(text) => replies.error(text),
            },
            // kvorum has no Redis cluster bus, and so no such links.
            Is::ClusterLinks => replies.array(0),
            other => unreachable!("{other:?} is no cluster command"),
        }
    }
}

/// Describes each shard for clients, from the local replica if it has a state and otherwise from hints.
fn shard_facts(groups: &Replicas, env: &Env, peers: &Peers) -> Vec<ShardFacts> {
    let here = groups.shards().filter(|group| group.executor.has_state());
    let here = here.map(|group| ShardFacts {
        group: group.id,
        slots: Arc::clone(group.served()),
        replicas: group.raft.membership().nodes.clone(),
        primary: group.raft.last_known_primary(),
        primary_known: group.raft.primary().is_some(),
        applied: group.summary().map_or(0, |state| state.applied().get()),
        term: group.raft.term().get(),
    });
    let elsewhere = groups.shards_elsewhere(env).map(|(group, shard)| {
        let term = peers.announced_primary(*group).map(|(term, _)| term);
        let primary = peers.primary_of(*group);
        ShardFacts {
            group: *group,
            slots: Arc::clone(&shard.slots),
            replicas: shard.replicas.clone(),
            primary: primary.or(shard.replicas.values().next().copied()),
            primary_known: primary.is_some(),
            applied: 0,
            term: term.map_or(0, Term::get),
        }
    });
    let mut facts: Vec<_> = here.chain(elsewhere).collect();
    facts.sort_by_key(|shard| shard.group);
    facts
}

/// Answers `CLUSTER COUNTKEYSINSLOT` or `GETKEYSINSLOT` from local state, with at most `KEYS_MAX` keys.
fn in_slot(groups: &Replicas, args: Args<'_>, replies: &mut Replies<'_>) {
    const KEYS_MAX: i64 = 10_000;
    const SLOTS: i64 = SLOT_COUNT as i64;
    let numbers: Option<Vec<i64>> = args.iter().skip(2).map(parse_integer).collect();
    let state = |slot| groups.by_slot(slot)?.summary();
    match numbers.as_deref() {
        None => replies.error("ERR value is not an integer or out of range"),
        Some(&[slot @ 0..SLOTS]) => {
            let slot = Slot(slot as u16);
            replies.integer(state(slot).map_or(0, |state| state.slot_len(slot)) as i64);
        }
        // A worker thread is using the keys of a shard. This command normally waits until it is done, but
        // cannot wait inside a slow `MULTI`.
        Some([0..SLOTS, (0..)]) if groups.iter().any(Replica::hides_keys) => {
            replies.error("TRYAGAIN a shard is busy: send this command outside MULTI");
        }
        Some(&[slot @ 0..SLOTS, limit @ (0..)]) => {
            let (slot, limit) = (Slot(slot as u16), limit.min(KEYS_MAX) as usize);
            let keys = state(slot).and_then(|state| state.keys());
            let found =
                keys.map(|keys| keys.table().keys_in_slot(slot, limit, keys.expiry_clock()));
            replies.array(found.as_ref().map_or(0, Vec::len));
            found.iter().flatten().for_each(|key| replies.bulk(key));
        }
        Some([_]) => replies.error("ERR Invalid slot"),
        Some(_) => replies.error("ERR Invalid slot or number of keys"),
    }
}

/// Runs `CLUSTER FAILOVER` on the replica port: requests the leadership of every shard that this node
/// follows. As in Redis, `OK` only means that the failover has started.
fn fail_over(
    groups: &mut Replicas,
    mode: PortMode,
    args: Args<'_>,
    env: &Env,
    peers: &mut Peers,
) -> Result<(), &'static str> {
    const FORCED: &str = "ERR FORCE and TAKEOVER are not supported: a majority of a shard whose primary \
        is gone elects another by itself, and without a majority acknowledged writes would be lost";
    match args.keyword(2).as_deref() {
        Some(b"force" | b"takeover") if args.len() == 3 => return Err(FORCED),
        Some(_) => return Err("ERR syntax error"),
        None if mode != PortMode::Replica => {
            return Err("ERR You should send CLUSTER FAILOVER to a replica");
        }
        None => {}
    }
    let mut result = Err("ERR I'm a replica but my master is unknown to me");
    for group in groups.iter_mut() {
        if group.id != MANAGER && group.follows(env.config.node) {
            let raft = &group.raft;
            (group.requests).send_request(ReplicaRequestKind::Leadership, raft, env, peers);
            result = Ok(());
        }
    }
    result
}

impl<'a> Facts<'a> {
    fn primary(&self, node: NodeId) -> Option<Endpoint<'a>> {
        let member = self.config.members.get(&node)?;
        Some(Endpoint {
            name: node_name(self.config.cluster, node),
            node,
            host: &member.host,
            port: member.port,
            follows: None,
        })
    }

    /// Returns the node to announce as a shard's primary. If none is known it is this node, which can
    /// redirect the client later.
    fn node_of(&self, shard: &ShardFacts) -> NodeId {
        shard.primary.unwrap_or(self.config.node)
    }

    /// Returns the primary of a shard, then its replicas on other nodes.
    fn endpoints(&self, shard: &'a ShardFacts) -> Vec<Endpoint<'a>> {
        let mut endpoints = Vec::from_iter(self.primary(self.node_of(shard)));
        let (cluster, group) = (self.config.cluster.get(), shard.group.get() & 0xffff_ffff);
        let are_announced = self.config.announces_replicas && !endpoints.is_empty();
        for (replica, &node) in shard.replicas.iter().filter(|_| are_announced) {
            let (member, replica) = (self.config.members.get(&node), replica.get() % (1 << 48));
            let member = member.filter(|_| node != self.node_of(shard));
            endpoints.extend(member.map(|member| Endpoint {
                name: format!("{cluster:016x}fffe{group:08x}{replica:012x}"),
                node,
                host: &member.replica_host,
                port: member.replica_port,
                follows: Some(shard),
            }));
        }
        endpoints
    }

    /// Returns all endpoints: every node as a primary, then all replicas.
    fn all(&self) -> impl Iterator<Item = Endpoint<'a>> {
        let (nodes, shards) = (self.config.members.keys(), self.shards.iter());
        let replicas = shards.flat_map(|shard| self.endpoints(shard).into_iter().skip(1));
        nodes.filter_map(|node| self.primary(*node)).chain(replicas)
    }

    /// Returns the endpoint flagged `myself`: this node, or on the replica port one of its replicas.
    fn myself(&self) -> Endpoint<'a> {
        let mut own = Vec::from_iter(self.all().filter(|one| one.node == self.config.node));
        let at = match (self.mode, own.len()) {
            (PortMode::Replica, count @ 2..) => 1 + self.turn % (count - 1),
            _ => 0,
        };
        own.swap_remove(at)
    }

    fn epoch(&self) -> u64 {
        self.shards.iter().map(|shard| shard.term).fold(0, u64::max)
    }

    /// Formats a line of `CLUSTER NODES`: `id host:port@bus flags primary ping pong epoch link slots`.
    fn line(&self, one: &Endpoint<'_>) -> String {
        let is_me = one.node == self.config.node && one.name == self.myself().name;
        let myself = if is_me { "myself," } else { "" };
        let (fail, link) = match self.failed.contains(&one.node) {
            true => (",fail", "disconnected"),
            false => ("", "connected"),
        };
        let bus = self.config.members[&one.node].peer_port;
        let head = format!("{} {}:{}@{bus} {myself}", one.name, one.host, one.port);
        if let Some(shard) = one.follows {
            let primary = node_name(self.config.cluster, self.node_of(shard));
            return format!("{head}slave{fail} {primary} 0 0 {} {link}", shard.term);
        }
        let mut line = format!("{head}master{fail} - 0 0 {} {link}", self.epoch());
        let led = self.shards.iter().filter(|of| self.node_of(of) == one.node);
        line.extend(led.flat_map(|of| of.slots.runs()).map(|run| match run {
            (first, last) if first == last => format!(" {first}"),
            (first, last) => format!(" {first}-{last}"),
        }));
        line
    }

    /// Answers `CLUSTER REPLICAS` with the `CLUSTER NODES` lines of the named primary's replicas.
    fn replicas(&self, name: &[u8], replies: &mut Replies<'_>) {
        let node = match self.all().find(|one| one.name.as_bytes() == name) {
            Some(one) if one.follows.is_none() => one.node,
            Some(_) => return replies.error("ERR The specified node is not a master"),
            None => return replies.error_bytes(&[b"ERR Unknown node ", printed(name)].concat()),
        };
        let follows = |one: &Endpoint<'_>| one.follows.is_some_and(|of| self.node_of(of) == node);
        replies.array(self.all().filter(follows).count());
        for replica in self.all().filter(follows) {
            replies.bulk(self.line(&replica).as_bytes());
        }
    }

    /// Answers `CLUSTER SLOTS`: slot ranges, with the address and id of their primary and replicas.
    fn slots(&self, replies: &mut Replies<'_>) {
        let mut runs = Vec::new();
        for shard in self.shards {
            let mut endpoints = self.endpoints(shard);
            endpoints.retain(|one| one.follows.is_none() || !self.failed.contains(&one.node));
            runs.extend(shard.slots.runs().map(|run| (run, endpoints.clone())));
        }
        runs.retain(|(_, endpoints)| !endpoints.is_empty());
        runs.sort_by_key(|(run, _)| *run);
        replies.array(runs.len());
        for ((first, last), endpoints) in runs {
            replies.array(2 + endpoints.len());
            replies.integer(first.into());
            replies.integer(last.into());
            for one in endpoints {
                replies.array(4);
                replies.bulk(one.host.as_bytes());
                replies.integer(one.port.into());
                replies.bulk(one.name.as_bytes());
                // The map of further hostnames and addresses is empty.
                replies.map(0);
            }
        }
    }

    /// Answers `CLUSTER SHARDS` with one entry per node that leads shards, since clients index the entries by
    /// address. An entry has the slots of all those shards, and the nodes that replicate all of them.
    fn shards(&self, replies: &mut Replies<'_>) {
        let mut by_primary: BTreeMap<NodeId, Vec<&ShardFacts>> = BTreeMap::new();
        for shard in self.shards {
            by_primary
                .entry(self.node_of(shard))
                .or_default()
                .push(shard);
        }
        let mut entries = Vec::from_iter(by_primary.into_values());
        entries.sort_by_key(|led| led[0].group);
        replies.array(entries.len());
        for mut led in entries {
            let slots = SlotSet::of_runs(led.iter().flat_map(|shard| shard.slots.runs()));
            led.retain(|shard| slots.is_empty() || !shard.slots.is_empty());
            replies.map(2);
            replies.bulk(b"slots");
            replies.array(2 * slots.runs().count());
            let ends = slots.runs().flat_map(<[u16; 2]>::from);
            ends.for_each(|slot| replies.integer(slot.into()));
            replies.bulk(b"nodes");
            let holds_all = |node| {
                led.iter()
                    .all(|shard| shard.replicas.values().any(|host| *host == node))
            };
            let mut endpoints = self.endpoints(led[0]);
            endpoints.retain(|one| one.follows.is_none() || holds_all(one.node));
            replies.array(endpoints.len());
            for one in endpoints {
                let role = one.follows.map_or("master", |_| "replica");
                // Report a node as online if any one of its shards has a primary. Otherwise an election in
                // one shard would make all of them look failed.
                let is_known = led.iter().any(|shard| shard.primary_known) || one.follows.is_some();
                let is_online = is_known && !self.failed.contains(&one.node);
                replies.map(7);
                replies.texts(&["id", &one.name, "port"]);
                replies.integer(one.port.into());
                replies.texts(&["ip", one.host, "endpoint", one.host]);
                replies.texts(&["role", role, "replication-offset"]);
                replies.integer(led.iter().map(|shard| shard.applied as i64).sum());
                replies.texts(&["health", if is_online { "online" } else { "fail" }]);
            }
        }
    }

    fn info(&self) -> String {
        let assigned: u32 = self.shards.iter().map(|shard| shard.slots.len()).sum();
        let served = self.shards.iter().filter(|shard| shard.primary_known);
        let ok: u32 = served.map(|shard| shard.slots.len()).sum();
        let mut text = String::new();
        info_lines!(&mut text,
            "cluster_state": if ok == u32::from(SLOT_COUNT) { "ok" } else { "fail" },
            "cluster_slots_assigned": assigned, "cluster_slots_ok": ok,
            "cluster_slots_pfail": 0, "cluster_slots_fail": assigned - ok,
            "cluster_known_nodes": self.config.members.len(), "cluster_size": self.shards.len(),
            "cluster_current_epoch": self.epoch(), "cluster_my_epoch": self.epoch(),
            "cluster_stats_messages_sent": 0, "cluster_stats_messages_received": 0,
            "total_cluster_links_buffer_limit_exceeded": 0,
        );
        text
    }

    fn my_shard(&self, replies: &mut Replies<'_>) {
        let (cluster, own) = (self.config.cluster.get(), Some(self.config.node));
        let mine = match self.mode {
            PortMode::Replica => self.myself().follows,
            _ => self.shards.iter().find(|shard| shard.primary == own),
        };
        match mine.or(self.shards.first()).map(|shard| shard.group.get()) {
            Some(group) => replies.texts(&[&format!("{cluster:016x}ffff{group:020x}")]),
            None => replies.error("ERR this node holds no shard"),
        }
    }
}

/// Cached replies to `CLUSTER SLOTS` and `CLUSTER NODES`, valid until their inputs change. Caching pays
/// because a reply can list thousands of slot ranges, and many clients ask at once when a primary fails.
#[derive(Default, Debug)]
pub(crate) struct EncodedMaps {
    made_of: Vec<ShardFacts>,
    failed: BTreeSet<NodeId>,
    /// The replies by command, protocol version, and name of the endpoint that answers.
    replies: BTreeMap<(Is, u8, String), Vec<u8>>,
    turns: usize,
}

impl EncodedMaps {
    /// Returns [`Facts::turn`] for a command. It advances with each `CLUSTER NODES` at the replica port.
    fn take_turn(&mut self, command: Is, mode: PortMode) -> usize {
        if (command, mode) != (Is::ClusterNodes, PortMode::Replica) {
            return 0;
        }
        self.turns += 1;
        self.turns - 1
    }

    fn reply(&mut self, facts: &Facts<'_>, command: Is, replies: &mut Replies<'_>) {
        // Zero the applied index, which neither reply shows, so that it does not invalidate the cache.
        let mut made_of = facts.shards.to_vec();
        made_of.iter_mut().for_each(|shard| shard.applied = 0);
        if made_of != self.made_of || facts.failed != self.failed {
            self.failed.clone_from(&facts.failed);
            self.replies.clear();
            self.made_of = made_of;
        }
        let version = replies.version();
        let key = (command, version.number(), facts.myself().name);
        replies.encoded(self.replies.entry(key).or_insert_with(|| {
            let mut out = OutBuf::new();
            let mut replies = Replies::client(&mut out, version);
            let lines = facts.all().map(|one| facts.line(&one) + "\n");
            match command {
                Is::ClusterSlots => facts.slots(&mut replies),
                _ => replies.verbatim("txt", &lines.collect::<String>()),
            }
            out.to_vec()
        }));
    }
}
