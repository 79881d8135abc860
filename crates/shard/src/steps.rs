//! Applies the steps of loans, and runs commands that may meet a lock or need a loan, on every replica.

use std::slice::from_ref;

use bytes::Bytes;
use kvorum_base::SlotSet;
use kvorum_kv::loans::{LoanId, LockedAt, Wants};
use kvorum_kv::mark::is_of_marks;
use kvorum_kv::{
    Command, Keyspace, Spec, TakenBack, Terms, answer_question, meets_all_locks, run_trial,
};
use kvorum_resp::{Args, Replies};

use crate::bugs;
use crate::draft::{Draft, room_now};
use crate::epoch::apply_epoch;
use crate::executed::{Executed, Ran};
use crate::format::loans::{LoanStep, is_step, read_step};
use crate::limits::LOAN_UNITS_PER_BYTE;

/// Decodes a logged command for lending keys between shards. That cannot fail: entries have a checksum, and a
/// new kind of command is logged only once all replicas run a version that knows it.
pub fn step_of(logged: &[u8]) -> LoanStep<'_> {
    read_step(logged).unwrap_or_else(|error| panic!("a logged step: {error}"))
}

/// Applies a logged command for lending keys between shards, unless it costs over `timeout` work units.
pub(crate) fn apply_step(
    keyspace: &mut Keyspace,
    logged: &[u8],
    entry: LockedAt,
    timeout: u64,
) -> Executed {
    if logged.len() as u64 * LOAN_UNITS_PER_BYTE > timeout {
        return Executed::Long;
    }
    let step = step_of(logged);
    let loans = match &step {
        LoanStep::Borrow(id, ..) | LoanStep::Close(id) | LoanStep::Return(id, ..) => from_ref(id),
        LoanStep::Forget(ids) => ids,
        LoanStep::Lend(..) | LoanStep::Run(..) | LoanStep::Epoch(_) | LoanStep::Reply => &[],
    };
    if loans.iter().any(|id| keyspace.loan_units(*id) > timeout) {
        return Executed::Long;
    }
    match step {
        LoanStep::Lend(id, wants) => {
            let mut since = entry;
            if keyspace.has_planted(bugs::LATE_RETURN_APPLIED) {
                since = LockedAt::default();
            }
            keyspace.lend(id, since, wants.into_owned(), run_trial);
            return Executed::Lent(id);
        }
        // Ignore borrowed keys that were requested in an earlier term. A newer primary of this shard has
        // already told their owner to unlock them.
        LoanStep::Borrow(id, ..) if id.term != entry.0 => {}
        LoanStep::Borrow(id, (lender, since), chunk) => keyspace.borrow(id, lender, since, &chunk),
        LoanStep::Close(id) => keyspace.close_loan(id),
        LoanStep::Return(id, since, chunk) => keyspace.take_back(id, since, &chunk, run_trial),
        LoanStep::Forget(ids) => ids.into_iter().for_each(|id| keyspace.forget_loan(id)),
        LoanStep::Epoch(epoch) => return Executed::Epoch(apply_epoch(keyspace, &epoch, entry.0)),
        LoanStep::Reply => return Executed::EpochReply,
        LoanStep::Run(..) => unreachable!("a command is run"),
    }
    Executed::LoanStep
}

/// Returns whether this shard may hand these slots over. No key in them may be locked for another shard,
/// since the move would lose the lock. Also, a shard may give up its last slots only after it has returned
/// all borrowed keys, since it is retired afterwards.
pub fn may_seal(keyspace: &Keyspace, slots: &SlotSet) -> bool {
    let mut is_free = !keyspace.table().locks_any_of(slots);
    let mut may_leave = keyspace.loans().borrowed().is_empty() || **keyspace.served() != *slots;
    is_free |= keyspace.has_planted(bugs::LOCKED_SLOT_SEALED);
    may_leave |= keyspace.has_planted(bugs::HOME_LEAVES_WITH_LOANS);
    is_free && may_leave
}

/// Returns whether a command may touch a key locked for another shard, and so may have to be rolled back.
#[inline]
pub(crate) fn may_meet_lock(keyspace: &Keyspace, command: &Command<'_>) -> bool {
    let loans = keyspace.loans();
    let meets_lock = !loans.locks().is_empty()
        && (command.keys().any(|name| loans.lock_on(name).is_some())
            || meets_all_locks(command.spec())
            || command.finds_keys());
    meets_lock && !(keyspace.has_planted(bugs::MARK_PASSES_LOCKS) && is_of_marks(command.spec()))
}

