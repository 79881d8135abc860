//! Admission of requests that may need the keys of other shards, or meet a lock.
//!
//! A command that finds a key locked is rolled back and runs later, and the log does not know which commands
//! share a connection. So a cluster client's request that may find a lock is not pipelined. Otherwise:
//!
//! 1. The client pipelines `INCR k` and `SET k 5` while `k` is lent. The first is rolled back.
//! 2. The return of `k` lands between the two in the log. The second runs, then the first, and `k` is 6.

use kvorum_base::name::database_of;
use kvorum_front::{
    Admission, Origin, Reason, ReplyTo, Request, RequestRefusal, not_for_cluster_clients,
};
use kvorum_kv::spec::{Script, Traits};
use kvorum_kv::{
    ChannelForecast, LEVEL_MAX, Operation, PROBE, REFUSAL, Spec, batch, burst, keys_of_encoded,
    meets_all_locks, names_all_keys,
};
use kvorum_resp::{Args, ArgsBuf};
use kvorum_shard::Summary;

use crate::bugs;
use crate::clients::DISSOLVED;
use crate::env::Env;
use crate::peers::Peers;
use crate::replica::Replica;
use kvorum_kv::limits::NOT_UPGRADED;

pub(super) const JUST_STARTING: Admission =
    Admission::Later("TRYAGAIN the shard is just starting; nothing was done", 0);

/// The path by which a request reaches its keys, which may be in other shards.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    /// The request uses only this shard's keys.
    Plain,
    /// The request is logged at once. Applying it may reveal that it needs keys of other shards.
    Finding,
    /// The request waits until its keys are borrowed or unlocked, and is logged only then.
    Gathering,
    /// The request is a batch of pipelined writes, to be combined with others into one cross-shard batch.
    Epoch,
    /// The request has the writes of a front end's clients. Each stops at apply if it lacks a key.
    Batch(batch::Header),
}

/// Decides how a request gets its keys, which may be in other shards. `Err` if it must wait or is refused.
#[inline]
pub(super) fn way_of(
    group: &Replica,
    request: &Request<'_>,
    has_many_slots: bool,
    env: &Env,
    peers: &Peers,
) -> Result<Way, Admission> {
    let operation = request.operation;
    if operation.is_burst() {
        return way_of_burst(group, operation, request.home.is_some(), env.now_tick);
    }
    if let Some(header) = operation.batch() {
        let is_planted = env
            .config
            .planted
            .has(kvorum_front::bugs::BATCH_ABOVE_LEVEL);
        let has_level = |state: &Summary| state.level() >= header.level.into() || is_planted;
        return match group.summary().is_some_and(has_level) {
            true => Ok(Way::Batch(header)),
            false => Err(Admission::error(NOT_UPGRADED)),
        };
    }
    if burst::epoch::is_epoch(operation.spec) {
        let may_be_home = |state: &Summary| !state.is_closed();
        return match group.summary().is_some_and(may_be_home) {
            true => Ok(Way::Epoch),
            false => Err(Admission::Later(DISSOLVED, 0)),
        };
    }
    if std::ptr::eq(operation.spec, &raw const PROBE) {
        // This is a blocking command's check whether its keys have elements. It borrows no keys from other
        // shards; its reply only lists the keys that are elsewhere.
        return Ok(Way::Plain);
    }
    let level = group.summary().map(Summary::level);
    if level.is_some_and(|level| !operation.is_known_at(level)) {
        keep_out_of_log(group, request, env, peers)?;
    }
    if request.is_routed {
        let is_here = |name| group.summary().is_some_and(|state| state.serves(name));
        // With sharding by key range, the same key name in two databases may lie in two shards.
        let has_ranges = group.summary().is_some_and(|state| state.ordered() != 0);
        let is_guarded = || operation.is_write() && group.loans.requests.guards(operation);
        // Only a script with undeclared keys can discover that it needs another shard's key. Other scripts
        // are never rolled back for that, so replicas keep no undo log for them.
        let may_leave = || {
            has_ranges
                || operation.transaction.is_some()
                || !names_all_keys(operation.spec, operation.args)
        };
        return Ok(match () {
            () if request.home.is_some() || has_ranges && hides_key(operation) => Way::Gathering,
            () if has_many_slots && !operation.names().all(is_here) || is_guarded() => {
                Way::Gathering
            }
            () if operation.is_write() && operation.finds_keys() && may_leave() => Way::Finding,
            () => Way::Plain,
        });
    }
    match (operation.transaction.as_ref()).map(|transaction| transaction.check_keyed()) {
        Some(Err(refusal)) => Err(Admission::error(refusal)),
        _ => Ok(Way::Plain),
    }
}

