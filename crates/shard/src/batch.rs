//! The [batch](kvorum_kv::batch) that is being applied: its runs, their stops, and its answer.
//!
//! Whether a member runs decides the state, so it depends only on what all replicas share:
//!
//! | rule | otherwise |
//! |---|---|
//! | A stop holds to the end of its run, also across pauses | a SET overtakes an INCR of a locked key |
//! | Replies count with their uncut sizes, and reads run everywhere | replicas end at different members |
//! | Each member's slots are checked, since admission has not seen them | a new shard takes foreign keys |
//! | A blocking pop that finds nothing is a stop | it replies null, and its client's next command runs |
//! | A stopped member is not retried here | it runs twice, since its front end sends it again |

use kvorum_base::receipt::ReceiptId;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_kv::batch::answer::{Writer, Written};
use kvorum_kv::{Command, Feature, Keyspace, TakenBack, Terms};
use kvorum_resp::Replies;

use crate::bugs;
use crate::draft::{Draft, room_now, text_of_cut};
use crate::limits::{BATCH_REPLY_BYTES, INLINE_DRAFT_BYTES_MAX, RECEIPT_REPLY_BYTES_MAX};

/// The most bytes of results that fit a receipt, together with the header of their bulk string.
const KEPT_BYTES_MAX: usize = RECEIPT_REPLY_BYTES_MAX - 16;

#[derive(Debug)]
pub struct OpenBatch {
    id: Option<ReceiptId>,
    /// True if the batch was logged in another term than its id names. No member runs then.
    is_late: bool,
    /// True if some key may belong to another shard.
    pub(crate) checks_slots: bool,
    /// The number of members that are left in the current run; 0 between runs.
    run_left: u16,
    is_stopped: bool,
    /// True if the next member is a blocking pop.
    is_pop: bool,
    /// The total size of the replies, however much of them this replica keeps.
    reply_size: usize,
    answer: Writer,
}

#[derive(Debug)]
pub struct BatchAnswer {
    pub id: Option<ReceiptId>,
    pub draft: Draft,
    /// The receipt, if `draft` is too long to be one.
    pub receipt: Option<Vec<u8>>,
}

impl OpenBatch {
    pub(crate) fn new(keyspace: &Keyspace, id: Option<ReceiptId>, is_late: bool) -> Self {
        assert!(
            keyspace.has_feature(Feature::Batches),
            "a batch at level {}",
            keyspace.level()
        );
        let has_all = keyspace.served().covers(0, SLOT_COUNT - 1);
        Self {
            id,
            is_late,
            checks_slots: !has_all && !keyspace.has_planted(bugs::BATCH_TRUSTS_MAP),
            run_left: 0,
            is_stopped: false,
            is_pop: false,
            reply_size: 0,
            answer: Writer::default(),
        }
    }

    pub(crate) fn begin_run(&mut self, members: u16) {
        self.run_left = members;
    }

    pub(crate) fn expect_pop(&mut self) {
        self.is_pop = true;
    }

    /// Returns true if the next member may run, as far as the earlier ones decide that.
    #[inline]
    pub(crate) fn has_turn(&self, keyspace: &Keyspace) -> bool {
        (!self.is_stopped || keyspace.has_planted(bugs::RUN_PASSES_STOP)) && !self.is_over()
    }

    fn is_over(&self) -> bool {
        self.is_late || self.reply_size > BATCH_REPLY_BYTES
    }

    /// Passes over a member without running it, and stops its run.
    pub(crate) fn stop(&mut self, keyspace: &Keyspace) {
        if !self.is_over() && !keyspace.has_planted(bugs::RECEIPT_LACKS_STOPS) {
            self.answer.push_stop();
        }
        self.end_member(true);
    }

    #[inline]
    fn end_member(&mut self, stops: bool) {
        (self.run_left, self.is_pop) = (self.run_left.saturating_sub(1), false);
        self.is_stopped = (self.is_stopped || stops) && self.run_left > 0;
    }

    /// Runs a member. Returns false if it is too long for the event loop, and must run again elsewhere.
    #[inline]
    #[must_use]
    pub(crate) fn run(
        &mut self,
        keyspace: &mut Keyspace,
        command: &Command<'_>,
        terms: Terms,
        is_awaited: bool,
    ) -> bool {
        let messages = |keyspace: &Keyspace| keyspace.effects().side_effects.messages.len();
        let (mut size, messages_before) = (0, messages(keyspace));
        let mut run = |keyspace: &mut Keyspace| size = self.reply(keyspace, command, is_awaited);
        if terms.reach.is_none() && terms.pace.is_none() {
            run(keyspace);
        } else if let Err(why) = keyspace.step(terms, None, run) {
            return self.take_back(keyspace, &why);
        }
        if messages(keyspace) > messages_before {
            self.answer.note_message();
        }
        // No replica cuts so short a reply, since the batch ends long before its answer is full.
        if self.is_pop
            && self.answer.ends_with_null()
            && !keyspace.has_planted(bugs::RUN_PASSES_POP)
        {
            self.answer.take_back();
            self.stop(keyspace);
            return true;
        }
        self.reply_size += size;
        self.end_member(false);
        true
    }

    /// Applies a member, and adds its reply to the answer. Returns the reply's uncut size.
    #[inline]
    fn reply(&mut self, keyspace: &mut Keyspace, command: &Command<'_>, is_awaited: bool) -> usize {
        let (is_inline, before) = (keyspace.guard().is_inline(), self.answer.bytes());
        let bytes_max = match is_awaited {
            false => KEPT_BYTES_MAX,
            true if is_inline => before + INLINE_DRAFT_BYTES_MAX,
            true => Draft::bytes_max(room_now(keyspace), before),
        };
        let apply = |replies: &mut Replies<'_>| command.apply_everywhere(keyspace, replies);
        let Written { size, is_cut } = self.answer.push_reply(bytes_max, apply);
        if is_cut && is_awaited {
            if is_inline {
                keyspace.guard().leave_event_loop();
            }
            self.replace_by_error(text_of_cut(before + size));
        }
        match is_cut && keyspace.has_planted(bugs::STOP_BY_LOCAL_LIMIT) {
            true => 0,
            false => size,
        }
    }

    /// Handles a member that was rolled back. Returns false if it must run again.
    #[cold]
    fn take_back(&mut self, keyspace: &Keyspace, why: &TakenBack) -> bool {
        match why {
            TakenBack::Long => {
                self.answer.take_back();
                return false;
            }
            // Another run would take as long, and end at the same limit.
            TakenBack::Limit(limit) => {
                self.replace_by_error(&limit.text(keyspace.catalog().limits()));
                self.end_member(true);
            }
            _ => {
                self.answer.take_back();
                self.stop(keyspace);
            }
        }
        true
    }

    fn replace_by_error(&mut self, text: &str) {
        self.answer.take_back();
        (self.answer).push_reply(usize::MAX, |replies| replies.error(text));
    }

    /// Returns the answer; `None` if the batch came too late.
    pub(crate) fn end(self) -> Option<BatchAnswer> {
        // A long reply ends the batch, so it is the last one.
        let receipt = (self.answer.bytes() > KEPT_BYTES_MAX).then(|| self.answer.without_last());
        (!self.is_late).then(|| BatchAnswer {
            id: self.id,
            draft: Draft::of_plain(self.answer.into_reply()),
            receipt,
        })
    }
}
