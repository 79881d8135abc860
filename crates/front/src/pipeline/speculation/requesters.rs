//! The sources of speculative requests, and how each gets its replies or falls back to the log.
//!
//! - *A pipeline* speculates if its whole next burst might only read. So the burst keeps its position among
//!   the connection's writes, and a pipeline that needs a log entry anyway gets only one.
//! - *A link* brings the speculations of a router, or of a node that lacks the replica of the first key. They
//!   are never forwarded twice.
//! - *A front thread* has no replicas, and passes its speculations to the event loop.
//! - *A cluster client* has no queue, so only a request that is alone on its connection speculates.
//!
//! ```text
//! the reply to KVORUM.LINK TRY: that of a burst. If no command has run, then in place of the versions:
//! | 1 if the script is to blame, 1 | a block for each key that the run has learnt |
//! ```

use kvorum_base::cursor::put_block;
use kvorum_base::{Reader, Slot};
use kvorum_kv::burst::{self, Answers, Role};
use kvorum_kv::command::table;
use kvorum_kv::speculation::{CONFIRM, Replica, Requests, is_candidate, is_plain_read};
use kvorum_kv::{Poll, Spec, keys_of, slot_of_keys};
use kvorum_resp::{Args, ArgsBuf, OutBuf, Replies, Version};

use super::long::LongSpeculation;
use super::writers::{Fingerprint, fingerprint};
use super::{Ending, Speculation};
use crate::backend::local::Groups;
use crate::context::Context;
use crate::dispatch::table::SubRequest;
use crate::event::PortMode;
use crate::limits::BURST_COST_MAX;
use crate::merge::merge_of;
use crate::outcome::Outcome;
use crate::pipeline::queue::{Flight, Member};
use crate::pipeline::queues::QueueId;
use crate::pipeline::{Pipelines, shard_of};
use crate::request::Call;
use crate::statistics::Stamp;

/// A script that does nothing. If a real script uses undeclared keys, this one goes before it in the batch
/// and declares them, so that the batch locks and fetches them in advance.
const BORROWS: &str = "-- borrows the keys of the next script";

#[derive(Debug)]
pub(super) enum Requester {
    Queue(QueueId),
    /// Another front end, with the name and arrival time of each command for the statistics.
    Link(Vec<Stamp>),
    Thread(Box<SubRequest>),
    ClusterClient(Fingerprint),
}

/// Whether a pipelined command can run speculatively, outside the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Eligibility {
    /// The command must go through the Raft log, perhaps because an attempt without the log has failed.
    None,
    /// A plain read. It may be grouped with other commands that run outside the Raft log.
    Read,
    /// A read such as SINTER that combines keys. If they span shards, it first runs without the Raft log.
    Combining,
    /// A write such as RPOP that changes nothing if its keys are missing. It is tried as a read, unless a
    /// local replica has one of those keys.
    Poll,
    Candidate(Fingerprint),
}

/// The details of a request that was tried as a read, but must go through the Raft log after all.
#[derive(Default, Debug)]
pub(super) struct Fallback {
    pub(super) blames_script: bool,
    /// The undeclared keys that the run has used.
    pub(super) learnt: ArgsBuf,
}

impl Eligibility {
    #[inline]
    pub(crate) fn of(call: &Call<'_>, role: Option<Role>) -> Self {
        let Call { spec, args, .. } = *call;
        let combines = || merge_of(spec).is_none() && keys_of(spec, args).nth(1).is_some();
        match role {
            _ if Poll::of(spec, args).is_some() => Self::Poll,
            Some(Role::Write) => Self::None,
            _ if args.len() > 2 && is_plain_read(spec) && combines() => Self::Combining,
            Some(Role::Read) if is_plain_read(spec) => Self::Read,
            _ if is_candidate(spec, args) => Self::Candidate(fingerprint(call)),
            _ => Self::None,
        }
    }
}

