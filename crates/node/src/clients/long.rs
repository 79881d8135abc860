//! Long reads, which run in slices, one slice per turn of the event loop: see [`kvorum_kv::work`].
//!
//! A read begins at the point where a short read would be answered: when its ReadIndex round is confirmed, or
//! at its position in the log. Its reply reflects that moment, regardless of later changes to the replica.
//!
//! Long reads share a part of each turn and a memory limit, so not every read begins at once:
//!
//! - A read that takes hardly longer than `GET` always runs at once.
//! - A ReadIndex read stays queued until it fits the limits. It also waits for its connection's running long
//!   reads. Replies leave in request order, so it loses nothing, and a client that sends a thousand reads
//!   delays no other client.
//! - A read in the log cannot wait, since later commands may change its data. Over the limits it is refused.
//! - A search grows while it runs. Beyond the memory limit, only the oldest of the large ones continues.

use std::collections::{BTreeMap, VecDeque};

use kvorum_base::ConnId;
use kvorum_front::{Front, Origin, ReplyTo, RequestRefusal};
use kvorum_kv::command::read_contained;
use kvorum_kv::validation::PauseRequest;
use kvorum_kv::work::{begin_contained, step_contained};
use kvorum_kv::{KEYS_REPLY_BYTES_MAX, Keyspace, Run, WORK_UNITS_PER_TURN, Work, search};

use super::{Clients, ReadyRead};
use crate::env::Env;
use crate::limits::{LONG_READS_BYTES_MAX, LONG_READS_MAX, READ_UNITS_AT_ONCE, SHORT_READ_UNITS};

/// The error for a read that finds too many long reads in progress.
const TOO_MANY: &str = "TRYAGAIN too many long reads are on their way here; nothing was read";

/// The work per event-loop turn for starting new long reads. Reads in progress get the rest of the budget.
const BEGIN_UNITS_PER_TURN: u64 = WORK_UNITS_PER_TURN / 2;

/// A read with no more memory than this never waits for memory.
const SMALL_READ_BYTES: u64 = LONG_READS_BYTES_MAX / LONG_READS_MAX as u64;

const _: () = assert!(KEYS_REPLY_BYTES_MAX as u64 <= LONG_READS_BYTES_MAX);
const _: () = assert!(SHORT_READ_UNITS < READ_UNITS_AT_ONCE);
const _: () = assert!(READ_UNITS_AT_ONCE < BEGIN_UNITS_PER_TURN);

/// Identifies a sequence of reads that must run in order: see [`ReplyTo::pipeline`].
pub(crate) type Pipeline = (ConnId, Option<u32>);

/// A long read in progress, and the client that awaits its reply.
#[derive(Debug)]
struct Begun {
    to: ReplyTo,
    work: Box<dyn Work>,
    /// The most memory that the read may hold.
    bytes: u64,
    /// Numbers the reads in the order in which their memory use became large. While all reads together are
    /// over their memory limit, only the one with the lowest number continues.
    growth_rank: Option<u64>,
}

#[derive(Default, Debug)]
pub(crate) struct LongReads {
    /// The memory available to these reads, as measured at the end of the last event-loop turn.
    room_bytes: Option<u64>,
    queues: BTreeMap<Pipeline, VecDeque<Begun>>,
    count: usize,
    /// The sum of the upper bounds on the memory of the reads in progress.
    bytes: u64,
    /// A counter that numbers long reads in the order in which they grow large; see [`Begun::growth_rank`].
    growth_ranks: u64,
    /// The client pipeline whose reads run first in the next event-loop turn.
    next: Pipeline,
    /// The work spent on beginning reads in this turn, in estimated nanoseconds.
    spent: u64,
    /// The estimated work of all reads begun so far. A search, which has no estimate, counts as one time
    /// slice.
    begun_units: u64,
}

impl LongReads {
    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    pub(crate) fn running(&self) -> usize {
        self.queues.len()
    }

