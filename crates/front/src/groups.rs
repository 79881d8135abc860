//! The back end in this process: what the front end asks of a node's groups, and how they answer.
//!
//! A request is borrowed from the socket's bytes until a group writes it into its batch, and the group writes
//! the reply straight into the connection. It ends each request that it took in one of three ways:
//! [`Front::answer`], [`Front::refuse`] or [`Front::give_back`].

use kvorum_base::{ConnId, GroupId, Slot, SlotSet};
use kvorum_kv::{NodeCommand, Operation, Spec};
use kvorum_resp::{Args, Replies, replay};

use crate::client::Asked;
use crate::held::{Cause, Held, Ran};
use crate::limits::LINK_OUTPUT_BYTES_PAUSE;
use crate::requests::Call;
use crate::{Door, Front, Process, Series, Stamp};

/// Said for a shard whose primary is not known. Nothing was proposed.
pub const NO_PRIMARY: &str = "CLUSTERDOWN The cluster is down";

/// A refusal that ends with a slot. The front end sends the request again, with that slot as its home.
pub const TRY_AT: &str =
    "TRYAGAIN nothing was done; this request is to run beside a large value in slot ";

/// Said of a request whose keys cannot be brought together.
pub const TOO_LARGE: &str = "ERR this request would send more than 128 MiB of values, or too many keys, \
    between two shards: give its keys one {tag}, or in an ordered database one range; nothing was done";
const _: () = assert!(
    kvorum_kv::limits::LOAN_BYTES_MAX == 128 << 20,
    "the text says so"
);

/// The end of what is said of a command that does not fit the log.
pub const OVER_AN_ENTRY: &str = "more than one entry can hold";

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
    Piece,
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
    /// The request's number on it; of a piece, the number of its attempt.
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

    fn asked(self) -> Asked {
        let (conn, seq, stamp) = (self.conn, self.seq, self.stamp);
        Asked { conn, seq, stamp }
    }

    /// Reads with the same pipeline must be run in their order. Others must not wait for each other.
    #[must_use]
    pub fn pipeline(self) -> (ConnId, Option<u32>) {
        let is_free = matches!(self.origin, Origin::NumberedLink | Origin::Piece);
        (self.conn, is_free.then_some(self.seq))
    }
}

/// What the front end asks of a group.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// Who gets the reply.
    pub to: ReplyTo,
    /// The command with its key names, session, expected versions and fence.
    pub operation: &'a Operation<'a>,
    /// The port that it came to.
    pub door: Door,
    /// Whether its client takes the cluster for one Redis.
    pub is_routed: bool,
    /// Whether a follower may answer it, if it is a read.
    pub reads_at_replicas: bool,
    /// Whether it stands in the wait queues of its keys.
    pub waits: bool,
    /// The slot whose shard is to run it, if not that of its first key.
    pub home: Option<Slot>,
    /// Whether it was held before.
    pub was_held: bool,
    /// Whether its connection has no other request on its way, and sends none before the reply.
    pub is_alone: bool,
    /// When it is given up.
    pub deadline_tick: u64,
}

/// What the groups did with a request.
#[derive(Debug)]
pub enum Admission {
    /// A group will end it.
    Taken,
    /// It needs no group: this is its reply, in both versions of the protocol.
    Answered(&'static [u8]),
    /// It did not happen: the text of the error or the redirect.
    Refused(Vec<u8>),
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
    /// What its last request has opened or continued. It holds only until anything else happens.
    pub series: Option<Series>,
}

/// The groups in this process. The provided methods stand for a process without any.
pub trait Groups {
    /// Whether a group that is led here serves the slot.
    fn leads(&self, slot: Slot) -> bool;

    /// The slot of a key, as well as this process knows it.
    fn slot_of(&self, name: &[u8]) -> Slot {
        kvorum_base::slot::slot_of(name)
    }

    /// The place of the replica here that serves the slot.
    fn replica_of(&self, _slot: Slot) -> Option<usize> {
        None
    }

    /// The versions that keys have in that replica, which may lag: see [`kvorum_kv::burst::versions`].
    fn versions(&self, _replica: usize, _names: &[&[u8]]) -> Option<Vec<u8>> {
        None
    }

    /// Whether a replica here, which may lag, serves this key and does not have it.
    fn lacks(&self, _name: &[u8]) -> bool {
        false
    }

