//! The return path of outcomes: from a group or a link to the part that owns the request.

use bytes::Bytes;
use kvorum_kv::speculation::Replica;
use kvorum_kv::{Keys, Keyspace, Spec};
use kvorum_resp::limits::{REPLY_LACKS_MEMORY, REPLY_TOO_LONG};
use kvorum_resp::{Args, OutBuf, Outcome as ReplyKind, Replies, Version, replay, store};

use super::Front;
use crate::admin::changes::read_answer;
use crate::backend::local::Groups;
use crate::backend::wait_queues::is_nothing;
use crate::backend::{Ticket, error_texts};
use crate::connection::held::Held;
use crate::connection::replies::Answered;
use crate::dispatch::table::{Owner, SubRequest};
use crate::fanout::flush;
use crate::limits::{OUTPUT_BYTES_MAX, SMALL_READ_BYTES};
use crate::mail::{LOOP, Letter};
use crate::outcome::{Outcome, RequestRefusal};
use crate::pipeline::read_batches::CountRead;
use crate::pipeline::speculation::long::LongSpeculation;
use crate::pubsub::publishing::report_doubtful_messages;
use crate::request::{Cause, Origin, ReplyTo};

const UNREAD: RequestRefusal =
    RequestRefusal::unavailable("TRYAGAIN the primary or the slot has changed; nothing was read");

