//! Reads of keys that are lent to another shard. The borrower may already have acknowledged a write to such a
//! key, so the read waits until the key is returned.
//!
//! These reads stay in their ReadIndex rounds and are retried in every turn. At the primary they join the
//! queue, or a hot key would be lent again before they see it. A follower has no queue, and soon redirects
//! them to the primary, immediately if they come from its own front end. A read of all keys waits only for
//! the locks that it found: later ones hide no write that was acknowledged before.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::{Bug, GroupId, Index};
use kvorum_front::limits::{SMALL_READ_BYTES, UNREAD_REPLIES};
use kvorum_front::{Origin, ReplyTo, RequestKey, RequestRefusal};
use kvorum_kv::loans::{LoanId, Wants};
use kvorum_kv::spec::Flags;
use kvorum_kv::validation::meets_lent_keys;
use kvorum_kv::{
    Keys, Keyspace, Reach, Spec, Terms, burst, finds_keys, keys_of, meets_all_locks, pace_of,
};
use kvorum_resp::Args;
use kvorum_shard::{Ran, Shard, run_read};

use super::LoanDriver;
use super::primary::Primary;
use super::requests::{Obstacle, Unfinished};
use crate::bugs;
use crate::clients::{Clients, DISSOLVED, NoPrimary, ReadyRead, encode};
use crate::config::command_bytes_max;
use crate::env::Env;
use crate::format::loans::Age;
use crate::limits::LOCKED_AT_FOLLOWER_TICKS;
use crate::long_step::ReadJob;
use crate::peers::Peers;
use crate::replica::executor::queue::Queue;
use crate::replica::requests::reads::Size;

#[derive(Debug)]
pub(crate) struct LockedRead {
    pub(super) age: Age,
    wants: Arc<Wants>,
    /// Set for a read of the whole keyspace, which ignores locks taken after this log index.
    upto: Option<Index>,
    /// True if the read waits for memory for its large reply. Its keys are not reserved for it meanwhile.
    lacks_room: bool,
}

/// The reads that found a key locked in this turn of the event loop, and in the previous one.
#[derive(Debug, Default)]
pub(crate) struct LockedReads {
    now: BTreeMap<RequestKey, LockedRead>,
    before: BTreeMap<RequestKey, LockedRead>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Checked {
    Free,
    Waits,
    /// The read was answered, refused or rerouted through the log, so the caller must not run it.
    Gone,
}

/// The replica on which reads run, and its node's view of the cluster.
#[derive(Clone, Copy)]
pub(crate) struct Reading<'a> {
    pub(crate) group: GroupId,
    pub(crate) is_primary: bool,
    pub(crate) state: &'a Shard,
    pub(crate) env: &'a Env,
    pub(crate) peers: &'a Peers,
}

impl LockedReads {
    pub(super) fn iter(&self) -> impl Iterator<Item = &LockedRead> {
        self.now.values()
    }
}

impl LockedRead {
    fn new(age: Age, spec: &Spec, args: Args<'_>, applied: Index) -> Self {
        let mut wants = Wants {
            all_here: meets_all_locks(spec),
            ..Wants::default()
        };
        keys_of(spec, args).for_each(|name| wants.add(name, true));
        // A read of the whole shard also waits for the next log entry's locks, as it may be half applied.
        let upto = wants.all_here.then_some(applied.next());
        Self {
            age,
            wants: Arc::new(wants),
            upto,
            lacks_room: false,
        }
    }

    /// Returns how long a read may wait for locks. The timeout is short for a batch of pipelined reads, so
    /// that one locked key does not delay them all. It is also short when a blocking command checks its keys:
    /// that check delays later requests on its connection, and is resent anyway.
    fn timeout_ticks(&self, spec: &Spec, keyspace: &Keyspace, env: &Env, peers: &Peers) -> u64 {
        if spec.keys != Keys::Burst && !std::ptr::eq(spec, &raw const kvorum_kv::PROBE) {
            env.deadline_ticks()
        } else if self
            .locks(keyspace)
            .all(|lock| env.reaches_primary_of(lock.home, peers))
        {
            super::bursts::timeout_ticks(&env.config)
        } else {
            0
        }
    }

    fn locks<'a>(&'a self, keyspace: &'a Keyspace) -> impl Iterator<Item = LoanId> {
        let (loans, upto) = (keyspace.loans(), self.upto.unwrap_or(Index(u64::MAX)));
        let all = loans.locks().iter().take_while(|_| self.wants.is_all());
        let found = all
            .filter(move |(_, lock)| lock.since.1 <= upto)
            .map(|(id, _)| *id);
        found.chain(
            self.wants
                .keys
                .keys()
                .filter_map(move |name| loans.lock_on(name)),
        )
    }
}

