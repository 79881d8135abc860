//! KVORUM.HOTKEYS: the keys that clients have used most in the last minute, from a sample of their requests.
//!
//! Each window of ten seconds starts by sampling every request. Whenever its sample is full, it drops a
//! random half and halves its rate. So a quiet process counts exactly, and a request at a busy one costs a
//! decrement. The gaps between samples are random: a client's loop must not fall in step with them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use kvorum_base::Prng;
use kvorum_base::name::parts_of;
use kvorum_kv::Spec;
use kvorum_resp::{Args, Replies};

use crate::limits::{HOT_KEY_BYTES_MAX, HOT_KEYS_MAX, HOT_KEYS_OF_REQUEST_MAX, HOT_SAMPLES_MAX};

const WINDOW_TICKS: u64 = 1000;
/// The number of finished time windows that count in addition to the current one.
const PAST_WINDOWS: usize = 5;
/// The fewest samples for a key to count as hot. Among millions of keys, some get two samples by chance.
const SAMPLES_MIN: u64 = 3;

#[derive(Default, Debug)]
pub(super) struct Window {
    names: Vec<Box<[u8]>>,
    /// How many times the sampling rate was halved. Each sample stands for `2^halvings` requests.
    halvings: u32,
}

#[derive(Default, Debug)]
pub(crate) struct HotKeys {
    open: Window,
    past: VecDeque<Window>,
    /// The number of requests to skip before the next sample.
    gap: u64,
    ticks: u64,
    rng: Prng,
}

impl HotKeys {
    /// Counts a request for the hot-key sample. Its keys must be qualified with their database.
    #[inline]
    pub(crate) fn note(&mut self, spec: &Spec, args: Args<'_>) {
        match self.gap {
            0 => self.sample(spec, args),
            _ => self.gap -= 1,
        }
    }

    #[cold]
    fn sample(&mut self, spec: &Spec, args: Args<'_>) {
        let names = kvorum_kv::keys_of(spec, args).take(HOT_KEYS_OF_REQUEST_MAX);
        self.open
            .names
            .extend(names.map(|name| name[..name.len().min(HOT_KEY_BYTES_MAX)].into()));
        self.maybe_halve();
        self.gap = self.rng.below((2 << self.open.halvings) - 1);
    }

    fn maybe_halve(&mut self) {
        while self.open.names.len() >= HOT_SAMPLES_MAX {
            self.open.names.retain(|_| self.rng.chance(1, 2));
            self.open.halvings += 1;
        }
    }

    pub(crate) fn halvings(&self) -> u32 {
        self.open.halvings
    }

    /// On a front thread: samples at the rate of the event loop.
    pub(crate) fn set_halvings(&mut self, halvings: u32) {
        self.open.halvings = halvings;
        self.gap = self.gap.min((2 << halvings) - 2);
    }

    pub(super) fn take_samples(&mut self) -> Window {
        Window {
            names: std::mem::take(&mut self.open.names),
            ..self.open
        }
    }

    pub(super) fn add_samples(&mut self, samples: Window) {
        let divisor = 1 << self.open.halvings.saturating_sub(samples.halvings);
        let names = samples.names.into_iter();
        (self.open.names).extend(names.filter(|_| self.rng.chance(1, divisor)));
        self.maybe_halve();
    }

    pub(crate) fn tick(&mut self) {
        self.ticks += 1;
        if self.ticks.is_multiple_of(WINDOW_TICKS) {
            self.past.push_front(std::mem::take(&mut self.open));
            self.past.truncate(PAST_WINDOWS);
            self.gap = 0;
        }
    }

    /// Returns the names of the hottest keys, each with an estimate of its requests.
    pub(crate) fn rows(&self) -> BTreeMap<Vec<u8>, u64> {
        let mut counts = BTreeMap::<&[u8], (u64, u64)>::new();
        for window in self.past.iter().chain([&self.open]) {
            for name in &window.names {
                let (samples, requests) = counts.entry(name).or_default();
                *samples += 1;
                *requests += 1 << window.halvings;
            }
        }
        counts.retain(|_, (samples, requests)| *samples >= SAMPLES_MIN || samples == requests);
        let counts = counts
            .iter()
            .map(|(name, (_, requests))| (*name, *requests));
        let rows = hottest(counts).into_iter();
        rows.map(|(name, count)| (name.to_vec(), count)).collect()
    }
}

/// Answers KVORUM.HOTKEYS with the database, key and request count of the hottest keys in `rows`.
pub(crate) fn write_reply(rows: &BTreeMap<Vec<u8>, u64>, replies: &mut Replies<'_>) {
    let keys = hottest(rows.iter().map(|(name, requests)| (&name[..], *requests)));
    replies.array(keys.len());
    for (name, requests) in keys {
        let (database, key) = parts_of(name);
        replies.array(3);
        replies.integer(database.into());
        replies.bulk(key);
        replies.integer(requests as i64);
    }
}

fn hottest<'a>(counts: impl Iterator<Item = (&'a [u8], u64)>) -> Vec<(&'a [u8], u64)> {
    let mut counts: Vec<_> = counts.collect();
    counts.sort_by_key(|(_, requests)| Reverse(*requests));
    counts.truncate(HOT_KEYS_MAX);
    counts
}

#[cfg(test)]
mod tests {
    use kvorum_resp::ArgsBuf;

    use super::*;

    #[test]
    fn a_hot_key_stands_alone_among_many_and_is_forgotten_after_a_minute() {
        let (mut hot, get) = (
            HotKeys::default(),
            kvorum_kv::command::table::lookup(b"get").expect("GET"),
        );
        for number in 0..320_000 {
            let key = if number % 16 == 5 {
                "hot".to_owned()
            } else {
                number.to_string()
            };
            hot.note(get, ["GET", &key].iter().collect::<ArgsBuf>().as_args());
            assert!(hot.open.names.len() < HOT_SAMPLES_MAX);
        }
        (0..5999).for_each(|_| hot.tick());
        let rows = hot.rows();
        assert_eq!(rows.len(), 1);
        assert!((12_000..28_000).contains(&rows[&b"hot"[..]]), "{rows:?}");
        hot.tick();
        assert!(hot.rows().is_empty());
    }
}
