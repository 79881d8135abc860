//! Decides where each command of a speculative run is answered, and records what it has read.
//!
//! A command that needs another node is a *miss*. The run continues as if its keys were absent, so that one
//! run finds many such commands. The key of a miss may also be here: if it is lent, or the replica is busy,
//! the request to its primary does the waiting.

use std::cell::{Cell, RefCell};
use std::ops::RangeInclusive;

use kvorum_base::{Slot, UnixMillis};
use kvorum_keyspace::{Limit, Pace, TakenBack, Terms};
use kvorum_resp::{Args, ArgsBuf, OutBuf, Replies, Version};

use super::read_set::is_locked;
use super::{Fetch, Fetched, ReadSet, Replica, Replicas, Requests, Stop, Times, all_keys};
use crate::bugs;
use crate::command::compound::burst::Role;
use crate::command::polls::Poll;
use crate::command::reach::finds_keys;
use crate::command::{cost, keys_of, read_contained, table};
use crate::limits::{FETCHED_BYTES_MAX, LOOKUP_UNITS, READ_SET_BYTES_MAX, UNITS_AFTER_MISS_MAX};
use crate::spec::{Flags, Group, Keys, Script, Spec, Split};
use crate::state::Keyspace;
use crate::types::streams;

/// The bytes of overhead counted per key in the read set, and per argument of a read sent to another node.
const NOTED_ARG_BYTES: usize = 32;

