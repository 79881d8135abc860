//! Clients that wait for keys: BLPOP and the like.
//!
//! No request blocks at a back end. The front end sends an *attempt* of the command under a number. A primary
//! that finds nothing says so immediately, and keeps the number in the wait queues of the keys
//! ([`crate::backend::wait_queues`]). When a key gets an element it pushes the number, and the front end
//! retries.
//!
//! So nothing can have happened between two attempts: a broken link or a failed primary is only a reason to
//! retry elsewhere. An attempt is a write like any other, with a receipt, and neither the client's timeout
//! nor CLIENT UNBLOCK ends one that may have happened. An element popped just as its client disconnects is
//! lost; BLMOVE keeps it.
//!
//! If an attempt over several slots has an unknown outcome, the front end closes the connection instead of
//! sending an error. That means the same, but workers reconnect, whereas Celery's exits at an error.
//!
//! A primary that falls silent never pushes the number. So the front end refreshes the slot map more often
//! while a client is blocked, and now and then checks that the nodes still have its waiters queued.
//!
//! Nor does a primary push the number when a pending entry of a stream becomes idle, since no log entry
//! causes that. So XREADGROUP with CLAIM is also retried on a timer.
//!
//! If the keys are empty, an attempt in one slot only confirms that with a quorum, as a read does. So idle
//! workers cost no log entry. With keys of several slots, clients wait without locks ([`probes`]), and their
//! attempts share loans ([`shared`]).

mod probes;
mod shared;
mod wait;

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::ConnId;
use kvorum_kv::{Spec, wrong_subcommand};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use crate::backend::Via;
use crate::backend::local::Groups;
use crate::backend::remote::link::Awaited;
use crate::backend::remote::wire;
use crate::connection::client::Client;
use crate::context::Context;
use crate::dispatch::table::{Owner, SubRequest};
use crate::event::PortMode;
use crate::limits::{STILL_TICKS, WAITING_BYTES_MAX, WAITS_MAP_TICKS};
use crate::outcome::{Outcome, Reason};
use crate::request::{Call, Ran, RequestId, pop_due};
use probes::{Part, Parts};
use shared::SharedTries;
use wait::Wait;

const TOO_LONG: &str = "ERR a request that waits for keys has at most 1048576 bytes";
const _: () = assert!(WAITING_BYTES_MAX == 1_048_576, "the text says so");

/// Why a blocked client stops waiting without an element.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum End {
    /// The client's timeout has passed, or its wait is ended early with the same null reply.
    TimeOver,
    /// Another client has sent CLIENT UNBLOCK with ERROR.
    Unblocked,
}

