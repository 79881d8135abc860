//! Whether an outcome goes to its owner, or the sub-request is sent again.
//!
//! A refused sub-request is retried until its deadline. One that may have happened is sent again only if it
//! is a read or has a session; see [`super::lost_answers`] for a write.

use kvorum_base::ConnId;
use kvorum_kv::burst;

use super::Dispatcher;
use super::table::{Class, Id, Owner, Replica, SubRequest};
use crate::backend::Ticket;
use crate::env::Env;
use crate::event::PortMode;
use crate::limits::{
    ANSWER_GRACE_TICKS, DEADLINE_CHECK_TICKS, REDIRECTS_AT_ONCE, SEARCH_GRACE_TICKS,
    STARVED_ANSWER_GRACE_TICKS, UNREAD_REPLIES,
};
use crate::outcome::{Outcome, Reason, RequestRefusal};

const REDIRECTED: RequestRefusal = RequestRefusal::unavailable(
    "CLUSTERDOWN the nodes send this request to each other; nothing was done",
);
const LATE: RequestRefusal =
    RequestRefusal::unavailable("TRYAGAIN it was not answered in time; nothing was changed");
const UNANSWERED: Outcome<'_> = Outcome::Unknown(
    b"UNKNOWN it may or may not have happened, now or later: no answer came in time",
);

impl Dispatcher {
    /// Looks up the sub-request that a local Raft group has answered; `None` if it has ended or was resent.
    #[inline]
    pub(crate) fn take_attempt(&mut self, number: u32) -> Option<(Ticket, &SubRequest)> {
        let ticket = self
            .at_groups
            .take(number)
            .expect("one answer for an attempt");
        Some((ticket, self.table.holder(ticket)?))
    }

    /// Removes and returns the sub-request that a local Raft group is about to run. The ticket must be valid.
    #[inline]
    pub(crate) fn finish(&mut self, ticket: Ticket) -> SubRequest {
        self.table.remove(ticket.id)
    }

    /// Handles an attempt's outcome. Returns the sub-request if that is final, or else schedules a retry.
    pub(crate) fn answered(
        &mut self,
        env: &mut Env,
        ticket: Ticket,
        outcome: &Outcome<'_>,
    ) -> Option<SubRequest> {
        let (id, request) = (ticket.id, self.table.holder(ticket)?);
        match (outcome, outcome.reason()) {
            _ if request.open_question().is_some() => {
                self.try_later(env, id, RequestRefusal::NO_PRIMARY);
            }
            (Outcome::Unknown(_), _)
                if request.question.is_some() && !env.has_passed(request.last_tick()) =>
            {
                self.doubt(env, id);
            }
            // The batch has run, but its answer was left out for its size. The receipt has the short replies.
            (Outcome::Done([b'-', ..]), _)
                if matches!(request.owner, Owner::Batch(_))
                    && request.question.is_some()
                    && !env.has_passed(request.last_tick()) =>
            {
                self.doubt(env, id);
            }
            // This front end lacks the memory for the reply, so a retry at the primary would fail too.
            (Outcome::Refused(refusal), _) if refusal.text() == UNREAD_REPLIES.as_bytes() => {
                return Some(self.table.remove(id));
            }
            (Outcome::Refused(_), _) if request.replica == Replica::Local => self.table.recall(id),
            (_, Some(Reason::Misaddressed(right))) => {
                request.correction = Some(Box::new(*right));
                self.try_at_once(env, id, REDIRECTED);
            }
            (_, Some(Reason::Moved(slot, address))) if request.mode == PortMode::Redis => {
                let node = self.remote.node_at(address, false);
                if let Owner::Manager(named) = &mut request.owner {
                    *named = Some(node);
                } else {
                    env.counters.redirects += 1;
                    self.remote.map.redirected(*slot, node, env.now_tick);
                    // Refresh the whole slot map, since neighbouring slots have often moved too.
                    self.remote.want_map();
                }
                self.try_at_once(env, id, REDIRECTED);
            }
            (_, Some(Reason::RunAt(home))) => {
                request.home = Some(*home);
                self.try_at_once(env, id, REDIRECTED);
            }
            (Outcome::Refused(refusal), Some(Reason::Unavailable)) => {
                self.try_later(env, id, refusal.clone());
            }
            (Outcome::Unknown(text), _) if matches!(request.class, Class::Read | Class::Once) => {
                request.is_in_doubt |= request.class == Class::Once;
                self.try_later(env, id, RequestRefusal::new(Reason::Unavailable, *text));
            }
            _ => return Some(self.table.remove(id)),
        }
        None
    }

