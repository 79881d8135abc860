//! LATENCY: how long commands take, in the form that Redis tools read.
//!
//! Redis records latency events (forks, slow commands) only if that is configured, and otherwise reports
//! none. kvorum never reports any, since the histograms say more.

use kvorum_kv::{LatencyCommand, printed};
use kvorum_resp::{Args, Replies};

use super::{Powers, Since, Statistics};

const DOCTOR: &str = "kvorum does not monitor latency events. For the latency of each command, see \
     LATENCY HISTOGRAM, INFO latencystats or the Prometheus metrics. For slow commands, see \
     SLOWLOG.\n";

impl Statistics {
    pub(crate) fn answer(
        &self,
        command: LatencyCommand,
        args: Args<'_>,
        replies: &mut Replies<'_>,
    ) {
        use LatencyCommand as Is;
        match command {
            Is::Histogram => histogram(self, args, replies),
            Is::Latest | Is::History => replies.array(0),
            Is::Reset => replies.integer(0),
            Is::Graph => {
                let event = printed(args.get(2));
                replies
                    .error_bytes(&[b"ERR No samples available for event '", event, b"'"].concat());
            }
            Is::Doctor => replies.verbatim("txt", DOCTOR),
        }
    }
}

/// Answers LATENCY HISTOGRAM, for all commands or for the named ones.
fn histogram(statistics: &Statistics, args: Args<'_>, replies: &mut Replies<'_>) {
    let wanted = |name: &str| {
        let mut names = args.iter().skip(2);
        let command = name.split('|').next().unwrap_or(name);
        let is = |wanted: &[u8], name: &str| wanted.eq_ignore_ascii_case(name.as_bytes());
        args.len() == 2 || names.any(|wanted| is(wanted, name) || is(wanted, command))
    };
    let mut commands = statistics.named_by(|spec| spec.name, Since::Reset);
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

/// Writes a cumulative histogram: each bound with the count of values up to it. Empty buckets are omitted.
fn cumulated(powers: &Powers, replies: &mut Replies<'_>) {
    let buckets = powers.counts.into_iter().enumerate();
    let filled: Vec<_> = buckets.filter(|(_, count)| *count > 0).collect();
    replies.map(filled.len());
    let mut below = 0;
    for (bucket, count) in filled {
        below += count;
        replies.integer(1 << bucket);
        replies.integer(below as i64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kvorum_kv::command::table;
    use kvorum_resp::{ArgsBuf, OutBuf, Outcome as ReplyKind, Version};

    fn ask(statistics: &mut Statistics, argv: &[&str]) -> String {
        let request: ArgsBuf = argv.iter().collect();
        let args = request.as_args();
        let spec = kvorum_kv::find(args).expect("a command");
        let kvorum_kv::Run::Node(kvorum_kv::NodeCommand::Latency(command)) = spec.run else {
            panic!("{argv:?} is not for the client layer");
        };
        let mut out = OutBuf::new();
        let mut replies = Replies::client(&mut out, Version::Resp2);
        statistics.answer(command, args, &mut replies);
        assert!(replies.is_whole(), "{argv:?}");
        String::from_utf8(out.to_vec()).expect("text")
    }

    fn slow() -> Statistics {
        let mut statistics = Statistics::default();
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
            .commands(Since::Start)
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
