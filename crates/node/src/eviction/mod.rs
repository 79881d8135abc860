//! Eviction: the primary chooses, and the log decides.
//!
//! A primary adds the names and versions of victims to its open batch, so eviction needs no commit of its
//! own. Apply removes those that are unchanged and not locked. Nothing else here is a part of the state.
//!
//! - [`usage`]: when and how often keys were used; [`briefing`]: how a node catches up on that;
//! - [`holdings`], [`pressure`]: how full the nodes are, and when writes wait;
//! - [`victims`]: which keys go; [`backlog`]: expired ones go first;
//! - [`idle`]: rough idle times while no policy evicts.
//!
//! Every replica sees the writes. A replica that serves reads tells the others of them once a tick, so keys
//! that are read at a follower stay, and a new primary does not evict blindly.

mod backlog;
mod briefing;
mod holdings;
mod idle;
mod pressure;
mod usage;
mod victims;

use std::collections::{BTreeMap, VecDeque};

use kvorum_base::name::{DATABASES, database_of};
use kvorum_base::{NodeId, Term};
use kvorum_front::policy::{Policies, Policy, Ranking};
use kvorum_front::{Front, ReplyTo};
use kvorum_kv::{KeyHash, Keyspace, NO_LFU, Position, Resident, Spec};
use kvorum_resp::Args;
use kvorum_shard::Summary;

use crate::backend::Clients;
use crate::format::eviction::{Hint, Holding};
use crate::group::Group;
use crate::group::batch::BatchNumber;
use crate::limits::TOLD_READS_PER_TICK;
use crate::shared::Shared;
use crate::store::Store;
use usage::Usage;

const LFU_SELECTED: &str = "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that \
    when switching between policies at runtime LRU and LFU data will take some time to adjust.";
/// Redis gives a new key a frequency of 5.
const FREQUENCY_OFFSET: u8 = 4;

/// What a node knows for eviction.
#[derive(Default, Debug)]
pub(crate) struct Eviction {
    pub(crate) policies: Policies,
    by_database: [Policy; DATABASES as usize],
    /// The version of the catalog that the policies follow.
    catalog_version: u64,
    /// `None` while no policy evicts.
    usage: Option<Usage>,
    /// What other nodes hold of groups without a replica here, and when each said so.
    holdings: BTreeMap<NodeId, (u64, Vec<Holding>)>,
    /// The holdings that each node with a shared group was last sent, and when.
    told_holdings: BTreeMap<NodeId, (u64, Vec<Holding>)>,
    backlogs: backlog::Backlogs,
    /// A lower limit, and when the process was so nearly out of memory that it was set.
    lowered_limit: Option<(u64, u64)>,
}

/// What a replica knows for eviction.
#[derive(Default, Debug)]
pub(crate) struct Evicting {
    untold_reads: Vec<KeyHash>,
    idle_times: idle::IdleTimes,
    briefings: briefing::Briefings,
    /// The mean size of its evictable keys, if it has others too.
    mean_bytes: Option<u64>,
    /// While its fullest node is over the limit: the least bytes that it has had, and when.
    stall: Option<(u64, u64)>,
    /// As primary, while eviction makes room for its writes.
    pub(crate) room: Option<pressure::Room>,
    /// The term in which it last measured `room` as primary.
    measured_term: Term,
    plan: victims::Plan,
    /// Where the search for victims goes on.
    hand: Position,
    /// The bytes of the victims in batches that have not been applied.
    chosen: VecDeque<(BatchNumber, u64)>,
}

impl Eviction {
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.usage.is_some()
    }

    /// Counts one use of each of these keys, so many ticks ago.
    fn touch(&mut self, hashes: &[KeyHash], ago_ticks: u32) {
        self.usage
            .iter_mut()
            .for_each(|usage| usage.touch(hashes, ago_ticks));
    }

    /// `None` if its policy keeps the key.
    #[inline]
    fn ranking_of(&self, key: Resident<'_>) -> Option<Ranking> {
        let policy = self.by_database[usize::from(key.database())];
        policy
            .ranking()
            .filter(|_| !policy.is_volatile() || key.deadline().is_some())
    }
}

