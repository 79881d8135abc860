//! A node with a wrong clock, a full disk or an unreachable port harms neither deadlines nor writers.

use kvorum_base::{Bug, GroupId, NodeId, Planted, Slot};
use kvorum_manager::{Command, ShardRef, SlotRuns};
use kvorum_node::status::Symptoms;
use kvorum_sim::cluster::host::End;
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::scale::Ring;
use kvorum_sim::world::ms;
use kvorum_sim::{bugs, on_seeds};

/// A key of each shard.
const KEYS: [&str; 3] = ["b", "c", "a"];
const YEAR_MS: i64 = 365 * 86_400_000;

fn options(seed: u64) -> Options {
    Options {
        routers: 0,
        ..Options::draw(seed).about_ports()
    }
}

fn with(bug: Bug) -> Options {
    Options {
        planted: Planted::with(bug),
        ..options(0)
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The clock of node 1 goes wrong.
    Skew,
    /// The machine of node 1 stands still for as long as its clock is then behind.
    Suspend,
    Kill(u64),
    Restart(u64),
    /// No entry is written for longer than the clock is behind.
    Idle,
}

async fn sleep_until(ring: &Ring, since_ms: u64, elapsed_ms: u64) {
    ring.sent_within(since_ms + elapsed_ms - ring.cluster.world.now().as_millis())
        .await;
}

/// Takes locks while node 3 is down, lets it return, and tells how many exist before and after each deadline.
async fn count_locks(ring: &Ring, offset_ms: i64, steps: &[Step]) -> Vec<String> {
    assert_eq!(ring.connect(2).say("MSET a 0 b 0 c 0").await, "OK");
    for step in steps {
        match *step {
            Step::Skew => ring.host(1).set_wall_offset(offset_ms),
            Step::Suspend => ring.host(1).suspend(offset_ms.unsigned_abs()).await,
            Step::Kill(node) => ring.host(node).end(End::Killed),
            Step::Restart(node) => ring.host(node).start(),
            Step::Idle => drop(ring.sent_within(100_000).await),
        }
        ring.sent_within(6_000).await;
    }
    let (client, mut counts) = (ring.connect(2), Vec::new());
    for (seconds, returns) in [(2, false), (12, true)] {
        let since_ms = ring.cluster.world.now().as_millis();
        for key in KEYS {
            assert_eq!(client.say(&format!("SET {key} 1 EX {seconds}")).await, "OK");
        }
        if returns {
            ring.host(3).start();
        }
        for elapsed_ms in [seconds * 1000 - 300, seconds * 1000 + 300] {
            sleep_until(ring, since_ms, elapsed_ms).await;
            counts.push(client.say("EXISTS a b c").await);
        }
    }
    counts
}

fn keeps_expiries(offsets_ms: &[i64], steps: &'static [Step]) {
    on_seeds(5, |seed| {
        for offset_ms in offsets_ms {
            let counts = Ring::run(options(seed), async |ring| {
                count_locks(ring, *offset_ms, steps).await
            });
            assert_eq!(counts, ["3", "0", "3", "0"], "{offset_ms} ms, {steps:?}");
        }
    });
}

#[test]
fn keys_expire_on_time_while_one_clock_is_wrong_and_another_node_is_down() {
    const STEPS: &[Step] = &[Step::Skew, Step::Kill(3)];
    keeps_expiries(&[-90_000, YEAR_MS], STEPS);
    let planted = Ring::run(with(bugs::LOWER_CLOCK_TRUSTED), async |ring| {
        count_locks(ring, -90_000, STEPS).await
    });
    assert_eq!(planted[..3], ["3", "3", "0"]);
}

#[test]
#[ignore = "takes long"]
fn keys_expire_on_time_whenever_the_clock_goes_wrong_and_whoever_restarts() {
    use Step::{Idle, Kill, Restart, Skew};
    for steps in [
        &[Kill(3), Skew][..],
        &[Kill(3), Kill(1), Skew, Restart(1)],
        &[Kill(3), Kill(1), Skew, Idle, Restart(1)],
        &[Skew, Kill(3), Kill(2), Restart(2)],
        &[Skew, Kill(3), Kill(2), Idle, Restart(2)],
        &[Skew, Kill(3), Kill(1), Kill(2), Restart(1), Restart(2)],
    ] {
        keeps_expiries(&[-90_000, 90_000, YEAR_MS], steps);
    }
}

#[test]
fn a_suspended_machine_does_not_set_the_time_while_another_node_is_down() {
    // Node 1 then leads all shards, so no other log tells it the time.
    const STEPS: &[Step] = &[
        Step::Kill(2),
        Step::Kill(3),
        Step::Restart(2),
        Step::Suspend,
    ];
    keeps_expiries(&[-90_000], STEPS);
    keeps_expiries(&[-90_000], &[Step::Kill(3), Step::Suspend]);
}

#[test]
fn a_restarted_node_believes_a_node_that_calls_its_own_clock_wrong() {
    Ring::run(options(0), async |ring| {
        set_clock_wrong(ring, true);
        ring.sent_within(6_000).await;
        ring.host(3).end(End::Killed);
        ring.host(2).end(End::Killed);
        // The log is now nearer to the wrong clock.
        ring.sent_within(100_000).await;
        ring.host(2).start();
        ring.sent_within(15_000).await;
        assert!(!leads(ring));
        assert_eq!(symptoms(ring, 2), Symptoms::default());
    });
}

/// Writes to each shard through node 2 for so long. Returns how many writes have failed or paused.
async fn count_pauses(ring: &Ring, seconds: u64) -> usize {
    let (client, world, mut pauses) = (ring.connect(2), &ring.cluster.world, 0);
    let end = world.now() + ms(seconds * 1000);
    while world.now() < end {
        let begin = world.now();
        for key in KEYS {
            assert_eq!(client.say(&format!("SET {key} 1")).await, "OK");
        }
        pauses += usize::from(world.now() - begin > ms(300));
        ring.sent_within(200).await;
    }
    pauses
}

fn leads(ring: &Ring) -> bool {
    let leads = |node: &kvorum_node::Node| {
        node.inspect(GroupId(1))
            .expect("a replica")
            .raft
            .is_leader()
    };
    ring.host(1).with_node(leads).expect("it runs")
}

fn symptoms(ring: &Ring, node: u64) -> Symptoms {
    ring.host(node)
        .with_node(|node| node.status().symptoms)
        .expect("it runs")
}

/// Node 1 gives its shard away while it is sick, and gets it back. Returns the pauses in between, and its
/// report.
fn while_unhealthy(
    options: Options,
    seconds: u64,
    set_unhealthy: fn(&Ring, bool),
) -> (usize, Symptoms) {
    Ring::run(options, async move |ring| {
        set_unhealthy(ring, true);
        // A node links to the others once it has a client.
        let _client = ring.connect(2);
        ring.sent_within(8_000).await;
        let pauses = count_pauses(ring, seconds).await;
        let report = symptoms(ring, 1);
        assert!(!leads(ring));
        assert_eq!(
            [symptoms(ring, 2), symptoms(ring, 3)],
            [Symptoms::default(), Symptoms::default()]
        );
        set_unhealthy(ring, false);
        ring.sent_within(10_000).await;
        assert!(leads(ring));
        assert_eq!(symptoms(ring, 1), Symptoms::default());
        (pauses, report)
    })
}

fn set_clock_wrong(ring: &Ring, is_wrong: bool) {
    ring.host(1)
        .set_wall_offset(if is_wrong { -90_000 } else { 0 });
}

#[test]
fn no_shard_is_handed_to_a_wrong_clock() {
    on_seeds(5, |seed| {
        let (pauses, report) = while_unhealthy(options(seed), 15, set_clock_wrong);
        assert_eq!(pauses, 0);
        assert!(
            report
                .clock_skew_ms
                .is_some_and(|skew| skew.abs_diff(90_000) < 100),
            "{report:?}"
        );
    });
}

#[test]
fn hand_overs_to_a_node_that_does_not_say_that_it_is_sick_back_off() {
    // At one attempt in five seconds there would be twelve.
    let (pauses, _) = while_unhealthy(with(bugs::UNFITNESS_UNTOLD), 60, set_clock_wrong);
    assert!((1..=4).contains(&pauses), "{pauses}");
}

#[test]
fn no_shard_is_handed_to_a_full_disk() {
    let set_full = |ring: &Ring, is_full| ring.host(1).set_disk_full(is_full);
    on_seeds(5, |seed| {
        assert_eq!(while_unhealthy(options(seed), 15, set_full).0, 0);
    });
}

#[test]
fn a_full_disk_holds_moves_up_only_until_its_node_is_dead() {
    Ring::run(options(0), async |ring| {
        let keys_at_target = || {
            let status = ring.host(1).with_node(|node| node.status());
            let mut groups = status.expect("it runs").groups.into_iter();
            groups.find(|group| group.group == 2).unwrap().keys
        };
        assert_eq!(ring.connect(1).say("SET b 1").await, "OK");
        ring.host(3).set_disk_full(true);
        ring.sent_within(3_000).await;
        let assign = Command::Assign {
            slots: SlotRuns::of_slots([Slot(3300)]),
            shard: ShardRef::Group(GroupId(2)),
        };
        assert!(ring.manage(assign).await);
        ring.sent_within(3_000).await;
        assert_eq!(keys_at_target(), 0);
        ring.host(3).end(End::Killed);
        ring.sent_within(10_000).await;
        assert_eq!(keys_at_target(), 1);
    });
}

#[test]
fn a_primary_whose_client_port_is_unreachable_hands_over() {
    on_seeds(5, |seed| {
        let (pauses, report) = while_unhealthy(options(seed), 15, |ring, is_blocked| {
            ring.host(1).block_port(is_blocked);
        });
        assert_eq!((pauses, report.unreachable_from), (0, vec![NodeId(2)]));
    });
}

#[test]
fn an_unreachable_primary_hands_over_while_another_node_is_down() {
    Ring::run(options(0), async |ring| {
        ring.host(3).end(End::Killed);
        ring.host(1).block_port(true);
        let _client = ring.connect(2);
        ring.sent_within(12_000).await;
        assert_eq!(count_pauses(ring, 5).await, 0);
        assert_eq!(symptoms(ring, 1).unreachable_from, [NodeId(2)]);
    });
}

#[test]
#[ignore = "takes long"]
fn a_full_primary_hands_over_as_soon_as_another_disk_has_room() {
    Ring::run(options(0), async |ring| {
        (1..=3).for_each(|node| ring.host(node).set_disk_full(true));
        ring.sent_within(400_000).await;
        (2..=3).for_each(|node| ring.host(node).set_disk_full(false));
        ring.sent_within(15_000).await;
        assert!(!leads(ring));
        assert_eq!(count_pauses(ring, 2).await, 0);
    });
}

#[test]
fn a_node_that_reaches_no_port_blames_nobody() {
    Ring::run(options(0), async |ring| {
        [1, 3]
            .into_iter()
            .for_each(|node| ring.host(node).block_port(true));
        let _client = ring.connect(2);
        ring.sent_within(10_000).await;
        assert!(leads(ring));
        assert_eq!(symptoms(ring, 1), Symptoms::default());
    });
}
