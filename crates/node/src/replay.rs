//! Applying a long log while it is read, so that a restart holds the state and little else.
//!
//! The log is read twice. The first pass checks it, and keeps only index and term of old committed entries
//! ([`crate::log::Recovery::shed`]). That identifies the snapshots and the entries that count. The second
//! pass applies exactly those. The node then starts as if it had applied them and dropped them from memory.
//!
//! Clients wait only for primaries. So a node starts without the large states of shards that another node
//! should lead, and loads them while it runs ([`leave_for_later`]). Such a replica is *loading*
//! (`replica/loading.rs`). Its snapshot and its entries stay on the disk meanwhile, since only a state can
//! make a newer snapshot. If a state from the primary comes first, the loaded one is thrown away.

use std::collections::BTreeMap;
use std::ops::Range;

use kvorum_base::GroupId;
use kvorum_manager::MANAGER;
use kvorum_shard::Shard;

use crate::config::{Config, preferred_node};
use crate::format::chunk::Loaded;
use crate::format::entry;
use crate::limits::LOG_RECENT_BYTES;
use crate::log::{Recovered, RecoveredGroup, SegmentId, entries_in};
use crate::replica::loading::WRONG_INDEX;
use crate::replica::start::{Hosted, empty_state, is_of};
use crate::start::Snapshots;

pub use crate::reload::Reload;

/// Returns the bytes of entries that each group keeps in memory at startup, for slightly lagging followers.
#[must_use]
pub fn kept_bytes(config: &Config) -> u64 {
    (config.log_cache_bytes.min(config.buffer_bytes) / 8).min(LOG_RECENT_BYTES)
}

/// Picks the replicas whose states are loaded in the background after startup, and returns the input for
/// their [`Replay`]. Replicas that an operator has paused are deferred too, but are not in the result.
/// `file_bytes` gives the size of a group's largest snapshot file.
#[must_use]
pub fn leave_for_later(
    config: &Config,
    recovered: &mut Recovered,
    file_bytes: impl Fn(GroupId) -> u64,
) -> Recovered {
    let mut later = Recovered::nothing();
    let is_large = |id: &GroupId| {
        file_bytes(*id) + recovered.bytes_since_snapshot(*id) >= config.large_state_bytes
    };
    let large: Vec<GroupId> = recovered.groups.keys().copied().filter(is_large).collect();
    for (id, found) in &mut recovered.groups {
        let has_work = found.snapshot.number > 0 || found.shed_len() > 0;
        let is_led_elsewhere = preferred_node(config, *id).is_some_and(|node| node != config.node);
        if has_work && !config.precautions.paused_in(*id).is_empty() {
            found.late_bytes = Some(file_bytes(*id));
        } else if *id != MANAGER && large.contains(id) && has_work && is_led_elsewhere {
            let shed = RecoveredGroup {
                entries: found.entries[..found.shed_len()].to_vec(),
                membership: found.membership.clone(),
                ..*found
            };
            later.groups.insert(*id, shed);
            found.late_bytes = Some(file_bytes(*id));
        }
    }
    later
}

/// Returns the numbers of the snapshot files that a [`Replay`] of these groups needs.
#[must_use]
pub fn needed_snapshots(recovered: &Recovered) -> BTreeMap<GroupId, u64> {
    let groups = recovered.groups.iter();
    groups
        .filter(|(_, found)| found.snapshot.number > 0 && found.late_bytes.is_none())
        .map(|(id, found)| (*id, found.snapshot.number))
        .collect()
}

/// The second pass over the log at startup. It applies the committed entries that the first pass found.
#[derive(Debug)]
pub struct Replay {
    recovered: Recovered,
    snapshots: Snapshots,
    groups: BTreeMap<GroupId, Replaying>,
    config: Config,
}

/// One Raft group's progress in replaying its committed log entries at startup.
#[derive(Debug)]
struct Replaying {
    /// The state being rebuilt; `None` without a readable snapshot.
    shard: Option<Box<Shard>>,
    /// The part of the group's recovered entries that still has to be read from the disk.
    needed: Range<usize>,
    /// The total size of the snapshot's files and, if it is incremental, the number of its base file.
    file: (u64, Option<u64>),
}