/// Returns whether a read needs what only a log entry brings: other shards' data, or numbers of subscribers.
fn needs_log(wants: &Wants, keyspace: &Keyspace) -> bool {
    !wants.questions.is_empty()
        || !wants.channels.is_empty()
        || !wants.keys.keys().all(|name| keyspace.serves(name))
}

/// Returns whose keys a read may use. A cluster client's script has only those of its shard.
fn reach_of(to: ReplyTo) -> Reach {
    match to.origin {
        Origin::Client => Reach::Shard,
        _ => Reach::Cluster,
    }
}

impl LoanDriver {
    #[inline]
    pub(crate) fn begin_reads(&mut self) {
        std::mem::swap(&mut self.reads.now, &mut self.reads.before);
    }

    /// Forgets the reads that no longer wait for a lock. Returns true if the lock queue needs another scan.
    #[inline]
    pub(crate) fn end_reads(&mut self) -> bool {
        if !self.reads.before.is_empty() {
            self.reads.before.clear();
            self.needs_pass = true;
        }
        self.needs_pass
    }

    /// Checks whether a read needs a locked key or another shard's key. A read that finds its keys only as it
    /// runs, such as a script, is executed to learn that.
    #[inline]
    pub(crate) fn check_read(
        &mut self,
        at: Reading<'_>,
        request: ReadyRead<'_>,
        size: &mut Size,
        clients: &mut Clients,
        queue: &mut Queue,
    ) -> Checked {
        let (spec, args) = (request.spec, request.args);
        let (keyspace, loans) = (at.state.keyspace(), at.state.keyspace().loans());
        if burst::is_shared(spec, args) {
            // A batch of several clients' reads checks for locked keys itself, so let it run. If it may be
            // slow, refuse it, so that its reads are resent one by one.
            if !is_step(keyspace, spec, args, clients) {
                return Checked::Free;
            }
            (clients.front).refuse(request.to, RequestRefusal::unavailable(DISSOLVED));
            return Checked::Gone;
        }
        let mut is_locked = !loans.locks().is_empty()
            && (meets_all_locks(spec) && meets_lent_keys(keyspace, spec, args)
                || keys_of(spec, args).any(|name| loans.lock_on(name).is_some()));
        is_locked = is_locked && !keyspace.has_planted(bug_of(spec, at));
        match is_step(keyspace, spec, args, clients) || is_locked {
            true => self.try_read(at, request, size, clients, queue),
            false => Checked::Free,
        }
    }

    #[inline(never)]
    fn send_through_log(
        &mut self,
        read: ReadyRead<'_>,
        wants: Wants,
        env: &Env,
    ) -> Result<(), RequestRefusal> {
        let mut command = Vec::new();
        let operation = kvorum_kv::Operation::plain(read.spec, read.args);
        encode(&operation, &mut command, command_bytes_max(&env.config))?;
        self.requests.unfinished.push(Unfinished {
            to: read.to,
            id: None,
            command: Some(command),
            reach: reach_of(read.to),
            wants,
        });
        Ok(())
    }

    fn try_read(
        &mut self,
        at: Reading<'_>,
        request: ReadyRead<'_>,
        size: &mut Size,
        clients: &mut Clients,
        queue: &mut Queue,
    ) -> Checked {
        let (to, spec, args, env) = (request.to, request.spec, request.args, at.env);
        let (keyspace, known) = (at.state.keyspace(), self.reads.before.remove(&to.key()));
        let needed_pass = std::mem::replace(&mut self.needs_pass, true);
        let mut is_news = known.is_none();
        let mut read = known.unwrap_or_else(|| {
            LockedRead::new(self.next_age(at.group), spec, args, at.state.applied())
        });
        let mut needs_others = false;
        if read.locks(keyspace).next().is_none() {
            if !is_step(keyspace, spec, args, clients) {
                return Checked::Free;
            }
            let lacks_room = clients.front.lacks_room_for_replies();
            let ran = run_as_step(keyspace, request, size, lacks_room, env, queue);
            read.lacks_room = lacks_room && ran.is_none();
            let Some(ran) = ran else {
                // With no memory for the reply, fail a tick early, so that the pipeline's later reads can
                // run. The error is not retryable: a retry would time out and blame a lost quorum.
                if read.lacks_room && env.now_tick + 1 >= request.since_tick + env.deadline_ticks()
                {
                    let unread = RequestRefusal::error(UNREAD_REPLIES);
                    clients.front.refuse(to, unread);
                    return Checked::Gone;
                }
                self.needs_pass = needed_pass || is_news || !read.lacks_room;
                self.reads.now.insert(to.key(), read);
                return Checked::Waits;
            };
            *size = Size::Unknown;
            let Some(wants) = clients.answer(ran, to, spec, keyspace) else {
                clients.show_calls(Some(to), keyspace);
                return Checked::Gone;
            };
            needs_others = needs_log(&wants, keyspace);
            is_news |= Arc::make_mut(&mut read.wants).merge(wants);
        }
        let waited_ticks = env.now_tick - request.since_tick;
        let has_waited =
            to.origin == Origin::SubRequest || waited_ticks >= LOCKED_AT_FOLLOWER_TICKS;
        if !at.is_primary && (needs_others || has_waited && read.upto.is_none()) {
            let primary = at.peers.primary_of(at.group);
            let redirect = NoPrimary::ComeBack.redirect(&env.config, to, primary);
            clients.front.refuse(to, redirect);
        } else if needs_others {
            let wants = Arc::unwrap_or_clone(read.wants);
            if let Err(refusal) = self.send_through_log(request, wants, env) {
                clients.front.refuse(to, refusal);
            }
        } else if waited_ticks + 1 >= read.timeout_ticks(spec, keyspace, env, at.peers) {
            let obstacle = read
                .locks(keyspace)
                .next()
                .map_or(Obstacle::Others, |lock| Obstacle::Home(lock.home));
            clients.front.refuse(to, obstacle.refusal());
        } else {
            self.reads.now.insert(to.key(), read);
            self.needs_pass = needed_pass || is_news;
            return Checked::Waits;
        }
        Checked::Gone
    }
}

