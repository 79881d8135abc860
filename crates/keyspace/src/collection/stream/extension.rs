//! The elements that a stream has only once a client has used XNACK or idempotent XADD on it.
//!
//! A stream remembers the last *requests* (idempotent XADDs) of each producer, so that a retry adds nothing.
//!
//! | element | key | value |
//! |---|---|---|
//! | extension | 4 | the retention, and three counters |
//! | producer | 5, id of its newest request, name | - |
//! | request | 6, length and name of the producer, id, name | - |
//! | request by name | 7, length and name of the producer, name | id |
//!
//! The time of a request is that of its entry's id. An expired request counts as absent. It stays stored
//! until newer requests of its producer replace it, or until the producer's newest has expired too. Producers
//! are sorted by their newest request, and three splices remove one.

use std::ops::Range;

use super::{
    Id, StreamEdit, StreamRef, first_numbers, index_of, indexes_of, joined, len_of, numbers,
    record_of, with_id,
};
use crate::collection::Element;
use crate::collection::encoding::Record;
use crate::limits::{
    PRODUCERS_FORGOTTEN_AT_ONCE, PRODUCERS_INSPECTED_MAX, RETAINED_REQUESTS_MAX,
    RETAINED_SECONDS_MAX,
};

pub(super) const EXTENSION: u8 = 4;
const PRODUCER: u8 = 5;
const REQUEST: u8 = 6;
const BY_NAME: u8 = 7;

/// How long a stream remembers an idempotent XADD, and how many it remembers per producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retention {
    pub seconds: u64,
    pub requests: u64,
}

/// The settings and counters of a stream for XNACK and idempotent XADD.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Extension {
    pub retention: Retention,
    /// The number of idempotent XADDs that the stream has ever remembered.
    pub added: u64,
    /// The number of XADDs that were recognized as duplicates.
    pub duplicates: u64,
    /// The number of releases by XNACK so far, which is also the newest release's number.
    pub(super) releases: u64,
}

/// An idempotent XADD that the stream remembers, to detect retries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Request<'a> {
    pub producer: &'a [u8],
    /// The idempotent id, which the producer has chosen.
    pub name: &'a [u8],
    /// The id of the entry that the XADD added. That entry may have been deleted since.
    pub id: Id,
}

impl Default for Retention {
    /// Returns the defaults of Redis.
    fn default() -> Self {
        Self {
            seconds: 100,
            requests: 100,
        }
    }
}

impl Retention {
    /// Returns the smallest entry id whose idempotent XADD has not expired yet.
    #[must_use]
    pub fn first_kept(self, now_ms: u64) -> Id {
        Id::of([(now_ms + 1).saturating_sub(self.seconds * 1000), 0])
    }

    pub(super) fn is_valid(self) -> bool {
        (1..=RETAINED_SECONDS_MAX).contains(&self.seconds)
            && (1..=RETAINED_REQUESTS_MAX).contains(&self.requests)
    }
}

impl Extension {
    fn read(value: &[u8]) -> Option<Self> {
        let [seconds, requests, added, duplicates, releases] = numbers(value)?;
        let retention = Retention { seconds, requests };
        retention.is_valid().then_some(Self {
            retention,
            added,
            duplicates,
            releases,
        })
    }

    pub(super) fn value(self) -> Vec<u8> {
        let Retention { seconds, requests } = self.retention;
        let counters = [self.added, self.duplicates, self.releases];
        joined(joined(Vec::new(), [seconds, requests]), counters)
    }
}

impl<'a> Request<'a> {
    /// Decodes a remembered idempotent XADD from the stream element that stores it.
    pub fn of(element: Element<'a>) -> Self {
        Self::read(&record_of(element).key[1..]).expect("the element of a request")
    }

    fn read(key: &'a [u8]) -> Option<Self> {
        let (producer, rest) = split_producer(key)?;
        let (id, name) = first_numbers(rest)?;
        let id = Id::of(id);
        Some(Self { producer, name, id })
    }

    fn key(self) -> Vec<u8> {
        let prefix = with_id(of_producer(REQUEST, self.producer), self.id);
        [&prefix[..], self.name].concat()
    }

    /// Returns the keys and values of the two stream elements that record this idempotent XADD.
    pub(super) fn elements(self) -> [(Vec<u8>, Vec<u8>); 2] {
        let id = with_id(Vec::new(), self.id);
        let by_name = key_by_name(self.producer, self.name);
        [(self.key(), Vec::new()), (by_name, id)]
    }
}

