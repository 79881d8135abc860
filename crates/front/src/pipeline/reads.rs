//! Bursts of reads: one request to each shard, and no log entry.
//!
//! A *flight* takes the reads of all clients that are due, and a client is answered as soon as its own shards
//! have replied. No client joins a flight that was already sent: it could miss an acknowledged write. A shard
//! does not wait for a lock on behalf of a shared flight. It flags the read, and that client retries alone.
//!
//! A client's reads over shards show one moment:
//!
//! 1. Before any part leaves, the front end fixes a [`Point`] for each shard: an entry that was applied
//!    there. It takes that from its own replica, or from the shard's last reply.
//! 2. Each shard reads, and flags the reads whose keys may have changed after its point.
//! 3. All other keys held their values when the flight left.
//!
//! A point must not be newer than any part. Otherwise A is read, a transfer from A to B commits, and B's
//! point hides it.
//!
//! The commands before the first flagged one are answered, and the others are read again. The flagged command
//! is answered too if one shard has all its keys, since it shows a later moment. After some conflicts in a
//! row the reads go through the log.

use std::collections::BTreeMap;
use std::ops::Range;

use kvorum_base::name::database_of;
use kvorum_kv::burst::{Answers, Builder, Flag, READS, ReadMode};
use kvorum_kv::{Point, keys_of};
use kvorum_resp::{ArgsBuf, Version};

use super::Pipelines;
use super::queue::{Flight, Member};
use super::queues::QueueId;
use super::split::{self, Placement, Split, is_whole};
use crate::backend::local::Groups;
use crate::bugs;
use crate::connection::client::Client;
use crate::context::Context;
use crate::dispatch::table::{Owner, Replica, SubRequest};
use crate::limits::BURST_COST_MAX;
use crate::outcome::Outcome;
use crate::request::{Call, RequestId};

/// One shard's share of a batch of reads: the request to that shard, and its answer.
#[derive(Default, Debug)]
struct Part {
    /// The reads for this shard; `None` once they have been sent.
    request: Option<Builder>,
    /// The clients that wait for this shard's answer, as indexes into the batch's list of clients.
    readers: Vec<usize>,
    /// This shard's replies to the reads that it ran; `None` if it refused the request.
    replies: Option<ArgsBuf>,
    /// For each read, whether its keys have changed or are unavailable, if such flags were requested.
    flags: Vec<u8>,
}

/// One client in a shared batch of reads.
#[derive(Clone, Debug)]
struct Reader {
    id: QueueId,
    members: Range<usize>,
    /// The number of shards that this client reads from. `awaited` of them have not answered yet.
    parts: usize,
    awaited: usize,
}

#[derive(Default, Debug)]
struct Reading {
    split: Split,
    parts: Vec<Part>,
    readers: Vec<Reader>,
    awaited: usize,
    has_points: bool,
    /// The bytes of this batch's buffered replies, which are included in [`Readings::bytes`].
    bytes: usize,
}

/// Clients share a batch of reads only if this is equal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Kind {
    version: Version,
    is_readonly: bool,
    age_ms_max: u32,
}

/// The batches of reads in flight, and the bytes of the replies that wait for other shards.
#[derive(Default, Debug)]
pub(super) struct Readings {
    /// The clients that wait for the next shared batches of reads.
    due: BTreeMap<Kind, Vec<QueueId>>,
    all: BTreeMap<u64, Reading>,
    last_number: u64,
    bytes: usize,
}

/// Why only some of a client's batched reads could be answered, so that the others must be sent again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Halt {
    Conflict,
    /// A shard's answer ended before the client's command with this index.
    Missing(usize),
    /// A shard has refused the batch, or a key was locked or no longer belongs to that shard.
    Refused,
}

