//! A primary's answers to front ends that retry writes safely: its current term, and whether a write whose
//! reply was lost has run.

use std::sync::Arc;

use kvorum_front::{Admission, Leadership, Led, Question, ReceiptId, ReplyTo, RequestRefusal};

use super::admission::NO_PRIMARY_YET;
use crate::bugs;
use crate::env::Env;
use crate::log::Log;
use crate::replica::Replica;
use crate::replica::requests::receipts::TOO_LATE;

/// Returns the term and slots of each group that this node leads and that caches replies for failovers.
pub(crate) fn leaderships(groups: &[Replica], log: &Log, now_tick: u64) -> Vec<Led> {
    let led = |group: &Replica| {
        Some(Led {
            leadership: leadership(group)?,
            slots: Arc::clone(group.served()),
            avoided: match group.executor.is_stalled(now_tick) {
                true => group.served().runs().collect(),
                false => group.moves.slots_about_to_leave(now_tick),
            },
        })
    };
    let serving = groups.iter().filter(|_| log.is_started());
    serving.filter_map(led).collect()
}

/// Proposes a query by which a sender asks whether its write has run. From now on the group refuses that
/// write if it arrives late.
pub(super) fn log_question(
    groups: &mut [Replica],
    to: ReplyTo,
    question: &Question,
    env: &Env,
    log: &Log,
) -> Admission {
    let (id, planted) = (question.id, env.config.planted);
    let can_answer = |own: Leadership| own.group == id.group && own.term >= id.term;
    let is_asked = |own| can_answer(own) || planted.has(bugs::NEW_OWNER_ASKED);
    let found = (groups.iter_mut()).find(|group| leadership(group).is_some_and(is_asked));
    let Some(group) = found.filter(|_| log.writable()) else {
        return NO_PRIMARY_YET;
    };
    if !planted.has(bugs::DENIED_WRITE_RUNS) {
        group.requests.refusals.add(id, group.raft.term());
    }
    let to = ReplyTo {
        is_read: true,
        ..to
    };
    (group.requests.batches).push(to, env.now_tick, |out| out.extend(question.encode()));
    Admission::Taken
}

/// Returns the replica's term and last index, if it leads.
#[inline]
fn leadership(group: &Replica) -> Option<Leadership> {
    group.leading().then(|| Leadership {
        group: group.id,
        term: group.raft.term(),
        index: group.raft.last_index(),
    })
}

/// Refuses a write if its id names another group or term, or if its sender already asked whether it ran.
#[inline]
pub(super) fn refusal_of_id(group: &Replica, id: ReceiptId) -> Option<RequestRefusal> {
    let is_meant = |own: Leadership| own.group == id.group && own.term == id.term;
    let outlives_term = |own: Leadership| {
        group.executor.has_planted(bugs::WRITE_OUTLIVES_TERM) && own.group == id.group
    };
    match leadership(group) {
        Some(own) if is_meant(own) || outlives_term(own) => {
            group.requests.refusals.has(id).then_some(TOO_LATE)
        }
        other => Some(RequestRefusal::misaddressed(other.unwrap_or_default())),
    }
}
