//! Implements the back end that a node's client front end ([`kvorum_front`]) calls to reach the replicas.
//!
//! - [`admission`]: which group takes a request; [`keyless`]: if it names no key; [`room`]: overload;
//! - [`reach`]: whether it needs other shards, or may meet a lock; [`large`]: whether it is too long;
//! - [`batches`]: the writes of a front end's clients; [`questions`]: its queries about their outcome;
//! - [`cluster_commands`], [`info`], [`wait_command`]: queries of cluster clients about node and cluster.

mod admission;
mod batches;
pub(crate) mod cluster_commands;
mod info;
mod keyless;
mod large;
pub(crate) mod questions;
pub(crate) mod reach;
mod room;
mod slot_stats;
pub(crate) mod wait_command;

use kvorum_base::{Slot, UnixMillis};
use kvorum_front::{
    Admission, Groups, LocalRead, PendingRequests, PortMode, Process, Request, RequestRefusal,
};
use kvorum_kv::speculation::{self, CONFIRM};
use kvorum_kv::{Demand, Keyspace, NO_VIEW, NodeCommand, Point, Run, Spec, WARM_KEYS_MAX, keys_of};
use kvorum_resp::{Args, Replies};
use kvorum_shard::Summary;

use crate::limits::SHOWN_KEYS_TICKS;
use crate::meter::Reader;
use crate::replica::Replica;
use crate::store::Store;
use crate::store::replicas::Elsewhere;

impl Groups for Store {
    fn leads(&self, slot: Slot) -> bool {
        self.groups.leader_of(slot).is_some()
    }

    fn follows_closely(&self, slot: Slot) -> bool {
        self.groups.by_slot(slot).is_some_and(|group| {
            (group.requests).follows_closely(&group.raft, &group.executor, &self.env)
        })
    }

    fn slot_of(&self, name: &[u8]) -> Slot {
        self.slot_of_key(name)
    }

    fn replica_of(&self, slot: Slot) -> Option<usize> {
        self.groups.position_of(slot)
    }

    fn point_of(&self, slot: Slot) -> Option<Point> {
        Some(self.groups.by_slot(slot)?.summary()?.header().point())
    }

    fn has(&self, name: &[u8]) -> bool {
        let group = self.groups.by_slot(self.slot_of_key(name));
        (group.and_then(Replica::keys)).is_some_and(|keyspace| keyspace.is_stored(name))
    }

    fn may_grow(&self) -> bool {
        !self.groups.iter().any(|group| self.cannot_grow(group))
    }

    fn cluster_time(&self) -> Option<UnixMillis> {
        let nodes = self.env.config.members.keys().copied();
        self.env.clocks.median(nodes, self.env.now_tick)
    }

    fn prepare_speculations(&mut self) -> u64 {
        for group in self.groups.iter_mut() {
            group.prepare_speculations(&self.env, self.shared.headrooms.of_reads());
        }
        self.env.config.timeout_units
    }

