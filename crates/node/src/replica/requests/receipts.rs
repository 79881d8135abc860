//! Receipts: the replies to recent writes, which every replica caches to answer for a dead primary.
//!
//! A front end that has lost a reply queries the write's group ([`kvorum_front::Question`]). The question
//! goes through the log, behind every copy of the write that can still run, and is answered when it is
//! applied. Without any of these rules, a write could run twice:
//!
//! | rule | otherwise |
//! |---|---|
//! | A write runs only in the term that its id names | an old primary leads again, and finds a late copy |
//! | A queried primary refuses the write from then on | a late copy arrives behind the question |
//! | The question goes to the same group | the slot has moved, and its new owner has no receipt |
//! | "Not run" needs all receipts since the write was sent | a snapshot has the write, but not its receipt |
//!
//! Receipts are no part of the replicated state: they are not hashed or stored, and apply does not read them.
//!
//! A queried primary refuses all earlier ids of that front end too. So it keeps only one number for each
//! front end, and a refused write is simply sent again.

use std::collections::{BTreeMap, VecDeque};

use kvorum_base::{Index, Planted, Term};
use kvorum_front::{Question, ReceiptId, RequestRefusal, Verdict};

use crate::bugs;
use crate::limits::{RECEIPT_BYTES, RECEIPT_REPLY_BYTES_MAX, RECEIPTS_BYTES_MAX};

/// The refusal for a delayed copy of a write, after its sender has asked whether the write ran.
pub(crate) const TOO_LATE: RequestRefusal = RequestRefusal::unavailable(
    "TRYAGAIN the write has reached its shard too late; nothing was done",
);

/// A position in the log. Terms are compared first, since an operator's recovery may reuse an index.
type Position = (Term, Index);

#[derive(Default, Debug)]
struct Sender {
    /// The cached replies, by ascending request number. A reply that was too long is `None`.
    receipts: VecDeque<(u64, Option<Vec<u8>>)>,
    /// The request number below which cached replies may have been dropped.
    complete_from: u64,
    bytes: usize,
    /// The log position and the tick of this sender's last applied write.
    last: Position,
    last_tick: u64,
}

#[derive(Default, Debug)]
pub(crate) struct Receipts {
    senders: BTreeMap<u64, Sender>,
    /// The log position after which every applied write has its reply cached here.
    complete_after: Position,
    bytes: usize,
}

/// The writes that a primary must no longer propose, because their sender has asked whether they ran. For
/// each sender it holds the highest term and request number asked about. Writes with lower numbers are
/// refused too, which is harmless because the sender resends them.
#[derive(Default, Debug)]
pub(crate) struct Refusals(BTreeMap<u64, (Term, u64)>);

fn bytes_of(reply: Option<&Vec<u8>>) -> usize {
    RECEIPT_BYTES + reply.map_or(0, Vec::len)
}

impl Sender {
    /// Drops the cached replies to requests below this number. Returns the bytes freed.
    fn drop_below(&mut self, number: u64) -> usize {
        let before = self.bytes;
        self.complete_from = self.complete_from.max(number);
        while let Some((_, reply)) = self.receipts.pop_front_if(|(own, _)| *own < number) {
            self.bytes -= bytes_of(reply.as_ref());
        }
        before - self.bytes
    }
}

impl Receipts {
    /// Creates an empty reply cache for a replica that knows nothing of the writes up to `position`.
    pub(crate) fn after(position: Position) -> Self {
        Self {
            complete_after: position,
            ..Self::default()
        }
    }

    /// Caches an applied write's reply for queries after a failover. `reply` is `None` if it was too long.
    pub(crate) fn keep(
        &mut self,
        id: ReceiptId,
        reply: Option<Vec<u8>>,
        at: Position,
        now_tick: u64,
    ) {
        let reply = reply.filter(|reply| reply.len() <= RECEIPT_REPLY_BYTES_MAX);
        let (sender, bytes) = (
            self.senders.entry(id.sender).or_default(),
            bytes_of(reply.as_ref()),
        );
        self.bytes = self.bytes + bytes - sender.drop_below(id.oldest);
        (sender.bytes, sender.last, sender.last_tick) = (sender.bytes + bytes, at, now_tick);
        let earlier = sender
            .receipts
            .iter()
            .rposition(|(number, _)| *number < id.number);
        sender
            .receipts
            .insert(earlier.map_or(0, |at| at + 1), (id.number, reply));
        // Evict from the sender with the most cached bytes. This spares a partitioned sender, which has few
        // cached replies and will need them.
        while self.bytes > RECEIPTS_BYTES_MAX
            && let Some(largest) = self.senders.values_mut().max_by_key(|sender| sender.bytes)
            && let Some(next) = largest.receipts[0].0.checked_add(1)
        {
            self.bytes -= largest.drop_below(next);
        }
    }

