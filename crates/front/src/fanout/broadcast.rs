//! Queries to all nodes, which precede some requests of a one-Redis client.
//!
//! INFO and CONFIG need the counters and the memory limits of the nodes.
//!
//! A script that this front end does not know may have come through another one, so the nodes are queried
//! before the client gets 0 or NOSCRIPT. And SCRIPT FLUSH must reach them before the next such query does.
//! Commands about clients need the [rows](super::rows) of all processes.
//!
//! An unreachable node is left out: an operator who checks on the cluster must get an answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_base::{ConnId, Slot};
use kvorum_kv::command::table;
use kvorum_kv::spec::{Group, Script};
use kvorum_kv::{Keys, NodeCommand, Run, ScriptCommand, Spec};
use kvorum_resp::answer::{Element, Elements};
use kvorum_resp::{Args, ArgsBuf};

use super::Fanout;
use super::roll_call::{Process, has_roll_call, split_stamp};
use super::rows::{Rows, needs_routers};
use crate::backend::remote::map::NodeAt;
use crate::connection::client::Client;
use crate::context::{Context, own_call};
use crate::dispatch::table::{Owner, SubRequest};
use crate::info::{field, number, sections};
use crate::limits::{BROADCAST_SCRIPTS_MAX, BROADCAST_TICKS_MAX};
use crate::outcome::Outcome;
use crate::request::{Call, Cause, NO_CLIENT, Ran, RequestId};
use crate::scripts::Scripts;
use crate::settings::OF_NODES;

/// The INFO fields that are summed over all nodes, to present the cluster as one Redis.
const SUMMED: [&str; 5] = [
    "evicted_keys_as_primary",
    "expired_keys_as_primary",
    "keyspace_hits",
    "keyspace_misses",
    "sync_full",
];

/// Each other node's values of the [`SUMMED`] lines. They are kept, so that the sums do not fall while a node
/// is down.
#[derive(Default, Debug)]
pub(crate) struct Totals(BTreeMap<String, NodeTotals>);

#[derive(Default, Debug)]
struct NodeTotals {
    last: [u64; SUMMED.len()],
    /// The values at the last CONFIG RESETSTAT.
    baseline: [u64; SUMMED.len()],
}

impl Totals {
    /// Returns the sums over all nodes. `own` is the INFO text of this process's node.
    pub(crate) fn with(&self, own: &str) -> [u64; SUMMED.len()] {
        std::array::from_fn(|at| {
            let others =
                (self.0.values()).map(|node| node.last[at].saturating_sub(node.baseline[at]));
            number(own, SUMMED[at]) + others.sum::<u64>()
        })
    }
}

#[derive(Default, Debug)]
pub(crate) struct Findings {
    seq: u32,
    awaited: usize,
    /// The tick of the request's first broadcast, and the tick from which the broadcast is to be repeated.
    since_tick: u64,
    repeat_tick: Option<u64>,
    /// The stamp with which a CLIENT PAUSE or UNPAUSE was sent to the other processes.
    pub(crate) pause_stamp: Option<u64>,
    /// How many keys each database has, if all slots were counted.
    pub(crate) keys: Option<BTreeMap<i64, i64>>,
    /// The `INFO` text from each other node that has answered.
    pub(crate) infos: Vec<Arc<str>>,
    /// For each command such as CLIENT LIST, the results of the other processes that have answered.
    rows: BTreeMap<Argv, Rows>,
}

type Argv = Vec<Vec<u8>>;

fn args_of(command: Args<'_>) -> Argv {
    command.iter().map(<[u8]>::to_vec).collect()
}

impl Findings {
    pub(super) fn add_rows(&mut self, command: Args<'_>, rows: Rows) {
        let unstamped = split_stamp(command);
        let command = (unstamped.as_ref()).map_or(command, |(command, _)| command.as_args());
        self.rows.entry(args_of(command)).or_default().add(rows);
    }

    pub(crate) fn rows(&self, command: Args<'_>) -> Option<&Rows> {
        self.rows.get(&args_of(command))
    }
}

/// The data that must be fetched from the other nodes before a request can run.
#[derive(Default, PartialEq)]
struct Needs {
    keys: bool,
    totals: bool,
    forgetting: bool,
    /// The commands such as CLIENT LIST to run at all nodes, each with whether routers must run it too.
    rows: BTreeMap<Argv, bool>,
    scripts: BTreeSet<Vec<u8>>,
}

