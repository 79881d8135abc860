//! A map from subscribed channels and patterns to values, which finds the names that a message reaches.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::{Bound, Index};

use kvorum_kv::Subscribers;
use kvorum_resp::Args;

use super::listeners::{Kind, Message};
use super::patterns::PatternIndex;

/// The prefix of the channels of keyspace notifications.
const KEY_EVENT_PREFIX: &[u8] = b"__key";

/// Returns true if a subscription to this channel or pattern may get keyspace notifications.
pub(super) fn may_get_key_events(kind: Kind, name: &[u8]) -> bool {
    let literal = name
        .split(|byte| b"*?[\\".contains(byte))
        .next()
        .unwrap_or_default();
    kind != Kind::Shard && name.starts_with(KEY_EVENT_PREFIX)
        || kind == Kind::Pattern && KEY_EVENT_PREFIX.starts_with(literal)
}

#[derive(Default, Debug)]
pub(super) struct Names<T> {
    by_kind: [BTreeMap<Vec<u8>, T>; 3],
    /// A search index over the subscribed glob patterns, kept in step with `by_kind`.
    patterns: PatternIndex,
    steps: Cell<u64>,
}

impl<T: Default> Names<T> {
    pub(super) fn get_or_insert(&mut self, kind: Kind, name: &[u8]) -> &mut T {
        self.by_kind[kind as usize]
            .entry(name.to_vec())
            .or_insert_with(|| {
                if kind == Kind::Pattern {
                    self.patterns.insert(name);
                }
                T::default()
            })
    }

    pub(super) fn remove(&mut self, kind: Kind, name: &[u8]) {
        if self.by_kind[kind as usize].remove(name).is_some() && kind == Kind::Pattern {
            self.patterns.remove(name);
        }
    }

    pub(super) fn retain(&mut self, mut keep: impl FnMut(&mut T) -> bool) {
        for kind in Kind::ALL {
            for (name, _) in self.by_kind[kind as usize].extract_if(.., |_, value| !keep(value)) {
                if kind == Kind::Pattern {
                    self.patterns.remove(&name);
                }
            }
        }
    }

    /// Returns true if keyspace notifications may match one of these channels or patterns.
    pub(super) fn has_key_events(&self) -> bool {
        let has_prefix = |kind: Kind| {
            let from = (Bound::Included(KEY_EVENT_PREFIX), Bound::Unbounded);
            let first = self[kind].range::<[u8], _>(from).next();
            first.is_some_and(|(name, _)| name.starts_with(KEY_EVENT_PREFIX))
        };
        has_prefix(Kind::Channel)
            || has_prefix(Kind::Pattern)
            || self.patterns.may_match_prefix(KEY_EVENT_PREFIX)
    }

    /// Returns the values stored under a message's channel and under each pattern that matches it. The latter
    /// come with their pattern.
    pub(super) fn reached_by(
        &self,
        message: &Message,
    ) -> impl Iterator<Item = (Option<&[u8]>, &T)> {
        self.matching(message.is_of_shard, &message.channel)
    }

    /// Returns the values stored under the channel of this PUBLISH or SPUBLISH, and under matching patterns.
    pub(super) fn reached_by_request(&self, args: Args<'_>) -> impl Iterator<Item = &T> {
        self.matching(Message::is_for_shard(args), args.get(1))
            .map(|(_, value)| value)
    }

    /// Returns the total bytes compared in pattern matching, as a measure of work.
    pub(super) fn steps(&self) -> u64 {
        self.steps.get()
    }

    fn matching(
        &self,
        is_of_shard: bool,
        channel: &[u8],
    ) -> impl Iterator<Item = (Option<&[u8]>, &T)> {
        let mut steps = self.steps.get();
        let (kind, patterns) = match is_of_shard {
            true => (Kind::Shard, Vec::new()),
            false => (Kind::Channel, self.patterns.matching(channel, &mut steps)),
        };
        self.steps.set(steps);
        let exact = self[kind].get(channel).map(|value| (None, value));
        let with_value = |pattern| (Some(pattern), &self[Kind::Pattern][pattern]);
        exact
            .into_iter()
            .chain(patterns.into_iter().map(with_value))
    }
}

impl<K> Names<BTreeMap<K, u64>> {
    pub(super) fn receivers(&self, args: Args<'_>) -> u64 {
        let counts = self.reached_by_request(args).flat_map(BTreeMap::values);
        counts.sum()
    }

    /// Yields every channel and pattern with its number of subscribers.
    pub(super) fn all(&self) -> impl Iterator<Item = (Kind, &[u8], u64)> {
        Kind::ALL.into_iter().flat_map(move |kind| {
            (self[kind].iter()).map(move |(name, counts)| (kind, &name[..], counts.values().sum()))
        })
    }

    pub(super) fn subscribers(&self, channel: &[u8]) -> Subscribers {
        let of = |kind: Kind| {
            self[kind]
                .get(channel)
                .map_or(0, |counts| counts.values().sum())
        };
        let reached = self
            .matching(false, channel)
            .flat_map(|(_, counts)| counts.values());
        Subscribers {
            reached: reached.sum(),
            of_channel: of(Kind::Channel),
            of_shard_channel: of(Kind::Shard),
        }
    }
}

impl<T> Index<Kind> for Names<T> {
    type Output = BTreeMap<Vec<u8>, T>;

    fn index(&self, kind: Kind) -> &Self::Output {
        &self.by_kind[kind as usize]
    }
}