impl Fallback {
    pub(super) fn blaming(blames_script: bool) -> Self {
        Self {
            blames_script,
            ..Self::default()
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![u8::from(self.blames_script)];
        for name in self.learnt.as_args().iter() {
            put_block(&mut bytes, name);
        }
        bytes
    }
}

fn write_ending(ending: &Ending, replies: &mut Replies<'_>) {
    match ending {
        Ok(answered) => burst::reply_answers(answered, &[], replies),
        Err(fallback) => burst::reply_answers(&[], &fallback.encode(), replies),
    }
}

/// Parses another node's answer to requests that it tried to run as reads, outside the Raft log: their
/// replies, or the details of why it gave up.
pub(super) fn read_ending(Answers { replies, versions }: Answers<'_>) -> Ending {
    if !replies.is_empty() {
        return Ok(replies.into_iter().map(<[u8]>::to_vec).collect());
    }
    let mut reader = Reader::new(versions);
    Err(Fallback {
        blames_script: reader.u8("blame").is_ok_and(|blames| blames == 1),
        learnt: std::iter::from_fn(|| reader.block("learnt key").ok()).collect(),
    })
}

impl Pipelines {
    /// Runs a queue's next commands speculatively, outside the log, if that is promising. Returns true if so.
    pub(in super::super) fn maybe_speculate(
        &mut self,
        cx: &Context,
        id: QueueId,
        groups: &dyn Groups,
    ) -> bool {
        let queue = &mut self.queues[id];
        let (mut count, mut cost, mut admitted) = (0, 0, Vec::new());
        let (is_lone, leads_apart) = (queue.members.len() == 1, queue.members[0].role.is_none());
        for member in queue.members.iter_mut().take(queue.window) {
            cost += member.cost();
            let is_apart = member.role.is_none() || leads_apart;
            member.settle_eligibility(is_lone, cx, groups);
            let may_join = match member.eligibility {
                _ if count > 0 && (cost > BURST_COST_MAX || is_apart) => break,
                Eligibility::None | Eligibility::Poll | Eligibility::Combining => false,
                Eligibility::Read => true,
                Eligibility::Candidate(script) if admitted.contains(&script) => true,
                Eligibility::Candidate(script) => {
                    admitted.push(script);
                    self.speculations.writers.admits(script)
                }
            };
            if !may_join {
                return false;
            }
            count += 1;
        }
        if admitted.is_empty() {
            return false;
        }
        let members = queue.members.range(..count);
        let requests = Requests {
            all: members.map(|one| (one.spec, one.args.clone())).collect(),
            version: queue.version,
            has_one_shard: false,
            may_move: true,
            seed: self.speculations.next_seed(cx),
            ..Requests::default()
        };
        let (request_id, deadline_tick) =
            (queue.members[0].request_id, self.flight_deadline(cx, id));
        self.speculations
            .begin(Requester::Queue(id), request_id, deadline_tick, requests);
        self.queues[id].flight = Flight::Burst(count);
        true
    }

    /// Tries another front end's commands as reads, outside the Raft log. `call` is a valid KVORUM.LINK TRY.
    pub(crate) fn speculate_for_link(&mut self, cx: &Context, call: &Call<'_>, stamps: Vec<Stamp>) {
        let (request_id, deadline_tick) = (call.request_id, call.deadline_tick);
        let version = (cx.clients[request_id.conn].connection).version(request_id.seq);
        let requests = self.requests_of(cx, call.args, version);
        self.speculations
            .begin(Requester::Link(stamps), request_id, deadline_tick, requests);
    }

    /// Tries a front thread's commands as reads, here or at a node with their replica.
    pub(crate) fn speculate_for_thread(&mut self, cx: &Context, request: SubRequest) {
        let requests = Requests {
            may_move: true,
            ..self.requests_of(cx, request.args.as_args(), request.version)
        };
        let (request_id, deadline_tick) = (request.request_id, request.deadline_tick);
        (self.speculations).begin(
            Requester::Thread(Box::new(request)),
            request_id,
            deadline_tick,
            requests,
        );
    }

    /// Returns the commands of a KVORUM.LINK TRY.
    fn requests_of(&self, cx: &Context, args: Args<'_>, version: Version) -> Requests {
        Requests {
            all: (burst::members(args).map(|one| (one.spec, one.spelled_out(args)))).collect(),
            version,
            has_one_shard: false,
            may_move: false,
            seed: self.speculations.next_seed(cx),
            ..Requests::default()
        }
    }

    /// Tries a cluster client's script or transaction as a read, if that is promising. Returns true if so.
    pub(crate) fn maybe_speculate_for_cluster_client(
        &mut self,
        cx: &mut Context,
        call: &Call<'_>,
        groups: &dyn Groups,
    ) -> bool {
        let Call { spec, args, .. } = *call;
        let is_led = |slot: Option<Slot>| slot.is_some_and(|slot| groups.leads(slot));
        if cx.clients[call.request_id.conn].connection.outstanding() != 1
            || !is_candidate(spec, args)
            || !slot_of_keys(keys_of(spec, args)).is_ok_and(is_led)
        {
            return false;
        }
        let script = fingerprint(call);
        if !self.speculations.writers.admits(script) || cx.clients.go_alone(call).is_err() {
            return false;
        }
        let requests = Requests {
            all: vec![(spec, args.into())],
            version: cx.clients[call.request_id.conn]
                .connection
                .version(call.request_id.seq),
            has_one_shard: true,
            may_move: false,
            seed: self.speculations.next_seed(cx),
            ..Requests::default()
        };
        let (request_id, deadline_tick) = (call.request_id, call.deadline_tick);
        (self.speculations).begin(
            Requester::ClusterClient(script),
            request_id,
            deadline_tick,
            requests,
        );
        true
    }