impl Needs {
    fn add(&mut self, spec: &Spec, args: Args<'_>, is_known: &dyn Fn(&[u8]) -> bool) {
        let hashes = match spec.run {
            Run::Node(NodeCommand::Info) => {
                self.keys |= sections(args).any(|section| section == "Keyspace");
                self.totals |= sections(args).any(|section| {
                    matches!(
                        section,
                        "Memory" | "Persistence" | "Stats" | "Replication" | "Keyspace"
                    )
                });
                return;
            }
            Run::Node(NodeCommand::ConfigGet) => {
                let mut patterns = args.iter().skip(2).map(<[u8]>::to_ascii_lowercase);
                self.totals |= patterns.any(|pattern| {
                    OF_NODES
                        .iter()
                        .any(|name| kvorum_kv::glob::matches(&pattern, name.as_bytes()))
                });
                return;
            }
            Run::Node(NodeCommand::ConfigResetstat) => {
                self.totals = true;
                return self.rows.extend([(args_of(args), true)]);
            }
            Run::Node(NodeCommand::Script(ScriptCommand::Flush)) => {
                self.forgetting |= crate::scripts::check_flush(args).is_ok();
                return;
            }
            Run::Node(NodeCommand::Script(ScriptCommand::Exists)) => {
                args.iter().skip(2).take(usize::MAX)
            }
            _ if spec.script == Some(Script::Digest) => args.iter().skip(1).take(1),
            _ => {
                return self
                    .rows
                    .extend(needs_routers(spec).map(|needs| (args_of(args), needs)));
            }
        };
        let unknown = hashes.filter(|hash| hash.len() == 40 && !is_known(hash));
        let room = BROADCAST_SCRIPTS_MAX - self.scripts.len();
        self.scripts.extend(unknown.take(room).map(<[u8]>::to_vec));
    }

    fn questions(&self) -> Vec<ArgsBuf> {
        let mut scripts: ArgsBuf = ["KVORUM.LINK", "SCRIPTS"].iter().collect();
        self.scripts.iter().for_each(|hash| scripts.push(hash));
        let questions = [
            self.totals.then(|| {
                [
                    "INFO",
                    "server",
                    "memory",
                    "persistence",
                    "stats",
                    "replication",
                    "keyspace",
                ]
                .iter()
                .collect()
            }),
            (!self.scripts.is_empty()).then_some(scripts),
            self.forgetting
                .then(|| ["KVORUM.LINK", "FORGET"].iter().collect()),
        ];
        questions.into_iter().flatten().collect()
    }
}

impl Fanout {
    /// Queries all nodes if a request needs their data, and holds the request until they have answered.
    #[inline]
    pub(crate) fn broadcast(
        &mut self,
        cx: &mut Context,
        call: &Call<'_>,
        scripts: &Scripts,
    ) -> Ran {
        let spec = call.spec;
        let may_need = spec.group == Group::Scripting
            || needs_routers(spec).is_some()
            || matches!(spec.keys, Keys::Wrapped { .. })
            || matches!(
                spec.run,
                Run::Node(NodeCommand::Info | NodeCommand::Exec | NodeCommand::ConfigGet)
            );
        match !may_need || self.has_answers(cx, call, scripts) {
            true => Ok(()),
            false => Err(Cause::Broadcast),
        }
    }

    fn has_answers(&mut self, cx: &mut Context, call: &Call<'_>, scripts: &Scripts) -> bool {
        let RequestId { conn, seq, .. } = call.request_id;
        let since_tick = match self
            .findings
            .get(&conn)
            .filter(|findings| findings.seq == seq)
        {
            None => cx.env.now_tick,
            Some(findings) => match findings.repeat_tick {
                None => return findings.awaited == 0,
                Some(tick) if cx.env.now_tick < tick => return false,
                Some(_) => findings.since_tick,
            },
        };
        self.findings.remove(&conn);
        let is_known = |script| script != Script::Digest || scripts.has(call.args.get(1));
        if call.args.len() > 1 && call.spec.script.is_some_and(is_known) {
            return true;
        }
        let needs = needs_of(&mut cx.clients[conn], call, scripts);
        if needs == Needs::default() || cx.clients.after_earlier(call.request_id).is_err() {
            return needs == Needs::default();
        }
        if needs.keys && call.spec.is(NodeCommand::Info) {
            if (self.shared_info.asker).is_some_and(|asker| self.awaits_answers(asker)) {
                self.shared_info.wait(call.request_id);
                return false;
            }
            self.shared_info.begin(call.request_id);
        }
        let last_tick = cx.env.now_tick + BROADCAST_TICKS_MAX;
        let call = call.until(call.deadline_tick.min(last_tick));
        let questions = needs.questions();
        let nodes = cx.dispatcher.remote.reachable_nodes(cx.env.now_tick);
        for question in &questions {
            for node in &nodes {
                cx.send_generated(&call, question, Slot::default(), Owner::Broadcast(*node));
            }
        }
        if needs.keys {
            self.count_databases(cx, &call);
        }
        let findings = self.findings.entry(conn).or_default();
        (findings.seq, findings.since_tick) = (seq, since_tick);
        let relayed = needs
            .rows
            .values()
            .filter(|needs_routers| **needs_routers && !cx.env.is_router());
        findings.awaited = (questions.len() + needs.rows.len()) * nodes.len()
            + usize::from(needs.keys)
            + relayed.count();
        let stamp = cx.clients.pause.next_stamp(&cx.env);
        findings.pause_stamp = Some(stamp);
        for (command, needs_routers) in needs.rows {
            let mut args: ArgsBuf = command.iter().collect();
            if has_roll_call(args.as_args()) {
                args.push(stamp.to_string().as_bytes());
            }
            self.request_rows(cx, &call.with(call.spec, &args), needs_routers, &nodes);
        }
        self.findings[&conn].awaited == 0
    }

