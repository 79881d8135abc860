//! Scripts, functions, transactions and [polls](kvorum_kv::Poll) that turn out to only read, and reads that
//! combine the keys of several shards: no log entry, and no lock.
//!
//! A node *speculates* that such a request writes nothing:
//!
//! 1. It runs the request on its own replicas, however old those are ([`kvorum_kv::speculation`]). The run
//!    notes the version of each key that it reads, and of each slot whose keys it lists. Commands on other
//!    nodes' keys are fetched as bursts of reads, with their versions, and the request runs again.
//! 2. Each shard that was read has a ReadIndex round, as for a GET. Then it must still serve the keys, at the
//!    same versions and without a lock.
//! 3. The client gets the reply.
//!
//! # Why the reply is right
//!
//! Let *t* be the moment between steps 1 and 2. Replicas apply only committed entries, so each value that
//! the run has read was written before *t*. Each round begins after *t*, so the state of step 2 has all that
//! the shard had committed at *t*. A key never gets an old version again, in whichever shard it lies. So it
//! held its value at *t*, and the request has run on the state of the cluster at *t*: after its call and
//! before its reply. Each rule closes one gap in that argument:
//!
//! | a run also depends on | or else |
//! |---|---|
//! | missing keys, by the last removal from their slot | it misses a key that was made meanwhile |
//! | the slots of SCAN, KEYS and DBSIZE | the same, for keys that it does not know of |
//! | locks | it sees a transfer at the home, and the old balance at the lender |
//! | the owner of each key | it reads the copy that a move has left behind |
//! | the versions of watched keys | EXEC depends on a key that has changed |
//! | expiry times, against the latest clock of its shards | of two keys that expire together it sees one |
//! | level and catalog | it calls a function that was replaced |
//!
//! An unconfirmed run may have seen a state that never existed. So its errors, exceeded limits and keyspace
//! hits count only once it is confirmed, like its reply, and PUBLISH is a write.
//!
//! # Conflicts
//!
//! After a conflict the request runs again. If it then reads only one shard, whose round is over, it is an
//! ordinary read and needs no step 2. So a hot key costs a second run, and no entry.
//!
//! At its first write, or after [`READ_TRIES_MAX`] conflicts, the request *falls back* and goes through the
//! log. That is always right, since a run has no effect. It is also the answer to any trouble, so only the
//! path through the log needs retries and errors.
//!
//! - [`requesters`]: pipelines, links and cluster clients; [`writers`]: which scripts are to skip;
//! - [`long`]: runs on another thread; [`sharing`]: one request for a round serves many runs.

pub(crate) mod long;
mod requesters;
mod sharing;
mod writers;

use std::collections::{BTreeMap, VecDeque};

use kvorum_base::slot::slot_of;
use kvorum_base::{GroupId, Index, Slot};
use kvorum_kv::burst::{Answers, Builder, READS, TRIED};
use kvorum_kv::speculation::{CONFIRM, Fetch, Fetched, Replica, Replicas, Requests, Run, Stop};
use kvorum_kv::{Keyspace, Pace, Spec};
use kvorum_resp::{ArgsBuf, Version};

use super::queue::cost_of;
use super::{shard_of, shard_of_slot};
use crate::backend::local::Groups;
use crate::bugs;
use crate::context::Context;
use crate::dispatch::table::{self, Owner, SubRequest};
use crate::event::PortMode;
use crate::limits::{
    BURST_COST_MAX, FETCH_ROUNDS_MAX, GATHERED_BYTES_MAX, READ_TRIES_MAX,
    SPECULATION_UNITS_PER_TURN,
};
use crate::outcome::{Outcome, Reason};
use crate::request::{Call, RequestId};
use long::{LongRuns, Views};
pub(super) use requesters::Eligibility;
use requesters::{Fallback, Requester};
use sharing::{SharedRounds, Waiter};
use writers::Writers;

