//! Finds the entries that `XREADGROUP ... CLAIM` takes: pending, idle for long enough, and still in the
//! stream.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use kvorum_keyspace::collection::stream::{Entry, Id, Pending, StreamRef};
use kvorum_keyspace::{KeyAccess, Rule};

use super::claiming::SCANNED_PER_CLAIM;
use super::reading::Request;
use super::{Room, edit, stream_of};
use crate::limits::{LOOKUP_UNITS, RELEASED_WAKES_MAX, STREAM_ENTRIES_AT_ONCE};

/// Returns the pending entries that XREADGROUP with CLAIM takes from one stream, as they were before the
/// claim. Those that XNACK has released come first, and then the longest idle.
pub(super) fn find_claimed(
    keyspace: &mut KeyAccess,
    key: &[u8],
    request: &Request<'_>,
    room: &mut Room,
) -> Vec<(Id, Pending)> {
    let (Some((group, _)), Some(idle_ms)) = (request.reader, request.idle_ms) else {
        return Vec::new();
    };
    let stream = stream_of(keyspace, key);
    let group = stream.group(group).expect("the caller has found it").number;
    let count = usize::try_from(request.count).unwrap_or(usize::MAX);
    if !keyspace.follows(Rule::IdleIndex) {
        let idle = among_lowest_ids(keyspace, stream, group, idle_ms, request.keys.len());
        let fitting = idle
            .take(count)
            .take_while(|(entry, _)| room.take(entry.bytes()));
        return fitting.map(|(entry, old)| (entry.id, old)).collect();
    }
    let at = keyspace.locate(key);
    if !stream.has_idle_index(group) {
        if !keyspace.has_time_for(2 * stream.pending_len(group) * LOOKUP_UNITS) {
            return Vec::new();
        }
        edit(keyspace, at, |stream| stream.make_idle_index(group));
    }
    let (stream, mut claimed, mut gone) = (stream_of(keyspace, key), Vec::new(), Vec::new());
    let first = stream.first_id();
    for (position, id) in (0..).zip(stream.idle(group, idle_ms, keyspace.clock().get())) {
        if claimed.len() == count || !keyspace.has_time_for(0) {
            break;
        }
        keyspace.meter().on_elements(1);
        let index = (id >= first).then(|| {
            keyspace.meter().on_lookups(3);
            stream.index(id)
        });
        match index.flatten().and_then(|index| stream.entry(index)) {
            None => gone.push(position),
            Some(entry) if room.take(entry.bytes()) => {
                claimed.extend(stream.pending_at(group, id).map(|old| (id, old)));
            }
            Some(_) => break,
        }
    }
    if !gone.is_empty() {
        edit(keyspace, at, |stream| stream.forget_idle(group, &gone));
    }
    claimed
}

/// Returns true if XREADGROUP with CLAIM may find an idle entry. Without an idle-time index it assumes so.
pub(super) fn may_claim(
    keyspace: &KeyAccess,
    stream: StreamRef<'_>,
    group: u64,
    idle_ms: u64,
) -> bool {
    let now_ms = keyspace.reading_clock().get();
    match stream.has_idle_index(group) {
        true => stream.idle(group, idle_ms, now_ms).next().is_some(),
        false => stream.pending_len(group) > 0,
    }
}

/// Finds claimable entries for a consumer group that has no index by idle time. It examines only the lowest
/// pending ids. All `streams` of the request together get as many ids as one XAUTOCLAIM examines.
fn among_lowest_ids<'a>(
    keyspace: &'a KeyAccess,
    stream: StreamRef<'a>,
    group: u64,
    idle_ms: u64,
    streams: usize,
) -> impl Iterator<Item = (Entry<'a>, Pending)> + use<'a> {
    let looks = (STREAM_ENTRIES_AT_ONCE * SCANNED_PER_CLAIM).div_ceil(streams as u64);
    // Each pending entry is charged twice: for reading it, and for inserting it into the heap.
    keyspace
        .meter()
        .on_elements(2 * looks.min(stream.pending_len(group)));
    let now_ms = keyspace.clock().get();
    let mut idle: BinaryHeap<_> = (stream.pending(group, Id::MIN, Id::MAX))
        .take(looks as usize)
        .filter(|(_, pending)| !pending.is_released() && pending.is_idle_for(idle_ms, now_ms))
        .map(|(id, pending)| Reverse((pending.delivered_ms, id)))
        .collect();
    // Always include the entries that XNACK released last: a blocked client may have been woken for them.
    let older = (stream.released_len(group)).saturating_sub(RELEASED_WAKES_MAX);
    let first = stream.released(group, 0).take(looks.min(older) as usize);
    let released = first.chain(stream.released(group, older));
    let idle = std::iter::from_fn(move || idle.pop()).map(|Reverse((_, id))| id);
    released
        .map(|(id, _)| id)
        .chain(idle)
        .filter_map(move |id| {
            keyspace.meter().on_lookups(3);
            let entry = stream.entry(stream.index(id)?)?;
            Some((entry, stream.pending_at(group, id)?))
        })
}