    /// Has a client's request broadcast again in the next tick. Returns false instead, if its first broadcast
    /// is `ticks_max` old.
    pub(crate) fn repeat_broadcast(&mut self, conn: ConnId, now_tick: u64, ticks_max: u64) -> bool {
        let Some(findings) = self.findings.get_mut(&conn) else {
            return false;
        };
        findings.repeat_tick = (now_tick < findings.since_tick + ticks_max).then_some(now_tick + 1);
        findings.repeat_tick.is_some()
    }

    /// Sends this process's catalog to all other nodes and routers, if a one-Redis client has changed it.
    pub(crate) fn announce_catalog(&mut self, cx: &mut Context, request_id: RequestId) {
        let client = cx.clients.get(request_id.conn);
        if !client.is_some_and(Client::is_one_redis) {
            return;
        }
        // Every process is to take the catalog, so the slots have no meaning.
        let head = kvorum_kv::installing(cx.env.catalog.encoded());
        let args: ArgsBuf = head.into_iter().chain([&b"0"[..]; 2]).collect();
        let nodes = cx.dispatcher.remote.reachable_nodes(cx.env.now_tick);
        let findings = Findings {
            seq: request_id.seq,
            awaited: nodes.len() + usize::from(!cx.env.is_router()),
            ..Findings::default()
        };
        self.findings.insert(request_id.conn, findings);
        let call = own_call(request_id, &args, cx.env.now_tick + BROADCAST_TICKS_MAX);
        self.request_rows(cx, &call, true, &nodes);
    }

    /// Returns true while some process has yet to answer a broadcast for this request.
    pub(crate) fn awaits_answers(&self, request_id: RequestId) -> bool {
        let findings = self.findings.get(&request_id.conn);
        findings.is_some_and(|findings| findings.seq == request_id.seq && findings.awaited > 0)
    }

    /// Asks all other processes to go on sending their lines for MONITOR.
    pub(crate) fn renew_monitor(&mut self, cx: &mut Context) {
        let (args, now_tick) = (["MONITOR"].iter().collect(), cx.env.now_tick);
        let call = own_call(
            RequestId::by_nobody(0),
            &args,
            now_tick + BROADCAST_TICKS_MAX,
        );
        let nodes = cx.dispatcher.remote.reachable_nodes(now_tick);
        self.request_rows(cx, &call, true, &nodes);
    }

    /// Counts the other nodes' share of the sums in INFO from their last known values on.
    pub(crate) fn reset_totals(&mut self) {
        (self.totals.0.values_mut()).for_each(|node| node.baseline = node.last);
    }

    /// Asks the other nodes for their current counters, to count their share of the sums in INFO from those
    /// on.
    pub(crate) fn request_baselines(&self, cx: &mut Context) {
        let (args, now_tick) = (
            ["INFO", "server", "stats"].iter().collect(),
            cx.env.now_tick,
        );
        let call = own_call(
            RequestId::by_nobody(0),
            &args,
            now_tick + BROADCAST_TICKS_MAX,
        );
        for node in cx.dispatcher.remote.reachable_nodes(now_tick) {
            cx.send(&call, Slot::default(), Owner::Broadcast(node));
        }
    }

