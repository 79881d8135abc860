//! Epochs: one shard, the home, merges the bursts (pipelined writes) of all front ends to avoid conflicts.
//!
//! Large bursts of random keys nearly always have a key in common, and each costs every shard two entries. So
//! front ends split their bursts by shard ([`epoch`]), and send them to one home:
//!
//! 1. The home has one epoch under way. When that is applied, the waiting bursts form the next.
//! 2. It concatenates each lender's parts without decoding them, and requests one loan there.
//! 3. The lender locks its keys, runs the parts tentatively (a trial), and offers the replies.
//! 4. One step runs the home's own parts and confirms all trials.
//!
//! Locks, moves, marks and recovery see ordinary loans. The single home is a convention of the front ends:
//! two homes are slower, and still correct.
//!
//! | rule | otherwise |
//! |---|---|
//! | All shards get the bursts in one order | two `MSET`s each win one key |
//! | The bursts are fixed before loans are requested | a late one runs in part |
//! | If a burst is refused, the others get new loans | its front end gets "not run", and it runs twice |
//! | Each shard checks that its keys are served and free | a stale map loses a write |
//! | A burst has one part for each shard | a pipeline's order is lost between two parts |
//! | An epoch has an age, and yields to older requests | it deadlocks with a script |
//!
//! On any other trouble the epoch is dissolved: its bursts are refused, with an error that says whether a
//! retry may succeed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use kvorum_base::GroupId;
use kvorum_front::{ReceiptId, ReplyTo, RequestRefusal};
use kvorum_kv::burst::epoch;
use kvorum_kv::loans::{LoanId, Wants};
use kvorum_resp::ArgsBuf;

use super::home::Stage;
use super::primary::Primary;
use super::requests::WaitingRequests;
use crate::bugs;
use crate::clients::DISSOLVED;
use crate::format::loans::{Age, EpochBurst, EpochStep, LoanStep, put_step};
use crate::limits::{EPOCH_COST_MAX, EPOCH_FRAGMENT_COST};
use crate::replica::requests::batch::BatchNumber;
use crate::turn::Outbox;

/// A batch of pipelined commands from one node or router, already split by shard.
#[derive(Debug)]
pub(crate) struct Burst {
    pub(crate) to: ReplyTo,
    pub(crate) id: Option<ReceiptId>,
    pub(crate) args: ArgsBuf,
    pub(crate) deadline_tick: u64,
}

/// One shard's part of a cross-shard batch, which combines many clients' pipelined writes.
#[derive(Debug)]
struct Share {
    group: GroupId,
    wants: Wants,
    cost: usize,
}

#[derive(Debug)]
struct Epoch {
    age: Age,
    bursts: Vec<Burst>,
    layouts: Vec<EpochBurst>,
    /// The local part of the cross-shard batch that this shard coordinates: its own keys and commands.
    own: Arc<Wants>,
    /// For each other shard, the keys to lock there and the commands to run on them.
    requests: Vec<(GroupId, Arc<Wants>)>,
    /// The ids under which the other shards lock their keys for `requests`; empty until they are first asked.
    loans: Vec<LoanId>,
    /// The number of the write batch (log entry) that holds these commands, once they are proposed.
    batch: Option<BatchNumber>,
}

/// Cross-shard batches that combine many clients' pipelined writes: one runs, and later writes wait.
#[derive(Debug, Default)]
pub(crate) struct Epochs {
    waiting: VecDeque<Burst>,
    running: Option<Epoch>,
}

