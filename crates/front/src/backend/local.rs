//! The back end in this process: the interface between the front end and a node's Raft groups.
//!
//! A request is borrowed from the socket's bytes until a group writes it into its batch, and the group writes
//! the reply straight into the connection. It ends each request that it took with `answer`, `refuse` or
//! `give_back` of [`crate::Front`].

use kvorum_base::{GroupId, Slot, SlotSet, UnixMillis};
use kvorum_kv::speculation::Replica;
use kvorum_kv::{Demand, Keyspace, NodeCommand, Operation, Point, Spec};
use kvorum_resp::{Args, Replies};

use super::wait_queues::Waiters;
use crate::event::{PortMode, Process};
use crate::outcome::RequestRefusal;
use crate::ranges::RangeTable;
use crate::receipt::ReceiptId;
use crate::request::ReplyTo;

/// The error of a standalone Redis for every CLUSTER command.
pub(crate) const NO_CLUSTER: &str = "ERR This instance has cluster support disabled";

/// A request that the front end submits to a group in this process.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    pub to: ReplyTo,
    /// The parsed command, with its keys, session, expected versions and fencing token.
    pub operation: &'a Operation<'a>,
    /// The role of the port at which the request arrived.
    pub mode: PortMode,
    /// True if the client sees the cluster as a single Redis, so that a front end routes its requests.
    pub is_routed: bool,
    /// True if a follower may answer the request, provided that it is a read.
    pub reads_at_replicas: bool,
    /// True if the request is a blocking command whose client is in the wait queues of its keys.
    pub waits: bool,
    pub waiters: Waiters<'a>,
    /// The slot whose shard must run the request, if that is not the slot of its first key.
    pub home: Option<Slot>,
    /// The id under which replicas store the reply, so that the front end can fetch it after a failover.
    pub receipt: Option<ReceiptId>,
    /// True if the front end has already had to delay this request.
    pub was_held: bool,
    /// True if the connection has no other request in flight, and sends none before this one's reply.
    pub is_alone: bool,
    pub deadline_tick: u64,
}

/// A read that the front end wants to answer from a local replica, without asking other nodes.
#[derive(Clone, Copy, Debug)]
pub struct LocalRead<'a> {
    pub spec: &'static Spec,
    /// The command's arguments. Its keys are in their internal form, which includes the database number.
    pub args: Args<'a>,
    /// The age in milliseconds up to which an earlier ReadIndex round is good enough for this read. With 0,
    /// the replica may answer only if it is the only voter of its Raft group.
    pub age_ms_max: u32,
    /// A usable ReadIndex round must have begun after this time of [`crate::Front::now_us`].
    pub stamp_us: u64,
    /// The monotonic clock in microseconds and the wall clock, both read after the request arrived.
    pub now: (u64, UnixMillis),
    /// The table of key ranges at the time when `stamp_us` was computed.
    pub ranges: &'a RangeTable,
    /// The total bytes of replies so far: see [`crate::Front::reply_bytes`].
    pub reply_bytes: u64,
}

