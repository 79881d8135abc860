//! Clients that wait for keys: BLPOP and the like.
//!
//! No request waits at a back end. The front end has the command tried under a number. A primary that finds
//! nothing says so at once and keeps the number in the wait queues of the keys
//! ([`crate::backend::wait_queues`]). When there is something it says the number, and the front end has the
//! command tried again.
//!
//! So between two tries nothing can have happened: a link that breaks, or a primary that falls, is only a
//! reason to try elsewhere. A try is a write like any other, with a receipt, and neither the client's timeout
//! nor CLIENT UNBLOCK ends a try that may have happened. What was popped for a client just when it went is
//! lost; BLMOVE keeps it.
//!
//! Over several slots even a try that finds nothing is a write, so an idle worker can meet an unknown
//! outcome. Its connection is closed instead, which says the same: workers connect again, but Celery's ends
//! at an error.
//!
//! A primary that falls silent never says the number. So the map is asked for more often while a client
//! waits, and now and then a node is asked whether its waiters are still queued.
//!
//! Nor does a primary say the number when a pending entry of a stream becomes idle, since no entry of the log
//! does that. So XREADGROUP with CLAIM is also tried again by the clock.
//!
//! If the keys hold nothing, a try in one slot only asks a majority whether that is so, as a read does. So
//! clients that wait for work that does not come cost no entry.

mod posts;

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{ConnId, Slot};
use kvorum_kv::{Spec, keys_of, wrong_subcommand};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, ArgsBuf, Replies};

use crate::backend::Via;
use crate::backend::remote::link::Awaited;
use crate::backend::wait_queues::waits_on;
use crate::context::Context;
use crate::event::PortMode;
use crate::limits::{STILL_TICKS, WAITING_BYTES_MAX, WAITS_MAP_TICKS};
use crate::outcome::{Outcome, Reason};
use crate::request::{Asked, Call, Ran};
use crate::router::table::{Owner, SubRequest};
use posts::Posts;

const TOO_LONG: &str = "ERR a request that waits for keys has at most 1048576 bytes";
const _: () = assert!(WAITING_BYTES_MAX == 1_048_576, "the text says so");

/// Why a client waits no more though there was nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum End {
    /// It has waited for as long as it wanted, or as if it had.
    TimeOver,
    /// Another client said so, and wants it to see that.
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

#[derive(Debug)]
struct Wait {
    /// Names it at the primary.
    number: u64,
    asked: Asked,
    mode: PortMode,
    spec: &'static Spec,
    args: ArgsBuf,
    slot: Slot,
    posts: Posts,
    until_tick: u64,
    /// How long after a try that found nothing it is tried again though nobody has woken it.
    again_ticks: Option<u64>,
    is_tried: bool,
    /// Where it is queued.
    at: Option<Via>,
    /// When a primary last said that there was nothing, or was asked. Only after that may it be told so.
    nothing_tick: Option<u64>,
    /// Why it waits no more if the present try finds nothing.
    end: Option<End>,
}

impl Wait {
    fn first_key(&self) -> &[u8] {
        keys_of(self.spec, self.args.as_args())
            .next()
            .unwrap_or_default()
    }

    /// Its place in a wait queue and those of its posts: number, key, and where.
    fn places(&self) -> impl Iterator<Item = (u64, &[u8], Option<Via>)> {
        let posts = (self.posts.iter()).map(|(number, post)| (*number, post.key(), post.at));
        std::iter::once((self.number, self.first_key(), self.at)).chain(posts)
    }
}

/// All clients that wait.
#[derive(Debug, Default)]
pub(crate) struct Blocking {
    clients: BTreeMap<ConnId, Wait>,
    numbers: BTreeMap<u64, ConnId>,
    due: BTreeSet<(u64, ConnId)>,
    /// When waiters are tried again by the clock, by number; they may have gone or been tried since.
    again: BTreeSet<(u64, u64)>,
    last_number: u64,
    /// Clients whose next try waits for the end of a pause.
    paused: BTreeSet<ConnId>,
}

