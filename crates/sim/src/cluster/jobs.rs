//! The requests of batch jobs over the keyspace: snapshots that survive a failover, and fenced writers.
//!
//! - A *view* is a named snapshot of all slots, taken by as many commands as it takes to cover each slot
//!   once. It contains all earlier writes and no later ones. Every node that serves it returns the same data,
//!   despite elections, restarts and slot moves.
//! - A *writer* is replaced by another in the middle of its work. Once the fencing token is raised on all
//!   slots, none of the old writer's writes may be applied, even those already in flight, and none of the new
//!   writer's may be fenced off.

use std::rc::Rc;

use kvorum_base::slot::slot_of;
use kvorum_base::{Slot, SlotSet};
use kvorum_front::PortMode;

use super::client::Answer;
use super::coverage::Mark;
use super::options::Danger;
use super::reply::Reply;
use super::workload::{Worker, request};
use crate::checkers::time::WALL_START_MS;
use crate::world::ms;

/// The most requests that a client sends to run one command on all slots.
const ASKS_MAX: u64 = 60;

/// For each shard that answered a cluster-wide command: the index of the request, and the shard's slots.
type Parts = Vec<(u64, SlotSet)>;

/// Parses a shard's reply into the slots that it covers and its result; `None` for any other reply.
pub(super) fn covered(reply: &Reply) -> Option<(SlotSet, &Reply)> {
    let Reply::Array(parts) = reply else {
        return None;
    };
    let ([Reply::Array(runs), result] | [Reply::Array(runs), Reply::Int(_), result]) = &parts[..]
    else {
        return None;
    };
    let run = |run: &Reply| match run {
        Reply::Array(ends) => match ends[..] {
            [Reply::Int(first), Reply::Int(last)] => Some((first as u16, last as u16)),
            _ => None,
        },
        _ => None,
    };
    let runs = runs.iter().map(run).collect::<Option<Vec<_>>>()?;
    Some((SlotSet::of_runs(runs), result))
}

impl Worker {
    /// Connects to a random node, since routers do not support `KVORUM.VIEW` and `KVORUM.FENCE`.
    fn go_to_any_node(&self, mode: PortMode) {
        let nodes = self.client.cluster.options.nodes as u64;
        let node = self.client.below(nodes) as usize;
        self.client.go_to(node, mode);
    }

    /// Runs a command on every shard, by resending it with the slots that no shard has answered for yet.
    /// `args` builds the arguments of the nth request. Returns `None` if some slots get no answer.
    async fn cover(&mut self, args: impl Fn(u64) -> Vec<String>) -> Option<Parts> {
        let cluster = Rc::clone(&self.client.cluster);
        let (mut left, mut parts) = (SlotSet::all(), Parts::new());
        for number in 0..ASKS_MAX {
            if self.client.is_routed() {
                self.go_to_any_node(PortMode::Primary);
            }
            let mut args = args(number);
            let runs = left.runs().flat_map(|(first, last)| [first, last]);
            args.extend(runs.map(|slot| slot.to_string()));
            let args: Vec<&str> = args.iter().map(String::as_str).collect();
            let answer = self.client.ask(&[request(&args)]).await.remove(0);
            cluster.trace(|| {
                let client = self.client.number;
                format!("client {client}: {:?} -> {answer:.200?}", &args[..4])
            });
            match answer {
                Answer::Done(reply) => {
                    // The reply may be an error, if the shard already keeps too many snapshots.
                    let (slots, _) = covered(&reply)?;
                    left.remove_all(&slots);
                    parts.push((number, slots));
                    if left.is_empty() {
                        return Some(parts);
                    }
                }
                Answer::Refused | Answer::Unknown => {
                    cluster.world.sleep(ms(self.client.below(100))).await;
                }
            }
        }
        None
    }

    async fn is_done(&self, args: &[&str]) -> bool {
        let answer = self.client.ask(&[request(args)]).await.remove(0);
        matches!(answer, Answer::Done(Reply::Simple(_) | Reply::Int(_)))
    }