/// Runs a script or transaction outside the log, assuming that it only reads. It routes each command to a
/// replica on this node, and records the reads for later validation.
pub(crate) struct Reader<'a> {
    blank: &'a Keyspace,
    replicas: &'a dyn Replicas,
    fetched: &'a Fetched,
    /// The local replica and the slot of the first key that the script or transaction names.
    home: (Replica<'a>, Slot),
    requests: &'a Requests,
    pace: Pace,
    reads: RefCell<ReadSet>,
    stop: Cell<Option<Stop>>,
    /// Whether the running script came by a command that allows writes, such as EVAL and not EVAL_RO.
    may_write: Cell<bool>,
    calls_function: Cell<bool>,
    /// The work done up to the first read that needed data from another node, if there was such a read.
    missed_at: Cell<Option<u64>>,
    draws: Cell<u64>,
    noted_bytes: Cell<usize>,
    fetched_bytes: Cell<usize>,
    /// The bytes of keys and values that this script or transaction has copied from other nodes.
    pub(super) copied_bytes: Cell<u64>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        blank: &'a Keyspace,
        replicas: &'a dyn Replicas,
        fetched: &'a Fetched,
        home: (Replica<'a>, Slot),
        requests: &'a Requests,
        pace: Pace,
    ) -> Self {
        Self {
            blank,
            replicas,
            fetched,
            home,
            requests,
            pace,
            reads: RefCell::default(),
            stop: Cell::default(),
            may_write: Cell::default(),
            calls_function: Cell::default(),
            missed_at: Cell::default(),
            draws: Cell::default(),
            noted_bytes: Cell::default(),
            fetched_bytes: Cell::default(),
            copied_bytes: Cell::default(),
        }
    }

    pub(super) fn blank(&self) -> &'a Keyspace {
        self.blank
    }

    pub(super) fn version(&self) -> Version {
        self.requests.version
    }

    pub(super) fn begin_script(&self, spec: &Spec) {
        self.may_write.set(spec.is_write());
        if spec.script == Some(Script::Function) {
            self.calls_function.set(true);
        }
    }

    pub(crate) fn may_write(&self) -> bool {
        self.may_write.get()
    }

    pub(crate) fn misses(&self) -> u64 {
        self.reads.borrow().misses
    }

    /// Aborts the running request. A script cannot catch this.
    pub(crate) fn stop(&self, stop: Stop) {
        if !self.blank.guard().is_stopped() {
            self.stop.set(Some(stop));
            self.blank.guard().exceeds(Limit::Work);
        }
    }

    pub(super) fn take_stop(&self) -> Option<Stop> {
        self.stop.take()
    }

    /// Returns the read set to validate. If the only local read was of cluster metadata, such as a function
    /// library, it adds the shard of the request's first key. The metadata is then validated at that shard.
    pub(super) fn into_reads(self) -> ReadSet {
        let mut reads = self.reads.into_inner();
        if reads.local.is_empty() && (reads.remote.is_empty() || self.calls_function.get()) {
            reads.at(self.home.0, self.home.1, self.blank);
        }
        reads
    }

    /// Returns the time for TIME: Unix milliseconds, and the microseconds within that millisecond.
    pub(crate) fn time(&self) -> (UnixMillis, u64) {
        let (home, slot) = self.home;
        if !home.is_primary || home.is_away {
            self.stop(Stop::NeedsPrimary);
        }
        let (mut reads, now) = (self.reads.borrow_mut(), home.keyspace.reading_clock());
        reads.at(home, slot, self.blank);
        reads.returned_time = Some(now);
        (now, home.keyspace.table().slot_version(slot) % 1000)
    }

    /// Answers a read. Its keys must already be prefixed with their database. A reply that is fetched from
    /// another node is encoded in RESP `version`.
    pub(crate) fn read(
        &self,
        spec: &'static Spec,
        args: Args<'_>,
        version: Version,
        replies: &mut Replies<'_>,
    ) {
        if !self.may_begin(args) {
            return cost::void(replies);
        }
        let Some(first) = keys_of(spec, args).next() else {
            return match spec.all_keys {
                Some(job) if spec.is_read() => all_keys::read(self, job, spec, args, replies),
                // No key was found, so the arguments are invalid. Run the read on an empty keyspace for its
                // error.
                _ if spec.is_read() && spec.keys != Keys::None => {
                    read_contained(spec, args, self.blank, replies);
                }
                _ => self.give_up(replies),
            };
        };
        if let Some(poll) = Poll::of(spec, args)
            && self.may_poll(spec, args)
            && poll.sources().all(|name| self.lacks(spec, name))
        {
            return poll.reply(self.blank, replies);
        }
        if spec.is_write() {
            self.reads.borrow_mut().written = keys_of(spec, args).collect();
        }
        let is_internal = spec.group == Group::Kvorum && spec.split.is_none();
        if spec.is_write() || finds_keys(spec) || is_internal {
            return self.give_up(replies);
        }
        self.read_keys(first, spec, args, version, replies);
    }

    /// Answers a plain read from the replica that has its keys, or from a fetched reply.
    fn read_keys(
        &self,
        first: &[u8],
        spec: &'static Spec,
        args: Args<'_>,
        version: Version,
        replies: &mut Replies<'_>,
    ) {
        let here = self.replica_for(spec, first);
        let is_beside = |name| match (here, self.replica_for(spec, name)) {
            (Some((one, _)), Some((other, _))) => one.group == other.group,
            _ => name == first,
        };
        let is_whole = keys_of(spec, args).skip(1).all(is_beside);
        if !is_whole && let Some(Split::Each(merge)) = spec.split {
            return self.read_each(merge, spec, args, version, replies);
        }
        // If an earlier attempt fetched this read's reply from the primary, use that reply. On the local
        // replica the key may be locked again.
        if !self.fetched.is_empty() && self.replay(Fetch::new(version, spec, args), replies) {
            return;
        }
        match here {
            Some((replica, slot)) if is_whole => {
                if !(self.blank.has_planted(bugs::WATCH_UNCONFIRMED) && spec.group == Group::Kvorum)
                {
                    self.note_keys(replica, slot, keys_of(spec, args));
                }
                self.run_at(replica, slot, |keyspace| {
                    self.read_repeatably(spec, args, keyspace, replies);
                });
            }
            _ if keys_of(spec, args).all(|name| self.replica_for(spec, name).is_some()) => {
                self.read_copies(spec, args, replies);
            }
            _ if !self.has_one_shard() && self.has_many_shards(spec, args) => match spec.split {
                Some(Split::Streams) if streams::reads_apart(args.skip(1)) => {
                    self.read_streams(spec, args, version, replies);
                }
                Some(Split::Streams) => self.give_up(replies),
                _ => self.read_copies(spec, args, replies),
            },
            _ if spec.returns_time() && self.is_better_at_primary(first) => {
                self.stop(Stop::NeedsPrimary);
                cost::void(replies);
            }
            _ if !self.may_fetch(spec, args) => self.give_up(replies),
            _ => {
                (self.missed_at).update(|at| at.or(Some(self.blank.meter().certain())));
                self.reads.borrow_mut().misses += 1;
                self.note_fetch(Fetch::new(version, spec, args));
                read_contained(spec, args, self.blank, replies);
            }
        }
    }

    /// Returns true if this pop may be answered as a read when it finds nothing. It may not if the normal
    /// write path would refuse it: for lack of memory, or because a cluster client names keys of several
    /// shards.
    fn may_poll(&self, spec: &Spec, args: Args<'_>) -> bool {
        let is_here = |name| self.replica_for(spec, name).is_some();
        (self.requests.may_grow || !spec.flags.has(Flags::DENYOOM))
            && (!self.has_one_shard() || keys_of(spec, args).all(is_here))
    }

    /// Returns true if a pop's source key is missing. Adds the key to the read set, but counts no miss.
    fn lacks(&self, spec: &Spec, name: &[u8]) -> bool {
        let args = [b"EXISTS", name];
        // If an earlier attempt fetched this EXISTS reply from the primary, use that reply. On the local
        // replica the key may be locked again.
        let is_fetched = || !self.fetched.is_empty() && self.fetched.has(&fetch_of(&args));
        let here = self.replica_for(spec, name).filter(|_| !is_fetched());
        let Some((replica @ Replica { keyspace, .. }, slot)) = here else {
            return self.query(&args) == b":0\r\n";
        };
        if !self.blank.has_planted(bugs::POLLED_KEY_UNNOTED) {
            self.note_keys(replica, slot, [name].into_iter());
        }
        keyspace.found(keyspace.locate(name)).is_none()
    }

    fn has_many_shards(&self, spec: &Spec, args: Args<'_>) -> bool {
        let mut slots = keys_of(spec, args).map(|name| self.replicas.slot_of(name));
        let first = slots.next();
        first.is_some_and(|first| slots.any(|slot| !self.replicas.share_shard(first, slot)))
    }

    /// Runs a read so that a rerun of the script draws the same random members. A member may name a key on
    /// another node, and the reply fetched for it is of use only if the rerun asks for the same key.
    fn read_repeatably(
        &self,
        spec: &Spec,
        args: Args<'_>,
        keyspace: &Keyspace,
        replies: &mut Replies<'_>,
    ) {
        let mut read = || read_contained(spec, args, keyspace, replies);
        match draws_members(spec) {
            true => keyspace.with_seed(self.draw(), read),
            false => read(),
        }
    }

    pub(super) fn give_up(&self, replies: &mut Replies<'_>) {
        self.stop(Stop::NeedsLog);
        cost::void(replies);
    }

    pub(super) fn reply_to(
        &self,
        spec: &'static Spec,
        args: Args<'_>,
        version: Version,
    ) -> Vec<u8> {
        let mut out = OutBuf::new();
        self.read(spec, args, version, &mut Replies::client(&mut out, version));
        out.to_vec()
    }

    /// Runs an internal read command, whose reply is returned to the caller and not sent to the client.
    pub(super) fn query(&self, args: &[&[u8]]) -> Vec<u8> {
        let own = fetch_of(args);
        self.reply_to(own.spec, own.args.as_args(), own.version)
    }

    /// Returns this node's replica of a slot's shard. A cluster client may use only its first key's shard.
    pub(super) fn replica_at(&self, slot: Slot) -> Option<Replica<'a>> {
        self.replicas.at(slot).filter(|replica| {
            replica.keyspace.served().contains(slot)
                && (!self.requests.has_one_shard || replica.group == self.home.0.group)
        })
    }

    pub(super) fn has_one_shard(&self) -> bool {
        self.requests.has_one_shard
    }

    /// Returns the local replica that has the key `name`, and the key's slot. `None` if no local replica can
    /// answer the command now.
    pub(super) fn replica_for(&self, spec: &Spec, name: &[u8]) -> Option<(Replica<'a>, Slot)> {
        let slot = self.replicas.slot_of(name);
        let replica = self.replica_at(slot).filter(|replica| {
            !replica.is_away
                && (replica.is_primary || !spec.returns_time())
                && replica.keyspace.serves(name)
                && !is_locked(replica.keyspace, name)
        });
        Some((replica?, slot))
    }

    /// Returns true if the whole script or transaction should be sent to the primary of the key `name`, since
    /// only a primary may report a TTL.
    fn is_better_at_primary(&self, name: &[u8]) -> bool {
        let (home, _) = self.home;
        self.requests.may_move && !home.is_primary && home.keyspace.serves(name)
    }

    /// Returns true if a command's reply may be fetched from another node. The script is then rerun, and can
    /// use the reply only if it passes the same arguments. So fetching stops once a rerun has read the clock,
    /// since arguments may then vary.
    fn may_fetch(&self, spec: &Spec, args: Args<'_>) -> bool {
        Role::of(spec, args) == Some(Role::Read)
            && !self.requests.has_one_shard
            && !draws_members(spec)
            && (self.fetched.is_empty() || self.reads.borrow().returned_time.is_none())
    }

    /// Returns true if the next command may run. Limits the work after the first read that needs another
    /// node, since a script that gets placeholder replies might never end.
    fn may_begin(&self, args: Args<'_>) -> bool {
        let now = self.blank.meter().certain();
        if (self.missed_at.get()).is_some_and(|at| now - at > UNITS_AFTER_MISS_MAX) {
            self.stop(Stop::NeedsLog);
        }
        // Allow two lookups per argument: each may be a key, whose version and expiry time are read.
        self.blank.affords(0)
            && self
                .blank
                .has_time_for(args.len() as u64 * 2 * LOOKUP_UNITS)
    }

    /// Returns a random number. A rerun of the same script or transaction gets the same sequence.
    pub(crate) fn draw(&self) -> u64 {
        self.draws.update(|draws| draws + 1);
        let seed = [self.requests.seed, self.draws.get()].map(u64::to_le_bytes);
        self.blank.locator().draw(seed.as_flattened())
    }

    /// Adds to the read set the expiry times of the keys `names`, or of all the replica's keys for `None`.
    pub(super) fn note_expiries(&self, replica: Replica<'_>, names: Option<&ArgsBuf>) {
        let times = match names {
            Some(names) => Times::of(replica.keyspace, names.as_args().iter()),
            None => Times::of_all_keys(replica),
        };
        self.reads.borrow_mut().times.add_expiry(times);
    }

    fn replay(&self, fetch: Fetch, replies: &mut Replies<'_>) -> bool {
        let Some(reply) = self.reads.borrow_mut().use_fetched(self.fetched, &fetch) else {
            return false;
        };
        self.note_fetch(fetch);
        self.blank.meter().on_lookups(1);
        self.blank.meter().on_bytes(reply.len());
        replies.encoded(reply);
        true
    }

    fn note_fetch(&self, fetch: Fetch) {
        let args = fetch.args.as_args();
        let bytes = args.payload_bytes() + args.len() * NOTED_ARG_BYTES;
        let is_new = self.reads.borrow_mut().remote.insert(fetch);
        (self.fetched_bytes).update(|sum| sum + usize::from(is_new) * bytes);
        if self.fetched_bytes.get() > FETCHED_BYTES_MAX {
            self.stop(Stop::NeedsLog);
        }
    }

    pub(super) fn note_keys<'n>(
        &self,
        replica: Replica<'_>,
        slot: Slot,
        names: impl Iterator<Item = &'n [u8]>,
    ) {
        for name in names {
            self.reads
                .borrow_mut()
                .note_key(replica, slot, name, self.blank);
            (self.noted_bytes).update(|sum| sum + name.len() + NOTED_ARG_BYTES);
        }
        if self.noted_bytes.get() > READ_SET_BYTES_MAX {
            self.stop(Stop::NeedsLog);
        }
    }

    /// Adds a range of slots to the read set, since the script or transaction listed or counted their keys.
    pub(super) fn note_slots(&self, replica: Replica<'_>, slots: RangeInclusive<u16>) {
        let keyspace = replica.keyspace;
        let slot = keyspace.served().next_from(*slots.start());
        let Some(slot) = slot.filter(|slot| slot.get() <= *slots.end()) else {
            return;
        };
        let (mut reads, before) = (self.reads.borrow_mut(), keyspace.spent());
        let local = reads.at(replica, slot, self.blank);
        local.note_slots(keyspace, slots);
        reads.has_met_lock |= local.lists_locked_key(keyspace);
        self.blank.meter().add(keyspace.spent() - before);
    }

    /// Runs `work` on a replica. The keyspace hits and misses that it causes are not counted yet: they are
    /// saved in the read set for later.
    pub(super) fn run_at(&self, replica: Replica<'_>, slot: Slot, work: impl FnOnce(&Keyspace)) {
        let keyspace = replica.keyspace;
        let before = keyspace.effects().lookups();
        self.run_in(keyspace, work);
        let after = keyspace.effects().lookups();
        keyspace.effects().reset_lookups(before);
        let mut reads = self.reads.borrow_mut();
        let (hits, misses) = &mut reads.at(replica, slot, self.blank).lookups;
        (*hits, *misses) = (*hits + after.0 - before.0, *misses + after.1 - before.1);
    }

    /// Runs `work` on `keyspace`, under the time limit of the whole script or transaction.
    pub(super) fn run_in(&self, keyspace: &Keyspace, work: impl FnOnce(&Keyspace)) {
        let (guard, before) = (self.blank.guard(), keyspace.meter().certain());
        let pace = match self.pace {
            Pace::Inline(_) => Pace::Inline(self.blank.units_left().unwrap_or(0)),
            pace => pace,
        };
        let terms = Terms {
            reach: None,
            pace: Some(pace),
            is_awaited: true,
        };
        match keyspace.read_step(terms, || work(keyspace)) {
            Ok(()) => {}
            Err(TakenBack::Limit(limit)) => guard.exceeds(limit),
            Err(_) => self.stop(Stop::Long),
        }
        self.blank.meter().add(keyspace.meter().certain() - before);
    }
}

fn fetch_of(args: &[&[u8]]) -> Fetch {
    let args: ArgsBuf = args.iter().collect();
    let spec = table::of_request(args.as_args()).expect("a command of the table");
    Fetch::new(Version::Resp2, spec, args.as_args())
}

fn draws_members(spec: &Spec) -> bool {
    matches!(spec.name, "srandmember" | "hrandfield" | "zrandmember")
}
