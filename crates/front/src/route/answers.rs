//! What becomes of a piece: its answer is passed on, or it did not happen and is sent again, or it is given
//! up at its deadline.

use kvorum_kv::{Keys, NOT_DONE, TOO_MANY_CLIENTS};
use kvorum_resp::answer::Elements;
use kvorum_resp::limits::REPLY_TOO_LONG;
use kvorum_resp::{OutBuf, Replies};

use super::gather::Goal;
use super::pieces::{Class, Owner, Piece, PieceId, Stage, Ticket};
use crate::limits::{ANSWER_GRACE_TICKS, OUTPUT_BYTES_MAX, REDIRECTS_AT_ONCE};
use crate::link::serve::parse_slot;
use crate::planted::Bug;
use crate::users::login::USERS_CHANGED;
use crate::{Door, Front, NO_PRIMARY, OVER_AN_ENTRY, TOO_LARGE, TRY_AT};

/// Said of a request that was refused again and again by redirects.
const REDIRECTED: &[u8] =
    b"CLUSTERDOWN the nodes send this request to each other; nothing was done";
/// Said of a transaction instead of Redis' words, which do not tell what to do.
const SEVERAL_SLOTS: &str = "CROSSSLOT Keys in request don't hash to the same slot: transactions over shards \
    work once all nodes run this version (see 'kvorum ctl status'); nothing was executed";

