//! A damaged node gives up its id only where that is safe, and the cluster removes a displaced node.
//!
//! A machine of the simulator keeps its id. So a spare machine plays the new node, under the old one's peer
//! address, and the old machine's disk plays the files that were moved aside.

use kvorum_base::{Bug, ClusterId, GroupId, NodeId, Planted};
use kvorum_manager::{Addresses, Capacity, Command, MANAGER, NodeState, State};
use kvorum_node::replacement::{Facts, Files, Group, Listing, Marker, Step, may_drop_files};
use kvorum_node::status::GroupStatus;
use kvorum_node::{Node, Status};
use kvorum_sim::bugs;
use kvorum_sim::cluster::founding::{CLUSTER, directory_of};
use kvorum_sim::cluster::host::End;
use kvorum_sim::cluster::options::{Options, addresses_of};
use kvorum_sim::cluster::scale::Ring;

use crate::old_directories::{count_up, go_on_without_the_witness, start, start_from, stop};
use crate::scenes::{options, recover, stage_with};

/// The id of the new node's directory.
const DRAWN: u64 = 77;

fn with_spare(nodes: usize) -> Options {
    Options {
        spares: 1,
        ..options(nodes)
    }
}

#[track_caller]
fn stage(bug: Bug, outcomes: [&str; 2], scene: impl AsyncFn(&Ring) -> String) {
    stage_with(with_spare(3), bug, outcomes, scene);
}

/// The shard manager's state at node 1, which these scenes leave alone.
fn state(ring: &Ring) -> State {
    let known = ring.host(1).with_node(|node| node.cluster().cloned());
    State::clone(&known.flatten().expect("a state"))
}

fn members(ring: &Ring) -> String {
    let state = state(ring);
    state.nodes().keys().map(ToString::to_string).collect()
}

/// Restarts a node with a damaged log.
async fn damage(ring: &Ring, node: u64) {
    // A start passes over damage in a segment that it no longer needs.
    for _ in 0..5 {
        stop(ring, &[node]).await;
        assert!(ring.host(node).flip_log());
        start(ring, &[node]).await;
        if ring.host(node).is_lost() {
            return;
        }
    }
    panic!("node {node} has survived all damage");
}

/// The replicas of a group on the nodes that are in service.
fn replicas(ring: &Ring, id: GroupId) -> Vec<(NodeId, GroupStatus)> {
    let hosts = ring.cluster.hosts();
    let statuses = hosts.iter().filter_map(|host| host.with_node(Node::status));
    let replica = |status: Status| {
        let mut all = status.groups.into_iter().chain(status.manager);
        Some((status.node, all.find(|one| one.group == id.get())?))
    };
    let sound = statuses.filter(|status| status.lost.is_none());
    sound.filter_map(replica).collect()
}

/// Collects the facts as the shell does.
async fn facts(ring: &Ring, node: u64) -> Facts {
    let (state, mut groups) = (state(ring), Vec::new());
    let own = ring.host(node).with_node(Node::status).expect("a process");
    for (&id, shard) in state.shards() {
        let mut before = replicas(ring, id).into_iter().map(|(_, one)| one);
        let primary = before.find(|one| one.role == "leader").unwrap_or_default();
        ring.sent_within(300).await;
        let mut now = replicas(ring, id);
        now.retain(|(on, one)| primary.voters.contains(&on.get()) && one.applied >= primary.commit);
        if id == MANAGER || shard.replica_on(own.node).is_some() {
            groups.push(Group {
                id,
                voters: primary.voters.len(),
                up_to_date: now.into_iter().map(|(on, _)| on).collect(),
            });
        }
    }
    Facts {
        node: own.node,
        cluster: CLUSTER,
        directory: directory_of(node as usize - 1),
        listing: match state.node_state(own.node) {
            Some(NodeState::Damaged) => Listing::Damaged,
            _ => Listing::Member,
        },
        groups,
        unproven: own.unproven,
        is_suspended: own.is_suspended,
        is_ordered: false,
        replaced_ago_ms: None,
        planted: ring.cluster.options.planted,
    }
}