    fn readable_replica(&self, slot: Slot) -> Option<speculation::Replica<'_>> {
        let group = self.groups.by_slot(slot).filter(|_| self.serving())?;
        group.as_readable(&self.env)
    }

    fn has_sole_voter(&self) -> bool {
        self.env.has_sole_voter
    }

    fn state_for(&mut self, read: &LocalRead<'_>) -> Option<&Keyspace> {
        // Skip ReadIndex only if the read was routed with the current key ranges. Routing may use ranges that
        // are up to a tick out of date.
        if !self.serving() || read.ranges.changes != self.env.ranges.changes {
            return None;
        }
        let first = keys_of(read.spec, read.args).next()?;
        let at = self.groups.position_of(self.slot_of_key(first))?;
        let (group, peers) = (&mut self.groups[at], &mut self.shared.peers);
        if !group.admit_local_read(read, &self.env, peers) {
            return None;
        }
        self.shared.out.counters.count_request(false);
        let keyspace = group.keys()?;
        if read.args.len() > 2 && keys_of(read.spec, read.args).nth(1).is_some() {
            keyspace
                .table()
                .warm([read.args], |args| keys_of(read.spec, args));
        }
        Some(keyspace)
    }

    fn count_read(&mut self, spec: &Spec, args: Args<'_>, is_routed: bool, units: u64) {
        if let Some(first) = keys_of(spec, args).next()
            && let Some(group) = self.groups.by_slot(self.slot_of_key(first))
            && let Some(state) = group.summary()
        {
            let reader = Reader {
                is_local: is_routed,
                is_at_primary: group.raft.is_leader(),
            };
            let place = (group.id, state.outline());
            (self.shared.meter).count_read(place, reader, spec, args, units);
        }
    }

    fn warm(&self, names: &[&[u8]]) {
        let places: [_; WARM_KEYS_MAX] = std::array::from_fn(|at| match self.groups.len() {
            1 => Some(0),
            _ => self.groups.position_of(self.slot_of_key(names.get(at)?)),
        });
        for (at, group) in self.groups.iter().enumerate() {
            if let Some(keyspace) = group.keys().filter(|_| places.contains(&Some(at))) {
                let own = names
                    .iter()
                    .zip(places)
                    .filter(|(_, place)| *place == Some(at));
                keyspace.table().warm(own, |(name, _)| Some(*name));
            }
        }
    }

    fn submit(&mut self, request: &Request<'_>, order: Option<&mut PendingRequests>) -> Admission {
        match request.operation.spec.run {
            Run::Node(NodeCommand::Link) => self.admit_question(request),
            Run::Node(_) => (self.waits).begin(request, order.as_deref(), &self.groups, &self.env),
            _ if std::ptr::eq(request.operation.spec, &raw const CONFIRM) => {
                self.admit_round(request)
            }
            _ => self.admit(request, order),
        }
    }

    fn supply(&self, key: &[u8], demand: &Demand) -> Option<u64> {
        let keyspace = self.groups.leader_of(self.slot_of_key(key))?.keys()?;
        keyspace
            .serves(key)
            .then(|| demand.supply(keyspace, key).unwrap_or(0))
    }

    fn hides(&self, key: &[u8]) -> bool {
        self.groups
            .leader_of(self.slot_of_key(key))
            .is_some_and(Replica::hides_keys)
    }

    fn show_keys(&mut self) -> bool {
        self.env.shows_keys_until_tick = self.env.now_tick + SHOWN_KEYS_TICKS;
        !self.groups.iter().any(Replica::hides_keys)
    }

    fn redirection(&mut self, mode: PortMode, slot: Slot) -> Option<RequestRefusal> {
        let own = self.serving().then_some(self.env.config.node)?;
        let node = match self.groups.by_slot(slot) {
            // If this node leads, redirect only clients of its replica port, where transactions cannot run.
            Some(group) => {
                (group.raft.primary()).filter(|node| *node != own || mode == PortMode::Replica)?
            }
            None => match self.groups.elsewhere(slot, &self.env, &self.shared.peers) {
                Elsewhere::At(node) => node,
                Elsewhere::Unknown | Elsewhere::Nowhere => return None,
            },
        };
        Some(self.redirect(slot, node))
    }

    fn answer(
        &mut self,
        mode: PortMode,
        command: NodeCommand,
        args: Args<'_>,
        replies: &mut Replies<'_>,
    ) {
        match command {
            NodeCommand::Role => info::role(self, mode, replies),
            NodeCommand::Lastsave => replies.integer((self.last_snapshot.at.get() / 1000) as i64),
            // Reading a named snapshot needs no ReadIndex: a committed entry made it, and it never changes.
            NodeCommand::ViewRead => match self.groups.holder_of(args.get(2)) {
                Some((_, state)) => state.read_view(args, replies),
                None => replies.error(NO_VIEW),
            },
            _ => self.answer_cluster(mode, command, args, replies),
        }
    }

    fn info(&self, from: (PortMode, &Process), section: &str, text: &mut String) {
        self.put_info(from.0, from.1, section, text);
    }

    fn dataset(&self) -> (u64, u64) {
        let keys = self.groups.summaries().map(Summary::len).sum();
        (keys, self.groups.memory_bytes(&self.env.config))
    }

    fn settings(&self) -> Vec<(&'static str, String)> {
        let config = &self.env.config;
        let timeout_ms = u64::from(config.election_ticks_max) * config.tick_ms;
        let (policies, bytes_max) = (&config.policies, config.memory_bytes_max.unwrap_or(0));
        vec![
            ("cluster-enabled", "yes".to_owned()),
            ("maxmemory-policy", policies.default.to_string()),
            ("maxmemory-db-policies", policies.databases.to_string()),
            ("cluster-node-timeout", timeout_ms.to_string()),
            ("maxmemory", bytes_max.to_string()),
        ]
    }
}
