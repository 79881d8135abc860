//! SLOWLOG and LATENCY: what took long, in the form that Redis tools read.
//!
//! The list has one entry for all requests of a command that came together and were answered together:
//! under load one stop of the disk makes hundreds of them slow at once. Their arguments were not kept; an
//! entry names the command, and says how many there were in the way in which Redis shortens long requests.
//!
//! Redis watches events (forks, slow commands) if it is told to, and otherwise has none to tell. So has
//! this, always: the histograms say more.

use std::collections::VecDeque;

use kvorum_base::UnixMillis;
use kvorum_kv::command::spec::Flags;
use kvorum_kv::command::table;
use kvorum_kv::{SlowCommand, printed, wrong_subcommand};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use super::{Powers, Statistics, reported_name};

/// What takes as long is slow; as Redis has it, unless told otherwise.
pub(crate) const SLOW_US: u32 = 10_000;
/// Entries that are kept.
pub(crate) const ENTRIES_MAX: usize = 128;
/// Entries that SLOWLOG GET gives, if not said otherwise.
const ENTRIES_GIVEN: i64 = 10;

const DOCTOR: &str = "kvorum does not monitor latency events. For the latency of each command, see \
     LATENCY HISTOGRAM, INFO latencystats or the Prometheus metrics. For slow commands, see \
     SLOWLOG.\n";

/// Requests that took long, and were alike.
#[derive(Clone, Copy, Debug)]
struct Entry {
    id: u64,
    when: UnixMillis,
    took_us: u32,
    command: u16,
    count: u64,
}

/// The newest of them.
#[derive(Default, Debug)]
pub(crate) struct SlowLog {
    pub(crate) now: UnixMillis,
    /// What CONFIG SET has given in place of the two constants.
    pub(crate) slow_us: Option<u64>,
    pub(crate) entries_max: Option<usize>,
    entries: VecDeque<Entry>,
    next: u64,
}

impl SlowLog {
    /// So many requests of a command took so long.
    pub(crate) fn note(&mut self, command: u16, took_us: u32, count: u64) {
        let skips = |spec: &kvorum_kv::Spec| spec.flags.has(Flags::SKIP_SLOWLOG);
        if u64::from(took_us) < self.slow_us.unwrap_or(SLOW_US.into())
            || table::numbered(command).is_some_and(skips)
        {
            return;
        }
        self.entries.push_front(Entry {
            id: self.next,
            when: self.now,
            took_us,
            command,
            count,
        });
        self.entries
            .truncate(self.entries_max.unwrap_or(ENTRIES_MAX));
        self.next += 1;
    }
}

impl Entry {
    fn reply(&self, replies: &mut Replies<'_>) {
        replies.array(6);
        replies.integer(self.id as i64);
        replies.integer((self.when.get() / 1000) as i64);
        replies.integer(i64::from(self.took_us));
        let name = table::numbered(self.command).map_or("other", reported_name);
        replies.array(if self.count > 1 { 2 } else { 1 });
        replies.bulk(name.as_bytes());
        if self.count > 1 {
            replies.bulk(format!("... ({} more requests)", self.count - 1).as_bytes());
        }
        // Whose they were is not kept.
        replies.texts(&["", ""]);
    }
}

impl Statistics {
    /// Answers one of these commands.
    pub(crate) fn answer(
        &mut self,
        command: SlowCommand,
        args: Args<'_>,
        replies: &mut Replies<'_>,
    ) {
        use SlowCommand as Is;
        match command {
            Is::SlowlogGet => slowlog_get(&self.slow, args, replies),
            Is::SlowlogLen => replies.integer(self.slow.entries.len() as i64),
            Is::SlowlogReset => {
                self.slow.entries.clear();
                replies.ok();
            }
            Is::LatencyHistogram => histogram(self, args, replies),
            Is::LatencyLatest | Is::LatencyHistory => replies.array(0),
            Is::LatencyReset => replies.integer(0),
            Is::LatencyGraph => {
                let event = printed(args.get(2));
                replies
                    .error_bytes(&[b"ERR No samples available for event '", event, b"'"].concat());
            }
            Is::LatencyDoctor => replies.verbatim("txt", DOCTOR),
        }
    }
}

fn slowlog_get(slow: &SlowLog, args: Args<'_>, replies: &mut Replies<'_>) {
    let count = match args.len() {
        2 => Some(ENTRIES_GIVEN),
        3 => parse_integer(args.get(2)).filter(|count| *count >= -1),
        _ => return wrong_subcommand(args).reply(replies),
    };
    let Some(count) = count else {
        return replies.error("ERR count should be greater than or equal to -1");
    };
    let wanted = usize::try_from(count).unwrap_or(usize::MAX);
    let given = wanted.min(slow.entries.len());
    replies.array(given);
    for entry in slow.entries.iter().take(given) {
        entry.reply(replies);
    }
}

/// LATENCY HISTOGRAM: of all commands, or of those named.
fn histogram(statistics: &Statistics, args: Args<'_>, replies: &mut Replies<'_>) {
    let wanted = |name: &str| {
        let mut names = args.iter().skip(2);
        let command = name.split('|').next().unwrap_or(name);
        let is = |wanted: &[u8], name: &str| wanted.eq_ignore_ascii_case(name.as_bytes());
        args.len() == 2 || names.any(|wanted| is(wanted, name) || is(wanted, command))
    };
    let mut commands = statistics.named_by(|spec| spec.name);
    commands.retain(|command| command.done > 0 && wanted(command.name));
    replies.map(commands.len());
    for command in &commands {
        replies.bulk(command.name.as_bytes());
        replies.map(2);
        replies.bulk(b"calls");
        replies.integer(command.done as i64);
        replies.bulk(b"histogram_usec");
        cumulated(&command.took_us, replies);
    }
}

