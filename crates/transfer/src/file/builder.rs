//! Turns the parts of a value into the commands that create it.
//!
//! An entry of a stream can be pending although it was deleted or trimmed, and XCLAIM accepts only entries
//! that exist. So such an entry is added as a placeholder, claimed, and removed again.

use std::collections::BTreeSet;

use kvorum_rdb::{Counters, Id, Part};

use super::outline::score_text;
use crate::error::Result;
use crate::plain::PlainType;
use crate::source::{NO_END, PART_BYTES, PART_ELEMENTS_MAX};
use crate::streams::{Argv, args_from, claim, empty_stream};
use crate::{fields, filters};

type Run<'a> = &'a mut dyn FnMut(Argv) -> Result<()>;

pub(crate) struct Builder<'a> {
    name: &'a [u8],
    /// `None` for a stream or a Bloom filter.
    kind: Option<PlainType>,
    run: Run<'a>,
    /// The buffered arguments for the next command.
    held: Argv,
    held_expiries: Vec<i64>,
    held_bytes: usize,
    /// The ids of the stream's unacknowledged entries that come after the last entry added so far.
    pending: BTreeSet<Id>,
    /// The number of dummy entries before the stream's first real one. A dummy stands in for an entry that is
    /// deleted but still unacknowledged. `deleted` has the ids of the dummies after the first real entry.
    trimmed: u64,
    deleted: Vec<Id>,
    /// The stream's length from its first real entry on, including placeholders for deleted entries.
    len: u64,
    counters: Counters,
    group: Vec<u8>,
}

impl<'a> Builder<'a> {
    /// Starts building a value under the unused key `name`. `pending` has a stream's unacknowledged ids.
    pub(crate) fn new(
        name: &'a [u8],
        kind: kvorum_rdb::Kind,
        pending: BTreeSet<Id>,
        run: Run<'a>,
    ) -> Result<Self> {
        if kind == kvorum_rdb::Kind::Stream {
            empty_stream(name).into_iter().try_for_each(&mut *run)?;
        }
        Ok(Self {
            name,
            kind: PlainType::of_file(kind),
            run,
            held: Vec::new(),
            held_expiries: Vec::new(),
            held_bytes: 0,
            pending,
            trimmed: 0,
            deleted: Vec::new(),
            len: 0,
            counters: Counters::default(),
            group: Vec::new(),
        })
    }

    pub(crate) fn put(&mut self, part: Part<'_>) -> Result<()> {
        let name = self.name;
        let command = match part {
            Part::Text(text) if self.kind.is_some_and(PlainType::is_string) => {
                return text
                    .chunks(PART_BYTES as usize)
                    .try_for_each(|fragment| self.hold(&[fragment]));
            }
            Part::Text(text) => return self.hold(&[text]),
            Part::Field(field, value, end) => {
                self.held_expiries
                    .push(end.map_or(NO_END, |end| end.max(0)));
                return self.hold(&[field, value]);
            }
            Part::Scored(member, score) => return self.hold(&[member, &score_text(score)]),
            Part::Chunk(cursor, chunk) => {
                return filters::loading(name, cursor, chunk).try_for_each(&mut *self.run);
            }
            Part::Entry(id, fields) => {
                self.pending.remove(&id);
                self.add_placeholders(id)?;
                self.len += 1;
                args_from(&[&[b"XADD", name, &text(&id)], fields].concat())
            }
            Part::Counters(counters) => {
                self.counters = counters;
                self.add_placeholders(counters.last)?;
                self.set_counters(counters.added.max(self.trimmed + self.len))
            }
            // Skip unsupported and oversized parts: an earlier pass over the value has reported them.
            Part::Foreign(_) | Part::TooLarge => return Ok(()),
            _ => return self.put_behind_counters(part),
        };
        (self.run)(command)
    }

