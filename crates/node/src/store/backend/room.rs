//! Admission control: whether a group has the disk space, memory and queue capacity for another request.
//!
//! A full disk and full memory are lasting conditions, so the write is refused. Overload is transient, so the
//! request is delayed, and its connection is not read meanwhile. A refusal would reorder a pipeline:
//!
//! 1. A cluster client sends two writes of one key. The first is answered with `TRYAGAIN`.
//! 2. The group catches up and takes the second.
//! 3. The client sends the first again, and it overwrites the second.
//!
//! A front end keeps the order of its one-Redis clients itself, so it gets `TRYAGAIN` immediately.

use kvorum_front::{Admission, Origin, Request};
use kvorum_kv::limits::DIRTY_KEYS_MAX;
use kvorum_kv::{OUT_OF_MEMORY, Operation, is_cluster_flush};

use super::reach::Way;
use crate::bugs;
use crate::clients::DISSOLVED;
use crate::env::Env;
use crate::limits::{
    UNAPPLIED_BYTES_MAX, UNCOMMITTED_BYTES_MAX, UNSYNCED_CACHE_FACTOR, WAITING_REQUESTS_MAX,
};
use crate::log::Log;
use crate::replica::Replica;
use crate::store::Store;

const DISK_FULL: &str = "MISCONF the disk of this node has no room for the log; reads go on, and writes \
     will once there is room";
const DISK_SHORT: &str = "MISCONF the disk of a node is down to its reserve, so no data can be added: \
    delete keys or free some space (see 'kvorum ctl status')";
const REPLICAS_BEHIND: &str = "TRYAGAIN too many bytes of writes wait for the replicas";
const DISK_BEHIND: &str = "TRYAGAIN too many bytes of writes wait for the disk of this node";
const APPLY_BEHIND: &str = "TRYAGAIN too many bytes of writes wait to be carried out";
const INDEXES_BEHIND: &str = "TRYAGAIN too many written keys wait for the search indexes";
const EVICTION_BEHIND: &str =
    "TRYAGAIN memory is full, and keys are being evicted; nothing was done";
const EXPIRY_BEHIND: &str =
    "TRYAGAIN memory is full, and expired keys are being removed; nothing was done";
const ROOM_UNKNOWN: &str =
    "TRYAGAIN memory is full, and the primary is just taking over; nothing was done";
const KEYS_AWAITED: &str = "TRYAGAIN too many requests wait here for the keys of other shards";
const READS_BEHIND: &str = "TRYAGAIN too many bytes of reads wait here; nothing was read";

pub(super) fn may_add_data(operation: &Operation<'_>) -> bool {
    operation.needs_memory()
        || operation.finds_keys() && !is_cluster_flush(operation.spec)
        || operation.session.is_some()
}

/// Delays a request until the overloaded group has caught up. `text` is the error if it times out.
fn later(group: &Replica, text: &'static str) -> Admission {
    Admission::Later(text, group.executor.applied_tick())
}

impl Store {
    /// Delays or refuses a request if the group lacks disk space, memory or queue capacity. Otherwise `None`.
    #[inline]
    pub(super) fn turn_away(
        &self,
        group: &Replica,
        request: &Request<'_>,
        way: Way,
    ) -> Option<Admission> {
        let waiting = &group.loans.requests;
        if matches!(way, Way::Gathering | Way::Epoch)
            && (waiting.len() >= WAITING_REQUESTS_MAX
                || waiting.bytes() as u64 >= UNCOMMITTED_BYTES_MAX)
        {
            Some(Admission::Later(KEYS_AWAITED, 0))
        } else if !request.operation.is_write() {
            (!group.requests.reads.has_room()).then_some(Admission::Later(READS_BEHIND, 0))
        } else if log_is_full(group, request.operation, &self.shared.log) {
            Some(Admission::error(DISK_FULL))
        } else if way == Way::Gathering
            && request.operation.is_burst()
            && request.operation.finds_keys()
            && self.cannot_grow(group)
        {
            // Have the batch split up, so that only its scripts with a key in this full shard fail.
            Some(Admission::Later(DISSOLVED, 0))
        } else if (self.env.disk_space.is_short()
            || (self.env).lacks_space_elsewhere(&group.raft, &self.shared.peers))
            && request.operation.needs_memory()
        {
            Some(Admission::error(DISK_SHORT))
        } else if (group.evictor.room()).is_some_and(|room| !room.takes_more(group.coming_bytes()))
            && may_add_data(request.operation)
        {
            Some(later(group, EVICTION_BEHIND))
        } else if self.memory_is_full(group)
            && group.evictor.room().is_none()
            && let Some(admission) = self.without_memory(group, request.operation)
        {
            Some(admission)
        } else if request.was_held && request.to.origin == Origin::Client && group.admits_held {
            None
        } else {
            Some(later(group, overload(group, &self.env, &self.shared.log)?))
        }
    }

