//! Command statistics: how often each ran, with what outcome, and how long it took.
//!
//! The core has no clock, and reading one for each command would cost more than some commands do. So the
//! shell reads it twice a turn: after polling the sockets, before it hands in their data, and after writing
//! the turn's replies. Each reading is handed in as a *moment*. A request arrives at the moment before its
//! bytes, and is answered at the moment after its reply. That is the time from socket to socket, including
//! queueing.
//!
//! A turn's completed commands are run-length encoded in *rows* of equal stamps: five hundred SETs that were
//! ready together are one row, and update the histogram once. So counting costs a command one comparison and
//! one addition.

pub(crate) mod counters;
pub(crate) mod hot;
mod latency;
pub(crate) mod pending;
mod reset;
pub(crate) mod slow;
pub(crate) mod transfer;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use kvorum_kv::command::table;
use kvorum_kv::{NodeCommand, Run, Spec};
use kvorum_resp::{Args, Outcome as ReplyKind, Reason};

use hot::HotKeys;
use pending::Pending;
use reset::Baseline;
use slow::SlowLog;

/// The most entries in the buffer of completed commands. A full buffer is flushed to the histograms early.
const ROWS_MAX: usize = 4096;

/// The most unknown error codes that are counted by name, as in Redis. Scripts can invent any code.
const CODES_MAX: usize = 128;

/// A request's identity for the statistics: its command and its arrival time.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Stamp {
    /// The arrival time in microseconds. It wraps after 71 minutes; no request takes as long.
    since_us: u32,
    /// The command's number in the table of commands; 0 for an unknown command.
    pub(crate) command: u16,
}

/// A histogram whose buckets are powers of two.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Powers {
    /// Bucket `i` counts the values in `(2^(i-1), 2^i]`. The last bucket also counts all larger values.
    pub counts: [u64; Self::BUCKETS],
    pub sum: u64,
}

impl Powers {
    /// The number of buckets. The highest bound is about 16 million: 16 seconds, if values are microseconds.
    pub const BUCKETS: usize = 25;

    pub fn note(&mut self, number: u64, times: u64) {
        let bucket = (u64::BITS - number.saturating_sub(1).leading_zeros()) as usize;
        self.counts[bucket.min(Self::BUCKETS - 1)] += times;
        self.sum += number * times;
    }

    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    pub fn add(&mut self, other: &Self) {
        for (count, more) in self.counts.iter_mut().zip(other.counts) {
            *count += more;
        }
        self.sum += other.sum;
    }

    /// Returns an upper bound on the `per_mille` quantile, which is at most twice the exact value.
    #[must_use]
    pub fn quantile(&self, per_mille: u64) -> u64 {
        let wanted = (self.count() * per_mille).div_ceil(1000).max(1);
        let mut below = 0;
        let bucket = self.counts.iter().position(|count| {
            below += count;
            below >= wanted
        });
        bucket.map_or(0, |bucket| 1 << bucket)
    }
}

/// Whether a command reads, writes, or does not use the keyspace.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub enum Class {
    Read,
    /// The command goes through the Raft log.
    Write,
    /// The command is about the connection, the server or the cluster.
    #[default]
    Other,
}

