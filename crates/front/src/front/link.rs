//! The node's end of a link: serves the requests of another front end.
//!
//! [`crate::backend::remote::wire`] has its requests.
//! A link differs from a cluster client in three ways:
//!
//! - *Its keys are qualified with their database,* and may lie in several slots.
//! - *Nothing is held.* A request that would wait for a primary is refused at once, and waits at its own
//!   front end, from where it can still go to another node.
//! - *Reads and writes have no order among each other.* The other front end keeps that of each client. To put
//!   reads behind the unanswered writes of the link would send nearly all of them through the log.

use kvorum_base::Slot;
use kvorum_kv::batch::{self, BATCH};
use kvorum_kv::burst::epoch::{self, EPOCH};
use kvorum_kv::limits::HEADROOM_BYTES_MIN;
use kvorum_kv::{Keys, PROBE, Spec, burst};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Keyword};

use super::Front;
use crate::backend::local::Groups;
use crate::backend::remote::wire::parse_slot;
use crate::links::handshake::handshake;
use crate::outcome::RequestRefusal;
use crate::request::{Call, Ran};

const NO_BURST: &str = "ERR this is no valid burst";
const NO_SECRET: &str = "ERR only a link that has proved the cluster's secret may send a batch";
const MONITORED: &str = "ERR MONITOR cannot show a batch: send its commands as requests";
const NO_LINK: &str = "ERR only a router waits for others: send the command itself";

