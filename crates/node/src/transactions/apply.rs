//! What every replica does with the steps of loans, and with commands that may meet a lock or need a loan.

use kvorum_base::{Bug, SlotSet};
use kvorum_front::{Rejection, ReplyTo};
use kvorum_kv::loans::{LoanId, LockedAt, Wants};
use kvorum_kv::mark::is_of_marks;
use kvorum_kv::{
    Command, Fixed, Keyspace, OUT_OF_MEMORY, Reach, TakenBack, meets_all_locks, run_trial,
};
use kvorum_resp::Replies;

use super::bursts::DISSOLVED;
use crate::backend::{Clients, Draft};
use crate::format::loans::LoanStep;
use crate::manager::meetings::Meetings;

/// Applies a step of the entry at this term and index.
pub(crate) fn apply_step(keyspace: &mut Keyspace, step: LoanStep<'_>, entry: LockedAt) {
    match step {
        LoanStep::Lend(id, wants) if keyspace.has_planted(Bug::LateReturnApplied) => {
            keyspace.lend(id, LockedAt::default(), wants.into_owned(), run_trial);
        }
        LoanStep::Lend(id, wants) => keyspace.lend(id, entry, wants.into_owned(), run_trial),
        // A later primary has told the lender that nothing came of this loan.
        LoanStep::Borrow(id, ..) if id.term != entry.0 => {}
        LoanStep::Borrow(id, lock, piece) => keyspace.borrow(id, lock, &piece),
        LoanStep::Close(id) => keyspace.close_loan(id),
        LoanStep::Return(id, since, piece) => keyspace.take_back(id, since, &piece, run_trial),
        LoanStep::Forget(ids) => ids.into_iter().for_each(|id| keyspace.forget_loan(id)),
        LoanStep::Run(..) => unreachable!("a command is run"),
    }
}

/// Whether slots may be sealed. A move would lose their locks. And a shard keeps its last slots until its
/// lenders have everything back, so a retired home owes nothing.
pub(crate) fn may_seal(keyspace: &Keyspace, slots: &SlotSet) -> bool {
    let loans = keyspace.loans();
    let is_free = !keyspace.locks_any_of(slots) || keyspace.has_planted(Bug::LockedSlotSealed);
    let owes_nothing =
        loans.borrowed().is_empty() || keyspace.has_planted(Bug::HomeLeavesWithLoans);
    is_free && (owes_nothing || **keyspace.served() != *slots)
}

/// Whether a plain command has to run as a step that can be taken back.
#[inline]
pub(crate) fn may_meet_lock(keyspace: &Keyspace, command: &Command<'_>) -> bool {
    let loans = keyspace.loans();
    !loans.locks().is_empty()
        && (command.keys().any(|name| loans.lock_on(name).is_some())
            || meets_all_locks(command.spec())
            || command.finds_keys())
        && !(keyspace.has_planted(Bug::MarkPassesLocks) && is_of_marks(command.spec()))
}

/// Runs a command as a step, and answers who waits for it.
///
/// # Errors
/// What it needs first. It has changed nothing, and is not answered.
pub(crate) fn run_as_step(
    keyspace: &mut Keyspace,
    command: &Command<'_>,
    (reach, fixed, trials): (Reach, Option<Fixed>, &[LoanId]),
    to: Option<ReplyTo>,
    clients: &mut Clients,
    meetings: &mut Meetings,
) -> Result<(), Wants> {
    if meets_all_locks(command.spec()) {
        // Locks are all that makes it a step, and a pinned view could not be taken back.
        return Err(Wants::default());
    }
    let tried = trials
        .iter()
        .map(|id| keyspace.trial_replies(*id).map(<[u8]>::to_vec));
    let Some(tried) = tried.collect::<Option<Vec<_>>>() else {
        return match to.filter(|_| command.is_burst()) {
            Some(to) => {
                clients.front.refuse(to, Rejection::unavailable(DISSOLVED));
                Ok(())
            }
            None => Err(Wants::default()),
        };
    };
    let apply = |keyspace: &mut Keyspace, replies: &mut Replies<'_>| match command.is_burst()
        && !tried.is_empty()
    {
        true => command.apply_with_trials(keyspace, &tried, replies),
        false => command.apply(keyspace, replies),
    };
    let (mut draft, mut long) = (Draft::default(), None);
    let ran = keyspace.step(reach, fixed, |keyspace| match to {
        Some(_) if let Some(work) = command.begin(keyspace) => long = Some(work),
        Some(_) => draft.write(|replies| apply(keyspace, replies)),
        None if command.spec().is_read() => {}
        None => apply(keyspace, &mut Replies::nobody()),
    });
    if ran.is_ok() {
        trials.iter().for_each(|id| keyspace.end_trial(*id));
    }
    match (ran, to, long) {
        (Err(TakenBack::Wants(wants)), ..) => return Err(wants),
        (_, None, _) => {}
        (Err(TakenBack::NoRoom), Some(to), _) => {
            clients.front.refuse(to, Rejection::error(OUT_OF_MEMORY));
        }
        (Err(TakenBack::TooLarge), Some(to), _) if !command.is_burst() => {
            meetings.count_too_large(command.keys());
            clients.front.refuse(to, Rejection::TOO_LARGE);
        }
        (Err(_), Some(to), _) => clients.front.refuse(to, Rejection::unavailable(DISSOLVED)),
        (Ok(()), Some(to), Some(work)) => clients.long_reads.begin(to, work, &mut clients.front),
        (Ok(()), Some(to), None) => draft.send(to, &mut clients.front),
    }
    Ok(())
}