impl Front {
    /// Answers a request that a shard runs. `write` also executes it, so is called even if the client has
    /// left.
    #[inline]
    pub fn answer(&mut self, to: ReplyTo, write: impl FnOnce(&mut Replies<'_>)) {
        if self.cx.dispatcher.wait_queues.trying(to).is_none() {
            return self.pass_on(to, write);
        }
        let stored = store(write);
        self.answer_stored(to, &stored, |replies| replay(&stored, replies));
    }

    /// Like [`Self::answer`], for a reply that is already encoded in `stored`. This avoids a second copy.
    #[inline]
    pub fn answer_stored(
        &mut self,
        to: ReplyTo,
        stored: &[u8],
        write: impl FnOnce(&mut Replies<'_>),
    ) {
        if let Some(waiter) = self.cx.dispatcher.wait_queues.trying(to) {
            self.cx.dispatcher.wait_queues.tried(waiter, stored);
        }
        self.pass_on(to, write);
    }

    /// Answers a [`kvorum_kv::PROBE`]: a read that checks whether a blocked client's keys have an element.
    pub fn answer_probe(&mut self, to: ReplyTo, keyspace: &Keyspace) {
        let now_tick = self.cx.env.now_tick;
        match self.cx.dispatcher.wait_queues.probe(to, keyspace, now_tick) {
            Some(probe) => self.pass_on(to, |replies| probe.write_reply(replies)),
            None => self.refuse(to, UNREAD),
        }
    }

    /// Runs [`kvorum_kv::speculation::CONFIRM`], whose ReadIndex round has shown `replica` to be current.
    /// Checks that the keys which a script has read outside the Raft log are unchanged, or runs a batch of
    /// reads. `count` is told of those reads. It is `None` if they could show keys that have expired.
    pub fn confirm(&mut self, to: ReplyTo, replica: Replica<'_>, count: Option<CountRead<'_>>) {
        if let Some((ticket, _)) = self.cx.dispatcher.take_attempt(to.seq) {
            let (request, cx) = (self.cx.dispatcher.finish(ticket), &mut self.cx);
            cx.release(&request);
            match request.owner {
                Owner::Speculation(number, index) => {
                    (self.pipelines).confirm_speculations(cx, (number, index), replica);
                }
                Owner::ReadBatch(number) => {
                    let current = count.map(|count| (replica.keyspace, count));
                    self.pipelines.end_read_batch(cx, number, current);
                }
                owner => unreachable!("{owner:?} has asked for a round"),
            }
            self.settle();
        }
    }

    /// Takes the long scripts and transactions that the node must run on other threads, outside the Raft log.
    pub fn take_long_speculations(&mut self) -> Vec<LongSpeculation> {
        self.pipelines.take_long_speculations()
    }

    /// Takes the keys of each client that has begun to wait in several shards since the last call.
    pub fn take_spread_waits(&mut self) -> impl Iterator<Item = impl Iterator<Item = &[u8]>> {
        self.blocking.take_spread()
    }

    /// Returns true while another thread runs a long script or transaction outside the Raft log.
    #[must_use]
    pub fn has_long_speculations(&self) -> bool {
        self.pipelines.has_long_speculations()
    }

    /// Handles a long script or transaction that another thread has finished running outside the Raft log.
    pub fn end_long_speculation(&mut self, run: LongSpeculation, groups: &mut dyn Groups) {
        (self.pipelines).end_long_speculation(&mut self.cx, run, groups);
        self.settle();
    }

    /// Delivers a shard's reply: straight to the client if possible, or else to the component that asked.
    #[inline]
    fn pass_on(&mut self, to: ReplyTo, write: impl FnOnce(&mut Replies<'_>)) {
        let request_id = match to.origin {
            Origin::SubRequest => match self.cx.dispatcher.take_attempt(to.seq) {
                None => return write(&mut Replies::nobody()),
                Some((ticket, request))
                    if request.owner == Owner::Client
                        && request.thread.is_none()
                        && request.spec.keys != Keys::None
                        && request.open_question().is_none() =>
                {
                    let request = self.cx.dispatcher.finish(ticket);
                    self.cx.release(&request);
                    request.request_id
                }
                Some((ticket, &SubRequest { spec, version, .. })) => {
                    return self.pass_to_owner(ticket, spec, version, write);
                }
            },
            _ => to.request_id(),
        };
        self.cx.clients.reply(request_id, write);
        self.settle();
    }

    pub(super) fn pass_to_owner(
        &mut self,
        ticket: Ticket,
        spec: &Spec,
        version: Version,
        write: impl FnOnce(&mut Replies<'_>),
    ) {
        let room = self.reply_room() as usize;
        let mut out = OutBuf::new();
        let mut replies = Replies::client(&mut out, version);
        replies.limit(room / 2);
        write(&mut replies);
        let error = match replies.is_cut() {
            _ if out.len() > OUTPUT_BYTES_MAX => Some(REPLY_TOO_LONG),
            _ if out.sole_part().is_some() => None,
            is_cut => (is_cut || out.held_bytes() + out.len() > room).then_some(REPLY_LACKS_MEMORY),
        };
        self.cx.clients.reply_bytes += out.len() as u64;
        let reply: Bytes = match error {
            Some(text) => format!("-{text}\r\n").into(),
            None => (out.sole_part().cloned()).unwrap_or_else(|| out.to_vec().into()),
        };
        drop(out);
        self.pass(&reply, |front| {
            front.attempt_ended(ticket, &error_texts::outcome_of_run(spec, &reply));
        });
        self.settle();
    }

    /// Calls `hand_on` to deliver a node's reply. During the call a long reply counts as used memory, and the
    /// client's output buffer can reference it without a copy.
    pub(super) fn pass<R>(&mut self, reply: &Bytes, hand_on: impl FnOnce(&mut Self) -> R) -> R {
        if reply.len() <= SMALL_READ_BYTES {
            return hand_on(self);
        }
        let memory = &mut self.cx.clients.memory;
        memory.passing = reply.clone();
        memory.passing_bytes += reply.len();
        let result = hand_on(self);
        let memory = &mut self.cx.clients.memory;
        memory.passing = Bytes::new();
        memory.passing_bytes -= reply.len();
        result
    }

    /// Ends a request that a group has refused, or whose outcome the group does not know.
    pub fn refuse<'a>(&mut self, to: ReplyTo, outcome: impl Into<Outcome<'a>>) {
        self.cx.dispatcher.wait_queues.not_tried(to);
        if to.origin != Origin::SubRequest {
            self.cx.clients.conclude(to.request_id(), &outcome.into());
        } else if let Some((ticket, _)) = self.cx.dispatcher.take_attempt(to.seq) {
            self.attempt_ended(ticket, &outcome.into());
        }
        self.settle();
    }

    /// Requeues a request that a Raft group returns without having run it. It arrived at `since_tick`.
    pub fn give_back(&mut self, to: ReplyTo, spec: &'static Spec, args: Args<'_>, since_tick: u64) {
        if to.origin == Origin::SubRequest {
            self.cx.dispatcher.given_back(&mut self.cx.env, to.seq);
            return self.settle();
        }
        if to.origin != Origin::Client && !spec.is_write() {
            // This read came from another front end. If requeued, it could run after its client's later
            // reads. Refuse it instead, so that the sender retries them all in order.
            return self.refuse(to, UNREAD);
        }
        self.cx.clients.hold(Held {
            request_id: to.request_id(),
            spec,
            args: args.into(),
            deadline_tick: since_tick + self.cx.env.config.deadline_ticks,
            cause: Cause::Group(0),
        });
        self.cx.clients.retries_held = true;
    }

    pub(super) fn attempt_ended(&mut self, ticket: Ticket, outcome: &Outcome<'_>) {
        let verdict = self
            .cx
            .dispatcher
            .verdict_in(&mut self.cx.env, ticket, outcome);
        let outcome = verdict.as_ref().unwrap_or(outcome);
        if let Some(request) = self
            .cx
            .dispatcher
            .answered(&mut self.cx.env, ticket, outcome)
        {
            if matches!(verdict, Some(Outcome::Done(reply)) if !is_nothing(reply)) {
                report_doubtful_messages(&mut self.cx, &request);
            }
            self.notify_owner(request, outcome);
        }
    }

    /// Does the follow-up work for answered requests, such as publishing a transaction's messages. It must be
    /// done before a client's next request runs, which may rely on all effects of the previous one.
    #[inline]
    pub(super) fn settle(&mut self) {
        loop {
            while let Some(answered) = self.cx.clients.next_answered() {
                let Answered {
                    request_id,
                    kind,
                    withheld,
                    ..
                } = answered;
                match answered.denial {
                    Some(sentence) if self.cx.env.is_thread() => {
                        (self.cx.outboxes).post(LOOP, Letter::Denial(request_id.conn, sentence));
                    }
                    Some(sentence) => {
                        (self.acl).note_denial_in_script(&mut self.cx, request_id.conn, &sentence);
                    }
                    None => {}
                }
                self.pubsub.publish_unsent(
                    &mut self.cx,
                    request_id,
                    kind == ReplyKind::Value,
                    withheld,
                );
                self.pipelines.maybe_end_flight(&self.cx, request_id, kind);
            }
            match self.cx.dispatcher.next_ended() {
                Some((request, outcome)) => self.notify_owner(request, &outcome),
                None => return,
            }
        }
    }

    pub(super) fn notify_owner(&mut self, request: SubRequest, outcome: &Outcome<'_>) {
        match request.thread {
            Some(_) => self.cx.answer_thread(request, outcome),
            None => self.notify_part(&request, outcome),
        }
    }

    fn notify_part(&mut self, request: &SubRequest, outcome: &Outcome<'_>) {
        let (cx, request_id) = (&mut self.cx, request.request_id);
        cx.release(request);
        cx.env.counters.unknown += u64::from(matches!(outcome, Outcome::Unknown(_)));
        match request.owner {
            Owner::Client | Owner::Message(_) => cx.clients.conclude(request_id, outcome),
            Owner::Batch(number) => self.pipelines.batch_answered(cx, number, outcome),
            Owner::ReadBatch(number) => self.pipelines.end_read_batch(cx, number, None),
            Owner::Burst(number) => self.pipelines.burst_answered(cx, number, outcome),
            Owner::Reads(number, part) => {
                self.pipelines.reads_answered(cx, number, part, outcome);
            }
            Owner::Speculation(number, index) => {
                (self.pipelines).speculation_answered(cx, (number, index), request.spec, outcome);
            }
            Owner::Watch => cx
                .clients
                .watch_answered(request_id, request.args.as_args(), outcome),
            Owner::Part(part) => self.fanout.part_answered(cx, request, part, outcome),
            Owner::Sweep => self.fanout.sweep_answered(cx, request, outcome),
            Owner::Flush => {
                if let Some(catalog) = flush::answered(cx, request, outcome) {
                    self.receive_catalog(catalog);
                }
            }
            Owner::Search(number) => {
                if let Some(catalog) = self.searches.answered(cx, number, request, outcome) {
                    self.receive_catalog(&catalog);
                    self.searches.restart(&mut self.cx, number);
                }
            }
            Owner::Feed => self.feeds.answered(cx, request.slot, outcome),
            Owner::Copies => self.fanout.copies_answered(cx, request, outcome),
            Owner::InOrder => self.fanout.range_answered(cx, request, outcome),
            Owner::Broadcast(_) => {
                self.fanout
                    .broadcast_answered(cx, request, outcome, &mut self.scripts);
            }
            Owner::Wait(number) => self.blocking.wait_answered(cx, request, number, outcome),
            Owner::Probe(number) => self.blocking.probe_answered(cx, request, number, outcome),
            Owner::Tries(number) => self.blocking.tries_answered(cx, number, outcome),
            Owner::Manager(_) => {
                if let Some((_, catalog)) = read_answer(outcome) {
                    self.receive_catalog(catalog);
                }
                let (acl, fanout) = (&mut self.acl, &mut self.fanout);
                (self.changes).answered(&mut self.cx, acl, fanout, request, outcome);
            }
            Owner::Install => self.changes.installs.answered(cx, request_id, outcome),
            Owner::Nobody => _ = cx.clients.resumed.insert(request_id.conn),
        }
    }
}