/// Bounds, and how many were not above them; where nothing is added the bound is left out.
fn cumulated(powers: &Powers, replies: &mut Replies<'_>) {
    let places = powers.counts.into_iter().enumerate();
    let filled: Vec<_> = places.filter(|(_, count)| *count > 0).collect();
    replies.map(filled.len());
    let mut below = 0;
    for (place, count) in filled {
        below += count;
        replies.integer(1 << place);
        replies.integer(below as i64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kvorum_resp::{ArgsBuf, OutBuf, Outcome as ReplyKind, Version};

    fn ask(statistics: &mut Statistics, words: &[&str]) -> String {
        let request: ArgsBuf = words.iter().collect();
        let args = request.as_args();
        let spec = kvorum_kv::find(args).expect("a command");
        let kvorum_kv::Run::Node(kvorum_kv::NodeCommand::Slow(command)) = spec.run else {
            panic!("{words:?} is not for the client layer");
        };
        let mut out = OutBuf::new();
        let mut replies = Replies::client(&mut out, Version::Resp2);
        statistics.answer(command, args, &mut replies);
        assert!(replies.is_whole(), "{words:?}");
        String::from_utf8(out.to_vec()).expect("text")
    }

    fn slow() -> Statistics {
        let mut statistics = Statistics::default();
        statistics.slow.now = UnixMillis(1_700_000_000_123);
        let (get, set) = (table::lookup(b"get"), table::lookup(b"set"));
        let get = statistics.stamp(get.expect("GET"));
        let set = statistics.stamp(set.expect("SET"));
        statistics.answered(get, ReplyKind::Value);
        statistics.moment(9_999);
        for _ in 0..3 {
            statistics.answered(set, ReplyKind::Value);
        }
        statistics.moment(20_000);
        statistics
    }

    #[test]
    fn what_took_long_is_listed_once_for_all_that_were_alike() {
        let mut statistics = slow();
        assert_eq!(
            ask(&mut statistics, &["SLOWLOG", "GET"]),
            "*1\r\n*6\r\n:0\r\n:1700000000\r\n:20000\r\n*2\r\n$3\r\nset\r\n$21\r\n\
             ... (2 more requests)\r\n$0\r\n\r\n$0\r\n\r\n"
        );
        assert_eq!(ask(&mut statistics, &["SLOWLOG", "GET", "0"]), "*0\r\n");
        assert!(ask(&mut statistics, &["slowlog", "get", "-2"]).starts_with("-ERR count should"));
        assert_eq!(ask(&mut statistics, &["SLOWLOG", "LEN"]), ":1\r\n");
        assert_eq!(ask(&mut statistics, &["SLOWLOG", "RESET"]), "+OK\r\n");
        assert_eq!(ask(&mut statistics, &["SLOWLOG", "LEN"]), ":0\r\n");
        for number in 0..2 * ENTRIES_MAX as u64 {
            statistics.slow.note(1, SLOW_US, number);
        }
        assert_eq!(
            ask(&mut statistics, &["SLOWLOG", "LEN"]),
            format!(":{ENTRIES_MAX}\r\n")
        );
    }

    #[test]
    fn subcommands_have_histograms_of_their_own_and_one_metric() {
        let mut statistics = Statistics::default();
        let client = table::lookup(b"client").expect("CLIENT");
        for name in [b"info", b"list"] {
            let stamp =
                statistics.stamp(table::lookup_subcommand(client, name).expect("a subcommand"));
            statistics.answered(stamp, ReplyKind::Value);
        }
        statistics.moment(1);
        let both = ask(&mut statistics, &["LATENCY", "HISTOGRAM", "CLIENT"]);
        assert!(both.starts_with("*4\r\n$11\r\nclient|info") && both.contains("client|list"));
        let one = ask(&mut statistics, &["LATENCY", "HISTOGRAM", "client|list"]);
        assert!(one.starts_with("*2\r\n$11\r\nclient|list"));
        let counted: Vec<_> = statistics
            .commands()
            .iter()
            .map(|one| (one.name, one.done))
            .collect();
        assert_eq!(counted, [("client", 2)]);
    }

    #[test]
    fn latencies_are_told_by_command() {
        let mut statistics = slow();
        assert_eq!(
            ask(&mut statistics, &["LATENCY", "HISTOGRAM", "SET", "nosuch"]),
            "*2\r\n$3\r\nset\r\n*4\r\n$5\r\ncalls\r\n:3\r\n$14\r\nhistogram_usec\r\n\
             *2\r\n:32768\r\n:3\r\n"
        );
        assert!(ask(&mut statistics, &["LATENCY", "HISTOGRAM"]).starts_with("*4\r\n$3\r\nget"));
        assert_eq!(ask(&mut statistics, &["LATENCY", "LATEST"]), "*0\r\n");
        let graph = ask(&mut statistics, &["LATENCY", "GRAPH", "fork"]);
        assert_eq!(graph, "-ERR No samples available for event 'fork'\r\n");
    }
}
