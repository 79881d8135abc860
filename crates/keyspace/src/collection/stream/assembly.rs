//! Builds a whole stream from imported parts, with one sort instead of a splice per part.

use std::collections::BTreeMap;

use super::extension::{EXTENSION, Extension, Request, Retention, producer_key};
use super::{
    CONSUMER, Consumer, ENTRY, GROUP, Group, HEAD, Head, Id, PENDING, Pending, of_consumer,
    of_group, released_elements, with_id,
};
use crate::collection::encoding::put;

/// Builds a stream from imported parts. Each method returns `None` if its part contradicts earlier ones.
#[derive(Default, Debug)]
pub struct Assembly {
    encoded: Vec<u8>,
    len: u64,
    last_entry: Option<Id>,
    head: Head,
    /// The keys and values of the elements that describe consumer groups and producers.
    of_groups: Vec<(Vec<u8>, Vec<u8>)>,
    /// The consumer numbers of the most recently added group, by consumer name.
    consumers: BTreeMap<Vec<u8>, u64>,
    extension: Extension,
    /// For each producer of idempotent XADDs: the id of its newest request, and its number of requests.
    producers: BTreeMap<Vec<u8>, (Id, u64)>,
}

impl Assembly {
    /// Appends an entry. `words` alternates between fields and values.
    pub fn entry(&mut self, id: Id, words: &[&[u8]]) -> Option<()> {
        let mut fields = Vec::new();
        for [field, value] in words.as_chunks().0 {
            put(&mut fields, field, value);
        }
        put(&mut self.encoded, &with_id(vec![ENTRY], id), &fields);
        self.len += 1;
        (self.last_entry.replace(id) < Some(id) && !fields.is_empty()).then_some(())
    }

    /// Sets the stream's metadata: see [`Head`].
    pub fn counters(&mut self, last: Id, deleted: Id, added: u64) {
        (self.head.last, self.head.deleted, self.head.added) = (last, deleted, added);
    }

    /// Adds a group. The consumers and pending entries that follow belong to it.
    pub fn group(&mut self, name: &[u8], last: Id, read: Option<u64>) {
        self.head.groups += 1;
        self.consumers.clear();
        let number = self.head.groups;
        let group = Group { number, last, read };
        self.of_groups
            .push(([&[GROUP], name].concat(), group.value()));
    }

    /// Adds a consumer. `seen_ms` is used as both its last-seen and its last-active time.
    pub fn consumer(&mut self, name: &[u8], seen_ms: u64) -> Option<()> {
        let (group, number) = (self.head.groups, self.consumers.len() as u64 + 1);
        let consumer = Consumer {
            number,
            seen_ms,
            active_ms: Some(seen_ms),
        };
        self.of_groups.extend([
            (
                [&of_group(group, CONSUMER)[..], name].concat(),
                consumer.value(),
            ),
            (of_consumer(group, number), name.to_vec()),
        ]);
        (self.consumers.insert(name.to_vec(), number).is_none() && group > 0).then_some(())
    }

    /// Adds a pending entry for a consumer that was added earlier.
    pub fn pending(
        &mut self,
        id: Id,
        consumer: &[u8],
        delivered_ms: u64,
        times: u64,
    ) -> Option<()> {
        let (group, consumer) = (self.head.groups, *self.consumers.get(consumer)?);
        let pending = Pending {
            consumer,
            delivered_ms,
            times,
        };
        self.of_groups.extend([
            (with_id(of_group(group, PENDING), id), pending.value()),
            (with_id(of_consumer(group, consumer), id), Vec::new()),
        ]);
        Some(())
    }

    /// Adds a pending entry without a consumer (XNACK), after the group's other released entries.
    pub fn released(&mut self, id: Id, times: u64) -> Option<()> {
        self.extension.releases += 1;
        let (group, release) = (self.head.groups, self.extension.releases);
        (self.of_groups).extend(released_elements(group, release, id, times));
        (group > 0).then_some(())
    }

    pub fn retention(&mut self, retention: Retention) -> Option<()> {
        self.extension.retention = retention;
        retention.is_valid().then_some(())
    }

    /// Adds a remembered idempotent XADD of a producer.
    pub fn request(&mut self, request: Request<'_>) -> Option<()> {
        let (newest, count) = self.producers.entry(request.producer.to_vec()).or_default();
        (*newest, *count) = (request.id.max(*newest), *count + 1);
        self.of_groups.extend(request.elements());
        let is_named = !request.producer.is_empty() && !request.name.is_empty();
        (is_named && *count <= self.extension.retention.requests).then_some(())
    }

    /// Sets how many idempotent XADDs the stream has ever remembered, and how many duplicates it has seen.
    pub fn request_counters(&mut self, added: u64, duplicates: u64) {
        (self.extension.added, self.extension.duplicates) = (added, duplicates);
    }

    /// Returns the stream's encoded elements, or `None` if the parts are inconsistent.
    #[must_use]
    pub fn finish(mut self) -> Option<Vec<u8>> {
        let head = self.head;
        if self.extension != Extension::default() || !self.producers.is_empty() {
            (self.of_groups).push((vec![EXTENSION], self.extension.value()));
        }
        for (producer, (newest, _)) in &self.producers {
            (self.of_groups).push((producer_key(producer, *newest), Vec::new()));
        }
        self.of_groups.sort_unstable();
        // A repeated group name, pending entry or idempotent XADD shows up as a duplicate key.
        let is_sound = self.of_groups.is_sorted_by(|one, next| one.0 < next.0)
            && self.last_entry <= Some(head.last)
            && head.deleted <= head.last
            && self.len <= head.added;
        put(&mut self.encoded, &[HEAD], &head.value());
        for (key, value) in &self.of_groups {
            put(&mut self.encoded, key, value);
        }
        is_sound.then_some(self.encoded)
    }
}