impl Shared {
    /// Answers OBJECT FREQ or IDLETIME.
    pub(crate) fn tell_usage(
        &self,
        keyspace: &Keyspace,
        evicting: &Evicting,
        (to, spec, args): (ReplyTo, &Spec, Args<'_>),
        Clients { front, .. }: &mut Clients,
    ) {
        let name = args.get(2);
        let at = keyspace.locate(name);
        let is_lfu = self.eviction.by_database[usize::from(database_of(name))].ranking()
            == Some(Ranking::Lfu);
        let known = self
            .eviction
            .usage
            .as_ref()
            .map(|usage| usage.of(at.position().key_hash()).unwrap_or(usage.unused()));
        front.answer(to, |replies| {
            match (known, kvorum_kv::asks_for_frequency(spec)) {
                _ if keyspace.found(at).is_none() => replies.null(),
                (Some(known), true) if is_lfu => {
                    replies.integer(known.count.saturating_add(FREQUENCY_OFFSET).into());
                }
                (_, true) => replies.error(NO_LFU),
                (Some(_), false) if is_lfu => replies.error(LFU_SELECTED),
                (_, false) => {
                    let estimate = || {
                        evicting
                            .idle_times
                            .idle_ticks(at.position().key_hash(), self.now_tick)
                    };
                    let ticks = known.map_or_else(estimate, |known| known.idle_ticks);
                    replies.integer(i64::from(ticks) * self.config.tick_ms as i64 / 1000);
                }
            }
        });
    }
}

impl Group {
    /// Takes the uses of keys since the last call. Reads in the log count only at the primary.
    #[inline]
    pub(crate) fn count_uses(&mut self, shared: &mut Shared, counts_reads: bool) {
        let Shared {
            eviction,
            clocks,
            config,
            peers,
            now_tick,
            ..
        } = shared;
        let [reads, writes] = self
            .executor
            .here()
            .map_or_else(Default::default, |(shard, _)| {
                shard.keyspace_mut().list_uses();
                shard.keyspace_mut().take_uses()
            });
        let Some(state) = self.executor.summary() else {
            return;
        };
        if !eviction.is_on() {
            let times = &mut self.evicting.idle_times;
            times.follow_slots(state.served(), *now_tick);
            writes.iter().for_each(|hash| times.touch(*hash, *now_tick));
            let told = times.note_reads(if counts_reads { &reads } else { &[] }, *now_tick);
            if !told.is_empty() {
                for node in self.raft.membership().nodes.values() {
                    peers.send_hint(*node, Hint::Usage(self.id, told.clone()));
                }
            }
            return;
        }
        // A replica that catches up applies old writes.
        let now = clocks
            .of(config.node, *now_tick)
            .filter(|_| !self.raft.is_leader())
            .unwrap_or_default();
        let ago_ms = now
            .get()
            .saturating_sub(state.clock().get() + config.clock_skew_ms_max / 10);
        eviction.touch(
            &writes,
            (ago_ms / config.tick_ms).min(i32::MAX as u64) as u32,
        );
        if counts_reads {
            eviction.touch(&reads, 0);
            let untold = &mut self.evicting.untold_reads;
            untold.extend(reads.iter().take(TOLD_READS_PER_TICK - untold.len()));
        }
    }
}

impl Store {
    /// Whether a replica here has settings that are not in force yet.
    pub(crate) fn has_newer_policies(&self) -> bool {
        self.summaries()
            .any(|state| state.catalog().version() > self.shared.eviction.catalog_version)
    }

    /// Puts the newest policies in force.
    pub(crate) fn follow_policies(&mut self, front: &Front) {
        let eviction = &mut self.shared.eviction;
        eviction.catalog_version = front.catalog().version();
        let policies = front.tuning().policies(self.shared.config.policies);
        if std::mem::replace(&mut eviction.policies, policies) == policies {
            return;
        }
        eviction.by_database = policies.by_database();
        let is_on = eviction
            .by_database
            .iter()
            .any(|policy| policy.ranking().is_some());
        eviction.usage = is_on.then(|| eviction.usage.take().unwrap_or_else(Usage::new));
        for group in &mut self.groups {
            group.evicting = Evicting::default();
            group.count_uses(&mut self.shared, false);
        }
    }

    pub(crate) fn hear_hint(&mut self, from: NodeId, hint: Hint) {
        let Shared {
            eviction, now_tick, ..
        } = &mut self.shared;
        match hint {
            Hint::KeysRead(hashes) => eviction.touch(&hashes, 0),
            Hint::Holdings(all) => drop(eviction.holdings.insert(from, (*now_tick, all))),
            Hint::ExpiryBacklog(group) => eviction.backlogs.note(from, group, *now_tick),
            Hint::UsageWanted(group) => self.usage_wanted(from, group),
            Hint::Usage(group, cells) => self.hear_usage(group, &cells),
        }
    }

    pub(crate) fn tick_eviction(&mut self) {
        self.tell_memory();
        self.report_backlogs();
        let Shared {
            eviction, peers, ..
        } = &mut self.shared;
        let Some(usage) = &mut eviction.usage else {
            return;
        };
        usage.tick(
            self.groups
                .iter()
                .filter_map(Group::summary)
                .map(Summary::stored_len)
                .sum(),
        );
        for group in self
            .groups
            .iter_mut()
            .filter(|group| !group.evicting.untold_reads.is_empty())
        {
            let reads = std::mem::take(&mut group.evicting.untold_reads);
            for node in group.raft.membership().nodes.values() {
                peers.send_hint(*node, Hint::KeysRead(reads.clone()));
            }
        }
        self.weigh_groups();
        self.tell_holdings();
        self.groups
            .iter_mut()
            .for_each(|group| group.tick_briefings(&mut self.shared));
    }
}
