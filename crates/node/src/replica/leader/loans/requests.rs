//! Requests that wait at their home (the shard that runs them) for other shards' keys, or for lent-out keys.
//!
//! A request is proposed once all keys that it is known to need will be available. If its step finds that it
//! needs more, it is rolled back, and waits again with its old age. While it waits it has had no effect.
//!
//! Scripts can invalidate each other's discovered keys for ever:
//!
//! 1. A script increments `id` to 7, finds that it needs `job:7`, and is rolled back.
//! 2. While that key is being borrowed, another script takes the 7.
//!
//! So a request that has found new keys twice *guards* its keys: younger requests for them wait behind it. If
//! that does not help, all younger scripts wait. A burst guards after the first time, since its runs cost
//! more. So does a request with remote keys from its first run on, or it would see writes from after its
//! fixed time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use kvorum_base::{GroupId, Slot};
use kvorum_front::{Origin, Reason, ReceiptId, ReplyTo, RequestRefusal};
use kvorum_kv::loans::{LoanId, Name, Wants};
use kvorum_kv::{Command, Fixed, Operation, Reach};

use super::bursts::{Planned, timeout_ticks};
use super::epochs::Epochs;
use super::home::Stage;
use super::primary::Primary;
use super::remote::RoundTrips;
use crate::clients::{DISSOLVED, redirect};
use crate::env::Env;
use crate::format::loans::{Age, LoanStep, put_step};
use crate::limits::{FEW_KEYS, LOAN_CHECK_TICKS, MANY_KEYS, WAITING_REQUESTS_MAX};
use crate::replica::requests::batch::BatchNumber;
use crate::replica::requests::receipts::TOO_LATE;
use crate::turn::Outbox;

/// A request is rolled back each time it finds that it needs more keys. Each of these rollback counts adds
/// one measure. First, younger requests may not take its keys. Next, its time and random seed are fixed.
/// Last, it blocks all younger scripts.
const FINDINGS_TO_GUARD: u32 = 2;
const FINDINGS_TO_FIX: u32 = 3;
const FINDINGS_TO_EXCLUDE: u32 = 4;
/// A request may make this many round trips to run commands at the shards that hold its large values. After
/// that it also blocks all younger scripts, since they may write keys that they do not declare.
const ROUND_TRIPS_TO_EXCLUDE: u64 = 16;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Obstacle {
    Others,
    Move,
    Lender(GroupId),
    Home(GroupId),
}

impl Obstacle {
    /// Returns the error that the request gets if it times out while waiting for this reason.
    pub(crate) fn refusal(self) -> RequestRefusal {
        let why = match self {
            Self::Others => "earlier requests need the same keys".to_owned(),
            Self::Move => "a key is being moved to another shard".to_owned(),
            Self::Lender(group) => format!("shard {group} has not lent its keys in time"),
            Self::Home(group) => {
                format!("a key is lent to shard {group}, which has not given it back")
            }
        };
        let text = format!("TRYAGAIN {why} (see 'kvorum ctl status'); nothing was done");
        RequestRefusal::new(Reason::Unavailable, text)
    }
}

/// A command that was rolled back while it was applied, because a key was locked or in another shard.
#[derive(Debug)]
pub(crate) struct Unfinished {
    pub(crate) to: ReplyTo,
    pub(crate) id: Option<ReceiptId>,
    /// The encoded command; `None` if parts of it ran on other shards, and the log has only their replies.
    pub(crate) command: Option<Vec<u8>>,
    pub(crate) reach: Reach,
    pub(crate) wants: Wants,
}