    /// Begins a read on the current state. A short read is answered immediately. A long one continues at the
    /// end of each event-loop turn.
    pub(crate) fn begin(&mut self, to: ReplyTo, mut work: Box<dyn Work>, front: &mut Front) {
        let known = Some(work.units()).filter(|units| *units < u64::MAX);
        let expected = known.unwrap_or(READ_UNITS_AT_ONCE).min(u32::MAX.into());
        let is_done = self.do_at_once(&mut work);
        self.begun_units += expected + work.begin_units();
        self.spent += work.begin_units();
        if is_done {
            front.answer(to, |replies| {
                replies.contained(|replies| work.reply(replies));
            });
        } else if self.has_room(&*work) {
            let bytes = work.bytes();
            self.count += 1;
            self.bytes += bytes;
            let queue = self.queues.entry(to.pipeline()).or_default();
            queue.push_back(Begun {
                to,
                work,
                bytes,
                growth_rank: None,
            });
        } else {
            front.refuse(to, RequestRefusal::unavailable(TOO_MANY));
        }
    }

    /// Runs the first slice of a read, if the budget allows. Returns whether the read is complete.
    fn do_at_once(&mut self, work: &mut Box<dyn Work>) -> bool {
        let units = work.units().min(READ_UNITS_AT_ONCE);
        if units > SHORT_READ_UNITS {
            if self.spent >= BEGIN_UNITS_PER_TURN {
                return false;
            }
            self.spent += units;
        }
        step_contained(work, READ_UNITS_AT_ONCE)
    }

    fn bytes_max(&self) -> u64 {
        self.room_bytes
            .unwrap_or(u64::MAX)
            .min(LONG_READS_BYTES_MAX)
    }

    /// Returns whether another read fits the limits on count and memory. A lone read always does.
    fn has_room(&self, work: &dyn Work) -> bool {
        let bytes = self.bytes.saturating_add(work.bytes());
        let fits = bytes <= self.bytes_max() || work.bytes() <= SMALL_READ_BYTES;
        self.is_empty() || self.count < LONG_READS_MAX && fits
    }

    /// Returns whether a read should begin now rather than wait for a later event-loop turn.
    fn admits(&self, work: &dyn Work) -> bool {
        let units = work.units();
        let is_soon_done = units <= READ_UNITS_AT_ONCE;
        let has_time = self.spent < BEGIN_UNITS_PER_TURN;
        units <= SHORT_READ_UNITS || has_time && (is_soon_done || self.has_room(work))
    }

    /// Continues the unfinished reads. Each client connection gets an equal share of this event-loop turn, so
    /// that a short read need not wait until a long one has finished.
    pub(crate) fn go_on(&mut self, front: &mut Front) {
        self.room_bytes = Some(front.room_for_long_reads(self.bytes));
        let spent = std::mem::take(&mut self.spent).min(BEGIN_UNITS_PER_TURN + READ_UNITS_AT_ONCE);
        let mut left = WORK_UNITS_PER_TURN - spent;
        let runnable = self.runnable(front);
        let share = (left / runnable.len().max(1) as u64).max(READ_UNITS_AT_ONCE);
        for conn in runnable {
            if left == 0 {
                self.next = conn;
                return;
            }
            left = left.saturating_sub(share);
            self.go_on_with(conn, share, front);
        }
    }

    /// Returns the pipelines that may continue, in the order in which they run in this turn.
    fn runnable(&self, front: &Front) -> Vec<Pipeline> {
        let all = self
            .queues
            .range(self.next..)
            .chain(self.queues.range(..self.next));
        let oldest = all
            .clone()
            .filter_map(|(_, queue)| queue[0].growth_rank)
            .min();
        let has_room = self.bytes <= self.bytes_max();
        all.filter(|(_, queue)| {
            has_room || queue[0].growth_rank <= oldest || front.is_gone(queue[0].to)
        })
        .map(|(conn, _)| *conn)
        .collect()
    }

    /// Advances one pipeline's reads in order. Drops them if the connection has closed.
    fn go_on_with(&mut self, conn: Pipeline, mut units: u64, front: &mut Front) {
        let Some(queue) = self.queues.get_mut(&conn) else {
            return;
        };
        while let Some(first) = queue.front_mut() {
            let is_gone = front.is_gone(first.to);
            let is_dropped = is_gone && first.work.give_up();
            if !is_dropped {
                if units == 0 || !step_contained(&mut first.work, units) {
                    let grown = first.work.bytes().saturating_sub(first.bytes);
                    first.bytes += grown;
                    self.bytes += grown;
                    if grown > 0 && first.bytes > SMALL_READ_BYTES {
                        first.growth_rank.get_or_insert(self.growth_ranks);
                        self.growth_ranks += 1;
                    }
                    return;
                }
                units = units.saturating_sub(first.work.units());
            }
            if is_gone {
                front.refuse(first.to, RequestRefusal::CLIENT_GONE);
            } else {
                front.answer(first.to, |replies| {
                    replies.contained(|replies| first.work.reply(replies));
                });
            }
            self.count -= 1;
            self.bytes -= first.bytes;
            queue.pop_front();
        }
        self.queues.remove(&conn);
    }
}

