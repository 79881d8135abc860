//! The messages of log entries, those of scripts and keyspace events, across a change of primary.
//!
//! The process that led an entry's term publishes its messages when it applies the entry, even if it no
//! longer leads. So a transfer of leadership neither loses nor repeats one. A crash can lose them:
//!
//! 1. The primary commits a script, and crashes before its message has left.
//! 2. The client gets the reply from the new primary, which has the receipt.
//!
//! Therefore each primary sends *markers*, which say up to which index it has published. A new primary
//! announces its *succession*: the index at which the earlier terms ended, and the channels of their last
//! scripts, which every replica notes. If no marker reaches that index in time, the entries in between are a
//! [gap](super::gaps) for those channels and for keyspace events. An idle shard's failover leaves none.
//!
//! ```text
//! succession   | group | previous term | its last index | first index with known channels |
//!              | to the end: index | 1 if of a shard | channel, block |
//! ```

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use kvorum_base::cursor::put_block;
use kvorum_base::{GroupId, Index, Malformed, Reader, Term};

use super::format::{Marker, put_numbers, read_numbers};
use super::gaps::Gap;
use crate::env::Env;
use crate::limits::{CONFIRMATION_MS_MAX, MARKED_TERMS_MAX, NOTED_CHANNELS_BYTES_MAX};

/// A log entry that a replica is about to apply.
#[derive(Clone, Copy, Debug)]
pub struct AppliedEntry {
    pub group: GroupId,
    pub term: Term,
    pub index: Index,
    /// The term of the entry before; `None` if the shard has never run a command.
    pub previous_term: Option<Term>,
    /// True if this process has led the entry's term.
    pub is_own: bool,
    pub is_primary: bool,
}

#[derive(Clone, Debug)]
struct Noted {
    index: Index,
    channel: (bool, Bytes),
}

impl Noted {
    fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.channel.1.len()
    }
}

#[derive(Default, Debug)]
struct Log {
    /// The entry that is being applied, or else the last one.
    index: Index,
    /// The channels of the scripts' messages, from the entry `noted_from` on.
    noted: VecDeque<Noted>,
    noted_from: Index,
    noted_bytes: usize,
    /// For recent terms, the index up to which the messages have reached this node. `own` are this process's.
    published: BTreeMap<Term, Index>,
    own: BTreeMap<Term, Index>,
}

/// A succession whose previous primary has not yet vouched for its last entries.
#[derive(Debug)]
struct PossibleGap {
    end: Marker,
    noted: Vec<Noted>,
    noted_from: Index,
    tick: u64,
}

#[derive(Default, Debug)]
pub(super) struct Terms {
    logs: BTreeMap<GroupId, Log>,
    possible_gaps: Vec<PossibleGap>,
}

fn raise(indexes: &mut BTreeMap<Term, Index>, term: Term, index: Index) {
    let known = indexes.entry(term).or_default();
    *known = index.max(*known);
    if indexes.len() > MARKED_TERMS_MAX {
        indexes.pop_first();
    }
}

impl Terms {
    /// Returns whether an entry is this process's to publish, and the succession to announce, if it is the
    /// first. It may be called again until the entry is fully applied.
    pub(super) fn begin_entry(&mut self, entry: &AppliedEntry) -> (bool, Option<Vec<u8>>) {
        let log = self.logs.entry(entry.group).or_default();
        if entry.index != log.index && entry.index != log.index.next() {
            // A snapshot has replaced the entries in between.
            (log.noted_from, log.noted_bytes) = (entry.index, 0);
            log.noted.clear();
        }
        log.index = entry.index;
        let before = Index(entry.index.get() - 1);
        if log.own.contains_key(&entry.term) {
            return (true, None);
        }
        if !entry.is_own || entry.previous_term == Some(entry.term) {
            return (entry.is_own, None);
        }
        raise(&mut log.own, entry.term, before);
        let succession = entry.previous_term.map(|term| {
            let mut out = Vec::new();
            let (group, from) = (entry.group.get(), log.noted_from.get());
            put_numbers(&mut out, [group, term.get(), before.get(), from]);
            for Noted { index, channel } in &log.noted {
                put_numbers(&mut out, [index.get(), channel.0.into()]);
                put_block(&mut out, &channel.1);
            }
            out
        });
        (true, succession)
    }