fn way_of_burst(
    group: &Replica,
    burst: &Operation<'_>,
    has_moved: bool,
    now_tick: u64,
) -> Result<Way, Admission> {
    let dissolved = Err(Admission::Later(DISSOLVED, 0));
    let Some(state) = group.summary() else {
        return dissolved;
    };
    if burst::is_shared(burst.spec, burst.args) {
        return Ok(Way::Plain);
    }
    let is_here = !has_moved && burst.names().all(|name| state.serves(name));
    if !burst.is_write() {
        return if is_here { Ok(Way::Plain) } else { dissolved };
    }
    // If some command is too new for this shard, split the batch, so that only that command is refused.
    let level = state.level();
    if level < LEVEL_MAX && burst.has_member(&|member| !member.is_known_at(level)) {
        return dissolved;
    }
    let is_held_back = |name| group.moves.holds_back(state.slot_of(name), now_tick);
    if !group.moves.is_idle() && burst.names().any(is_held_back) {
        return dissolved;
    }
    let has_ranges = state.ordered() != 0;
    if !is_here || has_ranges && burst.has_member(&hides_key) || group.loans.requests.guards(burst)
    {
        return Ok(Way::Gathering);
    }
    match burst.finds_keys() && (has_ranges || !names_all_keys(burst.spec, burst.args)) {
        true => Ok(Way::Finding),
        false => Ok(Way::Plain),
    }
}

/// Keeps a request out of the log if the previous release could not apply it. Such a write is refused. A read
/// is logged only when a cluster client pipelines it with writes, so it waits until its connection is idle.
#[cold]
fn keep_out_of_log(
    group: &Replica,
    request: &Request<'_>,
    env: &Env,
    peers: &Peers,
) -> Result<(), Admission> {
    let is_coming = || {
        let level = coming_level(group, env, peers);
        level.is_some_and(|level| request.operation.is_known_at(level))
    };
    match request.operation.is_write() || request.operation.finds_keys() {
        false if request.to.origin == Origin::Client && !request.is_alone => Err(Admission::Alone),
        false => Ok(()),
        true if is_coming() => Err(JUST_STARTING),
        true => Err(Admission::error(NOT_UPGRADED)),
    }
}

/// Refuses a request that needs a feature which the group has not enabled (its feature level is too low), but
/// only after ReadIndex has confirmed that this primary is current. Otherwise this could happen:
///
/// 1. The primary is paused. The others elect another one, which raises the level.
/// 2. The old primary wakes and refuses a command that other clients have already used.
///
/// A placeholder read has the level as its second argument. If the level has risen, the request is retried.
pub(super) fn refuse_for_level(
    group: &mut Replica,
    to: ReplyTo,
    refusal: &RequestRefusal,
    env: &Env,
) -> Admission {
    let level = group.summary().map_or(0, Summary::level).to_le_bytes();
    let args: ArgsBuf = [refusal.text(), &level].iter().collect();
    if !env.config.planted.has(bugs::LEVEL_REFUSAL_UNCONFIRMED) {
        (group.requests.reads).push(to, &REFUSAL, args.as_args(), env.now_tick, env.now_tick);
        return Admission::Taken;
    }
    Admission::Refused(refusal.clone())
}

/// Refuses a cluster client's request if it uses a key of a database that is sharded by key range, even as
/// the target of `COPY` or `MOVE`.
#[inline]
pub(super) fn refusal_by_order(request: &Request<'_>, env: &Env) -> Option<Admission> {
    let (table, operation) = (&env.ranges, request.operation);
    if table.ordered() == 0 {
        return None;
    }
    let mut logged = Vec::new();
    let is_resolved = hides_key(operation) && operation.resolve(&mut logged).is_ok();
    let hidden = is_resolved.then(|| keys_of_encoded(&logged));
    let mut names = operation
        .names()
        .chain(hidden.iter().flatten().map(Vec::as_slice));
    let database = database_of(names.find(|name| table.is_ordered(name))?);
    let port = env.config.members[&env.config.node].port;
    Some(Admission::Refused(RequestRefusal::new(
        Reason::Ordered,
        not_for_cluster_clients(database, port),
    )))
}

/// Returns the feature level (format version) that a group is upgrading to. Just after startup, while the
/// peers' versions are unknown, this is the highest that the group might reach.
fn coming_level(group: &Replica, env: &Env, peers: &Peers) -> Option<u32> {
    let level = env.common_level(&group.raft.membership().nodes, peers);
    let level = level.or(env.has_just_begun().then_some(env.config.level_max));
    level.map(u32::from)
}

