//! Every node holds the newest catalog that it has heard of, for the users and settings in it.
//!
//! The catalog is too large to travel with the shard manager's state. A node takes it from its own replicas,
//! or from any node that has a newer one: each announces its version to all others, and a node that lags asks
//! one of them. A cluster that never had a catalog sends no announcements.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::NodeId;
use kvorum_cluster::MANAGER;
use kvorum_front::{Front, Setting, Tuning};
use kvorum_kv::Catalog;

use crate::effect::Level;
use crate::format::manager::ManagerMessage;
use crate::limits::{CATALOG_TICKS, CUT_OFF_TICKS};
use crate::store::Store;

#[derive(Debug, Default)]
pub(super) struct Catalogs {
    newest: Arc<Catalog>,
    /// The version last announced to the other nodes.
    told: u64,
    /// Earliest tick for the next request for a catalog.
    next_ask_tick: u64,
    /// The settings in force, and the node's own limits of memory and moves that they replace.
    tuning: Tuning,
    given: Option<(Option<u64>, Option<u64>)>,
    /// For how long the shard manager's primary has not been heard.
    cut_off_ticks: u64,
}

impl Store {
    /// Spreads the newest catalog among the front end, the replicas and the other nodes. Called every tick.
    pub(crate) fn share_catalog(&mut self, front: &mut Front) {
        for state in self.summaries() {
            front.take_catalog(state.catalog());
        }
        let (shared, version) = (&mut self.shared, front.catalog().version());
        let catalogs = &mut self.manager.catalogs;
        if version.max(catalogs.newest.version()) == 0 {
            return;
        }
        front.take_catalog(&catalogs.newest);
        catalogs.newest = Arc::clone(front.catalog());
        let version = catalogs.newest.version();
        let is_news = std::mem::replace(&mut catalogs.told, version) != version;
        if self.lost.is_none() && (is_news || self.env.now_tick.is_multiple_of(CATALOG_TICKS)) {
            for node in self.env.config.members.keys() {
                shared
                    .peers
                    .send_manager(*node, ManagerMessage::HasCatalog(version));
            }
        }
        self.follow_tuning(front.tuning());
        if front.users().is_some_and(|users| users.are_stored()) {
            self.maybe_say_cut_off();
        }
    }

    pub(super) fn peer_has_catalog(&mut self, from: NodeId, version: u64) {
        let (catalogs, now_tick) = (&mut self.manager.catalogs, self.env.now_tick);
        if version > catalogs.newest.version() && now_tick >= catalogs.next_ask_tick {
            catalogs.next_ask_tick = now_tick + CATALOG_TICKS;
            self.shared
                .peers
                .send_manager(from, ManagerMessage::WantsCatalog);
        }
    }

    pub(super) fn knows_of_indexes(&self) -> bool {
        self.manager.catalogs.newest.has_indexes()
    }

    pub(super) fn peer_wants_catalog(&mut self, from: NodeId) {
        let encoded = Bytes::copy_from_slice(self.manager.catalogs.newest.encoded());
        self.shared
            .peers
            .send_manager(from, ManagerMessage::Catalog(encoded));
    }

    pub(super) fn peer_sent_catalog(&mut self, encoded: &[u8]) {
        let catalogs = &mut self.manager.catalogs;
        let catalog = Catalog::decode(encoded);
        if let Some(catalog) = catalog.filter(|new| new.version() > catalogs.newest.version()) {
            (catalogs.newest, catalogs.next_ask_tick) = (Arc::new(catalog), 0);
        }
    }

    fn follow_tuning(&mut self, tuning: &Tuning) {
        let shared = &mut self.shared;
        let (catalogs, config) = (&mut self.manager.catalogs, &mut self.env.config);
        if *tuning == catalogs.tuning {
            return;
        }
        catalogs.tuning = tuning.clone();
        let given = (config.memory_bytes_max, config.move_bytes_per_tick);
        let (memory, moves) = *catalogs.given.get_or_insert(given);
        let limit = |bytes| Some(bytes).filter(|bytes| *bytes > 0);
        config.memory_bytes_max = tuning.get(Setting::MaxMemory).map_or(memory, limit);
        let per_tick = |bytes: u64| (bytes / 1000).saturating_mul(config.tick_ms).max(1);
        config.move_bytes_per_tick = tuning.get(Setting::MoveBandwidth).map(per_tick).or(moves);
        let floor = tuning.get(Setting::BackgroundBandwidthMin);
        shared
            .background
            .set_floor(floor.unwrap_or(config.background_bytes_min));
        shared.peers.set_memory_limit(config.memory_bytes_max);
    }

    fn maybe_say_cut_off(&mut self) {
        let shared = &mut self.shared;
        let primary = shared.peers.primary_of(MANAGER);
        let is_heard =
            |node| shared.peers.silent_ticks(node, self.env.now_tick) < CATALOG_TICKS * 4;
        let ticks = &mut self.manager.catalogs.cut_off_ticks;
        *ticks = if primary.is_some_and(is_heard) {
            0
        } else {
            *ticks + 1
        };
        if *ticks == CUT_OFF_TICKS {
            let text = "this node cannot reach the shard manager: users keep their last known \
                 permissions on this node";
            shared.out.note(Level::Warn, None, text.to_owned());
        }
    }
}