    /// Notes the channel of a message that a script in the current entry has published.
    pub(super) fn note(&mut self, group: GroupId, is_of_shard: bool, channel: &[u8]) {
        let log = self.logs.entry(group).or_default();
        let is_same =
            |last: &&mut Noted| last.channel.0 == is_of_shard && last.channel.1 == channel;
        if let Some(last) = log.noted.back_mut().filter(is_same) {
            last.index = log.index;
            return;
        }
        let noted = Noted {
            index: log.index,
            channel: (is_of_shard, Bytes::copy_from_slice(channel)),
        };
        log.noted_bytes += noted.memory_bytes();
        log.noted.push_back(noted);
        while log.noted_bytes > NOTED_CHANNELS_BYTES_MAX
            && let Some(oldest) = log.noted.pop_front()
        {
            log.noted_bytes -= oldest.memory_bytes();
            log.noted_from = oldest.index.next();
        }
    }

    /// Advances this process's marker past one of its own entries, unless it has skipped an earlier one.
    pub(super) fn end_entry(&mut self, entry: &AppliedEntry) {
        let log = self.logs.entry(entry.group).or_default();
        if let Some(index) = (log.own.get_mut(&entry.term)).filter(|at| at.next() == entry.index) {
            *index = entry.index;
            raise(&mut log.published, entry.term, entry.index);
        }
    }

    pub(super) fn own_markers(&self) -> Vec<Marker> {
        let markers = self.logs.iter().flat_map(|(group, log)| {
            log.own.iter().map(|(term, index)| Marker {
                group: *group,
                term: *term,
                index: *index,
            })
        });
        markers.collect()
    }

    pub(super) fn adopt(&mut self, marker: Marker) {
        let log = self.logs.entry(marker.group).or_default();
        raise(&mut log.published, marker.term, marker.index);
    }

    pub(super) fn receive_succession(&mut self, env: &Env, bytes: &Bytes) -> Result<(), Malformed> {
        let mut reader = Reader::new(bytes);
        let [group, term, index, noted_from] = read_numbers(&mut reader)?;
        let mut noted = Vec::new();
        while !reader.is_empty() {
            let [index, kind] = read_numbers(&mut reader)?;
            noted.push(Noted {
                index: Index(index),
                channel: (kind == 1, bytes.slice_ref(reader.block("channel")?)),
            });
        }
        self.possible_gaps.push(PossibleGap {
            end: Marker {
                group: GroupId(group),
                term: Term(term),
                index: Index(index),
            },
            noted,
            noted_from: Index(noted_from),
            tick: env.now_tick,
        });
        Ok(())
    }

    /// Returns true while a gap may yet be found in entries that are already applied.
    pub(super) fn has_possible_gaps(&self) -> bool {
        !self.possible_gaps.is_empty()
    }

    /// Drops the possible gaps that markers rule out, and returns the gaps of those that have timed out.
    pub(super) fn take_gaps(&mut self, env: &Env) -> Vec<Gap> {
        let mut gaps = Vec::new();
        self.possible_gaps.retain(|possible| {
            let log = self.logs.get(&possible.end.group);
            let marker = log.and_then(|log| log.published.range(..=possible.end.term).next_back());
            let published = marker.map_or(Index::default(), |(_, index)| *index);
            let age_ms = env.ms_since(possible.tick);
            let is_over = age_ms >= CONFIRMATION_MS_MAX + env.pause.ticks() * env.config.tick_ms;
            if published < possible.end.index && is_over {
                let missed = possible
                    .noted
                    .iter()
                    .filter(|noted| noted.index > published);
                gaps.push(Gap {
                    age_ms,
                    has_all: published.next() < possible.noted_from,
                    has_events: true,
                    channels: missed.map(|noted| noted.channel.clone()).collect(),
                });
            }
            published < possible.end.index && !is_over
        });
        gaps
    }
}
