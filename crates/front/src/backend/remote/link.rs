//! One link: its state, and the requests on it.

use std::collections::VecDeque;

use kvorum_base::texts::SentTexts;
use kvorum_kv::search::is_shard_search;
use kvorum_kv::validation::PauseRequest;
use kvorum_kv::{Keys, Run, Spec, is_about_all};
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

/// The class of link to a node that a request uses, so that slow replies do not delay quick ones.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Way {
    /// Requests that a node answers quickly, which is nearly all requests.
    #[default]
    Quick,
    /// Reads of a single key that take milliseconds.
    Long,
    /// KEYS and search commands, which can take seconds.
    Keys,
    /// Other reads of all keys. They must not wait behind the writes that are paused for them.
    AllKeys,
    /// Requests for admission to a pause of writes, which can wait for a second.
    Admission,
}

impl Way {
    pub(crate) fn of(spec: &Spec, args: Args<'_>) -> Self {
        match spec.run {
            Run::Long(_) if spec.keys == Keys::None => Self::Keys,
            Run::Long(_) => Self::Long,
            _ if !is_about_all(spec) || !spec.is_read() => Self::Quick,
            _ if PauseRequest::of(spec, args) == Some(PauseRequest::Admit) => Self::Admission,
            _ => Self::AllKeys,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum State {
    #[default]
    Down,
    /// The I/O loop is establishing the connection.
    Dialling,
    Greeting,
    Up,
}

/// The purpose of an unanswered request on a link, which decides who gets the answer.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Awaited {
    /// This and the next two variants are the steps of the handshake.
    Hello,
    Challenge,
    Opening {
        is_numbered: bool,
    },
    /// A re-authentication with a new cluster secret. Holds its sequence number on this connection.
    Renewal(u32),
    Map,
    /// The cluster's time, which was requested at this microsecond of the monotonic clock.
    Time(u64),
    /// A `PING` that left at this microsecond.
    Probe(u64),
    Request(Ticket, &'static Spec),
    /// The request asks whether the blocked client with this id is still in the node's wait queues.
    Still(u64),
    Nobody,
}

#[derive(Default, Debug)]
pub(crate) struct Link {
    pub(crate) id: LinkId,
    pub(crate) node: NodeAt,
    pub(super) way: Way,
    pub(super) version: Version,
    pub(super) state: State,
    pub(crate) out: OutBuf,
    /// The total bytes of requests queued on this link since it connected.
    pub(super) put_bytes: u64,
    /// The unanswered requests, each with the offset in this link's output stream at which it ends.
    pub(super) sent: Numbered<(Awaited, u64)>,
    /// The requests that wait for the link to be up or to have capacity.
    pub(crate) backlog: VecDeque<Ticket>,
    pub(super) is_numbered: bool,
    /// The cluster's feature level (which features all nodes support), as this link's node has reported it.
    pub(super) level: u32,
    /// The node's [`Env::expected_level`].
    pub(super) expected_level: u32,
    pub(super) distance: Distance,
    /// The Raft groups that this link's node leads; `None` until it has reported them.
    pub(crate) led: Option<Vec<Led>>,
    /// The error with which the node refused the password. Proving the cluster's secret may still succeed.
    pub(super) login_error: Option<String>,
    /// The node's login challenge. `key` is the HMAC key that the node accepted, `offered` the last one
    /// tried.
    pub(super) challenge: Vec<u8>,
    pub(super) key: Option<[u8; 32]>,
    pub(super) offered: Option<[u8; 32]>,
    pub(super) offers: u32,
    /// The number of the request that the next reply answers, if the node has already announced it.
    pub(super) number: Option<u32>,
    /// The free memory for replies that was last reported to the node.
    pub(super) reported_headroom: Option<usize>,
    /// The outcome (done, refused or unknown) that the node has announced for its next reply. `None` if the
    /// node does not announce outcomes.
    pub(super) tag: Option<Tag>,
    pub(crate) reader: ReplyReader,
    /// The script texts that were already sent on this link.
    pub(super) texts: SentTexts,
    /// When the node last sent any bytes, or when the first unanswered request was sent if that is later.
    pub(crate) contact_tick: u64,
    /// The number of consecutive connection failures, their last cause, and the earliest tick to reconnect.
    pub(super) failures: u32,
    pub(super) reason: String,
    pub(super) dial_tick: u64,
    /// True if the last attempt to connect has failed. A frozen process still accepts connections.
    pub(super) is_unreachable: bool,
    pub(super) is_touched: bool,
}

impl Link {
    pub(crate) fn is_up(&self) -> bool {
        self.state == State::Up
    }

    pub(crate) fn may_dial(&self, now_tick: u64) -> bool {
        self.state == State::Down && self.dial_tick <= now_tick
    }

    /// Returns true if the link is up and below its limits, so that a request can be sent now.
    pub(crate) fn has_room(&self) -> bool {
        self.is_up() && self.sent.len < LINK_REQUESTS_MAX && self.out.len() < LINK_BYTES_MAX
    }

    /// Returns true if the link has unanswered requests, and has received nothing for over `ticks`.
    pub(crate) fn is_silent(&self, now_tick: u64, ticks: u64) -> bool {
        self.sent.len > 0 && now_tick.saturating_sub(self.contact_tick) > ticks
    }

    pub(crate) fn has_search(&self) -> bool {
        let mut all = self.sent.all.iter().flatten();
        all.any(
            |(awaited, _)| matches!(awaited, Awaited::Request(_, spec) if is_shard_search(spec)),
        )
    }

    /// Returns true if the link has capacity and its node is responsive.
    pub(crate) fn is_usable(&self, now_tick: u64) -> bool {
        self.has_room() && !self.is_silent(now_tick, LINK_DOUBT_TICKS)
    }

    /// Returns the unanswered sub-requests, each with whether the socket has accepted all its bytes.
    pub(crate) fn tickets(&self) -> impl Iterator<Item = (Ticket, bool)> {
        let taken_bytes = self.put_bytes - self.out.len() as u64;
        self.sent.all.iter().filter_map(move |sent| match sent {
            Some((Awaited::Request(ticket, _), end)) => Some((*ticket, *end <= taken_bytes)),
            _ => None,
        })
    }

    /// Sends a command that gets no reply, only pushes, such as SUBSCRIBE.
    pub(crate) fn say<'a>(&mut self, args: impl ExactSizeIterator<Item = &'a [u8]>) {
        let before = self.out.len();
        put_request(&mut self.out, args);
        self.put_bytes += (self.out.len() - before) as u64;
    }

    pub(crate) fn put<'a>(
        &mut self,
        args: impl ExactSizeIterator<Item = &'a [u8]>,
        awaited: Awaited,
        now_tick: u64,
    ) {
        if self.sent.len == 0 {
            self.contact_tick = now_tick;
        }
        self.say(args);
        self.sent.push((awaited, self.put_bytes));
    }

    /// Sends `args`, which end with `request`, and omits the script texts that the node already has.
    pub(crate) fn put_short<'a>(
        &mut self,
        args: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
        spec: &Spec,
        request: Args<'_>,
        awaited: Awaited,
        env: &Env,
    ) {
        match shorten(args.clone(), spec, request, &mut self.texts, self.sent.len) {
            Some(short) => self.put([SHORT, &short].into_iter(), awaited, env.now_tick),
            None => self.put(args, awaited, env.now_tick),
        }
    }