    /// Emits the command for a part of a stream's consumer groups or idempotent producers.
    fn put_behind_counters(&mut self, part: Part<'_>) -> Result<()> {
        let name = self.name;
        let command = match part {
            Part::Group(group, last, read) => {
                self.group = group.to_vec();
                let read = read.map_or(text(&-1), |read| text(&read));
                args_from(&[
                    b"XGROUP",
                    b"CREATE",
                    name,
                    group,
                    &text(&last),
                    b"ENTRIESREAD",
                    &read,
                ])
            }
            Part::Consumer(consumer, _) => {
                args_from(&[b"XGROUP", b"CREATECONSUMER", name, &self.group, consumer])
            }
            Part::Pending {
                id,
                consumer: Some(consumer),
                delivered_ms,
                times,
            } => claim(
                [name, &self.group, consumer],
                &text(&id),
                delivered_ms,
                &text(&times),
            ),
            Part::Pending { id, times, .. } => {
                let mut command = args_from(&[
                    b"XNACK",
                    name,
                    &self.group,
                    b"FAIL",
                    b"IDS",
                    b"1",
                    &text(&id),
                ]);
                command.extend(args_from(&[b"RETRYCOUNT", &text(&times), b"FORCE"]));
                command
            }
            Part::Retention(seconds, requests) => {
                let (seconds, requests) = (text(&seconds), text(&requests));
                args_from(&[
                    b"XCFGSET",
                    name,
                    b"IDMP-DURATION",
                    &seconds,
                    b"IDMP-MAXSIZE",
                    &requests,
                ])
            }
            Part::Request(producer, request, id) if id <= self.counters.last => {
                args_from(&[b"XIDMPRECORD", name, producer, request, &text(&id)])
            }
            // Skip what no command can recreate: the statistics of `XADD IDMP`, and any of its deduplication
            // records whose entry id is above the stream's last id.
            _ => return Ok(()),
        };
        (self.run)(command)
    }

    pub(crate) fn finish(mut self) -> Result<()> {
        if self.trimmed == 0 && self.deleted.is_empty() {
            return self.flush();
        }
        (self.run)(args_from(&[
            b"XTRIM",
            self.name,
            b"MAXLEN",
            &text(&self.len),
        ]))?;
        for id in &self.deleted {
            (self.run)(args_from(&[b"XDEL", self.name, &text(id)]))?;
        }
        let command = self.set_counters(self.counters.added);
        (self.run)(command)
    }

    fn hold(&mut self, element: &[&[u8]]) -> Result<()> {
        self.held.extend(args_from(element));
        self.held_bytes += element.iter().map(|arg| arg.len()).sum::<usize>();
        match self.held_bytes as u64 >= PART_BYTES || self.held.len() as u64 >= PART_ELEMENTS_MAX {
            true => self.flush(),
            false => Ok(()),
        }
    }

    fn flush(&mut self) -> Result<()> {
        let held = std::mem::take(&mut self.held);
        let expiries = std::mem::take(&mut self.held_expiries);
        self.held_bytes = 0;
        let held: Vec<&[u8]> = held.iter().map(Vec::as_slice).collect();
        match self.kind {
            Some(kind) if !held.is_empty() => fields::adding(self.name, kind, &held, &expiries)
                .into_iter()
                .try_for_each(&mut *self.run),
            _ => Ok(()),
        }
    }

    fn add_placeholders(&mut self, last: Id) -> Result<()> {
        while let Some(id) = self.pending.first().copied().filter(|id| *id <= last) {
            self.pending.remove(&id);
            (self.run)(args_from(&[b"XADD", self.name, &text(&id), b"", b""]))?;
            if self.len == 0 {
                self.trimmed += 1;
            } else {
                self.len += 1;
                self.deleted.push(id);
            }
        }
        Ok(())
    }

    fn set_counters(&self, added: u64) -> Argv {
        let (last, deleted) = (text(&self.counters.last), text(&self.counters.deleted));
        args_from(&[
            b"XSETID",
            self.name,
            &last,
            b"ENTRIESADDED",
            &text(&added),
            b"MAXDELETEDID",
            &deleted,
        ])
    }
}

pub(crate) fn text(value: &impl ToString) -> Vec<u8> {
    value.to_string().into_bytes()
}