/// The result of submitting a request to the groups in this process.
#[derive(Debug)]
pub enum Admission {
    /// A group has accepted the request, and will report its outcome.
    Taken,
    /// The request was answered without a Raft group. This is its reply, valid in RESP2 and RESP3.
    Answered(&'static [u8]),
    /// The request was refused, and did not happen.
    Refused(RequestRefusal),
    /// The request cannot run yet. Holds the error text, and the tick of its Raft group's last progress.
    Later(&'static str, u64),
    /// The request (such as DBSIZE) spans several Raft groups. The front end must run it over these slots.
    Spread(Box<SlotSet>),
    /// The request did not run. Resubmit it once its connection has no other request in flight.
    Alone,
}

/// A cluster client's unanswered requests in each Raft group, tracked so that its requests run in order.
#[derive(Default, Debug)]
pub struct PendingRequests {
    /// For each Raft group, the number of the latest batch of writes that includes one from this connection.
    pub writes: Vec<(GroupId, u64)>,
    /// The groups in which the connection may have unanswered reads.
    pub reads: Vec<GroupId>,
    /// True if the connection may have written on a front thread, which `writes` does not show.
    pub has_unlisted_writes: bool,
}

/// The groups of a router, which has none.
pub(crate) struct NoGroups;

impl Groups for NoGroups {
    fn leads(&self, _: Slot) -> bool {
        false
    }

    fn submit(&mut self, _: &Request<'_>, _: Option<&mut PendingRequests>) -> Admission {
        unreachable!("a router has no address in the map, and no port for cluster clients")
    }
}

/// The Raft groups in this process. The default methods describe a router, which has none.
pub trait Groups {
    /// Returns true if this process is the primary of the Raft group that serves the slot.
    fn leads(&self, slot: Slot) -> bool;

    /// Returns true if a follower here serves the slot, and can answer a read sooner than its primary.
    fn follows_closely(&self, _slot: Slot) -> bool {
        false
    }

    /// Returns the slot of a key, as far as this process knows the key ranges.
    fn slot_of(&self, name: &[u8]) -> Slot {
        kvorum_base::slot::slot_of(name)
    }

    /// Returns the index of the local replica that serves the slot.
    fn replica_of(&self, _slot: Slot) -> Option<usize> {
        None
    }

    /// Returns the last entry applied by the local replica that serves the slot.
    fn point_of(&self, _slot: Slot) -> Option<Point> {
        None
    }

    /// Returns true if a replica here, which may lag, has this key.
    fn has(&self, _name: &[u8]) -> bool {
        false
    }

    /// Returns true if all shards here have the memory and the disk space for more data.
    fn may_grow(&self) -> bool {
        true
    }

    /// Returns the median of the nodes' wall clocks, if a majority of them is known.
    fn cluster_time(&self) -> Option<UnixMillis> {
        None
    }

    /// Prepares the replicas for running scripts outside the Raft log. Returns the amount of work after which
    /// such a script must move from the event loop to another thread.
    fn prepare_speculations(&mut self) -> u64 {
        0
    }

    /// Returns the local replica that serves a slot, if it can run a ReadIndex round.
    fn readable_replica(&self, _slot: Slot) -> Option<Replica<'_>> {
        None
    }

    /// Returns true if a replica here is the only voter of its group.
    fn has_sole_voter(&self) -> bool {
        false
    }

    /// Returns the keyspace on which a read may run now; `None` if it needs its own ReadIndex round.
    fn state_for(&mut self, _read: &LocalRead<'_>) -> Option<&Keyspace> {
        None
    }

    /// Adds the work of a read that ran on local replicas to the load statistics of its keys. `is_routed` is
    /// true if the read is for a non-cluster client of this process.
    fn count_read(&mut self, _spec: &Spec, _args: Args<'_>, _is_routed: bool, _units: u64) {}

    /// Prefetches keys that local reads are about to ask for. It changes no result.
    fn warm(&self, _names: &[&[u8]]) {}

    /// Submits a request to its group. A cluster client's request comes with its connection's `order`.
    fn submit(&mut self, request: &Request<'_>, order: Option<&mut PendingRequests>) -> Admission;

    /// Returns how many elements `key` has for a blocking command; `None` unless this node leads its shard.
    fn supply(&self, _key: &[u8], _demand: &Demand) -> Option<u64> {
        None
    }

    /// Returns true if another thread is using this key's shard. [`crate::Front::keys_are_back`] ends that.
    fn hides(&self, _key: &[u8]) -> bool {
        false
    }

    /// Returns true if [`Self::answer`] can list keys now; false while other threads use a shard's data.
    fn show_keys(&mut self) -> bool {
        true
    }

    /// Returns the redirect for a cluster client, if this port is known not to serve the slot.
    fn redirection(&mut self, _mode: PortMode, _slot: Slot) -> Option<RequestRefusal> {
        None
    }

    /// Answers a cluster client's question about the node or the cluster.
    fn answer(&mut self, _: PortMode, _: NodeCommand, _: Args<'_>, replies: &mut Replies<'_>) {
        replies.error(NO_CLUSTER);
    }

    /// Appends the node's own lines to a section of INFO.
    fn info(&self, _from: (PortMode, &Process), _section: &str, _text: &mut String) {}

    /// Returns the number of keys and their bytes in the local replicas.
    fn dataset(&self) -> (u64, u64) {
        (0, 0)
    }

    /// Returns the node's own settings for CONFIG GET.
    fn settings(&self) -> Vec<(&'static str, String)> {
        Vec::new()
    }
}

impl Admission {
    #[must_use]
    pub fn error(text: impl Into<Vec<u8>>) -> Self {
        Self::Refused(RequestRefusal::error(text))
    }
}
