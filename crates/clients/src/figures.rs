//! What is counted of commands: how often, with what outcome, and how long they took.
//!
//! A core has no clock, and to look at one for each command would cost more than some commands do. So the
//! shell looks twice a turn, however much is in it: when a wait for sockets is over, before it hands in what
//! they delivered, and when the replies of the turn are written. Each look is handed in as a *moment*. A
//! request has come at the moment before its bytes, and is answered at the one behind its reply: that is
//! the time from socket to socket, waiting for its turn included.
//!
//! What was done in a turn is gathered in rows of equal stamps, one after the other: a turn of five hundred
//! SETs that were ready together is one row, and goes into the histogram as one. So counting costs a
//! command one comparison and one addition.

use std::fmt::Write as _;

use kvorum_base::UnixMillis;
use kvorum_kv::command::table::{self, NUMBERS};
use kvorum_kv::{NodeCommand, Run, Spec};
use kvorum_resp::{Outcome, Reason};

use crate::slow::SlowLog;

/// Bytes as people read them, in Redis' way.
#[must_use]
pub fn human(bytes: u64) -> String {
    const UNITS: [char; 5] = ['K', 'M', 'G', 'T', 'P'];
    if bytes < 1024 {
        return format!("{bytes}B");
    }
    let mut size = bytes as f64 / 1024.0;
    let mut unit = 0;
    while size >= 1024.0 && unit + 1 < UNITS.len() {
        size /= 1024.0;
        unit += 1;
    }
    format!("{size:.2}{}", UNITS[unit])
}

/// Rows of a turn that are kept. More are put into the histograms before the turn is over.
const ROWS_MAX: usize = 4096;

/// What a request is counted as: which command it is, and when it came.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Stamp {
    /// In microseconds. Wraps after 71 minutes; no request takes as long.
    since_us: u32,
    /// Its number in the table of commands; 0 for what is no command.
    command: u16,
}

/// How often numbers were how large, by powers of two.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Powers {
    /// The number at place `i` is of those that were at most `2^i` and more than half of that; the last
    /// place has all that were larger, too.
    pub counts: [u64; Self::PLACES],
    /// All of them added.
    pub sum: u64,
}

impl Powers {
    /// Up to 16 million: 16 seconds in microseconds.
    pub const PLACES: usize = 25;

    /// Notes a number that came so often.
    pub fn note(&mut self, number: u64, times: u64) {
        let place = (u64::BITS - number.saturating_sub(1).leading_zeros()) as usize;
        self.counts[place.min(Self::PLACES - 1)] += times;
        self.sum += number * times;
    }

    /// How many were noted.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Adds what another has.
    pub fn add(&mut self, other: &Self) {
        for (count, more) in self.counts.iter_mut().zip(other.counts) {
            *count += more;
        }
        self.sum += other.sum;
    }

    /// A number that is not exceeded by so many of a thousand; at most twice the least such.
    #[must_use]
    pub fn quantile(&self, per_mille: u64) -> u64 {
        let wanted = (self.count() * per_mille).div_ceil(1000).max(1);
        let mut below = 0;
        let place = self.counts.iter().position(|count| {
            below += count;
            below >= wanted
        });
        place.map_or(0, |place| 1 << place)
    }
}

/// What a command does with the keyspace.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Class {
    /// It reads.
    Read,
    /// It goes through the log.
    Write,
    /// Neither: it is about the connection, the server or the cluster.
    Other,
}

impl Class {
    /// Its name.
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

#[derive(Clone, Default, Debug)]
struct Counted {
    done: u64,
    refused: u64,
    unknown: u64,
    took_us: Powers,
}

/// A command, as it was counted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommandStatus {
    /// Its name in lower case; "other" for what is no command.
    pub name: &'static str,
    /// What it does with the keyspace.
    pub class: Class,
    /// How often it was done.
    pub done: u64,
    /// How often it was refused: it did not happen.
    pub refused: u64,
    /// How often nobody knew whether it had happened.
    pub unknown: u64,
    /// How long it took where it was done, in microseconds.
    pub took_us: Powers,
}

