//! Clients that wait for keys: BLPOP and the like.
//!
//! No request waits at a back end. The front end has the command tried under a number. A primary that finds
//! nothing says so at once and keeps the number in the wait queues of the keys ([`crate::wait_queue`]). When
//! there is something it says the number, and the front end has the command tried again.
//!
//! So between two tries nothing can have happened: a link that breaks, or a primary that falls, is only a
//! reason to try elsewhere. A try is a write like any other; if its link breaks before it is answered, its
//! outcome is unknown. What was popped for a client just when it went is lost; BLMOVE keeps it.
//!
//! Over several slots even a try that finds nothing is a write, so idle workers meet that outcome. Their
//! connection is closed instead, which says the same: workers connect again, but Celery's ends at an error.
//!
//! A primary that falls silent never says the number. So the map is asked for more often while a client
//! waits, and now and then a node is asked whether its waiters are still queued.
//!
//! Nor does a primary say the number when a pending entry of a stream becomes idle, since no entry of the log
//! does that. So XREADGROUP with CLAIM is also tried again by the clock.
//!
//! If the keys hold nothing, a try in one slot only asks a majority whether that is so, as a read does. So
//! clients that wait for work that does not come cost no entry.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{ConnId, Slot};
use kvorum_kv::{Spec, keys_of};
use kvorum_resp::{Args, ArgsBuf, Replies};

use super::answers::Answer;
use super::pieces::{Owner, Piece, Via};
use super::posts::Posts;
use crate::client::Asked;
use crate::held::Ran;
use crate::limits::{STILL_TICKS, WAITING_BYTES_MAX, WAITS_MAP_TICKS};
use crate::link::Awaited;
use crate::requests::Call;
use crate::wait_queue::waits_on;
use crate::{Door, Front};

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
pub(super) struct Wait {
    /// Names it at the primary.
    number: u64,
    asked: Asked,
    door: Door,
    pub(super) spec: &'static Spec,
    pub(super) args: ArgsBuf,
    slot: Slot,
    pub(super) posts: Posts,
    until_tick: u64,
    /// How long after a try that found nothing it is tried again though nobody has woken it.
    again_ticks: Option<u64>,
    is_tried: bool,
    /// Where it is queued.
    pub(super) at: Option<Via>,
    /// When a primary last said that there was nothing, or was asked. Only after that may it be told so.
    nothing_tick: Option<u64>,
    /// Why it waits no more if the present try finds nothing.
    end: Option<End>,
}