    /// Tries the pending scripts and transactions as reads, outside the Raft log. While MONITOR is on
    /// (`is_watched`) they go through the log instead, since MONITOR would show every retry.
    pub(crate) fn speculate(
        &mut self,
        cx: &mut Context,
        groups: &mut dyn Groups,
        is_watched: bool,
    ) {
        while is_watched && let Some(number) = self.speculations.due.pop_front() {
            self.speculations.end(number, Err(Fallback::default()));
        }
        if self.speculations.has_work() {
            self.speculations.run_due(cx, groups);
        }
        self.answer_requesters(cx);
    }

    pub(crate) fn confirm_speculations(
        &mut self,
        cx: &mut Context,
        owner: (u64, u32),
        replica: Replica<'_>,
    ) {
        for waiter in self.speculations.shared.take(owner) {
            self.speculations.confirm(cx, waiter, replica);
        }
        self.answer_requesters(cx);
    }

    pub(crate) fn speculation_answered(
        &mut self,
        cx: &mut Context,
        owner: (u64, u32),
        spec: &Spec,
        outcome: &Outcome<'_>,
    ) {
        if std::ptr::eq(spec, &raw const CONFIRM) {
            for waiter in self.speculations.shared.take(owner) {
                self.speculations.answered(cx, waiter, spec, outcome);
            }
        } else {
            self.speculations.answered(cx, owner, spec, outcome);
        }
        self.answer_requesters(cx);
    }

    pub(crate) fn end_long_speculation(
        &mut self,
        cx: &mut Context,
        job: LongSpeculation,
        groups: &mut dyn Groups,
    ) {
        self.speculations.end_long_run(cx, job, groups);
        self.answer_requesters(cx);
    }

    pub(crate) fn give_up_speculations(&mut self, cx: &mut Context) {
        while let Some(number) = self.speculations.all.keys().next().copied() {
            self.speculations.end(number, Err(Fallback::default()));
        }
        self.answer_requesters(cx);
    }

    fn answer_requesters(&mut self, cx: &mut Context) {
        while let Some((one, ending)) = self.speculations.ended.pop_front() {
            let Speculation { request_id, .. } = *one;
            let counters = &mut cx.env.counters;
            match &ending {
                _ if matches!(one.asker, Requester::Link(_) | Requester::Thread(_)) => {}
                Ok(replies) => counters.speculations_confirmed += replies.len() as u64,
                Err(_) => counters.speculations_given_up += 1,
            }
            let writers = &mut self.speculations.writers;
            match (one.asker, ending) {
                (Requester::Queue(id), Ok(replies)) => self.answer_flight(cx, id, &replies),
                (Requester::Queue(id), Err(fallback)) => self.leave_to_log(id, fallback),
                (Requester::Link(mut stamps), ending) => {
                    stamps.truncate(ending.as_ref().map_or(0, Vec::len));
                    if let Some(link) = cx.clients.get_mut(request_id.conn) {
                        link.bursts.insert(request_id.seq, stamps);
                    }
                    (cx.clients).reply(request_id, |replies| write_ending(&ending, replies));
                }
                (Requester::Thread(request), ending) => {
                    let mut out = OutBuf::new();
                    write_ending(&ending, &mut Replies::client(&mut out, request.version));
                    cx.answer_thread(*request, &Outcome::Done(&out.to_vec()));
                }
                (Requester::ClusterClient(script), Ok(replies)) => {
                    writers.note_reply(script);
                    cx.clients.conclude(request_id, &Outcome::Done(&replies[0]));
                }
                (Requester::ClusterClient(script), Err(fallback)) => {
                    if fallback.blames_script {
                        writers.note_strike(script);
                    }
                    let (spec, args) = &one.requests.all[0];
                    let args = args.as_args();
                    let call =
                        Call::new(request_id, PortMode::Primary, spec, args, one.deadline_tick);
                    cx.run_again(&call);
                }
            }
        }
    }