/// All that is counted of commands.
#[derive(Debug)]
pub struct Figures {
    now_us: u32,
    /// By number.
    commands: Vec<Option<Box<Counted>>>,
    /// By [`Reason`].
    refusals: [u64; Reason::ALL.len()],
    /// What was done since the last moment: stamps that follow each other, and how often each came.
    rows: Vec<(Stamp, u64)>,
    /// What took long.
    pub(crate) slow: SlowLog,
}

impl Default for Figures {
    fn default() -> Self {
        Self {
            now_us: 0,
            commands: vec![None; NUMBERS],
            refusals: [0; Reason::ALL.len()],
            rows: Vec::new(),
            slow: SlowLog::default(),
        }
    }
}

impl Figures {
    /// So late it is: behind the replies of a turn, or before what sockets have delivered.
    pub fn moment(&mut self, now_us: u32) {
        self.now_us = now_us;
        self.settle();
    }

    /// What the wall clock says, for the list of what took long.
    pub fn wall(&mut self, now: UnixMillis) {
        self.slow.now = now;
    }

    /// What a request of this command is counted as that comes now.
    #[inline]
    #[must_use]
    pub fn stamp(&self, spec: &Spec) -> Stamp {
        Stamp {
            since_us: self.now_us,
            command: table::number(spec),
        }
    }

    /// The same for what is no command.
    #[must_use]
    pub fn stamp_of_nothing(&self) -> Stamp {
        Stamp {
            since_us: self.now_us,
            command: 0,
        }
    }

