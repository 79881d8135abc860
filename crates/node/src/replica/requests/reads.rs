//! Linearizable reads without a log entry, by ReadIndex (Raft thesis, section 6.4).
//!
//! All reads of a turn share one round: a fresh number that a majority confirms by answering a heartbeat that
//! carries it. The state may be read once all entries are applied that were committed when the round began.
//! Reads that arrive meanwhile form the next round, which may [overlap](Pacer).
//!
//! Requests of one connection take effect in order, even if pipelined: `SET k 1`, `GET k`, `INCR k` must give
//! 1 and 2. A round cannot guarantee that, since it has no position among the entries. So a read with an
//! unanswered write of its own connection before or behind it goes through the log, in order with the writes.
//! It changes nothing there, and only pipelines that mix reads and writes pay for this.
//!
//! A follower answers reads too, with an index that the primary gives it ([`super::read_index`]): each of its
//! rounds is one read index request.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use kvorum_base::{ConnId, Index, NodeId};
use kvorum_front::{Origin, Pacer, ReplyTo};
use kvorum_kv::{Keys, Keyspace, Spec, keys_of};
use kvorum_resp::Args;

use super::gathering::Gathering;
use super::recent::RecentRounds;
use crate::clients::ReadyRead;
use crate::clients::long::Pipeline;
use crate::format::peer::ReplicaRequestId;
use crate::limits::{FAR_READ_US, LAGGING_TICKS, READS_BYTES_MAX};
use crate::turn::Now;

#[derive(Clone, Debug)]
pub(crate) struct Read {
    pub(crate) reply_to: ReplyTo,
    pub(crate) spec: &'static Spec,
    /// The range of this read's arguments in the argument list that all reads of its ReadIndex round share.
    args: Range<u32>,
    /// When the read first reached this node. It may have been retried several times since.
    since_tick: u64,
    pub(crate) size: Size,
}

/// How costly an aborted attempt has shown a read to be. Knowing this, the read can wait for resources
/// instead of building and discarding megabytes of reply in every event-loop iteration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Size {
    Unknown,
    /// The read has a large reply, so it waits until there is free memory for replies.
    Large,
    /// The read has a large reply and is also slow, so it must run on a worker thread.
    Long,
}

/// The party that confirms the read index of a round of reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum By {
    /// This replica is the primary, and a quorum confirms the index by answering its heartbeat.
    Majority,
    /// This replica is a follower, and asks the primary to confirm the read index.
    Primary,
}

/// The reads that share one ReadIndex confirmation, and the bytes of their arguments.
#[derive(Debug, Default)]
pub(crate) struct Round {
    reads: Vec<Read>,
    /// The followers that wait for this ReadIndex round's result, with their nodes.
    requests: Vec<(NodeId, ReplicaRequestId)>,
    bytes: Vec<u8>,
    ranges: Vec<Range<u32>>,
    /// The tick at which this ReadIndex round began or, once it is confirmed, at which it was confirmed.
    since_tick: u64,
    /// The arrival tick of the oldest read in this ReadIndex round.
    oldest_tick: u64,
    /// True if this ReadIndex round runs even without reads, only so that later reads with a staleness bound
    /// can rely on it.
    is_renewal: bool,
    requested_at: Now,
}

/// All unanswered reads of a group, by ReadIndex round.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    open: Round,
    gathering: Gathering,
    pacer: Pacer<FAR_READ_US>,
    /// The unconfirmed ReadIndex rounds with their numbers. Each variant of [`By`] has its own numbering.
    requested: VecDeque<(By, u64, Round)>,
    /// The confirmed ReadIndex rounds. The reads of each may run once its log index is applied.
    confirmed: VecDeque<(Index, Round)>,
    pub(crate) recent: RecentRounds,
    spare: Vec<Round>,
    /// The total bytes of the arguments of all waiting reads.
    bytes: usize,
}

