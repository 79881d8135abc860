//! The mail between an event loop and its *front threads*.
//!
//! A front thread is a whole front end for some clients, but it has no groups and no links. It hands its
//! sub-requests to the loop by pointer, and the loop's dispatcher delivers them like its own. A thread runs
//! only commands on keys. For any other, the client moves back to the loop, which keeps a *placeholder* for
//! it meanwhile. So the loop alone answers INFO, CLIENT and the like, and the process stays one Redis.
//!
//! Nobody confirms a letter. Two rules let each side know all that a client can have seen of the other:
//!
//! 1. A side sends its mail before it writes the replies of the same turn.
//! 2. A side takes its mail after it has read a socket, and before it runs those bytes.
//!
//! So a write that follows the reply to CLIENT PAUSE finds its client recalled, INFO counts every command
//! that was answered before it, and a local read knows the stamps of all threads.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::ConnId;
use kvorum_kv::Catalog;

use crate::backend::remote::leaders::Routes;
use crate::connection::client::Client;
use crate::connection::place::{Activity, Usage};
use crate::connection::stamps::NewStamps;
use crate::dispatch::table::SubRequest;
use crate::limits::SMALL_READ_BYTES;
use crate::outcome::{Outcome, RequestRefusal};
use crate::ranges::RangeTable;
use crate::statistics::counters::Counters;
use crate::statistics::transfer::Counts;
use crate::users::user::User;

/// The letters of one turn, from an event loop to one of its threads or back.
#[derive(Default, Debug)]
pub struct Mail(pub(crate) Vec<Letter>);

#[derive(Debug)]
pub(crate) enum Letter {
    /// A client that moves to the receiver. It has nothing in flight.
    Client(Box<Client>),
    /// The text of a script, for the receiver's cache.
    Script(Arc<[u8]>),

    // From a thread:
    Request(Box<SubRequest>),
    Closed(ConnId),
    /// The error of a client's script that lacked a permission, for ACL LOG.
    Denial(ConnId, Box<[u8]>),
    Report(Box<Report>),

    // From the loop:
    Answer(Box<SubRequest>, Answer),
    /// The loop has taken the thread's requests, and is ready for the next ones.
    Taken,
    /// The client is to move back.
    Recall(ConnId),
    /// The client is to move back, since its user has changed or is gone.
    User(ConnId, Option<Arc<User>>),
    State(Box<State>),
    Tick(Box<Tick>),
}

/// An [`Outcome`] that owns its bytes.
#[derive(Debug)]
pub(crate) enum Answer {
    Done(Bytes),
    Refused(RequestRefusal),
    Unknown(Bytes),
}

/// What has happened on a thread since its last report.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) counters: Counters,
    pub(crate) counts: Counts,
    pub(crate) stamps: NewStamps,
    pub(crate) activities: Vec<(ConnId, Activity)>,
    /// The clients that were closed for unread pushes, and for any unread output.
    pub(crate) deaf: u64,
    pub(crate) overfull: u64,
    /// The bytes of the large answers that the thread has taken. From now on they count in `usage`.
    pub(crate) taken_bytes: usize,
    pub(crate) usage: Usage,
}

/// The part of the loop's state that its threads follow, and that seldom changes.
#[derive(Clone, Debug)]
pub(crate) struct State {
    /// False if all clients must move back.
    pub(crate) is_open: bool,
    pub(crate) level: u32,
    pub(crate) script_flushes: u64,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) ranges: Arc<RangeTable>,
    pub(crate) routes: Routes,
}

/// A tick of the loop. Threads have no timer, so a tick has the same number on all of them.
#[derive(Debug)]
pub(crate) struct Tick {
    pub(crate) number: u64,
    pub(crate) paused_ticks: u64,
    pub(crate) headroom: Option<usize>,
    /// What the loop and the other threads use.
    pub(crate) elsewhere: Usage,
    pub(crate) hot_halvings: u32,
}

/// The unsent mail of a front end: for each of its threads, or on a thread for the loop.
#[derive(Default, Debug)]
pub(crate) struct Outboxes(pub(crate) Vec<Mail>);

/// The index of a thread's only correspondent.
pub(crate) const LOOP: usize = 0;

/// Returns the bytes with which a reply counts against the loop's limits while it is in the mail.
pub(crate) fn large_bytes(reply: &[u8]) -> usize {
    reply.len() * usize::from(reply.len() > SMALL_READ_BYTES)
}

impl Mail {
    /// Yields the clients that move with this mail. Their sockets must go along.
    pub fn clients(&self) -> impl Iterator<Item = ConnId> {
        self.0.iter().filter_map(|letter| match letter {
            Letter::Client(client) => Some(client.profile.conn),
            _ => None,
        })
    }

    /// Returns false if the receiver need not be woken: it takes the mail in its next turn.
    #[must_use]
    pub fn is_urgent(&self) -> bool {
        (self.0.iter()).any(|letter| !matches!(letter, Letter::Report(_)))
    }
}

impl State {
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        (self.is_open, self.level) == (other.is_open, other.level)
            && self.script_flushes == other.script_flushes
            && Arc::ptr_eq(&self.catalog, &other.catalog)
            && Arc::ptr_eq(&self.ranges, &other.ranges)
            && self.routes.is_same(&other.routes)
    }
}

impl Outboxes {
    pub(crate) fn post(&mut self, to: usize, letter: Letter) {
        self.0[to].0.push(letter);
    }

    /// Returns a finished sub-request to its thread. A reply that is `passing` is shared, not copied.
    pub(crate) fn answer(
        &mut self,
        mut request: SubRequest,
        outcome: &Outcome<'_>,
        passing: &Bytes,
    ) {
        let answer = match *outcome {
            Outcome::Done(reply) if std::ptr::eq(reply, &raw const **passing) => {
                Answer::Done(passing.clone())
            }
            Outcome::Done(reply) => Answer::Done(Bytes::copy_from_slice(reply)),
            Outcome::Refused(ref refusal) => Answer::Refused(refusal.clone()),
            Outcome::Unknown(text) => Answer::Unknown(Bytes::copy_from_slice(text)),
        };
        let thread = request.thread.take().expect("a thread's request");
        self.post(thread.into(), Letter::Answer(Box::new(request), answer));
    }
}
