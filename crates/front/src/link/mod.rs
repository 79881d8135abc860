//! Links: the back end in other processes. A link is a connection to a node's port for cluster clients.
//!
//! All clients share a few links to each node. A link speaks one version of the protocol, so that replies are
//! passed on as they are. Nothing that belongs to a connection is sent over one: no MULTI, WATCH or SELECT.
//!
//! A request's number is its place on the link. On a numbered link each answer says that number first, and
//! comes when it is ready. Other links are answered in order ([`serve`] has both greetings). Long reads have
//! links of their own ([`Way`]), since a reply of many megabytes holds up what is behind it on any socket.
//!
//! What is in doubt when a link breaks is told by counting bytes: a request whose last byte the socket did
//! not take was not run.
//!
//! Links use the port for cluster clients and not the peers' port, because a node of the first release drops
//! a whole peer frame for one unknown message. A front end that proves the cluster's secret gets a numbered
//! link. A link to a node of the first release, or from a router without the secret, has only the password.
//! Both kinds spell a typed request as the commands that clients can send (`KVORUM.ONCE`, `KVORUM.EXEC`), so
//! there is one encoding. `crates/front/tests/it` tests both kinds through moves, failovers and broken
//! links.

mod bursts;
pub(crate) mod ear;
mod keys;
mod life;
pub(crate) mod map;
pub(crate) mod nodes;
pub(crate) mod serve;

use std::collections::VecDeque;

use kvorum_kv::{Keys, Run, Spec};
use kvorum_resp::answer::Scanner;
use kvorum_resp::request::put_request;
use kvorum_resp::{OutBuf, Version};

use crate::LinkId;
use crate::limits::{DIAL_TICKS_MAX, LINK_BYTES_MAX, LINK_DOUBT_TICKS, LINK_REQUESTS_MAX};
use crate::route::pieces::Ticket;
use map::NodeAt;

/// Requests under numbers that rise and wrap, each taken out when it is answered.
#[derive(Debug)]
pub(crate) struct Numbered<T> {
    /// The number of the front one, which is not answered.
    first: u32,
    all: VecDeque<Option<T>>,
    len: usize,
}

impl<T> Default for Numbered<T> {
    fn default() -> Self {
        Self {
            first: 0,
            all: VecDeque::new(),
            len: 0,
        }
    }
}

impl<T: Copy> Numbered<T> {
    pub(crate) fn push(&mut self, request: T) -> u32 {
        self.len += 1;
        self.all.push_back(Some(request));
        self.first.wrapping_add(self.all.len() as u32 - 1)
    }

    pub(crate) fn get(&self, number: u32) -> Option<T> {
        *self.all.get(number.wrapping_sub(self.first) as usize)?
    }

    pub(crate) fn take(&mut self, number: u32) -> Option<T> {
        let at = number.wrapping_sub(self.first) as usize;
        let request = self.all.get_mut(at)?.take()?;
        self.len -= 1;
        while self.all.pop_front_if(|front| front.is_none()).is_some() {
            self.first = self.first.wrapping_add(1);
        }
        Some(request)
    }
}

/// Which of the links to a node a request goes over.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Way {
    /// What is answered at once: nearly all.
    #[default]
    Quick,
    /// Reads of a key that take long: milliseconds.
    Long,
    /// KEYS: seconds.
    Keys,
}