    /// Delays or refuses a write while a node's memory is full and no keys are being evicted. Returns `None`
    /// if the write may proceed.
    fn without_memory(&self, group: &Replica, operation: &Operation<'_>) -> Option<Admission> {
        let eviction = &self.shared.eviction;
        // A new primary cannot be sure yet that it has nothing to evict: an unapplied entry may set an
        // eviction policy, and memory is measured only at the end of an event-loop iteration.
        let knows_room = group.may_drive()
            && !self.groups.has_newer_policies(eviction)
            && (!eviction.is_on() || group.evictor.has_measured(&group.raft));
        let waits = !knows_room && !self.env.config.planted.has(bugs::ROOM_UNKNOWN_REFUSED);
        if waits && may_add_data(operation) {
            return Some(Admission::Later(ROOM_UNKNOWN, 0));
        }
        if self.shared.backlogs.concern(&group.raft) && may_add_data(operation) {
            return Some(later(group, EXPIRY_BEHIND));
        }
        (operation.needs_memory()).then(|| Admission::error(OUT_OF_MEMORY))
    }

    /// Records which groups are not overloaded, just before delayed requests are retried. Such a group then
    /// admits all of those requests, which are in memory anyway. If it stopped when overloaded again, the
    /// first connections could starve the rest.
    pub(crate) fn check_for_room(&mut self) {
        (self.memory).measure_room(&mut self.groups, &self.env, &mut self.shared);
        for group in self.groups.iter_mut() {
            group.admits_held = overload(group, &self.env, &self.shared.log).is_none();
        }
    }

    /// Returns whether a script that adds data would be refused when applied, for lack of disk or memory.
    pub(super) fn cannot_grow(&self, group: &Replica) -> bool {
        self.env.must_not_grow(&group.raft, &self.shared.peers)
            || self.memory_is_full(group) && group.evictor.room().is_none()
    }

    /// Returns whether any node of the group has reached its memory limit. That node cannot refuse to apply a
    /// write, so more writes would get it OOM-killed. This early check does not see writes in flight, so each
    /// log entry also carries a memory limit that is checked when it is applied.
    fn memory_is_full(&self, group: &Replica) -> bool {
        let own = self.env.config.memory_bytes_max;
        let mut members = group.raft.membership().nodes.values();
        own.is_some_and(|limit| self.groups.memory_bytes(&self.env.config) >= limit)
            || self.shared.peers.may_lack_room()
                && members.any(|node| self.shared.peers.room_at(*node) == Some(0))
    }
}

/// Returns whether the log cannot take a write. The last segment is reserved for writes that add no data.
#[inline]
fn log_is_full(group: &Replica, operation: &Operation<'_>, log: &Log) -> bool {
    !log.writable()
        || log.lacks_room()
            && (may_add_data(operation)
                || !log.takes(
                    operation.args.payload_bytes() + group.requests.batches.unproposed_bytes(),
                ))
}

/// Returns the error text that names the bottleneck, if too many of the group's writes are waiting.
fn overload(group: &Replica, env: &Env, log: &Log) -> Option<&'static str> {
    let uncommitted = group.requests.batches.unproposed_bytes() + group.raft.uncommitted_bytes();
    let unsynced_bytes_max = env.log_cache_bytes() * UNSYNCED_CACHE_FACTOR;
    if uncommitted as u64 >= UNCOMMITTED_BYTES_MAX.min(env.buffer_bytes) {
        Some(REPLICAS_BEHIND)
    } else if log.pending_bytes() as u64 >= unsynced_bytes_max {
        Some(DISK_BEHIND)
    } else if (group.summary()).is_some_and(|state| state.index_load().dirty_keys > DIRTY_KEYS_MAX)
    {
        Some(INDEXES_BEHIND)
    } else {
        (group.raft.unapplied_bytes() as u64 >= UNAPPLIED_BYTES_MAX.min(env.buffer_bytes))
            .then_some(APPLY_BEHIND)
    }
}
