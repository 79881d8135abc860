//! One client's connection as a state machine: bytes in, numbered requests out; replies in, in any
//! order; bytes out, in the order of the requests.
//!
//! A reply that is ready before its turn is *parked*. In the common case, the next reply in turn, this costs
//! one comparison. So groups, reads and event loops need not coordinate to keep a client's order.
//!
//! Three things have an order of their own:
//!
//! - *Modes* (version, CLIENT REPLY) hold from a request's number on, see [`crate::ReplyMode`].
//! - *Pushes* may come between any two replies, but not overtake one that is parked: a message must
//!   not arrive before the reply to the SUBSCRIBE that asked for it. That reply may also be *withheld*:
//!   written, but parked until its owner releases it.
//! - *The end*: after QUIT or a protocol error no more requests are read, all replies up to its own
//!   are sent, and then the connection is closed.
//!
//! A link between two servers may have its replies *numbered* instead: each is sent immediately, preceded by
//! the number of its request.
//!
//! What is not here: what commands mean, who may run them, sockets, and time (ticks are handed in).
//! An idle connection owns no memory beyond itself.

use std::collections::VecDeque;

use crate::args::Args;
use crate::input::{Input, RequestBytes, Scratch};
use crate::limits::{
    InputLimits, OUTPUT_BYTES_MAX, REPLY_BYTES_MAX, REPLY_LACKS_MEMORY, REPLY_TOO_LONG,
};
use crate::modes::{Mode, Modes, ReplyMode};
use crate::outbuf::OutBuf;
use crate::replies::{Outcome, Replies, Version};
use crate::transaction::Transaction;

/// One request, with the sequence number under which it must be answered.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The sequence number on this connection: one more than the previous request's, wrapping.
    pub seq: u32,
    pub args: Args<'a>,
}

/// The state of one reply in the reorder queue.
#[derive(Clone, Debug)]
enum Slot {
    Awaited,
    /// A reply that waits for earlier ones, followed by the push messages that came after it.
    Parked(OutBuf),
    /// A reply that waits for earlier ones, and also for [`Connection::release`].
    Withheld(OutBuf),
}

#[derive(Clone, Default, Debug)]
pub struct Connection {
    input: Input,
    authenticated: bool,
    /// True if replies may go out of order, each tagged with its request's number. `next_reply` is then just
    /// the number of replies sent.
    is_numbered: bool,
    /// The number of the next request.
    next_request: u32,
    /// The number of the request that is answered next.
    next_reply: u32,
    modes: Modes,
    out: OutBuf,
    /// The reorder queue, from request `next_reply` up to the last reply that waits for earlier ones. The
    /// front is never `Parked`, and the back never `Awaited`.
    parked: VecDeque<Slot>,
    parked_bytes: usize,
    /// Set when the connection is closing: the number of the first request that will get no reply.
    end: Option<u32>,
    transaction: Option<Box<Transaction>>,
}

// Keep it small: a server has thousands of idle connections.
const _: () = assert!(size_of::<Connection>() <= 320);

impl Connection {
    /// Creates a RESP2 connection. It starts unauthenticated, even if the server needs no login: see
    /// [`Connection::set_authenticated`].
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns whether the client has authenticated, or need not.
    #[must_use]
    pub fn is_authenticated(&self) -> bool {
        self.authenticated
    }

    /// Sets whether the client has authenticated. Until then its requests must be small.
    pub fn set_authenticated(&mut self, authenticated: bool) {
        self.authenticated = authenticated;
    }

