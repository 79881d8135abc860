//! Sub-requests whose answer may never come: their link has broken, or their shard has another primary.
//!
//! For a write the dispatcher then sends a query for its receipt, the stored reply ([`crate::receipt`]), and
//! retries that until there is a verdict. A refusal of the query says nothing about the write.

use kvorum_base::GroupId;
use kvorum_resp::ArgsBuf;

use super::Dispatcher;
use super::table::{Class, Id, Owner, SubRequest};
use crate::backend::remote::map::NodeAt;
use crate::backend::wait_queues::is_nothing;
use crate::backend::{Ticket, Via, error_texts};
use crate::bugs;
use crate::env::Env;
use crate::event::{LinkId, PortMode};
use crate::limits::LINK_DOUBT_TICKS;
use crate::outcome::{Outcome, RequestRefusal};
use crate::receipt::{Question, ReceiptId, Verdict};

pub(super) const MANAGER: GroupId = GroupId(0);

const NOT_RUN: RequestRefusal =
    RequestRefusal::unavailable("TRYAGAIN the primary or its link has failed; nothing was done");
const LINK_BROKE: Outcome<'_> = Outcome::Unknown(
    b"UNKNOWN it may or may not have happened, now or later: the link to the node broke before it answered",
);
const RECEIPT_GONE: Outcome<'_> = Outcome::Unknown(
    b"UNKNOWN it may or may not have happened: its reply was lost, and its shard has no copy of it",
);

pub(super) fn args_of(question: &Question) -> ArgsBuf {
    [&b"KVORUM.LINK"[..], b"RECEIPT", &question.encode()]
        .into_iter()
        .collect()
}

impl Dispatcher {
    /// Records the Raft group and term that an attempt goes to. For a write, returns the id under which
    /// replicas will store its reply.
    #[inline]
    pub(super) fn address(&mut self, env: &Env, id: Id, via: Via) -> Option<ReceiptId> {
        let request = &mut self.table[id];
        let led = self
            .remote
            .led_at(via)
            .filter(|_| request.mode == PortMode::Redis);
        let request_id = request.open_question().map(|question| question.id.group);
        let found = led
            .into_iter()
            .flatten()
            .find(|led| match (request_id, request.owner) {
                (Some(group), _) => led.leadership.group == group,
                (_, Owner::Manager(_)) => led.leadership.group == MANAGER,
                (_, Owner::Broadcast(_)) => false,
                _ => led.slots.contains(request.target()),
            });
        let correction = request.correction.take().map(|right| *right);
        let to = correction
            .or(found.map(|led| led.leadership))
            .unwrap_or_default();
        (request.sent_to, request.is_outdated) =
            (to.is_some().then_some((to.group, to.term)), false);
        if let (Owner::Message(number), Class::Once) = (request.owner, request.class) {
            return Some(ReceiptId {
                sender: env.config.incarnation,
                number,
                oldest: self.open_messages.first().copied().unwrap_or(number),
                group: to.group,
                term: to.term,
            });
        }
        if request.class != Class::Write || request_id.is_some() {
            return None;
        }
        // A write's id names the primary's term. If that is unknown, send term 0: the primary then refuses
        // the write, and reports its term.
        let has_id = led.is_some() && (to.is_some() || correction.is_none());
        if has_id && matches!(request.owner, Owner::Wait(_)) {
            // Extend the deadline: a blocking pop that may have run must not be ended by its timeout.
            request.extended_deadline_tick = env.deadline_tick();
        }
        let conn = (!matches!(request.owner, Owner::Wait(_))).then_some(request.request_id.conn);
        let writer = request.is_tracked.then_some(conn);
        self.table.close_receipt(id);
        let receipt = has_id.then(|| self.table.open_receipt(id, env.config.incarnation, to))?;
        if let Some(conn) = writer {
            self.writers.insert(
                (to.group, receipt.number),
                (conn, env.now_tick + crate::limits::FEED_LEASE_TICKS),
            );
        }
        Some(receipt)
    }

