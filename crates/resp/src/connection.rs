//! One client's connection as a state machine: bytes in, numbered requests out; replies in, in any
//! order; bytes out, in the order of the requests.
//!
//! A reply that comes early is parked. With the common case, the next reply in turn, this is one
//! comparison; and no group, read or event loop has to know of another to keep a client's order.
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
//! A link between two servers may have its replies *numbered* instead: each leaves at once, behind the number
//! of its request.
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

/// One request, with the number its reply is given under.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// Its number on this connection: one more than the last one's, wrapping.
    pub seq: u32,
    /// Its arguments, the name first.
    pub args: Args<'a>,
}

/// A reply's place in the order.
#[derive(Clone, Debug)]
enum Slot {
    Awaited,
    /// The reply, and the pushes that came behind it.
    Parked(OutBuf),
    /// The same, but it stays until [`Connection::release`].
    Withheld(OutBuf),
}

/// One client's connection.
#[derive(Clone, Default, Debug)]
pub struct Connection {
    input: Input,
    authenticated: bool,
    /// Replies leave in any order; `next_reply` only counts them.
    is_numbered: bool,
    /// The number of the next request.
    next_request: u32,
    /// The number of the request that is answered next.
    next_reply: u32,
    modes: Modes,
    out: OutBuf,
    /// The place of `next_reply` and of those after it, as far as one is parked. The front is never
    /// `Parked`, and the back never `Awaited`.
    parked: VecDeque<Slot>,
    /// The bytes in `parked`.
    parked_bytes: usize,
    /// Requests from this number on are not read or not answered, and the connection ends.
    end: Option<u32>,
    transaction: Option<Box<Transaction>>,
}

// Thousands of them are idle.
const _: () = assert!(size_of::<Connection>() <= 320);

impl Connection {
    /// A connection in version 2, not authenticated, even where nobody need authenticate: see
    /// [`Connection::set_authenticated`].
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether the client has authenticated, or need not.
    #[must_use]
    pub fn is_authenticated(&self) -> bool {
        self.authenticated
    }

    /// Says whether the client has authenticated; before, requests must be small.
    pub fn set_authenticated(&mut self, authenticated: bool) {
        self.authenticated = authenticated;
    }

