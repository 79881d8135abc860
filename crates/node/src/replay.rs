//! Applying a long log while it is read, so that a restart holds the state and little else.
//!
//! The log is read twice. The first reading judges it, and keeps only index and term of old committed entries
//! ([`crate::log::Recovery::shed`]). That names the snapshots and the entries that count. The second reading
//! applies exactly those. The node then starts as if it had applied them and let them go from memory.

use std::collections::BTreeMap;
use std::ops::Range;

use kvorum_base::GroupId;

use crate::backend::Clients;
use crate::config::Config;
use crate::format::chunk::Loaded;
use crate::group::Group;
use crate::group::snapshot::header_of;
use crate::log::{Log, Recovered, RecoveredGroup, SegmentId, entries_in};
use crate::shared::Shared;
use crate::start::{Hosted, Snapshots, start_group};

/// The bytes of entries that each group keeps in the first reading, for followers that are a little behind.
#[must_use]
pub fn kept_bytes(config: &Config) -> u64 {
    config.log_cache_bytes / 8
}

/// The second reading.
#[derive(Debug)]
pub struct Replay {
    recovered: Recovered,
    snapshots: Snapshots,
    /// Replicas that only apply, each with the places of the entries that it still needs.
    groups: BTreeMap<GroupId, (Group, Range<usize>)>,
    /// The bases of the files that were patches.
    bases: BTreeMap<GroupId, u64>,
    /// What apply counts and says goes here, and no further.
    shared: Shared,
    clients: Clients,
}

impl Replay {
    /// Takes the result of the first reading, and the snapshots that it names.
    #[must_use]
    pub fn new(config: &Config, recovered: Recovered, mut snapshots: Snapshots) -> Self {
        let mut shared = Shared::new(config.clone(), Log::closed(config.log.clone()));
        let bases = snapshots
            .iter()
            .filter_map(|(id, read)| Some((*id, read.as_ref().ok()?.base?)))
            .collect();
        let mut groups = BTreeMap::new();
        for (id, found) in recovered
            .groups
            .iter()
            .filter(|(_, found)| found.shed_len() > 0)
        {
            let bare = RecoveredGroup {
                entries: Vec::new(),
                commit: found.snapshot.index,
                membership: found.membership.clone(),
                ..*found
            };
            let is_read = snapshots.get(id).is_some_and(Result::is_ok);
            let snapshot = is_read.then(|| snapshots.remove(id)).flatten();
            let group = start_group(Hosted::found(*id, &bare, config), snapshot, &mut shared, 0);
            groups.insert(*id, (group, 0..found.shed_len()));
        }
        Self {
            recovered,
            snapshots,
            groups,
            bases,
            shared,
            clients: Clients::new(config),
        }
    }

    /// Whether it needs no further segment.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.groups.values().all(|(_, needed)| needed.is_empty())
    }

    /// Reads a segment again, in the order of the first reading.
    pub fn feed(&mut self, segment: SegmentId, bytes: &[u8]) {
        for (id, entries) in entries_in(self.shared.config.log.salt, segment, bytes) {
            let (Some((group, needed)), Some(found)) =
                (self.groups.get_mut(&id), self.recovered.groups.get_mut(&id))
            else {
                continue;
            };
            for entry in entries {
                // Index and term tell an entry from one that was replaced (Raft's Log Matching).
                let next = found.entries[needed.clone()].first_mut();
                let Some(next) =
                    next.filter(|next| (next.index, next.term) == (entry.index, entry.term))
                else {
                    continue;
                };
                needed.start += 1;
                if group.state.is_some() {
                    self.shared.budget.begin_turn(u64::MAX);
                    let is_whole = group.apply(&entry, &mut self.shared, &mut self.clients);
                    assert!(
                        is_whole,
                        "entry {} with all the time that it needs",
                        entry.index
                    );
                } else {
                    // A replica without a state still has promised its entries.
                    *next = entry;
                }
            }
        }
    }

    /// What [`crate::Node::start`] takes; `None` if the second reading lacked entries of the first.
    #[must_use]
    pub fn finish(mut self) -> Option<(Recovered, Snapshots)> {
        if !self.is_done() {
            return None;
        }
        for (id, (group, _)) in self.groups {
            let bytes = group.snapshot_bytes();
            if let Some(state) = group.state {
                let header = header_of(id, state.whole()?);
                self.snapshots.insert(
                    id,
                    Ok(Loaded {
                        header,
                        keyspace: state.keyspace,
                        bytes,
                        base: self.bases.get(&id).copied(),
                    }),
                );
            }
        }
        Some((self.recovered, self.snapshots))
    }
}
