//! What primaries tell front ends about their logs: their terms, the verdicts on writes, and for WAIT how
//! many disks have them.

use std::convert::Infallible;
use std::sync::Arc;

use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{Bug, Index, Slot};
use kvorum_front::{
    Admission, Front, Leadership, Led, Question, ReceiptId, Rejection, ReplyTo, Request, put_slots,
};
use kvorum_kv::Rule;
use kvorum_raft::Raft;
use kvorum_resp::Args;

use super::admission::NO_PRIMARY_YET;
use crate::group::Group;
use crate::group::receipts::TOO_LATE;
use crate::store::Store;
use crate::transactions::reads::Reading;

impl Group {
    /// `None` unless it leads, at a level with receipts.
    #[inline]
    fn leadership(&self) -> Option<Leadership> {
        (self.raft.is_leader() && self.summary()?.follows(Rule::Receipts)).then(|| Leadership {
            group: self.id,
            term: self.raft.term(),
            index: self.raft.last_index(),
        })
    }

    /// Why this primary must not take a write with this id.
    #[inline]
    pub(super) fn refusal_of_id(&self, id: ReceiptId) -> Option<Rejection> {
        let is_meant = |own: Leadership| {
            own.group == id.group
                && (own.term == id.term || self.has_planted(Bug::WriteOutlivesTerm))
        };
        match self.leadership() {
            Some(own) if is_meant(own) => self.refusals.has(id).then_some(TOO_LATE),
            other => Some(Rejection::misaddressed(other.unwrap_or_default())),
        }
    }
}

impl Store {
    /// The groups that are led here and keep receipts.
    pub(crate) fn leaderships(&self) -> Vec<Led> {
        let led = |group: &Group| {
            Some(Led {
                leadership: group.leadership()?,
                slots: Arc::clone(group.served()),
            })
        };
        self.groups
            .iter()
            .filter(|_| self.serving())
            .filter_map(led)
            .collect()
    }

    /// KVORUM.LINK RECEIPT, COPIES and FEED. The last two are reads, which no replaced primary answers.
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
        let (id, planted) = (question.id, self.shared.config.planted);
        let can_answer = |own: Leadership| {
            own.group == id.group && own.term >= id.term || planted.has(Bug::NewOwnerAsked)
        };
        let found = self
            .groups
            .iter_mut()
            .find(|group| group.leadership().is_some_and(can_answer));
        let Some(group) = found.filter(|_| self.shared.log.writable()) else {
            return NO_PRIMARY_YET;
        };
        if !planted.has(Bug::DeniedWriteRuns) {
            group.refusals.add(id, group.raft.term());
        }
        let Ok(()) = group
            .batches
            .open(self.shared.now_tick)
            .push_command(|out| {
                out.extend_from_slice(&question.encode());
                Ok::<(), Infallible>(())
            });
        group.batches.added(ReplyTo {
            is_read: true,
            ..to
        });
        Admission::Taken
    }
}

fn number_at(args: Args<'_>, position: usize) -> Option<u64> {
    str::from_utf8(args.get(position)).ok()?.parse().ok()
}

/// Answers KVORUM.LINK COPIES or FEED.
pub(crate) fn answer_link(
    at: Reading<'_>,
    raft: &Raft,
    (to, args): (ReplyTo, Args<'_>),
    front: &mut Front,
) {
    match args.len() {
        3 => front.subscribe_to_feed(to, (at.group, raft.term()), at.state.served()),
        _ => tell_copies(at, raft, (to, args), front),
    }
}

/// Answers KVORUM.LINK COPIES: the slots, the group, an index, and how many disks have the log up to it. The
/// index is that of the request if it names this group, and else the last one that is committed.
fn tell_copies(
    Reading { group, state, .. }: Reading<'_>,
    raft: &Raft,
    (to, args): (ReplyTo, Args<'_>),
    front: &mut Front,
) {
    let asked = number_at(args, 4).filter(|_| number_at(args, 3) == Some(group.0));
    let index = asked.map_or(raft.commit(), Index);
    let peers = raft.status().peers;
    let ends = peers
        .iter()
        .filter(|peer| peer.id != raft.id())
        .map(|peer| peer.matched)
        .chain([raft.persisted_index()]);
    front.answer(to, |replies| {
        replies.array(4);
        put_slots(state.served(), replies);
        for number in [
            group.0,
            index.0,
            ends.filter(|end| *end >= index).count() as u64,
        ] {
            replies.integer(number as i64);
        }
    });
}