impl Front {
    /// Runs a subcommand of KVORUM.LINK, which other front ends send.
    pub(super) fn serve_link(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> Ran {
        let Call {
            request_id, args, ..
        } = *call;
        let arg = args.iter().nth(2).unwrap_or_default();
        let is_link = self.cx.clients[request_id.conn].is_link();
        match (&*Keyword::of(args.get(1)), is_link) {
            (b"burst" | b"reads" | b"try", true) => self.serve_burst(call, args, None, groups),
            (b"batch", true) => self.serve_batch(call, groups),
            (b"epoch", true) => self.serve_epoch(call, groups),
            (b"scripts", true) => self.reply_scripts(call),
            (b"receipt" | b"copies" | b"feed", true) => return self.submit(call, groups),
            (b"clients", true) if args.len() > 3 => self.answer_front_end(call, groups),
            (b"rows", true) if args.len() == 4 => {
                self.fanout
                    .router_answered(&mut self.cx, request_id.conn, arg, args.get(3));
                self.cx.clients.reply_ok(request_id, Ok(()));
            }
            (b"at", true) if args.len() > 3 => self.run_at_home(call, groups),
            (b"time", true) => {
                self.cx
                    .clients
                    .reply(request_id, |replies| match groups.cluster_time() {
                        Some(time) => replies.integer(time.get() as i64),
                        None => replies.null(),
                    });
            }
            (b"forget", true) => {
                self.scripts.forget();
                self.cx.clients.reply_ok(request_id, Ok(()));
            }
            (b"monitored", true) => {
                self.monitors.pass_on(&mut self.cx, request_id.conn, arg);
                self.cx.clients.reply_ok(request_id, Ok(()));
            }
            (step @ (b"standby" | b"handover" | b"resume" | b"gap"), true) => {
                self.cx.clients.reply_ok(request_id, Ok(()));
                (self.pubsub).serve_link(&mut self.cx, request_id.conn, step, arg);
            }
            (b"headroom", true) => {
                let bytes = parse_integer(arg).and_then(|bytes| u64::try_from(bytes).ok());
                let bytes = bytes.map(|bytes| bytes.max(HEADROOM_BYTES_MIN));
                self.cx.clients.set_link_headroom(request_id.conn, bytes);
                self.cx.clients.reply_ok(request_id, Ok(()));
            }
            (step, _) => return handshake(&mut self.cx, call, step),
        }
        Ok(())
    }

    fn reply_scripts(&mut self, call: &Call<'_>) {
        let hashes = call.args.iter().skip(2);
        let texts: Vec<_> = hashes.map(|hash| self.scripts.find(hash)).collect();
        self.cx.clients.reply(call.request_id, |replies| {
            replies.array(texts.len());
            for text in texts {
                replies.bulk_or_null(text.as_deref());
            }
        });
    }

    fn run_at_home(&mut self, call: &Call<'_>, groups: &mut dyn Groups) {
        let (home, args) = (parse_slot(call.args.get(2)), call.args.skip(3));
        let spec = kvorum_kv::find(args).ok();
        if spec.is_some_and(|spec| spec.name == call.spec.name) {
            return self.serve_burst(call, args, home, groups);
        }
        let has_home = |spec: &&Spec| {
            spec.is_of_shards() && !matches!(spec.keys, Keys::None | Keys::Wrapped { .. })
        };
        let Some(spec) = spec.filter(has_home) else {
            let text = "ERR this command cannot have another home";
            return self.cx.clients.reply_error(call.request_id, text);
        };
        let mut call = call.with_args(spec, args);
        (call.home, call.request_id.stamp) = (home, self.cx.clients.statistics.stamp(spec));
        self.run_or_hold(&call, groups);
    }

    /// Runs KVORUM.AWAIT, by which another front end manages its blocked clients in this node's wait queues.
    pub(super) fn serve_await(&mut self, call: &Call<'_>, groups: &mut dyn Groups) {
        let Call {
            request_id, args, ..
        } = *call;
        let (clients, queues) = (&mut self.cx.clients, &mut self.cx.dispatcher.wait_queues);
        if !clients.is_link(request_id.conn) {
            return clients.reply_error(request_id, NO_LINK);
        }
        let Some(number @ 0..) = parse_integer(args.get(1)) else {
            let text = "ERR the id of a waiter must be a non-negative integer";
            return clients.reply_error(request_id, text);
        };
        let (waiter, args) = ((request_id.conn, number as u64), args.skip(2));
        if args.is_empty() {
            queues.leave(waiter);
            return clients.reply_ok(request_id, Ok(()));
        }
        if args.len() == 1 && args.get(0).eq_ignore_ascii_case(b"still") {
            let waits = queues.still_waits(waiter);
            return clients.reply(request_id, |replies| replies.integer(waits.into()));
        }
        let mut rest = args.cursor_from(0);
        let is_registration = rest.has(2) && rest.accept("post");
        let is_probe = !is_registration && rest.has(2) && rest.accept("look");
        let args = rest.rest();
        let waits =
            kvorum_kv::find(args).and_then(|spec| Ok((spec, kvorum_kv::waits_ms(spec, args)?)));
        let mut call = match waits {
            Ok((spec, Some(_))) => call.with_args(spec, args),
            Ok((_, None)) => {
                return clients.reply_error(request_id, "ERR this command does not wait");
            }
            Err(refusal) => return clients.reply_error(request_id, refusal.text()),
        };
        if is_registration {
            clients.conclude(request_id, &queues.register(waiter, &call, groups));
        } else if is_probe {
            let keys = queues.begin_probe(waiter, request_id.seq, &call);
            self.run_or_hold(&call.with(&PROBE, &keys), groups);
        } else {
            call.request_id.stamp = clients.statistics.stamp(call.spec);
            queues.enter(waiter, request_id.seq, call.spec, args);
            clients[request_id.conn]
                .tries
                .extend(call.receipt.map(|id| (request_id.seq, id)));
            self.run_or_hold(&call, groups);
        }
    }

    /// Runs a burst (a batch of pipelined commands) that another front end has sent.
    fn serve_burst(
        &mut self,
        call: &Call<'_>,
        args: Args<'_>,
        home: Option<Slot>,
        groups: &mut dyn Groups,
    ) {
        let Some(spec) = burst::checked(args) else {
            let refusal = RequestRefusal::error(NO_BURST);
            return self.cx.clients.conclude(call.request_id, &refusal.into());
        };
        if std::ptr::eq(spec, &raw const burst::TRIED) {
            let statistics = &mut self.cx.clients.statistics;
            let stamps = burst::members(args).map(|member| statistics.stamp(member.spec));
            let (call, stamps) = (call.with_args(spec, args), stamps.collect());
            return self.pipelines.speculate_for_link(&self.cx, &call, stamps);
        }
        let mut call = call.with_args(spec, args);
        call.home = home;
        let count = usize::from(burst::runs_members(spec, args)) * args.len();
        let (specs, members) = (burst::specs(args), burst::members(args));
        self.run_members(&call, specs.take(count), members.take(count), groups);
    }

    /// Runs KVORUM.LINK BATCH: the writes of another front end's clients, in their logged form.
    fn serve_batch(&mut self, call: &Call<'_>, groups: &mut dyn Groups) {
        let is_trusted = self.cx.clients[call.request_id.conn].link_key.is_some()
            || (self.cx.env.config.planted).has(crate::bugs::UNTRUSTED_BATCH_LOGGED);
        let text = match batch::Header::of(&BATCH, call.args) {
            _ if !is_trusted => NO_SECRET,
            None => NO_BURST,
            Some(_) if self.monitors.shows_forwarded(&self.cx) => MONITORED,
            Some(_) => {
                let (call, specs) = (call.with_args(&BATCH, call.args), batch::specs(call.args));
                return self.run_members(&call, specs, std::iter::empty(), groups);
            }
        };
        (self.cx.clients).conclude(call.request_id, &RequestRefusal::error(text).into());
    }

    /// Runs KVORUM.LINK EPOCH: a batch of commands that another front end has already split by shard.
    fn serve_epoch(&mut self, call: &Call<'_>, groups: &mut dyn Groups) {
        if !epoch::is_well_formed(call.args) {
            return self
                .cx
                .clients
                .conclude(call.request_id, &RequestRefusal::error(NO_BURST).into());
        }
        let (specs, members) = (epoch::specs(call.args), epoch::members(call.args));
        self.run_members(&call.with_args(&EPOCH, call.args), specs, members, groups);
    }

    /// Runs a validated batch of commands. Each of them counts in the statistics, and appears in MONITOR.
    fn run_members<'a>(
        &mut self,
        call: &Call<'a>,
        specs: impl Iterator<Item = &'static Spec>,
        members: impl Iterator<Item = burst::Member<'a>>,
        groups: &mut dyn Groups,
    ) {
        let (conn, statistics) = (call.request_id.conn, &self.cx.clients.statistics);
        let stamps: Vec<_> = specs.map(|spec| statistics.stamp(spec)).collect();
        if self.monitors.has_clients() {
            for member in members {
                let args = member.spelled_out(call.args);
                (self.monitors).show_request(&mut self.cx, conn, member.spec, args.as_args());
            }
        }
        self.cx.env.counters.commands += stamps.len().saturating_sub(1) as u64;
        self.cx.clients[conn]
            .bursts
            .insert(call.request_id.seq, stamps);
        self.run_or_hold(call, groups);
    }
}