    /// Sends a command such as CLIENT LIST to all nodes. One node relays it to the routers: this process if
    /// it is a node, or else the first in `nodes`. All nodes relay a command that must miss no router.
    fn request_rows(
        &mut self,
        cx: &mut Context,
        call: &Call<'_>,
        needs_routers: bool,
        nodes: &[NodeAt],
    ) {
        let do_all_relay = has_roll_call(call.args);
        for (at, node) in nodes.iter().enumerate() {
            let whose = if do_all_relay || needs_routers && at == 0 && cx.env.is_router() {
                "ROUTERS"
            } else {
                "NODE"
            };
            let args = call.args.behind(&["KVORUM.LINK", "CLIENTS", whose]);
            cx.send_generated(call, &args, Slot::default(), Owner::Broadcast(*node));
        }
        if needs_routers && !cx.env.is_router() {
            self.relay(cx, call.request_id, call.args, Rows::default());
        }
    }

    pub(crate) fn broadcast_answered(
        &mut self,
        cx: &mut Context,
        sub_request: &SubRequest,
        outcome: &Outcome<'_>,
        scripts: &mut Scripts,
    ) {
        let args = sub_request.args.as_args();
        let mut elements = Elements::new(outcome.value().unwrap_or_default());
        if args.get(1) == b"CLIENTS" {
            let mut rows = outcome.value().ok().and_then(Rows::parse);
            if let (Some(rows), Owner::Broadcast(node)) = (&mut rows, sub_request.owner)
                && has_roll_call(args.skip(3))
            {
                rows.note_present(Process::Address(cx.dispatcher.remote.address_of(node)));
            }
            return self.found(cx, sub_request.request_id, |findings| {
                rows.into_iter()
                    .for_each(|rows| findings.add_rows(args.skip(3), rows));
            });
        } else if sub_request.spec.is(NodeCommand::Info) {
            let text = String::from_utf8_lossy(elements.text().unwrap_or_default());
            if let Some(name) = field(&text, "run_id").filter(|name| *name != cx.env.config.run_id)
            {
                let node = self.totals.0.entry(name.to_owned()).or_default();
                node.last = SUMMED.map(|line| number(&text, line));
                if sub_request.request_id.conn == NO_CLIENT {
                    node.baseline = node.last;
                }
                return self.found(cx, sub_request.request_id, |findings| {
                    findings.infos.push(text.into());
                });
            }
        } else {
            for _ in 0..elements.array().unwrap_or(0) {
                if let Some(Element::Text(text)) = elements.element() {
                    scripts.learn(text);
                }
            }
        }
        self.found(cx, sub_request.request_id, |_| {});
    }

    /// Records one node's answer through `note`, and schedules a retry of the request that waits for it.
    pub(super) fn found(
        &mut self,
        cx: &mut Context,
        request_id: RequestId,
        note: impl FnOnce(&mut Findings),
    ) {
        if let Some(findings) = self.findings.get_mut(&request_id.conn) {
            note(findings);
            findings.awaited -= 1;
            cx.clients.resumed.insert(request_id.conn);
            let is_asker =
                |asker: RequestId| (asker.conn, asker.seq) == (request_id.conn, findings.seq);
            if findings.awaited == 0 && self.shared_info.asker.is_some_and(is_asker) {
                self.share_info(cx, request_id.conn);
            }
        }
    }

    /// Copies the answers to a client's INFO for the other clients that have waited for them.
    fn share_info(&mut self, cx: &mut Context, asker: ConnId) {
        let Findings { keys, infos, .. } = &self.findings[&asker];
        let (keys, infos) = (keys.clone(), infos.clone());
        for (conn, seq) in self.shared_info.end() {
            self.findings.entry(conn).or_insert_with(|| Findings {
                seq,
                keys: keys.clone(),
                infos: infos.clone(),
                ..Findings::default()
            });
            cx.clients.resumed.insert(conn);
        }
        cx.clients.resumed.extend(self.shared_info.next_asker());
    }
}

/// Returns what a request needs from other nodes. While queuing in MULTI, that is only missing scripts.
fn needs_of(client: &mut Client, call: &Call<'_>, scripts: &Scripts) -> Needs {
    let mut needs = Needs::default();
    let mut add = |args: Args<'_>| {
        if let Some(spec) = table::of_request(args) {
            needs.add(spec, args, &|hash| scripts.has(hash));
        }
    };
    let queue = client.connection.transaction();
    match (queue, call.spec.keys) {
        (Some(queue), _) if call.spec.is(NodeCommand::Exec) => {
            queue.queued().iter().map(ArgsBuf::as_args).for_each(add);
        }
        (Some(_), Keys::None) => {}
        (_, Keys::Wrapped { at }) if call.args.len() > at + 2 => add(call.args.skip(at)),
        _ => add(call.args),
    }
    // CLIENT KILL is refused inside a wrapper such as KVORUM.ONCE, so do not send it to other processes.
    if matches!(call.spec.keys, Keys::Wrapped { .. }) {
        needs.rows.clear();
    }
    needs
}