impl Round {
    fn push(&mut self, reply_to: ReplyTo, spec: &'static Spec, args: Args<'_>, since_tick: u64) {
        let first = self.ranges.len() as u32;
        for arg in args.iter() {
            let start = self.bytes.len() as u32;
            self.bytes.extend_from_slice(arg);
            self.ranges.push(start..self.bytes.len() as u32);
        }
        self.reads.push(Read {
            reply_to,
            spec,
            args: first..self.ranges.len() as u32,
            since_tick,
            size: Size::Unknown,
        });
        self.oldest_tick = self.oldest_tick.min(since_tick);
    }

    fn begin(&mut self, now_tick: u64) {
        self.since_tick = now_tick;
        self.oldest_tick = now_tick;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.reads.is_empty() && self.requests.is_empty() && !self.is_renewal
    }

    fn args(&self, read: &Read) -> Args<'_> {
        let Range { start, end } = read.args.clone();
        Args::new(&self.bytes, &self.ranges[start as usize..end as usize])
    }

    /// Runs this ReadIndex round's reads in order until the work budget is spent, and removes the answered
    /// ones. Returns whether budget remains. `behind` maps each client pipeline that has a blocked read to
    /// the tick at which it became blocked.
    fn run(
        &mut self,
        keyspace: &Keyspace,
        behind: &mut BTreeMap<Pipeline, u64>,
        mut run: impl FnMut(ReadyRead<'_>, &mut Size) -> Attempt,
    ) -> bool {
        let (mut left, mut done, mut has_time) = (Vec::new(), 0, true);
        let mut warm = 0;
        for read in &self.reads {
            if !has_time {
                break;
            }
            if done == warm {
                // A burst prefetches its own keys, and listing them here would decode it twice.
                let single =
                    (self.reads[done..].iter()).take_while(|read| read.spec.keys != Keys::Burst);
                warm += (keyspace.table()).warm(single, |read| keys_of(read.spec, self.args(read)));
            }
            done += 1;
            let (pipeline, since_tick) = (read.reply_to.pipeline(), read.since_tick);
            let mut size = read.size;
            let waits_since = if let Some(first) = behind.get(&pipeline) {
                Some(since_tick.max(*first))
            } else {
                let ready = ReadyRead {
                    to: read.reply_to,
                    since_tick,
                    spec: read.spec,
                    args: self.args(read),
                };
                let ran = run(ready, &mut size);
                has_time = ran.has_time;
                ran.waits_since
            };
            if let Some(since_tick) = waits_since {
                behind.entry(pipeline).or_insert(since_tick);
                let read = read.clone();
                left.push(Read {
                    since_tick,
                    size,
                    ..read
                });
            }
        }
        drop(self.reads.splice(..done, left));
        has_time
    }

    fn take_where(
        &mut self,
        is_meant: impl Fn(ReplyTo) -> bool,
        mut take: impl FnMut(ReplyTo, &'static Spec, Args<'_>),
    ) {
        let mut reads = std::mem::take(&mut self.reads);
        for read in reads.extract_if(.., |read| is_meant(read.reply_to)) {
            take(read.reply_to, read.spec, self.args(&read));
        }
        self.reads = reads;
    }

    fn clear(&mut self) {
        self.reads.clear();
        self.requests.clear();
        self.is_renewal = false;
        self.bytes.clear();
        self.ranges.clear();
    }
}

pub(crate) struct Attempt {
    /// If the read must be retried: the tick from which its timeout counts.
    pub(crate) waits_since: Option<u64>,
    /// Whether this event-loop iteration has time for another read.
    pub(crate) has_time: bool,
}

impl Reads {
    #[inline]
    pub(crate) fn push(
        &mut self,
        reply_to: ReplyTo,
        spec: &'static Spec,
        args: Args<'_>,
        since_tick: u64,
        now_tick: u64,
    ) {
        if self.open.is_empty() {
            self.open.begin(now_tick);
        }
        self.bytes += args.payload_bytes();
        self.open.push(reply_to, spec, args, since_tick);
    }

    /// Returns whether the queued reads' arguments, kept until their ReadIndex round ends, are within limits.
    pub(crate) fn has_room(&self) -> bool {
        self.bytes <= READS_BYTES_MAX
    }

    pub(crate) fn push_request(&mut self, node: NodeId, ask: ReplicaRequestId, now_tick: u64) {
        if self.open.is_empty() {
            self.open.begin(now_tick);
        }
        self.open.requests.push((node, ask));
    }