    /// Returns the number of a new pub/sub message, under which nodes recognize it if it is sent again.
    pub(crate) fn number_message(&mut self) -> u64 {
        self.last_message += 1;
        self.open_messages.insert(self.last_message);
        self.last_message
    }

    /// Returns the primary that can say whether a write with a lost reply has run.
    pub(super) fn node_with_receipt(&mut self, env: &Env, id: Id) -> Option<NodeAt> {
        let request = &mut self.table[id];
        let receipt = request.open_question()?.id;
        let (_, node) = self
            .remote
            .primary_of(receipt.group)
            .filter(|(term, _)| *term >= receipt.term)?;
        if env.config.planted.has(bugs::NEW_OWNER_ASKED) {
            return self.remote.map.owner(request.target());
        }
        Some(node)
    }

    /// Gives up on an attempt that a node may have received. Depending on its class, the request is then
    /// retried, or its shard is asked whether it ran, or it ends with an unknown outcome.
    pub(super) fn doubt(&mut self, env: &Env, id: Id) {
        let request = &mut self.table[id];
        let mut is_lost = false;
        match (request.class, request.question) {
            (Class::Read, _) => {}
            (Class::Once, _) => request.is_in_doubt = true,
            // A message is not logged, so no receipt shows whether it was published.
            _ if request.publishes() && !request.has_write() => return self.end(id, LINK_BROKE),
            (Class::Write, Some(_)) => request.is_in_doubt = !request.is_harmless(),
            // No reply is stored for this write, so nobody can tell whether it ran. Never send it again.
            (Class::Write, None) | (Class::Message, _) => is_lost = true,
        }
        if is_lost && !env.config.planted.has(bugs::UNKNOWN_RESENT) {
            return self.end(id, LINK_BROKE);
        }
        self.table.recall(id);
    }

    /// Abandons the attempts whose primary has since been replaced. One call marks such an attempt, and the
    /// next abandons it. The delay is for an old primary that still answers after a leadership transfer.
    pub(super) fn follow_terms(&mut self, env: &Env) {
        if self.table.len() == 0 || env.config.planted.has(bugs::HIGHER_TERM_IGNORED) {
            return;
        }
        let terms = self.remote.terms();
        let is_replaced = |(group, term)| terms.get(&group).is_some_and(|highest| *highest > term);
        // Only the node that publishes a message can confirm it, so wait for that node while it responds.
        let is_awaited = |request: &SubRequest| {
            let responds =
                |id: LinkId| !self.remote[id.index].is_silent(env.now_tick, LINK_DOUBT_TICKS);
            request.publishes() && matches!(request.via(), Some(Via::Link(id)) if responds(id))
        };
        for id in self.table.select(|request| {
            request.is_handed() && request.sent_to.is_some_and(is_replaced) && !is_awaited(request)
        }) {
            if std::mem::replace(&mut self.table[id].is_outdated, true) {
                self.doubt(env, id);
            }
        }
    }

    /// Returns a write's outcome, if `answer` is the shard's verdict on whether that write has run.
    pub(crate) fn verdict_in<'a>(
        &mut self,
        env: &mut Env,
        ticket: Ticket,
        answer: &Outcome<'a>,
    ) -> Option<Outcome<'a>> {
        let request = self
            .table
            .holder(ticket)
            .filter(|request| request.open_question().is_some())?;
        let Outcome::Done(reply) = *answer else {
            return None;
        };
        let outcome = match Verdict::parse(reply)? {
            // A blocking command found nothing. Retry it, to queue the client at the new primary.
            Verdict::Ran(reply) if matches!(request.owner, Owner::Wait(_)) && is_nothing(reply) => {
                NOT_RUN.into()
            }
            Verdict::Ran(reply) => error_texts::outcome_of_run(request.spec, reply),
            Verdict::NotRun => NOT_RUN.into(),
            Verdict::Gone => RECEIPT_GONE,
        };
        (request.is_in_doubt, request.waits) = (false, 0);
        self.table.close_receipt(ticket.id);
        env.counters.receipts += 1;
        Some(outcome)
    }
}