impl Wait {
    pub(super) fn first_key(&self) -> &[u8] {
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
pub(crate) struct Waits {
    pub(super) clients: BTreeMap<ConnId, Wait>,
    pub(super) numbers: BTreeMap<u64, ConnId>,
    due: BTreeSet<(u64, ConnId)>,
    /// When waiters are tried again by the clock, by number; they may have gone or been tried since.
    again: BTreeSet<(u64, u64)>,
    pub(super) last_number: u64,
    /// Clients whose next try waits for the end of a pause.
    paused: BTreeSet<ConnId>,
}

impl Waits {
    /// Whether a client needs no further try: it may have gone, and what is popped for it would be lost.
    pub(super) fn is_over(&self, conn: ConnId) -> bool {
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

impl Front {
    /// Takes in a request that waits for so long if there is nothing for it; 0 for ever.
    pub(crate) fn wait_for_keys(&mut self, call: &Call<'_>, ms: u64) -> Ran {
        if call.args.payload_bytes() > WAITING_BYTES_MAX {
            self.reply_error(call.asked, TOO_LONG);
            return Ok(());
        }
        let (slot, conn) = (self.go_alone(call)?, call.asked.conn);
        let (client, waits) = (&mut self.clients[conn], &mut self.waits);
        client.profile.is_blocked = true;
        waits.last_number += 1;
        // The present tick has begun before: never too short.
        let ticks = if ms == 0 {
            u64::MAX
        } else {
            ms.div_ceil(self.config.tick_ms) + 1
        };
        let wait = Wait {
            number: waits.last_number,
            asked: call.asked,
            door: call.door,
            spec: call.spec,
            args: kvorum_kv::begin_waiting(call.args).unwrap_or_else(|| call.args.into()),
            slot,
            until_tick: self.now_tick.saturating_add(ticks),
            again_ticks: claimed_idle_ms(call.spec, call.args).map(|ms| {
                (ms / self.config.tick_ms / 10).clamp(WAITS_MAP_TICKS / 10, WAITS_MAP_TICKS)
            }),
            posts: Posts::new(),
            is_tried: false,
            at: None,
            nothing_tick: None,
            end: (client.has_ended || client.connection.is_closing()).then_some(End::TimeOver),
        };
        waits.due.insert((wait.until_tick, conn));
        waits.numbers.insert(wait.number, conn);
        waits.clients.insert(conn, wait);
        self.try_wait(conn);
        Ok(())
    }

    pub(super) fn try_wait(&mut self, conn: ConnId) {
        let Some(wait) = self.waits.clients.get_mut(&conn) else {
            return;
        };
        if wait.is_tried || self.pause.holds(wait.spec, self.now_tick) {
            return self.waits.paused.extend((!wait.is_tried).then_some(conn));
        }
        let until_tick = wait.nothing_tick.map_or(u64::MAX, |_| wait.until_tick);
        wait.is_tried = true;
        let (args, slot, owner) = (wait.args.clone(), wait.slot, Owner::Wait(wait.number));
        let call = Call {
            asked: wait.asked,
            door: wait.door,
            spec: wait.spec,
            args: args.as_args(),
            deadline_tick: until_tick.min(self.now_tick + self.config.deadline_ticks),
            was_held: false,
            home: None,
        };
        self.send(&call, slot, owner);
    }

    /// A try has ended.
    pub(crate) fn wait_answered(&mut self, piece: &Piece, number: u64, answer: &Answer<'_>) {
        // A try at another home enters no queue, and posts stand at all of its keys.
        let (conn, at) = (
            piece.asked.conn,
            piece.via().filter(|_| piece.home.is_none()),
        );
        let Some(wait) = self.waits.clients.get_mut(&conn) else {
            return self.leave_queue(at, conn, number);
        };
        let may_span_shards = || {
            let mut keys = keys_of(wait.spec, wait.args.as_args());
            let first = keys.next().unwrap_or_default();
            !keys.all(|key| self.ranges.stay_together(first, key))
        };
        if matches!(answer, Answer::Unknown(_)) && may_span_shards() {
            self.clients[conn].connection.close_before(wait.asked.seq);
        }
        let is_nothing = matches!(answer, Answer::Reply(reply) if waits_on(&mut wait.args, reply));
        let was_not_tried = matches!(answer, Answer::Refused(_)) && wait.nothing_tick.is_some();
        let before = wait.at.take().filter(|before| Some(*before) != at);
        let is_late = wait.until_tick <= self.now_tick;
        let end = wait.end.or(is_late.then_some(End::TimeOver));
        wait.is_tried = false;
        if is_nothing {
            (wait.at, wait.nothing_tick) = (at, Some(self.now_tick));
            let again = wait
                .again_ticks
                .map(|ticks| (self.now_tick + ticks, number));
            self.waits.again.extend(again);
        }
        self.leave_queue(before, conn, number);
        if !is_nothing || at != Some(Via::Groups) {
            // The groups may have given a try back that then went elsewhere.
            self.wait_queues.leave((conn, number));
        }
        match end {
            Some(end) if is_nothing || was_not_tried => {
                self.wait_ends(conn, |replies| end.reply(replies));
            }
            None if is_nothing => self.set_posts(piece),
            // A cluster client is told, so that it asks another node.
            None if was_not_tried && piece.door == Door::Redis => self.try_wait(conn),
            _ => self.wait_ends(conn, |replies| answer.tell(replies)),
        }
    }

    fn wait_ends(&mut self, conn: ConnId, write: impl FnOnce(&mut Replies<'_>)) {
        if let Some((asked, spec)) = self.forget_wait(conn) {
            // For how long it has waited is not how long the command took.
            let stamp = self.statistics.stamp(spec);
            self.reply(Asked { stamp, ..asked }, write);
        }
    }

    /// A client waits no more: gives its request.
    pub(crate) fn forget_wait(&mut self, conn: ConnId) -> Option<(Asked, &'static Spec)> {
        let wait = self.waits.clients.remove(&conn)?;
        self.waits.due.remove(&(wait.until_tick, conn));
        for (number, _, at) in wait.places() {
            self.waits.numbers.remove(&number);
            self.leave_queue(at, conn, number);
        }
        Some((wait.asked, wait.spec))
    }

    pub(super) fn leave_queue(&mut self, at: Option<Via>, conn: ConnId, number: u64) {
        match at {
            Some(Via::Link(link)) if self.nodes.link(link).is_some_and(|link| link.is_up()) => {
                let (link, number) = (self.nodes.touch(link.index), number.to_string());
                link.put_text(&["KVORUM.AWAIT", &number], Awaited::Nobody, self.now_tick);
            }
            Some(Via::Groups) => self.wait_queues.leave((conn, number)),
            _ => {}
        }
    }

    /// A back end wants the waiter of this number tried again.
    pub(crate) fn woken(&mut self, via: Via, number: u64) {
        let Some(conn) = self.waits.numbers.get(&number).copied() else {
            return;
        };
        let wait = &self.waits.clients[&conn];
        if wait.number != number {
            self.post_woken(conn, number);
        } else if wait.at == Some(via) {
            self.try_wait(conn);
        }
    }

    /// Tries those again that are queued over a link that is gone, or at a node that has not their slot.
    pub(crate) fn move_waits(&mut self) {
        let places = self.waits.clients.values().flat_map(Wait::places);
        let lost = places.filter_map(|(number, key, at)| match at? {
            via @ Via::Link(link) if !self.nodes.serves(link, self.ranges.slot_of(key)) => {
                Some((via, number))
            }
            _ => None,
        });
        for (via, number) in lost.collect::<Vec<_>>() {
            self.woken(via, number);
        }
    }

    /// Ends the waiting of a client, at once or when its try finds nothing; says whether it waits.
    pub(crate) fn end_wait(&mut self, conn: ConnId, end: End) -> bool {
        match self.waits.clients.get_mut(&conn) {
            None => return false,
            Some(wait) if wait.is_tried => wait.end = Some(end),
            Some(_) => self.wait_ends(conn, |replies| end.reply(replies)),
        }
        true
    }

    /// Closes a client when it is answered. One that waits gets no answer, unless it is being tried.
    pub(crate) fn kill(&mut self, conn: ConnId) {
        let Some(client) = self.clients.touch(conn) else {
            return;
        };
        match self.waits.clients.get(&conn).filter(|wait| !wait.is_tried) {
            Some(wait) => client.connection.close_before(wait.asked.seq),
            None => client.connection.close_when_answered(),
        }
        self.end_wait(conn, End::TimeOver);
    }

    /// Answers the clients that have waited enough, and asks about those of which nothing was heard for long.
    pub(crate) fn tick_waits(&mut self) {
        let now_tick = self.now_tick;
        while let Some((tick, conn)) = self.waits.due.first().copied()
            && tick <= now_tick
        {
            self.waits.due.pop_first();
            self.end_wait(conn, End::TimeOver);
        }
        while let Some((tick, number)) = self.waits.again.first().copied()
            && tick <= now_tick
        {
            self.waits.again.pop_first();
            let is_due = |conn: &ConnId| {
                let wait = &self.waits.clients[conn];
                let last = wait.nothing_tick.zip(wait.again_ticks);
                last.is_some_and(|(tick, ticks)| tick + ticks <= now_tick)
            };
            if let Some(conn) = self.waits.numbers.get(&number).copied().filter(is_due) {
                self.try_wait(conn);
            }
        }
        for conn in std::mem::take(&mut self.waits.paused) {
            self.try_wait(conn);
        }
        if !now_tick.is_multiple_of(WAITS_MAP_TICKS) {
            return;
        }
        for wait in self
            .waits
            .clients
            .values_mut()
            .filter(|wait| !wait.is_tried)
        {
            let is_due = wait.nothing_tick <= now_tick.checked_sub(STILL_TICKS);
            if is_due {
                wait.nothing_tick = Some(now_tick);
            }
            for (number, _, at) in wait.places() {
                let Some(Via::Link(link)) = at else { continue };
                self.nodes.want_map();
                if is_due && self.nodes.link(link).is_some_and(|link| link.is_up()) {
                    let words = ["KVORUM.AWAIT", &number.to_string(), "STILL"];
                    self.nodes
                        .touch(link.index)
                        .put_text(&words, Awaited::Still(number), now_tick);
                }
            }
        }
    }
}