impl End {
    fn reply(self, replies: &mut Replies<'_>) {
        match self {
            Self::TimeOver => replies.null_array(),
            Self::Unblocked => replies.error("UNBLOCKED client unblocked via CLIENT UNBLOCK"),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Blocking {
    clients: BTreeMap<ConnId, Wait>,
    numbers: BTreeMap<u64, ConnId>,
    due: BTreeSet<(u64, ConnId)>,
    /// The scheduled periodic retries, as (tick, blocked client's id). The client may no longer be blocked.
    again: BTreeSet<(u64, u64)>,
    last_number: u64,
    /// The clients whose next attempt waits for the end of CLIENT PAUSE.
    paused: BTreeSet<ConnId>,
    shared: SharedTries,
    /// On a node: the clients that have begun in this turn to wait for keys of several shards.
    spread: Vec<ConnId>,
}

/// Returns the idle time from the CLAIM option of an XREADGROUP. Entries become claimable without waking
/// anyone, so such a command is retried periodically. Since a retry may be a write, the period is as long as
/// a tenth of the idle time (0.1 to 1 s). A key or group named "claim" is mistaken for the option, which only
/// adds retries.
fn claimed_idle_ms(spec: &Spec, args: Args<'_>) -> Option<u64> {
    if !spec.reads_as_group() {
        return None;
    }
    let pairs = args.iter().zip(args.iter().skip(1));
    let claims = pairs.filter(|(arg, _)| arg.eq_ignore_ascii_case(b"claim"));
    claims
        .filter_map(|(_, ms)| str::from_utf8(ms).ok()?.parse().ok())
        .min()
}

/// Parses CLIENT UNBLOCK into the client's id and how its wait ends. `Err` is the error reply.
pub(crate) fn unblock(args: Args<'_>) -> Result<(i64, End), Vec<u8>> {
    let end = match args.len() {
        3 => End::TimeOver,
        4 if args.get(3).eq_ignore_ascii_case(b"timeout") => End::TimeOver,
        4 if args.get(3).eq_ignore_ascii_case(b"error") => End::Unblocked,
        4 => return Err(b"ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".to_vec()),
        _ => return Err(wrong_subcommand(args).into()),
    };
    let id = parse_integer(args.get(2));
    let id = id.ok_or_else(|| b"ERR value is not an integer or out of range".to_vec())?;
    Ok((id, end))
}

impl Blocking {
    /// Starts a blocking command that waits up to `ms` milliseconds for an element; 0 means for ever.
    pub(crate) fn wait_for_keys(&mut self, cx: &mut Context, call: &Call<'_>, ms: u64) -> Ran {
        if call.args.payload_bytes() > WAITING_BYTES_MAX {
            cx.clients.reply_error(call.request_id, TOO_LONG);
            return Ok(());
        }
        cx.clients.go_alone(call)?;
        let conn = call.request_id.conn;
        let client = &mut cx.clients[conn];
        client.profile.is_blocked = true;
        self.last_number += 1;
        // Add one tick, since the current one is partly over and the wait must never be too short.
        let ticks = if ms == 0 {
            u64::MAX
        } else {
            ms.div_ceil(cx.env.config.tick_ms) + 1
        };
        let mut wait = Wait {
            number: self.last_number,
            request_id: call.request_id,
            mode: call.mode,
            spec: call.spec,
            args: call.args.into(),
            parts: Parts::new(),
            tried_indexes: 0..0,
            has_run: false,
            refusals: 0,
            until_tick: cx.env.now_tick.saturating_add(ticks),
            first_deadline_tick: cx.env.deadline_tick(),
            again_ticks: claimed_idle_ms(call.spec, call.args).map(|ms| {
                (ms / cx.env.config.tick_ms / 10).clamp(WAITS_MAP_TICKS / 10, WAITS_MAP_TICKS)
            }),
            is_tried: false,
            at: None,
            nothing_tick: None,
            end: (client.has_ended || client.connection.is_closing()).then_some(End::TimeOver),
        };
        self.due.insert((wait.until_tick, conn));
        self.numbers.insert(wait.number, conn);
        self.again.extend(
            wait.again_ticks
                .map(|ticks| (cx.env.now_tick + ticks, wait.number)),
        );
        let probes = wait.must_probe(cx);
        if !probes {
            wait.request_pins();
        }
        self.clients.insert(conn, wait);
        if probes {
            self.divide(cx, conn);
            let is_spread = self.clients[&conn].parts.len() > 1 && !cx.env.is_router();
            self.spread.extend(is_spread.then_some(conn));
        }
        self.go_on(cx, conn);
        Ok(())
    }

    /// Checks a blocked client's keys or retries its command, unless the command is already in flight.
    fn go_on(&mut self, cx: &mut Context, conn: ConnId) {
        let Some(wait) = self.clients.get_mut(&conn).filter(|wait| !wait.is_tried) else {
            return;
        };
        if wait.is_abandoned(cx) {
            self.hang_up(cx, conn);
        } else if cx.clients.pause.holds(wait.spec, cx.env.now_tick) {
            self.paused.insert(conn);
        } else if wait.probes() {
            self.probe_or_try(cx, conn);
        } else {
            wait.send_try(cx);
        }
    }

    /// Handles the outcome of an attempt to run a blocked client's command.
    pub(crate) fn wait_answered(
        &mut self,
        cx: &mut Context,
        sub_request: &SubRequest,
        number: u64,
        outcome: &Outcome<'_>,
    ) {
        // `home` is set if the command did not run at its first key's shard. It then joined no wait queue.
        let conn = sub_request.request_id.conn;
        let at = sub_request.via().filter(|_| sub_request.home.is_none());
        let Some(wait) = self.clients.get_mut(&conn) else {
            return cx.dispatcher.leave_queue(&cx.env, at, conn, number);
        };
        if matches!(outcome, Outcome::Unknown(_)) && wait.may_span_shards(cx) {
            cx.clients[conn]
                .connection
                .close_before(wait.request_id.seq);
        }
        let is_nothing = matches!(outcome, Outcome::Done(reply) if wait.waits_on(reply));
        let was_not_tried =
            outcome.reason() == Some(&Reason::Unavailable) && wait.nothing_tick.is_some();
        let before = wait.at.take().filter(|before| Some(*before) != at);
        let (is_over, probes) = (wait.end_at(cx.env.now_tick).is_some(), wait.probes());
        wait.is_tried = false;
        if is_nothing {
            match probes {
                true => cx.dispatcher.leave_queue(&cx.env, at, conn, number),
                false => wait.at = at,
            }
            wait.found_nothing(cx.env.now_tick);
        }
        cx.dispatcher.leave_queue(&cx.env, before, conn, number);
        if !is_nothing || at != Some(Via::Groups) {
            // The client may still be in a local wait queue, if its command was first tried at this node.
            cx.dispatcher.wait_queues.leave((conn, number));
        }
        if is_nothing && !is_over && !probes {
            if wait.must_probe(cx) {
                cx.dispatcher
                    .leave_queue(&cx.env, wait.at.take(), conn, number);
                self.divide(cx, conn);
                self.go_on(cx, conn);
            }
        } else if is_nothing || was_not_tried && (is_over || sub_request.mode == PortMode::Redis) {
            self.try_failed(cx, conn);
        } else {
            // Pass the reply on. A cluster client also gets refusals, so that it retries at another node.
            self.wait_ends(cx, conn, cx.clients.outcome_writer(outcome));
        }
    }

    /// Handles a blocking command that found no element: replies if its wait is over, or else keeps waiting.
    fn try_failed(&mut self, cx: &mut Context, conn: ConnId) {
        let wait = self.clients.get_mut(&conn).expect("a client that waits");
        wait.is_tried = false;
        match wait.nothing_tick.and(wait.end_at(cx.env.now_tick)) {
            Some(end) => self.wait_ends(cx, conn, |replies| end.reply(replies)),
            None => self.go_on(cx, conn),
        }
    }

    /// Ends a wait without a reply, by closing the connection.
    fn hang_up(&mut self, cx: &mut Context, conn: ConnId) {
        let seq = self.clients[&conn].request_id.seq;
        cx.clients[conn].connection.close_before(seq);
        self.wait_ends(cx, conn, |replies| End::TimeOver.reply(replies));
    }

    fn wait_ends(&mut self, cx: &mut Context, conn: ConnId, write: impl FnOnce(&mut Replies<'_>)) {
        if let Some((request_id, spec)) = self.forget_wait(cx, conn) {
            // Restart the clock: the time spent blocked must not count as the command's latency.
            let stamp = cx.clients.statistics.stamp(spec);
            cx.clients.reply(
                RequestId {
                    stamp,
                    ..request_id
                },
                write,
            );
            cx.clients.forget_arrivals(conn);
        }
    }

    /// Removes a blocked client from all wait queues, and returns its request.
    pub(crate) fn forget_wait(
        &mut self,
        cx: &mut Context,
        conn: ConnId,
    ) -> Option<(RequestId, &'static Spec)> {
        let wait = self.clients.remove(&conn)?;
        self.due.remove(&(wait.until_tick, conn));
        for (number, at) in wait.places() {
            self.numbers.remove(&number);
            cx.dispatcher.leave_queue(&cx.env, at, conn, number);
        }
        Some((wait.request_id, wait.spec))
    }

    /// Handles a wake-up of the blocked client `number`. `offer` is the index of a key that has an element.
    pub(crate) fn woken(&mut self, cx: &mut Context, via: Via, number: u64, offer: Option<usize>) {
        let Some(conn) = self.numbers.get(&number).copied() else {
            return;
        };
        let wait = self.clients.get_mut(&conn).expect("a client that waits");
        if let Some(part) = wait.parts.get_mut(&number) {
            part.wake(via, offer);
            self.go_on(cx, conn);
        } else if wait.at == Some(via) {
            self.go_on(cx, conn);
        }
    }

    /// Retries each blocked client whose wait queue is at a node that is disconnected or has lost the slot.
    fn move_waits(&mut self, cx: &mut Context) {
        let mut lost = Vec::new();
        for wait in self.clients.values() {
            // Its keys may come apart, since their database is now sharded by range.
            if !wait.probes() && wait.must_probe(cx) {
                lost.extend(wait.at.map(|via| (via, wait.number)));
            }
            for (number, at) in wait.places() {
                let Some(Via::Link(link)) = at else { continue };
                let serves = |key| {
                    cx.dispatcher
                        .remote
                        .serves(link, cx.env.ranges.slot_of(key))
                };
                if !wait.keys_under(number).into_iter().all(serves) {
                    lost.push((Via::Link(link), number));
                }
            }
        }
        for (via, number) in lost {
            self.woken(cx, via, number, None);
        }
    }

    /// Ends a client's wait, now or when its attempt in flight finds nothing. Returns true if it was blocked.
    pub(crate) fn end_wait(&mut self, cx: &mut Context, conn: ConnId, end: End) -> bool {
        match self.clients.get_mut(&conn) {
            None => return false,
            Some(wait) if wait.is_undecided() => wait.end = Some(end),
            Some(_) => self.wait_ends(cx, conn, |replies| end.reply(replies)),
        }
        true
    }

    /// Closes a client once its pending replies are sent. Its blocking command, if any, gets no reply. The
    /// exception is a command that is running at a shard, or whose keys have not been checked yet.
    pub(crate) fn kill(&mut self, cx: &mut Context, conn: ConnId) {
        let Some(client) = cx.clients.touch(conn) else {
            return;
        };
        client.is_killed = true;
        match self.clients.get(&conn).filter(|wait| !wait.is_undecided()) {
            Some(wait) => client.connection.close_before(wait.request_id.seq),
            None => client.connection.close_when_answered(),
        }
        self.end_wait(cx, conn, End::TimeOver);
    }

    /// Times out blocked clients, runs periodic retries, and checks that long-blocked ones are still queued.
    pub(crate) fn tick_waits(&mut self, cx: &mut Context) {
        let now_tick = cx.env.now_tick;
        while let Some((_, conn)) = pop_due(&mut self.due, now_tick) {
            // A client that was woken for an element before its timeout may still finish its pop.
            let wait = &self.clients[&conn];
            if !(wait.probes() && wait.is_tried) {
                self.end_wait(cx, conn, End::TimeOver);
            }
        }
        self.shared.tick();
        while let Some((_, number)) = pop_due(&mut self.again, now_tick) {
            if let Some(conn) = self.numbers.get(&number).copied()
                && let Some(wait) = self.clients.get_mut(&conn)
            {
                self.again
                    .extend(wait.again_ticks.map(|ticks| (now_tick + ticks, number)));
                wait.has_run = false;
                wait.parts.values_mut().for_each(Part::probe_again);
                self.go_on(cx, conn);
            }
        }
        for conn in std::mem::take(&mut self.paused) {
            self.go_on(cx, conn);
        }
        if !now_tick.is_multiple_of(WAITS_MAP_TICKS) {
            return;
        }
        for wait in self
            .clients
            .values_mut()
            .filter(|wait| !wait.is_undecided())
        {
            let is_due = wait.nothing_tick <= now_tick.checked_sub(STILL_TICKS);
            if is_due {
                wait.nothing_tick = Some(now_tick);
            }
            for (number, at) in wait.places() {
                let Some(Via::Link(link)) = at else { continue };
                cx.dispatcher.remote.want_map();
                if is_due && let Some(link) = cx.dispatcher.remote.touch_if_up(link) {
                    let args = ["KVORUM.AWAIT", &number.to_string(), "STILL"];
                    link.put_text(&args, Awaited::Still(number), now_tick);
                }
            }
        }
    }

    /// Returns true if a sub-request is obsolete: it is for a blocked client that has stopped waiting.
    #[inline]
    pub(crate) fn is_needless(&self, conn: ConnId, owner: Owner) -> bool {
        match owner {
            Owner::Wait(_) => self.is_over(conn),
            Owner::Probe(number) => !self.numbers.contains_key(&number),
            _ => false,
        }
    }

    /// Returns true if a client's wait is ending. Its pop must not be retried then: nobody might get the
    /// element.
    fn is_over(&self, conn: ConnId) -> bool {
        let wait = self.clients.get(&conn);
        wait.is_none_or(|wait| wait.end.is_some() && wait.nothing_tick.is_some())
    }

    pub(crate) fn take_spread(&mut self) -> impl Iterator<Item = impl Iterator<Item = &[u8]>> {
        let waits = (self.spread.drain(..)).filter_map(|conn| self.clients.get(&conn));
        waits.map(Wait::keys)
    }

    pub(crate) fn request_of(&self, conn: ConnId) -> Option<(&'static Spec, Args<'_>)> {
        let wait = self.clients.get(&conn)?;
        Some((wait.spec, wait.args.as_args()))
    }

    pub(crate) fn len(&self) -> usize {
        self.clients.len()
    }

    pub(crate) fn with_timeout(&self) -> usize {
        self.clients
            .values()
            .filter(|wait| wait.until_tick != u64::MAX)
            .count()
    }

    pub(crate) fn keys(&self) -> usize {
        let keys = self.clients.values().flat_map(Wait::keys);
        keys.collect::<BTreeSet<_>>().len()
    }

    /// Wakes the blocked clients that can be served now, and those whose primary is now another node.
    pub(crate) fn wake_waiters(&mut self, cx: &mut Context, groups: &dyn Groups) {
        if std::mem::take(&mut cx.dispatcher.routes_changed) {
            self.move_waits(cx);
        }
        for ((conn, number), offer) in cx.dispatcher.wait_queues.take_woken(&cx.env, groups) {
            let clients = &mut cx.clients;
            match offer {
                _ if !clients.is_link(conn) => self.woken(cx, Via::Groups, number, offer),
                None => clients
                    .push_on_link(conn, wire::READY, |replies| replies.integer(number as i64)),
                Some(index) => clients.push_on_link(conn, wire::OFFER, |replies| {
                    replies.array(2);
                    replies.integer(number as i64);
                    replies.integer(index as i64);
                }),
            }
        }
    }

    pub(crate) fn kill_all(&mut self, cx: &mut Context, is_meant: impl Fn(&Client) -> bool) {
        for conn in cx.clients.select(is_meant) {
            self.kill(cx, conn);
        }
    }

    /// Closes each non-cluster client once its pending requests are answered.
    pub(crate) fn close_redis_clients(&mut self, cx: &mut Context) {
        for conn in cx.clients.select(Client::is_one_redis) {
            let client = cx.clients.touch(conn).expect("an open connection");
            client.has_ended = true;
            if client.profile.is_blocked {
                self.kill(cx, conn);
            }
        }
    }
}
