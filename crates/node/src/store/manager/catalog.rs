//! Distributes the newest catalog (users, settings, functions and index definitions) to every node.
//!
//! The catalog is too large to travel with the shard manager's state. A node takes it from its own replicas,
//! or from any node that has a newer one: each announces its version to all others, and a node that lags asks
//! one of them. A cluster that never had a catalog sends no announcements. The node's front end then copies
//! it to the shards led here, if the front end that made the change has not.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::NodeId;
use kvorum_front::{Front, Setting, Tuning};
use kvorum_kv::Catalog;
use kvorum_manager::MANAGER;

use crate::effect::Level;
use crate::env::Env;
use crate::format::manager::ManagerMessage;
use crate::limits::{CATALOG_TICKS, CUT_OFF_TICKS};
use crate::peers::Peers;
use crate::replica::Replica;
use crate::shared::Shared;
use crate::store::replicas::Replicas;
use crate::turn::Outbox;

#[derive(Debug, Default)]
pub(crate) struct Catalogs {
    newest: Arc<Catalog>,
    /// The version of the catalog (users, functions, settings) that was last announced to the other nodes.
    announced: u64,
    next_request_tick: u64,
    /// The cluster-wide settings in force. They override the node's own limits on memory and slot moves,
    /// which are kept in `given`.
    tuning: Tuning,
    given: Option<(Option<u64>, Option<u64>)>,
    /// The number of ticks for which the shard manager's primary has been unreachable.
    cut_off_ticks: u64,
}

impl Catalogs {
    /// Spreads the newest users, functions and settings within this node and to its peers. Called each tick.
    pub(crate) fn share(
        &mut self,
        front: &mut Front,
        groups: &Replicas,
        env: &mut Env,
        shared: &mut Shared,
    ) {
        for state in groups.summaries() {
            front.take_catalog(state.catalog());
        }
        if front.catalog().version().max(self.newest.version()) == 0 {
            return;
        }
        front.take_catalog(&self.newest);
        self.newest = Arc::clone(front.catalog());
        let version = self.newest.version();
        let is_news = std::mem::replace(&mut self.announced, version) != version;
        if is_news || env.now_tick.is_multiple_of(CATALOG_TICKS) {
            (shared.peers).broadcast_manager(&ManagerMessage::HasCatalog(version));
        }
        let led = groups
            .iter()
            .filter(|group| group.id != MANAGER && group.leading());
        let led = led.filter_map(Replica::summary);
        front.repair_catalogs(led.map(|state| (&**state.catalog(), &**state.served())));
        self.follow_tuning(front.tuning(), env, shared);
        if front.users().is_some_and(|users| users.are_stored()) {
            self.maybe_warn_cut_off(env.now_tick, &shared.peers, &mut shared.out);
        }
    }

    pub(super) fn has_indexes(&self) -> bool {
        self.newest.has_indexes()
    }

    /// Requests a node's catalog if the version that it has announced is newer than the local one.
    pub(super) fn receive_version(
        &mut self,
        from: NodeId,
        version: u64,
        now_tick: u64,
        peers: &mut Peers,
    ) {
        if version > self.newest.version() && now_tick >= self.next_request_tick {
            self.next_request_tick = now_tick + CATALOG_TICKS;
            peers.send_manager(from, ManagerMessage::WantsCatalog);
        }
    }

    pub(super) fn send(&self, to: NodeId, peers: &mut Peers) {
        let encoded = Bytes::copy_from_slice(self.newest.encoded());
        peers.send_manager(to, ManagerMessage::Catalog(encoded));
    }

    pub(super) fn receive(&mut self, encoded: &[u8]) {
        let catalog = Catalog::decode(encoded);
        if let Some(catalog) = catalog.filter(|new| new.version() > self.newest.version()) {
            (self.newest, self.next_request_tick) = (Arc::new(catalog), 0);
        }
    }

    fn follow_tuning(&mut self, tuning: &Tuning, env: &mut Env, shared: &mut Shared) {
        if *tuning == self.tuning {
            return;
        }
        self.tuning = tuning.clone();
        env.cluster_memory_limit = tuning.get(Setting::MaxMemory);
        let config = &mut env.config;
        let given = (config.memory_bytes_max, config.move_bytes_per_tick);
        let (memory, moves) = *self.given.get_or_insert(given);
        let limit = |bytes| Some(bytes).filter(|bytes| *bytes > 0);
        config.memory_bytes_max = env.cluster_memory_limit.map_or(memory, limit);
        let per_tick = |bytes: u64| (bytes / 1000).saturating_mul(config.tick_ms).max(1);
        config.move_bytes_per_tick = tuning.get(Setting::MoveBandwidth).map(per_tick).or(moves);
        let floor = tuning.get(Setting::BackgroundBandwidthMin);
        (shared.background).set_floor(floor.unwrap_or(config.background_bytes_min));
        shared.peers.set_memory_limit(config.memory_bytes_max);
    }

    fn maybe_warn_cut_off(&mut self, now_tick: u64, peers: &Peers, out: &mut Outbox) {
        let is_heard = |node| peers.silent_ticks(node, now_tick) < CATALOG_TICKS * 4;
        if peers.primary_of(MANAGER).is_some_and(is_heard) {
            self.cut_off_ticks = 0;
        } else {
            self.cut_off_ticks += 1;
        }
        if self.cut_off_ticks == CUT_OFF_TICKS {
            let text = "this node cannot reach the shard manager: users keep their last known \
                 permissions on this node";
            out.note(Level::Warn, None, text.to_owned());
        }
    }
}
