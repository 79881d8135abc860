//! Measures the load of this node, of its shards and of their slots, for the shard manager.
//!
//! The core has no clock that could time a request. The shell reports the CPU time of the whole node once a
//! second, and a *model* divides it: the work that commands count anyway, and fixed costs for socket reads,
//! commands, entries and ticks. Only the proportions of the model matter.
//!
//! A request costs a subtraction. Each time that the work passes a *quantum*, the request at hand becomes a
//! sample with that weight. So a request is sampled in proportion to its work, and the quantum follows the
//! load, which keeps the number of samples steady.
//!
//! | work | counts as |
//! |---|---|
//! | applying a write | replicated |
//! | the socket and the parsing for a cluster client or a link | the primary's |
//! | their reads, at the primary | the primary's |
//! | reads at a follower, or of this node's one-Redis clients | replicated: they stay with the replica |
//! | routing, messages, upkeep, ticks | the node's own |
//! | entries and heartbeats | the node's own: they do not grow with the requests, batches do |
//!
//! [`report`] turns the samples into the load.

mod report;

use std::collections::VecDeque;

use kvorum_base::{GroupId, Prng, Slot};
use kvorum_front::Origin;
use kvorum_kv::{Command, Keys, Keyspace, Spec, burst, keys_of};
use kvorum_manager::NodeLoad;
use kvorum_manager::limits::LOAD_WINDOW_MS;
use kvorum_resp::Args;
use kvorum_shard::limits::ENTRY_UNITS_PER_BYTE;

use crate::event::CpuTime;

/// The fixed costs of the CPU model, in about nanoseconds. A socket read includes writing the replies, and a
/// log entry includes its replication messages and its fsync.
const SOCKET_UNITS: u64 = 6_000;
const REQUEST_UNITS: u64 = 700;
const READ_UNITS: u64 = 400;
const WRITE_UNITS: u64 = 1_200;
const ENTRY_UNITS: u64 = 15_000;
const HEARTBEAT_UNITS: u64 = 6_000;
const TICK_UNITS: u64 = 20_000;

/// The target number of requests sampled per second. If a slot causes a tenth of the work, that gives its
/// load to within 6 %.
const SAMPLES: usize = 512;
/// The most keys of a request that a sample considers, and the most bytes that it keeps of a key's name.
const KEYS_MAX: usize = 64;
const KEY_BYTES_MAX: usize = 512;

/// Event counts since the node's start, for estimating the CPU work that is not the execution of commands.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Activity {
    pub(crate) socket_reads: u64,
    pub(crate) requests: u64,
    pub(crate) entering_writes: u64,
    /// The counts behind the three rates of [`kvorum_manager::Requests`].
    pub(crate) of_clients: [u64; 3],
    pub(crate) entries: u64,
    pub(crate) heartbeats: u64,
    pub(crate) ticks: u64,
    pub(crate) upkeep_units: u64,
}

/// The Raft group and the keyspace of the replica to which some CPU work is attributed.
pub(crate) type WorkOrigin<'a> = (GroupId, &'a Keyspace);

/// How a read reached its replica: from this node's own proxy or not, and at the primary or a follower.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader {
    /// True if this node's own proxy issued the read, which it may send to any local replica.
    pub(crate) is_local: bool,
    pub(crate) is_at_primary: bool,
}

/// Work split into the part that every replica does and the part that only the primary does.
#[derive(Clone, Copy, Default, Debug)]
struct Units {
    replicated: u64,
    primary: u64,
}

#[derive(Debug)]
struct Sample {
    group: GroupId,
    /// The slot of the sampled key; `None` for a request without a key of the shard.
    slot: Option<Slot>,
    name: Option<Box<[u8]>>,
    has_many_slots: bool,
    units: Units,
}

/// The work recorded between two consecutive measurements of the process's CPU time.
#[derive(Debug)]
struct Span {
    time: CpuTime,
    /// The total work in the interval, according to the cost model.
    units: u64,
    entering_writes: u64,
    of_clients: [u64; 3],
    samples: Vec<Sample>,
}