impl Way {
    pub(crate) fn of(spec: &Spec) -> Self {
        match spec.run {
            Run::Long(_) if spec.keys == Keys::None => Self::Keys,
            Run::Long(_) => Self::Long,
            _ => Self::Quick,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum State {
    #[default]
    Down,
    /// The shell connects.
    Dialling,
    Greeting,
    Up,
}

/// Who waits for an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Awaited {
    /// The steps of the greeting.
    Hello,
    Challenge,
    Opening {
        is_numbered: bool,
    },
    /// The proof of a new secret, by the link's count of them.
    Renewal(u32),
    Map,
    Piece(Ticket),
    /// The client that waits for keys under this number: whether it is still queued.
    Still(u64),
    Nobody,
}

/// One connection to a node.
#[derive(Default, Debug)]
pub(crate) struct Link {
    pub(crate) id: LinkId,
    node: NodeAt,
    way: Way,
    version: Version,
    state: State,
    pub(crate) out: OutBuf,
    /// How many bytes were put on it since it was made.
    put_bytes: u64,
    /// The requests without an answer, each with `put_bytes` at its end.
    sent: Numbered<(Awaited, u64)>,
    /// What waits for the link to be up or to have room.
    pub(crate) backlog: VecDeque<Ticket>,
    pub(crate) is_numbered: bool,
    takes_bursts: bool,
    /// Why the node did not take the password. The secret may open the link all the same.
    login_error: Option<String>,
    /// What the node wants proofs of, the key that it has had one by, and the last key that was offered.
    challenge: Vec<u8>,
    key: Option<[u8; 32]>,
    offered: Option<[u8; 32]>,
    offers: u32,
    /// The number of the answer that comes next, once the node has said it.
    number: Option<u32>,
    /// Whether the node tells what scripts call; `None` if it cannot.
    tells_calls: Option<bool>,
    /// An unfinished reply.
    partial: Vec<u8>,
    scanner: Scanner,
    /// When it last said something, or began to owe it.
    heard_tick: u64,
    /// How often in a row it could not be made, why not, and when it may be dialled again.
    failures: u32,
    reason: String,
    dial_tick: u64,
    is_touched: bool,
}

impl Link {
    pub(crate) fn is_up(&self) -> bool {
        self.state == State::Up
    }

    fn may_dial(&self, now_tick: u64) -> bool {
        self.state == State::Down && self.dial_tick <= now_tick
    }

    /// Whether a request can be put on it at once.
    pub(crate) fn has_room(&self) -> bool {
        self.is_up() && self.sent.len < LINK_REQUESTS_MAX && self.out.len() < LINK_BYTES_MAX
    }

    /// Whether it owes answers and has said nothing for so many ticks.
    fn is_silent(&self, now_tick: u64, ticks: u64) -> bool {
        self.sent.len > 0 && now_tick.saturating_sub(self.heard_tick) > ticks
    }

    /// Whether an answer is soon to come on it.
    fn is_usable(&self, now_tick: u64) -> bool {
        self.has_room() && !self.is_silent(now_tick, LINK_DOUBT_TICKS)
    }

    /// The pieces on it that have no answer, and whether the socket took all of each.
    fn pieces(&self) -> impl Iterator<Item = (Ticket, bool)> {
        let taken_bytes = self.put_bytes - self.out.len() as u64;
        self.sent.all.iter().filter_map(move |sent| match sent {
            Some((Awaited::Piece(ticket), end)) => Some((*ticket, *end <= taken_bytes)),
            _ => None,
        })
    }

    /// Puts words on the link that are answered by pushes only.
    fn say<'a>(&mut self, words: impl ExactSizeIterator<Item = &'a [u8]>) {
        let before = self.out.len();
        put_request(&mut self.out, words);
        self.put_bytes += (self.out.len() - before) as u64;
    }

    pub(crate) fn put<'a>(
        &mut self,
        words: impl ExactSizeIterator<Item = &'a [u8]>,
        awaited: Awaited,
        now_tick: u64,
    ) {
        if self.sent.len == 0 {
            self.heard_tick = now_tick;
        }
        self.say(words);
        self.sent.push((awaited, self.put_bytes));
    }

    pub(crate) fn put_text(&mut self, words: &[&str], awaited: Awaited, now_tick: u64) {
        self.put(words.iter().map(|word| word.as_bytes()), awaited, now_tick);
    }

    /// Has the node tell what the scripts on this link call, or stop that.
    pub(crate) fn ask_for_calls(&mut self, is_wanted: bool, now_tick: u64) {
        if self.tells_calls == Some(!is_wanted) {
            self.tells_calls = Some(is_wanted);
            let mode = if is_wanted { "ON" } else { "OFF" };
            self.put_text(&["KVORUM.LINK", "CALLS", mode], Awaited::Nobody, now_tick);
        }
    }

    /// It has ended: gives the pieces that were on it or waited for it, and whether each was sent.
    fn broke(&mut self, reason: &str, now_tick: u64) -> Vec<(Ticket, bool)> {
        let unsent = self.backlog.iter().map(|ticket| (*ticket, false));
        let pieces = self.pieces().chain(unsent).collect();
        *self = Self {
            id: self.id,
            node: self.node,
            way: self.way,
            version: self.version,
            failures: self.failures + 1,
            reason: reason.to_owned(),
            dial_tick: now_tick + (1 << self.failures.min(10)).min(DIAL_TICKS_MAX),
            ..Self::default()
        };
        pieces
    }
}
