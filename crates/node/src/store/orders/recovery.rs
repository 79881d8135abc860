//! Forced recovery: a group continues with one replica after an operator declares its majority lost for good.
//!
//! For a shard, recovery is an ordinary order to the replica's node; for the shard manager, which cannot
//! order anything without its own majority, the operator asks the node itself. Both come here, and both are
//! refused while a majority of the voters is reachable: nodes that answer are not lost. Raft does the rest
//! (`kvorum_raft`, `recovery.rs`): it appends one entry to the replica's log.
//!
//! That entry also proves the outcome. The group's primary reports it to the manager until the manager's
//! state has it, whoever requested the recovery. In the manager's own group, applying the entry records it.
//!
//! The manager then orders the other replicas deleted, keeps the recovery on record, and adds new replicas. A
//! recovered group 0 may have forgotten entries that nodes have acted on. So its counters skip many ids, and
//! a state from before the recovery counts as older than any state from after it (`State::newness`).
//!
//! The excluded replicas may come back as a majority of their own and elect a primary. They serve the old
//! state until any node of the cluster tells them of the recovery. Then they step down and delete their data.

use kvorum_base::{GroupId, ReplicaId, Term};
use kvorum_manager::{Command, MANAGER, Refusal};
use kvorum_raft::RecoveryRefused;
use kvorum_shard::members_of;

use crate::effect::Level;
use crate::env::Env;
use crate::replica::Replica;
use crate::replica::consensus::candidacy::reaches_majority;
use crate::shared::Shared;
use crate::store::replicas::Replicas;

/// Terms and ids from an operator must fit into this number of bits, so that incrementing them cannot wrap.
const NUMBER_BITS: u32 = 60;

pub(crate) fn recover_manager(
    term: Term,
    groups: &mut Replicas,
    env: &Env,
    shared: &mut Shared,
) -> Result<(), Refusal> {
    let group = groups.by_id(MANAGER).and_then(Replica::summary);
    let manager = group.and_then(|state| state.header().manager.as_ref());
    let floor = (manager.ok_or(Refusal::CannotRecover(MANAGER))?).manager_floor();
    recover_group(MANAGER, term, floor, groups, env, shared)
}

/// Restores a group that lost its quorum from the local replica alone. `term` is the highest term seen at any
/// of its replicas. Other replicas with ids below `floor` are shut out of the group.
pub(super) fn recover_group(
    id: GroupId,
    term: Term,
    floor: ReplicaId,
    groups: &mut Replicas,
    env: &Env,
    shared: &mut Shared,
) -> Result<(), Refusal> {
    let cannot = Refusal::CannotRecover(id);
    let is_sane = (term.get() | floor.get()) >> NUMBER_BITS == 0;
    let is_able =
        shared.log.is_started() && shared.log.writable() && !shared.peers.witness.is_suspended();
    let group = groups.by_id_mut(id);
    let group = group.filter(|group| group.executor.has_state() && is_sane && is_able);
    let group = group.ok_or(cannot)?;
    if reaches_majority(group.raft.membership(), env, &shared.peers) {
        return Err(Refusal::HasMajority(id));
    }
    match group.raft.recover(term, floor) {
        Ok(at) => {
            shared.peers.witness.note_recovery(group.replica);
            group.raft.set_barred(false, &group.executor);
            let text = format!(
                "continues with replica {} alone from entry {at}, as an operator ordered: \
                 writes that only the other replicas had are lost",
                group.replica
            );
            shared.out.note(Level::Warn, Some(id), text);
            Ok(())
        }
        Err(RecoveryRefused::HasLeader) => Err(Refusal::HasMajority(id)),
        Err(refused) => {
            let text = format!("cannot recover from this replica: {refused}");
            shared.out.note(Level::Warn, Some(id), text);
            Err(cannot)
        }
    }
}

/// Returns the commands that tell the shard manager of local groups newly recovered from quorum loss.
pub(crate) fn recoveries(groups: &Replicas, env: &Env) -> Vec<Command> {
    let Some(cluster) = env.cluster() else {
        return Vec::new();
    };
    let known = |group: &Replica| cluster.shards().get(&group.id).map(|shard| shard.floor);
    let leading = groups.iter().filter(|group| group.may_drive());
    let told = leading.filter_map(|group| {
        let membership = &group.summary()?.header().membership;
        if known(group)? >= membership.floor || membership.is_joint() {
            return None;
        }
        Some(Command::RecordRecovery {
            group: group.id,
            members: members_of(membership),
            floor: membership.floor,
        })
    });
    told.collect()
}