fn of_producer(what: u8, producer: &[u8]) -> Vec<u8> {
    [&joined(vec![what], [producer.len() as u64])[..], producer].concat()
}

fn split_producer(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let ([len], rest) = first_numbers(bytes)?;
    rest.split_at_checked(usize::try_from(len).ok()?)
}

fn key_by_name(producer: &[u8], name: &[u8]) -> Vec<u8> {
    [&of_producer(BY_NAME, producer)[..], name].concat()
}

pub(super) fn producer_key(producer: &[u8], newest: Id) -> Vec<u8> {
    [&with_id(vec![PRODUCER], newest)[..], producer].concat()
}

/// Validates an untrusted stream element that stores state for XNACK or idempotent XADD.
pub(super) fn is_element(Record { key, value, .. }: Record<'_>) -> bool {
    match key.split_first() {
        Some((&EXTENSION, [])) => Extension::read(value).is_some(),
        Some((&PRODUCER, rest)) => first_numbers::<2>(rest).is_some() && value.is_empty(),
        Some((&REQUEST, rest)) => Request::read(rest).is_some() && value.is_empty(),
        Some((&BY_NAME, rest)) => split_producer(rest).is_some() && numbers::<2>(value).is_some(),
        _ => false,
    }
}

impl<'a> StreamRef<'a> {
    pub fn extension(self) -> Option<Extension> {
        Extension::read(self.find(&[EXTENSION])?.value)
    }

    pub fn retention(self) -> Retention {
        self.extension().unwrap_or_default().retention
    }

    /// Returns true if the stream has a non-default retention, unexpired idempotent XADDs, or entries
    /// released by XNACK. Costs up to one search per consumer group.
    pub fn needs_extension(self, now_ms: u64) -> bool {
        let has_released = |(_, group): (_, super::Group)| self.released_len(group.number) > 0;
        self.extension().is_some_and(|extension| {
            extension.retention != Retention::default()
                || !self.producer_indexes(now_ms).1.is_empty()
                || extension.releases > 0 && self.groups().any(has_released)
        })
    }

    /// Returns the id of the entry that an idempotent XADD added, unless that request has expired.
    pub fn added_by(self, producer: &[u8], name: &[u8], now_ms: u64) -> Option<Id> {
        let id = self.stored_request(producer, name)?;
        (id >= self.retention().first_kept(now_ms)).then_some(id)
    }

    /// Returns the indexes of all remembered idempotent XADDs, which are sorted by producer and then by id.
    pub fn request_indexes(self) -> Range<u64> {
        indexes_of(self.row, vec![REQUEST])
    }

    /// Returns the indexes of one producer's remembered idempotent XADDs, including expired ones.
    pub fn indexes_of_producer(self, producer: &[u8]) -> Range<u64> {
        indexes_of(self.row, of_producer(REQUEST, producer))
    }