impl Clients {
    /// Returns the work done so far ([`Self::spent`]) plus the expected work of the long reads begun.
    #[inline]
    pub(crate) fn worked(&self, keyspace: &Keyspace) -> u64 {
        self.spent(keyspace) + self.long_reads.begun_units
    }

    /// Returns whether a read must wait until its client has consumed earlier replies (backpressure).
    #[inline]
    pub(crate) fn holds_back(&self, read: ReadyRead<'_>, env: &Env) -> bool {
        read.has_time(env) && self.front.is_choked(read.to)
    }

    /// Answers a read whose read index is applied, or begins it if it is long. If the read must be retried in
    /// the next event-loop turn, returns the tick from which its timeout counts.
    #[inline]
    pub(crate) fn answer_read(
        &mut self,
        read: ReadyRead<'_>,
        keyspace: &Keyspace,
        env: &Env,
    ) -> Option<u64> {
        let (to, spec, args) = (read.to, read.spec, read.args);
        if self.holds_back(read, env) {
            return Some(read.since_tick);
        }
        let Run::Long(begin) = spec.run else {
            self.front
                .answer(to, |replies| read_contained(spec, args, keyspace, replies));
            self.show_calls(Some(to), keyspace);
            return None;
        };
        if self.front.is_gone(to) {
            self.front.refuse(to, RequestRefusal::CLIENT_GONE);
            return None;
        }
        // Writes are paused until such a read has begun, so it does not wait for its connection's others.
        let ends_pause = matches!(
            PauseRequest::of(spec, args),
            Some(PauseRequest::Read { .. })
        );
        if ends_pause || !self.long_reads.queues.contains_key(&to.pipeline()) {
            // Check this turn's budget before setting up a search: the setup is wasted if the search must
            // wait.
            let is_too_late =
                search::is_shard_search(spec) && self.long_reads.spent >= BEGIN_UNITS_PER_TURN;
            let work = (!is_too_late).then(|| begin_contained(|| begin(keyspace, args)));
            if let Some(work) = work.filter(|work| self.long_reads.admits(&**work)) {
                self.long_reads.begin(to, work, &mut self.front);
                return None;
            }
        } else if to.origin == Origin::Client {
            // As in Redis, a read does not time out while it waits behind its own client's earlier reads. But
            // a read that another node has forwarded does, since that node may have given up on it.
            return Some(env.now_tick);
        }
        if !read.has_time(env) {
            self.front.refuse(to, RequestRefusal::unavailable(TOO_MANY));
        }
        read.has_time(env).then_some(read.since_tick)
    }
}