    pub(crate) fn put_text(&mut self, args: &[&str], awaited: Awaited, now_tick: u64) {
        self.put(args.iter().map(|arg| arg.as_bytes()), awaited, now_tick);
    }

    /// Reports this process's free memory for replies to the node, if it changed; `None` means plenty.
    pub(crate) fn report_headroom(&mut self, bytes: Option<usize>, now_tick: u64) {
        if std::mem::replace(&mut self.reported_headroom, bytes) != bytes {
            let bytes = bytes.map(|bytes| bytes.to_string()).unwrap_or_default();
            self.put_text(
                &["KVORUM.LINK", "HEADROOM", &bytes],
                Awaited::Nobody,
                now_tick,
            );
        }
    }

    /// Resets a broken link. Returns its unanswered and queued sub-requests, each with whether it was sent.
    pub(crate) fn broke(&mut self, reason: &str, now_tick: u64) -> Vec<(Ticket, bool)> {
        let unsent = self.backlog.iter().map(|ticket| (*ticket, false));
        let tickets = self.tickets().chain(unsent).collect();
        *self = Self {
            id: self.id,
            node: self.node,
            way: self.way,
            version: self.version,
            failures: self.failures + 1,
            is_unreachable: self.state == State::Dialling,
            reason: reason.to_owned(),
            dial_tick: now_tick + (1 << self.failures.min(10)).min(DIAL_TICKS_MAX),
            ..Self::default()
        };
        tickets
    }
}