    /// Parses the next complete request and advances `data` past it; `None` once `data` is used up. Every
    /// returned request must be answered by [`Connection::reply`].
    ///
    /// Bytes that are not a request are answered here, as the last reply of the connection. A request that is
    /// too large is answered here as well, and the connection continues.
    #[inline]
    pub fn next_request_or_reply<'s, 'd: 's>(
        &mut self,
        limits: &InputLimits,
        data: &mut &'d [u8],
        scratch: &'s mut Scratch,
    ) -> Option<Request<'s>> {
        if self.end.is_some() {
            *data = &[];
            return None;
        }
        loop {
            match self
                .input
                .next_place(limits, self.authenticated, data, scratch)
            {
                Ok(Some(RequestBytes::Dropped)) => self.refuse_oversize(limits),
                Ok(index) => {
                    let args = index?.args(scratch)?;
                    let seq = self.number();
                    return Some(Request { seq, args });
                }
                Err(error) => {
                    *data = &[];
                    let seq = self.number();
                    self.close_after(seq);
                    self.reply(seq, |replies| replies.error_bytes(&error.text()));
                    return None;
                }
            }
        }
    }

    /// Answers a request that was too large with an error, and makes an open transaction fail at EXEC.
    #[cold]
    fn refuse_oversize(&mut self, limits: &InputLimits) {
        if let Some(transaction) = self.transaction() {
            transaction.refuse();
        }
        let seq = self.number();
        self.reply(seq, |replies| replies.error(&limits.refusal()));
    }

    #[must_use]
    pub fn input_bytes(&self) -> usize {
        self.input.held_bytes()
    }

    /// Returns the number of parsed requests whose replies are not in the output yet.
    #[must_use]
    #[inline]
    pub fn outstanding(&self) -> u32 {
        self.next_request.wrapping_sub(self.next_reply)
    }

    /// Returns whether request `seq` and all before it are answered. Invalid once replies are numbered.
    #[must_use]
    #[inline]
    pub fn is_answered(&self, seq: u32) -> bool {
        crate::is_before(seq, self.next_reply)
    }

    /// Returns whether all requests before the outstanding request `seq` are answered.
    #[must_use]
    pub fn is_next(&self, seq: u32) -> bool {
        match self.is_numbered {
            true => self.outstanding() == 1,
            false => seq == self.next_reply,
        }
    }

    /// Switches to out-of-order replies: each is sent when written, after its request's number as an integer.
    pub fn number_replies(&mut self) {
        self.is_numbered = true;
    }

    /// Writes the reply to request `seq`. Replies may be written in any order, and are sent in request order.
    /// The reply is dropped if the client has turned replies off or the connection ends before it.
    ///
    /// # Panics
    /// If the request is not outstanding, was answered before, or `write` does not write exactly one
    /// whole reply: each would shift all later replies to the wrong requests.
    #[inline]
    pub fn reply(&mut self, seq: u32, write: impl FnOnce(&mut Replies<'_>)) -> Outcome {
        self.reply_in(self.modes.of(seq), seq, write)
    }

    /// Like [`Connection::reply`], but does not yet send the later replies that this one unblocks, so that
    /// pushes can go between them. The caller must then call [`Connection::release_next`] until it returns
    /// false.
    ///
    /// # Panics
    /// As [`Connection::reply`].
    pub fn reply_stepwise(&mut self, seq: u32, write: impl FnOnce(&mut Replies<'_>)) -> Outcome {
        match self.parked.is_empty() {
            true => self.reply(seq, write),
            false => self.park(seq, self.modes.of(seq), write),
        }
    }

    /// Writes the confirmation of SUBSCRIBE or a related command, which CLIENT REPLY does not suppress.
    ///
    /// # Panics
    /// As [`Connection::reply`].
    pub fn confirm(&mut self, seq: u32, write: impl FnOnce(&mut Replies<'_>)) {
        let (version, replies) = (self.version(seq), ReplyMode::On);
        self.reply_in(Mode { version, replies }, seq, write);
    }

    /// Writes the confirmation of a subscription, which is sent only after [`Connection::release`]. Later
    /// replies and pushes wait behind it.
    ///
    /// # Panics
    /// As [`Connection::reply`], or if replies are numbered.
    pub fn withhold(&mut self, seq: u32, write: impl FnOnce(&mut Replies<'_>)) {
        assert!(
            !self.is_numbered,
            "a numbered reply to request {seq} cannot wait"
        );
        let (version, replies) = (self.version(seq), ReplyMode::On);
        self.park(seq, Mode { version, replies }, write);
        if let Some(slot) = self.slot(seq)
            && let Slot::Parked(out) = slot
        {
            *slot = Slot::Withheld(std::mem::take(out));
        }
    }

    /// Allows the reply that [`Connection::withhold`] held back to be sent, once all earlier replies are.
    pub fn release(&mut self, seq: u32) {
        if let Some(slot) = self.slot(seq)
            && let Slot::Withheld(out) = slot
        {
            *slot = Slot::Parked(std::mem::take(out));
            while self.release_next() {}
        }
    }

    /// Ends a request without a reply; a push will answer it.
    ///
    /// # Panics
    /// As [`Connection::reply`].
    pub fn skip_reply(&mut self, seq: u32) {
        let (version, replies) = (self.version(seq), ReplyMode::Off);
        self.reply_in(Mode { version, replies }, seq, |replies| replies.ok());
    }

    #[inline]
    fn reply_in(
        &mut self,
        mode: Mode,
        mut seq: u32,
        write: impl FnOnce(&mut Replies<'_>),
    ) -> Outcome {
        if self.is_numbered {
            Replies::client(&mut self.out, mode.version).integer(seq.into());
            seq = self.next_reply;
        }
        let ahead = seq.wrapping_sub(self.next_reply);
        let outstanding = self.outstanding();
        assert!(
            ahead < outstanding,
            "a reply to request {seq}; outstanding are {outstanding} from {}",
            self.next_reply
        );
        if ahead > 0 {
            return self.park(seq, mode, write);
        }
        if self.ends_before(seq) {
            return write_reply(&mut Replies::nobody(), seq, write);
        }
        let outcome = write_in_mode(&mut self.out, mode, seq, write);
        self.next_reply = self.next_reply.wrapping_add(1);
        if !self.parked.is_empty() {
            self.parked.pop_front();
            while self.release_next() {}
        }
        self.modes.answered(self.next_reply);
        outcome
    }

    /// Sends an unsolicited message (a push), after every reply that is ready.
    ///
    /// # Panics
    /// If `write` does not write exactly one whole message.
    pub fn push(&mut self, write: impl FnOnce(&mut Replies<'_>)) {
        self.push_in(None, write);
    }

    /// Like [`Connection::push`], but encodes in `version` if given, whatever the client speaks. A proxy that
    /// is connected by RESP2 can then tell a push, in RESP3, from a reply.
    ///
    /// # Panics
    /// As [`Connection::push`].
    pub fn push_in(&mut self, version: Option<Version>, write: impl FnOnce(&mut Replies<'_>)) {
        if self.is_finished() {
            return;
        }
        let is_parked = !self.parked.is_empty();
        let last = self.next_reply.wrapping_add(self.parked.len() as u32);
        let last = last.wrapping_sub(1);
        let (out, mode) = match self.parked.back_mut() {
            Some(Slot::Parked(out) | Slot::Withheld(out)) => (out, self.modes.of(last)),
            Some(Slot::Awaited) => unreachable!("the last slot of {last} is parked"),
            None => (&mut self.out, self.modes.last()),
        };
        let before = out.len();
        // A push is sent even after CLIENT REPLY OFF, which suppresses only replies.
        let version = version.unwrap_or(mode.version);
        write_reply(&mut Replies::client(out, version), last, write);
        if is_parked {
            self.parked_bytes += out.len() - before;
        }
    }

    /// Sends a push message immediately, ahead of replies that wait in the reorder queue. If the next reply
    /// is in another protocol version (after HELLO), behaves like [`Connection::push`] instead.
    ///
    /// # Panics
    /// As [`Connection::push`].
    pub fn push_ahead(&mut self, write: impl FnOnce(&mut Replies<'_>)) {
        let version = self.modes.last().version;
        if self.parked.is_empty() || self.version(self.next_reply) != version {
            return self.push(write);
        }
        write_reply(
            &mut Replies::client(&mut self.out, version),
            self.next_reply,
            write,
        );
    }

    /// Returns the protocol version in which request `seq` is answered.
    #[must_use]
    pub fn version(&self, seq: u32) -> Version {
        self.modes.of(seq).version
    }

    /// Switches the protocol version from request `seq` on, including its own reply if that is not written
    /// yet.
    pub fn set_version(&mut self, seq: u32, version: Version) {
        self.modes.set_version(seq, version);
        self.modes.answered(self.next_reply);
    }

    /// Applies CLIENT REPLY, from the unanswered request `seq` on.
    pub fn set_reply_mode(&mut self, seq: u32, mode: ReplyMode) {
        self.modes.set_replies(seq, mode);
    }

    /// Turns replies back on from the RESET request `seq` on. A CLIENT REPLY SKIP just before it still
    /// applies, as in Redis.
    pub fn reset_reply_mode(&mut self, seq: u32) {
        self.modes.reset_replies(seq);
    }

    /// Stops reading requests, and closes after the reply to `seq`, or immediately if that has been sent. If
    /// this is called twice, the connection closes after the earlier of the two requests.
    pub fn close_after(&mut self, seq: u32) {
        let left = |end: u32| end.wrapping_sub(self.next_reply) as i32;
        // The number of replies to send before closing. It is 0 if the reply to `seq` was already sent.
        let replies = left(seq.wrapping_add(1)).max(0);
        let replies = self.end.map_or(replies, |end| replies.min(left(end)));
        self.end = Some(self.next_reply.wrapping_add(replies as u32));
        while self.parked.len() > replies as usize
            || matches!(self.parked.back(), Some(Slot::Awaited))
        {
            if let Some(Slot::Parked(out) | Slot::Withheld(out)) = self.parked.pop_back() {
                self.parked_bytes -= out.len();
            }
        }
        if self.parked.is_empty() {
            self.parked = VecDeque::new();
        }
        self.input = Input::new();
        self.transaction = None;
    }

    /// Stops reading requests, and closes after the replies before `seq`, without answering `seq`.
    pub fn close_before(&mut self, seq: u32) {
        self.close_after(seq.wrapping_sub(1));
    }

    /// Stops reading requests, and closes once all outstanding ones are answered.
    pub fn close_when_answered(&mut self) {
        self.close_before(self.next_request);
    }

    #[must_use]
    pub fn is_closing(&self) -> bool {
        self.end.is_some()
    }

    /// Returns whether the connection is closing and its final reply is already in the output buffer.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.end == Some(self.next_reply)
    }

    /// Returns the bytes that are ready to be written to the client.
    #[must_use]
    pub fn output(&mut self) -> &mut OutBuf {
        &mut self.out
    }

    #[must_use]
    pub fn ready_bytes(&self) -> usize {
        self.out.len()
    }

    /// Returns the bytes of all buffered replies, including those that wait for earlier ones.
    #[must_use]
    pub fn output_bytes(&self) -> usize {
        self.out.len() + self.parked_bytes
    }

    /// Returns the memory that the output holds ([`OutBuf::held_bytes`]), plus the replies in the reorder
    /// queue.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.out.held_bytes() + self.parked_bytes
    }

    #[must_use]
    pub fn transaction(&mut self) -> Option<&mut Transaction> {
        self.transaction.as_deref_mut()
    }

    /// Starts to queue a transaction. Returns false, and changes nothing, if one is being queued.
    #[must_use]
    pub fn begin_transaction(&mut self) -> bool {
        if self.transaction.is_some() {
            return false;
        }
        self.transaction = Some(Box::default());
        true
    }

    pub fn take_transaction(&mut self) -> Option<Transaction> {
        self.transaction.take().map(|transaction| *transaction)
    }

    /// Checks the invariants. O(n); for tests and simulations.
    ///
    /// # Panics
    /// If one does not hold.
    pub fn check(&self) {
        assert!(self.parked.len() <= self.outstanding() as usize);
        let ready = |slot: &Slot| matches!(slot, Slot::Parked(_));
        assert!(
            !self.parked.front().is_some_and(ready),
            "the next reply is parked"
        );
        assert!(
            !matches!(self.parked.back(), Some(Slot::Awaited)),
            "the last slot is awaited"
        );
        let bytes = self.parked.iter().map(|slot| match slot {
            Slot::Awaited => 0,
            Slot::Parked(out) | Slot::Withheld(out) => out.len(),
        });
        assert_eq!(bytes.sum::<usize>(), self.parked_bytes);
        if self.parked.is_empty() {
            assert_eq!(self.parked.capacity(), 0, "an idle connection owns memory");
        }
    }

    fn number(&mut self) -> u32 {
        let seq = self.next_request;
        self.next_request = seq.wrapping_add(1);
        seq
    }

    fn slot(&mut self, seq: u32) -> Option<&mut Slot> {
        self.parked
            .get_mut(seq.wrapping_sub(self.next_reply) as usize)
    }

    /// Returns whether the connection ends before the reply to the outstanding request `seq`.
    fn ends_before(&self, seq: u32) -> bool {
        self.end.is_some_and(|end| {
            seq.wrapping_sub(self.next_reply) >= end.wrapping_sub(self.next_reply)
        })
    }

    #[cold]
    fn park(&mut self, seq: u32, mode: Mode, write: impl FnOnce(&mut Replies<'_>)) -> Outcome {
        if self.ends_before(seq) {
            return write_reply(&mut Replies::nobody(), seq, write);
        }
        let index = seq.wrapping_sub(self.next_reply) as usize;
        if self.parked.len() <= index {
            self.parked.resize(index + 1, Slot::Awaited);
        }
        assert!(
            matches!(self.parked[index], Slot::Awaited),
            "a second reply to request {seq}"
        );
        let mut out = OutBuf::new();
        let outcome = write_in_mode(&mut out, mode, seq, write);
        self.parked_bytes += out.len();
        self.parked[index] = Slot::Parked(out);
        outcome
    }

    /// Moves the next reply from the reorder queue into the output if it is ready, and returns whether it
    /// was.
    pub fn release_next(&mut self) -> bool {
        let is_ready = matches!(self.parked.front(), Some(Slot::Parked(_)));
        if is_ready && let Some(Slot::Parked(out)) = self.parked.pop_front() {
            self.parked_bytes -= out.len();
            self.out.append(out);
            self.next_reply = self.next_reply.wrapping_add(1);
            self.modes.answered(self.next_reply);
        }
        if self.parked.is_empty() {
            self.parked = VecDeque::new();
        }
        is_ready
    }
}

#[inline]
fn write_in_mode(
    out: &mut OutBuf,
    mode: Mode,
    seq: u32,
    write: impl FnOnce(&mut Replies<'_>),
) -> Outcome {
    let (end, before) = (out.end(), out.len());
    let mut replies = match mode.replies {
        ReplyMode::On => Replies::client(out, mode.version),
        ReplyMode::Skip | ReplyMode::Off => Replies::nobody(),
    };
    let outcome = write_reply(&mut replies, seq, write);
    let error = match replies.is_cut() {
        true => REPLY_LACKS_MEMORY,
        // Send an error instead: overflowing the output would close a connection that many clients may share.
        _ if out.len() > OUTPUT_BYTES_MAX && out.len() - before > REPLY_BYTES_MAX => REPLY_TOO_LONG,
        _ => return outcome,
    };
    out.cut_back(end);
    let mut replies = Replies::client(out, mode.version);
    write_reply(&mut replies, seq, |replies| replies.error(error))
}

#[inline]
fn write_reply(
    replies: &mut Replies<'_>,
    seq: u32,
    write: impl FnOnce(&mut Replies<'_>),
) -> Outcome {
    write(replies);
    let missing = replies.missing();
    assert!(
        missing == 0,
        "request {seq}: a reply with {missing} elements missing"
    );
    replies.outcome()
}
