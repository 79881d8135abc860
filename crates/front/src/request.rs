//! A request inside the front end: its name, its words, and who gets its reply.

use std::collections::BTreeSet;

use kvorum_base::{ConnId, Slot};
use kvorum_kv::Spec;
use kvorum_resp::{Args, ArgsBuf};

use crate::event::PortMode;
use crate::receipt::ReceiptId;
use crate::statistics::Stamp;

/// Stands for the client of a request that the front end makes for itself.
pub(crate) const NO_CLIENT: ConnId = ConnId {
    index: 0,
    generation: u32::MAX,
};

/// Takes the first item of a schedule, if its tick has come.
pub(crate) fn pop_due<T: Ord>(
    schedule: &mut BTreeSet<(u64, T)>,
    now_tick: u64,
) -> Option<(u64, T)> {
    schedule.first().filter(|(tick, _)| *tick <= now_tick)?;
    schedule.pop_first()
}

/// Names a request: its connection, its number there, and what it is counted as.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Asked {
    pub(crate) conn: ConnId,
    pub(crate) seq: u32,
    pub(crate) stamp: Stamp,
}

impl Asked {
    /// Names a request that the front end makes for itself.
    pub(crate) fn by_nobody(seq: u32) -> Self {
        Self {
            conn: NO_CLIENT,
            seq,
            stamp: Stamp::default(),
        }
    }

    pub(crate) fn key(self) -> (ConnId, u32) {
        (self.conn, self.seq)
    }
}

/// A request that its client may send, with names in the places of its keys.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call<'a> {
    pub(crate) asked: Asked,
    pub(crate) mode: PortMode,
    pub(crate) spec: &'static Spec,
    pub(crate) args: Args<'a>,
    pub(crate) deadline_tick: u64,
    pub(crate) was_held: bool,
    /// A follower in this process may answer it.
    pub(crate) at_follower: bool,
    /// See [`crate::Request::home`].
    pub(crate) home: Option<Slot>,
    /// See [`crate::Request::receipt`].
    pub(crate) receipt: Option<ReceiptId>,
}

impl<'a> Call<'a> {
    pub(crate) fn new(
        asked: Asked,
        mode: PortMode,
        (spec, args): (&'static Spec, Args<'a>),
        deadline_tick: u64,
    ) -> Self {
        Self {
            asked,
            mode,
            spec,
            args,
            deadline_tick,
            was_held: false,
            at_follower: false,
            home: None,
            receipt: None,
        }
    }

    /// The same request with another command in its place.
    pub(crate) fn with<'b>(&self, spec: &'static Spec, args: &'b ArgsBuf) -> Call<'b> {
        self.with_args(spec, args.as_args())
    }

    pub(crate) fn with_args<'b>(&self, spec: &'static Spec, args: Args<'b>) -> Call<'b> {
        Call {
            spec,
            args,
            ..*self
        }
    }

    /// The same request with another deadline.
    pub(crate) fn until(mut self, deadline_tick: u64) -> Self {
        self.deadline_tick = deadline_tick;
        self
    }
}

/// What a request waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cause {
    /// For a primary, or for room in a group that last got on at this tick.
    Group(u64),
    /// For a node to confirm a router's subscription.
    SubscriptionLink,
    /// For the users to be known here. At its deadline it is judged without them.
    Users,
    /// For the shards to report their changes, which ends by itself.
    Feeds,
    /// For a turn that has time for another published message.
    Messages,
    /// For the end of CLIENT PAUSE.
    Pause,
    /// For the replies to the earlier requests of its connection.
    Earlier,
    /// For the end of the parallel steps that hide their keys.
    Keys,
    /// For what other nodes know, before it is even queued in a transaction.
    Broadcast,
}

/// A request is answered or on its way; or it must wait, and nothing of it has happened.
pub(crate) type Ran = Result<(), Cause>;

/// Where a request comes from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub enum Origin {
    /// From a cluster client. Its requests take effect in their order.
    #[default]
    Client,
    /// Over a link that is answered in order. Its reads are run in their order.
    OrderedLink,
    /// Over a link whose answers carry numbers.
    NumberedLink,
    /// From this front end, which keeps the order itself and tries again after a refusal.
    SubRequest,
    /// From the group itself. It has no reply.
    Group,
}

/// Tells a request from all others that are on their way.
pub type RequestKey = (ConnId, u32, Origin);

/// Who waits for the reply to one request.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ReplyTo {
    /// The connection.
    pub conn: ConnId,
    /// The request's number on it; of a sub-request, the number of its attempt.
    pub seq: u32,
    /// What it is counted as.
    pub stamp: Stamp,
    /// Where it comes from.
    pub origin: Origin,
    /// The slot of its keys, for a redirect. Admission fills it in.
    pub slot: Slot,
    /// Whether it only reads, in its place among the writes of its connection.
    pub is_read: bool,
}

// A busy primary holds one for each command that is on its way.
const _: () = assert!(size_of::<ReplyTo>() <= 24);

impl ReplyTo {
    pub(crate) fn new(Asked { conn, seq, stamp }: Asked, origin: Origin) -> Self {
        Self {
            conn,
            seq,
            stamp,
            origin,
            ..Self::default()
        }
    }

    /// Stands beside a step that a group puts among the commands of clients.
    #[must_use]
    pub fn nobody() -> Self {
        Self {
            origin: Origin::Group,
            ..Self::default()
        }
    }

    /// Whether it has a reply.
    #[must_use]
    pub fn is_awaited(self) -> bool {
        self.origin != Origin::Group
    }

    /// What tells it from all others.
    #[must_use]
    pub fn key(self) -> RequestKey {
        (self.conn, self.seq, self.origin)
    }

    pub(crate) fn asked(self) -> Asked {
        let (conn, seq, stamp) = (self.conn, self.seq, self.stamp);
        Asked { conn, seq, stamp }
    }

    /// Reads with the same pipeline must be run in their order. Others must not wait for each other.
    #[must_use]
    pub fn pipeline(self) -> (ConnId, Option<u32>) {
        let is_free = matches!(self.origin, Origin::NumberedLink | Origin::SubRequest);
        (self.conn, is_free.then_some(self.seq))
    }
}
