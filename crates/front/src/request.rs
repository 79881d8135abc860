//! A request inside the front end: its identity, its arguments, and the receiver of its reply.

use std::collections::BTreeSet;

use kvorum_base::{ConnId, Slot};
use kvorum_kv::Spec;
use kvorum_resp::{Args, ArgsBuf};

use crate::event::PortMode;
use crate::receipt::ReceiptId;
use crate::statistics::Stamp;

/// The placeholder connection of a request that the front end makes for itself.
pub(crate) const NO_CLIENT: ConnId = ConnId {
    index: 0,
    generation: u32::MAX,
};

/// Removes and returns the first item of a schedule, if its tick has come.
pub(crate) fn pop_due<T: Ord>(
    schedule: &mut BTreeSet<(u64, T)>,
    now_tick: u64,
) -> Option<(u64, T)> {
    schedule.first().filter(|(tick, _)| *tick <= now_tick)?;
    schedule.pop_first()
}

/// Identifies a request: its connection, its sequence number there, and its command and arrival time.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct RequestId {
    pub(crate) conn: ConnId,
    pub(crate) seq: u32,
    pub(crate) stamp: Stamp,
}

impl RequestId {
    /// Returns the identity of a request that the front end makes for itself.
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

/// A request that has passed the permission checks. Its keys are qualified with their database.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call<'a> {
    pub(crate) request_id: RequestId,
    pub(crate) mode: PortMode,
    pub(crate) spec: &'static Spec,
    pub(crate) args: Args<'a>,
    pub(crate) deadline_tick: u64,
    pub(crate) was_held: bool,
    /// True if a follower in this process may answer the request.
    pub(crate) at_follower: bool,
    /// The slot whose shard must run the request: see [`crate::Request::home`].
    pub(crate) home: Option<Slot>,
    /// The id under which replicas store the reply: see [`crate::Request::receipt`].
    pub(crate) receipt: Option<ReceiptId>,
}

impl<'a> Call<'a> {
    pub(crate) fn new(
        request_id: RequestId,
        mode: PortMode,
        spec: &'static Spec,
        args: Args<'a>,
        deadline_tick: u64,
    ) -> Self {
        Self {
            request_id,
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

    pub(crate) fn until(mut self, deadline_tick: u64) -> Self {
        self.deadline_tick = deadline_tick;
        self
    }
}

/// The reason why a request is held and cannot run yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cause {
    /// Waits for a primary, or for capacity in a group that last made progress at this tick.
    Group(u64),
    /// On a router (a proxy process): waits for a node to confirm a pub/sub subscription.
    SubscriptionLink,
    /// A login waits until this process knows the cluster's ACL users. On timeout it proceeds without them.
    Users,
    /// Waits until the shards have begun to report their changed keys. This wait has its own timeout.
    Feeds,
    /// Waits for an event-loop iteration that has time for another published message.
    Messages,
    /// Waits for the end of CLIENT PAUSE.
    Pause,
    /// Waits for the replies to the earlier requests of its connection.
    Earlier,
    /// A request that lists this node's keys waits until no other thread is using the shards' data.
    Keys,
    /// Waits for all other nodes to answer a query. Inside MULTI, it waits before the command is queued.
    Broadcast,
    /// Is or follows a [tentative](crate::pipeline::tentative) command, which may block for any time.
    Tentative,
    /// Has not been checked yet, and waits until its client has moved from a front thread to the event loop.
    Loop,
}

/// `Ok` if a request is answered or in flight. `Err` if it must wait, and nothing of it has happened.
pub(crate) type Ran = Result<(), Cause>;

/// Where a request comes from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub enum Origin {
    /// From a Redis Cluster client. Its requests take effect in the order in which it sent them.
    #[default]
    Client,
    /// Forwarded by another process, over a connection that is answered in order. Its reads run in order.
    OrderedLink,
    /// Forwarded by another process, over a connection whose replies are numbered and may come in any order.
    NumberedLink,
    /// From this process's own router, which orders its requests itself and retries refused ones.
    SubRequest,
    /// An internal command of a Raft group. Such a request gets no reply.
    Group,
}

pub type RequestKey = (ConnId, u32, Origin);

/// The return address of one request.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ReplyTo {
    pub conn: ConnId,
    /// The request's sequence number on its connection. For a sub-request, the number of its attempt.
    pub seq: u32,
    /// The command and arrival time, for the statistics.
    pub stamp: Stamp,
    pub origin: Origin,
    /// The slot of the request's keys, for a redirect. It is filled in when the request is given to a shard.
    pub slot: Slot,
    /// True for a read that is queued in a batch of writes, to keep its order within its connection.
    pub is_read: bool,
}

// A busy primary holds one `ReplyTo` for each command in flight, so it must stay small.
const _: () = assert!(size_of::<ReplyTo>() <= 24);

impl ReplyTo {
    pub(crate) fn new(RequestId { conn, seq, stamp }: RequestId, origin: Origin) -> Self {
        Self {
            conn,
            seq,
            stamp,
            origin,
            ..Self::default()
        }
    }

    /// Returns a dummy address for an internal command that a Raft group logs among the clients' commands.
    #[must_use]
    pub fn nobody() -> Self {
        Self {
            origin: Origin::Group,
            ..Self::default()
        }
    }

    /// Returns true if someone waits for a reply, which is false for a group's internal steps.
    #[must_use]
    pub fn is_awaited(self) -> bool {
        self.origin != Origin::Group
    }

    #[must_use]
    pub fn key(self) -> RequestKey {
        (self.conn, self.seq, self.origin)
    }

    pub(crate) fn request_id(self) -> RequestId {
        let (conn, seq, stamp) = (self.conn, self.seq, self.stamp);
        RequestId { conn, seq, stamp }
    }

    /// Identifies the request's pipeline. Reads of one pipeline must run in order; reads of different
    /// pipelines must not wait for each other.
    #[must_use]
    pub fn pipeline(self) -> (ConnId, Option<u32>) {
        let is_free = matches!(self.origin, Origin::NumberedLink | Origin::SubRequest);
        (self.conn, is_free.then_some(self.seq))
    }
}