impl Epochs {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.running.is_none()
    }

    fn unproposed(&self) -> impl Iterator<Item = &Burst> {
        let running = self.running.iter().filter(|epoch| epoch.batch.is_none());
        (running.flat_map(|epoch| &epoch.bursts)).chain(&self.waiting)
    }

    pub(crate) fn len(&self) -> usize {
        self.unproposed().count()
    }

    pub(crate) fn bytes(&self) -> usize {
        (self.unproposed().map(|burst| burst.args.memory_bytes())).sum()
    }

    pub(super) fn add(&mut self, burst: Burst) {
        self.waiting.push_back(burst);
    }

    /// Returns the lock priority of the current cross-shard batch, unless that batch is already proposed.
    pub(super) fn age(&self) -> Option<Age> {
        let running = self.running.as_ref();
        (running.filter(|epoch| epoch.batch.is_none())).map(|epoch| epoch.age)
    }

    /// Ends the current cross-shard batch once its log entry is applied or lost. Returns whether it ended.
    pub(super) fn settle(&mut self, resolved: BatchNumber) -> bool {
        let is_over = |epoch: &mut Epoch| epoch.batch.is_some_and(|batch| batch <= resolved);
        self.running.take_if(is_over).is_some()
    }

    /// Removes the unproposed bursts (batches of pipelined writes) that match `is_meant`, and returns their
    /// clients. If such a burst is already part of a combined cross-shard batch, that batch is cancelled: its
    /// other bursts are requeued, and the keys locked for it are released unchanged.
    pub(super) fn take(&mut self, is_meant: impl Fn(&Burst) -> bool) -> Vec<ReplyTo> {
        let is_spoiled =
            |epoch: &mut Epoch| epoch.batch.is_none() && epoch.bursts.iter().any(&is_meant);
        if let Some(epoch) = self.running.take_if(is_spoiled) {
            for burst in epoch.bursts.into_iter().rev() {
                self.waiting.push_front(burst);
            }
        }
        let meant = self.waiting.iter().filter(|burst| is_meant(burst));
        let taken = meant.map(|burst| burst.to).collect();
        self.waiting.retain(|burst| !is_meant(burst));
        taken
    }

    pub(super) fn refuse_overdue(&mut self, now_tick: u64, out: &mut Outbox) {
        let overdue = self.take(|burst| burst.deadline_tick <= now_tick);
        dissolve(overdue, &NOT_NOW, out);
    }
}

/// The retryable refusal for a transient problem, such as a slot move or a failover.
const NOT_NOW: RequestRefusal = RequestRefusal::unavailable(DISSOLVED);

fn dissolve(bursts: impl IntoIterator<Item = ReplyTo>, why: &RequestRefusal, out: &mut Outbox) {
    for to in bursts {
        out.counters.epoch_refusals += 1;
        out.refuse(to, why.clone());
    }
}