#[derive(Debug)]
pub(crate) struct Meter {
    /// The work, in estimated nanoseconds, that is left until the next request is sampled.
    countdown: i64,
    quantum: u64,
    /// The mean work to read, parse and answer one request, in the last measured interval.
    front_units: u64,
    /// The work of all reads and writes executed on the keyspaces, in estimated nanoseconds.
    executed_units: u64,
    /// The node's activity counters and its total work when the current measurement interval began.
    before: (Activity, u64),
    samples: Vec<Sample>,
    spans: VecDeque<Span>,
    prng: Prng,
}

impl Reader {
    #[inline]
    pub(crate) fn of(origin: Origin, is_at_primary: bool) -> Self {
        Self {
            is_local: origin == Origin::SubRequest,
            is_at_primary,
        }
    }
}

impl Units {
    fn total(self) -> u64 {
        self.replicated + self.primary
    }
}

impl Meter {
    pub(crate) fn new() -> Self {
        Self {
            countdown: 0,
            quantum: READ_UNITS,
            front_units: SOCKET_UNITS + REQUEST_UNITS,
            executed_units: 0,
            before: Default::default(),
            samples: Vec::new(),
            spans: VecDeque::new(),
            prng: Prng::new(0),
        }
    }

    /// Counts a read, or a batch of pipelined reads, that took an estimated `units` nanoseconds.
    #[inline]
    pub(crate) fn count_read(
        &mut self,
        origin: WorkOrigin<'_>,
        reader: Reader,
        spec: &Spec,
        args: Args<'_>,
        units: u64,
    ) {
        let is_burst = spec.keys == Keys::Burst;
        let reads = if is_burst {
            burst::members(args).len() as u64
        } else {
            1
        };
        let executed = units + reads * READ_UNITS;
        let all = executed + u64::from(!reader.is_local) * reads * self.front_units;
        if self.is_due(executed, all) {
            let primary = all * u64::from(reader.is_at_primary && !reader.is_local);
            let at = self.prng.below(reads.max(1)) as usize;
            match is_burst.then(|| burst::members(args).nth(at)).flatten() {
                Some(member) => {
                    self.sample(origin, keys_of(member.spec, member.args()), primary, all);
                }
                None => self.sample(origin, keys_of(spec, args), primary, all),
            }
        }
    }

    /// Counts the work of an applied command of size `bytes`. `has_sender` is true if this node also received
    /// the request, from a cluster client or another node's proxy, and so had to parse and answer it.
    #[inline]
    pub(crate) fn count_write(
        &mut self,
        origin: WorkOrigin<'_>,
        command: &Command<'_>,
        bytes: usize,
        has_sender: bool,
        units: u64,
    ) {
        let writes = command.count();
        let executed = units + writes * WRITE_UNITS + bytes as u64 * ENTRY_UNITS_PER_BYTE;
        let primary = u64::from(has_sender) * writes * self.front_units;
        let all = executed + primary;
        if self.is_due(executed, all) {
            self.sample_write(origin, command, primary, all);
        }
    }

    /// Counts the work of this shard's part of a cross-shard batch of pipelined writes. Samples one key.
    pub(crate) fn count_trial(&mut self, origin: WorkOrigin<'_>, trial: &[u8]) {
        let writes = burst::epoch::len_of_trial(trial);
        let units = writes * WRITE_UNITS + trial.len() as u64 * ENTRY_UNITS_PER_BYTE;
        if writes > 0 && self.is_due(units, units) {
            let keys = burst::epoch::keys_of_trial(trial);
            let chosen = self.prng.pick(&keys).copied();
            self.sample(origin, chosen.into_iter(), 0, units);
        }
    }

    /// Samples a write. For a batch of pipelined commands, a randomly chosen one represents all.
    #[cold]
    fn sample_write(
        &mut self,
        origin: WorkOrigin<'_>,
        command: &Command<'_>,
        primary: u64,
        all: u64,
    ) {
        if !command.is_burst() {
            return self.sample(origin, command.keys(), primary, all);
        }
        let (mut members, mut chosen) = (0, Vec::new());
        command.each_member(|keys| {
            members += 1;
            if self.prng.chance(1, members) {
                chosen = keys.take(KEYS_MAX).map(<[u8]>::to_vec).collect();
            }
        });
        self.sample(origin, chosen.iter().map(Vec::as_slice), primary, all);
    }

