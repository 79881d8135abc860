//! Bursts of reads: one request to each shard, and no entry.
//!
//! Reads over shards show one moment:
//!
//! 1. The front end notes the versions of the keys. A node takes them from its own replicas, however old
//!    those are. Without such replicas it asks the shards.
//! 2. Each shard then reads, and tells the versions too. It waits for locks, as for any read.
//! 3. A key whose version is the same held its value all the time, and so at the end of step 1.
//!
//! The members before the first changed key are answered, and the others are read again. The member with that
//! key is answered too if one shard has all of it, since it shows a later moment. After some conflicts in a
//! row the reads go through the log.
//!
//! Caches often delete keys that are not there. If a node's replicas lack all keys of a DEL, the shards only
//! count them. The reply 0 is then that of the DEL, and any other counts as a conflict.

use std::collections::BTreeMap;

use kvorum_base::Slot;
use kvorum_base::slot::slot_of;
use kvorum_kv::burst::{Answers, Builder, READS, Wish};
use kvorum_resp::answer::Elements;
use kvorum_resp::{Args, ArgsBuf};

use super::queue::{Flight, Member, Shard};
use super::queues::QueueId;
use super::{Pipelines, shard_of};
use crate::backend::local::Groups;
use crate::bugs;
use crate::context::Context;
use crate::merge::{merge, merge_of};
use crate::outcome::Outcome;
use crate::request::Call;
use crate::router::table::Owner;

/// The reads for one shard.
#[derive(Debug)]
struct Part {
    shard: Shard,
    slot: Slot,
    /// Until the values are asked for.
    request: Option<Builder>,
    /// The versions of step 1.
    versions: Vec<u8>,
    /// Empty if the shard has refused.
    reply: Vec<u8>,
}

#[derive(Default, Debug)]
struct Reading {
    parts: Vec<Part>,
    /// The number of the part for each key of each member, and where those of each member end.
    part_of_key: Vec<u32>,
    ends: Vec<usize>,
    awaited: usize,
}

/// The bursts of reads that are under way, and the bytes of the replies that wait for others.
#[derive(Default, Debug)]
pub(super) struct Readings {
    all: BTreeMap<u64, (QueueId, Reading)>,
    last_number: u64,
    bytes: usize,
}

fn is_whole(parts: &[u32]) -> bool {
    parts.iter().all(|part| *part == parts[0])
}

impl Part {
    fn push(&mut self, member: &Member, words: Args<'_>) {
        if let Some(request) = &mut self.request {
            request.push(member.spec, words);
        }
    }
}

impl Reading {
    fn add(&mut self, member: &Member, shard_of: impl Fn(&[u8]) -> Shard) {
        let (start, args) = (self.part_of_key.len(), member.args.as_args());
        for name in member.keys() {
            let part = self.part_for(shard_of(name), name);
            self.part_of_key.push(part);
        }
        self.ends.push(self.part_of_key.len());
        if self.parts.is_empty() {
            // Wrong arguments can leave a read without keys. The first part tells its error.
            self.part_for(shard_of(b""), b"");
        }
        let own = &self.part_of_key[start..];
        if is_whole(own) {
            let part = own.first().map_or(0, |part| *part as usize);
            return self.parts[part].push(member, args);
        }
        let mut split = BTreeMap::<u32, ArgsBuf>::new();
        for (name, part) in member.keys().zip(own) {
            split
                .entry(*part)
                .or_insert_with(|| args.iter().take(1).collect())
                .push(name);
        }
        for (part, words) in split {
            self.parts[part as usize].push(member, words.as_args());
        }
    }

    fn part_for(&mut self, shard: Shard, name: &[u8]) -> u32 {
        let known = self.parts.iter().position(|part| part.shard == shard);
        known.unwrap_or_else(|| {
            self.parts.push(Part {
                shard,
                slot: slot_of(name),
                request: Some(Builder::new(&READS, name)),
                versions: Vec::new(),
                reply: Vec::new(),
            });
            self.parts.len() - 1
        }) as u32
    }

    /// Step 1 without a message, if it can be.
    fn note_versions<'a>(
        &mut self,
        keys: impl Iterator<Item = &'a [u8]>,
        groups: &dyn Groups,
    ) -> Option<()> {
        let mut names = vec![Vec::new(); self.parts.len()];
        keys.zip(&self.part_of_key)
            .for_each(|(name, part)| names[*part as usize].push(name));
        for (part, names) in self.parts.iter_mut().zip(names) {
            let Shard::Here(place) = part.shard else {
                return None;
            };
            part.versions = groups.versions(place, &names)?;
        }
        Some(())
    }
}

/// What is left of a part's answer.
struct Cursor<'a> {
    replies: std::vec::IntoIter<&'a [u8]>,
    /// How many keys come before the first one that has changed.
    unchanged: usize,
}

impl<'a> Cursor<'a> {
    fn new(part: &'a Part, is_checked: bool) -> Self {
        let answers = Answers::parse(&part.reply).unwrap_or_default();
        let bytes = part.versions.iter().zip(answers.versions);
        let unchanged =
            bytes.take_while(|(before, after)| before == after).count() / size_of::<u64>();
        Self {
            replies: answers.replies.into_iter(),
            unchanged: if is_checked { unchanged } else { usize::MAX },
        }
    }
}

/// Why the members from some one on are read again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Halt {
    Conflict,
    /// A shard has not run the member at this place.
    Missing(usize),
}

