//! From a directory's bytes to a running node.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::GroupId;
use kvorum_manager::OrderNumber;

use crate::bugs;
use crate::config::Config;
use crate::effect::Effect;
use crate::env::Env;
use crate::format::chunk::Loaded;
use crate::log::{Log, Recovered, RecoveredGroup};
use crate::node::Node;
use crate::peers::witness::Witness;
use crate::replica::start::{Hosted, start_group};
use crate::shared::Shared;
use crate::store::Store;

/// The snapshots loaded at startup: for each group, the one that the log refers to, or the read error.
pub type Snapshots = BTreeMap<GroupId, Result<Loaded, String>>;

impl Node {
    /// Starts a node from its `recovered` log, or with a new log if that is `None`.
    ///
    /// # Panics
    /// If the configuration names no member for this node.
    #[must_use]
    pub fn start(
        config: Config,
        mut recovered: Option<Recovered>,
        mut snapshots: Snapshots,
        seed: u64,
        effects: &mut Vec<Effect>,
    ) -> Self {
        assert!(
            config.members.contains_key(&config.node),
            "node {} is no member",
            config.node
        );
        let (groups, over) = match &mut recovered {
            Some(found) => (std::mem::take(&mut found.groups), found.orders),
            None => Default::default(),
        };
        let found = recovered.as_ref().map(Recovered::last_batch);
        let skipped = recovered.as_ref().and_then(|found| found.skipped.clone());
        let log = match recovered {
            Some(recovered) => Log::restart(config.log.clone(), recovered),
            None => Log::create(config.log.clone()),
        };
        let mut env = Env::new(config);
        let mut shared = Shared::new(log, &mut env);
        shared.peers.witness = Witness::new(&env.config, found.unwrap_or_default(), seed);
        if let Some(damage) = skipped {
            let text = format!("the log is damaged ({damage}); the node needs nothing from there");
            shared.out.note_damage(None, text);
        }
        let mut hosted: Vec<Hosted<'_>> = groups
            .iter()
            .map(|(group, recovered)| Hosted::found(*group, recovered, &env.config))
            .collect();
        hosted.extend(first_groups(&groups, over, &env.config, &mut shared.log));
        hosted.sort_by_key(|hosted| hosted.group);
        let started = hosted.into_iter().map(|hosted| {
            let snapshot = snapshots.remove(&hosted.group);
            start_group(hosted, snapshot, &env, &mut shared, seed)
        });
        let started = started.collect();
        let mut store = Store::new(env, shared, started, over, seed);
        store.follow_witness();
        store.retain_logs();
        store.shared.out.take_notes(effects);
        Self::new(store)
    }

    /// Starts a node that has lost acknowledged data. It serves nothing, and only reports that fact and how
    /// far its peers had synced their logs.
    #[must_use]
    pub fn start_lost(config: Config, reason: &str) -> Self {
        // Write nothing: a new log would hide from the next start that the old log was lost.
        let log = Log::closed(config.log.clone());
        let mut env = Env::new(config);
        let mut shared = Shared::new(log, &mut env);
        shared.peers.witness = Witness::without_log(&env.config);
        let reason = match &env.config.evidence.suspension {
            Some(suspension) => format!("{reason}, and {suspension}"),
            None => reason.to_owned(),
        };
        let mut store = Store::new(env, shared, Vec::new(), OrderNumber::default(), 0);
        store.lost = Some(reason);
        store.shared.peers.is_silenced = true;
        Self::new(store)
    }
}

/// Creates those of the cluster's initial groups that are not in the log. This happens only on the first
/// start with this data directory, since later a missing group may have been deleted on purpose.
fn first_groups<'a>(
    found: &BTreeMap<GroupId, RecoveredGroup>,
    over: OrderNumber,
    config: &Config,
    log: &mut Log,
) -> Vec<Hosted<'a>> {
    let mut may_create = over == OrderNumber::default();
    may_create |= config.planted.has(bugs::DELETED_REPLICA_MADE_AGAIN);
    if !may_create {
        return Vec::new();
    }
    let (node, specs) = (config.node, &config.groups);
    let missing = specs.iter().filter(|spec| !found.contains_key(&spec.group));
    let here = missing.filter_map(|spec| Some(Hosted::first(spec, spec.replica_on(node)?)));
    let made: Vec<Hosted<'a>> = here.collect();
    for hosted in &made {
        let membership = Arc::clone(&hosted.membership);
        log.create_group(hosted.group, hosted.replica, membership);
    }
    made
}