/// Returns the simulator's injected bug that would let this read ignore a lock.
fn bug_of(spec: &Spec, at: Reading<'_>) -> Bug {
    match (meets_all_locks(spec), at.is_primary) {
        (true, _) if kvorum_kv::mark::is_of_marks(spec) => bugs::MARK_PASSES_LOCKS,
        (true, _) => bugs::SCAN_PASSES_LOCKS,
        (false, true) => bugs::LOCKED_KEY_READ,
        (false, false) => bugs::FOLLOWER_READS_LOCKED,
    }
}

/// Runs a read so that it can be aborted. Returns `None` while it waits for a worker thread or for memory.
fn run_as_step(
    keyspace: &Keyspace,
    read: ReadyRead<'_>,
    size: &mut Size,
    lacks_room: bool,
    env: &Env,
    queue: &mut Queue,
) -> Option<Ran> {
    let (to, spec, args) = (read.to, read.spec, read.args);
    if let Some(ran) = queue.take_read(to.key()) {
        return Some(ran);
    }
    if lacks_room && *size != Size::Unknown || queue.has_read(to.key()) {
        return None;
    }
    let terms = Terms {
        reach: Some(reach_of(to)),
        pace: pace_of(keyspace, spec, args, env.config.timeout_units),
        is_awaited: true,
    };
    if *size != Size::Long {
        let bytes_max = lacks_room.then_some(SMALL_READ_BYTES);
        match run_read(keyspace, spec, args, terms, bytes_max) {
            ran if ran.is_long() => *size = Size::Long,
            Ran::Replied(draft) if lacks_room && draft.cut.is_some() => *size = Size::Large,
            ran => return Some(ran),
        }
    }
    if !lacks_room {
        queue.read(|| ReadJob {
            request: to.key(),
            spec,
            args: args.into(),
            terms,
        });
    }
    None
}

/// Returns whether a read must be abortable, as it may use undeclared keys, be slow, or run out of memory.
#[inline]
fn is_step(keyspace: &Keyspace, spec: &Spec, args: Args<'_>, clients: &Clients) -> bool {
    !spec.flags.has(Flags::FAST)
        && spec.is_read()
        && (finds_keys(spec)
            || pace_of(keyspace, spec, args, 0).is_some()
            || clients.front.lacks_room_for_replies() && may_copy_much(spec, args))
}

fn may_copy_much(spec: &Spec, args: Args<'_>) -> bool {
    matches!(spec.run, kvorum_kv::Run::Read(_))
        && (spec.keys == Keys::Burst || kvorum_kv::may_be_long(spec, args))
}

impl Primary<'_> {
    /// Requests back the lent keys that block a queued read. Returns the keys to reserve for the read.
    pub(super) fn serve_read<'r>(&mut self, read: &'r LockedRead) -> Option<&'r Arc<Wants>> {
        let locks = match read.upto {
            Some(_) => read.locks(self.keyspace).collect(),
            None => self.locks_in_the_way(&read.wants),
        };
        let reserves = read.upto.is_none()
            && !read.lacks_room
            && locks.iter().all(|lock| self.is_reachable(lock.home));
        self.recall(locks, read.age);
        self.batches.hurry();
        reserves.then_some(&read.wants)
    }
}