impl Pipelines {
    pub(super) fn send_reads(
        &mut self,
        cx: &mut Context,
        id: QueueId,
        count: usize,
        groups: &dyn Groups,
    ) {
        self.queues[id].flight = Flight::Burst(count);
        let (members, mut reading) = (self.queues[id].burst(), Reading::default());
        reading.part_of_key.reserve(count);
        reading.ends.reserve(count);
        members
            .clone()
            .for_each(|member| reading.add(member, |name| shard_of(cx, name, groups)));
        let wish = match reading.parts.len() {
            1 => Wish::Replies,
            _ if reading
                .note_versions(members.clone().flat_map(Member::keys), groups)
                .is_some() =>
            {
                Wish::Both
            }
            _ => Wish::Versions,
        };
        drop(members);
        cx.env.counters.splits += u64::from(wish != Wish::Replies);
        self.ask_shards(cx, id, reading, wish);
    }

    fn ask_shards(&mut self, cx: &mut Context, id: QueueId, mut reading: Reading, wish: Wish) {
        let deadline_tick = self.flight_deadline(cx, id);
        self.readings.last_number += 1;
        let number = self.readings.last_number;
        for (place, part) in reading.parts.iter_mut().enumerate() {
            let request = if wish == Wish::Versions {
                part.request.clone()
            } else {
                part.request.take()
            };
            if let Some(request) = request {
                let call = Call {
                    spec: &READS,
                    deadline_tick,
                    ..self.queues[id].members[0].call()
                };
                let owner = Owner::Reads(number, place as u32);
                cx.send_words(&call, request.into_reads(wish), part.slot, owner);
                reading.awaited += 1;
            }
        }
        self.readings.all.insert(number, (id, reading));
    }

    pub(crate) fn reads_answered(
        &mut self,
        cx: &mut Context,
        (number, place): (u64, u32),
        outcome: &Outcome<'_>,
    ) {
        let Readings { all, bytes, .. } = &mut self.readings;
        let (_, reading) = all.get_mut(&number).expect("reads that were sent");
        let part = &mut reading.parts[place as usize];
        match outcome.value() {
            Ok(reply) if part.request.is_some() => {
                part.versions = Answers::parse(reply).unwrap_or_default().versions.to_vec();
            }
            Ok(reply) if cx.clients.may_gather(*bytes + reply.len()) => {
                (part.reply, *bytes) = (reply.to_vec(), *bytes + reply.len());
            }
            _ => part.request = None,
        }
        reading.awaited -= 1;
        if reading.awaited > 0 {
            return;
        }
        let (id, reading) = all.remove(&number).expect("just seen");
        if reading.parts.iter().any(|part| part.request.is_some()) {
            return self.ask_shards(cx, id, reading, Wish::Both);
        }
        for part in &reading.parts {
            *bytes -= part.reply.len();
        }
        let halt = self.answer_reads(cx, id, &reading).err();
        let queue = &mut self.queues[id];
        queue.conflicts = if halt == Some(Halt::Conflict) {
            queue.conflicts.saturating_add(1)
        } else {
            0
        };
        match halt {
            _ if reading.parts.iter().any(|part| part.reply.is_empty()) => queue.window = 0,
            Some(Halt::Missing(at)) => self.note_progress(cx, id, Some(at)),
            _ => self.note_progress(cx, id, None),
        }
        self.queues.end_flight(id);
    }

    /// Step 3.
    fn answer_reads(
        &mut self,
        cx: &mut Context,
        id: QueueId,
        reading: &Reading,
    ) -> Result<(), Halt> {
        let mut is_checked = reading.parts.len() > 1;
        is_checked &= !cx.env.config.planted.has(bugs::READS_UNCHECKED);
        let mut cursors: Vec<_> = reading
            .parts
            .iter()
            .map(|part| Cursor::new(part, is_checked))
            .collect();
        let mut start = 0;
        for (at, end) in reading.ends.iter().enumerate() {
            let own = &reading.part_of_key[std::mem::replace(&mut start, *end)..*end];
            let mut has_changed = false;
            for part in own {
                let cursor = &mut cursors[*part as usize];
                has_changed |= cursor.unchanged == 0;
                cursor.unchanged = cursor.unchanged.saturating_sub(1);
            }
            let removes = self.queues[id].members[0].spec.is_write();
            let mut next_of = |part: u32| match cursors[part as usize].replies.next() {
                Some(reply) if removes && Elements::new(reply).integer() != Some(0) => {
                    Err(Halt::Conflict)
                }
                reply => reply.ok_or(Halt::Missing(at)),
            };
            if is_whole(own) {
                let reply = next_of(own.first().copied().unwrap_or(0))?;
                let member = self.queues[id].members.pop_front().expect("a member");
                self.answer_member(cx, &member, |replies| Outcome::Done(reply).tell(replies));
            } else if !has_changed {
                let mut parts: Vec<&[u8]> = vec![&[]; reading.parts.len()];
                for part in own {
                    if parts[*part as usize].is_empty() {
                        parts[*part as usize] = next_of(*part)?;
                    }
                }
                let member = self.queues[id].members.pop_front().expect("a member");
                let how = merge_of(member.spec).expect("a command that splits");
                self.answer_member(cx, &member, |replies| merge(how, &parts, own, replies));
            }
            if has_changed {
                return Err(Halt::Conflict);
            }
        }
        Ok(())
    }
}