impl Primary<'_> {
    /// Combines the waiting batches of pipelined writes into one cross-shard batch, unless the previous one
    /// is still running. First refuses each batch whose sender has already asked whether it ran, since it
    /// could otherwise run twice.
    pub(super) fn prepare_epoch(&mut self) {
        let (epochs, refusals) = (&mut self.work.requests.epochs, self.refusals);
        if epochs.is_empty() {
            return;
        }
        let is_refused = |burst: &Burst| burst.id.is_some_and(|id| refusals.has(id));
        if epochs.running.is_none() || !self.env.config.planted.has(bugs::EPOCH_KEEPS_REFUSED) {
            dissolve(epochs.take(is_refused), &NOT_NOW, self.out);
        }
        if let Some(epoch) = epochs.running.take_if(|epoch| {
            self.env.config.planted.has(bugs::EPOCH_JOINED_LATE)
                && epoch.batch.is_none()
                && !epochs.waiting.is_empty()
        }) {
            return self.join_late(epoch);
        }
        while self.work.requests.epochs.running.is_none()
            && !self.work.requests.epochs.waiting.is_empty()
        {
            self.work.requests.epochs.running = self.form_epoch();
        }
    }

    /// A bug for the simulator to find: adds writes to a cross-shard batch that was already sent out.
    fn join_late(&mut self, old: Epoch) {
        let waiting = &mut self.work.requests.epochs.waiting;
        (old.bursts.into_iter().rev()).for_each(|burst| waiting.push_front(burst));
        let (age, loans) = (old.age, old.loans);
        let new = self.form_epoch().map(|new| Epoch { age, loans, ..new });
        self.work.requests.epochs.running = new;
    }

    /// Merges the oldest waiting batches of writes into one. Refuses those that need an unreachable shard.
    fn form_epoch(&mut self) -> Option<Epoch> {
        let cost_max = EPOCH_COST_MAX.min(self.step_bytes_max() / 2);
        let (mut shares, mut positions) = (vec![Share::new(self.group)], BTreeMap::new());
        positions.insert(self.group, 0);
        let (mut bursts, mut layouts) = (Vec::<Burst>::new(), Vec::new());
        while let Some(burst) = self.work.requests.epochs.waiting.pop_front() {
            let Some(parts) = self.parts_of(&burst) else {
                dissolve([burst.to], &NOT_NOW, self.out);
                continue;
            };
            let cost_of =
                |count: usize, fragments: &[u8]| count * EPOCH_FRAGMENT_COST + fragments.len();
            let fits = parts.iter().all(|(group, count, fragments)| {
                let cost = positions.get(group).map_or(0, |at| shares[*at].cost);
                cost + cost_of(*count, fragments) <= cost_max
            });
            if !(fits && shares[0].cost <= cost_max || bursts.is_empty()) {
                self.work.requests.epochs.waiting.push_front(burst);
                break;
            }
            let mut layout = Vec::with_capacity(parts.len());
            for (group, count, fragments) in parts {
                let at = *positions.entry(group).or_insert_with(|| {
                    shares.push(Share::new(group));
                    shares.len() - 1
                });
                let trial = &mut shares[at].wants.trial;
                match at == 1 && self.env.config.planted.has(bugs::EPOCH_ORDER_DIFFERS) {
                    true => drop(trial.splice(1..1, fragments.iter().copied())),
                    false => trial.extend_from_slice(fragments),
                }
                shares[at].cost += cost_of(count, fragments);
                layout.push((at as u64, count as u64));
            }
            // This shard's log entry also needs a few bytes to describe how this sender's batch is split.
            shares[0].cost += EPOCH_FRAGMENT_COST + 4 * layout.len();
            layouts.push(EpochBurst {
                id: burst.id,
                parts: layout,
            });
            bursts.push(burst);
        }
        let own = self.resolve_parts(&shares.remove(0).wants);
        let step_bytes = |own: &Wants| own.trial.len() + shares.len() * 2 * size_of::<LoanId>();
        let Some(own) = own.filter(|own| step_bytes(own) <= self.step_bytes_max()) else {
            let receivers = bursts.iter().map(|burst| burst.to);
            dissolve(receivers, &RequestRefusal::TOO_LARGE, self.out);
            return None;
        };
        let asks = shares.into_iter();
        (!bursts.is_empty()).then(|| Epoch {
            age: self.work.next_age(self.group),
            bursts,
            layouts,
            own: Arc::new(own),
            requests: (asks.map(|share| (share.group, Arc::new(share.wants)))).collect(),
            loans: Vec::new(),
            batch: None,
        })
    }

    /// Splits a batch of pipelined writes by shard, and returns each shard's id, command count and encoded
    /// commands. `None` if a shard is unreachable or appears twice, or if a slot is moving.
    fn parts_of<'b>(&self, burst: &'b Burst) -> Option<Vec<(GroupId, usize, &'b [u8])>> {
        let (mut parts, mut groups) = (Vec::new(), BTreeSet::new());
        for part in epoch::parts(burst.args.as_args()) {
            let group = match self.keyspace.served().contains(part.slot) {
                true => self.group,
                false => {
                    (self.owner_of_slot(part.slot)).filter(|group| self.is_reachable(*group))?
                }
            };
            groups.insert(group).then_some(())?;
            parts.push((group, part.count(), part.fragments));
        }
        Some(parts)
    }

    /// Validates and encodes this shard's part of a cross-shard batch of many clients' pipelined writes.
    /// Returns the keys that the part uses, and counts its commands in the request statistics.
    pub(super) fn resolve_parts(&mut self, wants: &Wants) -> Option<Wants> {
        epoch::resolve(wants.parts()?, self.keyspace, |spec| {
            self.out.counters.count_request(spec.is_write());
        })
    }

    /// Proposes the cross-shard batch of pipelined writes once it has all its keys, or refuses it. If it must
    /// wait, returns the keys to reserve for it.
    pub(super) fn serve_epoch<'r>(
        &mut self,
        requests: &'r mut WaitingRequests,
    ) -> Option<&'r Arc<Wants>> {
        let is_guarded = (requests.epochs.running.as_ref())
            .is_some_and(|epoch| requests.guards_any_of(&epoch.own));
        let epochs = &mut requests.epochs;
        let epoch = epochs.running.as_mut()?;
        // A backup or slot move needs this shard to hold no borrowed keys, so give them back and wait.
        if self.is_leaving() {
            epoch.loans.clear();
            return None;
        }
        match self.gather_epoch(epoch) {
            Ok(true) if !is_guarded => self.propose_epoch(epoch),
            Ok(_) => {
                let mut age = epoch.age;
                if self.env.config.planted.has(bugs::EPOCH_IGNORES_RECALL) {
                    age = Age::default();
                }
                (epoch.loans.iter()).for_each(|id| self.work.home.need(*id, age));
                return epochs.running.as_ref().map(|epoch| &epoch.own);
            }
            Err(why) => {
                dissolve(epoch.bursts.iter().map(|burst| burst.to), &why, self.out);
                (epochs.running, self.work.needs_pass) = (None, true);
            }
        }
        None
    }

    /// Asks the other shards to lock their keys for a cross-shard batch of pipelined writes, and asks
    /// borrowers to return local keys. Returns whether the batch can be proposed; `Err` if it would wait long
    /// or in vain.
    fn gather_epoch(&mut self, epoch: &mut Epoch) -> Result<bool, RequestRefusal> {
        let is_first_pass = epoch.loans.is_empty();
        for (at, (lender, wants)) in epoch.requests.iter().enumerate() {
            let known = epoch.loans.get(at).and_then(|id| self.work.home.loan(*id));
            if known.is_some_and(|loan| loan.stage == Stage::TooLarge) {
                return Err(RequestRefusal::TOO_LARGE);
            } else if known.is_none() {
                let id = self.new_loan(*lender, Arc::clone(wants), epoch.age, true);
                match epoch.loans.get_mut(at) {
                    Some(recalled) => *recalled = id,
                    None => epoch.loans.push(id),
                }
            }
        }
        let has_loans = self.borrow_all(&epoch.loans).or(Err(NOT_NOW))?.is_none();
        // While other shards' keys are missing, check the local locks only on the first attempt. That attempt
        // has asked the lock holders to release them, and the keys stay reserved for this batch.
        if !has_loans && !is_first_pass {
            return Ok(false);
        }
        let locks = self.locks_in_the_way(&epoch.own);
        let may_wait = locks.iter().all(|lock| self.is_reachable(lock.home));
        if !may_wait || !self.may_try(&epoch.own) {
            return Err(NOT_NOW);
        }
        let is_ready = has_loans && locks.is_empty();
        self.recall(locks, epoch.age);
        Ok(is_ready)
    }

    /// Adds a cross-shard batch to the next log entry, followed by one `Reply` command for each sender.
    fn propose_epoch(&mut self, epoch: &mut Epoch) {
        let step = LoanStep::Epoch(EpochStep {
            trials: epoch.loans.clone(),
            own: &epoch.own.trial,
            bursts: std::mem::take(&mut epoch.layouts),
        });
        epoch.batch = Some(self.log(ReplyTo::nobody(), |out| put_step(out, &step)));
        for burst in std::mem::take(&mut epoch.bursts) {
            (self.batches).push_beside(burst.to, |out| put_step(out, &LoanStep::Reply));
        }
        self.out.counters.epochs += 1;
        self.work.passed_epochs.note(self.env.now_tick);
    }
}

impl Share {
    fn new(group: GroupId) -> Self {
        Self {
            group,
            wants: Wants::for_parts(),
            cost: 0,
        }
    }
}