/// Returns the feature level that the cluster has, or is about to have. In doubt it returns the highest,
/// which is safe because a shard refuses a feature that it lacks. A lower one would drop guarantees.
pub(crate) fn expected_level(groups: &[Replica], env: &Env, peers: &Peers) -> u32 {
    let serving = groups.iter().filter(|group| !group.served().is_empty());
    let level = serving.map(|group| group.raft.level()).max();
    let known = peers.level_in_use.max(env.config.level_stored);
    let is_in_doubt = level.is_none() || env.has_just_begun();
    let common = env.common_level(&Default::default(), peers);
    let coming = common.or(is_in_doubt.then_some(env.config.level_max));
    known.max(level.max(coming.map(u32::from)).unwrap_or(0))
}

/// Returns whether an operation includes `COPY` or `MOVE`. Their target key may be in another database, so
/// the key arguments alone do not identify it.
fn hides_key(operation: &Operation<'_>) -> bool {
    let is_one = |spec: &Spec| spec.has(Traits::HIDES_TARGET);
    let queued = (operation.transaction.iter()).flat_map(|transaction| transaction.commands());
    is_one(operation.spec)
        || queued
            .filter_map(|args| kvorum_kv::find(args).ok())
            .any(is_one)
}

/// Returns whether an operation, or a command of its transaction, is a script that `is_such` selects.
#[inline]
fn has_script(
    operation: &Operation<'_>,
    mut is_such: impl FnMut(&'static Spec, Args<'_>) -> bool,
) -> bool {
    let mut is_one = |spec: &'static Spec, args| spec.script.is_some() && is_such(spec, args);
    match &operation.transaction {
        None => is_one(operation.spec, operation.args),
        Some(transaction) => (transaction.commands())
            .any(|args| kvorum_kv::find(args).is_ok_and(|spec| is_one(spec, args))),
    }
}

/// Returns whether calls of functions may have to wait for a change of their library, as if for a lock.
fn may_switch_libraries(group: &Replica) -> bool {
    // The change may also be in the log of an earlier primary, or wait for locks among the other requests.
    (group.summary()).is_some_and(|state| state.catalog().is_switching())
        || group.requests.last_install > group.requests.batches.resolved()
        || !group.may_drive()
        || !group.loans.requests.is_empty()
}

/// Returns whether a request must wait until no other is in flight on its connection, because its script may
/// run again for a number of subscribers.
#[inline]
pub(super) fn may_count_subscribers(
    group: &Replica,
    request: &Request<'_>,
    forecast: &mut ChannelForecast,
) -> bool {
    request.to.origin == Origin::Client
        && !request.is_alone
        && has_script(request.operation, |spec, args| {
            (group.summary()).is_some_and(|state| forecast.may_count(spec, args, state.catalog()))
        })
}

/// Returns whether a request must wait until no other is in flight on its connection, because it may find a
/// key locked. `has_reads` is true if the connection has unanswered reads, which would be logged first.
#[inline]
pub(super) fn must_go_alone(group: &Replica, request: &Request<'_>, has_reads: bool) -> bool {
    if request.to.origin != Origin::Client || request.is_alone {
        return false;
    }
    let is_call = |spec: &Spec, _: Args<'_>| spec.script == Some(Script::Function);
    let calls_function = has_script(request.operation, is_call)
        || has_reads && group.requests.reads.any_of(request.to.conn, is_call);
    if kvorum_kv::queries_usage(request.operation.spec)
        || calls_function && may_switch_libraries(group)
    {
        return true;
    }
    let (raft, executor, batches) = (&group.raft, &group.executor, &group.requests.batches);
    if !group.loans.may_have_locks(raft, executor, batches) {
        return false;
    }
    let may_meet_lock = |operation: &Operation<'_>| {
        operation.finds_keys()
            || meets_all_locks(operation.spec)
            || operation
                .names()
                .any(|name| group.loans.may_be_locked(name, raft, executor, batches))
            || hides_key(operation)
    };
    let may_read_meet_lock = || {
        (group.requests.reads).any_of(request.to.conn, |spec, args| {
            may_meet_lock(&Operation::plain(spec, args))
        })
    };
    let meets_lock = may_meet_lock(request.operation) || has_reads && may_read_meet_lock();
    meets_lock && !executor.has_planted(bugs::PIPELINE_PASSES_LOCK)
}