    #[inline]
    fn is_due(&mut self, executed_units: u64, all_units: u64) -> bool {
        self.executed_units += executed_units;
        self.countdown -= all_units as i64;
        self.countdown < 0
    }

    /// Samples one key of a request. `all` is its total work, and `primary` the part only the primary does.
    #[cold]
    fn sample<'a>(
        &mut self,
        origin: WorkOrigin<'_>,
        keys: impl Iterator<Item = &'a [u8]>,
        primary: u64,
        all: u64,
    ) {
        let (group, keyspace) = origin;
        let weight = self.countdown.unsigned_abs().div_ceil(self.quantum) * self.quantum;
        // Add jitter, or with clients that take turns, every sample could hit the same client.
        let jitter = self.prng.below(self.quantum + 1) as i64 - self.quantum as i64 / 2;
        self.countdown += weight as i64 + jitter;
        let mut names: Vec<&[u8]> = keys.take(KEYS_MAX).collect();
        let mut slots = names.iter().map(|name| keyspace.slot_of(name));
        let has_many_slots = (slots.next()).is_some_and(|first| slots.any(|slot| slot != first));
        names.retain(|name| keyspace.serves(name));
        let name = self.prng.pick(&names).copied();
        let slot = name.map(|name| keyspace.slot_of(name));
        let primary = (u128::from(weight) * u128::from(primary) / u128::from(all.max(1))) as u64;
        self.samples.push(Sample {
            group,
            slot,
            name: name.map(|name| name[..name.len().min(KEY_BYTES_MAX)].into()),
            has_many_slots,
            units: Units {
                replicated: weight - primary,
                primary,
            },
        });
        // Lower the sampling rate if samples pile up, because the load has risen or the CPU measurement that
        // normally ends a sampling interval has not come.
        if self.samples.len() > SAMPLES && self.samples.len().is_multiple_of(SAMPLES) {
            self.quantum *= 4;
        }
    }

    /// Returns the total work since the node's start, according to the cost model.
    pub(crate) fn work_units(&self, activity: &Activity) -> u64 {
        self.executed_units
            + activity.upkeep_units
            + activity.socket_reads * SOCKET_UNITS
            + activity.requests * REQUEST_UNITS
            + activity.entries * ENTRY_UNITS
            + activity.heartbeats * HEARTBEAT_UNITS
            + activity.ticks * TICK_UNITS
    }

    /// Ends the current measuring interval, in which the process has used the CPU time `time`.
    pub(crate) fn end_span(&mut self, time: CpuTime, now: Activity) {
        let units = self.work_units(&now);
        let (before, units_before) = std::mem::replace(&mut self.before, (now, units));
        let requests = now.requests - before.requests;
        let socket_reads = (now.socket_reads - before.socket_reads).min(requests);
        self.front_units = REQUEST_UNITS + SOCKET_UNITS * (socket_reads + 1) / (requests + 1);
        let samples = std::mem::take(&mut self.samples);
        let sampled: u64 = samples.iter().map(|sample| sample.units.total()).sum();
        self.quantum = (sampled / SAMPLES as u64).max(READ_UNITS);
        self.countdown = self.countdown.min(self.quantum as i64);
        self.spans.push_back(Span {
            time,
            units: units - units_before,
            entering_writes: now.entering_writes - before.entering_writes,
            of_clients: std::array::from_fn(|at| now.of_clients[at] - before.of_clients[at]),
            samples,
        });
        let newer_us = |spans: &VecDeque<Span>| -> u64 {
            spans.iter().skip(1).map(|span| span.time.elapsed_us).sum()
        };
        while newer_us(&self.spans) >= LOAD_WINDOW_MS * 1000 {
            self.spans.pop_front();
        }
    }

    /// Returns the node's recent CPU load; `None` before the first measurement. `served` tells whether a
    /// local replica still owns a slot or, given no slot, whether the replica still exists.
    pub(crate) fn load(&self, served: impl Fn(GroupId, Option<Slot>) -> bool) -> Option<NodeLoad> {
        report::load_of(&self.spans, served)
    }
}