#[derive(Debug)]
pub(super) struct Request {
    pub(super) to: ReplyTo,
    id: Option<ReceiptId>,
    pub(super) command: Vec<u8>,
    reach: Reach,
    pub(super) deadline_tick: u64,
    pub(super) wants: Arc<Wants>,
    /// The keys whose large values are to be copied here from other shards.
    pub(super) large: BTreeSet<Name>,
    /// The total size in bytes of the values in `large`.
    pub(super) travelling_bytes: u64,
    pub(super) trips: RoundTrips,
    /// The slot of a very large value that was copied here from another shard. To avoid such copies, the
    /// shard manager may move that slot and the request's other slots onto one shard.
    pub(super) copied_slot: Option<Slot>,
    /// True if the request was redirected to this shard because a large value is here.
    pub(super) has_moved: bool,
    finds_keys: bool,
    /// The number of runs that were rolled back because they discovered new keys.
    pub(super) findings: u32,
    is_burst: bool,
    /// True if this burst borrows its keys' values instead of asking for trials, since the keys are hot.
    pub(super) has_hot_keys: bool,
    planned: Option<Planned>,
    fixed: Option<Fixed>,
    /// The ids of the locks by which the request borrows other shards' keys. Stale once any is released.
    pub(super) loans: Vec<LoanId>,
    /// The number of the write batch (log entry) that holds the request, once it is proposed.
    batch: Option<BatchNumber>,
    not_before_tick: u64,
    obstacle: Obstacle,
}

#[derive(Debug, Default)]
pub(crate) struct WaitingRequests {
    all: BTreeMap<Age, Request>,
    /// The proposed requests in log order: the number of each one's write batch, and its key in `all`.
    proposed: VecDeque<(BatchNumber, Age)>,
    pub(crate) unfinished: Vec<Unfinished>,
    pub(super) epochs: Epochs,
    guarded: Guarded,
    /// While the queue is scanned, each request is counted here under its largest key in another shard. The
    /// counts limit how many requests use such a key at a time.
    rivals: BTreeMap<Name, u64>,
    bytes: usize,
}

/// The keys that younger requests must not use, so that a repeatedly rolled-back request does not starve.
#[derive(Debug, Default)]
struct Guarded {
    keys: BTreeSet<Name>,
    /// True if all younger scripts are blocked, whatever their keys.
    is_all: bool,
}

impl Request {
    pub(super) fn new(
        to: ReplyTo,
        id: Option<ReceiptId>,
        command: Vec<u8>,
        reach: Reach,
        deadline_tick: u64,
    ) -> Self {
        let decoded = Command::decode(&command);
        let is_read = decoded.spec().is_read();
        Self {
            wants: Arc::new(decoded.wants()),
            finds_keys: decoded.finds_keys(),
            is_burst: decoded.is_burst(),
            has_hot_keys: false,
            planned: None,
            id,
            to: ReplyTo { is_read, ..to },
            command,
            reach,
            deadline_tick,
            large: BTreeSet::new(),
            travelling_bytes: 0,
            trips: RoundTrips::default(),
            copied_slot: None,
            has_moved: false,
            findings: 0,
            fixed: None,
            loans: Vec::new(),
            batch: None,
            not_before_tick: 0,
            obstacle: Obstacle::Others,
        }
    }

    /// Returns whether the request has timed out. Deadlines are extended while some shard is busy. A batch of
    /// pipelined commands gets no extension, since it may not need the busy shard.
    fn is_overdue(&self, env: &Env) -> bool {
        self.deadline_tick + if self.is_burst { 0 } else { env.paused_ticks } <= env.now_tick
    }

    fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.wants.keys.keys().map(|name| &name[..])
    }
}