#[derive(Debug)]
struct Speculation {
    asker: Requester,
    request_id: RequestId,
    deadline_tick: u64,
    requests: Requests,
    /// The results of this script's reads of keys at other nodes, from the latest fetch.
    fetched: Fetched,
    /// The local replicas that had a ReadIndex round after the requests arrived, with their applied indexes.
    current: Vec<(GroupId, Index)>,
    conflicts: u8,
    rounds: u8,
    is_long: bool,
    round: Round,
    /// The bytes of this request's buffered replies, which count in [`Speculations::bytes`].
    bytes: usize,
}

/// The answers that a script running outside the Raft log waits for: ReadIndex rounds and remote reads.
#[derive(Default, Debug)]
struct Round {
    awaited: usize,
    /// The script's tentative result. The client gets it once the keys that it read prove to be unchanged.
    run: Option<Run>,
    has_conflict: bool,
    /// The reads in each batch sent to other nodes, and (`fetched`) the replies so far.
    fetches: Vec<Vec<Fetch>>,
    fetched: Fetched,
    fetched_bytes: usize,
    /// Snapshots of the replicas, if the script is long and will run on another thread.
    views: Option<Views>,
}

/// The result of trying requests without the Raft log: the replies of those that ran, or why none could.
type Ending = Result<Vec<Vec<u8>>, Fallback>;

#[derive(Default, Debug)]
pub(super) struct Speculations {
    all: BTreeMap<u64, Box<Speculation>>,
    last_number: u64,
    /// The ids of the scripts and transactions that are ready to be tried as reads, outside the Raft log.
    due: VecDeque<u64>,
    ended: VecDeque<(Box<Speculation>, Ending)>,
    long: LongRuns,
    shared: SharedRounds,
    writers: Writers,
    blank: Option<Box<Keyspace>>,
    /// The work of the scripts run outside the Raft log in this loop iteration, in roughly nanoseconds.
    units: u64,
    /// The bytes of the replies that wait for a ReadIndex round to confirm them.
    bytes: usize,
}

/// The current state of this process's replicas, as opposed to snapshots of them.
struct Live<'a>(&'a dyn Groups, &'a Context);

impl Replicas for Live<'_> {
    fn slot_of(&self, name: &[u8]) -> Slot {
        self.0.slot_of(name)
    }

    fn at(&self, slot: Slot) -> Option<Replica<'_>> {
        self.0.readable_replica(slot)
    }

    fn share_shard(&self, one: Slot, other: Slot) -> bool {
        shard_of_slot(self.1, one, self.0) == shard_of_slot(self.1, other, self.0)
    }
}

impl Speculations {
    fn begin(
        &mut self,
        asker: Requester,
        request_id: RequestId,
        deadline_tick: u64,
        requests: Requests,
    ) {
        self.last_number += 1;
        let speculation = Speculation {
            asker,
            request_id,
            deadline_tick,
            requests,
            fetched: Fetched::default(),
            current: Vec::new(),
            conflicts: 0,
            rounds: 0,
            is_long: false,
            round: Round::default(),
            bytes: 0,
        };
        self.all.insert(self.last_number, Box::new(speculation));
        self.due.push_back(self.last_number);
    }

    /// Returns a random seed that differs between speculations, also across processes.
    fn next_seed(&self, cx: &Context) -> u64 {
        let process = u64::from(cx.env.config.process_hash());
        (process << 32 ^ cx.env.wall.get() << 16).wrapping_add(self.last_number)
    }

    /// Returns true if a request is ready to run outside the Raft log, and this loop iteration has time.
    pub(super) fn has_work(&self) -> bool {
        self.has_backlog() && self.units < SPECULATION_UNITS_PER_TURN
    }

