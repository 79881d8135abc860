//! The components that the replicas of a node share and change.
//!
//! Only the store and a whole replica get all of them. A replica's parts take just the ones that they use.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::NodeId;
use kvorum_kv::ChannelForecast;

use crate::background::Background;
use crate::co_access::CoAccess;
use crate::compactor::Compactor;
use crate::config::Member;
use crate::effect::{Effect, Level};
use crate::env::Env;
use crate::eviction::Eviction;
use crate::eviction::backlog::Backlogs;
use crate::headroom::Headrooms;
use crate::log::Log;
use crate::meter::Meter;
use crate::moves::Moving;
use crate::moves::order::MoveOrders;
use crate::peers::Peers;
use crate::turn::{Budget, Outbox};

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) log: Log,
    pub(crate) peers: Peers,
    pub(crate) out: Outbox,
    pub(crate) forecast: ChannelForecast,
    pub(crate) budget: Budget,
    pub(crate) background: Background,
    pub(crate) compactor: Compactor,
    pub(crate) schedule: Schedule,
    pub(crate) eviction: Eviction,
    pub(crate) backlogs: Backlogs,
    pub(crate) headrooms: Headrooms,
    pub(crate) moving: Moving,
    pub(crate) co_access: CoAccess,
    pub(crate) meter: Meter,
    /// The tick at which a transfer of lent keys in several chunks last made progress.
    pub(crate) large_copy_tick: Option<u64>,
}

/// The node-wide numbering of snapshot files, and the state that decides when a large one may begin.
#[derive(Debug)]
pub(crate) struct Schedule {
    /// The tick until which a local group is busy with a large snapshot file.
    pub(crate) storing_until_tick: u64,
    /// The tick at which a local replica last applied a chunk of a slot move.
    pub(crate) staged_tick: Option<u64>,
    last_number: u64,
}

impl Schedule {
    pub(crate) fn new_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

impl Shared {
    pub(crate) fn new(log: Log, env: &mut Env) -> Self {
        let mut shared = Self {
            peers: Peers::new(&env.config, log.incarnation()),
            out: Outbox::default(),
            forecast: ChannelForecast::default(),
            budget: Budget::default(),
            background: Background::new(env.config.background_bytes_min),
            compactor: Compactor::default(),
            schedule: Schedule {
                storing_until_tick: 0,
                staged_tick: None,
                // The node's start count is the prefix, so a restart repeats no number of this directory.
                last_number: log.incarnation() * 1_000_000_000,
            },
            eviction: Eviction::default(),
            backlogs: Backlogs::default(),
            headrooms: Headrooms::default(),
            moving: Moving::default(),
            co_access: CoAccess::default(),
            meter: Meter::new(),
            large_copy_tick: None,
            log,
        };
        if let Some(known) = env.config.known.take() {
            shared.learn(&known, env);
        }
        shared
    }

    /// Records that a node has lost acknowledged data, as reported by itself or by another node.
    pub(crate) fn peer_lost(&mut self, from: NodeId) {
        if self.peers.mark_lost(from) {
            let text =
                format!("node {from} lost data that it had acknowledged and must be replaced");
            self.out.note(Level::Error, None, text);
        }
    }

    /// Adopts a state of the shard manager, unless a newer one is known. The source does not matter: all
    /// nodes have the same state at the same entry.
    pub(crate) fn learn(&mut self, cluster: &Arc<kvorum_manager::State>, env: &mut Env) {
        let known = env.cluster();
        if known.is_none_or(|known| known.newness() < cluster.newness()) {
            self.moving.orders = MoveOrders::of(cluster);
            if env.topology.learn(cluster, env.config.planted) {
                self.learn_nodes(cluster, env);
            }
        }
    }

    fn learn_nodes(&mut self, cluster: &kvorum_manager::State, env: &mut Env) {
        let own = env.config.node;
        env.config
            .moved
            .retain(|id, addresses| cluster.lacks_addresses(*id, addresses));
        let moved = &env.config.moved;
        let nodes = cluster
            .nodes()
            .iter()
            .map(|(id, node)| (*id, moved.get(id).unwrap_or(&node.addresses)));
        let mut members: BTreeMap<NodeId, Member> = nodes
            .clone()
            .map(|(id, addresses)| (id, addresses.into()))
            .collect();
        if let Some(itself) = env.config.members.get(&own) {
            // This node may not be registered yet in this version of the state.
            members.entry(own).or_insert_with(|| itself.clone());
        }
        if members == env.config.members {
            return;
        }
        self.peers.set_nodes(members.keys().copied(), env.now_tick);
        env.config.members = members;
        self.out.members_changed = true;
        let reached = nodes
            .filter(|(id, _)| *id != own)
            .map(|(id, addresses)| (id, addresses.peer.to_string()));
        self.out.later(Effect::Peers(reached.collect()));
    }
}
