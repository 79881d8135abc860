//! A primary's answers to front ends about its log: its term, the verdicts on writes, and for `WAIT` the
//! number of disks that have them.

use std::sync::Arc;

use kvorum_base::Slot;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_front::{Admission, Leadership, Led, Question, ReceiptId, Rejection, ReplyTo, Request};
use kvorum_kv::Rule;

use super::admission::NO_PRIMARY_YET;
use crate::bugs;
use crate::clients::number_at;
use crate::replica::Replica;
use crate::replica::requests::receipts::TOO_LATE;
use crate::store::Store;

impl Store {
    /// The groups that are led here and keep receipts.
    pub(crate) fn leaderships(&self) -> Vec<Led> {
        let led = |group: &Replica| {
            Some(Led {
                leadership: leadership(group)?,
                slots: Arc::clone(group.served()),
            })
        };
        self.groups
            .iter()
            .filter(|_| self.serving())
            .filter_map(led)
            .collect()
    }

    /// Admits `KVORUM.LINK RECEIPT`, `COPIES` and `FEED`. The last two are reads, which no deposed primary
    /// answers.
    pub(super) fn admit_question(&mut self, request: &Request<'_>) -> Admission {
        let args = request.operation.args;
        match args.len() {
            _ if !self.serving() => NO_PRIMARY_YET,
            3 if let Some(question) = Question::decode(args.get(2)) => {
                self.log_question(request.to, &question)
            }
            3 | 5
                if let Some(slot) = number_at(args, 2).filter(|slot| *slot < SLOT_COUNT.into()) =>
            {
                self.admit_to_slot(request, None, (Slot(slot as u16), false))
            }
            _ => Admission::error("ERR this is no valid question"),
        }
    }

    fn log_question(&mut self, to: ReplyTo, question: &Question) -> Admission {
        let (id, planted) = (question.id, self.env.config.planted);
        let can_answer = |own: Leadership| {
            own.group == id.group && own.term >= id.term || planted.has(bugs::NEW_OWNER_ASKED)
        };
        let found = self
            .groups
            .iter_mut()
            .find(|group| leadership(group).is_some_and(can_answer));
        let Some(group) = found.filter(|_| self.shared.log.writable()) else {
            return NO_PRIMARY_YET;
        };
        if !planted.has(bugs::DENIED_WRITE_RUNS) {
            group.requests.refusals.add(id, group.raft.term());
        }
        let to = ReplyTo {
            is_read: true,
            ..to
        };
        (group.requests.batches).push(to, self.env.now_tick, |out| out.extend(question.encode()));
        Admission::Taken
    }
}

/// `None` unless the replica leads, at a level with receipts.
#[inline]
fn leadership(group: &Replica) -> Option<Leadership> {
    (group.raft.is_leader() && group.summary()?.follows(Rule::Receipts)).then(|| Leadership {
        group: group.id,
        term: group.raft.term(),
        index: group.raft.last_index(),
    })
}

/// Why this primary must not take a write with this id.
#[inline]
pub(super) fn refusal_of_id(group: &Replica, id: ReceiptId) -> Option<Rejection> {
    let is_meant = |own: Leadership| {
        own.group == id.group
            && (own.term == id.term || group.executor.has_planted(bugs::WRITE_OUTLIVES_TERM))
    };
    match leadership(group) {
        Some(own) if is_meant(own) => group.requests.refusals.has(id).then_some(TOO_LATE),
        other => Some(Rejection::misaddressed(other.unwrap_or_default())),
    }
}