impl Reading {
    fn add(&mut self, id: QueueId, pipelines: &Pipelines, cx: &Context, groups: &dyn Groups) {
        let (start, index, mut parts) = (self.split.len(), self.readers.len(), 0);
        for member in pipelines.queues[id].burst() {
            self.split.add(member, cx, groups, |at, _, _, args| {
                if at == self.parts.len() {
                    let home = keys_of(member.spec, args).next().unwrap_or_default();
                    self.parts.push(Part {
                        request: Some(Builder::new(&READS, home)),
                        ..Part::default()
                    });
                }
                let part = &mut self.parts[at];
                if part.readers.last() != Some(&index) {
                    part.readers.push(index);
                    parts += 1;
                }
                (part.request.iter_mut()).for_each(|request| request.push(member.spec, args));
            });
        }
        self.readers.push(Reader {
            id,
            members: start..self.split.len(),
            parts,
            awaited: parts,
        });
    }

    /// Stores the replies of shard `at`. Returns the position of its last applied log entry, if it sent that.
    fn take_answer(&mut self, at: usize, answers: &Answers<'_>) -> Option<Point> {
        let part = &mut self.parts[at];
        let bytes = answers.replies.iter().map(|reply| reply.len()).sum();
        let mut replies = ArgsBuf::with_capacity(answers.replies.len(), bytes);
        answers.replies.iter().for_each(|reply| replies.push(reply));
        let (flags, point) = match answers.versions.split_last_chunk() {
            Some((flags, point)) if self.has_points => (flags, Some(point)),
            _ => (answers.versions, None),
        };
        (part.replies, part.flags) = (Some(replies), flags.to_vec());
        point.map(Point::decode)
    }

    /// Returns a shard's reply for a key, and whether the key has changed. `at` is the command's index.
    fn fragment(&self, placement: Placement, at: usize) -> Result<(&[u8], Flag), Halt> {
        let (part, fragment) = (
            &self.parts[placement.part as usize],
            placement.fragment as usize,
        );
        let replies = part.replies.as_ref().ok_or(Halt::Refused)?.as_args();
        match part.flags.get(fragment).copied().map(Flag::of) {
            _ if fragment >= replies.len() => Err(Halt::Missing(at)),
            Some(Flag::Unavailable) => Err(Halt::Refused),
            flag => Ok((replies.get(fragment), flag.unwrap_or(Flag::Unchanged))),
        }
    }
}

impl Pipelines {
    /// Sends a queue's first `count` commands as reads, or queues them to share a batch with other clients.
    pub(super) fn read(
        &mut self,
        cx: &mut Context,
        id: QueueId,
        count: usize,
        is_shared: bool,
        groups: &dyn Groups,
    ) {
        self.queues[id].flight = Flight::Burst(count);
        if cx.env.config.planted.has(bugs::LATE_READER_JOINS) && self.join_late(id) {
            return;
        }
        match cx.clients.get(id.0) {
            Some(client) if is_shared => {
                let kind = Kind {
                    version: self.queues[id].version,
                    is_readonly: client.is_readonly,
                    age_ms_max: self.age_ms_max(cx, id),
                };
                self.readings.due.entry(kind).or_default().push(id);
            }
            _ => self.send_reads(cx, &[id], groups),
        }
    }

    /// On a front thread: returns how stale a flight's reads may be, as [local reads](crate::local_reads).
    fn age_ms_max(&self, cx: &Context, id: QueueId) -> u32 {
        let qualifies = |client: &Client| client.is_one_redis() && client.watched.is_empty();
        if !(cx.env.is_thread()
            && cx.clients.stamps.is_on()
            && cx.clients.get(id.0).is_some_and(qualifies))
        {
            return 0;
        }
        let age_of = |member: &Member| {
            cx.env.staleness.ms_of(database_of(member.first_key()))
                * u32::from(member.spec.may_read_locally())
        };
        self.queues[id].burst().map(age_of).min().unwrap_or(0)
    }

    /// A bug planted for tests: gives a client the replies to another client's identical reads in flight.
    fn join_late(&mut self, id: QueueId) -> bool {
        let args = |id: QueueId| self.queues[id].burst().map(|member| member.args.as_args());
        for reading in self.readings.all.values_mut() {
            let is_alike = |reader: &Reader| {
                reader.awaited > 0
                    && self.queues[reader.id].version == self.queues[id].version
                    && args(reader.id).eq(args(id))
            };
            if let Some(at) = reading.readers.iter().position(is_alike) {
                for part in reading
                    .parts
                    .iter_mut()
                    .filter(|part| part.readers.contains(&at))
                {
                    part.readers.push(reading.readers.len());
                }
                let twin = reading.readers[at].clone();
                reading.readers.push(Reader { id, ..twin });
                return true;
            }
        }
        false
    }