    pub(super) fn has_backlog(&self) -> bool {
        !self.due.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn end_turn(&mut self) {
        self.units = 0;
    }

    /// Runs ready requests on the local replicas, outside the Raft log, as far as the time budget allows.
    fn run_due(&mut self, cx: &mut Context, groups: &mut dyn Groups) {
        debug_assert!(
            self.shared.is_closed(),
            "a run could join a round that has begun"
        );
        let (timeout, may_grow) = (groups.prepare_speculations(), groups.may_grow());
        while self.has_work()
            && let Some(number) = self.due.pop_front()
        {
            let Some(one) = self.all.get_mut(&number) else {
                continue;
            };
            one.requests.reply_room = Some(cx.clients.reply_room());
            one.requests.may_grow = may_grow;
            let room = GATHERED_BYTES_MAX.min(cx.clients.room_for_large_reads());
            if self.bytes >= room || cx.env.has_passed(one.deadline_tick) {
                self.end(number, Err(Fallback::default()));
            } else if one.is_long {
                self.freeze(cx, number, groups);
            } else {
                let (live, pace) = (Live(groups, cx), Pace::Inline(timeout));
                let run = (one.requests).run(&mut self.blank, &live, &one.fetched, pace);
                self.units += run.units;
                one.count_work(&run, groups);
                let is_read = one.is_ordinary_read(cx, &run, groups);
                self.judge(cx, number, run, is_read, groups);
            }
        }
        self.shared.close();
    }

    /// Decides what follows a script's run outside the Raft log: fetch missing keys, check that its reads are
    /// current, reply, or fall back to the log. With `is_confirmed` its reads are known to be current.
    fn judge(
        &mut self,
        cx: &mut Context,
        number: u64,
        run: Run,
        is_confirmed: bool,
        groups: &dyn Groups,
    ) {
        let one = self.all.get_mut(&number).expect("a speculation that ran");
        match run.stop {
            _ if run.reads.misses > 0 && one.rounds < FETCH_ROUNDS_MAX => {
                cx.env.counters.speculation_fetches += 1;
                one.rounds += 1;
                one.fetch(cx, number, &run, groups);
            }
            _ if run.reads.misses > 0 => self.give_up(number, &run),
            None if is_confirmed => self.succeed(cx, number, run),
            None => {
                one.fetch(cx, number, &run, groups);
                for (index, reads) in run.reads.local.iter().enumerate() {
                    let waiter = (number, index as u32);
                    if self.shared.join(reads.group, waiter) {
                        one.round.awaited += 1;
                        continue;
                    }
                    one.request_round(cx, number, index, reads.slot);
                    // Let other scripts share this ReadIndex request. Do not if this script's client has
                    // disconnected, since the request will then be dropped unanswered.
                    if cx.clients.get(one.request_id.conn).is_some() {
                        self.shared.open(reads.group, waiter);
                    }
                }
                let bytes: usize = run.replies.iter().map(Vec::len).sum();
                (one.bytes, self.bytes) = (one.bytes + bytes, self.bytes + bytes);
                one.round.has_conflict = !run.reads.is_coherent();
                one.round.run = Some(run);
            }
            Some(Stop::Long) if !one.is_long => {
                one.is_long = true;
                self.due.push_back(number);
            }
            Some(Stop::NeedsPrimary) if one.requests.may_move => one.forward(cx, number),
            Some(_) => self.give_up(number, &run),
        }
    }

    /// Checks that the keys which a script has read outside the Raft log are unchanged in `replica`, which a
    /// ReadIndex round has just shown to be up to date.
    fn confirm(&mut self, cx: &mut Context, waiter: Waiter, replica: Replica<'_>) {
        let (number, index) = waiter;
        let Some(one) = self.all.get_mut(&number) else {
            return;
        };
        one.current.push((replica.group, replica.applied));
        if let Some(views) = &mut one.round.views {
            views.add_current(replica);
        } else if let Some(run) = &one.round.run {
            let reads = &run.reads.local[index as usize];
            let mut holds = reads.group == replica.group && reads.holds_in(replica.keyspace);
            holds |= cx.env.config.planted.has(bugs::SPECULATION_UNCHECKED);
            match holds {
                true => reads.count_lookups(replica.keyspace),
                false => one.round.has_conflict = true,
            }
        }
        self.count_answer(cx, number);
    }

    fn answered(&mut self, cx: &mut Context, waiter: Waiter, spec: &Spec, outcome: &Outcome<'_>) {
        let (number, index) = waiter;
        let Some(one) = self.all.get_mut(&number) else {
            return;
        };
        // An unavailable shard is not the script's fault, so do not stop trying the script as a read.
        let is_passing = outcome.reason() == Some(&Reason::Unavailable);
        let fits = |reply: &&[u8]| cx.clients.may_gather(self.bytes + reply.len());
        let (reply, failure) = (
            outcome.value().ok().filter(fits),
            Fallback::blaming(!is_passing),
        );
        if std::ptr::eq(spec, &raw const TRIED) {
            let answers = reply.and_then(Answers::parse);
            return self.end(
                number,
                answers.map_or(Err(failure), requesters::read_ending),
            );
        }
        if std::ptr::eq(spec, &raw const CONFIRM) {
            // A successful ReadIndex round is handled elsewhere, so this one failed: the replica lags or has
            // lost its primary. Treat that as a conflict, so that the script runs again without that replica.
            one.round.has_conflict = true;
        } else {
            let fetches = std::mem::take(&mut one.round.fetches[index as usize]);
            let Some(reply) = reply.filter(|reply| one.round.fetched.add(fetches, reply).is_some())
            else {
                return self.end(number, Err(failure));
            };
            one.round.fetched_bytes += reply.len();
            (one.bytes, self.bytes) = (one.bytes + reply.len(), self.bytes + reply.len());
        }
        self.count_answer(cx, number);
    }

    /// Counts one of the answers (ReadIndex or remote read) that a script run outside the Raft log waits for.
    /// After the last one, replies to the client or runs the script again.
    fn count_answer(&mut self, cx: &mut Context, number: u64) {
        let one = self.all.get_mut(&number).expect("a speculation that asked");
        one.round.awaited -= 1;
        if one.round.awaited > 0 {
            return;
        }
        let round = std::mem::take(&mut one.round);
        if let Some(views) = round.views {
            return self.start_long_run(cx, number, views);
        }
        let mut agrees = round.fetched.agrees_with(&one.fetched);
        agrees |= cx.env.config.planted.has(bugs::FETCHES_UNCHECKED);
        one.fetched = round.fetched;
        self.bytes -= std::mem::replace(&mut one.bytes, round.fetched_bytes) - round.fetched_bytes;
        match round.run {
            Some(run) if agrees && !round.has_conflict => self.succeed(cx, number, run),
            Some(run) => self.meet_conflict(cx, number, &run),
            None => self.due.push_back(number),
        }
    }

    fn meet_conflict(&mut self, cx: &mut Context, number: u64, run: &Run) {
        let one = self.all.get_mut(&number).expect("a speculation that ran");
        cx.env.counters.speculation_conflicts += 1;
        one.conflicts += 1;
        match one.conflicts < READ_TRIES_MAX {
            true => self.due.push_back(number),
            false => self.give_up(number, run),
        }
    }

    fn succeed(&mut self, cx: &mut Context, number: u64, run: Run) {
        cx.env.counters.speculated_reads += run.replies.len() as u64;
        self.end(number, Ok(run.replies));
    }

    fn give_up(&mut self, number: u64, run: &Run) {
        let fallback = Fallback {
            blames_script: true,
            learnt: run.learnt_keys(&self.all[&number].requests),
        };
        self.end(number, Err(fallback));
    }

    fn end(&mut self, number: u64, ending: Ending) {
        if let Some(one) = self.all.remove(&number) {
            self.bytes -= one.bytes;
            self.free_thread(number);
            self.ended.push_back((one, ending));
        }
    }
}

impl Speculation {
    /// Counts the work of a script run outside the Raft log as load on its first request's keys.
    fn count_work(&self, run: &Run, groups: &mut dyn Groups) {
        let (spec, args) = &self.requests.all[0];
        let is_routed = matches!(self.asker, Requester::Queue(_) | Requester::Thread(_));
        groups.count_read(spec, args.as_args(), is_routed, run.units);
    }