impl Class {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Other => "other",
        }
    }

    fn of(spec: &Spec) -> Self {
        match spec.run {
            Run::Read(_) | Run::Long(_) => Self::Read,
            Run::Write { .. } | Run::Node(NodeCommand::Exec) => Self::Write,
            _ => Self::Other,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct CommandStatus {
    /// The command's name in lower case; "other" for unknown commands.
    pub name: &'static str,
    pub class: Class,
    /// The number of successful calls.
    pub done: u64,
    /// The number of calls that were refused or failed, and did not take effect.
    pub refused: u64,
    /// The number of calls that ran and returned an error, such as WRONGTYPE. They count in `refused` too.
    pub failed: u64,
    /// The number of calls with the wrong argument count. They also count in `refused` of the row "other".
    pub malformed: u64,
    pub unknown: u64,
    /// The latency histogram of the successful calls, in microseconds.
    pub took_us: Powers,
}

impl CommandStatus {
    fn add(&mut self, other: &Self) {
        self.done += other.done;
        self.refused += other.refused;
        self.failed += other.failed;
        self.malformed += other.malformed;
        self.unknown += other.unknown;
        self.took_us.add(&other.took_us);
    }
}

#[derive(Default, Debug)]
pub(crate) struct Statistics {
    now_us: u32,
    /// The statistics of each command, by its number in the table of commands.
    commands: Vec<Option<Box<CommandStatus>>>,
    /// The number of error replies, by [`Reason`].
    refusals: [u64; Reason::ALL.len()],
    /// The number of error replies of [`Reason::Other`], by error code.
    codes: BTreeMap<String, u64>,
    /// The commands completed since the last clock reading, as (command and arrival time, count).
    rows: Vec<(Stamp, u64)>,
    /// The count and total latency of recent commands. See [`crate::Front::take_latency`].
    pub(crate) latency: (u64, u64),
    pub(crate) slow: SlowLog,
    pub(crate) hot: HotKeys,
    baseline: Baseline,
}

/// The point in time from which statistics are reported.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Since {
    Start,
    /// The last CONFIG RESETSTAT.
    Reset,
}

impl Statistics {
    /// Takes a reading of the monotonic clock, and records the latency of the newly completed commands.
    pub(crate) fn moment(&mut self, now_us: u32) {
        self.now_us = now_us;
        self.settle();
    }

    /// Returns the command's number and the current time, which identify a new request for the statistics.
    #[inline]
    pub(crate) fn stamp(&self, spec: &Spec) -> Stamp {
        Stamp {
            since_us: self.now_us,
            command: table::number(spec),
        }
    }

    /// Saves the arguments of a client's request for the slow log, unless it is a blocking command.
    #[inline]
    pub(crate) fn keep(&self, pending: &mut Pending, seq: u32, spec: &Spec, args: Args<'_>) {
        let waits = spec.waits.is_some() && matches!(kvorum_kv::waits_ms(spec, args), Ok(Some(_)))
            || matches!(
                spec.run,
                Run::Node(NodeCommand::Wait | NodeCommand::Waitaof)
            );
        if !waits {
            pending.push(seq, self.now_us, spec, args);
        }
    }

    /// Removes the finished requests from `pending`. Adds the slow ones to the slow log under `client`.
    pub(crate) fn log_slow(
        &mut self,
        pending: &mut Pending,
        client: (&str, &[u8]),
        is_over: impl Fn(u32) -> bool,
    ) {
        let (address, name) = client;
        pending.drain(is_over, |since_us, arguments| {
            let took_us = self.now_us.wrapping_sub(since_us);
            self.slow.maybe_note(took_us, address, name, arguments);
        });
    }

    #[inline]
    pub(crate) fn answered(&mut self, stamp: Stamp, outcome: ReplyKind) {
        if let ReplyKind::Error(reason) = outcome {
            return self.failed(stamp, reason);
        }
        match self.rows.last_mut() {
            Some((last, count)) if *last == stamp => *count += 1,
            _ => self.begin_row(stamp),
        }
    }

    fn begin_row(&mut self, stamp: Stamp) {
        if self.rows.len() >= ROWS_MAX {
            self.settle();
        }
        self.rows.push((stamp, 1));
    }

    fn failed(&mut self, stamp: Stamp, reason: Reason) {
        use Reason::{Err, ExecAbort, NoProto, Other, SessionLimit, WrongPass, WrongType};
        self.refusals[reason as usize] += 1;
        let counted = counted(&mut self.commands, stamp);
        match reason {
            Reason::Unknown => counted.unknown += 1,
            _ => counted.refused += 1,
        }
        let was_run = matches!(
            reason,
            Err | ExecAbort | NoProto | Other | SessionLimit | WrongPass | WrongType
        );
        counted.failed += u64::from(was_run);
    }

    /// Counts a request that was refused before it ran.
    pub(crate) fn refused(&mut self, stamp: Stamp, args: Args<'_>, text: &[u8]) {
        self.refusals[Reason::of(text) as usize] += 1;
        counted(&mut self.commands, stamp).refused += 1;
        if let Some(spec) = table::of_request(args).filter(|_| stamp.command == 0) {
            let stamp = self.stamp(spec);
            counted(&mut self.commands, stamp).malformed += 1;
        }
    }

    /// Counts an error whose code is not among the known ones.
    #[cold]
    pub(crate) fn note_code(&mut self, code: &str, count: u64) {
        if self.codes.len() < CODES_MAX || self.codes.contains_key(code) {
            *self.codes.entry(code.to_owned()).or_default() += count;
        }
    }

    pub(crate) fn put_errorstats(&self, text: &mut String) {
        for (code, count) in self.errors_by_code() {
            if let count @ 1.. =
                count.saturating_sub(self.baseline.errors.get(&code).copied().unwrap_or(0))
            {
                let _ = write!(text, "errorstat_{code}:count={count}\r\n");
            }
        }
    }

    fn errors_by_code(&self) -> BTreeMap<String, u64> {
        let mut all: BTreeMap<&str, u64> = self.refusals().into_iter().collect();
        for (code, count) in &self.codes {
            *all.entry(code).or_default() += count;
            *all.entry(Reason::Other.word()).or_default() -= count;
        }
        all.into_iter()
            .map(|(code, count)| (code.to_owned(), count))
            .collect()
    }

    fn settle(&mut self) {
        for (stamp, count) in self.rows.drain(..) {
            let counted = counted(&mut self.commands, stamp);
            let took_us = self.now_us.wrapping_sub(stamp.since_us);
            counted.done += count;
            counted.took_us.note(u64::from(took_us), count);
            let is_prompt = |spec: &Spec| Class::of(spec) != Class::Other && spec.waits.is_none();
            if table::numbered(stamp.command).is_some_and(is_prompt) {
                self.latency.0 += count;
                self.latency.1 = self.latency.1.saturating_add(count * u64::from(took_us));
            }
        }
    }

    pub(crate) fn errors(&self) -> u64 {
        self.refusals.iter().sum()
    }

    /// Returns the number of error replies for each error code that has occurred.
    pub(crate) fn refusals(&self) -> Vec<(&'static str, u64)> {
        let all = Reason::ALL.iter().map(|reason| reason.word());
        let all = all.zip(self.refusals);
        all.filter(|(_, count)| *count > 0).collect()
    }

    /// Returns the statistics of the commands that clients have sent, sorted by name, up to the last clock
    /// reading. Subcommands that are not about keys are added up under their command.
    pub(crate) fn commands(&self, since: Since) -> Vec<CommandStatus> {
        let mut commands = self.named_by(reported_name, since);
        commands.dedup_by(|other, sum| {
            let is_same = other.name == sum.name;
            if is_same {
                sum.add(other);
            }
            is_same
        });
        commands
    }

    /// Returns the statistics of each command and subcommand separately, labelled by `name`.
    pub(crate) fn named_by(
        &self,
        name: fn(&'static Spec) -> &'static str,
        since: Since,
    ) -> Vec<CommandStatus> {
        let mut commands = Vec::new();
        for (number, counted) in self.commands.iter().enumerate() {
            let before = self
                .baseline
                .commands
                .get(number)
                .and_then(Option::as_ref)
                .filter(|_| since == Since::Reset);
            let Some(counted) = counted.as_ref().filter(|counted| Some(*counted) != before) else {
                continue;
            };
            let spec = table::numbered(number as u16);
            let mut command = CommandStatus {
                name: spec.map_or("other", name),
                class: spec.map_or(Class::Other, Class::of),
                ..(**counted).clone()
            };
            if let Some(before) = before {
                command.subtract(before);
            }
            commands.push(command);
        }
        commands.sort_by_key(|command| command.name);
        commands
    }
}

/// Returns the name under which metrics and INFO report a command.
fn reported_name(spec: &'static Spec) -> &'static str {
    match spec.name.split_once('|') {
        Some((command, _)) if !spec.is_of_shards() => command,
        _ => spec.name,
    }
}

fn counted(commands: &mut Vec<Option<Box<CommandStatus>>>, stamp: Stamp) -> &mut CommandStatus {
    commands.resize(table::NUMBERS, None);
    commands[usize::from(stamp.command)].get_or_insert_default()
}

pub(crate) fn put_commandstats(commands: &[CommandStatus], text: &mut String) {
    for command in commands {
        let calls = command.done + command.failed + command.unknown;
        let took_us = command.took_us.sum;
        let _ = write!(
            text,
            "cmdstat_{}:calls={calls},usec={took_us},usec_per_call={:.2},rejected_calls={},\
             failed_calls={}\r\n",
            command.name,
            took_us as f64 / calls.max(1) as f64,
            command.refused - command.failed + command.malformed,
            command.failed + command.unknown
        );
    }
}

pub(crate) fn put_latencystats(commands: &[CommandStatus], text: &mut String) {
    for command in commands.iter().filter(|command| command.done > 0) {
        let [p50, p99, p999] = [500, 990, 999].map(|part| command.took_us.quantile(part));
        let _ = write!(
            text,
            "latency_percentiles_usec_{}:p50={p50}.000,p99={p99}.000,p99.9={p999}.000\r\n",
            command.name
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(name: &str) -> &'static Spec {
        table::lookup(name.as_bytes()).expect("a command")
    }

    #[test]
    fn a_command_takes_from_the_moment_before_it_to_the_one_behind_its_reply() {
        let mut statistics = Statistics::default();
        // This latency spans a wrap of the 32-bit clock.
        statistics.moment(u32::MAX - 9);
        let (get, set) = (statistics.stamp(spec("GET")), statistics.stamp(spec("set")));
        for _ in 0..3 {
            statistics.answered(get, ReplyKind::Value);
        }
        statistics.moment(90);
        statistics.answered(set, ReplyKind::Value);
        statistics.answered(set, ReplyKind::Error(Reason::Unknown));
        statistics.answered(get, ReplyKind::Error(Reason::Moved));
        statistics.moment(1990);
        let [get, set] = &statistics.commands(Since::Start)[..] else {
            panic!("two commands");
        };
        assert_eq!((get.name, get.class), ("get", Class::Read));
        assert_eq!((get.done, get.refused, get.unknown), (3, 1, 0));
        assert_eq!((get.took_us.counts[7], get.took_us.sum), (3, 300));
        assert_eq!((set.done, set.refused, set.unknown), (1, 0, 1));
        assert_eq!((set.took_us.counts[11], set.took_us.sum), (1, 2000));
        assert_eq!(statistics.refusals(), [("MOVED", 1), ("UNKNOWN", 1)]);
        assert_eq!(statistics.errors(), 2);
    }

    #[test]
    fn without_moments_nothing_piles_up() {
        let mut statistics = Statistics::default();
        let stamps = [statistics.stamp(spec("get")), statistics.stamp(spec("set"))];
        for number in 0..3 * ROWS_MAX {
            statistics.answered(stamps[number % 2], ReplyKind::Value);
        }
        assert!(statistics.rows.len() <= ROWS_MAX);
    }

    #[test]
    fn places_are_powers_of_two_and_quantiles_their_ends() {
        let mut powers = Powers::default();
        for (number, bucket) in [
            (0, 0),
            (1, 0),
            (2, 1),
            (3, 2),
            (4, 2),
            (5, 3),
            (u32::MAX, 24),
        ] {
            let before = powers.counts[bucket];
            powers.note(u64::from(number), 1);
            assert_eq!(powers.counts[bucket], before + 1, "{number}");
        }
        let mut powers = Powers::default();
        powers.note(100, 990);
        powers.note(5000, 10);
        assert_eq!(
            [500, 990, 999].map(|part| powers.quantile(part)),
            [128, 128, 8192]
        );
        assert_eq!(Powers::default().quantile(500), 0);
    }
}