/// Runs a logged command so that it can be rolled back. `has_id` says that the command has an id, under which
/// every replica stores the reply for the sender to fetch after a failover.
pub(crate) fn run_as_step(
    keyspace: &mut Keyspace,
    logged: &[u8],
    command: &Command<'_>,
    terms: Terms,
    has_id: bool,
) -> Ran {
    let (fixed, trials) = match is_step(logged).then(|| step_of(logged)) {
        Some(LoanStep::Run(fixed, trials, _)) => (fixed, trials),
        _ => (None, Vec::new()),
    };
    let mut ran = Ran::Unseen;
    if let Some(fixed) = fixed.filter(|_| keyspace.loans().has_remote_results(&trials)) {
        let counts = keyspace.step_with_remote(terms, fixed, &trials, |keyspace| {
            ran = run_for_draft(keyspace, command, &[], terms.is_awaited, has_id);
        });
        return counts.map_or_else(Ran::TakenBack, |()| ran);
    }
    let tried = trials
        .iter()
        .map(|id| keyspace.loans().trial_replies(*id).map(<[u8]>::to_vec));
    // A command on the whole keyspace reaches this point only if some keys are locked, so it cannot succeed.
    // Do not even start it: it may pin a snapshot, which a rollback could not undo.
    let Some(tried) = tried
        .collect::<Option<Vec<_>>>()
        .filter(|_| !meets_all_locks(command.spec()))
    else {
        return Ran::TakenBack(match command.is_burst() {
            true => TakenBack::Abandoned,
            false => TakenBack::Wants(Wants::default()),
        });
    };
    let counts = keyspace.step(terms, fixed, |keyspace| {
        ran = run_for_draft(keyspace, command, &tried, terms.is_awaited, has_id);
    });
    if let Err(why) = counts {
        return Ran::TakenBack(why);
    }
    trials.iter().for_each(|id| keyspace.end_trial(*id));
    ran
}

/// Runs a command, and buffers its reply if a client awaits it or it must be stored for a failover. `tried`
/// holds the replies that other shards have computed for the command.
pub(crate) fn run_for_draft(
    keyspace: &mut Keyspace,
    command: &Command<'_>,
    tried: &[Vec<u8>],
    is_awaited: bool,
    has_id: bool,
) -> Ran {
    if is_awaited && let Some(work) = command.begin(keyspace) {
        return Ran::Begun(work);
    }
    let room = room_now(keyspace);
    let apply = |keyspace: &mut Keyspace, replies: &mut Replies<'_>| match command.is_burst()
        && !tried.is_empty()
    {
        true => command.apply_with_trials(keyspace, tried, replies),
        false => command.apply(keyspace, replies),
    };
    match is_awaited {
        true => Ran::Replied(Draft::of_request(keyspace, room, |keyspace, replies| {
            apply(keyspace, replies);
        })),
        false if command.spec().is_read() => Ran::Unseen,
        false if has_id => Ran::Replied(Draft::for_receipt(|replies| apply(keyspace, replies))),
        false => {
            apply(keyspace, &mut Replies::nobody());
            Ran::Unseen
        }
    }
}

/// Runs a read command, which is aborted if it meets a locked key or exceeds a limit. A reply longer than
/// `bytes_max` is truncated.
pub fn run_read(
    keyspace: &Keyspace,
    spec: &Spec,
    args: Args<'_>,
    terms: Terms,
    bytes_max: Option<usize>,
) -> Ran {
    let mut ran = Ran::Unseen;
    let read = || {
        let write = |replies: &mut Replies<'_>| {
            kvorum_kv::command::read_contained(spec, args, keyspace, replies);
        };
        let draft = match bytes_max {
            Some(bytes_max) => Draft::within(bytes_max, write),
            None => Draft::of_request(keyspace, keyspace.reply_room(1), |_, replies| {
                write(replies);
            }),
        };
        // Charge even for a discarded reply, or the event loop could build many replies without yielding.
        keyspace.meter().on_own_copy(draft.stored.len());
        ran = Ran::Replied(draft);
    };
    keyspace
        .read_step(terms, read)
        .map_or_else(Ran::TakenBack, |()| ran)
}

/// Serializes the keys of the loan `id`, which this shard is either lending to another shard or returning to
/// their owner. Returns `None` if the loan has ended.
pub fn pack(keyspace: &Keyspace, id: LoanId, since: LockedAt) -> Option<Bytes> {
    let (locks, borrowed) = (keyspace.loans().locks(), keyspace.loans().borrowed());
    if let Some(lock) = locks.get(&id).filter(|lock| lock.since == since) {
        let answer = |question: &[u8]| answer_question(keyspace, &lock.wants, question);
        return Some(keyspace.pack_lent(lock, answer));
    }
    let loan = borrowed.get(&id).filter(|loan| loan.since == since)?;
    Some(keyspace.pack_returned(Some(loan)))
}
