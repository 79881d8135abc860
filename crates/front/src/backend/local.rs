//! The back end in this process: what the front end asks of a node's groups, and how they answer.
//!
//! A request is borrowed from the socket's bytes until a group writes it into its batch, and the group writes
//! the reply straight into the connection. It ends each request that it took with `answer`, `refuse` or
//! `give_back` of [`crate::Front`].

use kvorum_base::{GroupId, Slot, SlotSet, UnixMillis};
use kvorum_kv::speculation::Replica;
use kvorum_kv::{Demand, Keyspace, NodeCommand, Operation, Point, Spec};
use kvorum_resp::{Args, Replies};

use crate::event::{PortMode, Process};
use crate::outcome::Rejection;
use crate::ranges::RangeTable;
use crate::receipt::ReceiptId;
use crate::request::ReplyTo;

/// What a Redis that stands alone says to everything about clusters.
pub(crate) const NO_CLUSTER: &str = "ERR This instance has cluster support disabled";

/// What the front end asks of a group.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// Who gets the reply.
    pub to: ReplyTo,
    /// The command with its key names, session, expected versions and fence.
    pub operation: &'a Operation<'a>,
    /// The port that it came to.
    pub mode: PortMode,
    /// Whether its client takes the cluster for one Redis.
    pub is_routed: bool,
    /// Whether a follower may answer it, if it is a read.
    pub reads_at_replicas: bool,
    /// Whether it stands in the wait queues of its keys.
    pub waits: bool,
    /// The slot whose shard is to run it, if not that of its first key.
    pub home: Option<Slot>,
    /// The id under which replicas are to keep its reply.
    pub receipt: Option<ReceiptId>,
    /// Whether it was held before.
    pub was_held: bool,
    /// Whether its connection has no other request on its way, and sends none before the reply.
    pub is_alone: bool,
    /// When it is given up.
    pub deadline_tick: u64,
}

/// A read that the front end would run at once, without asking other nodes.
#[derive(Clone, Copy, Debug)]
pub struct LocalRead<'a> {
    /// The command.
    pub spec: &'static Spec,
    /// Its words, with names in the places of its keys.
    pub args: Args<'a>,
    /// How old a round may be, in milliseconds. With 0 only a sole voter may answer.
    pub age_ms_max: u32,
    /// The round must have begun after this time of [`crate::Front::now_us`].
    pub stamp_us: u64,
    /// That clock and the wall clock, no earlier than the read came.
    pub now: (u64, UnixMillis),
    /// The ranges that the stamps take into account.
    pub ranges: &'a RangeTable,
    /// See [`crate::Front::told_bytes`].
    pub told_bytes: u64,
}

/// What the groups did with a request.
#[derive(Debug)]
pub enum Admission {
    /// A group will end it.
    Taken,
    /// It needs no group: this is its reply, in both versions of the protocol.
    Answered(&'static [u8]),
    /// It did not happen.
    Refused(Rejection),
    /// It did not happen, and may soon: why, and when the group that it waits for last got on.
    Later(&'static str, u64),
    /// It is about all keys, and several groups have them: those of these slots.
    Spread(Box<SlotSet>),
    /// It did not happen. A cluster client's request is taken if it comes again alone.
    Alone,
}

/// What the groups note of a cluster client's connection, to run its requests in their order.
#[derive(Default, Debug)]
pub struct Order {
    /// The last batch that it wrote to, by group.
    pub writes: Vec<(GroupId, u64)>,
    /// The groups in which it may have reads that are not answered.
    pub reads: Vec<GroupId>,
}

/// The groups in this process. The provided methods stand for a process without any.
pub trait Groups {
    /// Whether a group that is led here serves the slot.
    fn leads(&self, slot: Slot) -> bool;

    /// Whether a follower here serves the slot, and can answer a read sooner than its primary.
    fn follows_closely(&self, _slot: Slot) -> bool {
        false
    }

    /// The slot of a key, as well as this process knows it.
    fn slot_of(&self, name: &[u8]) -> Slot {
        kvorum_base::slot::slot_of(name)
    }

    /// The place of the replica here that serves the slot.
    fn replica_of(&self, _slot: Slot) -> Option<usize> {
        None
    }

    /// The last entry that this replica has applied.
    fn point_of(&self, _slot: Slot) -> Option<Point> {
        None
    }

    /// The versions that keys have in that replica, which may lag: see [`kvorum_kv::burst::versions`].
    fn versions(&self, _slot: Slot, _names: &[&[u8]]) -> Option<Vec<u8>> {
        None
    }

    /// Whether a replica here, which may lag, has this key.
    fn has(&self, _name: &[u8]) -> bool {
        false
    }

    /// Whether all shards here have the memory and the disk space for more data.
    fn may_grow(&self) -> bool {
        true
    }

    /// The median of the nodes' wall clocks, if a majority of them is known.
    fn cluster_time(&self) -> Option<UnixMillis> {
        None
    }

    /// Readies the replicas for speculations. Returns the work after which a run must leave the event loop.
    fn prepare_speculations(&mut self) -> u64 {
        0
    }

    /// The replica here that serves a slot, if it can have a round of reads.
    fn readable_replica(&self, _slot: Slot) -> Option<Replica<'_>> {
        None
    }

    /// Whether a replica here is the only voter of its group.
    fn has_sole_voter(&self) -> bool {
        false
    }

    /// The state in which a read may run now; `None` if it needs a round of its own.
    fn state_for(&mut self, _read: &LocalRead<'_>) -> Option<&Keyspace> {
        None
    }

    /// Counts the work of a read that the front end has run on replicas here, as load of its keys.
    /// `is_routed`: it is for a one-Redis client of this process.
    fn count_read(&mut self, _read: (&Spec, Args<'_>), _is_routed: bool, _units: u64) {}

    /// Prefetches keys that local reads are about to ask for. It changes no result.
    fn warm(&self, _names: &[&[u8]]) {}

    /// Hands a request over; that of a cluster client with the order of its connection.
    fn submit(&mut self, request: &Request<'_>, order: Option<&mut Order>) -> Admission;

    /// How many elements a key has for a demand; `None` unless the key is led here.
    fn supply(&self, _key: &[u8], _demand: &Demand) -> Option<u64> {
        None
    }

    /// Whether another thread has this key, so that its waiters need [`crate::Front::keys_are_back`] first.
    fn hides(&self, _key: &[u8]) -> bool {
        false
    }

    /// Whether [`Self::answer`] can list keys now. If not, other threads have them, and it can in a moment.
    fn show_keys(&mut self) -> bool {
        true
    }

    /// The redirect for a slot, if a cluster client is known to be wrong at this port.
    fn redirection(&mut self, _mode: PortMode, _slot: Slot) -> Option<Rejection> {
        None
    }

    /// Answers a cluster client's question about the node or the cluster.
    fn answer(&mut self, _: PortMode, _: NodeCommand, _: Args<'_>, replies: &mut Replies<'_>) {
        replies.error(NO_CLUSTER);
    }

    /// Appends the node's own lines to a section of INFO.
    fn info(&self, _from: (PortMode, &Process), _section: &str, _text: &mut String) {}

    /// How many keys the replicas here have, and how many bytes.
    fn dataset(&self) -> (u64, u64) {
        (0, 0)
    }

    /// The node's own settings for CONFIG GET.
    fn settings(&self) -> Vec<(&'static str, String)> {
        Vec::new()
    }
}

impl Admission {
    /// See [`Rejection::error`].
    #[must_use]
    pub fn error(text: impl Into<Vec<u8>>) -> Self {
        Self::Refused(Rejection::error(text))
    }
}