    pub(super) fn send_shared_reads(&mut self, cx: &mut Context, groups: &dyn Groups) {
        while let Some((_, due)) = self.readings.due.pop_first() {
            let mut due = &due[..];
            while !due.is_empty() {
                let (flight, rest) = due.split_at(self.queues.fitting(due, BURST_COST_MAX).0);
                self.send_reads(cx, flight, groups);
                due = rest;
            }
        }
    }

    fn send_reads(&mut self, cx: &mut Context, ids: &[QueueId], groups: &dyn Groups) {
        let members = ids.iter().map(|id| self.queues[*id].in_flight()).sum();
        let mut reading = Reading {
            split: Split::with_capacity(members),
            ..Reading::default()
        };
        ids.iter().for_each(|id| reading.add(*id, self, cx, groups));
        let spanning = reading.readers.iter().filter(|reader| reader.parts > 1);
        let spanning = spanning.count() as u64;
        cx.env.counters.splits += spanning;
        reading.has_points = spanning > 0;
        self.query_shards(cx, reading, Some(groups));
    }

    /// Sends a batch of reads to each shard whose values have not been requested yet.
    fn query_shards(
        &mut self,
        cx: &mut Context,
        mut reading: Reading,
        groups: Option<&dyn Groups>,
    ) {
        let (first, is_shared) = (reading.readers[0].id, reading.readers.len() > 1);
        let waiting = reading.readers.iter().filter(|reader| reader.awaited > 0);
        let deadline_tick = (waiting.clone())
            .map(|reader| self.flight_deadline(cx, reader.id))
            .fold(0, u64::max);
        let first = waiting.map(|reader| reader.id).next().unwrap_or(first);
        let mut call = Call {
            spec: &READS,
            deadline_tick,
            ..self.queues[first].members[0].call()
        };
        let is_readonly = (cx.clients.get(first.0)).is_some_and(|client| client.is_readonly);
        if is_shared {
            call.request_id = RequestId::by_nobody(0);
        }
        let age_ms_max = self.age_ms_max(cx, first) * u32::from(!reading.has_points);
        self.readings.last_number += 1;
        let (number, planted) = (self.readings.last_number, cx.env.config.planted);
        for (at, (part, own)) in (reading.parts.iter_mut().zip(&reading.split.parts)).enumerate() {
            if planted.has(bugs::POINT_REFRESHED) && reading.has_points && reading.awaited > 0 {
                break;
            }
            let Some(request) = part.request.take() else {
                continue;
            };
            let since = reading.has_points.then(|| point_of(own, cx, groups));
            let mode = ReadMode::Replies { is_shared, since };
            let owner = Owner::Reads(number, at as u32);
            let mut request = SubRequest::new(&call, request.into_reads(mode), own.slot, owner);
            request.version = self.queues[first].version;
            request.age_ms_max = age_ms_max;
            request.replica = if is_readonly {
                Replica::Follower
            } else {
                Replica::Local
            };
            cx.send_request(request);
            reading.awaited += 1;
        }
        self.readings.all.insert(number, reading);
    }

    pub(crate) fn reads_answered(
        &mut self,
        cx: &mut Context,
        number: u64,
        at: u32,
        outcome: &Outcome<'_>,
    ) {
        let (at, all) = (at as usize, &mut self.readings.all);
        let mut reading = all.remove(&number).expect("reads that were sent");
        let fits = |reply: &&[u8]| cx.clients.may_gather(self.readings.bytes + reply.len());
        let reply = outcome.value().ok().filter(fits);
        let bytes = reply.map_or(0, <[u8]>::len);
        (reading.bytes, self.readings.bytes) = (reading.bytes + bytes, self.readings.bytes + bytes);
        reading.awaited -= 1;
        if let Some(answers) = reply.and_then(Answers::parse)
            && let Some(point) = reading.take_answer(at, &answers)
        {
            (cx.dispatcher.remote.points).insert(reading.split.parts[at].shard, point);
        }
        for index in std::mem::take(&mut reading.parts[at].readers) {
            reading.readers[index].awaited -= 1;
            if reading.readers[index].awaited == 0 {
                self.end_reads(cx, &reading, &reading.readers[index]);
            }
        }
        if reading.awaited > 0 {
            self.readings.all.insert(number, reading);
        } else if reading.parts.iter().any(|part| part.request.is_some()) {
            self.query_shards(cx, reading, None);
        } else {
            self.readings.bytes -= reading.bytes;
        }
    }