    /// Returns true if scripts that ran outside the Raft log need no further ReadIndex round. That is so if
    /// they read only one shard, whose replica has had such a round since their requests arrived.
    fn is_ordinary_read(&self, cx: &Context, run: &Run, groups: &dyn Groups) -> bool {
        let (reads, planted) = (&run.reads, cx.env.config.planted);
        let is_alone = reads.sources() == 1 || planted.has(bugs::CURRENT_SHARDS_UNCONFIRMED);
        let is_current = |replica: &Replica<'_>| {
            let mut rounds = self.current.iter();
            rounds.any(|(group, index)| *group == replica.group && *index <= replica.applied)
                || planted.has(bugs::ONE_SHARD_UNCONFIRMED) && reads.sources() == 1
        };
        is_alone
            && reads.is_coherent()
            && reads.local.iter().all(|local| {
                let replica = groups.readable_replica(local.slot).filter(is_current);
                let replica = replica.filter(|replica| local.has_rules_of(replica.keyspace));
                replica
                    .inspect(|replica| local.count_lookups(replica.keyspace))
                    .is_some()
            })
    }

    /// Fetches from other nodes the keys that a script needs to run outside the Raft log, and that no local
    /// replica has. Keys fetched earlier are fetched again, so that all values from one shard are from the
    /// same moment.
    fn fetch(&mut self, cx: &mut Context, number: u64, run: &Run, groups: &dyn Groups) {
        if run.reads.remote.is_empty() {
            return;
        }
        let (mut open, mut bursts) = (
            BTreeMap::new(),
            Vec::<(Builder, Version, Slot, usize)>::new(),
        );
        for fetch in &run.reads.remote {
            let (spec, args, version) = (fetch.spec, fetch.args.as_args(), fetch.version);
            let name = fetch.names().next().unwrap_or_default();
            let index = (open.entry((shard_of(cx, name, groups), version))).or_insert(usize::MAX);
            if (bursts.get(*index)).is_none_or(|(.., cost)| *cost > BURST_COST_MAX) {
                *index = bursts.len();
                bursts.push((Builder::new(&READS, name), version, slot_of(name), 0));
                self.round.fetches.push(Vec::new());
            }
            let (builder, .., cost) = &mut bursts[*index];
            builder.push(spec, args);
            *cost += cost_of(spec, args);
            self.round.fetches[*index].push(fetch.clone());
        }
        for (index, (builder, version, slot, _)) in bursts.into_iter().enumerate() {
            let mut request = self.sub_request(number, index, &READS, builder.into_fetch(), slot);
            request.version = version;
            cx.send_request(request);
        }
    }

