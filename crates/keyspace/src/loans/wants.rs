//! What a request needs before it can run.
//!
//! As bytes: the number of keys (varint), each as a block and a byte (1: with its value); the number of
//! questions, each as a block. Both are in rising order. Then the trial, as a block.
#![allow(missing_docs, reason = "some names say it all")]

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::{Malformed, Reader};

use crate::position::Name;

/// A hash table by names: a loan may have a million. It goes over them in the order in which they came, so
/// its random hasher decides nothing.
pub type ByName<T> = indexmap::IndexMap<Name, T, foldhash::fast::RandomState>;

/// Keys, and questions about all keys.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Wants {
    /// The keys, and for each whether its value is read.
    pub keys: BTreeMap<Name, bool>,
    /// The questions to every other shard about all of its keys. Commands know what the bytes mean.
    pub questions: BTreeSet<Vec<u8>>,
    /// Commands on these keys that the lender is to try in place of sending the values; empty for none.
    pub trial: Vec<u8>,
    /// Whether the request needs all keys of the shard where it runs. Not sent to lenders.
    pub all_here: bool,
}

/// The trial of a burst begins with an empty block.
const OF_BURST: &[u8] = &[0];

/// In place of a trial, the ask of an epoch has this byte and the lender's parts. It names no key.
const OF_PARTS: &[u8] = &[2];

/// The commands of a trial, if it is that of a burst. Then the home gets only the replies, and no key.
pub fn trial_of_burst(trial: &[u8]) -> Option<&[u8]> {
    trial.strip_prefix(OF_BURST)
}

impl Wants {
    /// The beginning of a lender's part of a burst.
    pub fn for_burst() -> Self {
        Self {
            trial: OF_BURST.to_vec(),
            ..Self::default()
        }
    }

    /// The beginning of an epoch's ask.
    pub fn for_parts() -> Self {
        Self {
            trial: OF_PARTS.to_vec(),
            ..Self::default()
        }
    }

    /// The pieces that an epoch's ask has for its lender to resolve.
    pub fn parts(&self) -> Option<&[u8]> {
        self.trial.strip_prefix(OF_PARTS)
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && !self.is_all()
    }

    /// Whether the request needs all keys of a shard.
    pub fn is_all(&self) -> bool {
        self.all_here || !self.questions.is_empty()
    }

    pub fn add(&mut self, name: &[u8], needs_value: bool) {
        *self.keys.entry(name.into()).or_default() |= needs_value;
    }

    /// Adds others; says whether a key or a question is new.
    pub fn merge(&mut self, more: Self) -> bool {
        let before = self.keys.len() + self.questions.len();
        let mut keys: Vec<_> = std::mem::take(&mut self.keys).into_iter().collect();
        keys.extend(more.keys);
        // Of two with one name the later one stays.
        keys.sort();
        self.keys = keys.into_iter().collect();
        self.questions.extend(more.questions);
        self.all_here |= more.all_here;
        self.keys.len() + self.questions.len() > before
    }

    /// At least as many as [`Wants::put`] appends.
    pub fn bytes(&self) -> usize {
        let names = self.keys.keys().map(|name| name.len());
        let lens = names.chain(self.questions.iter().map(Vec::len));
        15 + self.trial.len() + lens.map(|len| len + 5).sum::<usize>()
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

    /// Decodes the bytes of [`Wants::put`], and refuses all others.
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