    /// Answers a client whose shards have all replied, and lets its queue go on.
    fn end_reads(&mut self, cx: &mut Context, reading: &Reading, reader: &Reader) {
        let (id, halt) = (reader.id, self.answer_reads(cx, reading, reader).err());
        let queue = &mut self.queues[id];
        let (conflicts, was_alone) = (queue.conflicts, queue.reads_alone);
        match halt {
            // Other clients may have used up the batch's reply limit. Retry alone, so as not to starve.
            Some(Halt::Refused | Halt::Missing(_)) if reading.readers.len() > 1 => {
                queue.reads_alone = true;
            }
            Some(Halt::Refused) => (queue.window, queue.conflicts) = (0, 0),
            Some(Halt::Conflict) => {
                self.note_progress(cx, id, None);
                let queue = &mut self.queues[id];
                (queue.conflicts, queue.reads_alone) = (conflicts.saturating_add(1), was_alone);
            }
            Some(Halt::Missing(at)) => {
                queue.conflicts = 0;
                self.note_progress(cx, id, Some(at));
            }
            None => {
                queue.conflicts = 0;
                self.note_progress(cx, id, None);
            }
        }
        self.queues.end_flight(id);
    }

    /// Answers a client's reads in order. Stops at the first that has no reply, or whose key changed
    /// meanwhile.
    fn answer_reads(
        &mut self,
        cx: &mut Context,
        reading: &Reading,
        reader: &Reader,
    ) -> Result<(), Halt> {
        let planted = cx.env.config.planted;
        let is_checked = reader.parts > 1 && !planted.has(bugs::READS_UNCHECKED);
        let mut members = std::mem::take(&mut self.queues[reader.id].members);
        let result = reader
            .members
            .clone()
            .enumerate()
            .try_for_each(|(at, number)| {
                let placements = reading.split.placements(number..number + 1);
                let mut has_changed = false;
                for placement in placements {
                    let (_, flag) = reading.fragment(*placement, at)?;
                    has_changed |= is_checked && flag == Flag::Changed;
                }
                if has_changed && !is_whole(placements) {
                    return Err(Halt::Conflict);
                }
                let member = members.pop_front().expect("a member");
                let reply_to = |placement| {
                    reading
                        .fragment(placement, at)
                        .map_or(&[][..], |(reply, _)| reply)
                };
                self.answer_member(cx, &member, |replies| {
                    (reading.split).write_reply(number, member.spec, reply_to, replies);
                });
                match has_changed && !planted.has(bugs::READS_PASS_FLAG) {
                    true => Err(Halt::Conflict),
                    false => Ok(()),
                }
            });
        self.queues[reader.id].members = members;
        result
    }
}

/// Returns the newest entry known to be applied at a shard: from its last reply, or from the local replica.
fn point_of(part: &split::Part, cx: &Context, groups: Option<&dyn Groups>) -> Point {
    let remote = &cx.dispatcher.remote;
    if cx.env.config.planted.has(bugs::POINT_UNCOMMITTED) {
        return remote.end_of_log(part.slot).unwrap_or_default();
    }
    let local = groups.and_then(|groups| groups.point_of(part.slot));
    let last = (remote.points.get(&part.shard).copied())
        .filter(|last| local.is_none_or(|local| local.group == last.group));
    let newest = (local.into_iter().chain(last)).max_by_key(|point| (point.term, point.index));
    newest.unwrap_or_default()
}