    /// The next request that is whole, and moves `data` behind it; `None` once `data` is used up.
    /// Every request that is given out must be answered by [`Connection::reply`].
    ///
    /// Bytes that are not a request are answered here, as the last reply of the connection. A request that is
    /// too large is answered here as well, and the connection goes on.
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
                Ok(place) => {
                    let args = place?.args(scratch)?;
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

    /// Answers a request that was too large. A transaction must not run without it.
    #[cold]
    fn refuse_oversize(&mut self, limits: &InputLimits) {
        if let Some(transaction) = self.transaction() {
            transaction.refuse();
        }
        let seq = self.number();
        self.reply(seq, |replies| replies.error(&limits.refusal()));
    }

    /// How many bytes of an unfinished request are in memory.
    #[must_use]
    pub fn input_bytes(&self) -> usize {
        self.input.held_bytes()
    }

    /// How many requests were given out and are not answered in turn yet.
    #[must_use]
    #[inline]
    pub fn outstanding(&self) -> u32 {
        self.next_request.wrapping_sub(self.next_reply)
    }

    /// Whether this request and all before it are answered. Not for a connection with numbered replies.
    #[must_use]
    #[inline]
    pub fn is_answered(&self, seq: u32) -> bool {
        crate::is_before(seq, self.next_reply)
    }

    /// Whether all requests before this outstanding one are answered.
    #[must_use]
    pub fn is_next(&self, seq: u32) -> bool {
        match self.is_numbered {
            true => self.outstanding() == 1,
            false => seq == self.next_reply,
        }
    }

    /// From now on each reply leaves when it is written, behind the number of its request as an integer.
    pub fn number_replies(&mut self) {
        self.is_numbered = true;
    }

    /// Writes the reply to a request. Replies may come in any order and leave in that of the
    /// requests. The reply is dropped if the client does not want it or the connection ends before.
    ///
    /// # Panics
    /// If the request is not outstanding, was answered before, or `write` does not write exactly one
    /// whole reply: each would shift all later replies to the wrong requests.
    #[inline]
    pub fn reply(&mut self, seq: u32, write: impl FnOnce(&mut Replies<'_>)) -> Outcome {
        self.reply_in(self.modes.of(seq), seq, write)
    }

    /// The same, but parked replies stay, so that pushes can be put between them. The caller then calls
    /// [`Connection::release_next`] until that returns false.
    ///
    /// # Panics
    /// As [`Connection::reply`].
    pub fn reply_stepwise(&mut self, seq: u32, write: impl FnOnce(&mut Replies<'_>)) -> Outcome {
        match self.parked.is_empty() {
            true => self.reply(seq, write),
            false => self.park(seq, self.modes.of(seq), write),
        }
    }

    /// The same for the confirmations of SUBSCRIBE and its relatives, which CLIENT REPLY does not suppress.
    ///
    /// # Panics
    /// As [`Connection::reply`].
    pub fn confirm(&mut self, seq: u32, write: impl FnOnce(&mut Replies<'_>)) {
        let (version, replies) = (self.version(seq), ReplyMode::On);
        self.reply_in(Mode { version, replies }, seq, write);
    }

    /// Writes a confirmation, which leaves only after [`Connection::release`]. Later replies and pushes wait
    /// behind it.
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

    /// Lets a withheld confirmation leave in its turn, unless the connection ends before it.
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

    /// Sends something that no request asked for. It comes behind every reply that is ready.
    ///
    /// # Panics
    /// If `write` does not write exactly one whole message.
    pub fn push(&mut self, write: impl FnOnce(&mut Replies<'_>)) {
        self.push_in(None, write);
    }

    /// The same in the form of a version, whatever the client speaks: a router's link of version 2 tells a
    /// push of version 3 from a reply.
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
        // CLIENT REPLY is about replies only.
        let version = version.unwrap_or(mode.version);
        write_reply(&mut Replies::client(out, version), last, write);
        if is_parked {
            self.parked_bytes += out.len() - before;
        }
    }

    /// Sends a push ahead of the parked replies, unless one of them changes the version.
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

    /// The version that this request is answered in.
    #[must_use]
    pub fn version(&self, seq: u32) -> Version {
        self.modes.of(seq).version
    }

    /// Switches the version for the reply to this request, if it is not answered yet, and for those
    /// after it.
    pub fn set_version(&mut self, seq: u32, version: Version) {
        self.modes.set_version(seq, version);
        self.modes.answered(self.next_reply);
    }

    /// Does what CLIENT REPLY asks for in this request, which is not answered yet.
    pub fn set_reply_mode(&mut self, seq: u32, mode: ReplyMode) {
        self.modes.set_replies(seq, mode);
    }

    /// Answers this request, which is RESET, and those after it, unless CLIENT REPLY SKIP came just
    /// before: that holds for any request, as in Redis.
    pub fn reset_reply_mode(&mut self, seq: u32) {
        self.modes.reset_replies(seq);
    }

    /// Reads no more requests, and ends after the reply to this one, or at once if that has left.
    /// Of two such calls the earlier request counts.
    pub fn close_after(&mut self, seq: u32) {
        let left = |end: u32| end.wrapping_sub(self.next_reply) as i32;
        // Below zero: later replies have left already, so the end is now.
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

    /// Reads no more requests, and ends without the reply to this one.
    pub fn close_before(&mut self, seq: u32) {
        self.close_after(seq.wrapping_sub(1));
    }

    /// Reads no more requests, and ends once all that were given out are answered.
    pub fn close_when_answered(&mut self) {
        self.close_before(self.next_request);
    }

    /// Whether no more requests are read.
    #[must_use]
    pub fn is_closing(&self) -> bool {
        self.end.is_some()
    }

    /// Whether everything the client will ever get is in the output: to be closed once that is
    /// written.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.end == Some(self.next_reply)
    }

    /// What is to be written to the client now.
    #[must_use]
    pub fn output(&mut self) -> &mut OutBuf {
        &mut self.out
    }

    /// How many bytes are to be written now.
    #[must_use]
    pub fn ready_bytes(&self) -> usize {
        self.out.len()
    }

    /// How many bytes of replies are in memory: to be written, or parked.
    #[must_use]
    pub fn output_bytes(&self) -> usize {
        self.out.len() + self.parked_bytes
    }

    /// The memory that its output holds: see [`OutBuf::held_bytes`]. Parked replies count in full.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.out.held_bytes() + self.parked_bytes
    }

    /// The transaction being queued, if MULTI was given.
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

    /// Ends the queueing: EXEC, DISCARD, RESET.
    pub fn take_transaction(&mut self) -> Option<Transaction> {
        self.transaction.take().map(|transaction| *transaction)
    }

    /// Checks what must hold between two calls. O(n); for tests and simulations.
    ///
    /// # Panics
    /// If it does not hold.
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

    /// Whether the connection ends before the reply to this outstanding request.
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
        let place = seq.wrapping_sub(self.next_reply) as usize;
        if self.parked.len() <= place {
            self.parked.resize(place + 1, Slot::Awaited);
        }
        assert!(
            matches!(self.parked[place], Slot::Awaited),
            "a second reply to request {seq}"
        );
        let mut out = OutBuf::new();
        let outcome = write_in_mode(&mut out, mode, seq, write);
        self.parked_bytes += out.len();
        self.parked[place] = Slot::Parked(out);
        outcome
    }

    /// Moves the next reply into the output, if it is parked. Says whether it was.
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
        // Else the connection would be closed, which others may share behind a router.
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