    /// Forwards the requests to a node with a replica of the first key, to run there outside the Raft log.
    fn forward(&mut self, cx: &mut Context, number: u64) {
        let home = self.requests.first_key();
        let (mut builder, slot) = (Builder::new(&TRIED, home), slot_of(home));
        for (spec, args) in &self.requests.all {
            builder.push(spec, args.as_args());
        }
        let mut request = self.sub_request(number, 0, &TRIED, builder.into_logged(), slot);
        if (cx.clients.get(self.request_id.conn)).is_some_and(|client| client.is_readonly) {
            request.replica = table::Replica::Follower;
        }
        cx.send_request(request);
    }

    /// Requests a ReadIndex round at the local replica that serves `slot`.
    fn request_round(&mut self, cx: &mut Context, number: u64, index: usize, slot: Slot) {
        let mut request = self.sub_request(number, index, &CONFIRM, ArgsBuf::new(), slot);
        request.home = Some(slot);
        cx.send_request(request);
    }

    /// Builds a request to a shard for a script that runs outside the log, and counts its answer as awaited.
    fn sub_request(
        &mut self,
        number: u64,
        index: usize,
        spec: &'static Spec,
        argv: ArgsBuf,
        slot: Slot,
    ) -> SubRequest {
        self.round.awaited += 1;
        let none = ArgsBuf::new();
        let args = none.as_args();
        let call = Call::new(
            self.request_id,
            PortMode::Redis,
            spec,
            args,
            self.deadline_tick,
        );
        let owner = Owner::Speculation(number, index as u32);
        let mut request = SubRequest::new(&call, argv, slot, owner);
        request.version = self.requests.version;
        request
    }
}