/// The end of a piece.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Answer<'a> {
    /// What a shard replied, which may be an error.
    Reply(&'a [u8]),
    /// It did not happen: the text of the error.
    Refused(&'a [u8]),
    /// It may have happened: the text of the error.
    Unknown(&'a [u8]),
}

impl<'a> Answer<'a> {
    /// The reply, or the text of its error.
    pub(crate) fn value(self) -> Result<&'a [u8], &'a [u8]> {
        match self {
            Self::Reply([b'-', text @ .., b'\r', b'\n'])
            | Self::Refused(text)
            | Self::Unknown(text) => Err(text),
            Self::Reply(reply) => Ok(reply),
        }
    }

    pub(crate) fn tell(self, replies: &mut Replies<'_>) {
        match self.value() {
            Ok(reply) => replies.encoded(reply),
            Err(text) => replies.error_bytes(text),
        }
    }
}

impl Front {
    /// A group in this process runs the attempt of this number: if it can, straight into the connection.
    pub(crate) fn answered_here(&mut self, number: u32, write: impl FnOnce(&mut Replies<'_>)) {
        if let Some(ticket) = self.pieces.at_groups.get(number)
            && let Some(piece) = self.pieces.holder(ticket)
            && piece.owner == Owner::Client
            && piece.before.is_none()
        {
            self.pieces.at_groups.take(number);
            let asked = self.remove_piece(ticket.id, true).asked;
            return self.reply(asked, write);
        }
        self.answered_aside(number, write);
    }

    /// The same for an answer that is looked at first, like one from a link.
    pub(crate) fn answered_aside(&mut self, number: u32, write: impl FnOnce(&mut Replies<'_>)) {
        let ticket = self.pieces.at_groups.take(number);
        let ticket = ticket.expect("one answer for an attempt");
        let Some(piece) = self.pieces.holder(ticket) else {
            return write(&mut Replies::nobody());
        };
        let mut out = OutBuf::new();
        write(&mut Replies::client(&mut out, piece.version));
        self.told_bytes += out.len() as u64;
        match out.len() > OUTPUT_BYTES_MAX {
            true => self.answered(ticket, format!("-{REPLY_TOO_LONG}\r\n").as_bytes()),
            false => self.answered(ticket, &out.to_vec()),
        }
    }

    pub(crate) fn given_back(&mut self, number: u32) {
        let ticket = self.pieces.at_groups.take(number);
        if let Some(ticket) = ticket.filter(|ticket| self.pieces.holder(*ticket).is_some()) {
            self.try_at_once(ticket.id, NO_PRIMARY.as_bytes());
        }
    }

    /// A back end has answered a piece.
    pub(crate) fn answered(&mut self, ticket: Ticket, reply: &[u8]) {
        let id = ticket.id;
        let Some(piece) = self.pieces.holder(ticket) else {
            return;
        };
        if piece.before.is_some()
            && piece.is_quick_read()
            && !self.config.planted.has(Bug::EarlyReadBelieved)
        {
            // The read before it will show a later moment.
            return self.pieces.recall(id);
        }
        let text = Answer::Reply(reply).value().err().unwrap_or_default();
        let mut words = text.splitn(2, |byte| *byte == b' ');
        match words.next().unwrap_or_default() {
            b"MOVED" if kvorum_kv::is_of_manager(piece.spec) => {
                let named = self.nodes.named(words.next().unwrap_or_default());
                if let Owner::Manager(node) = &mut piece.owner {
                    *node = named.map(|(_, node)| node);
                }
                self.try_at_once(id, REDIRECTED);
            }
            b"MOVED" if piece.door == Door::Redis => {
                self.counters.redirects += 1;
                let redirect = words.next().unwrap_or_default();
                self.nodes.redirected(redirect, self.now_tick);
                self.try_at_once(id, REDIRECTED);
            }
            b"TRYAGAIN"
                if let Some(home) = text.strip_prefix(TRY_AT.as_bytes()).and_then(parse_slot) =>
            {
                piece.home = Some(home);
                self.try_at_once(id, REDIRECTED);
            }
            b"UNKNOWN" if piece.class == Class::Write => self.finish(id, &Answer::Unknown(text)),
            b"UNKNOWN" => {
                piece.is_in_doubt |= piece.class == Class::Once;
                self.try_later(id, text);
            }
            word if NOT_DONE.contains(&word) || text == TOO_MANY_CLIENTS => {
                self.try_later(id, text);
            }
            _ => self.finish(id, &Answer::Reply(reply)),
        }
    }

    fn try_at_once(&mut self, id: PieceId, refusal: &[u8]) {
        let piece = &mut self.pieces[id];
        piece.redirects += 1;
        if piece.redirects > REDIRECTS_AT_ONCE || piece.deadline_tick <= self.now_tick {
            return self.try_later(id, refusal);
        }
        piece.refusal.get_or_insert_with(|| refusal.to_vec());
        self.pieces.recall(id);
    }

    /// A piece did not happen, or may be sent again anyway: it waits for a while.
    pub(crate) fn try_later(&mut self, id: PieceId, refusal: &[u8]) {
        self.pieces.recall(id);
        let piece = &mut self.pieces[id];
        if piece.spec.keys == Keys::Burst {
            // Only the members that need this shard are to wait.
            self.nodes.want_map();
            return self.finish(id, &Answer::Refused(refusal));
        }
        piece.refusal = Some(refusal.to_vec());
        if let Owner::Manager(node) = &mut piece.owner {
            // That node may be gone, and any other knows who leads now.
            *node = None;
        }
        if piece.deadline_tick <= self.now_tick {
            self.give_up(id);
        } else if piece.before.is_none() {
            self.pieces.park(id, self.now_tick);
            self.counters.parked += 1;
            self.nodes.want_map();
        }
    }

    /// The link of a piece has broken, before or after its socket took the last byte.
    pub(crate) fn link_lost(&mut self, ticket: Ticket, was_sent: bool) {
        let Some(piece) = self.pieces.holder(ticket) else {
            return;
        };
        if was_sent && piece.class == Class::Write && !self.config.planted.has(Bug::UnknownResent) {
            return self.finish_unknown(ticket.id, "the link to the node broke before it answered");
        }
        piece.is_in_doubt |= was_sent && piece.class == Class::Once;
        self.pieces.recall(ticket.id);
    }

    /// Gives up what was not done in time. What a back end has may still be answered for a while.
    pub(crate) fn refuse_overdue(&mut self) {
        for id in self.pieces.overdue(self.now_tick) {
            let piece = &self.pieces[id];
            // A group ends what it has taken, and a cluster client waits for that as long as it takes.
            let has_grace = piece.door != Door::Redis
                || piece.deadline_tick + ANSWER_GRACE_TICKS > self.now_tick;
            if !(is_handed(piece) && has_grace) {
                self.give_up(id);
            }
        }
    }

    pub(crate) fn give_up(&mut self, id: PieceId) {
        const LATE: &[u8] = b"TRYAGAIN it was not answered in time; nothing was changed";
        let piece = &mut self.pieces[id];
        if (is_handed(piece) || piece.is_in_doubt) && piece.class != Class::Read {
            return self.finish_unknown(id, "no answer came in time");
        }
        let refusal = piece.refusal.take();
        self.counters.timeouts += 1;
        self.finish(id, &Answer::Refused(refusal.as_deref().unwrap_or(LATE)));
    }

    /// Refuses what a client has sent before its user's rights were known here, unless a back end has it.
    pub(crate) fn refuse_pieces_of(&mut self, conn: kvorum_base::ConnId) {
        for id in self.pieces.overdue(u64::MAX) {
            let is_due = |piece: &Piece| {
                let may_be_own = piece.asked.conn == conn || matches!(piece.owner, Owner::Burst(_));
                may_be_own && !is_handed(piece) && !piece.is_in_doubt
            };
            if self.pieces.get(id).is_some_and(is_due) {
                self.finish(id, &Answer::Refused(USERS_CHANGED));
            }
        }
    }

    fn finish_unknown(&mut self, id: PieceId, why: &str) {
        let text = format!("UNKNOWN it may or may not have happened, now or later: {why}");
        self.finish(id, &Answer::Unknown(text.as_bytes()));
    }

    /// `is_answered`: by a shard, so its queue gets on. A client that has gone gains no time by that: it may
    /// have come back, and its old writes must not go on long after its new ones.
    fn remove_piece(&mut self, id: PieceId, is_answered: bool) -> Piece {
        let piece = &self.pieces[id];
        if piece.behind.is_some() {
            let deadline_tick = match is_answered && self.clients.get(piece.asked.conn).is_some() {
                true => self.now_tick + self.config.deadline_ticks,
                false => piece.deadline_tick,
            };
            self.pieces.prolong_behind(id, deadline_tick);
        }
        let piece = self.pieces.remove(id);
        if let Some(client) = self.clients.touch(piece.asked.conn) {
            client.request_bytes -= piece.args.memory_bytes();
        }
        piece
    }

    /// A piece has ended: its owner goes on, and so does what stood behind it.
    pub(crate) fn finish(&mut self, id: PieceId, answer: &Answer<'_>) {
        let piece = self.remove_piece(id, matches!(answer, Answer::Reply(_)));
        let asked = piece.asked;
        self.counters.unknown += u64::from(matches!(answer, Answer::Unknown(_)));
        let error = answer.value().err().unwrap_or_default();
        let is_over_slots = error.starts_with(b"CROSSSLOT");
        match piece.owner {
            Owner::Whole
                if is_over_slots
                    || error == TOO_LARGE.as_bytes()
                    || error.ends_with(OVER_AN_ENTRY.as_bytes()) =>
            {
                self.gather(&piece.call(&piece.args), Goal::Reply);
            }
            Owner::Client if is_over_slots && piece.spec.keys == Keys::Transaction => {
                self.reply_error(asked, SEVERAL_SLOTS);
            }
            Owner::Client | Owner::Whole => self.reply(asked, |replies| answer.tell(replies)),
            Owner::Message { heard } => {
                // The node counts its own clients, and no routers.
                let there = Elements::new(answer.value().unwrap_or_default()).integer();
                self.reply(asked, |replies| match there {
                    Some(there) => replies.integer(there + heard as i64),
                    None => answer.tell(replies),
                });
            }
            Owner::Burst(number) => self.burst_answered(number, answer),
            Owner::Reads(part) => self.reads_answered(asked.conn, part, answer),
            Owner::Watch => self.watch_answered(asked, piece.args.as_args(), answer),
            Owner::Part(part) => self.part_answered(&piece, part, answer),
            Owner::Sweep => self.sweep_answered(&piece, answer),
            Owner::InOrder => self.range_answered(&piece, answer),
            Owner::Manager(_) => self.manager_answered(&piece, answer),
            Owner::Survey(_) => self.survey_answered(&piece, answer),
            Owner::Wait(number) => self.wait_answered(&piece, number, answer),
            Owner::Post(number) => self.post_answered(&piece, number, answer),
            Owner::Nobody => drop(self.resumed.insert(asked.conn)),
        }
    }
}

fn is_handed(piece: &Piece) -> bool {
    matches!(piece.stage, Stage::Sent { is_handed, .. } if is_handed)
}
