//! One link: its state, and the requests on it.

use std::collections::VecDeque;

use kvorum_base::texts::SentTexts;
use kvorum_kv::search::is_shard_search;
use kvorum_kv::{Keys, Rule, Run, Spec};
use kvorum_resp::request::put_request;
use kvorum_resp::{Args, OutBuf, Version};

use super::distance::Distance;
use super::map::NodeAt;
use super::texts::{SHORT, shorten};
use super::wire::{ReplyReader, Tag};
use crate::backend::{Numbered, Ticket};
use crate::env::Env;
use crate::event::LinkId;
use crate::limits::{DIAL_TICKS_MAX, LINK_BYTES_MAX, LINK_DOUBT_TICKS, LINK_REQUESTS_MAX};
use crate::receipt::Led;

/// Which of the links to a node a request goes over.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Way {
    /// What is answered at once: nearly all.
    #[default]
    Quick,
    /// Reads of a key that take long: milliseconds.
    Long,
    /// KEYS and searches: up to seconds.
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
pub(super) enum State {
    #[default]
    Down,
    /// The shell connects.
    Dialling,
    Greeting,
    Up,
}

/// Who waits for an answer.
#[derive(Clone, Copy, Debug)]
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
    /// The cluster's time, which was requested at this microsecond of the monotonic clock.
    Time(u64),
    /// A `PING` that left at this microsecond.
    Probe(u64),
    Request(Ticket, &'static Spec),
    /// The client that waits for keys under this number: whether it is still queued.
    Still(u64),
    Nobody,
}

/// One connection to a node.
#[derive(Default, Debug)]
pub(crate) struct Link {
    pub(crate) id: LinkId,
    pub(crate) node: NodeAt,
    pub(super) way: Way,
    pub(super) version: Version,
    pub(super) state: State,
    pub(crate) out: OutBuf,
    /// How many bytes were put on it since it was made.
    pub(super) put_bytes: u64,
    /// The requests without an answer, each with `put_bytes` at its end.
    pub(super) sent: Numbered<(Awaited, u64)>,
    /// What waits for the link to be up or to have room.
    pub(crate) backlog: VecDeque<Ticket>,
    pub(super) is_numbered: bool,
    pub(super) takes_bursts: bool,
    pub(super) takes_large_values: bool,
    /// The level in use, as its node has told a router.
    pub(super) level: u32,
    pub(super) distance: Distance,
    /// The groups that its node leads; `None` for a node before 0.3.0.
    pub(crate) led: Option<Vec<Led>>,
    /// Why the node did not take the password. The secret may open the link all the same.
    pub(super) login_error: Option<String>,
    /// What the node wants proofs of, the key that it has had one by, and the last key that was offered.
    pub(super) challenge: Vec<u8>,
    pub(super) key: Option<[u8; 32]>,
    pub(super) offered: Option<[u8; 32]>,
    pub(super) offers: u32,
    /// The number of the answer that comes next, once the node has said it.
    pub(super) number: Option<u32>,
    /// Whether the node tells what scripts call; `None` if it cannot.
    pub(super) tells_calls: Option<bool>,
    /// The headroom that the node was told last.
    pub(super) told_headroom: Option<usize>,
    /// On a tagged link, the tag of the next answer.
    pub(super) tag: Option<Tag>,
    pub(crate) reader: ReplyReader,
    /// The scripts that it has carried.
    pub(super) texts: SentTexts,
    /// When it last said something, or began to owe it.
    pub(crate) heard_tick: u64,
    /// How often in a row it could not be made, why not, and when it may be dialled again.
    pub(super) failures: u32,
    pub(super) reason: String,
    pub(super) dial_tick: u64,
    pub(super) is_touched: bool,
}

impl Link {
    pub(crate) fn is_up(&self) -> bool {
        self.state == State::Up
    }

    pub(crate) fn may_dial(&self, now_tick: u64) -> bool {
        self.state == State::Down && self.dial_tick <= now_tick
    }

    /// Whether a request can be put on it at once.
    pub(crate) fn has_room(&self) -> bool {
        self.is_up() && self.sent.len < LINK_REQUESTS_MAX && self.out.len() < LINK_BYTES_MAX
    }

    /// Whether it owes answers and has said nothing for so many ticks.
    pub(crate) fn is_silent(&self, now_tick: u64, ticks: u64) -> bool {
        self.sent.len > 0 && now_tick.saturating_sub(self.heard_tick) > ticks
    }

    pub(crate) fn has_search(&self) -> bool {
        let mut all = self.sent.all.iter().flatten();
        all.any(
            |(awaited, _)| matches!(awaited, Awaited::Request(_, spec) if is_shard_search(spec)),
        )
    }

    /// Whether an answer is soon to come on it.
    pub(crate) fn is_usable(&self, now_tick: u64) -> bool {
        self.has_room() && !self.is_silent(now_tick, LINK_DOUBT_TICKS)
    }

    /// The sub-requests on it that have no answer, and whether the socket took all of each.
    pub(crate) fn tickets(&self) -> impl Iterator<Item = (Ticket, bool)> {
        let taken_bytes = self.put_bytes - self.out.len() as u64;
        self.sent.all.iter().filter_map(move |sent| match sent {
            Some((Awaited::Request(ticket, _), end)) => Some((*ticket, *end <= taken_bytes)),
            _ => None,
        })
    }

    /// Puts words on the link that are answered by pushes only.
    pub(crate) fn say<'a>(&mut self, words: impl ExactSizeIterator<Item = &'a [u8]>) {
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

    /// Puts on the link some words that end with a request, without the scripts that its node has got.
    pub(crate) fn put_short<'a>(
        &mut self,
        words: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
        request: (&Spec, Args<'_>),
        (awaited, env): (Awaited, &Env),
    ) {
        let level = if env.is_router() {
            self.level
        } else {
            env.level
        };
        let table = (&mut self.texts, self.sent.len);
        let short = Rule::TextsOnce
            .holds_at(level)
            .then(|| shorten(words.clone(), request, table));
        match short.flatten() {
            Some(short) => self.put([SHORT, &short].into_iter(), awaited, env.now_tick),
            None => self.put(words, awaited, env.now_tick),
        }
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

    /// Tells the node how much memory this process has for replies; `None` for enough.
    pub(crate) fn tell_headroom(&mut self, bytes: Option<usize>, now_tick: u64) {
        if std::mem::replace(&mut self.told_headroom, bytes) != bytes {
            let bytes = bytes.map(|bytes| bytes.to_string()).unwrap_or_default();
            self.put_text(
                &["KVORUM.LINK", "HEADROOM", &bytes],
                Awaited::Nobody,
                now_tick,
            );
        }
    }

    /// It has ended: gives the sub-requests that were on it or waited for it, and whether each was sent.
    pub(crate) fn broke(&mut self, reason: &str, now_tick: u64) -> Vec<(Ticket, bool)> {
        let unsent = self.backlog.iter().map(|ticket| (*ticket, false));
        let tickets = self.tickets().chain(unsent).collect();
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
        tickets
    }
}
