//! The keys and answers that a request needs from other shards before it can run.
//!
//! Encoding: the number of keys (varint), each as a block and a byte (1: with its value); the number of
//! questions, each as a block. Both are in ascending order. Then the trial, as a block.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::{Malformed, Reader};

use crate::position::Name;

/// A hash map by key name: one request may borrow a million keys. It iterates in insertion order, so its
/// random hasher cannot affect determinism.
pub type ByName<T> = indexmap::IndexMap<Name, T, foldhash::fast::RandomState>;

/// What a request needs from other shards: keys to borrow or lock, and answers about all their keys.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Wants {
    /// The keys, and for each whether its value is read.
    pub keys: BTreeMap<Name, bool>,
    /// Queries about all keys, sent to every other shard. Only the commands interpret the bytes.
    pub questions: BTreeSet<Vec<u8>>,
    /// Commands that the keys' shard should run tentatively instead of sending the values; empty if none.
    pub trial: Vec<u8>,
    /// Whether the request needs all keys of the shard where it runs. Not sent to other shards.
    pub all_here: bool,
    /// The channels whose numbers of subscribers the request's entry must carry. Not sent to other shards.
    pub channels: BTreeSet<Vec<u8>>,
}

/// An upper bound on the encoded bytes of a key or a query, beside its own.
const NAME_OVERHEAD_BYTES: usize = 5;

/// The first byte of `trial` if its commands belong to a batch of pipelined commands (a burst).
const OF_BURST: &[u8] = &[0];

/// The first byte of `trial` if it carries pipelined commands that were merged from the batches of all nodes.
/// The receiving shard must validate them and find their keys itself.
const OF_PARTS: &[u8] = &[2];

/// Returns the commands in `trial` if they are from a pipelined batch, which needs replies but no values.
pub fn trial_of_burst(trial: &[u8]) -> Option<&[u8]> {
    trial.strip_prefix(OF_BURST)
}

impl Wants {
    /// Starts a request that asks another shard to run its part of a batch of pipelined commands.
    pub fn for_burst() -> Self {
        Self {
            trial: OF_BURST.to_vec(),
            ..Self::default()
        }
    }

    /// Starts a request that asks another shard to run its share of the pipelined commands from all nodes.
    pub fn for_parts() -> Self {
        Self {
            trial: OF_PARTS.to_vec(),
            ..Self::default()
        }
    }

    /// Returns the commands that the receiver has yet to validate, if this came from [`Self::for_parts`].
    pub fn parts(&self) -> Option<&[u8]> {
        self.trial.strip_prefix(OF_PARTS)
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && !self.is_all() && self.channels.is_empty()
    }

    /// Returns true if the request needs all keys of a shard.
    pub fn is_all(&self) -> bool {
        self.all_here || !self.questions.is_empty()
    }

    pub fn add(&mut self, name: &[u8], needs_value: bool) {
        *self.keys.entry(name.into()).or_default() |= needs_value;
    }

    /// Adds the needs in `more` to these. Returns true if that added a key, a channel or a query.
    pub fn merge(&mut self, more: Self) -> bool {
        let count = |wants: &Self| wants.keys.len() + wants.questions.len() + wants.channels.len();
        let before = count(self);
        let mut keys: Vec<_> = std::mem::take(&mut self.keys).into_iter().collect();
        keys.extend(more.keys);
        // For a duplicate name the later pair wins, so "needs the value" (true) must sort last.
        keys.sort();
        self.keys = keys.into_iter().collect();
        self.questions.extend(more.questions);
        self.all_here |= more.all_here;
        self.channels.extend(more.channels);
        count(self) > before
    }

    /// Returns an upper bound on the number of bytes that [`Wants::put`] appends.
    pub fn bytes(&self) -> usize {
        let names = self.keys.keys().map(|name| name.len());
        let lens = names.chain(self.questions.iter().map(Vec::len));
        15 + self.trial.len() + lens.map(|len| len + NAME_OVERHEAD_BYTES).sum::<usize>()
    }

    /// Divides the keys into requests of at most `bytes_max` [bytes](Self::bytes), each to be locked by its
    /// own log entry. A request for all keys stays whole, since it must be a shard's only lock.
    pub fn split(self, bytes_max: usize) -> Vec<Self> {
        if self.is_all() || self.bytes() <= bytes_max {
            return vec![self];
        }
        let (mut parts, mut bytes) = (Vec::<Vec<_>>::new(), bytes_max);
        for (name, needs_value) in self.keys {
            let more = name.len() + NAME_OVERHEAD_BYTES;
            if bytes + more > bytes_max {
                parts.push(Vec::new());
                bytes = Self::default().bytes();
            }
            bytes += more;
            parts.last_mut().expect("a part").push((name, needs_value));
        }
        let of_keys = |keys: Vec<_>| Self {
            keys: keys.into_iter().collect(),
            ..Self::default()
        };
        parts.into_iter().map(of_keys).collect()
    }

    pub fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.keys.len() as u64);
        for (name, needs_value) in &self.keys {
            put_block(out, name);
            out.push(u8::from(*needs_value));
        }
        put_varint(out, self.questions.len() as u64);
        self.questions
            .iter()
            .for_each(|question| put_block(out, question));
        put_block(out, &self.trial);
    }

    /// Decodes the output of [`Wants::put`], and refuses any non-canonical encoding.
    pub fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (mut wants, mut keys) = (Self::default(), Vec::<(Name, bool)>::new());
        for _ in 0..reader.varint("wanted keys")? {
            let (name, flag) = (reader.block("wanted key")?, reader.u8("with value")?);
            if flag > 1 || keys.last().is_some_and(|(last, _)| **last >= *name) {
                return Err(reader.malformed("wanted key"));
            }
            keys.push((name.into(), flag == 1));
        }
        wants.keys = keys.into_iter().collect();
        for _ in 0..reader.varint("questions")? {
            let question = reader.block("question")?.to_vec();
            if wants.questions.last() >= Some(&question) {
                return Err(reader.malformed("question"));
            }
            wants.questions.insert(question);
        }
        wants.trial = reader.block("trial")?.to_vec();
        Ok(wants)
    }
}