impl Replay {
    /// Prepares to replay the committed entries of the recovered log on top of each group's snapshot.
    #[must_use]
    pub fn new(config: &Config, recovered: Recovered, mut snapshots: Snapshots) -> Self {
        let mut groups = BTreeMap::new();
        for (id, found) in recovered
            .groups
            .iter()
            .filter(|(_, found)| found.shed_len() > 0 && found.late_bytes.is_none())
        {
            let is_read = snapshots.get(id).is_some_and(Result::is_ok);
            let snapshot = is_read.then(|| snapshots.remove(id)).flatten();
            let snapshot = snapshot.and_then(Result::ok);
            let file = (snapshot.as_ref()).map_or((0, None), |read| (read.bytes, read.base));
            let shard = match snapshot {
                Some(read) => is_of(&read, found.snapshot.index, found.snapshot.term)
                    .then(|| Shard::new(read.header, read.keyspace, config.planted)),
                None if found.snapshot.number > 0 || found.membership.voters.is_empty() => None,
                None => {
                    let hosted = Hosted::found(*id, found, config);
                    Some(empty_state(*id, &hosted.slots, config, hosted.membership))
                }
            };
            let needed = 0..found.shed_len();
            let replaying = Replaying {
                shard,
                needed,
                file,
            };
            groups.insert(*id, replaying);
        }
        Self {
            recovered,
            snapshots,
            groups,
            config: config.clone(),
        }
    }

    #[must_use]
    pub fn is_done(&self) -> bool {
        self.groups.values().all(|group| group.needed.is_empty())
    }

    /// Applies the needed entries of a segment. Segments must be fed in the same order as during recovery.
    pub fn feed(&mut self, segment: SegmentId, bytes: &[u8]) {
        let wanted = self.groups.keys().copied().collect();
        for (id, entries) in entries_in(self.config.log.salt, segment, bytes, wanted) {
            let (Some(Replaying { shard, needed, .. }), Some(found)) =
                (self.groups.get_mut(&id), self.recovered.groups.get_mut(&id))
            else {
                continue;
            };
            for entry in entries {
                // Skip entries that a later leader overwrote: index and term identify an entry (Log
                // Matching).
                let next = found.entries[needed.clone()].first_mut();
                let Some(next) =
                    next.filter(|next| (next.index, next.term) == (entry.index, entry.term))
                else {
                    continue;
                };
                needed.start += 1;
                if let Some(shard) = shard {
                    let is_known = entry::level(&entry) <= Some(self.config.level_max.into());
                    assert!(is_known, "an entry of a newer program");
                    shard.replay(&entry, &self.config.precautions);
                    // Drop the snapshots that replayed commands pinned. They could double memory use,
                    // unchecked at startup.
                    drop(shard.take_view_contents());
                } else {
                    // Without a state the entry cannot be applied, but it was acknowledged, so keep its data.
                    *next = entry;
                }
            }
        }
    }

    /// Returns the input for [`crate::Node::start`]. Returns `None` if the replay did not find all the
    /// entries that log recovery had found earlier.
    #[must_use]
    pub fn finish(mut self) -> Option<(Recovered, Snapshots)> {
        if !self.is_done() {
            return None;
        }
        for (id, group) in self.groups {
            if let Some(shard) = group.shard {
                let ((header, keyspace), (bytes, base)) = (shard.into_snapshot()?, group.file);
                let loaded = Loaded {
                    header,
                    keyspace,
                    bytes,
                    base,
                };
                self.snapshots.insert(id, Ok(loaded));
            }
        }
        Some((self.recovered, self.snapshots))
    }

    /// Returns the result for [`crate::Event::StateLoaded`] of each group that was loaded in the background.
    /// One group's failure does not fail the others, since the node may simply have freed the log of a group
    /// that it no longer needs.
    #[must_use]
    pub fn finish_late(mut self) -> Snapshots {
        self.groups.retain(|id, group| {
            let reason = match group.shard {
                Some(_) if group.needed.is_empty() => return true,
                Some(_) => "the entries behind it could not be read again",
                None => WRONG_INDEX,
            };
            self.snapshots.entry(*id).or_insert(Err(reason.to_owned()));
            false
        });
        let (_, states) = self.finish().expect("all that are left are done");
        states
    }
}