    pub fn requests(self, indexes: Range<u64>) -> impl Iterator<Item = Request<'a>> {
        self.row.range(indexes.start, indexes.end).map(Request::of)
    }

    /// Returns the number of producers with a remembered idempotent XADD that has not expired.
    pub fn producers_len(self, now_ms: u64) -> u64 {
        len_of(&self.producer_indexes(now_ms).1)
    }

    /// Returns how many idempotent XADDs the stream remembers, and how many lookups the count took. The count
    /// may include expired XADDs, except for the [`PRODUCERS_INSPECTED_MAX`] producers idle the longest.
    pub fn requests_len(self, now_ms: u64) -> (u64, u64) {
        let first_kept = self.retention().first_kept(now_ms);
        let (mut len, mut searches) = (len_of(&self.request_indexes()), 0);
        let producers = self.producers(indexes_of(self.row, vec![PRODUCER]));
        for (producer, _) in producers.take(PRODUCERS_INSPECTED_MAX) {
            let prefix = of_producer(REQUEST, producer);
            let start = index_of(self.row, &prefix);
            len -= index_of(self.row, &with_id(prefix, first_kept)) - start;
            searches += 2;
        }
        (len, searches)
    }

    fn stored_request(self, producer: &[u8], name: &[u8]) -> Option<Id> {
        numbers(self.find(&key_by_name(producer, name))?.value).map(Id::of)
    }

    fn newest_of(self, producer: &[u8]) -> Option<Id> {
        let Range { start, end } = self.indexes_of_producer(producer);
        let last = self.requests(end.saturating_sub(1).max(start)..end).next();
        last.map(|request| request.id)
    }

    /// Returns two index ranges: the producers whose remembered XADDs have all expired, and the others.
    fn producer_indexes(self, now_ms: u64) -> (Range<u64>, Range<u64>) {
        let Range { start, end } = indexes_of(self.row, vec![PRODUCER]);
        let first_kept = self.retention().first_kept(now_ms);
        let middle = index_of(self.row, &producer_key(b"", first_kept));
        (start..middle, middle..end)
    }

    fn producers(self, indexes: Range<u64>) -> impl Iterator<Item = (&'a [u8], Id)> {
        self.elements(indexes).filter_map(|element| {
            let (newest, name) = first_numbers(&element.key[1..])?;
            Some((name, Id::of(newest)))
        })
    }

    /// Counts the elements that store XNACK counters and idempotent XADDs; `None` if they are inconsistent.
    pub(super) fn count_of_extension(self) -> Option<u64> {
        let Some(extension) = self.extension() else {
            return Some(0);
        };
        let mut count = 1;
        for (producer, newest) in self.producers(indexes_of(self.row, vec![PRODUCER])) {
            let indexes = self.indexes_of_producer(producer);
            let is_named =
                |one: Request<'_>| self.stored_request(producer, one.name) == Some(one.id);
            let do_agree = self.newest_of(producer) == Some(newest)
                && len_of(&indexes) <= extension.retention.requests
                && self.requests(indexes.clone()).all(is_named);
            count += do_agree.then(|| 1 + 2 * len_of(&indexes))?;
        }
        Some(count)
    }
}

impl StreamEdit<'_, '_> {
    pub(super) fn change_extension(&mut self, change: impl FnOnce(&mut Extension)) -> Extension {
        let mut extension = self.view().extension().unwrap_or_default();
        change(&mut extension);
        self.put(&[EXTENSION], &extension.value());
        extension
    }

    /// Sets the retention, which must be valid. As in Redis, a change forgets all remembered XADDs.
    pub fn set_retention(&mut self, retention: Retention) {
        if retention != self.view().retention() {
            for what in [PRODUCER, REQUEST, BY_NAME] {
                self.take_all(vec![what]);
            }
        }
        self.change_extension(|extension| extension.retention = retention);
    }

    pub fn count_duplicate(&mut self) {
        self.change_extension(|all| all.duplicates = all.duplicates.wrapping_add(1));
    }

    /// Remembers an idempotent XADD, replacing any with the same name. If its producer then has too many, the
    /// one with the smallest id is forgotten.
    pub fn remember(&mut self, request: Request<'_>) {
        let producer = request.producer;
        let extension = self.change_extension(|all| all.added = all.added.wrapping_add(1));
        self.count_lookups(7);
        if let Some(newest) = self.view().newest_of(producer) {
            self.take(&producer_key(producer, newest));
        }
        if let Some(id) = self.view().stored_request(producer, request.name) {
            self.take(&Request { id, ..request }.key());
        }
        for (key, value) in request.elements() {
            self.put(&key, &value);
        }
        let indexes = self.view().indexes_of_producer(producer);
        let surplus = len_of(&indexes).saturating_sub(extension.retention.requests);
        let oldest = self.view().requests(indexes.start..indexes.start + surplus);
        for (key, _) in Vec::from_iter(oldest.flat_map(Request::elements)) {
            self.take(&key);
        }
        let newest = self.view().newest_of(producer).expect("one request stays");
        self.put(&producer_key(producer, newest), b"");
    }

    /// Forgets some producers whose remembered XADDs have all expired. Counts no work if there are none.
    pub fn forget_idle_producers(&mut self, now_ms: u64) {
        let view = self.view();
        if view.extension().is_none() {
            return;
        }
        let idle = view.producers(view.producer_indexes(now_ms).0);
        let idle = idle.map(|(name, newest)| (name.to_vec(), newest));
        for (producer, newest) in Vec::from_iter(idle.take(PRODUCERS_FORGOTTEN_AT_ONCE)) {
            self.count_lookups(4);
            self.take(&producer_key(&producer, newest));
            self.take_all(of_producer(REQUEST, &producer));
            self.take_all(of_producer(BY_NAME, &producer));
        }
    }
}