    /// Drops the cached replies of every sending node or router that has not written since `since_tick`.
    pub(crate) fn forget_idle(&mut self, since_tick: u64) {
        for (_, sender) in self
            .senders
            .extract_if(.., |_, sender| sender.last_tick < since_tick)
        {
            self.bytes -= sender.bytes;
            self.complete_after = self.complete_after.max(sender.last);
        }
    }

    /// Answers a query about a forwarded write: it ran (with its reply), did not run, or its fate is unknown.
    pub(crate) fn verdict(
        &self,
        &Question { id, behind }: &Question,
        planted: Planted,
    ) -> Verdict<'_> {
        let sender = self.senders.get(&id.sender);
        if let Some(Sender { receipts, .. }) = sender
            && let Ok(at) = receipts.binary_search_by_key(&id.number, |(number, _)| *number)
        {
            return receipts[at]
                .1
                .as_deref()
                .map_or(Verdict::Gone, Verdict::Ran);
        }
        let is_complete = (id.term, behind) >= self.complete_after
            && sender.is_none_or(|sender| id.number >= sender.complete_from);
        match is_complete || planted.has(bugs::RECEIPTS_TAKEN_FOR_COMPLETE) {
            true => Verdict::NotRun,
            false => Verdict::Gone,
        }
    }
}

impl Refusals {
    /// Records that a sender asked in `term` whether a write ran, so that late copies of it are refused.
    pub(crate) fn add(&mut self, id: ReceiptId, term: Term) {
        self.0.retain(|_, (own, _)| *own == term);
        let highest = self.0.entry(id.sender).or_default();
        *highest = (id.term, id.number).max(*highest);
    }

    #[inline]
    pub(crate) fn has(&self, id: ReceiptId) -> bool {
        self.0
            .get(&id.sender)
            .is_some_and(|(term, number)| id.term == *term && id.number <= *number)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_base::GroupId;

    use super::*;

    fn id(sender: u64, number: u64, oldest: u64) -> ReceiptId {
        ReceiptId {
            sender,
            number,
            oldest,
            group: GroupId(1),
            term: Term(2),
        }
    }

    fn keep(receipts: &mut Receipts, id: ReceiptId, reply: &[u8]) {
        receipts.keep(id, Some(reply.to_vec()), (Term(2), Index(20)), 5);
    }

    fn ask(receipts: &Receipts, sender: u64, number: u64, behind: u64) -> Verdict<'_> {
        receipts.verdict(
            &Question {
                id: id(sender, number, 0),
                behind: Index(behind),
            },
            Planted::default(),
        )
    }

    #[test]
    fn a_receipt_stays_until_a_later_write_releases_it() {
        let mut receipts = Receipts::default();
        keep(&mut receipts, id(1, 2, 0), b"two");
        keep(&mut receipts, id(1, 0, 0), b"zero");
        assert_eq!(
            [0, 1, 2].map(|number| ask(&receipts, 1, number, 9)),
            [Verdict::Ran(b"zero"), Verdict::NotRun, Verdict::Ran(b"two")]
        );
        keep(&mut receipts, id(1, 3, 3), b"three");
        assert_eq!(
            (ask(&receipts, 1, 2, 9), receipts.bytes),
            (Verdict::Gone, RECEIPT_BYTES + 5)
        );
    }

    #[test]
    fn not_run_is_said_only_of_writes_sent_after_a_snapshot_or_a_recovery() {
        let receipts = Receipts::after((Term(2), Index(10)));
        assert_eq!(
            [9, 10].map(|behind| ask(&receipts, 1, 0, behind)),
            [Verdict::Gone, Verdict::NotRun]
        );
        assert_eq!(
            ask(&Receipts::after((Term(1000), Index(3))), 1, 0, 10),
            Verdict::Gone
        );
    }

    #[test]
    fn a_dropped_receipt_is_gone_and_the_largest_sender_loses_first() {
        let mut receipts = Receipts::default();
        keep(&mut receipts, id(1, 0, 0), b"small");
        keep(
            &mut receipts,
            id(1, 1, 0),
            &vec![0; RECEIPT_REPLY_BYTES_MAX + 1],
        );
        (0..10).for_each(|number| {
            keep(
                &mut receipts,
                id(2, number, 0),
                &vec![0; RECEIPTS_BYTES_MAX / 8],
            );
        });
        assert!(receipts.bytes <= RECEIPTS_BYTES_MAX);
        assert_eq!(ask(&receipts, 1, 0, 9), Verdict::Ran(b"small"));
        assert_eq!(
            [ask(&receipts, 1, 1, 9), ask(&receipts, 2, 0, 9)],
            [Verdict::Gone; 2]
        );
        receipts.forget_idle(6);
        assert_eq!(
            (
                ask(&receipts, 1, 0, 9),
                ask(&receipts, 1, 2, 20),
                receipts.bytes
            ),
            (Verdict::Gone, Verdict::NotRun, 0)
        );
    }
}