    /// Takes a named snapshot of all slots (`KVORUM.VIEW`), and checks that it reads alike on random nodes.
    pub(super) async fn pinned_view(&mut self) {
        let cluster = Rc::clone(&self.client.cluster);
        let tag = self.unique();
        let key = |when: &str| format!("p{{{tag}}}{when}");
        let (before, after) = (key("before"), key("after"));
        if !self.is_done(&["SET", &before, &tag]).await {
            return;
        }
        let pin = |number: u64| {
            ["KVORUM.VIEW", "PIN", &format!("{tag}:{number}"), "20"]
                .map(str::to_owned)
                .to_vec()
        };
        let Some(parts) = self.cover(pin).await else {
            return;
        };
        self.is_done(&["SET", &after, &tag]).await;
        self.is_done(&["DEL", &before]).await;
        let slot = slot_of(tag.as_bytes());
        let part = parts.iter().find(|(_, slots)| slots.contains(slot));
        let (number, _) = part.expect("all slots are covered");
        let name = format!("{tag}:{number}");
        let shown = Reply::Array(vec![
            Reply::Bulk(Some(Rc::from(&b"0"[..]))),
            Reply::Array(
                [before.as_bytes(), b"string", tag.as_bytes()]
                    .map(|text| Reply::Bulk(Some(text.into())))
                    .to_vec(),
            ),
        ]);
        let mut first = None;
        for _ in 0..2 + self.client.below(8) {
            cluster.world.sleep(ms(self.client.below(2_500))).await;
            if cluster.is_closing.get() {
                return;
            }
            let mode = match self.client.chance(500) {
                true => PortMode::Primary,
                false => PortMode::Replica,
            };
            self.go_to_any_node(mode);
            if let Some(page) = self.page(&name, slot, &format!("p{{{tag}}}*")).await
                && page != shown
            {
                let text = format!("view {name} shows {page:?} and not {before} alone");
                return cluster.fail("views", text);
            }
            // Also check that the snapshot's first page of all keys is the same on every read.
            if let Some(page) = self.page(&name, Slot(0), "*").await {
                let known = first.get_or_insert_with(|| page.clone());
                if *known != page {
                    let text = format!("view {name} shows {page:?} after it showed {known:?}");
                    return cluster.fail("views", text);
                }
            }
        }
        for (number, _) in parts {
            let name = format!("{tag}:{number}");
            self.is_done(&["KVORUM.VIEW", "DROP", &name]).await;
        }
    }

    /// Reads one page of the keys in the named snapshot `view` that match `pattern`: those in `slot` or, for
    /// the pattern `*`, those from `slot` on. Returns `None` on failure.
    async fn page(&self, view: &str, slot: Slot, pattern: &str) -> Option<Reply> {
        let cluster = &self.client.cluster;
        let first = slot.to_string();
        let (last, count) = match pattern {
            "*" => ("16383", "30"),
            _ => (&first[..], "10000"),
        };
        let args = [
            "KVORUM.VIEW",
            "READ",
            view,
            &first,
            last,
            "0",
            "MATCH",
            pattern,
            "COUNT",
            count,
        ];
        let answer = self.client.ask(&[request(&args)]).await.remove(0);
        match answer {
            Answer::Done(Reply::Error(text)) if text.starts_with("NOVIEW ") => {
                cluster.hit(Mark::ViewsElsewhere);
                None
            }
            // The client has reconnected to a router, which does not support `KVORUM.VIEW`.
            Answer::Done(Reply::Error(text)) if text.starts_with("ERR views are an affair") => None,
            Answer::Done(reply) => {
                cluster.hit(Mark::ViewsRead);
                Some(reply)
            }
            Answer::Refused | Answer::Unknown => None,
        }
    }

    /// Raises a fencing token, and checks that writes with the old token are refused from then on.
    pub(super) async fn replaced_writer(&mut self) {
        let cluster = Rc::clone(&self.client.cluster);
        let name = self.unique();
        // Let the fencing token last three days, so that few injected clock jumps make it expire.
        let end = (WALL_START_MS + 3 * 24 * 3_600_000).to_string();
        let raise = |number: &'static str| {
            let args = ["KVORUM.FENCE", "RAISE", &name, &end, number].map(str::to_owned);
            move |_: u64| args.to_vec()
        };
        let keys: Vec<String> = (0..3).map(|key| format!("f{name}:{key}")).collect();
        let set = |key: &str, number: &str| {
            request(&["KVORUM.FENCEDSET", key, number, &name, &end, number])
        };
        if self.cover(raise("1")).await.is_none() {
            return;
        }
        for key in &keys {
            // Some of these writes time out, and may still arrive after the fencing token is raised.
            self.client.ask(&[set(key, "1")]).await;
        }
        if self.cover(raise("2")).await.is_none() {
            return;
        }
        for key in &keys {
            let mut is_written = false;
            for number in ["2", "1", "2"] {
                let answer = self.client.ask(&[set(key, number)]).await.remove(0);
                cluster.trace(|| format!("fence {name}: {key} by writer {number} -> {answer:?}"));
                let text = match (number, answer) {
                    ("2", Answer::Done(Reply::Simple(_))) => {
                        is_written = true;
                        continue;
                    }
                    ("1", Answer::Done(Reply::Error(text))) if text.starts_with("FENCED 2 ") => {
                        cluster.hit(Mark::WritesFenced);
                        continue;
                    }
                    (_, Answer::Refused | Answer::Unknown) => continue,
                    // The fencing token has expired early, because of an injected clock jump.
                    (_, Answer::Done(Reply::Error(text)))
                        if text.starts_with("NOFENCE ")
                            && cluster.options.has(Danger::ClockJump) =>
                    {
                        return;
                    }
                    (_, Answer::Done(reply)) => format!("writer {number} is told {reply:?}"),
                };
                return cluster.fail("fences", format!("{key}, after writer 2 took over: {text}"));
            }
            cluster.world.sleep(ms(self.client.below(300))).await;
            let read = self.client.ask(&[request(&["GET", key])]).await.remove(0);
            if let Answer::Done(Reply::Bulk(value)) = read
                && is_written
                && value.as_deref() != Some(&b"2"[..])
            {
                let text = format!("{key} is {value:?} after writer 2 has written it");
                return cluster.fail("fences", text);
            }
        }
    }
}