fn verdict(facts: &Facts) -> String {
    match facts.decide(DRAWN) {
        Ok(_) => "replaced".to_owned(),
        Err(wait) => format!("{wait:?}"),
    }
}

/// Ends a node, and registers a directory at its peer address. Returns the id that the directory gets.
async fn join_at(ring: &Ring, old: u64, directory: u64) -> NodeId {
    ring.host(old).end(End::Killed);
    let register = Command::RegisterNode {
        cluster: CLUSTER,
        directory,
        addresses: Addresses {
            peer: addresses_of(NodeId(old)).peer,
            ..addresses_of(NodeId(ring.cluster.hosts().len() as u64))
        },
        capacity: Capacity::default(),
    };
    // The old node may have led the shard manager.
    ring.sent_within(2_000).await;
    assert!(ring.manage(register).await);
    ring.sent_within(20).await;
    let state = state(ring);
    let mut nodes = state.nodes().iter();
    let found = nodes.find(|(_, node)| node.directory == directory);
    *found.expect("a registered directory").0
}

/// Takes the steps of node 3 up to its join, with a crash after each. Returns the marker, if it survives.
fn crash_at_each_step(decided: Marker, planted: Planted) -> Option<Marker> {
    let (mut in_memory, mut stored, mut files) = (Some(decided), None, Files::Old);
    loop {
        let marker = in_memory.take().or(stored)?;
        match Step::next(stored.is_some(), files, planted) {
            Step::StoreMarker => stored = Some(marker),
            Step::MoveFiles => files = Files::None,
            Step::Join | Step::Finish => return Some(marker),
        }
    }
}

#[test]
fn a_damaged_node_becomes_a_third_copy_again_in_spite_of_crashes() {
    let outcomes = ["124 21", "stranded"];
    stage(bugs::MOVED_WITHOUT_MARKER, outcomes, async |ring| {
        count_up(ring, 1, 20).await;
        damage(ring, 3).await;
        let facts = facts(ring, 3).await;
        let decided = facts.decide(DRAWN).expect("a safe replacement");
        let Some(marker) = crash_at_each_step(decided, facts.planted) else {
            return "stranded".to_owned();
        };
        let new = join_at(ring, 3, marker.directory).await;
        ring.sent_within(15_000).await;
        assert!(may_drop_files(&state(ring), facts.node, new, facts.planted));
        stop(ring, &[2]).await;
        ring.sent_within(3_000).await;
        format!("{} {}", members(ring), count_up(ring, 4, 1).await)
    });
}

#[test]
fn a_damaged_node_waits_for_a_majority_of_the_others() {
    let outcomes = ["NoMajority", "replaced"];
    stage(bugs::REPLACED_WITHOUT_MAJORITY, outcomes, async |ring| {
        damage(ring, 3).await;
        stop(ring, &[2]).await;
        let said = verdict(&facts(ring, 3).await);
        start(ring, &[2]).await;
        assert_eq!(verdict(&facts(ring, 3).await), "replaced");
        said.chars().take_while(char::is_ascii_alphabetic).collect()
    });
}

#[test]
fn a_damaged_node_still_convicts_an_old_copy() {
    let outcomes = ["waits, then 2 is suspended", "replaced"];
    stage(bugs::WITNESS_REPLACED, outcomes, async |ring| {
        go_on_without_the_witness(ring, 3).await;
        ring.enable(3, 2, false);
        ring.enable(2, 3, false);
        damage(ring, 3).await;
        let unheard = facts(ring, 3).await;
        ring.enable(3, 2, true);
        ring.enable(2, 3, true);
        ring.sent_within(3_000).await;
        let said = verdict(&facts(ring, 3).await);
        ring.accept_losses();
        if said == "replaced" {
            return said;
        }
        assert_eq!(verdict(&unheard), format!("Unproven({:?})", NodeId(2)));
        assert!(ring.host(2).is_suspended());
        // Whatever its groups look like by now.
        assert_eq!(said, "Suspended");
        "waits, then 2 is suspended".to_owned()
    });
}