impl ReadyRead<'_> {
    /// Returns false if the read would time out in the next tick. Callers avoid that timeout, since its error
    /// message would wrongly blame a lost quorum.
    fn has_time(self, env: &Env) -> bool {
        env.now_tick + 1 < self.since_tick + env.deadline_ticks()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use kvorum_front::{Config, Event, PortMode, RouterCore};
    use kvorum_resp::Replies;

    use super::*;

    /// A fake read of `all` units, which records the work done.
    #[derive(Debug)]
    struct Units {
        all: u64,
        left: u64,
        bytes: u64,
        bytes_per_unit: u64,
        given: Arc<AtomicU64>,
    }

    impl Work for Units {
        fn step(&mut self, units: u64) -> bool {
            let taken = units.min(self.left);
            self.given.fetch_add(taken, Ordering::Relaxed);
            self.left -= taken;
            self.left == 0
        }

        fn reply(&self, replies: &mut Replies<'_>) {
            replies.integer(1);
        }

        fn units(&self) -> u64 {
            self.all
        }

        fn bytes(&self) -> u64 {
            self.bytes + self.bytes_per_unit * (self.all - self.left)
        }
    }

    fn conn(index: u32) -> ConnId {
        let generation = 1;
        ConnId { index, generation }
    }

    struct Bench {
        reads: LongReads,
        router: RouterCore,
        bytes_per_unit: u64,
        given: Arc<AtomicU64>,
    }

    impl Bench {
        fn new() -> Self {
            Self {
                reads: LongReads::default(),
                router: RouterCore::new(Config::default()),
                bytes_per_unit: 0,
                given: Arc::default(),
            }
        }

        /// Begins a long read on a connection. The front end is never driven, so only that read can reply.
        fn begin(&mut self, index: u32, seq: u32, all: u64, bytes: u64) {
            let (conn, data, effects) = (conn(index), b"GET k\r\n", &mut Vec::new());
            if seq == 0 {
                self.router.step(
                    Event::Opened {
                        conn,
                        address: "",
                        local_address: "",
                        mode: PortMode::Redis,
                    },
                    effects,
                );
            }
            self.router.step(Event::Bytes { conn, data }, effects);
            let to = ReplyTo {
                conn,
                seq,
                ..ReplyTo::default()
            };
            let (left, given) = (all, Arc::clone(&self.given));
            self.reads.begin(
                to,
                Box::new(Units {
                    all,
                    left,
                    bytes,
                    bytes_per_unit: self.bytes_per_unit,
                    given,
                }),
                self.router.front(),
            );
        }

        fn turn(&mut self) -> (usize, u64) {
            let before = self.reads.count;
            self.reads.go_on(self.router.front());
            (
                before - self.reads.count,
                self.given.swap(0, Ordering::Relaxed),
            )
        }
    }

    #[test]
    fn a_turn_has_so_much_for_all_of_them() {
        let mut bench = Bench::new();
        for seq in 0..2000 {
            bench.begin(1, seq, 10 * READ_UNITS_AT_ONCE, 0);
        }
        let refused = bench.router.status().errors as usize;
        assert_eq!(refused, 2000 - LONG_READS_MAX);
        let (_, units) = bench.turn();
        assert!(units <= WORK_UNITS_PER_TURN, "{units}");
        // A later read from another client does not wait for all earlier ones.
        bench.begin(2, 0, 10 * READ_UNITS_AT_ONCE, 0);
        let answered: usize = (0..5).map(|_| bench.turn().0).sum();
        assert!(!bench.reads.queues.contains_key(&(conn(2), None)));
        assert!(answered < 30, "{answered}");
    }

    #[test]
    fn short_ones_are_done_whatever_is_on_its_way() {
        let mut bench = Bench::new();
        for seq in 0..2000 {
            bench.begin(1, seq, 10 * READ_UNITS_AT_ONCE, 0);
        }
        bench.turn();
        for seq in 0..5000 {
            bench.begin(2, seq, SHORT_READ_UNITS, 0);
        }
        let output = bench.router.front().output(conn(2)).expect("it is open");
        assert_eq!(output.to_vec(), b":1\r\n".repeat(5000));
    }

    #[test]
    fn they_hold_only_so_much_together() {
        let mut bench = Bench::new();
        let quarter = LONG_READS_BYTES_MAX / 4;
        for index in 0..10 {
            bench.begin(index, 0, 100 * READ_UNITS_AT_ONCE, quarter);
        }
        assert_eq!(bench.router.status().errors, 6);
        while !bench.reads.is_empty() {
            bench.turn();
        }
        assert_eq!((bench.reads.count, bench.reads.bytes), (0, 0));
        // A lone read is always admitted, however large.
        bench.begin(1, 1, 100 * READ_UNITS_AT_ONCE, 2 * LONG_READS_BYTES_MAX);
        assert!(!bench.reads.is_empty());
    }

    #[test]
    fn growing_reads_take_turns_beyond_the_limit() {
        let mut bench = Bench {
            bytes_per_unit: 4,
            ..Bench::new()
        };
        let (quarter, mut peak) = (LONG_READS_BYTES_MAX / 4, 0);
        for index in 0..40 {
            bench.begin(index, 0, quarter / bench.bytes_per_unit, 0);
        }
        while !bench.reads.is_empty() {
            bench.turn();
            peak = peak.max(bench.reads.bytes);
        }
        assert!((4 * quarter..6 * quarter).contains(&peak), "{peak}");
        assert_eq!((bench.router.status().errors, bench.reads.bytes), (0, 0));
    }

    #[test]
    fn nothing_is_left_of_a_client_that_is_gone() {
        let mut bench = Bench::new();
        for seq in 0..3 {
            bench.begin(1, seq, 100 * READ_UNITS_AT_ONCE, 1);
        }
        bench
            .router
            .step(Event::Closed { conn: conn(1) }, &mut Vec::new());
        assert_eq!(bench.turn().0, 3);
        assert!(bench.reads.is_empty());
    }
}