impl WaitingRequests {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty() && self.unfinished.is_empty() && self.epochs.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len() + self.epochs.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.epochs.bytes()
    }

    /// Returns the channels whose numbers of subscribers the requests in a write batch have found to need.
    pub(crate) fn channels_of(&self, batch: BatchNumber) -> BTreeSet<Vec<u8>> {
        let recent = (self.proposed.iter().rev()).take_while(|(number, _)| *number >= batch);
        let ages = recent.filter(|(number, _)| *number == batch);
        let requests = ages.filter_map(|(_, age)| self.all.get(age));
        requests
            .flat_map(|request| request.wants.channels.iter().cloned())
            .collect()
    }

    /// Returns whether a new write must queue behind an older request that keeps being rolled back.
    #[inline]
    pub(crate) fn guards(&self, operation: &Operation<'_>) -> bool {
        self.has_guards() && self.guards_keys(operation.names(), || operation.finds_keys())
    }

    #[inline]
    pub(crate) fn has_guards(&self) -> bool {
        !self.guarded.keys.is_empty() && !self.all.is_empty()
    }

    /// As [`Self::guards`], for a write of these keys while [`Self::has_guards`] holds.
    pub(crate) fn guards_keys<'a>(
        &self,
        mut names: impl Iterator<Item = &'a [u8]>,
        finds_keys: impl FnOnce() -> bool,
    ) -> bool {
        let Guarded { keys, is_all } = &self.guarded;
        *is_all && finds_keys() || names.any(|name| keys.contains(name))
    }

    /// Returns whether any of these keys is reserved for an older request that keeps being rolled back.
    pub(super) fn guards_any_of(&self, wants: &Wants) -> bool {
        let guarded = &self.guarded.keys;
        !guarded.is_empty() && wants.keys.keys().any(|name| guarded.contains(name))
    }

    pub(super) fn add(&mut self, age: Age, request: Request) {
        self.bytes += request.command.len();
        self.all.insert(age, request);
    }

    fn remove(&mut self, age: Age) {
        let request = self.all.remove(&age);
        self.bytes -= request.map_or(0, |request| request.command.len());
    }

    /// Drops all requests. Returns the clients of the unproposed ones, which the caller must answer.
    pub(super) fn take_unproposed(&mut self) -> Vec<ReplyTo> {
        let Self {
            all,
            unfinished,
            mut epochs,
            ..
        } = std::mem::take(self);
        let waiting = all
            .values()
            .filter(|request| request.batch.is_none())
            .map(|request| request.to);
        waiting
            .chain(unfinished.iter().map(|command| command.to))
            .chain(epochs.take(|_| true))
            .collect()
    }

    pub(crate) fn refuse_overdue(&mut self, env: &Env, out: &mut Outbox) {
        let refusal = |request: &Request| request.obstacle.refusal();
        self.refuse_unproposed(|request| request.is_overdue(env), refusal, out);
        self.epochs.refuse_overdue(env.now_tick, out);
    }

    /// Refuses all bursts that are not proposed yet, also those for an epoch.
    pub(super) fn dissolve_bursts(&mut self, out: &mut Outbox) {
        let refusal = |_: &Request| RequestRefusal::unavailable(DISSOLVED);
        self.refuse_unproposed(|request| request.is_burst, refusal, out);
        self.epochs.refuse_overdue(u64::MAX, out);
    }

    fn refuse_unproposed(
        &mut self,
        is_meant: impl Fn(&Request) -> bool,
        refusal: impl Fn(&Request) -> RequestRefusal,
        out: &mut Outbox,
    ) {
        let is_meant =
            |_: &Age, request: &mut Request| request.batch.is_none() && is_meant(request);
        for (_, request) in self.all.extract_if(.., is_meant) {
            self.bytes -= request.command.len();
            out.refuse(request.to, refusal(&request));
        }
    }

    /// Starts a scan of the waiting requests, and returns the ages (queue positions) of those to visit. A
    /// request that is already proposed is skipped, unless it still blocks younger requests or is a script,
    /// which may need other shards' keys again.
    pub(super) fn begin_pass(&mut self) -> impl Iterator<Item = Age> {
        self.guarded = Guarded::default();
        self.rivals.clear();
        let open = self.all.iter().filter(|(_, request)| {
            request.batch.is_none() || request.finds_keys || request.trips.runs() > 0
        });
        open.map(|(age, _)| *age)
    }
}