    /// Retries a sub-request that a Raft group in this process has handed back without running it.
    pub(crate) fn given_back(&mut self, env: &mut Env, number: u32) {
        if let Some((ticket, _)) = self.take_attempt(number) {
            self.try_at_once(env, ticket.id, RequestRefusal::NO_PRIMARY);
        }
    }

    fn try_at_once(&mut self, env: &mut Env, id: Id, refusal: RequestRefusal) {
        let request = &mut self.table[id];
        request.redirects += 1;
        if request.redirects > REDIRECTS_AT_ONCE || env.has_passed(request.deadline_tick) {
            return self.try_later(env, id, refusal);
        }
        request.refusal.get_or_insert_with(|| refusal.into());
        self.table.recall(id);
    }

    pub(super) fn try_later(&mut self, env: &mut Env, id: Id, refusal: RequestRefusal) {
        self.table.recall(id);
        self.remote.want_map();
        let request = &mut self.table[id];
        if burst::is_any(request.spec) && !request.is_in_doubt || request.is_for_round() {
            // Fail a batch instead of backing off, so that its commands for healthy shards need not wait.
            return self.end(id, refusal);
        }
        request.refusal = Some(refusal.into());
        if let Owner::Manager(node) = &mut request.owner {
            // Forget the metadata group's last known primary: it may be gone, and any node can redirect.
            *node = None;
        }
        if env.has_passed(request.last_tick()) {
            return self.give_up(env, id);
        }
        // A read that is retried at its deadline has no time to be confirmed, and its timeout would blame a
        // lost majority. So it stays parked, and ends with this refusal, which names the real cause.
        let is_last = request.class == Class::Read
            && env.has_passed(request.last_tick().saturating_sub(DEADLINE_CHECK_TICKS));
        let delay_ticks = if is_last { ANSWER_GRACE_TICKS } else { 0 };
        self.table.park(id, env.now_tick + delay_ticks);
        env.counters.parked += 1;
    }

    /// Times out overdue sub-requests. One that was already sent gets a grace period. A sent request of a
    /// cluster client never times out, since the local Raft group always finishes what it has accepted.
    pub(super) fn give_up_overdue(&mut self, env: &mut Env) {
        let is_starved = env.starvation.affects_any_node();
        let overdue = self.table.select(|request| match request.is_handed() {
            true if kvorum_kv::search::is_shard_search(request.spec) => {
                env.has_passed(request.last_tick() + SEARCH_GRACE_TICKS)
            }
            true => {
                let grace_ticks = match is_starved && !request.is_harmless() {
                    true => STARVED_ANSWER_GRACE_TICKS,
                    false => ANSWER_GRACE_TICKS,
                };
                request.mode == PortMode::Redis && env.has_passed(request.last_tick() + grace_ticks)
            }
            false => env.has_passed(request.last_tick()),
        });
        overdue.into_iter().for_each(|id| self.give_up(env, id));
    }

    pub(crate) fn give_up_all(&mut self, env: &mut Env) {
        for id in self.table.select(|_| true) {
            self.give_up(env, id);
        }
    }

    fn give_up(&mut self, env: &mut Env, id: Id) {
        let request = &mut self.table[id];
        if (request.is_handed() || request.is_in_doubt) && !request.is_harmless() {
            return self.end(id, UNANSWERED);
        }
        let refusal = request.refusal.take().map_or(LATE, |last| *last);
        env.counters.timeouts += 1;
        self.end(id, refusal);
    }

    /// Fails the sub-requests that have certainly not run and may contain a command of this client.
    pub(crate) fn withdraw(&mut self, conn: ConnId, refusal: &RequestRefusal) {
        let unsent = self.table.select(|request| {
            let may_be_own = request.request_id.conn == conn
                || matches!(request.owner, Owner::Batch(_) | Owner::Burst(_));
            may_be_own && !request.is_handed() && !request.is_in_doubt
        });
        unsent
            .into_iter()
            .for_each(|id| self.end(id, refusal.clone()));
    }
}