    /// Schedules a ReadIndex round even without reads, so that bounded-staleness reads find a recent one.
    pub(crate) fn renew(&mut self, now_tick: u64) {
        if self.open.is_empty() {
            self.open.begin(now_tick);
            self.open.is_renewal = true;
        }
    }

    /// Returns whether to start a ReadIndex round now: if none is in flight, if latency is so high that
    /// rounds should overlap, or if the reads have waited for a tick. A follower ignores the last condition:
    /// its primary may be unreachable, and one request per tick would pile up.
    pub(crate) fn round_due(&self, now: Now) -> bool {
        !self.open.is_empty()
            && (self.requested.is_empty()
                || self.pacer.may_overlap(now.us)
                || !self.awaits_primary() && self.open.since_tick < now.tick)
    }

    /// Returns whether to delay a ReadIndex round by one event-loop iteration, so that the clients now being
    /// answered can add their next reads to it.
    pub(crate) fn round_waits(&mut self, turn: u64) -> bool {
        let answered = self.confirmed.back();
        let answered = answered.map_or(0, |(_, round)| round.reads.len());
        self.gathering.waits(turn, self.open.reads.len(), answered)
    }

    pub(crate) fn mark_requested(&mut self, by: By, number: u64, now: Now) {
        self.pacer.sent(number, now.us);
        self.gathering.closed(self.open.reads.len());
        let next = self.spare.pop().unwrap_or_default();
        let mut round = std::mem::replace(&mut self.open, next);
        (round.requested_at, round.is_renewal) = (now, false);
        self.recent.began(now);
        self.requested.push_back((by, number, round));
    }

    pub(crate) fn awaits_primary(&self) -> bool {
        (self.requested.back()).is_some_and(|(by, _, _)| *by == By::Primary)
    }

    /// Confirms the ReadIndex rounds up to `number`. Calls `tell` for each follower that asked for the index.
    pub(crate) fn confirmed(
        &mut self,
        by: By,
        number: u64,
        index: Index,
        now: Now,
        mut tell: impl FnMut(NodeId, ReplicaRequestId),
    ) {
        let is_confirmed = |asked: &(By, u64, Round)| asked.0 == by && asked.1 <= number;
        while self.requested.front().is_some_and(is_confirmed) {
            let (_, number, mut round) = self.requested.pop_front().expect("a front");
            self.pacer.answered(number..=number, now.us);
            round.since_tick = now.tick;
            self.recent.confirmed(index, round.requested_at);
            for (node, ask) in round.requests.drain(..) {
                tell(node, ask);
            }
            match round.is_empty() {
                true => self.recycle(round),
                false => self.confirmed.push_back((index, round)),
            }
        }
    }