    fn answer_flight(&mut self, cx: &mut Context, id: QueueId, replies: &[Vec<u8>]) {
        let count = self.queues[id].in_flight();
        let cut = Some(replies.len()).filter(|ran| *ran < count);
        // The batch ran without the Raft log, and stopped at a pop that found an element and so must write.
        // Record this failure, so that pops which keep finding elements go straight to the log.
        let busy = cut.and_then(|ran| self.queues[id].members[ran].give_up_poll());
        if let Some(poll) = busy {
            self.speculations.writers.note_strike(poll);
        }
        for reply in replies.iter().take(count) {
            let member = self.queues[id].members.pop_front().expect("a member");
            if let (Eligibility::Candidate(script), None) = (member.eligibility, busy) {
                self.speculations.writers.note_reply(script);
            }
            self.answer_member(cx, &member, |replies| {
                Outcome::Done(reply).write_reply(replies);
            });
        }
        self.note_progress(cx, id, cut.filter(|_| busy.is_none()));
        self.queues.end_flight(id);
    }

    /// Handles a failed attempt to run a queue's commands without the Raft log. They are requeued. The
    /// command that prompted the attempt, such as a script, will now go through the log.
    fn leave_to_log(&mut self, id: QueueId, fallback: Fallback) {
        let count = self.queues[id].in_flight();
        let mut flight = self.queues[id].members.range_mut(..count);
        let first = flight.find_map(|member| {
            match std::mem::replace(&mut member.eligibility, Eligibility::None) {
                Eligibility::Candidate(script) => Some((member, script)),
                _ => None,
            }
        });
        if let Some((member, script)) = first {
            if fallback.blames_script {
                self.speculations.writers.note_strike(script);
            }
            if member.role == Some(Role::Finding) && !fallback.learnt.as_args().is_empty() {
                member.learnt = Some(Box::new(fallback.learnt));
            }
        }
        self.queues.end_flight(id);
    }
}

impl Member {
    /// Decides whether to try this command without the Raft log. A single-shard pop that is sent on its own
    /// (`is_lone`) goes to the primary instead, which can see directly whether there is an element.
    fn settle_eligibility(&mut self, is_lone: bool, cx: &Context, groups: &dyn Groups) {
        let spans = |names: &mut dyn Iterator<Item = &[u8]>| {
            let mut shards = names.map(|name| shard_of(cx, name, groups));
            let first = shards.next();
            shards.any(|shard| Some(shard) != first)
        };
        let is_worth_a_try = |poll: Poll<'_>| {
            (!is_lone || spans(&mut poll.sources())) && !poll.sources().any(|name| groups.has(name))
        };
        let candidate = || Eligibility::Candidate(fingerprint(&self.call()));
        self.eligibility = match self.eligibility {
            Eligibility::Combining if spans(&mut self.keys()) => candidate(),
            Eligibility::Combining if self.role.is_some() => Eligibility::Read,
            Eligibility::Poll
                if Poll::of(self.spec, self.args.as_args()).is_some_and(is_worth_a_try) =>
            {
                candidate()
            }
            Eligibility::Combining | Eligibility::Poll => Eligibility::None,
            settled => settled,
        };
    }

    /// If this is a pop, makes it go through the Raft log, and returns its hash. Otherwise returns `None`.
    fn give_up_poll(&mut self) -> Option<Fingerprint> {
        Poll::of(self.spec, self.args.as_args())?;
        self.eligibility = Eligibility::None;
        Some(fingerprint(&self.call()))
    }

    /// Returns true if this script's trial run used undeclared keys in other shards than that of its first
    /// key. Otherwise it also forgets the undeclared keys.
    pub(crate) fn must_borrow(&mut self, cx: &Context, groups: &dyn Groups) -> bool {
        let Some(learnt) = self.learnt.take() else {
            return false;
        };
        let home = shard_of(cx, self.first_key(), groups);
        let is_elsewhere = |name| shard_of(cx, name, groups) != home;
        let must_borrow = learnt.as_args().iter().any(is_elsewhere);
        self.learnt = must_borrow.then_some(learnt);
        must_borrow
    }

    /// If a trial run of this script used undeclared keys, returns a no-op script that declares them. The
    /// no-op goes before this script in the batch, so that those keys are locked in advance.
    pub(crate) fn borrowing(&self) -> Option<(&'static Spec, ArgsBuf)> {
        let names = self.learnt.as_ref()?.as_args();
        let args = names.behind(&["EVAL_RO", BORROWS, &names.len().to_string()]);
        Some((table::lookup(b"eval_ro")?, args))
    }
}