    /// Hands a request over; that of a cluster client with the order of its connection.
    fn submit(&mut self, request: &Request<'_>, order: Option<&mut Order>) -> Admission;

    /// Takes the next request of a series; false, and nothing done, if it has to be submitted.
    fn continue_series(&mut self, _: &Series, _: ReplyTo, _: Args<'_>, _: &mut Order) -> bool {
        false
    }

    /// How many waiters the key can serve if all want what this command does; all if it is led elsewhere.
    fn servable(&self, _key: &[u8], _spec: &Spec, _args: Args<'_>) -> u64 {
        u64::MAX
    }

    /// The redirect for a slot, if a cluster client is known to be wrong at this port.
    fn redirection(&mut self, _door: Door, _slot: Slot) -> Option<String> {
        None
    }

    /// Answers a cluster client's question about the node or the cluster.
    fn answer(&mut self, _: Door, _: NodeCommand, _: Args<'_>, replies: &mut Replies<'_>) {
        replies.error(crate::local::NO_CLUSTER);
    }

    /// Appends the node's own lines to a section of INFO.
    fn info(&self, _from: (Door, &Process), _section: &str, _text: &mut String) {}

    /// How many keys the replicas here have, and how many bytes.
    fn dataset(&self) -> (u64, u64) {
        (0, 0)
    }

    /// The node's own settings for CONFIG GET.
    fn settings(&self) -> Vec<(&'static str, String)> {
        Vec::new()
    }
}

impl Front {
    /// Gives the request of a cluster client or a link to the groups.
    #[inline]
    pub(crate) fn submit(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> Ran {
        let origin = self.clients[call.asked.conn].origin;
        let to = ReplyTo::new(call.asked, origin);
        match self.admit(to, call, groups) {
            Admission::Taken => {}
            Admission::Answered(reply) => self.reply(call.asked, |replies| replies.encoded(reply)),
            Admission::Refused(text) => self.refuse(to, &text),
            Admission::Later(_, tick) if origin == Origin::Client => {
                return Err(Cause::Group(tick));
            }
            // Many clients share a link, and their front end keeps the order.
            Admission::Later(text, _) => self.refuse(to, text.as_bytes()),
            Admission::Alone => {
                self.go_alone(call)?;
                let submitted = self.submit(call, groups);
                return submitted.inspect_err(|_| self.clients[to.conn].awaits = None);
            }
            Admission::Spread(slots) => return self.sweep(call, *slots),
        }
        Ok(())
    }

    /// Makes the typed request of a call, and asks the groups to take it.
    #[inline]
    pub(crate) fn admit(
        &mut self,
        to: ReplyTo,
        call: &Call<'_>,
        groups: &mut dyn Groups,
    ) -> Admission {
        let operation = match Operation::parse(call.spec, call.args) {
            Ok(operation) => operation,
            Err(refusal) => return Admission::Refused(refusal.into()),
        };
        let door = call.door;
        let client = self.clients.get_mut(to.conn);
        let client = client.filter(|_| door != Door::Redis);
        let is_link = matches!(to.origin, Origin::OrderedLink | Origin::NumberedLink);
        let is_readonly = client.as_ref().is_some_and(|client| client.is_readonly);
        let request = Request {
            to,
            operation: &operation,
            door,
            is_routed: is_link || door == Door::Redis,
            reads_at_replicas: is_readonly || door == Door::Replica,
            waits: self.wait_queues.trying(to).is_some(),
            home: call.home,
            was_held: call.was_held,
            is_alone: client.as_ref().is_some_and(|client| {
                client.awaits == Some(to.seq) && client.connection.is_next(to.seq)
            }),
            deadline_tick: call.deadline_tick,
        };
        let order = client.filter(|_| !is_link).map(|client| {
            if client.connection.outstanding() == 1 {
                client.order.reads.clear();
            }
            &mut client.order
        });
        groups.submit(&request, order)
    }

    /// A group runs a request. `write` is called even if the client is gone: at apply the change counts.
    #[inline]
    pub fn answer(&mut self, to: ReplyTo, write: impl FnOnce(&mut Replies<'_>)) {
        let Some(waiter) = self.wait_queues.trying(to) else {
            return self.pass_on(to, write);
        };
        let mut stored = Vec::new();
        write(&mut Replies::stored(&mut stored));
        self.wait_queues.tried(waiter, &stored);
        self.pass_on(to, |replies| replay(&stored, replies));
    }

    #[inline]
    fn pass_on(&mut self, to: ReplyTo, write: impl FnOnce(&mut Replies<'_>)) {
        match to.origin {
            Origin::Piece => self.answered_here(to.seq, write),
            _ => self.reply(to.asked(), write),
        }
    }

    /// A group has not run a request, or does not know whether it will: the error says which.
    pub fn refuse(&mut self, to: ReplyTo, text: &[u8]) {
        if let Some(waiter) = self.wait_queues.trying(to) {
            self.wait_queues.leave(waiter);
        }
        match to.origin {
            Origin::Piece => self.answered_aside(to.seq, |replies| replies.error_bytes(text)),
            _ => self.reply_error(to.asked(), text),
        }
    }

    /// A group has changed nothing for a request that came at this tick, and wants it submitted again.
    pub fn give_back(&mut self, to: ReplyTo, spec: &'static Spec, args: Args<'_>, since_tick: u64) {
        if to.origin == Origin::Piece {
            return self.given_back(to.seq);
        }
        if to.origin != Origin::Client && spec.is_read() {
            // Later reads of its client may have run: its own front end recalls those.
            return self.refuse(
                to,
                b"TRYAGAIN the primary or the slot has changed; nothing was read",
            );
        }
        self.hold(Held {
            asked: to.asked(),
            spec,
            args: args.into(),
            deadline_tick: since_tick + self.config.deadline_ticks,
            cause: Cause::Group(0),
        });
        self.retries_held = true;
    }

    /// Whether no client waits for this reply any more.
    #[must_use]
    pub fn is_gone(&self, to: ReplyTo) -> bool {
        self.clients.get(to.conn).is_none()
    }

    /// Whether so many replies wait on a link that no more should be made: the link would be closed, and all
    /// of its clients would feel that.
    #[must_use]
    #[inline]
    pub fn is_choked(&self, to: ReplyTo) -> bool {
        matches!(to.origin, Origin::OrderedLink | Origin::NumberedLink)
            && (self.clients.get(to.conn))
                .is_some_and(|link| link.connection.output_bytes() > LINK_OUTPUT_BYTES_PAUSE)
    }

    /// How many bytes of replies there were so far: copying them takes a part of a turn.
    #[must_use]
    #[inline]
    pub fn told_bytes(&self) -> u64 {
        self.told_bytes
    }

    /// A primary or the owner of a slot has changed: everything that waits is tried again.
    pub fn groups_changed(&mut self) {
        self.retries_held = true;
        self.nodes.want_map();
        self.wait_queues.stir_all();
        self.pieces.wake(u64::MAX);
    }
}