/// The number behind CLAIM of XREADGROUP. Names that look like the option only cost needless tries.
///
/// Each try is a write, so they come a tenth of that time apart: at most ten in a second, and at least one.
fn claimed_idle_ms(spec: &Spec, args: Args<'_>) -> Option<u64> {
    if spec.name != "xreadgroup" {
        return None;
    }
    let pairs = args.iter().zip(args.iter().skip(1));
    let claims = pairs.filter(|(word, _)| word.eq_ignore_ascii_case(b"claim"));
    claims
        .filter_map(|(_, ms)| str::from_utf8(ms).ok()?.parse().ok())
        .min()
}

/// CLIENT UNBLOCK: the number of the client that is meant, and what it is told.
/// `Err` is the reply to give instead.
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
    /// Takes in a request that waits for so long if there is nothing for it; 0 for ever.
    pub(crate) fn wait_for_keys(&mut self, cx: &mut Context, call: &Call<'_>, ms: u64) -> Ran {
        if call.args.payload_bytes() > WAITING_BYTES_MAX {
            cx.clients.reply_error(call.asked, TOO_LONG);
            return Ok(());
        }
        cx.clients.go_alone(call)?;
        let (slot, conn) = (keys_of(call.spec, call.args).first_slot(), call.asked.conn);
        let client = &mut cx.clients[conn];
        client.profile.is_blocked = true;
        self.last_number += 1;
        // The present tick has begun before: never too short.
        let ticks = if ms == 0 {
            u64::MAX
        } else {
            ms.div_ceil(cx.env.config.tick_ms) + 1
        };
        let wait = Wait {
            number: self.last_number,
            asked: call.asked,
            mode: call.mode,
            spec: call.spec,
            args: kvorum_kv::begin_waiting(call.args).unwrap_or_else(|| call.args.into()),
            slot,
            until_tick: cx.env.now_tick.saturating_add(ticks),
            again_ticks: claimed_idle_ms(call.spec, call.args).map(|ms| {
                (ms / cx.env.config.tick_ms / 10).clamp(WAITS_MAP_TICKS / 10, WAITS_MAP_TICKS)
            }),
            posts: Posts::new(),
            is_tried: false,
            at: None,
            nothing_tick: None,
            end: (client.has_ended || client.connection.is_closing()).then_some(End::TimeOver),
        };
        self.due.insert((wait.until_tick, conn));
        self.numbers.insert(wait.number, conn);
        self.clients.insert(conn, wait);
        self.try_wait(cx, conn);
        Ok(())
    }

    fn try_wait(&mut self, cx: &mut Context, conn: ConnId) {
        let Some(wait) = self.clients.get_mut(&conn) else {
            return;
        };
        if wait.is_tried || cx.clients.pause.holds(wait.spec, cx.env.now_tick) {
            return self.paused.extend((!wait.is_tried).then_some(conn));
        }
        let until_tick = wait.nothing_tick.map_or(u64::MAX, |_| wait.until_tick);
        wait.is_tried = true;
        let deadline_tick = until_tick.min(cx.env.deadline_tick());
        let call = Call::new(
            wait.asked,
            wait.mode,
            (wait.spec, wait.args.as_args()),
            deadline_tick,
        );
        cx.send(&call, wait.slot, Owner::Wait(wait.number));
    }

    /// A try has ended.
    pub(crate) fn wait_answered(
        &mut self,
        cx: &mut Context,
        sub_request: &SubRequest,
        number: u64,
        outcome: &Outcome<'_>,
    ) {
        // A try at another home enters no queue, and posts stand at all of its keys.
        let (conn, at) = (
            sub_request.asked.conn,
            sub_request.via().filter(|_| sub_request.home.is_none()),
        );
        let Some(wait) = self.clients.get_mut(&conn) else {
            return cx.router.leave_queue(&cx.env, at, conn, number);
        };
        let may_span_shards = || {
            let mut keys = keys_of(wait.spec, wait.args.as_args());
            let first = keys.next().unwrap_or_default();
            !keys.all(|key| cx.env.ranges.stay_together(first, key))
        };
        if matches!(outcome, Outcome::Unknown(_)) && may_span_shards() {
            cx.clients[conn].connection.close_before(wait.asked.seq);
        }
        let is_nothing = matches!(outcome, Outcome::Done(reply) if waits_on(&mut wait.args, reply));
        let was_not_tried =
            outcome.reason() == Some(&Reason::Unavailable) && wait.nothing_tick.is_some();
        let before = wait.at.take().filter(|before| Some(*before) != at);
        let is_late = wait.until_tick <= cx.env.now_tick;
        let end = wait.end.or(is_late.then_some(End::TimeOver));
        wait.is_tried = false;
        if is_nothing {
            (wait.at, wait.nothing_tick) = (at, Some(cx.env.now_tick));
            let again = wait
                .again_ticks
                .map(|ticks| (cx.env.now_tick + ticks, number));
            self.again.extend(again);
        }
        cx.router.leave_queue(&cx.env, before, conn, number);
        if !is_nothing || at != Some(Via::Groups) {
            // The groups may have given a try back that then went elsewhere.
            cx.router.wait_queues.leave((conn, number));
        }
        match end {
            Some(end) if is_nothing || was_not_tried => {
                self.wait_ends(cx, conn, |replies| end.reply(replies));
            }
            None if is_nothing => self.set_posts(cx, sub_request),
            // A cluster client is told, so that it asks another node.
            None if was_not_tried && sub_request.mode == PortMode::Redis => self.try_wait(cx, conn),
            _ => self.wait_ends(cx, conn, |replies| outcome.tell(replies)),
        }
    }

    fn wait_ends(&mut self, cx: &mut Context, conn: ConnId, write: impl FnOnce(&mut Replies<'_>)) {
        if let Some((asked, spec)) = self.forget_wait(cx, conn) {
            // For how long it has waited is not how long the command took.
            let stamp = cx.clients.statistics.stamp(spec);
            cx.clients.reply(Asked { stamp, ..asked }, write);
        }
    }

    /// A client waits no more: gives its request.
    pub(crate) fn forget_wait(
        &mut self,
        cx: &mut Context,
        conn: ConnId,
    ) -> Option<(Asked, &'static Spec)> {
        let wait = self.clients.remove(&conn)?;
        self.due.remove(&(wait.until_tick, conn));
        for (number, _, at) in wait.places() {
            self.numbers.remove(&number);
            cx.router.leave_queue(&cx.env, at, conn, number);
        }
        Some((wait.asked, wait.spec))
    }

    /// A back end wants the waiter of this number tried again.
    pub(crate) fn woken(&mut self, cx: &mut Context, via: Via, number: u64) {
        let Some(conn) = self.numbers.get(&number).copied() else {
            return;
        };
        let wait = &self.clients[&conn];
        if wait.number != number {
            self.post_woken(cx, conn, number);
        } else if wait.at == Some(via) {
            self.try_wait(cx, conn);
        }
    }

    /// Tries those again that are queued over a link that is gone, or at a node that has not their slot.
    pub(crate) fn move_waits(&mut self, cx: &mut Context) {
        let places = self.clients.values().flat_map(Wait::places);
        let lost = places.filter_map(|(number, key, at)| match at? {
            via @ Via::Link(link) if !cx.router.remote.serves(link, cx.env.ranges.slot_of(key)) => {
                Some((via, number))
            }
            _ => None,
        });
        for (via, number) in lost.collect::<Vec<_>>() {
            self.woken(cx, via, number);
        }
    }

    /// Ends the waiting of a client, at once or when its try finds nothing; says whether it waits.
    pub(crate) fn end_wait(&mut self, cx: &mut Context, conn: ConnId, end: End) -> bool {
        match self.clients.get_mut(&conn) {
            None => return false,
            Some(wait) if wait.is_tried => wait.end = Some(end),
            Some(_) => self.wait_ends(cx, conn, |replies| end.reply(replies)),
        }
        true
    }

    /// Closes a client when it is answered. One that waits gets no answer, unless it is being tried.
    pub(crate) fn kill(&mut self, cx: &mut Context, conn: ConnId) {
        let Some(client) = cx.clients.touch(conn) else {
            return;
        };
        match self.clients.get(&conn).filter(|wait| !wait.is_tried) {
            Some(wait) => client.connection.close_before(wait.asked.seq),
            None => client.connection.close_when_answered(),
        }
        self.end_wait(cx, conn, End::TimeOver);
    }

    /// Answers the clients that have waited enough, and asks about those of which nothing was heard for long.
    pub(crate) fn tick_waits(&mut self, cx: &mut Context) {
        let now_tick = cx.env.now_tick;
        while let Some((tick, conn)) = self.due.first().copied()
            && tick <= now_tick
        {
            self.due.pop_first();
            self.end_wait(cx, conn, End::TimeOver);
        }
        while let Some((tick, number)) = self.again.first().copied()
            && tick <= now_tick
        {
            self.again.pop_first();
            let is_due = |conn: &ConnId| {
                let wait = &self.clients[conn];
                let last = wait.nothing_tick.zip(wait.again_ticks);
                last.is_some_and(|(tick, ticks)| tick + ticks <= now_tick)
            };
            if let Some(conn) = self.numbers.get(&number).copied().filter(is_due) {
                self.try_wait(cx, conn);
            }
        }
        for conn in std::mem::take(&mut self.paused) {
            self.try_wait(cx, conn);
        }
        if !now_tick.is_multiple_of(WAITS_MAP_TICKS) {
            return;
        }
        for wait in self.clients.values_mut().filter(|wait| !wait.is_tried) {
            let is_due = wait.nothing_tick <= now_tick.checked_sub(STILL_TICKS);
            if is_due {
                wait.nothing_tick = Some(now_tick);
            }
            for (number, _, at) in wait.places() {
                let Some(Via::Link(link)) = at else { continue };
                cx.router.remote.want_map();
                if is_due && cx.router.remote.link(link).is_some_and(|link| link.is_up()) {
                    let words = ["KVORUM.AWAIT", &number.to_string(), "STILL"];
                    cx.router.remote.touch(link.index).put_text(
                        &words,
                        Awaited::Still(number),
                        now_tick,
                    );
                }
            }
        }
    }

    /// Whether a client needs no further try: it may have gone, and what is popped for it would be lost.
    pub(crate) fn is_over(&self, conn: ConnId) -> bool {
        let wait = self.clients.get(&conn);
        wait.is_none_or(|wait| wait.end.is_some() && wait.nothing_tick.is_some())
    }

    /// The request with which a client waits.
    pub(crate) fn request_of(&self, conn: ConnId) -> Option<(&'static Spec, Args<'_>)> {
        let wait = self.clients.get(&conn)?;
        Some((wait.spec, wait.args.as_args()))
    }

    pub(crate) fn len(&self) -> usize {
        self.clients.len()
    }

    /// How many clients wait with a timeout.
    pub(crate) fn with_timeout(&self) -> usize {
        self.clients
            .values()
            .filter(|wait| wait.until_tick != u64::MAX)
            .count()
    }

    /// For how many different keys clients wait.
    pub(crate) fn keys(&self) -> usize {
        let keys = self
            .clients
            .values()
            .flat_map(|wait| kvorum_kv::keys_of(wait.spec, wait.args.as_args()));
        keys.collect::<BTreeSet<_>>().len()
    }
}
