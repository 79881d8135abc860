//! What the staged races of flights and epochs share. In a ring of three, `b` lies in shard 1, `c` in shard 2
//! and `a` in shard 3.

use std::time::Duration;

use kvorum_base::slot::slot_of;
use kvorum_base::{Bug, GroupId, Planted, Term};
use kvorum_manager::{Command, ShardRef, SlotRuns};
use kvorum_node::status::Counters;
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::{Port, Ring, Session};

/// The delay between nodes that are near enough for epochs.
pub(crate) const NEAR: Duration = Duration::from_micros(400);

pub(crate) fn options(nodes: usize) -> Options {
    Options {
        nodes,
        shards: nodes as u64,
        has_remote_keys: false,
        latency: NEAR,
        ..Options::draw(1).about_ports()
    }
}

/// Runs a scene, and runs it again with the bug that breaks its rule.
#[track_caller]
pub(crate) fn stage(
    nodes: usize,
    bug: Bug,
    outcomes: [&str; 2],
    scene: impl AsyncFn(&Ring) -> String,
) {
    stage_with(options(nodes), bug, outcomes, scene);
}

#[track_caller]
pub(crate) fn stage_with(
    options: Options,
    bug: Bug,
    [right, wrong]: [&str; 2],
    scene: impl AsyncFn(&Ring) -> String,
) {
    assert_eq!(Ring::run(options.clone(), &scene), right);
    let planted = Planted::with(bug);
    let with_bug = Options { planted, ..options };
    assert_eq!(Ring::run(with_bug, scene), wrong, "with {}", bug.name());
}

/// The words of all replies to commands that are separated by semicolons.
pub(crate) async fn ask(client: &Session, lines: &str) -> String {
    Reply::Array(client.ask(&Vec::from_iter(lines.split("; "))).await).args()
}

/// Runs commands as a new cluster client of a node, which no stalled connection holds up.
pub(crate) async fn at_primary(ring: &Ring, node: u64, lines: &str) -> String {
    let args = ask(&ring.connect_at(Port::Cluster(node)), lines).await;
    assert!(!args.contains("MOVED"), "{lines}: {args}");
    args
}

/// Sends commands that are separated by semicolons, and lets them arrive.
pub(crate) async fn tell(ring: &Ring, client: &Session, lines: &str) {
    client.tell(&Vec::from_iter(lines.split("; ")));
    ring.sent_within(15).await;
}

/// The words of all replies that a client has got after some seconds.
pub(crate) async fn outcome(ring: &Ring, client: &Session) -> String {
    ring.sent_within(3_000).await;
    Reply::Array(client.received().await).args()
}

/// Moves the slot of a key to the shard that this node leads, and waits until it is served there.
pub(crate) async fn move_key(ring: &Ring, key: &str, node: u64) {
    let assign = Command::Assign {
        slots: SlotRuns::of_slots([slot_of(key.as_bytes())]),
        shard: ShardRef::Group(GroupId(node)),
    };
    assert!(ring.manage(assign).await);
    for _ in 0..200 {
        let client = ring.connect_at(Port::Cluster(node));
        if let [Reply::Int(_)] = client.ask(&[&format!("EXISTS {key}")]).await[..] {
            return;
        }
        ring.sent_within(5).await;
    }
    panic!("{key} has not moved");
}

/// Has a shard go on with its replica on this node alone.
pub(crate) async fn recover(ring: &Ring, shard: u64, node: u64) {
    let (group, term) = (GroupId(shard), Term(10));
    let replica = (ring.host(node)).with_node(|node| node.inspect(group).map(|it| it.raft.id()));
    let replica = replica.flatten().expect("a replica");
    let command = Command::Recover {
        group,
        replica,
        term,
    };
    assert!(ring.manage(command).await);
    ring.sent_within(3_000).await;
}

/// The sum of a counter over all nodes that run.
pub(crate) fn counted(ring: &Ring, count: fn(&Counters) -> u64) -> u64 {
    let hosts = ring.cluster.hosts();
    let counts = (hosts.iter()).filter_map(|host| host.with_node(|node| count(node.counters())));
    counts.sum()
}

/// Begins a transaction at shard 1 that has locked `c`, and whose home hears of that only 200 ms later.
pub(crate) async fn lock_c(ring: &Ring) -> Session {
    let writer = ring.connect(1);
    ring.enable(2, 1, false);
    tell(ring, &writer, "MULTI; SET b 2; SET c 2; EXEC").await;
    ring.enable(2, 1, true);
    writer
}
