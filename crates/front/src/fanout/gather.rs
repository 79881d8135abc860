//! Reads whose keys lie in several slots: split into a part for each slot, and put together again.
//!
//! Reads come here only if they cannot go as a burst: after a refusal, or with thousands of keys. To show one
//! moment they take three phases: the versions of the keys, their values, and the versions again. After three
//! attempts in which a version has changed, the read goes to one shard, which borrows the keys.
//!
//! The parts are plain commands, which bursts of reads cannot replace: each follows its slot, waits for a
//! primary, and waits for locks in the order of age. Borrowing at once would need a disk with room, and would
//! lock the keys of healthy shards while one has no primary.

use std::collections::BTreeMap;

use kvorum_base::{ConnId, Slot};
use kvorum_kv::{Spec, keys_of};
use kvorum_resp::{Args, ArgsBuf, Replies};

use super::Fanout;
use crate::context::Context;
use crate::dispatch::table::{Owner, SubRequest};
use crate::limits::READ_TRIES_MAX;
use crate::merge::{merge, merge_of};
use crate::outcome::{Outcome, RequestRefusal};
use crate::request::Call;

/// The result that the parts of a split request are gathered for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Goal {
    /// A reply that is an atomic snapshot: the keys' versions are read before and after, and must match.
    Moment { tries: u8 },
    /// The current versions of the keys of a WATCH.
    Watch,
}

/// The reply to one slot's request, or the text of its error.
type Part = Result<Vec<u8>, Vec<u8>>;

/// A request that was split by slot, with its parts in flight.
#[derive(Debug)]
pub(crate) struct Gather {
    spec: &'static Spec,
    goal: Goal,
    request: ArgsBuf,
    /// For each key, the index of its part.
    part_of_key: Vec<u32>,
    requests: Vec<(Slot, ArgsBuf)>,
    /// The outcomes of the per-slot requests. Each further round of requests appends its own.
    parts: Vec<Part>,
    awaited: usize,
    bytes: usize,
}

/// The parts of a request: slot and arguments of each, and for each key the number of its part.
type Parts = (Vec<(Slot, ArgsBuf)>, Vec<u32>);

/// The unfinished requests that were split by slot, and the bytes of their buffered per-slot replies.
#[derive(Default, Debug)]
pub(crate) struct Gathers {
    open: BTreeMap<(ConnId, u32), Gather>,
    bytes: usize,
}

fn split(spec: &Spec, args: Args<'_>) -> Parts {
    let mut parts: Vec<(Slot, ArgsBuf)> = Vec::new();
    let mut numbers = BTreeMap::new();
    let mut part_of_key = Vec::new();
    for key in keys_of(spec, args) {
        let slot = kvorum_base::slot::slot_of(key);
        let number = *numbers.entry(slot).or_insert_with(|| {
            parts.push((slot, args.iter().take(1).collect()));
            parts.len() - 1
        });
        parts[number].1.push(key);
        part_of_key.push(number as u32);
    }
    (parts, part_of_key)
}

impl Gather {
    fn new(spec: &'static Spec, args: Args<'_>, goal: Goal) -> Self {
        let (requests, part_of_key) = split(spec, args);
        Self {
            spec,
            goal,
            request: args.into(),
            part_of_key,
            parts: Vec::new(),
            awaited: 0,
            requests,
            bytes: 0,
        }
    }

    /// Begins a round of one request per slot, and returns the index of its first outcome in `parts`.
    fn begin_phase(&mut self) -> usize {
        let first = self.parts.len();
        self.awaited = self.requests.len();
        self.parts.resize(first + self.awaited, Err(Vec::new()));
        first
    }

    /// Records the outcome of a part. Returns true if it was the last one awaited.
    fn note(&mut self, part: usize, outcome: &Outcome<'_>) -> bool {
        self.bytes += outcome.value().map_or(0, <[u8]>::len);
        self.parts[part] = outcome.value().map(Vec::from).map_err(Vec::from);
        self.awaited -= 1;
        self.awaited == 0
    }

    fn reply(&self, replies: &mut Replies<'_>) {
        let first = usize::from(matches!(self.goal, Goal::Moment { .. })) * self.requests.len();
        let parts = self.parts.iter().map(|part| part.as_deref());
        match parts.collect::<Result<Vec<_>, _>>() {
            Ok(done) => merge(
                merge_of(self.spec).expect("a command that can be split"),
                &done[first..][..self.requests.len()],
                self.part_of_key.iter().copied(),
                replies,
            ),
            Err(text) => replies.error_bytes(text),
        }
    }
}

impl Fanout {
    pub(crate) fn gather(&mut self, cx: &mut Context, call: &Call<'_>, goal: Goal) {
        cx.env.counters.splits += 1;
        self.send_phase(cx, call, Gather::new(call.spec, call.args, goal));
    }