    /// Runs the reads whose read index is applied, until `run` reports that the work budget is spent. A read
    /// that must keep waiting blocks the later reads of its client's pipeline, so that they cannot see an
    /// older state than it does. Blocked reads go first in the next call. `run` also gets the tick since
    /// which each read waits. Returns whether ready reads remain.
    pub(crate) fn run_ready(
        &mut self,
        applied: Index,
        keyspace: &Keyspace,
        mut run: impl FnMut(ReadyRead<'_>, &mut Size) -> Attempt,
    ) -> bool {
        let is_ready =
            |front: Option<&(Index, Round)>| front.is_some_and(|(index, _)| *index <= applied);
        let (mut left, mut behind, mut has_time) = (VecDeque::new(), BTreeMap::new(), true);
        while has_time && is_ready(self.confirmed.front()) {
            let (index, mut round) = self.confirmed.pop_front().expect("a front");
            has_time = round.run(keyspace, &mut behind, &mut run);
            match round.reads.is_empty() {
                true => self.recycle(round),
                false => left.push_back((index, round)),
            }
        }
        if !left.is_empty() {
            left.append(&mut self.confirmed);
            self.confirmed = left;
        }
        is_ready(self.confirmed.front())
    }

    pub(crate) fn any_of(
        &self,
        conn: ConnId,
        is_such: impl Fn(&'static Spec, Args<'_>) -> bool,
    ) -> bool {
        let has = |round: &Round| {
            let mut own = round.reads.iter().filter(|read| read.reply_to.conn == conn);
            own.any(|read| is_such(read.spec, round.args(read)))
        };
        self.rounds().any(has)
    }

    fn rounds(&self) -> impl Iterator<Item = &Round> {
        let asked = self.requested.iter().map(|(_, _, round)| round);
        let confirmed = self.confirmed.iter().map(|(_, round)| round);
        asked.chain(confirmed).chain([&self.open])
    }

    /// Removes the unanswered reads of one connection, and passes them to `take` in order.
    pub(crate) fn take_of(
        &mut self,
        conn: ConnId,
        mut take: impl FnMut(ReplyTo, &'static Spec, Args<'_>),
    ) {
        let confirmed = self.confirmed.iter_mut().map(|(_, round)| round);
        let asked = self.requested.iter_mut().map(|(_, _, round)| round);
        for round in confirmed.chain(asked).chain([&mut self.open]) {
            round.take_where(|to| to.conn == conn, &mut take);
        }
        self.maybe_clear_open();
    }

    /// Removes proxied clients' reads from the first lagging ReadIndex round and all later ones, unless they
    /// are running. A round lags if its read index is slow to arrive, or stays above `applied` too long.
    pub(crate) fn take_lagging(
        &mut self,
        applied: Index,
        now: Now,
        is_running: impl Fn(ReplyTo) -> bool,
        mut take: impl FnMut(ReplyTo, &'static Spec, Args<'_>),
    ) {
        let confirmed = self.confirmed.iter_mut().map(|(index, round)| {
            (
                *index > applied && now.tick >= round.since_tick + LAGGING_TICKS,
                round,
            )
        });
        let unconfirmed = self
            .requested
            .iter_mut()
            .map(|(.., round)| round)
            .chain([&mut self.open]);
        let rounds =
            confirmed.chain(unconfirmed.map(|round| (self.pacer.is_overdue(now.us), round)));
        for (_, round) in rounds.skip_while(|(lags, _)| !lags) {
            round.take_where(
                |to| to.origin == Origin::SubRequest && !is_running(to),
                &mut take,
            );
        }
        while let Some((_, round)) = self.confirmed.pop_back_if(|(_, round)| round.is_empty()) {
            self.recycle(round);
        }
        self.maybe_clear_open();
    }

    /// Puts all confirmed reads ahead of the unconfirmed ones, so that [`Self::void`] removes them too.
    pub(crate) fn forget_confirmations(&mut self) {
        while let Some((_, round)) = self.confirmed.pop_back() {
            self.requested.push_front((By::Majority, 0, round));
        }
    }

    /// Passes all reads without a ReadIndex confirmation to `refuse`, since this replica can no longer get
    /// one.
    pub(crate) fn void(&mut self, mut refuse: impl FnMut(ReplyTo, &'static Spec, Args<'_>, u64)) {
        self.pacer.forget(..);
        let asked = std::mem::take(&mut self.requested)
            .into_iter()
            .map(|(_, _, round)| round);
        for round in asked.chain([std::mem::take(&mut self.open)]) {
            for read in &round.reads {
                refuse(read.reply_to, read.spec, round.args(read), read.since_tick);
            }
            self.recycle(round);
        }
    }

    /// Removes and returns the unanswered reads that arrived at or before `tick`.
    pub(crate) fn take_overdue(&mut self, tick: u64) -> Vec<Read> {
        let rounds = (self.requested.iter_mut().map(|(_, _, round)| round))
            .chain(self.confirmed.iter_mut().map(|(_, round)| round))
            .chain([&mut self.open]);
        let late = |read: &mut Read| read.since_tick <= tick;
        let overdue = rounds
            .filter(|round| round.oldest_tick <= tick)
            .flat_map(|round| round.reads.extract_if(.., late))
            .collect();
        self.maybe_clear_open();
        overdue
    }

    /// Returns whether any reads have their read index, and wait only for apply or for their turn to run.
    pub(crate) fn has_confirmed(&self) -> bool {
        !self.confirmed.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.rounds().map(|round| round.reads.len()).sum()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.open.is_empty() && self.requested.is_empty() && self.confirmed.is_empty()
    }

    /// Frees the argument buffer of the unsent ReadIndex round if it has no reads left. Such a round is never
    /// sent, so nothing else would free it.
    fn maybe_clear_open(&mut self) {
        if self.open.is_empty() {
            self.bytes -= self.open.bytes.len();
            self.open.clear();
        }
    }

    fn recycle(&mut self, mut round: Round) {
        const SPARE_MAX: usize = 4;
        const SPARE_BYTES_MAX: usize = 1 << 20;
        self.bytes -= round.bytes.len();
        if self.spare.len() < SPARE_MAX && round.bytes.capacity() <= SPARE_BYTES_MAX {
            round.clear();
            self.spare.push(round);
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_resp::ArgsBuf;

    use super::*;

    const NOW: Now = Now {
        tick: 5,
        us: 0,
        wall: kvorum_base::UnixMillis::ZERO,
    };

    fn push(reads: &mut Reads, index: u32, seq: u32, text: &str) {
        let reply_to = ReplyTo {
            conn: ConnId {
                index,
                generation: 0,
            },
            seq,
            ..ReplyTo::default()
        };
        let request: ArgsBuf = text.split(' ').collect();
        let spec = kvorum_kv::find(request.as_args()).expect("a command");
        reads.push(reply_to, spec, request.as_args(), 5, 5);
    }

    #[test]
    fn a_round_waits_one_turn_for_clients_that_are_being_answered() {
        let mut reads = Reads::default();
        push(&mut reads, 1, 0, "GET k");
        assert!(!reads.round_waits(1), "nobody is being answered");
        reads.mark_requested(By::Majority, 1, NOW);
        push(&mut reads, 2, 0, "GET k");
        push(&mut reads, 3, 0, "GET k");
        reads.confirmed(By::Majority, 1, Index(1), NOW, |_, _| {});
        assert!(reads.round_due(NOW) && reads.round_waits(2));
        // A read leaves the delayed ReadIndex round, as when its client writes, so the round shrinks.
        let conn = reads.open.reads[0].reply_to.conn;
        reads.take_of(conn, |_, _, _| {});
        assert!(reads.round_due(NOW) && !reads.round_waits(3));
        reads.mark_requested(By::Majority, 2, NOW);
        push(&mut reads, 4, 0, "GET k");
        assert!(!reads.round_waits(4), "the last wait has brought nothing");
    }

    #[test]
    fn reads_that_are_taken_out_leave_no_bytes() {
        let mut reads = Reads::default();
        push(&mut reads, 0, 0, "GET k");
        reads.take_of(ConnId::default(), |_, _, _| {});
        assert_eq!(reads.bytes, 0);
        push(&mut reads, 0, 1, "GET k");
        assert_eq!((reads.take_overdue(5).len(), reads.bytes), (1, 0));
    }

    /// 1. A client sends `BITCOUNT` and `GET` of a key. The first has to wait.
    /// 2. Another client writes to the key.
    /// 3. The first is run. Had the second been run before, it would have returned an older state.
    #[test]
    fn what_stands_behind_a_read_that_waits_waits_too() {
        let (mut reads, keyspace) = (Reads::default(), Keyspace::new([7; 16]));
        for (index, seq, text) in [(1, 0, "BITCOUNT k"), (1, 1, "GET k"), (2, 0, "GET k")] {
            push(&mut reads, index, seq, text);
        }
        reads.mark_requested(By::Majority, 1, NOW);
        reads.confirmed(By::Majority, 1, Index(1), NOW, |_, _| {});
        let mut run = |waits: Option<u64>| {
            let mut ran = Vec::new();
            reads.run_ready(Index(1), &keyspace, |read, _| {
                ran.push((read.to.conn.index, read.spec.name, read.since_tick));
                Attempt {
                    waits_since: waits.filter(|_| read.spec.name == "bitcount"),
                    has_time: true,
                }
            });
            ran
        };
        let other = (2, "get", 5);
        assert_eq!(run(Some(9)), [(1, "bitcount", 5), other]);
        assert_eq!(run(None), [(1, "bitcount", 9), (1, "get", 9)]);
        assert!(reads.is_idle());
    }
}