impl Primary<'_> {
    /// Requeues the requests that were rolled back. Forgets the requests that were answered in write batches
    /// with numbers up to `resolved`.
    pub(super) fn settle_requests(&mut self, resolved: BatchNumber) {
        if !self.work.requests.unfinished.is_empty() {
            self.wait_again();
        }
        let requests = &mut self.work.requests;
        self.work.needs_pass |= requests.epochs.settle(resolved);
        while let Some((batch, age)) = requests
            .proposed
            .pop_front_if(|(batch, _)| *batch <= resolved)
        {
            self.work.needs_pass = true;
            if let Some(request) = requests.all.get(&age)
                && request.batch == Some(batch)
            {
                if !request.loans.is_empty() && !request.wants.is_all() {
                    let meetings = &mut self.co_access;
                    match request.is_burst {
                        // Count keys as used together only within one command. The shard manager co-locates
                        // such keys, so counting whole pipelines would pull all slots onto one shard.
                        true => Command::decode(&request.command)
                            .each_member(|names| meetings.count(names, None)),
                        false => meetings.count(request.names(), request.copied_slot),
                    }
                }
                requests.remove(age);
            }
        }
    }

    fn wait_again(&mut self) {
        let (mut requests, now_tick) = (std::mem::take(&mut self.work.requests), self.env.now_tick);
        let proposed = requests
            .all
            .iter()
            .filter(|(_, request)| request.batch.is_some());
        let ages: BTreeMap<_, Age> = proposed
            .map(|(age, request)| (request.to.key(), *age))
            .collect();
        for Unfinished {
            to,
            id,
            command,
            reach,
            wants,
        } in std::mem::take(&mut requests.unfinished)
        {
            // Requeue a proxy's rolled-back request only if the queue has room; otherwise the proxy retries.
            // Always requeue that of a directly connected client, which has at most one such request.
            let has_room = to.origin == Origin::Client || requests.len() < WAITING_REQUESTS_MAX / 2;
            let age = match (ages.get(&to.key()), command) {
                (Some(age), _) => *age,
                (None, Some(command)) if has_room => {
                    let ticks = match Command::decode(&command).is_burst() {
                        true => timeout_ticks(&self.env.config),
                        false => self.env.config.deadline_ticks,
                    };
                    let (age, deadline_tick) = (self.work.next_age(self.group), now_tick + ticks);
                    requests.add(age, Request::new(to, id, command, reach, deadline_tick));
                    age
                }
                (None, _) => {
                    self.out.refuse(to, Obstacle::Others.refusal());
                    continue;
                }
            };
            let request = requests.all.get_mut(&age).expect("found or added");
            let misses_slots = !wants.questions.is_empty();
            self.end_trip(request, &wants);
            let has_found = Arc::make_mut(&mut request.wants).merge(wants);
            request.findings += u32::from(has_found);
            if (misses_slots || self.keyspace.catalog().is_switching()) && !has_found {
                request.not_before_tick = now_tick + LOAN_CHECK_TICKS;
            }
            (request.batch, request.loans) = (None, Vec::new());
            self.out.counters.taken_back += 1;
        }
        (self.work.requests, self.work.needs_pass) = (requests, true);
    }

    /// Serves a request that waits for keys: proposes it once it has them all, or refuses it. Returns the
    /// keys to reserve for it, so that younger requests cannot take them.
    pub(super) fn serve_request<'r>(
        &mut self,
        requests: &'r mut WaitingRequests,
        age: Age,
    ) -> Option<&'r Arc<Wants>> {
        let WaitingRequests {
            all,
            guarded,
            rivals,
            proposed,
            ..
        } = &mut *requests;
        let request = all.get_mut(&age)?;
        request.trips.see_rivals(rivals);
        if request.batch.is_none() {
            let gathered = self.gather(request, age);
            if let Some(refusal) = self
                .refusal_of(request, age)
                .or_else(|| self.plan_for_large(request))
                .or_else(|| {
                    let is_in_trouble =
                        request.is_burst && (gathered.is_err() || self.is_wasteful(request));
                    is_in_trouble.then(|| RequestRefusal::unavailable(DISSOLVED))
                })
            {
                if *refusal.reason() == Reason::TooLarge && !request.is_burst {
                    let meetings = &mut self.co_access;
                    meetings.count_too_large(request.names());
                }
                self.out.refuse(request.to, refusal);
                requests.remove(age);
                return None;
            }
            let waits = gathered
                .inspect_err(|obstacle| request.obstacle = *obstacle)
                .ok()?;
            let is_behind = guarded.is_all && request.finds_keys
                || !guarded.keys.is_empty()
                    && request.names().any(|name| guarded.keys.contains(name));
            match waits.or(is_behind.then_some(Obstacle::Others)) {
                Some(obstacle) => request.obstacle = obstacle,
                None => proposed.push_back((self.run(request, age), age)),
            }
        }
        for id in &request.loans {
            if request.batch.is_none() || request.finds_keys && !self.work.home.is_trip(*id) {
                self.work.home.need(*id, age);
            }
        }
        request.trips.count_as_rival(rivals);
        let runs = request.trips.runs();
        if runs > 0 || request.findings + u32::from(request.is_burst) >= FINDINGS_TO_GUARD {
            guarded
                .keys
                .extend(request.wants.keys.keys().take(MANY_KEYS).cloned());
            guarded.is_all |=
                request.findings >= FINDINGS_TO_EXCLUDE || runs >= ROUND_TRIPS_TO_EXCLUDE;
        }
        let request = &requests.all[&age];
        (request.batch.is_none() || request.findings > 0 || runs > 0).then_some(&request.wants)
    }

    /// Returns the refusal for a request that cannot keep waiting, as after a timeout or a slot move.
    fn refusal_of(&self, request: &Request, age: Age) -> Option<RequestRefusal> {
        let (config, slot) = (&self.env.config, request.to.slot);
        if request.id.is_some_and(|id| self.refusals.has(id)) {
            return Some(TOO_LATE);
        }
        if !self.keyspace.served().contains(slot) {
            // Redirect the client to this node, which will look up the slot's new owner.
            return Some(redirect(config, slot, Some(config.node)));
        }
        if request.is_overdue(self.env) {
            return Some(request.obstacle.refusal());
        }
        request
            .loans
            .iter()
            .any(|id| self.work.home.is_too_large(*id, age))
            .then_some(RequestRefusal::TOO_LARGE)
    }

    /// Asks other shards to lend the keys that a request needs, and to return local ones that they have
    /// borrowed. Returns what the request still waits for. `Err` means a long wait, during which it must hold
    /// no keys.
    fn gather(&mut self, request: &mut Request, age: Age) -> Result<Option<Obstacle>, Obstacle> {
        if self.is_leaving() || self.env.now_tick < request.not_before_tick {
            return Err(Obstacle::Move);
        }
        // While waiting for other shards' keys, skip the costly check for locks on many local keys. The first
        // attempt already asked for the locked keys back, and they stay reserved for this request.
        let is_asked = |id: &LoanId| {
            self.work
                .home
                .loan(*id)
                .is_some_and(|loan| loan.stage == Stage::Requested)
        };
        let skips_locks = request.wants.keys.len() > FEW_KEYS && request.loans.iter().any(is_asked);
        let locks = match skips_locks {
            true => BTreeSet::new(),
            false => self.locks_in_the_way(&request.wants),
        };
        if let Some(lock) = locks.iter().find(|lock| !self.is_reachable(lock.home)) {
            return Err(Obstacle::Home(lock.home));
        }
        let has_loans = !request.loans.is_empty()
            && (request.loans.iter()).all(|id| self.work.home.is_of_use(*id, &request.wants));
        if request.reach == Reach::Cluster && !has_loans {
            self.maybe_end_trips(request);
            if self.waits_for_rivals(&request.trips) {
                request.loans.clear();
                return Ok(Some(Obstacle::Others));
            }
            request.planned = None;
            if request.is_burst && !request.finds_keys && request.trips.is_empty() {
                request.has_hot_keys = self.work.hot_keys.are(&request.wants, self.env.now_tick);
                if !request.has_hot_keys {
                    request.planned = self.plan_burst(request, age)?;
                }
            }
            request.loans = self.loans_for(request, age)?;
        }
        let lender = self.borrow_all(&request.loans)?;
        let obstacle = (locks.first().map(|lock| Obstacle::Home(lock.home))).or(lender);
        self.recall(locks, age);
        Ok(obstacle)
    }

    /// Returns the ids of the loans (locks on other shards' keys) that cover a request's foreign keys. Reuses
    /// existing loans, and creates one per shard for the remaining keys, or more if their names fill a log
    /// entry.
    fn loans_for(&mut self, request: &Request, age: Age) -> Result<Vec<LoanId>, Obstacle> {
        let (wanted, mut loans) = match &request.planned {
            Some(planned) => (&planned.wants, planned.trials.clone()),
            None => (&*request.wants, Vec::new()),
        };
        let (keys, questions) = (&wanted.keys, &wanted.questions);
        // Borrow the values known to be large in a separate request, which waives the owning shard's size
        // check. The other keys still need that check.
        let (mut missing, mut remote) = (BTreeMap::<(GroupId, bool), Vec<_>>::new(), Vec::new());
        for (name, needs_value) in keys {
            if self.keyspace.serves(name) {
                continue;
            }
            let home = &self.work.home;
            let shared = home.loan_with(name, *needs_value);
            match shared.filter(|id| questions.is_empty() && home.is_of_use(*id, &request.wants)) {
                Some(id) if !request.trips.has(name) || home.brings_large(id) => loans.push(id),
                _ if request.trips.has(name) => remote.push(name),
                _ => {
                    let is_apart = questions.is_empty() && request.large.contains(name);
                    let wants = missing
                        .entry((self.owner_of(name).ok_or(Obstacle::Move)?, is_apart))
                        .or_default();
                    wants.push((name.clone(), *needs_value));
                }
            }
        }
        if !questions.is_empty() {
            for (group, shard) in &self.env.topology.shards {
                if *group != self.group && !shard.slots.is_empty() {
                    missing.entry((*group, false)).or_default();
                }
            }
        }
        if let Some((lender, _)) = missing
            .keys()
            .find(|(lender, _)| !self.is_reachable(*lender))
        {
            return Err(Obstacle::Lender(*lender));
        }
        loans.extend(self.loans_for_trip(request, age, &remote)?);
        for ((lender, _), keys) in missing {
            let wants = Wants {
                keys: keys.into_iter().collect(),
                questions: questions.clone(),
                ..Wants::default()
            };
            for wants in wants.split(self.step_bytes_max()) {
                loans.push(self.loan_of_values(request, age, lender, wants));
            }
        }
        loans.sort_unstable();
        loans.dedup();
        Ok(loans)
    }

    /// Prepares to borrow keys from the shard `lender` by copying their values here, for any request to use.
    fn loan_of_values(
        &mut self,
        request: &Request,
        age: Age,
        lender: GroupId,
        wants: Wants,
    ) -> LoanId {
        let is_too_large = wants.bytes() > self.step_bytes_max();
        let knows_sizes = request
            .large
            .iter()
            .any(|name| wants.keys.contains_key(name));
        let id = self.new_loan(lender, wants.into(), age, knows_sizes);
        if is_too_large {
            self.work.home.refused(id, Stage::TooLarge);
        }
        id
    }

    /// Adds a request to the next log entry.
    fn run(&mut self, request: &mut Request, age: Age) -> BatchNumber {
        let planned = request.planned.take();
        let (trials, planned) = planned
            .map(|planned| (planned.trials, planned.command))
            .unzip();
        let mut trials = trials.unwrap_or_default();
        let command = planned.as_ref().unwrap_or(&request.command);
        if request.findings >= FINDINGS_TO_FIX {
            request.fixed.get_or_insert(Fixed {
                clock: self.keyspace.clock(),
                seed: age.0 ^ age.1.get() << 48,
            });
        }
        let (home, mut fixed) = (&self.work.home, request.fixed);
        if request.loans.iter().any(|id| home.is_trip(*id)) {
            trials.extend(request.loans.iter().filter(|id| home.is_trip(**id)));
            let loans = trials.iter().filter_map(|id| home.loan(*id));
            let parcel_bytes = loans.map(|loan| loan.parcel_bytes).sum();
            fixed = Some(request.trips.begin_run(parcel_bytes));
        }
        for id in &request.loans {
            (self.work.home).used(*id, age, request.has_hot_keys, self.env.now_tick);
        }
        if request.is_burst && request.reach == Reach::Cluster {
            let missed = (self.work.home.bytes_borrowed_for(&request.loans, age))
                .filter(|_| request.has_hot_keys);
            (self.work.hot_keys).burst_ran(&request.wants, missed, self.env.now_tick);
        }
        let batch = self.log(request.to, |out| {
            request.id.iter().for_each(|id| id.put(out));
            match request.reach {
                Reach::Cluster => put_step(out, &LoanStep::Run(fixed, trials, command)),
                Reach::Shard => out.extend_from_slice(command),
            }
        });
        request.batch = Some(batch);
        batch
    }
}