    fn send_phase(&mut self, cx: &mut Context, call: &Call<'_>, mut gather: Gather) {
        let first = gather.begin_phase();
        let is_of_versions =
            matches!(gather.goal, Goal::Moment { .. }) && first != gather.requests.len();
        for (part, (slot, args)) in (first as u32..).zip(&gather.requests) {
            let argv = match is_of_versions {
                true => &args.as_args().skip(1).behind(&["KVORUM.VERSIONS"]),
                false => args,
            };
            cx.send_generated(call, argv, *slot, Owner::Part(part));
        }
        self.gathers.bytes += gather.bytes;
        self.gathers.open.insert(call.request_id.key(), gather);
    }

    /// Continues once all slots have answered: sends the next round of requests, retries, or replies.
    fn go_on_gathering(&mut self, cx: &mut Context, last: &SubRequest, gather: Gather) {
        let call = last.call(&last.args);
        let is_done = gather.parts.iter().all(Result::is_ok);
        let mut versions = gather.parts.chunks(gather.requests.len()).step_by(2);
        match (gather.goal, versions.next(), versions.next()) {
            (Goal::Moment { .. }, _, None) if is_done => self.send_phase(cx, &call, gather),
            (Goal::Moment { tries }, before, after) if is_done && before != after => {
                let call = call.with(gather.spec, &gather.request);
                match tries < READ_TRIES_MAX {
                    true => self.gather(cx, &call, Goal::Moment { tries: tries + 1 }),
                    false => cx.send(&call, gather.requests[0].0, Owner::Client),
                }
            }
            (Goal::Watch, ..) => {
                let reply = kvorum_resp::store(|replies| gather.reply(replies));
                let request = gather.request.as_args();
                cx.clients
                    .watch_answered(call.request_id, request, &Outcome::Done(&reply));
            }
            _ => cx
                .clients
                .reply(call.request_id, |replies| gather.reply(replies)),
        }
    }

    pub(crate) fn part_answered(
        &mut self,
        cx: &mut Context,
        sub_request: &SubRequest,
        part: u32,
        outcome: &Outcome<'_>,
    ) {
        let (Gathers { open, bytes }, key) = (&mut self.gathers, sub_request.request_id.key());
        let gather = open.get_mut(&key).expect("the request of a part");
        let len = outcome.value().map_or(0, <[u8]>::len);
        let has_room = cx.clients.may_gather(*bytes + len);
        let full = match cx.clients.may_gather(gather.bytes + len) {
            true => RequestRefusal::FULL.into(),
            false => RequestRefusal::NO_MEMORY.into(),
        };
        *bytes -= gather.bytes;
        if !gather.note(part as usize, if has_room { outcome } else { &full }) {
            *bytes += gather.bytes;
        } else if let Some(done) = open.remove(&key) {
            self.go_on_gathering(cx, sub_request, done);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kvorum_resp::{OutBuf, Version};

    fn request(args: &[&str]) -> ArgsBuf {
        args.iter().collect()
    }

    fn gather(argv: &[&str], answers: &[Outcome<'_>]) -> String {
        let request = request(argv);
        let args = request.as_args();
        let spec = kvorum_kv::find(args).expect("a command");
        let mut gather = Gather::new(spec, args, Goal::Watch);
        gather.begin_phase();
        for (part, outcome) in answers.iter().enumerate() {
            assert_eq!(gather.note(part, outcome), part + 1 == answers.len());
        }
        let mut out = OutBuf::new();
        gather.reply(&mut Replies::client(&mut out, Version::Resp2));
        String::from_utf8(out.to_vec()).expect("text")
    }

    fn refused(text: &str) -> Outcome<'_> {
        RequestRefusal::error(text).into()
    }

    #[test]
    fn a_request_is_split_by_slot_and_keeps_the_order_within() {
        let request = request(&["MGET", "a", "b", "{a}x", "a"]);
        let spec = kvorum_kv::find(request.as_args()).expect("MGET");
        let (parts, part_of_key) = split(spec, request.as_args());
        let argv: Vec<String> = parts.iter().map(|(_, args)| format!("{args:?}")).collect();
        assert_eq!(argv, [r#"["MGET", "a", "{a}x", "a"]"#, r#"["MGET", "b"]"#]);
        assert_eq!(part_of_key, [0, 1, 0, 0]);
    }

    #[test]
    fn values_come_in_the_order_of_the_keys() {
        let answers = [
            Outcome::Done(b"*2\r\n$1\r\n1\r\n$-1\r\n"),
            Outcome::Done(b"*1\r\n$1\r\n2\r\n"),
        ];
        assert_eq!(
            gather(&["MGET", "a", "b", "{a}x"], &answers),
            "*3\r\n$1\r\n1\r\n$1\r\n2\r\n$-1\r\n"
        );
    }

    #[test]
    fn counts_are_added() {
        let answers = [Outcome::Done(b":2\r\n"), Outcome::Done(b":1\r\n")];
        assert_eq!(gather(&["EXISTS", "a", "b", "{a}x"], &answers), ":3\r\n");
    }

    #[test]
    fn a_read_is_refused_if_one_part_is() {
        let answers = [Outcome::Done(b":1\r\n"), refused("TRYAGAIN no")];
        assert_eq!(gather(&["EXISTS", "a", "b"], &answers), "-TRYAGAIN no\r\n");
    }
}