    /// A request was answered.
    #[inline]
    pub fn answered(&mut self, stamp: Stamp, outcome: Outcome) {
        if let Outcome::Error(reason) = outcome {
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
        self.refusals[reason as usize] += 1;
        let counted = counted(&mut self.commands, stamp);
        match reason {
            Reason::Unknown => counted.unknown += 1,
            _ => counted.refused += 1,
        }
    }

    fn settle(&mut self) {
        for (stamp, count) in self.rows.drain(..) {
            let counted = counted(&mut self.commands, stamp);
            let took_us = self.now_us.wrapping_sub(stamp.since_us);
            counted.done += count;
            counted.took_us.note(u64::from(took_us), count);
            self.slow.note(stamp.command, took_us, count);
        }
    }

    /// Error replies since the start.
    #[must_use]
    pub fn errors(&self) -> u64 {
        self.refusals.iter().sum()
    }

    /// Error replies by their first word, where there were any.
    #[must_use]
    pub fn refusals(&self) -> Vec<(&'static str, u64)> {
        let all = Reason::ALL.iter().map(|reason| reason.word());
        let all = all.zip(self.refusals);
        all.filter(|(_, count)| *count > 0).collect()
    }

    /// The commands that were asked for, in the order of their names. What was done in the turn that is not
    /// over is not among it. Subcommands that are not about keys are added up under their command.
    #[must_use]
    pub fn commands(&self) -> Vec<CommandStatus> {
        let mut commands = self.named_by(reported_name);
        commands.dedup_by(|other, sum| {
            let is_same = other.name == sum.name;
            if is_same {
                sum.done += other.done;
                sum.refused += other.refused;
                sum.unknown += other.unknown;
                sum.took_us.add(&other.took_us);
            }
            is_same
        });
        commands
    }

    /// The same with each subcommand by itself.
    pub(crate) fn named_by(&self, name: fn(&'static Spec) -> &'static str) -> Vec<CommandStatus> {
        let counted = (self.commands.iter().enumerate())
            .filter_map(|(number, counted)| Some((number as u16, counted.as_deref()?)));
        let mut commands: Vec<CommandStatus> = counted
            .map(|(number, counted)| {
                let spec = table::numbered(number);
                CommandStatus {
                    name: spec.map_or("other", name),
                    class: spec.map_or(Class::Other, Class::of),
                    done: counted.done,
                    refused: counted.refused,
                    unknown: counted.unknown,
                    took_us: counted.took_us.clone(),
                }
            })
            .collect();
        commands.sort_by_key(|command| command.name);
        commands
    }
}

/// The name under which metrics, INFO and SLOWLOG report a command.
pub(crate) fn reported_name(spec: &'static Spec) -> &'static str {
    match spec.name.split_once('|') {
        Some((command, _)) if !spec.is_of_shards() => command,
        _ => spec.name,
    }
}

fn counted(commands: &mut [Option<Box<Counted>>], stamp: Stamp) -> &mut Counted {
    commands[usize::from(stamp.command)].get_or_insert_default()
}

/// The lines of INFO's section "commandstats".
pub fn put_commandstats(commands: &[CommandStatus], text: &mut String) {
    text.push_str("# Commandstats\r\n");
    for command in commands {
        let calls = command.done + command.unknown;
        let took_us = command.took_us.sum;
        let _ = write!(
            text,
            "cmdstat_{}:calls={calls},usec={took_us},usec_per_call={:.2},rejected_calls={},\
             failed_calls={}\r\n",
            command.name,
            took_us as f64 / calls.max(1) as f64,
            command.refused,
            command.unknown
        );
    }
}

/// The lines of INFO's section "latencystats".
pub fn put_latencystats(commands: &[CommandStatus], text: &mut String) {
    text.push_str("# Latencystats\r\n");
    for command in commands.iter().filter(|command| command.done > 0) {
        let [p50, p99, p999] = [500, 990, 999].map(|part| command.took_us.quantile(part));
        let _ = write!(
            text,
            "latency_percentiles_usec_{}:p50={p50}.000,p99={p99}.000,p99.9={p999}.000\r\n",
            command.name
        );
    }
}

/// The lines of INFO's section "errorstats".
pub fn put_errorstats(refusals: &[(&'static str, u64)], text: &mut String) {
    text.push_str("# Errorstats\r\n");
    for (reason, count) in refusals {
        let _ = write!(text, "errorstat_{reason}:count={count}\r\n");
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
        let mut figures = Figures::default();
        // Across the wrap of the clock.
        figures.moment(u32::MAX - 9);
        let (get, set) = (figures.stamp(spec("GET")), figures.stamp(spec("set")));
        for _ in 0..3 {
            figures.answered(get, Outcome::Value);
        }
        figures.moment(90);
        figures.answered(set, Outcome::Value);
        figures.answered(set, Outcome::Error(Reason::Unknown));
        figures.answered(get, Outcome::Error(Reason::Moved));
        figures.moment(1990);
        let [get, set] = &figures.commands()[..] else {
            panic!("two commands");
        };
        assert_eq!((get.name, get.class), ("get", Class::Read));
        assert_eq!((get.done, get.refused, get.unknown), (3, 1, 0));
        assert_eq!((get.took_us.counts[7], get.took_us.sum), (3, 300));
        assert_eq!((set.done, set.refused, set.unknown), (1, 0, 1));
        assert_eq!((set.took_us.counts[11], set.took_us.sum), (1, 2000));
        assert_eq!(figures.refusals(), [("MOVED", 1), ("UNKNOWN", 1)]);
        assert_eq!(figures.errors(), 2);
    }

    #[test]
    fn without_moments_nothing_piles_up() {
        let mut figures = Figures::default();
        let stamps = [figures.stamp(spec("get")), figures.stamp(spec("set"))];
        for number in 0..3 * ROWS_MAX {
            figures.answered(stamps[number % 2], Outcome::Value);
        }
        assert!(figures.rows.len() <= ROWS_MAX);
    }

    #[test]
    fn places_are_powers_of_two_and_quantiles_their_ends() {
        let mut powers = Powers::default();
        for (number, place) in [
            (0, 0),
            (1, 0),
            (2, 1),
            (3, 2),
            (4, 2),
            (5, 3),
            (u32::MAX, 24),
        ] {
            let before = powers.counts[place];
            powers.note(u64::from(number), 1);
            assert_eq!(powers.counts[place], before + 1, "{number}");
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