/// Starts node 3 from an old copy of its directory.
async fn suspend(ring: &Ring) {
    let copy = ring.host(3).copy_directory();
    count_up(ring, 1, 20).await;
    stop(ring, &[3]).await;
    start_from(ring, 3, Some(copy)).await;
    ring.sent_within(3_000).await;
    assert!(ring.host(3).is_suspended());
}

#[test]
fn a_suspended_node_waits_for_an_operator_even_with_a_damaged_log() {
    let outcomes = ["Suspended", "replaced"];
    stage(bugs::SUSPENDED_REPLACED, outcomes, async |ring| {
        suspend(ring).await;
        damage(ring, 3).await;
        verdict(&facts(ring, 3).await)
    });
}

#[test]
fn an_order_replaces_a_suspended_node_under_a_new_id() {
    stage(bugs::REPLACED_KEEPS_ID, ["4", "3"], async |ring| {
        suspend(ring).await;
        let ordered = Facts {
            is_ordered: true,
            ..facts(ring, 3).await
        };
        let marker = ordered.decide(DRAWN).expect("a safe replacement");
        join_at(ring, 3, marker.directory).await.to_string()
    });
}

#[test]
fn a_directory_is_replaced_once_a_day() {
    let outcomes = ["TooSoon replaced", "replaced replaced"];
    stage(bugs::REPLACED_IN_LOOP, outcomes, async |ring| {
        damage(ring, 3).await;
        let facts = facts(ring, 3).await;
        let after = |hours: u64| Facts {
            replaced_ago_ms: Some(hours * 3_600_000),
            ..facts.clone()
        };
        [23, 24].map(|hours| verdict(&after(hours))).join(" ")
    });
}

#[test]
fn the_new_node_passes_over_a_clone() {
    stage(bugs::JOINS_OTHER_CLUSTER, ["own", "clone"], async |ring| {
        damage(ring, 3).await;
        let facts = facts(ring, 3).await;
        let marker = facts.decide(DRAWN).expect("a safe replacement");
        let mut answers = [("clone", ClusterId(8)), ("own", CLUSTER)].into_iter();
        let joined = answers.find(|(_, cluster)| marker.admits(*cluster, facts.planted));
        joined.expect("a cluster").0.to_owned()
    });
}

#[test]
fn the_old_files_outlast_a_second_failure() {
    stage(bugs::OLD_FILES_DROPPED, ["kept", "dropped"], async |ring| {
        damage(ring, 3).await;
        ring.host(4).pause();
        let new = join_at(ring, 3, DRAWN).await;
        ring.host(2).end(End::PowerCut);
        ring.host(4).resume();
        ring.sent_within(15_000).await;
        match may_drop_files(&state(ring), NodeId(3), new, ring.cluster.options.planted) {
            true => "dropped".to_owned(),
            false => "kept".to_owned(),
        }
    });
}

#[test]
fn an_unmounted_directory_can_return_and_displace_the_empty_one() {
    Ring::run(with_spare(3), async |ring| {
        count_up(ring, 1, 20).await;
        join_at(ring, 3, DRAWN).await;
        ring.host(4).end(End::Killed);
        start(ring, &[3]).await;
        ring.sent_within(15_000).await;
        assert_eq!([members(ring), count_up(ring, 3, 1).await], ["123", "21"]);
    });
}

#[test]
fn a_displaced_node_that_has_missed_a_recovery_stays_listed() {
    let outcomes = ["123456", "12346"];
    let scene = async |ring: &Ring| {
        stop(ring, &[4, 5]).await;
        ring.sent_within(5_000).await;
        recover(ring, 3, 3).await;
        recover(ring, 4, 1).await;
        join_at(ring, 5, DRAWN).await;
        ring.sent_within(30_000).await;
        ring.accept_losses();
        let state = state(ring);
        assert!((state.shards().values()).all(|shard| shard.replica_on(NodeId(5)).is_none()));
        members(ring)
    };
    stage_with(with_spare(5), bugs::EXPELLED_REMOVED, outcomes, scene);
}
